//! Format versions for the wire protocols and on-disk data.

use core::fmt;

/// A single version number that covers everything Hadal sends and stores: messages, edits, images
/// and files. Version 2 adds health information to messages, and stores the same data as version 1.
/// Version 3 adds quotas, ACLs, extended attributes, snapshots, storage policies and the change feed.
/// Version 4 adds erasure coding. Version 5 adds Kerberos logins and delegation tokens.
/// Version 6 adds imports from HDFS.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FormatVersion(pub u16);

impl FormatVersion {
    /// The oldest version that this software still supports.
    pub const OLDEST: Self = Self(1);

    /// The newest version that this software supports.
    ///
    /// Debug builds also include a placeholder for the next version, so that upgrades can be
    /// tested. A process uses it only if configured to (`hadal_env::formats`).
    #[cfg(debug_assertions)]
    pub const NEWEST: Self = Self::NEXT;
    /// The newest version that this software supports.
    #[cfg(not(debug_assertions))]
    pub const NEWEST: Self = Self::RELEASED;

    /// The newest version that nodes use by default. Its format is frozen.
    pub const RELEASED: Self = Self(6);

    /// A placeholder for the next version, used in tests.
    #[cfg(debug_assertions)]
    pub const NEXT: Self = Self(Self::RELEASED.0 + 1);
}

/// Defaults to the released version.
impl Default for FormatVersion {
    fn default() -> Self {
        Self::RELEASED
    }
}

impl fmt::Display for FormatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The range of versions that a node can speak, read and write.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FormatRange {
    /// The oldest version, inclusive.
    pub oldest: FormatVersion,
    /// The newest version, inclusive.
    pub newest: FormatVersion,
}

impl FormatRange {
    /// Every version that this software supports. Intended for tools that read data written by
    /// other processes.
    pub const KNOWN: Self = Self {
        oldest: FormatVersion::OLDEST,
        newest: FormatVersion::NEWEST,
    };

    /// Returns whether `version` is in the range.
    #[must_use]
    pub fn contains(self, version: FormatVersion) -> bool {
        (self.oldest..=self.newest).contains(&version)
    }

    /// Returns the newest version in both ranges, if any.
    #[must_use]
    pub fn common(self, other: Self) -> Option<FormatVersion> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }

    /// Iterates over the versions, newest first.
    pub fn newest_first(self) -> impl Iterator<Item = FormatVersion> {
        (self.oldest.0..=self.newest.0).rev().map(FormatVersion)
    }
}

/// Defaults to the released versions.
impl Default for FormatRange {
    fn default() -> Self {
        Self {
            oldest: FormatVersion::OLDEST,
            newest: FormatVersion::RELEASED,
        }
    }
}

impl fmt::Display for FormatRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "version {}", self.oldest)
        } else {
            write!(f, "versions {} to {}", self.oldest, self.newest)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(oldest: u16, newest: u16) -> FormatRange {
        FormatRange {
            oldest: FormatVersion(oldest),
            newest: FormatVersion(newest),
        }
    }

    #[test]
    fn both_sides_find_the_newest_common_version() {
        assert_eq!(range(1, 3).common(range(2, 5)), Some(FormatVersion(3)));
        assert_eq!(range(2, 5).common(range(1, 3)), Some(FormatVersion(3)));
        assert_eq!(range(1, 1).common(range(1, 1)), Some(FormatVersion(1)));
        assert_eq!(range(1, 2).common(range(3, 4)), None);
        assert_eq!(range(3, 4).common(range(1, 2)), None);
    }
}
