//! Closed-loop load generation: divides operations among callers and runs them.

use crate::pacer::Pacer;
use crate::stats::Latencies;
use anyhow::{Context, Result};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

/// Returns how many of the `operations` each caller performs. The counts differ by at most one.
///
/// # Panics
/// Panics if `callers` is zero.
#[must_use]
pub fn distribution(operations: usize, callers: usize) -> Vec<usize> {
    assert!(callers > 0, "a load needs at least one caller");
    let (per_caller, remainder) = (operations / callers, operations % callers);
    (0..callers)
        .map(|caller| per_caller + usize::from(caller < remainder))
        .collect()
}

/// Divides inputs evenly among callers, preserving their order. Inputs are prepared in advance so
/// that creating them is not measured.
#[must_use]
pub fn split_evenly<T>(inputs: Vec<T>, callers: usize) -> Vec<Vec<T>> {
    let counts = distribution(inputs.len(), callers);
    let mut inputs = inputs.into_iter();
    counts
        .into_iter()
        .map(|count| inputs.by_ref().take(count).collect())
        .collect()
}

/// The result of running a load.
#[derive(Clone, Debug)]
pub struct Measured {
    /// The number of completed operations.
    pub operations: u64,
    /// Time from when all callers were ready until the last caller finished.
    pub elapsed: Duration,
    /// Latency of each operation.
    pub latencies: Latencies,
}

impl Measured {
    /// Operations per second.
    #[must_use]
    pub fn per_second(&self) -> f64 {
        self.operations as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }
}

/// Runs one caller per element of `inputs`, each performing its operations sequentially. The clock
/// starts when all callers are ready and stops when the last one finishes.
///
/// # Errors
/// Aborts the whole load and returns the error as soon as an operation fails.
pub async fn run_closed_loop<T, C, F>(
    inputs: Vec<Vec<T>>,
    context: impl Fn(usize) -> C,
    operation: impl Fn(C, T) -> F + Clone + Send + Sync + 'static,
) -> Result<Measured>
where
    T: Send + 'static,
    C: Clone + Send + 'static,
    F: Future<Output = Result<()>> + Send,
{
    run_paced(inputs, &Pacer::default(), context, operation).await
}

/// Like [`run_closed_loop`], but each operation first waits for `pacer`, outside its latency.
pub(crate) async fn run_paced<T, C, F>(
    inputs: Vec<Vec<T>>,
    pacer: &Pacer,
    context: impl Fn(usize) -> C,
    operation: impl Fn(C, T) -> F + Clone + Send + Sync + 'static,
) -> Result<Measured>
where
    T: Send + 'static,
    C: Clone + Send + 'static,
    F: Future<Output = Result<()>> + Send,
{
    let ready = Arc::new(Barrier::new(inputs.len() + 1));
    let mut callers = JoinSet::new();
    for (caller, inputs) in inputs.into_iter().enumerate() {
        let (ready, context, operation) = (Arc::clone(&ready), context(caller), operation.clone());
        let pacer = pacer.clone();
        callers.spawn(async move {
            // Collect latencies in a plain vector. A histogram per caller would touch 256 KiB of
            // fresh memory during the measurement.
            let mut took = Vec::with_capacity(inputs.len());
            ready.wait().await;
            let released = Instant::now();
            for input in inputs {
                pacer.admit(1).await;
                let start = Instant::now();
                operation(context.clone(), input).await?;
                took.push(start.elapsed());
            }
            anyhow::Ok((released, took))
        });
    }
    ready.wait().await;
    let mut start = Instant::now();
    let mut all = Vec::with_capacity(callers.len());
    while let Some(caller) = callers.join_next().await {
        let (released, took) = caller.context("a caller panicked")??;
        // On busy cores, a caller can finish operations before this task wakes up.
        start = start.min(released);
        all.push(took);
    }
    let elapsed = start.elapsed();
    let mut latencies = Latencies::default();
    all.into_iter()
        .flatten()
        .for_each(|took| latencies.record(took));
    Ok(Measured {
        operations: latencies.count(),
        elapsed,
        latencies,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    /// With 1, 3 and 64 callers, the counts differ by at most one and no operation is lost.
    #[test]
    fn operations_are_distributed_evenly() {
        for callers in [1, 3, 64] {
            for operations in [0, 1, 2, 3, 63, 64, 65, 1000, 20_000] {
                let counts = distribution(operations, callers);
                assert_eq!(counts.len(), callers);
                assert_eq!(counts.iter().sum::<usize>(), operations);
                let (smallest, largest) =
                    (counts.iter().min().unwrap(), counts.iter().max().unwrap());
                assert!(
                    largest - smallest <= 1,
                    "uneven split of {operations} operations across {callers} callers: {counts:?}"
                );
            }
        }
    }

    #[test]
    fn each_input_is_assigned_once_and_in_order() {
        let shares = split_evenly((0..10).collect(), 3);
        assert_eq!(shares, [vec![0, 1, 2, 3], vec![4, 5, 6], vec![7, 8, 9]]);
    }

    /// Each caller performs exactly the operations assigned to it.
    #[tokio::test]
    async fn callers_run_their_assigned_operations() {
        for callers in [1, 3, 64] {
            let executed = Arc::new(Mutex::new(vec![Vec::new(); callers]));
            let inputs = split_evenly((0..200).collect(), callers);
            let measured = run_closed_loop(
                inputs.clone(),
                |caller| (caller, Arc::clone(&executed)),
                |(caller, executed), input: i32| async move {
                    executed.lock().unwrap()[caller].push(input);
                    Ok(())
                },
            )
            .await
            .unwrap();
            assert_eq!(*executed.lock().unwrap(), inputs);
            assert_eq!(measured.operations, 200);
            assert_eq!(measured.latencies.count(), 200);
        }
    }

    #[tokio::test]
    async fn a_failed_operation_fails_the_load() {
        let failed = run_closed_loop(
            split_evenly((0..10).collect(), 3),
            |_| (),
            |(), input: i32| async move {
                anyhow::ensure!(input != 7, "number {input}");
                Ok(())
            },
        );
        assert_eq!(failed.await.unwrap_err().to_string(), "number 7");
    }
}
