//! Tests with real processes: a development cluster in a temporary directory, used through the `hadal` command as a
//! user would. Its nodes are killed and restarted. The tests are in `tests/`.

mod binary;
mod client;
mod cluster;
mod daemon;
mod disk;
mod frozen_thread;
mod load;
mod output;
mod pattern;
mod ports;
mod random;
mod reaper;
mod replicas;
mod roles;
mod settings;
mod turn;
mod writer;

pub use binary::{example, hadal, without_settings};
pub use client::{TestClient, refusal};
pub use cluster::TestCluster;
pub use daemon::daemon;
pub use disk::{ReadOnly, SmallDisk};
pub use frozen_thread::FrozenThread;
pub use load::{BUSY, CALLERS, Load};
pub use output::{Output, run};
pub use pattern::Pattern;
pub use ports::Ports;
pub use random::Random;
pub use reaper::{Reaper, processes};
pub use replicas::Replica;
pub use roles::Roles;
pub use turn::{Turn, take_turn};
pub use writer::Writer;

use std::time::{Duration, Instant};

/// Whatever a test waits for must happen within this time, even on a busy machine with slow disks. A healthy cluster
/// takes seconds.
pub const SOON: Duration = Duration::from_secs(120);
/// The interval between two checks while waiting.
const POLL: Duration = Duration::from_millis(20);

/// Calls `probe` until it succeeds.
///
/// # Panics
///
/// When it does not succeed within `limit`. The message contains the last reason.
pub fn eventually<T>(
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        match probe() {
            Ok(answer) => return answer,
            Err(reason) if Instant::now() > deadline => {
                panic!("{what}: not so after {} s: {reason}", limit.as_secs())
            }
            Err(_) => std::thread::sleep(POLL),
        }
    }
}
