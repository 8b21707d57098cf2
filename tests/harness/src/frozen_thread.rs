//! Freezes one of a node's threads while the others keep running.

use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

/// A thread that has been stopped the way a debugger would stop it. The thread resumes when this
/// value is dropped.
pub struct FrozenThread(Pid);

impl FrozenThread {
    /// Stops the thread called `name`. Returns `None` if the current user is not allowed to debug
    /// other processes.
    ///
    /// # Panics
    ///
    /// Panics if the process has no such thread.
    #[must_use]
    pub fn new(process: Pid, name: &str) -> Option<Self> {
        let threads = std::fs::read_dir(format!("/proc/{process}/task"))
            .expect("cannot list the process's threads");
        let thread = threads.flatten().find(|thread| {
            let named = std::fs::read_to_string(thread.path().join("comm"));
            named.is_ok_and(|named| named.trim_end() == name)
        });
        let thread =
            thread.unwrap_or_else(|| panic!("process {process} has no thread named {name}"));
        let thread = thread.file_name().to_string_lossy().parse();
        let thread = Pid::from_raw(thread.expect("thread IDs are numeric"));
        match ptrace::seize(thread, Options::empty()) {
            Err(Errno::EPERM) => return None,
            seized => seized.expect("cannot attach to the thread"),
        }
        ptrace::interrupt(thread).expect("cannot interrupt the thread");
        waitpid(thread, Some(WaitPidFlag::__WALL)).expect("cannot wait for the thread to stop");
        Some(Self(thread))
    }
}

impl Drop for FrozenThread {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = ptrace::detach(self.0, None);
    }
}
