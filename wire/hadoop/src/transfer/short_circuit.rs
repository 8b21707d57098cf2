//! Short-circuit reads, in which a client on the DataNode's host receives a replica's file
//! descriptors over a Unix socket (HDFS: `ShortCircuitRegistry`, `ShortCircuitShm` and
//! `BlockMetadataHeader`).
//!
//! The client first requests a *segment* of shared memory. For each replica that it opens, it marks
//! one of the segment's *slots* as valid. The DataNode clears the mark when the replica changes.

use super::{BaseHeaderProto, Status};
use hadal_protobuf::protobuf;

/// The format version of HDFS's block and checksum files.
pub const BLOCK_FORMAT_VERSION: u32 = 1;
/// The size of a shared memory segment, in bytes.
pub const SEGMENT_BYTES: u64 = 8192;
/// The size of a slot, in bytes. The first eight bytes hold flags, and the slot is invalid if all
/// flags are zero.
pub const SLOT_BYTES: u64 = 64;

protobuf! {
    /// A randomly generated segment ID.
    #[derive(Copy, PartialOrd, Ord)]
    pub message ShortCircuitShmIdProto {
        /// The upper 64 bits.
        required int64 hi = 1;
        /// The lower 64 bits.
        required int64 lo = 2;
    }

    /// A slot in a segment.
    #[derive(Copy)]
    pub message ShortCircuitShmSlotProto {
        /// The segment ID that the DataNode assigned.
        required ShortCircuitShmIdProto shm_id = 1;
        /// The zero-based slot index, chosen by the client.
        required int32 slot_idx = 2;
    }

    /// A `REQUEST_SHORT_CIRCUIT_FDS` request. A successful response is followed by one byte that
    /// carries the descriptors for the data file and the checksum file.
    pub message OpRequestShortCircuitAccessProto {
        /// The block and a token that grants read access to it.
        required BaseHeaderProto header = 1;
        /// The newest [`BLOCK_FORMAT_VERSION`] that the client can read.
        required uint32 max_version = 2;
        /// The slot to use for this replica. Absent if the client has no segment.
        optional ShortCircuitShmSlotProto slot_id = 3;
        /// Whether the client can confirm that it received the descriptors. Hadoop's client sets
        /// this, and libhdfs3 does not.
        optional bool supports_receipt_verification = 4;
    }

    /// A `RELEASE_SHORT_CIRCUIT_FDS` request.
    #[derive(Copy)]
    pub message ReleaseShortCircuitAccessRequestProto {
        /// The slot of the replica that the client has closed.
        required ShortCircuitShmSlotProto slot_id = 1;
    }

    /// The response to `REQUEST_SHORT_CIRCUIT_SHM`. With `id` omitted, it is also the response to
    /// `RELEASE_SHORT_CIRCUIT_FDS`.
    pub message ShortCircuitShmResponseProto {
        /// The outcome. A client that receives [`Status::ErrorUnsupported`] stops requesting
        /// segments.
        required enum<Status> status = 1;
        /// The reason the request was rejected.
        optional string error = 2;
        /// The ID of the new segment. The response is followed by one byte that carries the
        /// segment's descriptor. The segment is valid until either side closes the connection.
        optional ShortCircuitShmIdProto id = 3;
    }
}

impl ShortCircuitShmResponseProto {
    /// Creates a successful response to a release or segment request.
    #[must_use]
    pub fn granted(id: Option<ShortCircuitShmIdProto>) -> Self {
        Self {
            status: Status::Success.into(),
            error: None,
            id,
        }
    }

    /// Creates a response that rejects the request.
    #[must_use]
    pub fn refused(status: Status, reason: impl Into<String>) -> Self {
        Self {
            status: status.into(),
            error: Some(reason.into()),
            id: None,
        }
    }
}
