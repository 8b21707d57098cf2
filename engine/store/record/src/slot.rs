//! The slot format, and the rules for deciding which of the two slots to trust.

use crate::block;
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

/// The state of the two slots, which is the only input to the decision.
///
/// The fields are in write order: slot A is durable before slot B is touched, and an update is
/// acknowledged only once both slots hold it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pair {
    /// Slot A is valid.
    pub a_valid: bool,
    /// Slot B is valid.
    pub b_valid: bool,
    /// How A's sequence number compares with B's. Meaningful only if both slots are valid.
    pub order: core::cmp::Ordering,
    /// The payloads are equal. Meaningful only if both slots are valid.
    pub same: bool,
}

/// Which slot to trust.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlotChoice {
    /// Use slot A. If the slots differ, slot B is rewritten from it before the content is returned.
    A,
    /// Use slot B. Slot A is rewritten from it before the content is returned.
    B,
    /// Neither slot can be trusted.
    Nothing,
}

/// The explanation for the state of the two slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlotCondition {
    /// The last update completed.
    Settled,
    /// The node crashed after A was durable but before B was. The update was never acknowledged.
    /// Its payload is returned only after it has been copied to B.
    StoreInterrupted,
    /// Either the node crashed while writing A, or A was corrupted later. In the first case, B
    /// holds the previous version and the new one was never acknowledged. In the second case, B
    /// holds the version that A had, because both slots are identical after every completed `store`
    /// or `open` call.
    AUnreadable,
    /// Either the node crashed while writing B, or B was corrupted later. In both cases, A has the
    /// newest version.
    BUnreadable,
    /// The disk reported a write to A as durable and then lost it. B was written afterward and has
    /// the newest version.
    ALost,
    /// Two different payloads have the same sequence number. No combination of writes and crashes
    /// can produce this.
    Conflict,
    /// Both slots are corrupt. The record may have held an epoch promise, so the node must not act
    /// as if it never promised anything.
    BothUnreadable,
}

/// What to do with a [`Pair`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision {
    /// Which slot to trust.
    pub take: SlotChoice,
    /// Whether the other slot must be rewritten first.
    pub heal: bool,
    /// The explanation for this state.
    pub condition: SlotCondition,
}

/// One row of the table. A `None` field matches anything.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    a_valid: bool,
    b_valid: bool,
    order: Option<core::cmp::Ordering>,
    same: Option<bool>,
    decision: Decision,
}

impl Row {
    /// Returns whether `pair` matches this row.
    #[must_use]
    pub fn matches(&self, pair: &Pair) -> bool {
        self.a_valid == pair.a_valid
            && self.b_valid == pair.b_valid
            && self.order.is_none_or(|order| order == pair.order)
            && self.same.is_none_or(|same| same == pair.same)
    }
}

const fn row(
    a_valid: bool,
    b_valid: bool,
    order: Option<core::cmp::Ordering>,
    same: Option<bool>,
    take: SlotChoice,
    heal: bool,
    condition: SlotCondition,
) -> Row {
    Row {
        a_valid,
        b_valid,
        order,
        same,
        decision: Decision {
            take,
            heal,
            condition,
        },
    }
}

/// The decision table. Every [`Pair`] matches exactly one row, which a test checks exhaustively.
///
/// One readable slot is always enough. A version is written to both slots before `store`
/// acknowledges it or `open` returns it, so losing one slot never loses a version that a caller has
/// seen. An interrupted write corrupts only the slot being written. If that was A, then B still
/// holds the last acknowledged version. If it was B, then A already holds the new version.
pub const RECOVERY: [Row; 7] = {
    use core::cmp::Ordering::{Equal, Greater, Less};
    [
        row(
            true,
            true,
            Some(Equal),
            Some(true),
            SlotChoice::A,
            false,
            SlotCondition::Settled,
        ),
        row(
            true,
            true,
            Some(Equal),
            Some(false),
            SlotChoice::Nothing,
            false,
            SlotCondition::Conflict,
        ),
        row(
            true,
            true,
            Some(Greater),
            None,
            SlotChoice::A,
            true,
            SlotCondition::StoreInterrupted,
        ),
        row(
            true,
            true,
            Some(Less),
            None,
            SlotChoice::B,
            true,
            SlotCondition::ALost,
        ),
        row(
            true,
            false,
            None,
            None,
            SlotChoice::A,
            true,
            SlotCondition::BUnreadable,
        ),
        row(
            false,
            true,
            None,
            None,
            SlotChoice::B,
            true,
            SlotCondition::AUnreadable,
        ),
        row(
            false,
            false,
            None,
            None,
            SlotChoice::Nothing,
            false,
            SlotCondition::BothUnreadable,
        ),
    ]
};

impl Pair {
    pub(crate) fn of(a: Option<&Slot>, b: Option<&Slot>) -> Self {
        let order = match (a, b) {
            (Some(a), Some(b)) => a.sequence.cmp(&b.sequence),
            _ => core::cmp::Ordering::Equal,
        };
        let same = matches!((a, b), (Some(a), Some(b)) if a.payload == b.payload);
        Self {
            a_valid: a.is_some(),
            b_valid: b.is_some(),
            order,
            same,
        }
    }

    /// Returns the decision from the row that matches this pair.
    ///
    /// # Panics
    /// Panics if no row matches, which would mean that the table is incomplete.
    #[must_use]
    pub fn decide(&self) -> Decision {
        RECOVERY
            .iter()
            .find(|row| row.matches(self))
            .expect("the recovery table covers every pair")
            .decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::cmp::Ordering;

    /// Every input matches exactly one row, and every row is reachable.
    #[test]
    fn every_pair_matches_exactly_one_row() {
        let mut reached = [false; RECOVERY.len()];
        for bits in 0..24u32 {
            let order = [Ordering::Less, Ordering::Equal, Ordering::Greater][bits as usize / 8];
            let pair = Pair {
                a_valid: bits & 1 != 0,
                b_valid: bits & 2 != 0,
                order,
                same: bits & 4 != 0,
            };
            let rows: Vec<_> = RECOVERY
                .iter()
                .enumerate()
                .filter(|(_, row)| row.matches(&pair))
                .collect();
            assert_eq!(rows.len(), 1, "{pair:?} matches {rows:?}");
            reached[rows[0].0] = true;
            let decision = pair.decide();
            match decision.take {
                SlotChoice::A => assert!(pair.a_valid),
                SlotChoice::B => assert!(pair.b_valid),
                SlotChoice::Nothing => assert!(!decision.heal && (pair.a_valid == pair.b_valid)),
            }
        }
        assert!(reached.iter().all(|r| *r), "unreachable row: {reached:?}");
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
