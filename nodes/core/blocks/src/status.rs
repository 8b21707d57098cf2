//! What this NameNode is allowed to do: its settings, its role, the edits that it has applied, and
//! the modes that restrict it. Nothing here knows about individual blocks or DataNodes.

mod import;
mod lineage;
mod safe_mode;
mod stale_metadata;
mod upgrade;

pub(crate) use import::ABANDONED;
pub use lineage::Lineage;
pub(crate) use safe_mode::Progress;
pub use safe_mode::SafeModeHistory;
pub use stale_metadata::DiscardedMetadata;
pub(crate) use upgrade::deletions;

use crate::config::BlockConfig;
use hadal_proto::datanode::{Action, Claim, Command};
use hadal_proto::import::ImportPhase;
use hadal_types::{
    Block, BlockId, Epoch, GenerationStamp, HaState, NamespaceInfo, Planted, Tick, TxId,
};
use import::Import;
use safe_mode::SafeMode;
use stale_metadata::Newer;
use upgrade::Upgrades;

/// What a new active NameNode has yet to do, in this order, before it may copy or delete replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Promotion {
    /// See [`crate::BlockManager::is_replaying_reports`].
    ReplayingReports,
    /// Drops the decisions of its previous term. Until then, some good replicas count as excess.
    ForgettingDecisions,
}

#[derive(Debug)]
pub(crate) struct Status {
    config: BlockConfig,
    info: NamespaceInfo,
    /// The time of the most recent input.
    now: Tick,
    role: HaState,
    epoch: Epoch,
    /// When this NameNode last became active.
    active_since: Tick,
    promotion: Option<Promotion>,
    /// The last applied edit, which is recorded as the cause of any decision made now.
    txid: TxId,
    /// The first block ID that no applied edit has allocated.
    next_block: BlockId,
    /// The last generation stamp allocated by an applied edit.
    stamp: GenerationStamp,
    /// See [`crate::BlockManager::pause_moves`].
    moves_paused: bool,
    safe_mode: SafeMode,
    /// What is known about other histories.
    newer: Newer,
    upgrades: Upgrades,
    import: Option<Import>,
}

impl Status {
    pub(crate) fn new(config: BlockConfig, info: NamespaceInfo) -> Self {
        Self {
            config,
            info,
            now: Tick(0),
            role: HaState::Initializing,
            epoch: Epoch(0),
            active_since: Tick(0),
            promotion: None,
            txid: TxId(0),
            next_block: BlockId(0),
            stamp: GenerationStamp(0),
            moves_paused: false,
            safe_mode: SafeMode::new(),
            newer: Newer::default(),
            upgrades: Upgrades::new(),
            import: None,
        }
    }

    pub(crate) fn config(&self) -> &BlockConfig {
        &self.config
    }

    pub(crate) fn info(&self) -> &NamespaceInfo {
        &self.info
    }

    pub(crate) fn now(&self) -> Tick {
        self.now
    }

    pub(crate) fn role(&self) -> HaState {
        self.role
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(crate) fn active_since(&self) -> Tick {
        self.active_since
    }

    pub(crate) fn txid(&self) -> TxId {
        self.txid
    }

    pub(crate) fn stamp(&self) -> GenerationStamp {
        self.stamp
    }

    pub(crate) fn moves_paused(&self) -> bool {
        self.moves_paused
    }

    pub(crate) fn upgrades(&self) -> &Upgrades {
        &self.upgrades
    }

    pub(crate) fn import(&self) -> Option<Import> {
        self.import
    }

    pub(crate) fn newer(&self) -> &Newer {
        &self.newer
    }

    pub(crate) fn safe_mode(&self) -> &SafeMode {
        &self.safe_mode
    }

    pub(crate) fn safe_mode_mut(&mut self) -> &mut SafeMode {
        &mut self.safe_mode
    }

    pub(crate) fn newer_mut(&mut self) -> &mut Newer {
        &mut self.newer
    }

    pub(crate) fn set_role(&mut self, now: Tick, role: HaState, epoch: Epoch) {
        self.advance(now);
        self.role = role;
        self.epoch = epoch;
        self.promotion = None;
        if self.is_active() {
            self.active_since = now;
        }
    }

    pub(crate) fn set_promotion(&mut self, promotion: Option<Promotion>) {
        debug_assert!(self.is_active());
        self.promotion = promotion;
    }

    pub(crate) fn is_promoting(&self) -> bool {
        self.promotion.is_some() && !Planted::DecideDuringPromotion.is_on()
    }

    pub(crate) fn is_replaying_reports(&self) -> bool {
        self.promotion == Some(Promotion::ReplayingReports)
    }

    /// Returns whether this resumes the moves.
    pub(crate) fn pause_moves(&mut self, is_paused: bool) -> bool {
        core::mem::replace(&mut self.moves_paused, is_paused) && !is_paused
    }

    /// Returns `true` if startup has just finished.
    pub(crate) fn advance_safe_mode(&mut self, progress: Progress, skips_extension: bool) -> bool {
        self.safe_mode.skips_extension = skips_extension;
        self.safe_mode.check(self.now, progress, &self.config)
    }

    /// Makes `txid` the cause of the decisions that follow.
    pub(crate) fn note_edit(&mut self, txid: TxId) {
        self.txid = self.txid.max(txid);
    }

    pub(crate) fn note_allocated(&mut self, block: &Block) {
        // The edit has already allocated this ID and generation stamp, even if `applied` is not
        // called until later.
        self.next_block = self
            .next_block
            .max(BlockId(block.id.serial().0.saturating_add(1)));
        self.stamp = self.stamp.max(block.generation_stamp);
    }

    /// Returns whether the block's ID or generation stamp has not yet been allocated by an applied
    /// edit.
    pub(crate) fn is_future(&self, block: &Block) -> bool {
        block.id.serial() >= self.next_block || block.generation_stamp > self.stamp
    }

    /// Returns whether a replica is from another history. On a standby, a stamp from the future
    /// usually just means that an edit is on its way.
    pub(crate) fn is_foreign(&self, replica: &Block) -> bool {
        let stamp = replica.generation_stamp;
        let is_up_to_date = self.is_active() || self.newer.has_stale_metadata;
        self.newer.lineage.is_foreign(stamp) || (is_up_to_date && stamp > self.stamp)
    }

    /// See [`crate::BlockManager::applied`].
    pub(crate) fn applied(&mut self, txid: TxId, next_block: BlockId, stamp: GenerationStamp) {
        self.txid = self.txid.max(txid);
        self.next_block = next_block;
        self.stamp = stamp;
    }

    pub(crate) fn advance(&mut self, now: Tick) {
        self.now = self.now.max(now);
    }

    /// See [`crate::BlockManager::claim`].
    pub(crate) fn claim(&self, committed: TxId) -> Claim {
        if self.newer.has_stale_metadata || self.is_replaying_reports() {
            // Claim to be a standby, because this NameNode issues no commands while its metadata is
            // stale. DataNodes must not acknowledge the current epoch: the newer metadata may have
            // a lower epoch, and they would then reject that metadata when an operator restores it.
            // Any queued report may still show that the metadata is stale.
            return Claim {
                state: HaState::Standby,
                epoch: Epoch(0),
                txid: committed,
            };
        }
        Claim {
            state: self.role,
            epoch: self.epoch,
            txid: committed,
        }
    }

    pub(crate) fn register_command(&self) -> Command {
        Command {
            epoch: self.epoch,
            sequence: 0,
            action: Action::Register,
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.role == HaState::Active
    }

    /// Returns whether replication and deletion are allowed.
    pub(crate) fn is_populated(&self) -> bool {
        self.is_active() && !self.in_safe_mode() && !self.is_promoting()
    }

    /// See [`crate::BlockManager::in_safe_mode`].
    pub(crate) fn in_safe_mode(&self) -> bool {
        self.safe_mode.is_on() || self.is_read_only()
    }

    /// See [`crate::BlockManager::is_read_only`].
    pub(crate) fn is_read_only(&self) -> bool {
        self.newer.has_stale_metadata || self.import_is(ImportPhase::Abandoned)
    }

    /// Returns whether missing and under-replicated blocks can be counted. A standby does not
    /// evaluate them, and during startup safe mode most replicas have not been reported yet.
    pub(crate) fn redundancy_is_known(&self) -> bool {
        self.is_active() && !self.safe_mode.is_startup() && !self.is_replaying_reports()
    }
}
