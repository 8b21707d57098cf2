//! One file: what programs see, what the medium holds, and the unsynced writes between the two.

use super::content::{Content, PAGE, SECTOR, WriteOp};
use crate::rng::Rng;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// A change that is not yet durable.
#[derive(Clone, Debug)]
enum Unsynced {
    Write(WriteOp),
    Length(u64),
}

/// Which of the unsynced changes on a disk are lost in a power failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// All.
    All,
    /// None.
    None,
    /// All but the oldest changes of each file and directory.
    AllButPrefix,
    /// Any subset. Writes may be torn at 512 B or 4 KiB.
    Any,
    /// All but those whose bit is set, counted over the whole disk. None is torn.
    Chosen(u64),
}

/// Decides for each change whether it survives a power failure.
pub(crate) struct Decision<'a> {
    loss: Loss,
    rng: &'a mut Rng,
    /// How many changes were decided so far, on the whole disk.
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

    /// Decides for the `count` changes of one file or directory tree, oldest first, whether each survives.
    pub(crate) fn kept(&mut self, count: usize) -> Vec<bool> {
        let prefix = self.rng.below(count as u64 + 1) as usize;
        let keep = |place: usize, decided: u32, rng: &mut Rng| match self.loss {
            Loss::All => false,
            Loss::None => true,
            Loss::AllButPrefix => place < prefix,
            Loss::Any => rng.chance(1, 2),
            Loss::Chosen(bits) => decided < 64 && bits >> decided & 1 == 1,
        };
        (0..count)
            .map(|place| {
                let kept = keep(place, self.decided, self.rng);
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

/// Counts what happened to unsynced writes in power failures.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LossTally {
    pub(crate) lost: u64,
    pub(crate) kept: u64,
    pub(crate) torn: u64,
}

/// A file of the simulated disk.
#[derive(Clone, Default, Debug)]
pub(crate) struct Inode {
    /// The content that reads return.
    pub(crate) live: Content,
    /// The content that survives any power failure.
    pub(crate) durable: Content,
    /// Oldest first.
    unsynced: VecDeque<Unsynced>,
    unsynced_bytes: u64,
    /// The medium differs from `live` by more than the unsynced changes: a write was confirmed but lost, or a sync
    /// failed.
    apart: bool,
    /// For each page that was written since the last sync, whether that was with direct I/O.
    written: BTreeMap<u64, bool>,
    /// The kernel failed to write a page back, and the next sync will say so.
    pub(crate) writeback_failed: bool,
    /// Open handles.
    pub(crate) opens: u32,
    /// The file has a name that programs see.
    pub(crate) linked: bool,
    /// Its length counts against the disk's capacity.
    pub(crate) charged: bool,
}

/// Past this many unsynced changes or bytes of a file, the kernel writes the oldest ones back without a sync.
const WRITEBACK_OPS: usize = 512;
const WRITEBACK_BYTES: u64 = 4 << 20;

fn pages(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / PAGE as u64..bytes.end.div_ceil(PAGE as u64)
}

impl Inode {
    /// A new, empty file that has a name.
    pub(crate) fn linked() -> Self {
        Self {
            linked: true,
            charged: true,
            ..Self::default()
        }
    }

    /// A file whose content is all on the medium.
    pub(crate) fn at_rest(content: &Content) -> Self {
        Self {
            live: content.clone(),
            durable: content.clone(),
            ..Self::default()
        }
    }

    /// Whether this access meets a page that was written the other way since the last sync.
    pub(crate) fn is_mixed(&self, bytes: &Range<u64>, direct: bool) -> bool {
        self.written
            .range(pages(bytes))
            .any(|(_, was_direct)| *was_direct != direct)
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

    /// A write with `O_DSYNC`: durable when it returns.
    pub(crate) fn write_durably(&mut self, write: &WriteOp) {
        // Older unsynced writes to the same range must not reappear over this one after a crash.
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

    /// A write that the device confirmed but never did. The page cache still shows it.
    pub(crate) fn write_lost(&mut self, write: &WriteOp, cached: bool) {
        if cached {
            self.live.apply(write);
            self.apart = true;
        }
    }

    /// A write that landed somewhere else on the medium.
    pub(crate) fn write_misdirected(&mut self, meant: &WriteOp, landed: &WriteOp, cached: bool) {
        self.apart = true;
        if cached {
            self.live.apply(meant);
        } else {
            self.live.apply(landed);
        }
        self.durable.apply(landed);
    }

    pub(crate) fn set_length(&mut self, length: u64) {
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

    /// A sync begins. Whether it succeeds or not, no page is dirty afterwards.
    pub(crate) fn forget_writes(&mut self) {
        self.written.clear();
    }

    pub(crate) fn sync(&mut self) {
        while !self.unsynced.is_empty() {
            self.write_back_oldest();
        }
    }

    /// A failed sync: some pages reached the medium. The others count as clean all the same and will never be written.
    /// Sometimes they leave the cache at once, so that reads return the old bytes.
    pub(crate) fn sync_failed(&mut self, rng: &mut Rng) {
        self.apart = true;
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
        // Usually programs now see exactly what the medium has. This saves copying the whole list of pages.
        let is_same = changes.is_empty() && !self.apart;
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
            self.apart = false;
        }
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

    /// How many changes a power failure could lose.
    pub(crate) fn unsynced_changes(&self) -> usize {
        self.unsynced.len()
    }

    /// Flips one bit on the medium. The page cache hides it if it holds the page.
    pub(crate) fn flip(&mut self, bit: u64) -> bool {
        self.live.flip(bit);
        self.durable.flip(bit)
    }

    /// Whether anything still refers to the file.
    pub(crate) fn is_open_or_linked(&self) -> bool {
        self.opens > 0 || self.linked
    }
}
