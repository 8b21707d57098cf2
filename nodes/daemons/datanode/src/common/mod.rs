//! State that all shards share across threads: counters, budgets, token keys, and writer eviction.

pub(crate) mod activity;
pub(crate) mod balance;
pub(crate) mod disk_queue;
pub(crate) mod eviction;
pub(crate) mod links;
pub(crate) mod streams;
pub(crate) mod tokens;
pub(crate) mod usage;

use crate::config::DatanodeConfig;
use activity::Activity;
use balance::BalanceBudget;
use disk_queue::{CLIENTS_ACTIVE_MS, ExpiringFlag};
use hadal_blockpool::RecentLatency;
use hadal_blockpool::drain::AwaitedBlocks;
use hadal_proto::admin::ReportTimes;
use hadal_types::{StorageUuid, Tick};
use links::Links;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};
use streams::Streams;
use tokens::Keys;
use tokio::sync::{Semaphore, SemaphorePermit};
use usage::Usage;

/// The maximum number of concurrent transfers requested by NameNodes, per data directory.
/// Additional transfers wait. Their number is bounded by the NameNode's limit on outstanding
/// transfers.
const COPIES_PER_DISK: usize = 16;
/// The corresponding limit for rebuilds, and separately for parity checks. It is lower because each
/// one buffers a few MiB of every source.
const GROUPS_PER_DISK: usize = 4;

/// Holds the keys for one nameservice, along with counters whose limits apply to the whole DataNode
/// regardless of the number of shards and nameservices.
pub(crate) struct Common {
    /// Open block streams and their memory.
    pub(crate) streams: Streams,
    /// Writers that may still be waiting for a response from this node, such as the error that
    /// explains why their stream was closed.
    pub(crate) writers: Counter,
    /// Transfers requested by a NameNode.
    pub(crate) copies: Arc<Semaphore>,
    copies_max: usize,
    /// Moves between this DataNode's volumes. Few run at a time, because each holds buffers.
    pub(crate) relocations: Arc<Semaphore>,
    /// Rebuilds of erasure coding groups. They also count as `copies`.
    pub(crate) rebuilds: Arc<Semaphore>,
    /// Parity checks. They also count as `copies`.
    pub(crate) parity_checks: Arc<Semaphore>,
    /// Balancer moves.
    pub(crate) moves: Counter,
    pub(crate) balance: Arc<BalanceBudget>,
    /// Set while clients read or write, which limits background work.
    pub(crate) clients_active: Arc<ExpiringFlag>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) keys: Keys,
    pub(crate) activity: Activity,
    /// This nameservice's volumes that have not been loaded yet, and so may hold any replica.
    pub(crate) loading_volumes: Counter,
    /// Like `loading_volumes`, but also counts the volumes that could not be loaded.
    pub(crate) unloaded_volumes: Counter,
    /// Whether the last heartbeat showed no failed or removed volume. Unset before the first one.
    pub(crate) has_all_disks: AtomicBool,
    pub(crate) links: Links,
    /// The time to sync and close a replica, per storage.
    syncs: Mutex<BTreeMap<StorageUuid, RecentLatency>>,
    /// The durations of this nameservice's heartbeats and reports, by NameNode ID.
    report_times: Mutex<BTreeMap<String, ReportTimes>>,
    /// Set once the process starts shutting down.
    pub(crate) shutdown: Arc<OnceLock<Shutdown>>,
    /// Set once the shutdown rejects new streams.
    pub(crate) is_closed: Arc<AtomicBool>,
    awaited: Mutex<AwaitedBlocks>,
    address: Mutex<Option<SocketAddr>>,
}

impl Common {
    pub(crate) fn new(config: &DatanodeConfig) -> Arc<Self> {
        Arc::new(Self::unshared(config))
    }

    fn unshared(config: &DatanodeConfig) -> Self {
        let disks = config.dirs.len().max(1);
        let per_disk = |permits| Arc::new(Semaphore::new(permits * disks));
        Self {
            streams: Streams::new(config),
            writers: Counter::default(),
            copies: per_disk(COPIES_PER_DISK),
            copies_max: COPIES_PER_DISK * disks,
            relocations: per_disk(1),
            rebuilds: per_disk(GROUPS_PER_DISK),
            parity_checks: per_disk(GROUPS_PER_DISK),
            moves: Counter::default(),
            balance: Arc::new(BalanceBudget::new(config.balance_bytes_per_s)),
            clients_active: Arc::default(),
            usage: Arc::default(),
            keys: Keys::new(config.block_tokens),
            activity: Activity::default(),
            loading_volumes: Counter::default(),
            unloaded_volumes: Counter::default(),
            has_all_disks: AtomicBool::new(false),
            links: Links::new(config),
            syncs: Mutex::default(),
            report_times: Mutex::default(),
            shutdown: Arc::default(),
            is_closed: Arc::default(),
            awaited: Mutex::default(),
            address: Mutex::default(),
        }
    }

    /// Records that a client is reading or writing.
    pub(crate) fn handle_client(&self, now: Tick) {
        self.clients_active.set(now, CLIENTS_ACTIVE_MS);
    }

    pub(crate) fn running_copies(&self) -> u32 {
        (self.copies_max - self.copies.available_permits()) as u32
    }

    /// Creates the state for another nameservice, sharing everything except the keys and the links.
    /// Tokens do not identify the block pool, so sharing the keys would let a token from one
    /// nameservice grant access to another's blocks.
    pub(crate) fn for_other_nameservice(&self, config: &DatanodeConfig) -> Arc<Self> {
        Arc::new(Self {
            streams: self.streams.clone(),
            writers: self.writers.clone(),
            copies: self.copies.clone(),
            copies_max: self.copies_max,
            relocations: self.relocations.clone(),
            rebuilds: self.rebuilds.clone(),
            parity_checks: self.parity_checks.clone(),
            moves: self.moves.clone(),
            balance: Arc::clone(&self.balance),
            clients_active: Arc::clone(&self.clients_active),
            usage: Arc::clone(&self.usage),
            shutdown: Arc::clone(&self.shutdown),
            is_closed: Arc::clone(&self.is_closed),
            ..Self::unshared(config)
        })
    }

    pub(crate) fn syncs(&self) -> MutexGuard<'_, BTreeMap<StorageUuid, RecentLatency>> {
        self.syncs.lock()
    }

    /// Returns the first shard's address, as last registered with a NameNode.
    pub(crate) fn address(&self) -> MutexGuard<'_, Option<SocketAddr>> {
        self.address.lock()
    }

    pub(crate) fn is_restarting(&self) -> bool {
        self.shutdown.get() == Some(&Shutdown::Restart)
    }

    pub(crate) fn awaited(&self) -> MutexGuard<'_, AwaitedBlocks> {
        self.awaited.lock()
    }

    pub(crate) fn report_times(&self) -> MutexGuard<'_, BTreeMap<String, ReportTimes>> {
        self.report_times.lock()
    }
}

/// The reason the process is shutting down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shutdown {
    /// The DataNode expects to be started again. Writers that need it wait for it to return.
    Restart,
    /// The DataNode is not coming back. Writers continue without it.
    Final,
}

/// Counts resources in use. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct Counter(Arc<AtomicU32>);

/// A guard that decrements its counter when dropped.
pub(crate) struct CounterGuard(Counter);

impl Counter {
    pub(crate) fn get(&self) -> u32 {
        self.0.load(Relaxed)
    }

    /// Increments the count if it is below `limit`.
    pub(crate) fn try_increment(&self, limit: u32) -> Option<CounterGuard> {
        let increment = |count: u32| (count < limit).then(|| count + 1);
        let counted = self.0.try_update(Relaxed, Relaxed, increment);
        counted.is_ok().then(|| CounterGuard(self.clone()))
    }

    /// Increments the count unconditionally.
    pub(crate) fn count(&self) -> CounterGuard {
        self.0.fetch_add(1, Relaxed);
        CounterGuard(self.clone())
    }
}

impl Drop for CounterGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}

/// Waits for a place under one of [`Common`]'s limits.
pub(crate) async fn permit(limit: &Semaphore) -> SemaphorePermit<'_> {
    limit.acquire().await.expect("the limits are never closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_a_guard_decrements_the_count() {
        let counter = Counter::default();
        let one = counter
            .try_increment(2)
            .expect("the counter should be below its limit");
        let two = counter.count();
        assert!(counter.try_increment(2).is_none());
        drop(one);
        assert_eq!(counter.get(), 1);
        drop(two);
        assert_eq!(counter.get(), 0);
    }
}
