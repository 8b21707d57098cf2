//! Counts and lists as they appear in messages.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// Maximum number of items that a message lists.
const LISTED_MAX: usize = 6;

/// Formats a count with a noun that has a regular plural: `1 block`, `2 blocks`.
#[must_use]
pub fn plural(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    let suffix = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}

/// Formats `part` as a percentage of `total` with two decimal places. The result is 0 if `total` is
/// 0.
#[must_use]
pub fn percent(part: u64, total: u64) -> String {
    match total {
        0 => "0.00%".into(),
        _ => format!("{:.2}%", part as f64 * 100.0 / total as f64),
    }
}

/// Lists the first few items, and counts the rest.
#[must_use]
pub fn abridge(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter();
    let listed: Vec<_> = items
        .by_ref()
        .take(LISTED_MAX)
        .map(|it| it.to_string())
        .collect();
    match items.count() {
        0 => listed.join(", "),
        rest => format!("{} and {rest} more", listed.join(", ")),
    }
}
