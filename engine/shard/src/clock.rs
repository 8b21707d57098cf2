//! The machine's clocks and random numbers.

use hadal_env::{Clock, Random};
use hadal_types::Tick;
use nix::time::{ClockId, clock_gettime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The maximum length of a single sleep. The runtime's timers stop while the machine is suspended,
/// but deadlines use `CLOCK_BOOTTIME`, which keeps running. This cap limits how late a deadline can
/// fire after the machine resumes.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// The kernel's clocks, and a random number generator seeded by the kernel.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShardClock(());

impl ShardClock {
    /// Creates a handle to the clocks. The handle is stateless.
    #[must_use]
    pub fn new() -> Self {
        Self(())
    }
}

impl Clock for ShardClock {
    fn now(&self) -> Tick {
        let time = clock_gettime(ClockId::CLOCK_BOOTTIME)
            .expect("CLOCK_BOOTTIME is available since Linux 2.6.39");
        Tick(u64::try_from(Duration::from(time).as_nanos()).unwrap_or(u64::MAX))
    }

    fn wall_ms(&self) -> u64 {
        let since_1970 = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
    }

    async fn sleep_until(&self, deadline: Tick) {
        if deadline == Tick::NEVER {
            return std::future::pending().await;
        }
        loop {
            let now = self.now();
            if now >= deadline {
                return;
            }
            tokio::time::sleep(deadline.since(now).min(LONGEST_SLEEP)).await;
        }
    }
}

impl Random for ShardClock {
    fn random_u64(&self) -> u64 {
        // A ChaCha generator per thread, seeded and reseeded from the operating system.
        rand::random()
    }
}
