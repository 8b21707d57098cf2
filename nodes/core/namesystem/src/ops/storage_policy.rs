//! The operations on storage policies.

use super::quota::check_policy_quota;
use super::{illegal, resolve_readable, resolve_writable, unsupported};
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use hadal_namespace::path::status::target_status;
use hadal_proto::Fault;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::storage::StoragePolicy;

/// The HDFS policies whose storage types Hadal does not support.
const UNSUPPORTED: [&str; 3] = ["PROVIDED", "ALL_NVDIMM", "LAZY_PERSIST"];

const NOT_FOUND: &str = "File/Directory does not exist: ";

/// Converts the policy name in a request to the policy to record in an edit.
pub(super) fn parse_storage_policy(name: Option<&str>) -> Result<Option<StoragePolicy>, Fault> {
    let Some(name) = name else { return Ok(None) };
    if UNSUPPORTED.iter().any(|it| it.eq_ignore_ascii_case(name)) {
        return Err(unsupported(&format!("The storage policy {name}")));
    }
    let policy = StoragePolicy::from_hdfs_name(name)
        .ok_or_else(|| illegal(format!("Cannot find a block policy with the name {name}")))?;
    Ok(Some(policy))
}

pub(super) fn get_storage_policy(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    let resolved = resolve_readable(ns, context, path)?;
    resolved.require_or(NOT_FOUND)?;
    Ok(Response::FileInfo {
        status: target_status(&resolved),
    })
}

/// Sets the named storage policy, or unsets the policy if `name` is `None`.
pub(super) fn set_storage_policy(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    name: Option<&str>,
) -> Result<Response, Fault> {
    let policy = parse_storage_policy(name)?;
    let inode = resolve_writable(tx.reader(), context, path)?
        .require_or(NOT_FOUND)?
        .id;
    check_policy_quota(tx, inode, policy)?;
    tx.edit(context, EditOp::SetStoragePolicy { inode, policy });
    Ok(Response::Done)
}

/// There is nothing to schedule, because every block that violates its policy is already queued.
pub(super) fn satisfy_storage_policy(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    resolve_writable(ns, context, path)?.require_or("cannot find ")?;
    Ok(Response::Done)
}
