//! Timeouts for block streams that are waiting for a buffer, for the disk, or for a peer to accept
//! data.

use super::Shard;
use hadal_blockpool::PipelineError;
use hadal_env::{Address, Env};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::transfer::ack_timeout_step_ms;
use hadal_proto::{Fault, FaultClass};
use hadal_types::BlockId;
use std::fmt;
use std::future::Future;

/// How long to wait for an error ack from a node that has stopped accepting frames. A short wait is
/// enough, because any error ack would already be in flight.
pub(crate) const ERROR_ACK_WAIT_MS: u64 = 500;

/// Returns the addresses at which `targets` serve a block.
pub(crate) fn addresses_of(targets: &[ReplicaTarget], id: BlockId) -> Vec<Address> {
    let addresses = targets.iter().filter_map(|it| it.address_for(id));
    addresses.map(Address::from).collect()
}

impl<E: Env> Shard<E> {
    /// Returns how long a stalled stream waits for a peer that answers no probes.
    pub(crate) fn silence_timeout_ms(&self) -> u64 {
        ack_timeout_step_ms(self.config.stream_timeout_ms)
    }

    /// Returns the result of `work`, or `None` if the first node of `pipeline` goes silent.
    pub(crate) async fn unless_silent<T>(
        &self,
        pipeline: &[Address],
        work: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        let timeout_ms = self.silence_timeout_ms();
        self.liveness
            .unless_silent(pipeline, timeout_ms, work)
            .await
    }

    /// Resolves once this node or one of the downstream `targets` is known to be isolated.
    pub(crate) async fn broken_link(&self, targets: &[ReplicaTarget]) -> PipelineError {
        let links = &self.common.links;
        links.broken(&self.env, &self.liveness, targets).await
    }

    /// Returns how long this node may spend on one step, including waiting for a buffer. This is
    /// shorter than the peers' timeout, so that they receive an error instead of assuming that this
    /// node is dead.
    pub(crate) fn work_timeout_ms(&self) -> u64 {
        (self.config.stream_timeout_ms / 2).max(1)
    }

    /// Returns how long a writer may wait for a run to reach the disk. The next frame can also
    /// wait for a sync, and must still be acknowledged in time, or the pipeline would drop this node.
    pub(crate) fn run_timeout_ms(&self) -> u64 {
        self.config.stream_timeout_ms / 4
    }

    /// Returns how long a failed stream may take to finish its disk work. This is less than the
    /// difference between the ack timeouts of neighboring nodes, so the right node gets the blame.
    pub(crate) fn drain_timeout_ms(&self) -> u64 {
        self.config.stream_timeout_ms / 24
    }

    /// Returns how long a reader may take to accept one part of its data. The timeout is generous
    /// because an application may pause its reads. It cannot be unlimited, because the unsent data
    /// occupies buffers that other streams need.
    pub(crate) fn send_timeout_ms(&self) -> u64 {
        self.config.stream_timeout_ms.saturating_mul(8)
    }

    /// Returns the result of `work`, or drops it and returns `None` if it takes longer than `ms`.
    pub(crate) fn within<T>(
        &self,
        ms: u64,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        hadal_env::within(&self.env, ms, work)
    }

    /// Returns the fault for an operation on this block that exceeded [`Self::work_timeout_ms`].
    pub(crate) fn busy(&self, block: impl fmt::Display) -> Fault {
        let message = format!(
            "{} could not serve {block} within {} ms: its disk is slow, or all buffers are in \
             use (see datanode.buffer_pool)",
            self.config.name,
            self.work_timeout_ms()
        );
        Fault::new(FaultClass::Busy, message).with_value(100)
    }
}
