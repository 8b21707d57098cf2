//! Detects metadata that were set back: NameNodes and JournalNodes were restored from a backup, but DataNodes were not.
//!
//! Everything written since the backup looks like replicas without a block, which an active NameNode deletes. So each
//! DataNode reports the newest epoch, txid, block id and generation stamp it knows, and the active NameNode compares.
//!
//! A crash causes no false alarm. Nothing leaves an active NameNode before its edit is committed, and its successor applies
//! every committed edit first. So a DataNode never knows anything newer than the rightful active NameNode does.
//!
//! A deposed NameNode does hear of newer things. Therefore the finding is journaled, and counts only once that edit is
//! committed: the journal refuses the edits of a deposed writer.

use crate::{BlockEvent, BlockManager};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::admin::SET_BACK;
use hadal_proto::datanode::Newest;
use hadal_proto::upgrade::RolledBack;
use hadal_types::{Block, BlockId, Epoch, GenerationStamp, Planted, TxId, U48, mix};

/// Most newer replicas that are counted for the message to the operator.
const COUNTED_MAX: usize = 1_000_000;

/// Newer metadata that an operator gave up: the block ids and generation stamps they may have used. The namespace goes on
/// above these, so the replicas can be told apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GivenUpMetadata {
    /// Their last epoch.
    pub epoch: Epoch,
    /// Last block id that this namespace had handed out then.
    pub after_block: BlockId,
    /// Last block id that the newer metadata may have used.
    pub last_block: BlockId,
    /// Last generation stamp that this namespace had handed out then.
    pub after_stamp: GenerationStamp,
    /// Last generation stamp that the newer metadata may have used.
    pub last_stamp: GenerationStamp,
    /// When they were given up, in ms since 1970.
    pub since_ms: u64,
    /// The rolling upgrade that was taken back with them.
    pub upgrade: Option<TxId>,
}

impl GivenUpMetadata {
    /// Whether a replica belongs to them.
    #[must_use]
    pub fn has(&self, block: &Block) -> bool {
        (self.after_block < block.id && block.id <= self.last_block)
            || (self.after_stamp < block.generation_stamp
                && block.generation_stamp <= self.last_stamp)
    }
}

/// What is known of newer metadata.
#[derive(Debug, Default)]
pub(crate) struct Newer {
    /// The newest of everything DataNodes reported.
    newest: Newest,
    /// The highest block id and generation stamp of DataNodes when they came with storages that this NameNode did not know.
    brought: Newest,
    /// Replicas newer than the namespace: key and storage.
    replicas: BTreeSet<(u64, u32)>,
    /// The namespace was set back, and no operator has decided yet.
    pub(crate) is_set_back: bool,
    /// Highest epoch that the namespace knows.
    epoch: Epoch,
    /// The metadata that were given up last.
    last_given_up: GivenUpMetadata,
    /// Metadata that were given up and whose replicas are still kept.
    pub(crate) kept: Vec<GivenUpMetadata>,
}

/// Raises block id and generation stamp to those that a DataNode told.
fn raise_ids(newest: &mut Newest, told: &Newest) {
    // No NameNode hands out ids this high. A damaged replica must not make the namespace skip nearly all of them.
    if told.block.0 < U48::MAX / 2 {
        newest.block = newest.block.max(told.block);
    }
    if told.generation_stamp.0 < U48::MAX / 2 {
        newest.generation_stamp = newest.generation_stamp.max(told.generation_stamp);
    }
}

impl Newer {
    /// A DataNode reported the newest things it knows.
    pub(crate) fn note(&mut self, told: &Newest) {
        let newest = &mut self.newest;
        newest.epoch = newest.epoch.max(told.epoch);
        raise_ids(newest, told);
        // Txids of metadata that were given up cannot be compared with those of this namespace.
        if told.txid_epoch > self.last_given_up.epoch && told.txid > newest.txid {
            (newest.txid, newest.txid_epoch) = (told.txid, told.txid_epoch);
        }
    }

    /// A DataNode registers with a storage that this NameNode does not know.
    pub(crate) fn note_brought(&mut self, newest: &Newest) {
        raise_ids(&mut self.brought, newest);
    }

    /// A replica that is newer than the namespace was reported.
    pub(crate) fn note_replica(&mut self, storage: u32, block: &Block) {
        self.note(&Newest {
            block: block.id,
            generation_stamp: block.generation_stamp,
            ..Newest::default()
        });
        if self.replicas.len() < COUNTED_MAX {
            self.replicas.insert((mix(block.id), storage));
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.replicas.len() as u64
    }
}

impl BlockManager {
    /// Tells what the namespace knows of newer metadata. To be called after loading an image, and whenever an edit changes it.
    ///
    /// `epoch` is the highest epoch it knows, `set_back` the newest things known while no operator has decided, and `given_up`
    /// the metadata that were given up.
    pub fn set_history(
        &mut self,
        epoch: Epoch,
        set_back: Option<&Newest>,
        given_up: &[GivenUpMetadata],
    ) {
        let newer = &mut self.newer;
        newer.epoch = epoch;
        let last = given_up.last().copied().unwrap_or_default();
        if core::mem::replace(&mut newer.last_given_up, last) != last {
            newer.kept = given_up.to_vec();
            newer.replicas.clear();
            self.upgrades.rolled_back = given_up.iter().filter_map(rolled_back).collect();
        }
        if newer.newest.txid_epoch <= newer.last_given_up.epoch {
            (newer.newest.txid, newer.newest.txid_epoch) = Default::default();
        }
        if let Some(newest) = set_back {
            newer.note(newest);
        }
        let was_set_back = core::mem::replace(&mut newer.is_set_back, set_back.is_some());
        if was_set_back && !self.newer.is_set_back {
            self.newer.replicas.clear();
            self.populate();
        }
        if !was_set_back && self.newer.is_set_back {
            self.scan = None;
            let message = self.set_back_message();
            self.event(BlockEvent::SetBack { message });
        }
    }

    /// The metadata are known to have been set back: nothing is changed or deleted until an operator decides.
    #[must_use]
    pub fn is_set_back(&self) -> bool {
        self.newer.is_set_back
    }

    /// The newest of everything DataNodes reported.
    #[must_use]
    pub fn newest(&self) -> Newest {
        self.newer.newest
    }

    /// Whether this NameNode is active, DataNodes know something newer than its namespace, and that is not journaled yet.
    #[must_use]
    pub fn datanodes_know_newer(&self) -> bool {
        let newest = &self.newer.newest;
        self.is_active()
            && !self.newer.is_set_back
            && !Planted::IgnoreNewer.is_on()
            // After metadata were given up, DataNodes still acknowledge their epoch until the next one begins.
            && self.newer.last_given_up.epoch < self.epoch
            && (newest.epoch > self.newer.epoch
                || newest.txid > self.txid
                || self.has_newer_ids(newest))
    }

    /// Whether replicas that are newer than the namespace were there before this NameNode knew their storage. After a restore
    /// they were: the NameNode has started anew, or loaded the namespace again.
    #[must_use]
    pub fn datanodes_brought_newer(&self) -> bool {
        self.has_newer_ids(&self.newer.brought)
    }

    fn has_newer_ids(&self, newest: &Newest) -> bool {
        newest.block >= self.next_block || newest.generation_stamp > self.stamp
    }

    /// Ends the time for which replicas of given-up metadata are kept. From then on they are replicas without a block, and
    /// are deleted.
    pub fn forget_given_up(&mut self, wall_ms: u64) {
        let kept_ms = self.config.given_up_kept_ms;
        let before = self.newer.kept.len();
        let is_kept =
            |given_up: &GivenUpMetadata| wall_ms < given_up.since_ms.saturating_add(kept_ms);
        self.newer.kept.retain(is_kept);
        if self.newer.kept.len() < before {
            // The next reports find them.
            for storage in &mut self.nodes.storages {
                storage.has_unknown = true;
            }
            self.populate();
        }
    }

    /// For the operator: what is seen, and what can be done.
    pub(crate) fn set_back_message(&self) -> String {
        let newest = &self.newer.newest;
        let more = match self.newer.replicas.len() {
            COUNTED_MAX => "More than ",
            _ => "",
        };
        format!(
            "{SET_BACK}, as by a restore from a backup: DataNodes know newer ones. {more}{} replicas are \
             newer than this namespace; the newest epoch is {}, mine is {}; the newest committed txid is {}, mine is {}. \
             Nothing is changed and no replica is deleted. Bring the newer metadata back, or give them up for good with \
             \"hadal dfsadmin -safemode forceExit\".",
            self.newer.count(),
            newest.epoch,
            self.newer.epoch,
            newest.txid.max(self.txid),
            self.txid,
        )
    }
}

/// The upgrade that was taken back when these metadata were given up.
fn rolled_back(given_up: &GivenUpMetadata) -> Option<RolledBack> {
    Some(RolledBack {
        upgrade: given_up.upgrade?,
        last_stamp: given_up.after_stamp,
        given_up_stamp: given_up.last_stamp,
    })
}
