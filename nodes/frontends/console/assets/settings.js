// The Settings page, which shows the configuration of the connected NameNode.

import { el, show } from './dom.js';
import { Feed } from './feed.js';

export function settings(root, app) {
  const search = el('input', { type: 'search', placeholder: 'Key or value', 'aria-label': 'Search settings' });
  const showDefaults = el('input', { type: 'checkbox' });
  const body = el('tbody');
  const note = el('p', { class: 'note', role: 'status' });
  const list = el('div', { class: 'page' }, note,
    el('table', { class: 'settings' }, el('thead', null, el('tr', null, el('th', null, 'Key'), el('th', null, 'Value'))), body));
  root.append(el('div', { class: 'toolbar' }, el('h1', null, 'Settings'), search, el('label', null, showDefaults, ' Show defaults')), list);
  let loaded = null;

  function draw() {
    if (!loaded) return;
    const { name, entries } = loaded;
    const words = search.value.toLowerCase().split(/\s+/);
    const found = entries.filter((setting) => (showDefaults.checked || !setting.isDefault)
      && words.every((word) => `${setting.key} ${setting.value}`.toLowerCase().includes(word)));
    show(note, `${found.length} of ${entries.length} settings on ${name}${showDefaults.checked ? '' : ' (defaults are hidden)'}`);
    show(body, found.map((setting) => el('tr', { 'data-key': setting.key, class: setting.isDefault && 'default' },
      el('th', { scope: 'row' }, el('code', null, setting.key)),
      el('td', null, el('code', null, setting.value === '' ? '(empty)' : setting.value)))));
  }
  search.addEventListener('input', draw);
  showDefaults.addEventListener('change', draw);
  new Feed({
    element: list,
    intervalMs: 30_000,
    load: async (signal) => ({ name: app.source.node.name, entries: await app.source.get('settings', {}, { signal }) }),
    draw(result) {
      loaded = result;
      draw();
    },
    fail(error) {
      loaded = null;
      show(body);
      show(note, error.message);
    },
  });
  return {};
}
