// The configuration of the NameNode that answers.

import { el, show } from './dom.js';

export function settings(root, app) {
  const search = el('input', { type: 'search', placeholder: 'Key or value', 'aria-label': 'Search settings' });
  const all = el('input', { type: 'checkbox' });
  const body = el('tbody');
  const note = el('p', { class: 'note', role: 'status' });
  root.append(
    el('div', { class: 'bar-of-tools' }, el('h1', null, 'Settings'), search, el('label', null, all, ' with defaults')),
    note,
    el('table', { class: 'settings' }, el('thead', null, el('tr', null, el('th', null, 'Key'), el('th', null, 'Value'))), body));
  let known = [];

  function draw() {
    const words = search.value.toLowerCase().split(/\s+/);
    const found = known.filter((setting) => (all.checked || !setting.isDefault)
      && words.every((word) => `${setting.key} ${setting.value}`.toLowerCase().includes(word)));
    show(note, `${found.length} of ${known.length} keys${all.checked ? '' : '; the others are as they are by default'}`);
    show(body, found.map((setting) => el('tr', { 'data-key': setting.key, class: setting.isDefault && 'default' },
      el('th', { scope: 'row' }, el('code', null, setting.key)),
      el('td', null, el('code', null, setting.value === '' ? '(empty)' : setting.value)))));
  }
  search.addEventListener('input', draw);
  all.addEventListener('change', draw);
  app.source.get('settings').then((answer) => {
    known = answer;
    draw();
  }, () => show(note, 'The NameNode does not answer.'));
  return {};
}
