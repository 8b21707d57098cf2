//! The part of [`crate::state::apply`] that handles group edits.

use crate::state::State;
use crate::tree::effect::{Effect, GroupEffect};
use crate::tree::groups::{ConvertedGroup, Groups};
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_blocks::ConversionPhase;
use hadal_proto::edit::EditOp;
use hadal_types::BlockId;

impl State {
    pub(crate) fn apply_to_groups(&mut self, op: &EditOp, effects: &mut Vec<Effect>) {
        match op {
            EditOp::RecordVerification {
                group,
                verification,
            } => {
                let (group, verification) = (*group, Arc::new(verification.clone()));
                self.tree.groups.record(group, Arc::clone(&verification));
                effects.push(Effect::Group(GroupEffect::Verified {
                    group,
                    verification,
                }));
            }
            EditOp::BeginConversion { inode, group } => {
                let converted = Arc::new(ConvertedGroup {
                    inode: *inode,
                    group: group.clone(),
                    phase: ConversionPhase::Encoding,
                    orphaned: 0,
                });
                self.claim_block_id(group.block.id);
                self.claim_generation_stamp(group.block.generation_stamp);
                assert!(
                    group.block.id == self.counters.block.to_group()
                        && !self.tree.expect_file(*inode).is_open
                        && self.tree.groups.can_insert(&converted),
                    "cannot add {group:?} to inode {inode}"
                );
                self.tree.groups.insert(Arc::clone(&converted));
                effects.push(Effect::Group(GroupEffect::Added(converted)));
            }
            EditOp::FinishConversion { group } => self.change_group(*group, |groups| {
                groups.advance(*group, ConversionPhase::Encoded, effects);
            }),
            EditOp::BeginRestore { group } => {
                self.charge_for_restore(*group, effects);
                self.change_group(*group, |groups| {
                    groups.advance(*group, ConversionPhase::Restoring, effects);
                });
            }
            EditOp::DissolveGroup { group } => {
                self.change_group(*group, |groups| groups.dissolve(*group, effects));
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    /// Changes one converted group, keeping the usage of its file's ancestors correct.
    fn change_group(&mut self, group: BlockId, change: impl FnOnce(&mut Groups)) {
        let Some(inode) = self.tree.groups.get(group).map(|it| it.inode) else {
            panic!("{group} is not a converted group");
        };
        let begun = self.tree.begin_hidden_change(inode);
        change(&mut self.tree.groups);
        self.tree.charge_change(begun);
    }
}
