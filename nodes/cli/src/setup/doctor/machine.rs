//! Checks the kernel, io_uring and resource limits.

use super::finding::{Finding, Verdict};
use hadal_shard::{Shard, ShardOptions};
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::utsname::uname;

/// The amount of locked memory, in bytes, that io_uring may need on older kernels.
const MEMLOCK: u64 = 64 << 20;
/// Number of open files that a busy node may need. Each client connection uses one.
const OPEN_FILES: u64 = 65_536;

/// Runs all machine checks.
pub(super) fn check() -> Vec<Finding> {
    vec![kernel(), ring(), locked_memory(), open_files()]
}

fn kernel() -> Finding {
    match uname() {
        Ok(name) => Finding::good("kernel", name.release().to_string_lossy()),
        Err(error) => Finding::skipped("kernel", error.to_string()),
    }
}

/// Checks io_uring support by starting a shard, as every daemon does. If that fails, the error
/// explains what to fix.
fn ring() -> Finding {
    match Shard::spawn(ShardOptions::new("doctor"), |_| async {}) {
        Ok(shard) => {
            shard.join();
            Finding::good("io_uring", "available")
        }
        Err(error) => Finding::new("io_uring", Verdict::Bad, error.to_string(), ""),
    }
}

fn locked_memory() -> Finding {
    let limit = getrlimit(Resource::RLIMIT_MEMLOCK).map(|(soft, _)| soft);
    check_limit(
        "locked memory",
        limit,
        MEMLOCK,
        "older kernels count io_uring memory against this limit: use `ulimit -l 65536', `LimitMEMLOCK=64M' in the systemd unit, or `--ulimit memlock=67108864' for a container",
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
