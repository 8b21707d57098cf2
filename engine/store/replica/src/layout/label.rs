//! The label of a write buffer, which tells the next process where the buffer's bytes belong.

use super::format::{decode_writer_crc, encode_writer_crc};
use super::geometry::Geometry;
use hadal_env::LABEL_BYTES;
use hadal_types::{BlockId, GenerationStamp};
use store_record::checksum::crc32c;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

const VERSION: u8 = 1;

/// The encoding of a [`BufferLabel`]. The memory that holds a label also protects it from damage.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct LabelLayout {
    version: u8,
    writer_crc_type: u8,
    reserved_0: [u8; 2],
    writer_crc_chunk: U32,
    nonce: U64,
    id: U64,
    stamp: U64,
    offset: U64,
    at: U32,
    length: U32,
    bytes_per_checksum: U32,
    group_bytes: U32,
    digest: U32,
    reserved_1: [u8; 20],
}

/// Says that `length` bytes, from index `at` of a buffer, belong at `offset` of an open replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BufferLabel {
    /// Names the volume's marker file. See `volume::markers`.
    pub nonce: u64,
    /// The block that the bytes belong to.
    pub id: BlockId,
    /// The replica's generation stamp when the buffer was published.
    pub stamp: GenerationStamp,
    /// The replica's layout, whose header may not be on the disk yet.
    pub geometry: Geometry,
    /// A whole number of units.
    pub offset: u64,
    /// The index of the first byte in the buffer.
    pub at: u32,
    /// In bytes. The last unit may be partial.
    pub length: u32,
    /// The [`digest`] of the bytes' checksums.
    pub(crate) digest: u32,
}

/// Returns the CRC32C of a list of checksums. They are in the host's byte order, because a buffer
/// never leaves its host.
pub(crate) fn digest(checksums: &[u32]) -> u32 {
    crc32c(checksums.as_bytes())
}

impl BufferLabel {
    pub(crate) fn encode(&self) -> [u8; LABEL_BYTES] {
        let (writer_crc_type, writer_crc_chunk) = encode_writer_crc(self.geometry.writer_crc);
        zerocopy::transmute!(LabelLayout {
            version: VERSION,
            writer_crc_type,
            reserved_0: [0; 2],
            writer_crc_chunk,
            nonce: self.nonce.into(),
            id: self.id.0.into(),
            stamp: self.stamp.0.into(),
            offset: self.offset.into(),
            at: self.at.into(),
            length: self.length.into(),
            bytes_per_checksum: (self.geometry.bytes_per_checksum as u32).into(),
            group_bytes: (self.geometry.group as u32).into(),
            digest: self.digest.into(),
            reserved_1: [0; 20],
        })
    }

    /// Returns `None` if the label is invalid or has an unknown version.
    #[must_use]
    pub fn decode(content: [u8; LABEL_BYTES]) -> Option<Self> {
        let it: LabelLayout = zerocopy::transmute!(content);
        let geometry = Geometry::new(it.bytes_per_checksum.get(), it.group_bytes.get())
            .ok()?
            .with_writer_crc(decode_writer_crc(it.writer_crc_type, it.writer_crc_chunk));
        let offset = it.offset.get();
        (it.version == VERSION && geometry.whole(offset) == offset).then_some(Self {
            nonce: it.nonce.get(),
            id: BlockId(it.id.get()),
            stamp: GenerationStamp(it.stamp.get()),
            geometry,
            offset,
            at: it.at.get(),
            length: it.length.get(),
            digest: it.digest.get(),
        })
    }

    /// The offset in the replica at which the bytes end.
    pub(crate) fn end(&self) -> u64 {
        self.offset.saturating_add(self.length.into())
    }
}
