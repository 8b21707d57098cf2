//! Finds the durable, finalized replicas on the DataNodes' disks, even while the nodes are down.
//!
//! Every replica in this scenario fits in a slot. See `engine/store/replica` for the format.

use super::super::audit::{u32_at, u64_at};
use crate::node::{Crash, NodeId};
use crate::world::Handle;
use hadal_types::{Block, BlockId, GenerationStamp, chunk_salt};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use store_record::checksum::crc32c;

/// The offset of the data in a slot.
const DATA_OFFSET: usize = 4096;
/// The offset of the checksums in a slot.
const CHECKSUMS_OFFSET: usize = 128;
const FINALIZED: u8 = 3;

/// A replica that matches its own checksums.
#[derive(Clone, Copy)]
pub(super) struct Replica {
    pub(super) node: NodeId,
    pub(super) block: Block,
    /// The CRC32C of the whole replica.
    pub(super) crc: u32,
    /// The offset of the data in the extent.
    offset: usize,
}

/// The contents of an extent file.
#[derive(Default)]
struct Extent {
    /// [`crate::SimDisk::mark`] when the file was read.
    mark: Option<(u64, u64)>,
    replicas: Vec<Replica>,
}

/// The contents of all DataNodes' disks as of the last refresh.
pub(super) struct Disks {
    world: Handle,
    /// Each disk's [`crate::SimDisk::changes`], or `None` if the disk must be read regardless.
    changes: BTreeMap<NodeId, Option<u64>>,
    extents: BTreeMap<(NodeId, PathBuf), Extent>,
    /// Sorted by block and node.
    replicas: Vec<Replica>,
}

/// Returns the size of each slot if `path` is an extent.
fn slot_bytes(path: &Path) -> Option<usize> {
    match path.file_name()?.to_str()?.split_once('_')?.0 {
        "x0" => Some(DATA_OFFSET + (4 << 10)),
        "x1" => Some(DATA_OFFSET + (16 << 10)),
        "blk" => panic!("{} is not in a slot", path.display()),
        _ => None,
    }
}

/// Returns `None` if the slot is free, open, torn or corrupt.
fn parse_slot(node: NodeId, offset: usize, slot: &[u8]) -> Option<Replica> {
    let (header, data) = slot.split_at_checked(DATA_OFFSET)?;
    if !header.starts_with(b"HADALSLT") || header[12] != FINALIZED {
        return None;
    }
    let block = Block {
        id: BlockId(u64_at(header, 16)),
        generation_stamp: GenerationStamp(u64_at(header, 24)),
        length: u64_at(header, 32),
    };
    let data = data.get(..block.length as usize)?;
    let mut chunks = data.chunks(u32_at(header, 64) as usize).enumerate();
    let is_intact = chunks.all(|(number, chunk)| {
        let salted = crc32c(chunk) ^ chunk_salt(block.id, number as u64);
        salted == u32_at(header, CHECKSUMS_OFFSET + 4 * number)
    });
    is_intact.then(|| Replica {
        node,
        block,
        crc: crc32c(data),
        offset: offset + DATA_OFFSET,
    })
}

impl Disks {
    pub(super) fn new(world: &Handle, datanodes: &[NodeId]) -> Self {
        Self {
            world: world.clone(),
            changes: datanodes.iter().map(|node| (*node, None)).collect(),
            extents: BTreeMap::new(),
            replicas: Vec::new(),
        }
    }

    /// Rereads what has changed. Returns whether the replicas may differ.
    pub(super) fn refresh(&mut self) -> bool {
        let mut has_changed = false;
        for (node, changes) in &mut self.changes {
            let disk = self.world.disk_of(*node);
            has_changed |= changes.is_none();
            if changes.replace(disk.changes()) == Some(disk.changes()) {
                continue;
            }
            for (path, _) in disk.files() {
                let Some(size) = slot_bytes(&path) else {
                    continue;
                };
                let mark = disk.mark(&path);
                let extent = self.extents.entry((*node, path.clone())).or_default();
                if std::mem::replace(&mut extent.mark, mark) != mark {
                    let bytes = disk.peek_synced(&path).unwrap_or_default();
                    let slots = bytes.chunks(size).enumerate();
                    extent.replicas = slots
                        .filter_map(|(number, slot)| parse_slot(*node, number * size, slot))
                        .collect();
                    has_changed = true;
                }
            }
        }
        if has_changed {
            let all = self.extents.values().flat_map(|it| &it.replicas);
            self.replicas = all.copied().collect();
            self.replicas.sort_by_key(|it| (it.block, it.node));
        }
        has_changed
    }

    pub(super) fn all(&self) -> &[Replica] {
        &self.replicas
    }

    /// Returns the replicas that have this block's ID, generation stamp and length.
    pub(super) fn of(&self, block: Block) -> &[Replica] {
        let rest = &self.replicas[self.replicas.partition_point(|it| it.block < block)..];
        &rest[..rest.partition_point(|it| it.block == block)]
    }

    /// Flips a bit in every replica of a block.
    pub(super) fn corrupt(&mut self, block: Block) {
        for ((node, path), extent) in &self.extents {
            for replica in extent.replicas.iter().filter(|it| it.block == block) {
                self.world
                    .disk_of(*node)
                    .flip_bit(path, 8 * replica.offset as u64);
                self.changes.insert(*node, None);
            }
        }
    }

    /// Restarts a DataNode with an empty disk.
    pub(super) fn wipe(&mut self, node: NodeId) {
        self.world.crash(node, Crash::Power);
        self.world.disk_of(node).wipe();
        self.world.restart(node);
        self.extents.retain(|(holder, _), _| *holder != node);
        self.changes.insert(node, None);
    }
}
