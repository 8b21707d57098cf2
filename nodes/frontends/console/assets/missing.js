// The page that lists the files with missing blocks. Only superusers can see their names.

import { el, onClick, show } from './dom.js';
import { pageLink, plural } from './format.js';
import { explain, latestOnly, retryOnActive } from './source.js';
import { userField } from './user.js';

/** The search continues on its own until it has found this many files. */
const ROWS_MIN = 100;

export function missing(root, app) {
  const retry = retryOnActive(load);
  const user = userField(root, app, () => load());
  const result = el('div', { class: 'page', role: 'status' });
  document.title = 'Files with missing blocks · Hadal';
  root.append(el('div', { class: 'toolbar' }, el('h1', null, 'Files with missing blocks'), user.element, el('button', { 'data-action': 'refresh' }, 'Refresh')), result);
  const fetchFiles = latestOnly((after) => app.source.get('broken-files', { after, ...user.query() }));
  let more = () => {};

  async function load(after = '0', loaded = []) {
    if (loaded.length === 0) show(result, el('p', { class: 'pager' }, 'Searching…'));
    let found;
    try {
      found = await fetchFiles(after);
    } catch (error) {
      retry.failed(error);
      show(result, el('p', { class: 'problem' }, explain(error)), error.isDenied && el('p', { class: 'notice' }, 'Only superusers can list these files.', user.hint(),
        ' On the command line, a superuser can run ', el('code', null, 'hadal fsck / -list-corruptfileblocks'), '.'));
      return;
    }
    if (!found || !root.isConnected) return;
    // A file appears once for each of its missing blocks.
    const files = [...new Set([...loaded, ...found.files])];
    const hasMore = found.next !== after;
    more = () => load(found.next, files);
    // In a large namespace, a page can be empty even though more files follow.
    const keepsSearching = hasMore && (found.files.length === 0 || files.length < ROWS_MIN);
    if (files.length > 0 || !hasMore) draw(files, hasMore, keepsSearching);
    if (keepsSearching) more();
  }

  function draw(files, hasMore, isSearching) {
    if (files.length === 0) {
      show(result, el('p', { class: 'pager' }, 'No files have missing blocks.'));
      return;
    }
    show(result,
      el('p', { class: 'note' }, 'Start any ', el('a', { href: pageLink('datanodes', '/', { state: 'dead' }) }, 'dead DataNodes'), ' first. If their disks are lost, restore these files from a backup, or delete them.'),
      el('table', { class: 'stack files' }, el('tbody', null, files.map((file) => el('tr', { 'data-key': file },
        el('th', { scope: 'row' }, el('code', null, file)),
        el('td', { class: 'actions' }, el('a', { href: pageLink('files', file.slice(0, file.lastIndexOf('/'))) }, 'Open directory')))))),
      el('p', { class: 'pager' }, `${hasMore ? 'First ' : ''}${plural(files.length, 'file')}`, hasMore && !isSearching && el('button', { 'data-action': 'more' }, 'Show more')));
  }

  onClick(root, { refresh: () => load(), more: () => more() });
  load();
  return { update: retry.update };
}
