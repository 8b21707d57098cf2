// Is all well? If not: what is wrong, and what it means.

import { badge, bar, el, fact, show, svg } from './dom.js';
import { bytes, count, duration, many, percent, when } from './format.js';

const majority = (nodes) => Math.floor(nodes.length / 2) + 1;

/** Everything that somebody should know, the worst first. */
export function concerns(state) {
  const found = [];
  const add = (level, title, text, link, share) => found.push({ level, title, text, link, share });
  const { blocks, datanodes, journalnodes, namenodes } = state;
  const silentJournals = journalnodes.filter((node) => node.why);
  const answering = journalnodes.length - silentJournals.length;
  const names = (nodes) => nodes.map((node) => node.name).join(', ');
  if (state.absent) add('busy', `${state.name} is starting`, state.absent);
  if (journalnodes.length > 0 && answering < majority(journalnodes)) {
    add('bad', 'No majority of JournalNodes answers', `Nothing can be written until ${majority(journalnodes)} of ${journalnodes.length} answer. Silent: ${names(silentJournals)}. What was acknowledged is safe.`);
  } else if (!state.active && !state.absent) {
    add('bad', 'No NameNode is active', 'Files cannot be read or written until one takes over. Usually that takes less than a second.');
  }
  if (state.trouble) add('bad', `${state.name} is not well`, state.trouble);
  if (blocks?.missing > 0) {
    add('bad', `${many(blocks.missing, 'block')} without a good replica`, 'Parts of files cannot be read. If a DataNode is down, its return brings them back.', ['#/activity', 'Which files?']);
  }
  if (state.safeMode) {
    const { safe, total, message } = state.safeMode;
    add('warn', 'Safe mode is on: files can be read, not changed', message, null, total > 0 && [safe / total, `${count(safe)} of ${many(total, 'block')} reported`]);
  }
  if (datanodes.dead > 0) {
    add('warn', `${many(datanodes.dead, 'DataNode')} ${datanodes.dead === 1 ? 'is' : 'are'} dead`, 'What was there is copied from other replicas.', ['#/datanodes', 'Show DataNodes']);
  }
  if (datanodes.refused > 0) add('warn', `${many(datanodes.refused, 'DataNode')} refused`, 'They asked to join, and may not.', ['#/datanodes', 'Show DataNodes']);
  if (datanodes.failedVolumes > 0) add('warn', `${many(datanodes.failedVolumes, 'volume')} failed`, 'Their DataNodes go on without them.', ['#/datanodes', 'Show DataNodes']);
  if (silentJournals.length > 0 && answering >= majority(journalnodes)) {
    add('warn', `${names(silentJournals)} ${silentJournals.length === 1 ? 'does' : 'do'} not answer`, `Edits still reach ${answering} of ${journalnodes.length} JournalNodes. ${answering - majority(journalnodes) === 0 ? 'If one more is lost, nothing can be written.' : ''}`);
  }
  const silentNames = namenodes.filter((node) => node.state === 'silent');
  if (silentNames.length > 0) {
    const isSpare = namenodes.some((node) => node.state === 'standby');
    add('warn', `${names(silentNames)} ${silentNames.length === 1 ? 'does' : 'do'} not answer`, isSpare ? 'Another NameNode stands by.' : 'No NameNode could take over now.');
  }
  if (state.active && namenodes.length > 1 && silentNames.length === 0 && !namenodes.some((node) => node.state === 'standby')) {
    add('busy', 'Nobody stands by', 'Another NameNode is starting, or just lost the active role.');
  }
  if (blocks?.underReplicated > 0) {
    const copying = blocks.copying > 0 ? `${count(blocks.copying)} are being copied now.` : 'They are copied as soon as there is a DataNode for them.';
    add('warn', `${many(blocks.underReplicated, 'block')} with too few replicas`, copying);
  }
  if (state.upgrade) {
    add('busy', `Rolling upgrade since ${when(state.upgrade.startedMs)}`, state.upgrade.hasImage
      ? 'Restart the nodes with the new software, one after the other. Finalize the upgrade when you do not want to go back any more.'
      : 'The namespace is being saved for a rollback. Wait for that before you restart a node with the new software.');
  }
  if (datanodes.stale > 0) add('busy', `${many(datanodes.stale, 'DataNode')} late`, 'No heartbeat lately. It may be busy, or about to be dead.', ['#/datanodes', 'Show DataNodes']);
  const order = ['bad', 'warn', 'busy'];
  return found.sort((a, b) => order.indexOf(a.level) - order.indexOf(b.level));
}

function verdict(state, found) {
  const worst = found[0]?.level;
  const others = state.namenodes.filter((node) => node.state === 'standby').map((node) => node.name);
  const standby = others.length ? `${others.join(' and ')} ${others.length === 1 ? 'stands' : 'stand'} by` : 'nobody stands by';
  const title = !worst ? 'All is well' : worst === 'bad' ? 'Needs attention now' : worst === 'warn' ? 'Running, with warnings' : 'Running';
  const line = state.active ? `${state.active} is active, ${standby}.` : 'Nobody is active.';
  return el('section', { class: `verdict ${worst ?? 'good'}`, 'aria-label': 'State of the cluster' },
    el('h1', null, title),
    el('p', { class: 'lead' }, line),
    found.length > 0 && el('ul', { class: 'concerns' }, found.map((concern) => el('li', { class: concern.level },
      badge(concern.level, concern.title),
      concern.share && el('div', { class: 'progress' }, bar(...concern.share), concern.share[1]),
      concern.text && el('p', null, concern.text, concern.link && ' ', concern.link && el('a', { href: concern.link[0] }, concern.link[1]))))));
}

const LEVELS = { active: 'good', standby: 'good', observer: 'good', starting: 'busy', initializing: 'busy', silent: 'bad' };

function namenodes(state) {
  return el('section', { class: 'card' },
    el('h2', null, 'NameNodes'),
    el('table', null,
      el('thead', null, el('tr', null, el('th', null, 'Name'), el('th', null, 'State'), el('th', { class: 'number' }, 'Lease'))),
      el('tbody', null, state.namenodes.map((known) => {
        // What is known of the others is some seconds old.
        const isDeposed = known.state === 'active' && state.active && known.name !== state.active;
        const node = isDeposed ? { ...known, state: 'was active' } : known;
        const isHere = node.name === state.name;
        const lease = isHere && node.state === 'active' ? (state.leaseLeftMs == null ? 'needs none' : `${duration(state.leaseLeftMs)} left`) : '';
        return el('tr', { 'data-key': node.name },
          el('th', { scope: 'row' }, node.page && !isHere ? el('a', { href: `${node.page}/` }, node.name) : node.name),
          el('td', null, badge(LEVELS[node.state] ?? 'busy', node.state, node.why)),
          el('td', { class: 'number' }, lease || (node.state === 'active' ? 'held' : '–')));
      }))),
    el('p', { class: 'note' }, `Epoch ${count(state.epoch)}. It rises with every failover.`));
}

function storage(state) {
  const { total, used, remaining } = state.capacity;
  const other = Math.max(0, total - used - remaining);
  const share = used + remaining > 0 ? used / (used + remaining) : 0;
  const { live, stale, dead, leaving } = state.datanodes;
  return el('section', { class: 'card' },
    el('h2', null, 'Storage'),
    el('p', { class: 'big' }, bytes(remaining), el('small', null, ' free')),
    bar(share, `${percent(share)} used`, share > 0.9 ? 'bad' : share > 0.8 ? 'warn' : ''),
    el('p', { class: 'note' }, `${bytes(used)} used (${percent(share)}), ${bytes(other)} taken by others or reserved`),
    el('dl', { class: 'facts' },
      fact('DataNodes live', count(live)),
      stale > 0 && fact('late', count(stale)),
      fact('dead', count(dead)),
      leaving > 0 && fact('leaving', count(leaving))));
}

function namespace(state) {
  const { blocks, files } = state;
  if (!blocks) return null;
  return el('section', { class: 'card' },
    el('h2', null, 'Files and blocks'),
    el('dl', { class: 'facts' },
      fact('Files and directories', count(files.inodes)),
      fact('Open for write', el('a', { href: '#/open-files' }, count(files.open))),
      files.inRecovery > 0 && fact('In lease recovery', count(files.inRecovery)),
      fact('Blocks', count(blocks.total)),
      fact('Too few replicas', count(blocks.underReplicated)),
      fact('Missing', count(blocks.missing)),
      fact('With a corrupt replica', count(blocks.corrupt)),
      fact('Replicas to delete', count(blocks.deleting)),
      fact('Memory for them', bytes(state.memory))));
}

function journal(state) {
  const { edits } = state;
  return el('section', { class: 'card wide' },
    el('h2', null, 'Journal'),
    edits && el('dl', { class: 'facts' },
      fact('Last edit', count(edits.written)),
      fact('Last image at', count(edits.image)),
      edits.behindMs > 0 && fact('This NameNode is behind', `${many(edits.behind, 'edit')}, ${duration(edits.behindMs)}`)),
    state.journalnodes.length === 0 ? el('p', { class: 'note' }, 'Edits go to a shared directory.')
      : el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['JournalNode', 'State', 'Edits behind', 'Committed', 'Segments'].map((name, at) => el('th', { class: at > 1 && 'number' }, name)))),
        el('tbody', null, state.journalnodes.map((node) => el('tr', { 'data-key': node.name },
          el('th', { scope: 'row' }, node.page ? el('a', { href: `${node.page}/` }, node.name) : node.name),
          el('td', { 'data-name': 'State' }, node.why ? badge('bad', 'silent', node.why) : node.votes ? badge('good', 'votes') : badge('busy', 'learns', 'It catches up with the others and does not vote yet.')),
          el('td', { class: 'number', 'data-name': 'Edits behind' }, node.behind == null ? '–' : count(node.behind)),
          el('td', { class: 'number', 'data-name': 'Committed' }, count(node.committed)),
          el('td', { class: 'number', 'data-name': 'Segments' }, count(node.segments)))))));
}

function failovers(state) {
  const changes = [...state.changes].reverse().slice(0, 20);
  return el('section', { class: 'card wide' },
    el('h2', null, 'Failovers'),
    changes.length === 0 ? el('p', { class: 'note' }, `Nobody since ${state.name} started.`)
      : el('ol', { class: 'timeline' }, changes.map((change) => el('li', { 'data-key': change.atMs },
        el('time', { datetime: new Date(change.atMs).toISOString() }, when(change.atMs)),
        el('span', null, el('b', null, change.active), told(change, state), change.gapMs > 0 && el('small', null, ` nobody was active for at most ${duration(change.gapMs)}`)),
        change.phases && phases(change.phases)))));
}

function told({ active, before }, { name }) {
  if (!before) return ` was active when ${name} began to look`;
  return before === active ? ' lost the role and took it again' : ` took over from ${before}`;
}

/** How a NameNode became active, one phase after the other. */
function phases({ epoch, leaseMs, claimMs, catchUpMs }) {
  const parts = [
    ['lease', leaseMs, 'until the lease of the one before had run out and this one had it'],
    ['claim', claimMs, 'until a majority of JournalNodes obeyed it'],
    ['catch-up', catchUpMs, 'until it had applied the last edits'],
  ].filter(([, ms]) => ms != null);
  const whole = parts.reduce((sum, [, ms]) => sum + ms, 0) || 1;
  let from = 0;
  return el('div', { class: 'phases' },
    svg('svg', { viewBox: '0 0 100 1', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, parts.map(([name, ms]) => {
      const width = (ms / whole) * 100;
      from += width;
      return svg('rect', { class: name, x: from - width, width, height: 1 });
    })),
    parts.map(([name, ms, meaning]) => el('span', { class: name, title: meaning }, el('i', { 'aria-hidden': 'true' }), `${name} `, el('b', null, duration(ms)))),
    el('span', null, `epoch ${epoch}`));
}

export function overview(root) {
  return {
    update(state) {
      show(root,
        verdict(state, concerns(state)),
        el('div', { class: 'cards' }, namenodes(state), storage(state), namespace(state), journal(state), failovers(state)),
        el('footer', null, state.cluster ? `Cluster ${state.cluster}, version ${state.software}. ` : '', el('a', { href: '/metrics' }, 'Metrics'), ' · ', el('a', { href: '/jmx' }, 'Hadoop’s beans')));
    },
    lost() {
      show(root, el('section', { class: 'verdict bad' },
        el('h1', null, 'No NameNode answers'),
        el('p', { class: 'lead' }, 'This page tries again by itself.')));
    },
  };
}
