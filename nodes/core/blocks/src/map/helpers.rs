//! Compares large reports with the block map on several threads. The thread that owns the block map
//! waits for the helpers to finish, so a partially applied report is never visible.

use super::BlockMap;
use super::merge::{MergeTally, Reported, Unsorted, partition_keys};
use super::partition::{Counters, Partition};
use super::view::{Context, Effect, View};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt::Debug;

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
        let effects = &mut self.effects;
        let cx = &mut Context { view, effects };
        self.outcome = self.partition.merge(self.report, cx);
    }
}

impl BlockMap {
    /// See [`crate::BlockManager::set_helpers`].
    pub(crate) fn set_helpers(&mut self, helpers: Arc<dyn Helpers>) {
        self.helpers = Some(helpers);
    }

    /// Merges a storage's entries into consecutive partitions, starting at `first`. Returns each
    /// partition's effects, which the caller must apply, its part of the report, and the outcome.
    pub(crate) fn merge<'r>(
        &mut self,
        view: &View<'_>,
        storage: u32,
        first: usize,
        entries: &'r [Vec<Bytes>],
        newer: &'r [u64],
    ) -> Vec<(Vec<Effect>, Reported<'r>, Result<MergeTally, Unsorted>)> {
        assert!(
            self.partitions_out == 0,
            "partitions are still being sorted"
        );
        let merges = self.partitions[first..].iter_mut().zip(entries).enumerate();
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
        let merged = merges.into_iter().map(|merge| {
            self.totals.replace(merge.before, merge.partition.counters);
            (merge.effects, merge.report, merge.outcome)
        });
        merged.collect()
    }
}
