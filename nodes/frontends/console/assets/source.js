// Where the numbers come from: the active NameNode, which knows most, or else one that answers.

const TIMEOUT_MS = 4000;
/** A NameNode that did not answer is left alone for so long, unless none does. */
const LEFT_ALONE_MS = 10_000;

/** What stands before the path in questions for a NameNode. */
const base = (node) => (node.page === location.origin ? '' : node.page);

export class Source {
  constructor() {
    /** The page of the NameNode that is asked; empty: this page's own. */
    this.base = '';
    this.others = [];
    /** When a NameNode last did not answer, by its page. */
    this.silent = new Map();
  }

  /** What a NameNode told about all of them. Returns whether another one is to be asked from now on. */
  know({ name, active, namenodes }) {
    const bases = namenodes.filter((node) => node.page).map(base);
    this.others = bases.filter((other) => other !== '');
    const best = namenodes.find((node) => node.name === active && node.page);
    if (!best || active === name || this.isSilent(base(best))) return false;
    const isOther = this.base !== base(best);
    this.base = base(best);
    return isOther;
  }

  isSilent(base) {
    return Date.now() - (this.silent.get(base) ?? -Infinity) < LEFT_ALONE_MS;
  }

  /** Asks the best NameNode that answers, or only `node`. */
  async get(path, query, node) {
    const search = new URLSearchParams(query ?? {}).toString();
    const url = `/api/${path}${search && `?${search}`}`;
    if (node) return ask(base(node) + url);
    const all = [...new Set([this.base, '', ...this.others])];
    const hopeful = all.filter((base) => !this.isSilent(base));
    let failure;
    for (const base of hopeful.length ? hopeful : all) {
      try {
        const answer = await ask(base + url);
        this.base = base;
        this.silent.delete(base);
        return answer;
      } catch (error) {
        if (error instanceof Refused) throw error;
        failure = error;
        this.silent.set(base, Date.now());
      }
    }
    throw failure;
  }
}

/** The node answered that it does not do this. */
export class Refused extends Error {}

async function ask(url) {
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const answer = await response.json().catch(() => ({}));
  if (!response.ok) throw new Refused(answer.reason ?? `${response.status} ${response.statusText}`);
  return answer;
}

/** As `ask`, but without an answer if it was asked again meanwhile. */
export function latest(ask) {
  let turn = 0;
  return async (...question) => {
    turn += 1;
    const mine = turn;
    try {
      const answer = await ask(...question);
      return mine === turn ? answer : null;
    } catch (error) {
      if (mine === turn) throw error;
      return null;
    }
  };
}

/** Runs `step` again and again while the page is seen, `pause()` milliseconds apart. Returns what ends it. */
export function repeat(step, pause) {
  let timer;
  let isOver = false;
  const run = async () => {
    clearTimeout(timer);
    if (!document.hidden) await step();
    if (!isOver) timer = setTimeout(run, pause());
  };
  const wake = () => !document.hidden && run();
  document.addEventListener('visibilitychange', wake);
  run();
  return () => {
    isOver = true;
    clearTimeout(timer);
    document.removeEventListener('visibilitychange', wake);
  };
}
