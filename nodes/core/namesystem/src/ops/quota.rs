//! Setting and enforcing quotas. [`hadal_namespace::tree::usage`] maintains the usage that they
//! limit.

use super::{invalid, resolve_as_superuser};
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_namespace::tree::staging::reservation;
use hadal_namespace::tree::usage::Amount;
use hadal_namespace::tree::{NO_PARENT, Tree};
use hadal_proto::client::{PATH_DEPTH_MAX, QuotaChange, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::BlockGroup;
use hadal_proto::quota::{Quota, TypeQuota};
use hadal_proto::staging::edits::Publication;
use hadal_proto::storage::{StoragePolicy, StorageType};
use hadal_proto::{Fault, FaultClass, JavaException, inode_path};
use hadal_types::{BlockId, InodeId};

// Setting quotas.

pub(super) fn set_quota(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    names: QuotaChange,
    space: QuotaChange,
) -> Result<Response, Fault> {
    change_quota(tx, context, path, |quota| {
        quota.names = changed(quota.names, names)?;
        quota.space = changed(quota.space, space)?;
        Ok(())
    })
}

pub(super) fn set_type_quota(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    storage_type: StorageType,
    space: QuotaChange,
) -> Result<Response, Fault> {
    change_quota(tx, context, path, |quota| {
        let limit = changed(quota.of_type(storage_type), space)?;
        quota.types.retain(|it| it.storage_type != storage_type);
        quota.types.extend(limit.map(|limit| TypeQuota {
            storage_type,
            limit,
        }));
        quota.types.sort_by_key(|it| it.storage_type);
        Ok(())
    })
}

fn change_quota(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    change: impl FnOnce(&mut Quota) -> Result<(), Fault>,
) -> Result<Response, Fault> {
    let directory = resolve_as_superuser(tx.reader(), context, path)?;
    let old = directory.inode.extras().quota_or_unlimited();
    let (inode, mut quota) = (directory.id, old.clone());
    change(&mut quota)?;
    if quota != old {
        tx.edit(context, EditOp::SetQuota { inode, quota });
    }
    Ok(Response::Done)
}

fn changed(old: Option<u64>, change: QuotaChange) -> Result<Option<u64>, Fault> {
    match change {
        QuotaChange::Keep => Ok(old),
        QuotaChange::Clear => Ok(None),
        QuotaChange::Set { limit } if i64::try_from(limit).is_ok() => Ok(Some(limit)),
        QuotaChange::Set { limit } => Err(invalid(format!(
            "the quota {limit} is above the maximum of {}",
            i64::MAX
        ))),
    }
}

// The checks that precede an edit. Each is cheap if no directory has a quota.

fn tree_with_quotas<'t>(tx: &'t mut Transaction<'_>) -> Option<&'t mut Tree> {
    Some(tx.tree_for_usage()).filter(|tree| tree.has_quotas())
}

/// Applies `namenode.max_directory_items` to an entry that may replace an existing one.
pub(super) fn check_directory_items(
    tx: &Transaction<'_>,
    parent: InodeId,
    replaced: Option<InodeId>,
) -> Result<(), Fault> {
    let limit = tx.config.max_directory_items;
    if limit == 0 || replaced.is_some() {
        return Ok(());
    }
    let items = tx.tree().expect_inode(parent).child_count();
    if items < limit {
        return Ok(());
    }
    let path = tx.tree().path_of(parent);
    let message =
        format!("The directory item limit of {path} is exceeded: limit={limit} items={items}");
    Err(Fault::new(FaultClass::QuotaExceeded, message).thrown_as(JavaException::MaxDirectoryItems))
}

/// Checks that `parent` has room for a new inode, which may replace an existing one.
pub(super) fn check_new_inode_quota(
    tx: &mut Transaction<'_>,
    parent: InodeId,
    replaced: Option<InodeId>,
) -> Result<(), Fault> {
    check_directory_items(tx, parent, replaced)?;
    let Some(tree) = tree_with_quotas(tx) else {
        return Ok(());
    };
    let growth = Amount::name() - released_by(tree, replaced);
    check_growth(tree, parent, NO_PARENT, growth)
}

pub(super) fn check_new_directories_quota(
    tx: &mut Transaction<'_>,
    parent: InodeId,
    count: usize,
) -> Result<(), Fault> {
    if count > 0 {
        check_directory_items(tx, parent, None)?;
    }
    let Some(tree) = tree_with_quotas(tx) else {
        return Ok(());
    };
    let growth = Amount {
        directories: count as u64,
        ..Amount::default()
    };
    check_growth(tree, parent, NO_PARENT, growth)
}

/// Checks that there is room for a published file with `bytes` per replica, and for its parents.
pub(super) fn check_publish_quota(
    tx: &mut Transaction<'_>,
    new: &Publication,
    bytes: u64,
) -> Result<(), Fault> {
    check_directory_items(tx, new.parent, new.replaced)?;
    let Some(tree) = tree_with_quotas(tx).filter(|it| is_under_quota(it, new.parent)) else {
        return Ok(());
    };
    tree.flush_usage();
    let (tree, spec) = (&*tree, new.spec);
    let added = Amount {
        directories: new
            .directories
            .as_ref()
            .map_or(0, |it| it.names.len() as u64),
        files: 1,
        ..Amount::in_file(bytes, spec.replication, spec.ec_policy).under(spec.storage_policy)
    };
    let growth = (added - released_by(tree, new.replaced)).under(tree.storage_policy(new.parent));
    let upload = new.upload.and_then(|it| tree.staging().upload(it));
    let parts = upload.into_iter().flat_map(|it| it.parts.values());
    let consumed: BTreeSet<_> = parts
        .map(|it| it.inode)
        .chain([new.receipt.inode])
        .collect();
    quotas(tree, new.parent, NO_PARENT).try_for_each(|(id, quota)| {
        // A quota that was set or moved here since the files were staged has not counted them.
        let counted = consumed
            .iter()
            .filter(|it| payers_of_staged(tree, **it).contains(&id));
        let reserved = counted.fold(Amount::default(), |sum, it| {
            sum + reservation(tree.own_usage(*it).live)
        });
        check_directory(
            tree,
            id,
            quota,
            growth - reserved.under(tree.storage_policy(id)),
        )
    })
}

/// Checks that a file may grow by `added - freed` bytes per replica, while the converted groups
/// in `restored` go back to being replicated.
pub(super) fn check_file_growth(
    tx: &mut Transaction<'_>,
    file: InodeId,
    added: u64,
    freed: u64,
    restored: impl IntoIterator<Item = BlockId>,
) -> Result<(), Fault> {
    let Some(tree) = tree_with_quotas(tx) else {
        return Ok(());
    };
    let replication = tree.replication_of(file, tree.expect_file(file));
    let mut growth = Amount::in_file(added.wrapping_sub(freed), replication, tree.striping(file));
    for group in restored {
        let converted = tree.groups().get(group).expect("the group exists");
        growth = growth + converted.encoded().savings(replication);
    }
    check_growth(tree, file, NO_PARENT, growth)
}

/// A truncate can take space: it may copy a block for a snapshot, or break up a converted group.
/// Returns the group that the truncate splits, whose replicas it has allowed for.
pub(super) fn check_truncate_quota(
    tx: &mut Transaction<'_>,
    id: InodeId,
    length: u64,
) -> Result<Option<BlockId>, Fault> {
    let tree = tx.tree();
    if !tree.groups().has_converted(id) && !is_under_quota(tree, id) {
        return Ok(None);
    }
    let (mut last_kept, mut split) = (None, None);
    let file = tree.expect_file(id);
    let (mut end, mut added, mut freed, mut restored) = (0, 0, 0, BTreeSet::new());
    for (index, block) in file.blocks.iter().enumerate() {
        let is_last = end < length;
        end += block.length;
        let group = tree.groups().containing(block.id).map(|it| it.id());
        if end <= length {
            last_kept = group;
            continue;
        }
        let is_freed = !tree.is_block_in_snapshot(id, index, block);
        if is_freed {
            freed += block.length;
        }
        if is_last {
            // The new last block counts as full until recovery has finished.
            added = file.block_size;
        }
        if group == last_kept {
            split = group;
        }
        if is_freed || is_last || group == last_kept {
            restored.extend(group);
        }
    }
    check_file_growth(tx, id, added, freed, restored)?;
    Ok(split)
}

pub(super) fn check_replication_quota(
    tx: &mut Transaction<'_>,
    file: InodeId,
    replication: u16,
) -> Result<(), Fault> {
    let Some(tree) = tree_with_quotas(tx) else {
        return Ok(());
    };
    let old = tree.replication_of(file, tree.expect_file(file));
    let replicated = tree.own_usage(file).live.space() - tree.groups().encoded(file).stored;
    let bytes = replicated / u64::from(old.max(1));
    let growth = Amount::replicas(bytes, replication) - Amount::replicas(bytes, old);
    check_growth(tree, file, NO_PARENT, growth)
}

/// Checks that the sources' blocks may take on the target's replication factor and policy.
pub(super) fn check_concat_quota(
    tx: &mut Transaction<'_>,
    target: InodeId,
    sources: &[InodeId],
) -> Result<(), Fault> {
    let Some(tree) = tree_with_quotas(tx) else {
        return Ok(());
    };
    let old = sources
        .iter()
        .fold(Amount::default(), |sum, it| sum + tree.own_usage(*it).live);
    let inode = tree.expect_inode(target);
    let replication = tree.replication_of(target, tree.expect_file(target));
    let bytes = tree.striping(target).map_or(old.length, |_| old.space());
    let new = Amount::in_file(bytes, replication, tree.striping(target))
        .under(inode.extras().storage_policy);
    let parent = InodeId(inode.parent());
    let new = sources.iter().fold(new, |new, it| {
        let savings = tree.groups().encoded(*it).savings(replication);
        new - savings.under(inode.extras().storage_policy)
    });
    check_growth(tree, parent, NO_PARENT, new - old)
}

/// Checks that a converted group's data may be stored as replicas again.
pub(super) fn check_restore_quota(tx: &mut Transaction<'_>, group: BlockId) -> Result<(), Fault> {
    let converted = tx.tree().groups().get(group).expect("the group exists");
    check_file_growth(tx, converted.inode, 0, 0, [group])?;
    for raise in tx.state().raises_for_restore(group) {
        check_growth(tx.tree_for_usage(), raise.payer, NO_PARENT, raise.growth)?;
    }
    Ok(())
}

/// Checks that a group may replace its data's replicas. That can take more space if the members
/// go to another storage type, or if the replication factor was lowered during the conversion.
pub(crate) fn check_conversion_quota(
    tx: &mut Transaction<'_>,
    file: InodeId,
    group: &BlockGroup,
) -> Result<(), Fault> {
    let Some(tree) = tree_with_quotas(tx) else {
        return Ok(());
    };
    let replication = tree.replication_of(file, tree.expect_file(file));
    let growth =
        Amount::in_groups(group.stored_bytes()) - Amount::replicas(group.block.length, replication);
    check_growth(tree, file, NO_PARENT, growth)
}

/// Checks that an inode's own storage policy may become `policy`.
pub(super) fn check_policy_quota(
    tx: &mut Transaction<'_>,
    id: InodeId,
    policy: Option<StoragePolicy>,
) -> Result<(), Fault> {
    let tree = tx.tree_for_usage();
    if tree.type_quotas().is_empty() {
        return Ok(());
    }
    let parent = InodeId(tree.expect_inode(id).parent());
    let new = policy.or_else(|| tree.storage_policy(parent));
    tree.flush_usage();
    check_policy_within(tree, id, new)?;
    if parent == NO_PARENT {
        return Ok(());
    }
    let amount = tree.amount_without_policy(id);
    let growth = amount.under(new) - amount.under(tree.storage_policy(id));
    check_typed_growth(tree, parent, NO_PARENT, growth)
}

/// `left_behind` is what the old parent will still be charged for the moved inode.
pub(super) fn check_rename_quota(
    tx: &mut Transaction<'_>,
    moved: InodeId,
    left_behind: Amount,
    to_parent: InodeId,
    replaced: Option<InodeId>,
) -> Result<(), Fault> {
    let Some(tree) = tree_with_quotas(tx) else {
        return Ok(());
    };
    let inode = tree.expect_inode(moved);
    let (from_parent, own_policy) = (InodeId(inode.parent()), inode.extras().storage_policy);
    let route = |id| {
        tree.self_and_ancestors(id)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
    };
    let shared = route(moved)
        .zip(route(to_parent))
        .take_while(|(a, b)| a == b);
    let common = shared.last().map_or(InodeId::ROOT, |(id, _)| id);
    let (old_policy, new_policy) = (
        tree.storage_policy(from_parent),
        tree.storage_policy(to_parent),
    );
    let usage = tree.usage(moved).total();
    let arriving = (usage - released_by(tree, replaced)).under(new_policy);
    check_typed_growth(tree, to_parent, common, arriving)?;
    check_policy_within(tree, moved, own_policy.or(new_policy))?;
    // Common ancestors are affected if the policy changes or a snapshot keeps the old location.
    let leaving = (usage - left_behind).under(old_policy);
    check_typed_growth(tree, common, NO_PARENT, arriving - leaving)
}

/// Checks the quotas at and below `top`, whose effective storage policy is about to become `new`.
fn check_policy_within(
    tree: &mut Tree,
    top: InodeId,
    new: Option<StoragePolicy>,
) -> Result<(), Fault> {
    let old = tree.storage_policy(top);
    if old == new || tree.usage(top).type_quotas == 0 {
        return Ok(());
    }
    let has_policy = |id: InodeId| {
        tree.inode(id.0)
            .is_some_and(|it| it.extras().storage_policy.is_some())
    };
    for &id in tree.type_quotas() {
        let mut ancestors = tree.self_and_ancestors(id).take(PATH_DEPTH_MAX + 1);
        if ancestors.find(|it| *it == top || has_policy(*it)) == Some(top) {
            let quota = tree.expect_inode(id).extras().quota_or_unlimited();
            let amount = tree.amount_without_policy(id);
            let used = amount.under(old);
            // The caller may not be allowed to see the names below `top`.
            let path = || {
                if id == top {
                    tree.path_of(id)
                } else {
                    format!("{} (below {})", inode_path(id), tree.path_of(top))
                }
            };
            check_limits(&quota, used, amount.under(new) - used, path)?;
        }
    }
    Ok(())
}

/// Returns the usage that overwriting an inode releases.
fn released_by(tree: &Tree, replaced: Option<InodeId>) -> Amount {
    let freed = replaced.filter(|id| tree.holder_of_location(*id).is_none());
    freed.map_or_else(Amount::default, |id| tree.own_usage(id).live)
}

/// Checks the quotas of `start` and its ancestors, up to but not including `end`.
fn check_growth(
    tree: &mut Tree,
    start: InodeId,
    end: InodeId,
    growth: Amount,
) -> Result<(), Fault> {
    let typed = growth.under(tree.storage_policy(start));
    check_typed_growth(tree, start, end, typed)
}

/// Like [`check_growth`], for an amount to which all storage policies have been applied.
fn check_typed_growth(
    tree: &mut Tree,
    start: InodeId,
    end: InodeId,
    growth: Amount,
) -> Result<(), Fault> {
    if growth == Amount::default() || quotas(tree, start, end).next().is_none() {
        return Ok(());
    }
    tree.flush_usage();
    quotas(tree, start, end).try_for_each(|(id, quota)| check_directory(tree, id, quota, growth))
}

/// Checks one directory's quota. The usage counters must be up to date.
fn check_directory(tree: &Tree, id: InodeId, quota: &Quota, growth: Amount) -> Result<(), Fault> {
    let used = tree.flushed_usage(id).total() + tree.staging().reserved(id);
    let used = used.under(tree.storage_policy(id));
    // A deleted directory's path leads through a snapshot that the caller may be unable to
    // list.
    let path = || {
        if tree.is_detached(id) {
            inode_path(id)
        } else {
            tree.path_of(id)
        }
    };
    check_limits(quota, used, growth, path)
}

pub(super) fn is_under_quota(tree: &Tree, id: InodeId) -> bool {
    tree.has_quotas() && quotas(tree, id, NO_PARENT).next().is_some()
}

/// Returns the directories whose quotas apply to the entries of `parent`.
pub(super) fn directories_with_quotas(tree: &Tree, parent: InodeId) -> Vec<InodeId> {
    let all = tree.has_quotas().then(|| quotas(tree, parent, NO_PARENT));
    all.into_iter().flatten().map(|(id, _)| id).collect()
}

fn payers_of_staged(tree: &Tree, id: InodeId) -> &[InodeId] {
    tree.staging().file(id).map_or(&[], |it| &it.payers)
}

fn quotas(tree: &Tree, start: InodeId, end: InodeId) -> impl Iterator<Item = (InodeId, &Quota)> {
    tree.self_and_payers(start)
        .chain(payers_of_staged(tree, start).iter().copied())
        .take_while(move |id| *id != end)
        .filter_map(|id| Some((id, tree.inode(id.0)?.extras().quota.as_deref()?)))
}

fn check_limits(
    quota: &Quota,
    used: Amount,
    growth: Amount,
    path: impl Fn() -> String,
) -> Result<(), Fault> {
    // A directory that is already over its quota accepts every change that does not make it grow.
    let exceeded = |limit: Option<u64>, used: u64, growth: u64| {
        let (limit, needed) = (limit?, used.wrapping_add(growth));
        (growth.cast_signed() > 0 && needed > limit).then_some((limit, needed))
    };
    let fail = |exception, message: String| {
        Err(Fault::new(FaultClass::QuotaExceeded, message).thrown_as(exception))
    };
    if let Some((limit, needed)) = exceeded(quota.names, used.names(), growth.names()) {
        let message = format!(
            "The NameSpace quota (directories and files) of directory {} is exceeded: \
             quota={limit} file count={needed}",
            path()
        );
        return fail(JavaException::NameQuota, message);
    }
    if let Some((limit, needed)) = exceeded(quota.space, used.space(), growth.space()) {
        let message = format!(
            "The DiskSpace quota of {} is exceeded: quota = {limit} B = {} but diskspace \
             consumed = {needed} B = {}",
            path(),
            size_text(limit),
            size_text(needed)
        );
        return fail(JavaException::SpaceQuota, message);
    }
    for TypeQuota {
        storage_type,
        limit,
    } in quota.types.iter().copied()
    {
        if let Some((limit, needed)) = exceeded(
            Some(limit),
            used.of_type(storage_type),
            growth.of_type(storage_type),
        ) {
            let message = format!(
                "Quota by storage type : {} on path : {} is exceeded. quota = {} but space \
                 consumed = {}",
                storage_type.hdfs_name(),
                path(),
                size_text(limit),
                size_text(needed)
            );
            return fail(JavaException::TypeQuota, message);
        }
    }
    Ok(())
}

/// Formats a size as HDFS's quota errors do: `512 B`, `3 MB` or `1.50 GB`.
fn size_text(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KB", "MB", "GB", "TB", "PB", "EB"];
    let scale = bytes.max(1).ilog(1024) as usize;
    let unit = 1u64 << (10 * scale);
    if bytes.is_multiple_of(unit) {
        return format!("{} {}", bytes / unit, UNITS[scale]);
    }
    match (u128::from(bytes) * 100 + u128::from(unit / 2)) / u128::from(unit) {
        102_400 => format!("1.00 {}", UNITS[scale + 1]),
        hundredths => format!(
            "{}.{:02} {}",
            hundredths / 100,
            hundredths % 100,
            UNITS[scale]
        ),
    }
}
