// The user name to send with requests. As in HDFS without Kerberos, it is not authenticated.

import { el } from './dom.js';

const KEY = 'hadal.user';

function storedName() {
  try {
    return localStorage.getItem(KEY) ?? '';
  } catch {
    return '';
  }
}

/** Returns the user name field and a function that builds the matching query parameter. */
export function userField(onChange) {
  const input = el('input', { type: 'text', size: 12, placeholder: 'dr.who', autocomplete: 'username', autocapitalize: 'none', spellcheck: 'false', value: storedName() });
  input.addEventListener('change', () => {
    try {
      localStorage.setItem(KEY, input.value.trim());
    } catch {
      // Without local storage, the name only lasts until the page is closed.
    }
    onChange?.();
  });
  return {
    element: el('label', { class: 'user' }, 'User ', input),
    query() {
      const name = input.value.trim();
      return name ? { 'user.name': name } : {};
    },
  };
}
