//! Reads this process's statistics from `/proc/self`. See proc(5).

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::sync::LazyLock;

/// The resolution of CPU times in `/proc`. Linux always reports hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// The display name for the process's first thread, which the OS names after the program.
pub(crate) const FIRST_THREAD: &str = "first shard";

/// A thread's name (truncated to 15 bytes by the OS) and its total CPU time in nanoseconds.
#[derive(Clone, Default, Debug)]
struct Thread {
    name: String,
    cpu_time: u64,
}

/// All threads, keyed by thread ID.
#[derive(Clone, Default, Debug)]
pub(crate) struct Threads(BTreeMap<String, Thread>);

impl Threads {
    /// Reads the current thread statistics. The result is empty if the OS does not provide them.
    pub(crate) fn now() -> Self {
        let tasks = read_dir("/proc/self/task").into_iter().flatten().flatten();
        let first = std::process::id().to_string();
        let threads = tasks.filter_map(|task| {
            let id = task.file_name().into_string().ok()?;
            let times = read_to_string(task.path().join("schedstat")).ok()?;
            let cpu_time = times.split(' ').next()?.parse().ok()?;
            let name = if id == first {
                FIRST_THREAD.to_owned()
            } else {
                read_to_string(task.path().join("comm")).ok()?
            };
            // The kernel names a worker after the thread ID of its owner, which a restart changes.
            let name = match name.starts_with("iou-wrk") {
                true => "iou-wrk".to_owned(),
                false => name.trim_end().to_owned(),
            };
            Some((id, Thread { name, cpu_time }))
        });
        Self(threads.collect())
    }

    /// Returns the CPU seconds that each thread has used since `before`, busiest first.
    pub(crate) fn since(&self, before: &Self) -> Vec<(String, f64)> {
        let cpu_time = self.0.iter().map(|(id, now)| {
            let then = before.0.get(id).map_or(0, |then| then.cpu_time);
            let cpu_time = now.cpu_time.saturating_sub(then) as f64 / 1e9;
            (now.name.clone(), cpu_time)
        });
        let mut cpu_time: Vec<(String, f64)> = cpu_time.collect();
        cpu_time.sort_by(|a, b| b.1.total_cmp(&a.1));
        cpu_time
    }
}

/// The CPU seconds of all threads by name, including those that have exited.
#[derive(Default)]
struct CpuTotals {
    seconds: BTreeMap<String, f64>,
    counted: Threads,
}

impl CpuTotals {
    fn add(&mut self, now: Threads) {
        // Without descriptors, nothing can be read. The threads must not count as new afterward.
        if now.0.is_empty() {
            return;
        }
        for (name, seconds) in now.since(&self.counted) {
            *self.seconds.entry(name).or_default() += seconds;
        }
        self.counted = now;
    }
}

/// Returns totals that never decrease. They lack what an exited thread used after the last call.
pub(crate) fn cpu_seconds_by_thread() -> BTreeMap<String, f64> {
    static TOTALS: LazyLock<Mutex<CpuTotals>> = LazyLock::new(Mutex::default);
    let mut totals = TOTALS.lock();
    totals.add(Threads::now());
    totals.seconds.clone()
}

/// The process's resource usage. Values that the OS does not provide are 0.
#[derive(Clone, Default, Debug)]
pub(crate) struct Usage {
    pub(crate) cpu_seconds: f64,
    pub(crate) resident_bytes: u64,
    pub(crate) open_files: u64,
    /// The open file limit, or `None` if unlimited.
    pub(crate) open_files_max: Option<u64>,
    pub(crate) threads: u64,
    /// The process start time, in seconds since the Unix epoch.
    pub(crate) started: f64,
    /// Bytes read from and written to disks.
    pub(crate) disk_read_bytes: u64,
    pub(crate) disk_written_bytes: u64,
}

impl Usage {
    pub(crate) fn now() -> Self {
        let read = |file: &str| read_to_string(file).unwrap_or_default();
        let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
        let io = read("/proc/self/io");
        // Skip past the program name, which is in parentheses and may contain any character. The
        // next field is field 3.
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let ticks = |field: usize| {
            let value = fields.split_whitespace().nth(field - 3);
            value.and_then(|value| value.parse().ok()).unwrap_or(0.0)
        };
        let boot = value(&read("/proc/stat"), "btime").unwrap_or(0);
        Self {
            cpu_seconds: (ticks(14) + ticks(15)) / TICKS_PER_SECOND,
            resident_bytes: value(&status, "VmRSS:").unwrap_or(0) << 10,
            open_files: read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64),
            open_files_max: value(&read("/proc/self/limits"), "Max open files"),
            threads: value(&status, "Threads:").unwrap_or(0),
            started: boot as f64 + ticks(22) / TICKS_PER_SECOND,
            disk_read_bytes: value(&io, "read_bytes:").unwrap_or(0),
            disk_written_bytes: value(&io, "write_bytes:").unwrap_or(0),
        }
    }
}

/// Returns how long this process has been running, or `None` if the OS does not say.
pub(crate) fn uptime_ms() -> Option<u64> {
    // Reading the usage takes milliseconds in a process with thousands of connections.
    static STARTED_MS: LazyLock<u64> = LazyLock::new(|| (Usage::now().started * 1000.0) as u64);
    (*STARTED_MS > 0).then(|| hadal_http::wall_ms().saturating_sub(*STARTED_MS))
}

/// Returns the number that follows `name` at the start of a line.
fn value(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_usage_of_the_current_process() {
        let usage = Usage::now();
        assert!(usage.resident_bytes > 0 && usage.threads > 0 && usage.open_files > 0);
        assert!(usage.started > 1e9, "{}", usage.started);
        let busy = Threads::now().since(&Threads::default());
        assert!(busy[0].1 > 0.0, "{busy:?}");
        assert!(busy.iter().any(|(name, _)| name == FIRST_THREAD));
    }

    #[test]
    fn threads_that_have_exited_stay_in_the_totals() {
        let mut totals = CpuTotals::default();
        for (threads, expected) in [
            (&[("1", 5), ("2", 3)][..], 8.0),
            (&[], 8.0),
            (&[("1", 6)], 9.0),
            (&[("3", 1)], 10.0),
        ] {
            let threads = threads.iter().map(|&(id, seconds)| {
                let (name, cpu_time) = ("worker".to_owned(), seconds * 1_000_000_000);
                (id.to_owned(), Thread { name, cpu_time })
            });
            totals.add(Threads(threads.collect()));
            assert_eq!(totals.seconds["worker"], expected);
        }
    }
}
