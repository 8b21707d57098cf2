//! The threads that make blocking system calls for shards. Each disk has its own pools, so a hung
//! disk cannot starve other disks or [`Cores`].

use crate::Cores;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// The maximum number of threads in a pool, which all shards share. Threads start on demand, and exit
/// when idle.
const THREADS_MAX: usize = 64;

/// After this long, a turn may be stuck on a bad sector, and readers stop queuing behind it.
const TURN_MAX: Duration = Duration::from_secs(2);

static DISKS: RwLock<Vec<(PathBuf, &DiskWorkers)>> = RwLock::new(Vec::new());
static OTHER: LazyLock<DiskWorkers> = LazyLock::new(|| DiskWorkers::new("disk"));

/// Gives the disk that holds `dir` its own threads, for the life of the process. Ignores an empty
/// path, which stands for an unset directory.
///
/// A file belongs to the registered directory with which it shares the longest path prefix, because
/// asking the kernel for its device could block. This covers the files of an imported HDFS volume,
/// which are next to Hadal's directory.
pub fn register_disk(dir: &Path) {
    let mut disks = DISKS.write().unwrap_or_else(PoisonError::into_inner);
    if !dir.as_os_str().is_empty() && disks.iter().all(|(known, _)| known != dir) {
        let workers = DiskWorkers::new(&format!("disk{}", disks.len()));
        disks.push((dir.to_owned(), Box::leak(Box::new(workers))));
    }
}

/// Like [`register_disk`], but also moves work to the disk's threads if a hang could otherwise
/// spread through a shard or its ring. `has_siblings` tells whether the shards serve other disks too.
/// This waits for the disk.
pub async fn isolate_disk(dir: &Path, has_siblings: bool) {
    /// The `statfs` types of FUSE, NFS, CIFS, SMB2, Ceph, Lustre and 9P.
    const REMOTE: [u32; 7] = [
        0x6573_5546,
        0x6969,
        0xff53_4d42,
        0xfe53_4d42,
        0x00c3_6400,
        0x0bd0_0bd0,
        0x0102_1997,
    ];
    register_disk(dir);
    let is_remote = reading(dir, |dir| {
        let found = dir.ancestors().find_map(|it| rustix::fs::statfs(it).ok());
        found.is_some_and(|it| REMOTE.contains(&(it.f_type as u32)))
    });
    let (is_remote, workers) = (is_remote.await, DiskWorkers::of(dir));
    workers.is_remote.store(is_remote, Relaxed);
    workers
        .is_isolated
        .store(is_remote || has_siblings, Relaxed);
}

/// One disk's threads. Reads have their own, because a frozen file system still serves them.
#[derive(Debug)]
pub(crate) struct DiskWorkers {
    pub(crate) reads: Workers,
    pub(crate) writes: Workers,
    /// A single thread, whose queue orders [`hadal_env::Prefetch::InTurn`].
    pub(crate) turns: Workers,
    turn_started: Mutex<Option<Instant>>,
    is_remote: AtomicBool,
    is_isolated: AtomicBool,
}

impl DiskWorkers {
    fn new(name: &str) -> Self {
        Self {
            reads: Workers::new(format!("{name} read"), THREADS_MAX),
            writes: Workers::new(format!("{name} write"), THREADS_MAX),
            turns: Workers::new(format!("{name} prefetch"), 1),
            turn_started: Mutex::new(None),
            is_remote: AtomicBool::new(false),
            is_isolated: AtomicBool::new(false),
        }
    }

    /// Runs a turn where [`Self::is_turn_stuck`] can see it.
    pub(crate) fn time_turn(&self, turn: impl FnOnce()) {
        let set = |started| {
            *self
                .turn_started
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = started
        };
        set(Some(Instant::now()));
        turn();
        set(None);
    }

    pub(crate) fn is_turn_stuck(&self) -> bool {
        let started = self
            .turn_started
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        started.is_some_and(|it| it.elapsed() > TURN_MAX)
    }

    /// Whether any system call can wait for a server, even `open` of a cached path or `fstat`.
    pub(crate) fn is_remote(&self) -> bool {
        self.is_remote.load(Relaxed)
    }

    /// Whether these threads write and close the disk's files. io_uring sorts writes into 64 queues
    /// by a hash of the inode, so a stuck write blocks files on other disks. Closing a file that was
    /// written or deleted can wait for the disk too.
    pub(crate) fn is_isolated(&self) -> bool {
        self.is_isolated.load(Relaxed)
    }

    /// Returns the threads of the disk that holds `path`.
    pub(crate) fn of(path: &Path) -> &'static Self {
        let disks = DISKS.read().unwrap_or_else(PoisonError::into_inner);
        closest(&disks, path).unwrap_or(&OTHER)
    }
}

/// A pool of threads. Only the runtime's blocking pool is used. It is never dropped, because that
/// would wait for a hung disk, so an exit interrupts canceled work just as a crash would.
#[derive(Debug)]
pub(crate) struct Workers(Runtime);

impl Workers {
    fn new(name: String, threads_max: usize) -> Self {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(threads_max)
            .thread_name(name)
            .on_thread_start(|| Cores.unpin_thread())
            .build();
        Self(runtime.expect("a runtime without drivers makes no system calls"))
    }

    /// Runs `work`, and propagates a panic to the caller.
    ///
    /// If the future is dropped, work that has begun runs to completion, and keeps what it owns
    /// meanwhile. Work that is still queued is dropped at once, so that it neither ties up a
    /// buffer nor takes effect long after its caller gave up.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let work = Arc::new(Mutex::new(Some(work)));
        let queued = Arc::downgrade(&work);
        let task = self.spawn(move || {
            let work = queued.upgrade()?.lock().ok()?.take()?;
            Some(work())
        });
        joined(task)
            .await
            .expect("the work is dropped only with this future")
    }

    /// Starts `work`, which runs even if the handle is dropped.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        // Boxed so that tokio's task machinery is compiled per result type, not per closure.
        let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
        self.0.spawn_blocking(work)
    }
}

/// Runs `work`, which only reads from the disk that holds `path`, on one of that disk's threads.
pub async fn reading<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> T + Send + 'static,
) -> T {
    let owned = path.to_owned();
    DiskWorkers::of(path).reads.run(move || work(&owned)).await
}

/// Runs `work`, which changes the disk that holds `path`.
pub(crate) async fn writing<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> T + Send + 'static,
) -> T {
    let owned = path.to_owned();
    DiskWorkers::of(path).writes.run(move || work(&owned)).await
}

/// Waits for a task that is never aborted, and propagates its panic.
pub(crate) async fn joined<T>(task: JoinHandle<T>) -> T {
    task.await
        .unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

/// Returns the disk that shares the most leading components with `path`, unless there is a tie.
fn closest<T: Copy>(disks: &[(PathBuf, T)], path: &Path) -> Option<T> {
    // Sharing only the root means nothing.
    let (mut best, mut found) = ((usize::from(path.has_root()), false), None);
    for (dir, disk) in disks {
        let shared = dir.iter().zip(path).take_while(|(a, b)| a == b).count();
        let score = (shared, path.starts_with(dir));
        if score >= best {
            found = (score > best).then_some(*disk);
            best = score;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::sync::{Barrier, mpsc};

    #[test]
    fn files_belong_to_the_closest_directory() {
        let disks = [
            ("/data/1/hadal", 1),
            ("/data/10/hadal", 10),
            ("/data/1/hadal/ssd", 2),
            ("/mnt/a", 3),
            ("/srv/b/hadal", 4),
        ];
        let disks = disks.map(|(dir, disk)| (PathBuf::from(dir), disk));
        let disk = |path| closest(&disks, Path::new(path));
        assert_eq!(disk("/data/1/hadal"), Some(1));
        assert_eq!(disk("/data/1/hadal/ssd/blk_1"), Some(2));
        assert_eq!(disk("/data/10/current/blk_1"), Some(10));
        assert_eq!(disk("/data/other"), None);
        assert_eq!(disk("/etc/hadal"), None);
    }

    #[test]
    fn canceled_work_keeps_what_it_owns_only_if_it_has_begun() {
        let workers = Workers::new("test".into(), THREADS_MAX);
        let (buffer, disk) = (Arc::new(()), Arc::new(Barrier::new(THREADS_MAX + 1)));
        let (begin, begun) = mpsc::channel();
        for number in 0..2 * THREADS_MAX {
            let (buffer, disk, begin) = (Arc::clone(&buffer), Arc::clone(&disk), begin.clone());
            let mut write = Box::pin(workers.run(move || {
                begin.send(()).unwrap();
                disk.wait();
                drop(buffer);
            }));
            assert!(write.as_mut().now_or_never().is_none());
            if number < THREADS_MAX {
                begun.recv().unwrap();
            }
        }
        let held = Arc::strong_count(&buffer) - 1;
        disk.wait();
        assert_eq!(held, THREADS_MAX);
        drop(workers);
        assert_eq!(Arc::strong_count(&buffer), 1);
    }
}
