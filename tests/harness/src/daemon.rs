//! Runs individual daemons and checks how they fail.

use crate::cluster::with_settings;
use crate::{Output, assert_contains, run};
use std::path::Path;

/// Runs a daemon until it exits.
pub fn daemon(role: &str, id: &str, config: &Path) -> Output {
    let mut command = with_settings(crate::hadal());
    run(command
        .arg(role)
        .arg("--config")
        .arg(config)
        .args(["--id", id]))
}

impl Output {
    /// Asserts that the command failed with this exit code and printed every string in `texts`.
    ///
    /// # Panics
    ///
    /// Panics if the exit code differs or a string is missing.
    #[track_caller]
    pub fn fails(&self, code: i32, texts: &[&str]) {
        assert_eq!(self.code, code, "{}{}", self.stdout, self.stderr);
        assert_contains(&self.stderr, texts);
    }

    /// Like [`Self::fails`], for any exit code but 0.
    #[track_caller]
    pub fn refused(&self, texts: &[&str]) {
        assert_ne!(self.code, 0, "{}{}", self.stdout, self.stderr);
        assert_contains(&self.stderr, texts);
    }
}
