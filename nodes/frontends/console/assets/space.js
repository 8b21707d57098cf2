// The Space page, which ranks a directory's entries by space or by small files. It does not poll, because a query can walk a large directory.

import { badge, bar, breadcrumbs, el, fact, onClick, show, showOptions, sortHeader } from './dom.js';
import { Feed } from './feed.js';
import { bytes, count, join, pageLink, percent, plural, timestamp } from './format.js';
import { pathField } from './pathfield.js';
import { userField } from './user.js';

/** A query may walk a large directory. */
const TIMEOUT_MS = 120_000;

/** The label and the format of each figure that entries can be ranked by. */
const COLUMNS = {
  space: ['Space used', bytes],
  files: ['Files', count],
  smallFiles: ['Small files', count],
  inSnapshots: ['In snapshots', bytes],
  inTrash: ['In trash', bytes],
};

function summary({ totals, isPartial, quota, smallFileBytes }) {
  const tile = (key, note) => fact(COLUMNS[key][0], isPartial && totals[key] === 0 ? 'Unknown' : `${isPartial ? '≥ ' : ''}${COLUMNS[key][1](totals[key])}`, note);
  return el('dl', { class: 'card tiles' },
    tile('space', quota == null ? totals.files > 0 && `for ${isPartial ? '≥ ' : ''}${bytes(totals.length)} in files` : `of a ${bytes(quota)} quota`),
    tile('files', !isPartial && totals.files > 0 && `${bytes(totals.length / totals.files)} on average`),
    tile('smallFiles', isPartial ? `under ${bytes(smallFileBytes)}` : totals.files > 0 && `${percent(totals.smallFiles / totals.files)} are under ${bytes(smallFileBytes)}`),
    tile('inSnapshots', 'deleted or moved since'),
    tile('inTrash', 'waiting to be deleted'));
}

/** Returns the space of the entries that have left a directory but are still in its snapshots, or 0 if that is unknown. */
function formerSpace({ totals, entries, others, unvisited }) {
  return unvisited > 0 ? 0 : entries.reduce((rest, entry) => rest - entry.totals.inSnapshots, totals.inSnapshots - others.inSnapshots);
}

function table(usage, path, sort) {
  // A share of a total that leaves out directories would make the visible entries look larger than they are.
  const hasShares = !usage.isPartial && !(sort === 'inTrash' && usage.unvisited > 0);
  const row = (key, name, totals) => {
    const share = (totals[sort] ?? 0) / (usage.totals[sort] || 1);
    const isDenied = totals.denied > 0;
    const cell = (label, value, format, prefix = '') => el('td', { class: `number${value ? '' : ' none'}`, 'data-name': label }, value ? prefix + format(value) : isDenied ? '?' : '–');
    return el('tr', { 'data-key': key },
      el('th', { scope: 'row' }, name, isDenied && badge('off', 'restricted', `You may not list ${plural(totals.denied, 'directory', 'directories')} here.`)),
      hasShares && el('td', { class: 'number usage share' }, bar(share, `${percent(share)} of this directory`), el('span', null, percent(share))),
      Object.entries(COLUMNS).map(([figure, [label, format]]) => cell(label, totals[figure], format, isDenied || (usage.isPartial && usage.unvisited > 0) ? '≥ ' : '')),
      cell('Average file', !isDenied && totals.length / totals.files, bytes));
  };
  const remark = (text) => el('span', { class: 'remark' }, text);
  const former = formerSpace(usage);
  const rows = [
    ...usage.entries.map(({ name, isDirectory, totals }) => row(name, isDirectory ? el('a', { href: pageLink('space', join(path, name), { sort }) }, `${name}/`) : name, totals)),
    usage.otherCount > 0 && row('/others', remark(plural(usage.otherCount, 'other entry', 'other entries')), usage.others),
    former > 0 && row('/former', remark('Entries only in snapshots'), { space: former, inSnapshots: former }),
  ].filter(Boolean);
  if (rows.length === 0) return usage.unvisited === 0 && el('p', { class: 'pager' }, 'This directory is empty.');
  return el('table', { class: 'stack roomy' },
    el('thead', null, el('tr', null,
      el('th', { scope: 'col' }, 'Name'), hasShares && el('th', { scope: 'col', class: 'number' }, 'Share'),
      Object.entries(COLUMNS).map(([key, [label]]) => sortHeader(label, key, key === sort && 'descending', true)),
      el('th', { scope: 'col', class: 'number' }, 'Average file'))),
    el('tbody', null, rows));
}

export function space(root, app, initialPath, initialParams) {
  let path;
  const user = userField(root, app, () => feed.reset());
  const sort = showOptions(el('select', { class: 'narrow', 'aria-label': 'Sort by' }), Object.entries(COLUMNS).map(([key, [label]]) => [key, `Sort: ${label}`]));
  const crumbs = el('nav', { class: 'crumbs', 'aria-label': 'Directory' });
  const result = el('div', { class: 'page' });
  root.append(
    el('div', { class: 'toolbar' }, el('h1', null, 'Space'), user.element, el('button', { 'data-action': 'refresh' }, 'Refresh'), sort),
    el('div', { class: 'toolbar' }, pathField(app, () => path, (target) => { location.hash = pageLink('space', target, { sort: sort.value }); })), crumbs, result,
    el('footer', null, 'Space includes replicas and parity. As in ', el('code', null, 'hadal dfs -du'), ', an open block counts as full, and a file that moved after a snapshot (to the trash, for example) counts in both places.'));

  const showCrumbs = (countedAt) => show(crumbs, breadcrumbs(path, (directory) => pageLink('space', directory, { sort: sort.value })),
    el('small', { class: 'extra' }, el('a', { href: pageLink('files', path) }, 'Browse files')),
    countedAt && el('small', { class: 'extra' }, `Counted at ${timestamp(countedAt)}`));
  const feed = new Feed({
    element: result,
    intervalMs: Infinity,
    isCostly: true,
    load: (signal) => app.source.get('space', { path, sort: sort.value, ...user.query() }, { signal, timeoutMs: TIMEOUT_MS }),
    draw(usage) {
      showCrumbs(Date.now());
      show(result, summary(usage),
        usage.totals.denied > 0 && el('p', { class: 'notice' }, `These figures leave out ${plural(usage.totals.denied, 'directory', 'directories')} that you may not list, so no shares are shown.`, user.hint()),
        usage.unvisited > 0 && el('p', { class: 'notice' }, `This directory is too large to rank completely. ${plural(usage.unvisited, 'entry is', 'entries are')} missing from the table and the trash total, or counted only in part.`),
        table(usage, path, sort.value));
    },
    fail(error) {
      showCrumbs();
      show(result, el('p', { class: 'problem' }, error.message), error.isDenied && el('p', { class: 'notice' }, user.hint()));
    },
  });

  function navigate(target, params) {
    if (target !== path) show(result, el('p', { class: 'pager' }, 'Counting…'));
    path = target;
    sort.value = Object.hasOwn(COLUMNS, params.sort) ? params.sort : 'space';
    showCrumbs();
    feed.reset();
  }
  const sortBy = (key) => location.replace(pageLink('space', path, { sort: key }));
  onClick(root, { refresh: () => feed.reset(), sort: ({ key }) => sortBy(key) });
  sort.addEventListener('change', () => sortBy(sort.value));
  navigate(initialPath, initialParams);
  return { navigate };
}
