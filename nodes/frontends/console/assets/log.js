// Shows the most recent lines of a node's log, which the node keeps in memory.

import { badge, el, onClick, show, showOptions } from './dom.js';
import { Feed } from './feed.js';
import { plural, timestamp } from './format.js';
import { RequestError, namenodeOptions } from './source.js';

const LEVELS = { error: 'bad', warn: 'warn' };
const ROWS = 100;

/** Adds a log viewer and its toolbar to `root`. `fetchLines(query, signal)` loads the lines. Returns the viewer's feed. */
export function logView(root, heading, fetchLines, ...tools) {
  const level = el('select', { 'aria-label': 'Level' },
    el('option', { value: 'all' }, 'All levels'),
    el('option', { value: 'info' }, 'Info and above'),
    el('option', { value: 'warn' }, 'Warnings and errors'),
    el('option', { value: 'error' }, 'Errors'));
  const search = el('input', { type: 'search', placeholder: 'Search', 'aria-label': 'Search the log' });
  const body = el('tbody');
  const footer = el('p', { class: 'pager', role: 'status' });
  const list = el('div', { class: 'page' },
    el('table', { class: 'log' }, el('thead', null, el('tr', null, ['Time', 'Level', 'Message'].map((name) => el('th', { scope: 'col' }, name)))), body),
    footer);
  root.append(el('div', { class: 'toolbar' }, el(heading, null, 'Log'), tools, level, search), list);

  let rows = ROWS;
  const feed = new Feed({
    element: list,
    intervalMs: 3000,
    load(signal) {
      // Lines must stay in place while the user copies them.
      const selection = getSelection();
      if (feed.loadedAt !== null && !selection.isCollapsed && body.contains(selection.anchorNode)) throw new RequestError('The log is paused while text is selected.');
      return fetchLines({ level: level.value, search: search.value, rows }, signal);
    },
    draw(lines) {
      show(body, lines.map((line) => el('tr', { 'data-key': line.number },
        el('td', null, el('time', { datetime: new Date(line.atMs).toISOString() }, timestamp(line.atMs))),
        el('td', null, LEVELS[line.level] ? badge(LEVELS[line.level], line.level) : line.level),
        el('td', null, el('code', null, line.text)))));
      show(footer, lines.length === 0 ? 'No matching lines.' : `${plural(lines.length, 'line')}, newest first`,
        lines.length === rows && el('button', { 'data-action': 'older' }, 'Show more'));
    },
    fail(error) {
      show(body);
      show(footer, el('span', { class: 'problem' }, error.message));
    },
  });
  onClick(root, {
    older() {
      rows *= 4;
      feed.reset();
    },
  });
  level.addEventListener('change', () => feed.reset());
  search.addEventListener('input', () => feed.reset());
  return feed;
}

/** The Log page, which shows the log of any NameNode. */
export function log(root, app) {
  const node = el('select', { 'aria-label': 'NameNode' }, el('option', { value: '' }, 'Active NameNode'));
  const selectedNode = () => app.state?.namenodes.find(({ name }) => name === node.value);
  const feed = logView(root, 'h1', (query, signal) => app.source.get('log', query, { signal, node: selectedNode() }), node);
  node.addEventListener('change', () => feed.reset());
  return { update: (state) => showOptions(node, namenodeOptions(state)) };
}
