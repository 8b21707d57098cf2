// Controls the `hadal dev` cluster of a web UI test. HADAL_BIN is the binary, and HADAL_CONFIG the cluster's client.toml.

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';

const directory = dirname(process.env.HADAL_CONFIG);
const configuration = readFileSync(`${directory}/conf/nn1.toml`, 'utf8');
const scheme = /^https = true/m.test(configuration.split('[security]')[1]?.split('\n[')[0] ?? '') ? 'https' : 'http';

export const superuser = /^superuser = "(.*)"/m.exec(configuration)[1];

/** @typedef {{id: string, role: string, state: string, pid: number | null, http: string}} Node */

/**
 * Runs a command without blocking, which would stall the browser's intercepted requests. Returns its output.
 * @param {string[]} args
 * @param {Buffer | string} [input]
 */
export async function hadal(args, input) {
  // With Kerberos, only the browser has a ticket. Commands use the superuser's certificate.
  const login = process.env.CONSOLE_TICKETS && args[0] !== 'dev' ? ['-D', `tls.name=${superuser}`] : [];
  const running = promisify(execFile)(process.env.HADAL_BIN, [...login, ...args]);
  running.child.stdin.end(input);
  return (await running).stdout;
}

/** @param {...string} args */
export const dev = (...args) => hadal(['dev', '--dir', directory, ...args]);

/** @param {...string} args */
export const dfs = (...args) => hadal(['dfs', ...args]);

/**
 * @param {string} path
 * @param {Buffer | string} content
 * @param {...string} settings As KEY=VALUE.
 */
export const put = (path, content, ...settings) => hadal([...settings.flatMap((setting) => ['-D', setting]), 'dfs', '-put', '-', path], content);

/** Returns the output of `hadal status`, whatever its verdict. */
export const status = () => hadal(['status']).catch((error) => error.stdout);

/** @returns {Promise<Node[]>} */
export const nodes = async () => JSON.parse(await dev('status', '--json').catch((error) => error.stdout)).processes;

/**
 * Repeats `probe` until it returns something truthy, and returns that.
 * @template T
 * @param {string} condition
 * @param {() => Promise<T>} probe
 */
export async function until(condition, probe) {
  const deadline = Date.now() + Number(process.env.CONSOLE_TIMEOUT_MS ?? 90_000);
  while (Date.now() < deadline) {
    const found = await probe();
    if (found) return found;
    await pause(200);
  }
  throw new Error(`timed out waiting until ${condition}`);
}

/** Waits for an active and a standby NameNode. @returns {Promise<{active: Node, standby: Node}>} */
export const namenodes = () => until('one NameNode is active and one is on standby', async () => {
  const all = await nodes();
  const [active, standby] = ['active', 'standby'].map((state) => all.find((node) => node.state === state));
  return active && standby && { active, standby };
});

/** Returns the URL of a node's web UI. @param {Node} node */
export const pageOf = ({ id, http }) => `${scheme}://${new RegExp(`id = "${id}"\naddress = .*\nhttp = "(.*)"`).exec(configuration)?.[1] ?? http}/`;

/** Returns the ID of a DataNode that holds a block of a file. @param {string} path */
export async function holderOf(path) {
  const [, address] = /DatanodeInfoWithStorage\[([^,]*)/.exec(await hadal(['fsck', path, '-files', '-blocks', '-locations']));
  return (await nodes()).find(({ id, role }) => role === 'datanode' && readFileSync(`${directory}/conf/${id}.toml`, 'utf8').includes(`address = "${address}"`)).id;
}

/** Starts the nodes that a test has killed, and waits until the cluster is healthy. */
export async function repair() {
  const stopped = (await nodes()).filter(({ pid }) => !pid);
  await Promise.all(stopped.map(({ id }) => dev('start', id)));
  await namenodes();
  await until('the cluster is healthy', () => hadal(['status']).then(() => true, () => false));
}
