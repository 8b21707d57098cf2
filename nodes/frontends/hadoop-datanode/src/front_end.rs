//! The front end on one shard, and what it shares with the others.

use crate::options::Options;
use crate::waiting::Waiting;
use async_channel::Sender;
use bytes::BytesMut;
use hadal_datanode::LocalShard;
use hadal_env::Sockets;
use hadal_hadoop::transfer::{BaseHeaderProto, Operation, PACKET_LEN_MAX};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CountedConnection;
use hadal_types::{Block, BlockId, BlockPoolId, LogLimit, Tick};
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use store_replica::{Borrower, Loan};
use tokio::sync::{Semaphore, oneshot};

/// Counts a connection, in all and for its host, until it is dropped.
pub(crate) type Admission = (CountedConnection<()>, CountedConnection<IpAddr>);

/// Work for the shard that has a block. `D` is a detached connection.
pub(crate) enum Job<D> {
    /// Serve this connection, starting with `operation`.
    Serve {
        socket: D,
        admission: Admission,
        /// What the client has sent after the operation.
        buffer: BytesMut,
        operation: Operation,
    },
    VisibleLength {
        pool: BlockPoolId,
        block: Block,
        reply: oneshot::Sender<Result<u64, Fault>>,
    },
    Lend {
        header: BaseHeaderProto,
        borrower: Arc<dyn Borrower>,
        reply: oneshot::Sender<Result<Loan, Fault>>,
    },
}

/// Settings and limits of the whole DataNode.
pub(crate) struct Shared<D> {
    pub(crate) options: Options,
    pub(crate) waiting: Waiting,
    /// Permits for large packets, one per KiB.
    pub(crate) large_packets: Arc<Semaphore>,
    /// By shard.
    pub(crate) inboxes: Vec<Sender<Job<D>>>,
    log_limit: LogLimit,
}

impl<D> Shared<D> {
    pub(crate) fn new(options: Options, inboxes: Vec<Sender<Job<D>>>) -> Self {
        // Room for at least one packet of the largest size.
        let large_packets = options.large_packets.max(2 * PACKET_LEN_MAX);
        Self {
            waiting: Waiting::new(options.waiting_max),
            large_packets: Arc::new(Semaphore::new(large_packets >> 10)),
            log_limit: LogLimit::default(),
            inboxes,
            options,
        }
    }
}

/// The front end on one shard.
pub struct FrontEnd<E: Sockets> {
    pub(crate) shared: Arc<Shared<E::Detached>>,
    pub(crate) shard: LocalShard<E>,
    /// The number of this shard.
    pub(crate) index: u16,
    pub(crate) started: Tick,
}

impl<E: Sockets> FrontEnd<E> {
    pub(crate) fn env(&self) -> &E {
        self.shard.env()
    }

    pub(crate) fn options(&self) -> &Options {
        &self.shared.options
    }

    /// Logs something that clients can cause in a loop, unless there were many such lines lately.
    pub(crate) fn log(&self, line: impl Display) {
        if let Some(left_out) = self.shared.log_limit.admit(self.env().now()) {
            tracing::info!("{line}{left_out}");
        }
    }

    /// Sends a job to the shard that has `block`, which may be this one.
    pub(crate) async fn send(&self, block: BlockId, job: Job<E::Detached>) {
        let owner = self.shard.owner_of(block).unwrap_or(self.index);
        // A shard ends only with the process.
        drop(self.shared.inboxes[usize::from(owner)].send(job).await);
    }

    /// As [`Self::send`], and waits for the reply.
    pub(crate) async fn ask<T>(
        &self,
        block: BlockId,
        job: impl FnOnce(oneshot::Sender<Result<T, Fault>>) -> Job<E::Detached>,
    ) -> Result<T, Fault> {
        let (tx, rx) = oneshot::channel();
        self.send(block, job(tx)).await;
        let stopped = |_| Fault::new(FaultClass::Retry, "this DataNode is shutting down");
        rx.await.map_err(stopped)?
    }
}
