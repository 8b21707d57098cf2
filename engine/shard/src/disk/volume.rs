//! What all shards share for each disk: its lane, its threads and its counters.

use super::lane::Lane;
use super::route::{Operation, Placement, Route, route};
use super::threads::{THREADS_MAX, Threads};
use crate::{IoBackend, backend};
use hadal_proto::latency::{Histogram, SharedHistogram};
use parking_lot::RwLock;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Instant;

static DISKS: RwLock<Vec<(PathBuf, &Volume)>> = RwLock::new(Vec::new());
static OTHER: LazyLock<Volume> = LazyLock::new(|| Volume::new("disk"));

/// Gives the disk that holds `dir` its own threads, for the life of the process. Ignores an empty
/// path, which stands for an unset directory.
///
/// A file belongs to the registered directory with which it shares the longest path prefix, because
/// asking the kernel for its device could block. This covers the files of an imported HDFS volume,
/// which are next to Hadal's directory.
pub fn register_disk(dir: &Path) {
    let mut disks = DISKS.write();
    if !dir.as_os_str().is_empty() && disks.iter().all(|(known, _)| known != dir) {
        let volume = Volume::new(&format!("disk{}", disks.len()));
        disks.push((dir.to_owned(), Box::leak(Box::new(volume))));
    }
}

/// Like [`register_disk`], but also keeps work off the shards' rings if a hang could spread through
/// them, and lets shards use the kernel's caches if that is safe. `has_siblings` tells whether the
/// shards serve other disks too. This waits for the disk.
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
    let kind = reading(dir, |dir| {
        dir.ancestors().find_map(|it| rustix::fs::statfs(it).ok())
    });
    let (kind, volume) = (kind.await, Volume::of(dir));
    let is_remote = kind.is_some_and(|it| REMOTE.contains(&(it.f_type as u32)));
    volume.is_remote.store(is_remote, Relaxed);
    volume.is_local.store(kind.is_some_and(is_local), Relaxed);
    volume.has_siblings.store(has_siblings, Relaxed);
    let means = match volume.route(IoBackend::current(), Operation::Read) {
        Route::Ring | Route::Lane => "io_uring",
        Route::Threads if is_remote => "threads, because it is a network or FUSE file system",
        Route::Threads => "threads",
    };
    tracing::info!("{} is written through {means}", dir.display());
}

/// Returns whether a file system is known to keep the inodes of cached paths and open files in
/// memory. Network and cluster file systems may consult a server for any call.
pub(crate) fn is_local(kind: rustix::fs::StatFs) -> bool {
    /// ext4, XFS, Btrfs, ZFS, F2FS, tmpfs and overlayfs.
    const LOCAL: [u32; 7] = [
        0xef53,
        0x5846_5342,
        0x9123_683e,
        0x2fc1_2fc1,
        0xf2f5_2010,
        0x0102_1994,
        0x794c_7630,
    ];
    LOCAL.contains(&(kind.f_type as u32))
}

/// Closes a file that was opened for reading at `path`, without waiting for the disk. The last close
/// of a deleted file frees its space.
pub fn close_file(path: &Path, file: std::fs::File) {
    if let Err(fd) = super::ring::close(file.into()) {
        Volume::of(path).reads.spawn(move || drop(fd));
    }
}

/// The bytes that have taken one route since the process started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Bytes read, except those sent straight from the page cache to a socket.
    pub read_bytes: u64,
    /// Bytes written, except by canceled or failed operations.
    pub written_bytes: u64,
}

impl Traffic {
    /// Returns the sum over all disks.
    #[must_use]
    pub fn on(route: Route) -> Self {
        let disks = DISKS.read();
        let mut sum = Self::default();
        for volume in disks.iter().map(|(_, it)| *it).chain([&*OTHER]) {
            sum.read_bytes += volume.read_bytes[route as usize].load(Relaxed);
            sum.written_bytes += volume.written_bytes[route as usize].load(Relaxed);
        }
        sum
    }
}

/// The operations whose latency is measured.
#[derive(Clone, Copy, Debug)]
pub(super) enum Timed {
    Read,
    Write,
    Sync,
}

/// The labels of [`Timed`].
const TIMED: [&str; 3] = ["read", "write", "sync"];

/// Returns the latency of each kind of operation on each registered directory, including the wait
/// for a kernel worker or a thread. Kinds that have not occurred are left out.
#[must_use]
pub fn disk_latencies() -> Vec<(PathBuf, &'static str, Histogram)> {
    let mut all = Vec::new();
    for (dir, volume) in DISKS.read().iter() {
        let kinds = TIMED.into_iter().zip(&volume.latencies);
        all.extend(kinds.map(|(name, it)| (dir.clone(), name, it.get())));
    }
    all.retain(|(.., it)| *it != Histogram::default());
    all
}

/// Records an operation when it is dropped, so that one that its caller gave up on counts too.
pub(super) struct Stopwatch(&'static SharedHistogram, Instant);

impl Drop for Stopwatch {
    fn drop(&mut self) {
        self.0.record(self.1.elapsed().as_micros() as u64);
    }
}

/// One disk.
#[derive(Debug)]
pub(crate) struct Volume {
    name: String,
    /// Reads have their own threads, because a frozen file system still serves them.
    pub(crate) reads: Threads,
    pub(crate) writes: Threads,
    /// Started on first use. Holds `None` if that failed.
    lane: OnceLock<Option<Arc<Lane>>>,
    is_remote: AtomicBool,
    is_local: AtomicBool,
    has_siblings: AtomicBool,
    read_bytes: [AtomicU64; Route::ALL.len()],
    written_bytes: [AtomicU64; Route::ALL.len()],
    latencies: [SharedHistogram; TIMED.len()],
}

impl Volume {
    fn new(name: &str) -> Self {
        Self {
            reads: Threads::new(format!("{name} read"), THREADS_MAX),
            writes: Threads::new(format!("{name} write"), THREADS_MAX),
            is_remote: AtomicBool::new(false),
            is_local: AtomicBool::new(false),
            has_siblings: AtomicBool::new(false),
            name: name.to_owned(),
            lane: OnceLock::new(),
            read_bytes: Default::default(),
            written_bytes: Default::default(),
            latencies: Default::default(),
        }
    }

    /// Applies [`route`] to this disk. The threads stand in for a lane that cannot be started.
    pub(super) fn route(&self, backend: IoBackend, operation: Operation) -> Route {
        match route(backend, self.placement(), operation) {
            Route::Lane if self.lane.get_or_init(|| self.start_lane()).is_none() => Route::Threads,
            route => route,
        }
    }

    fn start_lane(&self) -> Option<Arc<Lane>> {
        match Lane::start(format!("{} lane", self.name)) {
            Ok(lane) => return Some(lane),
            Err(error) if self.placement() == Placement::WithSiblings => {
                tracing::warn!("a disk is written through threads, because {error}");
                backend::fall_back(error);
            }
            Err(error) => tracing::info!("files are created on threads, because {error}"),
        }
        None
    }

    /// Returns the lane, after [`Self::route`] has chosen it.
    pub(super) fn lane(&self) -> &Lane {
        let lane = self.lane.get().and_then(Option::as_deref);
        lane.expect("only a running lane is chosen")
    }

    pub(super) fn time(&'static self, operation: Timed) -> Stopwatch {
        Stopwatch(&self.latencies[operation as usize], Instant::now())
    }

    pub(super) fn count_read(&self, route: Route, bytes: usize) {
        self.read_bytes[route as usize].fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn count_written(&self, route: Route, bytes: usize) {
        self.written_bytes[route as usize].fetch_add(bytes as u64, Relaxed);
    }

    /// See [`Placement::Remote`].
    pub(crate) fn is_remote(&self) -> bool {
        self.is_remote.load(Relaxed)
    }

    /// See [`is_local`]. A disk that has not been isolated is neither local nor remote.
    pub(super) fn is_local(&self) -> bool {
        self.is_local.load(Relaxed)
    }

    pub(super) fn has_siblings(&self) -> bool {
        self.has_siblings.load(Relaxed)
    }

    fn placement(&self) -> Placement {
        match (self.is_remote(), self.has_siblings()) {
            (true, _) => Placement::Remote,
            (false, true) => Placement::WithSiblings,
            (false, false) => Placement::Alone,
        }
    }

    /// Returns the disk that holds `path`.
    pub(crate) fn of(path: &Path) -> &'static Self {
        let disks = DISKS.read();
        closest(&disks, path).unwrap_or(&OTHER)
    }
}

/// Runs `work`, which only reads from the disk that holds `path`, on one of that disk's threads.
pub async fn reading<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> T + Send + 'static,
) -> T {
    let owned = path.to_owned();
    Volume::of(path).reads.run(move || work(&owned)).await
}

/// Runs `work`, which changes the disk that holds `path`.
pub(crate) async fn writing<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> T + Send + 'static,
) -> T {
    let owned = path.to_owned();
    Volume::of(path).writes.run(move || work(&owned)).await
}

/// Returns the innermost disk that contains `path`, or else the one that shares the most leading
/// components with it, unless there is a tie.
fn closest<T: Copy>(disks: &[(PathBuf, T)], path: &Path) -> Option<T> {
    // Every read opens a file, and comparing bytes is far cheaper than parsing components.
    let bytes = path.as_os_str().as_encoded_bytes();
    let parents = disks.iter().filter(|(dir, _)| {
        matches!(
            bytes.strip_prefix(dir.as_os_str().as_encoded_bytes()),
            Some([] | [b'/', ..])
        )
    });
    if let Some((_, disk)) = parents.max_by_key(|(dir, _)| dir.as_os_str().len()) {
        return Some(*disk);
    }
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
}
