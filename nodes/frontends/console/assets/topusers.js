// The card that shows who makes the most calls.

import { bar, el, show, showOptions } from './dom.js';
import { Feed } from './feed.js';
import { count, duration, percent, plural } from './format.js';
import { namenodeOptions } from './source.js';

const OPERATIONS_MAX = 3;

function table({ users, calls }) {
  const header = (name, isNumber) => el('th', { scope: 'col', class: isNumber && 'number' }, name);
  return el('table', { class: 'stack roomy' },
    el('thead', null, el('tr', null, header('User'), header('Share of calls', true), header('Calls', true), header('Namespace time', true), header('Most frequent calls'))),
    el('tbody', null, users.map((user) => el('tr', { 'data-key': user.name },
      el('th', { scope: 'row' }, user.name),
      el('td', { class: 'number usage share' }, bar(user.calls / calls, `${percent(user.calls / calls)} of all calls`), el('span', null, percent(user.calls / calls))),
      el('td', { class: 'number', 'data-name': 'Calls' }, count(user.calls)),
      el('td', { class: 'number', 'data-name': 'Namespace time' }, duration(user.busyMs)),
      el('td', { class: 'operations' }, user.operations.slice(0, OPERATIONS_MAX).map((operation) => el('span', null, `${operation.name} `, el('small', null, count(operation.calls)))))))));
}

/** Returns the card's `element`, and a function to `update` it with each overview. */
export function topUsers(app) {
  // Each NameNode counts its own calls, and standbys and observers can serve reads.
  const node = el('select', { 'aria-label': 'NameNode' });
  const length = el('select', { 'aria-label': 'Window' });
  const result = el('div');
  const feed = new Feed({
    element: result,
    intervalMs: 5000,
    load: (signal) => app.source.get('top-users', {}, { signal, node: app.state?.namenodes.find(({ name }) => name === node.value) }),
    draw(windows) {
      showOptions(length, windows.map(({ lengthMs }, index) => [index, `Last ${plural(lengthMs / 60_000, 'minute')}`]), length.value || '1');
      const chosen = windows[length.value];
      show(result, chosen.calls === 0 ? el('p', { class: 'note' }, 'No user has made a call in this window.') : table(chosen));
    },
    fail: (error) => show(result, el('p', { class: 'problem' }, error.message)),
  });
  const element = el('section', { class: 'card wide top-users' }, el('div', { class: 'toolbar' }, el('h2', null, 'Busiest users'), node, length), result);
  element.addEventListener('change', () => feed.reset());
  return { element, update: (state) => showOptions(node, namenodeOptions(state)) };
}
