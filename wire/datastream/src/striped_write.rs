//! Splits a writer's data into stripes, and computes their parity.

use alloc::vec;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use hadal_erasure::Coder;
use hadal_proto::erasure::EcPolicy;

/// Collects the data for a striped file, one stripe at a time.
///
/// A stripe is released only once it can no longer change. Whatever a DataNode has received is
/// therefore a prefix of its member's final contents.
pub struct Striper {
    policy: EcPolicy,
    encoder: Coder,
    /// The data bytes in a full group.
    capacity: u64,
    position: u64,
    /// The full cells of the current stripe.
    cells: Vec<Bytes>,
    /// The bytes after `cells`.
    partial: BytesMut,
    is_ending: bool,
}

impl Striper {
    /// Creates a striper at the start of a group. `block_size` is rounded down to whole cells,
    /// because a group's first member would otherwise exceed it.
    #[must_use]
    pub fn new(policy: EcPolicy, block_size: u64) -> Self {
        let stripes = (block_size / policy.cell_size()).max(1);
        Self {
            policy,
            encoder: Coder::encoder(policy),
            capacity: stripes.saturating_mul(policy.stripe_size()),
            position: 0,
            cells: Vec::new(),
            partial: BytesMut::new(),
            is_ending: false,
        }
    }

    /// Returns the file's policy.
    #[must_use]
    pub fn policy(&self) -> EcPolicy {
        self.policy
    }

    /// Returns the data bytes in the group so far, including buffered bytes.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Moves as many bytes as fit from the front of `data` into the current stripe. Whole cells are
    /// not copied.
    pub fn fill(&mut self, data: &mut Bytes) {
        let cell = self.policy.cell_size() as usize;
        while !(data.is_empty() || self.is_ending || self.has_stripe()) {
            let part = data.split_to(data.len().min(cell - self.partial.len()));
            self.position += part.len() as u64;
            self.is_ending = self.position == self.capacity;
            if part.len() == cell {
                self.cells.push(part);
                continue;
            }
            // Only a group's first cell grows gradually, so that small files need little memory.
            if self.partial.is_empty() && self.position > cell as u64 {
                self.partial.reserve(cell);
            }
            self.partial.extend_from_slice(&part);
            if self.partial.len() == cell {
                self.end_cell();
            }
        }
    }

    fn end_cell(&mut self) {
        if !self.partial.is_empty() {
            self.cells.push(core::mem::take(&mut self.partial).freeze());
        }
    }

    /// Ends the group at the current position, unless it is empty.
    pub fn end_group(&mut self) {
        self.end_cell();
        self.is_ending = self.position > 0;
    }

    /// Returns whether the group accepts no more data.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Returns whether a stripe is ready, because it is full or is the last of its group.
    #[must_use]
    pub fn has_stripe(&self) -> bool {
        self.cells.len() == usize::from(self.policy.data())
            || (self.is_ending && !self.cells.is_empty())
    }

    /// Takes the stripe if it is ready. Returns a cell for every index, which may be empty.
    pub fn take_stripe(&mut self) -> Option<Vec<Bytes>> {
        if !self.has_stripe() {
            return None;
        }
        let mut cells = core::mem::take(&mut self.cells);
        cells.resize(usize::from(self.policy.data()), Bytes::new());
        let count = usize::from(self.policy.parity());
        let parity = run_coder(&self.encoder, &cells, count, cells[0].len());
        cells.extend(parity);
        Some(cells)
    }

    /// Starts the next group, and returns the length of the one that ended.
    pub fn next_group(&mut self) -> u64 {
        assert!(
            self.is_ending && self.cells.is_empty(),
            "the group has unsent data"
        );
        self.is_ending = false;
        core::mem::take(&mut self.position)
    }
}

/// Returns the coder's `count` outputs, each of `length` bytes.
pub(crate) fn run_coder(
    coder: &Coder,
    inputs: &[Bytes],
    count: usize,
    length: usize,
) -> Vec<Bytes> {
    let inputs: Vec<&[u8]> = inputs.iter().map(|input| &input[..]).collect();
    let mut buffers: Vec<Vec<u8>> = (0..count).map(|_| vec![0; length]).collect();
    let mut outputs: Vec<&mut [u8]> = buffers.iter_mut().map(Vec::as_mut_slice).collect();
    coder.run(&inputs, &mut outputs);
    buffers.into_iter().map(Bytes::from).collect()
}
