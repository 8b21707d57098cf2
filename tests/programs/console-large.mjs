// Tests the web UI against `hadal-bench large-cluster --datanodes 5000`, whose `--inspect` option sets NAMENODE_URL.
// Usage: node console-large.mjs SCREENSHOT-DIRECTORY
//
// It checks that responses and pages stay small. Times are only printed, because they depend on the machine.

import assert from 'node:assert/strict';
import { browser, checkLayouts, describePages, open, step } from './browser.mjs';

const RESPONSE_BYTES_MAX = 256 * 1024;
const ELEMENTS_MAX = 3000;

const [screenshots] = process.argv.slice(2);
const url = process.env.NAMENODE_URL;

try {
  const { profile: { superuser } } = await (await fetch(`${url}api/overview`)).json();
  const page = await open('about:blank', superuser);
  let largest = 0;
  page.on('response', (response) => { largest = Math.max(largest, response.headers()['content-length'] ?? 0); });

  /** Performs an action, and waits until an element matches `selector`. */
  async function check(title, action, selector) {
    const started = Date.now();
    await action();
    await page.locator(selector).first().waitFor();
    step(`${title}: ${Date.now() - started} ms`);
    const elements = await page.locator('*').count();
    assert.ok(elements <= ELEMENTS_MAX, `the page has ${elements} elements`);
    assert.ok(largest <= RESPONSE_BYTES_MAX, `a response has ${largest} bytes`);
  }
  const click = (role, name) => () => page.getByRole(role, { name }).first().click();
  const first = (key) => `tbody tr:first-child[data-key="${key}"]`;

  await check('the overview', () => page.goto(url), 'text=hdfs://large');
  await check('the DataNodes', click('link', 'DataNodes'), 'text=1 to 50 of 5,000 DataNodes');
  await check('sort by rack', click('button', 'Rack'), 'th[aria-sort=ascending]:has-text("Rack")');
  await check('the next page', click('button', 'Next'), first('dn130'));
  await check('reverse the order', click('button', 'Rack'), first('dn4960'));
  await check('search', () => page.getByRole('searchbox').fill('dn4321'), first('dn4321'));
  await check('clear the search', click('link', 'Show all 5,000'), 'text=of 5,000 DataNodes');
  await check('filter by rack', () => page.getByLabel('Filter by rack').selectOption('/zone1/rack1'), '.pager:text-matches("^20 DataNodes")');
  await check('reload with the filter', () => page.reload(), '.pager:text-matches("^20 DataNodes")');
  await check('space by directory', click('link', 'Space'), first('warehouse'));
  await check('drill down', click('link', 'warehouse/'), 'tbody .remark');
  await check('drill down to the files', () => page.locator('tbody a').first().click(), 'tbody tr[data-key^="part-"]');
  await check('the busiest users', click('link', 'Activity'), '.top-users tbody tr');
  await page.close();

  const selectors = { overview: '.tiles', datanodes: 'tbody tr', space: 'tbody tr', activity: 'tr[data-key=Create]' };
  await checkLayouts(Object.entries(selectors).map(([title, selector]) => [`large-${title}`, `${url}#/${title}`, selector]), superuser, screenshots);
} catch (error) {
  await describePages();
  throw error;
} finally {
  await browser.close();
}
