//! Tracks an import from HDFS: what DataNodes hold for HDFS, and when they may let go of it.

use crate::BlockManager;
use crate::decommission::AdminState;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::import::{DatanodeImport, ImportInfo, ImportPhase, ImportStatus, ImportSummary};
use hadal_types::{Block, BlockId, DatanodeUuid, Planted, TxId, mix, partition_of};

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

impl BlockManager {
    /// Sets the import state that the namespace has as of `txid`.
    pub fn set_import(&mut self, txid: TxId, info: ImportInfo) {
        self.import = Some(Import { info, since: txid });
    }

    pub(crate) fn import_is(&self, phase: ImportPhase) -> bool {
        self.import
            .as_ref()
            .is_some_and(|it| it.info.phase == phase)
    }

    /// Returns whether a DataNode still has to learn that the import is finalized. Its heartbeats
    /// decide this, so a DataNode or volume that was away is told whenever it returns.
    pub(crate) fn must_finalize_import(&self, node: u32, committed: TxId) -> bool {
        let adopted = self.nodes.node(node).adopted;
        self.is_import_finalized(committed) && adopted.is_some_and(|it| !it.is_finalized)
    }

    /// Returns whether an edit up to `committed` has finalized the import.
    #[must_use]
    pub fn is_import_finalized(&self, committed: TxId) -> bool {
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

    /// Returns the DataNodes with a valid replica of a block, even if it is in excess. Omits
    /// decommissioned nodes, whose disks may be wiped at any time.
    #[must_use]
    pub fn holders_of(&self, block: BlockId) -> Vec<DatanodeUuid> {
        if self.entry(block).is_none() {
            return Vec::new();
        }
        let storages = self.partitions[partition_of(block)]
            .table
            .replicas(mix(block));
        storages
            .iter()
            .map(|it| self.nodes.owner(*it))
            .filter(|it| !matches!(it.admin_state, AdminState::Decommissioned))
            .map(|it| it.uuid)
            .collect()
    }

    pub(crate) fn import_summary(&self) -> Option<ImportSummary> {
        let mut summary = ImportSummary {
            info: self.import?.info,
            ..ImportSummary::default()
        };
        let alive = self.nodes.alive.iter();
        for adopted in alive.filter_map(|node| self.nodes.node(*node).adopted) {
            summary.adopted_replicas = summary.adopted_replicas.saturating_add(adopted.replicas);
            summary.held_bytes = summary.held_bytes.saturating_add(adopted.held_bytes);
            summary.unfinalized_datanodes += u64::from(!adopted.is_finalized);
        }
        Some(summary)
    }

    /// Returns the status of the import, or `None` if the namespace was not imported.
    #[must_use]
    pub fn import_status(&self) -> Option<ImportStatus> {
        let summary = self.import_summary()?;
        let mut datanodes: Vec<DatanodeImport> = (0..self.nodes.nodes.len() as u32)
            .filter(|node| self.nodes.is_known(*node))
            .map(|node| self.nodes.node(node))
            .map(|node| DatanodeImport {
                name: node.name.clone(),
                is_live: node.alive,
                failed_volumes: node.failed_volumes,
                adopted: node.adopted,
                uuid: node.uuid,
                address: Some(node.address),
            })
            .collect();
        datanodes.sort_by(|a, b| a.name.cmp(&b.name));
        Some(ImportStatus {
            summary,
            datanodes,
            namespace: Some(Box::new(self.info.clone())),
        })
    }
}
