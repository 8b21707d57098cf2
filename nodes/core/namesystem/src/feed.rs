//! The namespace's part of the change feed: it records paths in edits and authorizes consumers.
//! The driver reads the events from the journal.

use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::tree::Tree;
use alloc::string::String;
use hadal_proto::client::{PATH_DEPTH_MAX, PATH_LEN_MAX, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::feed::{CONCAT_PATHS_MAX, EventPage, Subject};
use hadal_proto::qjournal::RECORD_CAP;
use hadal_proto::{Fault, inode_path};
use hadal_types::{Block, InodeId, TxId};

impl Namesystem {
    /// Returns the last applied txid. The barrier holds the reply until it is committed.
    pub(crate) fn current_txid(&self, context: Context<'_>) -> Result<Response, Fault> {
        self.checker(context).superuser()?;
        let txid = self.applied();
        Ok(Response::CurrentTxid { txid })
    }

    /// Returns an empty page for the driver to fill once the applied edits are committed.
    pub(crate) fn begin_events(&self, context: Context<'_>, from: TxId) -> Result<Response, Fault> {
        self.checker(context).superuser()?;
        let page = EventPage::empty(from.max(TxId(1)), self.applied());
        Ok(Response::Events { page })
    }

    /// Describes an edit that is about to be applied, or returns `None` if it has no events. The
    /// result takes the buffers of `self.subject`, and the caller puts them back for the next edit.
    pub(crate) fn take_subject(&mut self, op: &EditOp) -> Option<Subject> {
        let option = core::mem::take(&mut self.subject.option);
        let tree = &self.state.tree;
        let inode = anchor(op)?;
        // Consumers have already been told that a detached inode was deleted.
        if tree.is_detached(inode) {
            return None;
        }
        let Subject {
            mut path,
            mut others,
            ..
        } = core::mem::take(&mut self.subject);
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
}

/// Returns the inode that an edit's events are about, or its parent if the edit creates it. Returns
/// `None` for edits that HDFS has no event for.
fn anchor(op: &EditOp) -> Option<InodeId> {
    match op {
        EditOp::Mkdir { parent, .. } | EditOp::Create { parent, .. } => Some(*parent),
        EditOp::Concat { target, .. } => Some(*target),
        EditOp::Close { inode, .. }
        | EditOp::Append { inode, .. }
        | EditOp::Rename { inode, .. }
        | EditOp::Delete { inode }
        | EditOp::Detach { inode }
        | EditOp::Truncate { inode, .. }
        | EditOp::SetTimes { inode, .. }
        | EditOp::SetReplication { inode, .. }
        | EditOp::SetOwner { inode, .. }
        | EditOp::SetPermission { inode, .. }
        | EditOp::SetFileLayout { inode, .. }
        | EditOp::SetAcl { inode, .. }
        | EditOp::SetXAttr { inode, .. }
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

/// Returns whether a concat's edit fits in a journal record and its events fit in a response.
pub(crate) fn concat_fits(sources: &[String]) -> bool {
    // Leave room for the target's path and the fixed fields.
    let (mut record_bytes, mut path_bytes) = (2 * PATH_LEN_MAX, 0);
    for source in sources {
        let name = source.rsplit('/').find(|name| !name.is_empty());
        record_bytes += size_of::<InodeId>() + name.map_or(0, str::len) + 1;
        path_bytes += source.len();
    }
    record_bytes <= RECORD_CAP && path_bytes <= CONCAT_PATHS_MAX
}
