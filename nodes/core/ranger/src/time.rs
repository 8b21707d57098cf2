//! What makes a verdict depend on the time. All times are in milliseconds since the Unix epoch.

use alloc::vec::Vec;
use core::ops::Range;

/// The periods in which a policy or a tag applies. Without any, it always does.
#[derive(Clone, Default, Debug)]
pub(crate) struct Validity(pub(crate) Vec<Range<i64>>);

impl Validity {
    pub(crate) fn includes(&self, time_ms: i64) -> bool {
        self.0.is_empty() || self.0.iter().any(|it| it.contains(&time_ms))
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = i64> {
        self.0.iter().flat_map(|it| [it.start, it.end])
    }
}

/// The times of a tag on a path.
#[derive(Debug)]
pub(crate) struct TagTimes {
    pub(crate) validity: Validity,
    /// The attribute `expiry_date`, which matters only to an [`ExpiryCondition`].
    pub(crate) expiry_ms: i64,
}

/// Ranger's condition `accessed-after-expiry`. The default always holds.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ExpiryCondition {
    pub(crate) only_before: bool,
    pub(crate) only_after: bool,
}

impl ExpiryCondition {
    pub(crate) fn holds(self, is_expired: bool) -> bool {
        if is_expired {
            !self.only_before
        } else {
            !self.only_after
        }
    }
}
