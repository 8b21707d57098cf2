//! Opens, renames and removes files.
//!
//! With io_uring, these operations run on one tokio-uring thread that serves the whole process. They
//! are rare enough to afford the handoff. In return, the kernel's first attempt at a path lookup
//! stays off the shards, and a shard's ring needs no `unsafe` code for paths and new descriptors.

use crate::disk::ring;
use crate::disk::workers::{reading, writing};
use crate::{Cores, IoBackend};
use futures_util::future::LocalBoxFuture;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::LazyLock;
use std::{fs, io, thread};
use tokio::sync::{mpsc, oneshot};

/// The number of operations that can wait to be submitted.
const QUEUED_MAX: u32 = 32;

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// A place in the queue of the tokio-uring thread.
struct RingSlot(mpsc::Permit<'static, Job>);

impl RingSlot {
    /// Returns `None` if the disk's threads must do the work.
    fn reserve(backend: IoBackend) -> Option<Self> {
        static QUEUE: LazyLock<Option<mpsc::Sender<Job>>> = LazyLock::new(|| {
            RingSlot::start_thread()
                .inspect_err(|error| tracing::info!("files are opened on threads, because {error}"))
                .ok()
        });
        let queue = (backend == IoBackend::IoUring).then(|| QUEUE.as_ref())??;
        // Never wait for room. The channel hands free slots to its waiters in order, so futures
        // that are no longer being polled could hold them all, and block the whole process.
        queue.try_reserve().ok().map(Self)
    }

    fn start_thread() -> Result<mpsc::Sender<Job>, ring::RingError> {
        let (jobs, mut queue) = mpsc::channel::<Job>(QUEUED_MAX as usize);
        let (started, outcome) = std::sync::mpsc::sync_channel(1);
        thread::Builder::new().name("paths".into()).spawn(move || {
            Cores.unpin_thread();
            let runtime = ring::prepare_thread(1).and_then(|()| {
                Ok(tokio_uring::Runtime::new(
                    tokio_uring::builder().entries(QUEUED_MAX),
                )?)
            });
            match runtime {
                Ok(runtime) => runtime.block_on(async {
                    drop(started.send(Ok(jobs)));
                    while let Some(job) = queue.recv().await {
                        tokio_uring::spawn(job());
                    }
                }),
                Err(error) => drop(started.send(Err(error))),
            }
        })?;
        outcome.recv().map_err(io::Error::other)?
    }

    /// Runs `operation`, which completes even if the caller is canceled.
    async fn run<T: Send + 'static>(
        self,
        operation: impl AsyncFnOnce() -> T + Send + 'static,
    ) -> T {
        let (done, output) = oneshot::channel();
        let job: Job = Box::new(|| Box::pin(async { drop(done.send(operation().await)) }));
        self.0.send(job);
        output
            .await
            .expect("the thread runs as long as the process")
    }
}

/// Opens `path` for reading, and for writing if `write` is set. `flags` go to `open(2)`.
pub(crate) async fn open(
    backend: IoBackend,
    path: &Path,
    write: bool,
    flags: i32,
) -> io::Result<fs::File> {
    if let Some(slot) = RingSlot::reserve(backend) {
        let path = path.to_owned();
        let open = async move || {
            let mut options = tokio_uring::fs::OpenOptions::new();
            let file = options
                .read(true)
                .write(write)
                .custom_flags(flags)
                .open(path)
                .await?;
            // SAFETY: `file` keeps the descriptor open. It has no way to give it up.
            let fd = unsafe { BorrowedFd::borrow_raw(file.as_raw_fd()) };
            // The file may have been created, so running out of descriptors must not fail the call.
            let owned = fd.try_clone_to_owned().unwrap_or_else(|_| {
                // SAFETY: `file` is leaked, so it never closes the descriptor.
                unsafe { OwnedFd::from_raw_fd(std::mem::ManuallyDrop::new(file).as_raw_fd()) }
            });
            Ok(owned.into())
        };
        return slot.run(open).await;
    }
    let mut options = fs::OpenOptions::new();
    options.read(true).write(write).custom_flags(flags);
    let open = move |path: &Path| options.open(path);
    if write || flags & libc::O_CREAT != 0 {
        writing(path, open).await
    } else {
        reading(path, open).await
    }
}

pub(crate) async fn rename(backend: IoBackend, from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (from.to_owned(), to.to_owned());
    match RingSlot::reserve(backend) {
        Some(slot) => {
            slot.run(async || tokio_uring::fs::rename(from, to).await)
                .await
        }
        None => writing(&from, |from| fs::rename(from, to)).await,
    }
}

pub(crate) async fn remove_file(backend: IoBackend, path: &Path) -> io::Result<()> {
    let path = path.to_owned();
    match RingSlot::reserve(backend) {
        Some(slot) => {
            slot.run(async || tokio_uring::fs::remove_file(path).await)
                .await
        }
        None => writing(&path, |path| fs::remove_file(path)).await,
    }
}
