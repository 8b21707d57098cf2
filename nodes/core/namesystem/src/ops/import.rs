//! Calls that inspect and end an import from HDFS.

use super::refused;
use crate::caller::Caller;
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::tree::Entry;
use alloc::format;
use alloc::vec::Vec;
use hadal_proto::Fault;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::import::{ImportInfo, ImportPhase, LossKind, RollbackLoss};
use hadal_types::{Block, InodeId};

/// A page of losses ends once its paths exceed this many bytes.
const PAGE_BYTES: usize = 1 << 20;

impl Namesystem {
    pub(crate) fn update_block_import(&mut self) {
        if let Some(info) = self.state.tree.import {
            self.blocks.set_import(self.state.counters.txid, info);
        }
    }

    pub(super) fn import_status(&self, caller: &Caller) -> Result<Response, Fault> {
        self.checker(caller).superuser()?;
        let status = self.blocks.import_status();
        Ok(Response::ImportStatus { status })
    }

    fn import_as_superuser(&self, caller: &Caller) -> Result<ImportInfo, Fault> {
        self.checker(caller).superuser()?;
        let import = self.state.tree.import;
        import.ok_or_else(|| refused("This cluster was not imported from HDFS".into()))
    }

    /// Moves an open import to its final phase.
    pub(super) fn end_import(
        &mut self,
        context: Context<'_>,
        phase: ImportPhase,
    ) -> Result<Response, Fault> {
        let current = self.import_as_superuser(context.caller)?.phase;
        if current == phase {
            return Ok(Response::Done);
        }
        if current != ImportPhase::Open {
            return Err(refused(format!(
                "The import cannot be {phase}, because it has already been {current}"
            )));
        }
        if self.state.format.upgrade.is_some() {
            return Err(refused(format!(
                "The import cannot be {phase} during a rolling upgrade, because rolling the \
                 upgrade back would reopen the import; finalize the upgrade (hadal dfsadmin \
                 -rollingUpgrade finalize) or roll it back first"
            )));
        }
        if phase == ImportPhase::Abandoned {
            self.require_unfinalized_datanodes()?;
        }
        self.edit(context, EditOp::EndImport { phase });
        Ok(Response::Done)
    }

    /// A namespace that was restored from a backup may have forgotten that it was finalized.
    fn require_unfinalized_datanodes(&self) -> Result<(), Fault> {
        let status = self.blocks.import_status();
        let mut datanodes = status.into_iter().flat_map(|it| it.datanodes);
        match datanodes.find(|node| node.adopted.is_some_and(|it| it.is_finalized)) {
            Some(node) => Err(refused(format!(
                "The import cannot be abandoned, because DataNode {} has already finalized it and \
                 may have removed HDFS's files; finalize it again (hadal import finalize)",
                node.name
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn list_rollback_losses(
        &self,
        caller: &Caller,
        from: InodeId,
    ) -> Result<Response, Fault> {
        let import = self.import_as_superuser(caller)?;
        let tree = &self.state.tree;
        let (mut losses, mut next) = (Vec::new(), None);
        let (mut cost, mut bytes) = (0, 0);
        for entry in tree.entries_from(from) {
            if cost > self.config.inodes_per_step || bytes > PAGE_BYTES {
                next = Some(entry.id);
                break;
            }
            let file = entry.inode.file();
            cost += 1 + file.map_or(0, |file| file.blocks.len() as u64);
            let Some(kind) = self.loss_of(&import, entry) else {
                continue;
            };
            cost += tree.cost_with_ancestors(entry.id);
            // Skip deleted inodes that are only waiting to be reclaimed.
            if tree.is_detached(entry.id) && tree.retaining_snapshot(entry.id).is_none() {
                continue;
            }
            let path = tree.path_of(entry.id);
            bytes += path.len();
            let length = file.map(|file| file.blocks.length());
            losses.push(RollbackLoss { path, kind, length });
        }
        Ok(Response::RollbackLosses { losses, next })
    }

    fn loss_of(&self, import: &ImportInfo, entry: Entry<'_>) -> Option<LossKind> {
        if entry.id > import.last_inode {
            return Some(LossKind::Created);
        }
        let file = entry.inode.file();
        let blocks = || file.into_iter().flat_map(|file| file.blocks.iter());
        let width = self
            .state
            .tree
            .striping(entry.id)
            .map_or(1, |it| it.width());
        let is_stranded = |block: Block| {
            import.has_block(block.id)
                && (0..width).any(|index| self.blocks.is_stranded(block.id.internal(index)))
        };
        if blocks().any(is_stranded) {
            return Some(LossKind::Stranded);
        }
        // The time alone is not enough, because tools such as distcp restore it after appending.
        let is_changed = entry.inode.modified_ms() > import.imported_ms
            || blocks().any(|block| block.generation_stamp > import.last_stamp);
        is_changed.then_some(LossKind::Changed)
    }
}
