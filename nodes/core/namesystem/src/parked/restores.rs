//! Appends and truncates that wait for a converted group to become replicas again.

use super::PendingCall;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_namespace::tree::effect::{Effect, GroupEffect};
use hadal_namespace::tree::groups::{ConvertedGroup, Groups};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{BlockId, InodeId, Tick};

/// Maximum time to hold a call. The Hadoop front end retries once, and both attempts must fit in
/// the two minutes after which Java clients give up.
pub(super) const HOLD_MS: u64 = 50_000;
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

    /// Holds a call until `group` has been dissolved, or fails if the queue is full.
    pub(crate) fn hold(
        &mut self,
        now: Tick,
        pending: PendingCall,
        group: &ConvertedGroup,
    ) -> Result<(), Fault> {
        let users = self.calls.iter().map(|it| &it.pending.caller.user);
        let same_user = users.filter(|it| **it == pending.caller.user).count();
        if self.calls.len() >= HELD_MAX || same_user >= HELD_PER_USER {
            let message = "too many calls are waiting for erasure-coded blocks to be converted \
                           back to replicas; try again later";
            return Err(busy(message));
        }
        self.calls.push(HeldCall {
            pending,
            inode: group.inode,
            group: group.id(),
            deadline: now.after_ms(HOLD_MS),
        });
        Ok(())
    }

    /// Returns whether a call is waiting to change `file`.
    pub(crate) fn contains(&self, file: InodeId) -> bool {
        self.calls.iter().any(|it| it.inode == file)
    }

    /// Removes the calls that are waiting to change `file`.
    pub(crate) fn take_for(&mut self, file: InodeId) -> Vec<PendingCall> {
        let calls = self.calls.extract_if(.., |it| it.inode == file);
        calls.map(|it| it.pending).collect()
    }

    /// Removes the calls whose groups are gone, and those that have waited too long.
    pub(crate) fn take_due(&mut self, now: Tick, groups: &Groups) -> Vec<(PendingCall, BlockId)> {
        self.may_be_ready = false;
        let is_due = |it: &mut HeldCall| it.deadline <= now || groups.get(it.group).is_none();
        let due = self.calls.extract_if(.., is_due);
        due.map(|it| (it.pending, it.group)).collect()
    }

    /// Removes all calls and returns their tickets.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = u64> {
        self.calls.drain(..).map(|it| it.pending.ticket)
    }
}

pub(crate) fn busy(message: impl Into<String>) -> Fault {
    Fault::new(FaultClass::Busy, message).with_value(RETRY_AFTER_MS)
}
