//! Reads a node's directories into the values that [`hadal_custody`] decides on. This changes
//! nothing.

mod contents;
pub(crate) mod exports;

use crate::error::{Error, Result, io_error};
use crate::node::Node;
use crate::{Role, files};
use hadal_custody::{self as custody, Command, Dir, Fence, Original, paths};
use hadal_site::import::{is_local, uuid};
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use std::path::{Path, PathBuf};
use store_hdfs::storage::{Lock, StorageDir};

/// How much to read. Some of the evidence is expensive, and no command needs all of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// Only the markers and fences.
    Start,
    Import,
    /// Like `Import`, and also every edit in Hadal's journals.
    Journals,
    Export,
    /// Like `Export`, and also what HDFS has written.
    Undo,
    /// Like `Export`, and also whether HDFS could restart.
    Finalize,
}

impl Scope {
    pub(crate) fn of(command: &Command) -> Self {
        match command {
            Command::Start { .. } => Self::Start,
            Command::Import(_) | Command::Rollback { .. } => Self::Journals,
            Command::FinalizeImport { .. } | Command::Abandon { .. } | Command::Resume => {
                Self::Import
            }
            Command::Prepare { .. }
            | Command::PublishPlan { .. }
            | Command::Export(_)
            | Command::PublishExport { .. } => Self::Export,
            Command::Undo => Self::Undo,
            Command::FinalizeExport { .. } => Self::Finalize,
        }
    }

    fn is_export(self) -> bool {
        matches!(self, Self::Export | Self::Undo | Self::Finalize)
    }
}

/// Returns whether this process holds HDFS's lock on a directory.
pub(crate) type IsOwnLock<'a> = &'a dyn Fn(&str) -> bool;

pub(crate) fn role(role: Role) -> custody::Role {
    match role {
        Role::NameNode => custody::Role::NameNode,
        Role::JournalNode => custody::Role::JournalNode,
        Role::DataNode => custody::Role::DataNode,
    }
}

/// `destination` overrides where the node is exported to.
pub(crate) fn node(
    node: &Node,
    destination: Option<&Path>,
    scope: Scope,
    is_own_lock: IsOwnLock<'_>,
) -> Result<custody::Node> {
    let roots = node.hdfs_roots()?;
    let observe_dir =
        |path: &Path, to: Option<&Path>| dir(node, &roots, path, to, scope, is_own_lock);
    let mut dirs = Vec::new();
    for (path, number) in node.dirs.iter().zip(1..) {
        let destination = destination.map(|it| match node.dirs.len() {
            1 => it.into(),
            _ => it.join(format!("{number}")),
        });
        dirs.push(observe_dir(path, destination.as_deref())?);
    }
    let mut originals = Vec::new();
    for path in &roots {
        let mut original = Original {
            root: files::text(path)?,
            ..Original::default()
        };
        match read_original(&mut original, node.role, scope, is_own_lock) {
            Ok(()) => {}
            Err(Error::Hdfs(error)) if is_ignored(&error, scope) => {}
            Err(error) => (original.fence, original.failure) = (None, Some(error.to_string())),
        }
        if scope == Scope::Journals {
            original.unfinalized_source = exports::unfinalized_source(node, path);
        }
        originals.push(original);
    }
    let shared_edits = node.shared_edits().map(|it| observe_dir(it, None));
    Ok(custody::Node {
        role: role(node.role),
        dirs,
        shared_edits: shared_edits.transpose()?,
        originals,
        is_importable: node.has_import_section(),
        has_run: scope != Scope::Start && has_run(node),
        is_member: scope.is_export() && is_member(node),
    })
}

/// Reads one of a node's directories. `roots` are the node's originals.
pub(crate) fn dir(
    node: &Node,
    roots: &[PathBuf],
    path: &Path,
    destination: Option<&Path>,
    scope: Scope,
    is_own_lock: IsOwnLock<'_>,
) -> Result<Dir> {
    let mut dir = Dir {
        path: files::text(path)?,
        ..Dir::default()
    };
    let mut read = || {
        read_marker(&mut dir, path, scope)?;
        if scope != Scope::Start {
            contents::read(node, &mut dir, path, scope)?;
        }
        if matches!(scope, Scope::Import | Scope::Journals) {
            dir.overlaps = overlap(node, roots, path);
        }
        if scope.is_export() && dir.is_used() {
            exports::read(node, &mut dir, path, destination, scope, is_own_lock)?;
        }
        if scope != Scope::Start && node.role == Role::DataNode {
            check_writable(path)?;
        }
        Ok(())
    };
    match read() {
        // The marker may say that the daemon must not start.
        Err(error @ Error::Damaged { .. }) if scope == Scope::Start => return Err(error),
        result => dir.failure = result.err().map(|it| it.to_string()),
    }
    Ok(dir)
}

/// The kernel remounts a file system read-only when its disk fails.
fn check_writable(dir: &Path) -> Result<()> {
    match access(dir, AccessFlags::W_OK) {
        Err(Errno::EROFS) => Err(io_error(dir)(Errno::EROFS.into())),
        _ => Ok(()),
    }
}

fn is_ignored(error: &store_hdfs::Error, scope: Scope) -> bool {
    match error {
        store_hdfs::Error::NotFormatted { .. } => true,
        // A daemon finds out for itself that a disk has failed.
        store_hdfs::Error::Io { .. } => scope == Scope::Start,
        _ => false,
    }
}

fn read_marker(dir: &mut Dir, path: &Path, scope: Scope) -> Result<()> {
    let marker = path.join(paths::MARKER);
    dir.marker = files::read_json(&marker)?;
    if dir.marker.is_some() {
        dir.marker_modified_ns = files::modified_ns(&marker)?;
    }
    match files::read_json(&path.join(paths::RECORD)) {
        // Only an export reads the record's fields.
        Err(Error::Damaged { .. }) if !scope.is_export() => {}
        record => dir.record = record?,
    }
    Ok(())
}

fn read_original(
    original: &mut Original,
    role: Role,
    scope: Scope,
    is_own_lock: IsOwnLock<'_>,
) -> Result<()> {
    let root = Path::new(&original.root);
    let dir = StorageDir::open(root, role)?;
    original.fence = Some(match dir.is_fenced {
        true if dir.check_not_finalized().is_err() => Fence::Permanent,
        true => Fence::Fenced,
        false => Fence::Open,
    });
    if scope == Scope::Start {
        return Ok(());
    }
    original.is_locked = !is_own_lock(&original.root) && Lock::is_held(root)?;
    // Once an export is undone, it no longer opens.
    original.has_export = StorageDir::open(&root.join(paths::EXPORTED), role).is_ok();
    original.modified_ns = files::modified_ns(&dir.current())?;
    if role == Role::DataNode {
        original.storage = dir.storage_id().ok().map(|it| uuid(&it));
        // HDFS may still be running on an open one, which its own checks cover.
        if dir.is_fenced {
            check_writable(root)?;
        }
    }
    Ok(())
}

/// Returns one of HDFS's directories that is inside `dir`, or that has `dir` among its files.
fn overlap(node: &Node, roots: &[PathBuf], dir: &Path) -> Option<String> {
    let resolve = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.into());
    let (import, dir) = (&node.config.import, resolve(dir));
    let others = import.namenode_dirs.iter().chain(&import.datanode_dirs);
    let mut roots = roots
        .iter()
        .chain(others)
        .chain([&import.journalnode_dir])
        .map(|it| resolve(it));
    let root = roots.find(|root| root.starts_with(&dir) || dir.starts_with(root.join("current")));
    root.map(|it| it.display().to_string())
}

fn is_member(node: &Node) -> bool {
    let views = node.config.cluster.nameservice_views();
    let mut members = views.iter().flat_map(|it| match node.role {
        Role::NameNode => &it.namenodes[..],
        Role::JournalNode => &it.journalnodes[..],
        Role::DataNode => &[],
    });
    members.any(|member| {
        let address = &member.address;
        // The nodes of a cluster on a single host each have a configuration of their own.
        let is_loopback =
            address.ip().is_some_and(|it| it.is_loopback()) || address.name() == Some("localhost");
        !is_loopback && is_local(address)
    })
}

/// A DataNode lists its disks in `datanode.state_dir`, which is on none of them.
fn has_run(node: &Node) -> bool {
    let state_dir = &node.config.datanode.state_dir;
    if node.role != Role::DataNode || state_dir.as_os_str().is_empty() {
        return false;
    }
    let own = files::text(&node.dirs.first().cloned().unwrap_or_default()).unwrap_or_default();
    let dirs = node.nameservice_dirs(state_dir).into_iter();
    let mut lists = dirs.flat_map(|(_, dir)| files::entries(&dir).unwrap_or_default());
    lists.any(|path| {
        // The directory may be shared with the DataNodes of other clusters.
        let names_disk = |list: Vec<u8>| String::from_utf8_lossy(&list).contains(&own);
        path.extension().is_some_and(|it| it == "volumes")
            && files::read(&path, files::SMALL_FILE_BYTES_MAX)
                .is_ok_and(|it| it.is_some_and(names_disk))
    })
}
