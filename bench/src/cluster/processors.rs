//! Pins the processes under test to CPUs.

use super::Cluster;
use crate::cpu::confine;
use anyhow::{Context, Result, bail, ensure};
use hadal_shard::Cores;
use std::process::Command;

/// Undoes [`Cluster::isolate`] for this process, so that it and any processes it spawns later can
/// run on all CPUs.
///
/// # Errors
/// Returns any error from the kernel.
pub fn use_all_processors() -> Result<()> {
    confine(own_pid()?, &Cores.processors())
}

fn own_pid() -> Result<i32> {
    Ok(i32::try_from(std::process::id())?)
}

impl Cluster {
    /// Pins a daemon to one CPU. Pins all other benchmark processes, including this one, to the
    /// remaining CPUs. Also switches the daemon to batch scheduling, so that its threads do not
    /// preempt each other on wakeup. Returns the daemon's process ID.
    ///
    /// # Errors
    /// Fails if there is only one CPU, the daemon is not running, or `chrt` (util-linux) is
    /// missing.
    pub fn isolate(&self, id: &str) -> Result<i32> {
        let processors = Cores.processors();
        let [dedicated, rest @ ..] = &processors[..] else {
            bail!("cannot determine this machine's CPUs");
        };
        ensure!(!rest.is_empty(), "this benchmark needs at least two CPUs");
        let mut isolated = None;
        for process in self.query_processes()? {
            let Some(pid) = process.pid else { continue };
            if process.id == id {
                isolated = Some(pid);
                confine(pid, &[*dedicated])?;
            } else {
                confine(pid, rest)?;
            }
        }
        confine(own_pid()?, rest)?;
        let pid = isolated.with_context(|| format!("{id} is not running"))?;
        let policy = ["--batch", "--all-tasks", "--pid", "0", &pid.to_string()];
        let set = Command::new("chrt").args(policy).output();
        let set = set.context("cannot run chrt (util-linux)")?;
        ensure!(set.status.success(), "chrt failed: {set:?}");
        Ok(pid)
    }
}
