//! Finds the processes that a [`crate::Reaper`] would kill.

use std::path::Path;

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
    use crate::Reaper;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, Command, Stdio};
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
