// Keeps one part of a page up to date. Every page loads its data through feeds, so that all pages retry, follow a failover and report stale data
// in the same way.

/** The longest pause before a failed load is repeated. */
const RETRY_MS = 2000;
/** How late a load can be before the data counts as stale. */
const GRACE_MS = 3000;
/** A costly feed pauses for this many times as long as its last load took. */
const COSTLY_PAUSE = 10;

/**
 * @template T
 * @typedef {object} FeedOptions
 * @property {Element} element The part of the page that shows the data. It is dimmed while the data is stale.
 * @property {(signal: AbortSignal) => Promise<T>} load
 * @property {(data: T) => void} draw
 * @property {(error: import('./source.js').RequestError) => void} fail Shows an error instead of the data. Called if there is no data yet, or
 *   if the node has refused the request.
 * @property {number | (() => number)} intervalMs The pause between loads. With `Infinity`, the page must say how old its data is.
 * @property {boolean} [isCostly] Whether a load can keep the node busy for long.
 */

/** The running feeds. @type {Set<Feed<any>>} */
export const feeds = new Set();

/** Emits `change` whenever a feed stops or finishes a load. */
export const feedEvents = new EventTarget();

/** @template T */
export class Feed {
  /** When the data on display arrived, or `null` if there is none. @type {number | null} */
  loadedAt = null;
  /** Why the last load failed, or `null` if it succeeded. @type {import('./source.js').RequestError | null} */
  error = null;
  #options;
  #controller = new AbortController();
  #timer = 0;
  #staleAt = Infinity;
  #isWaitingForTab = false;

  /** Starts to load. @param {FeedOptions<T>} options */
  constructor(options) {
    this.#options = options;
    this.element = options.element;
    feeds.add(this);
    // Deferred, so that `load` can use what the caller declares later.
    this.#timer = setTimeout(() => this.refresh());
  }

  /** Whether the data on display could not be replaced on time. */
  get isStale() {
    return this.loadedAt !== null && (this.error !== null || Date.now() > this.#staleAt);
  }

  /** Loads after the query has changed. The old data does not answer the new query, so an error replaces it. */
  reset() {
    this.loadedAt = null;
    this.error = null;
    this.element.setAttribute('aria-busy', 'true');
    return this.refresh();
  }

  /** Loads now, and abandons any load in progress. */
  async refresh() {
    if (!feeds.has(this)) return;
    this.#cancel();
    const { signal } = this.#controller;
    const { load, draw, fail } = this.#options;
    const startedAt = Date.now();
    try {
      const data = await load(signal);
      if (signal.aborted) return;
      draw(data);
      // `draw` may have changed the query.
      if (signal.aborted) return;
      this.loadedAt = Date.now();
      this.error = null;
    } catch (error) {
      if (signal.aborted) return;
      // A bug must reach the browser's console as well as the page.
      if (error.isFinal === undefined) reportError(error);
      this.error = error;
      if (error.isFinal) this.loadedAt = null;
      if (this.loadedAt === null) fail(error);
    }
    this.element.removeAttribute('aria-busy');
    this.#schedule(Date.now() - startedAt);
    feedEvents.dispatchEvent(new Event('change'));
  }

  /** Runs the load that was skipped while the tab was hidden. */
  wake() {
    if (this.#isWaitingForTab) this.refresh();
  }

  stop() {
    this.#cancel();
    feeds.delete(this);
    feedEvents.dispatchEvent(new Event('change'));
  }

  #cancel() {
    clearTimeout(this.#timer);
    this.#isWaitingForTab = false;
    this.#controller.abort();
    this.#controller = new AbortController();
  }

  /** @param {number} elapsedMs The duration of the last load. */
  #schedule(elapsedMs) {
    const { intervalMs, isCostly } = this.#options;
    let pauseMs = typeof intervalMs === 'function' ? intervalMs() : intervalMs;
    // Each denied request would add a line to the audit log.
    if (this.error?.isDenied) pauseMs = Infinity;
    else if (this.error && !this.error.isFinal) pauseMs = Math.min(pauseMs, RETRY_MS);
    if (isCostly) pauseMs = Math.max(pauseMs, COSTLY_PAUSE * elapsedMs);
    this.#staleAt = Date.now() + pauseMs + elapsedMs + GRACE_MS;
    if (pauseMs === Infinity) return;
    this.#timer = setTimeout(() => {
      this.#isWaitingForTab = true;
      if (!document.hidden) this.refresh();
    }, pauseMs);
  }
}

/**
 * Returns the feeds that draw in `root`.
 * @param {Element} root
 */
export const feedsIn = (root) => [...feeds].filter(({ element }) => root.contains(element));

document.addEventListener('visibilitychange', () => {
  if (!document.hidden) for (const feed of feeds) feed.wake();
});
