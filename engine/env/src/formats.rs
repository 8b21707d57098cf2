//! The format versions that this process supports.

use hadal_types::FormatRange;

/// Returns the format versions that this process supports.
///
/// With `HADAL_NEXT_VERSION=1`, a debug build also supports a placeholder for the next version.
#[must_use]
pub fn formats() -> FormatRange {
    #[cfg(debug_assertions)]
    if std::env::var_os("HADAL_NEXT_VERSION").is_some_and(|value| value == "1") {
        return FormatRange::WITH_NEXT;
    }
    FormatRange::default()
}
