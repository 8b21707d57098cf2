//! A harness for tests with real processes. It runs a development cluster in a temporary directory,
//! drives it through the `hadal` command as a user would, and kills and restarts its nodes. The
//! tests are in `tests/`, and the benchmarks run their clusters with it too.

mod binary;
mod client;
mod cluster;
mod daemon;
mod disk;
mod frozen_thread;
pub mod kms;
mod load;
mod output;
mod pattern;
mod reaper;
mod replicas;
mod roles;
pub mod s3;
mod settings;
mod steps;
mod turn;
mod writer;

pub use binary::{built_hadal, example, hadal, hadal_s3, without_settings};
pub use client::{TestClient, refusal, write_file};
pub use cluster::TestCluster;
pub use daemon::daemon;
pub use disk::{ReadOnly, SmallDisk, may_mount};
pub use frozen_thread::FrozenThread;
pub use hadal_scratch::{Ports, Reaper};
pub use load::{CALLERS, Load, WARMUP_CHANGES};
pub use output::{Output, run};
pub use pattern::Pattern;
pub use reaper::processes;
pub use replicas::Replica;
pub use roles::Roles;
pub use steps::{assert_contains, await_success, await_text, find_files};
pub use test_support::Rng;
pub use turn::{Turn, take_turn};
pub use writer::Writer;

use std::time::{Duration, Instant};

/// The timeout for anything a test waits for. A healthy cluster only needs seconds, but this allows
/// for a busy machine with slow disks.
pub const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// The polling interval while waiting.
const POLL: Duration = Duration::from_millis(20);

/// Calls `probe` until it succeeds.
///
/// # Panics
///
/// Panics with the most recent error if `probe` does not succeed within `limit`.
pub fn eventually_within<T>(
    description: &str,
    limit: Duration,
    mut probe: impl FnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        match probe() {
            Ok(value) => return value,
            Err(reason) if Instant::now() > deadline => {
                panic!(
                    "{description}: still not true after {} s: {reason}",
                    limit.as_secs()
                )
            }
            Err(_) => std::thread::sleep(POLL),
        }
    }
}

/// Calls `probe` until it succeeds, and panics with its last error after [`WAIT_LIMIT`].
pub fn eventually<T>(description: &str, probe: impl FnMut() -> Result<T, String>) -> T {
    eventually_within(description, WAIT_LIMIT, probe)
}

/// Reports that the current test cannot run on this machine.
pub fn report_skipped(reason: &str) {
    let thread = std::thread::current();
    let line = format!("SKIPPED {}: {reason}\n", thread.name().unwrap_or("a test"));
    // The test harness would hide the output of `eprintln!`.
    drop(std::io::Write::write_all(
        &mut std::io::stderr(),
        line.as_bytes(),
    ));
}
