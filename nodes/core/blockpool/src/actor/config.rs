//! Settings of an actor.

/// Periods and limits of an actor. The defaults are HDFS's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ActorConfig {
    /// Between heartbeats.
    pub heartbeat_interval_ms: u64,
    /// Between block reports.
    pub report_interval_ms: u64,
    /// The first block report comes within this time after the registration.
    pub report_initial_delay_ms: u64,
    /// Deletions are reported after this time at the latest.
    pub delete_report_interval_ms: u64,
    /// Before a failed version request is repeated, give or take a quarter.
    pub handshake_retry_ms: u64,
    /// Before a failed registration is repeated.
    pub register_retry_ms: u64,
    /// Before a NameNode that refused this DataNode is asked again: this time to twice as long. An operator may have fixed the
    /// cause there, and should not have to restart DataNodes then.
    pub refused_retry_ms: u64,
    /// Unacknowledged changes that are kept for one NameNode; with more, a block report replaces them.
    pub pending_max: usize,
    /// Changes in one incremental report.
    pub batch_max: usize,
    /// Block reports begin with a digest of the storage. Otherwise each is a full report.
    pub digest_reports: bool,
}

impl Default for ActorConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval_ms: 3_000,
            report_interval_ms: 6 * 3_600_000,
            report_initial_delay_ms: 0,
            delete_report_interval_ms: 300_000,
            handshake_retry_ms: 5_000,
            register_retry_ms: 1_000,
            refused_retry_ms: 30_000,
            pending_max: 100_000,
            batch_max: 10_000,
            digest_reports: true,
        }
    }
}
