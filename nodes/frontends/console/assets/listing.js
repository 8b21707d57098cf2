// Loads a directory, and shows it as a table that can be filtered, sorted and paged.

import { el, sortHeader } from './dom.js';
import { bytes, count, date, join, naturalOrder, pageLink, plural } from './format.js';

/** WebHDFS can neither filter nor sort, so the browser holds this many entries at once. */
export const ENTRIES_MAX = 50_000;
export const ROWS = 100;

/**
 * @typedef {Record<string, any>} Status A `FileStatus` of WebHDFS.
 * @typedef {{entries: Status[], remaining: number}} Listing
 * @typedef {{filter: string, sort: string, descending: boolean, from: number, after: string}} View `from` is the index of the first row, and
 *   `after` is the name after which the listing starts.
 */

/** @param {Status} entry */
const isDirectory = (entry) => entry.type === 'DIRECTORY';

/** The columns that can be sorted. @type {Record<string, {label: string, startsDescending?: boolean, compare: (a: Status, b: Status) => number}>} */
export const SORTS = {
  name: { label: 'Name', compare: (a, b) => naturalOrder(a.pathSuffix, b.pathSuffix) },
  size: { label: 'Size', startsDescending: true, compare: (a, b) => isDirectory(b) - isDirectory(a) || a.length - b.length || a.childrenNum - b.childrenNum },
  modified: { label: 'Last modified', startsDescending: true, compare: (a, b) => a.modificationTime - b.modificationTime },
  owner: { label: 'Owner', compare: (a, b) => naturalOrder(a.owner, b.owner) || naturalOrder(a.group, b.group) },
};

/** A trash is either in a home directory or, as `.Trash/USER`, in an encryption zone. @param {string} path */
export const isInTrash = (path) => /(^\/user\/[^/]+\/\.Trash|\/\.Trash\/[^/]+)\/(Current|\d{12}(-\d+)?)\/./.test(path);

/** @param {string} path */
export const isInSnapshot = (path) => path.split('/').includes('.snapshot');

/**
 * Creates a button that runs one of the file browser's actions on a path.
 * @param {string} name
 * @param {string} path
 * @param {string} label
 */
export const action = (name, path, label) => el('button', { class: 'link', 'data-action': name, 'data-path': path, 'aria-label': `${label}: ${path}` }, label);

/** @param {string} directory */
export const snapshotLink = (directory) => el('a', { href: pageLink('files', join(directory, '.snapshot')) }, '.snapshot');

/**
 * @param {import('./webhdfs.js').WebHdfs} fs
 * @param {string} path
 * @param {string} after
 * @param {AbortSignal} signal
 * @param {(loaded: number, total: number) => void} onProgress
 * @returns {Promise<Listing>}
 */
export async function loadListing(fs, path, after, signal, onProgress) {
  const entries = [];
  for (;;) {
    const startAfter = entries.at(-1)?.pathSuffix ?? after;
    const { DirectoryListing: { partialListing, remainingEntries: remaining } } = await fs.get(path, 'LISTSTATUS_BATCH', startAfter ? { startAfter } : {}, { signal });
    const batch = partialListing.FileStatuses.FileStatus;
    for (const entry of batch) entries.push(entry);
    if (remaining === 0 || batch.length === 0 || entries.length >= ENTRIES_MAX) return { entries, remaining };
    onProgress(entries.length, entries.length + remaining);
  }
}

/**
 * Returns the entries whose names contain every word of the filter, in the view's order.
 * @param {Status[]} entries
 * @param {View} view
 */
export function select(entries, { filter, sort, descending }) {
  const words = filter.toLowerCase().split(/\s+/);
  const { compare } = SORTS[sort];
  const found = entries.filter(({ pathSuffix }) => words.every((word) => pathSuffix.toLowerCase().includes(word)));
  return found.sort((a, b) => (descending ? compare(b, a) : compare(a, b)) || SORTS.name.compare(a, b));
}

/** @param {Status} entry */
function mode(entry) {
  const bits = parseInt(entry.permission, 8);
  const letters = 'rwxrwxrwx'.split('').map((letter, index) => (bits & (0o400 >> index) ? letter : '-'));
  if (bits & 0o1000) letters[8] = letters[8] === 'x' ? 't' : 'T';
  return (isDirectory(entry) ? 'd' : '-') + letters.join('');
}

/**
 * @param {string} directory
 * @param {Status} entry
 */
function row(directory, entry) {
  const name = entry.pathSuffix;
  const path = join(directory, name);
  return el('tr', { 'data-key': name, class: isDirectory(entry) && 'directory' },
    el('th', { scope: 'row' },
      isDirectory(entry) ? el('a', { href: pageLink('files', path) }, name) : el('button', { class: 'link', 'data-action': 'details', 'data-path': path }, name),
      entry.encBit && el('span', { class: 'badge off' }, 'encrypted')),
    el('td', { class: 'number', 'data-name': 'Size' }, isDirectory(entry) ? plural(entry.childrenNum, 'entry', 'entries') : bytes(entry.length)),
    el('td', { class: 'number left', 'data-name': 'Last modified' }, date(entry.modificationTime)),
    el('td', { 'data-name': 'Owner' }, `${entry.owner}:${entry.group}`),
    el('td', { 'data-name': 'Permission' }, el('code', null, mode(entry), entry.aclBit && '+')),
    el('td', { class: 'number', 'data-name': 'Replication' }, entry.ecPolicy ?? (isDirectory(entry) ? '–' : count(entry.replication))),
    el('td', { class: 'actions' }, entry.snapshotEnabled && snapshotLink(path), isInTrash(path) && !isInSnapshot(path) && action('restore', path, 'Restore'), action('details', path, 'Details')));
}

/**
 * Renders one page of `found`. Its buttons run the actions `sort`, `turn` and `window`.
 * @param {string} directory
 * @param {Listing} listing
 * @param {Status[]} found The result of `select`.
 * @param {View} view
 */
export function listingTable(directory, { entries, remaining }, found, { sort, descending, from, after }) {
  const end = Math.min(from + ROWS, found.length);
  const turn = (label, index) => el('button', { 'data-action': 'turn', 'data-from': index, 'data-key': label }, label);
  const range = found.length > ROWS ? `${count(from + 1)} to ${count(end)} of ` : '';
  const total = found.length < entries.length ? `${plural(found.length, 'match', 'matches')} among ${count(entries.length)}` : plural(found.length, 'entry', 'entries');
  return [
    (remaining > 0 || after !== '') && el('p', { class: 'notice' },
      `This directory is too large to load at once. The filter and the order apply to ${plural(entries.length, 'entry', 'entries')}`, after && ` after ${after}`, '. ',
      after && [el('button', { class: 'link', 'data-action': 'window', 'data-after': '' }, 'Return to the first entries'), ' '],
      remaining > 0 && el('button', { class: 'link', 'data-action': 'window', 'data-after': entries.at(-1).pathSuffix }, `Load the next ${count(Math.min(remaining, ENTRIES_MAX))}`)),
    el('table', { class: 'stack files' },
      el('thead', null, el('tr', null,
        Object.entries(SORTS).map(([key, { label }]) => sortHeader(label, key, key === sort && (descending ? 'descending' : 'ascending'), key === 'size')),
        el('th', null, 'Permission'), el('th', { class: 'number' }, 'Replication'), el('th', { class: 'actions' }, 'Actions'))),
      el('tbody', null, found.slice(from, end).map((entry) => row(directory, entry)))),
    el('p', { class: 'pager' }, entries.length === 0 && !after ? 'This directory is empty.' : range + total,
      from > 0 && [turn('First', 0), turn('Previous', Math.max(0, from - ROWS))],
      end < found.length && [turn('Next', end), turn('Last', lastPage(found.length))]),
  ];
}

/**
 * Returns the index of the first row on the last page.
 * @param {number} rows
 */
export const lastPage = (rows) => Math.max(0, Math.ceil(rows / ROWS) - 1) * ROWS;
