//! The lease, heartbeat and scan intervals that the daemons use in a run.

use crate::rng::Rng;
use crate::scenario::Run;
use hadal_blockpool::{ActorConfig, ScannerConfig};
use hadal_blocks::BlockConfig;
use hadal_namenode::HaSettings;

/// The number of renewals per lease duration. Matches the default.
const RENEWALS: u32 = 5;

/// The intervals for a run. They vary by seed, to expose logic that only works for one particular
/// setting. Longer intervals also make an idle cluster cheaper to simulate.
#[derive(Clone, Copy, Debug)]
pub(in crate::scenarios) struct Intervals {
    lease_ttl_ms: u32,
    heartbeat_ms: u64,
    /// The number of missed heartbeats after which a DataNode is considered stale.
    stale_beats: u64,
    /// The number after which it is considered dead.
    dead_beats: u64,
    /// The interval between full block scans, in milliseconds.
    scan_ms: u64,
    /// The interval between comparisons of the data directories with the replica map, in
    /// milliseconds.
    compare_ms: u64,
    /// How long a block token key is used for signing, in milliseconds.
    token_life_ms: u64,
    /// How long a file stays open after its writer disappears, in milliseconds.
    lease_hard_limit_ms: u64,
}

/// The shortest intervals. They combine the default lease duration with frequent heartbeats, so
/// that even a short run has plenty of activity.
pub(in crate::scenarios) const QUICK: Intervals = Intervals {
    lease_ttl_ms: hadal_failover::LEASE_TTL_MS,
    heartbeat_ms: 500,
    stale_beats: 4,
    dead_beats: 10,
    scan_ms: 60_000,
    compare_ms: 20_000,
    token_life_ms: 60_000,
    lease_hard_limit_ms: 3_600_000,
};

/// The default intervals for detecting that a DataNode is down.
pub(super) const PRODUCTION: Intervals = Intervals {
    lease_ttl_ms: 3_000,
    heartbeat_ms: 3_000,
    stale_beats: 10,
    dead_beats: 210,
    token_life_ms: 3_600_000,
    ..QUICK
};

/// A lease that outlasts the time in which a silent active NameNode must be replaced.
pub(super) const LONG_LEASE: Intervals = Intervals {
    lease_ttl_ms: 6_000,
    ..PRODUCTION
};

impl Intervals {
    /// Chooses the intervals for a run. Long runs get random intervals. Short runs and runs with a
    /// planted fault get the shortest ones, because longer intervals would leave too little time to
    /// exercise anything.
    pub(super) fn from_rng(run: &Run<'_>, rng: &mut Rng) -> Self {
        if run.duration <= super::workload::BUSY_TIME || run.planted.is_some() {
            return QUICK;
        }
        // The intervals scale by powers of two, except that the lease is capped at three seconds.
        let scale = rng.below(3);
        Self {
            lease_ttl_ms: [hadal_failover::LEASE_TTL_MS, 600, 1_200, 3_000][rng.below(4) as usize],
            heartbeat_ms: QUICK.heartbeat_ms << rng.below(3),
            scan_ms: QUICK.scan_ms << scale,
            compare_ms: QUICK.compare_ms << scale,
            ..QUICK
        }
    }

    /// Shortens the periods that normally last hours, so that they elapse several times in a few
    /// minutes.
    pub(super) fn for_year_scenario(self) -> Self {
        Self {
            // Keys must outlive the dead node interval. Otherwise, a DataNode could be out of
            // contact for a key's whole lifetime without being declared dead.
            token_life_ms: 3 * self.dead_beats * self.heartbeat_ms,
            lease_hard_limit_ms: 120_000,
            ..self
        }
    }

    pub(super) fn token_life_ms(self) -> u64 {
        self.token_life_ms
    }

    pub(super) fn lease_hard_limit_ms(self) -> u64 {
        self.lease_hard_limit_ms
    }

    /// Returns the duration of the active NameNode's lease, which both NameNodes and JournalNodes
    /// use.
    pub(super) fn lease_ttl_ms(self) -> u32 {
        self.lease_ttl_ms
    }

    pub(super) fn ha(self, base: HaSettings) -> HaSettings {
        HaSettings {
            lease_ttl_ms: self.lease_ttl_ms,
            renew_interval_ms: u64::from(self.lease_ttl_ms / RENEWALS),
            ..base
        }
    }

    pub(super) fn blocks(self, base: BlockConfig) -> BlockConfig {
        BlockConfig {
            heartbeat_interval_ms: self.heartbeat_ms,
            stale_interval_ms: self.stale_beats * self.heartbeat_ms,
            dead_interval_ms: self.dead_beats * self.heartbeat_ms,
            replication_interval_ms: self.heartbeat_ms,
            ..base
        }
    }

    pub(super) fn actor(self, base: ActorConfig) -> ActorConfig {
        ActorConfig {
            heartbeat_interval_ms: self.heartbeat_ms,
            ..base
        }
    }

    pub(super) fn scanner(self, base: ScannerConfig) -> ScannerConfig {
        ScannerConfig {
            period_ms: self.scan_ms,
            directory_interval_ms: self.compare_ms,
            ..base
        }
    }
}
