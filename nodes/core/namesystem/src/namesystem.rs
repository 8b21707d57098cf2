//! [`Namesystem`] and its startup, accessors, timers and edit path.

mod calls;
mod role;

use crate::allocation::Allocator;
use crate::authorizer::Authorizer;
use crate::barrier::Barrier;
use crate::committed_view::CommittedView;
use crate::config::NamesystemConfig;
use crate::context::Context;
use crate::effect::{Effect, forward};
use crate::groups::GroupSync;
use crate::history::History;
use crate::holders::Holders;
use crate::image::Loaded;
use crate::lease::Leases;
use crate::lease_monitor::LeaseMonitor;
use crate::modes::Modes;
use crate::ops::{Conversions, HeldRecoveries, TokenUpkeep, TrashEmptier};
use crate::output::{Event, Output};
use crate::path::Resolved;
use crate::policy_walk::PolicyWalk;
use crate::retry::RetryCache;
use crate::standby_reads::StandbyReads;
use crate::state::{Counters, Format, State, View};
use crate::tree::Tree;
use crate::upgrade::UpgradeProgress;
use crate::usage::Recounts;
use crate::walks::Walks;
use alloc::borrow::Cow;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_blocks::{BlockConfig, BlockEvent, BlockManager, Helpers, HostLists, Sorted, Sorting};
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::feed::Subject;
use hadal_types::{BlockId, CallId, ClientId, Epoch, HaState, InodeId, Planted, Tick, TxId};

/// A NameNode's namespace: the tree, leases, retry cache, edits and commit barrier, layered on the
/// block manager. See the crate documentation for how to drive it.
pub struct Namesystem {
    pub(crate) config: NamesystemConfig,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) state: State,
    pub(crate) blocks: BlockManager,
    pub(crate) barrier: Barrier,
    holders: Holders,
    pub(crate) allocator: Allocator,
    pub(crate) ha: HaState,
    pub(crate) epoch: Epoch,
    pub(crate) lease_monitor: LeaseMonitor,
    pub(crate) held_recoveries: HeldRecoveries,
    pub(crate) trash: TrashEmptier,
    pub(crate) token_upkeep: TokenUpkeep,
    pub(crate) conversions: Conversions,
    pub(crate) group_sync: GroupSync,
    /// The earliest time for the next [`Self::excuse_unconfirmed_blocks`].
    pub(crate) next_excuse: Tick,
    pub(crate) upgrade: UpgradeProgress,
    /// Used only on a standby or observer.
    pub(crate) standby_reads: StandbyReads,
    /// Effects of the edit being applied. The buffer is emptied after each edit and reused.
    effects: Vec<Effect>,
    /// Reusable buffers for the next edit's subject. An operation that has an `option` sets it here
    /// just before it writes its edit.
    pub(crate) subject: Subject,
    has_caught_up: bool,
    pub(crate) active_hint: String,
    pub(crate) last_checkpoint: TxId,
    /// Set only while this NameNode is active and [`NamesystemConfig::alone`] is true.
    committed_view: Option<CommittedView>,
    pub(crate) walks: Walks,
    pub(crate) policy_walk: PolicyWalk,
    pub(crate) recounts: Recounts,
    /// The txid of the last `Reclaim` edit this NameNode wrote.
    pub(crate) reclaimed: TxId,
    /// The earliest time for the next `Reclaim` edit.
    pub(crate) next_reclaim: Tick,
}

/// Lifecycle: formatting, image loading and journal replay.
impl Namesystem {
    /// Creates a freshly formatted namespace at txid 0, containing only a root directory owned by
    /// the superuser. The root's timestamps are set to the format time, so the result is identical
    /// on every NameNode. `seed` drives block placement.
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

    /// Creates an empty namespace that continues from the counters of a newly imported one. It can
    /// write the edits that start a journal, which involve no inodes. It must never serve calls or
    /// be saved.
    #[must_use]
    pub fn stand_in(
        config: NamesystemConfig,
        blocks: BlockConfig,
        seed: u64,
        imported: &View,
    ) -> Self {
        let mut state = Self::format(config.clone(), blocks.clone(), seed).state;
        state.counters = imported.counters;
        state.format = imported.format.clone();
        state.tree.import = imported.tree.import;
        let image = Loaded {
            state,
            blocks: Vec::new(),
            storages: Vec::new(),
        };
        Self::load(config, blocks, seed, image)
    }

    /// Creates a namespace from a loaded image.
    #[must_use]
    pub fn load(config: NamesystemConfig, blocks: BlockConfig, seed: u64, image: Loaded) -> Self {
        let mut namesystem = Self::with_state(config, blocks, seed, image.state);
        namesystem.blocks.remember_storages(image.storages);
        for staged in image.blocks {
            staged.add_to(&mut namesystem.blocks);
        }
        namesystem.last_checkpoint = namesystem.applied();
        namesystem.stage_groups();
        namesystem.update_block_counters();
        namesystem.update_block_history();
        namesystem
    }

    /// Returns work items that sort the block map, a step that [`Self::load`] defers. The items can
    /// run on any thread. The result of every item must be passed to [`Self::handle_sorted`] before
    /// any other method is called. Calling this method is optional, because [`Self::start`]
    /// finishes any remaining work.
    #[must_use]
    pub fn take_sorting(&mut self) -> Vec<Sorting> {
        self.blocks.take_sorting()
    }

    /// Accepts the result of a work item from [`Self::take_sorting`].
    pub fn handle_sorted(&mut self, sorted: Sorted) {
        self.blocks.handle_sorted(sorted);
    }

    fn with_state(config: NamesystemConfig, blocks: BlockConfig, seed: u64, state: State) -> Self {
        let blocks = BlockManager::new(blocks, config.info.clone(), seed);
        let mut barrier = Barrier::default();
        barrier.commit(state.counters.txid);
        let upgrade = UpgradeProgress::new(config.formats.newest);
        let policy_walk = PolicyWalk::new(&state.tree);
        let mut namesystem = Self {
            authorizer: Arc::new(Modes {
                enabled: config.permissions_enabled,
            }),
            config,
            state,
            blocks,
            barrier,
            allocator: Allocator::new(seed),
            holders: Holders::default(),
            ha: HaState::Initializing,
            epoch: Epoch(0),
            lease_monitor: LeaseMonitor::new(),
            held_recoveries: HeldRecoveries::default(),
            trash: TrashEmptier::default(),
            token_upkeep: TokenUpkeep::default(),
            conversions: Conversions::default(),
            group_sync: GroupSync::default(),
            next_excuse: Tick::default(),
            upgrade,
            standby_reads: StandbyReads::default(),
            effects: Vec::new(),
            subject: Subject::default(),
            has_caught_up: false,
            active_hint: String::new(),
            last_checkpoint: TxId(0),
            committed_view: None,
            walks: Walks::default(),
            policy_walk,
            recounts: Recounts::default(),
            reclaimed: TxId(0),
            next_reclaim: Tick::default(),
        };
        namesystem.update_block_format();
        namesystem.update_block_import();
        namesystem
    }

    /// Starts the namespace once the image and all committed edits are loaded. Equivalent to
    /// [`Self::begin`] followed by [`Self::handle_caught_up`].
    pub fn start(&mut self, now: Tick) {
        self.begin(now);
        self.handle_caught_up(now);
    }

    /// Enters the standby state once the image is loaded. DataNodes may report from this point on.
    pub fn begin(&mut self, now: Tick) {
        self.load_groups();
        self.ha = HaState::Standby;
        self.blocks.become_standby(now, self.ha);
        self.blocks.begin(now);
        self.load_pipelines();
        self.drain_block_events();
    }

    /// Passes the pipelines of the image's open files to the block manager.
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

    /// Records that every edit committed before this NameNode started has been applied. The block
    /// total is now known, so safe mode can start counting reported blocks. Call this only once.
    /// [`Self::become_active`] has the same effect.
    pub fn handle_caught_up(&mut self, now: Tick) {
        self.has_caught_up = true;
        self.count_blocks(now);
    }

    /// Starts the safe mode block count using the blocks known so far, even if some edits have not
    /// been applied yet.
    pub fn count_blocks(&mut self, now: Tick) {
        self.blocks.start_counting(now);
        self.drain_block_events();
    }

    /// Applies a committed edit from the journal. Used at startup, on a standby, and just before
    /// becoming active.
    ///
    /// # Panics
    /// Panics if `txid` does not follow the last applied txid, if this NameNode is active, or if
    /// the edit is inconsistent with the current state.
    pub fn replay(&mut self, now: Tick, txid: TxId, edit: &Edit) {
        assert!(
            self.ha != HaState::Active,
            "an active NameNode must not replay edits"
        );
        assert_eq!(
            txid,
            self.applied().next(),
            "edits must be replayed without gaps"
        );
        self.state.leases.set_now(now);
        self.load_groups();
        let edit = &*planted_replay(edit);
        self.policy_walk.before_edit(&self.state.tree, &edit.op);
        self.state.apply(edit, &mut self.effects);
        self.apply_planted_faults(edit);
        self.policy_walk.after_edit(&self.state.tree, &self.effects);
        forward(&mut self.effects, txid, &mut self.blocks, |_| {});
        self.update_block_counters();
        self.update_block_history_after(&edit.op);
        self.set_policy_of_new_block(&edit.op);
        self.note_upgrade_edit(&edit.op);
        self.barrier.commit(txid);
        self.serve_ready_standby_reads(now);
    }

    /// Undoes parts of a replayed edit if the simulator injected the corresponding fault.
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
        if matches!(op, EditOp::EndImport { .. }) {
            self.update_block_import();
        }
        if matches!(
            op,
            EditOp::StartSegment { .. }
                | EditOp::StaleMetadata { .. }
                | EditOp::KeepOlder { .. }
                | EditOp::RollBack { .. }
                | EditOp::FinishUpgrade { .. }
        ) || self.blocks.lineage().skipped.last() != self.state.history.lineage.skipped.last()
        {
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

    /// Sets the include and exclude lists, at startup or on `dfsadmin -refreshNodes`. NameNodes
    /// accept the lists in every HA state, so that a newly active NameNode already has them.
    pub fn set_hosts(&mut self, now: Tick, hosts: HostLists) {
        self.blocks.set_hosts(now, hosts);
        self.drain_block_events();
    }

    /// Records that an image at `txid` has been published on this NameNode's disk.
    pub fn set_last_checkpoint(&mut self, txid: TxId) {
        self.last_checkpoint = self.last_checkpoint.max(txid);
    }
}

/// Returns the edit to replay, which is unchanged unless the simulator injected a fault.
fn planted_replay(edit: &Edit) -> Cow<'_, Edit> {
    let is_skipped = match edit.op {
        EditOp::SetPermission { .. }
        | EditOp::SetOwner { .. }
        | EditOp::SetTimes { .. }
        | EditOp::SetReplication { .. } => Planted::ForgetAttributesOnReplay.is_on(),
        EditOp::RemoveTokens { .. } => Planted::ForgetCancellationsOnReplay.is_on(),
        _ => false,
    };
    if is_skipped {
        let op = EditOp::Outcome;
        return Cow::Owned(Edit { op, ..edit.clone() });
    }
    Cow::Borrowed(edit)
}

/// Getters.
impl Namesystem {
    /// Returns the settings this namespace was created with.
    #[must_use]
    pub fn config(&self) -> &NamesystemConfig {
        &self.config
    }

    /// Returns the current HA state.
    #[must_use]
    pub fn state(&self) -> HaState {
        self.ha
    }

    /// Returns the epoch this NameNode writes in, or zero if it is not active.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the txid of the last edit applied locally.
    #[must_use]
    pub fn applied(&self) -> TxId {
        self.state.counters.txid
    }

    /// Returns the txid of the last edit known to be on a majority of JournalNodes.
    #[must_use]
    pub fn committed(&self) -> TxId {
        self.barrier.committed()
    }

    /// Returns whether every edit committed before this NameNode started has been applied. An image
    /// saved before that point would be missing edits.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Returns the txid of the newest known image.
    #[must_use]
    pub fn last_checkpoint(&self) -> TxId {
        self.last_checkpoint
    }

    /// Returns the number of replies waiting for a commit, including those held by the driver.
    #[must_use]
    pub fn awaiting_commit(&self) -> usize {
        self.barrier.awaiting_commit()
    }

    /// Returns whether the namespace is waiting for a commit. If so, the driver must report every
    /// commit as soon as it happens. Otherwise, the driver may batch commits and report them just
    /// before its next call into the namespace.
    #[must_use]
    pub fn waits_for_commits(&self) -> bool {
        let awaited_txid = self.reclaimed.max(self.upgrade.last_edit);
        self.barrier.has_waiting_responses()
            || self.needs_higher_epoch()
            || self.committed() < awaited_txid.max(self.trash.last_edit)
    }

    /// Returns whether startup or manual safe mode is on.
    #[must_use]
    pub fn in_safe_mode(&self) -> bool {
        self.blocks.in_safe_mode()
    }

    /// Returns a read-only reference to the block manager.
    #[must_use]
    pub fn blocks(&self) -> &BlockManager {
        &self.blocks
    }

    /// Sets the helper threads used to process large block reports.
    pub fn set_helpers(&mut self, helpers: Arc<dyn Helpers>) {
        self.blocks.set_helpers(helpers);
    }

    /// Returns the owner, group and permission bits of a path, without any permission checks.
    /// Returns `None` if the path does not exist.
    #[must_use]
    pub fn ownership(&self, path: &str) -> Option<(&str, &str, u16)> {
        let target = Resolved::unchecked(&self.state.tree, path).ok()?.target()?;
        self.ownership_of(target.id)
    }

    /// Like [`Self::ownership`], but looks up an inode by ID.
    #[must_use]
    pub fn ownership_of(&self, inode: InodeId) -> Option<(&str, &str, u16)> {
        let tree = &self.state.tree;
        let inode = tree.inode(inode.0)?;
        let (owner, group) = tree.owner(inode);
        Some((owner, group, inode.permission()))
    }

    /// Returns the ID of the most recently created inode.
    #[must_use]
    pub fn newest_inode(&self) -> InodeId {
        self.state.counters.inode
    }

    /// Returns a point-in-time view for a checkpoint or digest. Views are cheap to take and can be
    /// read on another thread. On an active NameNode, the view may include uncommitted edits, so do
    /// not write an image from it until [`Self::committed`] reaches [`View::txid`].
    #[must_use]
    pub fn view(&self) -> View {
        self.state.view()
    }
}

/// Timers and outputs.
impl Namesystem {
    /// Records that all edits up to `txid` are on a majority of JournalNodes, and releases the
    /// replies that were waiting for them.
    pub fn handle_committed(&mut self, txid: TxId) {
        assert!(
            txid <= self.applied(),
            "an edit must be applied before it is committed"
        );
        self.barrier.commit(txid);
        if let Some(committed_view) = &mut self.committed_view {
            committed_view.committed(txid);
        }
    }

    /// Runs expired timers. Call this at the time returned by [`Self::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Tick, wall_ms: u64) {
        self.state.leases.set_now(now);
        // This comes first, because it may have to pause the block manager's moves.
        self.continue_policy_walk(now);
        if self
            .blocks
            .poll_timeout()
            .is_some_and(|deadline| deadline <= now)
        {
            self.blocks.expire_discarded_metadata(wall_ms);
            self.blocks.handle_timeout(now);
            self.excuse_unconfirmed_blocks(now);
        }
        self.finish_walks(now, wall_ms);
        self.empty_trash(now, wall_ms);
        self.reclaim(now, wall_ms);
        self.recount_moves(now, wall_ms);
        self.journal_group_edits(now, wall_ms);
        self.resume_held_calls(now, wall_ms);
        self.sweep_rules(now, wall_ms);
        self.sweep_tokens(now, wall_ms);
        if self.lease_monitor.next_check <= now {
            let pause_ms = self.check_leases(now, wall_ms);
            self.lease_monitor.next_check = now.after_ms(pause_ms);
        }
        self.serve_ready_standby_reads(now);
        self.expire_standby_reads(now);
        self.drain_block_events();
    }

    /// Returns the deadline for the next call to [`Self::handle_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        let leases = Some(self.lease_monitor.next_check).filter(|deadline| *deadline < Tick::NEVER);
        [
            leases,
            self.blocks.poll_timeout(),
            self.standby_reads.poll_timeout(self.applied()),
            self.policy_walk.poll_timeout(),
            self.trash_timeout(),
            self.walks.poll_timeout(),
            self.reclaim_timeout(),
            self.recount_timeout(),
            self.group_sync.next_turn,
            self.conversions.held.poll_timeout(),
            self.rule_sweep_timeout(),
            self.token_sweep_timeout(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the next output for the driver, if any. Edits come before the replies that depend on
    /// them.
    pub fn poll_output(&mut self) -> Option<Output> {
        let output = self.barrier.poll();
        if let Some(Output::Edits { first, records }) = &output
            && let Some(committed_view) = &mut self.committed_view
        {
            committed_view.retain_batch(*first, records);
        }
        output
    }
}

/// Writing edits.
impl Namesystem {
    /// Applies an edit on behalf of a client and queues it for the journal. Also records the call's
    /// outcome in the retry cache.
    pub(crate) fn edit(&mut self, context: Context<'_>, op: EditOp) -> TxId {
        self.apply_edit(Edit {
            subject: None,
            time_ms: context.wall_ms,
            client: context.client(),
            call: context.call,
            op,
        })
    }

    /// Applies an edit initiated by the NameNode and queues it for the journal.
    pub(crate) fn internal_edit(&mut self, wall_ms: u64, op: EditOp) -> TxId {
        self.apply_edit(Edit {
            subject: None,
            time_ms: wall_ms,
            client: ClientId::default(),
            call: CallId(0),
            op,
        })
    }

    fn apply_edit(&mut self, mut edit: Edit) -> TxId {
        assert!(
            self.ha == HaState::Active,
            "only the active NameNode may write edits"
        );
        // Read the version before applying the edit, because the edit that finishes an upgrade is
        // itself stored in the old version.
        let version = self.state.format.version;
        self.policy_walk.before_edit(&self.state.tree, &edit.op);
        edit.subject = self.take_subject(&edit.op);
        let txid = self.state.apply(&edit, &mut self.effects);
        self.barrier.push_edit(txid, &edit, version);
        if let Some(subject) = edit.subject.take() {
            self.subject = Subject {
                option: false,
                ..subject
            };
        }
        self.walks.edited(&edit.op);
        self.recounts
            .after_edit(&self.state, &edit.op, &self.effects);
        self.conversions.held.after_edit(&self.effects);
        self.policy_walk.after_edit(&self.state.tree, &self.effects);
        forward(&mut self.effects, txid, &mut self.blocks, |inode| {
            self.lease_monitor.add(inode)
        });
        self.update_block_counters();
        self.update_block_history_after(&edit.op);
        self.set_policy_of_new_block(&edit.op);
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
            // If a recovery was waiting for this event, the lease monitor resumes the recovery on
            // its next run.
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
