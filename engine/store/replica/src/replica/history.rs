//! What block recovery needs to know about a replica's past.

use super::file::TailRef;

/// What has happened to a replica since it was last finalized. This is kept only in memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct History {
    /// The most bytes that any stream has accepted. Other nodes may show them to readers, whether
    /// or not they were stored here.
    pub(crate) accepted: u64,
    /// Set while the replica may still lack what its pipeline received before it joined or resumed.
    pub(crate) is_catching_up: bool,
    /// Set if startup has proven that an RWR replica lost no flushed bytes.
    pub(crate) has_all_flushes: bool,
    /// After a restart, the offset from which a power failure may have torn the data.
    pub(crate) unsynced_from: Option<u64>,
    pub(crate) remnant: Option<Remnant>,
    /// Where an RWR replica ended when it was closed, if only damage kept it from being loaded as
    /// FINALIZED.
    pub(crate) closed_at: Option<DataEnd>,
    /// Whether block recovery has found damage.
    pub(crate) had_damage: bool,
}

impl History {
    /// Returns whether an RBW replica of `length` bytes has all that anyone can have read.
    pub(crate) fn is_complete(&self, length: u64) -> bool {
        length >= self.accepted && !self.is_catching_up
    }
}

/// The data that follows the verified prefix of an RWR replica. Only block recovery sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Remnant {
    pub(crate) end: DataEnd,
    /// Whether the prefix is known to end because of bit rot rather than a torn write.
    pub(crate) is_rot: bool,
}

/// The end of a replica's data on disk, including any damaged chunks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DataEnd {
    pub(crate) length: u64,
    /// The tail record that the data ends in, if any.
    pub(crate) tail: Option<TailRef>,
}
