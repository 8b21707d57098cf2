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

/// Starts `count` threads for the NameNode `name`.
pub(crate) fn start(name: &str, count: usize) -> Result<Arc<dyn Helpers>> {
    let name = name.to_owned();
    let threads = ThreadPoolBuilder::new()
        .num_threads(count)
        .thread_name(move |number| format!("{name} map{number}"))
        .start_handler(|_| Cores.unpin_thread())
        .build();
    let threads = threads.context("cannot start the helper threads for block reports")?;
    Ok(Arc::new(Threads(threads)))
}
