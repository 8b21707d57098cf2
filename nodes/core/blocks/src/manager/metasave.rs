//! Generates the `dfsadmin -metasave` output, which lists pending work per block in the HDFS
//! format.
//!
//! The output can be very long, so it is generated in parts, and the NameNode serves other requests
//! in between. It is therefore not a consistent snapshot: a block can appear in two sections or in
//! none.

use super::BlockManager;
use crate::api::BlockStats;
use crate::datanodes::AdminState;
use crate::map::{CorruptReason, LEVELS, MISPLACED, Partition, partition_keys};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write;
use hadal_proto::admin::DatanodeState;
use hadal_types::{Block, InodeId, PARTITION_COUNT};

/// The number of parts per section: one for the title and one for each partition.
const PARTS: usize = 1 + PARTITION_COUNT;

const SECTIONS: [Section; 7] = [
    Section::Waiting,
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
    Missing,
    Postponed,
    Reconstructing,
    PendingDeletion,
    Corrupt,
    Datanodes,
}

impl BlockManager {
    /// Returns the part with the zero-based index `part`, or `None` if the index is past the last
    /// part. A part can be empty. `path_of` returns a file's path.
    pub fn metasave_part(
        &self,
        part: usize,
        path_of: impl Fn(InodeId) -> String,
    ) -> Option<String> {
        let section = *SECTIONS.get(part / PARTS)?;
        let mut text = String::new();
        let written = match part % PARTS {
            0 => self.write_title(section, &mut text),
            at => self.write_blocks(section, self.map.partition(at - 1), &path_of, &mut text),
        };
        written.expect("writing to a String cannot fail");
        Some(text)
    }

    fn write_title(&self, section: Section, out: &mut String) -> core::fmt::Result {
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
            Section::Missing => {
                let damaged =
                    (0..PARTITION_COUNT).flat_map(|at| self.map.partition(at).wholly_damaged());
                let missing = in_level(LEVELS - 1) + damaged.count() as u64;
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
        partition: &Partition,
        path_of: &impl Fn(InodeId) -> String,
        out: &mut String,
    ) -> core::fmt::Result {
        match section {
            Section::Waiting => {
                let levels = partition.levels()[..MISPLACED].iter().flatten();
                self.write_block_list(partition, levels, path_of, out)
            }
            Section::Missing => {
                let level = partition.levels()[LEVELS - 1].iter();
                let keys = level.chain(partition.wholly_damaged());
                self.write_block_list(partition, keys, path_of, out)
            }
            Section::Postponed => {
                self.write_block_list(partition, partition.postponed().iter(), path_of, out)
            }
            Section::Reconstructing => {
                for (key, pending) in partition.pending() {
                    if let Some(entry) = partition.table().get(*key) {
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
                for node in self.nodes.live().filter(|it| it.deletions.len() > 0) {
                    for storage in &node.storages {
                        let keys = node
                            .deletions
                            .between(partition_keys(partition.index()), *storage);
                        for deletion in keys.iter().filter_map(|key| node.deletions.get(*key)) {
                            writeln!(out, "{} {}", node.address, name(&deletion.block))?;
                        }
                    }
                }
                Ok(())
            }
            Section::Corrupt => {
                for (key, replicas) in partition.corrupt() {
                    let replica_count = partition.table().replicas(*key).len();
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
            Section::Datanodes => self.datanodes(partition.index(), out),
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
