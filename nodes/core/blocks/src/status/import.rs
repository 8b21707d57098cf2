//! Tracks an import from HDFS: what DataNodes hold for HDFS, and when they may let go of it.

use super::Status;
use hadal_proto::import::{ImportInfo, ImportPhase};
use hadal_types::{Block, Planted, TxId};

/// The safe mode message of an abandoned namespace.
pub(crate) const ABANDONED: &str = "The import from HDFS was abandoned, so this namespace is \
    permanently read-only. Run \"hadal import rollback\" on every host, stop Hadal, and run it again.";

/// The block manager's copy of the namespace's import state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Import {
    pub(crate) info: ImportInfo,
    /// The phase could still be lost in a failover until this txid is committed.
    since: TxId,
}

impl Status {
    /// See [`crate::BlockManager::set_import`].
    pub(crate) fn set_import(&mut self, txid: TxId, info: ImportInfo) {
        self.import = Some(Import { info, since: txid });
    }

    pub(crate) fn import_is(&self, phase: ImportPhase) -> bool {
        self.import
            .as_ref()
            .is_some_and(|it| it.info.phase == phase)
    }

    /// See [`crate::BlockManager::is_import_finalized`].
    pub(crate) fn is_import_finalized(&self, committed: TxId) -> bool {
        let is_committed =
            |it: Import| it.since <= committed || Planted::FinalizeImportBeforeCommit.is_on();
        self.import_is(ImportPhase::Finalized) && self.import.is_some_and(is_committed)
    }

    /// Returns how many replicas recovery waits for if it does not know a block's pipeline.
    ///
    /// HDFS does not record pipelines, and shortens them when DataNodes are busy or fail. Waiting
    /// for a replica that never existed would keep HBase down for a whole dead interval. HDFS would
    /// settle for one replica, but a second one covers a host that lost power.
    pub(crate) fn presumed_pipeline_len(&self, block: Block, replication: usize) -> usize {
        match self.import {
            Some(it) if block.generation_stamp <= it.info.last_stamp => replication.min(2),
            _ => replication,
        }
    }
}
