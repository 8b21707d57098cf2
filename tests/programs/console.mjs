// Tests the web UI in a browser. Usage: node console.mjs HADAL CLUSTER-DIRECTORY SCREENSHOT-DIRECTORY
//
// Checks that every page loads without errors, a script in a file name is displayed but not run, an uploaded file downloads unchanged,
// requests from other websites are rejected, and the UI keeps working when its NameNode is killed. Requires Chromium, and playwright-core
// in the working directory. Set CHROMIUM to the browser's path if it is not installed as `chromium`.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync } from 'node:fs';
import http from 'node:http';
import { createRequire } from 'node:module';
import { userInfo } from 'node:os';

const { chromium } = createRequire(`${process.cwd()}/`)('playwright-core');
const [hadal, cluster, screenshots] = process.argv.slice(2);
mkdirSync(screenshots, { recursive: true });

const dev = (...args) => execFileSync(hadal, ['dev', '--dir', cluster, ...args], { encoding: 'utf8' });
const nodes = () => JSON.parse(dev('status', '--json')).processes;
const find = (state) => nodes().find((node) => node.state === state);
const step = (text) => console.log(text);

const program = process.env.CHROMIUM ?? execFileSync('which', ['chromium'], { encoding: 'utf8' }).trim();
const browser = await chromium.launch({ executablePath: program, args: ['--no-sandbox'] });

/** Errors from all pages. A step that expects errors clears them. */
const errors = [];

/** Opens a page as if the user had entered `name` in the User field. */
async function open(url, name, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ...options });
  if (name) await context.addInitScript((user) => location.protocol === 'http:' && localStorage.setItem('hadal.user', user), name);
  const page = await context.newPage();
  const record = (text) => errors.push(`${page.url()}: ${text}`);
  page.on('pageerror', (error) => record(error.message));
  page.on('console', (message) => message.type() === 'error' && record(`${message.text()} ${message.location().url}`));
  page.on('dialog', (dialog) => {
    record(`a script ran: ${dialog.message()}`);
    dialog.dismiss();
  });
  await page.goto(url);
  return page;
}

const assertNoErrors = () => assert.deepEqual(errors.splice(0), []);

/** Sends a request with the given headers and returns the status code. */
const statusOf = (address, method, path, headers) => new Promise((resolve, reject) => {
  const [host, port] = address.split(':');
  http.request({ host, port, method, path, headers }, (response) => {
    response.resume();
    resolve(response.statusCode);
  }).on('error', reject).end();
});

try {
  const active = find('active');
  const standby = find('standby');
  const page = (node) => `http://${node.http}/`;
  const user = userInfo().username;

  step('an uploaded file downloads unchanged, and the script in its name does not run');
  const name = '<img src=x onerror=alert(1)>.bin';
  const content = randomBytes(3_000_000);
  const files = await open(`${page(active)}#/files`, user);
  await files.locator('input[type=file]').setInputFiles({ name, mimeType: 'application/octet-stream', buffer: content });
  const file = files.getByRole('button', { name, exact: true });
  await file.click();
  await files.getByText('Binary files cannot be previewed').waitFor();
  const [download] = await Promise.all([files.waitForEvent('download'), files.getByRole('link', { name: 'Download' }).click()]);
  assert.ok(readFileSync(await download.path()).equals(content), 'the downloaded file differs from the uploaded one');
  assert.equal(await files.locator('img[src=x]').count(), 0);
  assertNoErrors();

  step('a request without a user name runs as dr.who');
  const anonymous = await open(`${page(active)}#/files`);
  await anonymous.locator('input[type=file]').setInputFiles({ name: 'anonymous', mimeType: 'text/plain', buffer: Buffer.from('x') });
  await anonymous.locator('.uploads .problem', { hasText: 'dr.who' }).waitFor();
  // The browser logs an error for each rejected request.
  errors.length = 0;

  step('requests from other websites are rejected');
  const mkdirs = `/webhdfs/v1/foreign?op=MKDIRS&data=true&user.name=${user}`;
  const { http: host } = active;
  assert.equal(await statusOf(host, 'PUT', mkdirs, { Host: host, Origin: 'http://example.org' }), 403);
  assert.equal(await statusOf(host, 'PUT', mkdirs, { Host: 'example.org', Origin: 'http://example.org' }), 403);
  assert.equal(await statusOf(host, 'PUT', mkdirs, { Host: 'example.org' }), 403);
  assert.equal(await statusOf(host, 'PUT', mkdirs, { Host: host, Origin: `http://${host}` }), 200);

  step('every page renders in both themes and on a phone');
  const layouts = {
    light: {},
    dark: { colorScheme: 'dark' },
    phone: { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true },
  };
  const paths = ['', '#/datanodes', '#/files', '#/open-files', '#/activity', '#/log', '#/settings'];
  const pages = paths.map((path) => [path.slice(2) || 'overview', page(active) + path]);
  for (const id of ['dn1', 'jn1']) pages.push([id, page(nodes().find((node) => node.id === id))]);
  for (const [layout, options] of Object.entries(layouts)) {
    const tab = await open('about:blank', user, options);
    for (const [title, url] of pages) {
      // Force a full page load. Otherwise only the URL fragment would change.
      await tab.goto('about:blank');
      await tab.goto(url);
      await tab.locator('#live', { hasText: 'Connected to' }).waitFor();
      await tab.waitForLoadState('networkidle').catch(() => {});
      const overflow = await tab.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      assert.ok(overflow <= 0, `${title} is ${overflow} pixels too wide in the ${layout} layout`);
      await tab.screenshot({ path: `${screenshots}/${title}-${layout}.png` });
    }
    await tab.context().close();
  }
  assertNoErrors();

  step(`${active.id} is killed, and its page shows which NameNode took over`);
  const overview = await open(page(active), user);
  await overview.locator('#live', { hasText: `Connected to ${active.id}` }).waitFor();
  await overview.evaluate(() => { window.wasNotReloaded = true; });
  dev('kill', active.id);
  const failover = overview.locator('.timeline li:first-child', { hasText: `${standby.id} took over from ${active.id}` });
  await failover.locator('.phases', { hasText: 'claim' }).waitFor();
  await overview.locator('#live', { hasText: `Connected to ${standby.id}` }).waitFor();
  assert.ok(await overview.evaluate(() => window.wasNotReloaded), 'the page was reloaded');
  await overview.screenshot({ path: `${screenshots}/failover.png`, fullPage: true });
  // Ignore the network errors caused by the dead NameNode.
  const unexpected = errors.filter((error) => !error.includes('net::ERR_'));
  assert.deepEqual(unexpected, []);
  dev('start', active.id);
  // dfsadmin contacts every NameNode, and fails if one is still starting.
  await overview.getByText(`${active.id} is on standby`).waitFor();
  errors.length = 0;

  step('safe mode and a dead DataNode show up without a reload');
  const dfsadmin = (...args) => execFileSync(hadal, ['dfsadmin', ...args]);
  dfsadmin('-safemode', 'enter');
  await overview.getByText('Safe mode is on').waitFor();
  await overview.screenshot({ path: `${screenshots}/safe-mode.png`, fullPage: true });
  dfsadmin('-safemode', 'leave');
  await overview.getByText('Safe mode is on').waitFor({ state: 'detached' });
  dev('kill', 'dn1');
  await overview.getByText('1 DataNode is dead').waitFor({ timeout: 60_000 });
  await overview.screenshot({ path: `${screenshots}/dead-datanode.png`, fullPage: true });
  await overview.getByRole('link', { name: 'Show DataNodes' }).first().click();
  await overview.locator('td[data-name=State]', { hasText: 'dead' }).waitFor();
  await overview.screenshot({ path: `${screenshots}/dead-datanode-list.png`, fullPage: true });
  dev('start', 'dn1');
  assertNoErrors();
} finally {
  await browser.close();
}
