//! Settings of the controller.

use alloc::string::String;
use alloc::vec::Vec;

/// How long a JournalNode grants the lease of the active role, by default.
///
/// A killed NameNode is replaced after about this long. Shorter leases would lapse on hosts where a thread sometimes waits long for a
/// processor.
pub const LEASE_TTL_MS: u32 = 250;
/// Interval between two renewals, by default: a lease outlives two lost messages.
pub const RENEW_INTERVAL_MS: u64 = 50;

/// Settings of a [`super::Controller`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerConfig {
    /// Node id of this NameNode.
    pub name: String,
    /// Node ids of the other NameNodes.
    pub peers: Vec<String>,
    /// Node ids of all JournalNodes. [`super::Jn`] is an index into this list.
    pub journalnodes: Vec<String>,
    /// `NamespaceInfo::namespace_id`.
    pub namespace_id: u64,
    /// This is the only NameNode of the cluster. It claims the journal at once and serves without a lease.
    pub alone: bool,
    /// The journal is a shared directory, so there are no JournalNodes to grant a lease. Only operators move the active role, and
    /// fencing keeps two NameNodes from writing.
    pub shared_directory: bool,
    /// Stand for election without an operator's command (`ha.automatic`).
    pub automatic: bool,
    /// How often this NameNode was started: a durable count. It is the upper half of the lease's term, so that answers to an earlier
    /// process never match.
    pub starts: u64,
    /// Duration of the lease on the JournalNodes' clocks.
    pub lease_ttl_ms: u32,
    /// Interval between two renewals, and between two questions of a standby about who is active.
    pub renew_interval_ms: u64,
    /// Interval between two questions about a peer's health.
    pub probe_interval_ms: u64,
    /// This many failed health checks in a row make a NameNode unhealthy. One alone, as after a long pause, moves no role.
    pub bad_probes: u32,
    /// After this time without a health report the serving thread is taken for hung, and this NameNode steps down. The lease alone
    /// would not show it, because another thread renews it.
    pub hang_ms: u64,
    /// A peer that has been behind the journal for longer than this does not get the role.
    pub peer_lag_ms: u64,
    /// After this time a NameNode that gave the role up for ill health stands for election again. The time doubles with each
    /// repetition ...
    pub rejoin_ms: u64,
    /// ... up to this.
    pub rejoin_max_ms: u64,
    /// Time limit for an operator's command or a hand-over. Less than the 15 s that `haadmin` waits, so that it gets the reason.
    pub command_timeout_ms: u64,
}

impl ControllerConfig {
    /// Whether it serves without a lease.
    pub(super) fn leaseless(&self) -> bool {
        self.alone || self.shared_directory
    }

    /// The defaults. Without peers `alone` is set.
    #[must_use]
    pub fn new(name: String, peers: Vec<String>, journalnodes: Vec<String>) -> Self {
        Self {
            name,
            alone: peers.is_empty(),
            peers,
            journalnodes,
            shared_directory: false,
            namespace_id: 0,
            automatic: true,
            starts: 1,
            lease_ttl_ms: LEASE_TTL_MS,
            renew_interval_ms: RENEW_INTERVAL_MS,
            probe_interval_ms: 1_000,
            bad_probes: 3,
            hang_ms: 10_000,
            peer_lag_ms: 2_000,
            rejoin_ms: 10_000,
            rejoin_max_ms: 60_000,
            command_timeout_ms: 13_000,
        }
    }
}
