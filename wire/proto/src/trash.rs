//! The layout of the trash, which clients and NameNodes share with Hadoop's `TrashPolicyDefault`.
//!
//! A client moves `/a/b` to `/user/NAME/.Trash/Current/a/b`. From time to time, `Current` is
//! renamed to a checkpoint such as `261224183000`, which is deleted after the trash interval.
//! Files cannot leave an encryption zone, so each zone has its own trash roots, `ZONE/.Trash/NAME`.
//!
//! Hadoop names checkpoints in local time and does not record the time zone. Hadal names them in
//! UTC, and marks them by setting the directory's access time to the same instant.

use alloc::format;
use alloc::string::{String, ToString};
use chrono::{DateTime, NaiveDateTime};

/// The directory that contains the home directories.
pub const HOMES: &str = "/user";
/// The directory in a trash root that receives deleted paths.
pub const CURRENT: &str = "Current";
/// The name of every trash root.
pub const ROOT_NAME: &str = ".Trash";

const TIME_FORMAT: &str = "%y%m%d%H%M%S";
/// How far the westernmost time zone is behind UTC.
const ZONE_LAG_MAX_MS: u64 = 12 * 3_600_000;
/// The highest suffix for checkpoints that are made in the same second, as in Hadoop.
const SUFFIX_MAX: u32 = 1_000;

/// Returns the path of a user's trash root.
#[must_use]
pub fn root_of(user: &str) -> String {
    format!("{HOMES}/{user}/{ROOT_NAME}")
}

/// Splits a path in any user's trash into the path of its checkpoint (or `Current`) and the
/// absolute path within it. Returns `None` for all other paths, including a checkpoint itself.
#[must_use]
pub fn split(path: &str) -> Option<(&str, &str)> {
    let mut names = path.strip_prefix(HOMES)?.strip_prefix('/')?.splitn(4, '/');
    let (root, checkpoint, rest) = (names.nth(1)?, names.next()?, names.next()?);
    split_before(path, checkpoint, rest).filter(|_| root == ROOT_NAME)
}

/// Returns the directory that holds the trash roots of the encryption zone at `zone`.
#[must_use]
pub fn zone_trash(zone: &str) -> String {
    format!("{}/{ROOT_NAME}", zone.trim_end_matches('/'))
}

/// Returns the path of a user's trash root in an encryption zone.
#[must_use]
pub fn root_in_zone(zone: &str, user: &str) -> String {
    format!("{}/{user}", zone_trash(zone))
}

/// Like [`split`], for the trash of the encryption zone at `zone`.
#[must_use]
pub fn split_in_zone<'a>(zone: &str, path: &'a str) -> Option<(&'a str, &'a str)> {
    let mut names = path
        .strip_prefix(&zone_trash(zone))?
        .strip_prefix('/')?
        .splitn(3, '/');
    split_before(path, names.nth(1)?, names.next()?)
}

fn split_before<'a>(path: &'a str, checkpoint: &str, rest: &str) -> Option<(&'a str, &'a str)> {
    let is_checkpoint = checkpoint == CURRENT || parse_name(checkpoint).is_some();
    (is_checkpoint && !rest.is_empty()).then(|| path.split_at(path.len() - rest.len() - 1))
}

/// Returns the names for a checkpoint that is made at `wall_ms`. Use the first one that is free.
pub fn checkpoint_names(wall_ms: u64) -> impl Iterator<Item = String> {
    let time = DateTime::from_timestamp_millis(wall_ms.cast_signed()).unwrap_or_default();
    let name = time.format(TIME_FORMAT).to_string();
    (0..=SUFFIX_MAX).map(move |suffix| match suffix {
        0 => name.clone(),
        _ => format!("{name}-{suffix}"),
    })
}

/// Reads a checkpoint's name as UTC, in milliseconds since the Unix epoch.
fn parse_name(name: &str) -> Option<u64> {
    let (time, suffix) = name.split_once('-').unwrap_or((name, "0"));
    let is_time = time.len() == 12 && time.bytes().all(|byte| byte.is_ascii_digit());
    if !is_time || suffix.parse::<u32>().is_err() {
        return None;
    }
    let time = NaiveDateTime::parse_from_str(time, TIME_FORMAT).ok()?;
    u64::try_from(time.and_utc().timestamp_millis()).ok()
}

/// Bounds on when a checkpoint was made. Newer checkpoints compare greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CheckpointTime {
    earliest_ms: u64,
    latest_ms: u64,
}

impl CheckpointTime {
    /// Dates a directory in a trash root. Returns `None` if it is not named like a checkpoint.
    #[must_use]
    pub fn of(name: &str, modified_ms: u64, accessed_ms: u64) -> Option<Self> {
        let named_ms = parse_name(name)?;
        let (earliest_ms, latest_ms) = match accessed_ms / 1_000 == named_ms / 1_000 {
            true => (accessed_ms, accessed_ms),
            // The name could be in any time zone, or come from a client whose clock is slow.
            false => (modified_ms, modified_ms.max(named_ms + ZONE_LAG_MAX_MS)),
        };
        Some(Self {
            earliest_ms,
            latest_ms,
        })
    }

    /// Returns whether the checkpoint is certain to be at least `interval_ms` old.
    #[must_use]
    pub fn has_expired(self, wall_ms: u64, interval_ms: u64) -> bool {
        self.latest_ms.saturating_add(interval_ms) <= wall_ms
    }
}
