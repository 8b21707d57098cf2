//! Format versions for the wire protocols and on-disk data.

use core::fmt;

/// A single version number that covers everything Hadal sends and stores: messages, edits, images
/// and files. Each release adds at most one version, which is frozen once it is released.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FormatVersion(pub u16);

impl FormatVersion {
    /// The version of Hadal 0.3.0. Versions 2 to 5 were never released.
    pub const V6: Self = Self(6);
    /// The version of Hadal 0.4.0.
    pub const V7: Self = Self(7);
    /// The version of Hadal 0.5.0.
    pub const V8: Self = Self(8);
    /// The version of Hadal 0.6.0.
    pub const V9: Self = Self(9);

    /// The oldest version that this software speaks, and that a cluster can run on.
    pub const OLDEST: Self = Self::V8;

    /// The oldest version of stored data that this software reads. A cluster that is older than
    /// [`Self::OLDEST`] is converted before it runs. Never raise this.
    pub const OLDEST_READABLE: Self = Self::V6;

    /// The newest version that this software supports.
    ///
    /// Debug builds also include a placeholder for the next version, so that upgrades can be
    /// tested. A process uses it only if configured to (`hadal_env::formats`).
    #[cfg(debug_assertions)]
    pub const NEWEST: Self = Self::NEXT;
    /// The newest version that this software supports.
    #[cfg(not(debug_assertions))]
    pub const NEWEST: Self = Self::CURRENT;

    /// The version of new clusters, and the newest one that nodes use by default.
    pub const CURRENT: Self = Self::V9;

    /// A placeholder for the next version, used in tests.
    #[cfg(debug_assertions)]
    pub const NEXT: Self = Self(Self::CURRENT.0 + 1);
}

/// Defaults to the current version.
impl Default for FormatVersion {
    fn default() -> Self {
        Self::CURRENT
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
    /// Every version that this software can read. Intended for tools that read data written by
    /// other processes.
    pub const KNOWN: Self = Self {
        oldest: FormatVersion::OLDEST_READABLE,
        newest: FormatVersion::NEWEST,
    };

    /// The range of a node that also uses the placeholder for the next version, if there is one.
    pub const WITH_NEXT: Self = Self {
        oldest: FormatVersion::OLDEST,
        newest: FormatVersion::NEWEST,
    };

    /// Returns the versions of stored data that a node with this range can read.
    #[must_use]
    pub fn readable(self) -> Self {
        Self {
            oldest: FormatVersion::OLDEST_READABLE,
            ..self
        }
    }

    /// Checks a cluster's version against the start of the range.
    ///
    /// # Errors
    /// Fails if the cluster must be converted first.
    pub fn check_not_too_old(self, version: FormatVersion) -> Result<(), FormatTooOld> {
        if version < self.oldest {
            return Err(FormatTooOld(version));
        }
        Ok(())
    }

    /// Tells the operator what to do with stored data whose version is outside this range.
    #[must_use]
    pub fn remedy_for(self, found: FormatVersion) -> &'static str {
        if found < self.oldest {
            "first upgrade the cluster to Hadal 0.3.0 (commit 27a7a2cc) and finalize that upgrade, \
             then convert it with this release's `hadal namenode -upgrade`"
        } else {
            "run the software version that wrote it"
        }
    }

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

/// Defaults to the versions from the oldest to the current one.
impl Default for FormatRange {
    fn default() -> Self {
        Self {
            oldest: FormatVersion::OLDEST,
            newest: FormatVersion::CURRENT,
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

/// A cluster has a version that this software no longer runs on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FormatTooOld(pub FormatVersion);

impl fmt::Display for FormatTooOld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "format version {} must be converted for this release: stop all nodes, start the \
             JournalNodes with this release, and run `hadal namenode -upgrade` on one NameNode",
            self.0
        )
    }
}

impl core::error::Error for FormatTooOld {}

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
