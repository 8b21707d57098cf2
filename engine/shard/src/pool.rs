//! A shard's bounded pool of aligned, reusable I/O buffers, backed by huge pages.
//!
//! This is a slab allocator. Each slab is one huge page, divided into buffers of a single size
//! class. Once all its buffers are free, a slab can be reassigned to another class. If the mapped
//! memory exceeds the bound, the slab can be returned to the kernel instead.

use crate::buf::{Lease, ShardBuf};
use crate::region::{HUGE_BYTES, Region};
use futures_util::future::{Either, select};
use hadal_env::ALIGN;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::fmt;
use std::pin::pin;
use std::ptr::NonNull;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The number of extra pages, beyond the pool's bound, that are reserved for single-page buffers
/// such as headers and records. A task that holds a large buffer often needs a small one before it
/// can write the large one to disk. If that request had to wait for other large buffers to be
/// freed, the tasks could deadlock.
const RESERVED_PAGES: usize = 64;

/// Size classes, in bytes. Larger buffers get a dedicated memory mapping.
pub(crate) const CLASSES: [usize; 5] = [ALIGN, 64 << 10, 256 << 10, 1 << 20, HUGE_BYTES];

/// A pool of I/O buffers. Each shard has one, and clones share it.
///
/// The bound applies to the buffers in use, each of which is charged the full size of its class.
/// Mapped memory can temporarily exceed the bound, because a slab cannot be reassigned to another
/// class while any of its buffers is in use.
#[derive(Clone)]
pub struct Pool {
    shared: Arc<PoolInner>,
    /// See [`Self::with_reserve`].
    reserve: Option<Arc<Budget>>,
}

struct PoolInner {
    bound_bytes: usize,
    budget: Arc<Budget>,
    slabs: Mutex<Slabs>,
}

/// A limit on the buffers in use.
struct Budget {
    /// One permit per free page ([`ALIGN`] bytes). Permits are granted in FIFO order, so that small
    /// requests cannot starve a large one.
    pages: Semaphore,
    /// One permit for each free page in the reserve ([`RESERVED_PAGES`]).
    reserved: Semaphore,
}

impl Budget {
    fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            pages: Semaphore::new(bytes / ALIGN),
            reserved: Semaphore::new(RESERVED_PAGES),
        })
    }

    /// Takes `pages` from this budget. Also returns whether it took one of the reserved pages.
    async fn charge(self: &Arc<Self>, pages: u32) -> (Arc<Self>, bool) {
        let (permit, reserved) = if pages == 1 {
            let regular_page = pin!(self.pages.acquire());
            match select(regular_page, pin!(self.reserved.acquire())).await {
                Either::Left((permit, _)) => (permit, false),
                Either::Right((permit, _)) => (permit, true),
            }
        } else {
            (self.pages.acquire_many(pages).await, false)
        };
        permit.expect("the semaphore is never closed").forget();
        (Arc::clone(self), reserved)
    }
}

/// One huge page, divided into buffers of a single size class.
struct Slab {
    region: Region,
    class: usize,
    free: Vec<usize>,
}

impl Slab {
    fn new(region: Region, class: usize) -> Self {
        let free = (0..HUGE_BYTES / CLASSES[class]).rev().collect();
        Self {
            region,
            class,
            free,
        }
    }

    fn is_unused(&self) -> bool {
        self.free.len() == HUGE_BYTES / CLASSES[self.class]
    }
}

#[derive(Default)]
pub(crate) struct Slabs {
    /// All slabs, by index. An entry is `None` if its slab was returned to the kernel.
    slabs: Vec<Option<Slab>>,
    /// Indexes of the `None` entries, which new slabs reuse.
    vacant_indexes: Vec<usize>,
    /// Indexes of the slabs that have a free buffer, by class. The slab with the lowest index is
    /// used first, so that the other slabs drain and can be freed.
    available_slabs: [BTreeSet<usize>; CLASSES.len()],
    /// Indexes of the slabs whose buffers are all free.
    unused: BTreeSet<usize>,
    mapped_bytes: usize,
}

impl Slabs {
    /// Adds a slab for [`Self::take_mapped`]. Slabs are numbered in the order of these calls.
    pub(crate) fn push(&mut self, region: Region) {
        let (index, class) = (self.slabs.len(), CLASSES.len() - 1);
        self.slabs.push(Some(Slab::new(region, class)));
        self.available_slabs[class].insert(index);
        self.unused.insert(index);
        self.mapped_bytes += HUGE_BYTES;
    }

    /// Like [`Self::take`], but never maps more memory.
    pub(crate) fn take_mapped(&mut self, class: usize) -> Option<(usize, usize, NonNull<u8>)> {
        let has_room = !self.available_slabs[class].is_empty() || !self.unused.is_empty();
        has_room.then(|| self.take(class, self.mapped_bytes))
    }

    /// Reserves a buffer, and returns its slab, its slot in that slab, and its address.
    fn take(&mut self, class: usize, bound_bytes: usize) -> (usize, usize, NonNull<u8>) {
        let index = match self.available_slabs[class].first() {
            Some(index) => *index,
            None => self.add_slab(class, bound_bytes),
        };
        let slab = self.slabs[index].as_mut().expect("a listed slab exists");
        let slot = slab.free.pop().expect("a listed slab has a free buffer");
        if slab.free.is_empty() {
            self.available_slabs[class].remove(&index);
        }
        self.unused.remove(&index);
        (index, slot, slab.region.at(slot * CLASSES[class]))
    }

    /// Creates a slab for `class`. Maps new memory, or reassigns an unused slab from another class
    /// if the mapped memory has reached the bound.
    fn add_slab(&mut self, class: usize, bound_bytes: usize) -> usize {
        let full = self.mapped_bytes + HUGE_BYTES > bound_bytes;
        let index = match self.unused.first() {
            Some(index) if full => {
                let index = *index;
                let old = self.slabs[index].take().expect("an unused slab exists");
                self.available_slabs[old.class].remove(&index);
                self.slabs[index] = Some(Slab::new(old.region, class));
                index
            }
            _ => {
                self.mapped_bytes += HUGE_BYTES;
                let slab = Some(Slab::new(Region::map(HUGE_BYTES), class));
                if let Some(index) = self.vacant_indexes.pop() {
                    self.slabs[index] = slab;
                    index
                } else {
                    self.slabs.push(slab);
                    self.slabs.len() - 1
                }
            }
        };
        self.available_slabs[class].insert(index);
        self.unused.insert(index);
        index
    }

    pub(crate) fn release(&mut self, index: usize, slot: usize, bound_bytes: usize) {
        let slab = self.slabs[index]
            .as_mut()
            .expect("a slab outlives its buffers");
        slab.free.push(slot);
        let (class, unused) = (slab.class, slab.is_unused());
        self.available_slabs[class].insert(index);
        if unused {
            self.unused.insert(index);
            if self.mapped_bytes > bound_bytes {
                self.available_slabs[class].remove(&index);
                self.unused.remove(&index);
                self.slabs[index] = None;
                self.vacant_indexes.push(index);
                self.mapped_bytes -= HUGE_BYTES;
            }
        }
    }
}

impl Pool {
    /// Creates a pool that hands out at most `bound_bytes` at a time. The minimum bound is one huge
    /// page (2 MiB).
    #[must_use]
    pub fn new(bound_bytes: usize) -> Self {
        let bound_bytes = bound_bytes.max(HUGE_BYTES) / ALIGN * ALIGN;
        let shared = PoolInner {
            bound_bytes,
            budget: Budget::new(bound_bytes),
            slabs: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            reserve: None,
        }
    }

    /// Returns a handle that can take up to `bytes` beyond the bound while the pool is exhausted.
    /// Only the handle's clones share this reserve, and [`Self::used_bytes`] does not count it.
    #[must_use]
    pub fn with_reserve(&self, bytes: usize) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            reserve: Some(Budget::new(bytes)),
        }
    }

    /// Returns a buffer of `capacity` bytes, rounded up to [`ALIGN`], waiting if the pool is at its
    /// bound. The buffer is never empty. Requests are served in order, except that single-page
    /// requests can also use a small reserve. Cancel-safe.
    ///
    /// # Panics
    /// Panics if `capacity` exceeds the bound, because the call would otherwise wait forever.
    pub async fn buf(&self, capacity: usize) -> ShardBuf {
        let bound_bytes = self.shared.bound_bytes;
        let bytes = capacity
            .max(1)
            .checked_next_multiple_of(ALIGN)
            .filter(|bytes| *bytes <= bound_bytes);
        let Some(bytes) = bytes else {
            panic!(
                "requested a {capacity}-byte buffer from a pool limited to {bound_bytes} bytes: raise the shard's buffer pool size"
            );
        };
        let class = CLASSES.iter().position(|size| *size >= bytes);
        let charged = class.map_or(bytes, |class| CLASSES[class]);
        let pages = u32::try_from(charged / ALIGN).expect("a buffer is less than 16 TiB");
        let shared = pin!(self.shared.budget.charge(pages));
        let (budget, reserved) = match &self.reserve {
            Some(reserve) => {
                select(shared, pin!(reserve.charge(pages)))
                    .await
                    .factor_first()
                    .0
            }
            None => shared.await,
        };
        let (start, backing) = match class {
            Some(class) => {
                let (slab, slot, start) = self.shared.slabs().take(class, bound_bytes);
                (start, Backing::Slab { slab, slot })
            }
            None => {
                let region = Region::map(bytes);
                (region.at(0), Backing::Dedicated(region))
            }
        };
        let lease = PoolLease {
            charged,
            reserved,
            budget,
            backing,
            pool: Arc::clone(&self.shared),
        };
        // SAFETY: The kernel zeroed the memory when it was mapped. The lease keeps it mapped, and
        // the pool does not hand it out again until the lease is dropped.
        unsafe { ShardBuf::new(start, bytes, Lease::Pool(lease)) }
    }

    /// The maximum number of bytes that can be in use at once.
    #[must_use]
    pub fn bound_bytes(&self) -> usize {
        self.shared.bound_bytes
    }

    /// The number of bytes currently in use.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        let reserved = RESERVED_PAGES - self.shared.budget.reserved.available_permits();
        let free_bytes = self.shared.budget.pages.available_permits() * ALIGN;
        self.shared.bound_bytes - free_bytes + reserved * ALIGN
    }

    /// The bytes mapped for size classes, both used and free. This excludes larger buffers, which
    /// are mapped only while in use.
    #[must_use]
    pub fn mapped_bytes(&self) -> usize {
        self.shared.slabs().mapped_bytes
    }
}

impl PoolInner {
    fn slabs(&self) -> MutexGuard<'_, Slabs> {
        self.slabs.lock()
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("used_bytes", &self.used_bytes())
            .field("bound_bytes", &self.bound_bytes())
            .finish_non_exhaustive()
    }
}

/// The origin of a buffer's memory, which determines how it is released.
enum Backing {
    Slab { slab: usize, slot: usize },
    Dedicated(Region),
    Released,
}

/// Reserves one buffer of a [`Pool`].
pub(crate) struct PoolLease {
    /// The bytes charged against the bound, which is the size of the buffer's class.
    charged: usize,
    /// Whether this buffer uses one of the reserved pages.
    reserved: bool,
    budget: Arc<Budget>,
    backing: Backing,
    pool: Arc<PoolInner>,
}

impl PoolLease {
    /// Returns whether half of the pool is in use, or this buffer comes from a reserve.
    pub(crate) fn is_scarce(&self) -> bool {
        self.reserved
            || !Arc::ptr_eq(&self.budget, &self.pool.budget)
            || self.budget.pages.available_permits() * ALIGN <= self.pool.bound_bytes / 2
    }
}

impl Drop for PoolLease {
    fn drop(&mut self) {
        // Return the memory before releasing the permits. A task that acquires the permits will try
        // to take the memory immediately.
        match std::mem::replace(&mut self.backing, Backing::Released) {
            Backing::Slab { slab, slot } => {
                self.pool.slabs().release(slab, slot, self.pool.bound_bytes)
            }
            Backing::Dedicated(region) => drop(region),
            Backing::Released => {}
        }
        if self.reserved {
            self.budget.reserved.add_permits(1);
        } else {
            self.budget.pages.add_permits(self.charged / ALIGN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use hadal_env::DiskBuf;

    fn buf_now(pool: &Pool, bytes: usize) -> ShardBuf {
        pool.buf(bytes).now_or_never().expect("the pool has room")
    }

    #[test]
    fn buffers_are_aligned_and_rounded_up() {
        let pool = Pool::new(64 << 20);
        for (requested, expected) in [
            (0, 4096),
            (1, 4096),
            (4096, 4096),
            (4097, 8192),
            (70_000, 73_728),
            (1 << 20, 1 << 20),
            (5 << 20, 5 << 20),
        ] {
            let mut buf = buf_now(&pool, requested);
            assert_eq!(buf.as_ref().len(), expected);
            assert_eq!(buf.as_ref().as_ptr().align_offset(ALIGN), 0);
            buf.as_mut().fill(0xA5);
            assert!(buf.as_ref().iter().all(|byte| *byte == 0xA5));
        }
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn buffers_in_use_never_overlap() {
        let pool = Pool::new(16 << 20);
        let sizes = [4096, 65536, 4096, 1 << 20, 8192, 3 << 20, 200_000];
        let mut bufs: Vec<_> = sizes
            .iter()
            .cycle()
            .take(21)
            .map_while(|bytes| pool.buf(*bytes).now_or_never())
            .collect();
        for (index, buf) in bufs.iter_mut().enumerate() {
            buf.as_mut().fill(u8::try_from(index).unwrap());
        }
        for (index, buf) in bufs.iter().enumerate() {
            assert!(
                buf.as_ref().iter().all(|byte| usize::from(*byte) == index),
                "buffer {index} was overwritten"
            );
        }
    }

    #[test]
    fn stuck_disks_cannot_take_the_reserve_of_another() {
        let pool = Pool::new(4 << 20);
        let [first, second, healthy] = [(); 3].map(|()| pool.with_reserve(2 << 20));
        let exhaust = |pool: &Pool, bytes| -> Vec<_> {
            std::iter::from_fn(|| pool.buf(bytes).now_or_never()).collect()
        };
        let _stuck = [first, second].map(|it| (exhaust(&it, 1 << 20), exhaust(&it, 1)));
        for _ in 0..2 {
            let large = exhaust(&healthy, 1 << 20);
            assert_eq!(
                (large.len(), exhaust(&healthy, 1).len()),
                (2, RESERVED_PAGES)
            );
        }
    }

    #[test]
    fn shared_bytes_hold_their_buffer() {
        let pool = Pool::new(4 << 20);
        let mut buf = buf_now(&pool, 65536);
        buf.as_mut().fill(1);
        let shared = buf.share(10..20);
        assert_eq!(shared.as_ptr(), buf.as_ref()[10..].as_ptr());
        for range in [0..10, 15..15, 20..65536] {
            buf.range_mut(range).fill(2);
        }
        drop(buf);
        assert_eq!((&shared[..], pool.used_bytes()), (&[1; 10][..], 65536));
        drop(shared);
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn scarce_buffers_are_copied_instead_of_shared() {
        let pool = Pool::new(2 << 20).with_reserve(8 << 20);
        let is_copied = |mut buf: ShardBuf| buf.share(0..1).as_ptr() != buf.as_ref().as_ptr();
        let (whole_pool, from_reserve) = (buf_now(&pool, 2 << 20), buf_now(&pool, 65536));
        assert!(is_copied(whole_pool));
        assert!(is_copied(from_reserve));
    }

    #[test]
    fn stalled_readers_pin_at_most_half_of_the_pool() {
        let pool = Pool::new(8 << 20);
        let _parts = [(); 20].map(|()| buf_now(&pool, 1 << 20).into_bytes(0..1));
        assert_eq!(pool.used_bytes(), 3 << 20);
    }

    #[test]
    #[should_panic(expected = "overlaps the shared bytes 0..30")]
    fn bytes_between_shared_ranges_are_frozen() {
        let mut buf = buf_now(&Pool::new(4 << 20), 1);
        drop((buf.share(20..30), buf.share(0..10)));
        buf.range_mut(12..13);
    }

    #[test]
    fn freed_buffer_is_reused() {
        let pool = Pool::new(8 << 20);
        let first = buf_now(&pool, 65536).as_ref().as_ptr();
        assert_eq!(buf_now(&pool, 65536).as_ref().as_ptr(), first);
        assert_eq!(pool.mapped_bytes(), HUGE_BYTES);
    }

    #[test]
    fn slabs_are_reassigned_at_the_bound() {
        let pool = Pool::new(4 << 20);
        let small: Vec<_> = (0..1024).map(|_| buf_now(&pool, 4096)).collect();
        assert_eq!(pool.used_bytes(), pool.bound_bytes());
        drop(small);
        let large: Vec<_> = (0..4).map(|_| buf_now(&pool, 1 << 20)).collect();
        assert_eq!(pool.mapped_bytes(), 4 << 20);
        drop(large);
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn memory_above_the_bound_goes_back_to_the_kernel() {
        let pool = Pool::new(4 << 20);
        // Keep one small buffer in each of the two slabs, so that the large buffer needs a third
        // slab.
        let mut small: Vec<_> = (0..1024).map(|_| buf_now(&pool, 4096)).collect();
        let kept = (small.remove(0), small.pop());
        drop(small);
        let large = buf_now(&pool, 1 << 20);
        assert_eq!(pool.mapped_bytes(), 6 << 20);
        drop((kept, large));
        assert_eq!(pool.mapped_bytes(), 4 << 20);
    }

    #[test]
    fn requests_wait_at_the_bound_and_are_served_in_order() {
        let pool = Pool::new(4 << 20);
        let held = (buf_now(&pool, 2 << 20), buf_now(&pool, 2 << 20));
        let mut large = Box::pin(pool.buf(2 << 20));
        let mut small = Box::pin(pool.buf(8192));
        assert!((&mut large).now_or_never().is_none());
        assert!((&mut small).now_or_never().is_none());
        drop(held.0);
        let large = (&mut large)
            .now_or_never()
            .expect("the first request in line should be served");
        assert!((&mut small).now_or_never().is_none());
        drop(large);
        assert!((&mut small).now_or_never().is_some());
        drop(held.1);
        assert_eq!(pool.used_bytes(), 0);
    }

    /// Single pages are still available when the pool is at its bound and other tasks are waiting
    /// for large buffers.
    #[test]
    fn single_pages_remain_available_at_the_bound() {
        let pool = Pool::new(4 << 20);
        let held: Vec<_> = (0..4).map(|_| buf_now(&pool, 1 << 20)).collect();
        let mut large = Box::pin(pool.buf(1 << 20));
        assert!((&mut large).now_or_never().is_none());
        let pages: Vec<_> = (0..RESERVED_PAGES).map(|_| buf_now(&pool, 100)).collect();
        assert!(
            pool.buf(100).now_or_never().is_none(),
            "the reserve should be exhausted"
        );
        assert_eq!(pool.used_bytes(), (4 << 20) + RESERVED_PAGES * ALIGN);
        drop(pages);
        assert_eq!(pool.used_bytes(), 4 << 20);
        drop(buf_now(&pool, 4096));
        drop(held);
        assert!((&mut large).now_or_never().is_some());
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    #[should_panic(expected = "raise the shard's buffer pool")]
    fn request_larger_than_the_bound_panics() {
        drop(Pool::new(4 << 20).buf(5 << 20).now_or_never());
    }
}
