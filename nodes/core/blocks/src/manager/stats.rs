//! Statistics and listings for operators.

use super::BlockManager;
use crate::api::{BlockStats, StoredBlock, ZoneExposure};
use crate::datanodes::{AdminState, Flag, Total, slow_parts};
use crate::map::{
    ALL_KEYS, BADLY_DISTRIBUTED, Entry, HIGHEST, LEVELS, MISPLACED, Partition, UPKEEP,
};
use crate::schedule::NODES_PER_STEP;
use crate::stop_check::StopCheck;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::activity::Inventory;
use hadal_proto::admin::{DatanodeState, DatanodeStatus, NamenodeStats};
use hadal_proto::client::FsStats;
use hadal_proto::erasure::GroupStats;
use hadal_proto::sharing::{NodeShortage, Resource, Shortage};
use hadal_proto::storage::StorageType;
use hadal_proto::usage::Capacity;
use hadal_types::{
    BlockId, DatanodeUuid, Digest, PARTITION_COUNT, StorageUuid, Tick, mix, partition_of, unmix,
};

impl BlockManager {
    /// Returns the number of live DataNodes that are not silent.
    #[must_use]
    pub fn responsive_datanodes(&self) -> u64 {
        self.nodes.live().filter(|it| !it.is_silent()).count() as u64
    }

    fn datanodes_with(&self, flag: Flag) -> u64 {
        self.nodes.with_flag(flag).len() as u64
    }

    /// Returns the number of known DataNodes if every one of them is silent, and 0 otherwise.
    #[must_use]
    pub fn datanodes_if_all_silent(&self, now: Tick) -> usize {
        // If the DataNodes themselves are down, the standby must notice first, or the active would
        // yield to it. The active therefore waits one extra heartbeat interval, because the standby
        // may have received a heartbeat up to that much later. The `stale` flags cannot be used
        // here, because each NameNode updates them on its own schedule.
        const LIMIT_MIN_MS: u64 = 6_000;
        // The active yields only after its health checks have failed for two seconds, whereas the
        // standby tells it at once. Most of that time counts toward the extra interval.
        const HEALTH_CHECKS_MS: u64 = 1_500;
        let config = self.status.config();
        let two_heartbeats_ms = config.heartbeat_interval_ms.saturating_mul(2);
        let mut limit_ms = two_heartbeats_ms
            .max(LIMIT_MIN_MS)
            .min(config.stale_interval_ms);
        if self.status.is_active() {
            let interval_ms = config.heartbeat_interval_ms;
            limit_ms = limit_ms.saturating_add(interval_ms.saturating_sub(HEALTH_CHECKS_MS));
        }
        let mut live = self.nodes.alive().iter();
        if live.all(|node| now.ms_since(self.nodes.node(*node).last_heartbeat) >= limit_ms) {
            self.nodes.with_flag(Flag::Known).len()
        } else {
            0
        }
    }

    /// Returns counters summed over all partitions and DataNodes.
    #[must_use]
    pub fn stats(&self) -> BlockStats {
        let sum = |count_in: fn(&Partition) -> usize| {
            self.map
                .partitions()
                .iter()
                .map(|p| count_in(p) as u64)
                .sum::<u64>()
        };
        let totals = self.reader().totals();
        let if_known = |count: u64| {
            if self.status.redundancy_is_known() {
                count
            } else {
                0
            }
        };
        BlockStats {
            blocks: sum(|p| p.table().len()).saturating_sub(self.groups.hidden_entries()),
            complete: totals.complete,
            safe: totals.safe,
            under_replicated: if_known(totals.under),
            missing: if_known(totals.missing),
            corrupt: sum(|p| p.corrupt().len()),
            pending_replication: sum(|p| p.pending().len()) + self.groups.running_jobs(),
            postponed: sum(|p| p.postponed().len()),
            pending_deletion: self.nodes.pending_deletions(),
            queued_reports: self.map.queued(),
            future: self.status.newer().count(),
            live_datanodes: self.nodes.alive().len() as u64,
            stale_datanodes: self.datanodes_with(Flag::Stale),
            dead_datanodes: self.datanodes_with(Flag::Known) - self.live_datanodes(),
            unreported_storages: self.nodes.unreported(),
            content_stale_storages: self.nodes.content_stale(),
        }
    }

    /// Counts the data that depends on a single availability zone, without visiting any block.
    /// Returns `None` if the cluster has no zones, or if this NameNode has not examined all blocks,
    /// which only an active one does.
    #[must_use]
    pub fn availability_zone_exposure(&self) -> Option<ZoneExposure> {
        let is_scanning = self.schedule.scan().is_some()
            || self.sweeps.has_work()
            || self.groups.is_reviewing_all();
        (self.nodes.has_zones() && self.status.is_populated() && !is_scanning).then(|| {
            ZoneExposure {
                blocks: self
                    .map
                    .partitions()
                    .iter()
                    .map(|it| it.table().exposed())
                    .sum(),
                groups: self.groups.exposed(),
            }
        })
    }

    /// The number of DataNodes that placement has examined since startup.
    #[must_use]
    pub fn placement_probes(&self) -> u64 {
        self.placement.probes()
    }

    /// The number of attempts to schedule work for a queued block since the last role change.
    #[must_use]
    pub fn scheduling_attempts(&self) -> u64 {
        self.replication.attempts()
    }

    /// The number of live DataNodes.
    #[must_use]
    pub fn live_datanodes(&self) -> u64 {
        self.nodes.alive().len() as u64
    }

    /// Returns the free and the total bytes on live DataNodes, or `None` if there are none.
    #[must_use]
    pub fn free_and_total_space(&self) -> Option<(u64, u64)> {
        let total = self.nodes.total(Total::Capacity);
        (total > 0).then(|| (self.nodes.total(Total::Remaining), total))
    }

    /// Returns cluster statistics. Byte counts cover only live DataNodes. The caller fills in
    /// `inodes`.
    #[must_use]
    pub fn fs_stats(&self) -> FsStats {
        let counts = self.stats();
        let queued = |level| self.map.level_len(level);
        let groups = self.group_stats();
        // A badly distributed group is queued only if it can be improved.
        let badly_replicated = queued(BADLY_DISTRIBUTED).saturating_sub(self.groups.spreading());
        FsStats {
            capacity: self.nodes.total(Total::Capacity),
            used: self.nodes.total(Total::Used),
            remaining: self.nodes.total(Total::Remaining),
            under_replicated: counts.under_replicated,
            corrupt_blocks: counts.corrupt,
            missing_blocks: counts.missing,
            endangered_blocks: queued(HIGHEST),
            badly_distributed_blocks: badly_replicated + groups.badly_distributed,
            pending_deletion: counts.pending_deletion,
            future_replicas: counts.future,
            blocks: counts.blocks,
            map_bytes: self.map_bytes(),
            groups,
            import: self.import_summary().map(Box::new),
            ..FsStats::default()
        }
    }

    /// Fills in the `NamenodeStats` fields that describe blocks, DataNodes, safe mode and the
    /// epoch.
    pub fn fill_namenode_stats(&self, stats: &mut NamenodeStats) {
        let counts = self.stats();
        stats.misplaced_blocks = self.misplaced_blocks();
        stats.is_checking_policies =
            self.schedule.scan().is_some() || self.sweeps.has_work() || !self.status.is_populated();
        stats.is_zone_aware =
            self.status.config().placement != crate::config::PlacementPolicy::Racks;
        let exposure = self.availability_zone_exposure();
        stats.zone_exposure = exposure.map(|it| it.blocks + it.groups);
        stats.epoch = self.status.epoch();
        stats.groups = self.group_stats();
        stats.safe_mode = self.status.in_safe_mode();
        stats.safe_blocks = counts.safe;
        stats.total_blocks = counts.complete;
        stats.under_replicated = counts.under_replicated;
        stats.corrupt = counts.corrupt;
        stats.missing = counts.missing;
        stats.pending_replication = counts.pending_replication;
        stats.placement_probes = self.placement_probes();
        stats.postponed = counts.postponed;
        let partitions = self.map.partitions().iter();
        stats.inventory = Some(Inventory {
            knows_redundancy: self.status.redundancy_is_known(),
            excess_blocks: partitions.map(|it| it.excess_blocks() as u64).sum(),
            stale_storages: counts.content_stale_storages,
            ..Inventory::default()
        });
        stats.block_visits = self.block_visits();
        stats.pending_deletion = counts.pending_deletion;
        stats.pending_datanode_messages = counts.queued_reports;
        stats.live_datanodes = counts.live_datanodes;
        stats.traffic = self.nodes.traffic();
        stats.capacity = (counts.live_datanodes > 0).then(|| Capacity {
            used: self.nodes.total(Total::Used),
            remaining: self.nodes.total(Total::Remaining),
        });
        stats.refused_datanodes = self.refusals.count(self.status.now());
        stats.newer_replicas = counts.future;
    }

    /// Adds a batch of DataNodes to the search for the `worst` lack of disk space, which has no
    /// holder. `from` starts at 0, and the result is its next value, or `None` at the end.
    ///
    /// Each storage type of a DataNode is judged separately, and is exhausted if no volume has room
    /// for a block of `block_size` bytes.
    #[must_use]
    pub fn find_disk_shortage(
        &self,
        block_size: u64,
        from: usize,
        worst: &mut Option<NodeShortage>,
    ) -> Option<usize> {
        let is_cluster_low = self.nodes.total(Total::Remaining) < self.nodes.total(Total::Used) / 9;
        let mut found = Vec::new();
        for node in self.nodes.all().iter().skip(from).take(NODES_PER_STEP) {
            // A hung volume is recorded as having no room.
            if !node.alive
                || !node.impairments.is_empty()
                || !matches!(node.admin_state, AdminState::Normal)
            {
                continue;
            }
            for storage_type in StorageType::ALL {
                let (mut limit, mut remaining, mut roomiest) = (0_u64, 0_u64, 0_u64);
                let mut could_fit = false;
                let storages = node.storages.iter().map(|it| self.nodes.storage(*it));
                for it in storages.filter(|it| !it.lost && it.report.storage_type == storage_type) {
                    limit = limit.saturating_add(it.report.capacity);
                    remaining = remaining.saturating_add(it.report.remaining);
                    roomiest = roomiest.max(it.report.remaining);
                    could_fit |= it.report.capacity >= block_size;
                }
                // A volume that is smaller than a block can still take smaller blocks.
                let is_exhausted = roomiest < block_size && (could_fit || remaining < limit / 2);
                if is_exhausted || remaining < limit / if is_cluster_low { 10 } else { 100 } {
                    let shortage = Shortage {
                        resource: Resource::DiskSpace,
                        used: limit.saturating_sub(remaining),
                        limit,
                        is_exhausted,
                        holder: None,
                    };
                    found.push((node.name.as_str(), shortage));
                }
            }
        }
        let earlier = worst.take();
        let earlier = earlier
            .iter()
            .map(|it| (it.node.as_str(), &it.shortage, it.other_nodes));
        let found = found.iter().map(|(node, it)| (*node, it, 0));
        *worst = NodeShortage::worst(earlier.chain(found)).pop();
        let next = from + NODES_PER_STEP;
        (next < self.nodes.all().len()).then_some(next)
    }

    /// Returns the detailed status of every DataNode, including dead and rejected ones, sorted by
    /// name.
    #[must_use]
    pub fn datanode_report(&self, now: Tick) -> Vec<DatanodeStatus> {
        let names = self.datanode_names("", usize::MAX).into_iter();
        let statuses = names.filter_map(|it| self.datanode_status(now, it));
        self.with_refused_datanodes(now, statuses.collect())
    }

    /// Adds the DataNodes that were rejected recently to a report that is sorted by name.
    #[must_use]
    pub fn with_refused_datanodes(
        &self,
        now: Tick,
        mut report: Vec<DatanodeStatus>,
    ) -> Vec<DatanodeStatus> {
        report.extend(self.refusals.statuses(now));
        report.sort_by(|a, b| a.name.cmp(&b.name));
        report
    }

    /// Returns the detailed status of a DataNode that has registered. The caller fills in `held_up`.
    #[must_use]
    pub fn datanode_status(&self, now: Tick, name: &str) -> Option<DatanodeStatus> {
        let at = self.nodes.find_name(name)?;
        let node = self.nodes.node(at);
        let state = match (node.alive, node.admin_state) {
            (false, AdminState::InMaintenance { .. }) => DatanodeState::DeadInMaintenance,
            (false, _) => DatanodeState::Dead,
            (_, AdminState::Decommissioned) => DatanodeState::Decommissioned,
            (_, AdminState::Decommissioning { .. }) => DatanodeState::Decommissioning,
            (_, AdminState::InMaintenance { .. }) => DatanodeState::InMaintenance,
            (_, AdminState::EnteringMaintenance { .. }) => DatanodeState::EnteringMaintenance,
            _ if node.is_stale() => DatanodeState::Stale,
            _ => DatanodeState::Live,
        };
        let storages = node.storages.iter();
        let reports = storages
            .clone()
            .filter_map(|it| self.nodes.storage(*it).reported_at);
        Some(DatanodeStatus {
            uuid: node.uuid,
            name: node.name.clone(),
            address: node.address,
            http_address: node.http_address,
            host_name: node.host_name.clone(),
            rack: self.nodes.racks()[node.rack as usize].clone(),
            state,
            last_contact_ms: now.ms_since(node.last_heartbeat),
            last_report_ms: reports.map(|it| now.ms_since(it)).min(),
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
            slow: slow_parts(&self.nodes, at),
            health: Some(node.health()),
            replicas: node
                .storages
                .iter()
                .map(|at| self.map.replica_count(*at) as u64)
                .sum(),
        })
    }

    /// Continues a check, begun `elapsed_ms` ago, of whether DataNodes can be stopped.
    #[must_use]
    pub fn stop_check(&self, now: Tick, elapsed_ms: u64) -> StopCheck<'_> {
        StopCheck::new(self.reader(), now, elapsed_ms)
    }

    /// Returns up to `limit` blocks that are waiting for replication, highest priority first.
    #[must_use]
    pub fn under_replicated(&self, limit: usize) -> Vec<StoredBlock> {
        (0..LEVELS)
            .filter(|level| ![MISPLACED, UPKEEP].contains(level))
            .flat_map(|level| {
                self.map
                    .partitions()
                    .iter()
                    .flat_map(move |p| p.levels()[level].iter().filter_map(|key| p.stored(*key)))
            })
            .take(limit)
            .collect()
    }

    /// Returns up to `limit` blocks that have a corrupt replica.
    #[must_use]
    pub fn corrupt(&self, limit: usize) -> Vec<StoredBlock> {
        self.map
            .partitions()
            .iter()
            .flat_map(|p| p.corrupt().keys().filter_map(|key| p.stored(*key)))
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
        if !self.status.redundancy_is_known() {
            return (found, None);
        }
        for (at, partition) in self.map.partitions().iter().enumerate().skip(first) {
            if partition.counters().missing == 0 && !self.groups.has_missing() {
                continue;
            }
            let table = partition.table();
            let entries: Box<dyn Iterator<Item = &Entry>> = match after {
                // A lost group is listed under its first member, which may itself be intact.
                _ if !self.groups.has_missing() => {
                    let after = after.filter(|_| at == first).map(mix);
                    Box::new(
                        table
                            .flagged(after.unwrap_or(0))
                            .filter(move |it| Some(it.key) != after),
                    )
                }

                Some(after) if at == first => Box::new(table.after(mix(after))),
                _ => Box::new(table.iter()),
            };
            for entry in entries {
                let is_missing = match entry.is_member() {
                    true => self.groups.is_missing_member(unmix(entry.key)),
                    false => entry.is_complete() && partition.live(entry) == 0,
                };
                if is_missing {
                    found.extend(self.reader().stored(unmix(entry.key)));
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
            .map
            .partitions()
            .iter()
            .step_by(PARTITION_COUNT / SAMPLE_SIZE);
        let bytes: usize = sample.map(Partition::allocated).sum();
        (bytes * PARTITION_COUNT / SAMPLE_SIZE + self.map.index_bytes() + self.groups.allocated())
            as u64
    }

    /// Returns the number of replicas that DataNodes have yet to delete.
    #[must_use]
    pub fn pending_deletions(&self) -> u64 {
        self.nodes.pending_deletions()
    }

    /// Returns the counters for erasure coding. As with blocks, damage is counted only on an active
    /// NameNode that has left startup safe mode.
    #[must_use]
    pub fn group_stats(&self) -> GroupStats {
        let all = self.groups.stats();
        if !self.status.redundancy_is_known() {
            return GroupStats {
                striped: all.striped,
                converted: all.converted,
                converting: all.converting,
                unverified: all.unverified,
                ..GroupStats::default()
            };
        }
        GroupStats {
            pending_deletion: self.nodes.pending_internal_deletions(),
            ..all
        }
    }

    /// Returns the number of blocks with a replica that must move to another storage type.
    #[must_use]
    pub fn misplaced_blocks(&self) -> u64 {
        self.map.level_len(MISPLACED)
    }

    /// Returns the digest of what a storage is believed to hold, or `None` if the storage is
    /// unknown. Intended for diagnostics and tests.
    #[must_use]
    pub fn storage_digest(&self, datanode: DatanodeUuid, storage: StorageUuid) -> Option<Digest> {
        let storage = self.nodes.storage_of(datanode, storage)?;
        Some(
            self.map
                .digests(&self.nodes, storage, 1, &[ALL_KEYS])
                .get(0),
        )
    }

    /// Describes everything known about a block's replicas, one per line. Intended for diagnostics
    /// and tests.
    #[must_use]
    pub fn replica_lines(&self, block: BlockId) -> Vec<String> {
        self.map.replica_lines(&self.nodes, block)
    }

    /// Returns the number of times that a block's entry has been looked up or iterated over since
    /// the image was loaded, which measures work independently of the machine.
    #[must_use]
    pub fn block_visits(&self) -> u64 {
        self.map.visits()
    }

    /// Returns whether the digests, the index by storage and the flags match the block map. This
    /// scans the whole map and is intended for tests.
    #[must_use]
    pub fn digests_are_consistent(&self) -> bool {
        let (view, mut partitions) = (self.reader().view(), self.map.partitions().iter());
        self.map.digests_are_consistent()
            && (self.sweeps.has_work() || partitions.all(|it| it.flags_are_consistent(&view)))
    }
}
