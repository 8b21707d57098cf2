//! One host in its cluster: what a step does to it, and what must hold afterward.

use crate::cell::{Cell, Interned, Interner, Volatile};
use crate::cluster::{Cluster, Phase, System, id_of};
use crate::disk::{Disk, Export, Files, Place};
use hadal_custody::{
    Action, Command, Condition, ExportState, Fence, Host, Job, Lock, Marker, Node, Plan, Record,
    Risk, Role, Stage, Step, paths, plan,
};

static MARKERS: Interner<Marker> = Interner::new(None);
static RECORDS: Interner<Record> = Interner::new(None);

/// Describes the invariant that was broken.
pub(crate) type Verdict<T = ()> = Result<T, &'static str>;

fn ensure(condition: bool, invariant: &'static str) -> Verdict {
    condition.then_some(()).ok_or(invariant)
}

/// What a sync makes durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Synced {
    HadalDir,
    SetAside,
    OriginalVersion,
    TargetParent,
    Target,
    TargetCurrent,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct World {
    pub(crate) role: Role,
    pub(crate) disks: Vec<Disk>,
    pub(crate) cluster: Cluster,
}

impl World {
    pub(crate) fn observe(&self, disks: &[Disk], running: Option<u64>) -> Host {
        let observed = disks.iter().map(|it| it.observe(self.role, running));
        let (dirs, mut originals): (Vec<_>, Vec<_>) = observed.unzip();
        originals.truncate(disks.iter().filter(|it| it.fence.now.is_some()).count());
        let node = Node {
            role: self.role,
            dirs,
            shared_edits: None,
            is_importable: self.disks[0].fence.now.is_some(),
            originals,
            has_run: self.disks.iter().any(|it| !it.files.is_empty()),
            is_member: self.role != Role::DataNode,
        };
        Host { nodes: vec![node] }
    }

    /// Returns the plan with which Hadal's daemon would open a disk.
    pub(crate) fn admit(&self, disk: usize) -> Option<Plan> {
        let host = self.observe(&self.disks[disk..=disk], None);
        let is_single_disk = true;
        let admitted = plan(&Command::Start { is_single_disk }, &host).ok();
        admitted.filter(|_| self.disks[disk].is_mounted)
    }

    /// Returns whether the running cluster would accept the files on an admitted disk.
    pub(crate) fn can_join(&self, disk: &Disk) -> bool {
        let import = self.cluster.import;
        let mut left = disk.marker.now.iter().flat_map(|it| &it.left);
        match disk.files_at(Place::Here).map_or(0, |it| it.import) {
            0 => !left.any(|it| *it == id_of(import)),
            served => served == import,
        }
    }

    /// Has Hadal's daemon register, write, and learn whatever the cluster has decided.
    pub(crate) fn run_hadal(&mut self, disk: usize) -> Verdict {
        let (cluster, disk) = (&self.cluster, &mut self.disks[disk]);
        let is_here = |it: &Files| it.identity.now == Place::Here || it.data.now == Place::Here;
        if !disk.files.iter().any(is_here) {
            disk.files.push(Files::new(cluster.import));
        }
        let files = disk.files.iter_mut().find(|it| is_here(it)).unwrap();
        ensure(
            files.identity.now == files.data.now || cluster.is_abandoned(files.import),
            "Hadal starts on incomplete files",
        )?;
        (files.import, files.epoch) = (cluster.import, cluster.epoch);
        files.phase = cluster.phase;
        if self.role == Role::DataNode && cluster.phase == Phase::Finalized {
            disk.is_original_intact = false;
        }
        Ok(())
    }

    /// A NameNode cannot tell that another one's plan is outdated. HDFS then has no journal, because
    /// the JournalNodes refuse that plan, as their own scenarios show. The data of an abandoned import
    /// does not matter either.
    fn may_be_outdated(&self) -> bool {
        (self.role == Role::NameNode && self.cluster.has_foreign_plan)
            || self.cluster.phase == Phase::Abandoned
    }

    /// Checks what must hold in every state.
    pub(crate) fn check(&self) -> Verdict {
        for (index, disk) in self.disks.iter().enumerate() {
            // The marker must be enough, because a configuration need not name HDFS's directories.
            let hadal = matches!(disk.stage(), Some(Stage::Imported | Stage::Finalized))
                || self.admit(index).is_some();
            let original = disk.fence.now == Some(Fence::Open);
            let systems = [hadal, original, disk.open_export().is_some()];
            ensure(
                systems.into_iter().filter(|it| *it).count() <= 1,
                "two systems can start",
            )?;
            ensure(
                !original || disk.is_original_intact,
                "HDFS can start on an incomplete original",
            )?;
            let files = disk.files_at(Place::Here);
            ensure(
                !original || files.is_none_or(|it| it.phase != Phase::Finalized),
                "HDFS can start although this host knows of a finalization",
            )?;
            if let Some(export) = disk.open_export() {
                let contents = export
                    .contents
                    .now
                    .ok_or("HDFS can start on an empty export")?;
                ensure(
                    files.is_none_or(|it| (it.import, it.epoch) == contents)
                        || self.may_be_outdated(),
                    "HDFS can start on an outdated export",
                )?;
                ensure(
                    disk.record.now.as_ref().map(|it| it.id) == Some(export.id.now),
                    "an export passes for another one",
                )?;
            }
        }
        Ok(())
    }

    /// Returns every state in which the power can come back.
    pub(crate) fn power_failures(&self) -> Vec<Self> {
        let mut outcomes = Vec::new();
        let mut dirty = 1;
        for kept in 0_u32.. {
            if kept >> dirty != 0 {
                break;
            }
            let mut world = self.clone();
            let cells = world.disks.iter_mut().flat_map(Disk::cells);
            dirty = 0;
            for cell in cells.filter(|it| it.is_dirty()) {
                match kept >> dirty & 1 {
                    0 => cell.lose(),
                    _ => cell.sync(),
                }
                dirty += 1;
            }
            world.disks.iter_mut().for_each(Disk::normalize);
            outcomes.extend((dirty > 0).then_some(world));
        }
        outcomes
    }

    /// Returns what syncing `path` makes durable, and on which disk.
    pub(crate) fn classify(&self, path: &str) -> (usize, Option<Synced>) {
        let index = self.disk_of(path);
        let is_journal = self.role == Role::JournalNode;
        let synced = match &path[self.disks[index].root.len()..] {
            "/hadal" => Synced::HadalDir,
            "/current/VERSION" => Synced::OriginalVersion,
            "" => Synced::TargetParent,
            "/exported" if is_journal => Synced::TargetParent,
            "/exported" | "/exported/lake" => Synced::Target,
            "/exported/current" | "/exported/lake/current" => Synced::TargetCurrent,
            rest if rest.starts_with("/hadal/") => Synced::SetAside,
            _ => return (index, None),
        };
        (index, Some(synced))
    }

    fn disk_of(&self, path: &str) -> usize {
        let found = self.disks.iter().position(|it| path.starts_with(it.root));
        let index = found.unwrap();
        assert!(self.disks[index].is_mounted, "{path} is not mounted");
        index
    }

    fn sync(&mut self, path: &str) {
        let (index, synced) = self.classify(path);
        let disk = &mut self.disks[index];
        let place = place_of(path);
        // A rename is durable once its destination is, and a deletion once its directory is.
        for files in &mut disk.files {
            for cell in [&mut files.identity, &mut files.data] {
                let is_there = cell.now == place || (cell.now, place) == (Place::Gone, Place::Here);
                if is_there && matches!(synced, Some(Synced::HadalDir | Synced::SetAside)) {
                    cell.sync();
                }
            }
        }
        match (synced, &mut disk.export) {
            (Some(Synced::HadalDir), _) => {
                disk.marker.sync();
                disk.record.sync();
                disk.set_aside.sync();
            }
            (Some(Synced::OriginalVersion), _) => disk.fence.sync(),
            (Some(Synced::TargetParent), Some(export)) => export.exists.sync(),
            (Some(Synced::Target), Some(export)) => export.id.sync(),
            (Some(Synced::TargetCurrent), Some(export)) => {
                export.condition.sync();
                export.contents.sync();
            }
            _ => {}
        }
    }

    /// Performs a step. If it is `torn`, it affects only a daemon's identity (0) or its data (1).
    pub(crate) fn perform(&mut self, plan: &Plan, step: &Step, torn: Option<usize>) -> Verdict {
        if let Action::Sync { path } = &step.action {
            self.sync(path);
            self.disks.iter_mut().for_each(Disk::normalize);
            return Ok(());
        }
        let (name, changed) = step.action.describe();
        if !matches!(
            step.action,
            Action::SetMarker { .. } | Action::SetFence { .. }
        ) && let Some(dir) = &step.dir
        {
            let lock = Lock::Hadal(dir.clone());
            assert!(plan.locks.contains(&lock), "{name} lacks {lock:?}");
        }
        let index = changed.first().map_or(0, |it| self.disk_of(it));
        let may_be_outdated = self.may_be_outdated();
        let (role, cluster, disk) = (self.role, &self.cluster, &mut self.disks[index]);
        match &step.action {
            Action::SetMarker { marker, .. } => {
                disk.marker.now = marker.as_ref().map(|it| Interned::new(&MARKERS, it));
            }
            Action::SetRecord { record, .. } => {
                disk.record.now = Some(Interned::new(&RECORDS, record))
            }
            Action::SetFence { root, fence } => {
                assert!(plan.locks.contains(&Lock::Hdfs(root.clone())));
                disk.fence.now = Some(*fence);
            }
            Action::MoveContents { from, to } => {
                if let Place::Aside(number) = place_of(to) {
                    disk.set_aside.now |= 1 << number;
                    disk.set_aside.durable |= 1 << number;
                }
                move_files(disk, place_of(from), place_of(to), torn)?;
            }
            Action::Empty { .. } => {
                check_expendable(cluster, disk)?;
                move_files(disk, Place::Here, Place::Gone, torn)?;
            }
            Action::RemoveDir { path } => {
                let (place, mut files) = (place_of(path), disk.files.iter());
                assert!(!files.any(|it| it.identity.now == place || it.data.now == place));
                if let Place::Aside(number) = place {
                    disk.set_aside.now &= !(1 << number);
                }
            }
            Action::CreateTarget { id, .. } => {
                // Changes to one name reach the disk in order, so an earlier export stays aside.
                ensure(disk.visible_export().is_none(), "an export is overwritten")?;
                let mut exists = Cell::new(false);
                exists.now = true;
                disk.export = Some(Export {
                    exists,
                    id: Cell::new(*id),
                    condition: Cell::new(Condition::Unfinished),
                    built: None,
                    contents: Cell::default(),
                    has_hdfs_writes: false,
                });
            }
            Action::DeleteOriginal { .. } => {
                check_exported(plan, cluster, disk, may_be_outdated)?;
                disk.is_original_intact = false;
                ensure(
                    disk.fence.durable == Some(Fence::Permanent),
                    "an original is deleted without a permanent fence",
                )?;
            }
            Action::DeleteData { .. } => {
                check_exported(plan, cluster, disk, may_be_outdated)?;
                // A NameNode's identity is not among what is deleted.
                let torn = torn.or((role == Role::NameNode).then_some(1));
                move_files(disk, Place::Here, Place::Gone, torn)?;
            }
            Action::Run(job) => self.run(job, torn)?,
            action => change_export(role, plan, disk.export.as_mut().unwrap(), action)?,
        }
        self.disks.iter_mut().for_each(Disk::normalize);
        Ok(())
    }

    fn run(&mut self, job: &Job, torn: Option<usize>) -> Verdict {
        match job {
            Job::Populate(dirs) => {
                for dir in dirs {
                    let index = self.disk_of(dir);
                    let disk = &mut self.disks[index];
                    check_expendable(&self.cluster, disk)?;
                    ensure(
                        disk.fence.durable.is_none_or(|it| it == Fence::Fenced),
                        "HDFS can change an original after it was read",
                    )?;
                    disk.files
                        .retain(|it| it.identity.now != Place::Here && it.data.now != Place::Here);
                    let import = match self.role {
                        Role::DataNode => 0,
                        _ => self.cluster.import + 1,
                    };
                    let mut files = Files::new(import);
                    if torn.is_some() {
                        // The identity is written last.
                        files.identity = Cell::new(Place::Gone);
                    }
                    disk.files.push(files);
                }
            }
            Job::FinalizeImport => self.cluster.phase = Phase::Finalized,
            Job::AbandonImport => self.cluster.abandon(),
            Job::WritePlan => {
                let stage = self.disks[0].marker.durable.as_ref().map(|it| it.stage);
                ensure(
                    stage == Some(Stage::Exported),
                    "the NameNode can start after it has published a plan",
                )?;
                self.cluster.prepare();
            }
            Job::WriteTargets(targets) => {
                for dir in targets.keys() {
                    let index = self.disk_of(dir);
                    let disk = &mut self.disks[index];
                    let files = disk.files_at(Place::Here);
                    let built = files.map(|it| (it.import, it.epoch));
                    disk.export.as_mut().unwrap().built = built;
                }
            }
            Job::CheckJournal | Job::WriteImage | Job::CheckSpace(_) => {}
        }
        Ok(())
    }

    /// Returns whether the host runs the same system as the cluster, with all of its data.
    pub(crate) fn has_caught_up(&self) -> bool {
        let cluster = &self.cluster;
        self.disks.iter().enumerate().all(|(index, disk)| {
            let record = disk.record.now.as_ref();
            // Whatever the other hosts do, this one has been given to the exported HDFS for good.
            if record.is_some_and(|it| it.state == ExportState::Finalized) {
                return disk.open_export().is_some()
                    || record.is_some_and(|it| it.targets.is_empty());
            }
            match (cluster.system, cluster.phase) {
                (System::Exported, _) => {
                    disk.open_export().map(|it| it.id.now) == cluster.running_export()
                }
                (System::Original, _) | (_, Phase::Abandoned) => {
                    disk.fence.now.is_none_or(|it| it == Fence::Open)
                }
                (System::Hadal, _) => {
                    let mut current = disk.files.iter().filter(|it| it.import == cluster.import);
                    // Only a DataNode has data that it cannot copy from the other nodes.
                    (self.role != Role::DataNode
                        || current.all(|it| it.epoch == 0 || it.data.now == Place::Here))
                        && self.admit(index).is_some()
                        && self.can_join(disk)
                }
            }
        })
    }
}

fn place_of(path: &str) -> Place {
    match path
        .rsplit('/')
        .next()
        .and_then(|it| it.strip_prefix(paths::SET_ASIDE))
    {
        Some(number) => Place::Aside(number.parse().unwrap()),
        None => Place::Here,
    }
}

fn move_files(disk: &mut Disk, from: Place, to: Place, torn: Option<usize>) -> Verdict {
    for file in (0..2).filter(|it| torn.is_none_or(|only| only == *it)) {
        let mut cells = Vec::from_iter(disk.files.iter_mut().map(|it| match file {
            0 => &mut it.identity,
            _ => &mut it.data,
        }));
        let is_taken = to != Place::Gone && cells.iter().any(|it| it.now == to);
        for cell in cells.iter_mut().filter(|it| it.now == from) {
            ensure(!is_taken, "a move overwrites the files of another import")?;
            cell.now = to;
        }
    }
    Ok(())
}

/// Fails if Hadal's directory has writes that the operator has not given up.
fn check_expendable(cluster: &Cluster, disk: &Disk) -> Verdict {
    let places = |it: &Files| {
        [
            it.identity.now,
            it.identity.durable,
            it.data.now,
            it.data.durable,
        ]
    };
    let mut here = disk
        .files
        .iter()
        .filter(|it| places(it).contains(&Place::Here));
    ensure(
        here.all(|it| it.epoch == 0 || cluster.is_abandoned(it.import)),
        "the last copy of Hadal's data is deleted",
    )
}

/// Fails unless an export has durably replaced Hadal's directory.
fn check_exported(plan: &Plan, cluster: &Cluster, disk: &Disk, may_be_outdated: bool) -> Verdict {
    let state = disk.record.durable.as_ref().map(|it| it.state);
    ensure(
        state == Some(ExportState::Finalized),
        "an undo can follow the deletion of Hadal's data",
    )?;
    let Some(files) = disk.files_at(Place::Here) else {
        return Ok(());
    };
    let export = disk.export.as_ref().filter(|it| {
        it.exists.durable
            && it.condition.durable == Condition::Open
            && it
                .contents
                .durable
                .is_some_and(|it| may_be_outdated || it == (files.import, files.epoch))
    });
    let export = export.ok_or("the last copy of Hadal's data is deleted")?;
    // A repeated command only completes what an earlier one has decided.
    ensure(
        !plan.needs_confirmation
            || cluster.running_export() == Some(export.id.now)
            || plan.risks.iter().any(|it| it.risk == Risk::UntestedExport),
        "an export that the cluster does not use is finalized without a warning",
    )
}

fn change_export(role: Role, plan: &Plan, export: &mut Export, action: &Action) -> Verdict {
    match action {
        Action::LabelTarget { id, .. } => export.id.now = *id,
        Action::ClearTarget { .. } => {
            ensure(
                !export.has_hdfs_writes,
                "the last copy of HDFS's data is deleted",
            )?;
            (export.built, export.contents.now) = (None, None);
        }
        Action::SetTargetAside { .. } => export.exists.now = false,
        Action::InstallContents { .. } => {
            assert_eq!(export.contents.now, None, "the target was not cleared");
            export.contents.now = export.built.take();
        }
        Action::InstallVersion { .. } => export.condition.now = Condition::Open,
        Action::SetTargetFence { is_fenced, .. } => {
            let is_accepted = plan.risks.iter().any(|it| it.risk == Risk::HdfsChanges);
            ensure(
                !is_fenced || !export.has_hdfs_writes || is_accepted || role == Role::DataNode,
                "HDFS's changes are hidden without a warning",
            )?;
            export.condition.now = match is_fenced {
                true => Condition::Undone,
                false => Condition::Open,
            };
        }
        other => unreachable!("{other:?} does not change an export"),
    }
    Ok(())
}
