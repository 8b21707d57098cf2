//! Helper threads that the NameNode's block map uses to process large block reports.

use anyhow::{Context, Result};
use hadal_blocks::{Helpers, Piece};
use hadal_shard::Cores;
use rayon::{ThreadPool, ThreadPoolBuilder};
use std::sync::Arc;

#[derive(Debug)]
struct Threads(ThreadPool);

impl Helpers for Threads {
    fn count(&self) -> usize {
        self.0.current_num_threads()
    }

    fn run(&self, pieces: Vec<Piece<'_>>) {
        self.0.scope(|scope| {
            for piece in pieces {
                scope.spawn(|_| piece());
            }
        });
    }
}

/// Creates a pool of `count` threads for the NameNode `name`. One of them is the calling thread,
/// which should own the block map.
///
/// # Errors
/// Fails if a thread cannot be started, or if the calling thread already has a pool.
pub fn start(name: &str, count: usize) -> Result<Arc<dyn Helpers>> {
    let name = name.to_owned();
    let threads = ThreadPoolBuilder::new()
        .num_threads(count)
        // The caller then runs the pieces that no helper has taken, instead of waiting for a helper
        // to get a CPU.
        .use_current_thread()
        .thread_name(move |number| format!("{name} map{number}"))
        .start_handler(|_| Cores.unpin_thread())
        .build();
    let threads = threads.context("cannot start the helper threads for block reports")?;
    Ok(Arc::new(Threads(threads)))
}
