//! The TCP connection of one client.

use crate::server::Shared;
use bytes::{Buf, BytesMut};
use hadal_hadoop::access::Origin;
use hadal_hadoop::rpc::RpcError;
use hadal_hadoop::transfer::{
    BlockOpResponseProto, Packet, Status, TransferError, packet_length, put_message, take_message,
    take_packet,
};
use prost::Message;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// Read size while waiting for operations.
const SMALL_READ: usize = 4 << 10;
/// Read size while receiving packets: several of Java's 64 KiB.
const LARGE_READ: usize = 256 << 10;
/// Larger packets need a permit, as all clients share the memory for them.
const LARGE_PACKET: usize = 1 << 20;
/// How long, and how many bytes, a refused client may continue to send before it reads the answer.
const LINGER: Duration = Duration::from_secs(10);
const LINGER_BYTES: usize = 64 << 20;
/// How often TCP checks whether a silent client still exists.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Why a connection ends.
#[derive(Debug, Error)]
pub(crate) enum ClientError {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("the client left")]
    Left,
    #[error("the client neither took nor sent a byte for {0:?}")]
    Slow(Duration),
    #[error(transparent)]
    Format(#[from] TransferError),
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

pub(crate) struct Client<'a> {
    pub(crate) address: SocketAddr,
    pub(crate) origin: Origin,
    pub(crate) input: Input<'a>,
    pub(crate) output: Output,
}

/// The receiving side of the connection.
pub(crate) struct Input<'a> {
    shared: &'a Shared,
    reader: OwnedReadHalf,
    buffer: BytesMut,
    /// The permit for a large packet. It is kept until the next packet is requested.
    room: Option<OwnedSemaphorePermit>,
    handed_out: bool,
}

/// The sending side of the connection.
pub(crate) struct Output {
    writer: OwnedWriteHalf,
    patience: Duration,
}

impl<'a> Client<'a> {
    pub(crate) fn new(
        stream: TcpStream,
        address: SocketAddr,
        shared: &'a Shared,
    ) -> std::io::Result<Self> {
        stream.set_nodelay(true)?;
        let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE);
        socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
        let origin = Origin::of(address.ip(), stream.local_addr()?.ip());
        let (reader, writer) = stream.into_split();
        Ok(Self {
            address,
            origin,
            input: Input {
                shared,
                reader,
                buffer: BytesMut::new(),
                room: None,
                handed_out: false,
            },
            output: Output {
                writer,
                patience: Duration::from_millis(shared.options.client_timeout_ms),
            },
        })
    }

    /// The answer to an operation that failed. Who had no right to it is named in the log: the DataNode knows only this server.
    pub(crate) fn failed(&self, status: Status, reason: String) -> BlockOpResponseProto {
        if status == Status::ErrorAccessToken {
            self.log(format_args!("is refused: {reason}"));
        }
        BlockOpResponseProto::new(status, reason)
    }

    /// Writes a line about this client to the log, unless there were many lately. `what` goes on after "a client from ...".
    pub(crate) fn log(&self, what: impl Display) {
        if let Some(left_out) = self.input.shared.may_log() {
            tracing::info!("a client from {} {what}{left_out}", self.address);
        }
    }

    /// Ends a connection on which the client may still be sending. If it were closed at once, TCP would reset it, and
    /// the client might never see the last answer.
    pub(crate) async fn linger(mut self) {
        let drain = async {
            self.output.writer.shutdown().await?;
            let mut left = LINGER_BYTES;
            while left > 0 {
                self.input.buffer.clear();
                self.input.more(LARGE_READ).await?;
                left = left.saturating_sub(self.input.buffer.len());
            }
            Ok::<_, ClientError>(())
        };
        // The result does not matter, as the connection ends anyway.
        drop(timeout(LINGER, drain).await);
    }
}

impl Input<'_> {
    /// Reads at least one byte, and makes room for `room` more. Cancel-safe.
    async fn more(&mut self, room: usize) -> Result<(), ClientError> {
        if self.buffer.capacity() - self.buffer.len() < room {
            self.buffer.reserve(room);
        }
        match self.reader.read_buf(&mut self.buffer).await? {
            0 => Err(ClientError::Left),
            _ => Ok(()),
        }
    }

    /// Returns the next thing that `take` finds in the buffer; `None` when the client disconnected before it.
    async fn next<T, E>(
        &mut self,
        take: impl Fn(&mut BytesMut) -> Result<Option<T>, E>,
    ) -> Result<Option<T>, ClientError>
    where
        ClientError: From<E>,
    {
        loop {
            if let Some(taken) = take(&mut self.buffer)? {
                return Ok(Some(taken));
            }
            match self.more(SMALL_READ).await {
                Err(ClientError::Left) if self.buffer.is_empty() => return Ok(None),
                other => other?,
            }
        }
    }

    /// The next request. `None` when none arrives in time, the client disconnected, or others need this place.
    pub(crate) async fn request<T, E>(
        &mut self,
        within: Duration,
        take: impl Fn(&mut BytesMut) -> Result<Option<T>, E>,
    ) -> Result<Option<T>, ClientError>
    where
        ClientError: From<E>,
    {
        let mut place = self.shared.waiting.enter();
        tokio::select! {
            next = timeout(within, self.next(take)) => next.unwrap_or(Ok(None)),
            () = place.needed() => Ok(None),
        }
    }

    /// A message from a client that must send one now; `None` when it disconnected instead.
    pub(crate) async fn message<M: Message + Default>(
        &mut self,
        what: &'static str,
        within: Duration,
    ) -> Result<Option<M>, ClientError> {
        let next = self.next(|buffer| take_message(buffer, what));
        let slow = Err(ClientError::Slow(within));
        timeout(within, next).await.unwrap_or(slow)
    }

    /// The next packet of data. A writer may pause between packets for any time; TCP notices when its machine is gone.
    /// Cancel-safe.
    pub(crate) async fn packet(&mut self) -> Result<Packet, ClientError> {
        if std::mem::take(&mut self.handed_out) {
            self.room = None;
        }
        loop {
            let length = packet_length(&self.buffer)?;
            if let Some(length) = length.filter(|length| *length > LARGE_PACKET)
                && self.room.is_none()
            {
                let semaphore = Arc::clone(&self.shared.large_packets);
                let room = semaphore.acquire_many_owned((length >> 10) as u32).await;
                self.room = Some(room.expect("the semaphore is never closed"));
            }
            if let Some(packet) = take_packet(&mut self.buffer)? {
                self.handed_out = true;
                return Ok(packet);
            }
            let missing = length.map_or(SMALL_READ, |length| length - self.buffer.len());
            // Room for more than the missing part, as other packets follow.
            let spare = self.buffer.capacity() - self.buffer.len();
            let room = if spare < missing {
                missing.max(LARGE_READ)
            } else {
                missing
            };
            if self.buffer.is_empty() {
                self.more(room).await?;
                continue;
            }
            let patience = Duration::from_millis(self.shared.options.client_timeout_ms);
            let slow = Err(ClientError::Slow(patience));
            timeout(patience, self.more(room)).await.unwrap_or(slow)?;
        }
    }
}

impl Output {
    /// Sends everything. Fails when the client stops reading for too long.
    pub(crate) async fn send(&mut self, mut bytes: impl Buf) -> Result<(), ClientError> {
        while bytes.has_remaining() {
            let sent = timeout(self.patience, self.writer.write_buf(&mut bytes)).await;
            if sent.map_err(|_| ClientError::Slow(self.patience))?? == 0 {
                return Err(ClientError::Left);
            }
        }
        Ok(())
    }

    /// Sends a message, preceded by its length.
    pub(crate) async fn message<M: Message>(&mut self, message: &M) -> Result<(), ClientError> {
        let mut out = BytesMut::new();
        put_message(&mut out, message);
        self.send(out).await
    }
}
