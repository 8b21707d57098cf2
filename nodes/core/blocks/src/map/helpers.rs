//! Compares large reports with the block map on several threads. The thread that owns the block map
//! waits for the helpers to finish, so a partially applied report is never visible.

use super::by_storage::{Additions, Holdings};
use super::merge::{MergeTally, Reported};
use super::partition::{Counters, Partition};
use super::view::{Context, Effect, View};
use super::{BlockMap, partition_at};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Debug;

/// Minimum number of replicas in a report before helper threads are used. Waking them costs about
/// as much as comparing a few thousand replicas.
const REPLICAS_MIN: usize = 10_000;

/// A unit of work that can run on any thread.
pub type Piece<'a> = Box<dyn FnOnce() + Send + 'a>;

/// A pool of threads that assist the block map's thread.
pub trait Helpers: Debug + Send + Sync {
    /// Returns how many work items can run in parallel.
    fn count(&self) -> usize;

    /// Runs the given work items and returns when all have finished.
    fn run(&self, pieces: Vec<Piece<'_>>);
}

/// A partition and its part of a report.
type Job<'a> = (&'a mut Partition, Reported<'a>);

/// The outcome of one thread's jobs.
#[derive(Default)]
struct Merged {
    before: Counters,
    after: Counters,
    added: Additions,
    effects: Vec<Effect>,
    tally: MergeTally,
}

fn run_jobs(jobs: &mut [Job<'_>], view: &View<'_>, holdings: &Holdings) -> Merged {
    let mut merged = Merged {
        added: Additions::with_capacity(jobs.iter().map(|it| it.1.replicas()).sum()),
        ..Merged::default()
    };
    let effects = &mut merged.effects;
    let cx = &mut Context { view, effects };
    for (partition, report) in jobs {
        merged.before.add(partition.counters);
        let tally = partition.merge(*report, holdings, &mut merged.added, cx);
        merged.tally.add(tally);
        merged.after.add(partition.counters);
    }
    merged.tally.added = merged.added.len() as u64;
    merged
}

impl BlockMap {
    /// See [`crate::BlockManager::set_helpers`].
    pub(crate) fn set_helpers(&mut self, helpers: Arc<dyn Helpers>) {
        self.helpers = Some(helpers);
    }

    /// Merges consecutive, sorted parts of one storage's report, no two of which share a partition.
    /// The caller must apply the returned effects.
    pub(crate) fn merge(
        &mut self,
        view: &View<'_>,
        reports: &[Reported<'_>],
    ) -> (MergeTally, Vec<Effect>) {
        self.finish_loading(view.status);
        let (mut tally, mut effects) = (MergeTally::default(), Vec::new());
        let (Some(first), Some(last)) = (reports.first(), reports.last()) else {
            return (tally, effects);
        };
        let (storage, keys) = (first.storage, (first.keys.0, last.keys.1));
        let replicas: usize = reports.iter().map(Reported::replicas).sum();
        tally.replicas = replicas as u64;
        self.forget_remembered(view.nodes, storage, keys);
        self.deepen_sums(storage, replicas);
        let parts: Vec<Reported<'_>> = reports
            .iter()
            .flat_map(|it| self.parts_to_merge(*it))
            .collect();
        for mut merged in self.merge_parts(view, storage, &parts) {
            self.totals.replace(merged.before, merged.after);
            self.holdings_mut(storage).add_all(&merged.added);
            effects.append(&mut merged.effects);
            tally.add(merged.tally);
        }
        self.index_changes(parts.iter().map(|it| partition_at(it.keys.0)));
        self.deepen_sums(storage, 0);
        (tally, effects)
    }

    /// Merges each part into its own partition.
    fn merge_parts(
        &mut self,
        view: &View<'_>,
        storage: u32,
        parts: &[Reported<'_>],
    ) -> Vec<Merged> {
        let holdings = &self.holdings[storage as usize];
        let (mut partitions, mut next) = (self.partitions.iter_mut(), 0);
        let mut jobs: Vec<Job<'_>> = Vec::with_capacity(parts.len());
        for part in parts {
            let at = partition_at(part.keys.0);
            let partition = partitions.nth(at - next);
            jobs.push((partition.expect("every key has a partition"), *part));
            next = at + 1;
        }
        let replicas: usize = parts.iter().map(Reported::replicas).sum();
        let Some(helpers) = self.helpers.as_ref().filter(|_| replicas >= REPLICAS_MIN) else {
            return alloc::vec![run_jobs(&mut jobs, view, holdings)];
        };
        let shares = jobs.chunks_mut(parts.len().div_ceil(helpers.count().max(1)));
        let mut outcomes = Vec::new();
        outcomes.resize_with(shares.len(), Merged::default);
        let pieces = shares
            .zip(&mut outcomes)
            .map(|(jobs, outcome)| -> Piece<'_> {
                Box::new(move || *outcome = run_jobs(jobs, view, holdings))
            });
        helpers.run(pieces.collect());
        outcomes
    }
}
