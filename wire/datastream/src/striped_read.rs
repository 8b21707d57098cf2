//! Decides which members of a striped group to read, and assembles the file's bytes from them.

use crate::striped_write::run_coder;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Reverse;
use core::ops::Range;
use hadal_erasure::Coder;
use hadal_proto::erasure::{BlockGroup, EcPolicy};

/// A read of either part of one cell, or several whole cells of one stripe.
///
/// It starts with the members that hold those cells. If one of them fails or is slow, it reads the
/// same offsets from other members until it has enough to decode.
#[derive(Debug)]
pub struct StripeRead {
    policy: EcPolicy,
    /// The indices of the members that hold the requested bytes.
    wanted: Range<u8>,
    offsets: Range<u64>,
    /// The members that have not been tried, best last, and whether each is known to be slow.
    untried: Vec<(u8, bool)>,
    pending: Vec<u8>,
    /// The members whose bytes are known, including those that end before `offsets`.
    loaded: Vec<u8>,
    /// How many members should be loaded or pending.
    goal: usize,
}

impl StripeRead {
    /// Plans a read of the first bytes of `range`, which is a nonempty range of the group's data.
    /// Only a sequential read covers more than one cell. `available` lists the members that can be
    /// tried, and whether each is known to be slow.
    #[must_use]
    pub fn new(
        group: &BlockGroup,
        range: Range<u64>,
        is_sequential: bool,
        mut available: Vec<(u8, bool)>,
    ) -> Self {
        let (policy, cell) = (group.policy, group.policy.cell_size());
        let (skipped, remaining) = (range.start % cell, range.end - range.start);
        let first = (range.start % policy.stripe_size() / cell) as u8;
        let cells = if is_sequential && skipped == 0 {
            (remaining / cell).clamp(1, u64::from(policy.data() - first)) as u8
        } else {
            1
        };
        let wanted = first..first + cells;
        let start = policy.internal_length(range.start, first);
        let loaded: Vec<u8> = (0..policy.data())
            .filter(|index| group.member(*index).length <= start)
            .collect();
        available.retain(|(index, _)| !loaded.contains(index));
        available
            .sort_by_key(|&(index, is_slow)| Reverse((is_slow, !wanted.contains(&index), index)));
        let is_healthy = wanted
            .clone()
            .all(|index| available.contains(&(index, false)));
        let goal = if is_healthy {
            loaded.len() + wanted.len()
        } else {
            usize::from(policy.data())
        };
        Self {
            policy,
            wanted,
            offsets: start..start + remaining.min(cell - skipped),
            untried: available,
            pending: Vec::new(),
            loaded,
            goal,
        }
    }

    /// Returns the range to load from each member. A member may end before the range does.
    #[must_use]
    pub fn offsets(&self) -> Range<u64> {
        self.offsets.clone()
    }

    /// Returns the next member to start loading, if another one is needed.
    pub fn poll_load(&mut self) -> Option<u8> {
        if self.loaded.len() + self.pending.len() >= self.goal {
            return None;
        }
        let (index, _) = self.untried.pop()?;
        self.pending.push(index);
        Some(index)
    }

    /// Records that a member's bytes have arrived.
    pub fn handle_loaded(&mut self, index: u8) {
        self.pending.retain(|other| *other != index);
        self.loaded.push(index);
    }

    /// Records that a member could not be read.
    pub fn handle_failed(&mut self, index: u8) {
        self.pending.retain(|other| *other != index);
        self.goal = self.goal.max(usize::from(self.policy.data()));
    }

    /// Returns whether any member is left to try.
    #[must_use]
    pub fn can_hedge(&self) -> bool {
        !self.untried.is_empty()
    }

    /// Requests enough other members to do without the pending ones.
    pub fn hedge(&mut self) {
        self.goal = usize::from(self.policy.data()) + self.pending.len();
    }

    /// Returns the members that are still being loaded.
    #[must_use]
    pub fn pending(&self) -> &[u8] {
        &self.pending
    }

    fn missing(&self) -> impl Iterator<Item = u8> {
        self.wanted
            .clone()
            .filter(|index| !self.loaded.contains(index))
    }

    /// Returns whether some of the requested bytes have not been loaded directly.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.missing().next().is_some()
    }

    /// Returns whether the loaded members determine the requested bytes.
    #[must_use]
    pub fn is_done(&self) -> bool {
        !self.is_degraded() || self.loaded.len() >= usize::from(self.policy.data())
    }

    /// Appends the requested bytes to `out`, and returns their length. `buffer` maps a member's
    /// index to its bytes.
    ///
    /// # Panics
    /// Panics unless the read [is done](Self::is_done).
    pub fn assemble<'a>(
        &self,
        buffer: impl Fn(u8) -> &'a MemberBuffer,
        out: &mut VecDeque<Bytes>,
    ) -> u64 {
        let length = self.offsets.end - self.offsets.start;
        let missing: Vec<u8> = self.missing().collect();
        let mut decoded = Vec::new();
        if !missing.is_empty() {
            let sources = &self.loaded[..usize::from(self.policy.data())];
            let coder =
                Coder::new(self.policy, sources, &missing).expect("any k members can be decoded");
            let inputs: Vec<Bytes> = sources
                .iter()
                .map(|index| buffer(*index).joined(self.offsets()))
                .collect();
            decoded = run_coder(&coder, &inputs, missing.len(), length as usize);
        }
        let mut decoded = decoded.into_iter();
        for index in self.wanted.clone() {
            if missing.contains(&index) {
                out.extend(decoded.next());
            } else {
                out.extend(buffer(index).slices(self.offsets()));
            }
        }
        length * self.wanted.len() as u64
    }
}

/// Consecutive bytes of one member, in the buffers in which they arrived. All positions are offsets
/// within the member.
#[derive(Debug, Default)]
pub struct MemberBuffer {
    pieces: VecDeque<(u64, Bytes)>,
    end: u64,
}

impl MemberBuffer {
    /// Returns the offset of the next byte to load.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Prepares for a read at `offset`, keeping only the pieces that it can use.
    pub fn seek(&mut self, offset: u64) {
        while self
            .pieces
            .pop_front_if(|(at, piece)| *at + piece.len() as u64 <= offset)
            .is_some()
        {}
        if self.pieces.front().is_none_or(|(at, _)| *at > offset) {
            self.pieces.clear();
            self.end = offset;
        }
    }

    /// Adds consecutive pieces that start at `at`, ignoring bytes before [`end`](Self::end) and
    /// from `limit` onward.
    pub fn extend(&mut self, mut at: u64, pieces: impl IntoIterator<Item = Bytes>, limit: u64) {
        assert!(at <= self.end, "a member's bytes must not have gaps");
        for piece in pieces {
            if let Some(new) = overlap(at, &piece, &(self.end..limit)) {
                let start = self.end;
                self.end += new.len() as u64;
                self.pieces.push_back((start, new));
            }
            at += piece.len() as u64;
        }
    }

    fn slices(&self, range: Range<u64>) -> impl Iterator<Item = Bytes> {
        let end = range.end;
        let pieces = self.pieces.iter().take_while(move |(at, _)| *at < end);
        pieces.filter_map(move |(at, piece)| overlap(*at, piece, &range))
    }

    fn joined(&self, range: Range<u64>) -> Bytes {
        let slices: Vec<Bytes> = self.slices(range).collect();
        match &slices[..] {
            [only] => only.clone(),
            several => Bytes::from(several.concat::<u8>()),
        }
    }
}

/// Returns the part of `piece`, which starts at offset `at`, that lies within `range`.
fn overlap(at: u64, piece: &Bytes, range: &Range<u64>) -> Option<Bytes> {
    let start = range.start.saturating_sub(at);
    let end = range.end.saturating_sub(at).min(piece.len() as u64);
    (start < end).then(|| piece.slice(start as usize..end as usize))
}
