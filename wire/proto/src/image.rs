//! Image transfers between NameNodes: checkpoints uploaded by a standby, and the image that
//! bootstraps a new NameNode.
//!
//! The file is sent exactly as it is stored on disk, so its own checksums and digest protect it end
//! to end. Each frame also has a CRC32C.
//!
//! * **Upload**: an append stream with a [`PutImage`] header. To avoid wasted transfers, the sender
//!   waits for an initial ack, which has no sequence number. That ack carries either a fault that
//!   rejects the upload or the `offset` to start from, which is nonzero if an earlier transfer of
//!   the same image was interrupted. The sender then streams [`crate::frame::FrameKind::Data`]
//!   frames, each with its file `offset` and with the payload's CRC32C (a little-endian `u32`) in
//!   `aux`. It ends with a `Finish` frame whose `offset` is the file length. The final ack has the
//!   same `offset` and confirms that the image is verified, durable and published.
//! * **Fetch**: a read stream with a [`GetImage`] header. The server sends an [`ImageReply`], then
//!   the same kind of data frames, and finally `Finish` or `Abort`.

use crate::protocol::{Protocol, ProtocolId};
use crate::{wire_enum, wire_struct};
use hadal_types::{FormatVersion, HaState, NamespaceInfo, TxId};

/// The protocol for transferring images between NameNodes.
pub struct ImageProtocol;

impl Protocol for ImageProtocol {
    const ID: ProtocolId = ProtocolId::Image;
    type Request = Request;
    type Response = Response;
}

/// The maximum payload size of a frame.
pub const IMAGE_FRAME_BYTES: usize = 256 << 10;

wire_struct! {
    /// Describes an image that a NameNode has.
    pub struct ImageOffer {
        /// The last transaction in the image.
        pub txid: TxId,
        /// The file length, in bytes.
        pub length: u64,
        /// The file's 16-byte digest, interpreted as a little-endian number.
        pub digest: u128,
    }
}

wire_struct! {
    /// The header of an upload. The receiver may reject it with one of these faults, none of which
    /// is fatal to the sender:
    ///
    /// * `AlreadyExists`: `value` is the txid of the receiver's newest image.
    /// * `Busy`: another image is being received, or the last one is too recent. `value` is the
    ///   retry delay in milliseconds.
    /// * `Retry`: the receiver is still starting.
    /// * `IdentityMismatch`: the image belongs to a different namespace.
    pub struct PutImage {
        /// The namespace that the image belongs to.
        pub info: NamespaceInfo,
        /// The image being uploaded.
        pub offer: ImageOffer,
    }
}

wire_struct! {
    /// The header of a fetch.
    pub struct GetImage {
        /// The namespace that the image must belong to, or 0 for any.
        pub namespace_id: u64,
        /// The txid of the image to fetch, or 0 for the newest.
        pub txid: TxId,
        /// The byte offset to start from.
        pub offset: u64,
    }
}

wire_struct! {
    /// The reply that precedes the data in a fetch.
    pub struct ImageReply {
        /// The namespace that the image belongs to.
        pub info: NamespaceInfo,
        /// The image being sent. `None` if there is no image yet, in which case no data follows.
        pub offer: Option<ImageOffer>,
    }
}

wire_enum! {
    /// Control calls that are used alongside the image streams.
    pub enum Request {
        /// Queries the NameNode's identity, role and progress.
        0 => Describe,
    }
}

wire_enum! {
    /// The response to a [`Request`].
    pub enum Response {
        /// Response to `Describe`: the NameNode's identity, its role, and the last edit known to be
        /// committed.
        0 => Description {
            info: NamespaceInfo,
            state: HaState,
            committed: TxId,
            /// The format version in which the namespace is stored.
            format: FormatVersion,
            /// The upgrade for which the NameNode has a rollback image, if any.
            rollback_image: Option<TxId>,
        },
    }
}
