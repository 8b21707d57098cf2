//! Copies each file's effective storage policy to its blocks in the block manager, which then moves
//! the replicas.
//!
//! One edit can change the policy of millions of files, so the work runs in short steps on the live
//! tree. Nothing is journaled. Every NameNode derives the work from the edits that it applies. If an
//! image has policies, its blocks get them while they are loaded. Otherwise, all files are visited
//! once a tier appears.

use crate::inode::page::InodeRef;
use crate::radix::PAGE_IDS;
use crate::tree::Tree;
use crate::tree::effect::Effect;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_proto::edit::EditOp;
use hadal_proto::storage::StoragePolicy;
use hadal_proto::trash;
use hadal_types::{InodeId, Planted, Tick};

/// The number of inodes and blocks visited in one step, which takes about a millisecond.
const STEP: usize = 1_000;
/// The time between the starts of two steps.
const STEP_INTERVAL_MS: u64 = 2;
/// Maximum number of waiting subtrees. Beyond this limit, a sweep of all inodes replaces them.
const WAITING_MAX: usize = 100_000;

/// An inode that is being visited.
struct Visit {
    inode: InodeId,
    /// The name of a directory's last visited entry. Unlike a position, a name remains valid when
    /// the directory changes.
    last_name: String,
    /// The number of a file's blocks that have been visited.
    blocks: usize,
}

/// The inodes whose blocks may have an outdated policy.
#[derive(Default)]
pub struct PolicyWalk {
    /// The tops of the subtrees that have not been started.
    waiting: BTreeSet<InodeId>,
    stack: Vec<Visit>,
    /// The next ID in a sweep of all inodes.
    sweep: Option<u64>,
    /// Whether to start a sweep once the current one ends.
    needs_sweep: bool,
    /// Whether some blocks have had no policy set since the image was loaded.
    pub has_unknown_policies: bool,
    /// Whether the image had no policies, and no tier has appeared since.
    awaits_tiers: bool,
    next_step: Tick,
}

impl PolicyWalk {
    /// Creates the walk for a tree that has just been loaded or formatted.
    pub fn new(tree: &Tree) -> Self {
        Self {
            awaits_tiers: !tree.has_storage_policies(),
            ..Self::default()
        }
    }

    /// Returns whether no inode is waiting to be visited.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
            && self.stack.is_empty()
            && self.sweep.is_none()
            && !self.needs_sweep
    }

    /// Returns whether no replica can move, whatever happens to the tree.
    fn is_dormant(&self, tree: &Tree) -> bool {
        self.awaits_tiers && self.is_idle() && !tree.has_storage_policies()
    }

    /// Returns when [`Self::step`] is due.
    #[inline]
    pub fn poll_timeout(&self) -> Option<Tick> {
        (!self.is_idle()).then_some(self.next_step)
    }

    /// Queues the subtree whose policy an edit is about to change, if there is one.
    pub fn before_edit(&mut self, tree: &Tree, op: &EditOp) {
        // Even if their policy stays the same, blocks that move could escape an unfinished walk.
        let may_change = |from: InodeId, to: InodeId| {
            !self.is_idle() || placement_policy(tree, from) != placement_policy(tree, to)
        };
        let holds_trash = |id: InodeId| {
            let entry = tree.expect(id);
            may_contain_trash(tree, InodeId(entry.inode.parent()), entry.name())
        };
        let top = match op {
            EditOp::SetStoragePolicy { inode, .. } => *inode,
            _ if self.is_dormant(tree) => return,
            EditOp::Rename {
                inode,
                to_parent,
                to_name,
                ..
            } if may_change(*inode, *to_parent)
                || may_contain_trash(tree, *to_parent, to_name)
                || holds_trash(*inode) =>
            {
                *inode
            }
            EditOp::Concat { target, sources }
                if sources.iter().any(|it| may_change(*it, *target)) =>
            {
                *target
            }
            _ => return,
        };
        self.queue(top);
    }

    /// Queues the new files and retained subtrees that an edit has assigned to a directory.
    pub fn after_edit(&mut self, tree: &Tree, effects: &[Effect]) {
        if self.is_dormant(tree) {
            return;
        }
        for effect in effects {
            if let Effect::Reparented { inode } = effect {
                self.queue(*inode);
            }
        }
    }

    fn queue(&mut self, top: InodeId) {
        self.waiting.insert(top);
        if self.waiting.len() > WAITING_MAX {
            self.waiting.clear();
            self.needs_sweep = true;
        }
    }

    fn push(&mut self, inode: InodeId) {
        self.stack.push(Visit {
            inode,
            last_name: String::new(),
            blocks: 0,
        });
    }

    /// Does a small amount of work and returns its cost.
    fn advance(&mut self, tree: &Tree, blocks: &mut BlockManager) -> usize {
        if let Some(visit) = self.stack.pop() {
            return self.visit(tree, blocks, visit);
        }
        // Sweeps come first, or a steady stream of renames could keep them from finishing.
        if let Some(next) = self.sweep.take() {
            if let Some((base, page)) = tree.next_page(next) {
                self.sweep = base.checked_add(PAGE_IDS);
                for (slot, _) in page.inodes().filter(|(_, inode)| !inode.is_dir()) {
                    self.push(InodeId(base + u64::from(slot)));
                }
            }
            self.has_unknown_policies &= self.sweep.is_some();
        } else if core::mem::take(&mut self.needs_sweep) {
            // The sweep covers the waiting subtrees.
            self.waiting.clear();
            self.sweep = Some(0);
        } else if let Some(top) = self.waiting.pop_first() {
            self.push(top);
        }
        1
    }

    fn visit(&mut self, tree: &Tree, blocks: &mut BlockManager, mut visit: Visit) -> usize {
        let id = visit.inode;
        let Some(inode) = tree.inode(id.0) else {
            return 1;
        };
        if !inode.is_dir() {
            let policy = placement_policy(tree, id);
            let mut count = 0;
            for block in tree.owned_blocks(id).skip(visit.blocks).take(STEP) {
                blocks.set_storage_policy(block.id, policy);
                count += 1;
            }
            if count == STEP {
                visit.blocks += count;
                self.stack.push(visit);
            }
            return count + tree.cost_with_ancestors(id) as usize;
        }
        let after = core::mem::take(&mut visit.last_name);
        let entries: Vec<_> = tree
            .child_ids_after(inode, &after)
            .map(|child| tree.expect(child))
            .take(STEP / 10)
            .collect();
        let children: Vec<InodeId> = if let Some(last) = entries.last() {
            visit.last_name = last.name().into();
            self.stack.push(visit);
            entries.iter().map(|entry| entry.id).collect()
        } else {
            // The deleted entries that snapshots retain have no order in which to resume.
            let retained: Vec<InodeId> = tree.retained_children(id).take(STEP).collect();
            self.needs_sweep |= retained.len() == STEP;
            retained
        };
        for child in &children {
            self.push(*child);
        }
        1 + children.len()
    }

    /// Sets the policy of the block that an edit has just allocated, if it allocated one.
    pub fn set_policy_of_new_block(&mut self, tree: &Tree, op: &EditOp, blocks: &mut BlockManager) {
        let (inode, block) = match op {
            EditOp::AddBlock { inode, block, .. } => (*inode, *block),
            EditOp::Truncate {
                inode,
                recovering: Some(block),
                ..
            } => (*inode, block.id),
            _ => return,
        };
        if !self.is_dormant(tree) {
            let policy = placement_policy(tree, inode);
            blocks.set_storage_policy(block, policy);
        }
    }

    /// Runs one step of the walk if it is due.
    pub fn step(&mut self, now: Tick, tree: &Tree, blocks: &mut BlockManager) {
        if self.awaits_tiers && blocks.has_tiers() {
            // The trash can hold data on any tier, even after the last policy has been removed.
            self.awaits_tiers = false;
            self.has_unknown_policies = true;
            self.sweep = Some(0);
            blocks.pause_moves(true);
        }
        if self.poll_timeout().is_none_or(|due| due > now) {
            return;
        }
        self.next_step = now.after_ms(STEP_INTERVAL_MS);
        let mut cost = 0;
        while cost < STEP && !self.is_idle() {
            cost += self.advance(tree, blocks);
        }
        if !self.has_unknown_policies {
            blocks.pause_moves(false);
        }
    }
}

/// Computes [`placement_policy`] for many files of an unchanging tree.
#[derive(Default)]
pub(crate) struct PolicyCache {
    /// The policy that each directory passes on, or `None` if its files may count as deleted.
    inherited: BTreeMap<u64, Option<StoragePolicy>>,
    /// The entry that was used last. Consecutive files are usually in the same directory.
    latest: Option<(u64, Option<StoragePolicy>)>,
}

impl PolicyCache {
    pub(crate) fn of_file(
        &mut self,
        tree: &Tree,
        id: InodeId,
        inode: InodeRef<'_>,
    ) -> Option<StoragePolicy> {
        let look_up = || {
            let parent = InodeId(inode.parent());
            // The loader has not checked yet that every parent exists.
            let mut last = None;
            for (id, _) in tree.lineage(parent) {
                if tree.expect(id).is_named(trash::ROOT_NAME) || tree.snapshots.has_fixed_charge(id)
                {
                    return None;
                }
                last = Some(id);
            }
            (last == Some(InodeId::ROOT)).then(|| tree.storage_policy(parent).unwrap_or_default())
        };
        let inherited = match self.latest {
            Some((parent, policy)) if parent == inode.parent() => policy,
            _ => *self.inherited.entry(inode.parent()).or_insert_with(look_up),
        };
        self.latest = Some((inode.parent(), inherited));
        match inherited {
            Some(policy) if !tree.snapshots.has_fixed_charge(id) => {
                let policy = inode.extras().storage_policy.or(Some(policy));
                debug_assert_eq!(policy, placement_policy(tree, id));
                policy
            }
            _ if tree.lineage(id).last()?.0 == InodeId::ROOT => placement_policy(tree, id),
            _ => None,
        }
    }
}

/// Returns the policy that an inode's replicas follow, or `None` if they stay where they are.
///
/// Deleting data must not copy it to another tier. An inode loses the policy that it inherited
/// when it enters the trash, or when only the snapshots of an earlier location still hold it.
fn placement_policy(tree: &Tree, id: InodeId) -> Option<StoragePolicy> {
    let is_deleted = tree.self_and_payers(id).last() != Some(InodeId::ROOT) || tree.is_in_trash(id);
    let follows_policy = !is_deleted || Planted::MoveTrashedBlocks.is_on();
    follows_policy.then(|| tree.storage_policy(id).unwrap_or_default())
}

/// Returns whether a directory entry leads to the trash or is near its top, so that
/// moving it can take files into or out of the trash.
fn may_contain_trash(tree: &Tree, parent: InodeId, name: &str) -> bool {
    let mut path = String::new();
    if parent != InodeId::ROOT && !tree.push_path(parent, 4, usize::MAX, &mut path) {
        return false;
    }
    path.extend(["/", name]);
    path.starts_with(trash::HOMES)
        && path
            .split('/')
            .nth(3)
            .is_none_or(|it| it == trash::ROOT_NAME)
}
