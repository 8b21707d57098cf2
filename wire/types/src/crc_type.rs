//! The functions for checksums that programs written for HDFS can choose.

use core::fmt;

/// A function for checksums (HDFS: `DataChecksum.Type`). Hadal protects its data with CRC32C in any case.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CrcType {
    /// As in zip files.
    Crc32,
    /// Castagnoli's.
    Crc32c,
    /// No checksums. HDFS has no checksum for a file that was written this way.
    Null,
}

/// The checksums that a Hadoop client chose for a block (`dfs.checksum.type` and
/// `dfs.bytes-per-checksum`). HDFS's checksum of a file depends on them, so each replica records
/// them. They are independent of the checksums that protect the replica on disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct WriterCrc {
    /// The checksum function.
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
