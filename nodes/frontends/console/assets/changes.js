// The file browser's changes to the file system. Each throws an error with a message for the user.

import { join } from './format.js';
import { isInTrash } from './listing.js';
import { normalize, parentOf } from './paths.js';

/** @typedef {import('./webhdfs.js').WebHdfs} WebHdfs */

/**
 * Creates a directory, and returns its path.
 * @param {WebHdfs} fs
 * @param {string} parent
 * @param {string} name
 */
export async function createDirectory(fs, parent, name) {
  if (name.split('/').some((part) => part === '.' || part === '..')) throw new Error(`Cannot create ${name}: a name cannot be "." or "..".`);
  const path = normalize(join(parent, name));
  // MKDIRS succeeds if the directory exists.
  if (await fs.statusIfExists(path)) throw new Error(`${path} already exists.`);
  await fs.change('PUT', path, 'MKDIRS');
  return path;
}

/**
 * Throws if the parent's sticky bit protects a path from a user who is no superuser. CHECKACCESS does not cover that.
 * @param {WebHdfs} fs
 * @param {string} path
 * @param {string} user
 */
async function checkStickyBit(fs, path, user) {
  const [parent, entry] = await Promise.all([parentOf(path), path].map(async (file) => (await fs.get(file, 'GETFILESTATUS')).FileStatus));
  if (parseInt(parent.permission, 8) & 0o1000 && parent.owner !== user && entry.owner !== user) {
    throw new Error(`Permission denied: ${parentOf(path)} has the sticky bit, so only its owner or ${entry.owner} can delete ${path}.`);
  }
}

/**
 * Moves a path to the trash. If the user may delete it but the trash cannot take it, offers to delete it permanently.
 * @param {WebHdfs} fs
 * @param {string} path
 * @param {string} user
 * @returns {Promise<{trashed?: string} | null>} Where the path is in the trash, if it is. `null` if the user declined.
 */
export async function remove(fs, path, user) {
  // A denied move does not say whether the source or the trash is the obstacle.
  await fs.get(parentOf(path), 'CHECKACCESS', { fsaction: '-wx' }, { read: (response) => response.text() });
  let reason = '';
  if (!isInTrash(path)) {
    try {
      const { Path: trashed } = await fs.change('PUT', path, 'MOVETOTRASH');
      if (trashed) return { trashed };
    } catch (error) {
      if (!error.isFinal || error.status === 404) throw error;
      if (error.isDenied) await checkStickyBit(fs, path, user);
      reason = `Moving to the trash failed: ${error.message}\n\n`;
    }
  }
  if (!confirm(`${reason}Permanently delete ${path} and everything in it? This cannot be undone.`)) return null;
  await fs.change('DELETE', path, 'DELETE', { recursive: 'true' });
  return {};
}
