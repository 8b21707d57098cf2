//! Staged files, which are written out of sight and then appear at their path in one edit.

mod destination;
mod directories;
pub(crate) mod uploads;

use super::attributes::{check_owner_names, check_times};
use super::create::{check_block_size, check_replication, log_creation};
use super::ec_policy::policy_of_new_file;
use super::quota::{check_publish_quota, directories_with_quotas};
use super::reclaim::edit_and_reclaim;
use super::storage_policy::parse_storage_policy;
use super::write::{finish_staged, first_block};
use super::zones::take_key;
use super::{Progress, invalid};
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use destination::Slot;
use hadal_namespace::access::authorizer::Action;
use hadal_namespace::inode::PERMISSION_MASK;
use hadal_namespace::inode::striping::stored_bytes;
use hadal_namespace::path::{Resolved, check_length};
use hadal_namespace::tree::Tree;
use hadal_proto::client::{Request, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::object::{ETag, FileVersion, ObjectMetadata};
use hadal_proto::staging::edits::{FileSpec, NewStagedFile, Publication, Purpose, StagedFile};
use hadal_proto::staging::{FileOptions, Overrides, Receipt, UploadId, Written};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, InodeId};

/// The response while a file's last blocks have too few replicas.
const NOT_YET: Response = Response::Flag { value: false };

/// A [fitted](fitted_block_size) block is a multiple of this many bytes, or of a cell.
const BLOCK_UNIT: u64 = 1 << 20;

/// Executes `Stage` or `StagePart`.
pub(super) fn stage(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    request: &Request,
) -> Result<Progress, Fault> {
    let ns = tx.reader();
    let (path, slot, spec, length, purpose) = match request {
        Request::Stage {
            path,
            destination,
            options,
            expected_length,
            ..
        } => {
            let (slot, resolved) = Slot::check(ns, context, path, *destination)?;
            let spec = file_spec(ns, path, &resolved, options)?;
            (
                path,
                slot,
                spec,
                expected_length,
                Purpose::File {
                    path: canonical(&resolved)?,
                },
            )
        }
        Request::StagePart {
            path,
            upload,
            expected_length,
            source,
            ..
        } => {
            let spec = &uploads::own_upload(ns, context, path, *upload)?.spec;
            let (slot, _) = Slot::check(ns, context, path, spec.destination)?;
            if let Some(old) = slot.replaced.filter(|it| Some(*it) == *source) {
                destination::check_self_copy(
                    ns,
                    path,
                    old,
                    &slot.ownership(ns, context, spec.file),
                )?;
            }
            (
                path,
                slot,
                spec.file,
                expected_length,
                Purpose::Part { upload: *upload },
            )
        }
        other => unreachable!("{} does not stage a file", other.name()),
    };
    check_memory(ns, context)?;
    let ownership = slot.ownership(ns, context, spec);
    let mut key = None;
    if let Some(key_name) = &slot.zone_key {
        key = take_key(tx, key_name)?;
        if key.is_none() {
            return Ok(Progress::NeedsKey(key_name.clone()));
        }
    }
    let (tree, parent) = (tx.tree(), slot.missing.parent);
    let file = Box::new(NewStagedFile {
        inode: tx.next_inode(),
        name: slot.name,
        ownership,
        holder: context.client(),
        storage_policy: spec.storage_policy.or_else(|| tree.storage_policy(parent)),
        key,
        block_size: length.map_or(spec.block_size, |it| {
            fitted_block_size(tx.reader(), spec, it)
        }),
        staged: StagedFile {
            spec,
            payers: directories_with_quotas(tree, parent),
            zone_key: slot.zone_key,
            purpose,
        },
    });
    log_creation(
        tx,
        context,
        path,
        EditOp::Stage { file },
        false,
        first_block(request),
    )
}

/// Returns the block size for writing `length` bytes. An open block counts as full, so ten small
/// uploads would otherwise need gigabytes of quota. A writer that exceeds `length` adds blocks.
fn fitted_block_size(ns: Reader<'_>, spec: FileSpec, length: u64) -> u64 {
    let (members, unit) = match spec.ec_policy {
        Some(policy) => (u64::from(policy.data()), policy.cell_size()),
        None => (1, BLOCK_UNIT),
    };
    let needed = length.div_ceil(members).max(ns.config.min_block_size);
    let units = needed.div_ceil(unit).max(1);
    units.saturating_mul(unit).min(spec.block_size)
}

/// Executes the calls of this module that never wait.
pub(super) fn dispatch(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    request: Request,
) -> Result<Response, Fault> {
    match request {
        Request::Publish {
            path,
            destination,
            file,
            metadata,
            overrides,
        } => {
            let (slot, _) = Slot::check(tx.reader(), context, &path, destination)?;
            let Some(first) = finish_staged(tx, context, &path, file)? else {
                return Ok(NOT_YET);
            };
            let contents = Contents {
                first,
                appended: Vec::new(),
                upload: None,
                metadata: *metadata,
            };
            publish(tx, context, slot, contents, overrides.map(|it| *it))
        }
        Request::PutDirectory {
            path,
            destination,
            headers,
        } => directories::put_directory(tx, context, &path, destination, headers),
        Request::DeleteObject {
            path,
            condition,
            umask,
        } => directories::delete_object(tx, context, &path, condition, umask),
        Request::CreateUpload {
            path,
            destination,
            options,
            metadata,
        } => uploads::create(tx, context, &path, destination, &options, metadata),
        Request::CommitPart {
            path,
            upload,
            file,
            tag,
            checksum,
        } => uploads::commit_part(tx, context, &path, upload, file, tag, checksum),
        Request::CompleteUpload {
            path,
            upload,
            completion,
        } => uploads::complete(tx, context, &path, upload, *completion),
        Request::AbortUpload { path, upload } => uploads::abort(tx, context, &path, upload),
        Request::ListParts {
            path,
            upload,
            after,
            limit,
        } => uploads::list_parts(tx.reader(), context, &path, upload, after, limit),
        Request::ListUploads {
            path,
            prefix,
            after,
            limit,
        } => uploads::list(tx.reader(), context, &path, &prefix, &after, limit),
        other => unreachable!("{} is not routed here", other.name()),
    }
}

/// The staged files that make up a new file.
struct Contents {
    first: Written,
    appended: Vec<InodeId>,
    upload: Option<UploadId>,
    metadata: ObjectMetadata,
}

fn publish(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    slot: Slot,
    contents: Contents,
    overrides: Option<Overrides>,
) -> Result<Response, Fault> {
    let Contents {
        first,
        appended,
        upload,
        metadata,
    } = contents;
    let (tree, inode) = (tx.tree(), first.inode);
    let staged = |id| {
        tree.staging()
            .file(id)
            .expect("only staged files are published")
    };
    if appended
        .iter()
        .chain([&inode])
        .any(|it| staged(*it).zone_key != slot.zone_key)
    {
        return Err(invalid(format!(
            "{} is no longer in the encryption zone that it was written for; write it again",
            slot.name
        )));
    }
    let mut spec = staged(inode).spec;
    let mut ownership = slot.ownership(tx.reader(), context, spec);
    let (mut modified_ms, mut accessed_ms) = (tx.wall_ms, tx.wall_ms);
    if let Some(it) = overrides {
        let (owner, group) = (it.owner.as_str(), it.group.as_str());
        check_owner_names(owner, group)?;
        tx.checker(context)
            .require(tree.expect(inode), Action::Chown { owner, group })?;
        for (name, new) in [(&mut ownership.owner, owner), (&mut ownership.group, group)] {
            if !new.is_empty() {
                *name = new.into();
            }
        }
        ownership.permission = it.permission.unwrap_or(ownership.permission) & PERMISSION_MASK;
        modified_ms = it.modified_ms.unwrap_or(modified_ms);
        accessed_ms = it.accessed_ms.unwrap_or(accessed_ms);
    }
    check_times([modified_ms, accessed_ms])?;

    let rest = appended
        .iter()
        .flat_map(|it| tree.expect_file(*it).blocks.iter());
    let blocks: Vec<Block> = final_blocks(tree, first).chain(rest).collect();
    let length = blocks.iter().map(|it| it.length).sum();
    metadata.check(length)?;
    if !appended.is_empty() && spec.ec_policy.is_none() {
        // Each part ends a block, and Hadoop's default checksum depends on where blocks end. DistCp
        // with `-pb` keeps the block size, so this lets it verify its copy.
        let size =
            uniform_block_size(&blocks).filter(|it| *it >= tx.reader().config.min_block_size);
        spec.block_size = size.unwrap_or(spec.block_size);
    }
    let version = FileVersion::new(inode, modified_ms, blocks.last().copied());
    let digest = metadata.digests.as_ref().map(|it| it.etag);
    let etag = digest.unwrap_or_else(|| ETag::of_version(inode, version));
    let receipt = Receipt {
        inode,
        length,
        modified_ms,
        version,
        etag,
    };
    let mode = slot.directory_mode(tx.reader(), spec);
    let publication = Box::new(Publication {
        receipt,
        spec,
        last: first.last,
        appended,
        upload,
        parent: slot.missing.parent,
        directories: destination::new_directories(context, slot.missing, slot.parents, mode),
        name: slot.name,
        replaced: slot.replaced,
        ownership,
        accessed_ms,
        metadata,
    });
    let bytes = blocks
        .iter()
        .map(|it| stored_bytes(spec.ec_policy, *it))
        .sum();
    check_publish_quota(tx, &publication, bytes)?;
    edit_and_reclaim(tx, context, EditOp::Publish { publication });
    Ok(Response::Published { receipt })
}

/// Returns the block size with which a writer would produce `blocks`, if they imply one.
fn uniform_block_size(blocks: &[Block]) -> Option<u64> {
    let (last, full) = blocks.split_last()?;
    let size = full.first()?.length;
    let is_uniform = full.iter().all(|it| it.length == size) && last.length <= size;
    (is_uniform && size.is_multiple_of(BLOCK_UNIT)).then_some(size)
}

/// Iterates over the blocks that a file will have once it is closed.
fn final_blocks(tree: &Tree, file: Written) -> impl Iterator<Item = Block> {
    let blocks = tree.expect_file(file.inode).blocks.iter();
    blocks.map(move |block| {
        file.last
            .filter(|last| last.id == block.id)
            .unwrap_or(block)
    })
}

fn file_spec(
    ns: Reader<'_>,
    path: &str,
    resolved: &Resolved<'_>,
    options: &FileOptions,
) -> Result<FileSpec, Fault> {
    let FileOptions {
        permission,
        unmasked,
        replication,
        block_size,
        ..
    } = *options;
    check_block_size(ns, block_size)?;
    let ec_policy = policy_of_new_file(ns, resolved, options.ec_policy.as_deref(), block_size)?;
    if ec_policy.is_none() {
        check_replication(ns, path, replication)?;
    }
    Ok(FileSpec {
        permission,
        unmasked,
        replication: ec_policy.map_or(replication, |_| 1),
        block_size,
        storage_policy: parse_storage_policy(options.storage_policy.as_deref())?,
        ec_policy,
    })
}

/// Returns a target's path for an edit. It can be much longer than the request's.
fn canonical(resolved: &Resolved<'_>) -> Result<String, Fault> {
    let path = resolved.to_string();
    check_length("create", &path)?;
    Ok(path)
}

/// Name quotas cannot bound what has no name yet, and a count would not allow for long paths and
/// headers.
fn check_memory(ns: Reader<'_>, context: Context<'_>) -> Result<(), Fault> {
    let used = ns.tree().staging().counts_of(&context.caller.user).memory;
    let what = "bytes of NameNode memory (namenode.max_staging_memory_per_user)";
    check_share(context, what, used, ns.config.max_staging_memory_per_user)
}

/// Checks that the caller, who has `count` of something, may have one more.
fn check_share(context: Context<'_>, what: &str, count: usize, limit: usize) -> Result<(), Fault> {
    if count < limit {
        return Ok(());
    }
    let user = &context.caller.user;
    let message =
        format!("{user} has reached the limit of {limit} {what}; abort some uploads, or wait");
    Err(Fault::new(FaultClass::QuotaExceeded, message))
}
