//! The CPUs and memory that this process may use, and the defaults that are derived from them.

use crate::Cores;
use hadal_env::{Compute, memory_limit};

/// The buffer pool size, in bytes, for a shard that does not serve block streams. The pool is
/// smaller if memory is limited.
const POOL_BYTES: usize = 256 << 20;
/// The smallest buffer pool that a shard gets by default, in bytes.
pub const POOL_BYTES_MIN: usize = 16 << 20;
/// The maximum amount of buffer memory that an open block stream holds while it waits for its peer.
/// This is one 1 MiB buffer.
const STREAM_BYTES: usize = 1 << 20;
/// The memory that a process needs for each shard, in bytes. It covers the smallest buffer pool,
/// the socket buffers and the data in flight.
const SHARD_BYTES: usize = 128 << 20;

/// The resources available to a process, within the limits of its container or systemd unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resources {
    /// The number of threads that can run in parallel, given the CPU affinity and the cgroup's CPU
    /// quota. At least 1.
    pub cpus: usize,
    /// The machine's physical memory or the cgroup's memory limit, whichever is lower, in bytes.
    pub memory_bytes: usize,
}

impl Resources {
    /// Returns the resources of this process. They are read only once, because shards and pools
    /// cannot be resized after startup.
    #[must_use]
    pub fn available() -> Self {
        Self {
            cpus: Cores.parallelism(),
            memory_bytes: memory_limit(),
        }
    }

    /// Returns the default number of shards, from 1 to `max`: one per CPU, if memory allows.
    #[must_use]
    pub fn shards(self, max: u16) -> u16 {
        let shards = self.cpus.min(self.memory_bytes / SHARD_BYTES);
        u16::try_from(shards).unwrap_or(max).min(max).max(1)
    }

    /// Returns the default limit on I/O buffer memory, in bytes, for a node with up to `streams`
    /// open block streams. This is 1 MiB per stream and at least 256 MiB, but no more than a
    /// quarter of the memory.
    #[must_use]
    pub fn pool_bytes(self, streams: usize) -> usize {
        let desired = streams.saturating_mul(STREAM_BYTES).max(POOL_BYTES);
        desired.min(self.memory_bytes / 4).max(POOL_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn resources(cpus: usize, memory_mib: usize) -> Resources {
        let memory_bytes = memory_mib * MIB;
        Resources { cpus, memory_bytes }
    }

    #[test]
    fn pool_scales_with_streams_up_to_a_quarter_of_the_memory() {
        let pool_mib = |streams, memory_mib| resources(1, memory_mib).pool_bytes(streams) / MIB;
        assert_eq!(pool_mib(64, 16_384), 256);
        assert_eq!(pool_mib(1024, 16_384), 1024);
        assert_eq!(pool_mib(4096, 8_192), 2048);
        assert_eq!(pool_mib(4096, 256), 64, "a small container");
        assert_eq!(pool_mib(0, 1), 16);
    }

    #[test]
    fn shards_are_limited_by_cpus_and_memory() {
        assert_eq!(resources(64, 65_536).shards(16), 16);
        assert_eq!(resources(2, 65_536).shards(16), 2);
        assert_eq!(resources(64, 512).shards(16), 4);
        assert_eq!(resources(64, 64).shards(16), 1);
    }
}
