//! A progress bar on standard error, shown only in interactive use.

use super::totals::Totals;
use crate::common::console::Console;
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use std::sync::Arc;

/// What the bar shows until the totals are known.
const COUNTING: &str = "{bytes} {binary_bytes_per_sec} {msg} {elapsed}";

/// Tracks the bytes copied so far. Clones share one bar. The bar is shown only on a terminal.
#[derive(Clone)]
pub(super) struct Progress(Option<Arc<Bar>>);

struct Bar {
    bar: ProgressBar,
    style_with_totals: ProgressStyle,
    files: Mutex<FileCount>,
}

#[derive(Default)]
struct FileCount {
    done: u64,
    total: Option<u64>,
}

impl FileCount {
    fn message(&self) -> String {
        match self.total {
            // Files may have appeared since they were counted.
            Some(total) => format!("{}/{} files", self.done, total.max(self.done)),
            None => format!("{} files", self.done),
        }
    }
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
        let style_with_totals = bar.style();
        bar.set_style(ProgressStyle::with_template(COUNTING).expect("the template is valid"));
        Self(Some(Arc::new(Bar {
            bar,
            style_with_totals,
            files: Mutex::default(),
        })))
    }

    pub(super) fn is_shown(&self) -> bool {
        self.0.is_some()
    }

    /// Shows the totals and the time left.
    pub(super) fn set_totals(&self, totals: Totals) {
        if let Some(bar) = &self.0 {
            let mut files = bar.files.lock();
            files.total = Some(totals.files);
            bar.bar.set_length(totals.bytes);
            bar.bar.set_style(bar.style_with_totals.clone());
            bar.bar.set_message(files.message());
        }
    }

    /// Takes back the bytes of a copy that failed.
    pub(super) fn take_back(&self, bytes: u64) {
        if let Some(bar) = &self.0 {
            bar.bar.dec(bytes);
        }
    }

    /// Records that `bytes` more bytes were copied.
    pub(super) fn add(&self, bytes: u64) {
        if let Some(bar) = &self.0 {
            bar.bar.inc(bytes);
        }
    }

    /// Records that a file has finished.
    pub(super) fn file_done(&self) {
        if let Some(bar) = &self.0 {
            let mut files = bar.files.lock();
            files.done += 1;
            bar.bar.set_message(files.message());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_appears_only_once_it_is_known() {
        let message = |total| FileCount { done: 3, total }.message();
        assert_eq!(message(None), "3 files");
        assert_eq!(message(Some(400)), "3/400 files");
        assert_eq!(message(Some(2)), "3/3 files");
    }
}
