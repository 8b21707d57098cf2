//! The `create` operation.

use super::acl::unmasked_mode;
use super::ec_policy::policy_of_new_file;
use super::namespace::{MissingDirectories, implicit_permission, make_directories, parent_missing};
use super::quota::check_new_inode_quota;
use super::recovery::{RecoverLeaseOp, recover_for};
use super::storage_policy::parse_storage_policy;
use super::write::add_first_block;
use super::zones::{key_name_for_new_file, take_key};
use super::{Progress, created_status, refused};
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::string::ToString;
use core::net::IpAddr;
use hadal_namespace::access::acl::inherit;
use hadal_namespace::access::authorizer::WRITE;
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::inode::REPLICATION_MAX;
use hadal_namespace::path::{Resolved, check_length, has_reserved_prefix, invalid_path};
use hadal_namespace::state::retry::{Outcome, outcome_of};
use hadal_proto::client::Response;
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::erasure::EcPolicy;
use hadal_proto::{Fault, FaultClass};

/// The client's options for the new file.
#[derive(Clone, Copy)]
pub(super) struct NewFile<'a> {
    pub(super) permission: u16,
    pub(super) unmasked: Option<u16>,
    pub(super) overwrite: bool,
    pub(super) must_exist: bool,
    pub(super) create_parent: bool,
    pub(super) replication: u16,
    pub(super) block_size: u64,
    pub(super) first_block: bool,
    pub(super) writer_host: Option<IpAddr>,
    pub(super) storage_policy: Option<&'a str>,
    pub(super) ec_policy: Option<&'a str>,
}

pub(super) fn create(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    new: NewFile<'_>,
) -> Result<Progress, Fault> {
    let (missing, parent_permission, name, replaced, ec_policy, key_name) = {
        let (resolved, ec_policy) = check_create(tx.reader(), context, path, new)?;
        (
            MissingDirectories::of(tx.reader(), &resolved, resolved.components.len() - 1),
            // Implicitly created directories inherit their parent's mode.
            implicit_permission(resolved.last().inode.permission()),
            resolved.name().to_string(),
            resolved.target().map(|target| target.id),
            ec_policy,
            key_name_for_new_file(tx.reader(), context, path, &resolved)?,
        )
    };
    if let Some(existing) = replaced
        && !new.overwrite
    {
        // This call is going to fail, but first recover the existing file's lease if its writer
        // has died. Otherwise, a dead writer could block the name forever.
        recover_for(tx, context, path, existing, RecoverLeaseOp::Create)?;
        return Err(Fault::new(
            FaultClass::AlreadyExists,
            format!("{path} for client {} already exists", context.client()),
        ));
    }
    // As in HDFS, the errors above take precedence over an unknown policy.
    let storage_policy = parse_storage_policy(new.storage_policy)?;
    // Wait before the first edit, so that a failure of the KMS leaves nothing behind.
    let mut key = None;
    if let Some(key_name) = key_name {
        key = take_key(tx, &key_name)?;
        if key.is_none() {
            return Ok(Progress::NeedsKey(key_name));
        }
    }
    let group = missing.group.clone();
    let unmasked = unmasked_mode(tx.reader(), &missing.default_acl, new.unmasked);
    let mode = unmasked.unwrap_or(new.permission);
    let (permission, acl) = inherit(&missing.default_acl, mode, false);
    let parent = make_directories(
        tx,
        context.without_call(),
        missing,
        parent_permission,
        parent_permission,
    )?;
    check_new_inode_quota(tx, parent, replaced)?;
    let op = EditOp::Create {
        parent,
        inode: tx.next_inode(),
        name,
        permission,
        acl,
        owner: context.caller.user.clone(),
        group,
        replication: ec_policy.map_or(new.replication, |_| 1),
        block_size: new.block_size,
        holder: context.client(),
        replaced,
        storage_policy,
        ec_policy,
        key,
    };
    log_creation(
        tx,
        context,
        path,
        op,
        new.overwrite,
        (new.first_block, new.writer_host),
    )
}

/// Logs an edit that creates an open file, and adds the first block if the client asked for it.
pub(super) fn log_creation(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    op: EditOp,
    overwrite: bool,
    (first_block, writer_host): (bool, Option<IpAddr>),
) -> Result<Progress, Fault> {
    let edit = Edit {
        subject: None,
        time_ms: tx.wall_ms,
        client: context.client(),
        call: context.call,
        user: 0,
        op,
    };
    // Build the response from the edit, just as for a retried call, so that the two responses
    // are identical.
    let Some(Outcome::Created(file)) = outcome_of(&edit) else {
        unreachable!("a client's create edit always has a Created outcome");
    };
    tx.edit_with_option(context, overwrite, edit.op);
    let block = if first_block {
        add_first_block(tx, context, path, file.inode, writer_host)
    } else {
        None
    };
    let status = created_status(tx.tree(), edit.time_ms, *file)?;
    Ok(Progress::Done(Response::Created { status, block }))
}

/// Runs all the checks that do not depend on leases. Also returns the policy of a striped file.
fn check_create<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
    new: NewFile<'_>,
) -> Result<(Resolved<'a>, Option<EcPolicy>), Fault> {
    check_new_path(path)?;
    let checker = ns.checker(context);
    let resolved = checker.resolve_for(path, Intent::Create, Access::ADD)?;
    match resolved.target() {
        Some(target) if target.inode.is_dir() => {
            let message = format!("{resolved} already exists as a directory");
            return Err(Fault::new(FaultClass::AlreadyExists, message));
        }
        Some(_) if new.overwrite => checker.check(&resolved, Access::target(WRITE))?,
        None if !new.create_parent && resolved.parent().is_none() => {
            return Err(parent_missing(&resolved));
        }
        None if new.must_exist => {
            let message = format!("Can't overwrite non-existent {path}");
            return Err(Fault::new(FaultClass::NotFound, message));
        }
        Some(_) | None => {}
    }
    check_block_size(ns, new.block_size)?;
    let ec_policy = policy_of_new_file(ns, &resolved, new.ec_policy, new.block_size)?;
    if ec_policy.is_none() {
        check_replication(ns, path, new.replication)?;
    }
    Ok((resolved, ec_policy))
}

pub(super) fn check_block_size(ns: Reader<'_>, block_size: u64) -> Result<(), Fault> {
    let (min, max) = (ns.config.min_block_size.max(1), ns.config.max_block_size);
    if block_size < min {
        return Err(refused(format!(
            "Specified block size {block_size} is less than configured minimum value dfs.namenode.fs-limits.min-block-size={min}"
        )));
    }
    if block_size > max {
        return Err(refused(format!(
            "Specified block size {block_size} is more than the maximum of {max} bytes that a DataNode stores in one block: choose a smaller one (dfs.blocksize)"
        )));
    }
    Ok(())
}

pub(super) fn check_replication(ns: Reader<'_>, path: &str, replication: u16) -> Result<(), Fault> {
    // A file needs at least one replica, regardless of the configuration.
    let (min, max) = (
        ns.config.min_replication.max(1),
        ns.config.max_replication.min(REPLICATION_MAX),
    );
    if replication > max {
        return Err(refused(format!(
            "Requested replication factor of {replication} exceeds maximum of {max} for {path}"
        )));
    }
    if replication < min {
        return Err(refused(format!(
            "Requested replication factor of {replication} is less than the required minimum of {min} for {path}"
        )));
    }
    Ok(())
}

/// The checks of a new file's path that come before it is resolved.
pub(super) fn check_new_path(path: &str) -> Result<(), Fault> {
    check_length("create", path)?;
    let is_in_reserved = path == "/.reserved" || path.starts_with("/.reserved/");
    if is_in_reserved && !has_reserved_prefix(path) {
        return Err(invalid_path(path));
    }
    Ok(())
}
