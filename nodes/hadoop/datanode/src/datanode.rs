//! Connections to the DataNode itself, and the names of the other DataNodes.

use hadal_env::{Conn, Expect, Net, NetError, NetErrorKind};
use hadal_proto::frame::Ack;
use hadal_proto::transfer::{
    ReadBlock, ReadReply, Request, Response, TransferProtocol, WriteBlock, pause_timeout_ms,
};
use hadal_proto::{Fault, FaultClass, Protocol};
use hadal_quic::{
    AckReceiver, AppendSender, CallClient, CallError, FrameReceiver, Identity, QuicConn, QuicNet,
    TransportError, TransportOptions, open_append, open_read,
};
use hadal_types::{BlockId, Role, shard_of};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The requested size of socket buffers in bytes. The system may grant less.
const SOCKET_BUFFER: usize = 8 << 20;
/// The most idle connections that are kept.
const KEPT_MAX: usize = 32;
/// The least time between two dials of a node that does not answer.
const REDIAL: Duration = Duration::from_secs(1);
/// The most names that are remembered.
const NAMES_MAX: usize = 10_000;

/// Connections to the DataNode. Each operation has a connection of its own, so the clients of this server do not compete for one
/// send window.
pub(crate) struct Datanode {
    net: QuicNet,
    /// The address of its first shard.
    address: SocketAddr,
    shards: u16,
    /// How long a DataNode may take to accept a connection.
    stream_timeout: Duration,
    /// Idle connections, with the shard that they lead to.
    kept: Mutex<Vec<(u16, QuicConn)>>,
    /// The names of other DataNodes, by address.
    names: Mutex<HashMap<SocketAddr, String>>,
}

/// A stream from which frames are read.
pub(crate) struct Reading<'a> {
    pub(crate) reply: ReadReply,
    pub(crate) frames: FrameReceiver<QuicConn>,
    _lease: Lease<'a>,
}

/// A stream to which frames are written.
pub(crate) struct Writing<'a> {
    pub(crate) sender: AppendSender<QuicConn>,
    pub(crate) acks: AckReceiver<QuicConn>,
    _lease: Lease<'a>,
}

impl Datanode {
    pub(crate) fn new(
        address: SocketAddr,
        shards: u16,
        stream_timeout_ms: u64,
        identity: &Identity,
    ) -> Result<Self, TransportError> {
        let (loopback, any): (IpAddr, IpAddr) = if address.is_ipv6() {
            (Ipv6Addr::LOCALHOST.into(), Ipv6Addr::UNSPECIFIED.into())
        } else {
            (Ipv4Addr::LOCALHOST.into(), Ipv4Addr::UNSPECIFIED.into())
        };
        let address = if address.ip().is_unspecified() {
            (loopback, address.port()).into()
        } else {
            address
        };
        let socket = UdpSocket::bind((any, 0))?;
        let sizes = socket2::SockRef::from(&socket);
        // Smaller buffers only cost speed.
        drop(sizes.set_recv_buffer_size(SOCKET_BUFFER));
        drop(sizes.set_send_buffer_size(SOCKET_BUFFER));
        let runtime = Arc::new(quinn::TokioRuntime);
        // The DataNode runs in this process. If it is silent, the whole process was paused.
        let options = TransportOptions {
            pause_timeout_ms: pause_timeout_ms(stream_timeout_ms),
            ..TransportOptions::default()
        };
        Ok(Self {
            net: QuicNet::new(socket, runtime, identity, &options, false)?,
            address,
            shards,
            stream_timeout: Duration::from_millis(stream_timeout_ms),
            kept: Mutex::default(),
            names: Mutex::default(),
        })
    }

    fn kept(&self) -> MutexGuard<'_, Vec<(u16, QuicConn)>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn names(&self) -> MutexGuard<'_, HashMap<SocketAddr, String>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects to a DataNode, which may be paused for longer than a handshake may take.
    async fn dial(&self, address: SocketAddr) -> Result<QuicConn, NetError> {
        let expect = Expect {
            may_pause: true,
            ..Expect::role(Role::Datanode)
        };
        let began = Instant::now();
        loop {
            let next_dial = Instant::now() + REDIAL;
            match self.net.connect(address, &expect).await {
                Err(error)
                    if error.kind == NetErrorKind::Unreachable
                        && began.elapsed() < self.stream_timeout =>
                {
                    sleep_until(next_dial).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// A connection for one operation on this block, to the shard that has it.
    async fn connect(&self, block: BlockId) -> Result<Lease<'_>, NetError> {
        let shard = shard_of(block, self.shards);
        let kept = {
            let mut kept = self.kept();
            kept.retain(|(_, conn)| !conn.is_closed());
            let last = kept.iter().rposition(|(of, _)| *of == shard);
            last.map(|index| kept.swap_remove(index).1)
        };
        let was_kept = kept.is_some();
        let conn = match kept {
            Some(conn) => conn,
            None => {
                let port = self.address.port().saturating_add(shard);
                let address = SocketAddr::new(self.address.ip(), port);
                self.dial(address).await?
            }
        };
        Ok(Lease {
            home: self,
            shard,
            conn,
            was_kept,
        })
    }

    /// Reads a range of a replica.
    pub(crate) async fn read(&self, asked: &ReadBlock) -> Result<Reading<'_>, Fault> {
        let protocol = TransferProtocol::ID;
        loop {
            let lease = self.connect(asked.block.id).await;
            let lease = lease.map_err(|error| lost(&error))?;
            match open_read(&*lease, protocol, asked).await {
                Ok((reply, frames)) => {
                    return Ok(Reading {
                        reply,
                        frames,
                        _lease: lease,
                    });
                }
                Err(CallError::Net(_)) if lease.is_stale() => {}
                Err(CallError::Fault(fault)) => return Err(fault),
                Err(error) => return Err(Fault::new(FaultClass::Retry, error.to_string())),
            }
        }
    }

    /// Opens a pipeline that starts at this node. Also returns its first acknowledgement, which says whether the set-up
    /// succeeded.
    pub(crate) async fn write(&self, header: &WriteBlock) -> Result<(Writing<'_>, Ack), Fault> {
        let protocol = TransferProtocol::ID;
        loop {
            let lease = self.connect(header.block.id).await;
            let lease = lease.map_err(|error| lost(&error))?;
            let answered = async {
                let opened = open_append(&*lease, protocol, header).await;
                let (sender, mut acks) = opened?;
                let ack = acks.next().await?;
                Ok::<_, NetError>((sender, acks, ack))
            };
            match answered.await {
                Ok((sender, acks, Some(ack))) => {
                    let writing = Writing {
                        sender,
                        acks,
                        _lease: lease,
                    };
                    return Ok((writing, ack));
                }
                Ok((_, _, None)) => {
                    let reason = "the DataNode ended the stream without a word";
                    return Err(Fault::new(FaultClass::Retry, reason));
                }
                // Nothing was sent yet, so it can be tried again.
                Err(_) if lease.is_stale() => {}
                Err(error) => return Err(lost(&error)),
            }
        }
    }

    /// Makes a call that concerns this block.
    pub(crate) async fn call(&self, block: BlockId, request: &Request) -> Result<Response, Fault> {
        let lease = self.connect(block).await.map_err(|error| lost(&error))?;
        let answer = CallClient::<TransferProtocol>::call_once(&*lease, request).await;
        answer.map_err(|error| match error {
            CallError::Fault(fault) => fault,
            error => Fault::new(FaultClass::Retry, error.to_string()),
        })
    }

    /// Whether the name of the DataNode at this address is known, so that it need not be dialled.
    pub(crate) fn knows(&self, address: SocketAddr) -> bool {
        self.names().contains_key(&address)
    }

    /// The name in the certificate of the DataNode at this address. DataNodes dial each other by name, and Hadoop's
    /// clients do not know these names.
    pub(crate) async fn name_of(&self, address: SocketAddr) -> Result<String, NetError> {
        if let Some(name) = self.names().get(&address) {
            return Ok(name.clone());
        }
        let name = self.dial(address).await?.peer().name.clone();
        let mut names = self.names();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        names.insert(address, name.clone());
        Ok(name)
    }

    /// Must be called when another DataNode may have this address now.
    pub(crate) fn forget_name(&self, address: SocketAddr) {
        self.names().remove(&address);
    }
}

fn lost(error: &NetError) -> Fault {
    Fault::new(FaultClass::Retry, error.to_string())
}

/// A connection that returns to the pool when the operation is over.
pub(crate) struct Lease<'a> {
    home: &'a Datanode,
    shard: u16,
    conn: QuicConn,
    was_kept: bool,
}

impl Lease<'_> {
    /// Whether it was kept from an earlier operation and its process has ended since.
    fn is_stale(&self) -> bool {
        self.was_kept && self.conn.is_closed()
    }
}

impl Deref for Lease<'_> {
    type Target = QuicConn;

    fn deref(&self) -> &QuicConn {
        &self.conn
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let mut kept = self.home.kept();
        if !self.conn.is_closed() && kept.len() < KEPT_MAX {
            kept.push((self.shard, self.conn.clone()));
        }
    }
}
