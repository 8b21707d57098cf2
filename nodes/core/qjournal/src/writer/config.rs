//! Writer settings.

use alloc::string::String;
use alloc::vec::Vec;

/// Default for [`WriterConfig::max_in_flight`].
pub const BATCHES_MAX: usize = 8;

/// Settings for a [`super::Writer`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WriterConfig {
    /// The IDs of all JournalNodes (between 1 and 9 of them). [`super::Jn`] is an index into this
    /// list.
    pub journalnodes: Vec<String>,
    /// A claim that takes longer than this fails with [`super::Event::ClaimFailed`].
    pub claim_timeout_ms: u64,
    /// If a majority does not respond for this long, the writer emits [`super::Event::QuorumSlow`].
    pub slow_quorum_ms: u64,
    /// Maximum number of unacknowledged batches per JournalNode.
    pub max_in_flight: usize,
    /// The total size of the batches kept in memory for lagging JournalNodes, in bytes. Uncommitted
    /// batches may use at most half of this window. If they could fill the whole window, the first
    /// commit after a stall would immediately evict batches that a lagging node still needs.
    pub window_bytes: usize,
    /// Whether to resend missed batches to a JournalNode from memory. If disabled, the node is left
    /// out until the next segment, as in HDFS.
    pub catch_up: bool,
    /// How long an idle writer waits before sending its commit mark without a batch. The mark
    /// normally travels with the next batch, so without this, standbys would not see the last edit
    /// until another edit is written.
    pub mark_idle_ms: u64,
}

impl WriterConfig {
    /// Returns the maximum number of uncommitted bytes.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.window_bytes / 2
    }

    /// Creates a configuration with default settings for these JournalNodes.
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
