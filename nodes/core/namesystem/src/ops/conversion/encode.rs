//! Chooses the groups of a file, and starts encoding a limited number of them.

use super::GROUPS_PER_PAGE;
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::ops::refused;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_blocks::ConversionPhase;
use hadal_proto::Fault;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{BlockGroup, ConversionPage, EcPolicy};
use hadal_types::{Block, InodeId, Tick};

/// A group has both replicas and parity while it is being encoded, so it needs one of a limited
/// number of slots. Otherwise, converting a large directory could fill the cluster.
const SLOTS_PER_DATANODE: usize = 8;
const SLOTS_MAX: usize = 512;
/// A group that takes longer than this gives up its slot, so that it cannot hold up the others.
const SLOT_TIMEOUT_MS: u64 = 600_000;
/// With this many unfinished groups per slot, each new group replaces the oldest one.
const UNFINISHED_PER_SLOT: usize = 4;

/// The work needed to convert a set of files.
#[derive(Default)]
pub(super) struct Plan {
    progress: ConversionPage,
    /// The groups to add. They get their IDs and generation stamps when they are started.
    pub(super) groups: Vec<(InodeId, BlockGroup)>,
}

impl Namesystem {
    pub(super) fn encode_on_demand(
        &mut self,
        context: Context<'_>,
        files: &[InodeId],
        policy: EcPolicy,
    ) -> Result<ConversionPage, Fault> {
        for file in files {
            if let Some(existing) = self.converted_with(*file).find(|it| *it != policy) {
                let path = self.state.tree.path_of(*file);
                return Err(refused(format!(
                    "{path} is already converted with {existing}; to use {policy} instead, undo \
                     the conversion first (hadal ec -convert {path} -undo)"
                )));
            }
        }
        let plan = self.plan_conversion(files, policy);
        for (inode, group) in &plan.groups {
            self.check_conversion_quota(*inode, group)?;
            if let Some(obstacle) = self.obstacle_to(group) {
                let path = self.state.tree.path_of(*inode);
                return Err(refused(format!(
                    "Converting {path} with {policy} {obstacle}"
                )));
            }
        }
        self.start_encoding(context.now, context.wall_ms, plan.groups, 0);
        Ok(plan.progress)
    }

    /// Returns the reason, if any, why the cluster cannot store a group safely.
    pub(super) fn obstacle_to(&self, group: &BlockGroup) -> Option<String> {
        let (needed, parity) = (group.members().count(), group.policy.parity());
        let topology = self.blocks.topology();
        let datanodes = topology.datanodes();
        if needed > datanodes {
            return Some(format!(
                "needs {needed} DataNodes in service, but the cluster has {datanodes}; add \
                 DataNodes or choose a narrower policy"
            ));
        }
        self.blocks.lacks_racks_for(group).then(|| {
            format!(
                "would leave it unable to survive the loss of a rack: each rack may hold at most \
                 {parity} of a group's {needed} blocks, so the racks can hold only {}; add racks, \
                 add DataNodes to the smaller racks or choose another policy (an operator can \
                 accept the risk by setting namenode.keep_rack_tolerance = false)",
                topology.tolerant_width(parity)
            )
        })
    }

    pub(super) fn plan_conversion(&self, files: &[InodeId], policy: EcPolicy) -> Plan {
        let mut plan = Plan::default();
        for file in files {
            // A file is only as safe as its weakest group, so a rule never mixes policies.
            let policy = self.converted_with(*file).next().unwrap_or(policy);
            self.plan_file(*file, policy, &mut plan);
        }
        plan
    }

    /// Iterates over the policies of a file's groups, except those that are being restored.
    fn converted_with(&self, file: InodeId) -> impl Iterator<Item = EcPolicy> {
        let groups = self.state.tree.groups_of(file);
        groups
            .filter(|it| it.phase != ConversionPhase::Restoring)
            .map(|it| it.group.policy)
    }

    fn plan_file(&self, inode: InodeId, policy: EcPolicy, plan: &mut Plan) {
        let tree = &self.state.tree;
        let file = tree.expect_file(inode);
        let replication = u64::from(tree.replication_of(inode, file));
        let is_changing = file.is_open || self.has_held_calls(inode);
        let is_plain = |block: &Block| {
            block.length > 0 && !block.id.is_grouped() && tree.groups.containing(block.id).is_none()
        };
        // A group ends where a snapshot's version does. Otherwise, a delete could free part of the
        // group and turn the rest back into replicas, and no quota can reject a delete.
        let ends: BTreeSet<_> = tree.last_shared_blocks(inode).collect();
        let progress = &mut plan.progress;
        let mut blocks = file.blocks.iter().peekable();
        while let Some(first) = blocks.next() {
            if let Some(converted) = tree.groups.containing(first.id) {
                // Callers wait for pending bytes, so those must not include groups that are stuck.
                let total = match converted.phase {
                    ConversionPhase::Encoded => &mut progress.done,
                    ConversionPhase::Encoding if self.has_all_data(&converted.group) => {
                        &mut progress.pending
                    }
                    ConversionPhase::Restoring if self.can_restore(converted) => {
                        &mut progress.pending
                    }
                    _ => &mut progress.skipped,
                };
                *total += first.length;
                continue;
            }
            if is_changing || !is_plain(&first) {
                progress.skipped += first.length;
                continue;
            }
            let mut converted = alloc::vec![first];
            while converted.len() < usize::from(policy.data())
                && converted.last().is_some_and(|it| !ends.contains(&it.id))
                && let Some(next) = blocks.next_if(is_plain)
            {
                converted.push(next);
            }
            let length: u64 = converted.iter().map(|it| it.length).sum();
            let group = BlockGroup {
                block: self.next_converted_group(length),
                policy,
                converted,
            };
            if group.stored_bytes() < length.saturating_mul(replication)
                && self.has_all_data(&group)
            {
                progress.pending += length;
                plan.groups.push((inode, group));
            } else {
                progress.skipped += length;
            }
        }
    }

    fn next_converted_group(&self, length: u64) -> Block {
        Block {
            id: self.next_block().to_group(),
            generation_stamp: self.next_stamp(),
            length,
        }
    }

    pub(super) fn is_available(&self, block: Block) -> bool {
        self.blocks.stored(block.id).is_some_and(|it| it.live > 0)
    }

    fn has_all_data(&self, group: &BlockGroup) -> bool {
        group.converted.iter().all(|it| self.is_available(*it))
    }

    /// Starts as many of `groups` as there are slots for, leaving `reserved_percent` of the slots
    /// free. Returns whether there are groups left that are worth waiting for.
    pub(super) fn start_encoding(
        &mut self,
        now: Tick,
        wall_ms: u64,
        mut groups: Vec<(InodeId, BlockGroup)>,
        reserved_percent: usize,
    ) -> bool {
        groups.retain(|(inode, group)| self.check_conversion_quota(*inode, group).is_ok());
        if groups.is_empty() {
            return false;
        }
        let datanodes = self.blocks.topology().datanodes();
        let slots = SLOTS_MAX.min(SLOTS_PER_DATANODE * datanodes);
        let mut taken = core::mem::take(&mut self.conversions.slots);
        taken.retain(|(id, until)| {
            let converted = self.state.tree.groups.get(*id).filter(|_| now < *until);
            converted.is_some_and(|it| {
                it.phase == ConversionPhase::Encoding && self.has_all_data(&it.group)
            })
        });
        let free = slots.saturating_sub(taken.len() + slots * reserved_percent / 100);
        let count = free.min(GROUPS_PER_PAGE);
        let mut should_wait = groups.len() > count;
        for (inode, mut group) in groups.into_iter().take(count) {
            if self.state.tree.groups.encoding.size() >= UNFINISHED_PER_SLOT * slots {
                self.cancel_oldest_encoding(wall_ms);
                // These files may be the ones that never finish, so let others have a turn.
                should_wait = false;
            }
            group.block = self.next_converted_group(group.block.length);
            taken.push((group.block.id, now.after_ms(SLOT_TIMEOUT_MS)));
            self.internal_edit(wall_ms, EditOp::BeginConversion { inode, group });
        }
        self.conversions.slots = taken;
        should_wait
    }

    fn cancel_oldest_encoding(&mut self, wall_ms: u64) {
        if let Some(group) = self.state.tree.groups.encoding.first().copied() {
            self.internal_edit(wall_ms, EditOp::DissolveGroup { group });
        }
    }

    /// Dissolves the groups that are still being encoded. If one of them finished during a rolling
    /// upgrade, it would drop replicas that the rollback image counts on.
    pub(crate) fn cancel_encoding(&mut self, wall_ms: u64) {
        while !self.state.tree.groups.encoding.is_empty() {
            self.cancel_oldest_encoding(wall_ms);
        }
    }
}
