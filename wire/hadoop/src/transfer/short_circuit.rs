//! Short-circuit reads: a client on the DataNode's host gets the files of a replica over a Unix socket
//! (HDFS: `ShortCircuitRegistry`, `ShortCircuitShm` and `BlockMetadataHeader`).
//!
//! The client first asks for a *segment* of shared memory, and marks one of its *slots* as valid for
//! each replica that it opens. The DataNode clears that mark when the replica changes.

use super::{BaseHeaderProto, Status};
use crate::hdfs::ChecksumTypeProto;

/// The version of HDFS's block and checksum files.
pub const BLOCK_FORMAT_VERSION: u32 = 1;
/// The size of a segment.
pub const SEGMENT_BYTES: u64 = 8192;
/// The size of a slot. Its first eight bytes are flags, and zero means invalid.
pub const SLOT_BYTES: u64 = 64;
/// The size of the header of a checksum file.
pub const CHECKSUM_HEADER_BYTES: u64 = 7;

/// A checksum file: `{version u16, type u8, bytes per checksum u32}`, then a CRC32C for each chunk.
/// All are big-endian.
#[must_use]
pub fn checksum_file(bytes_per_checksum: u32, checksums: &[u32]) -> Vec<u8> {
    let mut file = Vec::with_capacity(CHECKSUM_HEADER_BYTES as usize + 4 * checksums.len());
    file.extend((BLOCK_FORMAT_VERSION as u16).to_be_bytes());
    file.push(ChecksumTypeProto::ChecksumCrc32c as u8);
    file.extend(bytes_per_checksum.to_be_bytes());
    file.extend(checksums.iter().flat_map(|crc| crc.to_be_bytes()));
    file
}

/// The random id of a segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct ShortCircuitShmIdProto {
    /// The upper 64 bits.
    #[prost(int64, required, tag = "1")]
    pub hi: i64,
    /// The lower 64 bits.
    #[prost(int64, required, tag = "2")]
    pub lo: i64,
}

/// A slot in a segment.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ShortCircuitShmSlotProto {
    /// The segment, as the DataNode named it.
    #[prost(message, required, tag = "1")]
    pub shm_id: ShortCircuitShmIdProto,
    /// Counted from 0. The client chooses it.
    #[prost(int32, required, tag = "2")]
    pub slot_idx: i32,
}

/// REQUEST_SHORT_CIRCUIT_FDS. A successful response is followed by one byte that carries the
/// descriptors of the data file and the checksum file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpRequestShortCircuitAccessProto {
    /// The block, and a token for reading it.
    #[prost(message, required, tag = "1")]
    pub header: BaseHeaderProto,
    /// The newest [`BLOCK_FORMAT_VERSION`] that the client can read.
    #[prost(uint32, required, tag = "2")]
    pub max_version: u32,
    /// Absent if the client has no segment.
    #[prost(message, optional, tag = "3")]
    pub slot_id: Option<ShortCircuitShmSlotProto>,
}

/// RELEASE_SHORT_CIRCUIT_FDS.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReleaseShortCircuitAccessRequestProto {
    /// The slot of the replica that the client has closed.
    #[prost(message, required, tag = "1")]
    pub slot_id: ShortCircuitShmSlotProto,
}

/// The response to REQUEST_SHORT_CIRCUIT_SHM and, without `id`, to RELEASE_SHORT_CIRCUIT_FDS.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShortCircuitShmResponseProto {
    /// After [`Status::ErrorUnsupported`] a client does not ask for a segment again.
    #[prost(enumeration = "Status", required, tag = "1")]
    pub status: i32,
    /// The reason for a refusal.
    #[prost(string, optional, tag = "2")]
    pub error: Option<String>,
    /// The new segment. One byte follows that carries its descriptor. The segment is valid until
    /// either side closes the connection.
    #[prost(message, optional, tag = "3")]
    pub id: Option<ShortCircuitShmIdProto>,
}

impl ShortCircuitShmResponseProto {
    /// A response that grants a release or a segment.
    #[must_use]
    pub fn granted(id: Option<ShortCircuitShmIdProto>) -> Self {
        Self {
            status: Status::Success.into(),
            error: None,
            id,
        }
    }

    /// A refusal.
    #[must_use]
    pub fn refused(status: Status, reason: impl Into<String>) -> Self {
        Self {
            status: status.into(),
            error: Some(reason.into()),
            id: None,
        }
    }
}
