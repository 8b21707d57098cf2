// The Activity page, which shows the busiest users, throughput and capacity over time, call rates and latencies, and thread load.

import { bar, el, show, showOptions } from './dom.js';
import { chart } from './charts.js';
import { bytes, count, duration, percent, rate } from './format.js';
import { latestOnly, poll } from './source.js';
import { usageCard } from './top.js';
import { topUsers } from './topusers.js';

const HOUR_MS = 3_600_000;

export function activity(root, app) {
  const usage = usageCard(app);
  const users = topUsers(app);
  const period = showOptions(el('select', { 'aria-label': 'Period' }), [['hour', 'Last hour'], ['day', 'Last 24 hours'], ['month', 'Last 30 days']]);
  const coverage = el('p', { class: 'note' });
  const charts = el('div', { class: 'charts' });
  const calls = el('tbody');
  const threads = el('tbody');
  root.append(
    el('h1', null, 'Activity'), usage.element, users.element,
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
  let lastSeries = null;
  // Each NameNode keeps its own history, so samples from different NameNodes must not be mixed.
  const series = () => `${period.value} ${app.source.base}`;
  const fetchSamples = latestOnly((after) => app.source.get('samples', { period: period.value, after }));
  async function refreshCharts() {
    const requested = series();
    // The longer periods are fetched in full, because their resolution changes as the history grows.
    const kept = requested === lastSeries && period.value === 'hour' ? samples.filter(({ atMs }) => atMs > samples.at(-1).atMs - HOUR_MS) : [];
    const next = await fetchSamples(kept.at(-1)?.atMs ?? 0);
    if (!next || requested !== series()) return;
    lastSeries = requested;
    samples = [...kept, ...next];
    for (const update of chartUpdaters) update(samples);
  }
  async function refresh() {
    try {
      await Promise.all([usage.refresh(), users.refresh(), refreshCharts()]);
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
  period.addEventListener('change', refresh);
  return {
    stop: poll(refresh, () => 5000),
    update: ({ name }) => show(coverage, `As recorded by ${name}`),
  };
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
