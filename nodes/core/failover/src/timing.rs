//! Lease timing, derived from the lease duration and the round-trip time to the JournalNodes.

use core::fmt;

/// The interval at which a JournalNode repeats a notice. A paused host drops packets once its queue
/// is full, so a later copy must follow soon after it resumes.
pub(crate) const NOTICE_INTERVAL_MS: u64 = 50;
/// How long a notice is repeated for a NameNode that stays silent, and may be gone for good.
pub(crate) const NOTICE_LIFETIME_MS: u64 = 24 * 3_600_000;

/// The percentage of the lease duration that its holder relies on. If the holder's clock runs 5%
/// slow and the JournalNode's runs 5% fast, the safe limit is 0.95 / 1.05 = 90.5%.
pub(crate) const VALIDITY_PERCENT: u64 = 90;
/// How long after its last renewal a silent active NameNode is replaced, unless the lease is longer.
/// Retransmissions back off exponentially, so a cut of one second can cause up to two of silence.
pub const SILENCE_MS: u64 = 2_000;
/// The minimum interval between renewals, even if a round trip takes up almost the entire lease.
const RENEW_INTERVAL_MIN_MS: u64 = 10;
/// A lease should last at least this many round trips, so that it survives a retransmission.
const ROUND_TRIPS_PER_LEASE: u64 = 4;

/// A lease duration and the round-trip time of a renewal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaseTiming {
    /// The lease duration (`ha.lease_ttl`).
    pub ttl_ms: u64,
    /// How long a majority of JournalNodes takes to respond to a call.
    pub round_trip_ms: u64,
}

/// How well a lease duration suits a network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseFit {
    /// The lease survives lost packets.
    Ample,
    /// The lease can be held, but a single lost packet may end it.
    Tight,
    /// The lease expires before its renewal is answered.
    TooShort,
}

impl LeaseTiming {
    /// Returns how well the lease duration suits the round-trip time.
    #[must_use]
    pub fn fit(self) -> LeaseFit {
        if self.slack_ms() <= RENEW_INTERVAL_MIN_MS {
            LeaseFit::TooShort
        } else if self.ttl_ms < ROUND_TRIPS_PER_LEASE * self.round_trip_ms {
            LeaseFit::Tight
        } else {
            LeaseFit::Ample
        }
    }

    /// Returns the interval between renewals. It is shorter than `configured_ms` if the lease would
    /// otherwise not survive two lost renewals.
    pub(crate) fn renew_interval_ms(self, configured_ms: u64) -> u64 {
        configured_ms.min((self.slack_ms() / 3).max(RENEW_INTERVAL_MIN_MS))
    }

    /// Returns how long a candidate waits for a majority of grants. Waiting longer than necessary
    /// would prolong a split vote, and a grant that arrives after the lease has expired is useless.
    pub(crate) fn election_timeout_ms(self) -> u64 {
        (self.ttl_ms / 2 + 2 * self.round_trip_ms).min(self.validity_ms())
    }

    fn validity_ms(self) -> u64 {
        self.ttl_ms * VALIDITY_PERCENT / 100
    }

    /// Returns how much of a lease is left when its grant arrives.
    fn slack_ms(self) -> u64 {
        self.validity_ms().saturating_sub(self.round_trip_ms)
    }
}

/// Describes the timing, and suggests a fix unless the fit is [`LeaseFit::Ample`].
impl fmt::Display for LeaseTiming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            ttl_ms,
            round_trip_ms,
        } = *self;
        write!(
            f,
            "the round trip to a majority of JournalNodes takes {round_trip_ms} ms, and the active lease lasts {ttl_ms} ms"
        )?;
        if self.fit() != LeaseFit::Ample {
            let needed_ms = (ROUND_TRIPS_PER_LEASE * round_trip_ms).next_multiple_of(100);
            write!(f, ": raise ha.lease_ttl to at least {needed_ms} ms")?;
        }
        Ok(())
    }
}
