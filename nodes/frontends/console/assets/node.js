// Code shared by the DataNode and JournalNode pages.

import { badge, el, show } from './dom.js';
import { Feed } from './feed.js';
import { duration } from './format.js';
import { logView } from './log.js';
import { Source } from './source.js';
import { watchStaleness } from './staleness.js';
import { showLoggedInUser } from './user.js';

/** Polls `path` and keeps a node's page up to date. `draw(state)` returns the banner, followed by the rest of the content. */
export function nodePage(path, draw) {
  const live = document.getElementById('live');
  const nav = document.getElementById('nav');
  const source = new Source();
  const status = el('div');
  const content = el('div');
  const log = el('section', { class: 'page node-log' });
  const footer = el('footer');
  document.getElementById('main').replaceChildren(status, content, log, footer);
  showLoggedInUser();
  watchStaleness();
  const feed = new Feed({
    element: content,
    intervalMs: 2000,
    load: (signal) => source.get(path, {}, { signal }).catch((error) => {
      if (signal.aborted) throw error;
      show(live, badge('bad', error.status ? 'Not connected' : 'Node not responding'));
      show(status, banner(source.node.name, error.status ? ['bad', 'Not connected', error.message] : ['bad', 'Not responding', 'Retrying automatically…']));
      throw error;
    }),
    draw(state) {
      source.node.name = state.name;
      document.title = `${state.name} · Hadal`;
      if (feed.error) logFeed.refresh();
      const [top, ...rest] = draw(state);
      show(live, badge('good', `Connected to ${state.name}`));
      show(nav, Object.entries(state.pages).filter(([, page]) => page).map(([name, page]) => el('a', { href: `${page}/` }, name)));
      show(status, top);
      show(content, rest);
      show(footer, state.cluster && `Cluster ${state.cluster}, version ${state.software}. This node has been up for ${duration(state.uptimeMs)}, and uses ${state.diskIo}. `, el('a', { href: '/metrics' }, 'Metrics'), ' · ', el('a', { href: '/jmx' }, 'JMX'));
    },
    fail: () => show(content),
  });
  const logFeed = logView(log, 'h2', (query, signal) => source.get('log', query, { signal }));
}

/** Creates the status banner at the top of the page. */
export function banner(name, [level, title, text]) {
  return el('section', { class: `banner ${level}` }, el('h1', null, name, ': ', title), el('p', { class: 'lead' }, text));
}
