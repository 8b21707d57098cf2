//! Full and read-only disks for tests.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns whether this process may mount file systems, which even root may not in most containers.
/// If not, reports the current test as skipped.
#[must_use]
pub fn may_mount() -> bool {
    let probe = Command::new("unshare")
        .args(["--mount", "mount", "-t", "tmpfs", "tmpfs", "/tmp"])
        .output();
    let may_mount = probe.is_ok_and(|output| output.status.success());
    if !may_mount {
        crate::report_skipped("mounting a file system requires root");
    }
    may_mount
}

/// A small file system, usually in memory, that is unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Replaces `dir` with a small disk that has the same contents. The directory must not be in
    /// use.
    ///
    /// # Panics
    ///
    /// Panics if the file system cannot be mounted.
    #[must_use]
    pub fn replacing(dir: &Path, mebibytes: u32) -> Self {
        let before = dir.with_extension("before");
        std::fs::rename(dir, &before).expect("cannot move the directory");
        let disk = Self::at(dir, mebibytes);
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(before.join(".")).arg(dir);
        assert!(copy.status().expect("cannot run cp").success(), "{copy:?}");
        std::fs::remove_dir_all(before).expect("cannot remove the old directory");
        disk
    }

    /// Creates `dir` and mounts a small disk there.
    ///
    /// # Panics
    ///
    /// Panics if the file system cannot be mounted. Mounting requires root.
    #[must_use]
    pub fn at(dir: &Path, mebibytes: u32) -> Self {
        std::fs::create_dir_all(dir).expect("cannot create the mount point");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs"]);
        let status = mount.arg(dir).status().expect("cannot run mount");
        assert!(
            status.success(),
            "{mount:?} failed: full-disk tests mount small file systems, which requires root"
        );
        Self(dir.to_owned())
    }

    /// Creates `dir` and mounts a sparse XFS image there. Reports the test as skipped, and returns
    /// `None`, if that is impossible.
    #[must_use]
    pub fn with_reflinks(dir: &Path) -> Option<Self> {
        let script = r#"truncate -s 400M "$0.img" && mkfs.xfs -q -m reflink=1 "$0.img" &&
            mkdir -p "$0" && mount -o loop "$0.img" "$0""#;
        let output = Command::new("sh").args(["-c", script]).arg(dir).output();
        if !output.is_ok_and(|it| it.status.success()) {
            crate::report_skipped("reflinks require root, mkfs.xfs and a loop device");
            return None;
        }
        Some(Self(dir.to_owned()))
    }

    /// Fills the remaining space with a file and returns its path. Remove the file to free the
    /// space.
    ///
    /// # Panics
    ///
    /// Panics if the file cannot be created.
    pub fn fill(&self) -> PathBuf {
        use std::io::Write;
        let path = self.0.join("filler");
        let file = std::fs::File::options()
            .create(true)
            .append(true)
            .open(&path);
        let mut file = file.expect("cannot create the filler file");
        // Write progressively smaller pieces until no space is left.
        for size in [1 << 16, 1 << 12, 1] {
            let piece = vec![0x5a; size];
            while file.write_all(&piece).is_ok() {}
        }
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(&self.0);
    }
}

/// Keeps a directory read-only, even for root, until dropped.
#[derive(Debug)]
pub struct ReadOnly(PathBuf);

impl ReadOnly {
    /// Makes `dir` read-only by bind-mounting it over itself.
    ///
    /// # Panics
    ///
    /// Panics if the directory cannot be mounted. Mounting requires root.
    #[must_use]
    pub fn make(dir: &Path) -> Self {
        for options in ["bind", "remount,bind,ro"] {
            let mut mount = Command::new("mount");
            mount.args(["-o", options]).arg(dir).arg(dir);
            let status = mount.status().expect("cannot run mount");
            assert!(status.success(), "{mount:?} failed: mounting requires root");
        }
        Self(dir.to_owned())
    }
}

impl Drop for ReadOnly {
    fn drop(&mut self) {
        unmount(&self.0);
    }
}

fn unmount(dir: &Path) {
    // Unmount lazily, because a node may still be using the directory if the test failed before
    // stopping it.
    let status = Command::new("umount").arg("-l").arg(dir).status();
    if !status.is_ok_and(|status| status.success()) {
        eprintln!("cannot unmount {}", dir.display());
    }
}
