//! The checksum algorithms that Hadoop clients can choose from.

use core::fmt;

/// A checksum algorithm (HDFS: `DataChecksum.Type`). Hadal always protects stored data with CRC32C,
/// regardless of this choice.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CrcType {
    /// CRC-32, as used in ZIP files.
    Crc32,
    /// CRC-32C (Castagnoli).
    Crc32c,
    /// No checksums. HDFS has no file checksum for a file written this way.
    Null,
}

/// The checksum settings that a Hadoop client chose for a block (`dfs.checksum.type` and
/// `dfs.bytes-per-checksum`). HDFS's file checksum depends on them, so each replica records them.
/// They are independent of the checksums that protect the replica on disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct WriterCrc {
    /// The checksum algorithm.
    pub crc_type: CrcType,
    /// Data bytes per checksum, at least 1.
    pub bytes_per_crc: u32,
}

impl fmt::Display for CrcType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Null => "NULL",
        })
    }
}
