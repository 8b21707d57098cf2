// Interprets the paths that users type, paste or put in the address bar.

/**
 * Decodes the escapes in a URL. A `%` that starts none is part of the name.
 * @param {string} text
 */
export function decodeLeniently(text) {
  return text.replace(/(%[0-9a-f]{2})+/gi, (escapes) => {
    try {
      return decodeURIComponent(escapes);
    } catch {
      return escapes;
    }
  });
}

/**
 * Returns an absolute path without `.`, `..` or empty names. The browser would resolve those itself, and could leave `/webhdfs/v1`.
 * @param {string} path
 */
export function normalize(path) {
  const names = [];
  for (const name of path.split('/')) {
    if (name === '..') names.pop();
    else if (name !== '' && name !== '.') names.push(name);
  }
  return `/${names.join('/')}`;
}

/** @param {string} path */
export const parentOf = (path) => normalize(`${path}/..`);

/** @param {string} path */
export const nameOf = (path) => path.slice(path.lastIndexOf('/') + 1);

/**
 * Converts a path or a URI to an absolute path. As in Hadoop's shell, a `%` is never an escape.
 * @param {string} text
 * @param {string} directory Where a relative path starts.
 * @param {string[]} clusterNames The nameservice and the NameNodes' hosts.
 * @throws {Error} If the URI is for another file system.
 */
export function parsePath(text, directory, clusterNames) {
  const entered = text.trim().replace(/^(["'])(.*)\1$/, '$2');
  // Names cannot contain a colon, so this cannot match a relative path.
  const [, scheme, authority, path] = /^([a-z][\w+.-]*):(?:\/\/([^/]*))?(.*)$/i.exec(entered) ?? [];
  if (!scheme) return normalize(entered.startsWith('/') ? entered : `${directory}/${entered}`);
  if (!/^(s?web)?hdfs$/i.test(scheme)) throw new Error(`Enter a path or an hdfs:// URI. This page cannot open ${scheme}: URIs.`);
  // With a port, the authority is an address, and a NameNode can have more of those than the UI knows.
  const isOwn = !authority || /:\d+$/.test(authority) || clusterNames.some((name) => name.toLowerCase() === authority.toLowerCase());
  if (!isOwn) throw new Error(`${scheme}://${authority} is not this file system. To look for the path here, enter ${path || '/'}`);
  return normalize(path);
}
