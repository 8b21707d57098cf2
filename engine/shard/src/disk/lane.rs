//! A disk's lane: a tokio-uring thread that changes the disk on behalf of all shards.
//!
//! The kernel's workers and their queues belong to the thread that submits, so whatever gets stuck
//! here affects no other disk. A second ring on a shard's thread would not achieve that.

use super::ring::{self, RingError};
use crate::Cores;
use futures_util::future::LocalBoxFuture;
use io_uring::squeue::Entry;
use io_uring::{cqueue, opcode, types};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::ffi::CString;
use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::{fmt, fs, io, thread};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio_uring::{OneshotOutputTransform, UnsubmittedOneshot};

/// The number of jobs that the kernel works on at a time. This limits the buffers and the kernel
/// threads that a hung disk can keep.
const RUNNING_MAX: usize = 64;

/// The maximum number of entries in a job.
pub(super) const CHAIN_MAX: usize = 8;

/// The submission queue has room for all running jobs. tokio-uring would submit a full queue in the
/// middle of a chain, whose halves would then run concurrently.
const SUBMISSION_ENTRIES: u32 = (RUNNING_MAX * CHAIN_MAX) as u32;

const CWD: types::Fd = types::Fd(libc::AT_FDCWD);

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// The handle to a lane, whose thread runs as long as the process.
#[derive(Default)]
pub(super) struct Lane {
    /// One job for each caller that is still waiting, in order of arrival. A bounded channel would
    /// not do: it keeps canceled jobs, and grants its slots to futures that may not be polled again.
    waiting: Mutex<BTreeMap<u64, Job>>,
    next_ticket: AtomicU64,
    arrived: Notify,
}

/// Withdraws a job that has not begun.
struct Ticket<'a>(&'a Lane, u64);

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        // Bound to a name, so that the job is dropped after the lock is released.
        let _job = self.0.waiting().remove(&self.1);
    }
}

impl Lane {
    pub(super) fn start(name: String) -> Result<Arc<Self>, RingError> {
        let (started, outcome) = mpsc::sync_channel(1);
        thread::Builder::new().name(name).spawn(move || {
            Cores.unpin_thread();
            let mut builder = tokio_uring::builder();
            builder.entries(SUBMISSION_ENTRIES);
            match ring::prepare_thread(1).and_then(|()| Ok(tokio_uring::Runtime::new(&builder)?)) {
                Ok(runtime) => {
                    let lane = Arc::new(Self::default());
                    drop(started.send(Ok(Arc::clone(&lane))));
                    runtime.block_on(lane.serve());
                }
                Err(error) => drop(started.send(Err(error))),
            }
        })?;
        outcome.recv().map_err(io::Error::other)?
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<u64, Job>> {
        self.waiting.lock()
    }

    async fn serve(&self) {
        let slots = Arc::new(Semaphore::new(RUNNING_MAX));
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            let Some((_, job)) = self.waiting().pop_first() else {
                self.arrived.notified().await;
                continue;
            };
            tokio_uring::spawn(async move {
                job().await;
                drop(slot);
            });
        }
    }

    /// Runs `work` on the lane. Dropping the future has the same effect as for
    /// [`super::threads::Threads::run`].
    async fn run<T: Send + 'static>(&self, work: impl AsyncFnOnce() -> T + Send + 'static) -> T {
        let (done, output) = oneshot::channel();
        let job: Job = Box::new(|| Box::pin(async { drop(done.send(work().await)) }));
        let ticket = Ticket(self, self.next_ticket.fetch_add(1, Relaxed));
        self.waiting().insert(ticket.1, job);
        self.arrived.notify_one();
        output.await.expect("a lane finishes every job")
    }

    /// Like [`ring::run`], but on the lane.
    ///
    /// # Safety
    /// The same as for [`ring::run`].
    pub(super) async unsafe fn submit<T: Send + 'static>(
        &self,
        entries: Vec<Entry>,
        resources: T,
    ) -> (io::Result<usize>, T) {
        // SAFETY: The job owns `resources`, and is never dropped once it has begun.
        let work = async move || (unsafe { complete(entries) }.await, resources);
        self.run(work).await
    }

    /// Calls `open(2)`. tokio-uring's own files cannot give up their descriptors.
    pub(super) async fn open(&self, path: &Path, flags: i32) -> io::Result<fs::File> {
        let path = c_path(path)?;
        self.run(async move || {
            let open = opcode::OpenAt::new(CWD, path.as_ptr());
            let entry = open.flags(flags | libc::O_CLOEXEC).mode(0o666).build();
            // SAFETY: The job owns `path`, and is never dropped once it has begun.
            let fd = unsafe { complete(vec![entry]) }.await?;
            // SAFETY: The descriptor is new, so it has no other owner.
            Ok(unsafe { fs::File::from_raw_fd(fd as RawFd) })
        })
        .await
    }

    pub(super) async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (c_path(from)?, c_path(to)?);
        self.run(async move || {
            let rename = opcode::RenameAt::new(CWD, from.as_ptr(), CWD, to.as_ptr());
            // SAFETY: The job owns the paths, and is never dropped once it has begun.
            unsafe { complete(vec![rename.build()]) }.await.map(drop)
        })
        .await
    }

    pub(super) async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let path = c_path(path)?;
        self.run(async move || {
            let unlink = opcode::UnlinkAt::new(CWD, path.as_ptr());
            // SAFETY: The job owns `path`, and is never dropped once it has begun.
            unsafe { complete(vec![unlink.build()]) }.await.map(drop)
        })
        .await
    }
}

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

impl fmt::Debug for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lane").finish_non_exhaustive()
    }
}

/// Runs `entries` as a chain, and returns the sum of their results or the first error.
///
/// # Safety
/// Whatever the entries refer to must outlive the future, which must run to completion.
async unsafe fn complete(mut entries: Vec<Entry>) -> io::Result<usize> {
    assert!(entries.len() <= CHAIN_MAX, "a chain must fit in the queue");
    #[cfg(test)]
    ring::tests::admit()?;
    ring::link(&mut entries);
    let submit = |entry| UnsubmittedOneshot::new((), RawResult, entry).submit();
    let submitted: Vec<_> = entries.into_iter().map(submit).collect();
    let mut outcome = Ok(0);
    for entry in submitted {
        let result = entry.await;
        outcome = outcome.and_then(|sum| Ok(sum + result?));
    }
    outcome
}

struct RawResult;

impl OneshotOutputTransform for RawResult {
    type Output = io::Result<usize>;
    type StoredData = ();

    fn transform_oneshot_output(self, (): (), done: cqueue::Entry) -> Self::Output {
        usize::try_from(done.result()).map_err(|_| io::Error::from_raw_os_error(-done.result()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::runtime::Builder;
    use tokio::task::{LocalSet, spawn_local};

    #[test]
    fn canceled_job_keeps_what_it_owns_only_if_it_has_begun() {
        let runtime = Builder::new_current_thread().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let lane = Arc::new(Lane::default());
            let served = Arc::clone(&lane);
            spawn_local(async move { served.serve().await });
            let [begun, disk] = [0, 0].map(|permits| Arc::new(Semaphore::new(permits)));
            let mut writes = Vec::new();
            for _ in 0..2 * RUNNING_MAX {
                let (begun, disk) = (Arc::clone(&begun), Arc::clone(&disk));
                let mut write = Box::pin(lane.run(async move || {
                    begun.add_permits(1);
                    drop(disk.acquire().await);
                }));
                assert!(write.as_mut().now_or_never().is_none());
                writes.push(write);
            }
            drop(begun.acquire_many(RUNNING_MAX as u32).await);
            drop(writes);
            assert_eq!(Arc::strong_count(&disk) - 1, RUNNING_MAX);
            disk.close();
            lane.run(async || ()).await;
            assert_eq!(begun.available_permits(), RUNNING_MAX);
        });
    }
}
