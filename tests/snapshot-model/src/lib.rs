//! An independent model of snapshots and quotas, with a random workload and a checker.
//!
//! The model is deliberately naive: the tree is a map from paths to inodes, a snapshot is a deep
//! copy, and usage is recounted whenever it is needed. The namesystem's tests and the simulator both
//! run it through [`Driver`]. Each writes file data in its own way, and updates [`File`] to match.

mod check;
mod diff;
mod rules;
mod tree;
mod usage;
mod workload;

pub use check::{blocks_of, list, status};
pub use tree::{File, FileState, Inode, Tree};

use hadal_proto::Fault;
use hadal_proto::client::{Request, Response};
use std::collections::{BTreeMap, BTreeSet};

/// The directory that the workload runs in. Nothing else may modify it.
pub const BASE: &str = "/archive";

/// The block size of every file, in bytes.
pub const BLOCK_BYTES: u64 = 8 << 10;

/// The result of a check. The error describes how the namespace differs from the model.
pub type Checked<T = ()> = Result<T, String>;

/// Connects the model to the namespace under test.
pub trait Driver {
    /// Makes a call as a superuser, and repeats it until the outcome is known. No attempt may take
    /// effect after this returns.
    fn call(&mut self, request: Request) -> impl Future<Output = Result<Response, Fault>>;

    /// Returns whether the last call was repeated after an attempt that may have taken effect.
    fn was_repeated(&self) -> bool;

    /// Returns whether `Reclaim` edits may be outstanding. They change usage in the background.
    fn may_have_garbage(&self) -> bool;

    /// Returns a random number below `bound`.
    fn below(&mut self, bound: u64) -> u64;

    /// Counts an event, so that a test can check that its workload is not trivial.
    fn count(&mut self, event: &'static str);

    /// Returns a random item, or `None` if there are none.
    fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<T> = items.into_iter().collect();
        let index = self.below(items.len().max(1) as u64);
        items.into_iter().nth(index as usize)
    }
}

/// A deep copy of a directory.
#[derive(Clone)]
pub struct Snapshot {
    /// This path never changes, because a directory with snapshots cannot move.
    directory: String,
    name: String,
    /// The copy, keyed by what follows [`Self::path`].
    pub tree: Tree,
}

impl Snapshot {
    /// Returns the absolute path of the snapshot's top directory.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{}/.snapshot/{}", self.directory, self.name)
    }
}

/// The expected state of [`BASE`].
#[derive(Clone, Default)]
pub struct Model {
    /// The current tree, keyed by absolute path.
    pub live: Tree,
    /// All snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The inodes that have ever had an extended attribute. To save calls, only their attributes are
    /// read back.
    tagged: BTreeSet<u64>,
    /// (ID, [`Inode::moves`]) for each location that a rename has vacated.
    vacated: BTreeSet<(u64, u32)>,
    /// The files that were open when they last left the tree, by ID.
    removed_open: BTreeMap<u64, File>,
    last_id: u64,
}

impl Model {
    /// Iterates over every version of every inode, both live and in snapshots.
    pub fn versions(&self) -> impl Iterator<Item = &Inode> {
        self.live.values().chain(self.captured())
    }

    fn captured(&self) -> impl Iterator<Item = &Inode> {
        self.snapshots.iter().flat_map(|it| it.tree.values())
    }

    /// Returns the paths of the live files that are in the given state.
    #[must_use]
    pub fn files(&self, state: FileState) -> Vec<String> {
        self.paths(|inode| inode.file.as_ref().is_some_and(|it| it.state == state))
    }

    /// Returns the paths of the live inodes that satisfy `test`.
    pub fn paths(&self, test: impl Fn(&Inode) -> bool) -> Vec<String> {
        let found = self.live.iter().filter(|(_, inode)| test(inode));
        found.map(|(path, _)| path.clone()).collect()
    }

    /// Returns the live file at `path`, which must exist.
    pub fn file(&mut self, path: &str) -> &mut File {
        let file = self.live.get_mut(path).and_then(|it| it.file.as_mut());
        file.expect("the model has a file at this path")
    }
}
