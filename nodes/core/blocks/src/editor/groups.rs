//! Applies edits to groups, and passes them on to the entries of their members.

use super::{ConversionPhase, Group, Indices, Kind};
use crate::entry::{Entry, MEMBER};
use crate::partition::PartitionCommand;
use crate::{BlockEvent, BlockManager, Pipeline};
use alloc::vec::Vec;
use hadal_proto::erasure::{BlockGroup, EcPolicy};
use hadal_types::{Block, BlockId, InodeId, TxId};

/// Striped groups. Once a group has been added, the methods for blocks accept its ID too.
impl BlockManager {
    /// Like [`Self::load`], but for a block of a striped file.
    pub fn load_striped(&mut self, block: Block, policy: EcPolicy, inode: InodeId, open: bool) {
        for member in self.insert_group(
            BlockGroup::striped(block, policy),
            Kind::Striped { is_complete: !open },
        ) {
            self.load(member, inode, MEMBER, open);
        }
    }

    /// Like [`Self::allocated`], but for a block of a striped file.
    pub fn allocated_striped(
        &mut self,
        txid: TxId,
        block: Block,
        policy: EcPolicy,
        inode: InodeId,
    ) {
        for member in self.insert_group(
            BlockGroup::striped(block, policy),
            Kind::Striped { is_complete: false },
        ) {
            self.allocated(txid, member, inode, MEMBER);
        }
    }

    /// Adds a group and returns the internal blocks that need entries.
    fn insert_group(&mut self, layout: BlockGroup, kind: Kind) -> Vec<Block> {
        let id = layout.block.id;
        self.groups
            .of_converted
            .extend(layout.converted.iter().map(|block| (block.id, id)));
        // As with blocks, a duplicate in an image counts once.
        self.groups.count(id, -1, &mut self.totals);
        self.groups.table.insert(id, Group::new(layout, kind));
        self.groups.count(id, 1, &mut self.totals);
        self.internal_blocks(id)
    }

    fn remove_group(&mut self, id: BlockId) {
        self.for_internal_blocks(id, |member| PartitionCommand::Remove { block: member.id });
        self.end_job(id);
        self.groups.progress.remove(&id);
        self.groups.count(id, -1, &mut self.totals);
        for block in self
            .groups
            .table
            .remove(&id)
            .iter()
            .flat_map(|it| &it.layout.converted)
        {
            self.groups.of_converted.remove(&block.id);
        }
    }

    fn internal_blocks(&self, id: BlockId) -> Vec<Block> {
        self.groups
            .table
            .get(&id)
            .into_iter()
            .flat_map(Group::internal_blocks)
            .collect()
    }

    fn for_internal_blocks(&mut self, id: BlockId, command: impl Fn(Block) -> PartitionCommand) {
        for member in self.internal_blocks(id) {
            self.apply_to_entry(command(member));
        }
    }

    /// Applies a command to the group that it concerns, if any. Returns `false` if the command
    /// must still be applied to the block's own entry.
    pub(crate) fn apply_to_group(&mut self, command: PartitionCommand) -> bool {
        let id = command.id();
        if let Some(group) = self.groups.of_converted.get(&id) {
            return self.apply_to_converted(*group, command);
        }
        let Some(group) = self.groups.striped(id) else {
            return false;
        };
        match command {
            PartitionCommand::Allocate { .. } => return false,
            PartitionCommand::Remove { .. } => self.remove_group(id),
            PartitionCommand::Move { inode, .. } => self.move_group(id, inode),
            PartitionCommand::SetReplication { .. } => {}
            PartitionCommand::Reopen { .. } => {
                unreachable!("the striped group {id} cannot be reopened")
            }
            PartitionCommand::Commit { block } | PartitionCommand::Complete { block }
                if group.is_complete() && group.layout.block != block && !self.is_active() =>
            {
                self.undo_completion(block);
                return self.apply_to_group(command);
            }
            _ if group.is_complete() => {}
            PartitionCommand::Update { .. } if self.entry(id).is_some_and(Entry::is_final) => {}
            PartitionCommand::Update { block } => {
                self.update_group(id, |group| group.layout.block = block);
                self.for_internal_blocks(id, |block| PartitionCommand::Update { block });
            }
            PartitionCommand::Commit { block } | PartitionCommand::Complete { block } => {
                if group.layout.block != block {
                    self.update_group(id, |group| {
                        (group.layout.block, group.live) = (block, Indices::default())
                    });
                }
                self.for_internal_blocks(id, |block| PartitionCommand::Commit { block });
                let is_forced = matches!(command, PartitionCommand::Complete { .. });
                if is_forced || !self.is_active() || block.length == 0 {
                    self.complete_group(id);
                }
            }
        }
        true
    }

    /// Puts a group back under construction as `block`. An active NameNode completes a file's last
    /// group without an edit, so its successor may recover the group with another stamp and length.
    fn undo_completion(&mut self, block: Block) {
        let Some(inode) = self.entry(block.id).map(Entry::inode) else {
            unreachable!("the first member of {block} always has an entry")
        };
        self.update_group(block.id, |group| {
            group.kind = Kind::Striped { is_complete: false };
            group.layout.block = block;
            group.live = Indices::default();
        });
        for block in self.internal_blocks(block.id) {
            self.apply_to_entry(match self.entry(block.id) {
                Some(_) => PartitionCommand::Reopen { block },
                None => PartitionCommand::Allocate {
                    block,
                    inode,
                    replication: MEMBER,
                },
            });
        }
    }

    fn move_group(&mut self, id: BlockId, inode: InodeId) {
        self.for_internal_blocks(id, |member| PartitionCommand::Move {
            block: member.id,
            inode,
        });
    }

    /// Makes all members of a committed group COMPLETE. They must not complete one by one, because
    /// block recovery may still change all of them.
    pub(super) fn complete_group(&mut self, id: BlockId) {
        if self.groups.table[&id].is_complete() {
            return;
        }
        let all = self.internal_blocks(id);
        self.update_group(id, |group| group.kind = Kind::Striped { is_complete: true });
        if self.is_active() {
            self.groups.progress.entry(id).or_default().check_at =
                self.now.after_ms(self.config.parity_check_delay_ms);
        }
        let kept = self.internal_blocks(id);
        for block in all {
            self.apply_to_entry(match kept.contains(&block) {
                true => PartitionCommand::Complete { block },
                false => PartitionCommand::Remove { block: block.id },
            });
        }
    }

    /// Tells the namesystem that a writer may now be able to close its file.
    pub(super) fn announce_completion(&mut self, block: BlockId) {
        if let Some(inode) = self.entry(block).map(Entry::inode) {
            self.event(BlockEvent::Completed { block, inode });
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
}

/// Converted groups.
impl BlockManager {
    /// Adds a converted group and the entries for its parity. The data blocks must be in the map,
    /// with their file's replication factor.
    pub fn converted(
        &mut self,
        txid: TxId,
        group: &BlockGroup,
        inode: InodeId,
        phase: ConversionPhase,
    ) {
        let factors = group
            .converted
            .iter()
            .filter_map(|it| Some(self.entry(it.id)?.replication));
        let kind = Kind::Converted {
            phase,
            replication: factors.fold(1, u16::max),
            orphans: Indices::default(),
        };
        for parity in self.insert_group(group.clone(), kind) {
            self.allocated(txid, parity, inode, MEMBER);
            self.completed(txid, parity);
        }
        self.update_data_blocks(group.block.id);
    }

    /// Moves a converted group to another phase.
    pub fn set_conversion_phase(&mut self, txid: TxId, id: BlockId, new: ConversionPhase) {
        self.txid = self.txid.max(txid);
        self.update_group(id, |group| {
            if let Kind::Converted { phase, .. } = &mut group.kind {
                *phase = new;
            }
        });
        self.update_data_blocks(id);
    }

    /// Records that no file needs a converted data block anymore, although its group still does.
    pub fn orphaned(&mut self, block: BlockId) {
        let Some(&id) = self.groups.of_converted.get(&block) else {
            return;
        };
        self.update_group(id, |group| {
            if let (Kind::Converted { orphans, .. }, Some(index)) =
                (&mut group.kind, group.layout.index_of(block))
            {
                orphans.set(index, true);
            }
        });
        self.update_data_blocks(id);
    }

    /// Removes a converted group and deletes its parity. Call this before removing any of its data
    /// blocks.
    pub fn dissolved(&mut self, txid: TxId, id: BlockId) {
        if let Some(group) = self.groups.table.get(&id)
            && let Some(replication) = group.restores_to()
            && self.is_populated()
        {
            self.txid = self.txid.max(txid);
            self.delete_silent_replicas(&self.survey(group), replication);
        }
        // This is the phase in which the partitions control the data blocks.
        self.set_conversion_phase(txid, id, ConversionPhase::Encoding);
        self.remove_group(id);
    }

    fn apply_to_converted(&mut self, id: BlockId, command: PartitionCommand) -> bool {
        match command {
            PartitionCommand::SetReplication {
                replication: new, ..
            } => {
                self.update_group(id, |group| {
                    if let Kind::Converted { replication, .. } = &mut group.kind {
                        *replication = new;
                    }
                });
                self.update_data_blocks(id);
                return true;
            }
            PartitionCommand::Move { inode, .. } => self.move_group(id, inode),
            PartitionCommand::Reopen { .. } | PartitionCommand::Remove { .. } => {
                unreachable!("{command:?} would invalidate the parity of {id}")
            }
            _ => {}
        }
        false
    }

    /// Transfers control of the data blocks to their group or back to their partitions, depending
    /// on the phase.
    fn update_data_blocks(&mut self, id: BlockId) {
        let Some(group) = self.groups.table.get(&id) else {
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
                .entry(block.id)
                .is_some_and(|entry| entry.replication != replication)
            {
                self.apply_to_entry(PartitionCommand::SetReplication {
                    block: block.id,
                    replication,
                });
            }
        }
        // An operator or an append may be waiting, so do not leave this to the periodic round.
        self.continue_soon(id);
    }
}
