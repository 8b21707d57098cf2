//! [`Namesystem`]: how it begins, what is read from it, its timers, and the edits that it makes.

mod calls;
mod role;

use crate::barrier::Barrier;
use crate::committed_view::CommittedView;
use crate::config::NamesystemConfig;
use crate::context::Context;
use crate::effect::{Effect, forward};
use crate::history::History;
use crate::holders::Holders;
use crate::image::Loaded;
use crate::lease::Leases;
use crate::lease_monitor::LeaseMonitor;
use crate::ops::HeldRecoveries;
use crate::output::{Event, Output};
use crate::path::Resolved;
use crate::retry::RetryCache;
use crate::standby_reads::StandbyReads;
use crate::state::{Counters, Format, State, View};
use crate::tree::Tree;
use crate::upgrade::UpgradeProgress;
use crate::walks::Walks;
use alloc::borrow::Cow;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_blocks::{BlockConfig, BlockEvent, BlockManager, Helpers, HostLists, Sorted, Sorting};
use hadal_proto::edit::{Edit, EditOp};
use hadal_types::{BlockId, CallId, ClientId, Epoch, HaState, InodeId, Planted, Tick, TxId};

/// The namespace of one NameNode: tree, leases, retry cache, edits and commit barrier, with the block manager
/// underneath. The crate's documentation shows how a driver uses it.
pub struct Namesystem {
    pub(crate) config: NamesystemConfig,
    pub(crate) state: State,
    pub(crate) blocks: BlockManager,
    pub(crate) barrier: Barrier,
    holders: Holders,
    pub(crate) ha: HaState,
    pub(crate) epoch: Epoch,
    pub(crate) lease_monitor: LeaseMonitor,
    pub(crate) held_recoveries: HeldRecoveries,
    pub(crate) upgrade: UpgradeProgress,
    /// Used while standby or observer.
    pub(crate) standby_reads: StandbyReads,
    /// Effects of the edit that is being applied. Empty in between; it keeps its memory for the next edit.
    effects: Vec<Effect>,
    has_caught_up: bool,
    pub(crate) active_hint: String,
    pub(crate) last_checkpoint: TxId,
    /// Only while active and configured [`NamesystemConfig::alone`].
    committed_view: Option<CommittedView>,
    pub(crate) walks: Walks,
    /// The last `Reclaim` edit made here.
    pub(crate) reclaimed: TxId,
    /// The next `Reclaim` edit is made no sooner than this.
    pub(crate) next_reclaim: Tick,
}

/// Life cycle: format, image, journal.
impl Namesystem {
    /// A freshly formatted namespace at txid 0: just a root directory owned by the superuser. It is the same on every
    /// NameNode of the namespace, because its times are those of the format. `seed` drives block placement.
    #[must_use]
    pub fn format(config: NamesystemConfig, blocks: BlockConfig, seed: u64) -> Self {
        let tree = Tree::with_root(
            &config.superuser,
            &config.supergroup,
            0o755,
            config.info.created_ms,
        );
        let state = State {
            tree,
            leases: Leases::default(),
            retry: RetryCache::new(config.retry_cache_ms, config.retry_cache_max),
            counters: Counters::FIRST,
            format: Format::new(config.format_version),
            history: History::default(),
        };
        Self::with_state(config, blocks, seed, state)
    }

    /// The namespace that an image holds.
    #[must_use]
    pub fn load(config: NamesystemConfig, blocks: BlockConfig, seed: u64, image: Loaded) -> Self {
        let mut namesystem = Self::with_state(config, blocks, seed, image.state);
        namesystem.blocks.remember_storages(image.storages);
        for staged in image.blocks {
            namesystem.blocks.stage(staged);
        }
        namesystem.last_checkpoint = namesystem.applied();
        namesystem.update_block_counters();
        namesystem.update_block_history();
        namesystem
    }

    /// The rest of the work of [`Self::load`] on the block map, in pieces that may run on any thread. Each piece taken
    /// must come back through [`Self::handle_sorted`] before anything else is called. Taking them is optional: [`Self::start`]
    /// does what is left.
    #[must_use]
    pub fn take_sorting(&mut self) -> Vec<Sorting> {
        self.blocks.take_sorting()
    }

    /// Takes back a finished piece of [`Self::take_sorting`].
    pub fn handle_sorted(&mut self, sorted: Sorted) {
        self.blocks.handle_sorted(sorted);
    }

    fn with_state(config: NamesystemConfig, blocks: BlockConfig, seed: u64, state: State) -> Self {
        let blocks = BlockManager::new(blocks, config.info.clone(), seed);
        let mut barrier = Barrier::default();
        barrier.commit(state.counters.txid);
        let upgrade = UpgradeProgress::new(config.formats.newest);
        let mut namesystem = Self {
            config,
            state,
            blocks,
            barrier,
            holders: Holders::default(),
            ha: HaState::Initializing,
            epoch: Epoch(0),
            lease_monitor: LeaseMonitor::new(),
            held_recoveries: HeldRecoveries::default(),
            upgrade,
            standby_reads: StandbyReads::default(),
            effects: Vec::new(),
            has_caught_up: false,
            active_hint: String::new(),
            last_checkpoint: TxId(0),
            committed_view: None,
            walks: Walks::default(),
            reclaimed: TxId(0),
            next_reclaim: Tick::default(),
        };
        namesystem.update_block_format();
        namesystem
    }

    /// Image and committed journal are loaded: the same as [`Self::begin`] and [`Self::handle_caught_up`].
    pub fn start(&mut self, now: Tick) {
        self.begin(now);
        self.handle_caught_up(now);
    }

    /// The image is loaded. From now on this is a standby, and DataNodes may report.
    pub fn begin(&mut self, now: Tick) {
        self.ha = HaState::Standby;
        self.blocks.become_standby(now, self.ha);
        self.blocks.begin(now);
        self.load_pipelines();
        self.drain_block_events();
    }

    /// Tells the block manager the pipelines of the files that are open in the image.
    fn load_pipelines(&mut self) {
        for (inode, lease) in self.state.leases.view().range(0) {
            let file = self.state.tree.inode(inode).and_then(|inode| inode.file());
            if let Some(last) = file.and_then(|file| file.blocks.last())
                && !lease.pipeline.is_empty()
            {
                self.blocks.set_pipeline(last.id, lease.pipeline.clone());
            }
        }
    }

    /// Every edit that was committed when this NameNode started is applied, so the number of blocks is known and safe
    /// mode can count. To be called once; [`Self::become_active`] implies it.
    pub fn handle_caught_up(&mut self, now: Tick) {
        self.has_caught_up = true;
        self.count_blocks(now);
    }

    /// Has safe mode count the blocks known so far, although edits may be missing.
    pub fn count_blocks(&mut self, now: Tick) {
        self.blocks.start_counting(now);
        self.drain_block_events();
    }

    /// Applies a committed edit from the journal: at start-up, as a standby, and right before a promotion.
    ///
    /// # Panics
    /// If `txid` does not follow the last one applied, if this NameNode is active, or if the edit does not fit the
    /// state.
    pub fn replay(&mut self, now: Tick, txid: TxId, edit: &Edit) {
        assert!(
            self.ha != HaState::Active,
            "an active NameNode makes its own edits"
        );
        assert_eq!(
            txid,
            self.applied().next(),
            "edits are replayed without gaps"
        );
        self.state.leases.set_now(now);
        let edit = &*planted_replay(edit);
        self.state.apply(edit, &mut self.effects);
        self.apply_planted_faults(edit);
        forward(&mut self.effects, txid, &mut self.blocks);
        self.update_block_counters();
        self.update_block_history_after(&edit.op);
        self.note_upgrade_edit(&edit.op);
        self.barrier.commit(txid);
        self.answer_standby_reads(now);
    }

    /// Undoes parts of a replayed edit if the simulator planted that fault.
    fn apply_planted_faults(&mut self, edit: &Edit) {
        if Planted::ForgetRetriesOnReplay.is_on() {
            self.state.retry =
                RetryCache::new(self.config.retry_cache_ms, self.config.retry_cache_max);
        }
        if let EditOp::Create { inode, .. } = &edit.op
            && Planted::ForgetLeasesOnReplay.is_on()
        {
            self.state.leases.remove(*inode);
        }
    }

    fn update_block_history_after(&mut self, op: &EditOp) {
        if matches!(
            op,
            EditOp::StartSegment { .. }
                | EditOp::SetBack { .. }
                | EditOp::KeepOlder { .. }
                | EditOp::RollBack { .. }
        ) {
            self.update_block_history();
        }
    }

    fn update_block_counters(&mut self) {
        let counters = self.state.counters;
        self.blocks.applied(
            counters.txid,
            BlockId(counters.block.0 + 1),
            counters.generation_stamp,
        );
    }

    /// Sets the operator's include and exclude lists (start, `dfsadmin -refreshNodes`). Every role takes them, so that
    /// a new active NameNode goes on with the same lists.
    pub fn set_hosts(&mut self, now: Tick, hosts: HostLists) {
        self.blocks.set_hosts(now, hosts);
        self.drain_block_events();
    }

    /// Notes that an image of `txid` is published on this NameNode's disk.
    pub fn set_last_checkpoint(&mut self, txid: TxId) {
        self.last_checkpoint = self.last_checkpoint.max(txid);
    }
}

/// The edit as it is replayed: unchanged, unless the simulator planted a fault.
fn planted_replay(edit: &Edit) -> Cow<'_, Edit> {
    match edit.op {
        EditOp::SetPermission { .. }
        | EditOp::SetOwner { .. }
        | EditOp::SetTimes { .. }
        | EditOp::SetReplication { .. }
            if Planted::ForgetAttributesOnReplay.is_on() =>
        {
            let op = EditOp::Outcome;
            Cow::Owned(Edit { op, ..*edit })
        }
        _ => Cow::Borrowed(edit),
    }
}

/// Getters.
impl Namesystem {
    /// The settings.
    #[must_use]
    pub fn config(&self) -> &NamesystemConfig {
        &self.config
    }

    /// The current role.
    #[must_use]
    pub fn state(&self) -> HaState {
        self.ha
    }

    /// The epoch it writes in; zero when not active.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The last edit applied here.
    #[must_use]
    pub fn applied(&self) -> TxId {
        self.state.counters.txid
    }

    /// The last edit known to be on a majority of JournalNodes.
    #[must_use]
    pub fn committed(&self) -> TxId {
        self.barrier.committed()
    }

    /// Whether every edit that was committed when this NameNode started is applied. Before that an image would lack
    /// some.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// The newest image known here.
    #[must_use]
    pub fn last_checkpoint(&self) -> TxId {
        self.last_checkpoint
    }

    /// Number of replies that wait behind the commit barrier, here or at the driver.
    #[must_use]
    pub fn awaiting_commit(&self) -> usize {
        self.barrier.awaiting_commit()
    }

    /// Whether something here waits for a commit. If so, the driver must be woken for each one. If not, it may report commits
    /// together, before its next call.
    #[must_use]
    pub fn waits_for_commits(&self) -> bool {
        let awaited = self.reclaimed.max(self.upgrade.last_edit);
        self.barrier.holds_answers() || self.needs_higher_epoch() || self.committed() < awaited
    }

    /// Start-up or manual safe mode is on.
    #[must_use]
    pub fn in_safe_mode(&self) -> bool {
        self.blocks.in_safe_mode()
    }

    /// The block manager, to read from.
    #[must_use]
    pub fn blocks(&self) -> &BlockManager {
        &self.blocks
    }

    /// From now on these threads help with large block reports.
    pub fn set_helpers(&mut self, helpers: Arc<dyn Helpers>) {
        self.blocks.set_helpers(helpers);
    }

    /// Owner, group and permission bits of a path, whoever asks; `None` if there is nothing.
    #[must_use]
    pub fn ownership(&self, path: &str) -> Option<(&str, &str, u16)> {
        let target = Resolved::unchecked(&self.state.tree, path).ok()?.target()?;
        self.ownership_of(target.id)
    }

    /// As [`Self::ownership`], of an inode.
    #[must_use]
    pub fn ownership_of(&self, inode: InodeId) -> Option<(&str, &str, u16)> {
        let tree = &self.state.tree;
        let inode = tree.inode(inode.0)?;
        let (owner, group) = tree.owner(inode);
        Some((owner, group, inode.permission()))
    }

    /// The inode that was made last.
    #[must_use]
    pub fn newest_inode(&self) -> InodeId {
        self.state.counters.inode
    }

    /// A point-in-time view for a checkpoint or a digest. It is cheap, and another thread can read it. On an active
    /// NameNode it may hold uncommitted edits: write no image of it before [`Self::committed`] has reached
    /// [`View::txid`].
    #[must_use]
    pub fn view(&self) -> View {
        self.state.view()
    }
}

/// Timers, and what is to be done.
impl Namesystem {
    /// Everything up to `txid` is on a majority of JournalNodes: releases the replies that waited for it.
    pub fn handle_committed(&mut self, txid: TxId) {
        assert!(txid <= self.applied(), "only applied edits are committed");
        self.barrier.commit(txid);
        if let Some(committed_view) = &mut self.committed_view {
            committed_view.committed(txid);
        }
    }

    /// Runs the timers. To be called at the time that [`Self::poll_timeout`] names.
    pub fn handle_timeout(&mut self, now: Tick, wall_ms: u64) {
        self.state.leases.set_now(now);
        if self.blocks.poll_timeout().is_some_and(|at| at <= now) {
            self.blocks.forget_given_up(wall_ms);
            self.blocks.handle_timeout(now);
        }
        self.finish_walks(now, wall_ms);
        self.reclaim(now, wall_ms);
        if self.lease_monitor.next_check <= now {
            let pause_ms = self.check_leases(now, wall_ms);
            self.lease_monitor.next_check = now.after_ms(pause_ms);
        }
        self.answer_standby_reads(now);
        self.expire_standby_reads(now);
        self.drain_block_events();
    }

    /// The latest time for the next [`Self::handle_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        let leases = Some(self.lease_monitor.next_check).filter(|at| *at < Tick::NEVER);
        [
            leases,
            self.blocks.poll_timeout(),
            self.standby_reads.poll_timeout(self.applied()),
            self.walks.poll_timeout(),
            self.reclaim_timeout(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// The next thing to do, if any. Edits come before the replies that depend on them.
    pub fn poll_output(&mut self) -> Option<Output> {
        let output = self.barrier.poll();
        if let Some(Output::Edits { first, records }) = &output
            && let Some(committed_view) = &mut self.committed_view
        {
            committed_view.handed_out(*first, records);
        }
        output
    }
}

/// Edits made here.
impl Namesystem {
    /// Applies an edit that a client's call makes, and queues it for the journal. The retry cache knows the call's
    /// outcome from here on.
    pub(crate) fn edit(&mut self, context: Context<'_>, op: EditOp) -> TxId {
        self.apply_edit(Edit {
            time_ms: context.wall_ms,
            client: context.client(),
            call: context.call,
            op,
        })
    }

    /// Applies an edit that the NameNode makes by itself, and queues it for the journal.
    pub(crate) fn own_edit(&mut self, wall_ms: u64, op: EditOp) -> TxId {
        self.apply_edit(Edit {
            time_ms: wall_ms,
            client: ClientId::default(),
            call: CallId(0),
            op,
        })
    }

    fn apply_edit(&mut self, edit: Edit) -> TxId {
        assert!(self.ha == HaState::Active, "only the active makes edits");
        // The edit that ends an upgrade is itself stored in the old version.
        let version = self.state.format.version;
        let txid = self.state.apply(&edit, &mut self.effects);
        self.barrier.push_edit(txid, &edit, version);
        self.walks.edited(&edit.op);
        forward(&mut self.effects, txid, &mut self.blocks);
        self.update_block_counters();
        self.update_block_history_after(&edit.op);
        self.note_upgrade_edit(&edit.op);
        if let Some(committed_view) = &mut self.committed_view {
            committed_view.edited(&self.state, &edit.op);
        }
        txid
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.barrier.emit(Output::Event(event));
    }

    fn drain_block_events(&mut self) {
        while let Some(event) = self.blocks.poll_event() {
            // If a recovery was waiting for this, the lease monitor resumes it at its next turn.
            match &event {
                BlockEvent::Completed { inode, .. } => {
                    self.lease_monitor.wake(*inode);
                }
                BlockEvent::Registered { .. } => {
                    self.lease_monitor.wake_all();
                }
                _ => {}
            }
            self.event(Event::Block(event));
        }
    }
}
