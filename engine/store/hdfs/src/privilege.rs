//! Keeps root from writing where another user has redirected a path. The checks always pass for
//! other users, whom the kernel's permissions already confine.

use nix::unistd::{Uid, User, geteuid};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The most symbolic links that Linux follows in one path.
const LINKS_MAX: usize = 40;

/// Checks a directory whose contents are about to change. It need not exist.
///
/// # Errors
/// Fails for root if [`check_links`] does, or if another user owns the directory. That user could
/// replace anything below it with a link at any time, and could not use the files that root creates.
pub fn check_dir(dir: &Path) -> io::Result<()> {
    if geteuid().is_root()
        && let Ok(metadata) = dir.metadata()
        && metadata.uid() != 0
    {
        return Err(refusal(dir, "belongs to", metadata.uid()));
    }
    check_links(dir)
}

/// Checks the symbolic links on the way to `path`, which need not exist.
///
/// # Errors
/// Fails for root if another user's link leads to anything that this user does not own.
pub fn check_links(path: &Path) -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let mut pending = vec![path.to_owned()];
    for _ in 0..=LINKS_MAX {
        let Some(path) = pending.pop() else {
            return Ok(());
        };
        // This drops a trailing slash, with which `lstat` would follow the link.
        let path: PathBuf = path.components().collect();
        let link = path.ancestors().find_map(|it| {
            let metadata = it.symlink_metadata().ok()?;
            metadata.is_symlink().then(|| (it, metadata.uid()))
        });
        if let Some((link, owner)) = link {
            if owner != 0 && !link.metadata().is_ok_and(|it| it.uid() == owner) {
                return Err(refusal(link, "is a symbolic link that belongs to", owner));
            }
            let (parent, target) = (link.with_file_name(""), link.read_link()?);
            pending.push(parent.join(&target));
            pending.extend(target.is_absolute().then_some(parent));
        }
    }
    Err(nix::errno::Errno::ELOOP.into())
}

/// Like [`File::create`], for a file that the operator has asked for.
///
/// # Errors
/// Also fails if [`check_links`] does, or if root would write through another user's link.
pub fn create(path: &Path) -> io::Result<File> {
    check_links(path)?;
    let mut options = File::options();
    let metadata = path.symlink_metadata();
    if geteuid().is_root() && !metadata.is_ok_and(|it| it.is_symlink() && it.uid() == 0) {
        // A link may have appeared since the check.
        options.custom_flags(nix::libc::O_NOFOLLOW);
    }
    options.write(true).create(true).truncate(true).open(path)
}

fn refusal(path: &Path, relation: &str, uid: u32) -> io::Error {
    let user = User::from_uid(Uid::from_raw(uid)).ok().flatten();
    let user = user.map_or_else(|| format!("#{uid}"), |it| it.name);
    let message = format!(
        "{} {relation} {user}, who could redirect root's writes: run this as that user",
        path.display()
    );
    io::Error::new(ErrorKind::PermissionDenied, message)
}
