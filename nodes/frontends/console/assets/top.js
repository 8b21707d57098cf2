// The card that shows calls, bytes, streams and open files by user, host or caller context.

import { el, onClick, show, showOptions, sortHeader } from './dom.js';
import { Feed } from './feed.js';
import { bytes, count, duration, plural } from './format.js';

const ROWS_MAX = 10;
const COLUMNS = [
  ['calls', 'Calls', count],
  ['busyMs', 'Namespace time', duration],
  ['read', 'Read', bytes],
  ['written', 'Written', bytes],
  ['streams', 'Streams', count],
  ['openFiles', 'Open files', count],
];
const HEADINGS = { users: 'User', hosts: 'Host', contexts: 'Caller context' };

/** Creates the card, which keeps itself up to date. */
export function usageCard(app) {
  const grouping = showOptions(el('select', { 'aria-label': 'Group by' }), Object.entries(HEADINGS).map(([key, name]) => [key, `By ${name.toLowerCase()}`]));
  const result = el('div');
  let report = null;
  let sort = null;

  const row = ({ user, name, usage }) => el('tr', { 'data-key': `${user} ${name}` },
    el('th', { scope: 'row' }, name || user, name ? el('small', null, ` ${user}`) : null),
    COLUMNS.map(([key, label, format]) => el('td', { class: 'number', 'data-name': label }, usage[key] == null ? '–' : format(usage[key]))));
  function draw() {
    if (!report) return;
    const rows = [...report[grouping.value]];
    if (sort) rows.sort((a, b) => b.usage[sort] - a.usage[sort]);
    const missing = report.missingDatanodes > 0 ? ` The bytes and streams of ${plural(report.missingDatanodes, 'DataNode')} are unknown, and not included.` : '';
    show(result,
      el('table', { class: 'stack roomy' },
        el('thead', null, el('tr', null, el('th', { scope: 'col' }, HEADINGS[grouping.value]), COLUMNS.map(([key, label]) => sortHeader(label, key, key === sort && 'descending', true)))),
        el('tbody', null, [...rows.slice(0, ROWS_MAX), { user: 'Total', name: '', usage: report.total }].map(row))),
      el('p', { class: 'note' }, `Calls and bytes cover the last minute. Writes count every replica.${missing}`));
  }
  new Feed({
    element: result,
    intervalMs: 5000,
    load: (signal) => app.source.get('top', {}, { signal }),
    draw(latest) {
      report = latest;
      draw();
    },
    fail(error) {
      report = null;
      show(result, el('p', { class: error.isDenied ? 'note' : 'problem' }, error.message));
    },
  });
  const element = el('section', { class: 'card wide current-usage' }, el('div', { class: 'toolbar' }, el('h2', null, 'Current usage'), grouping), result);
  grouping.addEventListener('change', draw);
  onClick(element, {
    sort: ({ key }) => {
      sort = key;
      draw();
    },
  });
  return element;
}
