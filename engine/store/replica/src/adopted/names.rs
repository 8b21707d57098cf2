//! How HDFS names a replica's files and chooses their directory.

use hadal_types::GenerationStamp;
use std::path::PathBuf;

/// The layout of HDFS's `finalized` directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// Version -56 (Hadoop 2.6 and 2.7), with 256 by 256 subdirectories.
    Wide,
    /// Version -57, with 32 by 32 subdirectories.
    Narrow,
}

impl Layout {
    /// Interprets a DataNode's `layoutVersion`.
    #[must_use]
    pub fn from_version(version: i32) -> Option<Self> {
        [Self::Wide, Self::Narrow]
            .into_iter()
            .find(|it| it.version() == version)
    }

    /// The inverse of [`Self::from_version`].
    #[must_use]
    pub fn version(self) -> i32 {
        match self {
            Self::Wide => -56,
            Self::Narrow => -57,
        }
    }

    /// Returns where a finalized replica belongs, relative to the block pool directory.
    #[must_use]
    pub fn dir_of(self, hdfs_id: i64) -> PathBuf {
        let (outer, inner) = self.subdirs(hdfs_id);
        format!("current/finalized/subdir{outer}/subdir{inner}").into()
    }

    /// Returns the two numbers in [`Self::dir_of`].
    #[must_use]
    pub fn subdirs(self, hdfs_id: i64) -> (i64, i64) {
        let mask = match self {
            Self::Wide => 255,
            Self::Narrow => 31,
        };
        ((hdfs_id >> 16) & mask, (hdfs_id >> 8) & mask)
    }
}

/// The name of one of a replica's two files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileName {
    /// `blk_<id>`
    Data(i64),
    /// `blk_<id>_<stamp>.meta`
    Meta(i64, GenerationStamp),
}

impl FileName {
    /// Returns the names of a replica's data file and meta file.
    #[must_use]
    pub fn pair(hdfs_id: i64, stamp: GenerationStamp) -> [String; 2] {
        [
            format!("blk_{hdfs_id}"),
            format!("blk_{hdfs_id}_{}.meta", stamp.0),
        ]
    }

    /// Returns `None` for any name that HDFS would not have given to a replica's file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.strip_prefix("blk_")?;
        let Some(name) = name.strip_suffix(".meta") else {
            return parse_number(name).map(Self::Data);
        };
        let (id, stamp) = name.split_once('_')?;
        let stamp = u64::try_from(parse_number(stamp)?).ok()?;
        Some(Self::Meta(parse_number(id)?, GenerationStamp(stamp)))
    }
}

/// Accepts only the canonical spelling, because names are rebuilt from the numbers.
fn parse_number(text: &str) -> Option<i64> {
    let is_padded = text != "0" && text.trim_start_matches('-').starts_with(['0', '+']);
    text.parse().ok().filter(|_| !is_padded)
}
