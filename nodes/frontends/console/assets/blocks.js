// Shows a file's blocks or block groups, and the DataNodes that hold them.

import { badge, el } from './dom.js';
import { bytes, count, naturalOrder, pageLink } from './format.js';

const BLOCKS_PER_PAGE = 10;

/** Reads a response, keeping the digits of block IDs, which may not fit in a JavaScript number. @param {Response} response */
const read = async (response) => JSON.parse(await response.text(), (key, value, context) => (key === 'blockId' ? context?.source ?? String(value) : value));

/**
 * @param {Record<string, any>} block A `LocatedBlock` of WebHDFS.
 * @param {Map<string, {name: string, state: string}>} datanodes Keyed by address.
 */
function row({ block, startOffset, locations, isCorrupt }, datanodes) {
  // WebHDFS shuffles equally close replicas.
  const holders = locations.map(({ name: address }) => ({ name: address, ...datanodes.get(address), address })).sort((a, b) => naturalOrder(a.name, b.name));
  return el('tr', { 'data-key': block.blockId },
    el('th', { scope: 'row' }, el('code', null, `blk_${block.blockId}`)),
    el('td', { class: 'number', 'data-name': 'Offset', title: `${count(startOffset)} bytes` }, bytes(startOffset)),
    el('td', { class: 'number', 'data-name': 'Size' }, bytes(block.numBytes)),
    el('td', { 'data-name': 'DataNodes' }, el('div', { class: 'holders' },
      holders.length === 0 ? badge('bad', 'missing') : isCorrupt && badge('bad', 'corrupt'),
      holders.map(({ name, address, state = 'live' }) => el('span', null,
        el('a', { href: pageLink('datanodes', '/', { search: address, open: name }), title: address }, name), state !== 'live' && ` (${state})`)))));
}

/**
 * Loads and renders one page of blocks. Its buttons run the actions `nextBlocks` and `previousBlocks`.
 * @param {import('./webhdfs.js').WebHdfs} fs
 * @param {string} path
 * @param {import('./listing.js').Status} status
 * @param {number} offset Where the page starts in the file, in bytes.
 * @param {AbortSignal} signal
 */
export async function blockTable(fs, path, status, offset, signal) {
  const length = BLOCKS_PER_PAGE * status.blockSize * (status.ecPolicyObj?.numDataUnits ?? 1);
  const { LocatedBlocks: located } = await fs.get(path, 'GET_BLOCK_LOCATIONS', { offset, length }, { signal, read });
  const blocks = located.locatedBlocks.slice(0, BLOCKS_PER_PAGE);
  if (blocks.length === 0 && offset === 0) return null;
  // WebHDFS does not know the DataNodes' names.
  const addresses = [...new Set(blocks.flatMap(({ locations }) => locations.map(({ name }) => name)))].join();
  const { rows } = addresses ? await fs.source.get('datanodes', { addresses }, { signal }) : { rows: [] };
  const datanodes = new Map(rows.map((node) => [node.address, node]));
  const end = blocks.length === 0 ? Infinity : blocks.at(-1).startOffset + blocks.at(-1).block.numBytes;
  return [
    el('table', { class: 'stack blocks' },
      el('thead', null, el('tr', null, [status.ecPolicy ? 'Block group' : 'Block', 'Offset', 'Size', 'DataNodes'].map((name, index) => el('th', { scope: 'col', class: [1, 2].includes(index) && 'number' }, name)))),
      el('tbody', null, blocks.map((block) => row(block, datanodes)))),
    (offset > 0 || end < status.length) && el('p', { class: 'pager' },
      offset > 0 && el('button', { 'data-action': 'previousBlocks' }, 'Previous blocks'),
      end < status.length && el('button', { 'data-action': 'nextBlocks', 'data-offset': end }, 'Next blocks')),
  ];
}
