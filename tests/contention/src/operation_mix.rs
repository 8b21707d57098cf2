//! Selects the operations that clients use in a run.

/// The kinds of operations that clients use. Each run enables a random subset, because some
/// operations mask bugs in others. For example, removals can mask a lost file, but in a run without
/// removals by name, any file that vanishes indicates a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OperationMix {
    /// The number of paths that the clients share.
    pub names: u64,
    /// Whether clients delete and replace files by name.
    pub removes: bool,
    /// Whether clients truncate files.
    pub truncates: bool,
    /// Whether clients recover leases from writers that may still be active (`recoverLease`).
    pub recovers: bool,
    /// The maximum pause between operations, and between the parts of a write or read, in ms.
    pub pause_ms: u64,
    /// The block size in bytes.
    pub block_bytes: u64,
    /// How long a lease can go without renewal before another client may take over the file, in ms.
    pub soft_limit_ms: u64,
}

impl OperationMix {
    /// Derives a subset of operations from the bits of `random`.
    #[must_use]
    pub fn of(random: u64, block_bytes: u64, soft_limit_ms: u64) -> Self {
        let is_set = |bit: u32| random >> bit & 1 == 1;
        Self {
            names: 2 + random % 3,
            removes: is_set(8),
            truncates: is_set(9),
            recovers: is_set(10) && is_set(11),
            pause_ms: if is_set(12) { 100 } else { 1_000 },
            block_bytes,
            soft_limit_ms,
        }
    }
}
