// Fetches the UI's data from the active NameNode, which has the most complete view. Falls back to any NameNode that responds.

import { loggedInUser } from './user.js';

const TIMEOUT_MS = 4000;
/** How long to skip a NameNode after it fails to respond. If all NameNodes have failed, none is skipped. */
const BACKOFF_MS = 10_000;

/** Returns the URL prefix for requests to a NameNode. */
const base = (node) => (node.page === location.origin ? '' : node.page);

export class Source {
  constructor() {
    /** The base URL of the NameNode being queried. Empty means the one that served this page. */
    this.base = '';
    this.others = [];
    /** The time of each NameNode's last failed request, keyed by base URL. */
    this.failedAt = new Map();
  }

  /** Updates the list of NameNodes from an overview. Returns whether requests now go to a different NameNode. */
  updateNamenodes({ name, active, namenodes }) {
    const bases = namenodes.filter((node) => node.page).map(base);
    this.others = bases.filter((other) => other !== '');
    const best = namenodes.find((node) => node.name === active && node.page);
    if (!best || active === name || this.isBackingOff(base(best))) return false;
    const hasChanged = this.base !== base(best);
    this.base = base(best);
    return hasChanged;
  }

  isBackingOff(base) {
    return Date.now() - (this.failedAt.get(base) ?? -Infinity) < BACKOFF_MS;
  }

  /** Queries `node` if given. Otherwise tries the NameNodes in order of preference until one responds. */
  async get(path, query, node) {
    const search = new URLSearchParams(query ?? {}).toString();
    const url = `/api/${path}${search && `?${search}`}`;
    if (node) return fetchJson(base(node) + url);
    const all = [...new Set([this.base, '', ...this.others])];
    const candidates = all.filter((base) => !this.isBackingOff(base));
    let failure;
    for (const base of candidates.length ? candidates : all) {
      try {
        const result = await fetchJson(base + url);
        this.base = base;
        this.failedAt.delete(base);
        return result;
      } catch (error) {
        if (error instanceof ResponseError) throw error;
        failure = error;
        this.failedAt.set(base, Date.now());
      }
    }
    throw failure;
  }
}

/** The node responded with an error status. */
export class ResponseError extends Error {}

async function fetchJson(url) {
  const response = await fetch(url, { credentials: loggedInUser ? 'include' : 'same-origin', signal: AbortSignal.timeout(TIMEOUT_MS) });
  const result = await response.json().catch(() => ({}));
  if (!response.ok) throw new ResponseError(result.reason ?? result.RemoteException?.message ?? `${response.status} ${response.statusText}`);
  return result;
}

/** Wraps `request` so that a call resolves to `null` if a newer call has superseded it. */
export function latestOnly(request) {
  let latestId = 0;
  return async (...args) => {
    latestId += 1;
    const id = latestId;
    try {
      const result = await request(...args);
      return id === latestId ? result : null;
    } catch (error) {
      if (id === latestId) throw error;
      return null;
    }
  };
}

/** Runs `step` every `interval()` milliseconds while the page is visible. Returns a function that stops polling. */
export function poll(step, interval) {
  let timer;
  let isStopped = false;
  const run = async () => {
    clearTimeout(timer);
    if (!document.hidden) await step();
    if (!isStopped) timer = setTimeout(run, interval());
  };
  const wake = () => !document.hidden && run();
  document.addEventListener('visibilitychange', wake);
  run();
  return () => {
    isStopped = true;
    clearTimeout(timer);
    document.removeEventListener('visibilitychange', wake);
  };
}
