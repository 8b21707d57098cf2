// Files that are open for write, and those whose writer is gone. Only superusers see their names.

import { badge, el, onClick, show } from './dom.js';
import { count, many } from './format.js';
import { Refused, latest, repeat } from './source.js';
import { userField } from './user.js';

const STATES = {
  writing: ['good', 'being written'],
  recovering: ['busy', 'lease recovery', 'Its writer is gone. The DataNodes agree on the length of its last block.'],
  truncating: ['busy', 'being truncated'],
};

export function openFiles(root, app) {
  const user = userField(() => load());
  const directory = el('input', { type: 'search', placeholder: 'Directory, as in /data', 'aria-label': 'Directory' });
  const summary = el('p', { class: 'note' });
  const body = el('tbody');
  const foot = el('p', { class: 'pager', role: 'status' });
  root.append(
    el('div', { class: 'bar-of-tools' }, el('h1', null, 'Open files'), user.element, directory),
    summary,
    el('table', { class: 'stack open-files' }, el('thead', null, el('tr', null, ['File', 'State', 'Writer'].map((name) => el('th', { scope: 'col' }, name)))), body),
    foot);
  let files = [];
  let next = null;
  let isLong = false;
  let isRefused = false;

  const isNamed = () => 'user.name' in user.query();
  const ask = latest((after) => app.source.get('open-files', { after, path: directory.value.trim(), ...user.query() }));
  async function load(after = 0) {
    if (!isNamed()) {
      show(body);
      show(foot, 'Only superusers see which files these are. Say who you are.');
      return;
    }
    try {
      const found = await ask(after);
      if (!found) return;
      files = after ? [...files, ...found.files] : found.files;
      next = found.next;
      isLong = after > 0;
      isRefused = false;
    } catch (error) {
      files = [];
      next = null;
      isRefused = error instanceof Refused;
      show(body);
      show(foot, el('span', { class: 'problem' }, isRefused ? error.message : 'The NameNode does not answer.'));
      return;
    }
    show(body, files.map((file) => {
      const isOwn = file.state === 'writing';
      return el('tr', { 'data-key': file.path },
        el('th', { scope: 'row' }, el('code', null, file.path)),
        el('td', { 'data-name': 'State' }, badge(...STATES[file.state])),
        el('td', { 'data-name': 'Writer' }, isOwn ? el('code', { title: file.holder }, file.holder.slice(0, 12)) : 'the NameNode'));
    }));
    show(foot, files.length === 0 ? 'No file is open for write.' : `${many(files.length, 'file')}${next == null ? '' : ', and more'}`,
      next != null && el('button', { 'data-do': 'more' }, 'Show more'));
  }
  onClick(root, { more: () => load(next) });
  directory.addEventListener('change', () => load());
  return {
    // What somebody had shown further down stays, and nobody is refused twice.
    end: repeat(() => (isLong || isRefused ? null : load()), () => 5000),
    update({ name, files: counts }) {
      show(summary, counts && `${count(counts.open)} open for write, ${count(counts.inRecovery)} of them in lease recovery. Lease recovery closed ${many(counts.recovered, 'file')} since ${name} started.`);
    },
  };
}
