//! Hands a node's directories to Hadal: for the first time, or after a rollback.

use super::evidence::{has_namespace, in_phase, is_unique, missing};
use super::{Import, Verdict};
use crate::files::{ExportState, Stage, paths};
use crate::observed::{Contents, Dir, Fence, Host, Node, Role};
use crate::plan::{Action, Job};
use crate::planner::Planner;
use crate::refusal::Refusal;
use crate::risk::Risk;
use alloc::format;
use alloc::vec::Vec;
use hadal_proto::import::ImportPhase;

impl Planner {
    /// Failed disks are left for the daemon to handle.
    pub(super) fn start(&mut self, node: &Node, is_single_disk: bool) -> Result<(), Refusal> {
        for dir in node.dirs.iter().chain(&node.shared_edits) {
            if dir.export_state() == ExportState::Finalized {
                return Err(Refusal::ExportFinalized(dir.path.clone()));
            }
            if dir.stage() == Some(Stage::Exported) {
                return Err(Refusal::Exported(dir.path.clone()));
            }
        }
        node.dirs.iter().try_for_each(Dir::check_belongs_to_hadal)?;
        let has_marker = node.dirs.iter().any(|it| it.marker.is_some());
        for original in &node.originals {
            if original.fence == Some(Fence::Open) {
                return Err(Refusal::NotFenced(original.root.clone()));
            }
            // The directory may be unfenced, and no import has ever run here.
            if let Some(failure) = &original.failure
                && !is_single_disk
                && !has_marker
            {
                return Err(Refusal::Unreadable(failure.clone()));
            }
        }
        // If the marker that admits the daemon were lost, a command could erase what it writes.
        for dir in node.dirs.iter().chain(&node.shared_edits) {
            self.settle(dir);
        }
        Ok(())
    }

    pub(super) fn import(&mut self, observed: &Node, import: &Import) -> Result<(), Refusal> {
        if !observed.is_importable {
            return Err(Refusal::NotConfigured);
        }
        observed
            .imported_dirs()
            .try_for_each(Dir::check_importable)?;
        if observed.role == Role::DataNode
            && let Some(original) = observed.originals.get(observed.dirs.len())
        {
            return Err(Refusal::Unpaired(original.root.clone()));
        }
        if let Some(failure) = observed.originals.iter().find_map(|it| it.failure.clone()) {
            return Err(Refusal::Unreadable(failure));
        }
        observed.imported_dirs().for_each(|it| self.settle(it));

        let mut node = observed.clone();
        let running = in_phase(&import.cluster, |it| it != ImportPhase::Abandoned);
        if !running.is_empty() && !import.converts {
            self.rejoin(&mut node, &running)?;
        }
        for dir in node.imported_dirs() {
            if dir.stage() == Some(Stage::Imported)
                && dir.contents.journaled == Some(ImportPhase::Abandoned)
            {
                return Err(Refusal::MissedRollback(dir.path.clone()));
            }
        }
        let (imported, mut pending): (Vec<Dir>, Vec<Dir>) =
            node.dirs.iter().cloned().partition(Dir::is_imported);
        node.dirs.iter().try_for_each(Dir::check_separate)?;
        if node.role == Role::DataNode {
            // A disk that HDFS never had needs no import, unless it has been rolled back.
            let is_added =
                |dir: &mut Dir| dir.marker.is_none() && node.originals_of(dir).is_empty();
            let absent = pending
                .extract_if(.., is_added)
                .filter(|it| node.has_run && !it.exists());
            self.omit_disks(absent.map(|it| missing(&it.path)));
        }
        for dir in &imported {
            let mut originals = node.originals_of(dir).iter();
            if let Some(original) = originals.find(|it| it.fence == Some(Fence::Open)) {
                return Err(Refusal::FenceRemoved(original.root.clone()));
            }
            if import.converts && dir.contents.served.is_empty() && dir.contents.damage.is_none() {
                return Err(Refusal::NotBootstrapped(dir.path.clone()));
            }
        }
        imported.iter().for_each(|it| self.omit_losses(it));
        if pending.is_empty() {
            return Ok(());
        }
        self.plan.imports = true;
        for dir in &pending {
            self.check_pending(&node, dir, &imported, import)?;
        }

        if import.converts {
            // The next job expects to find no journal of an earlier import.
            if let Some(mut shared) = node.shared_edits.clone() {
                shared.check_importable()?;
                self.settle(&shared);
                self.vacate(&node, &mut shared, Stage::Imported)?;
            }
            self.run(Job::CheckJournal);
        }
        for dir in &mut pending {
            if node.role == Role::NameNode
                && !import.converts
                && dir.stage() == Some(Stage::Importing)
                && dir.contents.has_files
            {
                // A standby must not start on what an interrupted conversion has left.
                self.roll_back(&node, dir, false);
            }
            let originals = node.originals_of(dir);
            self.vacate(&node, dir, Stage::Importing)?;
            self.mark(dir, |marker| {
                let damaged = originals
                    .iter()
                    .filter_map(|it| import.damaged_replicas.get(&it.root));
                (marker.has_originals, marker.damaged_replicas) =
                    (!originals.is_empty(), damaged.sum());
                marker.dropped = import.dropped;
                marker.last_changes.clone_from(&import.last_changes);
                marker.pools.clone_from(&import.pools);
                marker.ignored_pools.clone_from(&import.ignored_pools);
            });
        }
        for dir in &pending {
            // The pairs are those that were checked, before the contents were cleared.
            let checked = node.dirs.iter().filter(|it| it.path == dir.path);
            for original in checked.flat_map(|it| node.originals_of(it)) {
                self.set_fence(Some(dir), original, Fence::Fenced);
            }
        }
        if node.role == Role::DataNode || import.converts {
            self.run(Job::Populate(
                pending.iter().map(|it| it.path.clone()).collect(),
            ));
        }
        for dir in &mut pending {
            self.mark(dir, |marker| marker.stage = Stage::Imported);
            self.omit_losses(dir);
        }
        Ok(())
    }

    /// The losses come from the marker, so that a repeated command reports them again.
    fn omit_losses(&mut self, dir: &Dir) {
        let Some(marker) = &dir.marker else { return };
        let count = marker.damaged_replicas;
        let detail = format!(
            "{}: {count} of HDFS's block files have no meta file",
            dir.path
        );
        let remedy = "Hadal replaces them if it has other copies. Check with `hadal fsck /`";
        self.omit(Risk::DamagedReplicas, remedy, (count > 0).then_some(detail));

        let count = marker.dropped;
        let detail = format!("{}: {count} files or attributes were dropped", dir.path);
        let remedy = "Only a rollback brings them back, and finalizing deletes their data";
        self.omit(
            Risk::UnsupportedFiles,
            remedy,
            (count > 0).then_some(detail),
        );

        let remedy = "If a pool is still needed, roll back before you finalize";
        self.omit(Risk::IgnoredPools, remedy, marker.ignored_pools.clone());
    }

    /// Brings directories in line with the running import, after they missed a rollback or were
    /// rolled back by mistake.
    fn rejoin(&mut self, node: &mut Node, running: &Verdict) -> Result<(), Refusal> {
        self.resume_node(node, Some(running))?;
        let before = node.clone();
        for dir in node.dirs.iter_mut().filter(|it| it.is_leftover(running)) {
            dir.check_not_finalized(before.role)?;
            self.lock(&dir.path);
            // HDFS stays fenced, because the directory is imported again right away.
            self.roll_back(&before, dir, false);
        }
        Ok(())
    }

    fn check_pending(
        &mut self,
        node: &Node,
        dir: &Dir,
        imported: &[Dir],
        import: &Import,
    ) -> Result<(), Refusal> {
        if dir.has_other_data() && (node.role == Role::DataNode || import.converts) {
            return Err(Refusal::NotEmpty(dir.path.clone()));
        }
        let id = |dir: &Dir| dir.contents.served.first().map(|it| it.id);
        if id(dir).is_some() && imported.iter().any(|it| id(it) == id(dir)) {
            return Err(Refusal::PartlyRolledBack(dir.path.clone()));
        }
        // A volume that was left out can be added even after the others were finalized.
        for (position, original) in node.dirs.iter().zip(&node.originals) {
            let is_paired = node
                .originals_of(dir)
                .iter()
                .any(|it| it.root == original.root);
            if node.role == Role::DataNode && position.path == dir.path && !is_paired {
                // The replicas are indexed by position, so both must name the same disk.
                return Err(Refusal::Unpaired(original.root.clone()));
            }
        }
        for original in node.originals_of(dir) {
            let root = original.root.clone();
            match original.fence {
                None => return Err(Refusal::NotFormatted(root)),
                Some(Fence::Permanent) => return Err(Refusal::PermanentlyFenced(root)),
                // Finalizing either of two imports would remove files that the other one serves.
                Some(Fence::Fenced) if node.role == Role::DataNode && dir.marker.is_none() => {
                    return Err(Refusal::AlreadyFenced(root));
                }
                Some(_) => {}
            }
            // A fenced export can no longer be finalized with HDFS running on it, so an import that
            // has already begun may finish.
            if let Some(dir) = original.unfinalized_source.clone()
                && original.fence == Some(Fence::Open)
            {
                return Err(Refusal::ExportNotFinalized { root, dir });
            }
            self.lock_hdfs(&root, original.is_locked)?;
        }
        self.lock(&dir.path);
        Ok(())
    }

    /// If `dir` was rolled back, clears it for another import and moves it to the stage `next`.
    /// Nothing that Hadal has served is deleted unless the cluster confirmed the rollback.
    fn vacate(&mut self, node: &Node, dir: &mut Dir, next: Stage) -> Result<(), Refusal> {
        let Some(old) = dir
            .marker
            .clone()
            .filter(|it| it.stage == Stage::RolledBack)
        else {
            return Ok(());
        };
        if !old.is_abandoned {
            // An offline rollback by 0.3.0 did not look for this.
            dir.check_not_finalized(node.role)?;
        }
        let served = dir.contents.served.clone();
        if node.role == Role::DataNode && !served.is_empty() {
            let ids = served.iter().map(|it| it.id).filter(|id| is_unique(*id));
            self.mark(dir, |marker| marker.left = ids.collect());
        }
        let number = old.set_aside + 1;
        // If the subdirectory exists, an interrupted attempt has already moved some of the contents.
        let keeps = dir.set_aside.contains_key(&number)
            || (dir.contents.has_files && !old.is_abandoned && !node.is_unbound_volume(dir));
        if keeps {
            let target = paths::set_aside(&dir.path, number);
            self.move_contents(dir, &dir.path, &target);
            self.plan.warnings.push(format!(
                "the previous data is in {target}; keep it until this node has joined and `hadal fsck /` is healthy"
            ));
            dir.contents = Contents::default();
            dir.set_aside.entry(number).or_default().extend(served);
        } else {
            self.empty(dir);
        }
        self.mark(dir, |marker| {
            (marker.stage, marker.is_abandoned) = (next, false);
            marker.set_aside += u32::from(keeps);
        });
        Ok(())
    }

    pub(super) fn resume(&mut self, host: &Host) -> Result<(), Refusal> {
        for observed in &host.nodes {
            let (mut node, failed) = observed.without_failed_disks()?;
            self.omit_disks(failed);
            node.imported_dirs().try_for_each(Dir::check_importable)?;
            node.imported_dirs().for_each(|it| self.settle(it));
            self.resume_node(&mut node, None)?;
        }
        let has_changes = self.plan.changes().next().is_some();
        self.plan.needs_confirmation = has_changes;
        Ok(())
    }

    /// Undoes the rollback of a node's directories, or only of those in the `running` import.
    fn resume_node(&mut self, node: &mut Node, running: Option<&Verdict>) -> Result<(), Refusal> {
        let is_wanted = |id| running.is_none_or(|it| is_unique(id) && has_namespace(it, id));
        for mut dir in Vec::from_iter(node.imported_dirs().cloned()) {
            let Some(marker) = dir.marker.clone() else {
                continue;
            };
            let last = marker.set_aside;
            // The contents of an interrupted move can return, as can those of a volume that was
            // imported again but has not been used since. Once that later import has been
            // finalized, only the cluster can say which one is wanted.
            let is_superseded = running.is_none() && marker.stage == Stage::Finalized;
            let restorable = [
                Some(last + 1),
                (node.is_unbound_volume(&dir) && !is_superseded).then_some(last),
            ];
            let restorable = restorable.into_iter().flatten().find(|number| {
                let served = dir.set_aside.get(number);
                served.is_some_and(|it| *number > last || it.iter().any(|it| is_wanted(it.id)))
            });
            let own = dir.contents.served.iter();
            let is_rolled_back = marker.stage == Stage::RolledBack;
            let kept = restorable.iter().flat_map(|it| &dir.set_aside[it]);
            let has_data = own
                .filter(|_| is_rolled_back)
                .chain(kept)
                .any(|it| is_wanted(it.id));
            // HDFS cannot be fenced out of a directory that is not there.
            let absent = node.missing_originals(&dir).into_iter().next();
            let damage = dir.contents.damage.clone().filter(|_| is_rolled_back);
            if let Some(reason) = absent
                .filter(|_| has_data)
                .or(damage)
                .filter(|_| running.is_none() || has_data)
            {
                if node.role != Role::DataNode {
                    return Err(Refusal::Unreadable(reason));
                }
                self.omit_disks([reason]);
                continue;
            }
            if !has_data {
                if dir.contents.served.is_empty() && marker.left.iter().copied().any(is_wanted) {
                    // The old contents are gone, so the volume can only rejoin as a new one.
                    self.lock(&dir.path);
                    self.mark(&mut dir, |it| it.left.clear());
                    replace(node, dir);
                }
                continue;
            }
            // If the import is running, then it is HDFS that was started by mistake.
            // A shared edits directory has the time of whichever NameNode was rolled back first.
            if running.is_none()
                && node.role != Role::DataNode
                && is_rolled_back
                && !node.is_shared_edits(&dir)
            {
                check_hdfs_has_not_run(node, &dir)?;
            }
            self.lock(&dir.path);
            let originals = node.originals_of(&dir).to_vec();
            if let Some(number) = restorable {
                self.restore(node, &mut dir, number);
            }
            // Nodes that were added after the import have none of HDFS's directories.
            for original in originals.iter().filter(|it| it.fence.is_some()) {
                if original.is_fenced() {
                    self.settle_fence(&dir, original);
                    continue;
                }
                self.lock_hdfs(&original.root, original.is_locked)?;
                self.set_fence(Some(&dir), original, Fence::Fenced);
                for it in node
                    .originals
                    .iter_mut()
                    .filter(|it| it.root == original.root)
                {
                    it.fence = Some(Fence::Fenced);
                }
            }
            self.mark(&mut dir, |it| {
                (it.stage, it.is_abandoned) = (Stage::Imported, false);
                it.left.clear();
            });
            replace(node, dir);
        }
        Ok(())
    }

    /// Reverses [`Self::vacate`], through the same intermediate states.
    fn restore(&mut self, node: &Node, dir: &mut Dir, number: u32) {
        if dir.marker.as_ref().is_some_and(|it| it.set_aside == number) {
            self.roll_back(node, dir, false);
            self.empty(dir);
        }
        // What returns may be from an earlier import than the one that was abandoned.
        self.mark(dir, |it| {
            (it.set_aside, it.is_abandoned) = (number - 1, false)
        });
        let path = paths::set_aside(&dir.path, number);
        self.move_contents(dir, &path, &dir.path);
        self.act(Some(dir), Action::RemoveDir { path }, &[&dir.path]);
        let served = dir.set_aside.remove(&number).unwrap_or_default();
        dir.contents.served.extend(served);
        dir.contents.has_files = true;
    }
}

fn replace(node: &mut Node, dir: Dir) {
    let mut dirs = node.dirs.iter_mut().chain(&mut node.shared_edits);
    *dirs
        .find(|it| it.path == dir.path)
        .expect("the directory is the node's") = dir.clone();
}

fn check_hdfs_has_not_run(node: &Node, dir: &Dir) -> Result<(), Refusal> {
    let recorded = dir.marker.as_ref().and_then(|it| it.hdfs_modified_ns);
    let reference = recorded.unwrap_or(dir.marker_modified_ns);
    match node.originals.iter().find(|it| it.modified_ns > reference) {
        Some(original) => Err(Refusal::HdfsHasRun(original.root.clone())),
        None => Ok(()),
    }
}
