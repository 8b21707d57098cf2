// The page of a DataNode.

import { badge, bar, el, fact } from './dom.js';
import { bytes, count, many, percent } from './format.js';
import { nodePage, verdict } from './node.js';

function volume(one) {
  const share = one.used / (one.used + one.remaining || 1);
  return el('tr', { 'data-key': one.dir },
    el('th', { scope: 'row' }, el('code', null, one.dir)),
    el('td', { class: 'number usage', 'data-name': 'Used' }, bar(share, `${percent(share)} used`, share > 0.9 ? 'bad' : share > 0.8 ? 'warn' : ''), `${bytes(one.used)} of ${bytes(one.used + one.remaining)}`),
    el('td', { class: 'number', 'data-name': 'Free' }, bytes(one.remaining)),
    el('td', { class: 'number', 'data-name': 'Replicas' }, count(one.blocks)));
}

// Each nameservice has a block pool, and an active NameNode of its own.
function judge(state) {
  if (state.absent) return ['busy', 'Not serving yet', state.absent];
  const active = state.namenodes.filter((namenode) => namenode.active);
  const obeyed = new Set(active.map((namenode) => namenode.pool));
  const alone = state.namenodes.filter((namenode) => !obeyed.has(namenode.pool));
  if (active.length === 0) return ['warn', 'No active NameNode', 'This DataNode obeys nobody until one is active. It goes on serving readers.'];
  if (alone.length > 0) return ['warn', 'A nameservice has no active NameNode', `None of ${alone.map((namenode) => namenode.name).join(', ')} is active. Readers of its blocks are served.`];
  if (state.failed.length > 0) return ['warn', `${many(state.failed.length, 'volume')} failed`, 'The others are in use.'];
  return ['good', 'All is well', `Takes orders from ${active.map((namenode) => namenode.name).join(' and ')}.`];
}

function pool(one) {
  return el('tr', { 'data-key': one.id },
    el('th', { scope: 'row' }, one.nameservice || el('code', null, one.id)),
    el('td', { 'data-name': 'Id' }, el('code', null, one.id)),
    el('td', { class: 'number', 'data-name': 'Used' }, bytes(one.used)),
    el('td', { class: 'number', 'data-name': 'Replicas' }, count(one.blocks)));
}

nodePage('datanode', (state) => [
  verdict(state.name, judge(state)),
  !state.absent && [
    el('section', { class: 'card wide' }, el('h2', null, 'Volumes'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Directory', 'Used', 'Free', 'Replicas'].map((name, at) => el('th', { scope: 'col', class: at > 0 && 'number' }, name)))),
        el('tbody', null, state.volumes.map(volume))),
      state.failed.length > 0 && el('ul', { class: 'concerns' }, state.failed.map((failed) => el('li', null, badge('bad', 'failed'), ' ', el('code', null, failed.dir), el('p', null, failed.reason))))),
    state.pools.length > 1 && el('section', { class: 'card wide' }, el('h2', null, 'Block pools'),
      el('table', { class: 'stack' },
        el('thead', null, el('tr', null, ['Nameservice', 'Id', 'Used', 'Replicas'].map((name, at) => el('th', { scope: 'col', class: at > 1 && 'number' }, name)))),
        el('tbody', null, state.pools.map(pool)))),
    el('div', { class: 'cards' },
      el('section', { class: 'card' }, el('h2', null, 'At work'),
        el('dl', { class: 'facts' }, fact('Open block streams', count(state.streams)), fact('Copies to other DataNodes', count(state.copies)))),
      el('section', { class: 'card' }, el('h2', null, 'NameNodes'),
        el('table', null, el('tbody', null, state.namenodes.map((namenode) => el('tr', { 'data-key': namenode.name },
          el('th', { scope: 'row' }, namenode.name),
          el('td', null, namenode.registered ? badge('good', namenode.active ? 'registered, gives orders' : 'registered') : badge('bad', 'not registered')))))))),
  ],
]);
