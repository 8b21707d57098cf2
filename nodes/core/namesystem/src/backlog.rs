//! The work that edits and operations leave for later. None of it is journaled: a NameNode that
//! becomes active finds it again in the namespace.

mod lease_monitor;
pub(crate) mod rules;

use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_namespace::state::State;
use hadal_namespace::state::recount::Recounts;
use hadal_namespace::tree::Tree;
use hadal_namespace::walk::policy::PolicyWalk;
use hadal_proto::access_key::AccessKeyId;
use hadal_proto::delegation::KeySecret;
use hadal_types::{BlockId, Tick, TxId};
use lease_monitor::LeaseMonitor;
use rules::RuleSchedule;

/// The queues that operations fill and jobs drain.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) lease_monitor: LeaseMonitor,
    pub(crate) policy_walk: PolicyWalk,
    pub(crate) recounts: Recounts,
    pub(crate) rules: RuleSchedule,
    /// The groups that count toward the limit on concurrent encoding, and until when they count.
    pub(crate) encoding_slots: Vec<(BlockId, Tick)>,
    /// The txid of the last `Reclaim` edit this NameNode wrote.
    pub(crate) last_reclaim: TxId,
    /// The earliest time for the next `Reclaim` edit.
    pub(crate) next_reclaim: Tick,
    /// The secret for the next delegation token key, which the driver supplies in advance.
    pub(crate) token_secret: Option<KeySecret>,
    /// Like `token_secret`, for the next access key.
    pub(crate) access_key: Option<(AccessKeyId, KeySecret)>,
}

impl Backlog {
    pub(crate) fn new(tree: &Tree) -> Self {
        Self {
            policy_walk: PolicyWalk::new(tree),
            ..Self::default()
        }
    }

    /// Finds the work that the previous active NameNode left.
    pub(crate) fn take_over(&mut self, now: Tick, state: &State) {
        self.lease_monitor.start(now, state.leases());
        self.recounts = Recounts::of_all(state);
    }

    /// Drops all work except the policy walk, which standbys run too.
    pub(crate) fn step_down(&mut self, blocks: &mut BlockManager) {
        self.lease_monitor.stop(blocks);
        *self = Self {
            policy_walk: core::mem::take(&mut self.policy_walk),
            ..Self::default()
        };
    }
}
