//! Measures the CPU time of this process and of other processes.

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::unistd::{Pid, SysconfVar, sysconf};
use std::collections::BTreeMap;

/// Returns the user and system time that this process has used, in seconds. Covers all threads,
/// including the kernel's I/O workers.
///
/// # Errors
/// Returns any error from the kernel.
pub fn own_cpu_seconds() -> Result<f64> {
    cpu_seconds(UsageWho::RUSAGE_SELF)
}

/// Like [`own_cpu_seconds`], but for the child processes that have been waited for.
pub(crate) fn children_cpu_seconds() -> Result<f64> {
    cpu_seconds(UsageWho::RUSAGE_CHILDREN)
}

fn cpu_seconds(who: UsageWho) -> Result<f64> {
    let usage = getrusage(who)?;
    let us = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Ok(us as f64 / 1e6)
}

/// Returns the user and system time that process `pid` has used, in seconds, accurate to one clock
/// tick (10 ms).
///
/// # Errors
/// Fails if the process has exited.
pub fn process_seconds(pid: i32) -> Result<f64> {
    let path = format!("/proc/{pid}/stat");
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    let ticks = parse_ticks(&text).with_context(|| format!("no CPU times found in {path}"))?;
    let per_second = sysconf(SysconfVar::CLK_TCK)?.unwrap_or(100);
    Ok(ticks as f64 / per_second as f64)
}

/// Restricts a process to the given CPUs. Threads that it spawns later inherit the restriction.
///
/// # Errors
/// Fails if the process has exited.
pub fn confine(pid: i32, processors: &[usize]) -> Result<()> {
    let mut set = CpuSet::new();
    for processor in processors {
        set.set(*processor)?;
    }
    let tasks = format!("/proc/{pid}/task");
    for task in std::fs::read_dir(&tasks).with_context(|| format!("cannot read {tasks}"))? {
        let thread = task?.file_name().to_string_lossy().parse()?;
        match sched_setaffinity(Pid::from_raw(thread), &set) {
            // The thread may have exited in the meantime.
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The CPU time that each thread of a process has used, in seconds.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ThreadTimes(BTreeMap<String, f64>);

impl ThreadTimes {
    /// Reads `/proc/PID/task/*/schedstat`, whose first field is the CPU time in nanoseconds.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub fn read(pid: i32) -> Result<Self> {
        let tasks = format!("/proc/{pid}/task");
        let mut times = BTreeMap::new();
        for task in std::fs::read_dir(&tasks).with_context(|| format!("cannot read {tasks}"))? {
            let task = task?.path();
            // The thread may have exited in the meantime.
            let (Ok(stat), Ok(name)) = (
                std::fs::read_to_string(task.join("schedstat")),
                std::fs::read_to_string(task.join("comm")),
            ) else {
                continue;
            };
            let cpu_time = stat
                .split(' ')
                .next()
                .and_then(|cpu_time| cpu_time.parse().ok());
            let cpu_time: u64 = cpu_time
                .with_context(|| format!("cannot parse schedstat in {}", task.display()))?;
            let id = task.file_name().unwrap_or_default().to_string_lossy();
            times.insert(format!("{} {id}", name.trim()), cpu_time as f64 / 1e9);
        }
        Ok(Self(times))
    }

    /// Returns the name and CPU seconds of the thread that has been busiest since `before`,
    /// followed by the CPU seconds of all threads combined.
    #[must_use]
    pub fn since(&self, before: &Self) -> (String, f64, f64) {
        let mut busiest = (String::new(), 0.0);
        let mut total = 0.0;
        for (thread, now) in &self.0 {
            let cpu_time = now - before.0.get(thread).copied().unwrap_or_default();
            total += cpu_time;
            if cpu_time > busiest.1 {
                busiest = (thread.clone(), cpu_time);
            }
        }
        (busiest.0, busiest.1, total)
    }
}

/// Returns a numeric field of a `/proc/PID/stat` line, numbered as in `proc_pid_stat(5)`.
pub(crate) fn stat_field(stat: &str, number: usize) -> Option<u64> {
    // Field 2 is the command name in parentheses, which may itself contain spaces and parentheses.
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(number - 3)?.parse().ok()
}

/// Parses `utime + stime` from a `/proc/PID/stat` line.
pub(crate) fn parse_ticks(stat: &str) -> Option<u64> {
    Some(stat_field(stat, 14)? + stat_field(stat, 15)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_ticks_handles_parentheses_in_command_name() {
        let stat = "4242 (a) b (c)) S 1 1 1 0 -1 4194560 900 0 0 0 123 45 0 0 20 0 5 0 1000 1 2";
        assert_eq!(parse_ticks(stat), Some(168));
        assert_eq!(parse_ticks("4242 (x) S 1"), None);
        assert_eq!(parse_ticks(""), None);
    }

    #[test]
    fn the_busiest_thread_is_found() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let before = ThreadTimes::read(pid).unwrap();
        let busy = std::thread::Builder::new().name("busy".into());
        let busy = busy.spawn(move || {
            loop {
                let (name, busiest, total) = ThreadTimes::read(pid).unwrap().since(&before);
                if busiest > 0.05 && name.starts_with("busy ") {
                    return total >= busiest;
                }
            }
        });
        assert!(busy.unwrap().join().unwrap());
    }

    #[test]
    fn getrusage_and_proc_both_report_own_cpu_time() {
        let start = own_cpu_seconds().unwrap();
        while own_cpu_seconds().unwrap() - start < 0.05 {
            std::hint::spin_loop();
        }
        let pid = i32::try_from(std::process::id()).unwrap();
        assert!(process_seconds(pid).unwrap() >= 0.04);
    }
}
