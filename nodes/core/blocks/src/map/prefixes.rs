//! A compact, sorted multiset of the leading 32 bits of block keys.
//!
//! Whole keys would double the size of the index by storage. A prefix locates a block's entry just
//! as well, and the entries themselves distinguish the few blocks that share a prefix.

use alloc::vec::Vec;

/// A chunk is split when it exceeds this length, which bounds the cost of an insertion.
const CHUNK_MAX: usize = 512;

pub(super) fn prefix_of(key: u64) -> u32 {
    (key >> 32) as u32
}

/// Returns the lowest key that has this prefix.
pub(super) fn first_key(prefix: u32) -> u64 {
    u64::from(prefix) << 32
}

#[derive(Debug, Default)]
pub(super) struct Prefixes {
    /// Sorted chunks, each with its inclusive lower bound. The first chunk's bound is ignored.
    chunks: Vec<(u32, Vec<u32>)>,
    len: usize,
}

impl Prefixes {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Estimates the size in bytes, including spare capacity.
    pub(super) fn allocated(&self) -> usize {
        (self.len + self.len / 16) * size_of::<u32>()
            + self.chunks.capacity() * size_of::<(u32, Vec<u32>)>()
    }

    fn chunk_of(&self, prefix: u32) -> usize {
        let after = self.chunks.partition_point(|it| it.0 <= prefix);
        after.saturating_sub(1)
    }

    /// Adds prefixes, which must be sorted.
    pub(super) fn extend(&mut self, mut new: &[u32]) {
        debug_assert!(new.is_sorted());
        self.len += new.len();
        while let Some(&first) = new.first() {
            if self.chunks.is_empty() {
                self.chunks = alloc::vec![(0, Vec::new())];
            }
            let at = self.chunk_of(first);
            let next = self.chunks.get(at + 1);
            let count = next.map_or(new.len(), |next| new.partition_point(|it| *it < next.0));
            let chunk = &mut self.chunks[at].1;
            if chunk.capacity() < chunk.len() + count {
                chunk.reserve_exact(count + chunk.len() / 8);
            }
            let from = chunk.partition_point(|it| *it <= first);
            if from == chunk.len() {
                chunk.extend_from_slice(&new[..count]);
            } else if count == 1 {
                chunk.insert(from, first);
            } else {
                chunk.extend_from_slice(&new[..count]);
                chunk[from..].sort();
            }
            if chunk.len() > CHUNK_MAX {
                self.split(at);
            }
            new = &new[count..];
        }
    }

    fn split(&mut self, at: usize) {
        let mut rest = self.chunks[at].1.as_slice();
        let size = rest.len().div_ceil(rest.len() / (CHUNK_MAX / 2));
        let mut pieces = Vec::new();
        while let Some(&first) = rest.first() {
            // Equal prefixes must stay in one chunk.
            let last = rest[size.min(rest.len()) - 1];
            let (piece, after) = rest.split_at(rest.partition_point(|it| *it <= last));
            pieces.push((first, piece.to_vec()));
            rest = after;
        }
        self.chunks.splice(at..=at, pieces);
    }

    /// Removes one occurrence of a prefix, which must be present.
    pub(super) fn remove(&mut self, prefix: u32) {
        let at = self.chunk_of(prefix);
        let chunk = &mut self.chunks[at].1;
        chunk.remove(
            chunk
                .binary_search(&prefix)
                .expect("every good replica is indexed"),
        );
        self.len -= 1;
        if chunk.is_empty() {
            self.chunks.remove(at);
        } else if chunk.capacity() > 2 * chunk.len() {
            *chunk = chunk.to_vec();
        }
    }

    /// Iterates over the prefixes of the keys in an inclusive range, in order.
    pub(super) fn between(&self, (first, last): (u64, u64)) -> impl Iterator<Item = u32> {
        let (first, last) = (prefix_of(first), prefix_of(last));
        let chunks = self.chunks[self.chunk_of(first)..].iter();
        chunks
            .flat_map(move |(_, chunk)| &chunk[chunk.partition_point(|it| *it < first)..])
            .copied()
            .take_while(move |it| *it <= last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::Random;

    #[test]
    fn prefixes_behave_like_a_sorted_list() {
        let mut random = Random::new(1);
        for values in [3, 700, 1 << 30] {
            let (mut set, mut model) = (Prefixes::default(), Vec::new());
            for _ in 0..100 {
                let count = [1, 7, 1_200][random.below(3)];
                let mut new: Vec<u32> = (0..count).map(|_| random.below(values) as u32).collect();
                new.sort_unstable();
                set.extend(&new);
                model.extend(new);
                model.sort();
                let end = random.below(model.len());
                model
                    .drain(end.saturating_sub(600)..end)
                    .for_each(|it| set.remove(it));
                let first = random.below(values) as u32;
                let expected = model.iter().copied().filter(|it| *it >= first);
                assert!(set.between((first_key(first), u64::MAX)).eq(expected));
                assert_eq!(set.len(), model.len());
            }
        }
    }
}
