// The parts of the file browser that show ACLs, extended attributes, storage policies, erasure
// coding, quotas and snapshots. `get(path, op, params)` runs a WebHDFS operation and returns its
// JSON response.

import { bar, el, fact } from './dom.js';
import { bytes, count, date, plural } from './format.js';

/** The number of snapshottable directories whose snapshots are listed, and the number listed for each. The links lead to the rest. */
const EXPANDED_MAX = 50;
const SNAPSHOTS_MAX = 10;
/** The number of block groups that are listed for a striped file. */
const GROUPS_MAX = 10;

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

async function groups(get, path, status) {
  if (!status.ecPolicy || status.type !== 'FILE' || status.length === 0) return null;
  const range = { length: GROUPS_MAX * status.blockSize * (status.ecPolicyObj?.numDataUnits ?? 1) };
  const shown = (await get(path, 'GETFILEBLOCKLOCATIONS', range)).BlockLocations.BlockLocation.slice(0, GROUPS_MAX);
  const rest = shown.reduce((left, { length }) => left - length, status.length);
  return el('ul', null,
    shown.map(({ length, names, corrupt }) => el('li', { class: corrupt && 'problem' }, `${bytes(length)} on ${names.join(', ') || 'no DataNode'}`, corrupt && ' (corrupt)')),
    rest > 0 && el('li', null, `${bytes(rest)} in further groups`));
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
  const sections = { 'Storage policy': policy, 'Erasure coding policy': ecPolicy, 'Block groups': groups, 'Quota usage': quotas, ACL: acl, 'Extended attributes': xattrs };
  return el('dl', { class: 'facts attributes' }, await Promise.all(Object.entries(sections).map(async ([name, read]) => {
    const value = await read(get, path, status).catch((error) => el('span', { class: 'problem' }, error.message));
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
    const items = index < EXPANDED_MAX && await newest(path).catch((error) => el('li', { class: 'problem' }, error.message));
    return el('tr', null,
      el('th', { scope: 'row' }, el('a', { href: link(path) }, path)),
      el('td', null, el('a', { href: link(absolute(path, '.snapshot')) }, plural(snapshotNumber, 'snapshot'))),
      el('td', null, el('ul', null, items)));
  }));
  return el('table', { class: 'stack' }, el('thead', null, el('tr', null, ['Directory', 'Snapshots', 'Newest'].map((name) => el('th', null, name)))), el('tbody', null, rows));
}
