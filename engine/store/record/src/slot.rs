//! The slot format, and the rules for deciding which of the two slots to trust.

use crate::block;
use core::cmp::Ordering;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// The size of a slot, which is one direct I/O block.
pub const SLOT_LEN: usize = hadal_env::ALIGN;
/// The maximum payload size of a record, in bytes.
pub const PAYLOAD_MAX: usize = block::BODY_LEN - size_of::<SlotLayout>();

const MAGIC: [u8; 8] = *b"HADALREC";
const LAYOUT: u32 = 1;

/// The fixed fields of a slot, which is stored as a [`block`]. They are followed by the payload.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct SlotLayout {
    /// The number of times a payload has been stored, or 0 for a newly created record.
    sequence: U64,
    /// CRC32C of the file name, used to reject a misdirected slot from another record.
    name_crc: U32,
    /// The slot's position in its file, used to reject a slot that was written to the wrong
    /// position.
    index: U32,
    payload_length: U32,
    reserved: U32,
}

/// A readable slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Slot {
    pub(crate) sequence: u64,
    pub(crate) payload: Vec<u8>,
}

impl Slot {
    /// Writes the slot into the first [`SLOT_LEN`] bytes of `out`.
    pub(crate) fn encode(&self, name_crc: u32, index: u32, out: &mut [u8]) {
        assert!(
            self.payload.len() <= PAYLOAD_MAX,
            "the payload size was already checked"
        );
        let fields = SlotLayout {
            sequence: self.sequence.into(),
            name_crc: name_crc.into(),
            index: index.into(),
            payload_length: u32::try_from(self.payload.len())
                .expect("the payload is at most PAYLOAD_MAX bytes")
                .into(),
            reserved: U32::ZERO,
        };
        block::write(out, MAGIC, LAYOUT, &fields, &self.payload);
    }

    /// Decodes a slot. Returns `None` unless it is intact and belongs to this file and position.
    pub(crate) fn decode(bytes: &[u8], name_crc: u32, index: u32) -> Option<Self> {
        let (layout, fields, rest) = block::read::<SlotLayout>(bytes, MAGIC)?;
        if layout != LAYOUT || fields.name_crc != name_crc || fields.index != index {
            return None;
        }
        Some(Self {
            sequence: fields.sequence.get(),
            payload: rest.get(..fields.payload_length.get() as usize)?.to_vec(),
        })
    }
}

/// Returns the slot to trust, and the index of the other slot if that must be rewritten before the
/// content is used. Returns `None` if neither slot can be trusted.
///
/// `slots` is `[A, B]`, in write order: A is durable before B is touched.
///
/// One readable slot is always enough. A version is written to both slots before `store`
/// acknowledges it or `open` returns it, so losing one slot never loses a version that a caller has
/// seen. An interrupted write corrupts only the slot being written. If that was A, then B still
/// holds the last acknowledged version. If it was B, then A already holds the new version.
pub(crate) fn choose(slots: [Option<Slot>; 2]) -> Option<(Slot, Option<usize>)> {
    match slots {
        [Some(a), Some(b)] => match a.sequence.cmp(&b.sequence) {
            // The last update completed.
            Ordering::Equal if a.payload == b.payload => Some((a, None)),
            // No combination of writes and crashes gives two payloads the same sequence number.
            Ordering::Equal => None,
            // The node crashed after A was durable but before B was, so the update was never
            // acknowledged.
            Ordering::Greater => Some((a, Some(1))),
            // The disk reported a write to A as durable and then lost it.
            Ordering::Less => Some((b, Some(0))),
        },
        // The node crashed while writing the other slot, or that slot was corrupted later.
        [Some(a), None] => Some((a, Some(1))),
        [None, Some(b)] => Some((b, Some(0))),
        // The record may have held an epoch promise, so the node must not act as if it never
        // promised anything.
        [None, None] => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_valid_slot_wins_and_heals_the_other() {
        let slot = |sequence, byte| Slot {
            sequence,
            payload: vec![byte],
        };
        let (old, new, rival) = (slot(1, 1), slot(2, 2), slot(2, 3));
        let cases = [
            ([Some(&new), Some(&new)], Some((&new, None))),
            ([Some(&new), Some(&rival)], None),
            ([Some(&new), Some(&old)], Some((&new, Some(1)))),
            ([Some(&old), Some(&new)], Some((&new, Some(0)))),
            ([Some(&new), None], Some((&new, Some(1)))),
            ([None, Some(&new)], Some((&new, Some(0)))),
            ([None, None], None),
        ];
        for (slots, expected) in cases {
            let expected = expected.map(|(slot, outdated)| (slot.clone(), outdated));
            assert_eq!(choose(slots.map(|it| it.cloned())), expected, "{slots:?}");
        }
    }

    /// The encoding must never change, because existing disks use it.
    #[test]
    fn slot_encoding_is_stable() {
        let slot = Slot {
            sequence: 7,
            payload: b"promise".to_vec(),
        };
        let mut bytes = vec![0xff; SLOT_LEN];
        slot.encode(11, 1, &mut bytes);
        let hex: String = bytes[..47]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(
            hex,
            "484144414c524543010000007a2e087407000000000000000b00000001000000070000000000000070726f6d\
             697365"
        );
        assert!(bytes[47..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn slot_is_bound_to_file_and_position() {
        let slot = Slot {
            sequence: 7,
            payload: b"promise".to_vec(),
        };
        let mut bytes = vec![0xff; SLOT_LEN];
        slot.encode(11, 0, &mut bytes);
        assert_eq!(Slot::decode(&bytes, 11, 0), Some(slot));
        assert_eq!(Slot::decode(&bytes, 12, 0), None, "slot from another file");
        assert_eq!(
            Slot::decode(&bytes, 11, 1),
            None,
            "slot from the other position"
        );
        assert_eq!(
            Slot::decode(&bytes[..SLOT_LEN - 1], 11, 0),
            None,
            "truncated slot"
        );
    }

    /// An out-of-range payload length is rejected, even if the checksum matches.
    #[test]
    fn invalid_length_is_rejected() {
        let slot = Slot {
            sequence: 3,
            payload: vec![7; 100],
        };
        for length in [0, 99, PAYLOAD_MAX + 1, SLOT_LEN, u32::MAX as usize] {
            let mut bytes = vec![0; SLOT_LEN];
            slot.encode(11, 0, &mut bytes);
            let (_, fields, _) = block::read::<SlotLayout>(&bytes, MAGIC).unwrap();
            let payload_length = (length as u32).into();
            let fields = SlotLayout {
                payload_length,
                ..*fields
            };
            block::write(&mut bytes, MAGIC, LAYOUT, &fields, &slot.payload);
            let read = Slot::decode(&bytes, 11, 0).map(|slot| slot.payload.len());
            assert_eq!(read, (length <= PAYLOAD_MAX).then_some(length));
        }
    }
}
