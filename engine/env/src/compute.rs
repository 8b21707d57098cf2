//! Long computations outside a shard's thread.

use core::future::Future;

/// Runs pure work (no clock, socket, file or task in it) on other threads, so that a long computation does not hold up the
/// shard and can use all cores. A driver cuts the work into pieces that share nothing, begins a few at a time, and combines
/// the results.
///
/// The default methods run the work on the thread that awaits it. The simulator needs that: it must repeat the same order of
/// events.
pub trait Compute {
    /// How many pieces run at a time. To keep all cores busy, begin twice as many pieces; more only take memory.
    fn parallelism(&self) -> usize {
        1
    }

    /// Begins `work`. The future returns its result; when that is dropped, the work may still run to its end. A panic in it
    /// ends the process, like one on a shard.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        async move { work() }
    }

    /// Whether more threads of this machine want to run than it has processors, at this moment.
    fn are_processors_short(&self) -> bool {
        false
    }

    /// As [`Self::compute`], for work that can take seconds and is not urgent. It has a lower priority, and pauses while others
    /// want the processors. `step` does a part of the work, and returns the result when all is done. Pauses come between steps,
    /// so a step should take well below a millisecond.
    fn compute_gently<T: Send + 'static>(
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
