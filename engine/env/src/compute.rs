//! Runs long computations off the shard's thread.

use core::future::Future;

/// Runs pure work (which uses no clocks, sockets, files or tasks) on other threads, so that a long
/// computation can use all cores without blocking the shard. A driver splits the work into
/// independent pieces, starts a few at a time, and combines the results.
///
/// The default methods run the work on the thread that awaits it. The simulator relies on this to
/// keep the order of events deterministic.
pub trait Compute {
    /// Returns how many pieces of work can run in parallel. Start twice this many to keep all cores
    /// busy. Starting more than that only wastes memory.
    fn parallelism(&self) -> usize {
        1
    }

    /// Starts `work` and returns a future for its result. If the future is dropped, the work may
    /// still run to completion. A panic in `work` terminates the process, as it would on a shard.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        async move { work() }
    }

    /// Returns whether this machine currently has more runnable threads than CPUs.
    fn is_cpu_contended(&self) -> bool {
        false
    }

    /// Like [`Self::compute`], but for non-urgent work that may take seconds. The work runs at a
    /// lower priority and pauses while other threads need the CPUs. `step` does part of the work
    /// and returns the result once all the work is done. Pauses happen only between steps, so each
    /// step should take well under a millisecond.
    fn compute_low_priority<T: Send + 'static>(
        &self,
        mut step: impl FnMut() -> Option<T> + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        self.compute(move || {
            loop {
                if let Some(result) = step() {
                    return result;
                }
            }
        })
    }
}
