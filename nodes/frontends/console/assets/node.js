// What the pages of DataNodes and JournalNodes have in common.

import { badge, el, show } from './dom.js';
import { logView } from './log.js';
import { Source, repeat } from './source.js';

/** Keeps the page of a node up to date: `draw(state)` makes its parts of the answer to `path`. */
export function nodePage(path, draw) {
  const live = document.getElementById('live');
  const nav = document.getElementById('nav');
  const source = new Source();
  const state = el('div');
  const log = el('section', { class: 'page node-log' });
  const foot = el('footer');
  document.getElementById('main').replaceChildren(state, log, foot);
  logView(log, 'h2', (query) => source.get('log', query));
  repeat(async () => {
    let now;
    try {
      now = await source.get(path);
    } catch {
      show(live, badge('bad', 'this node does not answer'));
      return;
    }
    document.title = `${now.name} · Hadal`;
    show(live, badge('good', `live from ${now.name}`));
    show(nav, Object.entries(now.pages).filter(([, page]) => page).map(([name, page]) => el('a', { href: `${page}/` }, name)));
    show(state, draw(now));
    show(foot, now.cluster && `Cluster ${now.cluster}, version ${now.software}. `, el('a', { href: '/metrics' }, 'Metrics'), ' · ', el('a', { href: '/jmx' }, 'Hadoop’s beans'));
  }, () => 2000);
}

/** The first thing on such a page. */
export function verdict(name, [level, title, text]) {
  return el('section', { class: `verdict ${level}` }, el('h1', null, name, ': ', title), el('p', { class: 'lead' }, text));
}
