//! Shard startup errors and how to fix them.

use crate::RingError;
use std::io;

/// A shard could not be started. The messages are written for operators and explain what to change.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The shard was required to use io_uring, but cannot.
    #[error("{0}. To run without io_uring, set disk.backend to `auto`")]
    Ring(RingError),
    /// The runtime could not be created.
    #[error(
        "cannot create the shard's runtime: {0}. If the process ran out of file descriptors, raise `ulimit -n`"
    )]
    Runtime(#[source] io::Error),
    /// The thread could not be pinned to its CPU.
    #[error(
        "cannot pin shard {name} to CPU {processor}: {source}. Choose a CPU that this process may use (see taskset -p), or disable pinning"
    )]
    Pin {
        /// Name of the shard.
        name: String,
        /// The requested CPU number.
        processor: usize,
        /// The underlying OS error.
        #[source]
        source: io::Error,
    },
    /// The thread could not be started.
    #[error(
        "cannot start the thread for shard {name}: {source}. Check `ulimit -u` and the container's pids limit"
    )]
    Thread {
        /// Name of the shard.
        name: String,
        /// The underlying OS error.
        #[source]
        source: io::Error,
    },
}
