// The user that requests run as. With Kerberos, this is the owner of the ticket. Without it, as in HDFS, it is whatever name the user enters.

import { el } from './dom.js';

const KEY = 'hadal.user';

/** The name of the authenticated user, or `null` if Kerberos is off. */
export const loggedInUser = await fetch('/api/session').then((response) => response.json()).then(({ user }) => user ?? null, () => null);

/** Shows the authenticated user, if any, in the page header. */
export function showLoggedInUser() {
  if (loggedInUser) document.querySelector('.top').append(el('p', { class: 'session' }, 'Logged in as ', el('strong', null, loggedInUser)));
}

function storedName() {
  try {
    return localStorage.getItem(KEY) ?? '';
  } catch {
    return '';
  }
}

/** Returns the user name field and a function that builds the matching query parameter. */
export function userField(onChange) {
  if (loggedInUser) return { element: null, query: () => ({}) };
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
