// The DataNode web UI.

import { badge, bar, el, fact } from './dom.js';
import { bytes, count, duration, percent, plural } from './format.js';
import { banner, nodePage } from './node.js';

function volumeRow(volume) {
  const fraction = volume.used / (volume.used + volume.remaining || 1);
  return el('tr', { 'data-key': volume.dir },
    el('th', { scope: 'row' }, el('code', null, volume.dir), ' ', badge('off', volume.type ?? 'DISK'),
      volume.id && el('small', { class: 'host' }, el('code', { title: volume.id }, volume.id.slice(0, 12)))),
    el('td', { class: 'number usage', 'data-name': 'DFS used' }, bar(fraction, `${percent(fraction)} used`, fraction > 0.9 ? 'bad' : fraction > 0.8 ? 'warn' : ''), `${bytes(volume.used)} of ${bytes(volume.used + volume.remaining)}`),
    el('td', { class: 'number', 'data-name': 'Remaining' }, bytes(volume.remaining)),
    el('td', { class: 'number', 'data-name': 'Replicas' }, count(volume.blocks)));
}

const names = (namenodes) => namenodes.map((namenode) => namenode.name).join(', ');

// Each nameservice has its own block pool and its own active NameNode.
function health(state) {
  if (state.absent) return ['busy', 'Not serving yet', state.absent];
  if (state.impairments.length > 0) return ['bad', 'Impaired', state.impairments.join('; ')];
  const active = state.namenodes.filter((namenode) => namenode.active);
  const activePools = new Set(active.map((namenode) => namenode.pool));
  const withoutActive = state.namenodes.filter((namenode) => !activePools.has(namenode.pool));
  if (active.length === 0) return ['warn', 'No active NameNode', 'This DataNode still serves reads, but accepts no commands until a NameNode becomes active.'];
  if (withoutActive.length > 0) return ['warn', 'A nameservice has no active NameNode', `Not active: ${names(withoutActive)}. This DataNode still serves reads for that nameservice.`];
  if (state.failed.length > 0) return ['warn', plural(state.failed.length, 'failed volume'), 'The remaining volumes are still in use.'];
  const commands = `Accepting commands from ${names(active)}.`;
  const lost = state.namenodes.filter((namenode) => !namenode.registered);
  return lost.length > 0 ? ['warn', `Not reporting to ${names(lost)}`, commands] : ['good', 'Healthy', commands];
}

function namenodeState({ registered, active, silentMs, refusal }) {
  if (refusal) return [badge('bad', 'refuses this DataNode'), el('p', { class: 'note' }, refusal)];
  if (silentMs != null) return badge('bad', `not responding for ${duration(silentMs)}`);
  return registered ? badge('good', active ? 'registered, active' : 'registered') : badge('busy', 'registering');
}

function poolRow(pool) {
  return el('tr', { 'data-key': pool.id },
    el('th', { scope: 'row' }, pool.nameservice || el('code', null, pool.id)),
    el('td', { 'data-name': 'Block pool ID' }, el('code', null, pool.id)),
    el('td', { class: 'number', 'data-name': 'DFS used' }, bytes(pool.used)),
    el('td', { class: 'number', 'data-name': 'Replicas' }, count(pool.blocks)));
}

nodePage('datanode', (state) => [
  banner(state.name, health(state)),
  !state.absent && [
    el('section', { class: 'card wide' }, el('h2', null, 'Volumes'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Directory', 'DFS used', 'Remaining', 'Replicas'].map((name, index) => el('th', { scope: 'col', class: index > 0 && 'number' }, name)))),
        el('tbody', null, state.volumes.map(volumeRow))),
      state.failed.length > 0 && el('ul', { class: 'issues' }, state.failed.map((failed) => el('li', null, badge('bad', 'failed'), ' ', el('code', null, failed.dir), el('p', null, failed.reason))))),
    state.pools.length > 1 && el('section', { class: 'card wide' }, el('h2', null, 'Block pools'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Nameservice', 'Block pool ID', 'DFS used', 'Replicas'].map((name, index) => el('th', { scope: 'col', class: index > 1 && 'number' }, name)))),
        el('tbody', null, state.pools.map(poolRow)))),
    el('div', { class: 'cards' },
      el('section', { class: 'card' }, el('h2', null, 'Activity'),
        el('dl', { class: 'facts' }, fact('Open block streams', count(state.streams)), fact('Transfers to other DataNodes', count(state.copies)))),
      el('section', { class: 'card' }, el('h2', null, 'NameNodes'),
        el('table', null, el('tbody', null, state.namenodes.map((namenode) => el('tr', { 'data-key': namenode.name },
          el('th', { scope: 'row' }, namenode.name),
          el('td', null, namenodeState(namenode)))))))),
  ],
]);
