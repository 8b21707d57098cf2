//! Sets up a shard's io_uring, and submits its operations immediately, even while the shard is busy.

use io_uring::{opcode, types};
use nix::sys::resource::{Resource, getrlimit};
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

/// The size of the submission ring. tokio-uring submits only when the thread parks or the ring is
/// full, so a task that is always ready could keep operations from ever reaching the kernel. To
/// prevent this, the ring is tiny, and each operation is followed by as many NOPs as the ring has
/// entries. The last NOP finds the ring full and forces a submit.
const SUBMISSION_ENTRIES: u32 = 4;

/// The size of the completion ring. NOPs complete immediately and stay in the ring until the thread
/// reaps them. The ring is large to avoid overflow, which the kernel handles correctly but slowly.
const COMPLETION_ENTRIES: u32 = 4096;

/// The maximum number of kernel threads that run a shard's blocking file operations, such as syncs.
/// All disks share them, so there must be enough for every stream to be stuck on one disk. The
/// kernel's default is [`SUBMISSION_ENTRIES`]. A thread starts only when all others are blocked.
const WORKERS_MAX: u32 = 16_384;

/// Why io_uring cannot be used. The messages tell an operator how to enable it.
#[derive(Debug, thiserror::Error)]
pub enum RingError {
    /// `ENOSYS`: the kernel has no io_uring, or a seccomp filter hides it.
    #[error(
        "io_uring is unavailable (ENOSYS). To enable it, use Linux 5.15 or newer with \
         CONFIG_IO_URING, and allow io_uring_setup, io_uring_enter and io_uring_register in the \
         container's seccomp profile"
    )]
    Missing,
    /// `EINVAL`: the kernel lacks an operation, or cannot raise the limit on its workers.
    #[error("this kernel's io_uring is too old. To enable it, use Linux 5.15 or newer")]
    TooOld,
    /// `EPERM`: io_uring is disabled by sysctl, seccomp or a security module.
    #[error(
        "io_uring is not permitted (EPERM). To enable it, run `sysctl \
         kernel.io_uring_disabled=0`, and allow io_uring_setup, io_uring_enter and \
         io_uring_register in the container's seccomp profile or security module"
    )]
    Forbidden,
    /// `ENOMEM`: on some kernels, the rings of all of a user's processes count as locked memory.
    #[error(
        "io_uring needs more locked memory (ENOMEM; the limit is {limit_bytes} bytes). To enable \
         it, use `ulimit -l 65536`, `LimitMEMLOCK=64M` in the systemd unit, or `--ulimit \
         memlock=67108864` for a container"
    )]
    LockedMemory {
        /// This process's `RLIMIT_MEMLOCK`, in bytes.
        limit_bytes: u64,
    },
    /// Any other cause, such as running out of file descriptors.
    #[error("io_uring cannot be set up: {0}")]
    Other(io::Error),
}

impl From<io::Error> for RingError {
    fn from(error: io::Error) -> Self {
        match (error.raw_os_error(), getrlimit(Resource::RLIMIT_MEMLOCK)) {
            (Some(libc::ENOSYS), _) => Self::Missing,
            (Some(libc::EINVAL), _) => Self::TooOld,
            (Some(libc::EPERM | libc::EACCES), _) => Self::Forbidden,
            (Some(libc::ENOMEM), Ok((limit_bytes, _))) => Self::LockedMemory { limit_bytes },
            _ => Self::Other(error),
        }
    }
}

/// Checks that this process can use io_uring, by running an operation on a ring like a shard's.
/// Neither the kernel's version nor a successful setup proves that: distributions backport features,
/// and a seccomp filter can refuse each system call separately.
pub fn probe() -> Result<(), RingError> {
    prepare_thread(COMPLETION_ENTRIES)
}

/// Raises this thread's limit on workers, and has one of them run an operation. The limit belongs to
/// the thread, so a temporary ring can set it. tokio-uring does not expose its own.
pub(crate) fn prepare_thread(completions: u32) -> Result<(), RingError> {
    let mut ring = tokio_uring::uring_builder()
        .setup_cqsize(completions)
        .build(1)?;
    ring.submitter()
        .register_iowq_max_workers(&mut [WORKERS_MAX, 0])?;
    // Unlinking is the newest operation that shards use. This one touches no disk, and always fails.
    let unlink = opcode::UnlinkAt::new(types::Fd(libc::AT_FDCWD), c"/".as_ptr()).build();
    // SAFETY: The only memory that the operation refers to is static.
    unsafe { ring.submission().push(&unlink) }.expect("the ring is empty");
    loop {
        match ring.submit_and_wait(1) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error.into()),
            _ => {}
        }
        match ring.completion().next().map(|entry| -entry.result()) {
            Some(libc::EISDIR) => return Ok(()),
            Some(errno) => return Err(io::Error::from_raw_os_error(errno).into()),
            None => {}
        }
    }
}

/// Builds a tokio current-thread runtime with a `LocalSet` and a ring, for this thread.
pub(crate) fn runtime() -> Result<tokio_uring::Runtime, RingError> {
    prepare_thread(1)?;
    let mut ring = tokio_uring::uring_builder();
    ring.setup_cqsize(COMPLETION_ENTRIES);
    let mut builder = tokio_uring::builder();
    builder.entries(SUBMISSION_ENTRIES).uring_builder(&ring);
    Ok(tokio_uring::Runtime::new(&builder)?)
}

/// Runs one operation, and submits it to the kernel right after its first poll.
pub(crate) async fn submitted<F: Future>(operation: F) -> F::Output {
    let mut operation = pin!(operation);
    let mut flushed = false;
    std::future::poll_fn(|cx| {
        let poll = operation.as_mut().poll(cx);
        if poll.is_pending() && !flushed {
            flushed = true;
            flush();
        }
        poll
    })
    .await
}

/// Forces the submission of everything queued so far.
fn flush() {
    for _ in 0..SUBMISSION_ENTRIES {
        let mut nop = pin!(tokio_uring::no_op());
        let nop: Pin<&mut _> = nop.as_mut();
        // The first poll queues the NOP. Its result is not needed, so the future is dropped.
        match nop.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(_) | Poll::Pending => {}
        }
    }
}
