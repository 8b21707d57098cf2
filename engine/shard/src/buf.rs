//! An I/O buffer, parts of which can be shared while the rest is still being filled.

use crate::pool::PoolLease;
use crate::write_buffers::ArenaLease;
use bytes::Bytes;
use hadal_env::{DiskBuf, Label};
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;
use std::{fmt, mem, slice};

/// Keeps a buffer's memory mapped and reserved, and returns it on drop.
pub(crate) enum Lease {
    Pool(PoolLease),
    Arena(ArenaLease),
}

/// Moves a lease to the heap only when its buffer is first shared.
enum Holder {
    Sole(Lease),
    Shared(Arc<Lease>),
    Moving,
}

impl Holder {
    fn lease(&self) -> &Lease {
        match self {
            Self::Sole(lease) => lease,
            Self::Shared(lease) => lease,
            Self::Moving => unreachable!("`share` puts the lease back"),
        }
    }

    fn share(&mut self) -> Arc<Lease> {
        let lease = match mem::replace(self, Self::Moving) {
            Self::Sole(lease) => Arc::new(lease),
            Self::Shared(lease) => lease,
            Self::Moving => unreachable!("`share` puts the lease back"),
        };
        *self = Self::Shared(Arc::clone(&lease));
        lease
    }
}

/// A buffer from a [`crate::Pool`] or from [`crate::TmpfsBuffers`], suitable for direct I/O. It can
/// be dropped on any thread.
pub struct ShardBuf {
    start: NonNull<u8>,
    bytes: usize,
    /// Covers every [`FrozenPart`]. No mutable reference to these bytes is ever created again.
    frozen: Range<usize>,
    holder: Holder,
}

// SAFETY: Others can only read the frozen bytes, which never change. A lease is `Send` and `Sync`.
unsafe impl Send for ShardBuf {}
// SAFETY: A shared reference allows only reading the bytes.
unsafe impl Sync for ShardBuf {}

impl ShardBuf {
    /// # Safety
    /// The `bytes` bytes at `start` must be initialized and writable, and nothing else may access
    /// or unmap them until `lease` is dropped.
    pub(crate) unsafe fn new(start: NonNull<u8>, bytes: usize, lease: Lease) -> Self {
        Self {
            start,
            bytes,
            frozen: 0..0,
            holder: Holder::Sole(lease),
        }
    }

    fn arena_lease(&self) -> Option<&ArenaLease> {
        match self.holder.lease() {
            Lease::Arena(lease) => Some(lease),
            Lease::Pool(_) => None,
        }
    }

    /// A stalled peer holds on to what it is sent, and must not be able to pin the whole pool.
    fn is_scarce(&self) -> bool {
        matches!(self.holder.lease(), Lease::Pool(lease) if lease.is_scarce())
    }

    fn part(&self, range: &Range<usize>) -> NonNull<[u8]> {
        assert!(
            range.start <= range.end && range.end <= self.bytes,
            "{range:?} is not within a buffer of {} bytes",
            self.bytes
        );
        // SAFETY: The offset is within the buffer, as asserted.
        NonNull::slice_from_raw_parts(unsafe { self.start.add(range.start) }, range.len())
    }
}

impl AsRef<[u8]> for ShardBuf {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: The memory is valid (see `new`), and writing requires `&mut self`.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.bytes) }
    }
}

impl AsMut<[u8]> for ShardBuf {
    fn as_mut(&mut self) -> &mut [u8] {
        self.range_mut(0..self.bytes)
    }
}

impl DiskBuf for ShardBuf {
    fn share(&mut self, range: Range<usize>) -> Bytes {
        let part = self.part(&range);
        if range.is_empty() {
            return Bytes::new();
        }
        // Freeze even what is copied, so that a caller's mistake does not depend on the load.
        self.frozen = if self.frozen.is_empty() {
            range.clone()
        } else {
            self.frozen.start.min(range.start)..self.frozen.end.max(range.end)
        };
        if self.is_scarce() {
            return Bytes::copy_from_slice(&self.as_ref()[range]);
        }
        let _lease = self.holder.share();
        Bytes::from_owner(FrozenPart { part, _lease })
    }

    fn into_bytes(self, range: Range<usize>) -> Bytes {
        if self.is_scarce() {
            return Bytes::copy_from_slice(&self.as_ref()[range]);
        }
        Bytes::from_owner(self).slice(range)
    }

    fn range_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        assert!(
            range.start.max(self.frozen.start) >= range.end.min(self.frozen.end),
            "{range:?} overlaps the shared bytes {:?}",
            self.frozen
        );
        // SAFETY: The memory is valid (see `new`). The reference covers no frozen byte, and all
        // other bytes are reachable only through `self`, which is borrowed exclusively.
        unsafe { self.part(&range).as_mut() }
    }

    fn is_write_buffer(&self) -> bool {
        self.arena_lease().is_some()
    }

    fn publish(&mut self, label: &Label) {
        let lease = self.arena_lease();
        let lease = lease.expect("only a write buffer can be published");
        lease.record().publish(label, self.bytes);
    }

    fn retract(&mut self) {
        if let Some(lease) = self.arena_lease() {
            lease.record().retract();
        }
    }
}

impl Drop for ShardBuf {
    fn drop(&mut self) {
        if let Some(label) = self.arena_lease().and_then(|it| it.record().label()) {
            let bytes = self.share(0..self.bytes);
            let lease = self.arena_lease().expect("the buffer has a label");
            lease.keep_as_leftover(label, bytes);
        }
    }
}

impl fmt::Debug for ShardBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardBuf")
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

/// Bytes that [`DiskBuf::share`] has handed out.
struct FrozenPart {
    part: NonNull<[u8]>,
    _lease: Arc<Lease>,
}

// SAFETY: The bytes never change, and a lease is `Send` and `Sync`.
unsafe impl Send for FrozenPart {}

impl AsRef<[u8]> for FrozenPart {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: The lease keeps the memory valid, and `range_mut` refuses frozen bytes.
        unsafe { self.part.as_ref() }
    }
}
