// Tests that the web UI stays truthful through failures, and that its file browser works. Usage: node console-faults.mjs SCREENSHOT-DIRECTORY
//
// It expects a new cluster, with or without Kerberos. See console-cluster.mjs and browser.mjs for the requirements.

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync } from 'node:fs';
import { after, afterEach, beforeEach, test } from 'node:test';
import { browser, closePages, describePages, errors, open } from './browser.mjs';
import { dev, dfs, hadal, holderOf, namenodes, nodes, pageOf, put, repair, status, superuser, until } from './console-cluster.mjs';

/** @typedef {import('playwright-core').Page} Page */

const [screenshots] = process.argv.slice(2);
mkdirSync(screenshots, { recursive: true });
const MIB = 2 ** 20;
const PHONE = { viewport: { width: 375, height: 700 }, isMobile: true, hasTouch: true };

/** The NameNodes' roles at the start of the test. @type {import('./console-cluster.mjs').Node} */
let active, standby;

beforeEach(async () => {
  await repair();
  ({ active, standby } = await namenodes());
});
afterEach(async (context) => {
  if (!context.passed) await describePages();
  await closePages();
  // The browser logs an error for each failed request. Any other is a bug.
  assert.deepEqual(errors.splice(0).filter((error) => !error.includes('Failed to load resource')), []);
});
after(() => browser.close());

/** Opens a view on the NameNode that was active at the start. @type {(hash: string, user?: string, options?: object) => Promise<Page>} */
async function visit(hash, user = superuser, options = {}) {
  const page = await open(pageOf(active) + hash, user, options);
  await connectedTo(page, active);
  return page;
}

/** @type {(page: Page, node: {id: string}) => Promise<void>} */
const connectedTo = (page, { id }) => page.locator('#live .good', { hasText: `Connected to ${id}` }).waitFor();
/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
const sees = (page, text) => page.getByText(text).first().waitFor();
/** @type {(page: Page, name: string) => Promise<void>} */
const press = (page, name) => page.getByRole('button', { name, exact: true }).click();
/** @type {(page: Page, name: string) => Promise<void>} */
const follow = (page, name) => page.getByRole('link', { name }).first().click();
/** @type {(page: Page, key: string) => import('playwright-core').Locator} */
const row = (page, key) => page.locator(`tr[data-key="${key}"]`);
/** @type {(page: Page) => import('playwright-core').Locator} */
const staleNotice = (page) => page.locator('body > .staleness p');
/** @type {(page: Page, title: string) => Promise<void>} */
const verdict = (page, title) => page.getByRole('heading', { name: title, exact: true }).waitFor();
/** @type {(page: Page, name: string) => Promise<unknown>} */
const screenshot = (page, name) => page.screenshot({ path: `${screenshots}/${name}.png`, animations: 'disabled' });
/** @type {(page: Page, name: string, text: string) => Promise<void>} */
const uploadText = (page, name, text) => page.locator('input[type=file]').setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.from(text) });
/** @type {(...ids: string[]) => Promise<unknown>} */
const kill = (...ids) => Promise.all(ids.map((id) => dev('kill', id)));

/** Answers the prompt or confirmation that a button opens. @type {(page: Page, button: string, text?: string) => Promise<string>} */
async function answer(page, button, text) {
  const asked = page.waitForEvent('dialog').then(async (dialog) => {
    await dialog.accept(text);
    return dialog.message();
  });
  await press(page, button);
  return asked;
}

/** Waits until a finding names `id` and has a remedy that `hadal status` also gives. @type {(page: Page, id: string) => Promise<unknown>} */
function agreesWithStatus(page, id) {
  const words = (text) => text.replace(/\s+/g, ' ');
  return until(`the UI gives the remedy of hadal status for ${id}`, async () => {
    const [remedy] = await page.locator('.issues li', { has: page.locator('.badge', { hasText: id }) }).locator('.remedy').allInnerTexts();
    return remedy && words(await status()).includes(words(remedy));
  });
}

// This comes first, because with any blocks, the cluster would be unhealthy for a second reason.
test('a DataNode that is down is reported after both NameNodes restart', async () => {
  const page = await visit('');
  await verdict(page, 'Healthy');
  await kill('dn1');
  for (const { id } of [standby, active]) {
    await dev('restart', id);
    await namenodes();
  }
  await connectedTo(page, (await namenodes()).active);
  await page.locator('.issues li', { hasText: /dn1 is down/ }).waitFor();
  await verdict(page, 'Unhealthy');
  await page.locator('.fact', { hasText: 'Down nodes1' }).waitFor();
  await screenshot(page, 'down-datanode');
  await follow(page, 'Show DataNodes');
  await row(page, 'dn1').getByText('down').waitFor();
  await press(page, 'dn1');
  await sees(page, 'has not registered');
  assert.doesNotMatch(await page.innerText('main'), /null|undefined|NaN/);
  await screenshot(page, 'down-datanode-list');
});

test('a dead node of any role comes with the remedy of hadal status', async () => {
  const page = await visit('');
  for (const id of ['dn2', standby.id, 'jn3']) {
    await kill(id);
    await agreesWithStatus(page, id);
  }
  await verdict(page, 'Unhealthy');
  await screenshot(page, 'remedies');
  await repair();
  await verdict(page, 'Healthy');
});

test('an overview without a verdict is not called healthy', async () => {
  const page = await visit('');
  const overview = await page.evaluate(async () => (await fetch('/api/overview')).json());
  // Version 0.5.0 sends no verdict.
  await page.route('**/api/overview', (route) => route.fulfill({ json: { ...overview, health: undefined } }));
  await verdict(page, 'Health unknown');
  assert.match(await page.innerText('.banner'), /hadal status/);
});

test('the overview shows the total capacity', async () => {
  const page = await visit('');
  await page.locator('.fact', { hasText: /Total capacity[1-9][\d.,]* [GTP]iB/ }).waitFor();
});

test('the page of missing blocks follows the cluster', async () => {
  await put('/lonely', 'text', 'client.replication=1');
  const holder = await holderOf('/lonely');
  const page = await visit('#/missing');
  await sees(page, 'No files have missing blocks');
  await kill(holder);
  await row(page, '/lonely').waitFor();
  await follow(page, 'Show blocks');
  await page.locator('.blocks .badge', { hasText: 'missing' }).waitFor();
  await page.goBack();
  await row(page, '/lonely').waitFor();
  await dev('start', holder);
  await sees(page, 'No files have missing blocks');
  assert.doesNotMatch(await page.innerText('main'), /delete/);
});

test('files can be browsed and changed after the NameNode that served the page dies', async () => {
  await dfs('-mkdir', '-p', '/killed/inner');
  const page = await visit('#/files/killed');
  await row(page, 'inner').waitFor();
  await kill(active.id);
  await follow(page, 'inner');
  await sees(page, 'This directory is empty');
  await connectedTo(page, standby);
  await uploadText(page, 'note', 'after the failover');
  await press(page, 'note');
  await page.locator('pre', { hasText: 'after the failover' }).waitFor();
  const [download] = await Promise.all([page.waitForEvent('download'), follow(page, 'Download')]);
  assert.deepEqual([download.suggestedFilename(), readFileSync(await download.path(), 'utf8')], ['note', 'after the failover']);
  await press(page, 'Delete');
  await sees(page, 'Moved /killed/inner/note to the trash');
  await answer(page, 'New directory', 'made');
  await row(page, 'made').waitFor();
  assert.equal((await dfs('-ls', '-C', '/killed/inner')).trim(), '/killed/inner/made');
  assert.ok(page.url().startsWith(pageOf(active)), 'the browser left the page');
});

test('the page moves to the other NameNode if the browser will not log in across sites', async () => {
  await dfs('-mkdir', '-p', '/moved/inner');
  const page = await visit('#/files/moved');
  const { origin } = new URL(pageOf(active));
  // This is what Chromium gets with Kerberos if it blocks third-party cookies.
  const challenge = { status: 401, headers: { 'Access-Control-Allow-Origin': origin, 'Access-Control-Allow-Credentials': 'true' } };
  await page.route(`${pageOf(standby)}api/overview`, (route) => (page.url().startsWith(origin) ? route.fulfill(challenge) : route.continue()));
  await kill(active.id);
  await page.waitForURL(`${pageOf(standby)}#/files/moved`);
  await row(page, 'inner').waitFor();
});

test('a hung NameNode never leaves the old listing under a new address', async () => {
  await dfs('-mkdir', '-p', '/hung/inner/deep', '/hung/sibling');
  const page = await visit('#/files/hung');
  await row(page, 'sibling').waitFor();
  process.kill(active.pid, 'SIGSTOP');
  try {
    await follow(page, 'inner');
    await page.locator('.crumbs a', { hasText: 'inner' }).waitFor();
    assert.equal(await row(page, 'sibling').count(), 0);
    await press(page, 'Details: /hung/inner/deep');
    await sees(page, 'Quota usage');
    await connectedTo(page, standby);
  } finally {
    process.kill(active.pid, 'SIGCONT');
  }
});

test('every page says since when it is stale, and recovers from the other NameNode', async () => {
  await dfs('-mkdir', '/outage');
  const views = {
    '': '.tiles', datanodes: 'tr[data-key=dn1]', files: 'tr[data-key=outage]', space: 'tr[data-key=outage]', missing: 'text=No files have',
    'open-files': 'text=No files are open', activity: '.current-usage table', log: '.log tbody tr', settings: '.settings tbody tr',
  };
  const first = await visit('');
  const pages = [];
  for (const [name, selector] of Object.entries(views)) {
    const page = await first.context().newPage();
    await page.goto(`${pageOf(active)}#/${name}`);
    await page.locator(selector).first().waitFor();
    assert.equal(await staleNotice(page).count(), 0, name);
    pages.push({ page, name, selector });
  }
  await kill(standby.id);
  await kill(active.id);
  const killedAt = Date.now();
  for (const { page, name, selector } of pages) {
    await staleNotice(page).filter({ hasText: 'No NameNode is responding' }).waitFor();
    assert.ok(Date.parse(await staleNotice(page).locator('time').getAttribute('datetime')) <= killedAt, name);
    assert.ok(await page.locator(selector).first().isVisible(), `${name} has lost its last data`);
  }
  await verdict(first, 'Health unknown');
  await screenshot(first, 'stale');
  await dev('start', standby.id);
  for (const { page, selector } of pages) {
    await connectedTo(page, standby);
    await staleNotice(page).waitFor({ state: 'detached' });
    await page.locator(selector).first().waitFor();
  }
});

test('settings that were opened during an outage load after it', async () => {
  const page = await visit('');
  await kill(active.id, standby.id);
  await sees(page, 'No NameNode responding');
  await follow(page, 'Settings');
  await page.locator('.settings').getByText('not responding').waitFor();
  await repair();
  await row(page, 'cluster.nameservice').waitFor();
});

test("a DataNode's page says when it is stale, and recovers", async () => {
  const page = await open(pageOf((await nodes()).find(({ id }) => id === 'dn3')), superuser);
  await sees(page, 'Volumes');
  await kill('dn3');
  await staleNotice(page).filter({ hasText: 'dn3 is not responding' }).waitFor();
  await dev('start', 'dn3');
  await verdict(page, 'dn3: Healthy');
  await staleNotice(page).waitFor({ state: 'detached' });
});

test('a file shows its blocks, with links to their DataNodes', async () => {
  await hadal(['ec', '-enablePolicy', '-policy', 'XOR-2-1-1024k']);
  await dfs('-mkdir', '-p', '/blocks/striped');
  await hadal(['ec', '-setPolicy', '-path', '/blocks/striped', '-policy', 'XOR-2-1-1024k']);
  await put('/blocks/three', Buffer.alloc(2.5 * MIB), 'client.block_size=1MiB');
  await put('/blocks/twelve', Buffer.alloc(12 * 4096), 'client.block_size=4KiB');
  await put('/blocks/striped/two', Buffer.alloc(4 * MIB), 'client.block_size=1MiB');
  const page = await visit('');
  const ids = () => page.locator('.blocks tbody th').allInnerTexts();
  const idsOf = async (path) => [...new Set((await hadal(['fsck', path, '-files', '-blocks'])).match(/blk_-?\d+/g))];
  for (const [directory, name, blocks] of [['/blocks', 'three', 3], ['/blocks/striped', 'two', 2]]) {
    await page.goto(`${pageOf(active)}#/files${directory}`);
    await press(page, name);
    await until('every block has three DataNodes', async () => await page.locator('.blocks a').count() === 3 * blocks);
    assert.deepEqual(await ids(), await idsOf(`${directory}/${name}`));
    assert.deepEqual(await page.locator('.blocks tbody tr').last().locator('a').allInnerTexts(), ['dn1', 'dn2', 'dn3']);
    await screenshot(page, `blocks-${name}`);
    await follow(page, 'dn2');
    await row(page, 'dn2 more').waitFor();
    await page.goBack();
    await page.locator('dialog .blocks').waitFor();
  }
  await page.goto(`${pageOf(active)}#/files/blocks/twelve`);
  await press(page, 'Next blocks');
  await page.getByRole('button', { name: 'Previous blocks' }).waitFor();
  assert.deepEqual(await ids(), (await idsOf('/blocks/twelve')).slice(10));
});

test('an address can contain a bare %', async () => {
  await dfs('-mkdir', '-p', '/percent/50% off/found');
  const page = await visit('#/files/percent/50% off');
  await row(page, 'found').waitFor();
  await page.goto(`${pageOf(active)}#/files/percent/100%`);
  await page.locator('.problem', { hasText: '/percent/100%' }).waitFor();
});

test('a path can be typed or pasted', async () => {
  await dfs('-mkdir', '-p', '/typed/a%20b/first', '/typed/7%/second');
  await put('/typed/file', 'typed content');
  const page = await visit('#/files');
  const enter = async (text) => {
    await page.getByLabel('Go to path').fill(text);
    await page.keyboard.press('Enter');
  };
  for (const [text, entry] of [['  /typed//a%20b/ ', 'first'], [' hdfs://hadal-dev/typed/7% ', 'second'], ['../a%20b', 'first'], ['hdfs:///typed', 'file']]) {
    await enter(text);
    await row(page, entry).waitFor();
  }
  await enter('hdfs://elsewhere/typed');
  await sees(page, 'hdfs://elsewhere is not this file system');
  await enter('file');
  await page.locator('pre', { hasText: 'typed content' }).waitFor();
});

test('details and listings show a file as it is now', async () => {
  await dfs('-mkdir', '/growing');
  await dfs('-touchz', '/growing/log');
  const page = await visit('#/files/growing');
  await row(page, 'log').getByText('0 B').waitFor();
  await hadal(['dfs', '-appendToFile', '-', '/growing/log'], 'appended');
  await press(page, 'log');
  await page.locator('pre', { hasText: 'appended' }).waitFor();
  await sees(page, '(8 bytes)');
  await press(page, 'Close');
  await press(page, 'Refresh');
  await row(page, 'log').getByText('8 B').waitFor();
  await dfs('-touchz', '/growing/unasked');
  await row(page, 'unasked').waitFor();
});

test('a link to a file opens its details', async () => {
  await dfs('-mkdir', '/linked');
  await put('/linked/file', 'linked content');
  const page = await visit('');
  await page.goto(`${pageOf(active)}explorer.html#/linked/file`, { waitUntil: 'commit' });
  await page.locator('dialog pre', { hasText: 'linked content' }).waitFor();
  await page.keyboard.press('Escape');
  await row(page, 'file').waitFor();
  await page.waitForURL(/#\/files\/linked$/);
});

test('a large directory can be filtered and sorted, and keeps its position', async () => {
  await dfs('-mkdir', '/large');
  const paths = Array.from({ length: 5000 }, (_, index) => `/large/part-${index + 1}`);
  // Concurrent clients share the journal's syncs.
  await Promise.all(Array.from({ length: 20 }, (_, client) => dfs('-mkdir', ...paths.slice(250 * client, 250 * (client + 1)))));
  const page = await visit('#/files/large');
  const firstRow = (key) => page.locator(`tbody tr:first-child[data-key="${key}"]`).waitFor();
  await page.getByLabel('Filter by name').fill('PART 5000');
  await firstRow('part-5000');
  await sees(page, '1 match among 5,000');
  await page.getByLabel('Filter by name').fill('');
  await press(page, 'Last');
  await row(page, 'part-5000').scrollIntoViewIfNeeded();
  const position = await page.evaluate(() => scrollY);
  assert.ok(position > 0);
  await follow(page, 'part-5000');
  await sees(page, 'This directory is empty');
  await page.goBack();
  await sees(page, '4,901 to 5,000 of 5,000 entries');
  await page.waitForFunction((expected) => scrollY === expected, position);
  await page.locator('button.sort', { hasText: 'Name' }).click();
  await firstRow('part-5000');
  await put('/large/big', 'x');
  await page.reload();
  await firstRow('part-5000');
  await press(page, 'Size');
  await firstRow('big');
  await screenshot(page, 'large-directory');
});

test('a directory beyond the limit is loaded in parts', async () => {
  const page = await visit('');
  const entry = await page.evaluate(async () => (await (await fetch('/webhdfs/v1/?op=GETFILESTATUS')).json()).FileStatus);
  // Creating this many entries would take too long.
  await page.route(/op=LISTSTATUS_BATCH/, (route) => {
    const start = Number(new URL(route.request().url()).searchParams.get('startAfter'));
    const FileStatus = Array.from({ length: 10_000 }, (_, index) => ({ ...entry, pathSuffix: String(start + index + 1) }));
    return route.fulfill({ json: { DirectoryListing: { partialListing: { FileStatuses: { FileStatus } }, remainingEntries: 50_000 - start } } });
  });
  await follow(page, 'Files');
  await sees(page, 'The filter and the order apply to 50,000 entries');
  await press(page, 'Load the next 10,000');
  await row(page, '50001').waitFor();
  await sees(page, '10,000 entries after 50000');
});

test('replayed edits do not count as load', async () => {
  await dfs('-mkdir', '-p', ...Array.from({ length: 300 }, (_, index) => `/replayed/${index}`));
  await kill(active.id, standby.id);
  const restartedAt = Date.now();
  await repair();
  for (const node of [active, standby]) {
    const page = await open(`${pageOf(node)}#/activity`, superuser);
    const samples = await until('there is a sample', async () => {
      const found = await page.evaluate(async (time) => (await fetch(`/api/samples?after=${time}`)).json(), restartedAt);
      return found.length > 0 && found;
    });
    // A new active NameNode writes a few edits of its own.
    assert.deepEqual(samples.filter(({ edits }) => edits > 5), []);
    await page.getByRole('img', { name: /^Edits per second: edits [0-5](\.\d+)?(\d\d:|$)/ }).waitFor();
  }
});

test('the epoch is unknown without a quorum', async () => {
  const page = await visit('');
  await sees(page, /Epoch [1-9]/);
  await kill('jn1', 'jn2');
  await sees(page, 'The current epoch is unknown');
  assert.doesNotMatch(await page.innerText('main'), /Epoch 0|Healthy/);
});

test('an expanded DataNode fits a phone and survives a reload, and its own page has the same volume IDs', async () => {
  const page = await visit('#/datanodes', superuser, PHONE);
  await press(page, 'dn1');
  await page.locator('.volume').first().waitFor();
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= PHONE.viewport.width, 'the page is too wide');
  await page.reload();
  await page.locator('.volume').first().waitFor();
  await screenshot(page, 'expanded-datanode');
  const ids = await page.locator('.volume code').allInnerTexts();
  assert.equal(ids.length, 2);
  await follow(page, 'Open its web UI');
  await verdict(page, 'dn1: Healthy');
  for (const id of ids) await page.locator('th', { hasText: id }).waitFor();
});

test('the error of a failed upload can be dismissed', async () => {
  const page = await visit('#/files', 'alice');
  await uploadText(page, 'denied', 'text');
  await page.locator('.uploads .problem', { hasText: 'Permission denied' }).waitFor();
  await press(page, 'Dismiss');
  assert.equal(await page.locator('.uploads li').count(), 0);
});

test('creating a directory that exists, or .., gives a message', async () => {
  await dfs('-mkdir', '-p', '/mkdir/old');
  const page = await visit('#/files/mkdir');
  await answer(page, 'New directory', 'old');
  await sees(page, '/mkdir/old already exists');
  await answer(page, 'New directory', '..');
  await sees(page, 'a name cannot be');
});

test('permanent deletion is offered only to a user who may delete', async () => {
  await dfs('-mkdir', '/closed', '/sticky', '/open');
  await dfs('-touchz', '/closed/file', '/sticky/file', '/open/file');
  await dfs('-chmod', '1777', '/sticky');
  await dfs('-chmod', '777', '/open');
  const page = await visit('', 'alice');
  for (const directory of ['closed', 'sticky']) {
    await page.goto(`${pageOf(active)}#/files/${directory}`);
    await press(page, 'file');
    await press(page, 'Delete');
    // A confirmation would be dismissed, and recorded as an error.
    await page.locator('.problem', { hasText: new RegExp(`Permission denied.*/${directory}`) }).waitFor();
  }
  await page.goto(`${pageOf(active)}#/files/open`);
  await press(page, 'file');
  // alice has no home directory, and so no trash.
  assert.match(await answer(page, 'Delete'), /Permanently delete/);
  await sees(page, 'Deleted /open/file');
});
