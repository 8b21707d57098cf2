//! The format of one slot, and which of two slots to believe.

use crate::block;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// Bytes of a slot: one block of direct I/O.
pub const SLOT_LEN: usize = hadal_env::ALIGN;
/// Largest payload of a record, in bytes.
pub const PAYLOAD_MAX: usize = block::BODY_LEN - size_of::<SlotLayout>();

const MAGIC: [u8; 8] = *b"HADALREC";
const LAYOUT: u32 = 1;

/// The fields of a slot, which is a [`block`]. The payload follows them.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct SlotLayout {
    /// 0: created and never stored to. Stores count from 1.
    sequence: U64,
    /// CRC32C of the file name, to reject a slot that strayed in from another record.
    name_crc: U32,
    /// The slot's position in its file, to reject one that was written to the other's place.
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
            "payload was checked against the cap"
        );
        let fields = SlotLayout {
            sequence: self.sequence.into(),
            name_crc: name_crc.into(),
            index: index.into(),
            payload_length: u32::try_from(self.payload.len()).expect("capped").into(),
            reserved: U32::ZERO,
        };
        block::write(out, MAGIC, LAYOUT, &fields, &self.payload);
    }

    /// Reads a slot; `None` when it is anything but a whole slot of this file and place.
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

/// What the two slots look like, the whole input of the decision.
///
/// Field order is the order of writing: slot A is written and durable before slot B is touched, and a store is
/// acknowledged only when both carry it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pair {
    /// Slot A verifies.
    pub a_good: bool,
    /// Slot B verifies.
    pub b_good: bool,
    /// Order of A's sequence against B's; meaningful when both are good.
    pub order: core::cmp::Ordering,
    /// The payloads are equal; meaningful when both are good.
    pub same: bool,
}

/// Which slot to believe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Take {
    /// Slot A; slot B is rewritten from it before the content is handed out, unless they agree.
    A,
    /// Slot B; slot A is rewritten from it before the content is handed out.
    B,
    /// Neither.
    Nothing,
}

/// How the two slots came to look that way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Why {
    /// The last store was completed.
    Settled,
    /// Crash after A was durable and before B was: not acknowledged, and handed out only once B has it too.
    StoreCutShort,
    /// Crash while A was written (B holds the version before, A's was never acknowledged), or A rotted (B holds the
    /// same version: a store that ended, or an open that handed it out, left both alike).
    AUnreadable,
    /// Crash while B was written, or B rotted; A has the newest version in both cases.
    BUnreadable,
    /// The disk lost a write to A that it had called durable; B was written after it and has the newest.
    ALost,
    /// Two versions claim one sequence: no order of writes and crashes leads here.
    Conflict,
    /// Both slots are damaged. Whatever was promised here is lost, which is not the same as "nothing was promised".
    BothUnreadable,
}

/// What to do with a [`Pair`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision {
    /// Which slot to believe.
    pub take: Take,
    /// The other slot must be rewritten first.
    pub heal: bool,
    /// How it came about.
    pub why: Why,
}

/// One row of the table: a field that is `None` matches anything.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    a_good: bool,
    b_good: bool,
    order: Option<core::cmp::Ordering>,
    same: Option<bool>,
    decision: Decision,
}

impl Row {
    /// The input belongs to this row.
    #[must_use]
    pub fn matches(&self, pair: &Pair) -> bool {
        self.a_good == pair.a_good
            && self.b_good == pair.b_good
            && self.order.is_none_or(|order| order == pair.order)
            && self.same.is_none_or(|same| same == pair.same)
    }
}

const fn row(
    a_good: bool,
    b_good: bool,
    order: Option<core::cmp::Ordering>,
    same: Option<bool>,
    take: Take,
    heal: bool,
    why: Why,
) -> Row {
    Row {
        a_good,
        b_good,
        order,
        same,
        decision: Decision { take, heal, why },
    }
}

/// The decision table. Every [`Pair`] matches exactly one row (tested over all of them).
///
/// One readable slot is always enough. Before a store is acknowledged, and before an open returns what it found, both
/// slots hold that version. So a single damaged slot was never the only copy of anything that anybody has seen. An
/// interrupted write damages only the slot being written. The other one then holds the last acknowledged version
/// (while A is written) or the new one (while B is written).
pub const RECOVERY: [Row; 7] = {
    use core::cmp::Ordering::{Equal, Greater, Less};
    [
        row(
            true,
            true,
            Some(Equal),
            Some(true),
            Take::A,
            false,
            Why::Settled,
        ),
        row(
            true,
            true,
            Some(Equal),
            Some(false),
            Take::Nothing,
            false,
            Why::Conflict,
        ),
        row(
            true,
            true,
            Some(Greater),
            None,
            Take::A,
            true,
            Why::StoreCutShort,
        ),
        row(true, true, Some(Less), None, Take::B, true, Why::ALost),
        row(true, false, None, None, Take::A, true, Why::BUnreadable),
        row(false, true, None, None, Take::B, true, Why::AUnreadable),
        row(
            false,
            false,
            None,
            None,
            Take::Nothing,
            false,
            Why::BothUnreadable,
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
            a_good: a.is_some(),
            b_good: b.is_some(),
            order,
            same,
        }
    }

    /// The decision of the one row this matches.
    ///
    /// # Panics
    /// When no row matches: the table is not total.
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

    /// Every input matches exactly one row, and every row is reached.
    #[test]
    fn every_pair_matches_exactly_one_row() {
        let mut reached = [false; RECOVERY.len()];
        for bits in 0..24u32 {
            let order = [Ordering::Less, Ordering::Equal, Ordering::Greater][bits as usize / 8];
            let pair = Pair {
                a_good: bits & 1 != 0,
                b_good: bits & 2 != 0,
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
                Take::A => assert!(pair.a_good),
                Take::B => assert!(pair.b_good),
                Take::Nothing => assert!(!decision.heal && (pair.a_good == pair.b_good)),
            }
        }
        assert!(reached.iter().all(|r| *r), "unreachable row: {reached:?}");
    }

    /// The bytes never change: disks have them.
    #[test]
    fn the_bytes_of_a_slot_are_fixed() {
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
    fn slot_is_bound_to_file_and_place() {
        let slot = Slot {
            sequence: 7,
            payload: b"promise".to_vec(),
        };
        let mut bytes = vec![0xff; SLOT_LEN];
        slot.encode(11, 0, &mut bytes);
        assert_eq!(Slot::decode(&bytes, 11, 0), Some(slot));
        assert_eq!(Slot::decode(&bytes, 12, 0), None, "another file's slot");
        assert_eq!(Slot::decode(&bytes, 11, 1), None, "the other place's slot");
        assert_eq!(
            Slot::decode(&bytes[..SLOT_LEN - 1], 11, 0),
            None,
            "cut short"
        );
    }

    /// A false length is refused, even under a checksum that matches.
    #[test]
    fn a_false_length_is_refused() {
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
