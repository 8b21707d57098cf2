//! Per-block queries, manual safe mode, and statistics and listings for operators.

use crate::decommission::AdminState;
use crate::entry::Entry;
use crate::import::ABANDONED;
use crate::partition::Partition;
use crate::redundancy::{MISPLACED, UPKEEP};
use crate::{BlockManager, BlockStats, StoredBlock};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::admin::{DatanodeState, DatanodeStatus, NamenodeStats};
use hadal_proto::client::FsStats;
use hadal_proto::import::ImportPhase;
use hadal_types::{BlockId, BlockState, InodeId, PARTITION_COUNT, Tick, mix, partition_of, unmix};

/// The number of example blocks in the safe mode message.
const EXAMPLES: usize = 5;

/// Per-block queries.
impl BlockManager {
    /// Returns the block map's record of a block.
    #[must_use]
    pub fn stored(&self, block: BlockId) -> Option<StoredBlock> {
        stored(&self.partitions[partition_of(block)], mix(block)).map(|it| self.as_stored_group(it))
    }

    /// Returns whether a block is COMPLETE.
    #[must_use]
    pub fn is_complete(&self, block: BlockId) -> bool {
        self.stored(block)
            .is_some_and(|stored| stored.state == BlockState::Complete)
    }

    /// Returns whether enough FINALIZED replicas with the block's final generation stamp and length
    /// have been reported for its file to be closed. This is always false until the block is
    /// COMMITTED.
    #[must_use]
    pub fn is_min_replicated(&self, block: BlockId) -> bool {
        self.stored(block)
            .is_some_and(|stored| stored.live >= self.config.min_replication)
    }
}

fn stored(partition: &Partition, key: u64) -> Option<StoredBlock> {
    let entry = partition.table.get(key)?;
    Some(StoredBlock {
        block: entry.block(),
        inode: entry.inode(),
        replication: entry.target() as u16,
        state: entry.state(),
        live: u16::try_from(partition.live(entry)).unwrap_or(u16::MAX),
    })
}

/// Safe mode.
impl BlockManager {
    /// Returns whether startup or manual safe mode is on.
    #[must_use]
    pub fn in_safe_mode(&self) -> bool {
        self.safe_mode.is_on() || self.is_read_only()
    }

    /// Returns whether journaled state forbids changes, which leaving safe mode cannot override.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.newer.has_stale_metadata || self.import_is(ImportPhase::Abandoned)
    }

    /// Returns whether safe mode is on and will end automatically once enough blocks are reported.
    #[must_use]
    pub fn safe_mode_ends_automatically(&self) -> bool {
        self.safe_mode.ends_automatically() && !self.is_read_only()
    }

    /// Explains why safe mode is on, using the HDFS wording plus examples of what is missing.
    /// Returns an empty string if safe mode is off.
    #[must_use]
    pub fn safe_mode_message(&self) -> String {
        if self.is_read_only() {
            return self.safe_mode_summary();
        }
        if !self.safe_mode.is_on() {
            return String::new();
        }
        let mut missing: Vec<(BlockId, InodeId)> = Vec::new();
        for partition in &self.partitions {
            let remaining_examples = EXAMPLES - missing.len();
            let blocks = partition.unsafe_blocks(self.config.min_replication);
            missing.extend(
                blocks
                    .filter(|it| self.is_awaited(it.0))
                    .take(remaining_examples),
            );
            if missing.len() >= EXAMPLES {
                break;
            }
        }
        let mut examples = String::new();
        if !missing.is_empty() {
            let list: Vec<String> = missing
                .iter()
                .map(|(block, inode)| format!("{block} (inode {inode})"))
                .collect();
            examples = format!("Unreported blocks include: {}. ", list.join(", "));
        }
        let silent = self.unreported();
        if silent > 0 {
            examples += &format!("{silent} storages on live datanodes have not reported yet. ");
        }
        let dead = self.dead_nodes();
        if !dead.is_empty() {
            examples += &format!("Dead datanodes: {}. ", dead.join(", "));
        }
        self.safe_mode
            .message(self.now, self.progress(), &self.config, &examples)
    }

    /// Like [`Self::safe_mode_message`], but omits the examples to avoid searching the map.
    #[must_use]
    pub fn safe_mode_summary(&self) -> String {
        if self.import_is(ImportPhase::Abandoned) {
            return ABANDONED.into();
        }
        if self.newer.has_stale_metadata {
            return self.stale_metadata_message();
        }
        self.safe_mode
            .message(self.now, self.progress(), &self.config, "")
    }

    /// Enters safe mode manually. Only [`Self::leave_safe_mode`] can end it.
    pub fn enter_safe_mode(&mut self, now: Tick) {
        self.advance(now);
        self.safe_mode.enter();
        self.scan = None;
    }

    /// Leaves safe mode, even if blocks are still missing.
    pub fn leave_safe_mode(&mut self, now: Tick) {
        self.advance(now);
        if self.safe_mode.is_on() {
            self.safe_mode.leave();
            self.populate();
        }
    }
}

/// Statistics and listings.
impl BlockManager {
    /// Returns whether missing and under-replicated blocks can be counted. A standby does not
    /// evaluate them, and during startup safe mode most replicas have not been reported yet.
    pub(crate) fn redundancy_is_known(&self) -> bool {
        self.is_active() && !self.safe_mode.is_startup()
    }

    /// Returns the number of live DataNodes that are not stale.
    #[must_use]
    pub fn responsive_datanodes(&self) -> u64 {
        let live = self.nodes.alive.iter();
        live.filter(|node| !self.nodes.node(**node).stale).count() as u64
    }

    /// Returns the number of known DataNodes if every one of them is stale or dead, and 0 otherwise.
    #[must_use]
    pub fn datanodes_if_all_silent(&self, now: Tick) -> usize {
        // If the DataNodes themselves are down, the standby must notice first, or the active would
        // yield to it. The active therefore waits one extra heartbeat interval, because the standby
        // may have received a heartbeat up to that much later. The `stale` flags cannot be used
        // here, because each NameNode updates them on its own schedule.
        let mut limit_ms = self.config.stale_interval_ms;
        if self.is_active() {
            limit_ms = limit_ms.saturating_add(self.config.heartbeat_interval_ms);
        }
        let mut live = self.nodes.alive.iter();
        if live.all(|node| now.ms_since(self.nodes.node(*node).last_heartbeat) >= limit_ms) {
            self.nodes.alive.len() + self.dead_nodes().len()
        } else {
            0
        }
    }

    /// Returns counters summed over all partitions and DataNodes.
    #[must_use]
    pub fn stats(&self) -> BlockStats {
        let sum = |count_in: fn(&Partition) -> usize| {
            self.partitions
                .iter()
                .map(|p| count_in(p) as u64)
                .sum::<u64>()
        };
        let if_known = |count: u64| if self.redundancy_is_known() { count } else { 0 };
        let live = self.nodes.alive.iter().map(|node| self.nodes.node(*node));
        BlockStats {
            blocks: sum(|p| p.table.len()).saturating_sub(self.groups.hidden_entries),
            complete: self.totals.complete,
            safe: self.totals.safe,
            under_replicated: if_known(self.totals.under),
            missing: if_known(self.totals.missing),
            corrupt: sum(|p| p.corrupt.len()),
            pending_replication: sum(|p| p.pending.len()) + self.groups.running_jobs(),
            postponed: sum(|p| p.postponed.len()),
            pending_deletion: live.clone().map(|node| node.deletions.len() as u64).sum(),
            queued_reports: self.queued,
            future: self.newer.count(),
            live_datanodes: self.nodes.alive.len() as u64,
            stale_datanodes: live.clone().filter(|node| node.stale).count() as u64,
            dead_datanodes: self.dead_nodes().len() as u64,
            unreported_storages: self.unreported(),
            content_stale_storages: self.content_stale(),
        }
    }

    /// Returns the number of storages on live DataNodes that have not reported since this NameNode
    /// became active.
    fn content_stale(&self) -> u64 {
        let live = self.nodes.alive.iter().map(|node| self.nodes.node(*node));
        let storages = live.flat_map(|node| &node.storages);
        storages
            .map(|storage| self.nodes.storage(*storage))
            .filter(|storage| storage.content_stale && !storage.lost)
            .count() as u64
    }

    /// The number of live DataNodes.
    #[must_use]
    pub fn live_datanodes(&self) -> u64 {
        self.nodes.alive.len() as u64
    }

    fn dead_nodes(&self) -> Vec<&str> {
        let known = |at: &usize| {
            !self.nodes.nodes[*at].alive && self.nodes.is_known(u32::try_from(*at).unwrap_or(0))
        };
        (0..self.nodes.nodes.len())
            .filter(known)
            .map(|at| self.nodes.nodes[at].name.as_str())
            .collect()
    }

    /// Returns cluster statistics. Byte counts cover only live DataNodes. The caller fills in
    /// `inodes`.
    #[must_use]
    pub fn fs_stats(&self) -> FsStats {
        let counts = self.stats();
        let queued = |level: usize| -> u64 {
            let partitions = self.partitions.iter();
            partitions
                .map(|partition| partition.levels.0[level].len() as u64)
                .sum()
        };
        let groups = self.group_stats();
        // A badly distributed group is queued only if it can be improved.
        let badly_replicated =
            queued(crate::redundancy::BADLY_DISTRIBUTED).saturating_sub(self.groups.spreading);
        let mut stats = FsStats {
            under_replicated: counts.under_replicated,
            corrupt_blocks: counts.corrupt,
            missing_blocks: counts.missing,
            endangered_blocks: queued(crate::redundancy::HIGHEST),
            badly_distributed_blocks: badly_replicated + groups.badly_distributed,
            pending_deletion: counts.pending_deletion,
            future_replicas: counts.future,
            blocks: counts.blocks,
            map_bytes: self.map_bytes(),
            groups,
            import: self.import_summary().map(Box::new),
            ..FsStats::default()
        };
        for storage in &self.nodes.storages {
            if self.nodes.node(storage.node).alive && !storage.lost {
                stats.capacity = stats.capacity.saturating_add(storage.report.capacity);
                stats.used = stats.used.saturating_add(storage.report.pool_used);
                stats.remaining = stats.remaining.saturating_add(storage.report.remaining);
            }
        }
        stats
    }

    /// Fills in the `NamenodeStats` fields that describe blocks, DataNodes, safe mode and the
    /// epoch.
    pub fn fill_namenode_stats(&self, stats: &mut NamenodeStats) {
        let counts = self.stats();
        stats.misplaced_blocks = self.misplaced_blocks();
        stats.is_checking_policies = self.scan.is_some() || !self.is_populated();
        stats.epoch = self.epoch;
        stats.groups = self.group_stats();
        stats.safe_mode = self.in_safe_mode();
        stats.safe_blocks = counts.safe;
        stats.total_blocks = counts.complete;
        stats.under_replicated = counts.under_replicated;
        stats.corrupt = counts.corrupt;
        stats.missing = counts.missing;
        stats.pending_replication = counts.pending_replication;
        stats.postponed = counts.postponed;
        stats.pending_deletion = counts.pending_deletion;
        stats.pending_datanode_messages = counts.queued_reports;
        stats.live_datanodes = counts.live_datanodes;
        stats.refused_datanodes = self.refusals.count(self.now);
        stats.newer_replicas = counts.future;
    }

    /// Returns the detailed status of every DataNode, including dead and rejected ones, sorted by
    /// name.
    #[must_use]
    pub fn datanode_report(&self, now: Tick) -> Vec<DatanodeStatus> {
        let mut slow = self.slow_nodes();
        let mut replicas = alloc::vec![0_u64; self.nodes.storages.len()];
        for partition in self.partitions.iter() {
            for (sum, count) in replicas.iter_mut().zip(partition.table.counts()) {
                *sum += u64::from(*count);
            }
        }
        let mut report: Vec<DatanodeStatus> = (0..self.nodes.nodes.len() as u32)
            .filter(|node| self.nodes.is_known(*node))
            .map(|at| {
                let node = self.nodes.node(at);
                let state = match (node.alive, node.admin_state) {
                    (false, AdminState::InMaintenance { .. }) => DatanodeState::DeadInMaintenance,
                    (false, _) => DatanodeState::Dead,
                    (_, AdminState::Decommissioned) => DatanodeState::Decommissioned,
                    (_, AdminState::Decommissioning { .. }) => DatanodeState::Decommissioning,
                    (_, AdminState::InMaintenance { .. }) => DatanodeState::InMaintenance,
                    (_, AdminState::EnteringMaintenance { .. }) => {
                        DatanodeState::EnteringMaintenance
                    }
                    _ if node.stale => DatanodeState::Stale,
                    _ => DatanodeState::Live,
                };
                let storages = node.storages.iter();
                DatanodeStatus {
                    uuid: node.uuid,
                    name: node.name.clone(),
                    address: node.address,
                    http_address: node.http_address,
                    rack: self.nodes.racks[node.rack as usize].clone(),
                    state,
                    last_contact_ms: now.ms_since(node.last_heartbeat),
                    streams: node.streams,
                    failed_volumes: node.failed_volumes,
                    // Omit volumes that were removed from a live DataNode, but show failed ones.
                    storages: storages
                        .filter(|storage| {
                            let storage = self.nodes.storage(**storage);
                            !node.alive || !storage.lost || storage.report.failed
                        })
                        .map(|storage| self.nodes.storage(*storage).report.clone())
                        .collect(),
                    software: node.software.clone(),
                    held_up: Vec::new(),
                    shards: node.shards,
                    impairments: if node.alive {
                        node.impairments.clone()
                    } else {
                        Vec::new()
                    },
                    slow: slow.remove(&at).unwrap_or_default(),
                    replicas: node.storages.iter().map(|at| replicas[*at as usize]).sum(),
                }
            })
            .collect();
        report.extend(self.refusals.statuses(now));
        report.sort_by(|a, b| a.name.cmp(&b.name));
        report
    }

    /// Returns up to `limit` blocks that are waiting for replication, highest priority first.
    #[must_use]
    pub fn under_replicated(&self, limit: usize) -> Vec<StoredBlock> {
        (0..crate::redundancy::LEVELS)
            .filter(|level| ![MISPLACED, UPKEEP].contains(level))
            .flat_map(|level| {
                self.partitions
                    .iter()
                    .flat_map(move |p| p.levels.0[level].iter().filter_map(|key| stored(p, *key)))
            })
            .take(limit)
            .collect()
    }

    /// Returns up to `limit` blocks that have a corrupt replica.
    #[must_use]
    pub fn corrupt(&self, limit: usize) -> Vec<StoredBlock> {
        self.partitions
            .iter()
            .flat_map(|p| p.corrupt.keys().filter_map(|key| stored(p, *key)))
            .take(limit)
            .collect()
    }

    /// Returns a page of up to `limit` COMPLETE blocks that have no good replica. Also returns the
    /// cursor for the next page, which is `None` after the last page. Pass that cursor as `after`,
    /// or `None` for the first page. At most `scan_limit` blocks are examined, so a page can be short or
    /// empty even though more follow.
    #[must_use]
    pub fn missing(
        &self,
        after: Option<BlockId>,
        limit: usize,
        scan_limit: usize,
    ) -> (Vec<StoredBlock>, Option<BlockId>) {
        let (mut found, mut scan_limit) = (Vec::new(), scan_limit);
        let first = after.map_or(0, partition_of);
        if !self.redundancy_is_known() {
            return (found, None);
        }
        for (at, partition) in self.partitions.iter().enumerate().skip(first) {
            if partition.counters.missing == 0 && !self.groups.has_missing() {
                continue;
            }
            let table = &partition.table;
            let entries: Box<dyn Iterator<Item = &Entry>> = match after {
                Some(after) if at == first => Box::new(table.after(mix(after))),
                _ => Box::new(table.iter()),
            };
            for entry in entries {
                let is_missing = match entry.is_member() {
                    true => self.is_missing_member(unmix(entry.key)),
                    false => entry.is_complete() && partition.live(entry) == 0,
                };
                if is_missing {
                    found.extend(self.stored(unmix(entry.key)));
                }
                scan_limit = scan_limit.saturating_sub(1);
                if scan_limit == 0 || found.len() >= limit {
                    return (found, Some(unmix(entry.key)));
                }
            }
        }
        (found, None)
    }

    /// Estimates the block map's memory use in bytes, including spare capacity. This covers the
    /// tables, digests and unconfirmed replica locations from the image, but not the small side
    /// tables for corrupt, excess and pending replicas. Any user can request this figure, so it
    /// must be cheap to compute. It is extrapolated from a sample of the partitions, which are all
    /// similar in size.
    #[must_use]
    pub fn map_bytes(&self) -> u64 {
        const SAMPLE_SIZE: usize = 16;
        let sample = self
            .partitions
            .iter()
            .step_by(PARTITION_COUNT / SAMPLE_SIZE);
        let bytes: usize = sample
            .map(|p| p.table.allocated() + p.digests.allocated() + p.remembered.allocated())
            .sum();
        (bytes * PARTITION_COUNT / SAMPLE_SIZE + self.groups.allocated()) as u64
    }
}
