//! Turns converted groups back into replicas.
//!
//! A block cannot change while parity depends on it, so an append or a truncate has to restore the
//! block's group first. The NameNode holds the call in the meantime, because clients do not expect
//! these calls to fail on a closed file, and the Go client never retries.

use super::GROUPS_PER_PAGE;
use crate::effect::Effect;
use crate::groups::{ConvertedGroup, GroupEffect};
use crate::inherited::Inherited;
use crate::namesystem::Namesystem;
use crate::ops::refused;
use crate::output::Answer;
use crate::walks::PendingCall;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_blocks::ConversionPhase;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{ConversionPage, GroupHealth};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{BlockId, InodeId, Tick};

/// Maximum time to hold a call. The Hadoop front end retries once, and both attempts must fit in
/// the two minutes after which Java clients give up.
const HOLD_MS: u64 = 50_000;
const HELD_MAX: usize = 1_024;
const HELD_PER_USER: usize = 256;
/// How long a client should wait before retrying a call that could not be held any longer.
const RETRY_AFTER_MS: u64 = 100;

struct HeldCall {
    pending: PendingCall,
    inode: InodeId,
    group: BlockId,
    deadline: Tick,
}

/// The calls that are waiting for a group to be dissolved.
#[derive(Default)]
pub(crate) struct HeldCalls {
    /// In order of arrival, which is also the order of their deadlines.
    calls: Vec<HeldCall>,
    /// Whether any group has been dissolved since the calls were last checked.
    may_be_ready: bool,
}

impl HeldCalls {
    pub(crate) fn after_edit(&mut self, effects: &[Effect]) {
        let dissolves = |it: &Effect| matches!(it, Effect::Group(GroupEffect::Dissolved { .. }));
        self.may_be_ready |= !self.calls.is_empty() && effects.iter().any(dissolves);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Tick> {
        let oldest = self.calls.first()?;
        Some(if self.may_be_ready {
            Tick::default()
        } else {
            oldest.deadline
        })
    }
}

impl Namesystem {
    pub(super) fn restore_files(
        &mut self,
        wall_ms: u64,
        files: &[InodeId],
    ) -> Result<ConversionPage, Fault> {
        let tree = &self.state.tree;
        let (mut progress, mut groups) = (ConversionPage::default(), Vec::new());
        for file in files.iter().copied() {
            self.check_restore_would_last(wall_ms, file)?;
            for block in tree.owned_blocks(file) {
                if block.id.is_grouped() {
                    progress.skipped += block.length;
                } else if tree.groups.containing(block.id).is_none() {
                    progress.done += block.length;
                }
            }
            for converted in tree.groups_of(file) {
                let length: u64 = converted.owned().map(|it| it.length).sum();
                if self.can_restore(converted) {
                    progress.pending += length;
                } else {
                    progress.skipped += length;
                }
                if converted.phase != ConversionPhase::Restoring {
                    groups.push(converted.id());
                }
            }
        }
        for group in groups.into_iter().take(GROUPS_PER_PAGE) {
            self.check_restore_quota(group)?;
            self.restore_group(wall_ms, group);
        }
        Ok(progress)
    }

    fn check_restore_would_last(&self, wall_ms: u64, file: InodeId) -> Result<(), Fault> {
        let tree = &self.state.tree;
        if tree.groups.has_converted(file)
            && !tree.is_detached(file)
            && let Some((directory, rule)) = Inherited::of(tree, file).conversion
            && tree.is_cold(file, rule, wall_ms)
        {
            let (file, directory) = (tree.path_of(file), tree.path_of(directory));
            return Err(refused(format!(
                "Cannot undo the conversion of {file}, because the rule on {directory} would \
                 convert it again; move the file or remove the rule first \
                 (hadal ec -unsetConversion -path {directory})"
            )));
        }
        Ok(())
    }

    /// Returns whether every block that the file needs from a group can be copied or rebuilt.
    pub(super) fn can_restore(&self, converted: &ConvertedGroup) -> bool {
        let health = || self.blocks.locate_group(converted.id()).map(|it| it.health);
        converted.owned().all(|it| self.is_available(it)) || health() == Some(GroupHealth::Verified)
    }

    /// Returns the ID of the converted group that a block belongs to.
    pub(crate) fn converted_group_of(&self, block: BlockId) -> Option<BlockId> {
        self.state.tree.groups.containing(block).map(|it| it.id())
    }

    /// Starts undoing a group's conversion. Returns whether the group is already dissolved.
    pub(crate) fn restore_group(&mut self, wall_ms: u64, group: BlockId) -> bool {
        let op = match self.state.tree.groups.get(group).map(|it| it.phase) {
            Some(ConversionPhase::Encoding) => EditOp::DissolveGroup { group },
            Some(ConversionPhase::Encoded) => EditOp::BeginRestore { group },
            Some(ConversionPhase::Restoring) => return false,
            None => return true,
        };
        self.internal_edit(wall_ms, op);
        self.state.tree.groups.get(group).is_none()
    }

    /// Holds a call until `group` has been dissolved.
    pub(crate) fn hold_for_restore(&mut self, now: Tick, pending: PendingCall, group: BlockId) {
        let inode = self
            .state
            .tree
            .groups
            .get(group)
            .expect("the group is being restored")
            .inode;
        let calls = &mut self.conversions.held.calls;
        let same_user = calls
            .iter()
            .filter(|it| it.pending.caller.user == pending.caller.user)
            .count();
        if calls.len() >= HELD_MAX || same_user >= HELD_PER_USER {
            let message = "too many calls are waiting for erasure-coded blocks to be converted \
                           back to replicas; try again later";
            return self.reply_busy(pending.ticket, message.into());
        }
        let deadline = now.after_ms(HOLD_MS);
        calls.push(HeldCall {
            pending,
            inode,
            group,
            deadline,
        });
    }

    fn reply_busy(&mut self, ticket: u64, message: String) {
        let fault = Fault::new(FaultClass::Busy, message).with_value(RETRY_AFTER_MS);
        self.barrier
            .answer(self.applied(), ticket, Answer::Client(Err(fault)));
    }

    /// Returns whether an append or a truncate is waiting to change `file`.
    pub(crate) fn has_held_calls(&self, file: InodeId) -> bool {
        self.conversions
            .held
            .calls
            .iter()
            .any(|it| it.inode == file)
    }

    /// Fails the calls that are waiting to change `file`. Applications recover a lease to fence the
    /// previous writer, so an earlier call must not reopen the file afterward.
    pub(crate) fn fence_held_calls(&mut self, file: InodeId) {
        let (txid, calls) = (self.applied(), &mut self.conversions.held.calls);
        for HeldCall { pending, .. } in calls.extract_if(.., |it| it.inode == file) {
            let message = format!(
                "the lease on {} was recovered while this call waited for the file to be \
                 converted back to replicas; the file is unchanged",
                requested_path(&pending)
            );
            let fault = Fault::new(FaultClass::LeaseExpired, message);
            self.barrier
                .answer(txid, pending.ticket, Answer::Client(Err(fault)));
        }
    }

    /// Reruns the calls whose groups are gone, and fails those that have waited too long.
    pub(crate) fn resume_held_calls(&mut self, now: Tick, wall_ms: u64) {
        let (held, groups) = (&mut self.conversions.held, &self.state.tree.groups);
        if held.poll_timeout().is_none_or(|due| due > now) {
            return;
        }
        held.may_be_ready = false;
        let is_due = |it: &mut HeldCall| it.deadline <= now || groups.get(it.group).is_none();
        let due: Vec<HeldCall> = held.calls.extract_if(.., is_due).collect();
        for HeldCall { pending, group, .. } in due {
            if self.state.tree.groups.get(group).is_none() {
                // Anything may have changed in the meantime, so the call repeats all its checks.
                let peer = pending.caller.at(pending.address);
                self.handle_client(now, wall_ms, peer, pending.ticket, pending.call);
                continue;
            }
            let path = requested_path(&pending);
            let message = format!(
                "part of {path} is still being converted back to replicas; try again, and check \
                 the file with hadal fsck if this persists"
            );
            self.reply_busy(pending.ticket, message);
        }
    }

    /// Fails the held calls and resets the sweep, because this NameNode is no longer active.
    pub(crate) fn abandon_conversions(&mut self, fault: &Fault) {
        for held in core::mem::take(&mut self.conversions).held.calls {
            self.barrier
                .send(held.pending.ticket, Answer::Client(Err(fault.clone())));
        }
    }
}

fn requested_path(pending: &PendingCall) -> &str {
    let mut paths = pending.call.request.paths().into_iter();
    paths.find_map(|path| path.single()).unwrap_or_default()
}
