//! Rolling upgrade types that are shared by several protocols.

use crate::{wire_enum, wire_struct};
use hadal_types::{BlockId, FormatVersion, GenerationStamp, TxId};

wire_struct! {
    /// A rolling upgrade that has been prepared but not finalized, so the cluster can still roll
    /// back.
    #[derive(Copy)]
    pub struct OpenUpgrade {
        /// When the upgrade was prepared, in milliseconds since the Unix epoch.
        pub started_ms: u64,
        /// The txid of the edit that started the upgrade, which also serves as its ID.
        pub txid: TxId,
        /// The last block ID allocated before the upgrade started. A rollback needs only the blocks
        /// whose [`BlockId::serial`] is at most this.
        pub last_block: BlockId,
        /// The version that a rollback restores, if the namespace has been converted since.
        @since(9, None) pub converted_from: Option<FormatVersion>,
    }
}

impl OpenUpgrade {
    /// Returns the version to record in the directories of a namespace that has `version`. The
    /// release that performs a rollback must still accept them.
    #[must_use]
    pub fn directory_format(open: Option<Self>, version: FormatVersion) -> FormatVersion {
        open.and_then(|it| it.converted_from).unwrap_or(version)
    }
}

wire_struct! {
    /// An upgrade that an operator rolled back. DataNodes restore the replicas that they moved to
    /// the trash during that upgrade.
    #[derive(Copy)]
    pub struct RolledBack {
        /// The txid of the edit that started the upgrade.
        pub upgrade: TxId,
        /// The last allocated generation stamp as of the state that the rollback restored. A
        /// replica with a newer stamp has been modified since then.
        pub last_stamp: GenerationStamp,
        /// The highest generation stamp that may have been allocated during the abandoned upgrade.
        /// Newer stamps belong to data written after the rollback.
        pub last_abandoned_stamp: GenerationStamp,
    }
}

wire_enum! {
    /// A rolling upgrade command.
    #[derive(Copy)]
    pub enum UpgradeAction {
        /// Query the status of the upgrade.
        0 => Query,
        /// Start an upgrade.
        1 => Prepare,
        /// Finalize the upgrade, after which it cannot be rolled back.
        2 => Finalize,
    }
}

wire_struct! {
    /// The status of a rolling upgrade.
    pub struct UpgradeStatus {
        /// The upgrade in progress, or the one that this call finalized.
        pub upgrade: Option<OpenUpgrade>,
        /// When this call finalized the upgrade, in milliseconds since the Unix epoch.
        pub finalized_ms: Option<u64>,
        /// Whether a NameNode has the rollback image, meaning that it is safe to start the new
        /// software.
        pub has_image: bool,
        /// The format version in which the namespace is stored.
        pub format: FormatVersion,
    }
}
