// Keeps the view in the URL and in the browser's history, so that it survives Back and a reload, and can be sent to a colleague.

import { pageLink } from './format.js';
import { decodeLeniently, normalize } from './paths.js';

/** The scroll position to restore once the page has its data. @type {number | null} */
let pendingScroll = null;

/** @returns {{name: string, path: string, params: Record<string, string>}} */
export function currentRoute() {
  const [, name, path, query] = /^#?\/?([^/?]*)([^?]*)(.*)$/.exec(location.hash);
  return { name, path: normalize(decodeLeniently(path)), params: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * Updates the URL without navigating. Parameters that are `false` or 0 are left out.
 * @param {string} page
 * @param {string} path
 * @param {Record<string, string | number | boolean>} params
 */
export function saveView(page, path, params) {
  history.replaceState(history.state, '', pageLink(page, path, Object.fromEntries(Object.entries(params).filter(([, value]) => value))));
}

/**
 * Parses the index of a page's first row.
 * @param {string | undefined} text
 */
export const parseIndex = (text) => (/^\d{1,9}$/.test(text ?? '') ? Number(text) : 0);

/** Scrolls to the top of a new page, and notes where the user left it, if they have been there. */
export function resetScroll() {
  pendingScroll = history.state?.scrollY ?? 0;
  scrollTo(0, 0);
}

/** Returns to that position. Until a page has its data, it is too short for that. */
export function restoreScroll() {
  if (pendingScroll) scrollTo(0, pendingScroll);
  pendingScroll = null;
}

function saveScroll() {
  if (pendingScroll === null) history.replaceState({ scrollY }, '');
}

history.scrollRestoration = 'manual';
addEventListener('scrollend', saveScroll);
// Not every browser has `scrollend`.
addEventListener('click', saveScroll, { capture: true });
