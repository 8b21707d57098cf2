//! The life of a storage, and the space and transfer capacity that are reserved on it.

use super::admin::Standing;
use super::{NODE_STORAGES_MAX, Registry, STORAGES_MAX, Storage, Total};
use alloc::format;
use hadal_proto::datanode::StorageReport;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{StorageUuid, Tick};

/// The bytes transferred to a DataNode that its reported free space may not reflect yet.
#[derive(Debug, Default)]
pub(crate) struct Incoming {
    outstanding: u64,
    /// The transfers that ended in this heartbeat interval and in the previous one. A heartbeat can
    /// arrive after the report of a replica, even though it was sent earlier.
    ended: [u64; 2],
}

impl Incoming {
    pub(crate) fn start(&mut self, bytes: u64) {
        self.outstanding += bytes;
    }

    fn end(&mut self, bytes: u64) {
        // The sum stays the same, so the node's room does not change.
        let bytes = bytes.min(self.outstanding);
        self.outstanding -= bytes;
        self.ended[0] += bytes;
    }

    pub(crate) fn note_heartbeat(&mut self) {
        self.ended = [0, self.ended[0]];
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.outstanding + self.ended[0] + self.ended[1]
    }
}

impl Registry {
    /// Returns whether another storage can be added. The block map has a limited number of storage
    /// indices.
    pub(crate) fn has_room(&self) -> bool {
        self.storages.len() < STORAGES_MAX
    }

    /// Returns the index of a DataNode's storage. A new storage is added as content stale and
    /// unreported.
    ///
    /// # Panics
    ///
    /// Panics if the storage is new and there is no room for it (see [`Self::has_room`]).
    fn find_or_add_storage(&mut self, node: u32, report: &StorageReport) -> u32 {
        if let Some(storage) = self.find_storage(node, report.storage) {
            return storage;
        }
        let storage = self.storages.len();
        assert!(
            self.has_room(),
            "a NameNode supports at most {STORAGES_MAX} storages"
        );
        let storage = storage as u32;
        let owner = self.node(node).uuid;
        let remembered = self.remembered.remove(&(owner, report.storage));
        self.sites.push((self.node(node).rack, report.storage_type));
        self.storages.push(Storage {
            uuid: report.storage,
            node,
            report: report.clone(),
            reported: false,
            reported_at: None,
            content_stale: true,
            has_unknown: false,
            departures: 0,
            scheduled: 0,
            scheduled_blocks: 0,
            lost: false,
            unreadable_since: None,
            slow: None,
            remembered,
        });
        self.node_mut(node).storages.push(storage);
        storage
    }

    /// Returns the index of a storage, adding the storage if it is new and the limits allow it.
    pub(crate) fn admit_storage(
        &mut self,
        node: u32,
        report: &StorageReport,
    ) -> Result<u32, Fault> {
        if self.find_storage(node, report.storage).is_none() {
            let name = &self.node(node).name;
            if self.node(node).storages.len() >= NODE_STORAGES_MAX {
                return Err(too_many_storages(name));
            }
            if !self.has_room() {
                return Err(storage_limit_reached(name));
            }
        }
        Ok(self.find_or_add_storage(node, report))
    }

    /// Returns the index of a storage named in an incremental or full report, adding the storage if
    /// it is new.
    pub(crate) fn storage_for(&mut self, node: u32, storage: StorageUuid) -> Result<u32, Fault> {
        if let Some(known) = self.find_storage(node, storage) {
            return Ok(known);
        }
        let report = StorageReport {
            storage,
            ..StorageReport::default()
        };
        let storage = self.admit_storage(node, &report)?;
        self.refresh_storage(storage, &report);
        self.reindex(node);
        Ok(storage)
    }

    /// Marks a storage as unreported, and optionally as content stale.
    pub(crate) fn await_report(&mut self, storage: u32, is_content_stale: bool) {
        let entry = self.storage_mut(storage);
        entry.reported = false;
        entry.content_stale |= is_content_stale;
        if self.owner(storage).alive {
            self.reindex(self.node_of(storage));
        }
    }

    /// Records a complete report. Returns whether the storage has stopped being content stale.
    pub(crate) fn note_reported(
        &mut self,
        now: Tick,
        storage: u32,
        is_current_epoch: bool,
    ) -> bool {
        let entry = self.storage_mut(storage);
        entry.reported = true;
        entry.reported_at = Some(now);
        // If the entire report was generated after the DataNode acknowledged this epoch, its
        // replicas can be relied on: the node has ignored previous actives' deletions since then.
        let is_cleared = is_current_epoch && core::mem::take(&mut entry.content_stale);
        let (node, is_stale, has_unknown) = (entry.node, entry.content_stale, entry.has_unknown);
        // A report that was already in flight uses up the request for a new one, so ask again.
        // That is pointless for orphans while there is little room for their deletions.
        let has_room = self.node(node).deletions.len() < self.config.deletions_max / 2;
        if is_stale || (has_unknown && has_room) {
            self.node_mut(node).report_requested = false;
        }
        self.reindex(node);
        is_cleared
    }

    pub(crate) fn set_has_unknown(&mut self, storage: u32, has_unknown: bool) {
        self.storage_mut(storage).has_unknown = has_unknown;
    }

    /// Marks a storage as lost. Its replicas stay in the map until [`Self::note_departed`].
    pub(crate) fn mark_storage_lost(&mut self, storage: u32) {
        let entry = self.storage_mut(storage);
        entry.lost = true;
        entry.has_unknown = false;
        entry.departures += 1;
        // The registration or heartbeat that shows the loss has just arrived.
        let node = self.node_mut(self.node_of(storage));
        node.storage_lost_at = node.last_heartbeat;
        self.await_report(storage, true);
    }

    /// Returns whether a storage's replicas are still being removed. No new replicas are accepted
    /// from the storage until removal finishes.
    pub(crate) fn is_departing(&self, storage: u32) -> bool {
        self.storage(storage).departures > 0
    }

    /// Records that the replicas of a lost storage have been removed from the map.
    pub(crate) fn note_departed(&mut self, storage: u32) {
        self.storage_mut(storage).departures -= 1;
    }

    /// Puts a lost storage back in use.
    pub(crate) fn revive_storage(&mut self, storage: u32) {
        debug_assert!(!self.is_departing(storage));
        self.storage_mut(storage).lost = false;
        self.await_report(storage, true);
    }

    /// Stops showing a lost storage as failed, because its DataNode no longer has it.
    pub(crate) fn forget_storage_failure(&mut self, storage: u32) {
        self.storage_mut(storage).report.failed = false;
    }

    /// Returns the number of live storages that have not sent a full report since their DataNode
    /// registered.
    pub(crate) fn unreported(&self) -> u64 {
        self.total(Total::Unreported)
    }

    /// Returns the number of storages on live DataNodes that have not reported since this NameNode
    /// became active.
    pub(crate) fn content_stale(&self) -> u64 {
        self.total(Total::ContentStale)
    }

    /// Returns whether a storage is readable and in service.
    pub(crate) fn is_serving(&self, storage: u32) -> bool {
        self.is_usable(storage) && !self.is_unreadable(storage) && !self.owner(storage).is_leaving()
    }

    /// Returns whether a storage is reliable enough that other copies of its replicas can be
    /// deleted.
    pub(crate) fn is_dependable(&self, storage: u32) -> bool {
        self.is_serving(storage)
            && !self.storage(storage).content_stale
            && !self.owner(storage).is_stale()
    }

    /// Returns whether a storage's DataNode is in service or expected to return from maintenance.
    pub(crate) fn is_staying(&self, storage: u32) -> bool {
        self.owner(storage).admin_state.standing() != Standing::Leaving
    }

    /// Updates a storage's statistics from a heartbeat or registration. Call [`Self::reindex`]
    /// after the last storage.
    pub(crate) fn refresh_storage(&mut self, storage: u32, report: &StorageReport) {
        self.sites[storage as usize].1 = report.storage_type;
        self.seen_types[report.storage_type as usize] = true;
        let entry = self.storage_mut(storage);
        entry.report = report.clone();
        entry.scheduled = 0;
        entry.scheduled_blocks = 0;
    }

    /// Reserves space for a block that was placed on a storage.
    pub(crate) fn note_scheduled(&mut self, storage: u32, bytes: u64) {
        let entry = self.storage_mut(storage);
        entry.scheduled = entry.scheduled.saturating_add(bytes);
        entry.scheduled_blocks += 1;
        super::slow_nodes::count_placement(self, storage);
        self.reindex_rooms(self.node_of(storage));
    }

    /// Releases one block's share of the reserved space. Call this when a block that was placed on
    /// this storage arrives. Each block reserves the full block size, although most are smaller. If
    /// reservations were held until the next heartbeat, many small files would make the storage
    /// look full.
    pub(crate) fn note_received(&mut self, storage: u32) {
        let entry = self.storage_mut(storage);
        if let Some(average) = entry.scheduled.checked_div(entry.scheduled_blocks) {
            entry.scheduled -= average;
            entry.scheduled_blocks -= 1;
            self.reindex_rooms(self.node_of(storage));
        }
    }

    /// Takes `parts` of each DataNode's window, and `length` bytes on each storage in `targets`.
    pub(crate) fn reserve_transfer(
        &mut self,
        source: u32,
        targets: &[u32],
        parts: u32,
        length: u64,
    ) {
        for storage in targets {
            let node = self.node_of(*storage);
            self.node_mut(node).receiving += parts;
            self.node_mut(node).incoming.start(length);
            self.note_scheduled(*storage, length);
            self.reindex_windows(node);
        }
        self.node_mut(source).sending += parts;
        self.reindex_windows(source);
    }

    pub(crate) fn release_source(&mut self, node: u32, parts: u32) {
        let entry = self.node_mut(node);
        entry.sending = entry.sending.saturating_sub(parts);
        self.reindex_windows(node);
    }

    pub(crate) fn release_target(&mut self, node: u32, parts: u32, bytes: u64) {
        let entry = self.node_mut(node);
        entry.receiving = entry.receiving.saturating_sub(parts);
        entry.incoming.end(bytes);
        self.reindex_windows(node);
    }

    /// Returns whether a storage is in service and not content stale, so that replicas can move.
    pub(crate) fn is_settled(&self, storage: u32) -> bool {
        self.is_usable(storage)
            && !self.storage(storage).content_stale
            && !self.owner(storage).is_leaving()
    }
}

pub(super) fn too_many_storages(name: &str) -> Fault {
    Fault::new(
        FaultClass::BadRequest,
        format!("datanode {name} has more than {NODE_STORAGES_MAX} storages"),
    )
}

fn storage_limit_reached(name: &str) -> Fault {
    Fault::new(
        FaultClass::BadRequest,
        format!(
            "cannot add a storage for datanode {name}: this namenode has reached its limit of \
             {STORAGES_MAX} storages since startup; restart it to clear the storages that no \
             longer exist"
        ),
    )
}
