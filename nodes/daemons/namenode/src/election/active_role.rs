//! This NameNode's view of the active role: the failover controller, the commands it has issued,
//! and the role changes that callers are waiting for.

use super::controller::SharedController;
use hadal_failover::{CommandId, StepDownReason};
use hadal_proto::admin::{AdminProtocol, Promotion};
use hadal_proto::ha::HaProtocol;
use hadal_quic::Responder;
use hadal_types::{Epoch, Tick};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of promotions shown in the web UI.
const PROMOTIONS_MAX: usize = 20;

/// The caller that requested a role change and receives its outcome.
pub(crate) enum Requester {
    Operator(Responder<AdminProtocol>),
    Peer(Responder<HaProtocol>),
}

/// Tracks which NameNode is active and which role changes are in progress.
pub(crate) struct ActiveRole {
    /// The failover controller, which is shared with the lease keeper.
    pub(crate) controller: SharedController,
    /// Commands from the controller that the role loop has not picked up yet.
    role_commands: RefCell<VecDeque<RoleCommand>>,
    /// Role changes in progress.
    commands: RefCell<BTreeMap<CommandId, Requester>>,
    next_command: Cell<u64>,
    /// Whether a handover is in progress. During a handover, accepted edits are completed and new
    /// calls wait.
    handing_over: Cell<bool>,
    /// A time from before the last look for notices on behalf of a client call.
    notices_read_at: Cell<Tick>,
    /// The NameNode that took over the role, and the time until which clients are redirected to it.
    successor: RefCell<Option<(String, Tick)>>,
    /// This NameNode's most recent promotions to active.
    promotions: RefCell<VecDeque<Promotion>>,
    /// The number of promotions since startup.
    pub(crate) elections: Cell<u64>,
    /// How often the namespace has been discarded since startup.
    pub(crate) reloads: Cell<u64>,
}

impl ActiveRole {
    pub(crate) fn new(controller: SharedController) -> Self {
        Self {
            controller,
            role_commands: RefCell::default(),
            commands: RefCell::default(),
            next_command: Cell::new(1),
            handing_over: Cell::new(false),
            notices_read_at: Cell::new(Tick(0)),
            successor: RefCell::default(),
            promotions: RefCell::default(),
            elections: Cell::new(0),
            reloads: Cell::new(0),
        }
    }

    /// Queues a command for the role loop and returns the queue length.
    pub(crate) fn push_role_command(&self, command: RoleCommand) -> usize {
        let mut role_commands = self.role_commands.borrow_mut();
        role_commands.push_back(command);
        role_commands.len()
    }

    /// Takes the next command for the role loop.
    pub(crate) fn take_role_command(&self) -> Option<RoleCommand> {
        self.role_commands.borrow_mut().pop_front()
    }

    /// Registers the caller that receives the outcome of a role change.
    pub(crate) fn begin_command(&self, requester: Requester) -> CommandId {
        let id = CommandId(self.next_command.get());
        self.next_command.set(id.0 + 1);
        self.commands.borrow_mut().insert(id, requester);
        id
    }

    /// Removes and returns the caller that is waiting for this role change.
    pub(crate) fn end_command(&self, id: CommandId) -> Option<Requester> {
        self.commands.borrow_mut().remove(&id)
    }

    /// Returns whether a handover is in progress.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.handing_over.get()
    }

    /// Marks the start or end of a handover.
    pub(crate) fn set_handing_over(&self, in_progress: bool) {
        self.handing_over.set(in_progress);
    }

    /// Returns whether this NameNode may serve as active, meaning that it holds the lease for this
    /// epoch and is not in a handover.
    pub(crate) fn may_serve(&self, now: Tick, epoch: Epoch) -> bool {
        !self.is_handing_over() && self.controller.read().may_serve(now, epoch)
    }

    /// Makes sure that the notices have been read since a call `arrived`. One look covers all calls
    /// that were waiting: a pause after it cannot make them stale, since they were sent before any
    /// write of a successor. `now` must not be in the future.
    #[inline]
    pub(crate) fn read_notices_since(&self, arrived: Tick, now: Tick) {
        if self.notices_read_at.get() <= arrived {
            self.notices_read_at.set(now);
            self.controller.read_notices(now);
        }
    }

    /// Redirects clients to the named NameNode until the given time, unless the JournalNodes report
    /// a different active NameNode.
    pub(crate) fn set_successor(&self, name: &str, until: Tick) {
        *self.successor.borrow_mut() = Some((name.to_owned(), until));
    }

    /// Returns the name of the NameNode that clients should try instead of this one, whose name is
    /// `local_name`. Prefers the active NameNode last reported by the JournalNodes, and falls back
    /// to the successor from a recent handover. Returns an empty string if there is neither.
    pub(crate) fn active_hint(&self, now: Tick, local_name: &str) -> String {
        let hint = self.controller.read().active_hint(now);
        if let Some(other) = hint.filter(|hint| hint.name != local_name) {
            return other.name;
        }
        let successor = self.successor.borrow();
        let named = successor.as_ref().filter(|(_, until)| now < *until);
        named.map(|(name, _)| name.clone()).unwrap_or_default()
    }

    /// Records a promotion for the web UI.
    pub(crate) fn note_promotion(&self, promotion: Promotion) {
        self.elections.update(|count| count + 1);
        let mut promotions = self.promotions.borrow_mut();
        if promotions.len() == PROMOTIONS_MAX {
            promotions.pop_front();
        }
        promotions.push_back(promotion);
    }

    /// Returns the most recent promotions, oldest first.
    pub(crate) fn promotions(&self) -> Vec<Promotion> {
        self.promotions.borrow().iter().cloned().collect()
    }
}

/// A command for the role loop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RoleCommand {
    /// Claim the journal and start serving.
    Claim,
    /// Leave the active role immediately.
    StepDown(StepDownReason),
    /// Finish the accepted edits, then hand the role over to the named NameNode.
    Handover { to: String, reason: String },
}
