//! Cleans up after this process, no matter how it ends.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The reaper's script. Once its standard input is closed, it repeatedly kills every process whose
/// command line contains `$DIR` until none are left. The directory is passed to `grep` through a
/// pipe so that the script does not match its own commands. A slow disk can keep a process stuck in
/// the kernel for seconds, so the script retries for a minute before giving up.
///
/// A daemon in the middle of `exec` has no command line yet, so the cleanup runs twice. A daemon
/// that escapes both rounds exits by itself if its configuration was removed in the first.
///
/// The script also removes the write buffers of development clusters whose `conf` is within `$DIR`.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
clean() {
  pass=0
  while [ "$pass" -lt 600 ]; do
    pass=$((pass + 1))
    found=$(printf %s "$DIR" | grep -laFs -f - /proc/[0-9]*/cmdline)
    [ -n "$found" ] || break
    for path in $found; do
      path=${path%/cmdline}
      kill -9 "${path#/proc/}" 2>/dev/null
    done
    sleep 0.1
  done
  for link in /dev/shm/hadal-dev-*.cluster; do
    case $(readlink "$link")/conf/ in
      "$DIR"/*) rm -rf -- "${link%.cluster}" "$link" ;;
    esac
  done
  [ -z "$REMOVE" ] || rm -rf -- "$REMOVE"
}
read -r _
clean 2>/dev/null
clean
"#;

/// Kills every process whose command line contains a given directory. This happens on drop, or when
/// this process exits without running destructors, even after SIGKILL. Daemons run in their own
/// background process groups, so they would otherwise survive both Ctrl-C and their parent.
#[derive(Debug)]
pub struct Reaper(Child);

impl Reaper {
    /// Starts a reaper for processes that refer to `dir`, which must be unique to the caller. After
    /// killing them, it deletes the directory `remove`.
    pub fn start(dir: &Path, remove: Option<&Path>) -> io::Result<Self> {
        // `grep` would treat each line as a pattern, and match unrelated processes.
        if dir.to_string_lossy().contains('\n') {
            return Err(io::Error::other(format!("{dir:?} contains a line break")));
        }
        Command::new("/bin/sh")
            .args(["-c", SCRIPT])
            .env("DIR", dir)
            .env("REMOVE", remove.unwrap_or(Path::new("")))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()
            .map(Self)
    }

    /// Like [`Reaper::start`], but deletes nothing.
    ///
    /// # Panics
    ///
    /// Panics if the reaper cannot be started.
    #[must_use]
    pub fn over(dir: &Path) -> Self {
        Self::start(dir, None).expect("cannot start the reaper")
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        // The script exits on its own, but it still has to be waited for.
        drop(self.0.wait());
    }
}
