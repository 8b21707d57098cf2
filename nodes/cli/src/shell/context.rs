//! What every verb uses: the file systems, its arguments, and its output.
//!
//! # What an argument stands for
//!
//! As in Hadoop's FsShell, a path is a pattern, on the cluster and in a `file:` URI alike: `*`, `?`,
//! `[a-c]`, `{one,two}`, and `\` before a character to take literally. A source stands for all
//! matches, and a destination for its only match. A path without a pattern stands for itself,
//! whether or not it exists.
//!
//! Two kinds of argument are always literal: the file of `head` and `tail`, and every `<localsrc>`
//! and `<localdst>`, which the user's shell has already expanded.

use super::failure::Failure;
use super::fs::FileSystems;
use super::fs::path::PathData;
use super::glob;
use super::interrupt::Interrupt;
use super::syntax::{Verb, VerbArgs};
use crate::common::console::Console;
use crate::common::exit::USAGE;
use crate::common::paths::normalize;
use crate::common::uri;
use futures_util::{Stream, stream};
use serde_json::Value;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Files processed at once, without `-t`.
const THREADS: usize = 16;
/// Most files processed at once.
const THREADS_MAX: usize = 1024;

/// A running verb. Its tasks share it.
pub(crate) struct Shell {
    pub(crate) file_systems: FileSystems,
    pub(crate) console: Arc<Console>,
    pub(crate) args: VerbArgs,
    exit_code: AtomicI32,
    fatal: AtomicBool,
    /// Whether a signal has ended the verb.
    pub(crate) interrupt: Interrupt,
    rows: Mutex<Vec<Value>>,
}

impl Shell {
    pub(crate) fn new(file_systems: FileSystems, console: Arc<Console>, args: VerbArgs) -> Self {
        Self {
            file_systems,
            console,
            args,
            exit_code: AtomicI32::default(),
            fatal: AtomicBool::default(),
            interrupt: Interrupt::default(),
            rows: Mutex::default(),
        }
    }

    /// The running verb.
    pub(crate) fn verb(&self) -> &'static Verb {
        self.args.verb
    }

    /// Prints an error, and records it in the exit code.
    pub(crate) fn complain(&self, failure: &Failure) {
        self.fail();
        // An error that concerns all paths is printed only once.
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
            _ => self
                .console
                .error(format!("{}: {}", verb.name, failure.message())),
        }
    }

    /// Prints a warning, unless `--quiet` is set.
    pub(crate) fn remark(&self, text: &str) {
        self.console.remark(format!("{}: {text}", self.verb().name));
    }

    /// Parses a numeric argument. FsShell prints `expected` as a warning, and then reports Java's
    /// `NumberFormatException` as a usage error.
    pub(crate) fn number<T: FromStr>(&self, text: &str, expected: &str) -> Result<T, Failure> {
        text.parse().map_err(|_| {
            self.console
                .error(format!("{}: {expected}", self.verb().name));
            Failure::Usage(format!("For input string: \"{text}\""))
        })
    }

    /// Fails if one of these options was given. Hadoop has them for features that Hadal lacks.
    pub(crate) fn refuse_options(&self, options: &[&str]) -> Result<(), Failure> {
        match options.iter().find(|option| self.args.has(option)) {
            Some(option) => Err(Failure::unsupported(&format!(
                "dfs -{} -{option}",
                self.verb().name
            ))),
            None => Ok(()),
        }
    }

    /// Prints the error, if `outcome` is one.
    pub(crate) fn report_error(&self, outcome: Result<(), Failure>) {
        if let Err(failure) = outcome {
            self.complain(&failure);
        }
    }

    /// Whether it is pointless to continue.
    pub(crate) fn is_over(&self) -> bool {
        self.fatal.load(Ordering::Relaxed) || self.interrupt.is_stopped()
    }

    /// Sets the exit code to 1 without a message.
    pub(crate) fn fail(&self) {
        self.exit_code.fetch_max(1, Ordering::Relaxed);
    }

    /// 0, 1 if anything failed, or 255 after a usage error.
    pub(crate) fn exit_code(&self) -> i32 {
        self.exit_code.load(Ordering::Relaxed)
    }

    /// Prints a line of results. It is a single line on a terminal, whatever is in a name.
    pub(crate) fn line(&self, text: impl AsRef<str>) {
        self.console.entry(text.as_ref());
    }

    /// Adds an entry to the JSON result.
    pub(crate) fn row(&self, value: Value) {
        let mut rows = self.rows.lock().unwrap_or_else(PoisonError::into_inner);
        rows.push(value);
    }

    /// Takes the JSON result.
    pub(crate) fn take_rows(&self) -> Value {
        let mut rows = self.rows.lock().unwrap_or_else(PoisonError::into_inner);
        Value::Array(std::mem::take(&mut *rows))
    }

    /// Number of files to process at once: `-t`, or the default.
    pub(crate) fn threads(&self) -> Result<usize, Failure> {
        let Some(text) = self.args.value("t") else {
            return Ok(THREADS);
        };
        let count: isize = self.number(text, "Illegal thread count, an integer expected")?;
        Ok(count.max(1).unsigned_abs().min(THREADS_MAX))
    }

    /// The paths given, or `default` if there are none.
    pub(crate) fn paths_or(&self, default: &str) -> Vec<String> {
        match &self.args.args[..] {
            [] => vec![default.into()],
            some => some.to_vec(),
        }
    }

    /// Looks up a path exactly as written, including pattern characters and backslashes.
    pub(crate) async fn literally(&self, written: &str) -> Result<PathData, Failure> {
        self.file_systems.resolve(written)?.refresh().await
    }

    /// The paths that an argument stands for: the matches of a pattern in order, or the path itself, whether it
    /// exists or not.
    pub(crate) async fn expand(&self, written: &str) -> Result<Vec<PathData>, Failure> {
        // The brackets of an IPv6 address are not a pattern.
        let (uri, path) = written.split_at(uri::path_start(written));
        if !glob::is_pattern(path) {
            let named = self
                .literally(&format!("{uri}{}", glob::unescape(path)))
                .await?;
            return Ok(vec![match named.status {
                Some(_) => named.matched_by(written)?,
                None => named,
            }]);
        }
        let mut found = Vec::new();
        for pattern in glob::spell_out(path).map_err(illegal_pattern)? {
            found.extend(self.expand_pattern(uri, &pattern).await?);
        }
        if found.is_empty() {
            return Err(Failure::not_found(written));
        }
        found.sort_by(|a, b| a.path.cmp(&b.path));
        found.dedup_by(|a, b| a.path == b.path);
        found
            .into_iter()
            .map(|path| path.matched_by(written))
            .collect()
    }

    /// As [`Shell::expand`], for an argument that must stand for a single path.
    pub(crate) async fn expand_one(&self, written: &str) -> Result<PathData, Failure> {
        let mut found = self.expand(written).await?;
        match found.len() {
            1 => Ok(found.remove(0)),
            _ => Err(Failure::path(written, "Too many matches")),
        }
    }

    /// `uri` is the part before the pattern: scheme and authority, if any.
    async fn expand_pattern(&self, uri: &str, pattern: &str) -> Result<Vec<PathData>, Failure> {
        // Everything before the first component with a pattern is taken literally.
        let first = pattern
            .split_inclusive('/')
            .take_while(|component| !glob::is_pattern(component))
            .map(str::len)
            .sum();
        let (fixed, rest) = pattern.split_at(first);
        let start = match fixed {
            "" => self.literally(".").await?,
            _ => {
                self.literally(&format!("{uri}{}", glob::unescape(fixed)))
                    .await?
            }
        };
        let mut level: Vec<PathData> = start
            .status
            .is_some()
            .then_some(start)
            .into_iter()
            .collect();
        let components: Vec<&str> = rest.split('/').filter(|name| !name.is_empty()).collect();
        for (at, component) in components.iter().enumerate() {
            let is_last = at + 1 == components.len();
            let mut next = Vec::new();
            if glob::is_pattern(component) {
                let compiled = glob::Pattern::new(component).map_err(illegal_pattern)?;
                for directory in level {
                    let listing = match directory.list().await {
                        Err(Failure::NotFound(_)) => continue,
                        listing => listing?,
                    };
                    for name in listing.invalid.iter().filter(|name| compiled.matches(name)) {
                        self.complain(&Failure::not_utf8(&directory.child(name).shown));
                    }
                    next.extend(listing.entries.into_iter().filter(|entry| {
                        compiled.matches(entry.name()) && (is_last || entry.is_dir())
                    }));
                }
            } else {
                for directory in level {
                    let child = directory.child(&glob::unescape(component));
                    let path = normalize("/", &child.path);
                    let child = PathData { path, ..child }.refresh().await?;
                    if child.status.is_some() {
                        next.push(child);
                    }
                }
            }
            level = next;
        }
        Ok(level)
    }

    /// The entries of a directory in name order. A file has none.
    pub(crate) async fn children(&self, directory: &PathData) -> Result<Vec<PathData>, Failure> {
        let listing = directory.list().await?;
        for name in &listing.invalid {
            self.complain(&Failure::not_utf8(&directory.child(name).shown));
        }
        Ok(listing.entries)
    }

    /// All paths that the arguments stand for. Errors are printed.
    pub(crate) async fn expand_all(&self, arguments: &[String]) -> Vec<PathData> {
        let mut all = Vec::new();
        for argument in arguments {
            if self.is_over() {
                break;
            }
            match self.expand(argument).await {
                Ok(paths) => all.extend(paths),
                Err(failure) => self.complain(&failure),
            }
        }
        all
    }

    /// As [`Shell::expand_all`], but a path that does not exist is also an error.
    pub(crate) async fn existing(&self, arguments: &[String]) -> Vec<PathData> {
        let mut all = self.expand_all(arguments).await;
        all.retain(|path| match path.require() {
            Ok(_) => true,
            Err(failure) => {
                self.complain(&failure);
                false
            }
        });
        all
    }
}

/// Walks through paths and everything below them: parents first, in name order.
struct Walk {
    left: Vec<PathData>,
}

impl Walk {
    /// The next path. A directory is listed before it is returned. Errors of listings are printed.
    async fn next(&mut self, shell: &Shell) -> Option<PathData> {
        if shell.is_over() {
            return None;
        }
        let path = self.left.pop()?;
        // A symbolic link could lead out of the tree, or back into it.
        if path.is_link() {
            return Some(path);
        }
        match shell.children(&path).await {
            Ok(children) => self.left.extend(children.into_iter().rev()),
            Err(failure) => shell.complain(&failure),
        }
        Some(path)
    }
}

/// Walks through `tops`, and with `recursive` through everything below them.
pub(crate) fn paths(
    shell: &Shell,
    tops: Vec<PathData>,
    recursive: bool,
) -> impl Stream<Item = PathData> {
    let left = tops.into_iter().rev().collect();
    stream::unfold(Walk { left }, move |mut walk| async move {
        let path = match recursive {
            true => walk.next(shell).await?,
            false if shell.is_over() => return None,
            false => walk.left.pop()?,
        };
        Some((path, walk))
    })
}

fn illegal_pattern(problem: String) -> Failure {
    Failure::Told(format!("Illegal file pattern: {problem}"))
}
