//! Hadoop's erasure codes. See `wire/erasure/README.md` for the choice of library.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod matrix;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::ops::Range;
use hadal_proto::erasure::{BlockGroup, EcPolicy};

/// Computes some members of a group from k others. Creating a coder inverts a matrix, so reuse it
/// for as long as the sources stay the same.
#[derive(Clone, Debug)]
pub struct Coder {
    /// A code whose data blocks are the sources and whose parity blocks are the wanted members.
    /// `None` if no member is wanted.
    code: Option<rusty_erasure::Coder>,
}

impl Coder {
    /// Creates a coder that computes the members at the indices `wanted` from those at `sources`.
    /// Returns `None` unless there are exactly k distinct sources and all indices are in range.
    #[must_use]
    pub fn new(policy: EcPolicy, sources: &[u8], wanted: &[u8]) -> Option<Self> {
        let generator = matrix::generator(policy);
        let indices: Vec<usize> = sources
            .iter()
            .chain(wanted)
            .map(|it| usize::from(*it))
            .collect();
        let source_rows = generator.select_rows(&indices[..sources.len()]).ok()?;
        let sources_to_data = source_rows.invert().ok()?;
        if wanted.is_empty() {
            return Some(Self { code: None });
        }
        let rows = generator.select_rows(&indices).ok()?;
        let code = rusty_erasure::coder(rows.multiply(&sources_to_data).ok()?).ok()?;
        Some(Self { code: Some(code) })
    }

    /// Creates a coder that computes all parity blocks from the data blocks.
    #[must_use]
    pub fn encoder(policy: EcPolicy) -> Self {
        let code = rusty_erasure::coder(matrix::generator(policy));
        Self {
            code: Some(code.expect("every policy has parity blocks")),
        }
    }

    /// Overwrites `outputs` with the wanted members. An input that is shorter than the outputs is
    /// treated as if it were padded with zeros, and the rest of a longer input is ignored.
    ///
    /// # Panics
    /// Panics unless there is one input per source and one output per wanted member, and all
    /// outputs have the same length.
    pub fn run(&self, inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
        let Some(code) = &self.code else {
            assert!(outputs.is_empty(), "no member is wanted");
            return;
        };
        assert_eq!((inputs.len(), outputs.len()), (code.k(), code.p()));
        let length = outputs[0].len();
        assert!(outputs.iter().all(|output| output.len() == length));

        let common = inputs
            .iter()
            .map(|input| input.len())
            .fold(length, usize::min);
        if common > 0 {
            let heads: Vec<&[u8]> = inputs.iter().map(|input| &input[..common]).collect();
            code.encode(&heads, &mut slices(outputs, 0..common))
                .expect("the lengths are equal");
        }
        // Zeros contribute nothing, so add the remaining bytes of each input instead of padding it.
        for output in outputs.iter_mut() {
            output[common..].fill(0);
        }
        for (index, input) in inputs.iter().enumerate() {
            let end = input.len().min(length);
            if end > common {
                code.update(
                    index,
                    &input[common..end],
                    &mut slices(outputs, common..end),
                )
                .expect("the lengths are equal");
            }
        }
    }
}

fn slices<'a>(outputs: &'a mut [&mut [u8]], range: Range<usize>) -> Vec<&'a mut [u8]> {
    outputs
        .iter_mut()
        .map(|output| &mut output[range.clone()])
        .collect()
}

/// Chooses k distinct indices to decode from, or returns `None` if too few are available. The empty
/// data blocks come first, because they need not be read. The others follow in the given order.
#[must_use]
pub fn choose_sources(
    group: &BlockGroup,
    available: impl IntoIterator<Item = u8>,
) -> Option<Vec<u8>> {
    let policy = group.policy;
    let empty = (0..policy.data()).filter(|index| group.member(*index).length == 0);
    let mut sources = Vec::new();
    for index in empty.chain(available) {
        if index < policy.width() && !sources.contains(&index) {
            sources.push(index);
        }
        if sources.len() == usize::from(policy.data()) {
            return Some(sources);
        }
    }
    None
}
