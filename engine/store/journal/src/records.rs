//! Record framing, the running digest, and batches.

use crate::BatchError;
use bytes::Bytes;
use hadal_types::{Epoch, TxId};
use std::ops::Range;
use store_record::checksum::{crc32c, crc32c_append};
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// The header of a record. It precedes the payload, so that a scan knows where the next record
/// starts before reading the payload. An all-zero header is never valid, because txids start at 1.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct RecordHead {
    payload_length: U32,
    /// CRC32C of the other fields and the payload.
    crc: U32,
    epoch: U64,
    txid: U64,
}

impl RecordHead {
    fn from_prefix(bytes: &[u8]) -> Option<&Self> {
        Self::ref_from_prefix(bytes).ok().map(|(head, _)| head)
    }
}

/// The size of a record's header, in bytes.
pub const RECORD_HEAD_LEN: usize = size_of::<RecordHead>();
/// The offset of a record's content (epoch, txid and payload). Both the checksum and the digest
/// cover the content.
const CONTENT_OFFSET: usize = std::mem::offset_of!(RecordHead, epoch);
/// The maximum payload size of a record, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// The maximum size of a batch, in bytes.
pub const BATCH_BYTES_MAX: usize = 4 << 20;

/// The running digest of a log up to a given record. Callers should treat it as 16 opaque bytes.
///
/// `digest(n) = XXH3-128(digest(n-1) ‖ XXH3-128(epoch ‖ txid ‖ payload))`, where all integers are
/// little-endian and the digest before the first record is [`EMPTY_DIGEST`]. The digest
/// distinguishes logs with different content or different writers. It does not protect against
/// forgery; that is the job of mutual TLS and roles.
pub type Digest = [u8; 16];

/// The digest of an empty log.
pub const EMPTY_DIGEST: Digest = [0; 16];

/// Returns the digest after a framed record, given the digest before it. `framed` is the whole
/// record, including its header.
fn chain(before: &Digest, framed: &[u8]) -> Digest {
    let mut link = [0; 32];
    link[..16].copy_from_slice(before);
    link[16..].copy_from_slice(&xxh3_128(&framed[CONTENT_OFFSET..]).to_le_bytes());
    xxh3_128(&link).to_le_bytes()
}

/// Appends a record's header and `payload` to `out`.
///
/// # Panics
/// Panics if `payload` exceeds [`PAYLOAD_BYTES_MAX`] or `txid` is zero. Either indicates a bug in
/// the writer.
pub fn frame(out: &mut Vec<u8>, epoch: Epoch, txid: TxId, payload: &[u8]) {
    assert!(
        payload.len() <= PAYLOAD_BYTES_MAX,
        "record payload of {} bytes is too large",
        payload.len()
    );
    assert!(txid.0 > 0, "txids start at 1");
    let start = out.len();
    let length =
        u32::try_from(payload.len()).expect("the payload is at most PAYLOAD_BYTES_MAX bytes");
    let head = RecordHead {
        payload_length: length.into(),
        crc: U32::ZERO,
        epoch: epoch.0.into(),
        txid: txid.0.into(),
    };
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(payload);
    let crc = record_crc(&head, &out[start..]);
    let (head, _) = RecordHead::mut_from_prefix(&mut out[start..])
        .expect("the record header was just appended");
    head.crc = crc.into();
}

fn record_crc(head: &RecordHead, framed: &[u8]) -> u32 {
    crc32c_append(
        crc32c(head.payload_length.as_bytes()),
        &framed[CONTENT_OFFSET..],
    )
}

/// A record parsed from the start of a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Framed {
    pub(crate) epoch: Epoch,
    pub(crate) txid: TxId,
    /// The record's size in bytes, including its header.
    pub(crate) length: usize,
}

/// The result of parsing the start of a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Parsed {
    /// A record whose checksum matches.
    Record(Framed),
    /// An all-zero header, meaning that no record was written here.
    Zero,
    /// The buffer is too short to decide. Holds the total number of bytes needed.
    Short(usize),
    /// The header declares a payload that exceeds the limit.
    TooLong(usize),
    /// Checksum mismatch.
    Bad,
}

/// Parses the record at the start of `bytes`.
pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    let Some(head) = RecordHead::from_prefix(bytes) else {
        return Parsed::Short(RECORD_HEAD_LEN);
    };
    if head.as_bytes() == [0; RECORD_HEAD_LEN] {
        return Parsed::Zero;
    }
    let payload = head.payload_length.get() as usize;
    if payload > PAYLOAD_BYTES_MAX {
        return Parsed::TooLong(payload);
    }
    let length = RECORD_HEAD_LEN + payload;
    if bytes.len() < length {
        return Parsed::Short(length);
    }
    let framed = &bytes[..length];
    if head.crc != record_crc(head, framed) {
        return Parsed::Bad;
    }
    let (epoch, txid) = (Epoch(head.epoch.get()), TxId(head.txid.get()));
    if txid.0 == 0 {
        return Parsed::Bad;
    }
    Parsed::Record(Framed {
        epoch,
        txid,
        length,
    })
}

/// Returns the digest after the framed record `framed`.
pub(crate) fn chain_framed(before: &Digest, framed: &[u8]) -> Digest {
    chain(before, framed)
}

/// A record, as returned to a reader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The epoch of the writer that created the record.
    pub epoch: Epoch,
    /// The record's transaction ID.
    pub txid: TxId,
    /// The opaque payload. This is a slice of the batch, not a copy.
    pub payload: Bytes,
}

/// Verified, consecutive records in their on-disk framing, with the digests before and after them.
///
/// The same bytes go over the wire, to disk and to readers. They are framed once by the writer and
/// verified wherever they arrive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    bytes: Bytes,
    first: TxId,
    last: TxId,
    epoch_low: Epoch,
    epoch_high: Epoch,
    before: Digest,
    after: Digest,
}

impl Batch {
    /// Verifies framed records in one pass and computes the digest after them, starting from
    /// `before`. The records must be within the size limits and have valid checksums. Their txids
    /// must be consecutive from `first`, and their epochs must never decrease.
    ///
    /// # Errors
    /// Returns a [`BatchError`] that identifies the first invalid record.
    pub fn verify(bytes: Bytes, first: TxId, before: Digest) -> Result<Self, BatchError> {
        if bytes.is_empty() {
            return Err(BatchError::Empty);
        }
        if bytes.len() > BATCH_BYTES_MAX {
            return Err(BatchError::TooLong(bytes.len()));
        }
        let mut batch = Self {
            first,
            last: TxId(first.0.saturating_sub(1)),
            epoch_low: Epoch(0),
            epoch_high: Epoch(0),
            before,
            after: before,
            bytes,
        };
        let mut offset = 0;
        while offset < batch.bytes.len() {
            let rest = &batch.bytes[offset..];
            let record = match parse(rest) {
                Parsed::Record(record) => record,
                Parsed::Short(_) => return Err(BatchError::Cut(batch.last)),
                Parsed::TooLong(length) => {
                    return Err(BatchError::RecordTooLong {
                        after: batch.last,
                        length,
                    });
                }
                Parsed::Zero | Parsed::Bad => return Err(BatchError::Checksum(batch.last)),
            };
            let expected = batch.last.next();
            if record.txid != expected {
                return Err(BatchError::Gap {
                    expected,
                    found: record.txid,
                });
            }
            if record.epoch < batch.epoch_high {
                return Err(BatchError::EpochDecreased {
                    before: batch.epoch_high,
                    found: record.epoch,
                });
            }
            if offset == 0 {
                batch.epoch_low = record.epoch;
            }
            batch.epoch_high = record.epoch;
            batch.after = chain(&batch.after, &rest[..record.length]);
            batch.last = record.txid;
            offset += record.length;
        }
        Ok(batch)
    }

    /// Wraps records that the caller has already verified, without recomputing any checksums. The
    /// arguments must match what [`Self::verify`] would find.
    ///
    /// # Panics
    /// Panics unless `bytes` consists of one or more whole records.
    #[must_use]
    pub fn verified(bytes: Bytes, first: TxId, before: Digest, last: TxId, after: Digest) -> Self {
        let mut epochs = heads(&bytes).map(|(head, _)| Epoch(head.epoch.get()));
        let epoch_low = epochs.next().expect("a batch has at least one record");
        let epoch_high = epochs.last().unwrap_or(epoch_low);
        Self {
            bytes,
            first,
            last,
            epoch_low,
            epoch_high,
            before,
            after,
        }
    }

    /// Frames payloads as records `first`, `first + 1`, ... in a single epoch. Used by the writer.
    ///
    /// # Errors
    /// Fails if there are no payloads, or if a payload or the whole batch exceeds its size limit.
    pub fn frame<P: AsRef<[u8]>>(
        epoch: Epoch,
        first: TxId,
        before: Digest,
        payloads: impl IntoIterator<Item = P, IntoIter: Clone>,
    ) -> Result<Self, BatchError> {
        // Growing the buffer would copy the records, and leave unused space in the writer's window.
        let payloads = payloads.into_iter();
        let framed_len = |payload: P| RECORD_HEAD_LEN + payload.as_ref().len();
        let total: usize = payloads.clone().map(framed_len).sum();
        let mut out = Vec::with_capacity(total.min(BATCH_BYTES_MAX));
        let mut after = before;
        let mut last = TxId(first.0 - 1);
        for payload in payloads {
            let payload = payload.as_ref();
            if payload.len() > PAYLOAD_BYTES_MAX {
                return Err(BatchError::RecordTooLong {
                    after: last,
                    length: payload.len(),
                });
            }
            let start = out.len();
            last = last.next();
            frame(&mut out, epoch, last, payload);
            after = chain(&after, &out[start..]);
            if out.len() > BATCH_BYTES_MAX {
                return Err(BatchError::TooLong(out.len()));
            }
        }
        if out.is_empty() {
            return Err(BatchError::Empty);
        }
        Ok(Self {
            bytes: Bytes::from(out),
            first,
            last,
            epoch_low: epoch,
            epoch_high: epoch,
            before,
            after,
        })
    }

    /// The framed records.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The txid of the first record.
    #[must_use]
    pub fn first(&self) -> TxId {
        self.first
    }

    /// The txid of the last record.
    #[must_use]
    pub fn last(&self) -> TxId {
        self.last
    }

    /// The lowest and highest epochs among the records.
    #[must_use]
    pub fn epochs(&self) -> (Epoch, Epoch) {
        (self.epoch_low, self.epoch_high)
    }

    /// The digest before the first record.
    #[must_use]
    pub fn digest_before(&self) -> Digest {
        self.before
    }

    /// The digest after the last record.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.after
    }

    /// Iterates over the records. Their payloads are slices of the batch.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        heads(&self.bytes).map(|(head, payload)| Record {
            epoch: Epoch(head.epoch.get()),
            txid: TxId(head.txid.get()),
            payload: self.bytes.slice(payload),
        })
    }
}

/// Iterates over the headers of verified records, each with the position of its payload.
fn heads(bytes: &[u8]) -> impl Iterator<Item = (&RecordHead, Range<usize>)> {
    let mut offset = 0;
    core::iter::from_fn(move || {
        let head = RecordHead::from_prefix(&bytes[offset..])?;
        let start = offset + RECORD_HEAD_LEN;
        offset = start + head.payload_length.get() as usize;
        Some((head, start..offset))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record encoding and the log digest must never change.
    #[test]
    fn record_encoding_and_digest_are_stable() {
        let batch = Batch::frame(Epoch(7), TxId(1), EMPTY_DIGEST, ["mkdir", ""]).unwrap();
        let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        assert_eq!(
            hex(batch.bytes()),
            "05000000ac32ea67070000000000000001000000000000006d6b64697200000000686041fb07000000000000000200000000000000"
        );
        assert_eq!(hex(&batch.digest()), "00f4b37c208a153347db1331b23805a1");
        let (first, second) = batch.bytes().split_at(RECORD_HEAD_LEN + b"mkdir".len());
        let expected_digest = chain(&chain(&EMPTY_DIGEST, first), second);
        assert_eq!(expected_digest, batch.digest());
    }

    #[test]
    fn batches_round_trip_and_digest_covers_order_epoch_and_content() {
        let original =
            Batch::frame(Epoch(3), TxId(5), [9; 16], [&b"a"[..], b"", &[1; 5000]]).unwrap();
        let decoded = Batch::verify(original.bytes().clone(), TxId(5), [9; 16]).unwrap();
        assert_eq!(decoded, original);
        assert_eq!(
            (decoded.first(), decoded.last(), decoded.epochs()),
            (TxId(5), TxId(7), (Epoch(3), Epoch(3)))
        );
        let payloads: Vec<_> = decoded
            .records()
            .map(|record| record.payload.len())
            .collect();
        assert_eq!(payloads, [1, 0, 5000]);
        let digest = |epoch, first, payload: &str| {
            Batch::frame(Epoch(epoch), TxId(first), EMPTY_DIGEST, [payload])
                .unwrap()
                .digest()
        };
        let base = digest(1, 1, "x");
        assert!(
            base != digest(2, 1, "x")
                && base != digest(1, 2, "x")
                && base != digest(1, 1, "y")
                && base != digest(1, 1, "")
        );
    }

    #[test]
    fn invalid_batches_return_specific_errors() {
        let valid = Batch::frame(Epoch(3), TxId(5), EMPTY_DIGEST, ["a", "b"]).unwrap();
        let verify = |bytes: &[u8], first| {
            Batch::verify(Bytes::copy_from_slice(bytes), TxId(first), EMPTY_DIGEST).unwrap_err()
        };
        assert_eq!(verify(&[], 1), BatchError::Empty);
        assert_eq!(
            verify(valid.bytes(), 6),
            BatchError::Gap {
                expected: TxId(6),
                found: TxId(5)
            }
        );
        assert_eq!(
            verify(&valid.bytes()[..valid.bytes().len() - 1], 5),
            BatchError::Cut(TxId(5))
        );
        assert_eq!(
            verify(&vec![0; BATCH_BYTES_MAX + 1], 1),
            BatchError::TooLong(BATCH_BYTES_MAX + 1)
        );
        assert_eq!(
            verify(&[0xff; 100], 1),
            BatchError::RecordTooLong {
                after: TxId(0),
                length: u32::MAX as usize
            }
        );
        let mut two = valid.bytes().to_vec();
        frame(&mut two, Epoch(2), TxId(7), b"c");
        assert_eq!(
            verify(&two, 5),
            BatchError::EpochDecreased {
                before: Epoch(3),
                found: Epoch(2)
            }
        );
        let oversized = vec![0; PAYLOAD_BYTES_MAX + 1];
        assert!(matches!(
            Batch::frame(Epoch(1), TxId(1), EMPTY_DIGEST, [oversized]),
            Err(BatchError::RecordTooLong { .. })
        ));
        for bit in 0..valid.bytes().len() * 8 {
            let mut bytes = valid.bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                Batch::verify(bytes.into(), TxId(5), EMPTY_DIGEST).is_err(),
                "flipping bit {bit} went undetected"
            );
        }
    }

    #[test]
    fn random_bytes_are_rejected() {
        let mut rng = test_support::Rng::new(1);
        for round in 0..200_000 {
            let mut bytes = Vec::new();
            while bytes.len() < round % 97 {
                let random = rng.next_u64();
                bytes.extend_from_slice(&(random & (random >> 32)).to_le_bytes());
            }
            assert!(Batch::verify(bytes.into(), TxId(1), EMPTY_DIGEST).is_err());
        }
    }
}
