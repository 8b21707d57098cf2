//! The bytes of header, table, footer and chunks.

use hadal_env::ALIGN;
use hadal_types::{BlockPoolId, ClusterId, FormatVersion, NamespaceInfo, TxId};
use store_record::block;
use store_record::checksum::{crc32c, crc32c_append};
use xxhash_rust::xxh3::Xxh3;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// A digest, 16 opaque bytes.
pub type Digest = [u8; 16];

/// Number of a section. `nodes/core/namesystem` defines the meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SectionId(pub u32);

/// Content bytes of every chunk of a section but its last.
pub const CHUNK_LEN: usize = 256 << 10;
/// Most sections of an image.
pub const SECTIONS_MAX: usize = 4096;
/// Longest cluster id and block pool id, in bytes each.
pub const IDENTITY_BYTES_MAX: usize = 1024;

/// Header and footer are one block each.
pub(crate) const BLOCK_LEN: usize = ALIGN;
pub(crate) const CHUNK_HEAD_LEN: usize = size_of::<ChunkHead>();
const HEADER_MAGIC: [u8; 8] = *b"HADALIMG";
const FOOTER_MAGIC: [u8; 8] = *b"HADALEND";

/// One section.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SectionInfo {
    /// Its number.
    pub id: SectionId,
    /// Not part of the content digest. For what may differ between two NameNodes, such as replica locations.
    pub side: bool,
    /// Bytes of content.
    pub length: u64,
    /// Digest of the content.
    pub digest: Digest,
    /// File offset of its first chunk.
    pub(crate) offset: u64,
}

/// What header, table and footer say of an image.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImageInfo {
    /// The namespace it belongs to.
    pub namespace: NamespaceInfo,
    /// The format version it is written in.
    pub version: FormatVersion,
    /// Last transaction in it.
    pub txid: TxId,
    /// Bytes of the file.
    pub length: u64,
    /// Digest of all bytes before the footer block, which has a checksum of its own. A transfer is verified with it.
    pub file_digest: Digest,
    /// Digest of id, length and content of all sections but side sections, in order of id. Two NameNodes have the same one
    /// at the same txid.
    pub content_digest: Digest,
    /// Sections in the order they were written.
    pub sections: Vec<SectionInfo>,
}

/// The fields of the header, which is a [`block`]. The cluster id and the block pool id follow them.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct HeaderLayout {
    txid: U64,
    namespace_id: U64,
    /// When the namespace was formatted, in milliseconds since 1970.
    created_ms: U64,
    cluster_id_length: U32,
    block_pool_id_length: U32,
}

/// The fields of the footer, which is a [`block`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct FooterLayout {
    /// The same as in the header.
    txid: U64,
    file_length: U64,
    table_offset: U64,
    sections: U32,
    table_crc: U32,
    file_digest: Digest,
    content_digest: Digest,
}

/// One section in the table.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct TableEntry {
    id: U32,
    /// Bit 0: a side section.
    flags: U32,
    offset: U64,
    length: U64,
    digest: Digest,
}

/// What precedes the content of a chunk.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct ChunkHead {
    section: U32,
    ordinal: U32,
    length: U32,
    /// CRC32C of the other fields and the content.
    crc: U32,
}

/// The first block. It names the namespace, so that a foreign image is refused before more is read.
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
            "cluster and block pool ids are short"
        );
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("capped").into();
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

/// The table of sections, which precedes the footer.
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

/// The last block: the offset of the table, and what is known only at the end.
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
            sections: u32::try_from(self.sections).expect("capped").into(),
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

    /// Bytes of the table.
    pub(crate) fn table_len(&self) -> usize {
        self.sections * size_of::<TableEntry>()
    }

    /// The sections in the table. `None` when the table does not verify, or a section does not lie before it.
    pub(crate) fn sections(&self, table: &[u8]) -> Option<Vec<SectionInfo>> {
        if table.len() != self.table_len() || crc32c(table) != self.table_crc {
            return None;
        }
        let entry = |entry: &TableEntry| {
            let (offset, length) = (entry.offset.get(), entry.length.get());
            let inside =
                offset >= BLOCK_LEN as u64 && offset.checked_add(length)? <= self.table_offset;
            let flags = entry.flags.get();
            (inside && flags <= 1).then(|| SectionInfo {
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

/// The encoded head of a chunk.
pub(crate) fn chunk_head(section: SectionId, ordinal: u32, content: &[u8]) -> [u8; CHUNK_HEAD_LEN] {
    let mut head = ChunkHead {
        section: section.0.into(),
        ordinal: ordinal.into(),
        length: u32::try_from(content.len())
            .expect("a chunk is short")
            .into(),
        crc: U32::ZERO,
    };
    let fields = &head.as_bytes()[..std::mem::offset_of!(ChunkHead, crc)];
    head.crc = crc32c_append(crc32c(fields), content).into();
    zerocopy::transmute!(head)
}

/// Digest of all sections but side sections.
pub(crate) fn content_digest(sections: &[SectionInfo]) -> Digest {
    let mut compared: Vec<_> = sections.iter().filter(|section| !section.side).collect();
    compared.sort_by_key(|section| section.id);
    let mut hash = Xxh3::new();
    for section in compared {
        hash.update(&section.id.0.to_le_bytes());
        hash.update(&section.length.to_le_bytes());
        hash.update(&section.digest);
    }
    hash.digest128().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives a changed block a valid checksum.
    fn seal(bytes: &mut [u8]) {
        let (magic, body) = (
            *bytes.first_chunk().unwrap(),
            bytes[BLOCK_LEN - block::BODY_LEN..].to_vec(),
        );
        block::write(bytes, magic, 1, &(), &body);
    }

    /// A block whose checksum matches may hold any values, if a peer sent it. Reading it must not panic, and every section
    /// accepted lies before the table.
    #[test]
    fn random_fields_with_valid_checksums_do_not_panic() {
        let mut random = 88_172_645_463_325_252u64;
        let mut next = move || {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random
        };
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
        let (mut valid, mut refused) = (0, 0);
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
                refused += u32::from(!read);
            }
        }
        assert!(valid > 1000 && refused > 1000, "{valid} {refused}");
    }
}
