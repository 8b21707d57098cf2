// The Files page, which browses and changes the file system.

import { snapshots } from './attributes.js';
import { createDirectory, remove } from './changes.js';
import { details } from './details.js';
import { breadcrumbs, el, onClick, show, showOptions } from './dom.js';
import { Feed, feedsIn } from './feed.js';
import { count, join, pageLink, timestamp } from './format.js';
import { SORTS, action, isInSnapshot, lastPage, listingTable, loadListing, select, snapshotLink } from './listing.js';
import { pathField } from './pathfield.js';
import { nameOf, normalize, parentOf } from './paths.js';
import { parseIndex, saveView } from './route.js';
import { stalenessNotice } from './staleness.js';
import { upload } from './uploads.js';
import { userField } from './user.js';
import { WebHdfs } from './webhdfs.js';

const link = (path) => pageLink('files', path);

export function files(root, app, initialPath, initialParams) {
  if (app.state && !app.state.hasWebhdfs) {
    root.append(el('h1', null, 'Files'), el('p', { class: 'problem' }, 'The file browser requires WebHDFS, which is disabled on this NameNode (hadoop.enabled = false).'));
    return {};
  }
  let path;
  /** The `View` of listing.js, and in `details` the path whose details are open. */
  let view;
  /** The directory's `status`, its `listing` and the time `at` which they arrived, or `null` while they are unknown. */
  let directory = null;

  const user = userField(root, app, () => reload());
  const fs = new WebHdfs(app.source, user);
  const crumbs = el('nav', { class: 'crumbs', 'aria-label': 'Directory' });
  const picker = el('input', { type: 'file', multiple: true, hidden: true, 'aria-hidden': 'true' });
  const filter = el('input', { type: 'search', placeholder: 'Filter by name', 'aria-label': 'Filter by name' });
  // The narrow layout hides the column headers, so it sorts with a dropdown instead.
  const sort = showOptions(el('select', { class: 'narrow', 'aria-label': 'Sort by' }), Object.entries(SORTS).map(([key, { label }]) => [key, `Sort: ${label}`]));
  const message = el('div', { role: 'status' });
  const uploads = el('ul', { class: 'uploads' });
  const result = el('div', { class: 'page' });
  const dialog = el('dialog', { 'aria-labelledby': 'file-name' });
  const button = (name, label) => el('button', { 'data-action': name }, label);
  root.append(
    el('div', { class: 'toolbar' }, el('h1', null, 'Files'), user.element,
      button('upload', 'Upload'), button('mkdir', 'New directory'), button('trash', 'Trash'), button('snapshots', 'Snapshots'), picker),
    el('div', { class: 'toolbar' }, pathField(app, () => path, goTo), filter, sort, button('refresh', 'Refresh')),
    crumbs, message, uploads, result, dialog);

  const explain = (error) => [el('p', { class: 'problem' }, error.message), error.isDenied && el('p', { class: 'notice' }, user.hint())];
  const fail = (error) => show(message, explain(error));
  const trashNotice = (text) => el('p', { class: 'notice' }, text, ' Each user has a separate trash: ',
    el('a', { href: pageLink('space', '/user', { sort: 'inTrash' }) }, 'show the trash by user'), '.', user.hint());
  const save = () => saveView('files', path, { ...view, sort: view.sort !== 'name' && view.sort });

  const feed = new Feed({
    element: result,
    intervalMs: 10_000,
    isCostly: true,
    async load(signal) {
      const status = path.endsWith('/.snapshot') ? null : (await fs.get(path, 'GETFILESTATUS', {}, { signal })).FileStatus;
      const showProgress = (loaded, total) => !directory && show(result, el('p', { class: 'pager' }, `Loading… ${count(loaded)} of ${count(total)} entries`));
      return { status, listing: status?.type === 'FILE' ? null : await loadListing(fs, path, view.after, signal, showProgress), at: Date.now() };
    },
    draw(loaded) {
      if (loaded.listing) {
        directory = loaded;
        draw();
      } else {
        navigate(parentOf(path), { details: path });
        save();
      }
    },
    fail(error) {
      directory = null;
      drawCrumbs();
      show(result, explain(error));
    },
  });

  function drawCrumbs() {
    const status = directory?.status;
    const extras = status ? [action('details', path, 'Details'), !isInSnapshot(path) && el('a', { href: pageLink('space', path) }, 'Space used'), status.snapshotEnabled && snapshotLink(path)] : [];
    show(crumbs, breadcrumbs(path, link), [...extras, directory && `Listed at ${timestamp(directory.at)}`].filter(Boolean).map((extra) => el('small', { class: 'extra' }, extra)));
  }

  function draw() {
    drawCrumbs();
    if (!directory) return;
    const found = select(directory.listing.entries, view);
    view.from = Math.min(view.from, lastPage(found.length));
    show(result, path === `/user/${user.name()}/.Trash` && trashNotice(`This is the trash of ${user.name()}.`), listingTable(path, directory.listing, found, view));
  }

  function changeView(values) {
    Object.assign(view, { from: 0 }, values);
    save();
    draw();
  }

  function sortBy(key) {
    sort.value = key;
    changeView({ sort: key, descending: view.sort === key ? !view.descending : Boolean(SORTS[key].startsDescending) });
  }

  /** Discards the listing, which is for another directory or another user. */
  function reload() {
    directory = null;
    drawCrumbs();
    show(message);
    show(result, el('p', { class: 'pager' }, 'Loading…'));
    feed.reset();
  }

  function goTo(target) {
    if (target === path) reload();
    else location.hash = link(target);
  }

  function openDialog(title, content, tools) {
    dialog.replaceChildren(el('h2', { id: 'file-name' }, title), stalenessNotice(), content, el('div', { class: 'tools' }, tools, button('close', 'Close')));
    dialog.showModal();
  }

  function closeDialog() {
    for (const inner of feedsIn(dialog)) inner.stop();
    dialog.close();
  }

  function openDetails(file) {
    const { content, tools } = details(fs, file);
    openDialog(nameOf(file) || file, content, [tools, file !== path && !isInSnapshot(file) && el('button', { 'data-action': 'delete', 'data-path': file }, 'Delete')]);
  }

  /** Opens the details of `file`, or closes the dialog if `file` is empty. */
  function showDetails(file) {
    closeDialog();
    view.details = file;
    save();
    if (file) openDetails(file);
  }

  function openSnapshots() {
    const element = el('div', { class: 'preview' }, 'Loading…');
    openDialog('Snapshottable directories', element);
    return new Feed({
      element,
      intervalMs: 30_000,
      load: (signal) => snapshots((file, op) => fs.get(file, op, {}, { signal }), link, user.name()),
      draw: (table) => show(element, table),
      fail: (error) => show(element, el('p', { class: 'problem' }, error.message)),
    });
  }

  /** Runs a change, lists the directory again, and shows the message that the change returns. */
  async function change(run) {
    show(message);
    try {
      const outcome = await run();
      await feed.refresh();
      show(message, outcome && el('p', { class: 'pager' }, outcome));
    } catch (error) {
      fail(error);
    }
    message.scrollIntoView({ block: 'nearest' });
  }

  /** Opens the trash that receives the entries of the current directory. */
  async function openTrash() {
    if (directory?.status?.encBit) {
      // The NameNode chooses by the parent directory, so any name will do.
      const { Path: trash } = await fs.get(join(path, 'entry'), 'GETTRASHROOT');
      if (await fs.statusIfExists(trash)) goTo(trash);
      else show(message, el('p', { class: 'notice' }, `${user.name()} has nothing in the trash of this encryption zone.`));
      return;
    }
    const { Paths: roots } = await fs.get('/', 'GETTRASHROOTS');
    if (roots) goTo(roots[0].path);
    else show(message, trashNotice(`${user.name()} has nothing in the trash.`));
  }

  function uploadAll(chosen) {
    const target = path;
    for (const file of chosen) uploads.append(upload(fs, file, join(target, file.name), () => target === path && feed.refresh()));
  }

  onClick(root, {
    upload: () => picker.click(),
    refresh: () => feed.refresh(),
    sort: ({ key }) => sortBy(key),
    turn({ from }) {
      changeView({ from: Number(from) });
      scrollTo(0, 0);
    },
    window({ after }) {
      changeView({ after });
      reload();
    },
    details: (data) => showDetails(data.path),
    close: () => showDetails(''),
    trash: () => openTrash().catch(fail),
    snapshots: openSnapshots,
    mkdir() {
      const name = prompt(`New directory in ${path}`)?.trim();
      if (name) change(async () => `Created ${await createDirectory(fs, path, name)}.`);
    },
    delete: (data) => change(async () => {
      showDetails('');
      const removed = await remove(fs, data.path, user.name());
      return removed && (removed.trashed ? [`Moved ${data.path} to the trash.`, action('restore', removed.trashed, 'Restore')] : `Deleted ${data.path}.`);
    }),
    restore: (data) => change(async () => `Restored ${(await fs.change('PUT', data.path, 'RESTOREFROMTRASH')).Path}.`),
  });
  dialog.addEventListener('cancel', () => showDetails(''));
  filter.addEventListener('input', () => changeView({ filter: filter.value }));
  sort.addEventListener('change', () => sortBy(sort.value));
  picker.addEventListener('change', () => {
    uploadAll(picker.files);
    picker.value = '';
  });
  root.addEventListener('dragover', (event) => event.preventDefault());
  root.addEventListener('drop', (event) => {
    event.preventDefault();
    uploadAll(event.dataTransfer.files);
  });

  function navigate(target, params) {
    path = target;
    view = {
      filter: params.filter ?? '',
      sort: Object.hasOwn(SORTS, params.sort) ? params.sort : 'name',
      descending: params.descending === 'true',
      from: parseIndex(params.from),
      after: params.after ?? '',
      details: params.details ? normalize(params.details) : '',
    };
    filter.value = view.filter;
    sort.value = view.sort;
    closeDialog();
    reload();
    if (view.details) openDetails(view.details);
  }
  navigate(initialPath, initialParams);
  return { navigate };
}
