//! Seeded random numbers, with an independent stream for each purpose.

/// The purpose of a random stream. Streams are independent, so drawing an extra number for the
/// network does not change how the disk behaves for a given seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stream {
    /// The choice of which ready task runs next.
    Schedule,
    /// Message delays and failures.
    Network,
    /// Disk latencies, and which writes survive a crash.
    Disk,
    /// Client behavior.
    Workload,
    /// Which faults are injected, and when.
    Faults,
    /// The random numbers that the code under test gets from [`hadal_env::Random`].
    Env,
    /// Initial clock readings and drift rates.
    Clock,
}

impl Stream {
    const fn salt(self) -> u64 {
        match self {
            Self::Schedule => 0x5343_4845_4455_4c45,
            Self::Network => 0x4e45_5457_4f52_4b21,
            Self::Disk => 0x4449_534b_2144_4953,
            Self::Workload => 0x574f_524b_4c4f_4144,
            Self::Faults => 0x4641_554c_5453_2121,
            Self::Env => 0x454e_5645_4e56_2121,
            Self::Clock => 0x434c_4f43_4b43_4c4f,
        }
    }
}

/// A small, fast, seeded generator (splitmix64). Not cryptographically secure.
#[derive(Clone, Debug)]
pub struct Rng {
    state: u64,
}

/// Mixes 64 bits so that similar inputs give unrelated outputs.
pub(crate) const fn scramble(value: u64) -> u64 {
    let mut z = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl Rng {
    /// Creates the stream for the given `seed`, `purpose` and `index` (of a node, disk or client).
    #[must_use]
    pub const fn new(seed: u64, purpose: Stream, index: u64) -> Self {
        Self {
            state: scramble(scramble(seed ^ purpose.salt()) ^ scramble(index.wrapping_add(1))),
        }
    }

    /// Returns 64 random bits.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        let out = scramble(self.state);
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        out
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number in `low..=high`.
    ///
    /// # Panics
    /// Panics if `low > high`.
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
        if items.is_empty() {
            None
        } else {
            items.get(self.below(items.len() as u64) as usize)
        }
    }

    /// Shuffles `items` in place.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.below(last as u64 + 1) as usize;
            items.swap(last, other);
        }
    }

    /// Returns an independent generator seeded from this one.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self {
            state: self.next_u64(),
        }
    }
}
