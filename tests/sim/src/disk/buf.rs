//! Aligned I/O buffers, with a limit on their total size.

use bytes::Bytes;
use hadal_env::{ALIGN, DiskBuf, Label};
use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};
use test_support::{BufTracker, GARBAGE};

/// Limits the total size of the buffers that one process holds. It is shared through an `Arc`
/// because buffers can be dropped on any thread.
#[derive(Debug)]
pub(crate) struct Pool {
    bound: usize,
    used: AtomicUsize,
    waiting: Mutex<Vec<Waker>>,
}

impl Pool {
    pub(crate) fn new(bound: usize) -> Arc<Self> {
        Arc::new(Self {
            bound,
            used: AtomicUsize::new(0),
            waiting: Mutex::default(),
        })
    }

    /// Waits until `size` more bytes fit within the limit. A buffer that is larger than the whole
    /// limit is handed out once no other buffers are in use.
    pub(crate) async fn take(self: &Arc<Self>, size: usize) -> SimBuf {
        poll_fn(|cx| {
            let used = self.used.load(Ordering::Relaxed);
            if used == 0 || used + size <= self.bound {
                self.used.store(used + size, Ordering::Relaxed);
                return Poll::Ready(());
            }
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.retain(|other| !other.will_wake(cx.waker()));
            waiting.push(cx.waker().clone());
            Poll::Pending
        })
        .await;
        SimBuf::new(size, Some(Arc::clone(self)), BufTracker::default())
    }

    fn release(&self, size: usize) {
        self.used.fetch_sub(size, Ordering::Relaxed);
        let waiting =
            std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        for waker in waiting {
            waker.wake();
        }
    }
}

thread_local! {
    /// Memory from dropped buffers. It is refilled with `GARBAGE` and reused to avoid allocations.
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

const SPARE_MAX: usize = 64;

/// A buffer aligned to [`ALIGN`]. New buffers are filled with a fixed pattern, so code that relies
/// on their initial contents fails deterministically.
pub struct SimBuf {
    memory: Vec<u8>,
    start: usize,
    size: usize,
    /// The byte range that may no longer contain `GARBAGE`.
    dirty: Range<usize>,
    /// `None` for a write buffer, since those have their own limit.
    pool: Option<Arc<Pool>>,
    tracker: BufTracker,
}

impl SimBuf {
    pub(super) fn new(size: usize, pool: Option<Arc<Pool>>, tracker: BufTracker) -> Self {
        let required = size + ALIGN;
        let spare = SPARE.with_borrow_mut(|spare| {
            let index = spare
                .iter()
                .position(|memory| memory.len() >= required && memory.len() <= required * 2)?;
            Some(spare.swap_remove(index))
        });
        let memory = spare.unwrap_or_else(|| vec![GARBAGE; required]);
        let start = memory.as_ptr().align_offset(ALIGN);
        Self {
            memory,
            start,
            size,
            dirty: 0..0,
            pool,
            tracker,
        }
    }

    /// Calls `read` to fill `range` of the buffer. `read` must write from the start of the slice
    /// and return the number of bytes written.
    pub(super) fn fill<E>(
        &mut self,
        range: Range<usize>,
        read: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<usize, E> {
        let (start, size) = (self.start, self.size);
        let from = range.start;
        self.tracker.lend(&self.memory[start..], range.clone());
        let count = read(&mut self.memory[start..start + size][range])?;
        self.mark_dirty(from..from + count);
        Ok(count)
    }

    fn mark_dirty(&mut self, range: Range<usize>) {
        self.dirty = if self.dirty.is_empty() {
            range
        } else {
            self.dirty.start.min(range.start)..self.dirty.end.max(range.end)
        };
    }
}

impl Drop for SimBuf {
    fn drop(&mut self) {
        self.tracker.release(&self.memory[self.start..]);
        let mut memory = std::mem::take(&mut self.memory);
        memory[self.start..][self.dirty.clone()].fill(GARBAGE);
        // Thread-local storage may already be destroyed during thread exit, in which case the
        // memory is simply freed.
        let _ = SPARE.try_with(|spare| {
            if let Ok(mut spare) = spare.try_borrow_mut() {
                // Large buffers are the most expensive to allocate, so keep them and evict the
                // smallest buffer.
                if spare.len() >= SPARE_MAX
                    && let Some(smallest) = (0..spare.len()).min_by_key(|at| spare[*at].len())
                {
                    spare.swap_remove(smallest);
                }
                spare.push(memory);
            }
        });
        if let Some(pool) = &self.pool {
            pool.release(self.size);
        }
    }
}

impl fmt::Debug for SimBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimBuf({})", self.size)
    }
}

impl AsRef<[u8]> for SimBuf {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.size]
    }
}

impl AsMut<[u8]> for SimBuf {
    fn as_mut(&mut self) -> &mut [u8] {
        self.range_mut(0..self.size)
    }
}

impl DiskBuf for SimBuf {
    fn share(&mut self, range: Range<usize>) -> Bytes {
        self.tracker
            .share(&self.memory[self.start..][..self.size], range)
    }

    fn range_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        self.tracker
            .lend(&self.memory[self.start..][..self.size], range.clone());
        self.mark_dirty(range.clone());
        &mut self.memory[self.start..][range]
    }

    fn is_write_buffer(&self) -> bool {
        self.tracker.is_write_buffer()
    }

    fn publish(&mut self, label: &Label) {
        self.tracker
            .set_label(&self.memory[self.start..][..self.size], Some(*label));
    }

    fn retract(&mut self) {
        self.tracker
            .set_label(&self.memory[self.start..][..self.size], None);
    }
}
