// Who the user is. Nobody checks it: these are the rules of HDFS without Kerberos.

import { el } from './dom.js';

const KEY = 'hadal.user';

function remembered() {
  try {
    return localStorage.getItem(KEY) ?? '';
  } catch {
    return '';
  }
}

/** A field for the name, and the part of a question that tells it. */
export function userField(changed) {
  const input = el('input', { type: 'text', size: 12, placeholder: 'dr.who', autocomplete: 'username', autocapitalize: 'none', spellcheck: 'false', value: remembered() });
  input.addEventListener('change', () => {
    try {
      localStorage.setItem(KEY, input.value.trim());
    } catch {
      // It is remembered for as long as the page is open.
    }
    changed?.();
  });
  return {
    element: el('label', { class: 'user' }, 'User ', input),
    query() {
      const name = input.value.trim();
      return name ? { 'user.name': name } : {};
    },
  };
}
