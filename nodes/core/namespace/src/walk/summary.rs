//! Content summaries.
//!
//! The totals for the current tree come from [`crate::tree::usage`]. A walk is needed only to check
//! that the caller may list every directory. Where the authorizer goes by modes alone, the walk
//! skips each subtree whose counter proves that.
//!
//! Snapshots have no counters, so for a path in a snapshot the walk also adds up the totals.

use crate::access::Checker;
use crate::access::authorizer::{Action, EXECUTE, READ, Shortfalls, SubtreeRules, Target};
use crate::inode::striping::stored_bytes;
use crate::path::Resolved;
use crate::path::inherited::Inherited;
use crate::tree::snapshot::Snapshot;
use crate::tree::usage::{Amount, Usage};
use crate::tree::{Entry, Tree};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::Fault;
use hadal_proto::client::ContentSummary;
use hadal_proto::erasure::FileLayout;
use hadal_proto::quota::{Quota, SnapshotUsage, TypeUsage};
use hadal_proto::storage::{StoragePolicy, StorageType};
use hadal_types::InodeId;

/// The call that a summary answers.
#[derive(Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum SummaryKind {
    Content,
    QuotaUsage,
}

/// A directory whose entries are being visited.
struct Cursor {
    directory: InodeId,
    /// The name of the last entry visited.
    after: String,
    policy: Option<StoragePolicy>,
}

/// A content summary in progress.
pub struct SummaryWalk {
    /// What counts toward the directory's quota, if the answer is to report that instead of
    /// `usage`.
    charged: Option<Usage>,
    snapshot: Option<Snapshot>,
    usage: Usage,
    quota: Quota,
    layout: Option<FileLayout>,
    stack: Vec<Cursor>,
    /// Set for quota usage, where HDFS checks the subtree as a whole, if that makes a difference.
    shortfalls: Option<Shortfalls>,
}

impl SummaryWalk {
    /// Starts the summary of an existing path. The tree's usage counters must be up to date.
    pub fn new(
        checker: &Checker<'_>,
        path: &Resolved<'_>,
        kind: SummaryKind,
    ) -> Result<Self, Fault> {
        let (tree, top) = (checker.tree, path.last());
        // HDFS copies only the top directory of a snapshot. The others report their current quota,
        // and what currently counts toward it.
        let is_copy = path.snapshot().is_some_and(|it| it.directory == top.id);
        let inode = if is_copy {
            top.inode
        } else {
            tree.expect_inode(top.id)
        };
        let mut quota = inode.extras().quota_or_unlimited();
        if top.id == InodeId::ROOT {
            // HDFS gives the root an effectively unlimited quota, which `count -q` displays.
            quota.names.get_or_insert(i64::MAX as u64);
        }
        let inherited = Inherited::at(path);
        let current = || {
            let mut usage = tree.flushed_usage(top.id);
            // Clients subtract the usage from the quota, so it must be what is enforced.
            if quota != Quota::default() {
                usage.live = usage.live + tree.staging.reserved(top.id);
            }
            usage.under(inherited.storage_policy)
        };
        let (usage, policy) = match path.snapshot() {
            None => (current(), None),
            Some(_) => (Usage::default(), reported_policy(tree, top.id)),
        };
        let reads_counter = kind == SummaryKind::QuotaUsage && quota != Quota::default();
        let is_whole = kind == SummaryKind::QuotaUsage
            && checker.matches_paths()
            && !checker.is_unrestricted();
        let mut walk = Self {
            charged: (reads_counter && !is_copy).then(current),
            snapshot: path.snapshot().cloned(),
            usage,
            quota,
            layout: inherited.layout,
            stack: Vec::new(),
            shortfalls: is_whole.then(Shortfalls::default),
        };
        let so_far = walk.shortfalls.as_ref();
        let cursor = visit(
            checker,
            path.snapshot(),
            top,
            policy,
            so_far,
            &mut walk.usage,
        )?;
        walk.stack.extend(cursor);
        Ok(walk)
    }

    /// Visits up to `budget` inodes and blocks, and returns the summary once the walk has finished.
    /// The tree must not change between calls.
    ///
    /// # Errors
    /// Returns `AccessDenied` for the first directory that the caller may not list.
    pub fn run(
        &mut self,
        checker: &Checker<'_>,
        mut budget: u64,
    ) -> Result<Option<ContentSummary>, Fault> {
        let (snapshot, so_far) = (self.snapshot.as_ref(), self.shortfalls.as_ref());
        'directories: while let Some(cursor) = self.stack.last_mut() {
            if budget == 0 {
                return Ok(None);
            }
            for (name, child) in checker
                .tree
                .names_in(cursor.directory, &cursor.after, snapshot)
            {
                let file = child.and_then(|child| child.inode.file());
                budget = budget.saturating_sub(1 + file.map_or(0, |it| it.blocks.len() as u64));
                let below = match child {
                    Some(child) => visit(
                        checker,
                        snapshot,
                        child,
                        cursor.policy,
                        so_far,
                        &mut self.usage,
                    )?,
                    None => None,
                };
                if child.is_some() && file.is_none() {
                    budget = budget.saturating_sub(checker.path_cost(cursor.directory));
                }
                if below.is_some() || budget == 0 {
                    cursor.after = name.into();
                    self.stack.extend(below);
                    continue 'directories;
                }
            }
            self.stack.pop();
        }
        Ok(Some(self.summary()))
    }

    fn summary(&self) -> ContentSummary {
        let usage = self.charged.unwrap_or(self.usage);
        let (total, retained) = (usage.total(), usage.retained);
        // HDFS reports what it charges per storage type only when it reads a quota's own counter.
        let typed = if self.charged.is_some() {
            total
        } else {
            total - usage.surplus
        };
        let of_type = |storage_type| TypeUsage {
            storage_type,
            consumed: typed.of_type(storage_type),
            quota: self.quota.of_type(storage_type),
        };
        ContentSummary {
            directories: total.directories,
            files: total.files,
            length: total.length,
            space_consumed: total.space(),
            quota: self.quota.names,
            space_quota: self.quota.space,
            layout: self.layout,
            types: StorageType::ALL.map(of_type).into(),
            in_snapshots: SnapshotUsage {
                directories: retained.directories,
                files: retained.files,
                length: retained.length,
                space_consumed: retained.space(),
            },
        }
    }
}

/// Returns the policy at an inode's current location. An inode that was moved and then deleted
/// inherits none.
fn reported_policy(tree: &Tree, id: InodeId) -> Option<StoragePolicy> {
    if !tree.has_storage_policies() {
        return None;
    }
    let payers = tree.self_and_payers(id);
    Inherited::along(payers.map(|it| (it, tree.expect_inode(it)))).storage_policy
}

/// Checks one inode, and adds it to `usage` if it is in a snapshot. Returns a cursor if the walk
/// has to visit the inode's entries.
fn visit(
    checker: &Checker<'_>,
    snapshot: Option<&Snapshot>,
    entry: Entry<'_>,
    inherited: Option<StoragePolicy>,
    so_far: Option<&Shortfalls>,
    usage: &mut Usage,
) -> Result<Option<Cursor>, Fault> {
    let total = &mut usage.live;
    // As in HDFS, the figures per type follow the current policy and replication factor.
    let current = snapshot.map_or(entry.inode, |_| checker.tree.expect_inode(entry.id));
    let policy = if snapshot.is_some() && checker.tree.has_former_entries(entry.id) {
        reported_policy(checker.tree, entry.id)
    } else {
        current.extras().storage_policy.or(inherited)
    };
    if let Some(file) = entry.inode.file() {
        if snapshot.is_some() {
            let length = file.blocks.length();
            let ec_policy = entry.inode.extras().ec_policy();
            let stored = file.blocks.iter().map(|it| stored_bytes(ec_policy, it));
            let replicas = Amount::in_file(stored.sum(), file.replication, ec_policy).under(policy);
            *total = *total
                + Amount {
                    files: 1,
                    length,
                    ..replicas
                };
            let encoded = checker.tree.groups.encoded_in(file);
            *total = *total - encoded.savings(file.replication).under(policy);
            if ec_policy.is_none()
                && encoded.stored == 0
                && let Some(current) = current.file()
            {
                let typed = Amount::replicas(length, current.replication).under(policy);
                usage.surplus = usage.surplus + replicas - typed;
            }
        }
        return Ok(None);
    }
    let action = match (snapshot, so_far) {
        (Some(_), _) => Action::CountInSnapshot,
        (None, Some(so_far)) => Action::Throughout(READ | EXECUTE, so_far),
        (None, None) => Action::Access(READ | EXECUTE),
    };
    checker.authorize(&Target::new(checker.tree, entry, snapshot), action)?;
    // A counter cannot show that the policies, too, cover everything below.
    let may_skip = so_far.is_none_or(|it| it.policies.get());
    if snapshot.is_some() {
        total.directories += 1;
    } else if may_skip && is_listable_throughout(checker, entry) {
        return Ok(None);
    }
    Ok(Some(Cursor {
        directory: entry.id,
        after: String::new(),
        policy,
    }))
}

/// Returns whether a caller who may list `top` is known to be allowed to list everything below it.
pub(super) fn is_listable_throughout(checker: &Checker<'_>, top: Entry<'_>) -> bool {
    match checker.subtree(top) {
        SubtreeRules::Unrestricted => true,
        SubtreeRules::ByMode => {
            let counter = checker.tree.counters.get(top.id);
            counter.is_some_and(|it| it.is_as_listable_as(top.inode))
        }
        SubtreeRules::ByPath => false,
    }
}
