//! Measures how much CPU time other programs and the hypervisor take while a step runs.
//!
//! This is the machine's total minus the benchmark's own, so it includes short-lived processes and
//! those of other containers. Kernel threads count as the benchmark's, because they do its I/O.

use nix::unistd::{SysconfVar, sysconf};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// One of the benchmark's processes that exits can leave this much of its time unattributed.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// A machine is busy if the benchmark loses this share of the CPUs, and at least this much time.
const BUSY_SHARE: f64 = 0.1;
const BUSY_SECONDS: f64 = 1.0;
/// `PF_KTHREAD` in the kernel's `sched.h`.
const KERNEL_THREAD: u64 = 0x20_0000;

/// CPU seconds during one step.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Interference {
    /// All CPUs, including their idle time.
    available: f64,
    other_programs: f64,
    stolen: f64,
}

impl Interference {
    /// Describes the loss, if it is large enough to distort a result.
    pub(super) fn warning(self, step: &str) -> Option<String> {
        let percent = |seconds: f64| 100.0 * seconds / self.available;
        let lost = self.other_programs + self.stolen;
        (lost >= BUSY_SECONDS.max(BUSY_SHARE * self.available)).then(|| {
            format!(
                "The machine was busy during \"{step}\": other programs took {:.0} % of the CPU time, and the hypervisor {:.0} %. Repeat the run on an idle machine.",
                percent(self.other_programs),
                percent(self.stolen)
            )
        })
    }
}

/// Runs `work`. Daemons detach from this process, so those whose command line mentions `scratch`
/// also count as the benchmark's. The measurement is `None` if `/proc/stat` cannot be read.
pub(super) fn watch<T>(scratch: &Path, work: impl FnOnce() -> T) -> (T, Option<Interference>) {
    let scratch = &*scratch.to_string_lossy();
    let (before, first) = (
        machine_ticks(),
        own_ticks(&processes(scratch), std::process::id()),
    );
    let mut latest = first.clone();
    let result = std::thread::scope(|scope| {
        let (_running, finished) = channel::<()>();
        let latest = &mut latest;
        scope.spawn(move || {
            let mut is_running = true;
            while is_running {
                is_running =
                    finished.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout);
                latest.extend(own_ticks(&processes(scratch), std::process::id()));
            }
        });
        work()
    });
    let own = latest
        .iter()
        .map(|(pid, ticks)| ticks.saturating_sub(*first.get(pid).unwrap_or(&0)));
    let per_second = sysconf(SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100);
    let measure = |(before, after)| between(before, after, own.sum(), per_second as f64);
    (result, before.zip(machine_ticks()).map(measure))
}

/// The first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq and steal.
type MachineTicks = [u64; 8];

fn machine_ticks() -> Option<MachineTicks> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let fields = stat.split_whitespace().skip(1).take(8);
    let ticks: Vec<u64> = fields.map_while(|it| it.parse().ok()).collect();
    ticks.try_into().ok()
}

fn between(before: MachineTicks, after: MachineTicks, own: u64, per_second: f64) -> Interference {
    let seconds =
        std::array::from_fn(|at| after[at].saturating_sub(before[at]) as f64 / per_second);
    // Interrupts are left out, because most of them carry the benchmark's own packets.
    let [user, nice, system, _, _, _, _, stolen] = seconds;
    Interference {
        available: seconds.iter().sum(),
        other_programs: (user + nice + system - own as f64 / per_second).max(0.0),
        stolen,
    }
}

struct Process {
    parent: u32,
    ticks: u64,
    /// Set for kernel threads, and for processes that mention the scratch directory.
    is_own: bool,
}

fn processes(scratch: &str) -> BTreeMap<u32, Process> {
    let read = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let field = |number| crate::cpu::stat_field(&stat, number);
        let mentions_scratch = || {
            let words = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&words).contains(scratch)
        };
        let process = Process {
            parent: u32::try_from(field(4)?).ok()?,
            ticks: crate::cpu::parse_ticks(&stat)?,
            is_own: field(9)? & KERNEL_THREAD != 0 || mentions_scratch(),
        };
        Some((pid, process))
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(read).collect()
}

/// Returns the ticks of `root`, of the benchmark's other processes, and of their descendants.
fn own_ticks(all: &BTreeMap<u32, Process>, root: u32) -> BTreeMap<u32, u64> {
    let is_own = |pid: u32| {
        // The listing is not atomic, so reused IDs could form a cycle.
        let ancestry = std::iter::successors(Some(pid), |pid| Some(all.get(pid)?.parent));
        (ancestry.take(all.len()))
            .any(|pid| pid == root || all.get(&pid).is_some_and(|it| it.is_own))
    };
    let own = all.iter().filter(|(pid, _)| is_own(**pid));
    own.map(|(pid, process)| (*pid, process.ticks)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_substantial_loss_to_others_is_a_warning() {
        let warning = |after, own| between([0; 8], after, own, 100.0).warning("Edits");
        assert_eq!(warning([600, 0, 200, 0, 0, 0, 1200, 0], 790), None);
        assert_eq!(
            warning([50, 0, 0, 50, 0, 0, 0, 0], 0),
            None,
            "too short to tell"
        );
        let text = warning([1000, 200, 600, 0, 0, 0, 100, 100], 1000).unwrap();
        harness::assert_contains(
            &text,
            &["\"Edits\"", "programs took 40 %", "hypervisor 5 %"],
        );
        let text = warning([1500, 0, 0, 0, 0, 0, 0, 500], 1500).unwrap();
        harness::assert_contains(&text, &["programs took 0 %", "hypervisor 25 %"]);
    }

    #[test]
    fn descendants_and_detached_daemons_are_the_benchmarks_own() {
        let table = [
            (1, 0, false),
            (10, 1, false),
            (11, 10, false),
            (12, 11, false),
            (20, 1, true),
            (21, 20, false),
            (30, 1, false),
            (40, 41, false),
            (41, 40, false),
        ];
        let all = table.map(|(pid, parent, is_own)| {
            (
                pid,
                Process {
                    parent,
                    ticks: 1,
                    is_own,
                },
            )
        });
        assert!(
            own_ticks(&all.into(), 10)
                .into_keys()
                .eq([10, 11, 12, 20, 21])
        );
    }

    #[test]
    fn this_process_is_found_and_watched() {
        let (result, interference) = watch(Path::new("/nowhere"), || 7);
        assert!(result == 7 && interference.is_some());
        let parent = processes("/nowhere")[&std::process::id()].parent;
        assert_eq!(parent, std::os::unix::process::parent_id());
    }
}
