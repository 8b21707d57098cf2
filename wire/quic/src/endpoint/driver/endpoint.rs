//! An endpoint: one UDP socket and its connections.

use super::connection::Connection;
use super::socket::respond;
use super::table::{ConnectionTable, SharedEndpoint};
use super::task;
use crate::endpoint::large_packets::LargePackets;
use bytes::Bytes;
use quinn::{AsyncUdpSocket, Runtime};
use quinn_proto::{
    self as proto, ClientConfig, ConnectError, ConnectionError, ConnectionHandle, EndpointConfig,
    ServerConfig, VarInt,
};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

/// A handle to an endpoint. Dropping it stops the endpoint from listening. The endpoint task then
/// exits when its last connection ends.
pub(crate) struct Endpoint {
    shared: Arc<SharedEndpoint>,
    is_ipv6: bool,
}

impl Endpoint {
    /// Starts the endpoint task. If `server` is `None`, the endpoint only makes outgoing
    /// connections.
    pub(crate) fn new(
        config: EndpointConfig,
        server: Option<Arc<ServerConfig>>,
        socket: Arc<dyn AsyncUdpSocket>,
        runtime: Arc<dyn Runtime>,
    ) -> io::Result<Self> {
        let is_ipv6 = socket.local_addr()?.is_ipv6();
        // Enable MTU discovery only if the kernel does not fragment datagrams. With fragmentation,
        // probes larger than the path MTU would also get through.
        let discovers_mtu = !socket.may_fragment();
        let proto = proto::Endpoint::new(Arc::new(config), server, discovers_mtu, None);
        let shared = Arc::new(SharedEndpoint::new(proto, socket, runtime));
        shared.runtime.spawn(Box::pin(task::run(&shared)));
        Ok(Self { shared, is_ipv6 })
    }

    /// Starts a handshake. Use [`Connection::established`] to wait for the outcome.
    pub(crate) fn connect(
        &self,
        config: ClientConfig,
        large: Option<Box<LargePackets>>,
        address: SocketAddr,
        server_name: &str,
    ) -> Result<Connection, ConnectError> {
        let address = match (address, self.is_ipv6) {
            (SocketAddr::V6(_), false) => return Err(ConnectError::InvalidRemoteAddress(address)),
            (SocketAddr::V4(v4), true) => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
            _ => address,
        };
        let table = &mut *self.shared.table.lock();
        if table.is_closed {
            return Err(ConnectError::EndpointStopping);
        }
        let now = self.shared.runtime.now();
        let started = table.proto.connect(now, config, address, server_name)?;
        Ok(add(&self.shared, table, started, large))
    }

    /// Returns a listener for this endpoint's incoming connection attempts.
    pub(crate) fn listener(&self) -> Listener {
        Listener(Arc::clone(&self.shared))
    }

    /// Closes every connection and refuses new ones.
    pub(crate) fn close(&self, code: VarInt, reason: &str) {
        let (now, reason) = (self.shared.runtime.now(), Bytes::from(reason.to_owned()));
        let table = &mut *self.shared.table.lock();
        table.is_closed = true;
        for connection in table.connections.values() {
            connection.close(now, code, reason.clone());
        }
        self.shared.attempts_changed.notify_waiters();
    }

    /// Waits until every connection has ended and its peer has had time to be notified.
    pub(crate) async fn wait_idle(&self) {
        self.wait_until(|table| table.connections.is_empty()).await;
    }

    /// Waits until every datagram that can currently be sent has been handed to the kernel.
    pub(crate) async fn flush(&self) {
        self.shared.table.lock().is_flush_awaited = true;
        self.shared.run_queue.wake();
        self.wait_until(|table| !table.is_flush_awaited || table.connections.is_empty())
            .await;
    }

    async fn wait_until(&self, is_done: impl Fn(&ConnectionTable) -> bool) {
        loop {
            let progressed = self.shared.progressed.notified();
            if is_done(&self.shared.table.lock()) {
                return;
            }
            progressed.await;
        }
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        let table = &mut *self.shared.table.lock();
        table.is_closed = true;
        table.is_orphaned = true;
        table.proto.set_server_config(None);
        self.shared.attempts_changed.notify_waiters();
        self.shared.run_queue.wake();
    }
}

fn add(
    endpoint: &SharedEndpoint,
    table: &mut ConnectionTable,
    (handle, proto): (ConnectionHandle, proto::Connection),
    large: Option<Box<LargePackets>>,
) -> Connection {
    let (run_queue, runtime) = (&endpoint.run_queue, &endpoint.runtime);
    let connection = Connection::new(
        handle,
        proto,
        large,
        Arc::clone(run_queue),
        Arc::clone(runtime),
    );
    table
        .connections
        .insert(handle, Arc::clone(&connection.shared));
    connection
}

/// Receives an endpoint's incoming connection attempts.
#[derive(Clone)]
pub(crate) struct Listener(Arc<SharedEndpoint>);

impl Listener {
    /// Returns the next connection attempt and its arrival time, or `None` once the endpoint is
    /// closed. The caller must pass the attempt to one of the other methods, which free its buffers.
    pub(crate) async fn next(&self) -> Option<(proto::Incoming, Instant)> {
        loop {
            let changed = self.0.attempts_changed.notified();
            {
                let mut table = self.0.table.lock();
                let attempt = table.attempts.pop_front();
                if attempt.is_some() || table.is_closed {
                    return attempt;
                }
            }
            changed.await;
        }
    }

    /// Continues the handshake. Use [`Connection::established`] to wait for the outcome.
    pub(crate) fn accept(
        &self,
        attempt: proto::Incoming,
        config: Arc<ServerConfig>,
        large: Option<Box<LargePackets>>,
    ) -> Result<Connection, ConnectionError> {
        let table = &mut *self.0.table.lock();
        if table.is_closed {
            table.refuse(attempt, &*self.0.socket);
            return Err(ConnectionError::LocallyClosed);
        }
        let (now, mut response) = (self.0.runtime.now(), Vec::new());
        match table
            .proto
            .accept(attempt, now, &mut response, Some(config))
        {
            Ok(started) => Ok(add(&self.0, table, started, large)),
            Err(error) => {
                if let Some(transmit) = &error.response {
                    respond(&*self.0.socket, transmit, &response);
                }
                Err(error.cause)
            }
        }
    }

    /// Returns the number of attempts that are waiting for [`Self::next`].
    pub(crate) fn queued(&self) -> usize {
        self.0.table.lock().attempts.len()
    }

    /// Returns whether datagrams are arriving faster than the endpoint reads them.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.0.table.lock().is_backlogged
    }

    /// Drops an attempt without a response. A peer that is still waiting sends it again.
    pub(crate) fn ignore(&self, attempt: proto::Incoming) {
        self.0.table.lock().proto.ignore(attempt);
    }

    pub(crate) fn refuse(&self, attempt: proto::Incoming) {
        self.0.table.lock().refuse(attempt, &*self.0.socket);
    }

    /// Sends a Retry packet, which makes the peer validate its address and try again.
    pub(crate) fn retry(&self, attempt: proto::Incoming) {
        let (table, mut response) = (&mut *self.0.table.lock(), Vec::new());
        if table.is_closed {
            return table.refuse(attempt, &*self.0.socket);
        }
        match table.proto.retry(attempt, &mut response) {
            Ok(transmit) => respond(&*self.0.socket, &transmit, &response),
            Err(error) => table.refuse(error.into_incoming(), &*self.0.socket),
        }
    }
}
