// Shows the most recent lines of a node's log, which the node keeps in memory.

import { badge, el, onClick, show, showOptions } from './dom.js';
import { plural, timestamp } from './format.js';
import { ResponseError, latestOnly, namenodeOptions, poll } from './source.js';

const LEVELS = { error: 'bad', warn: 'warn' };
const ROWS = 100;

/** Adds a log viewer and its toolbar to `root`. `fetchLines(query)` loads the lines. Returns functions to refresh the view and to stop polling. */
export function logView(root, heading, fetchLines, ...tools) {
  const level = el('select', { 'aria-label': 'Level' },
    el('option', { value: 'all' }, 'All levels'),
    el('option', { value: 'info' }, 'Info and above'),
    el('option', { value: 'warn' }, 'Warnings and errors'),
    el('option', { value: 'error' }, 'Errors'));
  const search = el('input', { type: 'search', placeholder: 'Search', 'aria-label': 'Search the log' });
  const body = el('tbody');
  const footer = el('p', { class: 'pager', role: 'status' });
  root.append(
    el('div', { class: 'toolbar' }, el(heading, null, 'Log'), tools, level, search),
    el('table', { class: 'log' }, el('thead', null, el('tr', null, ['Time', 'Level', 'Message'].map((name) => el('th', { scope: 'col' }, name)))), body),
    footer);

  let rows = ROWS;
  const fetchLatest = latestOnly(fetchLines);
  async function refresh() {
    // Do not refresh while text is selected, so that lines stay in place while the user copies them.
    const selection = getSelection();
    if (!selection.isCollapsed && body.contains(selection.anchorNode)) return;
    try {
      const lines = await fetchLatest({ level: level.value, search: search.value, rows });
      if (!lines) return;
      show(body, lines.map((line) => el('tr', { 'data-key': line.number },
        el('td', null, el('time', { datetime: new Date(line.atMs).toISOString() }, timestamp(line.atMs))),
        el('td', null, LEVELS[line.level] ? badge(LEVELS[line.level], line.level) : line.level),
        el('td', null, el('code', null, line.text)))));
      show(footer, lines.length === 0 ? 'No matching lines.' : `${plural(lines.length, 'line')}, newest first`,
        lines.length === rows && el('button', { 'data-action': 'older' }, 'Show more'));
    } catch (error) {
      show(body);
      show(footer, el('span', { class: 'problem' }, error instanceof ResponseError ? error.message : 'The node is not responding.'));
    }
  }
  onClick(root, {
    older() {
      rows *= 4;
      refresh();
    },
  });
  level.addEventListener('change', refresh);
  search.addEventListener('input', refresh);
  return { refresh, stop: poll(refresh, () => 3000) };
}

/** The Log page, which shows the log of any NameNode. */
export function log(root, app) {
  const node = el('select', { 'aria-label': 'NameNode' }, el('option', { value: '' }, 'Active NameNode'));
  const selectedNode = () => app.state?.namenodes.find(({ name }) => name === node.value);
  const { refresh, stop } = logView(root, 'h1', (query) => app.source.get('log', query, selectedNode()), node);
  node.addEventListener('change', refresh);
  return {
    stop,
    update(state) {
      showOptions(node, namenodeOptions(state));
    },
  };
}
