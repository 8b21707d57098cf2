//! This process's own file of write buffers.

use super::claims::{self, CLAIMS_MAX, Claim};
use super::format::{
    MAGIC, Record, SLABS_MAX, UNIT_BYTES, UNITS_PER_SLAB, buffer_offset, record_offset,
};
use super::orphan;
use crate::buf::{Lease, ShardBuf};
use crate::pool::{CLASSES, Slabs};
use crate::region::{HUGE_BYTES, Region};
use bytes::Bytes;
use hadal_env::{ALIGN, Label, Leftover};
use nix::errno::Errno;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::retry_on_intr;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub(super) struct Arena {
    pub(super) path: PathBuf,
    /// The number of slabs for the disks that are in service.
    usable_slabs: usize,
    /// Locked exclusively, which tells other processes that this one is alive. Never mapped,
    /// because a mapping can keep the lock held after the volumes' locks have been released.
    pub(super) file: File,
    /// The same file, without the lock.
    mapped: File,
    records: Region,
    allocator: Mutex<Allocator>,
    /// Buffers that were dropped while published, by unit. Each still holds its lease.
    leftovers: Mutex<BTreeMap<usize, Leftover>>,
    /// Cleared once [`Self::check`] has failed.
    is_intact: AtomicBool,
}

/// The reason why the next process would not find an arena's buffers.
#[derive(Debug, thiserror::Error)]
pub(super) enum Loss {
    #[error("is no longer accessible ({0})")]
    Missing(#[from] io::Error),
    #[error("has been replaced")]
    Replaced,
    /// The buffers' contents are gone too, and touching them can raise SIGBUS.
    #[error("has been truncated or overwritten")]
    Destroyed,
}

struct Allocator {
    slabs: Slabs,
    slab_count: usize,
    /// No slab from this one on has ever been used.
    first_fresh_slab: usize,
    used_bytes: usize,
    is_closed: bool,
    claims: Vec<Claim>,
}

impl Allocator {
    fn file_bytes(&self) -> u64 {
        buffer_offset(self.slab_count * UNITS_PER_SLAB) as u64
    }

    fn grow(&mut self, file: &File, slabs: usize) -> io::Result<()> {
        while self.slab_count < slabs {
            let offset = buffer_offset(self.slab_count * UNITS_PER_SLAB);
            let slab = map_range(file, offset, HUGE_BYTES)?;
            if !self.claims.is_empty() {
                claims::seal(file, (offset + HUGE_BYTES) as u64)?;
            }
            self.slabs.push(slab);
            self.slab_count += 1;
        }
        Ok(())
    }
}

fn map_range(file: &File, offset: usize, bytes: usize) -> io::Result<Region> {
    // Touching a page that a full tmpfs cannot provide would raise SIGBUS.
    retry_on_intr(|| fallocate(file, FallocateFlags::empty(), offset as u64, bytes as u64))?;
    Region::map_file(file, offset, bytes)
}

/// Returns how far an arena can grow.
fn slabs_max(usable_slabs: usize) -> usize {
    (2 * usable_slabs).min(SLABS_MAX)
}

impl Arena {
    pub(super) fn create(path: &Path, slabs: usize) -> io::Result<Self> {
        let file = loop {
            let mut options = File::options();
            options.read(true).write(true).create_new(true).mode(0o600);
            let file = options.open(path)?;
            file.lock()?;
            // Until the file is locked, another process can mistake it for an orphan and remove it.
            if file.metadata()?.nlink() > 0 {
                break file;
            }
        };
        Self::map(path, file, slabs).inspect_err(|_| drop(fs::remove_file(path)))
    }

    fn map(path: &Path, file: File, slabs: usize) -> io::Result<Self> {
        let mapped = File::options().read(true).write(true).open(path)?;
        let records = map_range(&mapped, 0, record_offset(slabs_max(slabs) * UNITS_PER_SLAB))?;
        let mut allocator = Allocator {
            slabs: Slabs::default(),
            slab_count: 0,
            first_fresh_slab: 0,
            used_bytes: 0,
            is_closed: false,
            claims: Vec::new(),
        };
        allocator.grow(&mapped, slabs)?;
        file.write_all_at(&MAGIC, 0)?;
        Ok(Self {
            path: path.into(),
            usable_slabs: slabs,
            file,
            mapped,
            records,
            allocator: Mutex::new(allocator),
            leftovers: Mutex::default(),
            is_intact: AtomicBool::new(true),
        })
    }

    pub(super) fn is_intact(&self) -> bool {
        self.is_intact.load(Relaxed)
    }

    /// Stops handing out buffers if the next process would not find them.
    pub(super) fn check(&self) -> Result<(), Loss> {
        self.inspect().inspect_err(|loss| {
            self.is_intact.store(false, Relaxed);
            self.allocator.lock().is_closed = true;
            if !matches!(loss, Loss::Missing(_)) {
                // The labels of a copy are never retracted, so they could revive deleted replicas.
                drop(fs::remove_file(&self.path));
            }
        })
    }

    fn inspect(&self) -> Result<(), Loss> {
        let expected = self.allocator.lock().file_bytes();
        let (own, mut magic) = (self.file.metadata()?, [0; MAGIC.len()]);
        self.file.read_at(&mut magic, 0)?;
        if own.len() < expected || magic != MAGIC {
            return Err(Loss::Destroyed);
        }
        // The link count would miss a directory that was moved, unmounted or mounted over.
        let named = self.path.symlink_metadata()?;
        if (named.dev(), named.ino()) != (own.dev(), own.ino()) {
            return Err(Loss::Replaced);
        }
        Ok(())
    }

    /// Moves the slabs that have been used to huge pages, unless they are in `done`. A direct write from
    /// small pages has hundreds of segments, which slows some devices by a quarter.
    pub(super) fn collapse(&self, done: &mut BTreeSet<usize>) {
        let used = 0..self.allocator.lock().first_fresh_slab;
        for slab in used {
            let offset = buffer_offset(slab * UNITS_PER_SLAB);
            let is_busy = || {
                Region::map_file(&self.mapped, offset, HUGE_BYTES)
                    .is_ok_and(|it| it.collapse() == Err(Errno::EAGAIN))
            };
            if !done.contains(&slab) && !is_busy() {
                done.insert(slab);
            }
        }
    }

    pub(super) fn claim(&self, owner: u128) -> Option<u64> {
        let mut allocator = Some(self.allocator.lock()).filter(|it| !it.is_closed)?;
        let is_free = |position: &usize| allocator.claims.iter().all(|it| it.position != *position);
        let nonce = rand::random::<u64>().max(1);
        // Buffers work without a claim. The next process then assumes that some are missing.
        if let Some(position) = (0..CLAIMS_MAX).find(is_free) {
            let claim = Claim {
                position,
                owner,
                nonce,
            };
            claims::seal(&self.file, allocator.file_bytes()).ok()?;
            claim.write(&self.file).ok()?;
            allocator.claims.push(claim);
        }
        Some(nonce)
    }

    pub(super) fn claims(&self) -> Vec<Claim> {
        self.allocator.lock().claims.clone()
    }

    pub(super) fn release(&self, owner: u128, nonce: u64) {
        let is_released = |it: &mut Claim| (it.owner, it.nonce) == (owner, nonce);
        for claim in self.allocator.lock().claims.extract_if(.., is_released) {
            // A claim that remains only keeps the file until the next startup.
            drop(claim.erase(&self.file));
        }
    }

    fn record(&self, unit: usize) -> &Record {
        // SAFETY: `at` checks the offset, and the mapping ends with a whole record. Records are
        // aligned, and consist of atomics, for which any bits are valid.
        unsafe { self.records.at(record_offset(unit)).cast().as_ref() }
    }

    pub(super) fn take(self: &Arc<Self>, capacity: usize) -> Option<ShardBuf> {
        let class = CLASSES
            .iter()
            .position(|size| *size >= capacity.max(UNIT_BYTES))?;
        let mut allocator = Some(self.allocator.lock()).filter(|it| !it.is_closed)?;
        let (slab, slot, start) = allocator.slabs.take_mapped(class)?;
        allocator.used_bytes += CLASSES[class];
        allocator.first_fresh_slab = allocator.first_fresh_slab.max(slab + 1);
        drop(allocator);
        let arena = Arc::clone(self);
        let lease = ArenaLease {
            arena,
            class,
            slab,
            slot,
        };
        debug_assert_eq!(lease.record().label(), None);
        let bytes = capacity.max(1).next_multiple_of(ALIGN);
        // SAFETY: The slot has at least `bytes` bytes. The lease reserves it and keeps it mapped,
        // and other processes leave a locked file alone.
        Some(unsafe { ShardBuf::new(start, bytes, Lease::Arena(lease)) })
    }

    /// Adds a slab for each one that holds leftovers. They may be the only copy of flushed bytes, so
    /// they stay until their disk is back, but must not take the other disks' buffers meanwhile.
    fn replace_leftovers(&self) {
        let held: BTreeSet<_> = self
            .leftovers
            .lock()
            .keys()
            .map(|unit| unit / UNITS_PER_SLAB)
            .collect();
        let slabs = (self.usable_slabs + held.len()).min(slabs_max(self.usable_slabs));
        // If tmpfs is full, more flushes wait for their disks.
        drop(self.allocator.lock().grow(&self.mapped, slabs));
    }

    pub(super) fn capacity_bytes(&self) -> usize {
        self.allocator.lock().slab_count * HUGE_BYTES
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.allocator.lock().used_bytes
    }

    pub(super) fn leftovers(&self, owner: u128) -> Vec<Leftover> {
        let all = self.leftovers.lock();
        all.values()
            .filter(|it| it.label.owner == owner)
            .cloned()
            .collect()
    }

    pub(super) fn discard(&self, unit: usize) {
        // The label must be gone before the lease is dropped and the buffer is taken again.
        if let Some(_leased) = self.leftovers.lock().remove(&unit) {
            self.record(unit).retract();
        }
    }

    pub(super) fn close(&self) {
        // A panic exits without unwinding, so this very thread may hold the lock.
        let Some(mut allocator) = self.allocator.try_lock() else {
            return;
        };
        allocator.is_closed = true;
        // Another thread could still publish a buffer that it holds.
        if allocator.used_bytes > 0 {
            return;
        }
        if allocator.claims.is_empty() {
            drop(fs::remove_file(&self.path));
        } else {
            orphan::free(
                &self.file,
                record_offset(0)..allocator.file_bytes() as usize,
            );
        }
    }
}

/// Reserves one buffer of an [`Arena`].
pub(crate) struct ArenaLease {
    arena: Arc<Arena>,
    class: usize,
    slab: usize,
    slot: usize,
}

impl ArenaLease {
    fn unit(&self) -> usize {
        self.slab * UNITS_PER_SLAB + self.slot * CLASSES[self.class] / UNIT_BYTES
    }

    pub(crate) fn record(&self) -> &Record {
        self.arena.record(self.unit())
    }

    /// Keeps `bytes`, which share this lease, until they are discarded.
    pub(crate) fn keep_as_leftover(&self, label: Label, bytes: Bytes) {
        let key = self.unit() as u64;
        self.arena
            .leftovers
            .lock()
            .insert(self.unit(), Leftover { key, label, bytes });
        self.arena.replace_leftovers();
    }
}

impl Drop for ArenaLease {
    fn drop(&mut self) {
        let mut allocator = self.arena.allocator.lock();
        allocator.slabs.release(self.slab, self.slot, usize::MAX);
        allocator.used_bytes -= CLASSES[self.class];
    }
}
