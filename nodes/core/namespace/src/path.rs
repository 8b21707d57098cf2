//! Resolves paths against the tree, like `FSDirectory.resolvePath` in HDFS.
//!
//! Repeated and trailing slashes are ignored. Three prefixes are special: `/.reserved/.inodes/N`
//! starts at an inode, `/.reserved/.buckets/NAME` at a bucket's directory, and `/.reserved/raw` at
//! the root. After `.snapshot/NAME`, a path continues in that snapshot.

pub mod inherited;
pub mod status;

use crate::inode::FileRef;
use crate::tree::dependencies::Part;
use crate::tree::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use core::fmt;
use hadal_proto::bucket::BucketRecord;
use hadal_proto::client::{PATH_DEPTH_MAX, PATH_LEN_MAX};
use hadal_proto::snapshot::SNAPSHOT_DIR;
use hadal_proto::{Fault, FaultClass, JavaException};
use hadal_types::{InodeId, Planted};
use smallvec::SmallVec;

/// The name of the virtual directory that HDFS reserves under the root.
const RESERVED: &str = ".reserved";
/// The entry in `/.reserved` that gives access to inodes by ID.
pub const INODES: &str = ".inodes";
/// The entry in `/.reserved` that gives access to the root, bypassing encryption zones.
pub const RAW: &str = "raw";
/// The entry in `/.reserved` that gives access to buckets. It is not listed, because HDFS lacks it.
const BUCKETS: &str = ".buckets";

/// Maximum path length for a lookup, in bytes. Any path that can be created is within this limit.
pub const LOOKUP_LEN_MAX: usize = 4 * PATH_LEN_MAX;

/// Splits a path into its non-empty components.
#[inline]
pub fn names(path: &str) -> impl Iterator<Item = &str> {
    // Names are short, so a plain byte loop is faster than the search routines in `str`.
    let mut start = 0;
    let parts = path.as_bytes().split(|byte| *byte == b'/');
    parts.filter_map(move |bytes| {
        let name = &path[start..start + bytes.len()];
        start += bytes.len() + 1;
        (!name.is_empty()).then_some(name)
    })
}

/// Returns whether a path starts with one of the special prefixes.
pub fn has_reserved_prefix(path: &str) -> bool {
    let mut names = names(path);
    names.next() == Some(RESERVED) && matches!(names.next(), Some(INODES | RAW | BUCKETS))
}

/// Returns the name of the bucket at which a path starts.
pub fn bucket_in(path: &str) -> Option<&str> {
    let mut rest = names(path);
    match [rest.next()?, rest.next()?, rest.next()?] {
        [RESERVED, BUCKETS, name] => Some(name),
        _ => None,
    }
}

/// Returns the ID in an inode path, unless more components follow it.
pub fn inode_in(path: &str) -> Option<InodeId> {
    let [RESERVED, INODES, number] = names(path).take(4).collect::<SmallVec<_, 4>>()[..] else {
        return None;
    };
    parse_inode(number)
}

/// Parses the component after `.inodes`, which may include an [origin](hadal_proto::pinned_origin).
fn parse_inode(component: &str) -> Option<InodeId> {
    component.split("::").next()?.parse().ok().map(InodeId)
}

/// Returns the path that `path` stands for, if it starts at a known bucket.
pub fn expand_bucket(tree: &Tree, path: &str) -> Option<String> {
    let mut expanded = tree.buckets.get(bucket_in(path)?)?.path.clone();
    for name in names(path).skip(3) {
        if !expanded.ends_with('/') {
            expanded.push('/');
        }
        expanded.push_str(name);
    }
    Some(expanded)
}

/// Fails if a path is exactly `/.reserved`, which cannot be modified. As in HDFS, other spellings
/// are simply not found.
pub fn check_not_reserved(path: &str) -> Result<(), Fault> {
    match path.strip_prefix('/') {
        Some(RESERVED) => Err(invalid_path(path)),
        _ => Ok(()),
    }
}

/// Checks the length of a path that `operation` is about to create.
pub fn check_length(operation: &str, path: &str) -> Result<(), Fault> {
    if path.is_empty() {
        let message = "Can not create a Path from an empty string";
        return Err(Fault::new(FaultClass::InvalidArgument, message));
    }
    // A path this short cannot exceed either the length or the depth limit.
    if path.len() <= 2 * PATH_DEPTH_MAX
        || (path.encode_utf16().count() <= PATH_LEN_MAX && names(path).count() <= PATH_DEPTH_MAX)
    {
        return Ok(());
    }
    Err(too_long(operation))
}

/// Checks the name of a new inode or snapshot, which may have up to `len_max` bytes. `directory`
/// returns the path for error messages.
pub fn check_component(
    name: &str,
    len_max: usize,
    directory: impl FnOnce() -> String,
) -> Result<(), Fault> {
    if name.len() > len_max {
        let message = format!(
            "The maximum path component name limit of {name} in directory {} is exceeded: \
                 limit={len_max} length={}",
            directory(),
            name.len()
        );
        return invalid_name(JavaException::PathComponentTooLong, message);
    }
    if name == SNAPSHOT_DIR {
        let message = format!("\"{name}\" is a reserved name.");
        return invalid_name(JavaException::HadoopIllegalArgument, message);
    }
    Ok(())
}

fn invalid_name(exception: JavaException, message: String) -> Result<(), Fault> {
    Err(Fault::new(FaultClass::InvalidArgument, message).thrown_as(exception))
}

pub(crate) fn too_long(operation: &str) -> Fault {
    let message = format!(
        "{operation}: Pathname too long.  Limit {PATH_LEN_MAX} characters, {PATH_DEPTH_MAX} levels."
    );
    Fault::new(FaultClass::InvalidArgument, message).thrown_as(JavaException::Io)
}

/// Builds the fault for HDFS's `InvalidPathException`.
pub fn invalid_path(detail: impl fmt::Display) -> Fault {
    Fault::new(
        FaultClass::InvalidArgument,
        format!("Invalid path name {detail}"),
    )
    .thrown_as(JavaException::InvalidPath)
}

/// A path resolved as far as it exists in the tree. `Display` prints the canonical form.
pub struct Resolved<'a> {
    /// The tree in which the path was resolved.
    pub tree: &'a Tree,
    snapshot: Option<&'a Snapshot>,
    /// The path components, starting from the root, with any special prefix expanded.
    pub components: SmallVec<&'a str, 11>,
    /// The root inode, followed by the inode of each component that exists. In a path that leads
    /// into a snapshot, the entry for `.snapshot` repeats the snapshottable directory.
    pub entries: SmallVec<Entry<'a>, 12>,
    /// Whether the path started with `/.reserved/raw`.
    pub(crate) is_raw: bool,
    /// The number of leading components that came from an inode ID and not from the caller.
    pub(crate) implied: usize,
    /// The bucket's directory or the inode that the path started at, or else the root.
    pub base: InodeId,
}

impl<'a> Resolved<'a> {
    /// Resolves `path` without checking permissions. User calls go through
    /// [`Checker::resolve`](crate::access::Checker::resolve) instead.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if the path is relative or far too long, and `NotFound` for an
    /// unknown inode ID or bucket. A missing component, or a file in the middle of the path, is not
    /// an error here.
    pub fn unchecked(tree: &'a Tree, path: &'a str) -> Result<Self, Fault> {
        if path.len() > LOOKUP_LEN_MAX {
            return Err(too_long("lookup"));
        }
        if !path.starts_with('/') {
            let message = format!("Absolute path required, but got '{path}'");
            let fault = Fault::new(FaultClass::InvalidArgument, message);
            return Err(fault.thrown_as(JavaException::Assertion));
        }
        let mut resolved = Self {
            tree,
            components: names(path).collect(),
            entries: SmallVec::new(),
            snapshot: None,
            is_raw: false,
            implied: 0,
            base: InodeId::ROOT,
        };
        let (mut hint_key, mut bucket) = (None, None);
        match resolved.components[..] {
            [RESERVED, INODES, number, ..] => resolved.start_at_inode(number)?,
            [RESERVED, BUCKETS, name, ..] => {
                let record = tree.buckets.get(name);
                let record = record.ok_or_else(|| Fault::missing_bucket(name))?;
                resolved.components.splice(..3, names(&record.path));
                bucket = Some(record);
            }
            // Stripping the prefix would leave `/.reserved`, which is not a real directory.
            [RESERVED, RAW, RESERVED] => resolved.is_raw = true,
            [RESERVED, RAW, ..] => {
                resolved.components.drain(..2);
                resolved.is_raw = true;
            }
            // A hint only helps if there are at least two directories above the target.
            [_, _, .., name] => {
                let parent_part = &path[..path.trim_end_matches('/').len() - name.len()];
                if !resolved.try_hint(parent_part) {
                    hint_key = Some(parent_part);
                }
            }
            _ => {}
        }
        if resolved.entries.is_empty() {
            resolved.entries.push(tree.root());
        }
        resolved.descend();
        if resolved.entries.len() > PATH_DEPTH_MAX + 1 {
            return Err(too_long("lookup"));
        }
        if let Some(record) = bucket {
            let directory = resolved.directory_of(record);
            resolved.base = directory
                .ok_or_else(|| Fault::missing_bucket(&record.name))?
                .id;
        }
        if let Some((key, parent)) = hint_key.zip(resolved.parent()) {
            tree.hints.set(key, parent.id);
        }
        Ok(resolved)
    }

    /// Resolves the inode path of a [retired](crate::tree::retired) file to where the file was,
    /// without checking permissions. Returns `None` for any other path, or if a directory on the
    /// way is gone.
    pub fn retired(tree: &'a Tree, path: &str) -> Option<Self> {
        let id = inode_in(path)?;
        tree.retired.get(id)?;
        let parent_of = |entry: &Entry<'a>| {
            let former = tree.retired.get(entry.id).map(|it| it.parent);
            tree.get(former.unwrap_or_else(|| tree.live_parent(entry.id, entry.inode)))
        };
        let route = core::iter::successors(tree.get(id), parent_of);
        let mut entries: SmallVec<Entry<'a>, 12> = route.take(PATH_DEPTH_MAX + 1).collect();
        entries.reverse();
        (entries[0].id == InodeId::ROOT).then(|| Self {
            tree,
            snapshot: None,
            components: entries[1..].iter().map(|it| it.name()).collect(),
            is_raw: false,
            implied: entries.len() - 1,
            base: id,
            entries,
        })
    }

    /// Resolves the inode path of an inode that is too deep for any path, as if its nearest
    /// ancestors hung from the root. Returns `None` for any other path.
    pub(crate) fn shortened(tree: &'a Tree, path: &str) -> Option<Self> {
        let id = inode_in(path).filter(|id| !tree.is_detached(*id))?;
        let route = tree.self_and_ancestors(id).take(PATH_DEPTH_MAX + 1);
        let mut entries: SmallVec<Entry<'a>, 12> = route.map_while(|at| tree.get(at)).collect();
        *entries
            .get_mut(PATH_DEPTH_MAX)
            .filter(|top| top.id != InodeId::ROOT)? = tree.root();
        entries.reverse();
        Some(Self {
            tree,
            snapshot: None,
            components: entries[1..].iter().map(|it| it.name()).collect(),
            is_raw: false,
            implied: PATH_DEPTH_MAX,
            base: id,
            entries,
        })
    }

    /// Given a path that starts with a bucket's, returns the bucket's directory unless it is gone.
    pub fn directory_of(&self, bucket: &BucketRecord) -> Option<Entry<'a>> {
        let entry = *self.entries.get(names(&bucket.path).count())?;
        // Jobs often replace their output directory. If another user does so, that user must not
        // receive what clients send to the bucket.
        let is_genuine = entry.id == bucket.inode || self.tree.owner(entry.inode).0 == bucket.owner;
        (is_genuine && entry.inode.is_dir()).then_some(entry)
    }

    /// Replaces `/.reserved/.inodes/NUMBER` with the current path of that inode.
    fn start_at_inode(&mut self, number: &str) -> Result<(), Fault> {
        let tree = self.tree;
        // The inode may be staged, retired or only in a snapshot.
        tree.dependencies.note_everything();
        let Some(mut id) = parse_inode(number) else {
            return Err(not_found("Invalid inode path", self));
        };
        // A deleted directory no longer has a path, even if it has not been reclaimed yet.
        let Some(entry) = tree.get(id).filter(|_| !tree.is_detached(id)) else {
            return Err(not_found("File for given inode path does not exist", self));
        };
        self.components.drain(..3);
        // NFS gateways use `..` to look up an inode's parent. HDFS ignores any components that
        // follow it.
        if self.components.first() == Some(&"..") {
            self.components.clear();
            if id != InodeId::ROOT {
                id = InodeId(entry.inode.parent());
            }
        }
        let ancestors = tree.self_and_ancestors(id).take(PATH_DEPTH_MAX + 1);
        self.entries.extend(ancestors.map_while(|at| tree.get(at)));
        if self.last().id != InodeId::ROOT {
            return Err(too_long("lookup"));
        }
        self.entries.reverse();
        let names = self.entries[1..].iter().map(|entry| entry.name());
        self.components.splice(..0, names);
        self.implied = self.entries.len() - 1;
        self.base = id;
        Ok(())
    }

    /// Tries to resolve the target's ancestors from the tree's path hints. Returns whether the hint
    /// was valid.
    fn try_hint(&mut self, key: &str) -> bool {
        let tree = self.tree;
        let mut id = tree.hints.get(key);
        let parent_part = &self.components[..self.components.len() - 1];
        for name in parent_part.iter().rev() {
            let entry = tree.get(id).filter(|entry| entry.is_named(name));
            let Some(entry) = entry else {
                self.entries.clear();
                return false;
            };
            self.entries.push(entry);
            id = tree.live_parent(id, entry.inode);
        }
        if id != InodeId::ROOT {
            self.entries.clear();
            return false;
        }
        self.entries.push(tree.root());
        self.entries.reverse();
        true
    }

    /// Continues resolving from the last resolved entry.
    fn descend(&mut self) {
        let dependencies = &self.tree.dependencies;
        while let Some(name) = self.components.get(self.entries.len() - 1) {
            let Some(next) = self.tree.child(self.last().inode, name) else {
                if self.is_in_snapshots() {
                    dependencies.note_everything();
                    self.descend_into_snapshot();
                } else if !Planted::ShowUncommittedAbsence.is_on() {
                    dependencies.note(self.last().id.0, Part::Entries);
                }
                return;
            };
            self.entries.push(next);
        }
        dependencies.note(self.last().id.0, Part::Entries);
    }

    /// Continues resolving from a `.snapshot` component.
    fn descend_into_snapshot(&mut self) {
        let (tree, mut directory) = (self.tree, self.last());
        let name = self.components.get(self.entries.len());
        let Some(snapshot) = name.and_then(|name| tree.snapshots.named(directory.id, name)) else {
            return;
        };
        self.snapshot = Some(snapshot);
        // As in HDFS, the permissions that the directory had at the time decide who may enter.
        let top = tree.top_of(snapshot);
        directory.inode = top.inode;
        self.entries.pop();
        self.entries.extend([directory, directory, top]);
        self.descend_in_snapshot();
    }

    /// Like [`Self::descend`], once the path has entered a snapshot.
    fn descend_in_snapshot(&mut self) {
        let tree = self.tree;
        while let Some(name) = self.components.get(self.entries.len() - 1)
            && let Some(next) = tree.child_in(self.last().id, name, self.snapshot)
        {
            self.entries.push(next);
        }
    }

    /// Appends one component to the path.
    pub fn push(&mut self, name: &'a str) {
        self.components.push(name);
        match self.snapshot {
            Some(_) => self.descend_in_snapshot(),
            None => self.descend(),
        }
    }

    /// Returns the inode that the full path refers to, if it exists.
    #[inline]
    pub fn target(&self) -> Option<Entry<'a>> {
        (self.entries.len() > self.components.len()).then(|| self.last())
    }

    /// Returns the deepest inode that exists.
    #[inline]
    pub fn last(&self) -> Entry<'a> {
        self.entries[self.entries.len() - 1]
    }

    /// Returns the target's existing ancestors, starting from the root.
    pub(crate) fn ancestors(&self) -> &[Entry<'a>] {
        &self.entries[..self.entries.len().min(self.components.len())]
    }

    /// Returns the target's parent, or `None` if the parent does not exist or the target is the
    /// root.
    #[inline]
    pub fn parent(&self) -> Option<Entry<'a>> {
        let at = self.components.len().checked_sub(1)?;
        self.entries.get(at).copied()
    }

    /// Returns whether the path is `/`.
    #[inline]
    pub fn is_root(&self) -> bool {
        self.components.is_empty()
    }

    /// Returns whether the path started with `/.reserved/raw`.
    #[inline]
    pub fn is_raw(&self) -> bool {
        self.is_raw
    }

    /// Returns whether the path is `/.reserved`.
    #[inline]
    pub fn is_reserved(&self) -> bool {
        self.components[..] == [RESERVED]
    }

    /// Returns whether the path is a directory's `.snapshot` or is below it.
    pub(crate) fn is_in_snapshots(&self) -> bool {
        let next = self.components.get(self.entries.len() - 1);
        self.snapshot.is_some()
            || next == Some(&SNAPSHOT_DIR) && self.tree.snapshots.has_snapshot_dir(self.last().id)
    }

    /// Returns whether the path is a directory's `.snapshot`, which has no inode of its own.
    #[inline]
    pub fn is_snapshot_dir(&self) -> bool {
        self.snapshot.is_none()
            && self.entries.len() == self.components.len()
            && self.is_in_snapshots()
    }

    /// Returns the snapshot that the path leads into, if any.
    #[inline]
    pub fn snapshot(&self) -> Option<&'a Snapshot> {
        self.snapshot
    }

    /// Returns a file at or under the path as clients see it. In a snapshot, no file is open.
    #[inline]
    pub fn view_of<'f>(&self, file: FileRef<'f>) -> FileRef<'f> {
        if self.snapshot.is_some() {
            file.captured()
        } else {
            file
        }
    }

    /// Returns the target's name, which is empty for the root.
    #[inline]
    pub fn name(&self) -> &'a str {
        self.components.last().copied().unwrap_or("")
    }

    /// Returns the path formed by the first `count` components.
    pub(crate) fn prefix(&self, count: usize) -> String {
        format!("/{}", self.components[..count].join("/"))
    }

    /// Returns the part of the path that leads to one of its entries, without `.snapshot/NAME`.
    pub fn path_to(&self, entry: InodeId) -> String {
        let depth = self.entries.iter().rposition(|it| it.id == entry);
        let mut names = self.components[..depth.expect("the entry is on the path")].to_vec();
        if let Some(at) = names.iter().position(|it| *it == SNAPSHOT_DIR) {
            names.drain(at..at + 2);
        }
        format!("/{}", names.join("/"))
    }

    /// Returns the path of the target's parent.
    pub fn parent_path(&self) -> String {
        self.prefix(self.components.len().saturating_sub(1))
    }

    /// Checks that the component at `depth` is a valid name for a new inode, of up to `len_max`
    /// bytes.
    pub fn check_new_name(&self, depth: usize, len_max: usize) -> Result<(), Fault> {
        let name = self.components[depth];
        if depth == 0 && name == RESERVED {
            let message = format!("File name \"{name}\" is reserved and cannot be created.");
            return invalid_name(JavaException::HadoopIllegalArgument, message);
        }
        check_component(name, len_max, || self.prefix(depth))?;
        // Earlier checks reject these two cases for ordinary paths, so they can occur here only if
        // the path starts with an inode ID.
        if name == ".." {
            return Err(invalid_path(self));
        }
        if depth >= PATH_DEPTH_MAX {
            return Err(too_long("create"));
        }
        Ok(())
    }

    /// Returns the target, or the usual HDFS error if it does not exist.
    pub fn require(&self) -> Result<Entry<'a>, Fault> {
        self.require_or("File does not exist: ")
    }

    /// Returns the target, or an error consisting of `message` followed by the path. HDFS words
    /// this error differently for each call.
    pub fn require_or(&self, message: &str) -> Result<Entry<'a>, Fault> {
        let missing = || Fault::new(FaultClass::NotFound, format!("{message}{self}"));
        self.target().ok_or_else(missing)
    }

    /// Returns the target, or an error if it does not exist or is a directory.
    pub fn require_file(&self) -> Result<Entry<'a>, Fault> {
        let entry = self.require()?;
        if entry.inode.is_dir() {
            let message = format!("Path is not a file: {self}");
            return Err(Fault::new(FaultClass::IsDirectory, message));
        }
        Ok(entry)
    }

    /// Returns the target, or an error if it does not exist or is a file.
    pub fn require_directory(&self) -> Result<Entry<'a>, Fault> {
        let entry = self.require_or("Directory does not exist: ")?;
        if !entry.inode.is_dir() {
            let message = format!("`{self}': Is not a directory");
            let fault = Fault::new(FaultClass::ParentNotDirectory, message);
            return Err(fault.thrown_as(JavaException::PathIsNotDirectory));
        }
        Ok(entry)
    }
}

impl fmt::Display for Resolved<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.prefix(self.components.len()))
    }
}

fn not_found(detail: &str, path: &Resolved<'_>) -> Fault {
    Fault::new(FaultClass::NotFound, format!("{detail}: {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path resolves to the same inodes with and without hints, no matter how the tree has
    /// changed since the hints were recorded.
    #[test]
    fn hints_do_not_affect_resolution() {
        let mut tree = Tree::with_root("hdfs", "supergroup", 0o755, 0);
        let names = ["a", "b", "c"];
        // Generate all paths with up to four components.
        let mut paths = alloc::vec![String::new()];
        for at in 0.. {
            if at == paths.len() || paths[at].len() == 8 {
                break;
            }
            let children = names.map(|name| format!("{}/{name}", paths[at]));
            paths.extend(children);
        }
        paths.remove(0);
        let (mut random, mut newest) = (1u64, InodeId::ROOT);
        let mut deep_paths = 0;
        let mut cleanup = crate::tree::effect::Cleanup {
            keeps_charges: true,
            leases: &mut Default::default(),
            effects: &mut Default::default(),
        };
        for _ in 0..3_000 {
            random = random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            let [from, to] = [33, 48].map(|bits| &paths[(random >> bits) as usize % paths.len()]);
            let target_and_parent = |path: &str| {
                let resolved =
                    Resolved::unchecked(&tree, path).expect("the generated path is valid");
                let parent = resolved.parent().map(|parent| parent.id);
                (resolved.target().map(|target| target.id), parent)
            };
            let name = to.rsplit('/').next().expect("a path has a last component");
            match (target_and_parent(from), target_and_parent(to)) {
                (_, (None, Some(parent))) if random >> 63 == 0 => {
                    newest = InodeId(newest.0 + 1);
                    let directory =
                        crate::inode::Inode::new(0o755, 0, 0, crate::inode::Body::Directory);
                    tree.insert(parent, newest, name, directory, None);
                }
                ((Some(id), _), (None, Some(parent))) if !tree.is_within(parent, id) => {
                    tree.rename(id, parent, name);
                }
                ((Some(id), _), _) if random >> 58 & 7 == 0 => {
                    tree.detach(id, &mut cleanup);
                }
                ((Some(id), _), _) if random >> 58 & 7 == 1 => {
                    tree.remove(id, &mut cleanup);
                }
                _ => {}
            }
            let mut unhinted_tree = tree.clone();
            unhinted_tree.hints = Default::default();
            for path in [from, to, &paths[(random >> 20) as usize % paths.len()]] {
                let ids = |tree| {
                    let resolved =
                        Resolved::unchecked(tree, path).expect("the generated path is valid");
                    let ids = resolved.entries.iter().map(|entry| entry.id);
                    ids.collect::<alloc::vec::Vec<_>>()
                };
                assert_eq!(ids(&tree), ids(&unhinted_tree), "{path}");
                deep_paths += usize::from(ids(&tree).len() > 3);
            }
        }
        assert!(deep_paths > 500, "only {deep_paths} deep paths were tested");
    }
}
