// All DataNodes: searched and sorted by the NameNode, so that a thousand are as quick as three.

import { badge, bar, el, onClick, show } from './dom.js';
import { bytes, count, duration, many, percent } from './format.js';
import { latest, repeat } from './source.js';

const ROWS = 50;
const LEVELS = { live: 'good', stale: 'busy', dead: 'bad', refused: 'bad', 'dead in maintenance': 'off', decommissioned: 'off', 'in maintenance': 'off' };
const WORDS = { stale: 'late' };
/** Name on the page, name in a question, whether it is a number, and which way round it is most useful first. */
const COLUMNS = [
  ['Name', 'name', false, false],
  ['State', 'state', false, false],
  ['Heartbeat', 'contact', true, true],
  ['Used', 'used', true, true],
  ['Blocks', 'blocks', true, true],
  ['Streams', 'streams', true, true],
];

const ago = (ms) => `${ms < 90_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms)} ago`;

function volumes(node) {
  return el('div', { class: 'volumes' },
    el('p', { class: 'note' }, `${node.address}, rack ${node.rack}, version ${node.software || 'unknown'}. `, node.page && el('a', { href: `http://${node.page}/` }, 'Its own page')),
    [...node.slow, ...node.heldUp].length > 0 && el('ul', null, [...node.slow, ...node.heldUp].map((line) => el('li', null, line))),
    node.volumes.map((volume) => {
      const share = volume.used / (volume.used + volume.remaining || 1);
      return el('div', { class: 'volume', 'data-key': volume.id },
        el('code', { title: volume.id }, volume.id.slice(0, 12)),
        volume.failed ? badge('bad', 'failed') : bar(share, `${percent(share)} used`),
        el('span', { class: 'number' }, `${bytes(volume.used)} used, ${bytes(volume.remaining)} free, ${many(volume.blocks, 'replica')}`));
    }));
}

function row(node, isOpen) {
  const share = node.used / (node.used + node.remaining || 1);
  const failed = node.failedVolumes > 0 && badge('warn', `${many(node.failedVolumes, 'volume')} failed`);
  return [
    el('tr', { 'data-key': node.name },
      el('th', { scope: 'row' }, el('button', { class: 'link', 'data-do': 'open', 'data-name': node.name, 'aria-expanded': String(isOpen) }, node.name)),
      el('td', { 'data-name': 'State' }, badge(LEVELS[node.state] ?? 'busy', WORDS[node.state] ?? node.state), failed, node.slow.length > 0 && badge('warn', 'slow', node.slow.join(' '))),
      el('td', { class: 'number', 'data-name': 'Heartbeat' }, node.state === 'refused' ? '–' : ago(node.contactMs)),
      el('td', { class: 'number usage', 'data-name': 'Used' }, bar(share, `${percent(share)} used`, share > 0.9 ? 'bad' : share > 0.8 ? 'warn' : ''), `${bytes(node.used)} of ${bytes(node.used + node.remaining)}`),
      el('td', { class: 'number', 'data-name': 'Blocks' }, count(node.blocks)),
      el('td', { class: 'number', 'data-name': 'Streams' }, count(node.streams))),
    isOpen && el('tr', { class: 'more', 'data-key': `${node.name} more` }, el('td', { colspan: COLUMNS.length }, volumes(node))),
  ];
}

export function datanodes(root, app) {
  const query = { search: '', sort: 'state', descending: false, from: 0, rows: ROWS };
  const open = new Set();
  const search = el('input', { type: 'search', placeholder: 'Name, address, rack or state', 'aria-label': 'Search DataNodes' });
  // Phones show no heads of columns.
  const sort = el('select', { class: 'narrow', 'aria-label': 'Sort by' }, COLUMNS.map(([name, key]) => el('option', { value: key, selected: key === query.sort }, name)));
  const head = el('thead');
  const body = el('tbody');
  const foot = el('p', { class: 'pager', role: 'status' });
  root.append(
    el('div', { class: 'bar-of-tools' }, el('h1', null, 'DataNodes'), sort, search),
    el('table', { class: 'stack datanodes' }, head, body), foot);

  const ask = latest(() => app.source.get('datanodes', query));
  async function refresh() {
    const found = await ask().catch(() => null);
    if (!found) return;
    if (query.from > 0 && found.rows.length === 0) {
      query.from = 0;
      return;
    }
    show(head, el('tr', null, COLUMNS.map(([name, key, isNumber]) => el('th', {
      scope: 'col',
      class: isNumber && 'number',
      'aria-sort': query.sort === key ? (query.descending ? 'descending' : 'ascending') : null,
    }, el('button', { class: 'sort', 'data-do': 'sort', 'data-key': key }, name)))));
    show(body, found.rows.map((node) => row(node, open.has(node.name))));
    const last = query.from + found.rows.length;
    const range = found.count > ROWS ? `${count(query.from + 1)} to ${count(last)} of ` : '';
    show(foot,
      found.count === 0 ? (found.all === 0 ? 'No DataNode has registered yet.' : 'None matches.') : `${range}${many(found.count, 'DataNode')}`,
      query.from > 0 && el('button', { 'data-do': 'back' }, 'Back'),
      last < found.count && el('button', { 'data-do': 'on' }, 'Next'));
  }

  const change = (values) => {
    Object.assign(query, { from: 0 }, values);
    refresh();
  };
  const sortBy = (key) => {
    const [, , , isDown] = COLUMNS.find(([, known]) => known === key);
    sort.value = key;
    change({ sort: key, descending: query.sort === key ? !query.descending : isDown });
  };
  onClick(root, {
    open({ name }) {
      if (!open.delete(name)) open.add(name);
      refresh();
    },
    sort: ({ key }) => sortBy(key),
    back: () => change({ from: Math.max(0, query.from - ROWS) }),
    on: () => change({ from: query.from + ROWS }),
  });
  sort.addEventListener('change', () => sortBy(sort.value));
  search.addEventListener('input', () => change({ search: search.value }));
  return { end: repeat(refresh, () => 3000) };
}
