//! The output of a command: results on standard output, errors on standard error.

use std::borrow::Cow;
use std::io::{BufWriter, ErrorKind, IsTerminal, Stdout, Write, stderr, stdout};
use std::sync::{Mutex, PoisonError};

/// Bytes of output collected before they are written.
const BUFFER_BYTES: usize = 64 << 10;

/// The terminal or pipes of a command.
pub(crate) struct Console {
    /// Results as JSON.
    pub(crate) json: bool,
    /// No progress, no remarks.
    pub(crate) quiet: bool,
    /// Colours may be used.
    pub(crate) color: bool,
    /// Standard output is a terminal, which would interpret control characters in file names.
    terminal: bool,
    out: Mutex<BufWriter<Stdout>>,
}

impl Console {
    /// On this process's standard output and error.
    pub(crate) fn new(json: bool, quiet: bool, no_color: bool) -> Self {
        let terminal = stdout().is_terminal();
        Self {
            json,
            quiet,
            color: terminal && !no_color && std::env::var_os("NO_COLOR").is_none(),
            terminal,
            out: Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, stdout())),
        }
    }

    /// Whether to draw progress: only if a person is watching.
    pub(crate) fn shows_progress(&self) -> bool {
        !self.quiet && !self.json && stderr().is_terminal()
    }

    /// Prints one or more lines of results. On a terminal, unprintable characters become `?`.
    pub(crate) fn line(&self, text: impl AsRef<str>) {
        let text = self.shown(text.as_ref());
        let mut out = self.out.lock().unwrap_or_else(PoisonError::into_inner);
        let written = out.write_all(text.as_bytes());
        exit_on_write_error(written.and_then(|()| out.write_all(b"\n")));
    }

    fn shown<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.terminal {
            masked(text, &['\n', '\t'])
        } else {
            Cow::Borrowed(text)
        }
    }

    /// Prints text without a newline; on a terminal, as [`Console::line`] does.
    pub(crate) fn text(&self, text: &str) {
        self.bytes(self.shown(text).as_bytes());
    }

    /// Prints an entry of a listing. On a terminal it is a single line, whatever is in a name. Programs get the names
    /// unchanged.
    pub(crate) fn entry(&self, text: &str) {
        if self.terminal {
            self.line(masked(text, &['\t']));
        } else {
            self.line(text);
        }
    }

    /// A name as it is displayed within other text.
    pub(crate) fn name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        if self.terminal {
            printable(name)
        } else {
            Cow::Borrowed(name)
        }
    }

    /// Prints bytes of results.
    pub(crate) fn bytes(&self, bytes: &[u8]) {
        let mut out = self.out.lock().unwrap_or_else(PoisonError::into_inner);
        exit_on_write_error(out.write_all(bytes));
    }

    /// Prints a JSON value, indented, on lines of its own.
    pub(crate) fn json(&self, value: &serde_json::Value) {
        self.line(format!("{value:#}"));
    }

    /// Writes all output collected so far.
    pub(crate) fn flush(&self) {
        let mut out = self.out.lock().unwrap_or_else(PoisonError::into_inner);
        exit_on_write_error(out.flush());
    }

    /// Prints an error. The results so far are written first.
    pub(crate) fn error(&self, text: impl AsRef<str>) {
        self.flush();
        complain(text.as_ref());
    }

    /// Prints a remark, unless `--quiet` is set.
    pub(crate) fn remark(&self, text: impl AsRef<str>) {
        if !self.quiet {
            self.error(text);
        }
    }

    /// Prints a line whose first word is coloured, if colours may be used. `sgr` is the colour code, such as 31 for
    /// red.
    pub(crate) fn painted(&self, sgr: u8, word: &str, rest: &str) {
        if self.color {
            self.bytes(format!("\x1b[{sgr}m{word}\x1b[0m").as_bytes());
        } else {
            self.text(word);
        }
        self.line(rest);
    }
}

/// Prints an error to standard error, without characters that could disturb a terminal.
pub(crate) fn complain(text: &str) {
    let text = if stderr().is_terminal() {
        masked(text, &['\n', '\t'])
    } else {
        Cow::Borrowed(text)
    };
    // If standard error is closed, there is nobody to tell.
    drop(writeln!(stderr(), "{text}"));
}

/// `text` with `?` for each character that cannot be printed, as `ls` shows names.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    masked(text, &[])
}

/// As [`printable`], except for the characters in `kept`.
fn masked<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    let is_masked = |c: char| is_unprintable(c) && !kept.contains(&c);
    if text.contains(is_masked) {
        Cow::Owned(text.replace(is_masked, "?"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Control characters, line separators, and what makes a terminal write from right to left.
fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Ends the process if standard output cannot be written. That is quiet if its reader is gone, as with `head`.
fn exit_on_write_error(outcome: std::io::Result<()>) {
    match outcome {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(1),
        Err(error) => {
            drop(writeln!(stderr(), "cannot write standard output: {error}"));
            std::process::exit(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_printed_is_a_question_mark() {
        assert_eq!(printable("/a\u{1b}]0;x\u{7}\n\tb"), "/a?]0;x???b");
        assert_eq!(printable("\u{9b}31m \u{202e}txt"), "?31m ?txt");
        assert_eq!(printable("/dé/日本 🦀"), "/dé/日本 🦀");
        assert_eq!(masked("a\tb\n\r", &['\t']), "a\tb??");
    }
}
