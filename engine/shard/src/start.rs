//! Shard startup errors and how to fix them.

use std::io;

/// A shard could not be started. The messages are written for operators and explain what to change.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The kernel lacks the io_uring operations that Hadal needs.
    #[error(
        "this kernel is Linux {found}, but Hadal needs 5.11 or later for io_uring. Upgrade the kernel"
    )]
    KernelTooOld {
        /// The kernel release, as shown by `uname -r`.
        found: String,
    },
    /// `ENOSYS`: the kernel has no io_uring, or a seccomp filter hides it.
    #[error(
        "io_uring is unavailable (ENOSYS): the kernel was built without CONFIG_IO_URING, or the \
         container's seccomp profile hides it. Allow io_uring_setup, io_uring_enter and \
         io_uring_register in the profile (docker: --security-opt seccomp=PROFILE)"
    )]
    RingMissing,
    /// `EPERM`: io_uring is disabled by sysctl, seccomp or a security module.
    #[error(
        "io_uring is not permitted (EPERM; kernel.io_uring_disabled = {disabled}). Run `sysctl \
         kernel.io_uring_disabled=0`; if it is already 0, allow io_uring_setup, io_uring_enter \
         and io_uring_register in the container's seccomp profile or security module"
    )]
    RingForbidden {
        /// The value of `kernel.io_uring_disabled`, or the reason it is unknown.
        disabled: String,
    },
    /// `ENOMEM`: the ring's memory counts against the locked-memory limit on older kernels.
    #[error(
        "not enough memory for io_uring (ENOMEM; the locked-memory limit is {limit_bytes} \
         bytes). Raise the limit to at least 64 MiB with `ulimit -l 65536`, `LimitMEMLOCK=64M` \
         in the systemd unit, or `--ulimit memlock=67108864` for a container"
    )]
    LockedMemory {
        /// This process's `RLIMIT_MEMLOCK`, in bytes.
        limit_bytes: u64,
    },
    /// The runtime or its ring could not be created for another reason, such as running out of file
    /// descriptors.
    #[error(
        "cannot create the shard's runtime: {0}. If the process ran out of file descriptors, raise `ulimit -n`"
    )]
    Runtime(#[source] io::Error),
    /// The thread could not be pinned to its CPU.
    #[error(
        "cannot pin shard {name} to CPU {processor}: {source}. Choose a CPU that this process may use (see taskset -p), or disable pinning"
    )]
    Pin {
        /// Name of the shard.
        name: String,
        /// The requested CPU number.
        processor: usize,
        /// The underlying OS error.
        #[source]
        source: io::Error,
    },
    /// The thread could not be started.
    #[error(
        "cannot start the thread for shard {name}: {source}. Check `ulimit -u` and the container's pids limit"
    )]
    Thread {
        /// Name of the shard.
        name: String,
        /// The underlying OS error.
        #[source]
        source: io::Error,
    },
}

impl StartError {
    /// Converts an `io_uring_setup` error into one that explains the cause.
    pub(crate) fn from_ring(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(libc::ENOSYS) => Self::RingMissing,
            Some(libc::EPERM | libc::EACCES) => {
                let disabled = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
                Self::RingForbidden {
                    disabled: disabled
                        .map_or_else(|_| "not readable".to_owned(), |text| text.trim().to_owned()),
                }
            }
            Some(libc::ENOMEM) => {
                let limit =
                    nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_MEMLOCK);
                Self::LockedMemory {
                    limit_bytes: limit.map_or(0, |(soft, _)| soft),
                }
            }
            _ => Self::Runtime(error),
        }
    }

    /// Rejects kernels whose io_uring lacks rename and unlink, which were added in 5.11.
    pub(crate) fn check_kernel() -> Result<(), Self> {
        let Ok(name) = nix::sys::utsname::uname() else {
            return Ok(());
        };
        let release = name.release().to_string_lossy().into_owned();
        match version(&release) {
            Some(version) if version < (5, 11) => Err(Self::KernelTooOld { found: release }),
            _ => Ok(()),
        }
    }
}

/// Parses the major and minor version from a kernel release string, or returns `None` if it is
/// malformed.
fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ring_errors_suggest_a_fix() {
        let text = |errno| StartError::from_ring(io::Error::from_raw_os_error(errno)).to_string();
        assert!(text(libc::ENOSYS).contains("seccomp"));
        assert!(text(libc::EPERM).contains("sysctl kernel.io_uring_disabled=0"));
        assert!(text(libc::ENOMEM).contains("ulimit -l"));
        assert!(text(libc::EMFILE).contains("ulimit -n"));
    }

    #[test]
    fn kernel_releases_are_compared_by_number() {
        assert_eq!(version("5.10.0-28-amd64"), Some((5, 10)));
        assert_eq!(version("6.18.44"), Some((6, 18)));
        assert_eq!(version("linux"), None);
        assert!(version("5.9.1") < version("5.11.0"));
    }
}
