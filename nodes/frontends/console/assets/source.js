// Fetches the UI's data from the active NameNode, which has the most complete view. Falls back to any NameNode that responds.

import { queryString } from './format.js';
import { loggedInUser } from './user.js';

const TIMEOUT_MS = 4000;
/** The timeout for a query that may walk a large directory. */
const WALK_TIMEOUT_MS = 120_000;
/** How long to skip a NameNode after it fails to respond. If all NameNodes have failed, none is skipped. */
const BACKOFF_MS = 10_000;

/** Returns the URL prefix for requests to a NameNode. */
const base = (node) => (node.page === location.origin ? '' : node.page);

/** Returns the choices for a dropdown that selects the NameNode to query. */
export const namenodeOptions = ({ namenodes }) => [['', 'Active NameNode'], ...namenodes.filter(({ page }) => page).map(({ name }) => [name, name])];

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
    const url = `/api/${path}${queryString(query)}`;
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

  /** Sends a query that may take long. It is not repeated elsewhere, and a timeout does not count against the NameNode. */
  walk(path, query) {
    return fetchJson(`${this.base}/api/${path}${queryString(query)}`, WALK_TIMEOUT_MS);
  }
}

/** The node responded with an error status. */
export class ResponseError extends Error {
  constructor(message, status) {
    super(message);
    this.isFinal = status < 500;
    this.isDenied = status === 403;
  }
}

/** Describes why a query failed. */
export const explain = (error) => (error instanceof ResponseError ? error.message : 'The NameNode is not responding.');

async function fetchJson(url, timeoutMs = TIMEOUT_MS) {
  const response = await fetch(url, { credentials: loggedInUser ? 'include' : 'same-origin', signal: AbortSignal.timeout(timeoutMs) });
  if (response.ok) return response.json();
  const result = await response.json().catch(() => ({}));
  throw new ResponseError(result.reason ?? result.RemoteException?.message ?? `${response.status} ${response.statusText}`, response.status);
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

/**
 * For pages that do not poll. Call `failed(error)` when a query fails, and pass each overview to `update`. Unless the error is final, `load`
 * runs again once the active NameNode responds.
 */
export function retryOnActive(load) {
  let isDue = false;
  return {
    failed(error) {
      isDue = !error.isFinal;
    },
    update({ name, active }) {
      if (!isDue || name !== active) return;
      isDue = false;
      load();
    },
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
