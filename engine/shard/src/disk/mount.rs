//! Tells one mount of a file system from the next.
//!
//! The kernel's mount IDs will not do, because each start of a container or a sandboxed service gets
//! new ones. ext4, XFS and Btrfs create a directory in sysfs when a device is first mounted, and
//! remove it with the last mount. sysfs hands out inode numbers cyclically, so that directory's number
//! identifies the superblock, and with it the page cache, until the next boot.

use rustix::fs::{major, minor};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// See [`hadal_env::Disk::mount_id`]. This can wait for the disk.
pub(super) fn mount_id(dir: &Path) -> io::Result<Option<u128>> {
    let device = fs::metadata(dir)?.dev();
    let find = || {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let boot = u128::from_str_radix(&boot.trim().replace('-', ""), 16).ok()?;
        let superblock = fs::metadata(sysfs_dir(dir, device)?).ok()?;
        Some(boot ^ u128::from(superblock.ino()))
    };
    Ok(find())
}

fn sysfs_dir(dir: &Path, device: u64) -> Option<PathBuf> {
    let link = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    if let Ok(block) = fs::read_link(link) {
        let name = block.file_name()?;
        let dirs = ["/sys/fs/ext4", "/sys/fs/xfs"].map(|it| Path::new(it).join(name));
        return dirs.into_iter().find(|it| it.exists());
    }
    // Btrfs reports an anonymous device, and names its directory after the file system's UUID.
    let mounts = fs::read_to_string("/proc/self/mounts").ok()?;
    let source = btrfs_source(&mounts, &dir.canonicalize().ok()?)?;
    let source = Path::new(source).canonicalize().ok()?;
    let member = Path::new("devices").join(source.file_name()?);
    let all = fs::read_dir("/sys/fs/btrfs").ok()?.flatten();
    all.map(|it| it.path()).find(|it| it.join(&member).exists())
}

/// Returns the device of the mount that holds `dir`, if it is a Btrfs.
fn btrfs_source<'a>(mounts: &'a str, dir: &Path) -> Option<&'a str> {
    // The table escapes these, so the wrong mount would match.
    if dir.to_str()?.contains([' ', '\t', '\n', '\\']) {
        return None;
    }
    let entries = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.next()?, fields.next()?))
    });
    let above = entries.filter(|(_, target, _)| dir.starts_with(target));
    // Of several mounts on one directory, the last is on top.
    let (source, _, kind) = above.max_by_key(|(_, target, _)| target.len())?;
    (kind == "btrfs").then_some(source)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn innermost_and_topmost_mount_holds_a_directory() {
        let mounts = "/dev/a / btrfs rw 0 0\n/dev/b /data btrfs rw 0 0\n/dev/c /data btrfs rw 0 0\n\
            pool /data/zfs zfs rw 0 0\npool /a\\040b zfs rw 0 0\n";
        for (dir, source) in [
            ("/data2", Some("/dev/a")),
            ("/data/1", Some("/dev/c")),
            ("/data/zfs/1", None),
            ("/a b/1", None),
        ] {
            assert_eq!(btrfs_source(mounts, Path::new(dir)), source, "{dir}");
        }
    }

    #[test]
    fn file_system_without_a_device_has_no_id() {
        assert_eq!(mount_id(Path::new("/proc")).unwrap(), None);
    }
}
