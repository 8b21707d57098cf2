//! Encoding and decoding of image records.

use super::{ImageError, Section, kind_of};
use crate::inode::page::InodeRef;
use crate::inode::{BlockList, Body, FileBody, Inode, PERMISSION_MASK, REPLICATION_MAX};
use crate::lease::Lease;
use crate::state::history::History;
use crate::state::retry::{CreatedFile, Outcome, RetryEntry};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_blocks::{DiscardedMetadata, Lineage, PIPELINE_MAX};
use hadal_proto::access_key::AccessKeyId;
use hadal_proto::client::{COMPONENT_LEN_MAX, NAME_LEN_MAX};
use hadal_proto::datanode::{Newest, StampRange};
use hadal_proto::edit::PipelineMember;
use hadal_proto::object::{ETag, FileVersion};
use hadal_proto::staging::{Receipt, UploadId};
use hadal_proto::upgrade::OpenUpgrade;
use hadal_types::{
    Block, BlockId, CallId, ClientId, DatanodeUuid, Epoch, FormatVersion, GenerationStamp, InodeId,
    StorageUuid, TxId, U48,
};

/// Appends a varint.
pub(crate) fn put(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends `to` as a zigzag delta from `from`.
pub(crate) fn put_difference(out: &mut Vec<u8>, from: u64, to: u64) {
    let difference = to.wrapping_sub(from).cast_signed();
    put(out, (difference << 1 ^ difference >> 63).cast_unsigned());
}

/// Appends a length-prefixed string.
pub(crate) fn put_text(out: &mut Vec<u8>, text: &str) {
    put(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

/// Appends an inode. `id_delta` is the difference between its ID and the previous inode's.
pub(crate) fn put_inode(out: &mut Vec<u8>, id_delta: u64, inode: InodeRef<'_>, name: &str) {
    put(out, id_delta);
    put(out, kind_of(inode));
    put(out, inode.parent());
    put_text(out, name);
    put(out, u64::from(inode.permission()));
    put(out, u64::from(inode.owner()));
    let modified = inode.modified_ms();
    put(out, modified);
    put_difference(out, modified, inode.accessed_ms());
    if let Some(file) = inode.file() {
        put(out, u64::from(file.replication));
        put(out, file.block_size);
        put(out, file.blocks.len() as u64);
        for block in file.blocks.iter() {
            put(out, block.id.0);
            put(out, block.generation_stamp.0);
            put(out, block.length);
        }
    }
}

/// Appends the lease of an open file.
pub(crate) fn put_lease(out: &mut Vec<u8>, lease: &Lease, version: FormatVersion) {
    out.extend_from_slice(&lease.holder.0.to_le_bytes());
    put(out, lease.kept_stamp.map_or(0, |stamp| stamp.0));
    put(out, lease.pipeline.len() as u64);
    for member in lease.pipeline.iter() {
        out.extend_from_slice(&member.datanode.0.to_le_bytes());
        out.extend_from_slice(&member.storage.0.to_le_bytes());
        put_text(out, &member.name);
        out.push(member.index);
    }
    if version >= FormatVersion::V7 {
        put_text(out, lease.appender.as_deref().unwrap_or_default());
    }
}

/// Appends a retry cache entry. The outcome tag is 0 for applied, 1 for recovering, 2 for a created
/// file, 3 for a block, 4 for a generation stamp, 5 for a created striped file, and 6 for a token.
/// Since format version 7, it is also 7 for a published file and 8 for an upload.
/// Since version 8, the number 9 and the user precede the tag if the user is known.
pub(crate) fn put_retry(out: &mut Vec<u8>, user: u32, entry: &RetryEntry) {
    out.extend_from_slice(&entry.client.0.to_le_bytes());
    put(out, entry.call.0);
    put(out, entry.txid.0);
    put(out, entry.time_ms);
    put(out, entry.recorded_ms);
    if user != 0 {
        put(out, 9);
        put(out, user.into());
    }
    match &entry.outcome {
        Outcome::Applied => put(out, 0),
        Outcome::Recovering => put(out, 1),
        Outcome::Created(file) => {
            put(out, if file.ec_policy.is_some() { 5 } else { 2 });
            put(out, file.inode.0);
            put_text(out, &file.name);
            put(out, u64::from(file.permission));
            put_text(out, &file.owner);
            put_text(out, &file.group);
            put(out, u64::from(file.replication));
            put(out, file.block_size);
            out.extend(file.ec_policy);
        }
        Outcome::Block {
            inode,
            block,
            generation_stamp,
        } => {
            put(out, 3);
            put(out, inode.0);
            put(out, block.0);
            put(out, generation_stamp.0);
        }
        Outcome::AccessKey(id) => {
            put(out, 237);
            out.extend_from_slice(&id.bytes);
        }
        Outcome::Published(it) => {
            for value in [7, it.inode.0, it.length, it.modified_ms, it.version.value] {
                put(out, value);
            }
            out.extend_from_slice(&it.etag.hash);
            put(out, it.etag.parts.into());
        }
        Outcome::Upload(id) => {
            put(out, 8);
            put(out, id.value);
        }
        Outcome::Token(sequence) => {
            put(out, 6);
            put(out, u64::from(*sequence));
        }
        Outcome::Stamp(generation_stamp) => {
            put(out, 4);
            put(out, generation_stamp.0);
        }
    }
}

/// Appends the [`History`], which records stale and discarded metadata.
pub(crate) fn put_history(out: &mut Vec<u8>, history: &History, version: FormatVersion) {
    put(out, history.epoch.0);
    put(out, u64::from(history.stale_metadata.is_some()));
    if let Some(newest) = &history.stale_metadata {
        let (txid, txid_epoch) = (newest.txid.0, newest.txid_epoch.0);
        let (block, stamp) = (newest.block.0, newest.generation_stamp.0);
        for value in [newest.epoch.0, txid, txid_epoch, block, stamp] {
            put(out, value);
        }
    }
    put(out, history.lineage.discarded.len() as u64);
    for discarded in &history.lineage.discarded {
        for value in [
            discarded.epoch.0,
            discarded.after_block.0,
            discarded.last_block.0,
            discarded.after_stamp.0,
            discarded.last_stamp.0,
            discarded.since_ms,
            discarded.upgrade.map_or(0, |upgrade| upgrade.0),
        ] {
            put(out, value);
        }
    }
    if version >= FormatVersion::V7 {
        put(out, history.lineage.finalized.0);
        put(out, history.lineage.skipped.len() as u64);
        for range in &history.lineage.skipped {
            put(out, range.after.0);
            put(out, range.last.0);
        }
        put(out, history.written_off.len() as u64);
        for block in &history.written_off {
            put(out, block.0);
        }
    }
}

/// Appends the open rolling upgrade, if any.
pub(crate) fn put_upgrade(out: &mut Vec<u8>, upgrade: Option<OpenUpgrade>, version: FormatVersion) {
    put(out, u64::from(upgrade.is_some()));
    if let Some(upgrade) = upgrade {
        for value in [upgrade.started_ms, upgrade.txid.0, upgrade.last_block.0] {
            put(out, value);
        }
        if version >= FormatVersion::V9 {
            put(out, upgrade.converted_from.map_or(0, |it| it.0.into()));
        }
    }
}

/// Concatenates the low seven bits of each byte in `word`.
const fn gather(word: u64) -> u64 {
    let word = word & 0x7f7f_7f7f_7f7f_7f7f;
    let word = (word & 0x007f_007f_007f_007f) | (word & 0x7f00_7f00_7f00_7f00) >> 1;
    let word = (word & 0x0000_3fff_0000_3fff) | (word & 0x3fff_0000_3fff_0000) >> 2;
    (word & 0x0fff_ffff) | (word & 0x0fff_ffff_0000_0000) >> 4
}

/// Decodes any varint, and returns it with its length. As a method, this would keep the
/// [`Reader`] out of registers.
#[cold]
#[inline(never)]
fn long_number(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0u64;
    for (index, byte) in bytes.iter().enumerate().take(10) {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if index == 9 && *byte > 1 {
            return None;
        }
        if byte & 0x80 == 0 {
            return Some((value, index + 1));
        }
    }
    None
}

/// Reads the records of one chunk.
pub(crate) struct Reader<'a> {
    section: Section,
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader for a chunk of the given section.
    pub(crate) fn new(section: Section, bytes: &'a [u8]) -> Self {
        Self { section, bytes }
    }

    /// Returns whether the whole chunk has been read.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Builds the error for a malformed field.
    pub(crate) fn malformed(&self, what: &'static str) -> ImageError {
        ImageError::Malformed {
            section: self.section,
            what,
        }
    }

    #[inline(always)]
    fn take(&mut self, length: usize) -> Result<&'a [u8], ImageError> {
        let (taken, remaining) = self
            .bytes
            .split_at_checked(length)
            .ok_or_else(|| self.malformed("chunk end"))?;
        self.bytes = remaining;
        Ok(taken)
    }

    /// Reads a byte that only some records have.
    fn byte_if(&mut self, is_present: bool) -> Result<Option<u8>, ImageError> {
        Ok(self.take(is_present.into())?.first().copied())
    }

    /// Reads a varint.
    #[inline(always)]
    pub(crate) fn number(&mut self) -> Result<u64, ImageError> {
        // Fast paths: most varints are one byte long, and most longer ones can be decoded from a
        // single eight-byte load.
        match *self.bytes {
            [first, ref rest @ ..] if first < 0x80 => {
                self.bytes = rest;
                return Ok(u64::from(first));
            }
            [a, b, c, d, e, f, g, h, ..] => {
                let word = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
                let ends = !word & 0x8080_8080_8080_8080;
                if ends != 0 {
                    let length = ends.trailing_zeros() / 8 + 1;
                    self.bytes = &self.bytes[length as usize..];
                    return Ok(gather(word & (u64::MAX >> (64 - 8 * length))));
                }
            }
            _ => {}
        }
        let (value, length) = long_number(self.bytes).ok_or_else(|| self.malformed("number"))?;
        self.bytes = &self.bytes[length..];
        Ok(value)
    }

    /// Reads a varint that must be less than 2^48.
    #[inline(always)]
    pub(crate) fn number48(&mut self) -> Result<u64, ImageError> {
        let value = self.number()?;
        if value > U48::MAX {
            return Err(self.malformed("48-bit number"));
        }
        Ok(value)
    }

    #[inline(always)]
    fn number16(&mut self) -> Result<u16, ImageError> {
        u16::try_from(self.number()?).map_err(|_| self.malformed("16-bit number"))
    }

    /// Reads a number encoded as a zigzag delta from `from`.
    #[inline(always)]
    pub(crate) fn difference(&mut self, from: u64) -> Result<u64, ImageError> {
        let zigzag = self.number()?;
        let difference = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
        Ok(from.wrapping_add(difference))
    }

    /// Reads a 16-byte little-endian integer.
    pub(crate) fn fixed_u128(&mut self) -> Result<u128, ImageError> {
        let bytes = self.take(16)?;
        Ok(u128::from_le_bytes(
            bytes.try_into().expect("the slice is 16 bytes long"),
        ))
    }

    /// Reads a length-prefixed string other than a file name.
    pub(crate) fn text(&mut self) -> Result<&'a str, ImageError> {
        self.text_up_to(NAME_LEN_MAX)
    }

    #[inline(always)]
    fn text_up_to(&mut self, len_max: usize) -> Result<&'a str, ImageError> {
        let bytes = self.prefixed(len_max)?;
        core::str::from_utf8(bytes).map_err(|_| self.malformed("text"))
    }

    #[inline(always)]
    fn prefixed(&mut self, len_max: usize) -> Result<&'a [u8], ImageError> {
        let length = self.number()?;
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= len_max)
            .ok_or_else(|| self.malformed("text length"))?;
        self.take(length)
    }

    #[inline(always)]
    fn block(&mut self) -> Result<Block, ImageError> {
        Ok(Block {
            id: BlockId(self.number()?),
            generation_stamp: GenerationStamp(self.number48()?),
            length: self.number48()?,
        })
    }

    /// Reads an inode and its name. The caller has already read the ID.
    #[inline(always)]
    pub(crate) fn inode(&mut self, owners: usize) -> Result<(Inode, &'a [u8]), ImageError> {
        let kind = self.number()?;
        let parent = self.number48()?;
        let name = self.prefixed(COMPONENT_LEN_MAX)?;
        // The first test is much faster for short strings.
        if !name.is_ascii() && core::str::from_utf8(name).is_err() {
            return Err(self.malformed("text"));
        }
        let permission = self.number16()?;
        let owner = self.number()?;
        let owner = u32::try_from(owner)
            .ok()
            .filter(|owner| (*owner as usize) < owners)
            .ok_or_else(|| self.malformed("owner number"))?;
        let modified = self.number48()?;
        let accessed = self.difference(modified)?;
        if permission & !PERMISSION_MASK != 0 || accessed > U48::MAX {
            return Err(self.malformed("permission or time"));
        }
        let body = match kind {
            0 => Body::Directory,
            1 | 3 => {
                let replication = self.number16()?;
                let block_size = self.number48()?;
                let count = self.number()?;
                let mut blocks = BlockList::Empty;
                for _ in 0..count {
                    blocks.push(self.block()?);
                }
                if replication > REPLICATION_MAX {
                    return Err(self.malformed("replication"));
                }
                Body::File(FileBody {
                    block_size,
                    replication,
                    is_open: kind == 3,
                    blocks,
                })
            }
            _ => return Err(self.malformed("inode kind")),
        };
        let mut inode = Inode::new(permission, owner, modified, body);
        inode.parent = parent;
        inode.accessed_ms = accessed;
        Ok((inode, name))
    }

    /// Reads the [`History`], which records stale and discarded metadata.
    pub(crate) fn history(&mut self, version: FormatVersion) -> Result<History, ImageError> {
        let epoch = Epoch(self.number()?);
        let stale_metadata = match self.number()? {
            0 => None,
            1 => Some(Newest {
                epoch: Epoch(self.number()?),
                txid: TxId(self.number()?),
                txid_epoch: Epoch(self.number()?),
                block: BlockId(self.number()?),
                generation_stamp: GenerationStamp(self.number()?),
            }),
            _ => return Err(self.malformed("history")),
        };
        let mut lineage = Lineage::default();
        for _ in 0..self.number()? {
            lineage.discarded.push(DiscardedMetadata {
                epoch: Epoch(self.number()?),
                after_block: BlockId(self.number()?),
                last_block: BlockId(self.number()?),
                after_stamp: GenerationStamp(self.number()?),
                last_stamp: GenerationStamp(self.number()?),
                since_ms: self.number()?,
                upgrade: Some(TxId(self.number()?)).filter(|upgrade| upgrade.0 > 0),
            });
        }
        let mut written_off = BTreeSet::new();
        if version >= FormatVersion::V7 {
            lineage.finalized = TxId(self.number()?);
            for _ in 0..self.number()? {
                lineage.skip(StampRange {
                    after: GenerationStamp(self.number48()?),
                    last: GenerationStamp(self.number48()?),
                });
            }
            for _ in 0..self.number()? {
                written_off.insert(BlockId(self.number()?));
            }
        }
        Ok(History {
            epoch,
            stale_metadata,
            lineage,
            written_off,
        })
    }

    /// Reads the open rolling upgrade, if any.
    pub(crate) fn upgrade(
        &mut self,
        version: FormatVersion,
    ) -> Result<Option<OpenUpgrade>, ImageError> {
        match self.number()? {
            0 => Ok(None),
            1 => Ok(Some(OpenUpgrade {
                started_ms: self.number()?,
                txid: TxId(self.number()?),
                last_block: BlockId(self.number()?),
                converted_from: self.converted_from(version)?,
            })),
            _ => Err(self.malformed("upgrade")),
        }
    }

    fn converted_from(
        &mut self,
        version: FormatVersion,
    ) -> Result<Option<FormatVersion>, ImageError> {
        if version < FormatVersion::V9 {
            return Ok(None);
        }
        let number = u16::try_from(self.number()?).map_err(|_| self.malformed("upgrade"))?;
        Ok((number > 0).then_some(FormatVersion(number)))
    }

    /// Reads the lease of an open file. The caller has already read the inode ID.
    pub(crate) fn lease(&mut self, version: FormatVersion) -> Result<Lease, ImageError> {
        let holder = ClientId(self.fixed_u128()?);
        let kept_stamp = Some(GenerationStamp(self.number()?)).filter(|stamp| stamp.0 != 0);
        let count = self.number()?;
        if count > PIPELINE_MAX as u64 {
            return Err(self.malformed("pipeline length"));
        }
        let members = (0..count).map(|_| {
            Ok(PipelineMember {
                datanode: DatanodeUuid(self.fixed_u128()?),
                storage: StorageUuid(self.fixed_u128()?),
                name: String::from(self.text()?),
                index: self.take(1)?[0],
            })
        });
        let pipeline = members.collect::<Result<_, _>>()?;
        let appender = if version >= FormatVersion::V7 {
            self.text()?
        } else {
            ""
        };
        Ok(Lease {
            holder,
            pipeline,
            kept_stamp,
            appender: (!appender.is_empty()).then(|| appender.into()),
        })
    }

    /// Reads a retry cache entry and its user.
    pub(crate) fn retry(&mut self) -> Result<(u32, RetryEntry), ImageError> {
        let client = ClientId(self.fixed_u128()?);
        let call = CallId(self.number()?);
        let txid = TxId(self.number()?);
        let time_ms = self.number()?;
        let recorded_ms = self.number()?;
        let (mut user, mut tag) = (0, self.number()?);
        if tag == 9 {
            user = u32::try_from(self.number()?).map_err(|_| self.malformed("user"))?;
            tag = self.number()?;
        }
        let outcome = match tag {
            0 => Outcome::Applied,
            1 => Outcome::Recovering,
            2 | 5 => Outcome::Created(Box::new(CreatedFile {
                inode: InodeId(self.number()?),
                name: String::from(self.text_up_to(COMPONENT_LEN_MAX)?),
                permission: self.number16()?,
                owner: String::from(self.text()?),
                group: String::from(self.text()?),
                replication: self.number16()?,
                block_size: self.number()?,
                ec_policy: self.byte_if(tag == 5)?,
            })),
            3 => Outcome::Block {
                inode: InodeId(self.number()?),
                block: BlockId(self.number()?),
                generation_stamp: GenerationStamp(self.number()?),
            },
            4 => Outcome::Stamp(GenerationStamp(self.number()?)),
            6 => {
                Outcome::Token(u32::try_from(self.number()?).map_err(|_| self.malformed("token"))?)
            }
            237 => {
                let mut id = AccessKeyId::default();
                id.bytes
                    .copy_from_slice(self.take(size_of::<AccessKeyId>())?);
                Outcome::AccessKey(id)
            }
            7 => Outcome::Published(Box::new(Receipt {
                inode: InodeId(self.number()?),
                length: self.number()?,
                modified_ms: self.number()?,
                version: FileVersion {
                    value: self.number()?,
                },
                etag: ETag {
                    hash: self.fixed_u128()?.to_le_bytes(),
                    parts: self.number16()?,
                },
            })),
            8 => Outcome::Upload(UploadId {
                value: self.number()?,
            }),
            _ => return Err(self.malformed("outcome")),
        };
        let entry = RetryEntry {
            client,
            call,
            txid,
            time_ms,
            recorded_ms,
            outcome,
        };
        Ok((user, entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_and_deltas_round_trip() {
        let values: Vec<u64> = (0..64)
            .flat_map(|bit| [(1u64 << bit) - 1, 1 << bit, (1 << bit) | 1, u64::MAX >> bit])
            .collect();
        let mut out = Vec::new();
        for value in &values {
            put(&mut out, *value);
            put_difference(&mut out, 77, *value);
        }
        let mut reader = Reader::new(Section::Header, &out);
        for value in values {
            assert_eq!(reader.number(), Ok(value));
            assert_eq!(reader.difference(77), Ok(value));
        }
        assert!(reader.is_empty());
        assert!(reader.number().is_err());
    }

    #[test]
    fn overlong_numbers_and_text_are_rejected() {
        let overlong = [0xff; 11];
        assert!(Reader::new(Section::Inodes, &overlong).number().is_err());
        let mut out = Vec::new();
        put(&mut out, 1 << 40);
        assert!(Reader::new(Section::Owners, &out).text().is_err());
    }
}
