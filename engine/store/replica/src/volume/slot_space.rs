//! Returns the space of free slots to the file system, and allocates it again before they are used.
//!
//! A slot is on a free list only once its header is durably zero and its last reader is gone.
//! Short-circuit readers get copies of slots. A hole reads as zeros too, so no crash can tell the
//! difference, and nothing here needs a sync.

use super::Volume;
use super::shared::Backing;
use crate::StoreError;
use crate::layout::geometry::{PAGE, SlotClass};
use hadal_env::{Disk, File};
use hadal_types::Planted;
use std::ops::Range;

/// All shards together allocate at most one part in this many of the remaining space ahead of use.
const AHEAD_PARTS: u64 = 32;
/// The maximum number of holes to punch per slot size and round, so that other upkeep gets its turn.
const HOLES_PER_ROUND: usize = 8_192;
const HOLES_PER_PAUSE: usize = 16;
/// The maximum number of holes per slot size and round to skip because the disk is too full for them.
const SKIPS_PER_ROUND: usize = 16;

/// Free slots of one extent that are off the lists while their backing changes.
struct Batch<'a, D: Disk> {
    volume: &'a Volume<D>,
    class: SlotClass,
    extent: u32,
    /// In descending order, and never empty.
    slots: Vec<u32>,
    /// The list that gets the slots on drop. It is `None` during an operation that could still erase
    /// them after being canceled. They then stay unused until the next startup.
    backing: Option<Backing>,
}

impl<D: Disk> Batch<'_, D> {
    /// Returns the bytes from the lowest slot to the highest, including any others between them.
    fn span(&self) -> Range<u64> {
        let offset = |slot: u32| u64::from(slot) * self.class.slot();
        offset(self.slots[self.slots.len() - 1])..offset(self.slots[0] + 1)
    }

    fn bytes(&self) -> u64 {
        self.slots.len() as u64 * self.class.slot()
    }

    async fn allocate(&mut self) -> Result<(), StoreError> {
        let (volume, span) = (self.volume, self.span());
        let extent = volume.extent(self.class, self.extent);
        let file = extent.file(volume).await?;
        if !Planted::ReuseHoles.is_on() {
            volume.check(file.allocate(span.start, span.end - span.start).await)?;
        }
        volume.shared.took(self.bytes());
        self.backing = Some(Backing::Allocated);
        Ok(())
    }

    async fn punch(&mut self) -> Result<(), StoreError> {
        let (volume, span) = (self.volume, self.span());
        assert_eq!(
            span.end - span.start,
            self.bytes(),
            "a hole must cover only free slots"
        );
        let extent = volume.extent(self.class, self.extent);
        let file = extent.file(volume).await?;
        volume.alive()?;
        self.backing = None;
        let punched = file.punch_hole(span).await;
        self.backing = Some(if punched.is_ok() {
            Backing::Hole
        } else {
            Backing::Unknown
        });
        volume.check(punched)
    }

    /// Finds out whether one slot has its space by writing to it. A full XFS refuses to allocate
    /// even what is already allocated.
    async fn probe(&mut self) -> Result<(), StoreError> {
        assert_eq!(self.slots.len(), 1);
        let (volume, extent) = (self.volume, self.volume.extent(self.class, self.extent));
        let file = extent.file(volume).await?;
        self.backing = None;
        // The caller holds a buffer, and only single pages have a reserve in the pool.
        for offset in self.span().step_by(PAGE) {
            match volume.write_bytes(file, &[0; PAGE], offset).await {
                Err(StoreError::OutOfSpace { .. }) => {
                    self.backing = Some(Backing::Hole);
                    return Ok(());
                }
                other => other?,
            }
        }
        self.backing = Some(Backing::Allocated);
        Ok(())
    }
}

impl<D: Disk> Drop for Batch<'_, D> {
    fn drop(&mut self) {
        if let Some(backing) = self.backing {
            let shared = &self.volume.shared;
            shared.free_slots(backing, self.class, self.extent, self.slots.drain(..));
        }
    }
}

/// The space of the free slots that one shard uses on a volume.
pub(crate) struct SlotSpace<'a, D: Disk>(pub(crate) &'a Volume<D>);

impl<D: Disk> SlotSpace<'_, D> {
    fn take(
        &self,
        backing: Backing,
        class: SlotClass,
        continues: impl Fn(u32, u32) -> bool,
    ) -> Option<Batch<'_, D>> {
        let (volume, shared) = (self.0, &self.0.shared);
        let (extent, slots) =
            shared.take_lowest(backing, class, shared.allocator(volume.shard), continues)?;
        Some(Batch {
            volume,
            class,
            extent,
            slots,
            backing: Some(Backing::Unknown),
        })
    }

    /// Returns how many bytes of slots to allocate at a time. They are of no use to replicas of
    /// other sizes, so the step shrinks as the volume fills.
    pub(super) fn step(&self) -> u64 {
        let lists = SlotClass::all().count() as u64 * u64::from(self.0.shared.shards());
        (self.0.remaining() / AHEAD_PARTS / lists).min(self.0.options.extent_bytes)
    }

    /// Allocates some free slots, and returns whether there were any.
    pub(super) async fn refill(&self, class: SlotClass) -> Result<bool, StoreError> {
        let count = self.step() / class.slot();
        let take = |backing| self.take(backing, class, |distance, _| u64::from(distance) < count);
        // Holes come first. A span of other slots could fill them, and nothing would punch them again.
        match take(Backing::Hole).or_else(|| take(Backing::Unknown)) {
            Some(mut batch) => batch.allocate().await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Returns an extent with a slot that can be written on a full disk. After a crash, this finds
    /// the slots that were reserved for write buffers.
    pub(super) async fn find_allocated(&self, class: SlotClass) -> Result<Option<u32>, StoreError> {
        loop {
            if let Some(extent) = self.0.shared.any_extent_with_room(class) {
                return Ok(Some(extent));
            }
            match self.take(Backing::Unknown, class, |_, _| false) {
                Some(mut batch) => batch.probe().await?,
                None => return Ok(None),
            }
        }
    }

    /// Returns the space of the free slots that will not be used soon. A hole that the disk is too
    /// full for waits until the next round.
    pub(crate) async fn trim(&self, pace: &mut impl AsyncFnMut()) -> Result<(), StoreError> {
        let (volume, shared) = (self.0, &self.0.shared);
        if shared.allocator(volume.shard) != volume.shard {
            return Ok(());
        }
        for class in SlotClass::all() {
            shared.mark_surplus(class, volume.shard, 2 * self.step());
            let next_run = || {
                self.take(Backing::Unknown, class, |distance, before| {
                    distance == before
                })
            };
            let mut skipped = Vec::new();
            for count in 1..=HOLES_PER_ROUND {
                let punch = async || match next_run() {
                    Some(mut run) => run.punch().await.map(|()| true),
                    None => Ok(false),
                };
                // Splitting a run of blocks can itself need a block, which another hole may free.
                match volume.with_ballast(punch).await {
                    Ok(true) => {}
                    Err(StoreError::OutOfSpace { .. }) if skipped.len() < SKIPS_PER_ROUND => {
                        skipped.push(next_run());
                    }
                    Ok(false) | Err(StoreError::OutOfSpace { .. }) => break,
                    Err(error) => return Err(error),
                }
                if count.is_multiple_of(HOLES_PER_PAUSE) {
                    pace().await;
                }
            }
        }
        Ok(())
    }
}
