// The Activity page, which shows the busiest users, throughput and capacity over time, call rates and latencies, and thread load.

import { bar, el, show, showOptions } from './dom.js';
import { chart } from './charts.js';
import { Feed } from './feed.js';
import { bytes, count, duration, percent, rate } from './format.js';
import { usageCard } from './top.js';
import { topUsers } from './topusers.js';

const HOUR_MS = 3_600_000;
const INTERVAL_MS = 5000;

export function activity(root, app) {
  const users = topUsers(app);
  const period = showOptions(el('select', { 'aria-label': 'Period' }), [['hour', 'Last hour'], ['day', 'Last 24 hours'], ['month', 'Last 30 days']]);
  const coverage = el('p', { class: 'note' });
  const charts = el('div', { class: 'charts' });
  const calls = el('tbody');
  const threads = el('tbody');
  root.append(
    el('h1', null, 'Activity'), usageCard(app), users.element,
    el('div', { class: 'toolbar' }, el('h2', null, 'Over time'), coverage, period), charts,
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
      title: 'Throughput',
      note: 'Writes count every replica. Short-circuit reads are not counted.',
      format: (value) => `${bytes(value)}/s`,
      isBytes: true,
      lines: [
        { name: 'read', style: 'first', value: (sample) => sample.bytesRead },
        { name: 'written', style: 'second', value: (sample) => sample.bytesWritten },
      ],
    }),
    chart(charts, {
      title: 'Capacity',
      note: 'Usable space is DFS used plus DFS remaining.',
      format: bytes,
      isBytes: true,
      lines: [
        { name: 'used', style: 'first', value: (sample) => sample.used },
        { name: 'usable', style: 'second', value: (sample) => (sample.used == null ? null : sample.used + sample.remaining) },
      ],
    }),
    chart(charts, {
      title: 'DFS used',
      note: 'The axis starts near the lowest value, to show growth.',
      format: bytes,
      isBytes: true,
      isZoomed: true,
      lines: [{ name: 'used', style: 'first', value: (sample) => sample.used }],
    }),
    chart(charts, {
      title: 'Files and blocks',
      note: 'These determine how much memory a NameNode needs.',
      format: count,
      lines: [
        { name: 'files and directories', style: 'first', value: (sample) => sample.inodes },
        { name: 'blocks', style: 'second', value: (sample) => sample.blocks },
      ],
    }),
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
      note: 'Edits that this NameNode wrote while it was active.',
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
  let recorded = { series: null, samples: [] };
  const drawCharts = (samples) => chartUpdaters.forEach((update) => update(samples));
  const history = new Feed({
    element: charts,
    intervalMs: INTERVAL_MS,
    async load(signal) {
      // Each NameNode keeps its own history, so samples from different NameNodes must not be mixed.
      const { name } = app.source.node;
      const series = `${period.value} ${name}`;
      const { samples } = recorded;
      // The longer periods are fetched in full, because their resolution changes as the history grows.
      const kept = series === recorded.series && period.value === 'hour' ? samples.filter(({ atMs }) => atMs > samples.at(-1).atMs - HOUR_MS) : [];
      const next = await app.source.get('samples', { period: period.value, after: kept.at(-1)?.atMs ?? 0 }, { signal });
      return { name, series, samples: [...kept, ...next] };
    },
    draw(latest) {
      recorded = latest;
      show(coverage, `As recorded by ${latest.name}`);
      drawCharts(latest.samples);
    },
    fail(error) {
      show(coverage, el('span', { class: 'problem' }, error.message));
      drawCharts([]);
    },
  });
  const fillTable = (body, path, placeholder, toRows) => {
    const remark = (text) => el('tr', null, el('td', { colspan: body.previousSibling.firstChild.childElementCount }, text));
    return new Feed({
      element: body,
      intervalMs: INTERVAL_MS,
      load: (signal) => app.source.get(path, {}, { signal }),
      draw: (found) => show(body, found.length === 0 ? remark(placeholder) : toRows(found)),
      fail: (error) => show(body, remark(el('span', { class: 'problem' }, error.message))),
    });
  };
  fillTable(threads, 'threads', 'Collecting data. This takes up to 10 seconds.', (found) => found.filter((thread) => thread.load >= 0.001 || thread.requests != null).map(threadRow));
  fillTable(calls, 'calls', 'No calls yet.', (found) => found.map(callRow));
  period.addEventListener('change', () => history.reset());
  return { update: users.update };
}

function callRow(call) {
  return el('tr', { 'data-key': call.name },
    el('th', { scope: 'row' }, call.name),
    el('td', { class: 'number', 'data-name': 'Count' }, count(call.count)),
    el('td', { class: 'number', 'data-name': 'Average' }, duration(call.averageUs / 1000)),
    el('td', { class: 'number', 'data-name': 'Median' }, duration(call.medianUs / 1000)),
    el('td', { class: 'number', 'data-name': '99th percentile' }, duration(call.slowUs / 1000)));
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
