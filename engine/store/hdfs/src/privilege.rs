//! Keeps root from writing where another user has redirected a path. The checks always pass for
//! other users, whom the kernel's permissions already confine.

use nix::unistd::{Uid, User, geteuid};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The most symbolic links that Linux follows in one path.
const LINKS_MAX: usize = 40;

/// Checks a directory whose contents are about to change. It need not exist.
///
/// # Errors
/// Fails for root if [`check_links`] does, or if another user owns the directory or its `current`.
/// That user could replace anything below it with a link at any time, and could not use the files
/// that root creates.
pub fn check_dir(dir: &Path) -> io::Result<()> {
    check_owner(dir)?;
    if dir.is_dir() {
        // A mount point often belongs to root, whichever user runs HDFS in it.
        check_owner(&dir.join("current"))?;
    }
    Ok(())
}

fn check_owner(dir: &Path) -> io::Result<()> {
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

/// Like [`fs::remove_dir_all`], for the path `relative` below `base`.
///
/// # Errors
/// Also fails if root would follow another user's link below `base`.
pub fn remove_dir_all(base: &Path, relative: &Path) -> io::Result<()> {
    let mut path = base.join(relative);
    if !geteuid().is_root() {
        return fs::remove_dir_all(path);
    }
    check_links(&path)?;
    // Any user who may write to a directory can swap in a link after that check, so each step
    // starts from the descriptor of the previous one.
    let mut held = Vec::new();
    path = base.join(".");
    for name in relative {
        let mut flags = nix::libc::O_DIRECTORY;
        let metadata = path.symlink_metadata()?;
        if !metadata.is_symlink() || metadata.uid() != 0 {
            flags |= nix::libc::O_NOFOLLOW;
        }
        let dir = File::options().read(true).custom_flags(flags).open(&path)?;
        path = Path::new(&format!("/proc/self/fd/{}", dir.as_raw_fd())).join(name);
        held.push(dir);
    }
    fs::remove_dir_all(path)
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, lchown, symlink};

    #[test]
    fn root_may_use_a_shared_directory_but_not_what_another_user_put_there() {
        if !geteuid().is_root() {
            return;
        }
        let (base, victim) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (base, precious) = (base.path(), victim.path().join("tmp"));
        fs::set_permissions(base, fs::Permissions::from_mode(0o777)).unwrap();
        fs::create_dir(&precious).unwrap();
        fs::create_dir_all(base.join("current/own/tmp/below")).unwrap();
        check_dir(base).unwrap();
        remove_dir_all(base, Path::new("current/own/tmp")).unwrap();
        assert_eq!(base.join("current/own").read_dir().unwrap().count(), 0);

        symlink(victim.path(), base.join("current/planted")).unwrap();
        lchown(base.join("current/planted"), Some(65534), None).unwrap();
        remove_dir_all(base, Path::new("current/planted/tmp")).unwrap_err();
        assert!(precious.exists());

        lchown(base.join("current"), Some(65534), None).unwrap();
        check_dir(base).unwrap_err();
    }
}
