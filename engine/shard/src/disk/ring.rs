//! A shard's io_uring, which carries operations on open files.
//!
//! Tasks only queue operations. The ring's own task runs after the tasks that are ready, and submits
//! all of their operations in one system call. Completions are read from shared memory. tokio-uring
//! does not suit this path: it enters the kernel whenever the thread parks, even with nothing to
//! submit, and does not submit at all while the thread is busy.
//!
//! Every entry has `IOSQE_ASYNC`. The kernel would otherwise attempt it on the shard's thread, and
//! that attempt can wait for read-ahead, for the file's extents or for the file system's journal.
//!
//! The kernel sorts a write into one of this thread's 64 queues by a hash of the inode, and runs one
//! write per queue. It could therefore wait behind a write to another disk that hangs, and once a
//! worker has taken the queue, it cannot be canceled. So the ring carries the writes of only one disk
//! at a time: see [`claim_writes`].

use hadal_types::Planted;
use io_uring::squeue::{Entry, Flags};
use io_uring::{IoUring, opcode, types};
use nix::sys::resource::{Resource, getrlimit};
use slab::Slab;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd, OwnedFd, RawFd};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Poll, Waker};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The size of the submission queue. A full queue is submitted at once.
const SUBMISSION_ENTRIES: u32 = 64;

/// The size of the completion queue. It is large to avoid overflow, which the kernel handles
/// correctly but slowly.
const COMPLETION_ENTRIES: u32 = 4096;

/// The key of an entry whose completion nobody waits for.
const UNTRACKED: u64 = u64::MAX;
/// The key of an entry that closes a descriptor.
const CLOSING: u64 = u64::MAX - 1;

thread_local! {
    static CURRENT: RefCell<Weak<Ring>> = const { RefCell::new(Weak::new()) };
}

/// The maximum number of kernel threads that run a shard's file operations.
/// All disks share them, so there must be enough for every stream to be stuck on one disk. The
/// kernel's default is at most four per CPU. A thread starts only when all others are blocked.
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
/// the thread, so a temporary ring can set it.
pub(crate) fn prepare_thread(completions: u32) -> Result<(), RingError> {
    let mut ring: IoUring = IoUring::builder().setup_cqsize(completions).build(1)?;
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

/// One or more linked entries, and everything that they refer to.
struct Operation<T: ?Sized> {
    /// The number of entries that have not completed.
    remaining: Cell<usize>,
    /// The sum of the entries' results, or the first `errno`.
    outcome: Cell<Result<usize, i32>>,
    task: Cell<Option<Waker>>,
    resources: T,
}

pub(crate) struct Ring {
    uring: RefCell<IoUring>,
    /// Each pending entry's operation, whose resources must outlive a canceled caller.
    entries: RefCell<Slab<Rc<Operation<dyn Any>>>>,
    /// The number of [`close`] operations that have not completed.
    closing: Cell<usize>,
    /// The disk that has claimed the ring for its writes. It is stale if `claim` has no clones.
    claimant: Cell<usize>,
    claim: WriteClaim,
    /// The waker of the ring's task, unless that task is already due to run.
    task: Cell<Option<Waker>>,
}

impl Ring {
    /// Creates this thread's ring. It does nothing until [`Self::drive`] runs.
    pub(crate) fn new() -> Result<Rc<Self>, RingError> {
        prepare_thread(1)?;
        let uring = IoUring::builder()
            .setup_cqsize(COMPLETION_ENTRIES)
            .build(SUBMISSION_ENTRIES)?;
        let ring = Rc::new(Self {
            uring: RefCell::new(uring),
            entries: RefCell::default(),
            closing: Cell::new(0),
            claimant: Cell::new(0),
            claim: WriteClaim::default(),
            task: Cell::new(None),
        });
        CURRENT.set(Rc::downgrade(&ring));
        Ok(ring)
    }

    /// Returns the ring's task, which never ends. Must be called within the shard's runtime.
    pub(crate) fn drive(self: Rc<Self>) -> io::Result<impl Future<Output = ()>> {
        // SAFETY: The `Rc` keeps the ring's descriptor open.
        let fd = unsafe { AsyncFd::register_with_interest(Rc::clone(&self), Interest::READABLE) }?;
        Ok(poll_fn(move |cx| {
            while let Poll::Ready(Ok(mut ready)) = fd.poll_read_ready(cx) {
                ready.clear_ready();
            }
            if self.needs_kernel() {
                self.enter(0);
            }
            self.reap();
            if self.needs_kernel() {
                cx.waker().wake_by_ref();
            } else {
                self.task.set(Some(cx.waker().clone()));
            }
            Poll::Pending
        }))
    }

    fn cancel(&self, key: usize) {
        let cancel = opcode::AsyncCancel::new(key as u64).build();
        // SAFETY: A cancellation refers to no memory.
        unsafe { self.push(&[cancel.user_data(UNTRACKED)]) };
    }

    /// Returns whether entries are waiting to be submitted, or completions to be fetched.
    fn needs_kernel(&self) -> bool {
        let mut uring = self.uring.borrow_mut();
        let queue = uring.submission();
        !queue.is_empty() || queue.cq_overflow()
    }

    /// Submits the queued entries, and waits for `completions` of them. May do neither, so callers
    /// check again.
    fn enter(&self, completions: usize) {
        if let Err(error) = self.uring.borrow().submit_and_wait(completions) {
            let transient = [libc::EINTR, libc::EAGAIN, libc::EBUSY, libc::ENOMEM].map(Some);
            assert!(
                transient.contains(&error.raw_os_error()),
                "io_uring_enter failed: {error}"
            );
        }
    }

    /// Wakes the tasks whose operations have completed.
    fn reap(&self) {
        let next = || self.uring.borrow_mut().completion().next();
        for done in std::iter::from_fn(next).filter(|it| it.user_data() != UNTRACKED) {
            if done.user_data() == CLOSING {
                self.closing.update(|count| count - 1);
                continue;
            }
            let operation = self.entries.borrow_mut().remove(done.user_data() as usize);
            let result = usize::try_from(done.result()).map_err(|_| -done.result());
            operation.outcome.update(|sum| Ok(sum? + result?));
            operation.remaining.update(|count| count - 1);
            if operation.remaining.get() == 0
                && let Some(task) = operation.task.take()
            {
                task.wake();
            }
        }
    }

    /// Queues `entries` so that they are submitted together.
    ///
    /// # Safety
    /// Whatever the entries refer to must stay valid until they complete.
    unsafe fn push(&self, entries: &[Entry]) {
        assert!(
            entries.len() <= SUBMISSION_ENTRIES as usize,
            "a chain must fit in the queue"
        );
        // SAFETY: The caller guarantees this.
        while unsafe { self.uring.borrow_mut().submission().push_multiple(entries) }.is_err() {
            self.enter(0);
            self.reap();
        }
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }
}

impl AsRawFd for Ring {
    fn as_raw_fd(&self) -> RawFd {
        self.uring.borrow().as_raw_fd()
    }
}

impl Drop for Ring {
    /// Waits until the kernel no longer uses any buffer, and has closed the dropped files.
    fn drop(&mut self) {
        let keys: Vec<usize> = self.entries.get_mut().iter().map(|(key, _)| key).collect();
        keys.into_iter().for_each(|key| self.cancel(key));
        while !self.entries.get_mut().is_empty() || self.closing.get() > 0 {
            self.enter(1);
            self.reap();
        }
    }
}

/// Wakes the tasks whose operations have completed, without a system call. The completion of a
/// direct write interrupts `epoll_wait`, and it would take a second call to report the ring as ready.
pub(crate) fn reap() {
    if let Some(ring) = CURRENT.with_borrow(Weak::upgrade) {
        ring.reap();
    }
}

/// Keeps other disks' writes off a ring. It must live until the kernel has finished the write.
#[derive(Clone, Default)]
pub(super) struct WriteClaim(Arc<()>);

/// Claims this thread's ring for a write to `disk`, which is any number that identifies it. Returns
/// `None` if writes to another disk are in flight, or if the thread has no ring.
pub(super) fn claim_writes(disk: usize) -> Option<WriteClaim> {
    let ring = CURRENT.with_borrow(Weak::upgrade)?;
    if Arc::strong_count(&ring.claim.0) == 1 || Planted::MixDisksOnRing.is_on() {
        ring.claimant.set(disk);
    }
    (ring.claimant.get() == disk).then(|| ring.claim.clone())
}

/// Closes `fd` in the background. Gives it back if this thread has no ring.
pub(super) fn close(fd: OwnedFd) -> Result<(), OwnedFd> {
    let current = CURRENT.try_with(|ring| ring.borrow().upgrade());
    let Ok(Some(ring)) = current else {
        return Err(fd);
    };
    let close = opcode::Close::new(types::Fd(fd.into_raw_fd())).build();
    ring.closing.update(|count| count + 1);
    // SAFETY: The entry refers only to the descriptor, which it now owns.
    unsafe { ring.push(&[close.flags(Flags::ASYNC).user_data(CLOSING)]) };
    Ok(())
}

/// Returns whether io_uring gave up on an operation that an ordinary system call would perform.
/// That is `EAGAIN` if the kernel could not reissue a request, and `ECANCELED` if it could not start
/// a worker or a chain was cut short. `EINTR` is possible too. None stands for a lost write, so even a
/// sync may be repeated.
pub(super) fn is_refused<T>(result: &io::Result<T>) -> bool {
    let errno = result.as_ref().err().and_then(io::Error::raw_os_error);
    matches!(errno, Some(libc::EAGAIN | libc::ECANCELED | libc::EINTR))
}

/// Makes each entry wait for the one before it.
pub(super) fn link(entries: &mut [Entry]) {
    for entry in entries.iter_mut().rev().skip(1) {
        *entry = entry.clone().flags(Flags::IO_LINK);
    }
}

/// Runs `entries` one after another on this thread's ring, and returns the sum of their results. If
/// one fails or is short, the rest fail.
///
/// # Safety
/// `resources` must own every descriptor and all memory that the entries refer to, and that memory
/// must not move with it.
pub(crate) async unsafe fn run<T: 'static>(
    entries: &mut [Entry],
    resources: T,
) -> (io::Result<usize>, T) {
    #[cfg(test)]
    if let Err(refusal) = tests::admit() {
        return (Err(refusal), resources);
    }
    let operation = Rc::new(Operation {
        remaining: Cell::new(entries.len()),
        outcome: Cell::new(Ok(0)),
        task: Cell::new(None),
        resources,
    });
    {
        let ring = CURRENT
            .with_borrow(Weak::upgrade)
            .expect("files are used on their own shard");
        link(entries);
        let flags = match Planted::BlockShardOnDevice.is_on() {
            true => Flags::empty(),
            false => Flags::ASYNC,
        };
        for entry in &mut *entries {
            let key = ring.entries.borrow_mut().insert(operation.clone());
            *entry = entry.clone().flags(flags).user_data(key as u64);
        }
        // SAFETY: The ring holds `resources` until every entry has completed.
        unsafe { ring.push(entries) };
    }
    poll_fn(|cx| {
        if operation.remaining.get() == 0 {
            return Poll::Ready(());
        }
        operation.task.set(Some(cx.waker().clone()));
        Poll::Pending
    })
    .await;
    let done = Rc::into_inner(operation).expect("the ring has released the operation");
    (
        done.outcome.get().map_err(io::Error::from_raw_os_error),
        done.resources,
    )
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::{IoBackend, ShardFile, ShardOptions, isolate_disk, run_on_this_thread};
    use hadal_env::{Disk, File, OpenOptions, WriteAt};
    use std::io::Write;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

    /// Makes every ring and lane of the process complete every operation with `EAGAIN`.
    static REFUSES: AtomicBool = AtomicBool::new(false);
    static REFUSED: AtomicUsize = AtomicUsize::new(0);

    pub(in crate::disk) fn admit() -> io::Result<()> {
        if !REFUSES.load(Relaxed) {
            return Ok(());
        }
        REFUSED.fetch_add(1, Relaxed);
        Err(io::Error::from_raw_os_error(libc::EAGAIN))
    }

    #[test]
    fn every_operation_succeeds_although_io_uring_keeps_refusing_it() {
        const BYTES: usize = 64 << 10;
        if let Err(error) = probe() {
            // The test harness would hide the output of `eprintln!`.
            return writeln!(io::stderr(), "SKIPPED {error}").unwrap();
        }
        REFUSES.store(true, Relaxed);
        let options = ShardOptions {
            backend: Some(IoBackend::IoUring),
            ..ShardOptions::new("test")
        };
        let test = async |shard: crate::ShardHandle| {
            for has_siblings in [false, true] {
                let (disk, dir) = (shard.disk(), tempfile::tempdir().unwrap());
                isolate_disk(dir.path(), has_siblings).await;
                let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
                let before = REFUSED.load(Relaxed);
                let file = disk.open(&old, OpenOptions::create_new()).await.unwrap();
                file.reserve(0, 3 * BYTES as u64).await.unwrap();
                let mut buf = disk.buf(BYTES).await;
                buf.as_mut().fill(7);
                let (written, buf) = file.write_at(buf, 0..BYTES, 0).await;
                written.unwrap();
                let writes = [1, 2].map(|at| WriteAt {
                    file: &file,
                    range: 0..BYTES,
                    offset: at * BYTES as u64,
                });
                ShardFile::write_in_order(buf, &writes).await.0.unwrap();
                file.sync_data().await.unwrap();
                let buf = disk.buf(3 * BYTES).await;
                let (read, buf) = file.read_at(buf, 0..3 * BYTES, 0).await;
                assert!(buf.as_ref()[..read.unwrap()] == [7; 3 * BYTES]);
                disk.rename(&old, &new).await.unwrap();
                disk.remove_file(&new).await.unwrap();
                disk.sync_dir(dir.path()).await.unwrap();
                assert!(!old.exists() && !new.exists());
                assert!(REFUSED.load(Relaxed) - before >= 9);
            }
        };
        run_on_this_thread(options, test).unwrap();
    }
}
