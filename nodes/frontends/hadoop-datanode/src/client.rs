//! A single client's TCP connection.

use crate::front_end::{Admission, FrontEnd};
use bytes::{Buf, BytesMut};
use hadal_env::{Sockets, TcpStream, until, within, write_all};
use hadal_hadoop::rpc::RpcError;
use hadal_hadoop::transfer::{
    BlockOpResponseProto, Packet, Status, TransferError, packet_length, put_message, take_packet,
};
use hadal_types::Tick;
use prost::Message;
use std::fmt::Display;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::OwnedSemaphorePermit;

/// The read size while waiting for operations.
const SMALL_READ: usize = 4 << 10;
/// The read size while receiving packets, which fits several of the Java client's 64 KiB packets.
const LARGE_READ: usize = 256 << 10;
/// Packets larger than this need a permit from a memory budget that all clients share.
const LARGE_PACKET: usize = 1 << 20;

/// The reason a connection ended.
#[derive(Debug, Error)]
pub(crate) enum ClientError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the client disconnected")]
    Disconnected,
    #[error(transparent)]
    Format(#[from] TransferError),
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

/// A connection on the shard that is currently serving it.
pub(crate) struct Client<E: Sockets> {
    pub(crate) front_end: Rc<FrontEnd<E>>,
    pub(crate) stream: E::Stream,
    pub(crate) admission: Admission,
}

impl<E: Sockets> Client<E> {
    pub(crate) fn env(&self) -> &E {
        self.front_end.env()
    }

    /// Builds the response for a failed operation. Token errors are also logged.
    pub(crate) fn failed(&self, status: Status, reason: String) -> BlockOpResponseProto {
        if status == Status::ErrorAccessToken {
            self.log(format_args!("was rejected: {reason}"));
        }
        BlockOpResponseProto::new(status, reason)
    }

    /// Logs "a client from ADDRESS", followed by `message`.
    pub(crate) fn log(&self, message: impl Display) {
        let address = self.stream.peer_addr();
        self.front_end
            .log(format_args!("a client from {address} {message}"));
    }

    /// Sends all of the bytes. Fails if the client stops reading for too long.
    pub(crate) async fn send(&self, bytes: impl Buf) -> Result<(), ClientError> {
        let timeout_ms = self.front_end.options().client_timeout_ms;
        Ok(write_all(self.env(), &self.stream, bytes, timeout_ms).await?)
    }

    /// Sends a length-prefixed message.
    pub(crate) async fn send_message(&self, message: &impl Message) -> Result<(), ClientError> {
        let mut out = BytesMut::new();
        put_message(&mut out, message);
        self.send(out).await
    }
}

/// Data received from a client that has not been consumed yet.
#[derive(Default)]
pub(crate) struct Input {
    pub(crate) buffer: BytesMut,
    /// The permit for a large packet, held until the caller asks for the next packet.
    permit: Option<OwnedSemaphorePermit>,
    /// The deadline for the rest of the current packet to arrive.
    deadline: Option<Tick>,
}

impl From<BytesMut> for Input {
    fn from(buffer: BytesMut) -> Self {
        Self {
            buffer,
            ..Self::default()
        }
    }
}

impl Input {
    /// Reads at least one byte. This method is cancel safe.
    async fn fill(&mut self, stream: &impl TcpStream) -> Result<(), ClientError> {
        match stream.read(&mut self.buffer).await? {
            0 => Err(ClientError::Disconnected),
            _ => Ok(()),
        }
    }

    /// Reads until `take` can parse a message from the buffer, and returns that message. Returns
    /// `None` if the client disconnects or times out, or if the connection is evicted because too
    /// many are idle.
    pub(crate) async fn next<E: Sockets, T, Malformed>(
        &mut self,
        client: &Client<E>,
        timeout_ms: u64,
        take: impl Fn(&mut BytesMut) -> Result<Option<T>, Malformed>,
    ) -> Result<Option<T>, ClientError>
    where
        ClientError: From<Malformed>,
    {
        if let Some(message) = take(&mut self.buffer)? {
            return Ok(Some(message));
        }
        let next = async {
            loop {
                if self.buffer.capacity() - self.buffer.len() < SMALL_READ / 4 {
                    self.buffer.reserve(SMALL_READ);
                }
                match self.fill(&client.stream).await {
                    Err(ClientError::Disconnected) if self.buffer.is_empty() => return Ok(None),
                    other => other?,
                }
                if let Some(message) = take(&mut self.buffer)? {
                    return Ok(Some(message));
                }
            }
        };
        let mut idle_slot = client.front_end.shared.waiting.enter();
        tokio::select! {
            biased;
            next = within(client.env(), timeout_ms, next) => next.unwrap_or(Ok(None)),
            () = idle_slot.evicted() => Ok(None),
        }
    }

    /// Returns whether [`Self::packet`] would return without waiting.
    pub(crate) fn has_packet(&self) -> bool {
        matches!(packet_length(&self.buffer), Ok(Some(length)) if length <= self.buffer.len())
    }

    /// Reads the next data packet. There is no timeout between packets, since TCP detects when the
    /// writer's machine goes down. This method is cancel safe.
    pub(crate) async fn packet<E: Sockets>(
        &mut self,
        client: &Client<E>,
    ) -> Result<Packet, ClientError> {
        let (env, shared) = (client.env(), &client.front_end.shared);
        if self.deadline.is_none() && self.permit.take().is_some() {
            // Replace the buffer to free its large allocation, now that the permit has been
            // released.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        loop {
            if let Some(packet) = take_packet(&mut self.buffer).map_err(ClientError::Format)? {
                self.deadline = None;
                return Ok(packet);
            }
            let length = packet_length(&self.buffer).map_err(ClientError::Format)?;
            let deadline = match self.deadline {
                _ if self.buffer.is_empty() => Tick::NEVER,
                Some(deadline) => deadline,
                None => *self
                    .deadline
                    .insert(env.now().after_ms(shared.options.client_timeout_ms)),
            };
            let read_more = async {
                if let Some(length) = length.filter(|length| *length > LARGE_PACKET)
                    && self.permit.is_none()
                {
                    let permit =
                        Arc::clone(&shared.large_packets).acquire_many_owned((length >> 10) as u32);
                    self.permit = Some(permit.await.expect("the semaphore is never closed"));
                }
                let missing = length.map_or(SMALL_READ, |length| length - self.buffer.len());
                if self.buffer.capacity() - self.buffer.len() < missing {
                    // Reserve more than the missing bytes, since more packets will follow.
                    self.buffer.reserve(missing.max(LARGE_READ));
                }
                self.fill(&client.stream).await
            };
            let timed_out = || ClientError::Io(io::ErrorKind::TimedOut.into());
            until(env, deadline, read_more)
                .await
                .ok_or_else(timed_out)??;
        }
    }
}
