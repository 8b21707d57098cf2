//! A progress bar on standard error, shown only in interactive use.

use crate::common::console::Console;
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use indicatif::ProgressBar;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Tracks the bytes copied so far. Clones share one bar. The bar is shown only on a terminal.
#[derive(Clone)]
pub(super) struct Progress(Option<Arc<Bar>>);

struct Bar {
    bar: ProgressBar,
    files: AtomicU64,
    total_files: AtomicU64,
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl Progress {
    pub(super) fn new(console: &Console) -> Self {
        let Some(bar) = console.byte_progress() else {
            return Self(None);
        };
        Self(Some(Arc::new(Bar {
            bar,
            files: AtomicU64::new(0),
            total_files: AtomicU64::new(0),
        })))
    }

    /// Adds a file of `bytes` bytes to the total.
    pub(super) fn expect(&self, bytes: u64) {
        if let Some(bar) = &self.0 {
            bar.total_files.fetch_add(1, Ordering::Relaxed);
            bar.bar.inc_length(bytes);
        }
    }

    /// Records that `bytes` more bytes were copied.
    pub(super) fn add(&self, bytes: usize) {
        if let Some(bar) = &self.0 {
            bar.bar.inc(bytes as u64);
        }
    }

    /// Records that a file has finished.
    pub(super) fn file_done(&self) {
        if let Some(bar) = &self.0 {
            let done = bar.files.fetch_add(1, Ordering::Relaxed) + 1;
            let total_files = bar.total_files.load(Ordering::Relaxed);
            bar.bar.set_message(format!("{done}/{total_files} files"));
        }
    }

    /// Prints the error, if any. Hides the bar while printing, so that it does not garble the
    /// message.
    pub(super) fn report(&self, shell: &Shell, outcome: Result<(), Failure>) {
        let Err(failure) = outcome else { return };
        match &self.0 {
            Some(bar) => bar.bar.suspend(|| shell.print_error(&failure)),
            None => shell.print_error(&failure),
        }
    }
}
