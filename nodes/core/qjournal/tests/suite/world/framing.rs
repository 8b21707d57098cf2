//! Record framing and digests for tests. Any function that distinguishes different logs will do.

use bytes::Bytes;
use hadal_proto::qjournal::{LogDigest, Records};
use hadal_types::{Epoch, TxId};

fn mix(mut h: u64, bytes: &[u8]) -> u64 {
    for b in bytes {
        h = (h ^ u64::from(*b)).wrapping_mul(0x0000_0100_0000_01b3);
        h ^= h >> 29;
    }
    h
}

/// Frames a single record.
pub fn frame(epoch: Epoch, txid: TxId, op: &[u8]) -> Bytes {
    let mut out = Vec::new();
    out.extend_from_slice(&(op.len() as u32).to_le_bytes());
    let crc = mix(mix(epoch.0, &txid.0.to_le_bytes()), op) as u32;
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&epoch.0.to_le_bytes());
    out.extend_from_slice(&txid.0.to_le_bytes());
    out.extend_from_slice(op);
    Bytes::from(out)
}

/// The digest function passed to acceptors.
pub fn digest(before: LogDigest, first: TxId, records: &Bytes) -> Option<(TxId, LogDigest)> {
    let mut at = before;
    let mut next = first;
    let mut highest_epoch = Epoch(0);
    for record in Records::new(records.clone()) {
        let record = record.ok()?;
        let crc = mix(
            mix(record.epoch.0, &record.txid.0.to_le_bytes()),
            &record.op,
        ) as u32;
        if crc != record.crc || record.txid != next || record.epoch < highest_epoch {
            return None;
        }
        highest_epoch = record.epoch;
        let mut link = at.0.to_vec();
        link.extend_from_slice(&record.epoch.0.to_le_bytes());
        link.extend_from_slice(&record.txid.0.to_le_bytes());
        link.extend_from_slice(&record.op);
        at.0[..8].copy_from_slice(&mix(17, &link).to_le_bytes());
        at.0[8..].copy_from_slice(&mix(99, &link).to_le_bytes());
        next = next.next();
    }
    Some((TxId(next.0 - 1), at))
}

pub fn digest_of(before: LogDigest, first: TxId, records: &Bytes) -> (TxId, LogDigest) {
    digest(before, first, records).expect("the records are valid")
}

/// Splits a payload into individual records.
pub fn split(records: &Bytes) -> Vec<Bytes> {
    let mut walk = Records::new(records.clone());
    let mut out = Vec::new();
    let mut start = 0;
    while let Some(record) = walk.next() {
        record.expect("the record should be well-formed");
        let end = records.len() - walk.remaining();
        out.push(records.slice(start..end));
        start = end;
    }
    out
}
