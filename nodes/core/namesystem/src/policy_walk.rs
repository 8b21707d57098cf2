//! Copies each file's effective storage policy to its blocks in the block manager, which then moves
//! the replicas.
//!
//! One edit can change the policy of millions of files, so the work runs in short steps on the live
//! tree. Nothing is journaled. Every NameNode derives the work from the edits that it applies, and
//! visits all files after loading an image that has policies.

use crate::effect::Effect;
use crate::namesystem::Namesystem;
use crate::radix::PAGE_IDS;
use crate::tree::Tree;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_proto::edit::EditOp;
use hadal_types::{InodeId, Tick};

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
pub(crate) struct PolicyWalk {
    /// The tops of the subtrees that have not been started.
    waiting: BTreeSet<InodeId>,
    stack: Vec<Visit>,
    /// The next ID in a sweep of all inodes.
    sweep: Option<u64>,
    /// Whether to start a sweep once the current one ends.
    needs_sweep: bool,
    /// Whether some blocks have had no policy set since the image was loaded.
    pub(crate) has_unknown_policies: bool,
    next_step: Tick,
}

impl PolicyWalk {
    pub(crate) fn new(tree: &Tree) -> Self {
        Self {
            needs_sweep: tree.has_storage_policies(),
            has_unknown_policies: tree.has_storage_policies(),
            ..Self::default()
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
            && self.stack.is_empty()
            && self.sweep.is_none()
            && !self.needs_sweep
    }

    pub(crate) fn poll_timeout(&self) -> Option<Tick> {
        (!self.is_idle()).then_some(self.next_step)
    }

    /// Queues the subtree whose policy an edit is about to change, if there is one.
    pub(crate) fn before_edit(&mut self, tree: &Tree, op: &EditOp) {
        // Even if their policy stays the same, blocks that move could escape an unfinished walk.
        let may_change = |from: InodeId, to: InodeId| {
            !self.is_idle() || tree.storage_policy(from) != tree.storage_policy(to)
        };
        let top = match op {
            EditOp::SetStoragePolicy { inode, .. } => *inode,
            EditOp::Rename {
                inode, to_parent, ..
            } if may_change(*inode, *to_parent) => *inode,
            EditOp::Concat { target, sources }
                if sources.iter().any(|it| may_change(*it, *target)) =>
            {
                *target
            }
            _ => return,
        };
        self.queue(top);
    }

    /// Queues the retained subtrees that an edit has assigned to a directory.
    pub(crate) fn after_edit(&mut self, tree: &Tree, effects: &[Effect]) {
        if self.is_idle() && !tree.has_storage_policies() {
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
            let policy = tree.storage_policy(id).unwrap_or_default();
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
            .children_after(inode, &after)
            .1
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
}

impl Namesystem {
    /// Sets the policy of the block that an edit has just allocated, if it allocated one.
    pub(crate) fn set_policy_of_new_block(&mut self, op: &EditOp) {
        let (inode, block) = match op {
            EditOp::AddBlock { inode, block, .. } => (*inode, *block),
            EditOp::Truncate {
                inode,
                recovering: Some(block),
                ..
            } => (*inode, block.id),
            _ => return,
        };
        if let Some(policy) = self.state.tree.storage_policy(inode) {
            self.blocks.set_storage_policy(block, policy);
        }
    }

    /// Runs one step of the walk if it is due.
    pub(crate) fn continue_policy_walk(&mut self, now: Tick) {
        let walk = &mut self.policy_walk;
        if walk.poll_timeout().is_none_or(|due| due > now) {
            return;
        }
        walk.next_step = now.after_ms(STEP_INTERVAL_MS);
        let mut cost = 0;
        while cost < STEP && !walk.is_idle() {
            cost += walk.advance(&self.state.tree, &mut self.blocks);
        }
        if !walk.has_unknown_policies {
            self.blocks.pause_moves(false);
        }
    }
}
