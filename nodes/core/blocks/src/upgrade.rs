//! Rolling upgrades. While one is open, DataNodes keep the replicas that they delete (HDFS: their trash), so that the cluster can go back.

use crate::BlockManager;
use alloc::vec::Vec;
use hadal_proto::datanode::{Action, Heartbeat};
use hadal_proto::upgrade::{OpenUpgrade, RolledBack};
use hadal_types::{Block, BlockId, FormatVersion, TxId};

/// The orders to delete these replicas. Those of blocks that existed when the upgrade began are set aside, but for spare ones. (HDFS keeps
/// these, too. So its balancer cannot empty a DataNode while an upgrade is open.)
pub(crate) fn deletions(
    upgrade: Option<OpenUpgrade>,
    blocks: Vec<Block>,
    is_spare: impl Fn(&Block) -> bool,
) -> impl Iterator<Item = Action> {
    let is_old = |block: &Block| upgrade.is_some_and(|upgrade| block.id <= upgrade.last_block);
    let is_needed = |block: &Block| is_old(block) && !is_spare(block);
    let (needed, others): (Vec<_>, Vec<_>) = blocks.into_iter().partition(is_needed);
    let set_aside = upgrade.map(|upgrade| Action::SetAside {
        blocks: needed,
        upgrade: upgrade.txid,
    });
    let invalidate = Action::Invalidate { blocks: others };
    let is_order = |action: &Action| match action {
        Action::SetAside { blocks, .. } | Action::Invalidate { blocks } => !blocks.is_empty(),
        _ => true,
    };
    set_aside.into_iter().chain([invalidate]).filter(is_order)
}

/// An upgrade that an edit ended. If that edit is lost, the next active NameNode goes on with the upgrade.
#[derive(Clone, Copy, Debug)]
struct EndedUpgrade {
    upgrade: OpenUpgrade,
    end: TxId,
    /// The version in which the namespace was stored until then.
    format: FormatVersion,
}

/// The format version and the rolling upgrades, as DataNodes need to know them.
#[derive(Debug)]
pub(crate) struct Upgrades {
    /// The format version in which the namespace is stored.
    pub(crate) format: FormatVersion,
    /// The rolling upgrade in progress.
    pub(crate) open: Option<OpenUpgrade>,
    /// The upgrade before it.
    ended: Option<EndedUpgrade>,
    /// The upgrades that were rolled back, oldest first.
    pub(crate) rolled_back: Vec<RolledBack>,
}

impl Upgrades {
    pub(crate) fn new() -> Self {
        Self {
            format: FormatVersion::RELEASED,
            open: None,
            ended: None,
            rolled_back: Vec::new(),
        }
    }

    fn set(&mut self, txid: TxId, version: FormatVersion, upgrade: Option<OpenUpgrade>) {
        let format = core::mem::replace(&mut self.format, version);
        if let Some(before) = core::mem::replace(&mut self.open, upgrade)
            && upgrade.is_none()
        {
            self.ended = Some(EndedUpgrade {
                upgrade: before,
                end: txid,
                format,
            });
        }
    }

    /// The last upgrade, if its end is not committed yet.
    fn ending_at(&self, committed: TxId) -> Option<EndedUpgrade> {
        self.ended.filter(|ended| committed < ended.end)
    }

    /// The upgrade for which deleted replicas are kept. One stays open until its end is committed.
    pub(crate) fn upgrade_at(&self, committed: TxId) -> Option<OpenUpgrade> {
        let ending = self.ending_at(committed);
        ending.map_or(self.open, |ended| Some(ended.upgrade))
    }

    /// The version in which DataNodes store their replicas.
    pub(crate) fn format_at(&self, committed: TxId) -> FormatVersion {
        let ending = self.ending_at(committed);
        ending.map_or(self.format, |ended| ended.format)
    }

    /// Whether a DataNode keeps replicas for an upgrade that was taken back. It brings them back when it registers again.
    pub(crate) fn must_bring_back(&self, heartbeat: &Heartbeat) -> bool {
        let mut rolled_back = self.rolled_back.iter();
        rolled_back.any(|back| heartbeat.set_aside.contains(&back.upgrade))
    }

    /// An upgrade for which a DataNode still keeps replicas although it was finalized. One that this namespace does not know yet may belong
    /// to newer metadata, and is left alone.
    pub(crate) fn finalized_upgrade(&self, heartbeat: &Heartbeat, committed: TxId) -> Option<TxId> {
        let open = self.upgrade_at(committed).map(|upgrade| upgrade.txid);
        let mut kept = heartbeat.set_aside.iter().copied();
        kept.find(|upgrade| Some(*upgrade) != open && *upgrade <= committed)
    }
}

impl BlockManager {
    /// The namespace is stored in this version, and this rolling upgrade is open. To be called after [`Self::applied`] for the edit that
    /// changed it.
    pub fn set_format(&mut self, version: FormatVersion, upgrade: Option<OpenUpgrade>) {
        self.upgrades.set(self.txid, version, upgrade);
    }

    /// Whether a rollback of the open upgrade would need this block as it is now.
    #[must_use]
    pub fn is_needed_for_rollback(&self, block: BlockId) -> bool {
        let upgrade = self.upgrades.open.as_ref();
        upgrade.is_some_and(|upgrade| block <= upgrade.last_block)
    }
}
