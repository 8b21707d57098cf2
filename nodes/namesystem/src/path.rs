//! Paths: which ones are valid, and which inodes they lead to.

use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use hadal_proto::client::{NAME_LEN_MAX, PATH_DEPTH_MAX, PATH_LEN_MAX};
use hadal_proto::{Fault, FaultClass, parse_inode_path};
use hadal_types::InodeId;
use smallvec::SmallVec;

/// The components of a valid absolute path; none for the root.
pub(crate) type Components<'p> = SmallVec<[&'p str; 11]>;

/// The name under which HDFS shows a directory's snapshots.
const SNAPSHOTS: &str = ".snapshot";
/// The name below the root under which HDFS shows things that are not files.
const RESERVED: &str = ".reserved";

fn invalid(path: &str, why: &str) -> Fault {
    // Do not echo a hostile path at full length.
    let shown: String = path.chars().take(256).collect();
    Fault::new(
        FaultClass::InvalidArgument,
        format!("Invalid path name `{shown}': {why}"),
    )
}

/// Splits a path. Refuses what HDFS's `DFSUtil.isValidName` and its limits refuse: relative paths, `.`, `..`, empty
/// components, `:`, components over [`NAME_LEN_MAX`] bytes, paths over [`PATH_LEN_MAX`] bytes or [`PATH_DEPTH_MAX`]
/// components.
pub(crate) fn components(path: &str) -> Result<Components<'_>, Fault> {
    if path.len() > PATH_LEN_MAX {
        return Err(invalid(
            path,
            &format!(
                "path too long: {} bytes, limit {PATH_LEN_MAX} bytes",
                path.len()
            ),
        ));
    }
    let Some(rest) = path.strip_prefix('/') else {
        return Err(invalid(path, "not an absolute path, it must start with /"));
    };
    let mut components = Components::new();
    if rest.is_empty() {
        return Ok(components);
    }
    // Names are short, so plain loops over the bytes beat the searches of `str`.
    let has_colon = rest.bytes().fold(false, |any, byte| any | (byte == b':'));
    let mut start = 0;
    for bytes in rest.as_bytes().split(|byte| *byte == b'/') {
        let name = &rest[start..start + bytes.len()];
        start += bytes.len() + 1;
        match name {
            "" => {
                return Err(invalid(
                    path,
                    "it has an empty component (// or a trailing /)",
                ));
            }
            "." | ".." => return Err(invalid(path, &format!("component {name} is not allowed"))),
            _ if has_colon && name.contains(':') => {
                return Err(invalid(
                    path,
                    &format!("component {name} contains a colon, which HDFS does not allow"),
                ));
            }
            _ if name.len() > NAME_LEN_MAX => {
                return Err(invalid(
                    path,
                    &format!(
                        "the maximum path component name limit of {name} is exceeded: limit={NAME_LEN_MAX} length={}",
                        name.len()
                    ),
                ));
            }
            _ => {}
        }
        if components.len() == PATH_DEPTH_MAX {
            return Err(invalid(
                path,
                &format!("path too deep, limit {PATH_DEPTH_MAX} components"),
            ));
        }
        components.push(name);
    }
    Ok(components)
}

/// A path followed into the tree as far as it exists.
pub(crate) struct Resolved<'t, 'p> {
    /// The path as the caller wrote it.
    pub(crate) path: &'p str,
    /// Its components.
    pub(crate) components: Components<'p>,
    /// The inode of the root, and those of all components that exist.
    pub(crate) entries: SmallVec<[Entry<'t>; 12]>,
}

impl<'t, 'p> Resolved<'t, 'p> {
    /// Follows `path`.
    ///
    /// # Errors
    /// `InvalidArgument` for a malformed path. A missing component, or a file in the middle, is no error here.
    pub(crate) fn new(tree: &'t Tree, path: &'p str) -> Result<Self, Fault> {
        let components = components(path)?;
        let mut resolved = Self {
            path,
            components,
            entries: SmallVec::new(),
        };
        // With only one directory above the target a hint saves nothing.
        let is_deep = resolved.components.len() > 2;
        if is_deep && resolved.take_hint(tree) {
            resolved.descend(tree);
            return Ok(resolved);
        }
        resolved.entries.push(tree.root());
        resolved.descend(tree);
        if is_deep && let Some(parent) = resolved.parent() {
            tree.hints.set(resolved.parent_path(), parent.id);
        }
        Ok(resolved)
    }

    /// Finds the target's parent and everything above it by the hints of the tree, if they have it.
    fn take_hint(&mut self, tree: &'t Tree) -> bool {
        let mut id = tree.hints.get(self.parent_path());
        let above = &self.components[..self.components.len() - 1];
        for name in above.iter().rev() {
            let entry = tree.get(id).filter(|entry| entry.is_named(name));
            let Some(entry) = entry else {
                self.entries.clear();
                return false;
            };
            self.entries.push(entry);
            id = InodeId(entry.inode.parent());
        }
        if id != InodeId::ROOT {
            self.entries.clear();
            return false;
        }
        self.entries.push(tree.root());
        self.entries.reverse();
        true
    }

    /// Follows the path from the last entry on.
    fn descend(&mut self, tree: &'t Tree) {
        while let Some(name) = self.components.get(self.entries.len() - 1) {
            let Some(next) = tree.child(self.last().inode, name) else {
                return;
            };
            self.entries.push(next);
        }
    }

    /// The inode of the whole path, if it exists.
    pub(crate) fn target(&self) -> Option<Entry<'t>> {
        (self.entries.len() > self.components.len()).then(|| self.last())
    }

    /// The deepest inode that exists.
    pub(crate) fn last(&self) -> Entry<'t> {
        self.entries[self.entries.len() - 1]
    }

    /// The directory of the target, if that directory exists; `None` for the root.
    pub(crate) fn parent(&self) -> Option<Entry<'t>> {
        let at = self.components.len().checked_sub(1)?;
        self.entries.get(at).copied()
    }

    /// Whether the path is `/`.
    pub(crate) fn is_root(&self) -> bool {
        self.components.is_empty()
    }

    /// The target's name; empty for the root.
    pub(crate) fn name(&self) -> &'p str {
        self.components.last().copied().unwrap_or("")
    }

    /// The path of the first `count` components.
    pub(crate) fn prefix(&self, count: usize) -> &'p str {
        match self.components[..count].last() {
            None => "/",
            Some(name) => {
                // Components are separated by single slashes, so the sum of their lengths gives the end.
                let end: usize = self.components[..count].iter().map(|c| c.len() + 1).sum();
                debug_assert!(self.path[..end].ends_with(name));
                &self.path[..end]
            }
        }
    }

    /// The path of the target's parent.
    pub(crate) fn parent_path(&self) -> &'p str {
        let end = self.path.len() - self.name().len();
        match &self.path[..end] {
            "/" => "/",
            above => &above[..above.len() - 1],
        }
    }

    /// Refuses a path that would create a name reserved for the file system itself: `.snapshot` anywhere, and
    /// `/.reserved`.
    pub(crate) fn check_new_names(&self) -> Result<(), Fault> {
        let known = self.entries.len() - 1;
        for (depth, name) in self.components.iter().enumerate().skip(known) {
            if *name == SNAPSHOTS || depth == 0 && *name == RESERVED {
                return Err(invalid(
                    self.path,
                    &format!("\"{name}\" is a reserved name"),
                ));
            }
        }
        Ok(())
    }

    /// The target, or HDFS's error if it does not exist.
    pub(crate) fn require(&self) -> Result<Entry<'t>, Fault> {
        self.target().ok_or_else(|| missing(self.path))
    }

    /// The target, or an error if it does not exist or is a directory.
    pub(crate) fn require_file(&self) -> Result<Entry<'t>, Fault> {
        let entry = self.require()?;
        if entry.inode.is_dir() {
            return Err(Fault::new(
                FaultClass::IsDirectory,
                format!("Path is not a file: {}", self.path),
            ));
        }
        Ok(entry)
    }
}

/// If a path names an inode by its number ([`hadal_proto::inode_path`]), replaces it by the inode's current path.
///
/// # Errors
/// `NotFound` if there is no such inode; `InvalidArgument` if it has no valid path.
pub(crate) fn resolve_inode_path(tree: &Tree, path: &mut String) -> Result<(), Fault> {
    let Some((inode, below)) = parse_inode_path(path) else {
        return Ok(());
    };
    // A deleted directory has no path any more, although it may still wait for its removal.
    if tree.get(inode).is_none() || tree.is_detached(inode) {
        return Err(Fault::new(
            FaultClass::NotFound,
            format!("File for given inode path does not exist: {path}"),
        ));
    }
    let Some(named) = tree.valid_path_of(inode) else {
        let why = format!(
            "the path of this inode has more than {PATH_LEN_MAX} bytes or {PATH_DEPTH_MAX} components; rename a directory above it"
        );
        return Err(invalid(path, &why));
    };
    *path = match (&*named, below) {
        (_, "") => named,
        ("/", below) => below.into(),
        (named, below) => format!("{named}{below}"),
    };
    Ok(())
}

/// HDFS's error for a path that does not exist.
pub(crate) fn missing(path: &str) -> Fault {
    Fault::new(FaultClass::NotFound, format!("File does not exist: {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_of_valid_paths() {
        assert!(components("/").unwrap().is_empty());
        assert_eq!(components("/a/b c/ü").unwrap()[..], ["a", "b c", "ü"]);
        let deep = "/a".repeat(PATH_DEPTH_MAX);
        assert_eq!(components(&deep).unwrap().len(), PATH_DEPTH_MAX);
        let long = format!("/{}", "x".repeat(NAME_LEN_MAX));
        assert_eq!(components(&long).unwrap().len(), 1);
    }

    #[test]
    fn malformed_paths_are_refused_with_the_reason() {
        let too_deep = "/a".repeat(PATH_DEPTH_MAX + 1);
        let long_name = format!("/{}", "x".repeat(NAME_LEN_MAX + 1));
        let long_path = format!("/{}", "x/".repeat(PATH_LEN_MAX));
        for (path, why) in [
            ("", "absolute"),
            ("a", "absolute"),
            ("//", "empty component"),
            ("/a//b", "empty component"),
            ("/a/", "empty component"),
            ("/a/./b", "component . "),
            ("/..", "component .. "),
            ("/a:b", "colon"),
            (&long_name, "limit=255 length=256"),
            (&too_deep, "too deep"),
            (&long_path, "too long"),
        ] {
            let fault = components(path).unwrap_err();
            assert_eq!(fault.class, FaultClass::InvalidArgument);
            assert!(fault.message.contains(why), "{path}: {}", fault.message);
            assert!(fault.message.len() < 2_000);
        }
    }

    #[test]
    fn reserved_names_cannot_be_new() {
        let tree = Tree::with_root("hdfs", "supergroup", 0o755, 0);
        for (path, is_allowed) in [
            ("/", true),
            ("/a/.reserved", true),
            ("/a/.snapshots", true),
            ("/.snapshot", false),
            ("/a/.snapshot/b", false),
            ("/.reserved", false),
            ("/.reserved/raw", false),
        ] {
            let checked = Resolved::new(&tree, path).unwrap().check_new_names();
            assert_eq!(checked.is_ok(), is_allowed, "{path}");
        }
    }

    #[test]
    fn prefixes_are_slices_of_the_path() {
        let tree = Tree::with_root("hdfs", "supergroup", 0o755, 0);
        let resolved = Resolved::new(&tree, "/a/bc/d").unwrap();
        assert_eq!(resolved.prefix(0), "/");
        assert_eq!(resolved.prefix(2), "/a/bc");
        assert_eq!(resolved.parent_path(), "/a/bc");
        assert_eq!(resolved.name(), "d");
        assert!(resolved.target().is_none() && resolved.parent().is_none());
        assert!(Resolved::new(&tree, "/").unwrap().target().is_some());
    }

    /// Whatever happened to directories since their places were remembered, a path leads where it would without hints.
    #[test]
    fn hints_change_nothing_but_the_time() {
        let mut tree = Tree::with_root("hdfs", "supergroup", 0o755, 0);
        let names = ["a", "b", "c"];
        // All paths of up to four components.
        let mut paths = alloc::vec![String::new()];
        for at in 0.. {
            if at == paths.len() || paths[at].len() == 8 {
                break;
            }
            let below = names.map(|name| format!("{}/{name}", paths[at]));
            paths.extend(below);
        }
        paths.remove(0);
        let (mut random, mut newest) = (1u64, InodeId::ROOT);
        let mut found = 0;
        for _ in 0..3_000 {
            random = random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            let [from, to] = [33, 48].map(|bits| &paths[(random >> bits) as usize % paths.len()]);
            let place = |path| {
                let resolved = Resolved::new(&tree, path).expect("valid");
                let parent = resolved.parent().map(|parent| parent.id);
                (resolved.target().map(|target| target.id), parent)
            };
            let name = to.rsplit('/').next().expect("the last one");
            match (place(from), place(to)) {
                (_, (None, Some(parent))) if random >> 63 == 0 => {
                    newest = InodeId(newest.0 + 1);
                    let directory =
                        crate::inode::Inode::new(0o755, 0, 0, crate::inode::Body::Directory);
                    tree.insert(parent, newest, name, directory);
                }
                ((Some(id), _), (None, Some(parent))) if !tree.is_within(parent, id) => {
                    tree.rename(id, parent, name);
                }
                ((Some(id), _), _) if random >> 58 & 7 == 0 => {
                    tree.detach(id);
                }
                ((Some(id), _), _) if random >> 58 & 7 == 1 => {
                    tree.remove(id, |_, _| {});
                }
                _ => {}
            }
            let mut without = tree.clone();
            without.hints = Default::default();
            for path in [from, to, &paths[(random >> 20) as usize % paths.len()]] {
                let ids = |tree| {
                    let resolved = Resolved::new(tree, path).expect("valid");
                    let ids = resolved.entries.iter().map(|entry| entry.id);
                    ids.collect::<alloc::vec::Vec<_>>()
                };
                assert_eq!(ids(&tree), ids(&without), "{path}");
                found += usize::from(ids(&tree).len() > 3);
            }
        }
        assert!(found > 500, "{found} deep paths");
    }
}
