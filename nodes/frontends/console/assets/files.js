// The file browser. It uses WebHDFS on the server that served this page, so the same rules apply as for any other client.

import { attributes, snapshots } from './attributes.js';
import { breadcrumbs, el, onClick, show } from './dom.js';
import { bytes, count, date, encodePath, join, pageLink, plural } from './format.js';
import { userField } from './user.js';

const PREVIEW_BYTES = 64 * 1024;
const IMAGE_BYTES_MAX = 20 * 1024 * 1024;
const IMAGES = { png: 'image/png', jpg: 'image/jpeg', jpeg: 'image/jpeg', gif: 'image/gif', webp: 'image/webp' };

const link = (path) => pageLink('files', path);
// A trash is either in a home directory or, as `.Trash/USER`, in an encryption zone.
const isInTrash = (path) => /(^\/user\/[^/]+\/\.Trash|\/\.Trash\/[^/]+)\/(Current|\d{12}(-\d+)?)\/./.test(path);
const isInSnapshot = (path) => path.split('/').includes('.snapshot');

function mode(permission, isDirectory) {
  const bits = parseInt(permission, 8);
  const letters = [...'rwxrwxrwx'].map((letter, index) => (bits & (0o400 >> index) ? letter : '-'));
  if (bits & 0o1000) letters[8] = letters[8] === 'x' ? 't' : 'T';
  return (isDirectory ? 'd' : '-') + letters.join('');
}

/** Converts a failed response to an error with the server's message. */
async function toError(response) {
  const body = await response.json().catch(() => null);
  const { message = `${response.status} ${response.statusText}`, exception } = body?.RemoteException ?? {};
  return Object.assign(new Error(message), { isDenied: exception === 'AccessControlException' });
}

export function files(root, app, initialPath) {
  let path = '/';
  let entries = [];
  let hasMore = false;
  /** The status of the directory at `path`, or `null` if it is unknown. */
  let current = null;
  let latestId = 0;
  const user = userField(root, app, () => load());
  const url = (file, op, params) => `/webhdfs/v1${encodePath(file === '/' ? '' : file)}?${new URLSearchParams({ op, data: 'true', ...user.query(), ...params })}`;

  const crumbs = el('nav', { class: 'crumbs', 'aria-label': 'Directory' });
  const picker = el('input', { type: 'file', multiple: true, hidden: true, 'aria-hidden': 'true' });
  const message = el('div', { role: 'status' });
  const uploads = el('ul', { class: 'uploads' });
  const body = el('tbody');
  const footer = el('p', { class: 'pager' });
  const dialog = el('dialog', { 'aria-labelledby': 'file-name' });
  root.append(
    el('div', { class: 'toolbar' }, el('h1', null, 'Files'), user.element,
      el('button', { 'data-action': 'upload' }, 'Upload'), el('button', { 'data-action': 'mkdir' }, 'New directory'),
      el('button', { 'data-action': 'trash' }, 'Trash'), el('button', { 'data-action': 'snapshots' }, 'Snapshots'), picker),
    crumbs, message, uploads,
    el('table', { class: 'stack files' },
      el('thead', null, el('tr', null, el('th', null, 'Name'), el('th', { class: 'number' }, 'Size'), el('th', null, 'Last modified'), el('th', null, 'Owner'), el('th', null, 'Permission'), el('th', { class: 'number' }, 'Replication'), el('th', { class: 'actions' }, 'Actions'))),
      body),
    footer, dialog);

  async function send(target, options) {
    const response = await fetch(target, options).catch(() => {
      throw new Error(`The NameNode at ${location.host} is not responding. The Overview page links to the other NameNodes.`);
    });
    if (!response.ok) throw await toError(response);
    return response;
  }

  const get = async (file, op, params) => (await send(url(file, op, params))).json();
  const put = async (file, op) => (await send(url(file, op), { method: 'PUT' })).json();
  const action = (name, file, label) => el('button', { class: 'link', 'data-action': name, 'data-path': file, 'aria-label': `${label}: ${file}` }, label);
  const snapshotLink = (directory) => el('a', { href: link(join(directory, '.snapshot')) }, '.snapshot');
  const fail = (error) => show(message, el('p', { class: 'problem' }, error.message), error.isDenied && el('p', { class: 'notice' }, user.hint()));
  const trashNotice = (text) => el('p', { class: 'notice' }, text, ' Each user has a separate trash: ',
    el('a', { href: pageLink('space', '/user', { sort: 'inTrash' }) }, 'show the trash by user'), '.', user.hint());

  function draw() {
    show(crumbs, breadcrumbs(path, link),
      current && [action('details', path, 'Details'), !isInSnapshot(path) && el('a', { href: pageLink('space', path) }, 'Space used'), current.snapshotEnabled && snapshotLink(path)].filter(Boolean).map((extra) => el('small', { class: 'extra' }, extra)));
    show(body, entries.map((entry) => {
      const isDirectory = entry.type === 'DIRECTORY';
      const name = entry.pathSuffix;
      const file = join(path, name);
      return el('tr', { 'data-key': name, class: isDirectory && 'directory' },
        el('th', { scope: 'row' }, isDirectory ? el('a', { href: link(file) }, name)
          : el('button', { class: 'link', 'data-action': 'details', 'data-path': file }, name),
        entry.encBit && el('span', { class: 'badge off' }, 'encrypted')),
        el('td', { class: 'number', 'data-name': 'Size' }, isDirectory ? plural(entry.childrenNum, 'entry', 'entries') : bytes(entry.length)),
        el('td', { class: 'number left', 'data-name': 'Last modified' }, date(entry.modificationTime)),
        el('td', { 'data-name': 'Owner' }, `${entry.owner}:${entry.group}`),
        el('td', { 'data-name': 'Permission' }, el('code', null, mode(entry.permission, isDirectory), entry.aclBit && '+')),
        el('td', { class: 'number', 'data-name': 'Replication' }, entry.ecPolicy ?? (isDirectory ? '–' : count(entry.replication))),
        el('td', { class: 'actions' }, entry.snapshotEnabled && snapshotLink(file), isInTrash(file) && !isInSnapshot(file) && action('restore', file, 'Restore'), action('details', file, 'Details')));
    }));
    show(footer, entries.length === 0 ? 'This directory is empty.' : `${hasMore ? 'First ' : ''}${plural(entries.length, 'entry', 'entries')}`,
      hasMore && el('button', { 'data-action': 'more' }, 'Show more'));
  }

  async function load(after = '') {
    latestId += 1;
    const id = latestId;
    try {
      const [{ DirectoryListing: listing }, status] = await Promise.all([
        get(path, 'LISTSTATUS_BATCH', after ? { startAfter: after } : {}),
        path.endsWith('/.snapshot') ? null : get(path, 'GETFILESTATUS'),
      ]);
      if (id !== latestId) return;
      current = status?.FileStatus ?? null;
      const found = listing.partialListing.FileStatuses.FileStatus;
      entries = after ? [...entries, ...found] : found;
      hasMore = listing.remainingEntries > 0;
      show(message, path === `/user/${user.name()}/.Trash` && trashNotice(`This is the trash of ${user.name()}.`));
      draw();
    } catch (error) {
      if (id !== latestId) return;
      if (!after) entries = [];
      hasMore = false;
      fail(error);
      draw();
      // The number of entries is unknown, so do not call the directory empty.
      show(footer);
    }
  }

  function upload(file, directory) {
    const target = join(directory, file.name);
    const progress = el('progress', { max: 1, value: 0 });
    const state = el('span', { role: 'status' }, 'Uploading…');
    const item = el('li', null, el('b', null, file.name), ' ', progress, ' ', state);
    uploads.append(item);
    // Use XMLHttpRequest because `fetch` does not report upload progress.
    const request = new XMLHttpRequest();
    request.open('PUT', url(target, 'CREATE', { overwrite: 'false' }));
    request.setRequestHeader('Content-Type', 'application/octet-stream');
    request.upload.onprogress = (event) => { if (event.lengthComputable) progress.value = event.loaded / event.total; };
    request.onload = () => {
      if (request.status === 201) {
        progress.value = 1;
        state.textContent = `Uploaded ${bytes(file.size)}`;
        setTimeout(() => item.remove(), 8000);
        if (directory === path) load();
        return;
      }
      let text = `${request.status} ${request.statusText}`;
      try {
        text = JSON.parse(request.responseText).RemoteException.message;
      } catch {
        // Fall back to the HTTP status.
      }
      item.className = 'problem';
      state.textContent = text;
    };
    request.onerror = () => {
      item.className = 'problem';
      state.textContent = 'The connection was lost.';
    };
    request.send(file);
  }

  async function preview(file, entry, container) {
    if (entry.length === 0) return show(container, el('p', { class: 'note' }, 'The file is empty.'));
    const type = IMAGES[entry.pathSuffix.split('.').pop().toLowerCase()];
    const isImage = type && entry.length <= IMAGE_BYTES_MAX;
    const response = await send(url(file, 'OPEN', isImage ? {} : { length: PREVIEW_BYTES }));
    const content = await response.arrayBuffer();
    if (isImage) {
      const image = URL.createObjectURL(new Blob([content], { type }));
      return show(container, el('img', { src: image, alt: `Preview of ${entry.pathSuffix}` }));
    }
    const view = new Uint8Array(content);
    if (view.includes(0)) return show(container, el('p', { class: 'note' }, 'Binary files cannot be previewed. Download the file to view it.'));
    const text = new TextDecoder().decode(view);
    return show(container, entry.length > PREVIEW_BYTES && el('p', { class: 'note' }, `Showing the first ${bytes(PREVIEW_BYTES)}:`), el('pre', { tabindex: 0 }, text));
  }

  /** Returns an element that `fill` populates asynchronously. */
  function pending(fill) {
    const container = el('div', { class: 'preview' }, 'Loading…');
    fill(container).catch((error) => show(container, el('p', { class: 'problem' }, error.message)));
    return container;
  }

  function openDialog(title, content, tools) {
    dialog.replaceChildren(el('h2', { id: 'file-name' }, title), el('div', null, content),
      el('div', { class: 'tools' }, tools, el('button', { 'data-action': 'close' }, 'Close')));
    dialog.showModal();
  }

  function openDetails(file) {
    const entry = file === path ? current : entries.find(({ pathSuffix }) => join(path, pathSuffix) === file);
    const isFile = entry.type === 'FILE';
    openDialog(entry.pathSuffix || file, [
      isFile && el('p', { class: 'note' }, `${bytes(entry.length)} (${count(entry.length)} bytes), ${entry.ecPolicy ? 'striped' : plural(entry.replication, 'replica')}, block size ${bytes(entry.blockSize)}, last modified ${date(entry.modificationTime)}`),
      pending(async (container) => show(container, await attributes(get, file, entry))),
      isFile && pending((container) => preview(file, entry, container)),
    ], [
      isFile && el('a', { class: 'button', href: url(file, 'OPEN'), download: entry.pathSuffix }, 'Download'),
      file !== path && !isInSnapshot(file) && el('button', { 'data-action': 'delete', 'data-path': file }, 'Delete'),
    ]);
  }

  /** Moves a path to the trash. If that is not possible, offers to delete it permanently. */
  async function remove(file) {
    dialog.close();
    const { Path: trashed, error } = isInTrash(file) ? {} : await put(file, 'MOVETOTRASH').catch((cause) => ({ error: cause }));
    if (!trashed) {
      const reason = error ? `Moving to the trash failed: ${error.message}\n\n` : '';
      if (!confirm(`${reason}Permanently delete ${file} and everything in it? This cannot be undone.`)) return;
      await send(url(file, 'DELETE', { recursive: 'true' }), { method: 'DELETE' });
    }
    await load();
    if (trashed) show(message, el('p', { class: 'pager' }, `Moved ${file} to the trash.`, action('restore', trashed, 'Restore')));
  }

  async function restore(file) {
    const { Path: restored } = await put(file, 'RESTOREFROMTRASH');
    await load();
    show(message, el('p', { class: 'pager' }, `Restored ${restored}.`));
  }

  /** Opens the trash that receives the entries of the current directory. */
  async function openTrash() {
    if (current?.encBit) {
      // The NameNode chooses by the parent directory, so any name will do.
      const { Path: trash } = await get(join(path, 'entry'), 'GETTRASHROOT');
      const response = await fetch(url(trash, 'GETFILESTATUS'));
      if (response.status === 404) show(message, el('p', { class: 'notice' }, `${user.name()} has nothing in the trash of this encryption zone.`));
      else location.hash = link(trash);
      return;
    }
    const { Paths: roots } = await get('/', 'GETTRASHROOTS');
    if (roots) location.hash = link(roots[0].path);
    else show(message, trashNotice(`${user.name()} has nothing in the trash.`));
  }

  onClick(root, {
    upload: () => picker.click(),
    more: () => load(entries.at(-1).pathSuffix),
    details: (data) => openDetails(data.path),
    trash: () => openTrash().catch(fail),
    snapshots: () => openDialog('Snapshottable directories', pending(async (container) => show(container, await snapshots(get, link, user.name())))),
    close: () => dialog.close(),
    async mkdir() {
      const name = prompt(`New directory in ${path}`)?.trim();
      if (!name) return;
      await send(url(join(path, name), 'MKDIRS'), { method: 'PUT' }).then(() => load(), fail);
    },
    delete: (data) => remove(data.path).catch(fail),
    restore: (data) => restore(data.path).catch(fail),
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

  function navigate(subpath) {
    path = `/${subpath}`;
    entries = [];
    current = null;
    dialog.close();
    load();
  }
  if (app.state && !app.state.hasWebhdfs) {
    root.replaceChildren(el('h1', null, 'Files'), el('p', { class: 'problem' }, 'The file browser requires WebHDFS, which is disabled on this NameNode (hadoop.enabled = false).'));
    return {};
  }
  navigate(initialPath);
  return { navigate };
}
