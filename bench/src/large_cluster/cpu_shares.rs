//! How the processes shared the CPUs. In a real cluster, each would have its own.

use crate::report::number;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Instant;

const CONSUMERS: [&str; 4] = ["fake DataNodes and clients", "nn1", "nn2", "JournalNodes"];

/// The CPU seconds that each of [`CONSUMERS`] has used so far.
pub(super) struct CpuReading {
    pub(super) at: Instant,
    pub(super) used: [f64; CONSUMERS.len()],
}

/// The CPU seconds that each of [`CONSUMERS`] used in a part of an event.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CpuShares {
    period: String,
    seconds: f64,
    used: [f64; CONSUMERS.len()],
}

impl CpuShares {
    pub(super) fn between(period: &str, before: &CpuReading, after: &CpuReading) -> Self {
        Self {
            period: period.into(),
            seconds: (after.at - before.at).as_secs_f64(),
            used: std::array::from_fn(|it| after.used[it] - before.used[it]),
        }
    }
}

impl fmt::Display for CpuShares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total: f64 = self.used.iter().sum();
        let shares = CONSUMERS
            .iter()
            .zip(self.used)
            .map(|(name, used)| format!("{name} {:.0}%", used / total * 100.0));
        write!(
            f,
            "{}: {} CPU seconds in {} s ({})",
            self.period,
            number(total),
            number(self.seconds),
            shares.collect::<Vec<_>>().join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn shares_cover_only_their_period() {
        let before = CpuReading {
            at: Instant::now(),
            used: [90.0, 1.0, 7.0, 0.0],
        };
        let after = CpuReading {
            at: before.at + Duration::from_secs(6),
            used: [93.0, 7.0, 7.0, 1.0],
        };
        assert_eq!(
            CpuShares::between("failover", &before, &after).to_string(),
            "failover: 10.0 CPU seconds in 6.00 s (fake DataNodes and clients 30%, nn1 60%, nn2 0%, JournalNodes 10%)"
        );
    }
}
