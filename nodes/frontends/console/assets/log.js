// The last lines of a node's own log, which it keeps in memory.

import { badge, el, onClick, show } from './dom.js';
import { many, when } from './format.js';
import { Refused, latest, repeat } from './source.js';

const LEVELS = { error: 'bad', warn: 'warn' };
const ROWS = 100;

/** The log with its tools, as part of a page. `ask(query)` gets the lines. Returns what refreshes it, and what ends that. */
export function logView(root, heading, ask, ...tools) {
  const level = el('select', { 'aria-label': 'Level' },
    el('option', { value: 'all' }, 'All lines'),
    el('option', { value: 'info' }, 'No debugging'),
    el('option', { value: 'warn' }, 'Warnings and errors'),
    el('option', { value: 'error' }, 'Errors'));
  const search = el('input', { type: 'search', placeholder: 'Words in the line', 'aria-label': 'Search the log' });
  const body = el('tbody');
  const foot = el('p', { class: 'pager', role: 'status' });
  root.append(
    el('div', { class: 'bar-of-tools' }, el(heading, null, 'Log'), tools, level, search),
    el('table', { class: 'log' }, el('thead', null, el('tr', null, ['Time', 'Level', 'Line'].map((name) => el('th', { scope: 'col' }, name)))), body),
    foot);

  let rows = ROWS;
  const fetch = latest(ask);
  async function refresh() {
    // Lines that somebody copies must not move.
    const selection = getSelection();
    if (!selection.isCollapsed && body.contains(selection.anchorNode)) return;
    try {
      const lines = await fetch({ level: level.value, search: search.value, rows });
      if (!lines) return;
      show(body, lines.map((line) => el('tr', { 'data-key': line.number },
        el('td', null, el('time', { datetime: new Date(line.atMs).toISOString() }, when(line.atMs))),
        el('td', null, LEVELS[line.level] ? badge(LEVELS[line.level], line.level) : line.level),
        el('td', null, el('code', null, line.text)))));
      show(foot, lines.length === 0 ? 'No such line.' : `${many(lines.length, 'line')}, the newest first`,
        lines.length === rows && el('button', { 'data-do': 'older' }, 'Show more'));
    } catch (error) {
      show(body);
      show(foot, el('span', { class: 'problem' }, error instanceof Refused ? error.message : 'The node does not answer.'));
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
  return { refresh, end: repeat(refresh, () => 3000) };
}

/** The page with the logs of the NameNodes. */
export function log(root, app) {
  const node = el('select', { 'aria-label': 'NameNode' }, el('option', { value: '' }, 'The active NameNode'));
  const known = () => app.state?.namenodes.find(({ name }) => name === node.value);
  const { refresh, end } = logView(root, 'h1', (query) => app.source.get('log', query, known()), node);
  node.addEventListener('change', refresh);
  return {
    end,
    update(state) {
      const chosen = node.value;
      const others = state.namenodes.filter(({ page }) => page).map(({ name }) => el('option', { value: name, 'data-key': name }, name));
      show(node, el('option', { value: '' }, 'The active NameNode'), others);
      node.value = chosen;
    },
  };
}
