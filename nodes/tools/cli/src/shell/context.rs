//! The context that every file command uses: file systems, arguments and output.
//!
//! # Argument expansion
//!
//! As in Hadoop's FsShell, a path is a glob pattern, both in the cluster and in a `file:` URI. It
//! may use `*`, `?`, `[a-c]`, `{one,two}`, and `\` to escape a character. A source expands to all
//! of its matches, while a destination must have exactly one. A path without a pattern expands to
//! itself, whether or not it exists.
//!
//! Two kinds of arguments are always literal: the file given to `head` or `tail`, and any
//! `<localsrc>` or `<localdst>`, which the user's shell has already expanded.

use super::failure::Failure;
use super::fs::FileSystems;
use super::fs::path::PathData;
use super::interrupt::Interrupt;
use super::overlap::ordered;
use super::syntax::{Verb, VerbArgs};
use crate::common::console::Console;
use crate::common::exit::USAGE;
use futures_util::StreamExt;
use parking_lot::Mutex;
use serde_json::Value;
use std::pin::pin;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

/// Default number of files to process concurrently when `-t` is not given.
const DEFAULT_THREADS: usize = 16;
/// Maximum number of files to process concurrently.
const THREADS_MAX: usize = 1024;

/// The state of a running command, shared by all of its tasks.
pub(crate) struct Shell {
    pub(crate) file_systems: FileSystems,
    /// The second cluster that `-cp -targetConfig` writes to.
    pub(crate) target_cluster: Option<FileSystems>,
    pub(crate) console: Arc<Console>,
    pub(crate) args: VerbArgs,
    exit_code: AtomicI32,
    fatal: AtomicBool,
    /// Tracks whether a signal has interrupted the command.
    pub(crate) interrupt: Interrupt,
    rows: Mutex<Vec<Value>>,
}

impl Shell {
    pub(crate) fn new(file_systems: FileSystems, console: Arc<Console>, args: VerbArgs) -> Self {
        Self {
            file_systems,
            target_cluster: None,
            console,
            args,
            exit_code: AtomicI32::default(),
            fatal: AtomicBool::default(),
            interrupt: Interrupt::default(),
            rows: Mutex::default(),
        }
    }

    /// The command that is running.
    pub(crate) fn verb(&self) -> &'static Verb {
        self.args.verb
    }

    /// Prints an error and updates the exit code.
    pub(crate) fn print_error(&self, failure: &Failure) {
        self.fail();
        // A fatal error would repeat for every path, so print it only once.
        if failure.is_fatal() && self.fatal.swap(true, Ordering::Relaxed) {
            return;
        }
        let verb = self.verb();
        match failure {
            Failure::Stopped => {}
            Failure::Usage(problem) => {
                self.exit_code.store(USAGE, Ordering::Relaxed);
                self.console.error(verb.usage_error(problem));
            }
            Failure::Fatal(text) => self.console.error(format!("{}: {text}", verb.name)),
            _ => self.notify(&format!("{}: {}", verb.name, failure.message())),
        }
    }

    pub(crate) fn print_errors(&self, failures: &[Failure]) {
        for failure in failures {
            self.print_error(failure);
        }
    }

    /// Prints one line to standard error, whatever names it contains.
    pub(crate) fn notify(&self, text: &str) {
        self.console.error(hadal_types::one_line(text));
    }

    /// Prints a warning, unless `--quiet` is set.
    pub(crate) fn remark(&self, text: &str) {
        let text = hadal_types::one_line(text);
        self.console.remark(format!("{}: {text}", self.verb().name));
    }

    /// Parses a numeric argument. Invalid input is handled as in FsShell: this prints the
    /// `expected` message as a warning, and then returns a usage error with the text of Java's
    /// `NumberFormatException`.
    pub(crate) fn number<T: FromStr>(&self, text: &str, expected: &str) -> Result<T, Failure> {
        text.parse().map_err(|_| {
            self.console
                .error(format!("{}: {expected}", self.verb().name));
            Failure::Usage(format!("For input string: \"{text}\""))
        })
    }

    /// Fails if any of these options was given. They select Hadoop features that Hadal does not
    /// support.
    pub(crate) fn reject_options(&self, options: &[&str]) -> Result<(), Failure> {
        match options.iter().find(|option| self.args.has(option)) {
            Some(option) => Err(Failure::unsupported(&format!(
                "dfs -{} -{option}",
                self.verb().name
            ))),
            None => Ok(()),
        }
    }

    /// Prints the error if `outcome` is a failure.
    pub(crate) fn report_error(&self, outcome: Result<(), Failure>) {
        if let Err(failure) = outcome {
            self.print_error(&failure);
        }
    }

    /// Returns whether the command should stop because of a fatal error or a signal.
    pub(crate) fn should_stop(&self) -> bool {
        self.fatal.load(Ordering::Relaxed) || self.interrupt.is_stopped()
    }

    /// Sets the exit code to 1 without printing a message.
    pub(crate) fn fail(&self) {
        self.exit_code.fetch_max(1, Ordering::Relaxed);
    }

    /// Returns 0 on success, 1 if anything failed, or 255 after a usage error.
    pub(crate) fn exit_code(&self) -> i32 {
        self.exit_code.load(Ordering::Relaxed)
    }

    /// Prints one line of results. Control characters in it are masked or escaped.
    pub(crate) fn line(&self, text: impl AsRef<str>) {
        self.console.entry(text.as_ref());
    }

    /// Adds an entry to the JSON result.
    pub(crate) fn row(&self, value: Value) {
        let mut rows = self.rows.lock();
        rows.push(value);
    }

    /// Takes the JSON result.
    pub(crate) fn take_rows(&self) -> Value {
        let mut rows = self.rows.lock();
        Value::Array(std::mem::take(&mut *rows))
    }

    /// Returns the number of files to process concurrently, from `-t` or the default.
    pub(crate) fn threads(&self) -> Result<usize, Failure> {
        let Some(text) = self.args.value("t") else {
            return Ok(DEFAULT_THREADS);
        };
        let count: isize = self.number(text, "Illegal thread count, expected an integer")?;
        Ok(count.max(1).unsigned_abs().min(THREADS_MAX))
    }

    /// Returns the path arguments, or `default` if there are none.
    pub(crate) fn paths_or(&self, default: &str) -> Vec<String> {
        match &self.args.args[..] {
            [] => vec![default.into()],
            arguments => arguments.to_vec(),
        }
    }

    /// Looks up a path exactly as written, treating pattern characters and backslashes literally.
    pub(crate) async fn lookup_literal(&self, argument: &str) -> Result<PathData, Failure> {
        self.file_systems.lookup_literal(argument).await
    }

    /// Expands an argument as [`FileSystems::expand`] does, and reports the matches that it skips.
    pub(crate) async fn expand(&self, argument: &str) -> Result<Vec<PathData>, Failure> {
        self.expand_in(&self.file_systems, argument).await
    }

    async fn expand_in(
        &self,
        file_systems: &FileSystems,
        argument: &str,
    ) -> Result<Vec<PathData>, Failure> {
        let mut skipped = Vec::new();
        let found = file_systems.expand(argument, &mut skipped).await;
        self.print_errors(&skipped);
        found
    }

    /// Like [`Shell::expand`], but fails unless the argument expands to exactly one path. The path
    /// is in the second cluster, if there is one.
    pub(crate) async fn expand_one(&self, argument: &str) -> Result<PathData, Failure> {
        let file_systems = self.target_cluster.as_ref().unwrap_or(&self.file_systems);
        let mut found = self.expand_in(file_systems, argument).await?;
        match found.len() {
            1 => Ok(found.remove(0)),
            _ => Err(Failure::path(argument, "Too many matches")),
        }
    }

    /// Returns a directory's entries, sorted by name. A file has no entries.
    pub(crate) async fn children(&self, directory: &PathData) -> Result<Vec<PathData>, Failure> {
        let listing = directory.list().await?;
        for name in &listing.invalid {
            self.print_error(&Failure::not_utf8(&directory.child(name).display_path));
        }
        Ok(listing.entries)
    }

    /// Expands all arguments, printing any errors.
    pub(crate) async fn expand_all(&self, arguments: &[String]) -> Vec<PathData> {
        self.expand_each(arguments, |failure| self.print_error(&failure))
            .await
    }

    /// Expands all arguments, and calls `report` for each that fails.
    pub(crate) async fn expand_each(
        &self,
        arguments: &[String],
        report: impl Fn(Failure),
    ) -> Vec<PathData> {
        let mut expansions = pin!(ordered(arguments, |argument| async move {
            let mut skipped = Vec::new();
            let found = self.file_systems.expand(argument, &mut skipped).await;
            (found, skipped)
        }));
        let mut all = Vec::new();
        while !self.should_stop()
            && let Some((found, skipped)) = expansions.next().await
        {
            self.print_errors(&skipped);
            match found {
                Ok(paths) => all.extend(paths),
                Err(failure) => report(failure),
            }
        }
        all
    }

    /// Like [`Shell::expand_all`], but also treats a nonexistent path as an error.
    pub(crate) async fn existing(&self, arguments: &[String]) -> Vec<PathData> {
        let mut all = self.expand_all(arguments).await;
        all.retain(|path| match path.require() {
            Ok(_) => true,
            Err(failure) => {
                self.print_error(&failure);
                false
            }
        });
        all
    }
}
