//! The interface that decides who may do what. Operations know which questions to ask, and in which
//! order. Every answer, including who is exempt, comes from an [`Authorizer`].

use super::caller::{Caller, Peer};
use super::trail::{Audience, Trail};
use crate::inode::page::InodeRef;
use crate::path::{Resolved, names};
use crate::tree::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::cell::Cell;
use core::fmt;
use core::net::IpAddr;
use hadal_proto::Fault;
use hadal_proto::client::{ClientCall, Request};
use hadal_proto::snapshot::SNAPSHOT_DIR;
use hadal_types::InodeId;

/// Read permission.
pub const READ: u16 = 4;
/// Write permission.
pub const WRITE: u16 = 2;
/// Execute permission, which allows traversing a directory.
pub const EXECUTE: u16 = 1;
/// Read, write and execute permission.
pub const ALL: u16 = 7;

/// An immutable set of access rules.
///
/// Answers must depend only on the arguments, and must not block: they are needed on the
/// namespace's thread, and by walks on other cores. Every `Err` is a denial that may be sent to the
/// caller, and should have the class `AccessDenied` so that it is audited.
pub trait Authorizer: Send + Sync {
    /// Decides whether a call may run at all. This is the first question for every call, including
    /// retries, and the only one for calls that rely on a lease or involve no inode.
    fn check_call(&self, actor: &Actor<'_>) -> Result<(), Fault>;

    /// Decides whether a path may be looked up, which reveals its status or that it is missing.
    fn check_lookup(&self, actor: &Actor<'_>, lookup: Lookup<'_>) -> Result<(), Fault>;

    /// Decides whether an object call may create and use the missing directories among the first
    /// `depth` components of a path. Such directories come and go with their objects, so a rule on
    /// one must also hold while it is gone.
    fn check_missing_directories(
        &self,
        _actor: &Actor<'_>,
        _lookup: Lookup<'_>,
        _depth: usize,
    ) -> Result<(), Fault> {
        Ok(())
    }

    /// Decides on one use of an existing inode.
    fn check(
        &self,
        actor: &Actor<'_>,
        target: &Target<'_>,
        action: Action<'_>,
    ) -> Result<(), Fault>;

    /// Says what [`Self::check`] depends on for a directory and everything below it, so that
    /// recursive calls know which questions they may skip.
    fn subtree(&self, actor: &Actor<'_>, top: &Target<'_>) -> SubtreeRules;

    /// Returns whether [`Action::Move`] could be denied for anything below a directory. If not, a
    /// rename does not visit what it moves.
    fn may_pin_below(&self, actor: &Actor<'_>, top: &Target<'_>) -> bool {
        self.subtree(actor, top) == SubtreeRules::ByPath
    }

    /// Returns whether answers depend on paths. If so, each one takes time proportional to the
    /// depth, and a lookup may get past a directory that denies [`EXECUTE`].
    fn matches_paths(&self) -> bool {
        true
    }

    /// Returns whether the caller has a right that is not tied to an inode.
    fn has_privilege(&self, actor: &Actor<'_>, privilege: Privilege) -> bool;
}

/// Who is making which call, and from where.
#[derive(Clone, Copy, Debug)]
pub struct Actor<'a> {
    /// The effective user, after any impersonation.
    pub caller: &'a Caller,
    /// The client's address, even if a node relayed the call. `None` for a call that did not come
    /// from the network.
    pub address: Option<IpAddr>,
    /// The call's [name](Request::name), or that of the admin request that it asks about.
    pub operation: &'static str,
    /// Where to record which rules decide.
    pub trail: Option<&'a Trail>,
}

impl<'a> Actor<'a> {
    /// Describes who is making `call`, and from where.
    #[inline]
    pub fn new(peer: Peer<'a>, call: &ClientCall) -> Self {
        let client = call.proxied.as_ref().and_then(|it| it.client.as_ref());
        Self {
            caller: peer.caller,
            address: client.map(|it| it.address).or(peer.address),
            operation: match &call.request {
                Request::CheckSuperuser { request: Some(it) } => it.name(),
                request => request.name(),
            },
            trail: peer.trail,
        }
    }

    /// Returns an actor for questions whose answers do not decide the call.
    pub(super) fn unrecorded(self) -> Self {
        let trail = None;
        Self { trail, ..self }
    }

    /// Records the reason for a decision, if an explanation was requested.
    pub(super) fn note(&self, is_allowed: bool, reason: impl FnOnce(Audience) -> String) {
        if let Some(trail) = self.trail {
            trail.note_reason(is_allowed, reason);
        }
    }
}

/// The canonical paths of a rename. The source is not the root.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub struct Relocation {
    pub from: String,
    pub to: String,
}

/// The kinds of rule that have failed to grant some directory of a subtree.
#[derive(Default)]
pub struct Shortfalls {
    pub(super) modes: Cell<bool>,
    pub(crate) policies: Cell<bool>,
}

/// What a caller wants to do with an inode.
#[derive(Clone, Copy)]
pub enum Action<'a> {
    /// Use it in a way that needs a combination of [`READ`], [`WRITE`] and [`EXECUTE`].
    Access(u16),
    /// Add or remove an entry of a directory, which needs [`WRITE`].
    ChangeEntries,
    /// Like [`Self::Access`], for one directory of a subtree that HDFS checks as a whole.
    Throughout(u16, &'a Shortfalls),
    /// Count the entries of a directory in a snapshot, which needs [`READ`] and [`EXECUTE`].
    CountInSnapshot,
    /// Obtain a file's data. [`READ`] is checked separately.
    ReadData,
    /// Do something that is reserved for its owner.
    Own,
    /// Set its owner and group. [`Self::Own`] is checked separately.
    Chown {
        /// The new owner, or empty to keep the current one.
        owner: &'a str,
        /// The new group, or empty to keep the current one.
        group: &'a str,
    },
    /// Delete it from the given parent, or move it away. [`Self::ChangeEntries`] on the parent is
    /// checked separately.
    RemoveFrom(&'a Target<'a>),
    /// Change its path, by renaming it or one of its ancestors. The caller may be unable to list
    /// it, so a denial must not name it.
    Move(&'a Relocation),
    /// See it in the list of snapshottable directories.
    ListSnapshottable,
}

/// A right that is not tied to an inode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Privilege {
    /// Make the calls that HDFS reserves for superusers. Some of them, such as the change feed,
    /// reveal paths from the whole namespace.
    Administer,
    /// Read and change extended attributes in the `trusted` namespace.
    TrustedXattrs,
    /// Get "not found" instead of an error for the status of a path that leads through a file.
    LookBelowFiles,
}

/// What decides whether one caller may list and remove the inodes of a subtree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubtreeRules {
    /// Everything is allowed, so nothing has to be visited.
    Unrestricted,
    /// Whatever modes and ACLs allow is allowed, and the top can be listed only if they allow it.
    ByMode,
    /// Any inode may have a rule of its own. This answer is always safe.
    ByPath,
}

/// A path that a caller has named. It does not have to exist.
#[derive(Clone, Copy)]
pub struct Lookup<'a> {
    tree: &'a Tree,
    components: &'a [&'a str],
    /// See [`Resolved::entries`].
    entries: &'a [Entry<'a>],
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(path: &'a Resolved<'_>) -> Self {
        Self {
            tree: path.tree,
            components: &path.components,
            entries: &path.entries,
        }
    }

    /// Builds the path in the same form as [`Target::path`].
    #[must_use]
    pub fn path(self) -> String {
        without_snapshot(self.components.iter().copied())
    }

    /// Iterates over the existing directories above the last component, starting from the root.
    pub fn directories(self) -> impl Iterator<Item = Target<'a>> {
        let ancestors = self.entries.len().min(self.components.len());
        let targets = (0..ancestors).map(move |depth| self.prefix(depth).last());
        targets.filter(Target::is_dir)
    }

    /// Iterates over the paths of at most `depth` components that do not exist, shortest first.
    pub(super) fn missing_paths(self, depth: usize) -> impl Iterator<Item = String> {
        (self.entries.len()..=depth)
            .map(move |len| without_snapshot(self.components[..len].iter().copied()))
    }

    /// Returns the path of the first `depth` components, which must exist.
    fn prefix(self, depth: usize) -> Self {
        Self {
            tree: self.tree,
            components: &self.components[..depth],
            entries: &self.entries[..=depth],
        }
    }

    /// Returns the inode at the end of a path that exists.
    pub(super) fn last(self) -> Target<'a> {
        Target {
            tree: self.tree,
            inode: self.entries[self.components.len()].inode,
            place: Place::Named(self.components, self.entries),
        }
    }

    /// Returns this path if it is a directory, and otherwise its deepest existing ancestor.
    pub(super) fn innermost_container(self) -> Self {
        let depth = self.entries.len() - 1;
        let is_file = depth == self.components.len() && !self.entries[depth].inode.is_dir();
        self.prefix(depth - usize::from(is_file))
    }

    /// Like [`Self::path`], but keeps `.snapshot/NAME`.
    pub(super) fn literal_path(self) -> String {
        let len: usize = self.components.iter().map(|name| 1 + name.len()).sum();
        let mut path = String::with_capacity(len);
        for name in self.components {
            path.push('/');
            path.push_str(name);
        }
        if path.is_empty() { "/".into() } else { path }
    }

    pub(super) fn is_in_snapshot(self) -> bool {
        self.components.contains(&SNAPSHOT_DIR)
    }
}

/// An inode that a question is about. Its path is built only on demand, because modes and ACLs need
/// it only to report a denial. `Display` prints the path to use in messages.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    tree: &'a Tree,
    pub(crate) inode: InodeRef<'a>,
    place: Place<'a>,
}

/// Where a [`Target`] gets its path.
#[derive(Clone, Copy)]
enum Place<'a> {
    /// The components and entries of a resolved path.
    Named(&'a [&'a str], &'a [Entry<'a>]),
    Inode(InodeId, Option<&'a Snapshot>),
}

impl<'a> Target<'a> {
    /// Refers to an entry that was found in `snapshot`, or in the current tree.
    #[inline]
    pub fn new(tree: &'a Tree, entry: Entry<'a>, snapshot: Option<&'a Snapshot>) -> Self {
        Self {
            tree,
            inode: entry.inode,
            place: Place::Inode(entry.id, snapshot),
        }
    }

    /// Refers to an inode as of a snapshot that contains it, or as it is now.
    pub(crate) fn with_id(tree: &'a Tree, id: InodeId, snapshot: Option<&'a Snapshot>) -> Self {
        Self {
            tree,
            inode: tree.inode_in(id, snapshot),
            place: Place::Inode(id, snapshot),
        }
    }

    /// Refers to the target of a path, which must exist.
    pub fn last_of(path: &'a Resolved<'_>) -> Self {
        debug_assert!(path.target().is_some(), "{path} does not exist");
        Self {
            tree: path.tree,
            inode: path.last().inode,
            place: Place::Named(&path.components, &path.entries),
        }
    }

    /// Substitutes another version of the inode, but keeps the path.
    pub fn with_attributes(self, inode: InodeRef<'a>) -> Self {
        Self { inode, ..self }
    }

    /// Builds the absolute path to match rules against. It has no `/.reserved/raw`, inode ID or
    /// `.snapshot/NAME` in it, so a caller cannot escape a rule by spelling the path differently.
    /// The cost is proportional to the depth.
    #[must_use]
    pub fn path(&self) -> String {
        let tree = self.tree;
        match self.place {
            Place::Named(components, _) => without_snapshot(components.iter().copied()),
            Place::Inode(id, snapshot) => match snapshot.or_else(|| tree.retaining_snapshot(id)) {
                None => tree.full_path_of(id),
                snapshot => without_snapshot(names(&tree.path_in(id, snapshot))),
            },
        }
    }

    /// Calls `f` with the path that leads to the inode. Returns `None` if there is no such path,
    /// because the inode has been deleted or renames have put it beyond the depth limit.
    pub(super) fn with_route<T>(&self, f: impl FnOnce(Lookup<'_>) -> T) -> Option<T> {
        let tree = self.tree;
        let (id, snapshot) = match self.place {
            Place::Named(components, entries) => {
                return Some(f(Lookup {
                    tree,
                    components,
                    entries,
                }));
            }
            Place::Inode(id, snapshot) => (id, snapshot.or_else(|| tree.retaining_snapshot(id))),
        };
        let mut entries = vec![tree.root()];
        let live = snapshot.map_or(id, |it| it.directory);
        entries.extend(tree.route_in(InodeId::ROOT, live, None)?);
        if let Some(snapshot) = snapshot {
            // The same entries as in a resolved path.
            let top = tree.top_of(snapshot);
            entries.last_mut()?.inode = top.inode;
            entries.extend([Entry::new(top.id, top.inode, SNAPSHOT_DIR), top]);
            entries.extend(tree.route_in(top.id, id, Some(snapshot))?);
        }
        let components: Vec<_> = entries[1..].iter().map(|it| it.name()).collect();
        Some(f(Lookup {
            tree,
            components: &components,
            entries: &entries,
        }))
    }

    /// Returns the names of the owner and the group.
    #[must_use]
    pub fn owner(&self) -> (&'a str, &'a str) {
        self.tree.owner(self.inode)
    }

    /// Returns whether the inode is a directory.
    #[must_use]
    pub fn is_dir(&self) -> bool {
        self.inode.is_dir()
    }
}

impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.place {
            Place::Named(components, _) => write!(f, "/{}", components.join("/")),
            Place::Inode(id, snapshot) => f.write_str(&self.tree.path_in(id, snapshot)),
        }
    }
}

/// Joins components into an absolute path, leaving out `.snapshot/NAME`.
fn without_snapshot<'a>(mut components: impl Iterator<Item = &'a str>) -> String {
    let mut path = String::new();
    while let Some(name) = components.next() {
        if name == SNAPSHOT_DIR {
            components.next();
        } else {
            path.extend(["/", name]);
        }
    }
    if path.is_empty() { "/".into() } else { path }
}
