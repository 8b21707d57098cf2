//! The model of write buffers that the in-memory disk and the simulator's disk share.
//!
//! A buffer owns its bytes, so the model keeps a mirror of them. A range that was lent out for
//! writing is mirrored at the buffer's next call, published or not. A leftover therefore shows
//! what the buffer really held, and a publication copies only what changed.

use bytes::Bytes;
use hadal_env::{Label, Leftover};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The byte that new buffers are filled with, so that code that relies on their contents fails.
pub const GARBAGE: u8 = 0xa5;

#[derive(Clone, Debug)]
struct Mirror {
    capacity: usize,
    /// Ends with the last byte that was written.
    bytes: Vec<u8>,
    label: Option<Label>,
    /// Whether a live process holds the buffer.
    is_held: bool,
}

#[derive(Clone, Default, Debug)]
struct Contents {
    limit: Option<usize>,
    mirrors: BTreeMap<u64, Mirror>,
    /// The last key or nonce.
    serial: u64,
    /// The number of the live process.
    process: u64,
    dies_at_publish: bool,
    /// The owner and nonce of each claim.
    claims: BTreeSet<(u128, u64)>,
    /// Whether the live process's buffers will vanish with it.
    is_removed: bool,
}

impl Contents {
    fn end_process(&mut self) {
        self.process += 1;
        if take(&mut self.is_removed) {
            self.mirrors.clear();
            self.claims.clear();
        }
        self.mirrors.retain(|_, mirror| {
            mirror.is_held = false;
            mirror.label.is_some()
        });
    }
}

/// One process's view of memory that survives its crash, but not a power failure. Once that process
/// has ended, neither the view nor its buffers change anything.
#[derive(Clone, Default, Debug)]
pub struct WriteMemory {
    contents: Arc<Mutex<Contents>>,
    process: u64,
}

impl WriteMemory {
    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_if_alive(&self) -> Option<MutexGuard<'_, Contents>> {
        Some(self.lock()).filter(|contents| contents.process == self.process)
    }

    /// Limits the total size of the buffers and leftovers, in bytes. With `None`, the default, the
    /// disk does not offer this memory, but its leftovers remain.
    pub fn set_limit(&self, limit: Option<usize>) {
        self.lock().limit = limit;
    }

    /// Returns whether the disk offers this memory.
    pub fn is_offered(&self) -> bool {
        self.lock().limit.is_some()
    }

    /// Returns whether this view's process is still running.
    pub fn is_alive(&self) -> bool {
        self.lock_if_alive().is_some()
    }

    /// Ends this view's process, which turns its published buffers into leftovers.
    pub fn end_process(&self) {
        if let Some(mut contents) = self.lock_if_alive() {
            contents.end_process();
        }
    }

    /// Ends the process just before its next label would take effect.
    pub fn end_process_at_next_publish(&self) {
        self.lock().dies_at_publish = true;
    }

    /// Ends this view's process, and returns the view of its successor.
    #[must_use]
    pub fn next_process(&self) -> Self {
        self.end_process();
        Self {
            contents: Arc::clone(&self.contents),
            process: self.lock().process,
        }
    }

    /// Returns an independent copy of what the next process would find. If a buffer is still held,
    /// the copy lacks what was written to it since its last call.
    pub(crate) fn fork(&self) -> Self {
        let copy = Self {
            contents: Arc::new(Mutex::new(self.lock().clone())),
            process: self.process,
        };
        copy.next_process()
    }

    /// Loses all leftovers and claims, as a power failure does.
    pub fn erase(&self) {
        let mut contents = self.lock();
        contents.mirrors.retain(|_, mirror| mirror.is_held);
        contents.claims.clear();
    }

    /// Lets the live process keep its buffers, but hides them from the next one.
    pub fn remove_file(&self) {
        self.lock().is_removed = true;
    }

    /// Implements [`hadal_env::WriteBuffers::is_intact`].
    pub fn is_intact(&self) -> bool {
        !self.lock().is_removed
    }

    /// Returns what would be left over if the process crashed now.
    pub fn published(&self) -> Vec<Leftover> {
        self.select(|_, _| true)
    }

    fn select(&self, is_wanted: impl Fn(&Mirror, &Label) -> bool) -> Vec<Leftover> {
        let copy = |(&key, mirror): (&u64, &Mirror)| {
            let label = mirror.label.filter(|label| is_wanted(mirror, label))?;
            let mut bytes = mirror.bytes.clone();
            bytes.resize(mirror.capacity, GARBAGE);
            let bytes = bytes.into();
            Some(Leftover { key, label, bytes })
        };
        // Newest first, so that code that expects the order of writing fails.
        self.lock().mirrors.iter().rev().filter_map(copy).collect()
    }

    /// Implements [`hadal_env::WriteBuffers::take`] for a buffer of exactly `capacity` bytes.
    pub fn take(&self, capacity: usize) -> Option<BufTracker> {
        let key = self.next_serial();
        let mut contents = self.lock_if_alive()?;
        let used: usize = contents.mirrors.values().map(|it| it.capacity).sum();
        if used + capacity > contents.limit? {
            return None;
        }
        let mirror = Mirror {
            capacity,
            bytes: Vec::new(),
            label: None,
            is_held: true,
        };
        contents.mirrors.insert(key, mirror);
        Some(BufTracker {
            mirror: Some((self.clone(), key)),
            ..BufTracker::default()
        })
    }

    /// Implements [`hadal_env::WriteBuffers::leftovers`].
    pub fn leftovers(&self, owner: u128) -> Vec<Leftover> {
        self.select(|mirror, label| !mirror.is_held && label.owner == owner)
    }

    /// Implements [`hadal_env::WriteBuffers::discard`]. Panics unless `key` is a leftover, because
    /// real memory may have reused it.
    pub fn discard(&self, key: u64) {
        if let Some(mut contents) = self.lock_if_alive() {
            let mirror = contents.mirrors.remove(&key);
            assert!(mirror.is_some_and(|it| !it.is_held), "no leftover {key}");
        }
    }

    /// Implements [`hadal_env::WriteBuffers::claim`]. The nonce includes the bits of `salt`.
    pub fn claim(&self, owner: u128, salt: u64) -> u64 {
        let nonce = salt | self.next_serial();
        if let Some(mut contents) = self.lock_if_alive() {
            contents.claims.insert((owner, nonce));
        }
        nonce
    }

    /// Implements [`hadal_env::WriteBuffers::claims`].
    pub fn claims(&self, owner: u128) -> Vec<u64> {
        let contents = self.lock();
        let claims = contents.claims.range((owner, 0)..=(owner, u64::MAX));
        claims.map(|(_, nonce)| *nonce).collect()
    }

    /// Implements [`hadal_env::WriteBuffers::release`].
    pub fn release(&self, owner: u128, nonce: u64) {
        if let Some(mut contents) = self.lock_if_alive() {
            contents.claims.remove(&(owner, nonce));
        }
    }

    fn next_serial(&self) -> u64 {
        let mut contents = self.lock();
        contents.serial += 1;
        contents.serial
    }
}

/// Enforces the rules of [`hadal_env::DiskBuf`] for one buffer, whose contents the methods take as
/// `bytes`. The default is for a buffer that is not a write buffer.
#[derive(Default, Debug)]
pub struct BufTracker {
    frozen: Option<Range<usize>>,
    /// The range in which the mirror may be out of date.
    lent: Range<usize>,
    mirror: Option<(WriteMemory, u64)>,
}

impl BufTracker {
    /// Brings the mirror up to date, and then calls `change` with its key if the process is alive.
    fn update(&mut self, bytes: &[u8], change: impl FnOnce(&mut Contents, u64)) {
        let Some((memory, key)) = &self.mirror else {
            return;
        };
        let (mut contents, lent) = (memory.lock(), take(&mut self.lent));
        // Even if the process has ended, it was alive when it wrote these bytes.
        if let Some(mirror) = contents.mirrors.get_mut(key) {
            let length = mirror.bytes.len().max(lent.end);
            mirror.bytes.resize(length, GARBAGE);
            mirror.bytes[lent.clone()].copy_from_slice(&bytes[lent]);
        }
        if contents.process == memory.process {
            change(&mut contents, *key);
        }
    }

    /// Must be called before `range` is written. Panics if any of it is frozen.
    pub fn lend(&mut self, bytes: &[u8], range: Range<usize>) {
        assert!(bytes.get(range.clone()).is_some(), "no bytes {range:?}");
        if let Some(frozen) = &self.frozen {
            let overlaps = range.start.max(frozen.start) < range.end.min(frozen.end);
            assert!(!overlaps, "{range:?} overlaps the shared bytes {frozen:?}");
        }
        let mut lent = 0..0;
        self.update(bytes, |_, _| lent = range);
        self.lent = lent;
    }

    /// Implements [`hadal_env::DiskBuf::share`].
    pub fn share(&mut self, bytes: &[u8], range: Range<usize>) -> Bytes {
        if !range.is_empty() {
            let frozen = self.frozen.get_or_insert(range.clone());
            *frozen = frozen.start.min(range.start)..frozen.end.max(range.end);
        }
        Bytes::copy_from_slice(&bytes[range])
    }

    /// Implements [`hadal_env::DiskBuf::is_write_buffer`].
    pub fn is_write_buffer(&self) -> bool {
        self.mirror.is_some()
    }

    /// Publishes a label, or retracts it.
    pub fn set_label(&mut self, bytes: &[u8], label: Option<Label>) {
        assert!(
            label.is_none() || self.is_write_buffer(),
            "only a write buffer can be published"
        );
        self.update(bytes, |contents, key| {
            if label.is_some() && take(&mut contents.dies_at_publish) {
                contents.end_process();
            } else {
                contents
                    .mirrors
                    .entry(key)
                    .and_modify(|it| it.label = label);
            }
        });
    }

    /// Must be called when the buffer is dropped.
    pub fn release(&mut self, bytes: &[u8]) {
        self.update(bytes, |contents, key| {
            match contents.mirrors.get_mut(&key) {
                Some(mirror) if mirror.label.is_some() => mirror.is_held = false,
                _ => drop(contents.mirrors.remove(&key)),
            }
        });
    }
}
