//! Bitmap indexes over DataNodes. One operation on a word filters 64 nodes.

use alloc::vec::Vec;

/// Returns the word that has a node's bit, and that bit.
pub(crate) fn word_and_bit(node: u32) -> (usize, u64) {
    (node as usize / 64, 1 << (node % 64))
}

/// Iterates over the positions of the set bits.
fn ones(mut word: u64) -> impl Iterator<Item = u32> {
    core::iter::from_fn(move || {
        let position = word.trailing_zeros();
        word &= word.checked_sub(1)?;
        Some(position)
    })
}

/// A set of DataNode indices.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeSet {
    words: Vec<u64>,
    len: usize,
}

impl NodeSet {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn word(&self, at: usize) -> u64 {
        self.words.get(at).copied().unwrap_or(0)
    }

    pub(crate) fn contains(&self, node: u32) -> bool {
        let (at, bit) = word_and_bit(node);
        self.word(at) & bit != 0
    }

    pub(crate) fn set(&mut self, node: u32, is_included: bool) {
        if self.contains(node) != is_included {
            let (at, bit) = word_and_bit(node);
            self.words.resize(self.words.len().max(at + 1), 0);
            self.words[at] ^= bit;
            self.len = if is_included {
                self.len + 1
            } else {
                self.len - 1
            };
        }
    }

    /// Returns a subset. `keep` receives the position and the value of each nonzero word, and
    /// returns the bits to keep.
    pub(crate) fn filter(&self, keep: impl Fn(usize, u64) -> u64) -> Self {
        let mut subset = Self {
            words: self.words.clone(),
            len: 0,
        };
        for (at, word) in subset.words.iter_mut().enumerate() {
            if *word != 0 {
                *word &= keep(at, *word);
                subset.len += word.count_ones() as usize;
            }
        }
        subset
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> {
        let words = (0..).zip(&self.words);
        words.flat_map(|(at, word)| ones(*word).map(move |bit| at * 64 + bit))
    }

    /// Returns the node that has `rank` nodes before it.
    pub(crate) fn nth(&self, mut rank: usize) -> Option<u32> {
        for (at, word) in (0..).zip(&self.words) {
            match rank.checked_sub(word.count_ones() as usize) {
                Some(rest) => rank = rest,
                None => return ones(*word).nth(rank).map(|bit| at * 64 + bit),
            }
        }
        None
    }
}

impl FromIterator<u32> for NodeSet {
    fn from_iter<I: IntoIterator<Item = u32>>(nodes: I) -> Self {
        let mut set = Self::default();
        nodes.into_iter().for_each(|node| set.set(node, true));
        set
    }
}

/// The size of the largest block that each DataNode can accept, as a bit-sliced index. Size classes
/// would not do: on a full tier, every node is just short of one block.
#[derive(Debug, Default)]
pub(crate) struct RoomIndex {
    /// For each word of nodes, one word per binary digit of their [`encode`]d room. The least
    /// significant digit comes first, and the last one is never zero.
    digits: Vec<Vec<u64>>,
}

/// Distinguishes room for an empty block from no room at all.
fn encode(room: Option<u64>) -> u64 {
    room.map_or(0, |bytes| bytes.saturating_add(1))
}

impl RoomIndex {
    pub(super) fn replace(&mut self, node: u32, old: Option<u64>, new: Option<u64>) {
        let changed = encode(old) ^ encode(new);
        let Some(highest) = changed.checked_ilog2() else {
            return;
        };
        let (at, bit) = word_and_bit(node);
        self.digits
            .resize(self.digits.len().max(at + 1), Vec::new());
        let digits = &mut self.digits[at];
        digits.resize(digits.len().max(highest as usize + 1), 0);
        ones(changed).for_each(|digit| digits[digit as usize] ^= bit);
        while digits.pop_if(|it| *it == 0).is_some() {}
    }

    /// Returns those of the `nodes` in word `at` that have room for `bytes`.
    pub(crate) fn fitting(&self, at: usize, nodes: u64, bytes: u64) -> u64 {
        let needed = encode(Some(bytes));
        let digits = self.digits.get(at);
        let Some(digits) = digits.filter(|it| it.len() > needed.ilog2() as usize) else {
            return 0;
        };
        let (mut larger, mut equal) = (0, nodes);
        for (position, digit) in digits.iter().enumerate().rev() {
            if equal == 0 {
                break;
            } else if needed >> position & 1 == 0 {
                larger |= equal & digit;
                equal &= !digit;
            } else {
                equal &= digit;
            }
        }
        larger | equal
    }

    pub(crate) fn any_fits(&self, bytes: u64) -> bool {
        (0..self.digits.len()).any(|at| self.fitting(at, u64::MAX, bytes) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::Random;

    #[test]
    fn indexes_agree_with_a_linear_search() {
        let mut random = Random::new(1);
        let (mut index, mut rooms) = (RoomIndex::default(), [None; 130]);
        let all: NodeSet = (0..130).collect();
        for _ in 0..1_000 {
            let (node, bytes) = (random.below(130), random.next_u64() >> random.below(64));
            let room = (random.below(4) > 0).then_some(bytes);
            index.replace(node as u32, rooms[node], room);
            rooms[node] = room;
            for bytes in [0, bytes, bytes + 1] {
                let fits = |it: &u32| rooms[*it as usize] >= Some(bytes);
                let expected: Vec<u32> = (0..130).filter(fits).collect();
                let found = all.filter(|at, nodes| index.fitting(at, nodes, bytes));
                assert_eq!(found.iter().collect::<Vec<_>>(), expected);
                assert_eq!(found.len(), expected.len());
                assert_eq!(found.nth(node), expected.get(node).copied());
                assert_eq!(index.any_fits(bytes), !expected.is_empty());
            }
        }
    }
}
