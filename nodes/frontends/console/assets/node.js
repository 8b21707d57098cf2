// Code shared by the DataNode and JournalNode pages.

import { badge, el, show } from './dom.js';
import { duration } from './format.js';
import { logView } from './log.js';
import { Source, poll } from './source.js';
import { showLoggedInUser } from './user.js';

/** Polls `path` and keeps a node's page up to date. `draw(state)` builds the page content from each response. */
export function nodePage(path, draw) {
  const live = document.getElementById('live');
  const nav = document.getElementById('nav');
  const source = new Source();
  const content = el('div');
  const log = el('section', { class: 'page node-log' });
  const footer = el('footer');
  document.getElementById('main').replaceChildren(content, log, footer);
  showLoggedInUser();
  logView(log, 'h2', (query) => source.get('log', query));
  let ownName = location.host;
  poll(async () => {
    let state;
    try {
      state = await source.get(path);
    } catch {
      show(live, badge('bad', 'Node not responding'));
      show(content, banner(ownName, ['bad', 'Not responding', 'Retrying automatically…']));
      return;
    }
    ownName = state.name;
    document.title = `${state.name} · Hadal`;
    show(live, badge('good', `Connected to ${state.name}`));
    show(nav, Object.entries(state.pages).filter(([, page]) => page).map(([name, page]) => el('a', { href: `${page}/` }, name)));
    show(content, draw(state));
    show(footer, state.cluster && `Cluster ${state.cluster}, version ${state.software}. This node has been up for ${duration(state.uptimeMs)}, and uses ${state.diskIo}. `, el('a', { href: '/metrics' }, 'Metrics'), ' · ', el('a', { href: '/jmx' }, 'JMX'));
  }, () => 2000);
}

/** Creates the status banner at the top of the page. */
export function banner(name, [level, title, text]) {
  return el('section', { class: `banner ${level}` }, el('h1', null, name, ': ', title), el('p', { class: 'lead' }, text));
}
