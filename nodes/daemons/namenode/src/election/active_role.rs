//! Who is active, as far as this NameNode is concerned: the controller that decides it, the orders it gave, and role changes that
//! somebody waits for.

use super::controller::SharedController;
use hadal_failover::{CommandId, StepDownReason};
use hadal_proto::admin::{AdminProtocol, Promotion};
use hadal_proto::ha::HaProtocol;
use hadal_quic::Responder;
use hadal_types::{Epoch, HaState, Tick};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

/// How many promotions the web page can show.
const PROMOTIONS_MAX: usize = 20;

/// Who asked for a role change and gets its outcome.
pub(crate) enum Requester {
    Operator(Responder<AdminProtocol>),
    Peer(Responder<HaProtocol>),
}

/// The active role: who has it, and what is under way to change that.
pub(crate) struct ActiveRole {
    /// Decides. The lease keeper has it, too.
    pub(crate) controller: SharedController,
    /// Orders of the controller that the role loop has not taken yet.
    orders: RefCell<VecDeque<Order>>,
    /// Role changes under way.
    commands: RefCell<BTreeMap<CommandId, Requester>>,
    next_command: Cell<u64>,
    /// The role is being handed over: accepted edits are finished, new calls wait.
    handing_over: Cell<bool>,
    /// The NameNode the role was handed to, and until when clients are pointed to it.
    successor: RefCell<Option<(String, Tick)>>,
    /// How this NameNode became active the last times.
    promotions: RefCell<VecDeque<Promotion>>,
}

impl ActiveRole {
    pub(crate) fn new(controller: SharedController) -> Self {
        Self {
            controller,
            orders: RefCell::default(),
            commands: RefCell::default(),
            next_command: Cell::new(1),
            handing_over: Cell::new(false),
            successor: RefCell::default(),
            promotions: RefCell::default(),
        }
    }

    /// Queues an order for the role loop. Returns how many wait.
    pub(crate) fn push_order(&self, order: Order) -> usize {
        let mut orders = self.orders.borrow_mut();
        orders.push_back(order);
        orders.len()
    }

    /// The next order for the role loop.
    pub(crate) fn take_order(&self) -> Option<Order> {
        self.orders.borrow_mut().pop_front()
    }

    /// Notes who gets the outcome of a role change.
    pub(crate) fn begin_command(&self, requester: Requester) -> CommandId {
        let id = CommandId(self.next_command.get());
        self.next_command.set(id.0 + 1);
        self.commands.borrow_mut().insert(id, requester);
        id
    }

    /// Who gets the outcome of this role change, once.
    pub(crate) fn end_command(&self, id: CommandId) -> Option<Requester> {
        self.commands.borrow_mut().remove(&id)
    }

    /// Whether the role is being handed over.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.handing_over.get()
    }

    /// Begins or ends a hand-over.
    pub(crate) fn set_handing_over(&self, begins: bool) {
        self.handing_over.set(begins);
    }

    /// Whether this NameNode may answer as the active one: it holds the lease in this epoch and does not hand the role over.
    pub(crate) fn may_serve(&self, now: Tick, epoch: Epoch) -> bool {
        !self.is_handing_over() && self.controller.read().may_serve(now, epoch)
    }

    /// Points clients to this NameNode until then, unless the JournalNodes name another.
    pub(crate) fn set_successor(&self, name: &str, until: Tick) {
        *self.successor.borrow_mut() = Some((name.to_owned(), until));
    }

    /// The active NameNode as the JournalNodes last named it, if that is not `own`, else the successor of a recent hand-over.
    /// Empty when none is known.
    pub(crate) fn active_hint(&self, now: Tick, own: &str) -> String {
        let hint = self.controller.read().active_hint(now);
        if let Some(other) = hint.filter(|hint| hint.name != own) {
            return other.name;
        }
        let successor = self.successor.borrow();
        let named = successor.as_ref().filter(|(_, until)| now < *until);
        named.map(|(name, _)| name.clone()).unwrap_or_default()
    }

    /// Keeps a promotion for the web page.
    pub(crate) fn note_promotion(&self, promotion: Promotion) {
        let mut promotions = self.promotions.borrow_mut();
        if promotions.len() == PROMOTIONS_MAX {
            promotions.pop_front();
        }
        promotions.push_back(promotion);
    }

    /// The last promotions, the oldest first.
    pub(crate) fn promotions(&self) -> Vec<Promotion> {
        self.promotions.borrow().iter().cloned().collect()
    }
}

/// An order to the role loop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    /// Claim the journal and serve.
    Claim,
    /// Leave the active role at once.
    StepDown(StepDownReason),
    /// Finish what was accepted, then leave the role to this NameNode.
    HandOver { to: String, reason: String },
    /// Become standby or observer.
    Follow(HaState),
}
