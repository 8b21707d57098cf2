//! Directory locks, and their release by a process that a hung disk keeps from exiting.

use crate::disk::volume::{Volume, is_local};
use crate::panic::is_exiting;
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

type HungDirs = Box<dyn Fn() -> Vec<PathBuf> + Send + Sync>;

static HELD: Mutex<Vec<(PathBuf, Weak<File>)>> = Mutex::new(Vec::new());
static HUNG_DIRS: OnceLock<HungDirs> = OnceLock::new();

/// An exclusive file lock (`flock`). It conflicts with locks taken through any other open
/// descriptor, even in this process. Released on drop or when the process exits.
#[derive(Debug)]
pub struct DirLock {
    /// `None` only while the lock is being dropped.
    file: Option<Arc<File>>,
    path: PathBuf,
    /// Whether unlocking needs no file server.
    is_local: bool,
}

impl DirLock {
    pub(crate) fn acquire(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let file = Arc::new(options.open(path)?);
        file.try_lock()?;
        let is_local = rustix::fs::fstatfs(&file).is_ok_and(is_local);
        let mut held = HELD.lock();
        held.retain(|(_, file)| file.strong_count() > 0);
        held.push((path.to_owned(), Arc::downgrade(&file)));
        Ok(Self {
            file: Some(file),
            path: path.to_owned(),
            is_local,
        })
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        let (file, volume) = (self.file.take(), Volume::of(&self.path));
        if is_exiting() && hung_dirs().iter().any(|dir| self.path.starts_with(dir)) {
            return std::mem::forget(file);
        }
        // Closing is not enough, because a child process briefly shares the descriptor.
        let is_unlocked = self.is_local && file.as_ref().is_some_and(|it| it.unlock().is_ok());
        volume.writes.spawn(move || {
            drop(file.filter(|_| !is_unlocked).map(|it| it.unlock()));
        });
    }
}

/// Lets a successor start even if this process cannot finish exiting. A thread that is stuck in the
/// kernel keeps every descriptor open, and with them the ports and locks.
///
/// If `hung_dirs` returns any directories at exit, the process gives up its sockets and its locks
/// on other directories. The hung ones stay locked, because their writes may still take effect.
pub fn release_at_exit(hung_dirs: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static) {
    if HUNG_DIRS.set(Box::new(hung_dirs)).is_ok() {
        // SAFETY: The handler uses only statics, which are never dropped.
        unsafe { libc::atexit(release) };
    }
}

fn hung_dirs() -> Vec<PathBuf> {
    HUNG_DIRS.get().map_or(Vec::new(), |list| list())
}

extern "C" fn release() {
    let hung = hung_dirs();
    if hung.is_empty() {
        return;
    }
    // If this fails, the successor reports that its port is in use.
    drop(release_sockets());
    if let Some(buffers) = crate::TmpfsBuffers::installed() {
        buffers.unlock();
    }
    for (path, file) in HELD.lock().iter() {
        if !hung.iter().any(|dir| path.starts_with(dir)) {
            drop(file.upgrade().map(|it| it.unlock()));
        }
    }
}

fn release_sockets() -> io::Result<()> {
    let unbound = UnixDatagram::unbound()?;
    unbound.set_nonblocking(true)?;
    for entry in fs::read_dir("/proc/self/fd")?.flatten() {
        if let Ok(fd @ 3..) = entry.file_name().to_string_lossy().parse::<RawFd>()
            && has_address(fd)
        {
            // SAFETY: The descriptor stays open, so its number cannot be reused while its owner is
            // still running. Any write to it fails.
            unsafe { libc::dup2(unbound.as_raw_fd(), fd) };
        }
    }
    Ok(())
}

/// Returns false for anything but a socket, and for socket pairs such as tokio's signal pipe.
fn has_address(fd: RawFd) -> bool {
    let (mut address, mut length) = ([0_u64; 16], 128);
    // SAFETY: `address` has room for `length` bytes.
    let status = unsafe { libc::getsockname(fd, address.as_mut_ptr().cast(), &raw mut length) };
    status == 0 && length as usize > size_of::<libc::sa_family_t>()
}
