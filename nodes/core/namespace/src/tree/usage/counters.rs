//! Maintains usage counters, so that the usage of any subtree takes bounded time to compute.
//!
//! Only directories that are large or have a quota get a counter. Every other directory is small
//! enough to recount. It just tracks its weight, in spare bytes of its inode record, so that it gets
//! a counter once it has grown. Counters are derived state: they are rebuilt when an image is
//! loaded, and NameNodes need not agree on which directories have one.
//!
//! Updating every ancestor would slow down every edit. Changes are therefore collected per
//! directory, and carried to the root in batches or when a result is needed.

use super::{Amount, Usage, access_fingerprint};
use crate::inode::page::InodeRef;
use crate::inode::striping::{reserved_bytes, stored_bytes};
use crate::radix::{Radix, Sparse};
use crate::tree::{Entry, NO_PARENT, Tree};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_proto::storage::StoragePolicy;
use hadal_proto::usage::SMALL_FILE_BYTES;
use hadal_types::InodeId;
use rpds::RedBlackTreeMapSync;

/// A directory gets a counter above this weight, and loses it again below half of it.
const LARGE: u64 = 512;

/// The maximum number of changes in a batch.
const BATCH: usize = 512;

/// The usage counters of a tree.
#[derive(Clone, Default)]
pub(crate) struct UsageCounters {
    /// The usage of each counted directory's contents, before its own storage policy is applied.
    counted: RedBlackTreeMapSync<InodeId, Usage>,
    /// Changes to directories' contents that counters and weights do not include yet.
    pending: BTreeMap<InodeId, Usage>,
    batched: usize,
    /// The open files whose last block is complete, because the writer has yet to add a new one.
    between_blocks: Radix<Sparse<()>>,
    /// The inode of the innermost [`Change`] in progress.
    pub(crate) changing: Option<InodeId>,
}

/// A change to one inode that has yet to be charged to its ancestors.
#[must_use = "pass it to `charge_change`"]
pub(crate) struct Change {
    id: InodeId,
    before: Usage,
    outer: Option<InodeId>,
}

impl UsageCounters {
    pub(crate) fn is_between_blocks(&self, file: InodeId) -> bool {
        self.between_blocks.get(file.0).is_some()
    }

    pub(crate) fn set_between_blocks(&mut self, file: InodeId, is_between: bool) {
        if is_between {
            self.between_blocks.insert(file.0, ());
        } else {
            self.between_blocks.remove(file.0);
        }
    }

    /// Drops the state for an inode that is being removed.
    pub(crate) fn forget(&mut self, id: InodeId, is_dir: bool) {
        if !is_dir {
            self.set_between_blocks(id, false);
        } else if self.counted.contains_key(&id) {
            self.counted.remove_mut(&id);
        }
    }

    /// Returns the usage of a directory's contents, if the directory has a counter.
    pub(crate) fn get(&self, directory: InodeId) -> Option<&Usage> {
        debug_assert!(self.pending.is_empty(), "the counters are out of date");
        self.counted.get(&directory)
    }

    fn add(&mut self, directory: InodeId, change: Usage) {
        if directory != NO_PARENT {
            let pending = self.pending.entry(directory).or_default();
            *pending = *pending + change;
        }
    }
}

impl Tree {
    /// Returns the usage of one inode, without its descendants.
    pub fn own_usage(&self, id: InodeId) -> Usage {
        self.usage_of(id, self.expect_inode(id))
    }

    /// Returns the total for an inode and its descendants, as if the inode had no storage policy. The
    /// counters must be up to date.
    pub fn amount_without_policy(&self, id: InodeId) -> Amount {
        let inode = self.expect_inode(id);
        let own = self.usage_under(id, inode, None).total();
        if inode.is_dir() {
            own + self.contents(id).total()
        } else {
            own
        }
    }

    fn usage_of(&self, id: InodeId, inode: InodeRef<'_>) -> Usage {
        self.usage_under(id, inode, inode.extras().storage_policy)
    }

    fn usage_under(
        &self,
        id: InodeId,
        inode: InodeRef<'_>,
        storage_policy: Option<StoragePolicy>,
    ) -> Usage {
        let Some(file) = inode.file() else {
            let fingerprint = access_fingerprint(inode);
            return Usage {
                live: Amount {
                    directories: 1,
                    ..Amount::default()
                },
                retained: Amount::default(),
                surplus: Amount::default(),
                small_files: 0,
                weight: 1,
                snapshottable: self.snapshots.is_allowed(id).into(),
                type_quotas: inode.extras().has_type_quota().into(),
                restricted: fingerprint.is_some().into(),
                fingerprints: fingerprint.unwrap_or(0),
            };
        };
        let length = file.blocks.length();
        let policy = inode.extras().ec_policy();
        let stored = |block| stored_bytes(policy, block);
        let mut bytes: u64 = policy.map_or(length, |_| file.blocks.iter().map(stored).sum());
        bytes += self.retained_blocks(id).map(stored).sum::<u64>();
        // As in HDFS, a block under construction counts as full.
        if file.is_open
            && !self.counters.is_between_blocks(id)
            && let Some(last) = file.blocks.last()
        {
            bytes += reserved_bytes(policy, file.block_size).saturating_sub(stored(last));
        }
        let replication = self.replication_of(id, file);
        let mut space = Amount::in_file(bytes, replication, policy);
        let mut surplus = Amount::default();
        if self.groups.has_converted(id) {
            space = space - self.groups.encoded(id).savings(replication);
        }
        if policy.is_none() && self.groups.encoded(id).stored == 0 {
            surplus = space - Amount::replicas(length, file.replication);
        }
        Usage {
            live: Amount {
                files: 1,
                length,
                ..space.under(storage_policy)
            },
            surplus: surplus.under(storage_policy),
            small_files: (length < SMALL_FILE_BYTES).into(),
            weight: 1 + file.blocks.len() as u64,
            ..Usage::default()
        }
    }

    /// Returns the usage of an inode and its descendants. Storage policies above the inode are not
    /// applied.
    pub fn usage(&mut self, id: InodeId) -> Usage {
        if self.expect_inode(id).is_dir() {
            self.flush_usage();
        }
        self.flushed_usage(id)
    }

    /// Like [`Self::usage`], for a caller that has already called [`Self::flush_usage`].
    pub fn flushed_usage(&self, id: InodeId) -> Usage {
        let inode = self.expect_inode(id);
        if inode.is_dir() {
            self.with_contents(id, self.contents(id))
        } else {
            self.usage_of(id, inode)
        }
    }

    /// Returns the number of inodes and blocks that [`Self::flushed_usage`] visits.
    pub(crate) fn cost_of_usage(&self, entry: Entry<'_>) -> u64 {
        1 + match entry.inode.file() {
            Some(file) => file.blocks.len() as u64,
            None if self.counters.get(entry.id).is_some() => 0,
            None => entry.inode.weight(),
        }
    }

    fn with_contents(&self, directory: InodeId, contents: Usage) -> Usage {
        let inode = self.expect_inode(directory);
        self.usage_of(directory, inode) + contents.under(inode.extras().storage_policy)
    }

    /// Converts an inode's usage, or a change to it, into its parent's share.
    pub(crate) fn share_of_parent(&self, id: InodeId, usage: Usage) -> Usage {
        if !self.snapshots.is_retained(id) {
            return usage;
        }
        let paid = if self.snapshots.has_fixed_charge(id) {
            Usage::default()
        } else {
            usage
        };
        Usage {
            retained: paid.total(),
            surplus: paid.surplus,
            weight: usage.weight,
            ..Usage::default()
        }
    }

    /// Iterates over an inode and the directories that pay for its usage, even if it is retained.
    pub fn self_and_payers(&self, id: InodeId) -> impl Iterator<Item = InodeId> {
        let payer = |id: &InodeId| {
            let parent = InodeId(self.expect_inode(*id).parent());
            (parent != NO_PARENT && !self.snapshots.has_fixed_charge(*id)).then_some(parent)
        };
        core::iter::successors(Some(id), payer).take(PATH_DEPTH_MAX + 1)
    }

    fn contents(&self, directory: InodeId) -> Usage {
        self.count(directory, |id| self.counters.get(id).copied(), |_, _| {})
    }

    /// Adds up a directory's contents. Descends into every directory for which `known` has no
    /// result, and passes the contents of each such directory to `counted`.
    fn count(
        &self,
        top: InodeId,
        known: impl Fn(InodeId) -> Option<Usage>,
        mut counted: impl FnMut(InodeId, &Usage),
    ) -> Usage {
        if let Some(contents) = known(top) {
            return contents;
        }
        let enter = |directory: InodeId| {
            let former = self.snapshots.former_entries(directory, "");
            let sum = former.fold(Usage::default(), |sum, (id, it)| {
                sum + self.entry_usage(id, it.charge)
            });
            let children = self.child_ids_after(self.expect_inode(directory), "");
            (
                directory,
                sum,
                children.chain(self.retained_children(directory)),
            )
        };
        let (mut current, mut ancestors) = (enter(top), Vec::new());
        loop {
            let (directory, sum, children) = &mut current;
            let (id, usage) = match children.next().map(|id| (id, self.expect_inode(id))) {
                Some((id, inode)) if !inode.is_dir() => {
                    if self.add_plain_file(sum, id, inode) {
                        continue;
                    }
                    (id, self.usage_of(id, inode))
                }
                Some((id, _)) => {
                    let Some(contents) = known(id) else {
                        ancestors.push(core::mem::replace(&mut current, enter(id)));
                        continue;
                    };
                    (id, self.with_contents(id, contents))
                }
                None => {
                    let (id, contents) = (*directory, *sum);
                    counted(id, &contents);
                    let Some(parent) = ancestors.pop() else {
                        return contents;
                    };
                    current = parent;
                    (id, self.with_contents(id, contents))
                }
            };
            current.1 = current.1 + self.share_of_parent(id, usage);
        }
    }

    /// Adds a closed file that has no policy, past or group to `sum`. Returns `false` for any other
    /// inode. Nearly all files are plain, and they affect only a few of the fields.
    #[inline(always)]
    fn add_plain_file(&self, sum: &mut Usage, id: InodeId, inode: InodeRef<'_>) -> bool {
        let Some(file) = inode.file() else {
            return false;
        };
        let extras = inode.extras();
        if file.is_open
            || extras.storage_policy.is_some()
            || extras.ec_policy().is_some()
            || self.snapshots.past(id).is_some()
            || self.groups.has_converted(id)
        {
            return false;
        }
        let (before, length) = (*sum, file.blocks.length());
        let space = Amount::replicas(length, file.replication);
        let add = |total: &mut u64, amount: u64| *total = total.wrapping_add(amount);
        add(&mut sum.live.files, 1);
        add(&mut sum.live.length, length);
        add(&mut sum.live.first_replicas, space.first_replicas);
        add(&mut sum.live.other_replicas, space.other_replicas);
        add(&mut sum.small_files, (length < SMALL_FILE_BYTES).into());
        add(&mut sum.weight, 1 + file.blocks.len() as u64);
        debug_assert_eq!(
            *sum - before,
            self.share_of_parent(id, self.usage_of(id, inode))
        );
        true
    }

    /// Records a change to a directory's contents.
    pub(crate) fn charge(&mut self, directory: InodeId, change: Usage) {
        self.counters.add(directory, change);
        self.counters.batched += 1;
    }

    /// Begins a change to an inode's attributes or blocks, and first saves it for its snapshots.
    pub(crate) fn begin_change(&mut self, id: InodeId) -> Change {
        self.preserve(id);
        self.begin_hidden_change(id)
    }

    /// Begins a change that affects an inode's usage, but nothing that a snapshot shows.
    pub(crate) fn begin_hidden_change(&mut self, id: InodeId) -> Change {
        let (before, outer) = (self.own_usage(id), self.counters.changing.replace(id));
        Change { id, before, outer }
    }

    /// Ends a change, and records its effect on the inode's [own usage](Self::own_usage).
    pub(crate) fn charge_change(&mut self, Change { id, before, outer }: Change) {
        debug_assert_eq!(self.counters.changing, Some(id), "changes must nest");
        self.counters.changing = outer;
        let inode = self.expect_inode(id);
        let after = self.usage_of(id, inode);
        if after != before {
            self.charge(
                InodeId(inode.parent()),
                self.share_of_parent(id, after - before),
            );
            self.staging.charge(id, after.live - before.live);
        }
    }

    /// Calls [`Self::flush_usage`] if a batch is full.
    pub(crate) fn flush_full_batch(&mut self) {
        if self.counters.batched >= BATCH {
            self.flush_usage();
        }
    }

    /// Brings all counters up to date. Changes travel along parent links, so call this before moving
    /// or removing a directory. Every change made to the tree so far must have been charged.
    pub fn flush_usage(&mut self) {
        self.counters.batched = 0;
        let mut resized = Vec::new();
        // A directory is usually older than its contents. Starting with the highest ID therefore
        // merges most changes before they reach a common ancestor.
        while let Some((id, change)) = self.counters.pending.pop_last() {
            let Some(inode) = self.inode(id.0) else {
                continue;
            };
            let (parent, policy) = (InodeId(inode.parent()), inode.extras().storage_policy);
            if self.counters.counted.contains_key(&id) {
                let counter = self.counters.counted.get_mut(&id).expect("checked above");
                *counter = *counter + change;
                resized.extend((counter.weight < LARGE / 2).then_some(id));
            } else if change.weight != 0 {
                let weight = inode.weight().wrapping_add(change.weight);
                self.get_mut_unseen(id).set_weight(weight);
                resized.extend((weight > LARGE).then_some(id));
            }
            let share = self.share_of_parent(id, change.under(policy));
            self.counters.add(parent, share);
        }
        for id in resized {
            self.review_counter(id);
        }
    }

    /// Adds or removes a directory's counter as needed. The counters must be up to date.
    pub(crate) fn review_counter(&mut self, id: InodeId) {
        let inode = self.expect_inode(id);
        let has_quota = inode.extras().quota.is_some();
        match self.counters.get(id).map(|counter| counter.weight) {
            None if has_quota || inode.weight() > LARGE => {
                let contents = self.contents(id);
                self.counters.counted.insert_mut(id, contents);
            }
            Some(weight) if !has_quota && weight < LARGE / 2 => {
                self.counters.counted.remove_mut(&id);
                self.get_mut_unseen(id).set_weight(weight);
            }
            _ => {}
        }
    }

    /// Builds the counters and weights of a tree that was just loaded from an image.
    pub(crate) fn rebuild_usage(&mut self) {
        let (mut counted, mut weights) = (RedBlackTreeMapSync::default(), Vec::new());
        let detached = self.detached().iter().map(|id| InodeId(*id));
        for top in detached
            .chain(
                self.only_retired()
                    .filter(|id| self.expect_inode(*id).is_dir()),
            )
            .chain(self.retained_children(NO_PARENT))
            .chain([InodeId::ROOT])
        {
            self.count(
                top,
                |_| None,
                |id, contents| {
                    if contents.weight > LARGE || self.expect_inode(id).extras().quota.is_some() {
                        counted.insert_mut(id, *contents);
                    } else if contents.weight > 0 {
                        weights.push((id, contents.weight));
                    }
                },
            );
        }
        self.counters.counted = counted;
        for (id, weight) in weights {
            self.get_mut_unseen(id).set_weight(weight);
        }
    }

    /// Recounts the whole tree. Returns a directory whose counter or weight is wrong, if any.
    pub(crate) fn find_miscounted(&mut self) -> Option<InodeId> {
        self.flush_usage();
        let mut miscounted = None;
        self.count(
            InodeId::ROOT,
            |_| None,
            |id, contents| {
                let is_correct = match self.counters.get(id) {
                    Some(counter) => counter == contents,
                    None => {
                        self.expect_inode(id).weight() == contents.weight
                            && contents.weight <= LARGE
                    }
                };
                miscounted = miscounted.or((!is_correct).then_some(id));
            },
        );
        miscounted
    }
}
