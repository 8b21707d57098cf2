// The Overview page, which summarizes cluster health and explains any problems.

import { badge, bar, el, fact, show, svg } from './dom.js';
import { bytes, count, date, duration, percent, plural, timestamp } from './format.js';
import { healthBanner, unknownHealth } from './health.js';

function identity({ profile, name, nowMs, uptimeMs, software }) {
  return profile && el('dl', { class: 'card tiles' },
    fact('Nameservice', profile.nameservice || 'Unnamed', profile.nameservice && `hdfs://${profile.nameservice}`),
    fact('Uptime', duration(uptimeMs), uptimeMs != null && `${name}, since ${date(nowMs - uptimeMs)}`),
    fact('Security', ...(profile.kerberos ? ['Kerberos', 'Every user is authenticated'] : ['Simple', 'Hadoop and web users are not verified'])),
    fact('Version', software ?? '–', `on ${name}`));
}

const LEVELS = { active: 'good', standby: 'good', observer: 'good', starting: 'busy', initializing: 'busy', silent: 'bad' };
const LABELS = { silent: 'not responding' };

function namenodes(state) {
  return el('section', { class: 'card' },
    el('h2', null, 'NameNodes'),
    el('table', null,
      el('thead', null, el('tr', null, el('th', null, 'Name'), el('th', null, 'State'), el('th', { class: 'number' }, 'Lease'))),
      el('tbody', null, state.namenodes.map((reported) => {
        // The other NameNodes' states can be a few seconds out of date.
        const isDeposed = reported.state === 'active' && state.active && reported.name !== state.active;
        const node = isDeposed ? { ...reported, state: 'previously active' } : reported;
        const isSelf = node.name === state.name;
        const lease = isSelf && node.state === 'active' ? (state.leaseLeftMs == null ? 'not required' : `${duration(state.leaseLeftMs)} left`) : '';
        return el('tr', { 'data-key': node.name },
          el('th', { scope: 'row' }, node.page && !isSelf ? el('a', { href: `${node.page}/` }, node.name) : node.name),
          el('td', null, badge(LEVELS[node.state] ?? 'busy', LABELS[node.state] ?? node.state, node.why)),
          el('td', { class: 'number' }, lease || (node.state === 'active' ? 'held' : '–')));
      }))),
    el('p', { class: 'note' }, `${state.epoch ? `Epoch ${count(state.epoch)}` : 'The current epoch is unknown'}. The epoch increases with every failover.`));
}

function storage(state) {
  const { total, used, remaining } = state.capacity;
  const nonDfs = Math.max(0, total - used - remaining);
  const fraction = used + remaining > 0 ? used / (used + remaining) : 0;
  const { live, down, dead, leaving } = state.datanodes;
  return el('section', { class: 'card' },
    el('h2', null, 'Storage'),
    el('p', { class: 'big' }, bytes(remaining), el('small', null, ' DFS remaining')),
    bar(fraction, `${percent(fraction)} used`, fraction > 0.9 ? 'bad' : fraction > 0.8 ? 'warn' : ''),
    el('p', { class: 'note' }, `DFS used: ${bytes(used)} (${percent(fraction)}). Non-DFS used or reserved: ${bytes(nonDfs)}. `, el('a', { href: '#/space' }, 'Show space by directory')),
    el('dl', { class: 'facts' },
      fact('Total capacity', bytes(total)),
      fact('Live nodes', count(live)),
      down > 0 && fact('Down nodes', count(down)),
      fact('Dead nodes', count(dead)),
      leaving > 0 && fact('Leaving or out of service', count(leaving))));
}

function namespace(state) {
  const { blocks, files } = state;
  if (!blocks) return null;
  return el('section', { class: 'card' },
    el('h2', null, 'Files and blocks'),
    el('dl', { class: 'facts' },
      fact('Files and directories', count(files.inodes)),
      fact('Open files', el('a', { href: '#/open-files' }, count(files.open))),
      files.inRecovery > 0 && fact('Files in lease recovery', count(files.inRecovery)),
      fact('Blocks', count(blocks.total)),
      fact('Under-replicated blocks', count(blocks.underReplicated)),
      fact('Missing blocks', el('a', { href: '#/missing' }, count(blocks.missing))),
      fact('Blocks with corrupt replicas', count(blocks.corrupt)),
      fact('Replicas pending deletion', count(blocks.deleting)),
      fact('Namespace memory', bytes(state.memory))));
}

function erasureCoding({ groups }) {
  if (!groups || groups.striped + groups.converted === 0) return null;
  return el('section', { class: 'card wide' },
    el('h2', null, 'Erasure coding'),
    el('dl', { class: 'facts' },
      fact('Striped groups', count(groups.striped)),
      fact('Converted groups', count(groups.converted - groups.converting)),
      groups.converting > 0 && fact('Conversions in progress', count(groups.converting)),
      fact('Groups with unverified parity', count(groups.unverified)),
      fact('Low-redundancy groups', count(groups.lowRedundancy)),
      fact('Missing groups', count(groups.missing))));
}

function availabilityZones({ availabilityZones: outlook }) {
  if (!outlook) return null;
  const outcome = (survives) => (survives == null ? badge('busy', 'unknown') : survives ? badge('good', 'survives') : badge('warn', 'at risk'));
  return el('section', { class: 'card wide' },
    el('h2', null, 'Availability zones'),
    el('dl', { class: 'facts' }, fact('Data, if any one zone is lost', outcome(outlook.data))),
    el('table', null,
      el('thead', null, el('tr', null, ['If this zone is lost', 'JournalNode quorum', 'Active NameNode'].map((name) => el('th', null, name)))),
      el('tbody', null, outlook.zones.map((zone) => el('tr', { 'data-key': zone.name },
        el('th', { scope: 'row' }, zone.name),
        el('td', null, outcome(zone.quorum)),
        el('td', null, outcome(zone.namenode)))))));
}

function journal(state) {
  const { edits } = state;
  return el('section', { class: 'card wide' },
    el('h2', null, 'Journal'),
    edits && el('dl', { class: 'facts' },
      fact('Last written txid', count(edits.written)),
      fact('Last checkpoint txid', count(edits.image)),
      edits.behindMs > 0 && fact('Lag on this NameNode', `${plural(edits.behind, 'edit')}, ${duration(edits.behindMs)}`)),
    state.journalnodes.length === 0 ? el('p', { class: 'note' }, 'Edits are written to a shared directory.')
      : el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['JournalNode', 'State', 'Edits behind', 'Committed txid', 'Segments'].map((name, index) => el('th', { class: index > 1 && 'number' }, name)))),
        el('tbody', null, state.journalnodes.map((node) => el('tr', { 'data-key': node.name },
          el('th', { scope: 'row' }, node.page ? el('a', { href: `${node.page}/` }, node.name) : node.name),
          el('td', { 'data-name': 'State' }, node.why ? badge('bad', 'not responding', node.why) : node.votes ? badge('good', 'voter') : badge('busy', 'learner', 'This JournalNode is catching up from its peers and does not vote yet.')),
          el('td', { class: 'number', 'data-name': 'Edits behind' }, node.behind == null ? '–' : count(node.behind)),
          el('td', { class: 'number', 'data-name': 'Committed txid' }, count(node.committed)),
          el('td', { class: 'number', 'data-name': 'Segments' }, count(node.segments)))))));
}

function failovers(state) {
  const changes = [...state.changes].reverse().slice(0, 20);
  return el('section', { class: 'card wide' },
    el('h2', null, 'Failovers'),
    changes.length === 0 ? el('p', { class: 'note' }, `No NameNode has been active since ${state.name} started.`)
      : el('ol', { class: 'timeline' }, changes.map((change) => el('li', { 'data-key': change.atMs },
        el('time', { datetime: new Date(change.atMs).toISOString() }, timestamp(change.atMs)),
        el('span', null, el('b', null, change.active), describeChange(change, state), change.gapMs > 0 && el('small', null, ` (no active NameNode for up to ${duration(change.gapMs)})`)),
        change.phases && phases(change.phases)))));
}

function describeChange({ active, before }, { name }) {
  if (!before) return ` was the first active NameNode seen by ${name}`;
  return before === active ? ' lost the active role and regained it' : ` took over from ${before}`;
}

/** Shows how long each phase of a failover took. */
function phases({ epoch, leaseMs, claimMs, catchUpMs }) {
  const parts = [
    ['lease', leaseMs, 'Time for the previous lease to expire and for this NameNode to acquire it'],
    ['claim', claimMs, 'Time for a majority of JournalNodes to accept the new epoch'],
    ['catch-up', catchUpMs, 'Time to apply the remaining edits'],
  ].filter(([, ms]) => ms != null);
  const total = parts.reduce((sum, [, ms]) => sum + ms, 0) || 1;
  let from = 0;
  return el('div', { class: 'phases' },
    svg('svg', { viewBox: '0 0 100 1', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, parts.map(([name, ms]) => {
      const width = (ms / total) * 100;
      from += width;
      return svg('rect', { class: name, x: from - width, width, height: 1 });
    })),
    parts.map(([name, ms, tooltip]) => el('span', { class: name, title: tooltip }, el('i', { 'aria-hidden': 'true' }), `${name} `, el('b', null, duration(ms)))),
    el('span', null, `epoch ${epoch}`));
}

export function overview(root, { source }) {
  const verdict = el('div');
  const content = el('div');
  root.append(verdict, content);
  return {
    update(state) {
      show(verdict, healthBanner(state));
      show(content,
        identity(state),
        el('div', { class: 'cards' }, namenodes(state), storage(state), namespace(state), erasureCoding(state), availabilityZones(state), journal(state), failovers(state)),
        el('footer', null, state.cluster ? `Cluster ${state.cluster}. This node uses ${state.diskIo}. ` : '', el('a', { href: `${source.node.page}/metrics` }, 'Metrics'), ' · ', el('a', { href: `${source.node.page}/jmx` }, 'JMX')));
    },
    disconnected: (error) => show(verdict, unknownHealth('bad outage', error.message)),
  };
}
