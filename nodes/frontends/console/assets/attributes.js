// The parts of the file browser that show ACLs, extended attributes, storage policies, erasure
// coding, quotas and snapshots. `get(path, op, params)` runs a WebHDFS operation and returns its
// JSON response.

import { bar, el, fact } from './dom.js';
import { bytes, count, date, plural } from './format.js';

/** The number of snapshottable directories whose snapshots are listed, and the number listed for each. The links lead to the rest. */
const EXPANDED_MAX = 50;
const SNAPSHOTS_MAX = 10;

/** Shows a refusal in place of a value. Any other failure affects the whole view, so it is passed on. */
function refusal(error, tag) {
  if (!error.isFinal) throw error;
  return el(tag, { class: 'problem' }, error.message);
}

const lines = (texts) => el('ul', null, texts.map((text) => el('li', null, el('code', null, text))));

async function acl(get, path, status) {
  if (!status.aclBit) return null;
  const { entries } = (await get(path, 'GETACLSTATUS')).AclStatus;
  // The permission bits hold the remaining entries. With an access ACL, the group bits are the mask.
  const bits = parseInt(status.permission, 8);
  const rights = (shift) => [...'rwx'].map((letter, index) => ((bits >> shift) & (4 >> index) ? letter : '-')).join('');
  const access = entries.filter((entry) => !entry.startsWith('default:'));
  const defaults = entries.filter((entry) => entry.startsWith('default:'));
  return lines([`user::${rights(6)}`, ...access, `${access.length ? 'mask' : 'group'}::${rights(3)}`, `other::${rights(0)}`, ...defaults]);
}

async function xattrs(get, path) {
  const { XAttrs: all } = await get(path, 'GETXATTRS', { encoding: 'TEXT' });
  return all?.length ? lines(all.map(({ name, value }) => (value ? `${name}=${value}` : name))) : null;
}

async function policy(get, path) {
  return (await get(path, 'GETSTORAGEPOLICY')).BlockStoragePolicy?.name;
}

async function ecPolicy(get, path, status) {
  return status.ecPolicy;
}

async function quotas(get, path, status) {
  if (status.type !== 'DIRECTORY') return null;
  const { QuotaUsage: usage } = await get(path, 'GETQUOTAUSAGE');
  const rows = [
    ['Names', usage.fileAndDirectoryCount, usage.quota, count],
    ['Space', usage.spaceConsumed, usage.spaceQuota, bytes],
    ...Object.entries(usage.typeQuota ?? {}).map(([type, { consumed, quota }]) => [type, consumed, quota, bytes]),
  ];
  return el('ul', null, rows.map(([name, used, quota, format]) => {
    // The root reports the largest 64-bit integer as its name quota.
    if (quota < 0 || quota >= 2 ** 63) return el('li', null, `${name}: ${format(used)}, no quota`);
    const text = `${name}: ${format(used)} of ${format(quota)}`;
    return el('li', null, text, bar(used / quota, text, used >= quota ? 'bad' : ''));
  }));
}

/** Describes a file or directory. Each attribute needs different permissions, so each can fail on its own. */
export async function attributes(get, path, status) {
  const sections = { 'Storage policy': policy, 'Erasure coding policy': ecPolicy, 'Quota usage': quotas, ACL: acl, 'Extended attributes': xattrs };
  return el('dl', { class: 'facts attributes' }, await Promise.all(Object.entries(sections).map(async ([name, read]) => {
    const value = await read(get, path, status).catch((error) => refusal(error, 'span'));
    return value ? fact(name, value) : null;
  })));
}

/** Lists the snapshottable directories that the user can see, with their newest snapshots. `link(path)` returns the URL for browsing a path. */
export async function snapshots(get, link, user) {
  const { SnapshottableDirectoryList: directories } = await get('/', 'GETSNAPSHOTTABLEDIRECTORYLIST');
  if (!directories?.length) return el('p', { class: 'note' }, `${user} has no snapshottable directories. A superuser sees those of all users.`);
  const absolute = (...parts) => `/${parts.join('/').split('/').filter(Boolean).join('/')}`;
  const newest = async (path) => {
    const all = (await get(path, 'GETSNAPSHOTLIST')).SnapshotList ?? [];
    return all.sort((a, b) => b.snapshotID - a.snapshotID).slice(0, SNAPSHOTS_MAX).map(({ fullPath, dirStatus }) =>
      el('li', null, el('a', { href: link(absolute(fullPath)) }, fullPath.split('/').pop()), ' ', el('small', null, date(dirStatus.modificationTime))));
  };
  const rows = await Promise.all(directories.map(async ({ parentFullPath, dirStatus, snapshotNumber }, index) => {
    const path = absolute(parentFullPath, dirStatus.pathSuffix);
    const items = index < EXPANDED_MAX && await newest(path).catch((error) => refusal(error, 'li'));
    return el('tr', null,
      el('th', { scope: 'row' }, el('a', { href: link(path) }, path)),
      el('td', null, el('a', { href: link(absolute(path, '.snapshot')) }, plural(snapshotNumber, 'snapshot'))),
      el('td', null, el('ul', null, items)));
  }));
  return el('table', { class: 'stack' }, el('thead', null, el('tr', null, ['Directory', 'Snapshots', 'Newest'].map((name) => el('th', null, name)))), el('tbody', null, rows));
}
