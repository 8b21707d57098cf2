// The Activity page, which shows call rates and latencies, thread load, and files with missing blocks.

import { bar, el, onClick, show } from './dom.js';
import { chart } from './charts.js';
import { count, duration, percent, plural, rate } from './format.js';
import { ResponseError, poll } from './source.js';
import { userField } from './user.js';

const HOUR_MS = 3_600_000;

export function activity(root, app) {
  const charts = el('div', { class: 'charts' });
  const calls = el('tbody');
  const threads = el('tbody');
  root.append(
    el('h1', null, 'Activity'), charts,
    el('section', { class: 'card wide' },
      el('h2', null, 'Recent thread activity'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Thread', 'Purpose', 'Load', 'Requests per second'].map((name, index) => el('th', { scope: 'col', class: index > 1 && 'number' }, name)))),
        threads)),
    el('section', { class: 'card wide' },
      el('h2', null, 'Client calls since startup'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Call', 'Count', 'Average', 'Median', '99th percentile'].map((name, index) => el('th', { class: index > 0 && 'number' }, name)))),
        calls)));
  const chartUpdaters = [
    chart(charts, {
      title: 'Calls per second',
      format: rate,
      lines: [
        { name: 'reads', style: 'first', value: (sample) => sample.reads },
        { name: 'writes', style: 'second', value: (sample) => sample.writes },
      ],
    }),
    chart(charts, {
      title: 'Call latency',
      format: (us) => duration(us / 1000),
      isLog: true,
      lines: [
        { name: 'median', style: 'first', value: (sample) => sample.medianUs },
        { name: '99th percentile', style: 'second', value: (sample) => sample.slowUs },
      ],
    }),
    chart(charts, {
      title: 'Edits per second',
      note: 'Edits written to the JournalNodes.',
      format: rate,
      lines: [{ name: 'edits', style: 'first', value: (sample) => sample.edits }],
    }),
    chart(charts, {
      title: 'Load on the busiest thread',
      note: 'Requests start to queue as the load approaches 100%.',
      format: percent,
      top: 1,
      lines: [{ name: 'load', style: 'first', value: (sample) => sample.load }],
    }),
  ];
  let samples = [];
  let lastBase = '';
  async function refresh() {
    try {
      const after = lastBase === app.source.base ? samples.at(-1)?.atMs ?? 0 : 0;
      const next = await app.source.get('samples', { after });
      // Each NameNode keeps its own history, so discard the samples when the UI switches to another NameNode.
      const isSameNamenode = lastBase === app.source.base && after > 0;
      lastBase = app.source.base;
      const all = isSameNamenode ? [...samples, ...next] : next;
      samples = all.filter((sample) => sample.atMs > (all.at(-1)?.atMs ?? 0) - HOUR_MS);
      for (const update of chartUpdaters) update(samples);
      const loads = await app.source.get('threads');
      show(threads, loads.length === 0 ? el('tr', null, el('td', { colspan: 4 }, 'Collecting data. This takes up to 10 seconds.'))
        : loads.filter((thread) => thread.load >= 0.001 || thread.requests != null).map(threadRow));
      const callStats = await app.source.get('calls');
      show(calls, callStats.length === 0 ? el('tr', null, el('td', { colspan: 5 }, 'No calls yet.'))
        : callStats.map((call) => el('tr', { 'data-key': call.name },
          el('th', { scope: 'row' }, call.name),
          el('td', { class: 'number', 'data-name': 'Count' }, count(call.count)),
          el('td', { class: 'number', 'data-name': 'Average' }, duration(call.averageUs / 1000)),
          el('td', { class: 'number', 'data-name': 'Median' }, duration(call.medianUs / 1000)),
          el('td', { class: 'number', 'data-name': '99th percentile' }, duration(call.slowUs / 1000)))));
    } catch {
      // The page header already shows the connection status.
    }
  }
  missingBlockFiles(root, app);
  return { stop: poll(refresh, () => 5000) };
}

/** The purpose of each NameNode thread, keyed by name prefix. */
const PURPOSES = [
  ['first shard', 'Owns the namespace and processes every call'],
  ['net', 'Accepts connections from clients and DataNodes'],
  ['journal', 'Writes edits to the JournalNodes'],
  ['lease', 'Renews the active NameNode’s lease'],
  ['http', 'Serves WebHDFS and the web UI'],
  ['audit', 'Writes the audit log'],
];

function threadRow({ name, load, requests }, index) {
  const [, purpose = ''] = PURPOSES.find(([prefix]) => name.startsWith(prefix)) ?? [];
  return el('tr', { 'data-key': `${name} ${index}` },
    el('th', { scope: 'row' }, name),
    el('td', { 'data-name': purpose && 'Purpose' }, purpose),
    el('td', { class: 'number usage', 'data-name': 'Load' }, bar(load, `${percent(load)} busy`, load > 0.9 ? 'bad' : load > 0.7 ? 'warn' : ''), percent(load)),
    el('td', { class: 'number', 'data-name': 'Requests per second' }, requests == null ? '–' : rate(requests)));
}

/** Adds the list of files with missing blocks, which only superusers can see. */
function missingBlockFiles(root, app) {
  const result = el('div', { role: 'status' });
  const user = userField();
  root.append(el('section', { class: 'card wide' },
    el('h2', null, 'Files with missing blocks'),
    el('div', { class: 'tools' }, user.element,
      el('button', { 'data-action': 'broken' }, 'Show files')),
    result));

  async function list(after, loaded) {
    let found;
    try {
      found = await app.source.get('broken-files', { after, ...user.query() });
    } catch (error) {
      const text = error instanceof ResponseError ? error.message : 'The NameNode is not responding.';
      show(result, el('p', { class: 'problem' }, text));
      return;
    }
    const files = [...loaded, ...found.files];
    const hasMore = found.next != null && found.next !== after;
    // In a large namespace, a page can be empty even though more files follow.
    if (hasMore && found.files.length === 0) {
      if (files.length === 0) show(result, el('p', null, 'Searching…'));
      if (result.isConnected) list(found.next, files);
      return;
    }
    show(result,
      el('p', null, files.length === 0 ? 'No files have missing blocks.' : `${hasMore ? 'First ' : ''}${plural(files.length, 'file')}`),
      el('ul', { class: 'paths' }, files.map((file) => el('li', null, el('code', null, file)))),
      hasMore && el('button', { 'data-action': 'more' }, 'Show more'));
    more = () => list(found.next, files);
  }
  let more = () => {};
  onClick(root, {
    broken: () => list('0', []),
    more: () => more(),
  });
}
