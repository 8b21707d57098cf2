// The Settings page, which shows the configuration of the connected NameNode.

import { el, show } from './dom.js';
import { ResponseError } from './source.js';

export function settings(root, app) {
  const search = el('input', { type: 'search', placeholder: 'Key or value', 'aria-label': 'Search settings' });
  const showDefaults = el('input', { type: 'checkbox' });
  const body = el('tbody');
  const note = el('p', { class: 'note', role: 'status' });
  root.append(
    el('div', { class: 'toolbar' }, el('h1', null, 'Settings'), search, el('label', null, showDefaults, ' Show defaults')),
    note,
    el('table', { class: 'settings' }, el('thead', null, el('tr', null, el('th', null, 'Key'), el('th', null, 'Value'))), body));
  let entries = [];

  function draw() {
    const words = search.value.toLowerCase().split(/\s+/);
    const found = entries.filter((setting) => (showDefaults.checked || !setting.isDefault)
      && words.every((word) => `${setting.key} ${setting.value}`.toLowerCase().includes(word)));
    show(note, `${found.length} of ${entries.length} settings${showDefaults.checked ? '' : ' (defaults are hidden)'}`);
    show(body, found.map((setting) => el('tr', { 'data-key': setting.key, class: setting.isDefault && 'default' },
      el('th', { scope: 'row' }, el('code', null, setting.key)),
      el('td', null, el('code', null, setting.value === '' ? '(empty)' : setting.value)))));
  }
  search.addEventListener('input', draw);
  showDefaults.addEventListener('change', draw);
  app.source.get('settings').then((response) => {
    entries = response;
    draw();
  }, (error) => show(note, error instanceof ResponseError ? error.message : 'The NameNode is not responding.'));
  return {};
}
