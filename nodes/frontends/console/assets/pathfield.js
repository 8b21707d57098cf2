// The field in which a user types or pastes a path.

import { el, show } from './dom.js';
import { parsePath } from './paths.js';

/**
 * Creates the field and its button.
 * @param {{state: any}} app
 * @param {() => string} directory Returns where a relative path starts.
 * @param {(path: string) => void} go
 */
export function pathField(app, directory, go) {
  const input = el('input', { type: 'text', placeholder: 'Path or hdfs:// URI', 'aria-label': 'Go to path', autocapitalize: 'none', spellcheck: 'false' });
  const problem = el('span', { class: 'problem', role: 'status' });
  const form = el('form', { class: 'path-field' }, input, el('button', null, 'Go'), problem);
  input.addEventListener('input', () => show(problem));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    const hosts = (app.state?.namenodes ?? []).filter(({ page }) => page).map(({ page }) => new URL(page).hostname);
    try {
      go(parsePath(input.value, directory(), [app.state?.profile?.nameservice ?? '', location.hostname, ...hosts]));
      input.value = '';
    } catch (error) {
      show(problem, error.message);
    }
  });
  return form;
}
