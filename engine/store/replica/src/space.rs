//! Disk space accounting.

use hadal_env::Space;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Tracks the space on one disk. A DataNode that serves several block pools has one store per pool,
/// all on the same disks. The stores share clones of one `DiskSpace`, so that no two of them
/// reserve the same space.
#[derive(Clone, Debug, Default)]
pub struct DiskSpace(Arc<Account>);

#[derive(Debug, Default)]
struct Account {
    capacity: AtomicU64,
    available: AtomicU64,
    /// Bytes allocated since `available` was last read from the file system.
    allocated: AtomicU64,
    used: AtomicU64,
    reserved: AtomicU64,
}

impl DiskSpace {
    /// Records the capacity and available space reported by the file system.
    pub(crate) fn set(&self, space: Space) {
        self.0.capacity.store(space.capacity, Relaxed);
        self.0.available.store(space.available, Relaxed);
        self.0.allocated.store(0, Relaxed);
    }

    pub(crate) fn capacity(&self) -> u64 {
        self.0.capacity.load(Relaxed)
    }

    /// Returns the number of bytes that replicas can still reserve.
    ///
    /// * `min_free`: the number of bytes that must stay free on the disk.
    /// * `limit`: the maximum number of bytes that replicas may use.
    /// * `free`: the number of bytes that are already allocated but unused.
    pub(crate) fn remaining(&self, min_free: u64, limit: u64, free: u64) -> u64 {
        let claimed = min_free + self.0.allocated.load(Relaxed) + self.reserved();
        let unclaimed = self.0.available.load(Relaxed).saturating_sub(claimed);
        let limit = limit.saturating_sub(self.used() + self.reserved());
        (unclaimed + free).min(limit)
    }

    /// Records that `bytes` bytes were allocated from the file system.
    pub(crate) fn took(&self, bytes: u64) {
        self.0.allocated.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn reserved(&self) -> u64 {
        self.0.reserved.load(Relaxed)
    }

    pub(crate) fn reserve(&self, bytes: u64) {
        self.0.reserved.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn release(&self, bytes: u64) {
        subtract(&self.0.reserved, bytes);
    }

    /// Bytes used by replicas.
    pub(crate) fn used(&self) -> u64 {
        self.0.used.load(Relaxed)
    }

    pub(crate) fn use_bytes(&self, bytes: u64) {
        self.0.used.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn free_bytes(&self, bytes: u64) {
        subtract(&self.0.used, bytes);
    }
}

/// Subtracts `bytes`, saturating at zero.
pub(crate) fn subtract(from: &AtomicU64, bytes: u64) {
    let decrement = |value: u64| Some(value.saturating_sub(bytes));
    // This cannot fail, because `decrement` always returns `Some`.
    let _ = from.fetch_update(Relaxed, Relaxed, decrement);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_on_one_disk_do_not_reserve_the_same_space() {
        let (first, second) = {
            let space = DiskSpace::default();
            (space.clone(), space)
        };
        first.set(Space {
            capacity: 1_000,
            available: 800,
            free_inodes: None,
        });
        first.reserve(300);
        assert_eq!(second.remaining(100, u64::MAX, 0), 400);
        // Turn the reservation into an allocation.
        first.release(300);
        first.took(300);
        first.use_bytes(300);
        assert_eq!(second.remaining(100, u64::MAX, 0), 400);
        assert_eq!(
            second.remaining(100, 350, 0),
            50,
            "the limit applies to both stores combined"
        );
        second.set(Space {
            capacity: 1_000,
            available: 500,
            free_inodes: None,
        });
        assert_eq!(first.remaining(100, u64::MAX, 0), 400);
    }
}
