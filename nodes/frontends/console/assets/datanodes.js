// The DataNodes page. The NameNode does the searching and sorting, so the page stays fast even with thousands of nodes.

import { badge, bar, el, onClick, show, showOptions, sortHeader } from './dom.js';
import { Feed } from './feed.js';
import { bytes, count, duration, naturalOrder, pageLink, percent, plural } from './format.js';
import { parseIndex, saveView } from './route.js';

const ROWS = 50;
const LEVELS = { live: 'good', stale: 'busy', down: 'bad', dead: 'bad', refused: 'bad', 'dead in maintenance': 'off', decommissioned: 'off', 'in maintenance': 'off' };
/** For each column: its label, its sort key, whether it is numeric, and whether it sorts in descending order by default. */
const COLUMNS = [
  ['Name', 'name', false, false],
  ['State', 'state', false, false],
  ['Rack', 'rack', false, false],
  ['Version', 'version', false, false],
  ['Last contact', 'contact', true, true],
  ['DFS used', 'used', true, true],
  ['Blocks', 'blocks', true, true],
  ['Streams', 'streams', true, true],
];
/** The filters, each with the label for not filtering. */
const FILTERS = { state: 'All states', rack: 'All racks', version: 'All versions' };

const ago = (ms) => `${ms < 90_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms)} ago`;

function volumes(node, namenodePage) {
  const remarks = [node.impairments, node.slow, node.heldUp].flatMap((lines) => lines ?? []);
  return el('div', { class: 'volumes' },
    el('p', { class: 'note' }, node.address ? `${node.address}. ` : 'This DataNode has not registered since the NameNode started.', node.page && el('a', { href: location.protocol === 'https:' ? `${namenodePage}/datanodes/${encodeURIComponent(node.page)}` : `http://${node.page}/` }, 'Open its web UI')),
    remarks.length > 0 && el('ul', null, remarks.map((line) => el('li', null, line))),
    node.volumes?.map((volume) => {
      const fraction = volume.used / (volume.used + volume.remaining || 1);
      return el('div', { class: 'volume', 'data-key': volume.id },
        el('code', { title: volume.id }, volume.id.slice(0, 12)),
        volume.failed ? badge('bad', 'failed') : bar(fraction, `${percent(fraction)} used`),
        el('span', { class: 'number' }, `${volume.type ?? 'DISK'}: ${bytes(volume.used)} used, ${bytes(volume.remaining)} remaining, ${plural(volume.blocks, 'replica')}`));
    }));
}

function row(node, isOpen, namenodePage) {
  const fraction = node.used / (node.used + node.remaining || 1);
  const failed = node.failedVolumes > 0 && badge('warn', plural(node.failedVolumes, 'failed volume'));
  return [
    el('tr', { 'data-key': node.name },
      el('th', { scope: 'row' }, el('button', { class: 'link', 'data-action': 'open', 'data-name': node.name, 'aria-expanded': String(isOpen) }, node.name),
        el('small', { class: 'host' }, node.host || node.address)),
      el('td', { 'data-name': 'State' }, badge(LEVELS[node.state] ?? 'busy', node.state), failed,
        ['silent', 'overdue'].includes(node.health) && badge('warn', node.health),
        node.impairments?.length > 0 && badge('warn', 'impaired', node.impairments.join('; ')), node.slow?.length > 0 && badge('warn', 'slow', node.slow.join(' '))),
      el('td', { 'data-name': 'Rack' }, node.rack ? el('a', { href: pageLink('datanodes', '/', { rack: node.rack }) }, node.rack) : '–'),
      el('td', { 'data-name': 'Version' }, node.software || '–'),
      el('td', { class: 'number', 'data-name': 'Last contact' }, node.state === 'refused' || node.contactMs == null ? '–' : ago(node.contactMs)),
      el('td', { class: 'number usage', 'data-name': 'DFS used' }, bar(fraction, `${percent(fraction)} used`, fraction > 0.9 ? 'bad' : fraction > 0.8 ? 'warn' : ''), el('span', null, node.address ? `${bytes(node.used)} of ${bytes(node.used + node.remaining)}` : '–')),
      el('td', { class: 'number', 'data-name': 'Blocks' }, node.address ? count(node.blocks) : '–'),
      el('td', { class: 'number', 'data-name': 'Streams' }, node.address ? count(node.streams) : '–')),
    isOpen && el('tr', { class: 'more', 'data-key': `${node.name} more` }, el('td', { colspan: COLUMNS.length }, volumes(node, namenodePage))),
  ];
}

export function datanodes(root, app, path, params) {
  const query = {
    search: params.search ?? '',
    ...Object.fromEntries(Object.keys(FILTERS).map((key) => [key, params[key] ?? ''])),
    sort: COLUMNS.some(([, key]) => key === params.sort) ? params.sort : 'state',
    descending: params.descending === 'true',
  };
  let from = parseIndex(params.from);
  let open = params.open?.split(',') ?? [];
  let latest;
  const search = el('input', { type: 'search', placeholder: 'Name, host, rack or version', 'aria-label': 'Search DataNodes', value: query.search });
  // The narrow layout hides the column headers, so it sorts with a dropdown instead.
  const sort = showOptions(el('select', { class: 'narrow', 'aria-label': 'Sort by' }), COLUMNS.map(([name, key]) => [key, `Sort: ${name}`]), query.sort);
  const filters = Object.entries(FILTERS).map(([name, all]) => showOptions(el('select', { name, 'aria-label': `Filter by ${name}` }), [['', all]]));
  const head = el('thead');
  const body = el('tbody');
  const footer = el('p', { class: 'pager', role: 'status' });
  const list = el('div', { class: 'page' }, el('table', { class: 'stack roomy datanodes' }, head, body), footer);
  root.append(el('div', { class: 'toolbar' }, el('h1', null, 'DataNodes'), filters, sort, search), list);

  function showFilter(select, counts) {
    const chosen = query[select.name];
    // Keep the choice even if no DataNode matches it any longer.
    const values = Object.entries({ ...(chosen && { [chosen]: 0 }), ...counts }).sort(([a], [b]) => naturalOrder(a, b));
    showOptions(select, [['', FILTERS[select.name]], ...values.map(([value, nodes]) => [value, `${value} (${count(nodes)})`])], chosen);
  }

  const feed = new Feed({
    element: list,
    intervalMs: 3000,
    load: (signal) => app.source.get('datanodes', { ...query, from, rows: ROWS }, { signal }),
    draw,
    fail(error) {
      show(body);
      show(footer, el('span', { class: 'problem' }, error.message));
    },
  });
  const drawRows = () => show(body, latest.rows.map((node) => row(node, open.includes(node.name), app.source.node.page)));
  function draw(result) {
    latest = result;
    if (from > 0 && result.rows.length === 0) {
      turnTo(0);
      return;
    }
    for (const select of filters) showFilter(select, result.filters?.[select.name]);
    const order = query.descending ? 'descending' : 'ascending';
    show(head, el('tr', null, COLUMNS.map(([name, key, isNumber]) => sortHeader(name, key, query.sort === key && order, isNumber))));
    drawRows();
    const last = from + result.rows.length;
    const range = result.count > ROWS ? `${count(from + 1)} to ${count(last)} of ` : '';
    show(footer,
      result.count === 0 ? (result.all === 0 ? 'No DataNodes have registered yet.' : 'No matching DataNodes.') : `${range}${plural(result.count, 'DataNode')}`,
      from > 0 && el('button', { 'data-action': 'previous' }, 'Previous'),
      last < result.count && el('button', { 'data-action': 'next' }, 'Next'),
      result.count < result.all && el('a', { href: pageLink('datanodes') }, `Show all ${count(result.all)}`));
  }

  const save = () => saveView('datanodes', '/', { ...query, from, open: open.join() });
  function turnTo(index) {
    from = index;
    save();
    feed.reset();
  }
  function change(values) {
    Object.assign(query, values);
    turnTo(0);
  }
  function sortBy(key) {
    const [, , , isDescending] = COLUMNS.find(([, columnKey]) => columnKey === key);
    sort.value = key;
    change({ sort: key, descending: query.sort === key ? !query.descending : isDescending });
  }
  onClick(root, {
    open({ name }) {
      open = open.includes(name) ? open.filter((other) => other !== name) : [...open, name].slice(-ROWS);
      save();
      drawRows();
    },
    sort: ({ key }) => sortBy(key),
    previous: () => turnTo(Math.max(0, from - ROWS)),
    next: () => turnTo(from + ROWS),
  });
  sort.addEventListener('change', () => sortBy(sort.value));
  search.addEventListener('input', () => change({ search: search.value }));
  for (const select of filters) select.addEventListener('change', () => change({ [select.name]: select.value }));
  return {};
}
