// The page that lists the files with missing blocks. Only superusers can see their names.

import { el, onClick, show } from './dom.js';
import { Feed } from './feed.js';
import { pageLink, plural, timestamp } from './format.js';
import { parentOf } from './paths.js';
import { userField } from './user.js';

/** The search continues until it has found this many files. "Show more" raises that, up to the maximum. */
const ROWS = 100;
const ROWS_MAX = 5000;
/** The most requests in one search. */
const REQUESTS_MAX = 1000;

const fsck = () => el('code', null, 'hadal fsck / -list-corruptfileblocks');

export function missing(root, app) {
  const user = userField(root, app, () => feed.reset());
  const caveat = el('div');
  const result = el('div', { class: 'page' }, el('p', { class: 'pager' }, 'Searching…'));
  document.title = 'Files with missing blocks · Hadal';
  root.append(el('div', { class: 'toolbar' }, el('h1', null, 'Files with missing blocks'), user.element, el('button', { 'data-action': 'refresh' }, 'Refresh')), caveat, result);
  let wanted = ROWS;
  let shown = 0;
  let missingBlocks = app.state?.blocks?.missing;

  async function load(signal) {
    // A file appears once for each of its missing blocks.
    const files = new Set();
    let after = '0';
    let hasMore = true;
    // In a large namespace, a page can be empty even though more files follow.
    for (let requests = 0; hasMore && files.size < wanted && requests < REQUESTS_MAX; requests += 1) {
      const found = await app.source.get('broken-files', { after, ...user.query() }, { signal });
      for (const file of found.files) files.add(file);
      hasMore = found.next !== after;
      after = found.next;
    }
    return { files: [...files], hasMore };
  }

  function draw({ files, hasMore }) {
    shown = files.length;
    const checked = el('small', null, `Checked at ${timestamp(Date.now())}`);
    if (files.length === 0 && !hasMore) {
      show(result, el('p', { class: 'pager' }, 'No files have missing blocks.', checked));
      return;
    }
    const more = shown >= wanted && shown < ROWS_MAX ? el('button', { 'data-action': 'more' }, 'Show more') : el('span', null, 'For the rest, run ', fsck(), '.');
    show(result,
      el('p', { class: 'note' }, 'Start any ', el('a', { href: pageLink('datanodes') }, 'DataNodes that are down'), ' first. If their disks are lost, restore these files from a backup, or delete them.'),
      el('table', { class: 'stack files' }, el('tbody', null, files.map((file) => el('tr', { 'data-key': file },
        el('th', { scope: 'row' }, el('code', null, file)),
        el('td', { class: 'actions' }, el('a', { href: pageLink('files', file) }, 'Show blocks'), el('a', { href: pageLink('files', parentOf(file)) }, 'Open directory')))))),
      el('p', { class: 'pager' }, `${hasMore ? 'First ' : ''}${plural(files.length, 'file')}`, hasMore && more, checked));
  }

  const feed = new Feed({
    element: result,
    intervalMs: 5000,
    isCostly: true,
    load,
    draw,
    fail: (error) => show(result, el('p', { class: 'problem' }, error.message),
      error.isDenied && el('p', { class: 'notice' }, 'Only superusers can list these files.', user.hint(), ' On the command line, a superuser can run ', fsck(), '.')),
  });
  onClick(root, {
    refresh: () => feed.refresh(),
    more() {
      wanted = shown + ROWS;
      feed.refresh();
    },
  });
  return {
    update({ blocks, datanodes }) {
      const down = datanodes.down ?? datanodes.stale;
      show(caveat, down > 0 && el('p', { class: 'notice' }, el('a', { href: pageLink('datanodes') }, plural(down, 'DataNode is', 'DataNodes are'), ' down'),
        ', so this list may be incomplete. A replica counts as lost only once its DataNode is declared dead.'));
      // A long search pauses for long, but must not outlast the problem.
      if ((blocks?.missing > 0) !== (missingBlocks > 0)) feed.refresh();
      missingBlocks = blocks?.missing;
    },
  };
}
