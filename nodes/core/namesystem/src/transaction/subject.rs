//! Records paths in edits, for the change feed. The driver reads the events from the journal.

use alloc::string::String;
use hadal_namespace::tree::Tree;
use hadal_proto::client::{PATH_DEPTH_MAX, PATH_LEN_MAX};
use hadal_proto::edit::EditOp;
use hadal_proto::feed::Subject;
use hadal_proto::inode_path;
use hadal_types::{Block, InodeId};

/// Describes an edit that is about to be applied, or returns `None` if it has no events. The
/// result takes the buffers of `spare`, and the caller puts them back for the next edit.
pub(crate) fn subject_of(
    tree: &Tree,
    op: &EditOp,
    option: bool,
    spare: &mut Subject,
) -> Option<Subject> {
    let inode = anchor(op)?;
    // Consumers have already been told that a detached inode was deleted.
    if tree.is_detached(inode) {
        return None;
    }
    let Subject {
        mut path,
        mut others,
        ..
    } = core::mem::take(spare);
    path.clear();
    others.clear();
    push_path(tree, inode, &mut path);
    let mut length = 0;
    match op {
        EditOp::Mkdir { name, .. } | EditOp::Create { name, .. } => push_name(name, &mut path),
        EditOp::Rename {
            to_parent, to_name, ..
        } => {
            push_path(tree, *to_parent, &mut others);
            push_name(to_name, &mut others);
        }
        EditOp::Concat { sources, .. } => {
            for source in sources.iter().filter_map(|source| tree.get(*source)) {
                others.push_str(source.name());
                others.push('/');
            }
        }
        EditOp::Publish { publication } => {
            let directories = publication.directories.iter().flat_map(|it| &it.names);
            for name in directories.chain([&publication.name]) {
                push_name(name, &mut path);
            }
        }
        EditOp::MarkDirectory { directories, .. } => {
            for name in directories.iter().flat_map(|it| &it.names) {
                push_name(name, &mut path);
            }
        }
        EditOp::DeleteObject {
            pruned: Some(pruned),
            ..
        } => push_path(tree, *pruned, &mut others),
        EditOp::Close { last, .. } => length = closed_length(tree, inode, *last),
        _ => {}
    }
    Some(Subject {
        path,
        others,
        length,
        option,
    })
}

/// Returns the inode that an edit's events are about, or its parent if the edit creates it. Returns
/// `None` for edits that HDFS has no event for.
fn anchor(op: &EditOp) -> Option<InodeId> {
    match op {
        EditOp::Mkdir { parent, .. } | EditOp::Create { parent, .. } => Some(*parent),
        EditOp::MarkDirectory { parent, .. } => Some(*parent),
        EditOp::Publish { publication } => Some(publication.parent),
        EditOp::Concat { target, .. } => Some(*target),
        EditOp::Close { inode, .. }
        | EditOp::Append { inode, .. }
        | EditOp::Rename { inode, .. }
        | EditOp::Delete { inode }
        | EditOp::DeleteObject { inode, .. }
        | EditOp::Detach { inode }
        | EditOp::Truncate { inode, .. }
        | EditOp::SetTimes { inode, .. }
        | EditOp::SetReplication { inode, .. }
        | EditOp::SetOwner { inode, .. }
        | EditOp::SetPermission { inode, .. }
        | EditOp::SetFileLayout { inode, .. }
        | EditOp::SetAcl { inode, .. }
        | EditOp::SetXAttr { inode, .. }
        | EditOp::SetMetadata { inode, .. }
        | EditOp::SetZone { inode, .. }
        | EditOp::SetFileKey { inode, .. }
        | EditOp::RemoveXAttr { inode, .. } => Some(*inode),
        _ => None,
    }
}

fn push_path(tree: &Tree, inode: InodeId, path: &mut String) {
    if !tree.push_path(inode, PATH_DEPTH_MAX, PATH_LEN_MAX, path) {
        path.push_str(&inode_path(inode));
    }
}

fn push_name(name: &str, path: &mut String) {
    if !path.ends_with('/') {
        path.push('/');
    }
    path.push_str(name);
}

/// Returns the length that an open file will have once `last` replaces its last block.
fn closed_length(tree: &Tree, inode: InodeId, last: Option<Block>) -> u64 {
    let file = tree.inode(inode.0).and_then(|inode| inode.file());
    let file = file.expect("only a file can be closed");
    let length = file.blocks.length();
    match (file.blocks.last(), last) {
        (Some(old), Some(new)) => (length - old.length).saturating_add(new.length),
        _ => length,
    }
}
