//! The driver: observes a host, and performs the plans that [`hadal_custody`] makes of it.

use crate::error::{Error, Result, io_error};
use crate::observe::{self, Scope};
use crate::{Node, files, steps};
use hadal_custody::{self as custody, Action, Approved, Command, Job, Lock, Plan};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use store_hdfs::privilege;
use store_hdfs::storage::Lock as HdfsLock;

/// The nodes that a command acts on. A lock that a plan needs is held until this is dropped.
#[derive(Debug, Default)]
pub struct Host<'a> {
    /// Each with the directory that it is exported to, unless that is the usual one.
    nodes: Vec<(&'a Node, Option<PathBuf>)>,
    hadal_locks: BTreeMap<String, File>,
    hdfs_locks: BTreeMap<String, HdfsLock>,
    /// The directories that could be read but not written, with the errors.
    pub(crate) failures: BTreeMap<String, String>,
    /// The directory of the step that is running, or that has failed.
    pub(crate) last_dir: Option<String>,
}

impl<'a> FromIterator<&'a Node> for Host<'a> {
    fn from_iter<T: IntoIterator<Item = &'a Node>>(nodes: T) -> Self {
        let mut host = Self::default();
        nodes.into_iter().for_each(|it| host.add(it, None));
        host
    }
}

impl<'a> Host<'a> {
    /// Adds a node, which is exported into `destination` if that is given.
    pub fn add(&mut self, node: &'a Node, destination: Option<PathBuf>) {
        self.nodes.push((node, destination));
    }

    pub(crate) fn observe(&self, scope: Scope) -> Result<custody::Host> {
        let is_own_lock = |root: &str| self.hdfs_locks.contains_key(root);
        let mut nodes = Vec::new();
        for (node, destination) in &self.nodes {
            let mut node = observe::node(node, destination.as_deref(), scope, &is_own_lock)?;
            for dir in &mut node.dirs {
                dir.failure = self.failures.get(&dir.path).cloned().or(dir.failure.take());
            }
            nodes.push(node);
        }
        Ok(custody::Host { nodes })
    }

    /// Reads the state of the import. This changes nothing.
    pub fn import_state(&self) -> Result<custody::Host> {
        self.observe(Scope::Import)
    }

    /// Reads the state of the export. This changes nothing.
    pub fn export_state(&self) -> Result<custody::Host> {
        self.observe(Scope::Export)
    }

    /// Like [`Self::export_state`], but without what only writing an export needs.
    pub fn finalization_state(&self) -> Result<custody::Host> {
        self.observe(Scope::Finalize)
    }

    /// Returns the node that has the directory `dir`.
    pub(crate) fn node_of(&self, dir: &str) -> Option<&'a Node> {
        self.nodes.iter().map(|it| it.0).find(|node| {
            let dirs = node.dirs.iter().map(PathBuf::as_path);
            let mut dirs = dirs.chain(node.shared_edits());
            dirs.any(|it| files::text(it).is_ok_and(|it| it == dir))
        })
    }

    /// Returns what `command` would do, assuming that Hadal's nodes are stopped. This changes
    /// nothing.
    pub fn plan(&self, command: &Command) -> Result<Plan> {
        Ok(custody::plan(command, &self.observe(Scope::of(command))?)?)
    }

    /// Takes the plan's locks, or fails with [`Error::InUse`] if a node is running.
    pub fn lock(&mut self, plan: &Plan) -> Result<()> {
        for lock in &plan.locks {
            match lock {
                Lock::Hdfs(root) if !self.hdfs_locks.contains_key(root) => {
                    let lock = HdfsLock::acquire(Path::new(root))?;
                    self.hdfs_locks.insert(root.clone(), lock);
                }
                Lock::Hadal(dir) if !self.hadal_locks.contains_key(dir) => {
                    let lock = self.lock_hadal(dir)?;
                    self.hadal_locks.insert(dir.clone(), lock);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn lock_hadal(&self, dir: &str) -> Result<File> {
        let path = Path::new(dir);
        privilege::check_dir(path).map_err(io_error(path))?;
        files::create_dir(path)?;
        let lock = files::lock(path, File::try_lock)?;
        // A daemon that created the directory holds only its own lock files.
        if let Some(node) = self.node_of(dir) {
            for (nameservice, root) in node.nameservice_dirs(path) {
                for dir in [root, node.store_dir(path, &nameservice)] {
                    let file = dir.join("in_use.lock");
                    if file.exists() {
                        // The jobs take these locks themselves.
                        drop(files::lock(&file, File::try_lock)?);
                    }
                }
            }
        }
        Ok(lock)
    }

    /// Performs the plan that was made for `command`, and calls `run` for each of its jobs.
    ///
    /// # Errors
    /// Fails before the first step if the host is in use, or if it has changed so that the plan
    /// would now be another one. Otherwise, stops at the first step that fails.
    pub fn perform<E: From<Error>>(
        &mut self,
        command: &Command,
        approved: Approved<'_>,
        mut run: impl FnMut(&Job) -> Result<(), E>,
    ) -> Result<(), E> {
        let plan = approved.plan();
        self.last_dir = None;
        self.lock(plan)?;
        // The plan was made without the locks, and the operator may have taken a while to confirm.
        if self.plan(command)? != *plan {
            return Err(Error::Changed.into());
        }
        for step in &plan.steps {
            self.last_dir.clone_from(&step.dir);
            match &step.action {
                Action::Run(job) => run(job)?,
                action => {
                    let node = step.dir.as_deref().and_then(|it| self.node_of(it));
                    steps::perform(action, step.dir.as_deref(), node, |root| {
                        &self.hdfs_locks[root]
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Like [`Self::perform`], for a command that has no jobs.
    pub fn perform_steps(&mut self, command: &Command, approved: Approved<'_>) -> Result<()> {
        self.perform(command, approved, |job| {
            unreachable!("{command:?} has the job {job:?}")
        })
    }
}
