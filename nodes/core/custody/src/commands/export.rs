//! Hands a host's data to a new HDFS, in directories of its own.
//!
//! As in an import, one system is durably shut out of a directory before the other is let in. That
//! also holds for the cluster, whichever hosts are down. With HA, each system needs a majority of
//! the same JournalNode hosts. Without it, both need the directory of the same NameNode.

use super::{ExportPlan, Written};
use crate::files::{ExportState, Record, Stage, Target, paths};
use crate::observed::{Condition, Dir, Host, Node, Role};
use crate::plan::{Action, Job};
use crate::planner::Planner;
use crate::refusal::Refusal;
use crate::risk::Risk;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

impl Dir {
    pub(super) fn record_or_default(&self) -> Record {
        self.record.clone().unwrap_or_default()
    }

    /// Returns `None` if there is nothing at `root`.
    pub(super) fn condition(&self, root: &str) -> Option<Condition> {
        self.exports.get(root).map(|it| it.condition)
    }

    /// Describes the stores that an export neither converts nor deletes.
    pub(super) fn unknown_stores(&self) -> impl Iterator<Item = String> {
        let unknown = self.contents.unknown.iter();
        unknown.map(|it| format!("{it} was left out, because its nameservice is not configured"))
    }

    /// Fails if a new export must not write to `root`.
    pub fn check_target(&self, root: &str) -> Result<(), Refusal> {
        match self.condition(root) {
            Some(Condition::Foreign) => Err(Refusal::ForeignFiles(root.into())),
            Some(Condition::Damaged) => Err(Refusal::DamagedExport(root.into())),
            Some(Condition::Open) => Err(Refusal::OtherExport(root.into())),
            Some(Condition::Unfinished | Condition::Undone) | None => Ok(()),
        }
    }

    /// Returns whether the export `id` has yet to write a target's contents, or fails if it must
    /// not.
    fn needs_contents(&self, root: &str, id: u64) -> Result<bool, Refusal> {
        if let Some(export) = self.exports.get(root)
            && matches!(export.condition, Condition::Open | Condition::Undone)
            && export.id == id
        {
            return Ok(false);
        }
        self.check_target(root).map(|()| true)
    }
}

/// Fails if a directory's marker and record contradict each other.
pub(super) fn check_records(host: &Host) -> Result<(), Refusal> {
    for (_, dir) in host.exported_dirs() {
        if dir.stage() == Some(Stage::Exported) && dir.record.is_none() {
            let reason = format!("{}/{} is missing: restore it", dir.path, paths::RECORD);
            return Err(Refusal::Unreadable(reason));
        }
    }
    Ok(())
}

impl Planner {
    pub(super) fn prepare(&mut self, node: &Node, namenode: &str) -> Result<(), Refusal> {
        node.failed_disks()?;
        let own = node.dirs.first().filter(|it| it.is_used());
        let own = own.ok_or(Refusal::NoDirectories)?;
        let dirs = || [own].into_iter().chain(&node.shared_edits);
        if let Some(unused) = dirs().find(|it| !it.is_used()) {
            return Err(Refusal::Unused(unused.path.clone()));
        }
        dirs().for_each(|it| self.lock(&it.path));
        if own.export_state() > ExportState::Prepared {
            return Ok(());
        }
        for dir in dirs() {
            node.check_exportable(dir)?;
            let mut record = dir.record_or_default();
            let preparer = record.namenode.replace(namenode.into());
            if dir.export_state() != ExportState::Hadal && preparer != record.namenode {
                return Err(Refusal::OtherExport(dir.path.clone()));
            }
            record.state = ExportState::Prepared;
            self.settle(dir);
            self.enter(&mut dir.clone(), record);
        }
        Ok(())
    }

    pub(super) fn publish_plan(
        &mut self,
        node: &Node,
        epoch: u64,
        original_needs_only_namenode: bool,
    ) -> Result<(), Refusal> {
        let dir = &node.dirs[0];
        if dir.export_state() != ExportState::Prepared {
            return Err(Refusal::Incomplete(dir.path.clone()));
        }
        // Such an HDFS can be kept out only on its NameNode's host.
        if original_needs_only_namenode && node.originals.iter().all(|it| it.fence.is_none()) {
            return Err(Refusal::OriginalElsewhere);
        }
        self.lock(&dir.path);
        self.run(Job::WriteImage);
        let record = dir.record_or_default();
        self.enter(&mut dir.clone(), Record { epoch, ..record });
        self.run(Job::WritePlan);
        Ok(())
    }

    /// Checks the host against the plan, and returns the directories that remain to be exported,
    /// each with its node and its new record.
    fn assign<'a>(
        &mut self,
        host: &'a Host,
        plan: &ExportPlan,
    ) -> Result<Vec<(&'a Node, Dir, Record)>, Refusal> {
        check_records(host)?;
        for node in &host.nodes {
            let failed = node.failed_disks()?;
            let remedy = "Mount or repair the disk. Without it, HDFS may lack blocks or a copy of its metadata";
            self.risk(Risk::FailedDisks, remedy, failed.clone());
            self.omit_disks(failed);
        }
        if host.exported_dirs().next().is_none() {
            return Err(Refusal::NoDirectories);
        }
        let was_deleted = plan.is_whole_cluster
            && host.export_state() <= ExportState::Prepared
            && host.exported_dirs().all(|(_, dir)| {
                let record = dir.record_or_default();
                let is_gone = |it: &Target| dir.condition(&it.root).is_none();
                !record.is_written || record.targets.iter().all(is_gone)
            });
        let mut assigned = Vec::new();
        for (node, dir) in host.exported_dirs() {
            self.lock(&dir.path);
            let mut record = dir.record_or_default();
            let is_same = record.id == plan.id;
            let targets = match dir.export_state() {
                ExportState::Finalized if is_same => continue,
                ExportState::Finalized => return Err(Refusal::ExportFinalized(dir.path.clone())),
                ExportState::Hadal | ExportState::Prepared => {
                    node.check_exportable(dir)?;
                    check_current(node, dir, plan)?;
                    choose_targets(node, dir, plan)
                }
                _ if is_same => node
                    .check_exportable(dir)
                    .map(|()| record.targets.clone())?,
                _ => return Err(Refusal::OtherExport(dir.path.clone())),
            };
            record.is_written &= is_same && !was_deleted && targets == record.targets;
            for Target { root, namespace } in &targets {
                if dir.needs_contents(root, plan.id)? && record.is_written {
                    return Err(Refusal::Replaced(root.clone()));
                }
                if let (Role::NameNode, Some((name, _))) = (node.role, namespace) {
                    record.epoch = record.epoch.max(plan.nameservices[name].epoch);
                }
            }
            (record.id, record.targets) = (plan.id, targets);
            record.converted_pools.clone_from(&plan.converted_pools);
            record.state = dir.export_state().max(ExportState::Exporting);
            let remedy = "Hadal's directory keeps that data until the export is finalized";
            let left_out = left_out(node, dir, plan, &record.targets);
            self.omit(Risk::UnexportedDirectories, remedy, left_out);
            self.settle(dir);
            assigned.push((node, dir.clone(), record));
        }
        Ok(assigned)
    }

    /// Repeating this completes an interrupted export, and never overwrites a directory that HDFS
    /// could have used.
    pub(super) fn export(&mut self, host: &Host, plan: &ExportPlan) -> Result<(), Refusal> {
        let assigned = self.assign(host, plan)?;
        // Only the host that prepared the export has shown the image's report.
        for pool in plan.converted_pools.iter().filter(|_| !assigned.is_empty()) {
            self.plan.warnings.push(format!(
                "the converted files in {pool} have no redundancy in HDFS until it has re-replicated them, because it cannot use their parity"
            ));
        }
        let mut unwritten = BTreeMap::<String, Vec<Target>>::new();
        for (_, dir, record) in &assigned {
            for target in &record.targets {
                let root = target.root.clone();
                if dir.needs_contents(&root, plan.id)? {
                    let targets = unwritten.entry(dir.path.clone()).or_default();
                    targets.push(target.clone());
                } else if dir.condition(&root) == Some(Condition::Undone) {
                    self.plan.warnings.push(format!(
                        "{root} is reopened as HDFS left it, including any deletions. For a fresh export, undo this one everywhere and run Hadal once"
                    ));
                }
                // An interrupted run starts over, so the space that it took must count as free.
                if dir.condition(&root) == Some(Condition::Unfinished) {
                    self.clear_target(dir, &root);
                }
            }
        }
        self.run(Job::CheckSpace(unwritten.clone()));
        for (_, mut dir, record) in assigned {
            self.enter(&mut dir, record);
            for target in unwritten.get(&dir.path).into_iter().flatten() {
                self.begin_target(&dir, &target.root, plan.id);
            }
        }
        if !unwritten.is_empty() {
            self.run(Job::WriteTargets(unwritten));
        }
        Ok(())
    }

    pub(super) fn clear_target(&mut self, dir: &Dir, root: &str) {
        let action = Action::ClearTarget { root: root.into() };
        self.act(Some(dir), action, &[&paths::current(root)]);
    }

    /// Makes `root` an unfinished target of the export `id`.
    fn begin_target(&mut self, dir: &Dir, root: &str, id: u64) {
        let (parent, owned) = (paths::parent(root), String::from(root));
        match dir.condition(root) {
            Some(Condition::Unfinished) => {
                return self.act(Some(dir), Action::LabelTarget { root: owned, id }, &[root]);
            }
            Some(Condition::Undone) => {
                let kept = paths::undone_exports(root);
                let action = Action::SetTargetAside { root: root.into() };
                self.act(Some(dir), action, &[&kept, parent]);
                self.plan.warnings.push(format!(
                    "an earlier export was moved into {kept}, and holds space until you delete it"
                ));
            }
            condition => assert_eq!(condition, None, "{root} would be overwritten"),
        }
        self.act(
            Some(dir),
            Action::CreateTarget { root: owned, id },
            &[parent],
        );
    }

    pub(super) fn publish_export(
        &mut self,
        host: &Host,
        plan: &ExportPlan,
        written: &BTreeMap<String, Written>,
        is_only_disks: bool,
    ) -> Result<(), Refusal> {
        let mut assigned = self.assign(host, plan)?;
        assigned.retain(|(node, ..)| !is_only_disks || node.role == Role::DataNode);
        for (node, mut dir, mut record) in assigned {
            let incomplete = Refusal::Incomplete(dir.path.clone());
            if dir.export_state() < ExportState::Exporting {
                return Err(incomplete);
            }
            for Target { root, .. } in record.targets.clone() {
                let current = paths::current(&root);
                if !dir.needs_contents(&root, plan.id)? {
                    if dir.condition(&root) == Some(Condition::Undone) {
                        let is_fenced = false;
                        let action = Action::SetTargetFence { root, is_fenced };
                        self.act(Some(&dir), action, &[&current]);
                    }
                    continue;
                }
                let contents = written.get(&root).ok_or_else(|| incomplete.clone())?;
                if node.role == Role::DataNode {
                    // No later run reads this volume again, so the findings must be saved first.
                    record.omissions.clone_from(&contents.omissions);
                    record.is_independent = contents.is_independent;
                    record.open_lengths.clone_from(&contents.open_lengths);
                    self.enter(&mut dir, record.clone());
                }
                let action = Action::InstallContents { root: root.clone() };
                self.act(Some(&dir), action, &[&current]);
                self.act(Some(&dir), Action::InstallVersion { root }, &[&current]);
            }
            let remedy = "HDFS replaces them if it has other copies. Check with `hdfs fsck /`";
            self.omit(Risk::DamagedReplicas, remedy, record.omissions.clone());
            (record.state, record.is_written) = (ExportState::Exported, true);
            self.enter(&mut dir, record);
        }
        Ok(())
    }
}

/// Fails if `dir` lacks the plan's data, or shows that Hadal has been active since it was made.
///
/// Any active NameNode has written to a majority of the JournalNodes. Those refuse here, so HDFS cannot
/// get a majority for an outdated image.
fn check_current(node: &Node, dir: &Dir, plan: &ExportPlan) -> Result<(), Refusal> {
    let record = dir.record_or_default();
    let mut plans = plan.nameservices.values();
    if plans.any(|it| dir.has_left(it.info.namespace_id)) {
        return Err(Refusal::RolledBack(dir.path.clone()));
    }
    let mut is_outdated = false;
    for served in &dir.contents.served {
        let mut plans = plan.nameservices.values();
        let found = plans.find(|it| it.info.namespace_id == served.id);
        let epoch = found
            .ok_or_else(|| Refusal::OtherNamespace(dir.path.clone()))?
            .epoch;
        if node.role == Role::NameNode && !node.is_shared_edits(dir) {
            is_outdated |= epoch < record.epoch || epoch <= record.undone_epoch;
        }
    }
    for (name, journal) in &dir.contents.journals {
        is_outdated |= journal.writer_epoch > plan.nameservices[name].epoch;
    }
    for (name, store) in &dir.contents.stores {
        is_outdated |= match store.epoch {
            Some(epoch) => epoch > plan.nameservices[name].epoch,
            // A new copy of the replicas does no harm, but an old one may lack some.
            None => record.id == plan.id && record.is_written,
        };
    }
    if is_outdated {
        return Err(Refusal::Outdated(dir.path.clone()));
    }
    Ok(())
}

fn choose_targets(node: &Node, dir: &Dir, plan: &ExportPlan) -> Vec<Target> {
    if node.role == Role::JournalNode || node.is_shared_edits(dir) {
        let journals = dir.contents.journals.iter().filter_map(|(name, journal)| {
            let plan = &plan.nameservices[name];
            let id = plan.journal_id.as_ref()?;
            (journal.caught_up_with.as_ref() == Some(&plan.info)).then(|| Target {
                root: format!("{}/{id}", dir.homes[0]),
                namespace: Some((name.clone(), plan.txid)),
            })
        });
        return journals.collect();
    }
    let mut namespace = None;
    if node.role == Role::NameNode {
        let preparer = dir.record.as_ref().and_then(|it| it.namenode.as_ref());
        let mut plans = plan.nameservices.iter();
        let needed = plans.find(|(_, plan)| {
            let mut served = dir.contents.served.iter();
            served.any(|it| it.id == plan.info.namespace_id)
                && (plan.journal_id.is_some() || preparer == Some(&plan.namenode))
        });
        let Some((name, plan)) = needed else {
            return Vec::new();
        };
        namespace = Some((name.clone(), plan.txid));
    }
    let target = |root: &String| Target {
        root: root.clone(),
        namespace: namespace.clone(),
    };
    dir.homes.iter().map(target).collect()
}

/// Describes what HDFS would need of `dir`, but does not get with these `targets`.
fn left_out(node: &Node, dir: &Dir, plan: &ExportPlan, targets: &[Target]) -> Vec<String> {
    let mut lines = Vec::from_iter(dir.unknown_stores());
    if node.role == Role::NameNode && !node.is_shared_edits(dir) && dir.contents.served.is_empty() {
        lines.push(format!(
            "{} was left out, because it has no namespace",
            dir.path
        ));
    }
    for name in dir.contents.journals.keys() {
        let mut namespaces = targets.iter().flat_map(|it| &it.namespace);
        if let Some(id) = &plan.nameservices[name].journal_id
            && !namespaces.any(|it| it.0 == *name)
        {
            lines.push(format!(
                "this JournalNode had not caught up, so it cannot confirm the plan: once HDFS runs, copy {}/{id} from another JournalNode",
                dir.homes[0]
            ));
        }
    }
    lines
}
