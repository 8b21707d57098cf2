//! Random choices for tests.

use hadal_types::Random;
use std::hash::{BuildHasher, RandomState};

/// Draws the choices of a test from the sequence of a [`Random`].
#[derive(Clone, Debug)]
pub struct Rng(Random);

impl Rng {
    /// Creates a generator whose numbers depend only on `seed`.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    /// Uses a new seed on every run. The seed appears in the output of a failed test.
    #[must_use]
    pub fn fresh() -> Self {
        let seed = RandomState::new().hash_one(0_u8);
        println!("random seed {seed}");
        Self::new(seed)
    }

    /// Returns an independent generator seeded from this one.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self::new(self.next_u64())
    }

    /// Returns 64 random bits.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Like [`Self::below`], for lengths and positions.
    pub fn index(&mut self, bound: usize) -> usize {
        self.0.below(bound)
    }

    /// Returns a number in `low..=high`. Panics if that range is empty.
    #[inline]
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "empty range {low}..={high}");
        low + self.below((high - low).saturating_add(1))
    }

    /// Returns `true` with probability `numerator / denominator`.
    #[inline]
    pub fn chance(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    /// Returns a random item, or `None` if `items` is empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        (!items.is_empty()).then(|| self.one_of(items))
    }

    /// Returns a random item. Panics if `items` is empty.
    pub fn one_of<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }

    /// Shuffles `items` in place.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        self.0.shuffle(items);
    }

    /// Returns `length` random bytes.
    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length + 8);
        while bytes.len() < length {
            bytes.extend_from_slice(&self.next_u64().to_le_bytes());
        }
        bytes.truncate(length);
        bytes
    }
}
