//! Memory limits, with either version of cgroups.

use crate::hdfs::disks::Undo;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::PathBuf;

/// A cgroup for one process, which is removed once the process has exited.
pub(super) struct Cgroup {
    dir: PathBuf,
    _removal: Undo,
}

impl Cgroup {
    pub(super) fn create(node: &str, bytes: u64) -> Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let (parent, limit, swap) = match own.lines().find_map(|it| it.split_once(":memory:")) {
            Some((_, path)) => (
                format!("/sys/fs/cgroup/memory{path}"),
                "memory.limit_in_bytes",
                "memory.swappiness",
            ),
            // In version 2, only the root can have both processes and children with limits.
            None => ("/sys/fs/cgroup".into(), "memory.max", "memory.swap.max"),
        };
        let dir = PathBuf::from(format!(
            "{parent}/hadal-bench-{}-{node}",
            std::process::id()
        ));
        let help = || {
            format!(
                "cannot set up {}: this needs root and the memory controller",
                dir.display()
            )
        };
        fs::create_dir(&dir).with_context(help)?;
        let removal = Undo::new(
            r#"for _ in $(seq 100); do rmdir "$1" 2>/dev/null && break; sleep 0.1; done"#,
            &dir,
        )?;
        fs::write(dir.join(limit), bytes.to_string()).with_context(help)?;
        if dir.join(swap).exists() {
            fs::write(dir.join(swap), "0").with_context(help)?;
        }
        Ok(Self {
            dir,
            _removal: removal,
        })
    }

    /// The file that lists the members. Writing a process ID to it adds one.
    pub(super) fn members(&self) -> PathBuf {
        self.dir.join("cgroup.procs")
    }

    /// Returns the peak resident memory since the last call, in MiB. Fails if the process is gone.
    pub(super) fn take_peak(&self) -> Result<u64> {
        let members = fs::read_to_string(self.members())?;
        ensure!(!members.is_empty(), "it was killed, or has exited");
        let peak_kib = |pid| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            fs::write(format!("/proc/{pid}/clear_refs"), "5").ok()?;
            status
                .split_once("VmHWM:")?
                .1
                .split_whitespace()
                .next()?
                .parse::<u64>()
                .ok()
        };
        Ok(members
            .lines()
            .filter_map(peak_kib)
            .max()
            .context("it is exiting")?
            >> 10)
    }
}
