//! The layout of a file of write buffers.
//!
//! Integers are little-endian. Offsets and sizes are in bytes.
//!
//! | Offset | Size | Content |
//! |---|---|---|
//! | 0 | 8 | [`MAGIC`], which ends in the version. Zero until the file is fully allocated |
//! | 8 | 4,088 | The claims (see `claims`), which 0.5.0 ignores |
//! | 4,096 | 256 each | A [`Record`] for each 64 KiB of buffers |
//! | 2 MiB | 2 MiB each | Up to [`SLABS_MAX`] slabs of buffers, to the end of the file |
//!
//! There are no checksums, because the file does not survive a power failure, and a killed process
//! stops between two instructions.

use crate::region::HUGE_BYTES;
use hadal_env::{LABEL_BYTES, Label};
use std::sync::atomic::{AtomicU64, Ordering, compiler_fence};

pub(super) const MAGIC: [u8; 8] = *b"HADALWB1";
pub(super) const SLABS_MAX: usize = 255;
/// Buffers start at multiples of this many bytes.
pub(super) const UNIT_BYTES: usize = 64 << 10;
pub(super) const UNITS_PER_SLAB: usize = HUGE_BYTES / UNIT_BYTES;
pub(super) const RECORD_BYTES: usize = 256;
const SLOT_BYTES: usize = 16 + LABEL_BYTES;

const _: () = assert!(SLOT_BYTES == 96, "another label size needs a new version");
const _: () = assert!(record_offset(SLABS_MAX * UNITS_PER_SLAB) <= buffer_offset(0));

pub(super) const fn record_offset(unit: usize) -> usize {
    4096 + unit * RECORD_BYTES
}

pub(super) const fn buffer_offset(unit: usize) -> usize {
    HUGE_BYTES + unit * UNIT_BYTES
}

/// Describes the buffer that starts at one unit. Only the holder of that buffer writes it.
///
/// | Offset | Size | Content |
/// |---|---|---|
/// | 0 | 1 | The slot that holds the label, 1 or 2. Zero if the buffer is not published |
/// | 4 | 4 | The buffer's capacity |
/// | 8, 104 | 96 each | The slots: [`Label::owner`], then [`Label::content`] |
#[repr(transparent)]
pub(crate) struct Record([AtomicU64; RECORD_BYTES / 8]);

impl Record {
    pub(super) fn from_bytes(bytes: &[u8; RECORD_BYTES]) -> Self {
        let words = bytes.as_chunks().0;
        Self(std::array::from_fn(|at| {
            u64::from_ne_bytes(words[at]).into()
        }))
    }

    fn head(&self) -> u64 {
        u64::from_le(self.0[0].load(Ordering::Acquire))
    }

    fn set_head(&self, head: u64) {
        // `Release` keeps the data and the slot before this store. The fence keeps later stores,
        // which may overwrite what the old label described, after it.
        self.0[0].store(head.to_le(), Ordering::Release);
        compiler_fence(Ordering::SeqCst);
    }

    fn slot(&self, number: u8) -> &[AtomicU64] {
        &self.0[1 + usize::from(number - 1) * SLOT_BYTES / 8..][..SLOT_BYTES / 8]
    }

    /// Fills the slot that is not in use, and then switches to it with a single store.
    pub(crate) fn publish(&self, label: &Label, capacity: usize) {
        let spare = if self.head() as u8 == 1 { 2 } else { 1 };
        let owner = label.owner.to_le_bytes();
        let words = owner
            .as_chunks()
            .0
            .iter()
            .chain(label.content.as_chunks().0);
        for (target, word) in self.slot(spare).iter().zip(words) {
            target.store(u64::from_ne_bytes(*word), Ordering::Relaxed);
        }
        self.set_head((capacity as u64) << 32 | u64::from(spare));
    }

    pub(crate) fn retract(&self) {
        self.set_head(0);
    }

    pub(crate) fn label(&self) -> Option<Label> {
        let number @ (1 | 2) = self.head() as u8 else {
            return None;
        };
        let (mut owner, mut content) = ([0; 16], [0; LABEL_BYTES]);
        let words = owner.as_chunks_mut().0.iter_mut();
        for (target, word) in words
            .chain(content.as_chunks_mut().0)
            .zip(self.slot(number))
        {
            *target = word.load(Ordering::Relaxed).to_ne_bytes();
        }
        let owner = u128::from_le_bytes(owner);
        Some(Label { owner, content })
    }

    /// Returns the capacity of a published buffer, in bytes.
    pub(super) fn capacity(&self) -> usize {
        ((self.head() >> 32) as usize).min(HUGE_BYTES)
    }
}
