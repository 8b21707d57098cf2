//! Generates the `dfsadmin -metasave` output, which lists pending work per block in the HDFS
//! format.
//!
//! The output can be very long, so it is generated in parts, and the NameNode serves other requests
//! in between. It is therefore not a consistent snapshot: a block can appear in two sections or in
//! none.

use super::BlockManager;
use crate::api::BlockStats;
use crate::datanodes::AdminState;
use crate::map::{CorruptReason, LEVELS, MISPLACED, Partition};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write;
use hadal_proto::admin::DatanodeState;
use hadal_types::{Block, InodeId, PARTITION_COUNT};

/// The number of blocks that one part takes from each list.
const BLOCKS_PER_PART: usize = 256;

/// The progress of [`BlockManager::metasave_part`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MetasaveCursor {
    section: usize,
    /// The index of a partition or DataNode, and the next key in it. `None` stands for the title.
    position: Option<(usize, u64)>,
    /// The blocks found so far that have only damaged replicas.
    damaged: u64,
}

const SECTIONS: [Section; 8] = [
    Section::Waiting,
    Section::CountDamaged,
    Section::Missing,
    Section::Postponed,
    Section::Reconstructing,
    Section::PendingDeletion,
    Section::Corrupt,
    Section::Datanodes,
];

/// The output sections, in order.
#[derive(Clone, Copy)]
enum Section {
    Waiting,
    /// Writes nothing, but counts blocks for the title of the next section.
    CountDamaged,
    Missing,
    Postponed,
    Reconstructing,
    PendingDeletion,
    Corrupt,
    Datanodes,
}

impl BlockManager {
    /// Returns the next part, which can be empty, or `None` after the last one. `path_of` returns a
    /// file's path.
    pub fn metasave_part(
        &self,
        cursor: &mut MetasaveCursor,
        path_of: impl Fn(InodeId) -> String,
    ) -> Option<String> {
        let section = *SECTIONS.get(cursor.section)?;
        let count = match section {
            Section::PendingDeletion => self.nodes.all().len(),
            _ => PARTITION_COUNT,
        };
        let mut text = String::new();
        let written = match cursor.position.take() {
            None => {
                cursor.position = Some((0, 0));
                self.write_title(section, cursor.damaged, &mut text)
            }
            Some((at, first)) if at < count => {
                let next = self.next_part_key(section, at, first);
                cursor.position = Some(next.map_or((at + 1, 0), |key| (at, key)));
                let keys = (first, next.map_or(u64::MAX, |key| key - 1));
                if matches!(section, Section::CountDamaged) {
                    cursor.damaged += self.map.partition(at).wholly_damaged(keys).count() as u64;
                }
                self.write_blocks(section, at, keys, &path_of, &mut text)
            }
            Some(_) => {
                cursor.section += 1;
                Ok(())
            }
        };
        written.expect("writing to a String cannot fail");
        Some(text)
    }

    /// Returns the first key that does not fit into the part that begins at `first`.
    fn next_part_key(&self, section: Section, at: usize, first: u64) -> Option<u64> {
        fn in_map<V>(map: &BTreeMap<u64, V>, first: u64) -> Option<u64> {
            map.range(first..).nth(BLOCKS_PER_PART).map(|it| *it.0)
        }
        let in_set = |set: &BTreeSet<u64>| set.range(first..).nth(BLOCKS_PER_PART).copied();
        let partition = || self.map.partition(at);
        match section {
            Section::Waiting => partition().levels()[..MISPLACED]
                .iter()
                .filter_map(in_set)
                .min(),
            Section::Missing => {
                let missing = in_set(&partition().levels()[LEVELS - 1]).into_iter();
                missing.chain(in_map(partition().corrupt(), first)).min()
            }
            Section::Postponed => in_set(partition().postponed()),
            Section::Reconstructing => in_map(partition().pending(), first),
            Section::PendingDeletion => {
                let mut blocks = self.nodes.node(at as u32).deletions.blocks_from(first);
                blocks.nth(BLOCKS_PER_PART).map(|it| it.0)
            }
            Section::CountDamaged | Section::Corrupt => in_map(partition().corrupt(), first),
            Section::Datanodes => None,
        }
    }

    fn write_title(&self, section: Section, damaged: u64, out: &mut String) -> core::fmt::Result {
        let BlockStats {
            live_datanodes,
            dead_datanodes,
            pending_replication,
            pending_deletion,
            ..
        } = self.stats();
        let in_level = |level| self.map.level_len(level);
        match section {
            Section::Waiting => {
                let waiting: u64 = (0..MISPLACED).map(in_level).sum();
                writeln!(out, "Live Datanodes: {live_datanodes}")?;
                writeln!(out, "Dead Datanodes: {dead_datanodes}")?;
                writeln!(
                    out,
                    "Metasave: Blocks waiting for reconstruction: {waiting}"
                )
            }
            Section::CountDamaged => Ok(()),
            Section::Missing => {
                let missing = in_level(LEVELS - 1) + damaged;
                writeln!(out, "Metasave: Blocks currently missing: {missing}")
            }
            Section::Postponed => {
                writeln!(out, "Mis-replicated blocks that have been postponed:")
            }
            Section::Reconstructing => writeln!(
                out,
                "Metasave: Blocks being reconstructed: {pending_replication}"
            ),
            Section::PendingDeletion => {
                let nodes = self.nodes.alive().iter();
                let nodes = nodes.filter(|node| self.nodes.node(**node).deletions.len() > 0);
                writeln!(
                    out,
                    "Metasave: Blocks {pending_deletion} waiting deletion from {} datanodes.",
                    nodes.count()
                )
            }
            Section::Corrupt => writeln!(out, "Corrupt Blocks:"),
            Section::Datanodes => writeln!(
                out,
                "Metasave: Number of datanodes: {}",
                live_datanodes + dead_datanodes
            ),
        }
    }

    fn write_blocks(
        &self,
        section: Section,
        at: usize,
        (first, last): (u64, u64),
        path_of: &impl Fn(InodeId) -> String,
        out: &mut String,
    ) -> core::fmt::Result {
        let partition = || self.map.partition(at);
        match section {
            Section::Waiting => {
                let levels = partition().levels()[..MISPLACED].iter();
                let keys = levels.flat_map(|it| it.range(first..=last));
                self.write_block_list(partition(), keys, path_of, out)
            }
            Section::CountDamaged => Ok(()),
            Section::Missing => {
                let level = partition().levels()[LEVELS - 1].range(first..=last);
                let keys = level.chain(partition().wholly_damaged((first, last)));
                self.write_block_list(partition(), keys, path_of, out)
            }
            Section::Postponed => {
                let keys = partition().postponed().range(first..=last);
                self.write_block_list(partition(), keys, path_of, out)
            }
            Section::Reconstructing => {
                for (key, pending) in partition().pending().range(first..=last) {
                    if let Some(entry) = partition().table().get(*key) {
                        let (block, copies) = (entry.block(), pending.targets.len());
                        let age_s = self.status.now().ms_since(pending.since) / 1_000;
                        writeln!(
                            out,
                            "{} StartTime: {age_s} s ago NumReconstructInProgress: {copies}",
                            name(&block)
                        )?;
                    }
                }
                Ok(())
            }
            Section::PendingDeletion => {
                let node = self.nodes.node(at as u32);
                let blocks = node.deletions.blocks_from(first);
                for (_, block) in blocks.take_while(|it| it.0 <= last) {
                    writeln!(out, "{} {}", node.address, name(&block))?;
                }
                Ok(())
            }
            Section::Corrupt => {
                for (key, replicas) in partition().corrupt().range(first..=last) {
                    let replica_count = partition().table().replicas(*key).len();
                    for replica in replicas {
                        let storage = self.nodes.storage(replica.storage);
                        let state = if storage.lost { "FAILED" } else { "NORMAL" };
                        let reason = match replica.reason {
                            CorruptReason::Stale => "GENSTAMP_MISMATCH",
                            CorruptReason::Checksum | CorruptReason::Damaged => {
                                "CORRUPTION_REPORTED"
                            }
                        };
                        writeln!(
                            out,
                            "Block={}\tSize={}\tNode={}\tStorageID={}\tStorageState={state}\tTotalReplicas={replica_count}\tReason={reason}",
                            name(&replica.block),
                            replica.block.length,
                            self.nodes.owner(replica.storage).address,
                            storage.uuid
                        )?;
                    }
                }
                Ok(())
            }
            Section::Datanodes => self.datanodes(at, out),
        }
    }

    /// Lists the given blocks along with the state of their replicas.
    fn write_block_list<'a>(
        &self,
        partition: &Partition,
        keys: impl Iterator<Item = &'a u64>,
        path_of: &impl Fn(InodeId) -> String,
        out: &mut String,
    ) -> core::fmt::Result {
        for key in keys {
            let Some(entry) = partition.table().get(*key) else {
                continue;
            };
            let good = partition.live_replicas(*key);
            let corrupt: Vec<u32> = partition
                .corrupt()
                .get(key)
                .map_or_else(Vec::new, |corrupt| {
                    corrupt.iter().map(|replica| replica.storage).collect()
                });
            let (mut live, mut decommissioned, mut maintained) = (0, 0, 0);
            for storage in &good {
                match self.nodes.owner(*storage).admin_state {
                    AdminState::Normal => live += 1,
                    state if state.is_maintained() => maintained += 1,
                    _ => decommissioned += 1,
                }
            }
            let missing = if good.is_empty() { " MISSING" } else { "" };
            let excess = partition.table().replicas(*key).len() - good.len();
            write!(
                out,
                "{}: {}{missing} (replicas: live: {live} decommissioning and decommissioned: {decommissioned} corrupt: {} in excess: {excess} maintenance mode: {maintained}) ",
                path_of(entry.inode()),
                name(&entry.block()),
                corrupt.len()
            )?;
            let marked = corrupt.iter().map(|storage| (storage, "(corrupt)"));
            for (storage, mark) in good.iter().map(|storage| (storage, "")).chain(marked) {
                let node = self.nodes.owner(*storage);
                let state = match node.admin_state {
                    _ if !mark.is_empty() => mark,
                    AdminState::Normal => "",
                    state if state.is_maintained() => "(maintenance)",
                    _ => "(decommissioned)",
                };
                let stale = if self.nodes.storage(*storage).content_stale {
                    " (block deletions maybe out of date)"
                } else {
                    ""
                };
                write!(out, " {}{state}{stale} : ", node.address)?;
            }
            writeln!(out)?;
        }
        Ok(())
    }

    /// Writes one line for each DataNode that belongs in this part. A line shows the address,
    /// rack and state, the capacity, used space and free space in bytes, and the time since the
    /// last heartbeat.
    fn datanodes(&self, part: usize, out: &mut String) -> core::fmt::Result {
        let indices = (part as u32..self.nodes.all().len() as u32).step_by(PARTITION_COUNT);
        let known = indices.filter(|at| self.nodes.is_known(*at));
        let now = self.status.now();
        for node in known.filter_map(|at| self.datanode_status(now, &self.nodes.node(at).name)) {
            let state = match node.state {
                DatanodeState::Decommissioned => "DD",
                DatanodeState::Decommissioning => "DP",
                DatanodeState::EnteringMaintenance => "EM",
                state if state.is_in_maintenance() => "IM",
                _ => "IN",
            };
            let storages = node.storages.iter();
            let (capacity, used, remaining) =
                storages.fold((0, 0, 0), |sums: (u64, u64, u64), it| {
                    (
                        sums.0.saturating_add(it.capacity),
                        sums.1.saturating_add(it.used),
                        sums.2.saturating_add(it.remaining),
                    )
                });
            writeln!(
                out,
                "{} {} {state} {capacity} {used} {remaining} {} ms ago",
                node.address, node.rack, node.last_contact_ms
            )?;
        }
        Ok(())
    }
}

/// Formats a block the way HDFS does, without its length.
fn name(block: &Block) -> String {
    format!("{}_{}", block.id, block.generation_stamp)
}
