//! Kills the processes that a test started, no matter how the test ends.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The reaper's script. Once its standard input is closed, it repeatedly kills every process whose
/// command line contains `$DIR` until none are left. The directory is passed to `grep` through a
/// pipe so that the script does not match its own commands. A slow disk can keep a process stuck in
/// the kernel for seconds, so the script retries for a minute before giving up.
const SCRIPT: &str = r#"
cat
pass=0
while [ "$pass" -lt 600 ]; do
  pass=$((pass + 1))
  found=$(printf %s "$DIR" | grep -laFs -f - /proc/[0-9]*/cmdline)
  [ -n "$found" ] || exit 0
  for path in $found; do
    path=${path%/cmdline}
    kill -9 "${path#/proc/}"
  done
  sleep 0.1
done
"#;

/// Kills every process whose command line contains a given directory. This happens on drop, or when
/// the test process exits without running destructors. Daemons run in their own background process
/// groups, so they would otherwise survive both Ctrl-C and the end of the test.
#[derive(Debug)]
pub struct Reaper(Child);

impl Reaper {
    /// Starts a reaper for processes that refer to `dir`, which no other test may use.
    ///
    /// # Panics
    ///
    /// Panics if the shell cannot be started.
    #[must_use]
    pub fn over(dir: &Path) -> Self {
        let child = Command::new("sh")
            .args(["-c", SCRIPT])
            .env("DIR", dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        Self(child.expect("cannot start a shell"))
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        // The script exits on its own, but it still has to be waited for.
        drop(self.0.wait());
    }
}

/// Returns the command lines of all processes that refer to `dir`.
///
/// # Panics
///
/// Panics if `/proc` cannot be read.
#[must_use]
pub fn processes(dir: &Path) -> Vec<String> {
    let dir = dir.to_string_lossy();
    let all = std::fs::read_dir("/proc")
        .expect("cannot read /proc")
        .flatten();
    all.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok())
        .map(|words| String::from_utf8_lossy(&words).replace('\0', " "))
        .filter(|line| line.contains(&*dir))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;
    use std::time::Duration;

    /// The environment variable that is set only in the subprocess that aborts.
    const DIR: &str = "REAPER_TEST_DIR";

    /// Spawns a process that refers to `dir` and never exits on its own.
    fn spawn_tail(dir: &Path) -> Child {
        let file = dir.join("file");
        std::fs::write(&file, "").expect("cannot create the file");
        let mut command = Command::new("tail");
        command.arg("-f").arg(file).stdin(Stdio::null());
        let child = command.stdout(Stdio::null()).spawn();
        // `spawn` can return before `exec` has set the command line that the reaper looks for.
        crate::eventually("tail has started", || {
            processes(dir).pop().ok_or_else(|| format!("{child:?}"))
        });
        child.expect("cannot run tail")
    }

    #[test]
    fn dropping_the_reaper_kills_only_matching_processes() {
        let (watched, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let reaper = Reaper::over(watched.path());
        let (mut killed, mut remaining) = (spawn_tail(watched.path()), spawn_tail(other.path()));
        drop(reaper);
        assert_eq!(processes(watched.path()), [""; 0]);
        assert_eq!(killed.wait().unwrap().signal(), Some(9));
        assert_eq!(remaining.try_wait().unwrap(), None);
        remaining.kill().unwrap();
        remaining.wait().unwrap();
    }

    /// The test reruns itself in a subprocess that aborts, so that no destructors run.
    #[test]
    fn processes_are_killed_when_the_test_aborts() {
        if let Some(dir) = std::env::var_os(DIR) {
            let _reaper = Reaper::over(Path::new(&dir));
            spawn_tail(Path::new(&dir));
            std::process::abort();
        }
        let dir = tempfile::tempdir().unwrap();
        let this = "reaper::tests::processes_are_killed_when_the_test_aborts";
        let mut subprocess = Command::new(std::env::current_exe().unwrap());
        subprocess.args(["--exact", this, "--nocapture"]);
        let status = subprocess.env(DIR, dir.path()).status().unwrap();
        assert_eq!(
            status.signal(),
            Some(6),
            "the subprocess should have aborted"
        );
        crate::eventually_within("tail has exited", Duration::from_secs(20), || {
            let remaining = processes(dir.path());
            remaining
                .is_empty()
                .then_some(())
                .ok_or(remaining.join("\n"))
        });
    }
}
