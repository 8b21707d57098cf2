// The Open files page, which lists files that are open for writing or in lease recovery. Only superusers can see their names.

import { badge, el, onClick, show } from './dom.js';
import { count, plural } from './format.js';
import { explain, latestOnly, poll } from './source.js';
import { loggedInUser, userField } from './user.js';

const STATES = {
  writing: ['good', 'being written'],
  recovering: ['busy', 'lease recovery', 'The writer is gone, and the DataNodes are agreeing on the length of the last block.'],
  truncating: ['busy', 'being truncated'],
};

export function openFiles(root, app) {
  const user = userField(root, app, () => load());
  const directory = el('input', { type: 'search', placeholder: 'Directory, such as /data', 'aria-label': 'Directory' });
  const summary = el('p', { class: 'note' });
  const body = el('tbody');
  const footer = el('p', { class: 'pager', role: 'status' });
  root.append(
    el('div', { class: 'toolbar' }, el('h1', null, 'Open files'), user.element, directory),
    summary,
    el('table', { class: 'stack open-files' }, el('thead', null, el('tr', null, ['File', 'State', 'Lease holder'].map((name) => el('th', { scope: 'col' }, name)))), body),
    footer);
  let files = [];
  let next = null;
  let hasLoadedMore = false;
  let isRejected = false;

  const hasUserName = () => loggedInUser !== null || 'user.name' in user.query();
  const fetchFiles = latestOnly((after) => app.source.get('open-files', { after, path: directory.value.trim(), ...user.query() }));
  async function load(after = 0) {
    if (!hasUserName()) {
      show(body);
      show(footer, el('span', null, 'Only superusers can list open files.', user.hint()));
      return;
    }
    try {
      const found = await fetchFiles(after);
      if (!found) return;
      files = after ? [...files, ...found.files] : found.files;
      next = found.next;
      hasLoadedMore = after > 0;
      isRejected = false;
    } catch (error) {
      files = [];
      next = null;
      isRejected = error.isFinal;
      show(body);
      show(footer, el('span', { class: 'problem' }, explain(error)));
      return;
    }
    show(body, files.map((file) => {
      const isHeldByClient = file.state === 'writing';
      return el('tr', { 'data-key': file.path },
        el('th', { scope: 'row' }, el('code', null, file.path)),
        el('td', { 'data-name': 'State' }, badge(...STATES[file.state])),
        el('td', { 'data-name': 'Lease holder' }, isHeldByClient ? el('code', { title: file.holder }, file.holder.slice(0, 12)) : 'NameNode'));
    }));
    show(footer, files.length === 0 ? `No files are open for writing${directory.value.trim() && ` in ${directory.value.trim()}`}.` : `${next == null ? '' : 'First '}${plural(files.length, 'file')}`,
      next != null && el('button', { 'data-action': 'more' }, 'Show more'));
  }
  onClick(root, { more: () => load(next) });
  directory.addEventListener('change', () => load());
  return {
    // Skip the refresh if it would discard extra rows that the user loaded, or repeat a rejected request.
    stop: poll(() => (hasLoadedMore || isRejected ? null : load()), () => 5000),
    update({ name, files: counts }) {
      show(summary, counts && `${plural(counts.open, 'file')} open for writing, ${count(counts.inRecovery)} in lease recovery. Lease recovery has closed ${plural(counts.recovered, 'file')} since ${name} started.`);
    },
  };
}
