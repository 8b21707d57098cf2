//! Memory that survives a crash of the process, but not a power failure.

use bytes::Bytes;
use std::path::Path;

/// The size of [`Label::content`], in bytes.
pub const LABEL_BYTES: usize = 80;

/// Tells the next process what a write buffer holds. See [`crate::DiskBuf::publish`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Label {
    /// The UUID of the storage that the bytes belong on.
    pub owner: u128,
    /// Has a meaning only to the owner.
    pub content: [u8; LABEL_BYTES],
}

/// A write buffer that was still published when it was dropped, or when its process died.
#[derive(Clone, Debug)]
pub struct Leftover {
    /// Identifies the buffer to [`WriteBuffers::discard`].
    pub key: u64,
    /// The last label that was published.
    pub label: Label,
    /// At least the buffer's whole capacity.
    pub bytes: Bytes,
}

/// A bounded supply of *write buffers*: I/O buffers of type `B` whose contents outlive the process.
/// All shards of a process see the same leftovers. No method waits for a disk.
pub trait WriteBuffers<B> {
    /// Returns an unpublished buffer of `capacity` bytes, rounded up to [`crate::ALIGN`], with
    /// unspecified contents. Returns `None` if none is free.
    fn take(&self, capacity: usize) -> Option<B>;

    /// Returns the leftovers of `owner`, in no particular order. They remain until they are
    /// discarded, even if this process crashes too.
    fn leftovers(&self, owner: u128) -> Vec<Leftover>;

    /// Frees a leftover.
    fn discard(&self, key: u64);

    /// Returns whether the next process would find a buffer that is published now. Makes no system
    /// call, and can lag by a second. Once `false`, it stays so.
    fn is_intact(&self) -> bool;

    /// Records that `owner` is about to use buffers. Returns a nonzero *nonce* that no other call
    /// returns, in this or any other process, or `None` if there are no buffers to take.
    fn claim(&self, owner: u128) -> Option<u64>;

    /// Returns the nonces that `owner` has claimed and not released, in this or an earlier process.
    /// A claim is lost along with its buffers, so finding it proves that no leftover is missing.
    fn claims(&self, owner: u128) -> Vec<u64>;

    /// Removes a claim.
    fn release(&self, owner: u128, nonce: u64);

    /// Returns the directory of this process's buffers, if they are in one.
    fn location(&self) -> Option<&Path> {
        None
    }

    /// Includes the [`Self::location`] of an earlier process in all later searches.
    fn search_also(&self, _location: &Path) {}
}
