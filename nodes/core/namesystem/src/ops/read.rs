//! Read operations on single inodes and on the cluster as a whole.

use super::Progress;
use super::admin::current_fs_stats;
use super::locations::locate_file;
use super::zones::check_cipher;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_namespace::access::authorizer::{ALL, Action, Privilege, READ, Target};
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::path::Resolved;
use hadal_namespace::path::status::{add_digest, reserved_status, target_status};
use hadal_namespace::tree::ancestors::Ancestry;
use hadal_namespace::walk::Task;
use hadal_namespace::walk::space::SpaceWalk;
use hadal_namespace::walk::summary::{SummaryKind, SummaryWalk};
use hadal_proto::client::{BadReplica, FileStatus, OpenFile, Response, ServerDefaults};
use hadal_proto::feed::EventPage;
use hadal_proto::usage::SpaceOrder;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{BlockId, InodeId, TxId};

/// The work limit of `GetSpaceUsage`, as a multiple of `inodes_per_step`. It amounts to a few
/// seconds, during which the same user's other walks have to wait.
const SPACE_STEPS_MAX: u64 = 20_000;

/// The trash interval of a new cluster.
const DEFAULT_TRASH_INTERVAL_MS: u64 = 24 * 3_600_000;
/// Limit on the total path bytes in a page, so that the response fits in a frame.
const OPEN_FILES_BYTES: usize = 1 << 20;
/// Maximum number of replicas a client can report as corrupt in one call. A replica of a deeply
/// nested file counts as several, because its permission check costs more.
const SUSPECTS_MAX: u64 = 1000;
/// Number of files with missing blocks per page (100, as in HDFS).
const CORRUPT_FILES_PAGE: usize = 100;

/// Which open files to list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenFiles {
    All,
    /// Only files with a block that is holding up a decommission.
    BlockingDecommission,
}

pub(super) fn get_file_info(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    let status = look_up(ns, context, path)?.and_then(|resolved| {
        if resolved.is_reserved() {
            return Some(reserved_status(resolved.name(), 0o1770, ""));
        }
        if resolved.is_snapshot_dir() {
            return Some(reserved_status(resolved.name(), 0o777, ""));
        }
        visible_status(ns, context, &resolved)
    });
    Ok(Response::FileInfo { status })
}

pub(super) fn get_located_file_info(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    for_reading: bool,
    reader_host: Option<IpAddr>,
) -> Result<Response, Fault> {
    let found = look_up(ns, context, path)?.and_then(|resolved| {
        let entry = resolved.target()?;
        Some((
            visible_status(ns, context, &resolved)?,
            entry.inode.file()?,
            resolved,
        ))
    });
    let Some((mut status, file, resolved)) = found else {
        return get_file_info(ns, context, path);
    };
    // HDFS skips this check and issues block tokens to any user who can see the file.
    if for_reading {
        let checker = ns.checker(context);
        checker.authorize(&Target::last_of(&resolved), Action::ReadData)?;
        checker.check(&resolved, Access::target(READ))?;
        check_cipher(context, &resolved)?;
    }
    let mut locations = locate_file(ns, &resolved, &status, file, reader_host);
    locations.is_readable = for_reading;
    status.locations = Some(Box::new(locations));
    Ok(Response::FileInfo {
        status: Some(status),
    })
}

#[inline]
fn visible_status(ns: Reader<'_>, context: Context<'_>, path: &Resolved<'_>) -> Option<FileStatus> {
    let (mut status, entry) = (target_status(path)?, path.target()?);
    if ns.checker(context).sees_digest(entry, path.snapshot()) {
        add_digest(&mut status, entry.inode);
    }
    Some(status)
}

/// Resolves a path for a status request. If the path goes through a file, HDFS reports "not
/// found" (`None`) to the superuser and "access denied" to other users.
fn look_up<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
) -> Result<Option<Resolved<'a>>, Fault> {
    let checker = ns.checker(context);
    match checker.resolve_to_inspect(path) {
        Err(fault)
            if fault.class == FaultClass::ParentNotDirectory
                && checker.has_privilege(Privilege::LookBelowFiles) =>
        {
            Ok(None)
        }
        resolved => resolved.map(Some),
    }
}

pub(super) fn get_preferred_block_size(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    let resolved = ns.checker(context).resolve(path, Intent::Read)?;
    resolved.require_file()?;
    let status = target_status(&resolved);
    Ok(Response::FileInfo { status })
}

pub(super) fn check_access(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    access: u8,
) -> Result<Response, Fault> {
    let checker = ns.checker(context);
    let resolved = checker.resolve(path, Intent::Read)?;
    resolved.require_or("Path not found: ")?;
    let action = Action::Access(u16::from(access) & ALL);
    checker.authorize(&Target::last_of(&resolved), action)?;
    Ok(Response::Done)
}

/// Computes the content summary of a subtree. The caller must be allowed to list every
/// directory in it.
pub(super) fn summarize(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    kind: SummaryKind,
) -> Result<Progress, Fault> {
    tx.tree_for_usage().flush_usage();
    let checker = tx.checker(context);
    let resolved = checker.resolve(path, Intent::Read)?;
    resolved.require_or(match kind {
        SummaryKind::Content => "File does not exist: ",
        SummaryKind::QuotaUsage => "File/Directory does not exist: ",
    })?;
    let mut walk = SummaryWalk::new(&checker, &resolved, kind)?;
    Ok(match walk.run(&checker, tx.config.inodes_per_step)? {
        Some(summary) => Progress::Done(Response::ContentSummary { summary }),
        None => Progress::Unfinished(Task::Summary(Box::new(walk))),
    })
}

/// Ranks the entries of a directory.
pub(super) fn space_usage(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    order: SpaceOrder,
) -> Result<Progress, Fault> {
    tx.tree_for_usage().flush_usage();
    let (checker, step) = (tx.checker(context), tx.config.inodes_per_step);
    let resolved = checker.resolve(path, Intent::Read)?;
    let work_max = step.saturating_mul(SPACE_STEPS_MAX);
    let mut walk = SpaceWalk::new(&checker, &resolved, order, work_max)?;
    Ok(match walk.run(&checker, step) {
        Some(usage) => Progress::Done(Response::SpaceUsage { usage }),
        None => Progress::Unfinished(Task::Space(Box::new(walk))),
    })
}

pub(super) fn is_file_closed(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    let resolved = ns.checker(context).resolve(path, Intent::Read)?;
    let entry = resolved.require_file()?;
    Ok(Response::Flag {
        value: !entry
            .inode
            .file()
            .is_some_and(|file| resolved.view_of(file).is_open),
    })
}

pub(super) fn list_open_files(
    ns: Reader<'_>,
    context: Context<'_>,
    after: InodeId,
    path: &str,
    which: OpenFiles,
) -> Result<Response, Fault> {
    ns.checker(context).superuser()?;
    let Some(subtree_root) = filter(ns, path)? else {
        let (files, next) = (Vec::new(), None);
        return Ok(Response::OpenFiles { files, next });
    };
    let tree = ns.tree();
    let open = ns
        .state
        .leases()
        .open_from(InodeId(after.0.saturating_add(1)));
    let (mut files, mut bytes) = (Vec::new(), 0);
    let mut budget = ns.config.inodes_per_step;
    for (inode, holder) in open {
        if which == OpenFiles::BlockingDecommission {
            let blocks = tree.file(inode);
            budget = budget.saturating_sub(blocks.map_or(0, |file| file.blocks.len() as u64));
        }
        budget = budget.saturating_sub(tree.cost_with_ancestors(inode));
        if may_be_within(ns, inode, subtree_root)
            && (which == OpenFiles::All || blocks_decommission(ns, inode))
        {
            let path = tree.path_of(inode);
            bytes += path.len();
            files.push(OpenFile {
                inode,
                path,
                holder,
            });
        }
        let is_full = files.len() >= ns.config.listing_limit as usize;
        if budget == 0 || is_full || bytes > OPEN_FILES_BYTES {
            let next = Some(inode);
            return Ok(Response::OpenFiles { files, next });
        }
    }
    let next = None;
    Ok(Response::OpenFiles { files, next })
}

/// Returns whether a block of this file is holding up a DataNode's decommission.
fn blocks_decommission(ns: Reader<'_>, inode: InodeId) -> bool {
    let file = ns.tree().file(inode);
    file.is_some_and(|file| {
        let mut blocks = file.blocks.iter();
        blocks.any(|block| ns.blocks.is_blocking_decommission(block.id))
    })
}

pub(super) fn list_corrupt_file_blocks(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    cookie: u64,
) -> Result<Response, Fault> {
    ns.checker(context).superuser()?;
    let Some(subtree_root) = filter(ns, path)? else {
        let paths = Vec::new();
        return Ok(Response::CorruptFiles { paths, cookie });
    };
    let tree = ns.tree();
    let after = (cookie != 0).then_some(BlockId(cookie));
    let budget = usize::try_from(ns.config.inodes_per_step).unwrap_or(usize::MAX);
    let (missing, next) = ns.blocks.missing(after, CORRUPT_FILES_PAGE, budget);
    // Returning the same cookie signals the end of the list.
    let cookie = next.map_or(cookie, |next| next.0);
    let paths: Vec<String> = missing
        .iter()
        .filter(|stored| {
            let snapshot = tree.retaining_snapshot(stored.inode);
            may_be_within(
                ns,
                snapshot.map_or(stored.inode, |it| it.directory),
                subtree_root,
            )
        })
        .map(|stored| tree.path_of(stored.inode))
        .collect();
    Ok(Response::CorruptFiles { paths, cookie })
}

/// Asks DataNodes to verify replicas that a client reported as corrupt. Verification reads the
/// whole replica, so only users who can read the file may request it.
pub(super) fn suspect_blocks(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    mut blocks: Vec<BadReplica>,
) -> Response {
    let checker = tx.checker(context);
    let mut budget = SUSPECTS_MAX;
    blocks.retain(|bad| {
        if budget == 0 {
            return false;
        }
        let file = tx.blocks.stored(bad.block.id).map(|stored| stored.inode);
        let cost = file.map_or(1, |file| checker.tree.cost_with_ancestors(file));
        budget = budget.saturating_sub(cost);
        file.is_some_and(|file| checker.may_read(file))
    });
    tx.blocks.suspect_blocks(tx.now, &blocks);
    Response::Done
}

/// Returns whether a file should appear in a listing of the files under `subtree_root`. A file
/// that is too deep to check is included, so that the operator does not miss it.
fn may_be_within(ns: Reader<'_>, file: InodeId, subtree_root: InodeId) -> bool {
    if ns.tree().staging().file(file).is_some() {
        let target = ns.tree().staging().target(file).unwrap_or("/");
        let resolved = Resolved::unchecked(ns.tree(), target);
        return resolved.is_ok_and(|it| it.entries.iter().any(|it| it.id == subtree_root));
    }
    ns.tree().ancestry(file, subtree_root) != Ancestry::Outside
}

/// Resolves the path filter of a listing. Returns `None` if the path does not exist, in which
/// case nothing matches.
fn filter(ns: Reader<'_>, path: &str) -> Result<Option<InodeId>, Fault> {
    if path.is_empty() {
        return Ok(Some(InodeId::ROOT));
    }
    let resolved = Resolved::unchecked(ns.tree(), path)?;
    Ok(resolved.target().map(|entry| entry.id))
}

pub(super) fn server_defaults(ns: Reader<'_>) -> Response {
    let config = ns.config;
    Response::Defaults {
        defaults: ServerDefaults {
            block_size: config.block_size,
            bytes_per_checksum: config.bytes_per_checksum,
            packet_size: config.packet_size,
            replication: config.replication,
            pool: config.info.block_pool_id.clone(),
            lease_soft_limit_ms: config.lease_soft_limit_ms,
            trash_interval_ms: trash_interval_ms(ns),
            key_provider_uri: config.key_provider_uri.clone(),
        },
    }
}

pub(super) fn fs_stats(ns: Reader<'_>) -> Response {
    Response::FsStats {
        stats: current_fs_stats(ns),
    }
}

/// Returns the last applied txid. The barrier holds the reply until it is committed.
pub(super) fn current_txid(ns: Reader<'_>, context: Context<'_>) -> Result<Response, Fault> {
    ns.checker(context).superuser()?;
    let txid = ns.applied();
    Ok(Response::CurrentTxid { txid })
}

/// Returns an empty page for the driver to fill once the applied edits are committed.
pub(super) fn begin_events(
    ns: Reader<'_>,
    context: Context<'_>,
    from: TxId,
) -> Result<Response, Fault> {
    ns.checker(context).superuser()?;
    let page = EventPage::empty(from.max(TxId(1)), ns.applied());
    Ok(Response::Events { page })
}

/// Returns how long checkpoints are kept, or 0 if the trash is off.
pub(crate) fn trash_interval_ms(ns: Reader<'_>) -> u64 {
    match ns.config.trash_interval_ms {
        Some(interval_ms) => interval_ms,
        // Users of an imported cluster may rely on a trash that nothing has ever emptied.
        None if ns.state.format().is_trash_opt_in => 0,
        None => DEFAULT_TRASH_INTERVAL_MS,
    }
}
