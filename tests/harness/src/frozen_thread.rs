//! One thread of a node that stands still, while its other threads go on.

use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

/// A thread that is stopped as by a debugger. It goes on when this is dropped.
pub struct FrozenThread(Pid);

impl FrozenThread {
    /// Stops the thread of this name. `None` if this user may not debug other processes.
    ///
    /// # Panics
    ///
    /// When the process has no such thread.
    #[must_use]
    pub fn new(process: Pid, name: &str) -> Option<Self> {
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("a process");
        let thread = threads.flatten().find(|thread| {
            let named = std::fs::read_to_string(thread.path().join("comm"));
            named.is_ok_and(|named| named.trim_end() == name)
        });
        let thread = thread.unwrap_or_else(|| panic!("{process} has no thread {name}"));
        let thread = thread.file_name().to_string_lossy().parse();
        let thread = Pid::from_raw(thread.expect("a thread id"));
        match ptrace::seize(thread, Options::empty()) {
            Err(Errno::EPERM) => return None,
            seized => seized.expect("attached"),
        }
        ptrace::interrupt(thread).expect("interrupted");
        waitpid(thread, Some(WaitPidFlag::__WALL)).expect("stopped");
        Some(Self(thread))
    }
}

impl Drop for FrozenThread {
    fn drop(&mut self) {
        // The process may be gone.
        let _ = ptrace::detach(self.0, None);
    }
}
