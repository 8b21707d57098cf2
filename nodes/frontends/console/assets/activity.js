// What the NameNode does: calls and how long they take, the load of its threads, files that cannot be read.

import { bar, el, onClick, show } from './dom.js';
import { chart } from './charts.js';
import { count, duration, many, percent, rate } from './format.js';
import { Refused, repeat } from './source.js';
import { userField } from './user.js';

const HOUR_MS = 3_600_000;

export function activity(root, app) {
  const charts = el('div', { class: 'charts' });
  const calls = el('tbody');
  const threads = el('tbody');
  root.append(
    el('h1', null, 'Activity'), charts,
    el('section', { class: 'card wide' },
      el('h2', null, 'Threads in the last seconds'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Thread', 'What it does', 'Load', 'Requests per second'].map((name, at) => el('th', { scope: 'col', class: at > 1 && 'number' }, name)))),
        threads)),
    el('section', { class: 'card wide' },
      el('h2', null, 'Clients’ calls since the start'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Call', 'How many', 'Average', 'Half below', '99 of 100 below'].map((name, at) => el('th', { class: at > 0 && 'number' }, name)))),
        calls)));
  const draw = [
    chart(charts, {
      title: 'Calls per second',
      format: rate,
      lines: [
        { name: 'reads', style: 'first', value: (sample) => sample.reads },
        { name: 'changes', style: 'second', value: (sample) => sample.writes },
      ],
    }),
    chart(charts, {
      title: 'Time to answer',
      format: (us) => duration(us / 1000),
      isLog: true,
      lines: [
        { name: 'half below', style: 'first', value: (sample) => sample.medianUs },
        { name: '99 of 100 below', style: 'second', value: (sample) => sample.slowUs },
      ],
    }),
    chart(charts, {
      title: 'Edits per second',
      note: 'What goes to the JournalNodes.',
      format: rate,
      lines: [{ name: 'edits', style: 'first', value: (sample) => sample.edits }],
    }),
    chart(charts, {
      title: 'Load of the busiest thread',
      note: 'Near 100 % what it serves begins to wait.',
      format: percent,
      top: 1,
      lines: [{ name: 'load', style: 'first', value: (sample) => sample.load }],
    }),
  ];
  let samples = [];
  let from = '';
  async function refresh() {
    try {
      const after = from === app.source.base ? samples.at(-1)?.atMs ?? 0 : 0;
      const next = await app.source.get('samples', { after });
      // Another NameNode has a history of its own.
      const isSame = from === app.source.base && after > 0;
      from = app.source.base;
      const all = isSame ? [...samples, ...next] : next;
      samples = all.filter((sample) => sample.atMs > (all.at(-1)?.atMs ?? 0) - HOUR_MS);
      for (const line of draw) line(samples);
      const loads = await app.source.get('threads');
      show(threads, loads.length === 0 ? el('tr', null, el('td', { colspan: 4 }, 'The first numbers come within ten seconds.'))
        : loads.filter((thread) => thread.load >= 0.001 || thread.requests != null).map(thread));
      const kinds = await app.source.get('calls');
      show(calls, kinds.length === 0 ? el('tr', null, el('td', { colspan: 5 }, 'None yet.'))
        : kinds.map((call) => el('tr', { 'data-key': call.name },
          el('th', { scope: 'row' }, call.name),
          el('td', { class: 'number', 'data-name': 'How many' }, count(call.count)),
          el('td', { class: 'number', 'data-name': 'Average' }, duration(call.averageUs / 1000)),
          el('td', { class: 'number', 'data-name': 'Half below' }, duration(call.medianUs / 1000)),
          el('td', { class: 'number', 'data-name': '99 of 100 below' }, duration(call.slowUs / 1000)))));
    } catch {
      // The state of the connection is shown above all pages.
    }
  }
  lists(root, app);
  return { end: repeat(refresh, () => 5000) };
}

/** What the threads of a NameNode do, by the beginnings of their names. */
const DUTIES = [
  ['first shard', 'the namespace: decides about every call'],
  ['net', 'accepts clients and DataNodes'],
  ['journal', 'writes edits to the JournalNodes'],
  ['lease', 'keeps the lease of the active role'],
  ['hadoop', 'serves programs written for HDFS, and this page'],
  ['audit', 'writes the audit log'],
];

function thread({ name, load, requests }, at) {
  const [, duty = ''] = DUTIES.find(([start]) => name.startsWith(start)) ?? [];
  return el('tr', { 'data-key': `${name} ${at}` },
    el('th', { scope: 'row' }, name),
    el('td', { 'data-name': duty && 'What it does' }, duty),
    el('td', { class: 'number usage', 'data-name': 'Load' }, bar(load, `${percent(load)} busy`, load > 0.9 ? 'bad' : load > 0.7 ? 'warn' : ''), percent(load)),
    el('td', { class: 'number', 'data-name': 'Requests per second' }, requests == null ? '–' : rate(requests)));
}

/** A list that only superusers see. */
function lists(root, app) {
  const result = el('div', { role: 'status' });
  const user = userField();
  root.append(el('section', { class: 'card wide' },
    el('h2', null, 'Files with missing blocks'),
    el('div', { class: 'tools' }, user.element,
      el('button', { 'data-do': 'broken' }, 'Show them')),
    result));

  async function list(after, before) {
    let found;
    try {
      found = await app.source.get('broken-files', { after, ...user.query() });
    } catch (error) {
      const text = error instanceof Refused ? error.message : 'The NameNode does not answer.';
      show(result, el('p', { class: 'problem' }, text));
      return;
    }
    const files = [...before, ...found.files];
    const isMore = found.next != null && found.next !== after && found.files.length > 0;
    show(result,
      el('p', null, files.length === 0 ? 'There are none.' : `${many(files.length, 'file')}${isMore ? ', and more' : ''}`),
      el('ul', { class: 'paths' }, files.map((file) => el('li', null, el('code', null, file)))),
      isMore && el('button', { 'data-do': 'more' }, 'Show more'));
    more = () => list(found.next, files);
  }
  let more = () => {};
  onClick(root, {
    broken: () => list(0, []),
    more: () => more(),
  });
}
