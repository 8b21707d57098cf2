//! The block manager, which owns the parts and lends each one what it needs for a call.

/// Like [`BlockManager::editor`], but leaves the other parts free to be borrowed.
macro_rules! editor {
    ($manager:ident) => {
        crate::editor::Editor::new(
            &mut $manager.status,
            &mut $manager.map,
            &mut $manager.nodes,
            &mut $manager.groups,
            &mut $manager.schedule,
            &mut $manager.events,
        )
    };
}

mod balance;
mod edits;
mod files;
mod hosts;
mod jobs;
mod metasave;
mod modes;
mod requests;
mod stats;

pub use metasave::MetasaveCursor;

use crate::api::BlockEvent;
use crate::backlog::Backlog;
use crate::config::BlockConfig;
use crate::datanodes::{Refusals, Registry};
use crate::decommission::Decommission;
use crate::departures::Departures;
use crate::editor::Editor;
use crate::events::Events;
use crate::group_table::{Groups, Kind};
use crate::map::{BlockMap, Helpers, Sorted, Sorting, Staged};
use crate::placement::Placement;
use crate::reader::Reader;
use crate::replication::Replication;
use crate::reports::Reports;
use crate::schedule::{Schedule, Timer};
use crate::status::{Promotion, Status};
use crate::sweeps::Sweeps;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use hadal_proto::datanode::Claim;
use hadal_proto::erasure::BlockGroup;
use hadal_types::{
    Block, BlockId, DatanodeUuid, DigestKey, Epoch, HaState, InodeId, NamespaceInfo,
    PARTITION_COUNT, StorageUuid, Tick, TxId, mix, unmix,
};

/// Everything the NameNode knows about blocks and DataNodes.
#[derive(Debug)]
pub struct BlockManager {
    events: Events,
    schedule: Schedule,
    status: Status,
    nodes: Registry,
    refusals: Refusals,
    placement: Placement,
    map: BlockMap,
    groups: Groups,
    backlog: Backlog,
    sweeps: Sweeps,
    reports: Reports,
    replication: Replication,
    departures: Departures,
    decommission: Decommission,
    /// The DataNodes to which the latest host lists have yet to be applied.
    awaiting_hosts: Range<u32>,
}

impl BlockManager {
    fn reader(&self) -> Reader<'_> {
        Reader {
            status: &self.status,
            nodes: &self.nodes,
            map: &self.map,
            groups: &self.groups,
        }
    }

    fn editor(&mut self) -> Editor<'_> {
        editor!(self)
    }
}

/// Startup and role changes.
impl BlockManager {
    /// Creates an empty block map that is in startup safe mode and not active. `seed` randomizes
    /// placement.
    #[must_use]
    pub fn new(mut config: BlockConfig, info: NamespaceInfo, seed: u64) -> Self {
        config.min_replication = config.min_replication.max(1);
        let mut schedule = Schedule::default();
        schedule.set(Timer::Round, Tick(0));
        Self {
            placement: Placement::new(&config, seed),
            map: BlockMap::new(DigestKey::new(&info)),
            nodes: Registry::new(config.clone()),
            status: Status::new(config, info),
            schedule,
            events: Events::default(),
            refusals: Refusals::default(),
            groups: Groups::default(),
            backlog: Backlog::default(),
            sweeps: Sweeps::default(),
            reports: Reports::default(),
            replication: Replication::default(),
            departures: Departures::default(),
            decommission: Decommission::default(),
            awaiting_hosts: 0..0,
        }
    }

    /// Calls [`Self::begin`] and [`Self::start_counting`]. Use this once both the image and the
    /// edits are loaded.
    pub fn start(&mut self, now: Tick) {
        self.begin(now);
        self.start_counting(now);
    }

    /// Starts counting blocks for safe mode. Call this once all edits known to be committed have
    /// been applied. If there are no blocks, safe mode ends immediately.
    pub fn start_counting(&mut self, now: Tick) {
        self.status.advance(now);
        self.status.safe_mode_mut().start();
        self.editor().check_safe_mode();
    }

    /// Marks the image as loaded, so that DataNodes can report. Safe mode does not count blocks
    /// until [`Self::start_counting`] is called, because most blocks may be in edits that have not
    /// been applied yet.
    pub fn begin(&mut self, now: Tick) {
        self.status.advance(now);
        for at in 0..PARTITION_COUNT {
            self.editor().with_partition(at, |_, _| {});
        }
        let deadline = now.after_ms(self.status.config().dead_interval_ms);
        self.schedule.set(Timer::Registration, deadline);
        let next_round = now.after_ms(self.status.config().replication_interval_ms);
        self.schedule.set(Timer::Round, next_round);
    }

    /// Becomes active in `epoch`, without blocking. This restarts command numbering at 1, and
    /// begins to [apply queued reports](Self::is_replaying_reports). A background scan then fills
    /// the replication queues. Every storage becomes *content stale*, because the previous active
    /// may have issued deletions that this NameNode does not know about.
    pub fn become_active(&mut self, now: Tick, epoch: Epoch) {
        self.change_role(now, HaState::Active, epoch);
        self.status.set_promotion(Some(Promotion::ReplayingReports));
        self.replay_reports();
    }

    /// Returns whether this NameNode is active, but has yet to apply reports that it queued as a
    /// standby. Until [`Self::handle_timeout`] has applied them all, the caller must neither serve
    /// clients nor change blocks. DataNodes may call, and take this NameNode for a standby.
    #[must_use]
    pub fn is_replaying_reports(&self) -> bool {
        self.status.is_replaying_reports()
    }

    /// Applies the queued reports of up to `scan_batch` blocks. New reports are queued only behind
    /// others for the same replica, so the number of blocks never grows.
    fn replay_reports(&mut self) {
        let queued = self
            .map
            .partitions()
            .iter()
            .flat_map(|it| it.queued().keys());
        let batch = self.status.config().scan_batch.max(1);
        let keys: Vec<u64> = queued.copied().take(batch).collect();
        for key in keys {
            self.editor().with(unmix(key), |partition, cx| {
                partition.replay_queued(key, cx);
            });
        }
        if self
            .map
            .partitions()
            .iter()
            .all(|it| it.queued().is_empty())
        {
            self.status
                .set_promotion(Some(Promotion::ForgettingDecisions));
            self.try_finish_promotion();
            self.editor().check_safe_mode();
        }
    }

    fn try_finish_promotion(&mut self) {
        debug_assert!(!self.is_replaying_reports());
        if self.status.is_promoting() && !self.sweeps.has_old_decisions() {
            self.status.set_promotion(None);
            self.editor().populate();
        }
    }

    /// Switches to `state`, which can be any role except active. Replication queues, commands and
    /// pending deletions are dropped, because the next active makes its own decisions.
    pub fn become_standby(&mut self, now: Tick, state: HaState) {
        let state = if state == HaState::Active {
            HaState::Standby
        } else {
            state
        };
        self.change_role(now, state, Epoch(0));
    }

    fn change_role(&mut self, now: Tick, role: HaState, epoch: Epoch) {
        let was_active = self.status.is_active();
        self.status.set_role(now, role, epoch);
        self.schedule.set_scan(None);
        self.replication = Replication::default();
        self.schedule.waiting.clear(&mut self.schedule.garbage);
        self.groups.forget_decisions(&mut self.schedule.garbage);
        if was_active {
            self.sweeps.step_down(&mut editor!(self));
        }
        self.nodes
            .restart_commands(epoch, &mut self.schedule.garbage);
    }

    /// Returns whether every live DataNode has fully reported all of its storages, so that no block
    /// would be missing after a promotion.
    #[must_use]
    pub fn ready_to_become_active(&self) -> bool {
        self.nodes.unreported() == 0
    }

    /// Returns the claim to send to DataNodes: the role, the epoch and the last txid known to be
    /// committed.
    #[must_use]
    pub fn claim(&self, committed: TxId) -> Claim {
        self.status.claim(committed)
    }

    /// Returns the next event to log or act on.
    pub fn poll_event(&mut self) -> Option<BlockEvent> {
        self.events.pop()
    }

    /// Sets the threads that help process large reports.
    pub fn set_helpers(&mut self, helpers: Arc<dyn Helpers>) {
        self.map.set_helpers(helpers);
    }
}

/// Loading and saving images.
impl BlockManager {
    /// Sets the image's storage list. The indices passed to [`Self::load_remembered`] and
    /// [`Staged::push`] refer to this list. Call this before loading any blocks.
    pub fn remember_storages(&mut self, storages: Vec<(DatanodeUuid, StorageUuid)>) {
        self.nodes.remember(storages);
    }

    /// Reserves capacity for `blocks` blocks to be added with [`Self::load`].
    pub fn reserve(&mut self, blocks: u64) {
        self.map.reserve(blocks);
    }

    /// Loads a block from the image. `open` is true for the last block of an open file, and all
    /// other blocks are COMPLETE. Loading is cheapest if it finishes before the first edit or
    /// DataNode message, because a partition sorts its blocks on first use.
    pub fn load(&mut self, block: Block, inode: InodeId, replication: u16, open: bool) {
        self.map
            .load_remembered(block, inode, replication, open, &[]);
    }

    /// Like [`Self::load`], but also takes the storages that held a replica when the image was
    /// written, as indices into the list passed to [`Self::remember_storages`]. These locations are
    /// not used until a digest from the storage confirms them.
    pub fn load_remembered(
        &mut self,
        block: Block,
        inode: InodeId,
        replication: u16,
        open: bool,
        image_indices: &[u32],
    ) {
        self.map
            .load_remembered(block, inode, replication, open, image_indices);
    }

    /// Loads a batch of blocks, with the same effect as calling [`Self::load_remembered`] for each.
    pub fn stage(&mut self, staged: Staged) {
        for &(block, policy, open) in &staged.striped {
            let kind = Kind::Striped { is_complete: !open };
            self.groups.insert(BlockGroup::striped(block, policy), kind);
        }
        self.map.stage(staged);
    }

    /// Takes the unsorted partitions out of the map. Each must be returned with
    /// [`Self::handle_sorted`] before the map is used again.
    pub fn take_sorting(&mut self) -> Vec<Sorting> {
        self.map.take_sorting(&self.status)
    }

    /// Returns a sorted partition to the map.
    ///
    /// # Panics
    /// Panics if no partition was taken out.
    pub fn handle_sorted(&mut self, sorted: Sorted) {
        self.map.handle_sorted(sorted);
    }

    /// Returns all storages, indexed by the storage numbers that [`Self::for_each_replica`] yields.
    /// Lost storages are `None`.
    #[must_use]
    pub fn storages(&self) -> Vec<Option<(DatanodeUuid, StorageUuid)>> {
        self.nodes
            .storages()
            .iter()
            .map(|storage| {
                let known = !storage.lost && self.nodes.is_known(storage.node);
                known.then(|| (self.nodes.node(storage.node).uuid, storage.uuid))
            })
            .collect()
    }

    /// Calls `f` with the storage of each good FINALIZED replica of a block. Unconfirmed locations
    /// are skipped.
    pub fn for_each_replica(&self, block: BlockId, f: impl FnMut(u32)) {
        let table = self.map.partition_of(block).table();
        if let Some(entry) = table.get(mix(block)) {
            table.replicas_of(entry).for_each(f);
        }
    }

    /// Makes the next lookups of these blocks several times faster, by loading their entries into
    /// the processor's cache together. This works for up to a few thousand blocks.
    pub fn prefetch(&self, blocks: impl Iterator<Item = BlockId>) {
        self.map.prefetch(&blocks.map(mix).collect::<Vec<_>>());
    }

    /// Returns the number of remembered locations that have not been confirmed yet.
    #[must_use]
    pub fn unconfirmed(&self) -> u64 {
        self.map.unconfirmed()
    }
}
