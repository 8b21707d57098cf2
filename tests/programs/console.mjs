// Tests the web UI in a browser. Usage: node console.mjs HADAL CLUSTER-DIRECTORY SCREENSHOT-DIRECTORY
//
// It expects a new cluster from `hadal dev`, and kills its nodes along the way. See browser.mjs for the requirements.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync } from 'node:fs';
import http from 'node:http';
import { userInfo } from 'node:os';
import { assertNoErrors, assertOnlyErrors, browser, checkLayouts, describePages, errors, open, step } from './browser.mjs';

const [hadal, cluster, screenshots] = process.argv.slice(2);
mkdirSync(screenshots, { recursive: true });

const dev = (...args) => execFileSync(hadal, ['dev', '--dir', cluster, ...args], { encoding: 'utf8' });
const nodes = () => JSON.parse(dev('status', '--json')).processes;
const find = (state) => nodes().find((node) => node.state === state);
const dfs = (...args) => execFileSync(hadal, ['dfs', ...args]);
const dfsadmin = (...args) => execFileSync(hadal, ['dfsadmin', ...args]);
const put = (path, length) => execFileSync(hadal, ['dfs', '-put', '-', path], { input: Buffer.alloc(length) });
const MIB = 2 ** 20;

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
  const pageOf = (id) => page(nodes().find((node) => node.id === id));
  const user = userInfo().username;

  step("bookmarks to HDFS's pages lead to their counterparts");
  for (const [bookmark, counterpart] of [['dfshealth.html#tab-overview', ''], ['dfshealth.html#tab-datanode', '#/datanodes'], ['explorer.html#/', '#/files']]) {
    const tab = await open('about:blank', user);
    await tab.goto(page(active) + bookmark, { waitUntil: 'commit' });
    await tab.waitForURL(page(active) + counterpart);
    await tab.context().close();
  }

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

  step('the overview shows the nameservice, the uptime and the security mode');
  await files.goto(page(active));
  for (const text of [/Nameservice.*hadal-dev/, /Uptime\d/, /SecuritySimple/]) await files.locator('.tiles .fact', { hasText: text }).waitFor();

  step('space and small files can be traced to a directory');
  // With HADAL_ASSETS, a page's requests stall while a command blocks this script.
  for (const tab of [files, anonymous]) await tab.goto('about:blank');
  const oddName = 'day=1 #2? 50%';
  const webhdfs = async (as, method, path, op, body) => {
    const response = await fetch(`${page(active)}webhdfs/v1${path}?op=${op}&data=true&user.name=${as}`, { method, body });
    assert.ok(response.ok, await response.text());
  };
  dfs('-mkdir', '-p', '/warehouse/sales', '/logs', '/user/ann');
  dfs('-chown', 'ann', '/user/ann');
  dfs('-chmod', '700', '/user/ann');
  dfs('-chown', 'flume', '/logs');
  put('/warehouse/sales/part-0', 8 * MIB);
  put('/warehouse/sales/part-1', MIB);
  put('/warehouse/old', 2 * MIB);
  dfsadmin('-allowSnapshot', '/warehouse');
  dfs('-createSnapshot', '/warehouse', 'monday');
  dfs('-rm', '-skipTrash', '/warehouse/old');
  await webhdfs('ann', 'PUT', '/user/ann/draft', 'CREATE', Buffer.alloc(MIB));
  await webhdfs('ann', 'PUT', '/user/ann/draft', 'MOVETOTRASH');
  await Promise.all(Array.from({ length: 120 }, (_, at) => webhdfs('flume', 'PUT', `/logs/${encodeURIComponent(oddName)}/${at}.log`, 'CREATE', 'a line')));
  const cell = (tab, row, column) => tab.locator(`tr[data-key="${row}"] td[data-name="${column}"]`).textContent();
  const firstRow = (tab, key) => tab.locator(`tbody tr:first-child[data-key="${key}"]`).waitFor();
  await files.goto(page(active));
  await files.getByRole('link', { name: 'Show space by directory' }).click();
  await firstRow(files, 'warehouse');
  assert.equal(await cell(files, 'warehouse', 'Space used'), '33 MiB');
  assert.equal(await cell(files, 'warehouse', 'Small files'), '–');
  assert.equal(await cell(files, 'user', 'In trash'), '3 MiB');
  await files.getByRole('link', { name: 'warehouse/' }).click();
  assert.equal(await cell(files, '/former', 'In snapshots'), '6 MiB');
  await files.goBack();
  await files.getByRole('button', { name: 'Small files' }).click();
  await firstRow(files, 'logs');
  await files.getByRole('link', { name: 'logs/' }).click();
  assert.equal(await cell(files, oddName, 'Small files'), '120');
  await files.getByRole('link', { name: oddName }).click();
  await files.getByText('20 other entries').waitFor();
  assertNoErrors();

  step('neither the trash nor a directory looks empty merely because the UI acts as another user');
  await anonymous.goto(`${page(active)}#/files/user/ann`);
  await anonymous.locator('.notice', { hasText: 'acting as dr.who' }).waitFor();
  assert.equal(await anonymous.getByText('is empty').count(), 0);
  await anonymous.getByRole('button', { name: 'Trash', exact: true }).click();
  await anonymous.getByText('dr.who has nothing in the trash').waitFor();
  await anonymous.screenshot({ path: `${screenshots}/trash.png` });
  await anonymous.getByRole('link', { name: 'show the trash by user' }).click();
  assert.equal(await cell(anonymous, 'ann', 'In trash'), '?');
  assert.doesNotMatch(await anonymous.locator('main').innerText(), /%|on average/);
  await anonymous.screenshot({ path: `${screenshots}/space-restricted.png`, animations: 'disabled' });
  await anonymous.getByRole('button', { name: `act as ${user}` }).click();
  await anonymous.locator('td[data-name="In trash"]', { hasText: '3 MiB' }).waitFor();
  await anonymous.close();
  assertOnlyErrors('403');

  step('the activity page shows the busiest user, throughput and capacity');
  await files.getByRole('link', { name: 'Activity' }).click();
  await firstRow(files, 'flume');
  await files.getByLabel('Group by').selectOption('hosts');
  await files.locator('.current-usage tr[data-key$=" 127.0.0.1"]').first().waitFor();
  await files.getByLabel('Period').selectOption('month');
  await files.locator('.chart', { hasText: 'Throughput' }).locator('.y-max', { hasText: 'MiB/s' }).waitFor();
  await files.getByRole('img', { name: /^Capacity: used [\d.]+ MiB/ }).waitFor();
  await files.screenshot({ path: `${screenshots}/activity-full.png`, fullPage: true });
  await files.close();

  step('every page renders in both themes and on narrow screens');
  const row = 'tbody tr';
  const selectors = { overview: '.tiles', datanodes: row, files: row, space: row, missing: 'text=No files', 'open-files': 'text=No files', activity: 'tr[data-key=AddBlock]', log: row, settings: row };
  await checkLayouts([
    ...Object.entries(selectors).map(([title, selector]) => [title, `${page(active)}#/${title}`, selector]),
    ...['dn1', 'jn1'].map((id) => [id, pageOf(id), `.node-log ${row}`]),
  ], user, screenshots);

  step(`${active.id} is killed, and its page shows which NameNode took over`);
  const overview = await open(page(active), user);
  await overview.locator('#live', { hasText: `Connected to ${active.id}` }).waitFor();
  await overview.evaluate(() => { window.wasNotReloaded = true; });
  const datanode = await open(pageOf('dn1'));
  const namenodeBadge = (id, level) => datanode.locator(`tr[data-key=${id}] .badge.${level}`);
  await namenodeBadge(active.id, 'good').waitFor();
  dev('kill', active.id);
  const failover = overview.locator('.timeline li:first-child', { hasText: `${standby.id} took over from ${active.id}` });
  await failover.locator('.phases', { hasText: 'claim' }).waitFor();
  await overview.locator('#live', { hasText: `Connected to ${standby.id}` }).waitFor();
  assert.ok(await overview.evaluate(() => window.wasNotReloaded), 'the page was reloaded');
  await overview.screenshot({ path: `${screenshots}/failover.png`, fullPage: true });

  step('a DataNode shows that the NameNode is dead');
  await namenodeBadge(active.id, 'bad').filter({ hasText: 'not responding' }).waitFor();
  await datanode.locator('.banner.warn', { hasText: `Not reporting to ${active.id}` }).waitFor();
  await datanode.screenshot({ path: `${screenshots}/dead-namenode.png` });
  // Ignore the network errors caused by the dead NameNode.
  assertOnlyErrors('net::ERR_');
  dev('start', active.id);
  // dfsadmin contacts every NameNode, and fails if one is still starting.
  await overview.getByText(`${active.id} is on standby`).waitFor();
  errors.length = 0;

  step('a DataNode shows that a NameNode is frozen, and that it is back');
  await namenodeBadge(active.id, 'good').waitFor();
  const { pid } = nodes().find((node) => node.id === active.id);
  process.kill(pid, 'SIGSTOP');
  await namenodeBadge(active.id, 'bad').waitFor().finally(() => process.kill(pid, 'SIGCONT'));
  await datanode.locator('.banner.good').waitFor();

  step('safe mode and a dead DataNode show up without a reload');
  dfsadmin('-safemode', 'enter');
  const safeMode = overview.locator('.issues [data-kind=safe_mode]');
  await safeMode.waitFor();
  await overview.screenshot({ path: `${screenshots}/safe-mode.png`, fullPage: true });
  dfsadmin('-safemode', 'leave');
  await safeMode.waitFor({ state: 'detached' });
  dev('kill', 'dn1');
  await overview.locator('.fact', { hasText: 'Dead nodes1' }).waitFor();
  await datanode.locator('.banner.bad', { hasText: 'Not responding' }).waitFor();
  await datanode.close();
  assertOnlyErrors('net::ERR_');
  await overview.screenshot({ path: `${screenshots}/dead-datanode.png`, fullPage: true });
  await overview.getByRole('link', { name: 'Show DataNodes' }).first().click();
  await overview.locator('td[data-name=State]', { hasText: 'dead' }).waitFor();
  await overview.screenshot({ path: `${screenshots}/dead-datanode-list.png`, fullPage: true });
  await firstRow(overview, 'dn1');
  assertNoErrors();

  step('"Show affected files" leads to the files with missing blocks');
  for (const id of ['dn2', 'dn3']) dev('kill', id);
  const missing = await open(page(active));
  await missing.locator('.fact', { hasText: 'Dead nodes3' }).waitFor();
  await missing.getByRole('link', { name: 'Show affected files' }).click();
  await missing.getByText('Only superusers can list these files').waitFor();
  await missing.getByRole('button', { name: `act as ${user}` }).click();
  // The files take two pages, and are not sorted by name.
  await missing.getByRole('button', { name: 'Show more' }).click();
  await missing.getByText('/warehouse/sales/part-0').waitFor();
  await missing.screenshot({ path: `${screenshots}/missing-files.png` });
  assertOnlyErrors('403');
} catch (error) {
  await describePages();
  throw error;
} finally {
  await browser.close();
}
