//! What this DataNode knows about its links to other DataNodes, shared by all shards.
//! [`Isolation`] makes the decisions, and the first shard runs the probes.

use crate::config::DatanodeConfig;
use hadal_blockpool::isolation::{Outcome, Probe};
use hadal_blockpool::{Isolation, PipelineError};
use hadal_env::{Clock, Notify, Runtime};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::Peer;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::Liveness;
use hadal_types::{DatanodeUuid, Tick};
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Peers share this many flags for acks. A collision can only excuse a failed probe.
const ACK_FLAGS: usize = 1_024;

pub(crate) struct Links {
    /// This DataNode's name.
    name: String,
    isolation: Mutex<Isolation>,
    /// Notified when new peers arrive or a probe fails. This wakes every pipeline.
    updated: Notify,
    /// Like `updated`, but also notified when a probe succeeds.
    probed: Notify,
    /// Notified when a probe may have become due.
    pub(crate) probe_requested: Notify,
    /// Whether each downstream node has sent an ack since the last call to [`Self::take_ack`].
    acks: Vec<AtomicBool>,
}

impl Links {
    pub(crate) fn new(config: &DatanodeConfig) -> Self {
        Self {
            name: config.name.clone(),
            isolation: Mutex::new(Isolation::new(
                config.name.clone(),
                config.actor.heartbeat_interval_ms,
                config.peer_check_interval_ms,
            )),
            updated: Notify::new(),
            probe_requested: Notify::new(),
            probed: Notify::new(),
            acks: (0..ACK_FLAGS).map(|_| AtomicBool::new(false)).collect(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Isolation> {
        self.isolation.lock()
    }

    pub(crate) fn get<T>(&self, read: impl FnOnce(&Isolation) -> T) -> T {
        read(&self.lock())
    }

    pub(crate) fn handle_peers(&self, now: Tick, peers: Vec<Peer>) {
        self.lock().handle_peers(now, peers);
        self.updated.notify();
        self.probed.notify();
        self.probe_requested.notify();
    }

    pub(crate) fn poll_probe(&self, now: Tick) -> Option<Probe> {
        self.lock().poll_probe(now)
    }

    /// See [`Isolation::handle_probe`].
    pub(crate) fn handle_probe(&self, now: Tick, probe: &Probe, outcome: Outcome) -> bool {
        let wants_heartbeat = self.lock().handle_probe(now, probe, outcome);
        if outcome == Outcome::Failed {
            self.updated.notify();
        }
        self.probed.notify();
        wants_heartbeat
    }

    fn ack_flag(&self, peer: DatanodeUuid) -> &AtomicBool {
        &self.acks[peer.0 as usize % ACK_FLAGS]
    }

    /// Records an ack from a downstream node. The ack counts as a successful probe, so that a node
    /// whose probes time out under load does not conclude that it is isolated.
    pub(crate) fn record_ack(&self, peer: DatanodeUuid) {
        // Check first, so that the shards do not contend for the cache line on every ack.
        if !self.ack_flag(peer).load(Relaxed) {
            self.ack_flag(peer).store(true, Relaxed);
        }
    }

    /// Returns whether an ack has arrived since the last call.
    pub(crate) fn take_ack(&self, peer: DatanodeUuid) -> bool {
        self.ack_flag(peer).swap(false, Relaxed)
    }

    fn fault(&self) -> Option<Fault> {
        let impairment = self.get(Isolation::impairment)?;
        let message = format!("{}: {impairment}", self.name);
        Some(Fault::new(FaultClass::Retry, message))
    }

    /// Checks whether a link failure was caused by this node being isolated, and returns the fault
    /// if so. This takes one round trip if most peers are reachable. Otherwise, it takes up to a
    /// heartbeat interval plus a few rounds of probes.
    pub(crate) async fn diagnose(&self, clock: &impl Clock) -> Option<Fault> {
        let failed_at = clock.now();
        loop {
            let mark = self.probed.mark();
            let has_verdict = self.lock().poll_verdict(clock.now(), failed_at);
            if has_verdict {
                return self.fault();
            }
            self.probe_requested.notify();
            self.probed.changed(mark).await;
        }
    }

    /// Resolves once this node or one of the downstream `targets` is known to be isolated. Never
    /// resolves if there are no targets.
    pub(crate) async fn broken<R: Runtime>(
        &self,
        clock: &R,
        liveness: &Liveness<R>,
        targets: &[ReplicaTarget],
    ) -> PipelineError {
        if targets.is_empty() {
            return std::future::pending().await;
        }
        let started = clock.now();
        loop {
            let mark = self.updated.mark();
            if let Some(fault) = self.fault() {
                return PipelineError::here(fault);
            }
            let isolated = self.get(|isolation| {
                (1..).zip(targets).find_map(|(index, target)| {
                    Some((index, target, isolation.reported_isolated(target.datanode)?))
                })
            });
            // An earlier report needs confirmation, because the target may have recovered before it
            // was chosen for this pipeline.
            if let Some((index, target, reported_at)) = isolated
                && (reported_at > started
                    || Box::pin(liveness.is_still_unreachable(&target.address.into())).await)
            {
                let message = format!("{} cannot reach most other DataNodes", target.address);
                return PipelineError {
                    bad_node: Some(index),
                    fault: Fault::new(FaultClass::Retry, message),
                };
            }
            self.updated.changed(mark).await;
        }
    }
}
