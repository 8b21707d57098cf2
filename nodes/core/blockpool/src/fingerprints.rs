//! Computes the fingerprints of internal blocks, and queues them for the active NameNode.

use crate::crc_math::CRC32C;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::array;
use core::ops::Range;
use hadal_proto::erasure::{Fingerprint, ReplicaFingerprint};
use hadal_types::{Tick, WriterCrc};

/// The maximum number of queued fingerprints. Beyond that, the oldest are dropped, since the next
/// parity check or scan computes them again.
const QUEUED_MAX: usize = 16_384;
const BATCH_MAX: usize = 256;
const RETRY_MS: u64 = 500;

/// Derives the CRC32C of a block from the checksums of its chunks, without reading the data.
#[derive(Debug)]
pub struct RunningCrc {
    bytes_per_checksum: u32,
    /// The product of each nibble of a CRC and the factor for a whole chunk. A library's
    /// `crc32c_combine` has no such table, and takes longer than reading the chunk would.
    products: Box<[[u32; 16]; 8]>,
    /// The number of bytes covered, or `None` after a packet that did not fit.
    length: Option<u64>,
    crc: u32,
    /// The value of `crc` at the last chunk boundary.
    boundary_crc: u32,
}

impl RunningCrc {
    /// Starts at offset 0. Panics if `bytes_per_checksum` is zero.
    #[must_use]
    pub fn new(bytes_per_checksum: u32) -> Self {
        assert!(bytes_per_checksum > 0, "chunks cannot be empty");
        let factor = CRC32C.shift_factor(bytes_per_checksum.into());
        let products = array::from_fn(|nibble| {
            array::from_fn(|value| CRC32C.multiply((value as u32) << (4 * nibble), factor))
        });
        Self {
            bytes_per_checksum,
            products: Box::new(products),
            length: Some(0),
            crc: 0,
            boundary_crc: 0,
        }
    }

    /// Adds a packet of `length` bytes, which has a little-endian CRC32C for its part of each
    /// chunk. The packet must continue the previous one or resend its partial last chunk.
    /// Otherwise, the CRC becomes unknown.
    pub fn add(&mut self, offset: u64, length: u64, checksums: &[u8]) {
        self.length = self.extend(offset, offset.saturating_add(length), checksums);
    }

    fn extend(&mut self, mut at: u64, end: u64, checksums: &[u8]) -> Option<u64> {
        let (covered, chunk) = (self.length?, u64::from(self.bytes_per_checksum));
        if at == covered / chunk * chunk && end >= covered {
            self.crc = self.boundary_crc;
        } else if at != covered {
            return None;
        }
        let mut checksums = checksums.as_chunks::<4>().0.iter();
        let mut room = chunk - at % chunk;
        while at < end {
            let bytes = room.min(end - at);
            let shifted = if bytes == chunk {
                let rows = self.products.iter().enumerate();
                rows.fold(0, |sum, (nibble, row)| {
                    sum ^ row[(self.crc >> (4 * nibble)) as usize % 16]
                })
            } else {
                CRC32C.multiply(self.crc, CRC32C.shift_factor(bytes))
            };
            self.crc = shifted ^ u32::from_le_bytes(*checksums.next()?);
            if bytes == room {
                self.boundary_crc = self.crc;
            }
            (at, room) = (at + bytes, chunk);
        }
        Some(end)
    }

    /// Returns the CRC if it is known and covers exactly `length` bytes.
    #[must_use]
    pub fn crc(&self, length: u64) -> Option<u32> {
        (self.length == Some(length)).then_some(self.crc)
    }

    /// Like [`Self::crc`], but returns the fingerprint of a replica with these settings.
    #[must_use]
    pub fn fingerprint(&self, length: u64, writer_crc: Option<WriterCrc>) -> Option<Fingerprint> {
        Some(Fingerprint {
            crc: self.crc(length)?,
            bytes_per_checksum: self.bytes_per_checksum,
            writer_crc,
        })
    }
}

/// The fingerprints that no active NameNode has acknowledged yet.
#[derive(Default, Debug)]
pub struct FingerprintQueue {
    by_sequence: BTreeMap<u64, ReplicaFingerprint>,
    next: u64,
}

/// How much of a [`FingerprintQueue`] has been sent on one connection. Each connection has its own
/// cursor, so a call that a deposed NameNode never answers holds nothing back from its successor.
#[derive(Default, Debug)]
pub struct SendCursor {
    next: u64,
    retry_at: Tick,
}

impl SendCursor {
    /// Makes the connection resend all unacknowledged fingerprints after a pause.
    pub fn handle_failed(&mut self, now: Tick) {
        (self.next, self.retry_at) = (0, now.after_ms(RETRY_MS));
    }
}

impl FingerprintQueue {
    /// Queues a fingerprint.
    pub fn push(&mut self, replica: ReplicaFingerprint) {
        if self.by_sequence.len() == QUEUED_MAX {
            self.by_sequence.pop_first();
        }
        self.by_sequence.insert(self.next, replica);
        self.next += 1;
    }

    /// Returns the next fingerprints to send on a connection, and their sequence numbers.
    pub fn poll_batch(
        &self,
        now: Tick,
        cursor: &mut SendCursor,
    ) -> Option<(Range<u64>, Vec<ReplicaFingerprint>)> {
        if now < cursor.retry_at {
            return None;
        }
        let (start, mut batch) = (cursor.next, Vec::new());
        for (sequence, replica) in self.by_sequence.range(start..).take(BATCH_MAX) {
            cursor.next = sequence + 1;
            batch.push(replica.clone());
        }
        (!batch.is_empty()).then_some((start..cursor.next, batch))
    }

    /// Removes a batch that has been acknowledged.
    pub fn handle_delivered(&mut self, batch: Range<u64>) {
        self.by_sequence.retain(|it, _| !batch.contains(it));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn crc32c(data: &[u8]) -> u32 {
        !data.iter().fold(u32::MAX, |crc, byte| {
            CRC32C.multiply(crc ^ u32::from(*byte), CRC32C.shift_factor(1))
        })
    }

    /// Sends these ranges of the standard test string, in chunks of four bytes.
    fn crc_of_packets(packets: &[(usize, usize)]) -> Option<u32> {
        let mut running = RunningCrc::new(4);
        for &(start, end) in packets {
            let checksums: Vec<u8> = (start / 4..end.div_ceil(4))
                .map(|chunk| &b"123456789"[start.max(chunk * 4)..end.min(chunk * 4 + 4)])
                .flat_map(|data| crc32c(data).to_le_bytes())
                .collect();
            running.add(start as u64, (end - start) as u64, &checksums);
        }
        running.crc(9)
    }

    #[test]
    fn crc_is_independent_of_packet_boundaries() {
        for cut in 0..9 {
            for resumed in [cut, cut / 4 * 4] {
                assert_eq!(crc_of_packets(&[(0, cut), (resumed, 9)]), Some(0xe306_9283));
            }
        }
    }

    #[test]
    fn crc_is_unknown_unless_every_byte_was_seen() {
        assert_eq!(crc_of_packets(&[(4, 9)]), None);
        assert_eq!(crc_of_packets(&[(0, 8)]), None);
        assert_eq!(crc_of_packets(&[(0, 3), (4, 9)]), None);
    }

    #[test]
    fn fingerprints_are_resent_until_a_namenode_acknowledges_them() {
        let (mut queue, now) = (FingerprintQueue::default(), Tick(0));
        queue.push(ReplicaFingerprint {
            storage: Default::default(),
            block: Default::default(),
            fingerprint: RunningCrc::new(512).fingerprint(0, None).unwrap(),
        });
        let (mut deposed, mut active) = (SendCursor::default(), SendCursor::default());
        let batch = queue.poll_batch(now, &mut deposed);
        assert_eq!(queue.poll_batch(now, &mut deposed), None);
        assert_eq!(queue.poll_batch(now, &mut active), batch);
        active.handle_failed(now);
        assert_eq!(queue.poll_batch(now, &mut active), None);
        assert_eq!(queue.poll_batch(now.after_ms(RETRY_MS), &mut active), batch);
        queue.handle_delivered(batch.unwrap().0);
        assert_eq!(queue.poll_batch(now, &mut SendCursor::default()), None);
    }
}
