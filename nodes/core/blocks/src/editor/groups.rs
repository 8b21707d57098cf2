//! Applies edits to groups, and passes them on to the entries of their members.

use super::Editor;
use crate::api::BlockEvent;
use crate::datanodes::Pipeline;
use crate::group_table::{ConversionPhase, Group, Indices, Kind};
use crate::map::{Entry, MEMBER, PartitionCommand};
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, InodeId, mix, unmix};

impl Editor<'_> {
    /// Applies a command to the group that it concerns, if any. Returns `false` if the command
    /// must still be applied to the block's own entry.
    pub(super) fn apply_to_group(&mut self, command: PartitionCommand) -> bool {
        let id = command.id();
        if let Some(group) = self.groups.of_converted(id) {
            return self.apply_to_converted(group, command);
        }
        let Some(group) = self.groups.striped(id) else {
            return false;
        };
        match command {
            PartitionCommand::Allocate(..) => return false,
            PartitionCommand::Remove(_) => self.remove_group(id),
            PartitionCommand::Move(_, inode) => self.move_group(id, inode),
            PartitionCommand::SetReplication(..) => {}
            PartitionCommand::Reopen(_) => {
                unreachable!("the striped group {id} cannot be reopened")
            }
            PartitionCommand::Commit(block) | PartitionCommand::Complete(block)
                if group.is_complete()
                    && group.layout.block != block
                    && !self.status.is_active() =>
            {
                self.undo_completion(block);
                return self.apply_to_group(command);
            }
            _ if group.is_complete() => {}
            PartitionCommand::Update(_) if self.map.entry(id).is_some_and(Entry::is_final) => {}
            PartitionCommand::Update(block) => {
                self.groups.update(id, |group| group.layout.block = block);
                self.for_internal_blocks(id, PartitionCommand::Update);
            }
            PartitionCommand::Commit(block) | PartitionCommand::Complete(block) => {
                if group.layout.block != block {
                    self.groups.update(id, |group| {
                        (group.layout.block, group.live) = (block, Indices::default())
                    });
                }
                self.for_internal_blocks(id, PartitionCommand::Commit);
                let is_forced = matches!(command, PartitionCommand::Complete(_));
                if is_forced || !self.status.is_active() || block.length == 0 {
                    self.complete_group(id);
                }
            }
        }
        true
    }

    pub(crate) fn remove_group(&mut self, id: BlockId) {
        self.for_internal_blocks(id, |member| PartitionCommand::Remove(member.id));
        self.end_job(id);
        self.groups.remove(id);
    }

    fn for_internal_blocks(&mut self, id: BlockId, command: impl Fn(Block) -> PartitionCommand) {
        for member in self.groups.internal_blocks(id) {
            self.apply_to_entry(command(member));
        }
    }

    /// Puts a group back under construction as `block`. An active NameNode completes a file's last
    /// group without an edit, so its successor may recover the group with another stamp and length.
    fn undo_completion(&mut self, block: Block) {
        let Some(inode) = self.map.entry(block.id).map(Entry::inode) else {
            unreachable!("the first member of {block} always has an entry")
        };
        self.groups.update(block.id, |group| {
            group.kind = Kind::Striped { is_complete: false };
            group.layout.block = block;
            group.live = Indices::default();
        });
        for block in self.groups.internal_blocks(block.id) {
            self.apply_to_entry(match self.map.entry(block.id) {
                Some(_) => PartitionCommand::Reopen(block),
                None => PartitionCommand::Allocate(block, inode, MEMBER),
            });
        }
    }

    fn move_group(&mut self, id: BlockId, inode: InodeId) {
        self.for_internal_blocks(id, |member| PartitionCommand::Move(member.id, inode));
    }

    /// Makes all members of a committed group COMPLETE. They must not complete one by one, because
    /// block recovery may still change all of them.
    fn complete_group(&mut self, id: BlockId) {
        if self.groups.group(id).is_complete() {
            return;
        }
        let all = self.groups.internal_blocks(id);
        self.groups
            .update(id, |group| group.kind = Kind::Striped { is_complete: true });
        if self.status.is_active() {
            self.groups.progress_mut(id).check_at = self
                .status
                .now()
                .after_ms(self.status.config().parity_check_delay_ms);
        }
        let kept = self.groups.internal_blocks(id);
        for block in all {
            self.apply_to_entry(match kept.contains(&block) {
                true => PartitionCommand::Complete(block),
                false => PartitionCommand::Remove(block.id),
            });
        }
    }

    /// Tells the namesystem that a writer may now be able to close its file.
    fn announce_completion(&mut self, block: BlockId) {
        if let Some(inode) = self.map.entry(block).map(Entry::inode) {
            self.events.push(BlockEvent::Completed { block, inode });
        }
    }

    /// Gives each member its part of a striped group's pipeline. Returns `false` if `id` is not a
    /// striped group.
    pub(crate) fn set_group_pipeline(&mut self, id: BlockId, pipeline: &Pipeline) -> bool {
        let Some(group) = self.groups.striped(id) else {
            return false;
        };
        for index in 0..group.layout.policy.width() {
            let own = pipeline.iter().filter(|it| it.index == index).cloned();
            self.set_entry_pipeline(id.internal(index), own.collect());
        }
        true
    }

    fn apply_to_converted(&mut self, id: BlockId, command: PartitionCommand) -> bool {
        match command {
            PartitionCommand::SetReplication(_, new) => {
                self.groups.update(id, |group| {
                    if let Kind::Converted { replication, .. } = &mut group.kind {
                        *replication = new;
                    }
                });
                self.update_data_blocks(id);
                return true;
            }
            PartitionCommand::Move(_, inode) => self.move_group(id, inode),
            PartitionCommand::Reopen(_) | PartitionCommand::Remove(_) => {
                unreachable!("{command:?} would invalidate the parity of {id}")
            }
            _ => {}
        }
        false
    }

    /// Transfers control of the data blocks to their group or back to their partitions, depending
    /// on the phase.
    pub(crate) fn update_data_blocks(&mut self, id: BlockId) {
        let Some(group) = self.groups.get(id) else {
            return;
        };
        let Kind::Converted {
            phase,
            replication,
            orphans,
        } = group.kind
        else {
            return;
        };
        for (index, block) in (0..).zip(group.layout.converted.clone()) {
            let is_member = phase != ConversionPhase::Encoding || orphans.contains(index);
            let replication = if is_member { MEMBER } else { replication };
            if self
                .map
                .entry(block.id)
                .is_some_and(|entry| entry.replication != replication)
            {
                self.apply_to_entry(PartitionCommand::SetReplication(block.id, replication));
            }
        }
        self.update_flag(id);
        // An operator or an append may be waiting, so do not leave this to the periodic round.
        self.continue_soon(id);
    }

    /// Handles any change to a member's entry. `hint` is the DataNode whose replica the balancer
    /// wants deleted.
    pub(super) fn member_changed(&mut self, block: BlockId, hint: Option<u32>) {
        let Some(group) = self.groups.containing(block) else {
            return;
        };
        let Some(index) = group.layout.index_of(block) else {
            return;
        };
        let (id, member) = (group.layout.block.id, group.layout.member(index));
        let is_live = member.length > 0
            && self.map.entry(block).is_some_and(|entry| {
                entry.matches(&member) && self.map.partition_of(block).live(entry) > 0
            });
        let group = if is_live == group.live.contains(index) {
            group
        } else {
            self.groups.set_live(id, index, is_live)
        };
        // A restart gets here for every member, so avoid looking up the group again.
        let is_complete = group.is_complete();
        let stays_flagged = group.is_flagged && group.is_degraded();
        // Replicas are live only once the group has been committed.
        if is_live
            && group.layout.is_striped()
            && group.live.len() >= group.needed()
            && !self.map.partition_of(id).is_recovering(mix(id))
        {
            if !is_complete {
                self.complete_group(id);
            }
            let is_new = self
                .groups
                .progress(id)
                .is_some_and(|it| it.check_at >= self.status.now());
            if is_new && self.reader().has_redundancy(id) {
                self.announce_completion(id);
            }
        }
        if !stays_flagged {
            self.update_flag(id);
        }
        if self.status.is_populated() {
            self.groups.request_review(id);
            if hint.is_some() {
                self.groups.progress_mut(id).hint = hint;
            }
        }
    }

    /// Records whether the next active NameNode must review a group.
    pub(crate) fn update_flag(&mut self, id: BlockId) {
        if let Some(group) = self.groups.get(id)
            && group.is_flagged == self.is_in_order(group)
        {
            self.groups.set_flag(id, !group.is_flagged);
        }
    }

    /// Returns `true` only if a review of the group would find nothing to do.
    fn is_in_order(&self, group: &Group) -> bool {
        let (layout, nodes) = (&group.layout, &*self.nodes);
        let parity = usize::from(layout.policy.parity());
        if group.is_degraded()
            || !group.relies_on_parity()
            || group.is_converting()
            || !group.is_verified()
            || group.contradicting.is_some()
            || group.has_corrupt
            || group.is_badly_distributed
            || group.is_spreading
            || group.is_exposed
        {
            return false;
        }
        let keys: Vec<u64> = layout.members().map(|(_, it)| mix(it.id)).collect();
        self.map.prefetch(&keys);
        let policy = self.map.entry(layout.member(0).id).and_then(|it| it.policy);
        let wanted_type = policy.map(|it| it.for_groups().unwrap_or_default().types().0);
        let mut places: Vec<(u32, u32)> = Vec::with_capacity(keys.len());
        for key in keys {
            let entry = self.map.entry(unmix(key));
            let Some(entry) = entry.filter(|it| it.is_plain() && it.count == 1) else {
                return false;
            };
            let storage = entry.inline()[0];
            if nodes.owner(storage).is_leaving()
                || wanted_type.is_some_and(|it| it != nodes.type_of(storage))
                || nodes.crowds_zone(nodes.rack_of(storage), places.iter().map(|it| it.0), parity)
            {
                return false;
            }
            places.push((nodes.rack_of(storage), nodes.node_of(storage)));
        }
        places.sort_unstable();
        places.windows(2).all(|it| it[0] != it[1])
            && (nodes.racks().len() == 1
                || places
                    .chunk_by(|a, b| a.0 == b.0)
                    .all(|it| it.len() <= parity))
    }

    /// Reviews a group, and starts its next piece of work without waiting for the periodic round.
    pub(crate) fn continue_soon(&mut self, id: BlockId) {
        if self.status.is_populated() {
            self.groups.request_review(id);
            self.schedule.refill_soon(self.status.now());
        }
    }

    /// Releases the transfer windows that a group's job uses, and returns its targets.
    pub(crate) fn end_job(&mut self, id: BlockId) -> Vec<(u8, u32)> {
        let Some(job) = self.groups.take_job(id) else {
            return Vec::new();
        };
        for effect in job.pending.release() {
            self.apply_effect(effect);
        }
        job.targets
    }

    /// Releases the transfer windows of one job from an earlier term, if any is left.
    pub(crate) fn release_abandoned_job(&mut self) -> bool {
        let Some(job) = self.groups.take_abandoned_job() else {
            return false;
        };
        for effect in job.pending.release() {
            self.apply_effect(effect);
        }
        true
    }
}
