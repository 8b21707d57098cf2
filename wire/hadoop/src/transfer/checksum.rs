//! The checksums that accompany data.

use super::{ChecksumProto, TransferError};
use crate::hdfs::ChecksumTypeProto;
use bytes::{BufMut, Bytes, BytesMut};
use hadal_types::{CrcType, WriterCrc};

/// The largest chunk size. HDFS reads the field as a Java `int`.
const CHUNK_MAX: u32 = i32::MAX as u32;

/// A checksum function and its chunk size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DataChecksum {
    kind: ChecksumTypeProto,
    chunk: u32,
}

impl DataChecksum {
    /// CRC32C with this chunk size.
    #[must_use]
    pub const fn crc32c(chunk: u32) -> Self {
        Self {
            kind: ChecksumTypeProto::ChecksumCrc32c,
            chunk,
        }
    }

    /// No checksums. Data is still sent in whole chunks.
    #[must_use]
    pub const fn none(chunk: u32) -> Self {
        Self {
            kind: ChecksumTypeProto::ChecksumNull,
            chunk,
        }
    }

    /// Parses the checksum that a client requests.
    ///
    /// # Errors
    /// [`TransferError::Checksum`].
    pub fn parse(wanted: &ChecksumProto) -> Result<Self, TransferError> {
        let chunk = wanted.bytes_per_checksum;
        match ChecksumTypeProto::try_from(wanted.r#type) {
            Ok(kind) if (1..=CHUNK_MAX).contains(&chunk) => Ok(Self { kind, chunk }),
            _ => Err(TransferError::Checksum {
                kind: wanted.r#type,
                chunk,
            }),
        }
    }

    /// The form used in messages.
    #[must_use]
    pub fn to_proto(self) -> ChecksumProto {
        ChecksumProto {
            r#type: self.kind.into(),
            bytes_per_checksum: self.chunk,
        }
    }

    /// Data bytes per checksum.
    #[must_use]
    pub const fn chunk(self) -> u32 {
        self.chunk
    }

    /// Whether this is the function that Hadal stores.
    #[must_use]
    pub fn is_crc32c(self) -> bool {
        self.kind == ChecksumTypeProto::ChecksumCrc32c
    }

    /// The form in which replicas record it.
    #[must_use]
    pub const fn writer_crc(self) -> WriterCrc {
        WriterCrc {
            crc_type: match self.kind {
                ChecksumTypeProto::ChecksumNull => CrcType::Null,
                ChecksumTypeProto::ChecksumCrc32 => CrcType::Crc32,
                ChecksumTypeProto::ChecksumCrc32c => CrcType::Crc32c,
            },
            bytes_per_crc: self.chunk,
        }
    }

    /// The checksums of data that starts at a chunk boundary, in big-endian order.
    #[must_use]
    pub fn compute(self, data: &[u8]) -> Bytes {
        let chunks = data.chunks(self.chunk as usize);
        let mut out = BytesMut::with_capacity(chunks.len() * 4);
        if self.kind != ChecksumTypeProto::ChecksumNull {
            chunks.for_each(|chunk| out.put_u32(self.of(chunk)));
        }
        out.freeze()
    }

    /// Compares data that starts at a chunk boundary with its checksums. With a wrong number of checksums, chunk 0
    /// counts as bad.
    ///
    /// # Errors
    /// The index of the first bad chunk.
    pub fn verify(self, data: &[u8], checksums: &[u8]) -> Result<(), usize> {
        if self.kind == ChecksumTypeProto::ChecksumNull {
            return Ok(());
        }
        let chunks = data.chunks(self.chunk as usize);
        if checksums.len() != chunks.len() * 4 {
            return Err(0);
        }
        let mut pairs = chunks.zip(checksums.chunks_exact(4));
        match pairs.position(|(chunk, sum)| self.of(chunk).to_be_bytes() != *sum) {
            Some(bad) => Err(bad),
            None => Ok(()),
        }
    }

    fn of(self, chunk: &[u8]) -> u32 {
        match self.kind {
            ChecksumTypeProto::ChecksumNull => 0,
            ChecksumTypeProto::ChecksumCrc32 => crc32fast::hash(chunk),
            ChecksumTypeProto::ChecksumCrc32c => crc32c::crc32c(chunk),
        }
    }
}
