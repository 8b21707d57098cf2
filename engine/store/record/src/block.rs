//! The common format of all self-checking blocks: record slots, segment headers, and image headers
//! and footers.

use crate::checksum::{crc32c, crc32c_append};
use hadal_env::ALIGN;
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// The preamble at the start of each [`ALIGN`]-byte block.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct Preamble {
    magic: [u8; 8],
    version: U32,
    /// CRC32C of the block, excluding this field. The checksum also covers the padding, so that no
    /// bit can change unnoticed.
    crc: U32,
}

/// The number of bytes in a block after the magic, version and checksum.
pub const BODY_LEN: usize = ALIGN - size_of::<Preamble>();

fn checksum(preamble: &Preamble, body: &[u8]) -> u32 {
    let start = crc32c_append(crc32c(&preamble.magic), preamble.version.as_bytes());
    crc32c_append(start, body)
}

/// Encodes a block at the start of `out`: the magic, version and checksum, followed by `fields`,
/// `rest` and zero padding.
///
/// # Panics
/// Panics if `out` is shorter than a block, or if `fields` and `rest` together exceed [`BODY_LEN`].
pub fn write(
    out: &mut [u8],
    magic: [u8; 8],
    version: u32,
    fields: &(impl IntoBytes + Immutable),
    rest: &[u8],
) {
    let (preamble, body) =
        Preamble::mut_from_prefix(&mut out[..ALIGN]).expect("a block is larger than its preamble");
    body.fill(0);
    let (first, second) = body.split_at_mut(size_of_val(fields));
    first.copy_from_slice(fields.as_bytes());
    second[..rest.len()].copy_from_slice(rest);
    preamble.magic = magic;
    preamble.version = version.into();
    preamble.crc = checksum(preamble, body).into();
}

/// Decodes a block produced by [`write`] into its version, fields and remaining bytes. Returns
/// `None` if the block is too short, is corrupt, or has a different magic.
#[must_use]
pub fn read<T: FromBytes + Immutable + KnownLayout>(
    bytes: &[u8],
    magic: [u8; 8],
) -> Option<(u32, &T, &[u8])> {
    let (preamble, body) = Preamble::ref_from_prefix(bytes.get(..ALIGN)?).ok()?;
    if preamble.magic != magic || preamble.crc != checksum(preamble, body) {
        return None;
    }
    let (fields, rest) = T::ref_from_prefix(body).ok()?;
    Some((preamble.version.get(), fields, rest))
}
