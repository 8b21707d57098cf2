//! Seeded random numbers, with an independent stream for each purpose.

pub use test_support::Rng;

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
    /// Creates the stream for the given `seed` and `index` (of a node, disk or client).
    #[must_use]
    pub fn rng(self, seed: u64, index: u64) -> Rng {
        let mixed = scramble(seed ^ self.salt()) ^ scramble(index.wrapping_add(1));
        Rng::new(scramble(mixed))
    }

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

/// Mixes 64 bits so that similar inputs give unrelated outputs.
pub(crate) fn scramble(value: u64) -> u64 {
    Rng::new(value).next_u64()
}
