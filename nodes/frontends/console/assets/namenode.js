// The console of a NameNode: which page is shown, and the overview that all of them share.

import { badge, el, show } from './dom.js';
import { Source, repeat } from './source.js';
import { activity } from './activity.js';
import { datanodes } from './datanodes.js';
import { files } from './files.js';
import { log } from './log.js';
import { openFiles } from './openfiles.js';
import { overview } from './overview.js';
import { settings } from './settings.js';

const PAGES = { '': overview, datanodes, files, 'open-files': openFiles, activity, log, settings };

const main = document.getElementById('main');
const live = document.getElementById('live');
const source = new Source();

/** What every page may use. `state` is the last overview, `null` before the first. */
const app = { source, state: null };

/** The page that is shown: `update(state)` for each overview, `go(rest)` when only the rest of the address changes, `end()`. */
let page = null;

function route() {
  const [name = '', ...rest] = location.hash.replace(/^#\/?/, '').split('/');
  const known = Object.hasOwn(PAGES, name) ? name : '';
  const tail = rest.map(decodeURIComponent).join('/');
  for (const link of document.querySelectorAll('#nav a')) {
    const isHere = link.getAttribute('href') === `#/${known}`;
    if (isHere) {
      link.setAttribute('aria-current', 'page');
      document.title = `${link.textContent} · Hadal`;
    } else {
      link.removeAttribute('aria-current');
    }
  }
  if (page?.name === known && page.go) {
    page.go(tail);
    return;
  }
  page?.end?.();
  const root = el('div', { class: `page ${known || 'overview'}` });
  main.replaceChildren(root);
  page = { name: known, ...PAGES[known](root, app, tail) };
  if (app.state) page.update?.(app.state);
}

function told(state) {
  const why = state.name === state.active ? `${state.name} is active and knows most.` : 'The numbers are those of a NameNode that is not active: it may know less.';
  show(live, badge(state.name === state.active ? 'good' : 'warn', `live from ${state.name}`, why));
}

async function refresh() {
  try {
    let state = await source.get('overview');
    if (source.know(state)) state = await source.get('overview');
    app.state = state;
    told(state);
    page?.update?.(state);
  } catch {
    show(live, badge('bad', 'no NameNode answers'));
    page?.lost?.();
  }
}

// The part behind # names the page that is shown, so this link must not change it.
document.querySelector('.skip').addEventListener('click', (event) => {
  event.preventDefault();
  main.focus();
});
window.addEventListener('hashchange', () => {
  route();
  main.focus({ preventScroll: true });
  window.scrollTo(0, 0);
});
route();
// While nobody is active things change quickly.
repeat(refresh, () => (app.state?.active ? 1500 : 500));
