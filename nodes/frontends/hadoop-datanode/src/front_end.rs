//! Per-shard front end state, and the state that all shards share.

use crate::options::Options;
use crate::protected::Security;
use async_channel::Sender;
use bytes::BytesMut;
use hadal_auth::PendingConnections;
use hadal_auth::RefusedLogin;
use hadal_datanode::LocalShard;
use hadal_env::Sockets;
use hadal_hadoop::transfer::{BaseHeaderProto, Operation};
use hadal_proto::client::BlockToken;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{ConnectionCounts, CountedConnection, Limit};
use hadal_types::{Block, BlockId, BlockPoolId, LogLimit, Tick};
use std::fmt::Display;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use store_replica::{Borrower, Loan};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// What an operator must raise to get more connections of any kind.
const SETTING: &str = "hadoop.datanode_connections_max and the open file limit";

/// Counts a connection against its [`ListenerLimits`] until dropped.
pub(crate) type Admission<K = IpAddr> = ([OwnedSemaphorePermit; 2], CountedConnection<K>);

/// The limits of one listener. `K` identifies the owner of a connection: a host or a local user.
pub(crate) struct ListenerLimits<K> {
    connections: Limit,
    descriptors: Limit,
    owners: ConnectionCounts<K>,
    owner_max: usize,
}

impl<K: Clone + Eq + Hash + Display> ListenerLimits<K> {
    pub(crate) fn new(name: &'static str, max: usize, owner_max: usize, options: &Options) -> Self {
        Self {
            connections: Limit::new(name, SETTING, max).published(),
            descriptors: options.descriptors.clone(),
            owners: ConnectionCounts::default(),
            owner_max,
        }
    }

    /// Admits a connection, or records why it was refused.
    pub(crate) fn admit(&self, owner: &K) -> Option<Admission<K>> {
        let permits = [
            self.connections.try_acquire(owner)?,
            self.descriptors.try_acquire(owner)?,
        ];
        let counted = self.owners.admit(owner.clone(), self.owner_max);
        if counted.is_none() {
            self.connections.record_hit(format_args!(
                "refused {owner}, which has used its share of {}",
                self.owner_max
            ));
        }
        Some((permits, counted?))
    }
}

/// Work for the shard that owns a block. `D` is a detached connection.
pub(crate) enum Job<D> {
    /// Serve this connection, starting with `operation`.
    Serve {
        socket: D,
        admission: Admission,
        security: Security,
        /// Bytes that the client has already sent after the operation.
        buffer: BytesMut,
        operation: Operation,
    },
    VisibleLength {
        pool: BlockPoolId,
        block: Block,
        /// `None` if Kerberos is off, because clients then have no way to present a token.
        token: Option<BlockToken>,
        reply: oneshot::Sender<Result<u64, Fault>>,
    },
    Lend {
        header: BaseHeaderProto,
        borrower: Arc<dyn Borrower>,
        reply: oneshot::Sender<Result<Loan, Fault>>,
    },
}

/// Settings and limits that apply to the whole DataNode.
pub(crate) struct ServerContext<D> {
    pub(crate) options: Options,
    pub(crate) waiting: Arc<PendingConnections>,
    /// Idle connections that have completed a handshake. Anonymous clients cannot evict them.
    pub(crate) logged_in: Arc<PendingConnections>,
    /// Records evictions from `waiting` and `logged_in`.
    pub(crate) idle_limit: Limit,
    /// Job queues, indexed by shard.
    pub(crate) inboxes: Vec<Sender<Job<D>>>,
    log_limit: LogLimit,
}

impl<D> ServerContext<D> {
    pub(crate) fn new(options: Options, inboxes: Vec<Sender<Job<D>>>) -> Self {
        Self {
            waiting: PendingConnections::new(options.waiting_max),
            logged_in: PendingConnections::new(options.waiting_max),
            idle_limit: Limit::uncounted("hadoop_idle_connections", SETTING, options.waiting_max)
                .published(),
            log_limit: LogLimit::default(),
            inboxes,
            options,
        }
    }
}

/// The front end on one shard.
pub struct FrontEnd<E: Sockets> {
    pub(crate) shared: Arc<ServerContext<E::Detached>>,
    pub(crate) shard: LocalShard<E>,
    /// The index of this shard.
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

    /// Logs a message with rate limiting. Use this for events that clients can trigger repeatedly.
    pub(crate) fn log(&self, line: impl Display) {
        if let Some(suppressed) = self.shared.log_limit.admit(self.env().now()) {
            tracing::info!("{line}{suppressed}");
        }
    }

    /// Records that a DataTransferProtocol client was refused for security reasons.
    pub(crate) fn refused_transfer(
        &self,
        address: IpAddr,
        user: Option<&str>,
        cause: &dyn Display,
    ) {
        let login = RefusedLogin {
            address: address.to_canonical(),
            protocol: "data-transfer",
            user,
            cause,
        };
        self.options().login_log.refused(self.env().now(), &login);
    }

    /// Sends a job to the shard that owns `block`, which may be the current shard.
    pub(crate) async fn send(&self, block: BlockId, job: Job<E::Detached>) {
        let owner = self.shard.owner_of(block).unwrap_or(self.index);
        // Shards only stop when the process exits.
        drop(self.shared.inboxes[usize::from(owner)].send(job).await);
    }

    /// Like [`Self::send`], but waits for the reply.
    pub(crate) async fn send_and_wait<T>(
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
