//! The on-disk format of the header, section table, footer and chunks.

use hadal_env::ALIGN;
use hadal_types::{BlockPoolId, ClusterId, FormatVersion, NamespaceInfo, TxId};
use store_record::block;
use store_record::checksum::{crc32c, crc32c_append};
use xxhash_rust::xxh3::Xxh3;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// An opaque 16-byte digest.
pub type Digest = [u8; 16];

/// Identifies a section. `nodes/core/namespace` defines what each ID means.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SectionId(pub u32);

/// The number of content bytes in each chunk. Only the last chunk of a section may be shorter.
pub const CHUNK_LEN: usize = 256 << 10;
/// The maximum number of sections in an image.
pub const SECTIONS_MAX: usize = 4096;
/// The maximum length of the cluster ID and of the block pool ID, in bytes.
pub const IDENTITY_BYTES_MAX: usize = 1024;

/// The size of the header and of the footer, each of which occupies one block.
pub(crate) const BLOCK_LEN: usize = ALIGN;
pub(crate) const CHUNK_HEAD_LEN: usize = size_of::<ChunkHead>();
const HEADER_MAGIC: [u8; 8] = *b"HADALIMG";
const FOOTER_MAGIC: [u8; 8] = *b"HADALEND";

/// Describes one section of an image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SectionInfo {
    /// The section's ID, which is unique within the image.
    pub id: SectionId,
    /// Whether the section is excluded from the content digest. Side sections hold data that may
    /// differ between NameNodes, such as replica locations.
    pub side: bool,
    /// The size of the content in bytes.
    pub length: u64,
    /// Digest of the content.
    pub digest: Digest,
    /// The file offset of the section's first chunk.
    pub(crate) offset: u64,
}

/// An image's metadata, taken from its header, section table and footer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImageInfo {
    /// The namespace that the image belongs to.
    pub namespace: NamespaceInfo,
    /// The image's format version.
    pub version: FormatVersion,
    /// The last transaction in the image.
    pub txid: TxId,
    /// The file size in bytes.
    pub length: u64,
    /// The digest of everything before the footer block, which has its own checksum. Used to verify
    /// transfers.
    pub file_digest: Digest,
    /// A digest of every section's ID, length and content, taken in ID order. Side sections are
    /// excluded, so the digest is identical on all NameNodes at the same txid.
    pub content_digest: Digest,
    /// The sections, in the order they were written.
    pub sections: Vec<SectionInfo>,
}

/// The header's fixed-size fields, which are followed by the cluster ID and the block pool ID. The
/// header is stored as a [`block`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct HeaderLayout {
    txid: U64,
    namespace_id: U64,
    /// When the namespace was formatted, in milliseconds since the Unix epoch.
    created_ms: U64,
    cluster_id_length: U32,
    block_pool_id_length: U32,
}

/// The fields of the footer, which is stored as a [`block`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct FooterLayout {
    /// Must match the txid in the header.
    txid: U64,
    file_length: U64,
    table_offset: U64,
    sections: U32,
    table_crc: U32,
    file_digest: Digest,
    content_digest: Digest,
}

/// An entry in the section table.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct TableEntry {
    id: U32,
    /// Bit 0 is set for a side section.
    flags: U32,
    offset: U64,
    length: U64,
    digest: Digest,
}

/// The header that precedes a chunk's content.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct ChunkHead {
    section: U32,
    ordinal: U32,
    length: U32,
    /// CRC32C of the other fields and the content.
    crc: U32,
}

/// The first block. It identifies the namespace, so that an image from another namespace can be
/// rejected without reading further.
pub(crate) struct Header {
    pub(crate) version: FormatVersion,
    pub(crate) txid: TxId,
    pub(crate) namespace: NamespaceInfo,
}

impl Header {
    pub(crate) fn encode(txid: TxId, namespace: &NamespaceInfo, version: FormatVersion) -> Vec<u8> {
        let (cluster, pool) = (
            namespace.cluster_id.0.as_bytes(),
            namespace.block_pool_id.0.as_bytes(),
        );
        assert!(
            cluster.len() <= IDENTITY_BYTES_MAX && pool.len() <= IDENTITY_BYTES_MAX,
            "cluster ID or block pool ID is too long"
        );
        let length = |bytes: &[u8]| {
            u32::try_from(bytes.len())
                .expect("the ID length is at most IDENTITY_BYTES_MAX")
                .into()
        };
        let fields = HeaderLayout {
            txid: txid.0.into(),
            namespace_id: namespace.namespace_id.into(),
            created_ms: namespace.created_ms.into(),
            cluster_id_length: length(cluster),
            block_pool_id_length: length(pool),
        };
        let mut out = vec![0; BLOCK_LEN];
        block::write(
            &mut out,
            HEADER_MAGIC,
            version.0.into(),
            &fields,
            &[cluster, pool].concat(),
        );
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, fields, mut rest) = block::read::<HeaderLayout>(bytes, HEADER_MAGIC)?;
        let mut text = |length: U32| {
            let length = Some(length.get() as usize).filter(|it| *it <= IDENTITY_BYTES_MAX)?;
            String::from_utf8(rest.split_off(..length)?.to_vec()).ok()
        };
        let namespace = NamespaceInfo {
            namespace_id: fields.namespace_id.get(),
            cluster_id: ClusterId(text(fields.cluster_id_length)?),
            block_pool_id: BlockPoolId(text(fields.block_pool_id_length)?),
            created_ms: fields.created_ms.get(),
        };
        Some(Self {
            version: FormatVersion(version.try_into().ok()?),
            txid: TxId(fields.txid.get()),
            namespace,
        })
    }
}

/// Encodes the section table, which precedes the footer.
pub(crate) fn encode_table(sections: &[SectionInfo]) -> Vec<u8> {
    let entry = |section: &SectionInfo| TableEntry {
        id: section.id.0.into(),
        flags: u32::from(section.side).into(),
        offset: section.offset.into(),
        length: section.length.into(),
        digest: section.digest,
    };
    sections
        .iter()
        .map(entry)
        .collect::<Vec<_>>()
        .as_bytes()
        .to_vec()
}

/// The last block. It holds the table's offset and the values that are known only once everything
/// else is written.
pub(crate) struct Footer {
    pub(crate) version: FormatVersion,
    pub(crate) txid: TxId,
    pub(crate) length: u64,
    pub(crate) table_offset: u64,
    pub(crate) sections: usize,
    pub(crate) table_crc: u32,
    pub(crate) file_digest: Digest,
    pub(crate) content_digest: Digest,
}

impl Footer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let fields = FooterLayout {
            txid: self.txid.0.into(),
            file_length: self.length.into(),
            table_offset: self.table_offset.into(),
            sections: u32::try_from(self.sections)
                .expect("the section count is at most SECTIONS_MAX")
                .into(),
            table_crc: self.table_crc.into(),
            file_digest: self.file_digest,
            content_digest: self.content_digest,
        };
        let mut out = vec![0; BLOCK_LEN];
        block::write(&mut out, FOOTER_MAGIC, self.version.0.into(), &fields, &[]);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, fields, _) = block::read::<FooterLayout>(bytes, FOOTER_MAGIC)?;
        let footer = Self {
            version: FormatVersion(version.try_into().ok()?),
            txid: TxId(fields.txid.get()),
            length: fields.file_length.get(),
            table_offset: fields.table_offset.get(),
            sections: fields.sections.get() as usize,
            table_crc: fields.table_crc.get(),
            file_digest: fields.file_digest,
            content_digest: fields.content_digest,
        };
        (footer.sections <= SECTIONS_MAX).then_some(footer)
    }

    /// The size of the section table in bytes.
    pub(crate) fn table_len(&self) -> usize {
        self.sections * size_of::<TableEntry>()
    }

    /// Decodes the section table. Returns `None` if the table fails verification, or if any section
    /// does not lie between the header and the table.
    pub(crate) fn sections(&self, table: &[u8]) -> Option<Vec<SectionInfo>> {
        if table.len() != self.table_len() || crc32c(table) != self.table_crc {
            return None;
        }
        let entry = |entry: &TableEntry| {
            let (offset, length) = (entry.offset.get(), entry.length.get());
            let in_bounds =
                offset >= BLOCK_LEN as u64 && offset.checked_add(length)? <= self.table_offset;
            let flags = entry.flags.get();
            (in_bounds && flags <= 1).then(|| SectionInfo {
                id: SectionId(entry.id.get()),
                side: flags == 1,
                length,
                digest: entry.digest,
                offset,
            })
        };
        <[TableEntry]>::ref_from_bytes(table)
            .ok()?
            .iter()
            .map(entry)
            .collect()
    }
}

/// Encodes a chunk's header.
pub(crate) fn chunk_head(section: SectionId, ordinal: u32, content: &[u8]) -> [u8; CHUNK_HEAD_LEN] {
    let mut head = ChunkHead {
        section: section.0.into(),
        ordinal: ordinal.into(),
        length: u32::try_from(content.len())
            .expect("chunk length fits in a u32")
            .into(),
        crc: U32::ZERO,
    };
    let fields = &head.as_bytes()[..std::mem::offset_of!(ChunkHead, crc)];
    head.crc = crc32c_append(crc32c(fields), content).into();
    zerocopy::transmute!(head)
}

/// Computes the digest of all sections except side sections.
pub(crate) fn content_digest(sections: &[SectionInfo]) -> Digest {
    let mut included: Vec<_> = sections.iter().filter(|section| !section.side).collect();
    included.sort_by_key(|section| section.id);
    let mut hash = Xxh3::new();
    for section in included {
        hash.update(&section.id.0.to_le_bytes());
        hash.update(&section.length.to_le_bytes());
        hash.update(&section.digest);
    }
    hash.digest128().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recomputes the checksum of a modified block.
    fn seal(bytes: &mut [u8]) {
        let (magic, body) = (
            *bytes.first_chunk().unwrap(),
            bytes[BLOCK_LEN - block::BODY_LEN..].to_vec(),
        );
        block::write(bytes, magic, 1, &(), &body);
    }

    /// A block sent by a peer can have a valid checksum and still contain arbitrary values.
    /// Decoding it must not panic, and every accepted section must be located before the table.
    #[test]
    fn random_fields_with_valid_checksums_do_not_panic() {
        let mut rng = test_support::Rng::new(1);
        let mut next = || rng.next_u64();
        let footer = |table: &[u8], sections| Footer {
            version: FormatVersion::OLDEST,
            txid: TxId(7),
            length: 1 << 20,
            table_offset: 900 << 10,
            sections,
            table_crc: crc32c(table),
            file_digest: [1; 16],
            content_digest: [2; 16],
        };
        let (mut valid, mut rejected) = (0, 0);
        for _ in 0..40_000 {
            let mut block = vec![0; BLOCK_LEN];
            block[..8].copy_from_slice(&HEADER_MAGIC);
            for _ in 0..1 + next() % 4 {
                let value = [0, 4, 0xff, next() as u8][(next() % 4) as usize];
                block[16 + (next() % 48) as usize] = value;
            }
            seal(&mut block);
            let read = Header::decode(&block).is_some();
            let mut table = vec![0; 2 * size_of::<TableEntry>()];
            for _ in 0..1 + next() % 6 {
                let value = [0, 1, 0xff, next() as u8][(next() % 4) as usize];
                table[(next() % 64) as usize] = value;
            }
            let sections = if next().is_multiple_of(8) {
                next() as usize
            } else {
                2
            };
            let mut block = footer(&table, sections & 0xffff_ffff).encode();
            if next().is_multiple_of(2) {
                block[16 + (next() % 28) as usize] = next() as u8;
                seal(&mut block);
            }
            let footer = Footer::decode(&block);
            let found =
                footer.and_then(|footer| Some((footer.sections(&table)?, footer.table_offset)));
            for (sections, table_offset) in found.iter() {
                for section in sections {
                    let end = section.offset.checked_add(section.length);
                    assert!(end.is_some_and(|end| end <= *table_offset), "{section:?}");
                }
            }
            for read in [read, found.is_some()] {
                valid += u32::from(read);
                rejected += u32::from(!read);
            }
        }
        assert!(valid > 1000 && rejected > 1000, "{valid} {rejected}");
    }
}
