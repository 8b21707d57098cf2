//! Creates files and directories so that they survive a power failure.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

/// Creates a directory and its missing ancestors.
pub fn create_dir(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let new_dirs = dir.ancestors().take_while(|it| !it.exists()).count();
    fs::create_dir_all(&dir)?;
    let mut parents = dir.ancestors().skip(1).take(new_dirs);
    parents.try_for_each(|it| File::open(it)?.sync_all())
}

/// Atomically replaces the file `name` in `dir`, which is created if necessary.
///
/// # Errors
/// Fails if the directory is not writable or the disk fails.
pub fn write(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    create_dir(dir)?;
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    // The daemon must be able to read the file even if the operator used `sudo`.
    if nix::unistd::geteuid().is_root() {
        fchown(&file, Some(dir.metadata()?.uid()), None)?;
    }
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, dir.join(name))?;
    File::open(dir)?.sync_all()
}
