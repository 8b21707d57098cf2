// The DataNodes page. The NameNode does the searching and sorting, so the page stays fast even with a thousand nodes.

import { badge, bar, el, onClick, show } from './dom.js';
import { bytes, count, duration, percent, plural } from './format.js';
import { latestOnly, poll } from './source.js';

const ROWS = 50;
const LEVELS = { live: 'good', stale: 'busy', dead: 'bad', refused: 'bad', 'dead in maintenance': 'off', decommissioned: 'off', 'in maintenance': 'off' };
/** For each column: its label, its sort key, whether it is numeric, and whether it sorts in descending order by default. */
const COLUMNS = [
  ['Name', 'name', false, false],
  ['State', 'state', false, false],
  ['Last contact', 'contact', true, true],
  ['DFS used', 'used', true, true],
  ['Blocks', 'blocks', true, true],
  ['Streams', 'streams', true, true],
];

const ago = (ms) => `${ms < 90_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms)} ago`;

function volumes(node) {
  return el('div', { class: 'volumes' },
    el('p', { class: 'note' }, `${node.address}, rack ${node.rack}, version ${node.software || 'unknown'}. `, node.page && el('a', { href: location.protocol === 'https:' ? `/datanodes/${encodeURIComponent(node.page)}` : `http://${node.page}/` }, 'Open its web UI')),
    [...node.slow, ...node.heldUp].length > 0 && el('ul', null, [...node.slow, ...node.heldUp].map((line) => el('li', null, line))),
    node.volumes.map((volume) => {
      const fraction = volume.used / (volume.used + volume.remaining || 1);
      return el('div', { class: 'volume', 'data-key': volume.id },
        el('code', { title: volume.id }, volume.id.slice(0, 12)),
        volume.failed ? badge('bad', 'failed') : bar(fraction, `${percent(fraction)} used`),
        el('span', { class: 'number' }, `${volume.type ?? 'DISK'}: ${bytes(volume.used)} used, ${bytes(volume.remaining)} remaining, ${plural(volume.blocks, 'replica')}`));
    }));
}

function row(node, isOpen) {
  const fraction = node.used / (node.used + node.remaining || 1);
  const failed = node.failedVolumes > 0 && badge('warn', plural(node.failedVolumes, 'failed volume'));
  return [
    el('tr', { 'data-key': node.name },
      el('th', { scope: 'row' }, el('button', { class: 'link', 'data-action': 'open', 'data-name': node.name, 'aria-expanded': String(isOpen) }, node.name)),
      el('td', { 'data-name': 'State' }, badge(LEVELS[node.state] ?? 'busy', node.state), failed, node.slow.length > 0 && badge('warn', 'slow', node.slow.join(' '))),
      el('td', { class: 'number', 'data-name': 'Last contact' }, node.state === 'refused' ? '–' : ago(node.contactMs)),
      el('td', { class: 'number usage', 'data-name': 'DFS used' }, bar(fraction, `${percent(fraction)} used`, fraction > 0.9 ? 'bad' : fraction > 0.8 ? 'warn' : ''), `${bytes(node.used)} of ${bytes(node.used + node.remaining)}`),
      el('td', { class: 'number', 'data-name': 'Blocks' }, count(node.blocks)),
      el('td', { class: 'number', 'data-name': 'Streams' }, count(node.streams))),
    isOpen && el('tr', { class: 'more', 'data-key': `${node.name} more` }, el('td', { colspan: COLUMNS.length }, volumes(node))),
  ];
}

export function datanodes(root, app) {
  const query = { search: '', sort: 'state', descending: false, from: 0, rows: ROWS };
  const open = new Set();
  const search = el('input', { type: 'search', placeholder: 'Name, address, rack or state', 'aria-label': 'Search DataNodes' });
  // The phone layout hides the column headers, so it sorts with a dropdown instead.
  const sort = el('select', { class: 'narrow', 'aria-label': 'Sort by' }, COLUMNS.map(([name, key]) => el('option', { value: key, selected: key === query.sort }, name)));
  const head = el('thead');
  const body = el('tbody');
  const footer = el('p', { class: 'pager', role: 'status' });
  root.append(
    el('div', { class: 'toolbar' }, el('h1', null, 'DataNodes'), sort, search),
    el('table', { class: 'stack datanodes' }, head, body), footer);

  const fetchRows = latestOnly(() => app.source.get('datanodes', query));
  async function refresh() {
    const result = await fetchRows().catch(() => null);
    if (!result) return;
    if (query.from > 0 && result.rows.length === 0) {
      query.from = 0;
      return;
    }
    show(head, el('tr', null, COLUMNS.map(([name, key, isNumber]) => el('th', {
      scope: 'col',
      class: isNumber && 'number',
      'aria-sort': query.sort === key ? (query.descending ? 'descending' : 'ascending') : null,
    }, el('button', { class: 'sort', 'data-action': 'sort', 'data-key': key }, name)))));
    show(body, result.rows.map((node) => row(node, open.has(node.name))));
    const last = query.from + result.rows.length;
    const range = result.count > ROWS ? `${count(query.from + 1)} to ${count(last)} of ` : '';
    show(footer,
      result.count === 0 ? (result.all === 0 ? 'No DataNodes have registered yet.' : 'No matching DataNodes.') : `${range}${plural(result.count, 'DataNode')}`,
      query.from > 0 && el('button', { 'data-action': 'previous' }, 'Previous'),
      last < result.count && el('button', { 'data-action': 'next' }, 'Next'));
  }

  const change = (values) => {
    Object.assign(query, { from: 0 }, values);
    refresh();
  };
  const sortBy = (key) => {
    const [, , , isDescending] = COLUMNS.find(([, columnKey]) => columnKey === key);
    sort.value = key;
    change({ sort: key, descending: query.sort === key ? !query.descending : isDescending });
  };
  onClick(root, {
    open({ name }) {
      if (!open.delete(name)) open.add(name);
      refresh();
    },
    sort: ({ key }) => sortBy(key),
    previous: () => change({ from: Math.max(0, query.from - ROWS) }),
    next: () => change({ from: query.from + ROWS }),
  });
  sort.addEventListener('change', () => sortBy(sort.value));
  search.addEventListener('input', () => change({ search: search.value }));
  return { stop: poll(refresh, () => 3000) };
}
