//! Limits the bandwidth used by balancer transfers. Corresponds to HDFS's `DataTransferThrottler`.

use hadal_types::Tick;
use parking_lot::{Mutex, MutexGuard};

/// The maximum transfer time that a single charge may cover, in milliseconds. Charging in small
/// steps lets a new rate take effect quickly.
const STEP_MS: u64 = 100;

/// The balancer bandwidth budget, shared by all of a DataNode's incoming and outgoing transfers.
pub(crate) struct BalanceBudget(Mutex<Budget>);

struct Budget {
    bytes_per_s: u64,
    /// The time at which all bytes charged so far will have been transferred at the configured
    /// rate.
    free_at: Tick,
}

impl BalanceBudget {
    pub(crate) fn new(bytes_per_s: u64) -> Self {
        Self(Mutex::new(Budget {
            bytes_per_s: bytes_per_s.max(1),
            free_at: Tick(0),
        }))
    }

    fn budget(&self) -> MutexGuard<'_, Budget> {
        self.0.lock()
    }

    pub(crate) fn bytes_per_s(&self) -> u64 {
        self.budget().bytes_per_s
    }

    pub(crate) fn set_bytes_per_s(&self, bytes_per_s: u64) {
        self.budget().bytes_per_s = bytes_per_s.max(1);
    }

    /// Charges up to `bytes` against the budget, but no more than can be transferred in `STEP_MS`.
    /// Returns the number of bytes charged and the time until which the caller must wait.
    pub(crate) fn charge(&self, now: Tick, bytes: u64) -> (u64, Tick) {
        let mut budget = self.budget();
        let rate = budget.bytes_per_s;
        let part = bytes.min((rate.saturating_mul(STEP_MS) / 1_000).max(1));
        let nanos = u128::from(part) * 1_000_000_000 / u128::from(rate);
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
        let from = budget.free_at.max(now);
        let free_at = Tick(from.0.saturating_add(nanos));
        budget.free_at = free_at;
        (part, free_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_share_the_budget_in_steps() {
        let budget = BalanceBudget::new(1_000_000);
        let now = Tick::from_ms(5_000);
        assert_eq!(
            budget.charge(now, 250_000),
            (100_000, Tick::from_ms(5_100)),
            "a charge is capped at one step"
        );
        assert_eq!(
            budget.charge(now, 50_000),
            (50_000, Tick::from_ms(5_150)),
            "the second charge queues after the first"
        );
        // Unused bandwidth does not accumulate.
        let later = Tick::from_ms(9_000);
        assert_eq!(budget.charge(later, 1_000), (1_000, Tick::from_ms(9_001)));
        budget.set_bytes_per_s(10_000_000);
        assert_eq!(
            budget.charge(later, u64::MAX),
            (1_000_000, Tick::from_ms(9_101))
        );
        budget.set_bytes_per_s(0);
        assert_eq!(budget.bytes_per_s(), 1);
        assert_eq!(budget.charge(later, 5).0, 1);
    }
}
