// The entry point of the NameNode UI. Routes between pages and polls the overview data that they share.

import { badge, el, show } from './dom.js';
import { Feed, feedEvents, feedsIn } from './feed.js';
import { currentRoute, resetScroll, restoreScroll } from './route.js';
import { Source } from './source.js';
import { watchStaleness } from './staleness.js';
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
 * The current page. Its optional hooks are `update(state)` for each new overview, `navigate(path, params)` when the rest of the URL changes, and
 * `disconnected(error)` when no NameNode sends an overview. Its feeds stop when the user leaves it.
 */
let page = null;

function route() {
  const { name, path, params } = currentRoute();
  const pageName = Object.hasOwn(PAGES, name) ? name : '';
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
    page.navigate(path, params);
  } else {
    for (const feed of page ? feedsIn(page.root) : []) feed.stop();
    const root = el('div', { class: `page ${pageName || 'overview'}` });
    main.replaceChildren(root);
    page = { name: pageName, root, ...PAGES[pageName](root, app, path, params) };
    if (app.state) page.update?.(app.state);
    if (connection.error) page.disconnected?.(connection.error);
  }
  resetScroll();
}

const sameViewOn = (origin) => `${origin}/${location.hash}`;

function showConnection({ name, active, namenodes }) {
  if (name === active) return show(live, badge('good', `Connected to ${name}`, `${name} is the active NameNode and has the most complete view.`));
  const activePage = namenodes.find((node) => node.name === active)?.page;
  show(live, badge('warn', `Connected to ${name} (not active)`, 'This NameNode is not active, so its data may be incomplete.'),
    activePage && [' ', el('a', { href: sameViewOn(activePage) }, `Open ${active}`)]);
}

const connection = new Feed({
  element: main,
  // Poll faster while no NameNode is active, because the state changes quickly during a failover.
  intervalMs: () => (app.state?.active && !connection.error ? 1500 : 500),
  load: (signal) => source.locate(signal).catch((error) => {
    if (signal.aborted) throw error;
    // A browser that blocks third-party cookies does not send Kerberos tickets to another site either, unless the page itself is there.
    if (error.loginPage) location.replace(sameViewOn(error.loginPage));
    show(live, badge('bad', error.status ? 'Not connected' : 'No NameNode responding', error.message));
    if (!page) route();
    page.disconnected?.(error);
    // Even after a refusal, the last overview stays on display, marked as stale.
    throw Object.assign(error, { isFinal: false, isDenied: false });
  }),
  draw(state) {
    const before = app.state;
    app.state = state;
    showConnection(state);
    // The first page waits for this overview, so that its queries go to the active NameNode.
    if (!page) return route();
    // This also abandons the requests that are waiting for a hung NameNode.
    const hasChanged = connection.error || ['name', 'active', 'epoch'].some((key) => before?.[key] !== state[key]);
    if (hasChanged) for (const feed of feedsIn(page.root)) feed.refresh();
    page.update?.(state);
  },
  fail() {},
});

/** Links to the same view on the other NameNodes, which answer this page only if they know the name that it was loaded under. */
function otherPages() {
  const others = (app.state?.namenodes ?? []).filter((node) => node.page && node.page !== location.origin);
  return others.length > 0 && [' You can also try this page on ', others.map((node, index) => [index > 0 && ' or ', el('a', { href: sameViewOn(node.page) }, node.name)]), '.'];
}

// The URL fragment selects the page, so the skip link must not change it.
document.querySelector('.skip').addEventListener('click', (event) => {
  event.preventDefault();
  main.focus();
});
window.addEventListener('hashchange', () => {
  route();
  main.focus({ preventScroll: true });
});
feedEvents.addEventListener('change', () => {
  if (page && feedsIn(page.root).every((feed) => feed.loadedAt !== null || feed.error)) restoreScroll();
});
showLoggedInUser();
watchStaleness(otherPages);
