//! Metadata that are older than what DataNodes know: an old backup was restored. The namespace stays read-only and
//! deletes no replica until an operator decides.

use crate::namesystem::Namesystem;
use crate::output::Event;
use crate::state::Counters;
use alloc::vec::Vec;
use hadal_blocks::GivenUpMetadata;
use hadal_proto::datanode::Newest;
use hadal_proto::edit::EditOp;
use hadal_types::{BlockId, Epoch, GenerationStamp, HaState, Tick, TxId};

/// How far above the highest ids seen new block ids and generation stamps go on. DataNodes that were away may know
/// higher ones.
const MARGIN: u64 = 1 << 20;
/// The same for a rollback. An upgrade can stay open for weeks, and nothing is read of what was written since: it may be what the rollback
/// is for.
const UPGRADE_MARGIN: u64 = 1 << 32;
/// Most given-up metadata that are remembered. Each comes from a decision of an operator, so there are few.
const GIVEN_UP_MAX: usize = 16;

/// What this namespace knows of newer histories of itself. It is journaled and part of images.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct History {
    /// The highest epoch that wrote here, was given up, or is known to DataNodes without having left anything newer.
    pub(crate) epoch: Epoch,
    /// The newest ids that DataNodes knew when they showed that this namespace is too old. Set until an operator
    /// decides.
    pub(crate) set_back: Option<Newest>,
    /// Newer metadata that operators gave up, oldest first.
    pub(crate) given_up: Vec<GivenUpMetadata>,
}

impl History {
    /// Notes what DataNodes know beyond this namespace. If it is only an epoch, nothing is lost: older metadata were in
    /// use for a while, and then these were brought back. It is enough to claim the journal above that epoch.
    ///
    /// A history that is really newer shows by its txids: it went on from the backup by at least one edit per epoch,
    /// and a restored NameNode makes hardly any edits before DataNodes talk to it.
    pub(crate) fn learn_of_newer(&mut self, newest: Newest, counters: &Counters) {
        let is_nothing_lost = newest.txid <= counters.txid
            && newest.block <= counters.block
            && newest.generation_stamp <= counters.generation_stamp;
        if is_nothing_lost {
            self.epoch = self.epoch.max(newest.epoch);
        } else {
            self.set_back = Some(newest);
        }
    }

    /// Drops the newer history: block ids and generation stamps go on from those given. `upgrade` is the one that is taken back by this.
    pub(crate) fn keep_older(
        &mut self,
        counters: &mut Counters,
        (epoch, block, generation_stamp): (Epoch, BlockId, GenerationStamp),
        time_ms: u64,
        upgrade: Option<TxId>,
    ) {
        assert!(
            block >= counters.block && generation_stamp >= counters.generation_stamp,
            "ids and stamps only rise"
        );
        if self.given_up.len() >= GIVEN_UP_MAX {
            self.given_up.remove(0);
        }
        self.given_up.push(GivenUpMetadata {
            epoch,
            after_block: counters.block,
            last_block: block,
            after_stamp: counters.generation_stamp,
            last_stamp: generation_stamp,
            since_ms: time_ms,
            upgrade,
        });
        self.epoch = self.epoch.max(epoch);
        self.set_back = None;
        counters.block = block;
        counters.generation_stamp = generation_stamp;
    }

    /// The last epoch that was given up.
    fn given_up_epoch(&self) -> Epoch {
        self.given_up
            .last()
            .map(|last| last.epoch)
            .unwrap_or_default()
    }
}

impl Namesystem {
    /// The highest epoch that this namespace knows of. The next claim must be above it, even in a new journal.
    #[must_use]
    pub fn known_epoch(&self) -> Epoch {
        self.state.history.epoch
    }

    /// The metadata are known to be older than what DataNodes have seen, and no operator has decided yet what to do.
    #[must_use]
    pub fn is_set_back(&self) -> bool {
        self.state.history.set_back.is_some()
    }

    /// DataNodes have seen an epoch as high as that of this NameNode, from metadata that an operator discarded. They ignore this
    /// NameNode until it claims the journal with a higher one.
    #[must_use]
    pub fn needs_higher_epoch(&self) -> bool {
        let history = &self.state.history;
        self.ha == HaState::Active
            && (history.epoch > self.epoch || history.given_up_epoch() >= self.epoch)
    }

    pub(crate) fn update_block_history(&mut self) {
        let history = &self.state.history;
        self.blocks
            .set_history(history.epoch, history.set_back.as_ref(), &history.given_up);
    }

    /// As active, journals that DataNodes know newer things than this namespace. A deposed NameNode hears of newer
    /// things too, but its edit never commits, so it does no harm.
    pub(crate) fn journal_newer_history(&mut self, wall_ms: u64) {
        if self.ha != HaState::Active || !self.blocks.datanodes_know_newer() {
            return;
        }
        let newest = self.blocks.newest();
        // Every DataNode hears txids from NameNodes, with each heartbeat. Ids of replicas may come from any client. But a DataNode
        // that restarts forgets the txids, so only replicas that appeared while this NameNode watched are known not to be of newer
        // metadata.
        let may_be_invented = !self.config.block_tokens
            && !self.blocks.datanodes_brought_newer()
            && newest.txid <= self.applied()
            && newest.epoch <= self.epoch;
        if may_be_invented {
            self.event(Event::InventedReplicas {
                block: newest.block,
                generation_stamp: newest.generation_stamp,
            });
            self.go_on_above(wall_ms, Epoch(self.epoch.0.saturating_sub(1)));
            return;
        }
        let op = EditOp::SetBack {
            epoch: newest.epoch,
            txid: newest.txid,
            txid_epoch: newest.txid_epoch,
            block: newest.block,
            generation_stamp: newest.generation_stamp,
        };
        self.own_edit(wall_ms, op);
    }

    /// `dfsadmin -safemode forceExit`: leaves safe mode whatever is missing. An active NameNode whose metadata are too
    /// old goes on with them.
    pub(crate) fn force_exit(&mut self, now: Tick, wall_ms: u64) {
        if self.ha == HaState::Active && self.is_set_back() {
            let newest = self.blocks.newest();
            let epoch = newest.epoch.max(newest.txid_epoch).max(self.epoch);
            self.go_on_above(wall_ms, epoch.max(self.state.history.epoch));
        }
        self.blocks.leave_safe_mode(now);
    }

    /// Drops everything newer that DataNodes know, up to this epoch. Ids go on above theirs.
    fn go_on_above(&mut self, wall_ms: u64, epoch: Epoch) {
        let (newest, counters) = (self.blocks.newest(), self.state.counters);
        let op = EditOp::KeepOlder {
            epoch,
            block: BlockId(newest.block.max(counters.block).0 + MARGIN),
            generation_stamp: GenerationStamp(
                newest.generation_stamp.max(counters.generation_stamp).0 + MARGIN,
            ),
        };
        self.own_edit(wall_ms, op);
    }

    /// The first edit of a new journal that an operator starts from an image (`namenode -initializeSharedEdits`,
    /// `-recover`). Whatever the old journal had after that image is dropped.
    pub fn begin_new_journal(&mut self, wall_ms: u64) -> TxId {
        let counters = self.state.counters;
        let op = EditOp::KeepOlder {
            epoch: Epoch(self.epoch.0.saturating_sub(1)),
            block: BlockId(counters.block.0 + MARGIN),
            generation_stamp: GenerationStamp(counters.generation_stamp.0 + MARGIN),
        };
        self.own_edit(wall_ms, op)
    }

    /// The first edit of the journal that begins when an operator takes the open upgrade back (`namenode -rollingUpgrade rollback`).
    pub fn roll_back(&mut self, wall_ms: u64) -> TxId {
        let counters = self.state.counters;
        let op = EditOp::RollBack {
            epoch: Epoch(self.epoch.0.saturating_sub(1)),
            block: BlockId(counters.block.0 + UPGRADE_MARGIN),
            generation_stamp: GenerationStamp(counters.generation_stamp.0 + UPGRADE_MARGIN),
        };
        self.own_edit(wall_ms, op)
    }
}
