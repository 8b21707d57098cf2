//! Reads the counters of the block device beneath a directory.

use anyhow::{Context, Result};
use rustix::fs::{major, minor, syncfs};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// A device is idle if it writes and discards less than [`IDLE_BYTES`] in this time.
const IDLE_INTERVAL: Duration = Duration::from_millis(300);
/// This leaves room for the daemons' logs and probes.
const IDLE_BYTES: u64 = 4 << 20;
/// After a large deletion, discards can occupy a device for 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a device has done since boot.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Counters {
    /// The completed reads and writes.
    pub(crate) requests: u64,
    /// The bytes written or discarded.
    changed_bytes: u64,
    in_flight: u64,
}

impl Counters {
    pub(crate) fn read(dir: &Path) -> Result<Self> {
        let device = dir.metadata()?.dev();
        let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
        let text = fs::read_to_string(&path)
            .with_context(|| format!("cannot read {path}: --dir must be on a block device"))?;
        Self::parse(&text).with_context(|| format!("cannot parse {path}"))
    }

    /// See `Documentation/block/stat.rst` in the kernel's sources.
    fn parse(text: &str) -> Option<Self> {
        let field = |index| text.split_whitespace().nth(index)?.parse::<u64>().ok();
        Some(Self {
            requests: field(0)? + field(4)?,
            changed_bytes: (field(6)? + field(13)?) * 512,
            in_flight: field(8)?,
        })
    }

    fn is_idle_since(&self, before: &Self) -> bool {
        self.in_flight == 0 && self.changed_bytes - before.changed_bytes < IDLE_BYTES
    }
}

/// Writes back the dirty pages of the file system that holds `dir`.
pub(crate) fn write_back(dir: &Path) -> Result<()> {
    syncfs(File::open(dir)?).with_context(|| format!("cannot sync {}", dir.display()))
}

/// Waits for the writeback and the discards that the last measurement left behind. They would slow
/// the next one, and only a system that syncs. Without counters, as on Btrfs, this only writes back.
pub(crate) fn wait_until_idle(dir: &Path) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < IDLE_TIMEOUT {
        write_back(dir)?;
        let Ok(before) = Counters::read(dir) else {
            return Ok(());
        };
        std::thread::sleep(IDLE_INTERVAL);
        if Counters::read(dir)?.is_idle_since(&before) {
            return Ok(());
        }
    }
    eprintln!(
        "hadal-bench: the device of {} stays busy, so the next result may be too low",
        dir.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_discards_and_pending_requests_keep_a_device_busy() {
        let parse = |text| Counters::parse(text).unwrap();
        let before = parse("  7 0 56 1  5 0 40 1  0 2 2  1 0 8 0  3 0\n");
        assert_eq!(before.requests, 12);
        for (now, is_idle) in [
            ("9 0 99999 1  6 0 48 1  0 2 2  1 0 8 0  3 0", true),
            ("7 0 56 1  6 0 99999 1  0 2 2  1 0 8 0  3 0", false),
            ("7 0 56 1  5 0 40 1  0 2 2  2 0 99999 0  3 0", false),
            ("7 0 56 1  5 0 40 1  1 2 2  1 0 8 0  3 0", false),
        ] {
            assert_eq!(parse(now).is_idle_since(&before), is_idle, "{now}");
        }
        assert_eq!(Counters::parse("7 0 56"), None);
    }
}
