//! Keeps the destructors of shared libraries from running while other threads use those libraries.

use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

unsafe extern "C" {
    /// Like `atexit`, but passes the exit code. The `libc` crate lacks it.
    fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
}

/// Makes the process end before the destructors of shared libraries run. `exit` does not stop other
/// threads, and one that is inside libkrb5 aborts the process once that has destroyed its mutexes.
///
/// Call this first in `main`. Exit handlers run in reverse order, so only later ones still run.
pub fn skip_library_destructors() {
    extern "C" fn end(code: c_int, _: *mut c_void) {
        // SAFETY: `_exit` has no preconditions. Rust has flushed standard output by now.
        unsafe { libc::_exit(code) }
    }
    // SAFETY: The handler has glibc's signature, and ignores its argument.
    unsafe { on_exit(end, null_mut()) };
}
