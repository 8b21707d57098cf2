// Sends the UI's requests to the active NameNode, which has the most complete view. Falls back to any NameNode that responds.

import { queryString } from './format.js';
import { loggedInUser } from './user.js';

const TIMEOUT_MS = 4000;
/** How long to skip a NameNode after it fails to respond, as long as another one does. */
const BACKOFF_MS = 10_000;
/** WebHDFS reports these with status 403, although they pass. */
const TRANSIENT_EXCEPTIONS = ['RetriableException', 'StandbyException', 'SafeModeException'];

/** Returns the choices for a dropdown that selects the NameNode to query. */
export const namenodeOptions = ({ namenodes }) => [['', 'Active NameNode'], ...namenodes.filter(({ page }) => page).map(({ name }) => [name, name])];

/** A failed request. `status` is absent if the node did not respond, and `exception` is the name of WebHDFS's Java class. */
export class RequestError extends Error {
  constructor(message, status, exception) {
    super(message);
    this.status = status;
    /** Whether the node refused the request, rather than being unable to answer it. */
    this.isFinal = status < 500 && status !== 401 && !TRANSIENT_EXCEPTIONS.includes(exception);
    this.isDenied = exception ? exception === 'AccessControlException' && status === 403 : status === 403;
  }

  /** Creates the error for a response, whose body can be JSON or plain text. */
  static from(status, body) {
    try {
      const { reason, RemoteException: { message, exception } = {} } = JSON.parse(body);
      return new RequestError(reason ?? message ?? `HTTP status ${status}`, status, exception);
    } catch {
      return new RequestError(body.trim().slice(0, 300) || `HTTP status ${status}`, status);
    }
  }
}

export class Source {
  /** The node that requests go to. `page` is its origin. */
  node = { name: location.host, page: location.origin };
  /** All nodes that can take its place. */
  #nodes = [this.node];
  /** The time of each NameNode's last failure to send an overview, keyed by origin. */
  #failedAt = new Map();
  /** Whether the browser must log in to the other NameNodes. */
  needsLogin = loggedInUser !== null;

  /**
   * Fetches the overview from the active NameNode, or else from any other, and sends later requests there. If none sends it, the error's
   * `loginPage` is the origin of another NameNode that is up, but wants a login.
   */
  async locate(signal) {
    const isBackingOff = ({ page }) => Date.now() - (this.#failedAt.get(page) ?? -Infinity) < BACKOFF_MS;
    const rank = (node) => (isBackingOff(node) ? 2 : node.page === this.node.page ? 0 : 1);
    let best;
    let refusal;
    for (const node of this.#nodes.toSorted((a, b) => rank(a) - rank(b))) {
      // A hung NameNode would delay every poll.
      if (best && isBackingOff(node) && best.state.active !== node.name) continue;
      try {
        const state = await this.get('overview', {}, { signal, node });
        this.#failedAt.delete(node.page);
        if (!best || state.name === state.active) best = { page: node.page, state };
        if (state.name === state.active) break;
      } catch (error) {
        signal.throwIfAborted();
        this.#failedAt.set(node.page, Date.now());
        if (node.page === location.origin) refusal = error.status ? error : refusal;
        else if (error.status) refusal ??= Object.assign(error, { loginPage: error.status === 401 ? node.page : null });
      }
    }
    if (!best) throw refusal ?? new RequestError('No NameNode is responding.');
    this.#adopt(best);
    return best.state;
  }

  #adopt({ page, state }) {
    this.node = { name: state.name, page };
    this.needsLogin ||= Boolean(state.profile?.kerberos);
    // The browser may be able to reach the NameNode that served this page only under the name that the user typed.
    const own = page === location.origin ? this.node : this.#nodes.find((node) => node.page === location.origin);
    this.#nodes = [own, ...state.namenodes.filter((node) => node.page && node.page !== own.page && node.name !== own.name)];
  }

  /** Sends a request and returns `read(response)`. It goes to the current node, unless `node` names another. */
  async request(path, { node = this.node, method, signal, timeoutMs = TIMEOUT_MS, read = (response) => response.json() } = {}) {
    const { page } = this.#nodes.find(({ name }) => name === node.name) ?? node;
    const timeout = AbortSignal.timeout(timeoutMs);
    try {
      const response = await fetch(page + path, { method, credentials: this.needsLogin ? 'include' : 'same-origin', signal: signal ? AbortSignal.any([signal, timeout]) : timeout });
      if (!response.ok) throw RequestError.from(response.status, await response.text());
      return await read(response);
    } catch (error) {
      throw error instanceof RequestError ? error : new RequestError(`${node.name} is not responding.`);
    }
  }

  /** Queries the UI's API. `options` are those of `request`. */
  get(path, query, options) {
    return this.request(`/api/${path}${queryString(query)}`, options);
  }
}
