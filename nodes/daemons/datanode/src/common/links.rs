//! What this DataNode knows about its links to other DataNodes, shared by all shards.
//! [`Isolation`] makes the decisions, and the first shard runs the probes.

use hadal_blockpool::{Isolation, PipelineError};
use hadal_env::{Clock, Notify};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::{Fault, FaultClass};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) struct Links {
    /// This DataNode's name.
    name: String,
    isolation: Mutex<Isolation>,
    /// Notified after every update of `isolation`.
    updated: Notify,
    /// Notified when a stream needs a round of probes now.
    pub(crate) probe_requested: Notify,
    /// Whether a downstream node has sent an ack since the last call to [`Self::take_ack`].
    has_ack: AtomicBool,
}

impl Links {
    pub(crate) fn new(name: String, heartbeat_interval_ms: u64) -> Self {
        Self {
            name,
            isolation: Mutex::new(Isolation::new(heartbeat_interval_ms)),
            updated: Notify::new(),
            probe_requested: Notify::new(),
            has_ack: AtomicBool::new(false),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Isolation> {
        self.isolation
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get<T>(&self, read: impl FnOnce(&Isolation) -> T) -> T {
        read(&self.lock())
    }

    pub(crate) fn update(&self, update: impl FnOnce(&mut Isolation)) {
        update(&mut self.lock());
        self.updated.notify();
    }

    /// Records an ack from a downstream node. The ack counts as a successful probe, so that a node
    /// whose probes time out under load does not conclude that it is isolated.
    pub(crate) fn record_ack(&self) {
        // Check first, so that the shards do not contend for the cache line on every ack.
        if !self.has_ack.load(Relaxed) {
            self.has_ack.store(true, Relaxed);
        }
    }

    /// Returns whether an ack has arrived since the last call.
    pub(crate) fn take_ack(&self) -> bool {
        self.has_ack.swap(false, Relaxed)
    }

    fn fault(&self) -> Option<Fault> {
        let impairment = self.get(Isolation::impairment)?;
        let message = format!("{}: {impairment}", self.name);
        Some(Fault::new(FaultClass::Retry, message))
    }

    /// Checks whether a link failure was caused by this node being isolated, and returns the fault
    /// if so. This takes one round trip if any peer is reachable. Otherwise, it takes up to a
    /// heartbeat interval plus a few rounds of probes.
    pub(crate) async fn diagnose(&self, clock: &impl Clock) -> Option<Fault> {
        let failed_at = clock.now();
        loop {
            let mark = self.updated.mark();
            if self.get(|isolation| isolation.has_verdict(clock.now(), failed_at)) {
                return self.fault();
            }
            self.probe_requested.notify();
            self.updated.changed(mark).await;
        }
    }

    /// Resolves once this node or one of the downstream `targets` is known to be isolated. Never
    /// resolves if there are no targets.
    pub(crate) async fn broken(
        &self,
        clock: &impl Clock,
        targets: &[ReplicaTarget],
    ) -> PipelineError {
        if targets.is_empty() {
            return std::future::pending().await;
        }
        // Ignore earlier reports that a target is isolated. The target may have recovered before it
        // was chosen for this pipeline.
        let started = clock.now();
        loop {
            let mark = self.updated.mark();
            if let Some(fault) = self.fault() {
                return PipelineError::here(fault);
            }
            let isolated = self.get(|isolation| {
                let mut targets = (1..).zip(targets);
                targets.find(|(_, target)| isolation.is_peer_isolated(target.datanode, started))
            });
            if let Some((index, target)) = isolated {
                let message = format!("{} cannot reach any other DataNode", target.address);
                return PipelineError {
                    bad_node: Some(index),
                    fault: Fault::new(FaultClass::Retry, message),
                };
            }
            self.updated.changed(mark).await;
        }
    }
}
