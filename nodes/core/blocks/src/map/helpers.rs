//! Compares large reports with the block map on several threads. The thread that owns the block map
//! waits for the helpers to finish, so a partially applied report is never visible.

use crate::BlockManager;
use crate::merge::{Reported, Unsorted, partition_keys};
use crate::partition::{Counters, Partition};
use crate::session::MergeTally;
use crate::view::{Effect, View};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt::Debug;
use hadal_types::BlockId;

/// Minimum number of replicas in a report before helper threads are used. Waking them costs about
/// as much as comparing a few thousand replicas.
const REPLICAS_MIN: u64 = 10_000;

/// A unit of work that can run on any thread.
pub type Piece<'a> = Box<dyn FnOnce() + Send + 'a>;

/// A pool of threads that assist the block map's thread.
pub trait Helpers: Debug + Send + Sync {
    /// Returns how many work items can run in parallel.
    fn count(&self) -> usize;

    /// Runs the given work items and returns when all have finished.
    fn run(&self, pieces: Vec<Piece<'_>>);
}

/// A job that compares one partition with its part of a report.
struct Merge<'p, 'r> {
    partition: &'p mut Partition,
    report: Reported<'r>,
    before: Counters,
    effects: Vec<Effect>,
    outcome: Result<MergeTally, Unsorted>,
}

impl Merge<'_, '_> {
    fn run(&mut self, view: &View<'_>) {
        self.partition.unstage();
        self.outcome = self.partition.merge(self.report, view, &mut self.effects);
    }
}

impl BlockManager {
    /// Sets the threads that help process large reports.
    pub fn set_helpers(&mut self, helpers: Arc<dyn Helpers>) {
        self.helpers = Some(helpers);
    }

    /// Merges reported entries into consecutive partitions, starting at `first`. See [`Reported`]
    /// for the meaning of `newer`.
    ///
    /// # Errors
    /// Returns the first block that is out of order. Partitions whose entries are correctly sorted
    /// are still merged.
    pub(crate) fn merge_partitions(
        &mut self,
        (node, storage): (u32, u32),
        first: usize,
        entries: &[Vec<Bytes>],
        newer: &[u64],
    ) -> Result<MergeTally, BlockId> {
        assert!(
            self.partitions_out == 0,
            "partitions are still being sorted"
        );
        let mut partitions = core::mem::take(&mut self.partitions);
        let view = &self.view();
        let merges = partitions[first..].iter_mut().zip(entries).enumerate();
        let mut merges: Vec<Merge<'_, '_>> = merges
            .map(|(at, (partition, chunks))| Merge {
                before: partition.counters,
                partition,
                report: Reported {
                    storage,
                    chunks,
                    keys: partition_keys(first + at),
                    newer,
                },
                effects: Vec::new(),
                outcome: Ok(MergeTally::default()),
            })
            .collect();
        let replicas: u64 = merges.iter().map(|merge| merge.report.replicas()).sum();
        match &self.helpers {
            Some(helpers) if replicas >= REPLICAS_MIN => {
                let share = merges.len().div_ceil(helpers.count().max(1));
                let pieces = merges.chunks_mut(share).map(|share| -> Piece<'_> {
                    Box::new(move || share.iter_mut().for_each(|merge| merge.run(view)))
                });
                helpers.run(pieces.collect());
            }
            _ => merges.iter_mut().for_each(|merge| merge.run(view)),
        }
        let merged: Vec<_> = merges
            .into_iter()
            .map(|merge| {
                let counters = (merge.before, merge.partition.counters);
                (counters, merge.effects, merge.report, merge.outcome)
            })
            .collect();
        self.partitions = partitions;
        let mut tally = Ok(MergeTally::default());
        for ((before, after), mut effects, report, outcome) in merged {
            self.settle(before, after, &mut effects);
            match (&mut tally, outcome) {
                (Ok(tally), Ok(merged)) => {
                    tally.add(merged);
                    self.confirm_deletions(node, report);
                }
                (Ok(_), Err(unsorted)) => tally = Err(unsorted.block),
                (Err(_), _) => {}
            }
        }
        tally
    }
}
