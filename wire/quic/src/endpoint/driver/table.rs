//! The state shared between an endpoint's handle and its task.

use super::connection::SharedConnection;
use super::run_queue::RunQueue;
use super::socket::respond;
use parking_lot::Mutex;
use quinn::{AsyncUdpSocket, Runtime};
use quinn_proto::{self as proto, ConnectionHandle};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

pub(super) struct SharedEndpoint {
    pub(super) table: Mutex<ConnectionTable>,
    pub(super) run_queue: Arc<RunQueue>,
    pub(super) socket: Arc<dyn AsyncUdpSocket>,
    pub(super) runtime: Arc<dyn Runtime>,
    /// Notified when a connection attempt arrives or the endpoint closes.
    pub(super) attempts_changed: Notify,
    /// Notified when a connection is removed or a requested flush completes.
    pub(super) progressed: Notify,
}

impl SharedEndpoint {
    pub(super) fn new(
        proto: proto::Endpoint,
        socket: Arc<dyn AsyncUdpSocket>,
        runtime: Arc<dyn Runtime>,
    ) -> Self {
        Self {
            table: Mutex::new(ConnectionTable {
                proto,
                connections: BTreeMap::new(),
                attempts: VecDeque::new(),
                is_backlogged: false,
                is_closed: false,
                is_orphaned: false,
                is_flush_awaited: false,
            }),
            run_queue: Arc::default(),
            socket,
            runtime,
            attempts_changed: Notify::new(),
            progressed: Notify::new(),
        }
    }
}

pub(super) struct ConnectionTable {
    /// Routes datagrams to connections.
    pub(super) proto: proto::Endpoint,
    pub(super) connections: BTreeMap<ConnectionHandle, Arc<SharedConnection>>,
    /// Pending connection attempts and their arrival times, bounded by `ServerConfig::max_incoming`.
    pub(super) attempts: VecDeque<(proto::Incoming, Instant)>,
    /// Whether the last turn left datagrams in the socket.
    pub(super) is_backlogged: bool,
    /// Whether the endpoint has stopped accepting new connections.
    pub(super) is_closed: bool,
    /// Whether the endpoint's handle has been dropped.
    pub(super) is_orphaned: bool,
    /// Whether the handle is waiting for all connections to finish sending.
    pub(super) is_flush_awaited: bool,
}

impl ConnectionTable {
    pub(super) fn refuse(&mut self, attempt: proto::Incoming, socket: &dyn AsyncUdpSocket) {
        let mut response = Vec::new();
        let transmit = self.proto.refuse(attempt, &mut response);
        respond(socket, &transmit, &response);
    }
}
