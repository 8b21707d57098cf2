//! Marks lines on standard error with their priority, as described in sd-daemon(3).
//!
//! journald's native protocol would bypass the queue that keeps a blocked log from stalling a node.

use std::sync::LazyLock;
use tracing::Level;

/// Whether standard error leads to journald.
pub(crate) static IS_CONNECTED: LazyLock<bool> = LazyLock::new(|| {
    // The variable is also inherited by processes whose output has been redirected.
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| Some(stream) == stderr_id())
});

#[cfg(unix)]
fn stderr_id() -> Option<String> {
    use std::os::fd::AsFd;
    use std::os::unix::fs::MetadataExt;
    let stderr = std::io::stderr().as_fd().try_clone_to_owned().ok()?;
    let metadata = std::fs::File::from(stderr).metadata().ok()?;
    Some(format!("{}:{}", metadata.dev(), metadata.ino()))
}

#[cfg(not(unix))]
fn stderr_id() -> Option<String> {
    None
}

/// Prefixes every line, because journald makes an entry of each. It also ends a line at a NUL.
pub(crate) fn with_priority(level: Level, text: &str) -> String {
    let prefix = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    };
    let lines = text.trim_start().split_inclusive(['\n', '\0']);
    lines.flat_map(|line| [prefix, line]).collect()
}

/// Prepares an error message that is written to standard error without going through the log.
#[must_use]
pub fn mark_as_error(text: String) -> String {
    if *IS_CONNECTED {
        with_priority(Level::ERROR, &text)
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuation_lines_keep_the_priority_and_cannot_forge_one() {
        let marked = with_priority(Level::WARN, " WARN a\n<0>b\0<0>c\n");
        assert_eq!(marked, "<4>WARN a\n<4><0>b\0<4><0>c\n");
    }
}
