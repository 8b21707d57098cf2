// A WebHDFS client for the file browser. The same rules apply to it as to any other client.

import { encodePath } from './format.js';

/** Longer than for the UI's API, because a request can wait for a failover or a slow DataNode. */
const TIMEOUT_MS = 30_000;

export class WebHdfs {
  #user;

  /**
   * @param {import('./source.js').Source} source
   * @param {{query: () => Record<string, string>}} user
   */
  constructor(source, user) {
    this.source = source;
    this.#user = user;
  }

  /**
   * Returns an operation's URL on the current NameNode.
   * @param {string} path
   * @param {string} op
   * @param {object} [params]
   */
  url(path, op, params) {
    return this.source.node.page + this.#target(path, op, params);
  }

  /**
   * Runs an operation that changes nothing.
   * @param {string} path
   * @param {string} op
   * @param {object} [params]
   * @param {{signal?: AbortSignal, read?: (response: Response) => Promise<any>}} [options]
   */
  get(path, op, params, options) {
    return this.source.request(this.#target(path, op, params), { timeoutMs: TIMEOUT_MS, ...options });
  }

  /**
   * Returns a path's status, or `null` if it does not exist.
   * @param {string} path
   */
  async statusIfExists(path) {
    try {
      return (await this.get(path, 'GETFILESTATUS')).FileStatus;
    } catch (error) {
      if (error.status === 404) return null;
      throw error;
    }
  }

  /**
   * Runs an operation that changes the file system. It is never repeated, because it may have taken effect.
   * @param {'PUT' | 'DELETE'} method
   * @param {string} path
   * @param {string} op
   * @param {object} [params]
   */
  async change(method, path, op, params) {
    try {
      return await this.source.request(this.#target(path, op, params), { method, timeoutMs: TIMEOUT_MS });
    } catch (error) {
      if (!error.status) error.message += ' The change may or may not have been made.';
      throw error;
    }
  }

  #target(path, op, params) {
    // With `data`, the NameNode relays a file's content instead of redirecting to a DataNode.
    return `/webhdfs/v1${encodePath(path === '/' ? '' : path)}?${new URLSearchParams({ op, data: 'true', ...this.#user.query(), ...params })}`;
  }
}
