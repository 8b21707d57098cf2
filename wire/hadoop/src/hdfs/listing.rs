//! Encodes directory listings.

use super::{DirectoryListingProto, HdfsFileStatusProto};
use hadal_proto::client::{Listing, OwnFields, PackedListing};
use prost::Message;
use prost::encoding::WireType::{self, LengthDelimited, Varint};
use prost::encoding::{DecodeContext, decode_key, encode_varint, message, skip_field};

/// The field number of `partial_listing`.
const ENTRY_FIELD: u8 = 1;
/// The most that [`Template::put`] adds to the shared fields and the name: six keys and varints.
const OWN_BYTES_MAX: usize = 6 * 11;
/// Slightly larger than a typical encoded entry without its name.
const ENTRY_BYTES: usize = 96;

impl DirectoryListingProto {
    /// Converts the entries in one page of a listing. Listing a file yields only that file.
    pub fn entries(listing: Listing) -> impl Iterator<Item = HdfsFileStatusProto> {
        let convert = match listing.is_file {
            true => HdfsFileStatusProto::unnamed,
            false => HdfsFileStatusProto::named,
        };
        listing.entries.into_iter().map(convert)
    }

    /// Encodes a page. The fields that a run shares are encoded once and then copied.
    #[must_use]
    pub fn encode_page(page: PackedListing) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENTRY_BYTES * page.count() + page.tails.name_bytes());
        let trailer = Self {
            partial_listing: Vec::new(),
            remaining_entries: u32::try_from(page.heads.remaining).unwrap_or(u32::MAX),
        };
        let mut template = Template::default();
        for (index, head) in Self::entries(page.heads).enumerate() {
            let start = out.len();
            message::encode(ENTRY_FIELD.into(), &head, &mut out);
            let tail = page.tails.of(index);
            if tail.len() > 0 {
                template
                    .load(&out[start..])
                    .expect("the head was just encoded");
                tail.for_each(|(name, own)| template.put(&mut out, name, own));
            }
        }
        out.extend(trailer.encode_to_vec());
        out
    }
}

/// Encodes the tail of a run, with the fields in ascending order as HDFS sends them.
#[derive(Default)]
struct Template {
    /// The head's encoded fields before, between and after the three pairs that vary.
    shared: [Vec<u8>; 4],
    scratch: Vec<u8>,
}

impl Template {
    fn load(&mut self, mut head: &[u8]) -> Result<(), prost::DecodeError> {
        self.shared.iter_mut().for_each(Vec::clear);
        decode_key(&mut head)?;
        prost::decode_length_delimiter(&mut head)?;
        while !head.is_empty() {
            let before = head;
            let (field, wire_type) = decode_key(&mut head)?;
            skip_field(wire_type, field, &mut head, DecodeContext::default())?;
            let part = match field {
                2 | 3 | 7 | 8 | 13 | 14 => continue,
                0..=1 => 0,
                4..=6 => 1,
                9..=12 => 2,
                15.. => 3,
            };
            self.shared[part].extend_from_slice(&before[..before.len() - head.len()]);
        }
        Ok(())
    }

    fn put(&mut self, out: &mut Vec<u8>, name: &[u8], own: &OwnFields) {
        let room = self.shared.iter().map(Vec::len).sum::<usize>() + name.len() + OWN_BYTES_MAX;
        if self.scratch.len() < room {
            self.scratch.resize(room, 0);
        }
        let mut entry = Cursor {
            buffer: &mut self.scratch,
            end: 0,
        };
        entry.bytes(&self.shared[0]);
        entry.varint(key(2, LengthDelimited), name.len() as u64);
        entry.bytes(name);
        entry.varint(key(3, Varint), own.length);
        entry.bytes(&self.shared[1]);
        entry.varint(key(7, Varint), own.modified_ms);
        entry.varint(key(8, Varint), own.accessed_ms);
        entry.bytes(&self.shared[2]);
        entry.varint(key(13, Varint), own.inode.0);
        entry.varint(key(14, Varint), own.children.min(i32::MAX as u64));
        entry.bytes(&self.shared[3]);
        out.push(key(ENTRY_FIELD, LengthDelimited));
        encode_varint(entry.end as u64, out);
        out.extend_from_slice(&entry.buffer[..entry.end]);
    }
}

/// Unlike a `Vec`, this can keep its position in a register from one byte to the next.
struct Cursor<'a> {
    buffer: &'a mut [u8],
    end: usize,
}

impl Cursor<'_> {
    #[inline]
    fn bytes(&mut self, bytes: &[u8]) {
        self.buffer[self.end..][..bytes.len()].copy_from_slice(bytes);
        self.end += bytes.len();
    }

    #[inline]
    fn byte(&mut self, byte: u8) {
        self.buffer[self.end] = byte;
        self.end += 1;
    }

    #[inline]
    fn varint(&mut self, key: u8, mut value: u64) {
        self.byte(key);
        while value >= 0x80 {
            self.byte(value as u8 | 0x80);
            value >>= 7;
        }
        self.byte(value as u8);
    }
}

const fn key(field: u8, wire_type: WireType) -> u8 {
    (field << 3) | wire_type as u8
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hdfs::conversions::tests::blank_status;
    use hadal_proto::client::FileStatus;
    use hadal_types::InodeId;

    #[test]
    fn packed_page_has_the_same_bytes_as_its_entries() {
        let mut page = PackedListing::default();
        page.heads.remaining = 300;
        for tail in [0, 64, 0, 1, 2] {
            page.heads.entries.push(FileStatus {
                name: "head".into(),
                owner: "o".repeat(3 * tail),
                has_acl: tail == 1,
                is_dir: tail == 2,
                ..blank_status()
            });
            for bit in 0..tail {
                let own = OwnFields {
                    inode: InodeId(u64::MAX >> bit),
                    length: 1 << bit,
                    modified_ms: (1 << bit) - 1,
                    accessed_ms: u64::MAX << bit,
                    children: 3 << bit,
                    version: None,
                };
                page.extend_run("é".repeat(2 * bit).as_bytes(), own);
            }
        }
        let expected = DirectoryListingProto {
            partial_listing: DirectoryListingProto::entries(page.clone().unpack()).collect(),
            remaining_entries: 300,
        };
        let encoded = DirectoryListingProto::encode_page(page);
        assert_eq!(encoded, expected.encode_to_vec());
    }
}
