//! The lengths of a page's names, which also give each name's position.

use super::SLOTS;
use alloc::boxed::Box;
use core::ops::Range;

/// The length of each slot's name, or 0 for a free slot.
#[derive(Clone)]
pub(super) struct NameLens {
    low: [u8; SLOTS],
    /// The high bytes. Only a page that has held a name of more than 255 bytes pays for them.
    high: Option<Box<[u8; SLOTS]>>,
}

impl Default for NameLens {
    fn default() -> Self {
        Self {
            low: [0; SLOTS],
            high: None,
        }
    }
}

impl NameLens {
    pub(super) fn get(&self, slot: u32) -> usize {
        let high = self.high.as_ref().map_or(0, |high| high[slot as usize]);
        u16::from_le_bytes([self.low[slot as usize], high]).into()
    }

    pub(super) fn set(&mut self, slot: u32, len: usize) {
        let len = u16::try_from(len).expect("names have at most COMPONENT_LEN_MAX bytes");
        let [low, high] = len.to_le_bytes();
        self.low[slot as usize] = low;
        if high > 0 || self.high.is_some() {
            self.high.get_or_insert_with(|| Box::new([0; SLOTS]))[slot as usize] = high;
        }
    }

    /// Returns the position of a slot's name, which follows the names of all earlier slots.
    #[inline]
    pub(super) fn range(&self, slot: u32) -> Range<usize> {
        let high = self.high.as_ref().map_or(0, |high| sum_before(high, slot));
        let start = sum_before(&self.low, slot) + (high << 8);
        start..start + self.get(slot)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.high.as_ref().map_or(0, |high| high.len())
    }
}

fn sum_before(bytes: &[u8; SLOTS], slot: u32) -> usize {
    // Sum eight bytes at a time in 16-bit lanes. Even 64 times 255 cannot overflow a lane.
    const LANES: u64 = 0x00ff_00ff_00ff_00ff;
    let lanes = |word: u64| (word & LANES) + (word >> 8 & LANES);
    let (words, _) = bytes.as_chunks::<8>();
    let (full_words, rest) = (slot as usize / 8, slot % 8);
    let mut sum = lanes(u64::from_le_bytes(words[full_words]) & ((1 << (8 * rest)) - 1));
    for word in &words[..full_words] {
        sum += lanes(u64::from_le_bytes(*word));
    }
    (sum.wrapping_mul(0x0001_0001_0001_0001) >> 48) as usize
}
