// The details of a file or directory: its attributes, its blocks and a preview.

import { attributes } from './attributes.js';
import { blockTable } from './blocks.js';
import { el, onClick, show } from './dom.js';
import { Feed } from './feed.js';
import { bytes, count, date, plural } from './format.js';
import { nameOf } from './paths.js';

const INTERVAL_MS = 10_000;
const PREVIEW_BYTES = 64 * 1024;
const IMAGE_BYTES_MAX = 20 * 1024 * 1024;
const IMAGES = new Map(Object.entries({ png: 'image/png', jpg: 'image/jpeg', jpeg: 'image/jpeg', gif: 'image/gif', webp: 'image/webp' }));

/**
 * @typedef {import('./webhdfs.js').WebHdfs} WebHdfs
 * @typedef {import('./listing.js').Status} Status
 */

/** @param {Error} error */
const problem = (error) => el('p', { class: 'problem' }, error.message);

/**
 * @param {WebHdfs} fs
 * @param {string} path
 * @param {Status} status
 * @param {AbortSignal} signal
 */
async function preview(fs, path, status, signal) {
  const type = IMAGES.get(path.split('.').pop().toLowerCase());
  const isImage = type && status.length > 0 && status.length <= IMAGE_BYTES_MAX;
  // Even an empty file is read, because the status omits what an open file's writer has flushed.
  const content = await fs.get(path, 'OPEN', { length: isImage ? IMAGE_BYTES_MAX : PREVIEW_BYTES }, { signal, read: (response) => response.arrayBuffer() });
  if (content.byteLength === 0) return el('p', { class: 'note' }, 'The file is empty.');
  if (isImage) {
    const image = el('img', { src: URL.createObjectURL(new Blob([content], { type })), alt: `Preview of ${nameOf(path)}`, 'data-key': status.modificationTime });
    image.decode().catch(() => {}).finally(() => URL.revokeObjectURL(image.src));
    return image;
  }
  const view = new Uint8Array(content);
  if (view.includes(0)) return el('p', { class: 'note' }, 'Binary files cannot be previewed. Download the file to view it.');
  return [status.length > PREVIEW_BYTES && el('p', { class: 'note' }, `Showing the first ${bytes(PREVIEW_BYTES)}:`), el('pre', { tabindex: 0 }, new TextDecoder().decode(view))];
}

/**
 * Creates the `content` of the dialog and its `tools`. The caller must stop the feeds in the content.
 * @param {WebHdfs} fs
 * @param {string} path
 */
export function details(fs, path) {
  const summary = el('div', null, 'Loading…');
  const sample = el('div', { class: 'preview' });
  const tools = el('div', { class: 'tools' });
  const content = el('div', null, summary, sample);
  /** The offsets of the pages of blocks that the user has turned to. */
  const offsets = [];
  let version = null;
  let previewFeed = null;

  /** Reads the file again only if it has changed. @param {Status | null} status */
  function updatePreview(status) {
    const current = status && `${status.fileId} ${status.length} ${status.modificationTime}`;
    if (current === version) return;
    version = current;
    previewFeed?.stop();
    show(sample, status && 'Loading…');
    previewFeed = status && new Feed({
      element: sample,
      // A missing block can return.
      intervalMs: () => (previewFeed.error ? INTERVAL_MS : Infinity),
      load: (signal) => preview(fs, path, status, signal),
      draw: (result) => sample.replaceChildren(el('div', null, result)),
      fail: (error) => show(sample, problem(error)),
    });
  }

  const feed = new Feed({
    element: summary,
    intervalMs: INTERVAL_MS,
    async load(signal) {
      const get = (file, op, params) => fs.get(file, op, params, { signal });
      const { FileStatus: status } = await get(path, 'GETFILESTATUS');
      const blocks = status.type === 'FILE' && blockTable(fs, path, status, offsets.at(-1) ?? 0, signal).catch((error) => {
        // Locating blocks needs more permissions than the status does.
        if (error.isFinal) return problem(error);
        throw error;
      });
      return { status, sections: await Promise.all([attributes(get, path, status), blocks]) };
    },
    draw({ status, sections }) {
      const isFile = status.type === 'FILE';
      show(summary, isFile && el('p', { class: 'note' }, `${bytes(status.length)} (${count(status.length)} bytes), ${status.ecPolicy ? 'striped' : plural(status.replication, 'replica')}, block size ${bytes(status.blockSize)}, last modified ${date(status.modificationTime)}`), sections);
      show(tools, isFile && el('a', { class: 'button', href: fs.url(path, 'OPEN'), download: nameOf(path) }, 'Download'));
      updatePreview(isFile ? status : null);
    },
    fail(error) {
      show(summary, problem(error));
      show(tools);
      updatePreview(null);
    },
  });
  onClick(content, {
    nextBlocks({ offset }) {
      if (offsets.at(-1) !== offset) offsets.push(offset);
      feed.reset();
    },
    previousBlocks() {
      offsets.pop();
      feed.reset();
    },
  });
  return { content, tools };
}
