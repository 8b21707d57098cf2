// Files and directories, over WebHDFS on this page's own server: every rule is the one for other clients.

import { el, onClick, show } from './dom.js';
import { bytes, count, date, many } from './format.js';
import { userField } from './user.js';

const PREVIEW_BYTES = 64 * 1024;
const IMAGE_BYTES_MAX = 20 * 1024 * 1024;
const IMAGES = { png: 'image/png', jpg: 'image/jpeg', jpeg: 'image/jpeg', gif: 'image/gif', webp: 'image/webp' };

const escape = (path) => path.split('/').map(encodeURIComponent).join('/');
const join = (directory, name) => `${directory === '/' ? '' : directory}/${name}`;
const link = (path) => `#/files${path === '/' ? '' : escape(path)}`;

function mode(permission, isDirectory) {
  const bits = parseInt(permission, 8);
  const letters = [...'rwxrwxrwx'].map((letter, at) => (bits & (0o400 >> at) ? letter : '-'));
  if (bits & 0o1000) letters[8] = letters[8] === 'x' ? 't' : 'T';
  return (isDirectory ? 'd' : '-') + letters.join('');
}

/** What went wrong, in the server's words. */
async function problem(response) {
  const answer = await response.json().catch(() => null);
  return new Error(answer?.RemoteException?.message ?? `${response.status} ${response.statusText}`);
}

export function files(root, app, begin) {
  let path = '/';
  let entries = [];
  let isMore = false;
  let turn = 0;
  const user = userField(() => load());
  const url = (file, op, more) => `/webhdfs/v1${escape(file === '/' ? '' : file)}?${new URLSearchParams({ op, data: 'true', ...user.query(), ...more })}`;

  const crumbs = el('nav', { class: 'crumbs', 'aria-label': 'Directory' });
  const picker = el('input', { type: 'file', multiple: true, hidden: true, 'aria-hidden': 'true' });
  const message = el('div', { role: 'status' });
  const uploads = el('ul', { class: 'uploads' });
  const body = el('tbody');
  const foot = el('p', { class: 'pager' });
  const dialog = el('dialog', { 'aria-labelledby': 'file-name' });
  root.append(
    el('div', { class: 'bar-of-tools' }, el('h1', null, 'Files'), user.element,
      el('button', { 'data-do': 'upload' }, 'Upload'), el('button', { 'data-do': 'mkdir' }, 'New directory'), picker),
    crumbs, message, uploads,
    el('table', { class: 'stack files' },
      el('thead', null, el('tr', null, el('th', null, 'Name'), el('th', { class: 'number' }, 'Size'), el('th', null, 'Changed'), el('th', null, 'Owner'), el('th', null, 'Rights'), el('th', { class: 'number' }, 'Replicas'))),
      body),
    foot, dialog);

  async function ask(target, options) {
    const response = await fetch(target, options).catch(() => {
      throw new Error(`The NameNode at ${location.host} does not answer. The overview leads to the page of another one.`);
    });
    if (!response.ok) throw await problem(response);
    return response;
  }

  const fail = (error) => show(message, el('p', { class: 'problem' }, error.message));

  function draw() {
    const names = path.split('/').filter(Boolean);
    show(crumbs, el('a', { href: link('/') }, 'Root'), names.map((name, at) => [' / ', el('a', { href: link(`/${names.slice(0, at + 1).join('/')}`) }, name)]));
    show(body, entries.map((entry) => {
      const isDirectory = entry.type === 'DIRECTORY';
      const name = entry.pathSuffix;
      return el('tr', { 'data-key': name, class: isDirectory && 'directory' },
        el('th', { scope: 'row' }, isDirectory ? el('a', { href: link(join(path, name)) }, name)
          : el('button', { class: 'link', 'data-do': 'file', 'data-name': name }, name)),
        el('td', { class: 'number', 'data-name': 'Size' }, isDirectory ? many(entry.childrenNum, 'entry', 'entries') : bytes(entry.length)),
        el('td', { class: 'number left', 'data-name': 'Changed' }, date(entry.modificationTime)),
        el('td', { 'data-name': 'Owner' }, `${entry.owner}:${entry.group}`),
        el('td', { 'data-name': 'Rights' }, el('code', null, mode(entry.permission, isDirectory))),
        el('td', { class: 'number', 'data-name': 'Replicas' }, isDirectory ? '–' : count(entry.replication)));
    }));
    show(foot, entries.length === 0 ? 'This directory is empty.' : `${many(entries.length, 'entry', 'entries')}${isMore ? ', and more ' : ''}`,
      isMore && el('button', { 'data-do': 'more' }, 'Show more'));
  }

  async function load(after = '') {
    turn += 1;
    const mine = turn;
    try {
      const response = await ask(url(path, 'LISTSTATUS_BATCH', after ? { startAfter: after } : {}));
      const { DirectoryListing: listing } = await response.json();
      if (mine !== turn) return;
      const found = listing.partialListing.FileStatuses.FileStatus;
      entries = after ? [...entries, ...found] : found;
      isMore = listing.remainingEntries > 0;
      show(message);
    } catch (error) {
      if (mine !== turn) return;
      if (!after) entries = [];
      isMore = false;
      fail(error);
    }
    draw();
  }

  function upload(file, directory) {
    const target = join(directory, file.name);
    const progress = el('progress', { max: 1, value: 0 });
    const state = el('span', { role: 'status' }, 'uploading');
    const item = el('li', null, el('b', null, file.name), ' ', progress, ' ', state);
    uploads.append(item);
    // `fetch` does not tell how far it is.
    const request = new XMLHttpRequest();
    request.open('PUT', url(target, 'CREATE', { overwrite: 'false' }));
    request.setRequestHeader('Content-Type', 'application/octet-stream');
    request.upload.onprogress = (event) => { if (event.lengthComputable) progress.value = event.loaded / event.total; };
    request.onload = () => {
      if (request.status === 201) {
        progress.value = 1;
        state.textContent = `done, ${bytes(file.size)}`;
        setTimeout(() => item.remove(), 8000);
        if (directory === path) load();
        return;
      }
      let text = `${request.status} ${request.statusText}`;
      try {
        text = JSON.parse(request.responseText).RemoteException.message;
      } catch {
        // The status says it.
      }
      item.className = 'problem';
      state.textContent = text;
    };
    request.onerror = () => {
      item.className = 'problem';
      state.textContent = 'The connection broke off.';
    };
    request.send(file);
  }

  async function preview(file, entry, place) {
    if (entry.length === 0) return show(place, el('p', { class: 'note' }, 'The file is empty.'));
    const type = IMAGES[entry.pathSuffix.split('.').pop().toLowerCase()];
    const isImage = type && entry.length <= IMAGE_BYTES_MAX;
    const response = await ask(url(file, 'OPEN', isImage ? {} : { length: PREVIEW_BYTES }));
    const content = await response.arrayBuffer();
    if (isImage) {
      const image = URL.createObjectURL(new Blob([content], { type }));
      return show(place, el('img', { src: image, alt: `Preview of ${entry.pathSuffix}` }));
    }
    const view = new Uint8Array(content);
    if (view.includes(0)) return show(place, el('p', { class: 'note' }, 'This is not text. Download it to look at it.'));
    const text = new TextDecoder().decode(view);
    return show(place, entry.length > PREVIEW_BYTES && el('p', { class: 'note' }, `The first ${bytes(PREVIEW_BYTES)}:`), el('pre', { tabindex: 0 }, text));
  }

  function openFile(entry) {
    const file = join(path, entry.pathSuffix);
    const place = el('div', { class: 'preview' }, 'Reading …');
    dialog.replaceChildren(
      el('h2', { id: 'file-name' }, entry.pathSuffix),
      el('p', { class: 'note' }, `${bytes(entry.length)} (${count(entry.length)} bytes), ${many(entry.replication, 'replica')}, blocks of ${bytes(entry.blockSize)}, changed ${date(entry.modificationTime)}`),
      place,
      el('div', { class: 'tools' },
        el('a', { class: 'button', href: url(file, 'OPEN'), download: entry.pathSuffix }, 'Download'),
        el('button', { 'data-do': 'delete', 'data-name': entry.pathSuffix }, 'Delete'),
        el('button', { 'data-do': 'close' }, 'Close')));
    dialog.showModal();
    preview(file, entry, place).catch((error) => show(place, el('p', { class: 'problem' }, error.message)));
  }

  onClick(root, {
    upload: () => picker.click(),
    more: () => load(entries.at(-1).pathSuffix),
    file: ({ name }) => openFile(entries.find((entry) => entry.pathSuffix === name)),
    close: () => dialog.close(),
    async mkdir() {
      const name = prompt(`New directory in ${path}`)?.trim();
      if (!name) return;
      await ask(url(join(path, name), 'MKDIRS'), { method: 'PUT' }).then(() => load(), fail);
    },
    async delete({ name }) {
      if (!confirm(`Delete ${join(path, name)}? This cannot be undone.`)) return;
      dialog.close();
      await ask(url(join(path, name), 'DELETE'), { method: 'DELETE' }).then(() => load(), fail);
    },
  });
  picker.addEventListener('change', () => {
    for (const file of picker.files) upload(file, path);
    picker.value = '';
  });
  root.addEventListener('dragover', (event) => event.preventDefault());
  root.addEventListener('drop', (event) => {
    event.preventDefault();
    for (const file of event.dataTransfer.files) upload(file, path);
  });

  function go(rest) {
    path = `/${rest}`;
    entries = [];
    load();
  }
  if (app.state && !app.state.hasWebhdfs) {
    root.replaceChildren(el('h1', null, 'Files'), el('p', { class: 'problem' }, 'WebHDFS is off on this NameNode (hadoop.enabled = false), and this page reads files by it.'));
    return {};
  }
  go(begin);
  return { go };
}
