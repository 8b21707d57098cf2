// The entry point of the NameNode UI. Routes between pages and polls the overview data that they share.

import { badge, el, show } from './dom.js';
import { Source, poll } from './source.js';
import { activity } from './activity.js';
import { datanodes } from './datanodes.js';
import { files } from './files.js';
import { log } from './log.js';
import { missing } from './missing.js';
import { openFiles } from './openfiles.js';
import { overview } from './overview.js';
import { settings } from './settings.js';
import { space } from './space.js';
import { showLoggedInUser } from './user.js';

const PAGES = { '': overview, datanodes, files, space, missing, 'open-files': openFiles, activity, log, settings };

const main = document.getElementById('main');
const live = document.getElementById('live');
const source = new Source();

/** Shared by all pages. `state` is the latest overview, or `null` until the first one arrives. */
const app = { source, state: null };

/**
 * The current page. Its optional hooks are `update(state)` for each new overview, `navigate(subpath, params)` when the rest of the URL changes,
 * `disconnected()` when no NameNode responds, and `stop()` when the user leaves the page.
 */
let page = null;

function route() {
  const [target, query] = location.hash.replace(/^#\/?/, '').split('?');
  const [name, ...rest] = target.split('/');
  const params = Object.fromEntries(new URLSearchParams(query));
  const pageName = Object.hasOwn(PAGES, name) ? name : '';
  const subpath = rest.map(decodeURIComponent).join('/');
  for (const link of document.querySelectorAll('#nav a')) {
    const isCurrent = link.getAttribute('href') === `#/${pageName}`;
    if (isCurrent) {
      link.setAttribute('aria-current', 'page');
      document.title = `${link.textContent} · Hadal`;
    } else {
      link.removeAttribute('aria-current');
    }
  }
  if (page?.name === pageName && page.navigate) {
    page.navigate(subpath, params);
    return;
  }
  page?.stop?.();
  const root = el('div', { class: `page ${pageName || 'overview'}` });
  main.replaceChildren(root);
  page = { name: pageName, ...PAGES[pageName](root, app, subpath, params) };
  if (app.state) page.update?.(app.state);
}

function showConnection(state) {
  const tooltip = state.name === state.active ? `${state.name} is the active NameNode and has the most complete view.` : 'This NameNode is not active, so its data may be incomplete.';
  show(live, badge(state.name === state.active ? 'good' : 'warn', `Connected to ${state.name}`, tooltip));
}

async function refresh() {
  try {
    let state = await source.get('overview');
    if (source.updateNamenodes(state)) state = await source.get('overview');
    app.state = state;
    showConnection(state);
    main.classList.remove('stale');
    // The first page waits for this overview, so that its queries go to the active NameNode.
    if (page) page.update?.(state);
    else route();
  } catch {
    show(live, badge('bad', 'No NameNode responding'));
    if (!page) route();
    main.classList.toggle('stale', !page.disconnected);
    page.disconnected?.();
  }
}

// The URL fragment selects the page, so the skip link must not change it.
document.querySelector('.skip').addEventListener('click', (event) => {
  event.preventDefault();
  main.focus();
});
window.addEventListener('hashchange', () => {
  route();
  main.focus({ preventScroll: true });
  window.scrollTo(0, 0);
});
showLoggedInUser();
// Poll faster while no NameNode is active, because the state changes quickly during a failover.
poll(refresh, () => (app.state?.active ? 1500 : 500));
