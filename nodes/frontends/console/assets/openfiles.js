// The Open files page, which lists files that are open for writing or in lease recovery. Only superusers can see their names.

import { badge, el, onClick, show } from './dom.js';
import { Feed } from './feed.js';
import { count, plural } from './format.js';
import { loggedInUser, userField } from './user.js';

/** The most pages that "Show more" adds up to. Each poll fetches all of them. */
const PAGES_MAX = 20;
const STATES = {
  writing: ['good', 'being written'],
  recovering: ['busy', 'lease recovery', 'The writer is gone, and the DataNodes are agreeing on the length of the last block.'],
  truncating: ['busy', 'being truncated'],
};

export function openFiles(root, app) {
  const user = userField(root, app, () => restart());
  const directory = el('input', { type: 'search', placeholder: 'Directory, such as /data', 'aria-label': 'Directory' });
  const summary = el('p', { class: 'note' });
  const body = el('tbody');
  const footer = el('p', { class: 'pager', role: 'status' });
  const list = el('div', { class: 'page' }, summary,
    el('table', { class: 'stack open-files' }, el('thead', null, el('tr', null, ['File', 'State', 'Lease holder'].map((name) => el('th', { scope: 'col' }, name)))), body),
    footer);
  root.append(el('div', { class: 'toolbar' }, el('h1', null, 'Open files'), user.element, directory), list);
  let pages = 1;

  async function load(signal) {
    if (loggedInUser === null && !('user.name' in user.query())) return null;
    let files = [];
    let next = 0;
    for (let page = 0; page < pages && next != null; page += 1) {
      const found = await app.source.get('open-files', { after: next, path: directory.value.trim(), ...user.query() }, { signal });
      files = files.concat(found.files);
      next = found.next;
    }
    return { files, next };
  }
  function showInstead(...content) {
    show(body);
    show(footer, content);
  }
  function draw({ files, next }) {
    show(body, files.map((file) => {
      const isHeldByClient = file.state === 'writing';
      return el('tr', { 'data-key': file.path },
        el('th', { scope: 'row' }, el('code', null, file.path)),
        el('td', { 'data-name': 'State' }, badge(...STATES[file.state])),
        el('td', { 'data-name': 'Lease holder' }, isHeldByClient ? el('code', { title: file.holder }, file.holder.slice(0, 12)) : 'NameNode'));
    }));
    show(footer, files.length === 0 ? `No files are open for writing${directory.value.trim() && ` in ${directory.value.trim()}`}.` : `${next == null ? '' : 'First '}${plural(files.length, 'file')}`,
      next != null && (pages < PAGES_MAX ? el('button', { 'data-action': 'more' }, 'Show more') : el('span', null, 'Enter a directory to see others.')));
  }
  const feed = new Feed({
    element: list,
    intervalMs: 5000,
    isCostly: true,
    load,
    draw: (found) => (found ? draw(found) : showInstead(el('span', null, 'Only superusers can list open files.', user.hint()))),
    fail: (error) => showInstead(el('span', { class: 'problem' }, error.message)),
  });
  function restart() {
    pages = 1;
    feed.reset();
  }
  onClick(root, {
    more() {
      pages += 1;
      feed.refresh();
    },
  });
  directory.addEventListener('change', restart);
  return {
    update({ name, files: counts }) {
      show(summary, counts && `${plural(counts.open, 'file')} open for writing, ${count(counts.inRecovery)} in lease recovery. Lease recovery has closed ${plural(counts.recovered, 'file')} since ${name} started.`);
    },
  };
}
