// The user that requests run as. With Kerberos, this is the owner of the ticket. Without it, as in HDFS, it is whatever name the user enters.

import { el, onClick } from './dom.js';

const KEY = 'hadal.user';
/** The user for requests that name none. */
const ANONYMOUS = 'dr.who';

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

/**
 * Creates the user name field for the page in `root`. Returns its `element`, and functions for the user's `name`, the matching `query`
 * parameter, and a `hint` to show wherever another user might see more.
 */
export function userField(root, app, onChange) {
  if (loggedInUser) return { element: null, name: () => loggedInUser, query: () => ({}), hint: () => ` You are logged in as ${loggedInUser}.` };
  const input = el('input', { type: 'text', size: 12, placeholder: ANONYMOUS, autocomplete: 'username', autocapitalize: 'none', spellcheck: 'false', value: storedName() });
  const entered = () => input.value.trim();
  const name = () => entered() || ANONYMOUS;
  const superuser = () => app.state?.profile?.superuser;
  input.addEventListener('change', () => {
    try {
      localStorage.setItem(KEY, entered());
    } catch {
      // Without local storage, the name only lasts until the page is closed.
    }
    onChange();
  });
  onClick(root, {
    superuser() {
      input.value = superuser();
      input.dispatchEvent(new Event('change'));
    },
  });
  return {
    element: el('label', { class: 'user' }, 'User ', input),
    name,
    query: () => (entered() ? { 'user.name': entered() } : {}),
    hint: () => [
      ` The UI is acting as ${name()}. You can enter another name in the User field`,
      superuser() && superuser() !== name() ? [', or ', el('button', { class: 'link', 'data-action': 'superuser' }, `act as ${superuser()}`)] : null,
      '.',
    ],
  };
}
