//! Computes members of a group from one choice of sources.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use bytes::{Buf, Bytes};
use core::ops::Range;
use hadal_erasure::{Coder, choose_sources};
use hadal_proto::erasure::{BlockGroup, LocatedGroup};
use hadal_types::GROUP_WIDTH_MAX;

/// Consecutive bytes of a member, in the buffers in which they arrived.
pub type Pieces = VecDeque<Bytes>;

/// A replica that a pass reads.
pub(super) struct Input {
    /// The replica's position in [`LocatedGroup::members`].
    pub(super) source: usize,
    pub(super) index: u8,
    /// Whether the replica has matched the computed parity so far. Only witnesses are compared.
    pub(super) agrees: bool,
}

/// One attempt to compute members. The *basis* consists of the sources that determine the result.
/// The *witnesses* are additional parity replicas, which are compared with the result.
pub struct Pass {
    group: BlockGroup,
    pub(super) basis: Vec<Input>,
    pub(super) witnesses: Vec<Input>,
    /// The wanted data blocks that are part of the basis.
    copied: Vec<u8>,
    pub(super) decoded: Vec<u8>,
    encoded: Vec<u8>,
    outputs: Vec<u8>,
    /// The coder for `decoded`, and the indices of its inputs.
    decoder: Option<(Coder, Vec<u8>)>,
    encoder: Option<Coder>,
    /// Whether everything decoded beyond the end of a data block has been zero.
    has_clean_padding: bool,
}

impl Pass {
    /// Returns `None` if `basis` does not determine the data blocks in `decoded`.
    pub(super) fn new(
        located: &LocatedGroup,
        basis: &[usize],
        witnesses: &[usize],
        decoded: Vec<u8>,
        wanted: &[u8],
    ) -> Option<Self> {
        let (group, policy) = (&located.group, located.group.policy);
        let input = |&source: &usize| Input {
            source,
            index: located.members[source].index,
            agrees: true,
        };
        let basis: Vec<Input> = basis.iter().map(input).collect();
        let witnesses: Vec<Input> = witnesses.iter().map(input).collect();
        let encoded: Vec<u8> = (policy.data()..policy.width())
            .filter(|index| wanted.contains(index) || witnesses.iter().any(|it| it.index == *index))
            .collect();
        let (mut decoder, mut encoder) = (None, None);
        if !decoded.is_empty() {
            let order = choose_sources(group, basis.iter().map(|it| it.index))?;
            decoder = Some((Coder::new(policy, &order, &decoded)?, order));
        }
        if !encoded.is_empty() {
            let data: Vec<u8> = (0..policy.data()).collect();
            encoder = Some(Coder::new(policy, &data, &encoded)?);
        }
        Some(Self {
            group: group.clone(),
            basis,
            witnesses,
            copied: (0..policy.data())
                .filter(|index| wanted.contains(index) && !decoded.contains(index))
                .collect(),
            outputs: (0..policy.width())
                .filter(|index| wanted.contains(index) || decoded.contains(index))
                .collect(),
            decoded,
            encoded,
            decoder,
            encoder,
            has_clean_padding: true,
        })
    }

    pub(super) fn inputs(&self) -> impl Iterator<Item = &Input> {
        self.basis.iter().chain(&self.witnesses)
    }

    /// Iterates over the replicas to read, as positions in [`LocatedGroup::members`].
    pub fn sources(&self) -> impl Iterator<Item = usize> {
        self.inputs().map(|input| input.source)
    }

    /// The indices of the wanted members, and of any others that must be verified along with them.
    #[must_use]
    pub fn outputs(&self) -> &[u8] {
        &self.outputs
    }

    /// Iterates over the witnesses that are not merely another replica of a member of the basis.
    pub(super) fn independent_witnesses(&self) -> impl Iterator<Item = &Input> {
        let witnesses = self.witnesses.iter();
        witnesses.filter(|witness| self.basis.iter().all(|it| it.index != witness.index))
    }

    /// Returns whether k + 1 different members have agreed so far.
    pub(super) fn is_confirmed(&self) -> bool {
        self.has_clean_padding && self.independent_witnesses().any(|it| it.agrees)
    }

    /// Takes the bytes in `range` of each of [`Self::sources`], and returns those of each of
    /// [`Self::outputs`] by index. A member that ends before `range.end` has fewer bytes, or none.
    pub fn step(&mut self, range: Range<u64>, mut inputs: Vec<Pieces>) -> BTreeMap<u8, Bytes> {
        let length = (range.end - range.start) as usize;
        let group = &self.group;
        let length_of = |index: u8| {
            let end = group.member(index).length.min(range.end);
            end.saturating_sub(range.start) as usize
        };
        let mut copied = buffers(&self.copied, || Vec::with_capacity(length));
        let mut decoded = buffers(&self.decoded, || vec![0; length]);
        let mut encoded = buffers(&self.encoded, || vec![0; length]);
        let mut at = 0;
        while at < length {
            // Work on as many bytes as are contiguous in every input, so that none is copied.
            let fronts = inputs.iter().filter_map(|pieces| pieces.front());
            let run = fronts.map(Bytes::len).fold(length - at, usize::min);
            let mut members: [&[u8]; GROUP_WIDTH_MAX as usize] = Default::default();
            for (input, pieces) in self.basis.iter().zip(&inputs) {
                members[usize::from(input.index)] = front(pieces, run);
            }
            for (index, buffer) in &mut copied {
                buffer.extend_from_slice(members[usize::from(*index)]);
            }
            if let Some((coder, order)) = &self.decoder {
                let basis: Vec<&[u8]> = order.iter().map(|it| members[usize::from(*it)]).collect();
                coder.run(&basis, &mut slices(&mut decoded, at..at + run));
            }
            // No fingerprint covers the padding, so parity must not be computed from it.
            for (index, buffer) in &decoded {
                let valid = length_of(*index).saturating_sub(at).min(run);
                let (data, padding) = buffer[at..at + run].split_at(valid);
                self.has_clean_padding &= padding.iter().all(|byte| *byte == 0);
                members[usize::from(*index)] = data;
            }
            if let Some(coder) = &self.encoder {
                let data = &members[..usize::from(group.policy.data())];
                coder.run(data, &mut slices(&mut encoded, at..at + run));
            }
            for (witness, pieces) in self.witnesses.iter_mut().zip(&inputs[self.basis.len()..]) {
                witness.agrees &= encoded[&witness.index][at..at + run] == *front(pieces, run);
            }
            for pieces in &mut inputs {
                match pieces.front_mut() {
                    Some(piece) if piece.len() > run => piece.advance(run),
                    _ => drop(pieces.pop_front()),
                }
            }
            at += run;
        }
        let all = copied.into_iter().chain(decoded).chain(encoded);
        all.filter(|(index, _)| self.outputs.contains(index))
            .map(|(index, buffer)| (index, Bytes::from(buffer).slice(..length_of(index))))
            .collect()
    }
}

/// `indices` must be sorted, so that the buffers are in the order of the coder's outputs.
fn buffers(indices: &[u8], allocate: impl Fn() -> Vec<u8>) -> BTreeMap<u8, Vec<u8>> {
    debug_assert!(indices.is_sorted());
    indices.iter().map(|index| (*index, allocate())).collect()
}

fn slices(buffers: &mut BTreeMap<u8, Vec<u8>>, range: Range<usize>) -> Vec<&mut [u8]> {
    let buffers = buffers.values_mut();
    buffers.map(|buffer| &mut buffer[range.clone()]).collect()
}

fn front(pieces: &Pieces, length: usize) -> &[u8] {
    match pieces.front() {
        Some(piece) => &piece[..length],
        None => &[],
    }
}
