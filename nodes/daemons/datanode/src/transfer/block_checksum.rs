//! Computes HDFS block checksums, which clients combine into a file checksum (HDFS:
//! `BlockChecksumHelper`). The result depends on the CRC settings that the writer chose. The
//! replica store uses its own CRC settings, so the checksum is computed from the data rather than
//! from the stored CRCs.

use super::group::{DecodedRead, may_be_converted};
use super::read_memory::ReadMemory;
use crate::common::streams::Stream;
use crate::error::fault_of;
use crate::shard::Shard;
use crate::shard::pacing::{StreamPacer, next_in_turn};
use bytes::Bytes;
use hadal_env::{DiskHealth, Env};
use hadal_proto::transfer::{BlockChecksum, BlockChecksumKind};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, CrcType, WriterCrc};
use md5::{Digest, Md5};
use std::rc::Rc;
use store_record::checksum::crc32c;
use store_replica::adopted::{ChunkCrcs, MetaHeader};
use store_replica::{CachePolicy, ReadPart, StoreError};

/// The maximum number of cell CRCs, chosen so that they fit in a response.
const CELLS_MAX: u64 = 1 << 20;

/// Computes the checksum of the first `block.length` bytes. A converted block need not be stored on
/// this DataNode.
pub(crate) async fn block_checksum<E: Env>(
    shard: &Rc<Shard<E>>,
    stream: &Rc<Stream>,
    block: Block,
    kind: BlockChecksumKind,
) -> Result<BlockChecksum, Fault> {
    // A missing internal block is decoded by the DataNode that computes the group's checksum.
    if may_be_converted(shard, block) {
        return Box::pin(decoded_checksum(shard, stream, block, kind)).await;
    }
    shard.disk_of(block.id).check(DiskHealth::ReadsHang)?;
    let checksum = stored_checksum(shard, stream, block, kind);
    shard.unless_reads_hang(block.id, checksum).await?
}

async fn stored_checksum<E: Env>(
    shard: &Rc<Shard<E>>,
    stream: &Rc<Stream>,
    block: Block,
    kind: BlockChecksumKind,
) -> Result<BlockChecksum, Fault> {
    let store = shard.store()?;
    // Request the full length, so that a replica that is too short causes an error. Otherwise, the
    // checksum of a partial replica would be mistaken for the checksum of the whole block.
    let mut reader = store
        .open_located(block, 0, block.length, CachePolicy::ShortReads)
        .await
        .map_err(|error| fault_of(&error))?;
    let memory = ReadMemory::new(stream, block.length);
    reader.limit_parts(memory.part_max);
    let mut checksum = PrefixChecksum::new(block, kind, reader.writer_crc())?;
    let pacer = StreamPacer::for_reader(shard, stream, &mut reader);
    loop {
        let part = shard
            .within(
                shard.work_timeout_ms(),
                next_in_turn(pacer.as_ref(), &mut reader),
            )
            .await;
        let part = part.ok_or_else(|| shard.busy(block))?;
        let Some(part) = part.map_err(|error| fault_of(&error))? else {
            break;
        };
        if let Err(fault) = checksum.update(&part, reader.bytes_per_checksum()) {
            shard.check_replica(block.id).await;
            return Err(fault);
        }
    }
    checksum.finish(reader.visible_length())
}

/// Like [`block_checksum`], but gets the data from the other DataNodes of the block's group.
pub(super) async fn decoded_checksum<E: Env>(
    shard: &Rc<Shard<E>>,
    stream: &Rc<Stream>,
    block: Block,
    kind: BlockChecksumKind,
) -> Result<BlockChecksum, Fault> {
    let reader = DecodedRead::open(shard, stream, block, 0, block.length).await?;
    let mut reader = reader.ok_or_else(|| not_found(block))?;
    let mut checksum = PrefixChecksum::new(block, kind, reader.writer_crc())?;
    while let Some(part) = reader.next().await? {
        checksum.update(&part, reader.bytes_per_checksum())?;
    }
    checksum.finish(reader.block().length)
}

fn not_found(block: Block) -> Fault {
    fault_of(&StoreError::NotFound { id: block.id })
}

/// Verifies the parts that a reader returns, and digests their first `block.length` bytes.
struct PrefixChecksum {
    block: Block,
    bytes_per_crc: u32,
    digest: BlockDigest,
    remaining: u64,
}

impl PrefixChecksum {
    fn new(
        block: Block,
        kind: BlockChecksumKind,
        writer_crc: Option<WriterCrc>,
    ) -> Result<Self, Fault> {
        let MetaHeader {
            crc_type,
            bytes_per_checksum: bytes_per_crc,
        } = MetaHeader::for_writer(writer_crc);
        if bytes_per_crc == 0 || (crc_type == CrcType::Null && kind != BlockChecksumKind::Md5OfCrcs)
        {
            let message = format!(
                "{block} has no CRC: it was written with checksum type {crc_type} over {bytes_per_crc} bytes"
            );
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        }
        if let BlockChecksumKind::CellCrcs { cell_size } = kind
            && (cell_size == 0 || block.length.div_ceil(cell_size) > CELLS_MAX)
        {
            let message = format!("{block} has more than {CELLS_MAX} cells of {cell_size} bytes");
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        }
        Ok(Self {
            block,
            bytes_per_crc,
            digest: BlockDigest::new(kind, crc_type, bytes_per_crc),
            remaining: block.length,
        })
    }

    fn update(&mut self, part: &ReadPart, bytes_per_checksum: u32) -> Result<(), Fault> {
        if !matches_checksums(part, bytes_per_checksum as usize) {
            let message = format!("the replica of {} does not match its checksums", self.block);
            return Err(Fault::new(FaultClass::Corrupt, message));
        }
        // The reader returns the whole last chunk, even if only part of it was requested.
        let length = self.remaining.min(part.data.len() as u64);
        self.digest.update(&part.data[..length as usize]);
        self.remaining -= length;
        Ok(())
    }

    fn finish(self, replica_length: u64) -> Result<BlockChecksum, Fault> {
        if self.remaining > 0 {
            let message = format!("{} changed while it was being read", self.block);
            return Err(Fault::new(FaultClass::Retry, message));
        }
        let (crc_type, bytes_per_crc) = (self.digest.crc_type, self.bytes_per_crc);
        Ok(BlockChecksum {
            value: self.digest.finish(),
            crc_type,
            bytes_per_crc,
            crcs_per_block: match crc_type {
                CrcType::Null => 0,
                _ => replica_length.div_ceil(bytes_per_crc.into()),
            },
        })
    }
}

fn matches_checksums(part: &ReadPart, chunk: usize) -> bool {
    let mut pairs = part.data.chunks(chunk).zip(part.crcs());
    pairs.all(|(data, stored)| crc32c(data) == stored)
}

/// Computes a checksum incrementally. The data must arrive in order, but pieces can be any size.
struct BlockDigest {
    /// The MD5 of the chunk CRCs so far, or `None` for a composite CRC. HDFS builds a composite CRC
    /// from the chunk CRCs, which gives the same result as a single CRC over all the data.
    md5: Option<Md5>,
    /// The finished CRCs that have not gone into `md5`.
    crcs: Vec<u8>,
    crc_type: CrcType,
    chunks: ChunkCrcs,
}

impl BlockDigest {
    fn new(kind: BlockChecksumKind, crc_type: CrcType, bytes_per_crc: u32) -> Self {
        let (md5, span) = match kind {
            BlockChecksumKind::Md5OfCrcs => (Some(Md5::new()), bytes_per_crc.into()),
            BlockChecksumKind::CompositeCrc => (None, u64::MAX),
            BlockChecksumKind::CellCrcs { cell_size } => (None, cell_size),
        };
        Self {
            md5,
            crcs: Vec::new(),
            crc_type,
            chunks: ChunkCrcs::new(crc_type, span),
        }
    }

    fn update(&mut self, data: &[u8]) {
        self.chunks.update(data, |crc| match &mut self.md5 {
            Some(md5) => md5.update(crc),
            None => self.crcs.extend(crc),
        });
    }

    fn finish(mut self) -> Bytes {
        self.crcs.extend(self.chunks.finish().into_iter().flatten());
        match self.md5 {
            Some(md5) => Bytes::copy_from_slice(&md5.chain_update(&self.crcs).finalize()),
            None => self.crcs.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The expected values come from HDFS 3.5.0.
    #[test]
    fn block_checksum_matches_hdfs() {
        let data: Vec<u8> = (0..10_000u32).map(|at| (at % 251) as u8).collect();
        for (range, crc_type, chunk, md5, crc) in [
            (
                0..2500,
                CrcType::Crc32c,
                512,
                "48044f50af9fc76df50052bfaa22aab5",
                "ee8bd9af",
            ),
            (
                0..2500,
                CrcType::Crc32,
                512,
                "4da4ed642de374696205666edb7fa938",
                "d91ef384",
            ),
            (
                4096..8192,
                CrcType::Crc32c,
                4096,
                "f642c5d6ad0aa9e4f693165ad19074ac",
                "cf9bb204",
            ),
            (
                8192..10_000,
                CrcType::Crc32,
                1024,
                "9e76e645302a115e933bdb9e182385ba",
                "867bb762",
            ),
        ] {
            for (kind, expected) in [
                (BlockChecksumKind::Md5OfCrcs, md5),
                (BlockChecksumKind::CompositeCrc, crc),
            ] {
                for piece_len in [7, 512, 10_000] {
                    let mut digest = BlockDigest::new(kind, crc_type, chunk);
                    let pieces = data[range.clone()].chunks(piece_len);
                    pieces.for_each(|piece| digest.update(piece));
                    assert_eq!(
                        hex(&digest.finish()),
                        expected,
                        "{kind:?} in pieces of {piece_len}"
                    );
                }
            }
        }
    }
}
