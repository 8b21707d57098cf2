//! Multipart uploads. Only the user who started one may add to it, read it or complete it. The
//! owners of the directories above its target may also list and abort it, since it uses their quota.

use super::destination::Slot;
use super::{
    Contents, NOT_YET, canonical, check_memory, check_share, file_spec, final_blocks, publish,
};
use crate::ops::invalid;
use crate::ops::write::finish_staged;
use crate::output::Limit;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};
use hadal_namespace::access::authorizer::{Action, EXECUTE, READ};
use hadal_namespace::access::{Access, Intent, denied};
use hadal_namespace::path::inherited::Inherited;
use hadal_namespace::path::{Resolved, names};
use hadal_namespace::tree::Tree;
use hadal_namespace::tree::staging::Upload;
use hadal_proto::client::{PATH_DEPTH_MAX, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::object::{
    Checksum, Digests, ETag, ObjectMetadata, ObjectPart, PARTS_MAX, check_headers,
};
use hadal_proto::staging::edits::{Purpose, UploadSpec};
use hadal_proto::staging::{
    Completion, Condition, Destination, FileOptions, PartInfo, PartPage, PartTag, UploadCursor,
    UploadId, UploadInfo, UploadMetadata, Written,
};
use hadal_proto::{Fault, FaultClass};

/// How many blocks an upload may have beyond the limit for files. This allows for 5 TiB in blocks
/// of 128 MiB, plus a partial block per part.
const EXTRA_BLOCKS: usize = 50_000;
/// A page of uploads ends once its paths exceed this many bytes.
const PAGE_BYTES: usize = 1 << 20;

pub(super) fn create(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    destination: Destination,
    options: &FileOptions,
    metadata: UploadMetadata,
) -> Result<Response, Fault> {
    check_headers(&metadata.headers)?;
    let upload = UploadId {
        value: tx.next_inode().0,
    };
    let spec = {
        let (_, resolved) = Slot::check(tx.reader(), context, path, destination)?;
        Box::new(UploadSpec {
            id: upload,
            path: canonical(&resolved)?,
            base: resolved.base,
            owner: context.caller.user.clone(),
            created_ms: tx.wall_ms,
            destination: Destination {
                condition: Condition::Any,
                ..destination
            },
            file: file_spec(tx.reader(), path, &resolved, options)?,
            metadata,
        })
    };
    let count = tx.tree().staging().counts_of(&spec.owner).uploads;
    let what = "multipart uploads (namenode.max_uploads_per_user)";
    check_share(context, what, count, tx.config.max_uploads_per_user)?;
    check_memory(tx.reader(), context)?;
    tx.edit(context, EditOp::CreateUpload { spec });
    Ok(Response::UploadCreated { upload })
}

pub(super) fn commit_part(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    upload: UploadId,
    file: Written,
    tag: PartTag,
    checksum: Option<Checksum>,
) -> Result<Response, Fault> {
    let (found, number) = (own_upload(tx.reader(), context, path, upload)?, tag.number);
    if !(1..=PARTS_MAX).contains(&number) {
        return Err(invalid(format!(
            "part number {number} is not between 1 and {PARTS_MAX}"
        )));
    }
    if checksum
        .as_ref()
        .is_some_and(|it| it.value.len() != it.kind.algorithm.width())
    {
        return Err(invalid(format!(
            "the checksum of part {number} has the wrong length"
        )));
    }
    let replaced = found
        .parts
        .get(&number)
        .map(|it| tx.tree().expect_file(it.inode));
    let other_blocks = found.blocks - replaced.map_or(0, |it| it.blocks.len());
    let Some(file @ Written { inode, last }) = finish_staged(tx, context, path, file)? else {
        return Ok(NOT_YET);
    };
    let tree = tx.tree();
    // Another file could have a layout that does not match the other parts.
    if tree.staging().file(inode).map(|it| &it.purpose) != Some(&Purpose::Part { upload }) {
        return Err(invalid(format!(
            "inode {inode} was not staged for this upload"
        )));
    }
    let limit = tx.config.max_blocks_per_file.saturating_add(EXTRA_BLOCKS);
    if other_blocks + tree.expect_file(inode).blocks.len() > limit {
        tx.limit_reached(Limit::BlocksPerFile);
        return Err(invalid(format!(
            "the upload to {path} would have more than {limit} blocks; use a larger block size"
        )));
    }
    let length = final_blocks(tree, file).map(|it| it.length).sum();
    let part = Box::new(PartInfo {
        tag,
        checksum,
        inode,
        length,
        modified_ms: tx.wall_ms,
    });
    tx.edit(context, EditOp::CommitPart { upload, part, last });
    Ok(Response::Flag { value: true })
}

pub(super) fn complete(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    id: UploadId,
    completion: Completion,
) -> Result<Response, Fault> {
    let ns = tx.reader();
    let (upload, _) = find(ns, context, path, id)?;
    require_uploader(context, path, upload)?;
    let etag = ETag {
        hash: completion.md5,
        parts: u16::try_from(completion.parts.len()).unwrap_or(u16::MAX),
    };
    if let Some(receipt) = upload.receipt.filter(|it| it.etag == etag) {
        return Ok(Response::Published { receipt });
    }
    let parts = select_parts(in_progress(path, upload)?, &completion)?;
    let destination = Destination {
        condition: completion.condition,
        ..upload.spec.destination
    };
    let (slot, _) = Slot::check(ns, context, path, destination)?;

    let algorithm = completion.checksum.as_ref().map(|it| it.kind.algorithm);
    // As in S3, parts keep their checksums only if the upload was created with one.
    let algorithm = upload.spec.metadata.checksum.and(algorithm);
    let describe = |part: &&PartInfo| ObjectPart {
        number: part.tag.number,
        length: part.length,
        checksum: match &part.checksum {
            Some(it) if Some(it.kind.algorithm) == algorithm => it.value.clone(),
            _ => Vec::new(),
        },
    };
    let metadata = ObjectMetadata {
        digests: Some(Digests {
            etag,
            checksum: completion.checksum,
            parts: parts.iter().map(describe).collect(),
        }),
        headers: upload.spec.metadata.headers.clone(),
    };
    let (first, appended) = match completion.copy {
        Some(copy) => match finish_staged(tx, context, path, copy)? {
            Some(copy) => (copy, Vec::new()),
            None => return Ok(NOT_YET),
        },
        None if slot.zone_key.is_some() && parts.len() > 1 => {
            let message = format!("{path} is in an encryption zone, so its parts must be copied");
            return Err(Fault::new(FaultClass::NeedsCopy, message));
        }
        None => {
            let first = Written {
                inode: parts[0].inode,
                last: None,
            };
            (first, parts[1..].iter().map(|it| it.inode).collect())
        }
    };
    let contents = Contents {
        first,
        appended,
        upload: Some(id),
        metadata,
    };
    publish(tx, context, slot, contents, None)
}

/// Returns the parts that a completion names. There is at least one.
fn select_parts<'a>(
    upload: &'a Upload,
    completion: &Completion,
) -> Result<Vec<&'a PartInfo>, Fault> {
    let (tags, min) = (&completion.parts, completion.part_len_min);
    if tags.is_empty() || !tags.is_sorted_by(|a, b| a.number < b.number) {
        return Err(invalid(
            "an upload needs at least one part, and ascending part numbers".into(),
        ));
    }
    let fault = |class, number: u16, problem: &str| {
        Fault::new(class, format!("part {number} {problem}")).with_value(number.into())
    };
    let select = |tag: &PartTag| {
        let part = upload.parts.get(&tag.number).filter(|it| it.tag == *tag);
        part.ok_or_else(|| {
            fault(
                FaultClass::InvalidPart,
                tag.number,
                "is missing or has another digest",
            )
        })
    };
    let parts = tags.iter().map(select).collect::<Result<Vec<_>, _>>()?;
    if let Some(part) = parts[..parts.len() - 1].iter().find(|it| it.length < min) {
        let problem = format!(
            "has {} bytes, but all parts except the last need {min}",
            part.length
        );
        return Err(fault(FaultClass::PartTooSmall, part.tag.number, &problem));
    }
    Ok(parts)
}

pub(super) fn abort(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    upload: UploadId,
) -> Result<Response, Fault> {
    // As in S3, aborting an upload that has ended succeeds. An aborted one leaves no record, so
    // this goes for any ID that could have been issued.
    let has_ended = match tx.tree().staging().upload(upload) {
        Some(found) => found.receipt.is_some(),
        None => upload.value < tx.next_inode().0,
    };
    match managed_upload(tx.reader(), context, path, upload) {
        Err(fault) if has_ended && fault.class == FaultClass::NoSuchUpload => {
            return Ok(Response::Done);
        }
        outcome => outcome?,
    };
    tx.edit(context, EditOp::DropUpload { upload });
    Ok(Response::Done)
}

pub(super) fn list_parts(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    id: UploadId,
    after: u16,
    limit: u32,
) -> Result<Response, Fault> {
    let (upload, resolved) = managed_upload(ns, context, path, id)?;
    let mut parts = upload
        .parts
        .range((Excluded(after), Unbounded))
        .map(|it| it.1);
    let page = Box::new(PartPage {
        upload: info(&upload.spec, path),
        is_encrypted: Inherited::above(&resolved).zone.is_some(),
        parts: parts.by_ref().take(limit as usize).cloned().collect(),
        is_truncated: parts.next().is_some(),
    });
    Ok(Response::Parts { page })
}

pub(super) fn list(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    prefix: &str,
    after: &UploadCursor,
    limit: u32,
) -> Result<Response, Fault> {
    let resolved =
        ns.checker(context)
            .resolve_for(path, Intent::Read, Access::target(READ | EXECUTE))?;
    resolved.require_directory()?;
    let owner = (!owns_directory_on(ns, context, &resolved)).then_some(&*context.caller.user);
    let top = format!("{}/", resolved.to_string().trim_end_matches('/'));
    let (prefix, start) = (format!("{top}{prefix}"), format!("{top}{}", after.path));
    let mut cost = 0;
    let (mut uploads, mut bytes, mut cursor) = (Vec::new(), 0, (&*after.path, after.id));
    let found = ns
        .tree()
        .staging()
        .uploads_by_key(owner, &prefix, (&start, after.id));
    for upload in found {
        if uploads.len() >= limit as usize
            || cost >= u64::from(ns.config.listing_limit)
            || bytes > PAGE_BYTES
        {
            let next = Some(UploadCursor {
                path: cursor.0.into(),
                id: cursor.1,
            });
            return Ok(Response::Uploads { uploads, next });
        }
        let Some(relative) = upload.spec.path.strip_prefix(&top) else {
            break;
        };
        cursor = (relative, upload.spec.id);
        cost += ns.tree().cost_with_ancestors(upload.spec.base);
        if !is_orphaned(ns.tree(), upload) {
            bytes += relative.len();
            uploads.push(info(&upload.spec, relative));
        }
    }
    Ok(Response::Uploads {
        uploads,
        next: None,
    })
}

/// Returns whether an upload's bucket has been deleted or moved away, for example to the trash. A
/// new one with that name must not get the upload.
pub(crate) fn is_orphaned(tree: &Tree, upload: &Upload) -> bool {
    let (base, target, mut path) = (upload.spec.base, &upload.spec.path, String::new());
    if tree.get(base).is_none()
        || tree.is_detached(base)
        || !tree.push_path(base, PATH_DEPTH_MAX, target.len(), &mut path)
    {
        return true;
    }
    let mut expected = names(target);
    !names(&path).all(|name| expected.next() == Some(name))
}

/// Looks up an upload in progress that the caller started.
pub(super) fn own_upload<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
    id: UploadId,
) -> Result<&'a Upload, Fault> {
    let (upload, _) = find(ns, context, path, id)?;
    require_uploader(context, path, upload)?;
    in_progress(path, upload)
}

/// Looks up an upload in progress that the caller may list and abort.
fn managed_upload<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
    id: UploadId,
) -> Result<(&'a Upload, Resolved<'a>), Fault> {
    let (upload, resolved) = find(ns, context, path, id)?;
    if upload.spec.owner != context.caller.user && !owns_directory_on(ns, context, &resolved) {
        return Err(not_the_uploader(context, path));
    }
    Ok((in_progress(path, upload)?, resolved))
}

fn find<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
    id: UploadId,
) -> Result<(&'a Upload, Resolved<'a>), Fault> {
    let tree = ns.tree();
    let resolved = match ns.checker(context).resolve(path, Intent::Read) {
        // A file that has come to be in the way must not prevent an abort.
        Err(fault) if fault.class == FaultClass::ParentNotDirectory => {
            Resolved::unchecked(tree, path)?
        }
        resolved => resolved?,
    };
    let target = resolved.to_string();
    match tree.staging().upload(id) {
        Some(it) if it.spec.path == target && !is_orphaned(tree, it) => Ok((it, resolved)),
        _ => Err(no_such_upload(path)),
    }
}

fn owns_directory_on(ns: Reader<'_>, context: Context<'_>, path: &Resolved<'_>) -> bool {
    let checker = ns.checker(context).unrecorded();
    let mut entries = path.entries.iter();
    entries.any(|it| it.inode.is_dir() && checker.require(*it, Action::Own).is_ok())
}

fn require_uploader(context: Context<'_>, path: &str, upload: &Upload) -> Result<(), Fault> {
    match upload.spec.owner == context.caller.user {
        true => Ok(()),
        false => Err(not_the_uploader(context, path)),
    }
}

fn in_progress<'a>(path: &str, upload: &'a Upload) -> Result<&'a Upload, Fault> {
    match upload.receipt {
        None => Ok(upload),
        Some(_) => Err(no_such_upload(path)),
    }
}

fn not_the_uploader(context: Context<'_>, path: &str) -> Fault {
    let user = &context.caller.user;
    denied(format!(
        "Permission denied. user={user} did not start this upload to {path}"
    ))
}

fn no_such_upload(path: &str) -> Fault {
    let message =
        format!("{path} has no such upload; it may have been completed, aborted or expired");
    Fault::new(FaultClass::NoSuchUpload, message)
}

fn info(spec: &UploadSpec, path: &str) -> UploadInfo {
    UploadInfo {
        id: spec.id,
        path: path.into(),
        owner: spec.owner.clone(),
        created_ms: spec.created_ms,
        checksum: spec.metadata.checksum,
    }
}
