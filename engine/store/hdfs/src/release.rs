//! The releases of Hadoop, and the layout versions that their daemons insist on.

use std::fmt;
use std::str::FromStr;

use crate::storage::Role;

/// A line of Hadoop releases that share their on-disk formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    name: &'static str,
    namenode_layout: i32,
    datanode_layout: i32,
}

/// A version that is malformed, too old or too new.
#[derive(Debug, thiserror::Error)]
#[error("Hadoop {0:?} is not supported; give a version from 2.7 to 3.5, such as 3.3.6")]
pub struct UnknownRelease(String);

impl Release {
    /// The last release without erasure coding.
    pub const V2_10: Self = Self::new("2.10", -63, -57);
    /// The first release with erasure coding.
    pub const V3_0: Self = Self::new("3.0", -64, -57);
    /// The newest supported release.
    pub const LATEST: Self = Self::new("3.5", -67, -57);
    /// Oldest first.
    pub const ALL: [Self; 11] = [
        Self::new("2.7", -63, -56),
        Self::new("2.8", -63, -57),
        Self::new("2.9", -63, -57),
        Self::V2_10,
        Self::V3_0,
        Self::new("3.1", -64, -57),
        Self::new("3.2", -65, -57),
        Self::new("3.3.0", -65, -57),
        Self::new("3.3", -66, -57),
        Self::new("3.4", -67, -57),
        Self::LATEST,
    ];

    const fn new(name: &'static str, namenode_layout: i32, datanode_layout: i32) -> Self {
        Self {
            name,
            namenode_layout,
            datanode_layout,
        }
    }

    /// Returns the newest release that has these layout versions.
    pub fn from_layouts(namenode: i32, datanode: Option<i32>) -> Option<Self> {
        Self::ALL.into_iter().rfind(|it| {
            it.namenode_layout == namenode
                && datanode.is_none_or(|layout| layout == it.datanode_layout)
        })
    }

    /// Returns the `layoutVersion` with which a daemon starts without an upgrade.
    pub fn layout(self, role: Role) -> i32 {
        match role {
            Role::NameNode | Role::JournalNode => self.namenode_layout,
            Role::DataNode => self.datanode_layout,
        }
    }

    /// Returns whether the NameNode may register a file's blocks only when it loads the directory
    /// entry or the snapshot diff that lists the file.
    pub fn loads_blocks_late(self) -> bool {
        self.namenode_layout > Self::LATEST.namenode_layout
    }

    /// Returns whether the release has striped files, which came with Hadoop 3.
    pub fn has_erasure_coding(self) -> bool {
        self.namenode_layout <= Self::V3_0.namenode_layout
    }
}

/// Accepts what `hadoop version` prints, such as `3.3.6` or `2.7.3.2.6.5.0-292`, or just `3.3`.
impl FromStr for Release {
    type Err = UnknownRelease;

    fn from_str(version: &str) -> Result<Self, UnknownRelease> {
        let matches = |release: &Self| {
            let rest = version.strip_prefix(release.name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '-']))
        };
        Self::ALL
            .into_iter()
            .find(matches)
            .ok_or_else(|| UnknownRelease(version.into()))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_select_their_layouts() {
        let layout = |version: &str| Some(version.parse::<Release>().ok()?.layout(Role::NameNode));
        for (version, expected) in [
            ("2.10.2", -63),
            ("3.0.0-cdh6.3.2", -64),
            ("3.3.0", -65),
            ("3.3", -66),
        ] {
            assert_eq!(layout(version), Some(expected), "{version}");
        }
        for version in ["", "2.6.5", "3", "3.10"] {
            assert_eq!(layout(version), None, "{version}");
        }
    }
}
