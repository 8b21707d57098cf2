//! Controls the storage beneath both systems: modeled spinning disks, and the page cache.

use super::java::SOURCES;
use crate::device::write_back;
use crate::hosts::{Host, finish};
use anyhow::{Context, Result, bail};
use rustix::fs::{Advice, fadvise, getxattr};
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The transfer rate of a modeled disk.
pub(super) const BYTES_PER_SECOND: f64 = 200e6;
/// What the page cache may hold of unwritten data during a sustained write.
pub(super) const DIRTY_BYTES_MAX: u64 = 256 << 20;

/// A shell script that undoes a change to the machine. It runs on drop, or when this process dies.
pub(crate) struct Undo(Child);

impl Undo {
    pub(crate) fn new(script: &str, argument: impl AsRef<OsStr>) -> Result<Self> {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("read -r _; {script}"), "sh"])
            .arg(argument);
        // In its own process group, so that it survives Ctrl-C.
        Ok(Self(shell.stdin(Stdio::piped()).process_group(0).spawn()?))
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        // This closes the shell's input first. The shell prints its own errors.
        drop(self.0.wait());
    }
}

/// Limits the whole machine's dirty pages to [`DIRTY_BYTES_MAX`] until the result is dropped. The
/// kernel lowers its threshold for background writeback to half of that.
pub(super) fn limit_dirty_pages() -> Result<Undo> {
    const BYTES: &str = "/proc/sys/vm/dirty_bytes";
    // Only one of the two settings is in effect, and writing it clears the other.
    let setting = match fs::read_to_string(BYTES)?.trim() {
        "0" => "/proc/sys/vm/dirty_ratio",
        _ => BYTES,
    };
    let undo = Undo::new(&format!("echo $1 >{setting}"), fs::read_to_string(setting)?)?;
    fs::write(BYTES, DIRTY_BYTES_MAX.to_string())
        .with_context(|| format!("cannot write {BYTES}"))?;
    Ok(undo)
}

/// The work of modeled disks.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub(super) struct DiskWork {
    pub(super) busy_seconds: f64,
    pub(super) seeks: u64,
    pub(super) flushes: u64,
    pub(super) bytes: u64,
}

/// One modeled spinning disk with ext4 for each DataNode host. The model is `hdfs/spindle.c`.
pub(crate) struct Spindles {
    dir: PathBuf,
    mounts: Vec<Undo>,
}

impl Spindles {
    pub(super) fn create(dir: &Path) -> Result<Self> {
        Self::with_speed(dir, BYTES_PER_SECOND)
    }

    pub(crate) fn with_speed(dir: &Path, bytes_per_second: f64) -> Result<Self> {
        let program = dir.join("spindle");
        let mut compiler = Command::new("cc");
        compiler
            .current_dir(SOURCES)
            .args(["-O2", "-I/usr/include/fuse3", "spindle.c", "-lfuse3"])
            .arg(format!("-DBYTES_PER_SECOND={bytes_per_second}"));
        finish(compiler.arg("-o").arg(&program))
            .context("cannot build the model of a spinning disk: install gcc and libfuse3-dev")?;
        let mut spindles = Self {
            dir: dir.into(),
            mounts: Vec::new(),
        };
        for host in Host::SERVERS {
            spindles.attach(&program, host).context(
                "spinning disks need /dev/fuse, loop devices, and the packages mount and e2fsprogs",
            )?;
        }
        Ok(spindles)
    }

    /// Each step is undone lazily, so the order of undoing does not matter.
    fn attach(&mut self, program: &Path, host: Host) -> Result<()> {
        const UNMOUNT: &str = r#"umount --lazy "$1""#;
        let (model, mount) = (self.model(host), self.mount(host));
        File::create(&model)?;
        fs::create_dir(&mount)?;
        // The model runs single-threaded in the background, until it is unmounted.
        finish(Command::new(program).arg("-s").arg(&model))?;
        self.mounts.push(Undo::new(UNMOUNT, &model)?);
        let device = finish(
            Command::new("losetup")
                .args(["--find", "--show"])
                .arg(&model),
        )?;
        let device = device.trim();
        let queue = device.replace("/dev/", "/sys/block/") + "/queue";
        // The scheduler would otherwise stay for the next user of the loop device.
        let detach = format!("echo none >{queue}/scheduler; losetup --detach $1");
        self.mounts.push(Undo::new(&detach, device)?);
        for (key, value) in [
            ("rotational", "1"),
            ("scheduler", "mq-deadline"),
            ("read_ahead_kb", "128"),
        ] {
            fs::write(format!("{queue}/{key}"), value)
                .with_context(|| format!("cannot set {queue}/{key} to {value}"))?;
        }
        // Lazy initialization would move the head during the measurements.
        let eager = "lazy_itable_init=0,lazy_journal_init=0";
        finish(Command::new("mkfs.ext4").args(["-q", "-T", "largefile", "-E", eager, device]))?;
        finish(
            Command::new("mount")
                .args(["-o", "noatime", device])
                .arg(&mount),
        )?;
        self.mounts.push(Undo::new(UNMOUNT, &mount)?);
        Ok(())
    }

    fn model(&self, host: Host) -> PathBuf {
        self.dir.join(format!("model{}", host.0))
    }

    fn mount(&self, host: Host) -> PathBuf {
        self.dir.join(format!("disk{}", host.0))
    }

    /// Creates a volume for a system's DataNode, and returns its entry for the list of volumes. The
    /// storage type keeps all files off it, except those with the policy `COLD`.
    pub(crate) fn volume(&self, system: &str, host: Host) -> Result<String> {
        let dir = self.mount(host).join(system);
        fs::create_dir_all(&dir)?;
        Ok(format!("[ARCHIVE]{}", dir.display()))
    }

    /// Waits until the disks transfer nothing but the DataNodes' probes.
    pub(crate) fn wait_until_idle(&self) -> Result<()> {
        let mut before = 0;
        for _ in 0..300 {
            let bytes: u64 = self.settled_work()?.iter().map(|it| it.bytes).sum();
            if bytes - before < 512 << 10 {
                return Ok(());
            }
            before = bytes;
            std::thread::sleep(Duration::from_millis(200));
        }
        bail!("the disks are still busy after a minute")
    }

    /// Drops the disks' clean file data from the page cache.
    pub(crate) fn evict(&self) -> io::Result<()> {
        Host::SERVERS
            .into_iter()
            .try_for_each(|host| evict(&self.mount(host)))
    }

    /// Runs `work` with no file data in the page cache. Also returns what all the disks did for it,
    /// including the writeback that it left behind.
    pub(super) fn observe<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, DiskWork)> {
        let before = self.settled_work()?;
        self.evict()?;
        let result = work()?;
        let mut total = DiskWork::default();
        for (now, before) in self.settled_work()?.iter().zip(before) {
            total.busy_seconds += now.busy_seconds - before.busy_seconds;
            total.seeks += now.seeks - before.seeks;
            total.flushes += now.flushes - before.flushes;
            total.bytes += now.bytes - before.bytes;
        }
        Ok((result, total))
    }

    /// Writes back all disks at once, and returns the totals of each.
    fn settled_work(&self) -> Result<Vec<DiskWork>> {
        let settle = |host| {
            write_back(&self.mount(host))?;
            let mut json = [0; 256];
            let length = getxattr(self.model(host), "user.work", &mut json[..])?;
            Ok(serde_json::from_slice(&json[..length])?)
        };
        std::thread::scope(|scope| {
            Host::SERVERS
                .map(|host| scope.spawn(move || settle(host)))
                .into_iter()
                .map(|thread| thread.join().expect("the thread should not panic"))
                .collect()
        })
    }

    /// Frees the memory that holds deleted files.
    pub(super) fn trim(&self) -> Result<()> {
        for mount in Host::SERVERS.map(|host| self.mount(host)) {
            write_back(&mount)?;
            finish(Command::new("fstrim").arg(mount))?;
        }
        Ok(())
    }
}

/// Drops the data of all files under `path` from the page cache.
fn evict(path: &Path) -> io::Result<()> {
    let result = if path.is_dir() {
        fs::read_dir(path).and_then(|mut entries| entries.try_for_each(|it| evict(&it?.path())))
    } else {
        File::open(path).and_then(|file| Ok(fadvise(file, 0, None, Advice::DontNeed)?))
    };
    match result {
        // The DataNodes may still be deleting the previous round's files.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
