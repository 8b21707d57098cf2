//! Checks the kernel, io_uring and resource limits.

use super::finding::{Finding, Verdict};
use crate::common::humanize::report_size;
use hadal_shard::{IoBackend, Resources, Shard, ShardOptions};
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::utsname::uname;

/// The amount of locked memory, in bytes, that io_uring may need on some kernels.
const MEMLOCK: u64 = 64 << 20;
/// Number of open files that a busy node may need. Each client connection uses one.
const OPEN_FILES: u64 = 65_536;
/// The memory, in bytes, that a node needs to serve a few dozen streams.
const MEMORY: usize = 512 << 20;

/// Runs all machine checks.
pub(super) fn check() -> Vec<Finding> {
    let resources = resources(Resources::available());
    vec![kernel(), ring(), resources, locked_memory(), open_files()]
}

/// Shows the CPUs and memory from which a node in this cgroup would size its shards and buffers.
fn resources(Resources { cpus, memory_bytes }: Resources) -> Finding {
    let check = "CPUs and memory";
    let memory = report_size(memory_bytes as u64);
    let detail = format!("CPUs: {cpus}, memory: {memory}, after cgroup limits");
    if memory_bytes >= MEMORY {
        return Finding::good(check, detail);
    }
    let remedy = "a node under load may run out of memory: allow at least 512 MiB with `MemoryMax=' in the systemd unit, or `--memory' for a container";
    Finding::new(check, Verdict::Poor, detail, remedy)
}

fn kernel() -> Finding {
    match uname() {
        Ok(name) => Finding::good("kernel", name.release().to_string_lossy()),
        Err(error) => Finding::skipped("kernel", error.to_string()),
    }
}

/// Starts a shard, as every daemon does, and reports which backend it gets.
fn ring() -> Finding {
    let check = "io_uring";
    match Shard::spawn(ShardOptions::new("doctor"), |_| async {}) {
        Ok(shard) => shard.join(),
        Err(error) => return Finding::new(check, Verdict::Bad, error.to_string(), ""),
    }
    match IoBackend::fallback_reason() {
        Some(reason) => Finding::new(
            check,
            Verdict::Poor,
            "Hadal uses threads for disk I/O, which costs more CPU time",
            reason.to_string(),
        ),
        None => Finding::good(check, format!("Hadal uses {}", IoBackend::describe())),
    }
}

fn locked_memory() -> Finding {
    if IoBackend::current() == IoBackend::Threads {
        return Finding::good("locked memory", "not needed without io_uring");
    }
    let limit = getrlimit(Resource::RLIMIT_MEMLOCK).map(|(soft, _)| soft);
    check_limit(
        "locked memory",
        limit,
        MEMLOCK,
        "some kernels count io_uring memory against this limit: use `ulimit -l 65536' (KiB), `LimitMEMLOCK=64M' in the systemd unit, or `--ulimit memlock=67108864' for a container",
    )
}

fn open_files() -> Finding {
    // Nodes raise the soft limit to the hard limit automatically.
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map(|(_, hard)| hard);
    check_limit(
        "open files",
        limit,
        OPEN_FILES,
        "a busy DataNode needs a higher limit: use `ulimit -n 65536', `LimitNOFILE=65536' in the systemd unit, or `--ulimit nofile=65536' for a container",
    )
}

fn check_limit(check: &str, limit: nix::Result<u64>, recommended: u64, remedy: &str) -> Finding {
    let limit = match limit {
        Ok(limit) => limit,
        Err(error) => return Finding::skipped(check, error.to_string()),
    };
    let text = match limit {
        u64::MAX => "unlimited".to_owned(),
        limit => format!("limit {limit}"),
    };
    if limit >= recommended {
        Finding::good(check, text)
    } else {
        Finding::new(
            check,
            Verdict::Poor,
            format!("{text}; the recommended limit is {recommended}"),
            remedy,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_memory_limit_is_reported() {
        let verdict = |memory_bytes| {
            let cpus = 1;
            resources(Resources { cpus, memory_bytes }).verdict
        };
        assert_eq!(verdict(128 << 20), Verdict::Poor);
        assert_eq!(verdict(1 << 30), Verdict::Good);
    }

    #[test]
    fn low_limit_finding_includes_remedy() {
        let low = check_limit("open files", Ok(1024), OPEN_FILES, "raise it");
        assert_eq!(
            (low.verdict, low.remedy.as_str()),
            (Verdict::Poor, "raise it")
        );
        let high = check_limit("open files", Ok(u64::MAX), OPEN_FILES, "raise it");
        assert_eq!(
            (high.verdict, high.detail.as_str()),
            (Verdict::Good, "unlimited")
        );
    }
}
