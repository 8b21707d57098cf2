//! Settings of a writer.

use alloc::string::String;
use alloc::vec::Vec;

/// Default for [`WriterConfig::max_in_flight`].
pub const BATCHES_MAX: usize = 8;

/// Settings of a [`super::Writer`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WriterConfig {
    /// Node ids of all JournalNodes, 1 to 9. [`super::Jn`] is an index into this list.
    pub journalnodes: Vec<String>,
    /// A claim that takes longer fails with [`super::Event::ClaimFailed`].
    pub claim_timeout_ms: u64,
    /// A majority that does not answer for this long is reported as [`super::Event::QuorumSlow`].
    pub slow_quorum_ms: u64,
    /// Most batches sent to one JournalNode and not acknowledged yet.
    pub max_in_flight: usize,
    /// Bytes of batches kept in memory for JournalNodes that lag. At most half of them may wait for a majority.
    /// Otherwise the commit that ends a stall would at once remove batches that a lagging node still needs.
    pub window_bytes: usize,
    /// Whether a JournalNode that missed batches is sent them again from memory. When off, it stays out until the next
    /// segment, as in HDFS.
    pub catch_up: bool,
    /// An idle writer sends its commit mark after this, so that standbys see the last edit without waiting for another
    /// one.
    pub mark_idle_ms: u64,
}

impl WriterConfig {
    /// Most bytes that may wait for a majority.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.window_bytes / 2
    }

    /// Defaults for these JournalNodes.
    #[must_use]
    pub fn new(journalnodes: Vec<String>) -> Self {
        Self {
            journalnodes,
            claim_timeout_ms: 20_000,
            slow_quorum_ms: 10_000,
            max_in_flight: BATCHES_MAX,
            window_bytes: 64 << 20,
            catch_up: true,
            mark_idle_ms: 5,
        }
    }
}
