//! Controller settings.

use alloc::string::String;
use alloc::vec::Vec;

/// The default duration of the lease that JournalNodes grant to the active NameNode.
///
/// If the active NameNode is killed, another one takes over after about this long. A shorter lease
/// would expire spuriously on hosts where threads sometimes wait a long time to be scheduled.
pub const LEASE_TTL_MS: u32 = 250;
/// The default interval between lease renewals. It is short enough for a lease to survive two lost
/// messages.
pub const RENEW_INTERVAL_MS: u64 = 50;

/// The shortest timeout for a call to a JournalNode. A response that is too late to renew the lease
/// still reveals the round-trip time, which the operator needs to know.
const CALL_TIMEOUT_MIN_MS: u64 = 2_000;

/// Settings for a [`super::Controller`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerConfig {
    /// This NameNode's node ID.
    pub name: String,
    /// The node IDs of the other NameNodes.
    pub peers: Vec<String>,
    /// The node IDs of all JournalNodes. [`super::Jn`] is an index into this list.
    pub journalnodes: Vec<String>,
    /// The value of `NamespaceInfo::namespace_id`.
    pub namespace_id: u64,
    /// Whether this is the cluster's only NameNode. If so, it claims the journal immediately and
    /// serves without a lease.
    pub alone: bool,
    /// Whether the journal is a shared directory, in which case there are no JournalNodes to grant
    /// a lease. Only operators can move the active role, and fencing prevents two NameNodes from
    /// writing at once.
    pub shared_directory: bool,
    /// Whether this NameNode is listed in `ha.observers`.
    pub starts_as_observer: bool,
    /// Whether to stand for election without an operator command (`ha.automatic`).
    pub automatic: bool,
    /// A durable count of how many times this NameNode has started. It forms the upper 32 bits of
    /// the lease term, so that responses meant for an earlier process never match the current term.
    pub starts: u64,
    /// The lease duration, as measured by the JournalNodes' clocks.
    pub lease_ttl_ms: u32,
    /// The maximum interval between lease renewals. It is shortened if the round trip takes up much
    /// of the lease. A standby polls for the current active at this interval.
    pub renew_interval_ms: u64,
    /// The interval between health probes of a peer.
    pub probe_interval_ms: u64,
    /// The number of consecutive failed health checks that make a NameNode unhealthy. A single
    /// failure, such as after a long pause, does not cause a failover.
    pub bad_probes: u32,
    /// If there is no health report for this long, the serving thread is considered hung and this
    /// NameNode steps down. The lease alone would not reveal a hang, because a different thread
    /// renews it.
    pub hang_ms: u64,
    /// How long a peer must have been healthy before an unhealthy active yields to it. After a
    /// fault that affects both NameNodes, one of them recovers slightly earlier than the other.
    /// That difference must not cause a failover.
    pub peer_settle_ms: u64,
    /// How long a NameNode that stepped down because it was unhealthy waits before standing for
    /// election again. The delay doubles each time this happens.
    pub rejoin_ms: u64,
    /// The maximum rejoin delay. `rejoin_ms` stops doubling at this value.
    pub rejoin_max_ms: u64,
    /// The timeout for an operator command or a handover. This is shorter than the 15 s that
    /// `haadmin` waits, so that `haadmin` receives the reason for a failure.
    pub command_timeout_ms: u64,
}

impl ControllerConfig {
    /// Returns whether this NameNode serves without a lease.
    pub(super) fn leaseless(&self) -> bool {
        self.alone || self.shared_directory
    }

    /// Returns how long the driver should wait for a JournalNode's response.
    #[must_use]
    pub fn call_timeout_ms(&self) -> u64 {
        u64::from(self.lease_ttl_ms).max(CALL_TIMEOUT_MIN_MS)
    }

    /// Creates a configuration with default settings. `alone` is set if there are no peers.
    #[must_use]
    pub fn new(name: String, peers: Vec<String>, journalnodes: Vec<String>) -> Self {
        Self {
            name,
            alone: peers.is_empty(),
            peers,
            journalnodes,
            shared_directory: false,
            starts_as_observer: false,
            namespace_id: 0,
            automatic: true,
            starts: 1,
            lease_ttl_ms: LEASE_TTL_MS,
            renew_interval_ms: RENEW_INTERVAL_MS,
            probe_interval_ms: 1_000,
            bad_probes: 3,
            hang_ms: 10_000,
            peer_settle_ms: 10_000,
            rejoin_ms: 10_000,
            rejoin_max_ms: 60_000,
            command_timeout_ms: 13_000,
        }
    }
}
