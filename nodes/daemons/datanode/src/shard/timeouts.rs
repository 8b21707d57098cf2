//! How long a block stream waits: for a buffer, for the disk, and for a peer that accepts its bytes.

use super::Shard;
use hadal_env::Env;
use hadal_proto::{Fault, FaultClass};
use std::fmt;
use std::future::Future;

/// After this long without a frame the replica's buffers are freed for other streams. The next frame takes new ones.
pub(crate) const IDLE_MS: u64 = 1_000;

/// How long to wait for the reason of a node that takes no more frames. It is on its way already, if there is one.
pub(crate) const LAST_WORD_MS: u64 = 500;

impl<E: Env> Shard<E> {
    /// How long this node may take for one step, waiting for a buffer included. Less than its peers wait for an answer, so that
    /// they hear the reason and do not take this node for dead.
    pub(crate) fn work_timeout_ms(&self) -> u64 {
        (self.config.stream_timeout_ms / 2).max(1)
    }

    /// How long a reader may take to accept one part of its data. This is generous, because a program may stop reading for a
    /// while, but it has a limit, because the data waits in buffers that others need.
    pub(crate) fn send_timeout_ms(&self) -> u64 {
        self.config.stream_timeout_ms.saturating_mul(8)
    }

    /// The result of `work`, or `None` if it takes longer than `ms`. `work` is dropped then.
    pub(crate) async fn within<T>(&self, ms: u64, work: impl Future<Output = T>) -> Option<T> {
        hadal_env::within(&self.env, ms, work).await
    }

    /// The fault for work on this block that took longer than [`Self::work_timeout_ms`].
    pub(crate) fn busy(&self, block: impl fmt::Display) -> Fault {
        let message = format!(
            "{} could not serve {block} within {} ms: its disk is slow, or all buffers are in use \
             (datanode.buffer_pool is their limit)",
            self.config.name,
            self.work_timeout_ms()
        );
        Fault::new(FaultClass::Busy, message).with_value(100)
    }
}
