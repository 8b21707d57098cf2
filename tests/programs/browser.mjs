// Drives Chromium for the web UI tests. Requires playwright-core in the working directory. Set CHROMIUM to the browser's path if it is not
// installed as `chromium`. Set HADAL_ASSETS to a directory to test its scripts and styles instead of those in the binary.
// CONSOLE_TIMEOUT_MS limits each wait. With Kerberos, CONSOLE_TICKETS is a directory with a ticket cache for each user, named after the user.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createRequire } from 'node:module';
import { basename } from 'node:path';

const { chromium } = createRequire(`${process.cwd()}/`)('playwright-core');
const program = process.env.CHROMIUM ?? execFileSync('which', ['chromium'], { encoding: 'utf8' }).trim();
export const browser = await chromium.launch({ executablePath: program, args: ['--no-sandbox'] });

/** Errors from all pages. A step that expects errors clears them. */
export const errors = [];

const contexts = new Set();

function newContext(name, options) {
  const tickets = process.env.CONSOLE_TICKETS;
  if (!tickets) return browser.newContext(options);
  // Chromium uses tickets only in a regular profile. It does not know the cluster's CA.
  return chromium.launchPersistentContext('', {
    ...options,
    executablePath: program,
    args: [
      '--no-sandbox', '--auth-server-allowlist=localhost,127.0.0.1,*.hadal.localhost',
      '--host-resolver-rules=MAP nn1.hadal.localhost 127.0.0.11, MAP nn2.hadal.localhost 127.0.0.12',
    ],
    env: { ...process.env, KRB5CCNAME: `FILE:${tickets}/${name}` },
    ignoreHTTPSErrors: true,
  });
}

/** A new profile loads the Kerberos library only after it has failed a first challenge. */
async function logIn(page, url) {
  for (let attempt = 0; attempt < 20; attempt += 1) {
    const response = await page.goto(new URL('/api/session', url).href).catch(() => null);
    if (response?.ok()) return;
  }
  assert.fail(`cannot log in to ${url}`);
}

function recordErrors(page) {
  const record = (text) => errors.push(`${page.url()}: ${text}`);
  page.on('pageerror', (error) => record(error.message));
  page.on('console', (message) => message.type() === 'error' && record(`${message.text()} ${message.location().url}`));
  page.on('dialog', (dialog) => {
    // A test that expects the dialog has its own listener.
    if (page.listenerCount('dialog') > 1) return;
    record(`an unexpected dialog opened: ${dialog.message()}`);
    dialog.dismiss();
  });
}

/** Opens a page as if the user had entered `name` in the User field or, with Kerberos, had logged in as `name`. */
export async function open(url, name, options = {}) {
  const context = await newContext(name, { viewport: { width: 1280, height: 900 }, ...options });
  contexts.add(context);
  context.on('close', () => contexts.delete(context));
  context.on('page', recordErrors);
  if (name) await context.addInitScript((user) => location.protocol === 'http:' && localStorage.setItem('hadal.user', user), name);
  context.setDefaultTimeout(Number(process.env.CONSOLE_TIMEOUT_MS ?? 90_000));
  const assets = process.env.HADAL_ASSETS;
  if (assets) await context.route('**/assets/*', (route) => route.fulfill({ path: `${assets}/${basename(route.request().url())}` }));
  const page = await context.newPage();
  if (process.env.CONSOLE_TICKETS) await logIn(page, url);
  await page.goto(url);
  return page;
}

export const closePages = () => Promise.all([...contexts].map((context) => context.close()));

export const assertNoErrors = () => assert.deepEqual(errors.splice(0), []);

/** Like `assertNoErrors`, but allows those that contain `expected`. The browser logs an error for each failed request. */
export const assertOnlyErrors = (expected) => assert.deepEqual(errors.splice(0).filter((error) => !error.includes(expected)), []);

export const step = (text) => console.log(text);

/** Prints what the open pages show, to explain a failure. */
export async function describePages() {
  console.log(errors);
  for (const page of [...contexts].flatMap((context) => context.pages())) console.log(page.url(), JSON.stringify(await page.innerText('body')));
}

const LAYOUTS = {
  light: {},
  dark: { colorScheme: 'dark' },
  tablet: { viewport: { width: 768, height: 1024 } },
  phone: { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true },
};

/** Checks that each `[title, url, selector]` shows an element that matches its selector and fits every layout. Saves screenshots in `directory`. */
export async function checkLayouts(pages, user, directory) {
  for (const [layout, options] of Object.entries(LAYOUTS)) {
    const tab = await open('about:blank', user, options);
    for (const [title, url, selector] of pages) {
      // Force a full page load. Otherwise only the URL fragment would change.
      await tab.goto('about:blank');
      await tab.goto(url);
      await tab.locator('#live', { hasText: 'Connected to' }).waitFor();
      await tab.locator(selector).first().waitFor();
      // A phone widens `innerWidth` to fit the page, so compare with the screen.
      const overflow = await tab.evaluate(() => document.documentElement.scrollWidth) - tab.viewportSize().width;
      await tab.screenshot({ path: `${directory}/${title}-${layout}.png`, animations: 'disabled' });
      assert.ok(overflow <= 0, `${title} is ${overflow} pixels too wide in the ${layout} layout`);
    }
    await tab.context().close();
  }
  assertNoErrors();
}
