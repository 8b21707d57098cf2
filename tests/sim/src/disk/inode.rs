//! A single file: the content that programs see, the content on the medium, and the writes that
//! have not been synced yet.

use super::content::{Content, PAGE, SECTOR, WriteOp};
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// A change that is not yet durable.
#[derive(Clone, Debug)]
enum Unsynced {
    Write(WriteOp),
    Length(u64),
}

/// Selects which of a disk's unsynced changes are lost in a power failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// Every change is lost.
    All,
    /// No changes are lost.
    None,
    /// Only the oldest changes to each file and directory survive.
    AllButPrefix,
    /// A random subset is lost. Writes may be torn at 512 B or 4 KiB boundaries.
    Any,
    /// Only the changes whose bit is set survive. Changes are numbered across the whole disk. No
    /// writes are torn.
    Chosen(u64),
}

/// Decides which changes survive a power failure.
pub(crate) struct Decision<'a> {
    loss: Loss,
    rng: &'a mut Rng,
    /// The number of changes decided so far across the whole disk.
    decided: u32,
}

impl<'a> Decision<'a> {
    pub(crate) fn new(loss: Loss, rng: &'a mut Rng) -> Self {
        Self {
            loss,
            rng,
            decided: 0,
        }
    }

    /// Decides which of `count` unsynced changes survive, and returns one flag per change, oldest
    /// first. The changes all belong to one file or to the directory tree.
    pub(crate) fn kept(&mut self, count: usize) -> Vec<bool> {
        let prefix = self.rng.below(count as u64 + 1) as usize;
        let keep = |index: usize, decided: u32, rng: &mut Rng| match self.loss {
            Loss::All => false,
            Loss::None => true,
            Loss::AllButPrefix => index < prefix,
            Loss::Any => rng.chance(1, 2),
            Loss::Chosen(bits) => decided < 64 && bits >> decided & 1 == 1,
        };
        (0..count)
            .map(|index| {
                let kept = keep(index, self.decided, self.rng);
                self.decided += 1;
                kept
            })
            .collect()
    }
}

impl Loss {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        match rng.below(8) {
            0 => Self::All,
            1 => Self::None,
            2 => Self::AllButPrefix,
            _ => Self::Any,
        }
    }
}

/// Counts the unsynced writes that power failures lost, kept or tore.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LossTally {
    pub(crate) lost: u64,
    pub(crate) kept: u64,
    pub(crate) torn: u64,
}

/// A file on the simulated disk.
#[derive(Clone, Default, Debug)]
pub(crate) struct Inode {
    /// The content that reads return.
    pub(crate) live: Content,
    /// The content that survives any power failure.
    pub(crate) durable: Content,
    /// Changes that are not yet durable, oldest first.
    unsynced: VecDeque<Unsynced>,
    unsynced_bytes: u64,
    /// Whether `durable` would still differ from `live` after applying all unsynced changes. This
    /// happens after a lost write or a failed sync.
    diverged: bool,
    /// Maps each page written since the last sync to whether it was written with direct I/O.
    written: BTreeMap<u64, bool>,
    /// Whether writeback of a page has failed. The next sync reports the error.
    pub(crate) writeback_failed: bool,
    /// The offset up to which space has been reserved.
    pub(crate) reserved: u64,
    /// The pages whose space was returned to the disk.
    pub(crate) holes: BTreeSet<u64>,
    /// The number of open handles.
    pub(crate) opens: u32,
    /// Whether the file has a name that is visible to programs.
    pub(crate) linked: bool,
    /// Whether the file's length counts against the disk's capacity.
    pub(crate) charged: bool,
}

/// Once a file has more unsynced changes or bytes than this, the kernel writes back the oldest
/// changes without waiting for a sync.
const WRITEBACK_OPS: usize = 512;
const WRITEBACK_BYTES: u64 = 4 << 20;

pub(super) fn pages(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / PAGE as u64..bytes.end.div_ceil(PAGE as u64)
}

impl Inode {
    /// Creates an empty file that has a name.
    pub(crate) fn linked() -> Self {
        Self {
            linked: true,
            charged: true,
            ..Self::default()
        }
    }

    /// Creates a file whose entire content is durable.
    pub(crate) fn at_rest(content: &Content) -> Self {
        Self {
            live: content.clone(),
            durable: content.clone(),
            ..Self::default()
        }
    }

    /// Returns whether this access touches a page that was written in the other I/O mode (direct or
    /// cached) since the last sync.
    pub(crate) fn is_mixed(&self, bytes: &Range<u64>, direct: bool) -> bool {
        self.written
            .range(pages(bytes))
            .any(|(_, was_direct)| *was_direct != direct)
    }

    /// Returns the space that the file would take with this length.
    pub(crate) fn space_at(&self, length: u64) -> u64 {
        length - (self.holes.range(..length / PAGE as u64).count() * PAGE) as u64
    }

    pub(crate) fn space(&self) -> u64 {
        self.space_at(self.live.length())
    }

    pub(crate) fn is_reserved(&self, bytes: &Range<u64>) -> bool {
        bytes.end <= self.reserved && self.holes.range(pages(bytes)).next().is_none()
    }

    pub(crate) fn begin_write(&mut self, bytes: &Range<u64>, direct: bool) {
        self.written.extend(pages(bytes).map(|page| (page, direct)));
    }

    pub(crate) fn write(&mut self, write: WriteOp) {
        self.live.apply(&write);
        self.unsynced_bytes += write.length;
        self.unsynced.push_back(Unsynced::Write(write));
        while self.unsynced.len() > WRITEBACK_OPS || self.unsynced_bytes > WRITEBACK_BYTES {
            self.write_back_oldest();
        }
    }

    /// Applies an `O_DSYNC` write, which is durable as soon as it returns.
    pub(crate) fn write_durably(&mut self, write: &WriteOp) {
        // Write back older unsynced writes to the same range first, so that they cannot overwrite
        // this write after a crash.
        let last = self.unsynced.iter().rposition(|older| match older {
            Unsynced::Write(older) => older.overlaps(write),
            Unsynced::Length(_) => true,
        });
        for _ in 0..last.map_or(0, |last| last + 1) {
            self.write_back_oldest();
        }
        self.live.apply(write);
        self.durable.apply(write);
    }

    /// Applies a write that the device acknowledged but never performed. A cached write is still
    /// visible in the page cache.
    pub(crate) fn write_lost(&mut self, write: &WriteOp, cached: bool) {
        if cached {
            self.live.apply(write);
            self.diverged = true;
        }
    }

    /// Applies a write that landed at the wrong position on the medium.
    pub(crate) fn write_misdirected(&mut self, intended: &WriteOp, actual: &WriteOp, cached: bool) {
        self.diverged = true;
        if cached {
            self.live.apply(intended);
        } else {
            self.live.apply(actual);
        }
        self.durable.apply(actual);
    }

    pub(crate) fn set_length(&mut self, length: u64) {
        self.reserved = self.reserved.min(length);
        self.live.set_length(length);
        self.unsynced.push_back(Unsynced::Length(length));
    }

    fn write_back_oldest(&mut self) {
        match self.unsynced.pop_front() {
            Some(Unsynced::Write(write)) => {
                self.unsynced_bytes -= write.length;
                self.durable.apply(&write);
            }
            Some(Unsynced::Length(length)) => self.durable.set_length(length),
            None => {}
        }
    }

    /// Called when a sync starts. All pages are clean afterward, whether or not the sync succeeds.
    pub(crate) fn forget_writes(&mut self) {
        self.written.clear();
    }

    pub(crate) fn sync(&mut self) {
        while !self.unsynced.is_empty() {
            self.write_back_oldest();
        }
    }

    /// Applies a failed sync. Some pages reach the medium, while the rest are marked clean anyway
    /// and will never be written. Sometimes those pages are also evicted immediately, so reads
    /// return the old bytes.
    pub(crate) fn sync_failed(&mut self, rng: &mut Rng) {
        self.diverged = true;
        for change in std::mem::take(&mut self.unsynced) {
            if rng.chance(1, 2) {
                match change {
                    Unsynced::Write(write) => self.durable.apply(&write),
                    Unsynced::Length(length) => self.durable.set_length(length),
                }
            }
        }
        self.unsynced_bytes = 0;
        if rng.chance(1, 4) {
            let length = self.live.length();
            self.live = self.durable.clone();
            self.live.set_length(length);
        }
    }

    pub(crate) fn power_failure(&mut self, decision: &mut Decision<'_>, tally: &mut LossTally) {
        let changes = std::mem::take(&mut self.unsynced);
        self.unsynced_bytes = 0;
        // The live and durable contents are usually identical already. In that case, skip copying
        // the page list.
        let is_same = changes.is_empty() && !self.diverged;
        let kept = decision.kept(changes.len());
        for (change, kept) in changes.into_iter().zip(kept) {
            match change {
                Unsynced::Length(length) if kept => self.durable.set_length(length),
                Unsynced::Length(_) => {}
                Unsynced::Write(write)
                    if decision.loss == Loss::Any && decision.rng.chance(1, 3) =>
                {
                    self.tear(&write, decision.rng);
                    tally.torn += 1;
                }
                Unsynced::Write(write) if kept => {
                    self.durable.apply(&write);
                    tally.kept += 1;
                }
                Unsynced::Write(_) => tally.lost += 1,
            }
        }
        if !is_same {
            self.live = self.durable.clone();
            self.diverged = false;
        }
        self.reserved = self.reserved.min(self.live.length());
        self.opens = 0;
        self.written.clear();
        self.writeback_failed = false;
    }

    fn tear(&mut self, write: &WriteOp, rng: &mut Rng) {
        let unit = if rng.chance(1, 2) { SECTOR } else { PAGE };
        let parts = write.torn(unit, || rng.chance(1, 2));
        let (before, end) = (self.durable.length(), write.end());
        for part in &parts {
            self.durable.apply(part);
        }
        // The new length can reach the medium before the bytes do.
        if end > before && rng.chance(1, 2) {
            self.durable.extend_to(end);
        }
    }

    /// Returns the number of changes that a power failure could lose.
    pub(crate) fn unsynced_changes(&self) -> usize {
        self.unsynced.len()
    }

    /// Flips one bit, both on the medium and in the content that programs see.
    pub(crate) fn flip(&mut self, bit: u64) -> bool {
        self.live.flip(bit);
        self.durable.flip(bit)
    }

    /// Returns whether anything still refers to the file.
    pub(crate) fn is_open_or_linked(&self) -> bool {
        self.opens > 0 || self.linked
    }
}
