//! Compares large reports with the block map on several threads. The thread that owns the block map
//! waits for the helpers to finish, so a partially applied report is never visible.

use super::by_storage::Holdings;
use super::merge::{MergeTally, Reported, Unsorted};
use super::partition::{Counters, Partition};
use super::view::{Context, Effect, View};
use super::{BlockMap, partition_at};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Debug;
use hadal_types::Digest;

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
    added: Vec<(u64, Digest)>,
    effects: Vec<Effect>,
    outcome: Result<MergeTally, Unsorted>,
}

impl Merge<'_, '_> {
    fn run(&mut self, view: &View<'_>, holdings: &Holdings) {
        let effects = &mut self.effects;
        let cx = &mut Context { view, effects };
        self.outcome = self
            .partition
            .merge(self.report, holdings, &mut self.added, cx);
    }
}

impl BlockMap {
    /// See [`crate::BlockManager::set_helpers`].
    pub(crate) fn set_helpers(&mut self, helpers: Arc<dyn Helpers>) {
        self.helpers = Some(helpers);
    }

    /// Merges parts of one storage's report into consecutive partitions. Returns each partition's
    /// effects, which the caller must apply, and the outcome.
    pub(crate) fn merge(
        &mut self,
        view: &View<'_>,
        reports: &[Reported<'_>],
    ) -> Vec<(Vec<Effect>, Result<MergeTally, Unsorted>)> {
        self.finish_loading(view.status);
        let (Some(first), Some(last)) = (reports.first(), reports.last()) else {
            return Vec::new();
        };
        let (storage, keys) = (first.storage, (first.keys.0, last.keys.1));
        let partitions = partition_at(keys.0)..=partition_at(keys.1);
        let replicas: u64 = reports.iter().map(Reported::replicas).sum();
        self.forget_remembered(view.nodes, storage, keys);
        self.deepen_sums(storage, replicas as usize);
        let holdings = &self.holdings[storage as usize];
        let merges = self.partitions[partitions.clone()].iter_mut().zip(reports);
        let mut merges: Vec<Merge<'_, '_>> = merges
            .map(|(partition, report)| Merge {
                before: partition.counters,
                partition,
                report: *report,
                added: Vec::new(),
                effects: Vec::new(),
                outcome: Ok(MergeTally::default()),
            })
            .collect();
        match &self.helpers {
            Some(helpers) if replicas >= REPLICAS_MIN => {
                let share = merges.len().div_ceil(helpers.count().max(1));
                let pieces = merges.chunks_mut(share).map(|share| -> Piece<'_> {
                    Box::new(move || share.iter_mut().for_each(|merge| merge.run(view, holdings)))
                });
                helpers.run(pieces.collect());
            }
            _ => merges
                .iter_mut()
                .for_each(|merge| merge.run(view, holdings)),
        }
        let merged = merges.into_iter().map(|merge| {
            self.totals.replace(merge.before, merge.partition.counters);
            self.holdings[storage as usize].add_all(&merge.added);
            (merge.effects, merge.outcome)
        });
        let merged = merged.collect();
        self.index_changes(partitions);
        self.deepen_sums(storage, 0);
        merged
    }
}
