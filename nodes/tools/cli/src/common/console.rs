//! Command output. Results go to standard output, and errors go to standard error.

use super::vectored::write_pieces;
use bytes::Bytes;
use hadal_types::{is_unprintable, one_field, one_line};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::{Mutex, MutexGuard};
use std::borrow::Cow;
use std::fs::File;
use std::io::{BufWriter, ErrorKind, IsTerminal, Write, stderr, stdout};
use std::os::fd::AsFd;
use std::time::Duration;

/// Size of the output buffer, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// The most lines that a transcript keeps.
const TRANSCRIPT_LINES: usize = 10_000;

/// Interval between redraws of a progress bar.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// A command's output streams, which may be a terminal or pipes.
pub(crate) struct Console {
    /// Whether to print results as JSON.
    pub(crate) json: bool,
    /// Whether to suppress progress bars and informational messages.
    pub(crate) quiet: bool,
    /// Whether colored output is allowed.
    pub(crate) color: bool,
    /// Whether standard output is a terminal. If so, control characters in file names are masked so
    /// that the terminal does not interpret them.
    terminal: bool,
    out: Mutex<BufWriter<Box<dyn Write + Send>>>,
    /// Takes the lines instead of `out`, while that is reserved for a JSON document.
    transcript: Mutex<Option<Transcript>>,
}

#[derive(Default)]
struct Transcript {
    lines: Vec<String>,
    dropped: u64,
}

impl Console {
    /// Creates a console for this process's standard output and standard error.
    pub(crate) fn new(json: bool, quiet: bool, no_color: bool) -> Self {
        let terminal = stdout().is_terminal();
        // Bypass `Stdout`, which searches everything that it writes for the last newline.
        let out: Box<dyn Write + Send> = match stdout().as_fd().try_clone_to_owned() {
            Ok(fd) => Box::new(File::from(fd)),
            Err(_) => Box::new(stdout()),
        };
        Self {
            json,
            quiet,
            color: terminal && !no_color && std::env::var_os("NO_COLOR").is_none(),
            terminal,
            out: Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, out)),
            transcript: Mutex::default(),
        }
    }

    /// Returns whether to draw progress bars, which are only for interactive use.
    pub(crate) fn shows_progress(&self) -> bool {
        !self.quiet && !self.json && stderr().is_terminal()
    }

    /// Starts a progress bar that counts bytes, unless progress is not shown.
    pub(crate) fn byte_progress(&self) -> Option<ProgressBar> {
        if !self.shows_progress() {
            return None;
        }
        let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
        let template = if self.color {
            "{bar:30.cyan/blue} {bytes}/{total_bytes} {binary_bytes_per_sec} {msg} {elapsed}, {eta} left"
        } else {
            "{bar:30} {bytes}/{total_bytes} {binary_bytes_per_sec} {msg} {elapsed}, {eta} left"
        };
        bar.set_style(ProgressStyle::with_template(template).expect("the template is valid"));
        bar.enable_steady_tick(REDRAW_INTERVAL);
        Some(bar)
    }

    /// Has [`Self::line`] collect its lines instead of printing them.
    pub(crate) fn begin_transcript(&self) {
        *self.transcript() = Some(Transcript::default());
    }

    /// Returns the collected lines, and prints any further ones again.
    pub(crate) fn end_transcript(&self) -> Vec<String> {
        let Transcript { mut lines, dropped } = self.transcript().take().unwrap_or_default();
        lines.extend(
            (dropped > 0).then(|| format!("{dropped} more lines appear only without --json")),
        );
        lines
    }

    fn transcript(&self) -> MutexGuard<'_, Option<Transcript>> {
        self.transcript.lock()
    }

    /// Prints one or more lines of results. On a terminal, unprintable characters become `?`.
    pub(crate) fn line(&self, text: impl AsRef<str>) {
        if let Some(transcript) = &mut *self.transcript() {
            match transcript.lines.len() < TRANSCRIPT_LINES {
                true => transcript
                    .lines
                    .extend(text.as_ref().lines().map(String::from)),
                false => transcript.dropped += 1,
            }
            return;
        }
        let text = self.sanitize(text.as_ref());
        let mut out = self.out.lock();
        let written = out.write_all(text.as_bytes());
        exit_on_write_error(written.and_then(|()| out.write_all(b"\n")));
    }

    fn sanitize<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.terminal {
            mask_unprintable(text, &['\n', '\t'])
        } else {
            Cow::Borrowed(text)
        }
    }

    /// Like [`Console::line`], but without the trailing newline.
    pub(crate) fn text(&self, text: &str) {
        self.bytes(self.sanitize(text).as_bytes());
    }

    /// Prints one entry of a listing, which takes a single line whatever names it contains.
    pub(crate) fn entry(&self, text: &str) {
        if self.terminal {
            self.line(mask_unprintable(text, &['\t']));
        } else {
            self.line(one_line(text));
        }
    }

    /// Returns a name in a form that can add neither a line nor a column to other text.
    pub(crate) fn name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        if self.terminal {
            printable(name)
        } else {
            one_field(name)
        }
    }

    /// Writes raw bytes to standard output.
    pub(crate) fn bytes(&self, bytes: &[u8]) {
        let mut out = self.out.lock();
        exit_on_write_error(out.write_all(bytes));
    }

    /// Like [`Console::bytes`] for each piece, but does not copy large amounts into the buffer.
    pub(crate) fn pieces(&self, pieces: &[Bytes]) {
        let mut out = self.out.lock();
        exit_on_write_error(write_pieces(&mut *out, pieces));
    }

    /// Pretty-prints a JSON value, followed by a newline.
    pub(crate) fn json(&self, value: &serde_json::Value) {
        self.line(format!("{value:#}"));
    }

    /// Flushes all buffered output.
    pub(crate) fn flush(&self) {
        let mut out = self.out.lock();
        exit_on_write_error(out.flush());
    }

    /// Prints an error, flushing any buffered results first.
    pub(crate) fn error(&self, text: impl AsRef<str>) {
        self.flush();
        print_error(text.as_ref());
    }

    /// Prints an informational message unless `--quiet` is set.
    pub(crate) fn remark(&self, text: impl AsRef<str>) {
        if !self.quiet {
            self.error(text);
        }
    }

    /// Prints a line with its first word in color, if color is allowed. `sgr` is the color code,
    /// such as 31 for red.
    pub(crate) fn colored_line(&self, sgr: u8, word: &str, rest: &str) {
        if self.color {
            self.bytes(format!("\x1b[{sgr}m{word}\x1b[0m").as_bytes());
        } else {
            self.text(word);
        }
        self.line(rest);
    }
}

/// Prints a message to standard error, masking characters that could disrupt a terminal.
pub(crate) fn print_error(text: &str) {
    let text = if stderr().is_terminal() {
        mask_unprintable(text, &['\n', '\t'])
    } else {
        Cow::Borrowed(text)
    };
    // If standard error is closed, there is nowhere to report the failure.
    drop(writeln!(stderr(), "{text}"));
}

/// Replaces each unprintable character in `text` with `?`, as `ls` does.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    mask_unprintable(text, &[])
}

/// Like [`printable`], but preserves the characters in `allowed`.
fn mask_unprintable<'a>(text: &'a str, allowed: &[char]) -> Cow<'a, str> {
    let is_masked = |c: char| is_unprintable(c) && !allowed.contains(&c);
    if text.contains(is_masked) {
        Cow::Owned(text.replace(is_masked, "?"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Exits the process if writing to standard output failed. Exits silently if the reader has closed
/// the pipe, as `head` does.
fn exit_on_write_error(outcome: std::io::Result<()>) {
    match outcome {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(1),
        Err(error) => {
            drop(writeln!(
                stderr(),
                "cannot write to standard output: {error}"
            ));
            std::process::exit(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprintable_characters_become_question_marks() {
        assert_eq!(printable("/a\u{1b}]0;x\u{7}\n\tb"), "/a?]0;x???b");
        assert_eq!(printable("\u{9b}31m \u{202e}txt"), "?31m ?txt");
        assert_eq!(printable("/dé/日本 🦀"), "/dé/日本 🦀");
        assert_eq!(mask_unprintable("a\tb\n\r", &['\t']), "a\tb??");
    }
}
