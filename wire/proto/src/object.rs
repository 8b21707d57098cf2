//! What object stores know about a file beyond its status: version, digests and headers.

use crate::client::{FileStatus, XAttr};
use crate::{Fault, FaultClass, wire_enum, wire_struct};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use hadal_types::{Block, InodeId, Random};

/// The prefix of the extended attributes that store [`Header`]s.
pub const HEADER_XATTR_PREFIX: &str = "user.s3.";
/// The maximum number of headers per object. It leaves room for other extended attributes.
pub const HEADERS_MAX: usize = 120;
/// The maximum total size of an object's header names and values, in bytes.
pub const HEADER_BYTES_MAX: usize = 8 << 10;
/// The header that holds all of an object's tags. It does not count toward the limits above.
pub const TAGS_HEADER: &str = "x-amz-tagging";
/// The maximum size of its value, in bytes. S3's ten longest tags fit with three bytes per character.
pub const TAGS_BYTES_MAX: usize = 12 << 10;
/// The highest part number, as in S3.
pub const PARTS_MAX: u16 = 10_000;

wire_struct! {
    /// Identifies one state of one file. It changes when the file is replaced, appended to,
    /// truncated or concatenated, or gets a new modification time. Renames and failovers keep it.
    /// Closed files with equal versions have equal contents.
    #[derive(Copy, Hash)]
    pub struct FileVersion {
        /// An opaque value, with no order.
        pub value: u64,
    }
}

impl FileVersion {
    /// Computes the version of a file whose last block is `last`. Clients store versions, so the
    /// formula must never change.
    #[must_use]
    pub fn new(inode: InodeId, modified_ms: u64, last: Option<Block>) -> Self {
        // Only a file's end can change, and it then gets a block ID or a generation stamp that was
        // never used before. The last block therefore identifies the contents. The time also tells
        // a file apart from its earlier self after a truncate has undone an append.
        let last = last.map_or([0; 3], |it| [it.id.0, it.generation_stamp.0, it.length]);
        let words = [inode.0, modified_ms].into_iter().chain(last);
        let value = words.fold(0, |hash: u64, word| Random::new(hash ^ word).next_u64());
        Self { value }
    }
}

wire_struct! {
    /// A file's digest, in the form of an S3 entity tag. It displays as `HEX` or `HEX-PARTS`,
    /// without quotes.
    #[derive(Copy, Hash)]
    pub struct ETag {
        /// The MD5 of the contents or, if there are parts, of the parts' concatenated MD5s.
        pub hash: [u8; 16],
        /// The number of parts, or 0 if the file was not uploaded in parts.
        pub parts: u16,
    }
}

impl ETag {
    /// Returns the tag of a file that has no digest. It claims to have one part, so that clients do
    /// not take it for the MD5 of the contents.
    #[must_use]
    pub fn of_version(inode: InodeId, version: FileVersion) -> Self {
        let hash = (u128::from(version.value) << 64 | u128::from(inode.0)).to_be_bytes();
        Self { hash, parts: 1 }
    }

    /// Parses a tag, with or without quotes. Returns `None` if no file can have it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim_matches('"');
        let (hash, parts) = text.split_once('-').unwrap_or((text, "0"));
        let tag = Self {
            hash: u128::from_str_radix(hash, 16).ok()?.to_be_bytes(),
            parts: parts.parse().ok()?,
        };
        // The number parsers also accept signs and any number of leading zeros.
        (format!("{tag}") == text).then_some(tag)
    }
}

impl fmt::Display for ETag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.hash))?;
        match self.parts {
            0 => Ok(()),
            parts => write!(f, "-{parts}"),
        }
    }
}

impl FileStatus {
    /// Returns the digest, or else a tag derived from the version. Returns `None` if there is no
    /// [version](Self::version) either.
    #[must_use]
    pub fn etag(&self) -> Option<ETag> {
        let derived = || Some(ETag::of_version(self.inode, self.version?));
        self.digest.or_else(derived)
    }
}

wire_enum! {
    /// One of S3's checksum algorithms.
    #[derive(Copy, Hash)]
    pub enum ChecksumAlgorithm {
        /// CRC-32, as in gzip.
        0 => Crc32,
        /// CRC-32C.
        1 => Crc32c,
        /// CRC-64/NVME.
        2 => Crc64Nvme,
        /// SHA-1.
        3 => Sha1,
        /// SHA-256.
        4 => Sha256,
        /// SHA-512.
        5 => Sha512,
        /// MD5.
        6 => Md5,
        /// XXH64.
        7 => XxHash64,
        /// XXH3, with 64 bits.
        8 => XxHash3,
        /// XXH3, with 128 bits.
        9 => XxHash128,
    }
}

impl ChecksumAlgorithm {
    /// Every algorithm.
    pub const ALL: [Self; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::Md5,
        Self::XxHash64,
        Self::XxHash3,
        Self::XxHash128,
    ];

    /// Returns the length of a checksum, in bytes.
    #[must_use]
    pub const fn width(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme | Self::XxHash64 | Self::XxHash3 => 8,
            Self::Md5 | Self::XxHash128 => 16,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

wire_struct! {
    /// How a checksum is computed.
    #[derive(Copy, Hash)]
    pub struct ChecksumKind {
        /// The algorithm, which determines the length of the value.
        pub algorithm: ChecksumAlgorithm,
        /// Whether it covers the parts' concatenated checksums instead of the contents.
        pub is_composite: bool,
    }
}

wire_struct! {
    /// A checksum that a file's writer computed.
    pub struct Checksum {
        /// How it was computed.
        pub kind: ChecksumKind,
        /// The value, with [`ChecksumAlgorithm::width`] bytes. CRCs are big-endian.
        pub value: Vec<u8>,
    }
}

wire_struct! {
    /// One part of a file that was uploaded in parts.
    pub struct ObjectPart {
        /// The number that the part was uploaded under, from 1 to [`PARTS_MAX`].
        pub number: u16,
        /// The length in bytes.
        pub length: u64,
        /// The part's checksum, in the algorithm of the file's. Empty if it has none.
        pub checksum: Vec<u8>,
    }
}

wire_struct! {
    /// What a writer recorded about a file's contents. The NameNode cannot verify the hashes, and
    /// drops all of this when the contents change.
    pub struct Digests {
        /// The MD5 and the number of parts.
        pub etag: ETag,
        /// An additional checksum.
        pub checksum: Option<Checksum>,
        /// The parts in file order. Empty if there are none, or if a read did not ask for them.
        pub parts: Vec<ObjectPart>,
    }
}

impl Digests {
    /// Checks that these could be the digests of a file with `length` bytes.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if they could not.
    pub fn check(&self, length: u64) -> Result<(), Fault> {
        let (parts, checksum) = (&self.parts, self.checksum.as_ref());
        let width = checksum.map_or(0, |it| it.kind.algorithm.width());
        if checksum.is_some_and(|it| it.value.len() != width)
            || (parts.iter()).any(|it| ![0, width].contains(&it.checksum.len()))
        {
            return invalid(format!(
                "each of this file's checksums must have {width} bytes"
            ));
        }
        if parts.len() != usize::from(self.etag.parts)
            || !parts.is_sorted_by(|a, b| a.number < b.number)
            || parts.iter().any(|it| !(1..=PARTS_MAX).contains(&it.number))
        {
            return invalid(format!(
                "the digest requires {} parts, with ascending numbers from 1 to {PARTS_MAX}",
                self.etag.parts
            ));
        }
        if parts.is_empty() && checksum.is_some_and(|it| it.kind.is_composite) {
            return invalid("a composite checksum requires parts".into());
        }
        let total: u128 = parts.iter().map(|it| u128::from(it.length)).sum();
        if !parts.is_empty() && total != u128::from(length) {
            return invalid(format!(
                "the parts have {total} bytes, but the file has {length}"
            ));
        }
        Ok(())
    }
}

wire_struct! {
    /// An HTTP header that is stored with a file or directory, as the extended attribute
    /// `user.s3.NAME`. It survives changes to the contents.
    pub struct Header {
        /// The name, such as `content-type` or `x-amz-meta-color`.
        pub name: String,
        /// The value. Anyone who may write the file can set it, so it may not be valid in HTTP.
        pub value: Vec<u8>,
    }
}

impl Header {
    /// Returns the header that an extended attribute stores, if it stores one.
    #[must_use]
    pub fn from_xattr(xattr: &XAttr) -> Option<Self> {
        Some(Self {
            name: xattr.name.strip_prefix(HEADER_XATTR_PREFIX)?.into(),
            value: xattr.value.clone(),
        })
    }

    /// Returns the extended attribute that stores the header.
    #[must_use]
    pub fn to_xattr(&self) -> XAttr {
        XAttr {
            name: [HEADER_XATTR_PREFIX, &self.name].concat(),
            value: self.value.clone(),
        }
    }
}

/// Checks that one object can have these headers.
///
/// # Errors
/// Returns `InvalidArgument` if they exceed a limit, or if a name is empty or repeated.
pub fn check_headers(headers: &[Header]) -> Result<(), Fault> {
    let (mut count, mut bytes) = (0, 0);
    for Header { name, value } in headers {
        if name != TAGS_HEADER {
            count += 1;
            bytes += name.len() + value.len();
        } else if value.len() > TAGS_BYTES_MAX {
            return invalid(format!(
                "an object's tags may have {TAGS_BYTES_MAX} bytes, but these have {}",
                value.len()
            ));
        }
    }
    if count > HEADERS_MAX || bytes > HEADER_BYTES_MAX {
        return invalid(format!(
            "an object may have {HEADERS_MAX} headers with {HEADER_BYTES_MAX} bytes in total, but \
             this one has {count} with {bytes}"
        ));
    }
    for (index, Header { name, .. }) in headers.iter().enumerate() {
        if name.is_empty() || headers[..index].iter().any(|it| it.name == *name) {
            return invalid(format!("the header name '{name}' is empty or repeated"));
        }
    }
    Ok(())
}

wire_struct! {
    /// The digests and headers of a file or directory.
    #[derive(Default)]
    pub struct ObjectMetadata {
        /// The digests. A directory has none.
        pub digests: Option<Digests>,
        /// Content headers and user metadata, in no particular order.
        pub headers: Vec<Header>,
    }
}

impl ObjectMetadata {
    /// Checks that a file with `length` bytes can have this metadata.
    ///
    /// # Errors
    /// See [`check_headers`] and [`Digests::check`].
    pub fn check(&self, length: u64) -> Result<(), Fault> {
        check_headers(&self.headers)?;
        self.digests.as_ref().map_or(Ok(()), |it| it.check(length))
    }
}

fn invalid(message: String) -> Result<(), Fault> {
    Err(Fault::new(FaultClass::InvalidArgument, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::{BlockId, GenerationStamp};

    #[test]
    fn derived_tags_are_stable_and_have_one_spelling() {
        let last = Block {
            id: BlockId(3),
            generation_stamp: GenerationStamp(4),
            length: 5,
        };
        let inode = InodeId(16386);
        let tag = ETag::of_version(inode, FileVersion::new(inode, 2, Some(last)));
        let hex = "fa7c3fe9c50671bd0000000000004002";
        assert_eq!(ETag::parse(&format!("\"{hex}-1\"")), Some(tag));
        for suffix in ["-0", "-01", "-+1", "-", "0"] {
            assert_eq!(ETag::parse(&format!("{hex}{suffix}")), None, "{suffix}");
        }
    }
}
