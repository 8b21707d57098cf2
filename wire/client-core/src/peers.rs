//! Connections to DataNodes and, for admin calls, to any other node. All streams share one
//! connection per address and socket.

use crate::background::Open;
use crate::error::AttemptError;
use crate::namenode::CLOSED;
use futures_channel::{mpsc, oneshot};
use futures_util::SinkExt;
use hadal_env::{Address, Expect, Net, Runtime};
use hadal_proto::admin::AdminProtocol;
use hadal_proto::transfer::TransferProtocol;
use hadal_quic::{CachedStream, CallClient, ConnectionPool, Liveness};
use std::sync::Arc;

/// The maximum number of pooled connections.
const PEERS_MAX: usize = 4096;

/// A connection's call streams, which are opened on first use.
#[derive(Default)]
pub(crate) struct CallStreams {
    transfer: CachedStream<TransferProtocol>,
    admin: CachedStream<AdminProtocol>,
}

/// The connections on one socket. A block stream holds a reference for as long as it runs.
pub(crate) type Lane<R> = Arc<ConnectionPool<R, Arc<CallStreams>>>;

/// The client's peer connections, keyed by address.
pub(crate) struct Peers<R: Runtime> {
    /// Never empty. Calls use the first lane.
    lanes: Vec<Lane<R>>,
    pub(crate) liveness: Arc<Liveness<R>>,
    opens: mpsc::Sender<Open<<R::Net as Net>::Conn>>,
}

impl<R: Runtime> Peers<R> {
    pub(crate) fn new(sockets: &[R], opens: mpsc::Sender<Open<<R::Net as Net>::Conn>>) -> Self {
        let lane = |socket: &R| Arc::new(ConnectionPool::new(socket.clone(), PEERS_MAX));
        Self {
            lanes: sockets.iter().map(lane).collect(),
            liveness: Arc::new(Liveness::new(sockets[0].clone())),
            opens,
        }
    }

    /// Closes all open connections.
    pub(crate) fn disconnect(&self) {
        for lane in &self.lanes {
            lane.close_all(CLOSED, "the client is closed");
        }
    }

    /// Drops the connections that have not been requested since the previous call.
    pub(crate) fn evict_unused(&self) {
        for lane in &self.lanes {
            lane.evict_unused();
        }
    }

    /// Returns the lane with the fewest block streams. Ties go to the first one, so a client that
    /// transfers one block at a time opens no extra sockets or connections.
    pub(crate) fn lane(&self) -> Lane<R> {
        let idlest = self.lanes.iter().min_by_key(|it| Arc::strong_count(it));
        Arc::clone(idlest.expect("a client has at least one socket"))
    }

    /// Returns a live connection to the node at `address`.
    pub(crate) async fn connect(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> Result<<R::Net as Net>::Conn, AttemptError> {
        Ok(self.lanes[0].connect(address, expect).await?)
    }

    /// Returns a transfer protocol call stream to the DataNode at `address`.
    pub(crate) async fn transfer(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> Result<CallClient<TransferProtocol>, AttemptError> {
        let address = &address.into();
        let conn = self.connect(address, expect).await?;
        let opening = open(&self.opens, |reply| Open::Transfer(conn, reply));
        let streams = self.lanes[0].attachment(address);
        streams.transfer.get_or_open(opening).await
    }

    /// Returns an admin protocol call stream to the node at `address`.
    pub(crate) async fn admin(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> Result<CallClient<AdminProtocol>, AttemptError> {
        let address = &address.into();
        let conn = self.connect(address, expect).await?;
        let opening = open(&self.opens, |reply| Open::Admin(conn, reply));
        let streams = self.lanes[0].attachment(address);
        streams.admin.get_or_open(opening).await
    }
}

/// Asks the background task to open a call stream.
pub(crate) async fn open<C, T>(
    opens: &mpsc::Sender<Open<C>>,
    make_request: impl FnOnce(oneshot::Sender<Result<T, AttemptError>>) -> Open<C>,
) -> Result<T, AttemptError> {
    let (reply, response) = oneshot::channel();
    let task_stopped = || AttemptError::Net("the client's background task is not running".into());
    opens
        .clone()
        .send(make_request(reply))
        .await
        .map_err(|_| task_stopped())?;
    response.await.map_err(|_| task_stopped())?
}
