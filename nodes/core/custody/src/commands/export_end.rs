//! The two ways to end an export: returning to Hadal, and giving up Hadal's directories.

use super::export::check_records;
use crate::files::{ExportState, Record, Stage, Target, paths};
use crate::observed::{Condition, Dir, Fence, Host, Node, Role};
use crate::plan::Action;
use crate::planner::Planner;
use crate::refusal::Refusal;
use crate::risk::Risk;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::Planted;

impl Planner {
    fn omit_unreadable(&mut self, host: &Host) -> Result<(), Refusal> {
        check_records(host)?;
        for node in &host.nodes {
            self.omit_disks(node.failed_disks()?);
        }
        Ok(())
    }

    /// Fences HDFS before it unfences Hadal, which appends to the linked files in place.
    pub(super) fn undo(&mut self, host: &Host) -> Result<(), Refusal> {
        self.omit_unreadable(host)?;
        host.exported_dirs().for_each(|(_, dir)| self.settle(dir));
        // The other nodes may be running.
        let dirs = host.exported_dirs();
        let dirs = Vec::from_iter(dirs.filter(|(_, dir)| dir.stage() == Some(Stage::Exported)));
        for (node, dir) in &dirs {
            if dir.export_state() == ExportState::Finalized {
                return Err(Refusal::ExportFinalized(dir.path.clone()));
            }
            self.lock(&dir.path);
            for target in dir.record_or_default().targets {
                self.fence_target(node, dir, target)?;
            }
        }
        for (_, dir) in dirs {
            let mut record = dir.record_or_default();
            (record.state, record.undone_epoch) = (ExportState::Hadal, record.epoch);
            self.enter(&mut dir.clone(), record);
        }
        Ok(())
    }

    fn fence_target(&mut self, node: &Node, dir: &Dir, target: Target) -> Result<(), Refusal> {
        let Target { root, .. } = target;
        let export = dir.exports.get(&root);
        let Some(export) = export.filter(|it| it.condition != Condition::Foreign) else {
            if dir.export_state() == ExportState::Exported {
                let remedy = "If it was moved, move it back";
                self.risk(Risk::DeletedExport, remedy, [format!("{root} is gone")]);
            }
            return Ok(());
        };
        self.lock_hdfs(&root, export.is_locked)?;
        if export.is_imported {
            return Err(Refusal::Fenced(root));
        }
        match export.condition {
            Condition::Unfinished => self.clear_target(dir, &root),
            Condition::Open | Condition::Damaged => {
                self.plan.needs_confirmation = true;
                if export.condition == Condition::Damaged {
                    // No export has this ID, so none will reopen what is left.
                    let action = Action::LabelTarget {
                        root: root.clone(),
                        id: 0,
                    };
                    self.act(Some(dir), action, &[&root]);
                }
                let changes = export.changes.iter().map(|it| format!("{root}: {it}"));
                if node.role == Role::DataNode {
                    // A block matters only if the namespace has it, so the other hosts decide.
                    self.plan.warnings.extend(changes);
                } else {
                    let remedy =
                        "To keep HDFS's changes, finalize the export and import it instead";
                    self.risk(Risk::HdfsChanges, remedy, changes);
                }
                if !Planted::UndoExportWithoutFence.is_on() {
                    let (current, is_fenced) = (paths::current(&root), true);
                    let action = Action::SetTargetFence { root, is_fenced };
                    self.act(Some(dir), action, &[&current]);
                }
            }
            Condition::Undone | Condition::Foreign => {}
        }
        Ok(())
    }

    pub(super) fn finalize_export(
        &mut self,
        host: &Host,
        checked: &BTreeMap<String, u64>,
        unreachable: Option<&String>,
        missing: &[String],
    ) -> Result<(), Refusal> {
        self.omit_unreadable(host)?;
        let (dirs, kept): (Vec<_>, Vec<_>) = host
            .exported_dirs()
            .partition(|(_, dir)| dir.export_state() >= ExportState::Exported);
        for (node, dir) in kept {
            if dirs.is_empty() || node.role != Role::DataNode {
                return Err(Refusal::Incomplete(dir.path.clone()));
            }
            let detail = format!("{} was not exported, and keeps its data", dir.path);
            let remedy = "To add it, run `hadal export host` and repeat this command";
            self.omit(Risk::UnexportedDirectories, remedy, [detail]);
        }
        if dirs.is_empty() {
            return Err(Refusal::NoDirectories);
        }
        let untested = "Start HDFS, and check `hdfs fsck /`";
        for (_, dir) in &dirs {
            self.lock(&dir.path);
            self.settle(dir);
            let remedy = "That data is still on disk, but HDFS does not have it";
            self.omit(Risk::UnexportedDirectories, remedy, dir.unknown_stores());
            if dir.export_state() == ExportState::Finalized {
                continue;
            }
            self.plan.needs_confirmation = true;
            let record = dir.record_or_default();
            if checked.get(&dir.path) != Some(&record.id) {
                return Err(Refusal::Unchecked(dir.path.clone()));
            }
            self.plan.warnings.extend(record.omissions);
            for Target { root, .. } in record.targets {
                if dir.condition(&root) == Some(Condition::Damaged) {
                    return Err(Refusal::DamagedExport(root));
                }
                let export = dir
                    .exports
                    .get(&root)
                    .filter(|it| it.condition == Condition::Open && it.id == record.id)
                    .ok_or_else(|| Refusal::Incomplete(dir.path.clone()))?;
                if let Some(damage) = &export.damage {
                    return Err(Refusal::Unreadable(damage.clone()));
                }
                // A running HDFS shows that this is the export that the cluster uses.
                if !export.is_locked {
                    let detail = format!("HDFS is not running on {root}");
                    self.risk(Risk::UntestedExport, untested, [detail]);
                }
            }
        }
        if self.plan.needs_confirmation {
            // Nobody has checked that HDFS has those disks' blocks, and an undo needs every host.
            let remedy = "Mount or repair the disk, so that its export can be checked";
            for node in &host.nodes {
                self.risk(Risk::FailedDisks, remedy, node.failed_disks()?);
            }
            self.risk(Risk::UntestedExport, untested, unreachable.cloned());
            let remedy = "Bring back any missing hosts and disks, wait until HDFS has replaced the replicas, or run `hadal export undo` on every host";
            self.risk(Risk::MissingBlocks, remedy, missing.iter().cloned());
        }
        for (_, dir) in &dirs {
            let (state, record) = (ExportState::Finalized, dir.record_or_default());
            self.enter(&mut (*dir).clone(), Record { state, ..record });
        }
        for (node, dir) in dirs {
            // Hadal's files go last, because they identify the originals.
            self.delete_originals(node, dir)?;
            let action = Action::DeleteData {
                dir: dir.path.clone(),
            };
            self.act(Some(dir), action, &[]);
        }
        Ok(())
    }

    /// Deletes what `dir` took over from HDFS, behind a permanent fence.
    fn delete_originals(&mut self, node: &Node, dir: &Dir) -> Result<(), Refusal> {
        let Some(marker) = dir.marker.as_ref().filter(|it| it.before_export.is_some()) else {
            return Ok(());
        };
        let pools = marker.pools.iter();
        let pools = pools.filter(|(_, nameservice)| dir.contents.stores.contains_key(*nameservice));
        let pools = Vec::from_iter(pools.map(|(pool, _)| pool.clone()));
        if node.role == Role::DataNode {
            if pools.is_empty() {
                return Ok(());
            }
            // The position in the configuration is not enough to delete anything.
            if node.identified_original(dir).is_none() {
                return Err(Refusal::NoOriginals(dir.path.clone()));
            }
        }
        for original in node.originals_of(dir) {
            let root = original.root.clone();
            match (original.fence, &original.failure) {
                (_, Some(failure)) => return Err(Refusal::Unreadable(failure.clone())),
                (None, _) => continue,
                (Some(Fence::Open), _) => return Err(Refusal::FenceRemoved(root)),
                (Some(_), _) => self.lock_hdfs(&root, original.is_locked)?,
            }
            self.set_fence(Some(dir), original, Fence::Permanent);
            let pools = pools.clone();
            self.act(Some(dir), Action::DeleteOriginal { root, pools }, &[]);
        }
        Ok(())
    }
}
