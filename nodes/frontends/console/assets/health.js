// Shows the NameNode's verdict on the cluster's health. The verdict and its remedies are those of `hadal status`, so nothing is judged here.

import { badge, bar, el } from './dom.js';
import { count, plural } from './format.js';

/**
 * @typedef {{level: 'problem' | 'notice', kind: string, check: string, detail: string, remedy?: string}} Finding
 * @typedef {Record<string, any>} Overview The response of `/api/overview`.
 */

const DATANODE_KINDS = ['datanodes', 'too_few_datanodes', 'failed_volumes', 'impaired_datanodes', 'overdue_datanodes', 'slow_datanodes', 'decommissioning', 'maintenance'];

/** The page that tells more about each kind of finding. @type {Map<string, [string, string]>} */
const LINKS = new Map([
  ...DATANODE_KINDS.map((kind) => [kind, ['#/datanodes', 'Show DataNodes']]),
  ['missing_blocks', ['#/missing', 'Show affected files']],
  ['capacity', ['#/space', 'Show usage']],
  ['resource', ['#/activity', 'Show activity']],
  ['slow_calls', ['#/activity', 'Show activity']],
  ['lease_recovery', ['#/open-files', 'Show open files']],
]);

/**
 * @param {Finding} finding
 * @param {Overview} state
 */
function item({ level, kind, check, detail, remedy }, { safeMode }) {
  const [href, label] = LINKS.get(kind) ?? [];
  const style = level === 'problem' ? 'bad' : 'busy';
  const progress = kind === 'safe_mode' && safeMode?.total > 0 && `${count(safeMode.safe)} of ${plural(safeMode.total, 'block')} reported`;
  return el('li', { class: style, 'data-kind': kind },
    badge(style, `${check}: ${detail}`),
    progress && el('div', { class: 'progress' }, bar(safeMode.safe / safeMode.total, progress), progress),
    remedy && el('p', { class: 'remedy' }, remedy),
    href && el('p', null, el('a', { href }, label)));
}

/**
 * @param {string} style
 * @param {string} title
 * @param {...unknown} content
 */
const banner = (style, title, ...content) => el('section', { class: `banner ${style}`, 'aria-label': 'Cluster status' }, el('h1', null, title), content);

/**
 * @param {string} style
 * @param {string} reason
 */
export const unknownHealth = (style, reason) => banner(style, 'Health unknown', el('p', { class: 'lead' }, reason, ' Run ', el('code', null, 'hadal status'), ' for a verdict.'));

/** @param {Overview} state */
export function healthBanner(state) {
  const { health, name, active, absent } = state;
  const standbys = state.namenodes.filter((node) => node.state === 'standby').map((node) => node.name);
  const standby = standbys.length ? `${standbys.join(' and ')} ${standbys.length === 1 ? 'is' : 'are'} on standby` : 'there is no standby';
  const roles = active ? `${active} is active, and ${standby}.` : 'No NameNode is active.';
  // During a rolling upgrade, the overview can come from a version that sends no verdict.
  if (!health) return unknownHealth('warn', absent ? `${name} is not ready: ${absent}.` : `${roles} ${name} has not assessed the cluster.`);
  return banner(health.healthy ? 'good' : 'bad', health.healthy ? 'Healthy' : 'Unhealthy',
    el('p', { class: 'lead' }, roles),
    health.findings.length > 0 && el('ul', { class: 'issues' }, health.findings.map((finding) => item(finding, state))));
}
