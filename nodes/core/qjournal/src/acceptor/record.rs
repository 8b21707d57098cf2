//! The promise record, which holds all of a JournalNode's durable state other than its segments.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::qjournal::{CommitMark, Incarnation, LogDigest, PeerCount};
use hadal_proto::wire_struct;
use hadal_types::{Epoch, NamespaceInfo, TxId};

/// Maximum number of accepted recoveries to keep. There is rarely more than one in-progress
/// segment. An entry is removed when its segment is finalized, restarted or purged.
pub(super) const ACCEPTED_CAP: usize = 16;
/// Maximum number of peers whose counts are stored.
pub(super) const KNOWN_CAP: usize = 16;

wire_struct! {
    /// All durable JournalNode state other than the segments. It is stored as a single atomic
    /// record, encoded with `hadal_proto::codec` (fields in order, little-endian).
    ///
    /// Using a single record ensures that a crash cannot persist a new promise while keeping an
    /// outdated accepted recovery. The record is written before any reply that depends on it is
    /// sent. An accepted recovery must never refer to content that is not on disk, so the record is
    /// written *before* a segment is restarted and *after* a recovered segment is installed.
    #[derive(Default, Hash)]
    pub struct AcceptorRecord {
        /// The journal's namespace, or `None` if the node is unformatted or a format is in
        /// progress.
        pub info: Option<NamespaceInfo>,
        /// The node's identity, generated at format time. A wiped node gets a new one.
        pub uuid: u128,
        /// The incarnation count. It is incremented at startup, before each promise and segment
        /// start, and once per second while acknowledging batches.
        pub count: u64,
        /// Whether this node may have forgotten promises and therefore does not vote.
        pub learner: bool,
        /// The highest epoch promised.
        pub promised: Epoch,
        /// The ID of the claim that received the promise for the `promised` epoch.
        pub promised_to: u64,
        /// The epoch of the most recently started segment.
        pub writer: Epoch,
        /// The highest commit mark received as of the last write of this record.
        pub mark: CommitMark,
        /// Accepted recoveries for segments that are not finalized, sorted by first txid.
        pub accepted: Vec<Accepted>,
        /// The newest known incarnation of each peer, sorted by name.
        pub known: Vec<PeerCount>,
        /// Segments entirely below this txid have been purged. They are not copied back, even if a
        /// peer missed the purge and still has them.
        pub purged_below: TxId,
        /// The namespace that `hadal init` has requested. The first promise consumes the request.
        @since(7, None) pub requested: Option<Box<NamespaceInfo>>,
    }
}

wire_struct! {
    /// An accepted recovery. In `epoch`, this node agreed that the segment starting at `first` ends
    /// at `last` with the given digest.
    #[derive(Hash)]
    pub struct Accepted {
        /// The segment's first txid.
        pub first: TxId,
        /// The epoch of the recovery.
        pub epoch: Epoch,
        /// The segment's last txid after the recovery.
        pub last: TxId,
        /// The running digest at `last`.
        pub digest: LogDigest,
    }
}

impl AcceptorRecord {
    /// Returns this node's current incarnation.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        Incarnation {
            count: self.count,
            uuid: self.uuid,
        }
    }

    pub(super) fn accepted_for(&self, first: TxId) -> Option<&Accepted> {
        self.accepted.iter().find(|entry| entry.first == first)
    }

    pub(super) fn accept(&mut self, accepted: Accepted) {
        self.forget_accepted(accepted.first);
        if self.accepted.len() >= ACCEPTED_CAP {
            // Evict the oldest entry. That segment's recovery finished long ago.
            self.accepted.remove(0);
        }
        let index = self
            .accepted
            .partition_point(|entry| entry.first < accepted.first);
        self.accepted.insert(index, accepted);
    }

    pub(super) fn forget_accepted(&mut self, first: TxId) {
        self.accepted.retain(|entry| entry.first != first);
    }

    pub(super) fn peer_incarnation(&self, name: &str) -> Option<Incarnation> {
        let entry = self.known.iter().find(|known| known.name == name)?;
        Some(entry.incarnation)
    }

    /// Records a peer's incarnation if it is newer than the stored one. Returns whether the record
    /// changed.
    pub(super) fn note_incarnation(&mut self, name: &str, incarnation: Incarnation) -> bool {
        let index = self
            .known
            .partition_point(|known| known.name.as_str() < name);
        let full = self.known.len() >= KNOWN_CAP;
        match self.known.get_mut(index) {
            Some(known) if known.name == name => {
                let newer = incarnation > known.incarnation;
                known.incarnation = known.incarnation.max(incarnation);
                newer
            }
            _ if full => false,
            _ => {
                let name = String::from(name);
                self.known.insert(index, PeerCount { name, incarnation });
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use hadal_proto::codec::Input;
    use hadal_proto::{decode, encode};
    use hadal_types::{BlockPoolId, ClusterId, FormatVersion, Random};

    const VERSION: FormatVersion = FormatVersion::NEWEST;

    /// These encodings must never change, because they exist on disk.
    #[test]
    fn record_encoding_is_stable() {
        let record = AcceptorRecord {
            info: Some(NamespaceInfo {
                namespace_id: 7,
                cluster_id: ClusterId("CID-1".into()),
                block_pool_id: BlockPoolId("BP-1".into()),
                created_ms: 1_700_000_000_000,
            }),
            uuid: 0xfeed,
            count: 12,
            learner: false,
            promised: Epoch(3),
            promised_to: 99,
            writer: Epoch(2),
            mark: CommitMark {
                txid: TxId(41),
                digest: LogDigest([5; 16]),
            },
            accepted: vec![Accepted {
                first: TxId(40),
                epoch: Epoch(3),
                last: TxId(44),
                digest: LogDigest([6; 16]),
            }],
            known: vec![PeerCount {
                name: "jn2".into(),
                incarnation: Incarnation {
                    count: 8,
                    uuid: 0xbeef,
                },
            }],
            purged_below: TxId(10),
            requested: None,
        };
        let bytes = hadal_proto::encode_versioned(&record, FormatVersion::V6);
        let hex: String = bytes
            .iter()
            .map(|byte| alloc::format!("{byte:02x}"))
            .collect();
        assert_eq!(
            hex,
            "0600010700000000000000050000004349442d310400000042502d310068e5cf8b010000edfe000000000000\
             00000000000000000c0000000000000000030000000000000063000000000000000200000000000000290000\
             00000000000505050505050505050505050505050501000000280000000000000003000000000000002c0000\
             00000000000606060606060606060606060606060601000000030000006a6e320800000000000000efbe0000\
             0000000000000000000000000a00000000000000"
        );

        // Version 7 appends the requested namespace, which is encoded like the first field.
        let requested = record.info.clone().map(Box::new);
        let newer = encode(
            &AcceptorRecord {
                requested,
                ..record
            },
            FormatVersion::V7,
        );
        assert_eq!(newer, [&bytes[2..], &bytes[2..36]].concat());
    }

    /// Tries truncating the record at every byte, flipping every bit, and decoding random bytes.
    /// Each input must either be rejected or decode to a different record that re-encodes to the
    /// same bytes.
    #[test]
    fn corrupt_records_are_rejected() {
        let record = AcceptorRecord {
            info: Some(NamespaceInfo {
                namespace_id: 7,
                cluster_id: ClusterId("CID-test".into()),
                block_pool_id: BlockPoolId("BP-test".into()),
                created_ms: 1,
            }),
            uuid: 5,
            count: 9,
            learner: true,
            promised: Epoch(3),
            promised_to: 2,
            writer: Epoch(2),
            mark: CommitMark::default(),
            accepted: vec![Accepted {
                first: TxId(1),
                epoch: Epoch(2),
                last: TxId(4),
                digest: LogDigest([1; 16]),
            }],
            known: vec![PeerCount {
                name: "jn2".into(),
                incarnation: Incarnation { count: 4, uuid: 6 },
            }],
            purged_below: TxId(1),
            requested: None,
        };
        let encoded = encode(&record, VERSION);
        assert_eq!(
            decode::<AcceptorRecord>(encoded.clone(), VERSION),
            Ok(record.clone())
        );
        let decode_canonical = |bytes: Vec<u8>| {
            let bytes = bytes::Bytes::from(bytes);
            let mut input = Input::new(bytes.clone(), VERSION);
            let read = <AcceptorRecord as hadal_proto::Wire>::decode(&mut input).ok()?;
            assert_eq!(
                encode(&read, VERSION),
                bytes[..bytes.len() - input.remaining()]
            );
            Some(read)
        };
        for index in 0..encoded.len() {
            assert!(
                decode::<AcceptorRecord>(encoded.slice(..index), VERSION).is_err(),
                "{index}"
            );
            for bit in 0..8 {
                let mut flipped = encoded.to_vec();
                flipped[index] ^= 1 << bit;
                assert_ne!(
                    decode_canonical(flipped).as_ref(),
                    Some(&record),
                    "{index} {bit}"
                );
            }
        }
        let mut random = Random::new(1);
        let mut read = 0;
        for _ in 0..20_000 {
            let bytes = (0..150).map(|_| match random.next_u64() % 8 {
                0..=5 => 0,
                6 => (random.next_u64() % 3) as u8,
                _ => random.next_u64() as u8,
            });
            read += u32::from(decode_canonical(bytes.collect()).is_some());
        }
        assert!(read > 50, "{read}");
    }
}
