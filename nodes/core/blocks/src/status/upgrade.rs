//! Rolling upgrades. During an upgrade, DataNodes move deleted replicas to the trash so that the
//! cluster can be rolled back.

use super::Status;
use alloc::vec::Vec;
use hadal_proto::datanode::{Action, Heartbeat};
use hadal_proto::upgrade::{OpenUpgrade, RolledBack};
use hadal_types::{Block, FormatVersion, TxId};

/// An upgrade that was ended by an edit. If that edit is lost, the next active NameNode continues
/// the upgrade.
#[derive(Clone, Copy, Debug)]
struct EndedUpgrade {
    upgrade: OpenUpgrade,
    end: TxId,
    /// The format version that the namespace used before the upgrade ended.
    format: FormatVersion,
}

/// The format version and rolling upgrade state that is sent to DataNodes.
#[derive(Debug)]
pub(crate) struct Upgrades {
    /// The format version in which the namespace is stored.
    pub(crate) format: FormatVersion,
    /// The rolling upgrade in progress.
    pub(crate) open: Option<OpenUpgrade>,
    /// The most recent upgrade that has ended.
    ended: Option<EndedUpgrade>,
    /// The upgrades that were rolled back, oldest first.
    pub(crate) rolled_back: Vec<RolledBack>,
}

impl Upgrades {
    pub(crate) fn new() -> Self {
        Self {
            format: FormatVersion::CURRENT,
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

    /// Returns the last upgrade if the edit that ended it is not committed yet.
    fn ending_at(&self, committed: TxId) -> Option<EndedUpgrade> {
        self.ended.filter(|ended| committed < ended.end)
    }

    /// Returns the upgrade that is in progress as of txid `committed`. Deleted replicas must be
    /// kept during an upgrade, which lasts until the edit that ends it is committed.
    pub(crate) fn upgrade_at(&self, committed: TxId) -> Option<OpenUpgrade> {
        let ending = self.ending_at(committed);
        ending.map_or(self.open, |ended| Some(ended.upgrade))
    }

    /// Returns the format version that DataNodes should store replicas in.
    pub(crate) fn format_at(&self, committed: TxId) -> FormatVersion {
        let ending = self.ending_at(committed);
        let format = ending.map_or(self.format, |ended| ended.format);
        OpenUpgrade::directory_format(self.upgrade_at(committed), format)
    }

    /// Returns whether a DataNode's trash still holds replicas from an upgrade that was rolled
    /// back. The DataNode restores them when it re-registers.
    pub(crate) fn must_restore_replicas(&self, heartbeat: &Heartbeat) -> bool {
        let mut rolled_back = self.rolled_back.iter();
        rolled_back.any(|rollback| heartbeat.set_aside.contains(&rollback.upgrade))
    }
}

impl Status {
    /// See [`crate::BlockManager::set_format`].
    pub(crate) fn set_format(&mut self, version: FormatVersion, upgrade: Option<OpenUpgrade>) {
        self.upgrades.set(self.txid, version, upgrade);
    }
}

/// Returns the commands that delete these replicas. During an upgrade, replicas of blocks that
/// existed when the upgrade began are moved to the trash instead. Excess replicas (`is_spare`) are
/// always deleted. HDFS moves them to the trash too, which prevents its balancer from freeing space
/// on a DataNode during an upgrade.
pub(crate) fn deletions(
    upgrade: Option<OpenUpgrade>,
    blocks: Vec<Block>,
    is_spare: impl Fn(&Block) -> bool,
) -> impl Iterator<Item = Action> {
    let is_old =
        |block: &Block| upgrade.is_some_and(|upgrade| block.id.serial() <= upgrade.last_block);
    let is_needed = |block: &Block| is_old(block) && !is_spare(block);
    let (needed, others): (Vec<_>, Vec<_>) = blocks.into_iter().partition(is_needed);
    let set_aside = upgrade.map(|upgrade| Action::SetAside {
        blocks: needed,
        upgrade: upgrade.txid,
    });
    let invalidate = Action::Invalidate { blocks: others };
    let has_blocks = |action: &Action| match action {
        Action::SetAside { blocks, .. } | Action::Invalidate { blocks } => !blocks.is_empty(),
        _ => true,
    };
    set_aside.into_iter().chain([invalidate]).filter(has_blocks)
}
