//! The `discard` operation, which lets a writer remove the file it wrote, unless another client has
//! since modified or replaced the file.

use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::tree::Entry;
use hadal_proto::Fault;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_types::{Block, InodeId};

pub(super) fn discard(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    inode: InodeId,
    last: Option<Block>,
) -> Result<Response, Fault> {
    let value = may_discard(tx.reader(), context, path, inode, last)?;
    if value {
        tx.edit(context, EditOp::Delete { inode });
    }
    Ok(Response::Flag { value })
}

fn may_discard(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    inode: InodeId,
    last: Option<Block>,
) -> Result<bool, Fault> {
    let checker = ns.checker(context);
    let resolved = checker.resolve(path, Intent::Write)?;
    let target = resolved.target().filter(|target| target.id == inode);
    if !target.is_some_and(|target| is_unchanged(ns, context, target, last)) {
        return Ok(false);
    }
    checker.check(&resolved, Access::REMOVE)?;
    Ok(true)
}

/// Returns whether the file is as the calling client left it: either still open under that
/// client's lease, or closed with the same last block that the client passed in. Any other
/// writer would have bumped that block's generation stamp or added a block, and a truncate
/// would have changed the length.
fn is_unchanged(
    ns: Reader<'_>,
    context: Context<'_>,
    entry: Entry<'_>,
    last: Option<Block>,
) -> bool {
    let Some(file) = entry.inode.file() else {
        return false;
    };
    let current = file.blocks.last();
    if !file.is_open {
        return current == last;
    }
    let is_same_block = match (current, last) {
        (None, None) => true,
        // The writer may have obtained a newer generation stamp for a pipeline update that it
        // has not reported yet.
        (Some(current), Some(last)) => {
            current.id == last.id && current.generation_stamp <= last.generation_stamp
        }
        _ => false,
    };
    is_same_block && ns.state.leases().holder(entry.id) == Some(context.client())
}
