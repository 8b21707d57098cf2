// Tells the user when the page is out of date, since when, and why.

import { el, show } from './dom.js';
import { feedEvents, feeds } from './feed.js';
import { timestamp } from './format.js';

/** Creates a place for the notice. A modal dialog needs its own, because it covers the page's. */
export const stalenessNotice = () => el('div', { class: 'staleness', role: 'alert' });

/**
 * Watches all feeds from now on.
 * @param {() => unknown} [advice] Returns content to append to the notice.
 */
export function watchStaleness(advice) {
  document.body.append(stalenessNotice());
  function draw() {
    for (const feed of feeds) feed.element.classList.toggle('stale', feed.isStale);
    const stale = [...feeds].filter((feed) => feed.isStale);
    const since = Math.min(...stale.map((feed) => feed.loadedAt));
    // The first feed is the page's connection, whose error explains the others.
    const reason = stale.find((feed) => feed.error)?.error.message.replace(/\.?$/, '.') ?? 'The response is late.';
    for (const notice of document.querySelectorAll('.staleness')) {
      show(notice, stale.length > 0 && el('p', null,
        el('b', null, 'Out of date: last updated at ', el('time', { datetime: new Date(since).toISOString() }, timestamp(since)), '.'),
        ` ${reason} Retrying automatically.`, advice?.()));
    }
  }
  feedEvents.addEventListener('change', draw);
  // A request to a hung node causes no event until it times out.
  setInterval(draw, 1000);
}
