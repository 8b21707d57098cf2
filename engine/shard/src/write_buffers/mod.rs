//! Write buffers in shared mappings of files on tmpfs, which outlive the process.
//!
//! Each process creates a file of its own (`arena`), named `NODE.TIME.buffers`, and looks for
//! leftovers in the files of dead processes (`orphan`). Nodes can share a directory.

mod arena;
mod claims;
mod format;
mod orphan;
#[cfg(test)]
mod tests;

pub(crate) use arena::ArenaLease;

use crate::ShardBuf;
use crate::panic::stop_process;
use crate::region::HUGE_BYTES;
use arena::{Arena, Loss};
use hadal_env::{Leftover, WriteBuffers};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use orphan::Orphan;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

const EXTENSION: &str = "buffers";
/// How many files with leftovers a node keeps for volumes that have not come back, and how many
/// that have only claims.
const ORPHANS_MAX: usize = 4;
/// How often a failed search is repeated. The process may be out of descriptors for a moment.
const RETRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often a process checks that its file is still in place.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

static INSTALLED: OnceLock<TmpfsBuffers> = OnceLock::new();

/// The reason why write buffers cannot be created or read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum WriteBufferError {
    #[error("cannot use {path} for write buffers: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error(
        "cannot read the write buffers in {path}: {error}. Fix that, or remove them and lose their unsynced bytes as in a power failure"
    )]
    Unreadable { path: PathBuf, error: io::Error },
    #[error(
        "the write buffers in {dir} belong to another user: run this command with `sudo -u '#{uid}'`"
    )]
    OtherUser { dir: PathBuf, uid: u32 },
    #[error("{0} is not on tmpfs: choose a directory in /run or /dev/shm")]
    NotTmpfs(PathBuf),
    #[error("{0} must be a directory of this user with mode 0700, and not a symbolic link")]
    NotPrivate(PathBuf),
    #[error(
        "write buffers in {dir} would get only {bytes} bytes: enlarge that file system, or the buffer pool"
    )]
    TooSmall { dir: PathBuf, bytes: usize },
}

fn io_error<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> WriteBufferError {
    move |error| WriteBufferError::Io {
        path: path.into(),
        error: error.into(),
    }
}

/// A file of write buffers whose process is running.
#[derive(Debug)]
pub struct LiveBuffers {
    /// The ID of the process's node.
    pub node: String,
    /// The owners that have claims in the file. 0.5.0 makes none.
    pub owners: BTreeSet<u128>,
}

/// A process's write buffers, and its access to the leftovers of earlier processes.
pub struct TmpfsBuffers {
    dirs: Mutex<Vec<PathBuf>>,
    /// See [`Self::skip_unreadable`].
    skipped: Mutex<Vec<PathBuf>>,
    arena: Option<Arc<Arena>>,
    /// The orphans in which leftovers were found. The upper half of a key is a position in this
    /// list plus one, or zero for the arena. The lower half is the buffer's unit.
    orphans: Mutex<Vec<PathBuf>>,
}

impl TmpfsBuffers {
    /// Gives access to the leftovers in `dirs`, which need not exist. There are no buffers to take
    /// until [`Self::allocate`] succeeds.
    #[must_use]
    pub fn new(dirs: Vec<PathBuf>) -> Self {
        Self {
            dirs: Mutex::new(dirs),
            skipped: Mutex::default(),
            arena: None,
            orphans: Mutex::default(),
        }
    }

    /// Allocates up to `bytes` of buffers for `node` in `dir`, which is created if its parent
    /// exists. Takes at most 256 MiB, and a quarter of the file system's free space.
    ///
    /// # Errors
    /// Fails unless `dir` is a private directory on tmpfs, and at least 2 MiB can be taken.
    pub fn allocate(
        &mut self,
        dir: &Path,
        node: &str,
        bytes: usize,
    ) -> Result<(), WriteBufferError> {
        assert!(self.arena.is_none(), "buffers are allocated only once");
        match DirBuilder::new().mode(0o700).create(dir) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            other => other.map_err(io_error(dir))?,
        }
        let metadata = link_metadata(dir).map_err(io_error(dir))?;
        if !metadata.is_dir() || !is_private(&metadata) {
            return Err(WriteBufferError::NotPrivate(dir.into()));
        }
        limit_orphans(dir, node).map_err(io_error(dir))?;
        let stat = statfs(dir).map_err(io_error(dir))?;
        // On any other file system, a store to the mapping can wait for a disk.
        if stat.filesystem_type() != TMPFS_MAGIC {
            return Err(WriteBufferError::NotTmpfs(dir.into()));
        }
        let bytes = match stat.blocks() {
            // The file system has no limit.
            0 => bytes,
            // A full /run would break the host's other services.
            _ => bytes.min(stat.blocks_available() as usize / 4 * stat.block_size() as usize),
        };
        let slabs = (bytes / HUGE_BYTES).min(format::SLABS_MAX.div_ceil(2));
        if slabs == 0 {
            return Err(WriteBufferError::TooSmall {
                dir: dir.into(),
                bytes,
            });
        }
        let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let path = dir.join(format!("{node}.{time:020}.{EXTENSION}"));
        self.arena = Some(Arc::new(
            Arena::create(&path, slabs).map_err(io_error(&path))?,
        ));
        Ok(())
    }

    /// Makes these the write buffers of every [`crate::ShardDisk`] in this process. A thread then
    /// watches their file, which is freed at exit unless a buffer is still in use.
    ///
    /// # Panics
    /// Panics if called twice, or if the thread cannot be started.
    pub fn install(self) -> &'static Self {
        extern "C" fn close() {
            INSTALLED.get().into_iter().for_each(TmpfsBuffers::close);
        }
        if let Some(arena) = self.arena.clone() {
            let thread = std::thread::Builder::new().name("write buffers".to_owned());
            let spawned = thread.spawn(move || watch(&arena));
            spawned.expect("a starting process can create a thread");
        }
        assert!(
            INSTALLED.set(self).is_ok(),
            "write buffers are installed only once"
        );
        // SAFETY: The handler uses only a static, which is never dropped.
        unsafe { libc::atexit(close) };
        INSTALLED.get().expect("they were just installed")
    }

    /// Returns the buffers on which [`Self::install`] was called.
    #[must_use]
    pub fn installed() -> Option<&'static Self> {
        INSTALLED.get()
    }

    /// Returns the bytes that [`Self::allocate`] took, plus those that replace leftovers.
    #[must_use]
    pub fn capacity_bytes(&self) -> usize {
        self.arena
            .as_ref()
            .map_or(0, |arena| arena.capacity_bytes())
    }

    /// Returns how many of [`Self::capacity_bytes`] are in use.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.arena.as_ref().map_or(0, |arena| arena.used_bytes())
    }

    /// Returns whether any owner uses these buffers.
    #[must_use]
    pub fn is_active(&self) -> bool {
        let is_active = |arena: &Arc<Arena>| arena.is_intact() && !arena.claims().is_empty();
        self.arena.as_ref().is_some_and(is_active)
    }

    /// Returns the directories that are searched for leftovers.
    #[must_use]
    pub fn dirs(&self) -> Vec<PathBuf> {
        self.dirs.lock().clone()
    }

    /// Returns the files in which dead processes of `node` have left buffers.
    ///
    /// # Errors
    /// Same as [`Self::owners`].
    pub fn left_by(&self, node: &str) -> Result<Vec<PathBuf>, WriteBufferError> {
        self.search(|path, orphan| {
            let is_left = node_of(path) == node && !orphan.trim()?.is_empty();
            Ok(Vec::from_iter(is_left.then(|| path.into())))
        })
    }

    /// Returns the owners of the leftovers of dead processes, and frees their other buffers.
    ///
    /// # Errors
    /// Fails if a file is unreadable or has an unknown format, so that leftovers could be missed.
    pub fn owners(&self) -> Result<BTreeSet<u128>, WriteBufferError> {
        let published = self.search(|_, orphan| orphan.trim())?;
        Ok(published.iter().map(|it| it.label.owner).collect())
    }

    /// Excludes what is unreadable now from all later searches, and returns the errors. Afterwards,
    /// open volumes only to drain them, because any of them may have hidden leftovers.
    pub fn skip_unreadable(&self) -> Vec<WriteBufferError> {
        let mut errors = Vec::new();
        while let Err(WriteBufferError::Unreadable { path, error }) = self.owners() {
            self.skipped.lock().push(path.clone());
            errors.push(WriteBufferError::Unreadable { path, error });
        }
        errors
    }

    /// Returns an error for each directory of another user in which this user can see write
    /// buffers. Searches ignore such directories.
    #[must_use]
    pub fn of_other_users(&self) -> Vec<WriteBufferError> {
        let check = |dir: &PathBuf| {
            let metadata = link_metadata(dir)
                .ok()
                .filter(|it| it.is_dir() && !is_ours(it))?;
            let has_files = !files(dir).ok()?.is_empty();
            has_files.then(|| WriteBufferError::OtherUser {
                dir: dir.clone(),
                uid: metadata.uid(),
            })
        };
        self.dirs().iter().filter_map(check).collect()
    }

    /// Returns the write buffers that running processes have in `dir`.
    ///
    /// # Errors
    /// Fails if this user cannot look into the directory.
    pub fn live_in(dir: &Path) -> io::Result<Vec<LiveBuffers>> {
        let describe = |path: &PathBuf| {
            let None = orphan::open_unless_in_use(path).ok()? else {
                return None;
            };
            let claims = fs::File::open(path).and_then(|it| claims::read(&it));
            Some(LiveBuffers {
                node: node_of(path).to_owned(),
                owners: claims.iter().flatten().map(|it| it.owner).collect(),
            })
        };
        Ok(files(dir)?.iter().filter_map(describe).collect())
    }

    /// Stops handing out buffers, and frees this process's file unless a buffer is in use.
    fn close(&self) {
        if let Some(arena) = &self.arena {
            arena.close();
        }
    }

    /// Leaves this process's file to its successor. Must be followed by an exit.
    pub(crate) fn unlock(&self) {
        if let Some(arena) = &self.arena {
            drop(arena.file.unlock());
        }
    }

    /// Collects what `visit` returns for each orphan. Blocks briefly and starts over after an error.
    fn search<T>(
        &self,
        visit: impl Fn(&Path, Orphan) -> io::Result<Vec<T>>,
    ) -> Result<Vec<T>, WriteBufferError> {
        let unreadable = |path: &Path, error| WriteBufferError::Unreadable {
            path: path.into(),
            error,
        };
        let (dirs, skipped) = (self.dirs(), self.skipped.lock().clone());
        let attempt = || -> Result<Vec<T>, WriteBufferError> {
            let (mut paths, mut found) = (BTreeSet::<PathBuf>::new(), Vec::new());
            for dir in dirs.iter().filter(|it| !skipped.contains(it)) {
                paths.extend(own_files(dir).map_err(|error| unreadable(dir, error))?);
            }
            for path in paths.iter().filter(|it| !skipped.contains(it)) {
                let visited = Orphan::open(path)
                    .and_then(|it| it.map_or(Ok(Vec::new()), |it| visit(path, it)));
                found.extend(visited.map_err(|error| unreadable(path, error))?);
            }
            Ok(found)
        };
        for _ in 0..RETRIES {
            if let Ok(found) = attempt() {
                return Ok(found);
            }
            std::thread::sleep(RETRY_DELAY);
        }
        attempt()
    }

    fn key(&self, path: &Path, unit: usize) -> u64 {
        let mut orphans = self.orphans.lock();
        let position = orphans.iter().position(|it| it == path).unwrap_or_else(|| {
            orphans.push(path.into());
            orphans.len() - 1
        });
        (position as u64 + 1) << 32 | unit as u64
    }
}

impl WriteBuffers<ShardBuf> for TmpfsBuffers {
    fn take(&self, capacity: usize) -> Option<ShardBuf> {
        self.arena.as_ref()?.take(capacity)
    }

    fn leftovers(&self, owner: u128) -> Vec<Leftover> {
        // Search on every call, because the previous process may still have been exiting when this
        // one started.
        let searched = self.search(|path, orphan| {
            let mut found = Vec::new();
            for buffer in orphan.trim()?.iter().filter(|it| it.label.owner == owner) {
                found.push(Leftover {
                    key: self.key(path, buffer.unit),
                    label: buffer.label,
                    bytes: orphan.read(buffer)?,
                });
            }
            Ok(found)
        });
        // Given a partial list, the store would invalidate the rest and serve short replicas.
        let mut found = searched.unwrap_or_else(|error| stop_process(1, &error.to_string()));
        found.extend(self.arena.iter().flat_map(|it| it.leftovers(owner)));
        found
    }

    fn discard(&self, key: u64) {
        let unit = key as u32 as usize;
        let Some(position) = (key >> 32).checked_sub(1) else {
            return self.arena.iter().for_each(|arena| arena.discard(unit));
        };
        let path = self.orphans.lock()[position as usize].clone();
        if let Err(error) =
            Orphan::open(&path).and_then(|it| it.map_or(Ok(()), |it| it.discard(unit)))
        {
            tracing::warn!("cannot free a write buffer in {}: {error}", path.display());
        }
    }

    fn is_intact(&self) -> bool {
        self.arena.as_ref().is_some_and(|it| it.is_intact())
    }

    fn claim(&self, owner: u128) -> Option<u64> {
        self.arena.as_ref()?.claim(owner)
    }

    fn claims(&self, owner: u128) -> Vec<u64> {
        // After an error, the caller assumes that buffers were lost.
        let mut claims = self.search(|_, it| it.claims()).unwrap_or_default();
        claims.extend(self.arena.iter().flat_map(|it| it.claims()));
        claims.retain(|it| it.owner == owner);
        claims.iter().map(|it| it.nonce).collect()
    }

    fn release(&self, owner: u128, nonce: u64) {
        self.arena.iter().for_each(|it| it.release(owner, nonce));
        if let Err(error) = self.search(|_, it| it.release(owner, nonce).map(|()| vec![()])) {
            tracing::warn!("{error}");
        }
    }

    fn location(&self) -> Option<&Path> {
        self.arena.as_ref()?.path.parent()
    }

    fn search_also(&self, location: &Path) {
        let mut dirs = self.dirs.lock();
        if !dirs.iter().any(|it| it == location) {
            dirs.push(location.into());
        }
    }
}

/// Checks the file until it is lost. Streams then write out their buffers on their usual schedule.
fn watch(arena: &Arena) {
    let mut collapsed = BTreeSet::new();
    let loss = loop {
        std::thread::sleep(WATCH_INTERVAL);
        match arena.check() {
            Ok(()) => arena.collapse(&mut collapsed),
            // The file is removed at exit.
            Err(_) if crate::panic::is_exiting() => return,
            Err(loss) => break loss,
        }
    };
    let what = format!("the file of write buffers {} {loss}", arena.path.display());
    if matches!(loss, Loss::Destroyed) && arena.used_bytes() > 0 {
        stop_process(1, &format!("{what} while it was in use"));
    }
    tracing::warn!(
        "{what}, so hflush waits for a disk write until this DataNode is restarted (datanode.write_buffer_dir)"
    );
}

/// Returns the ID of the node that created a file of write buffers.
fn node_of(path: &Path) -> &str {
    let stem = path.file_stem().and_then(|it| it.to_str());
    stem.and_then(|it| it.rsplit_once('.'))
        .map_or("", |it| it.0)
}

/// Lists the files of write buffers in `dir`, each node's from oldest to newest.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let mut paths = entries
        .map(|it| Ok(it?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|it| it == EXTENSION));
    paths.sort();
    Ok(paths)
}

/// Like [`files`], but with canonical paths. Finds nothing where this user cannot have allocated
/// buffers: behind a symbolic link, or in or below a directory that is private to another user.
fn own_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    use ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match link_metadata(dir) {
        Ok(metadata) if metadata.is_dir() && is_ours(&metadata) => files(&dir.canonicalize()?),
        Err(error) if ![NotFound, NotADirectory, PermissionDenied].contains(&error.kind()) => {
            Err(error)
        }
        _ => Ok(Vec::new()),
    }
}

fn link_metadata(path: &Path) -> io::Result<Metadata> {
    // A trailing slash would make the kernel follow a link.
    path.components().as_path().symlink_metadata()
}

/// Trims the orphans of `node`, and removes those beyond [`ORPHANS_MAX`], oldest first.
fn limit_orphans(dir: &Path, node: &str) -> io::Result<()> {
    let (mut with_leftovers, mut with_claims) = (Vec::new(), Vec::new());
    for path in files(dir)?.into_iter().filter(|it| node_of(it) == node) {
        if let Ok(Some(orphan)) = Orphan::open(&path)
            && let Ok(published) = orphan.trim()
        {
            if !published.is_empty() {
                with_leftovers.push(path);
            } else if path.exists() {
                with_claims.push(path);
            }
        }
    }
    for path in with_claims.iter().rev().skip(ORPHANS_MAX) {
        drop(fs::remove_file(path));
    }
    for path in with_leftovers.iter().rev().skip(ORPHANS_MAX) {
        tracing::warn!(
            "removing {}: its volumes have not come back, and lose their unsynced bytes as in a power failure",
            path.display()
        );
        fs::remove_file(path)?;
    }
    Ok(())
}

fn is_ours(metadata: &Metadata) -> bool {
    // SAFETY: `geteuid` has no preconditions.
    metadata.uid() == unsafe { libc::geteuid() }
}

fn is_private(metadata: &Metadata) -> bool {
    is_ours(metadata) && metadata.mode() & 0o077 == 0
}
