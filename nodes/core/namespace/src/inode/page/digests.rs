//! The digests that files are published with.

use super::{InodeMut, InodeRef};
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::object::{Checksum, ChecksumAlgorithm, ChecksumKind, Digests, ETag};
use hadal_proto::{DecodeError, Input, Wire, encode};
use hadal_types::FormatVersion;

/// The usual digests: no parts, and a checksum of up to eight bytes, which covers all CRCs.
#[derive(Clone, Copy)]
pub(super) struct PackedDigests {
    md5: [u8; 16],
    algorithm: Option<ChecksumAlgorithm>,
    checksum: [u8; 8],
}

const _: () = assert!(size_of::<PackedDigests>() == 25);

impl PackedDigests {
    /// Returns `None` if packing would lose anything.
    fn new(digests: &Digests) -> Option<Self> {
        let mut packed = Self {
            md5: digests.etag.hash,
            algorithm: None,
            checksum: [0; 8],
        };
        if let Some(Checksum { kind, value }) = &digests.checksum {
            if kind.is_composite || value.len() != kind.algorithm.width() {
                return None;
            }
            packed.algorithm = Some(kind.algorithm);
            packed
                .checksum
                .get_mut(..value.len())?
                .copy_from_slice(value);
        }
        (digests.etag.parts == 0 && digests.parts.is_empty()).then_some(packed)
    }

    fn summary(&self) -> (ETag, Option<ChecksumKind>) {
        let kind = self.algorithm.map(|algorithm| ChecksumKind {
            algorithm,
            is_composite: false,
        });
        (
            ETag {
                hash: self.md5,
                parts: 0,
            },
            kind,
        )
    }

    fn unpack(&self) -> Digests {
        let (etag, kind) = self.summary();
        Digests {
            etag,
            checksum: kind.map(|kind| Checksum {
                kind,
                value: self.checksum[..kind.algorithm.width()].into(),
            }),
            parts: Vec::new(),
        }
    }
}

/// Decodes digests. The parts come last, so skipping them saves the time to read them.
fn decode(encoded: &Bytes, with_parts: bool) -> Result<Digests, DecodeError> {
    let input = &mut Input::new(encoded.clone(), FormatVersion::CURRENT);
    Ok(Digests {
        etag: Wire::decode(input)?,
        checksum: Wire::decode(input)?,
        parts: if with_parts {
            Wire::decode(input)?
        } else {
            Vec::new()
        },
    })
}

impl InodeRef<'_> {
    /// Returns the part of the digests that a file's status shows.
    #[inline]
    pub fn digest(self) -> Option<(ETag, Option<ChecksumKind>)> {
        let unshared = self.page.unshared.with_digests()?;
        if let Some(packed) = unshared.packed_digests.get(self.index()) {
            return Some(packed.summary());
        }
        let digests = self.digests(false)?;
        Some((digests.etag, digests.checksum.map(|it| it.kind)))
    }

    /// Returns the digests that a file was published with, unless its contents have changed since.
    pub fn digests(self, with_parts: bool) -> Option<Digests> {
        let unshared = self.page.unshared.with_digests()?;
        if let Some(packed) = unshared.packed_digests.get(self.index()) {
            return Some(packed.unpack());
        }
        let encoded = unshared.encoded_digests.get(self.index())?;
        Some(decode(encoded, with_parts).expect("this process encoded the digests"))
    }
}

impl InodeMut<'_> {
    pub(crate) fn set_digests(&mut self, digests: Option<&Digests>) {
        let packed = digests.and_then(PackedDigests::new);
        // The copy drops the encoder's spare capacity.
        let encoded = digests
            .filter(|_| packed.is_none())
            .map(|it| Bytes::copy_from_slice(&encode(it, FormatVersion::CURRENT)));
        self.page.unshared.change(|it| {
            it.packed_digests.set(self.at, packed);
            it.encoded_digests.set(self.at, encoded);
        });
    }
}
