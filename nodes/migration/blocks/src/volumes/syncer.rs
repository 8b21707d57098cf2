//! Makes an exported volume durable, and notices if its disk has lost a write.

use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::path::Path;

/// The first Linux version whose `syncfs` reports failed writes.
const REPORTING_VERSION: (u32, u32) = (5, 8);
/// How many files share one `syncfs` on older kernels. Each holds a descriptor.
const BATCH_FILES: usize = 32;

/// Syncs all new files of one volume.
pub(super) struct Syncer {
    /// `syncfs` reports only the writes that have failed since its descriptor was opened.
    root: File,
    /// Present if every file needs its own sync. The files stay open until then, because the kernel
    /// forgets an error when it evicts the inode.
    batch: Option<Mutex<Vec<File>>>,
}

impl Syncer {
    /// Must be called before anything is written below `root`.
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        let kernel = nix::sys::utsname::uname()?;
        Self::for_kernel(root, &kernel.release().to_string_lossy())
    }

    fn for_kernel(root: &Path, release: &str) -> io::Result<Self> {
        let mut numbers = release.split(|it: char| !it.is_ascii_digit());
        let mut next = || numbers.next()?.parse().ok();
        let is_reporting = next().zip(next()) >= Some(REPORTING_VERSION);
        Ok(Self {
            root: File::open(root)?,
            batch: (!is_reporting).then(Mutex::default),
        })
    }

    /// Takes a file that has been written completely. An error may be that of an earlier file.
    pub(super) fn add(&self, file: File) -> io::Result<()> {
        let Some(batch) = &self.batch else {
            return Ok(());
        };
        let mut files = batch.lock();
        files.push(file);
        let is_full = files.len() >= BATCH_FILES;
        drop(files);
        if is_full { self.sync() } else { Ok(()) }
    }

    /// Makes everything durable that has been written so far.
    pub(super) fn sync(&self) -> io::Result<()> {
        // This writes the files together, so their own syncs only collect the errors.
        rustix::fs::syncfs(&self.root)?;
        let Some(batch) = &self.batch else {
            return Ok(());
        };
        let mut files = batch.lock();
        files.drain(..).try_for_each(|it| it.sync_all())?;
        // This fails if the file system could not commit the new names to its journal.
        self.root.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_synced_individually_only_where_syncfs_hides_errors() {
        let root = tempfile::tempdir().unwrap();
        let unsyncable = || File::open("/dev/null").unwrap();
        for (release, is_individual) in [
            ("4.18.0-553.el8_10.x86_64", true),
            ("5.7.19", true),
            ("unknown", true),
            ("5.8-rc1", false),
            ("5.10.0", false),
            ("6.1.0-13-amd64", false),
        ] {
            let syncer = Syncer::for_kernel(root.path(), release).unwrap();
            syncer.add(tempfile::tempfile().unwrap()).unwrap();
            syncer.sync().unwrap();
            syncer.add(unsyncable()).unwrap();
            assert_eq!(syncer.sync().is_err(), is_individual, "{release}");
            let added = (0..BATCH_FILES).try_for_each(|_| syncer.add(unsyncable()));
            assert_eq!(added.is_err(), is_individual, "{release}");
        }
    }
}
