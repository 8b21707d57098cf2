//! Connections between two threads of the same node. They behave like QUIC connections, but their
//! streams are in-memory queues.

use crate::streams::code;
use async_channel::{Receiver, Sender};
use bytes::Bytes;
use futures_util::future::{Either, select};
use hadal_env::{Conn, NetError, NetErrorKind, RecvStream, SendStream};
use hadal_types::{FormatVersion, Principal};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of bytes that one direction of a stream buffers before the sender has to wait.
const WINDOW: usize = 1 << 20;
/// The maximum chunk size. Longer chunks are split, so that the receiver can start reading while
/// the sender is still writing.
const CHUNK_MAX: usize = WINDOW / 4;
/// The maximum number of streams waiting to be accepted.
const BACKLOG: usize = 1024;

/// The state shared by both ends of a connection.
#[derive(Debug)]
struct Link {
    node: Principal,
    address: SocketAddr,
    version: FormatVersion,
    reason: OnceLock<String>,
    /// A channel that is closed when the connection closes.
    open: (Sender<Infallible>, Receiver<Infallible>),
}

impl Link {
    fn close(&self, reason: &str) {
        self.reason.get_or_init(|| reason.into());
        self.open.0.close();
    }

    async fn closed(&self) -> NetError {
        let Err(_closed) = self.open.1.recv().await;
        self.error(
            NetErrorKind::Closed,
            self.reason.get().expect("the reason is set before closing"),
        )
    }

    fn error(&self, kind: NetErrorKind, message: &str) -> NetError {
        NetError::new(kind, format!("{} in this process: {message}", self.node))
    }

    /// Awaits `future`, or fails if the connection closes first.
    async fn while_open<T>(&self, future: impl Future<Output = T>) -> Result<T, NetError> {
        match select(pin!(future), pin!(self.closed())).await {
            Either::Left((value, _)) => Ok(value),
            Either::Right((error, _)) => Err(error),
        }
    }
}

/// The two directions of a stream, as seen from one end.
type Halves = (Outgoing, Incoming);

#[derive(Debug)]
struct End {
    link: Arc<Link>,
    opened: Sender<Halves>,
    accepted: Receiver<Halves>,
}

impl Drop for End {
    fn drop(&mut self) {
        self.link.close("the connection was dropped");
    }
}

/// One end of a connection. The connection closes once all clones and streams of either end have
/// been dropped.
#[derive(Clone, Debug)]
pub(crate) struct InProcessConn(Arc<End>);

impl InProcessConn {
    /// Creates both ends of a connection from `node` to its own listener at `address`.
    pub(crate) fn pair(node: Principal, address: SocketAddr, version: FormatVersion) -> [Self; 2] {
        let link = Arc::new(Link {
            node,
            address,
            version,
            reason: OnceLock::new(),
            open: async_channel::bounded(1),
        });
        let ((to_first, at_first), (to_second, at_second)) = (
            async_channel::bounded(BACKLOG),
            async_channel::bounded(BACKLOG),
        );
        [(to_second, at_first), (to_first, at_second)].map(|(opened, accepted)| {
            Self(Arc::new(End {
                link: Arc::clone(&link),
                opened,
                accepted,
            }))
        })
    }

    fn streams(&self, (outgoing, incoming): Halves) -> (InProcessSend, InProcessRecv) {
        let send = InProcessSend {
            outgoing,
            end: Arc::clone(&self.0),
        };
        (
            send,
            InProcessRecv {
                incoming,
                unread: Bytes::new(),
                end: Arc::clone(&self.0),
            },
        )
    }
}

impl Conn for InProcessConn {
    type Send = InProcessSend;
    type Recv = InProcessRecv;

    fn peer(&self) -> &Principal {
        &self.0.link.node
    }

    fn remote_addr(&self) -> SocketAddr {
        self.0.link.address
    }

    fn version(&self) -> FormatVersion {
        self.0.link.version
    }

    async fn open(&self) -> Result<(InProcessSend, InProcessRecv), NetError> {
        let ((our_send, their_recv), (their_send, our_recv)) = (pipe(), pipe());
        match self
            .0
            .link
            .while_open(self.0.opened.send((their_send, their_recv)))
            .await?
        {
            Ok(()) if !self.is_closed() => Ok(self.streams((our_send, our_recv))),
            _ => Err(self.closed().await),
        }
    }

    async fn accept(&self) -> Result<(InProcessSend, InProcessRecv), NetError> {
        match self.0.link.while_open(self.0.accepted.recv()).await? {
            Ok(halves) => Ok(self.streams(halves)),
            Err(_) => Err(self.closed().await),
        }
    }

    fn close(&self, code: u64, reason: &str) {
        self.0
            .link
            .close(&format!("closed with code {code}: {reason}"));
    }

    async fn closed(&self) -> NetError {
        self.0.link.closed().await
    }

    fn is_closed(&self) -> bool {
        self.0.link.open.0.is_closed()
    }
}

/// The state of one direction of a stream.
#[derive(Debug)]
struct Pipe {
    /// Holds one permit per byte of [`WINDOW`], which bounds the chunk queue.
    window: Arc<Semaphore>,
    /// The error codes from the sender's reset and the receiver's stop, if any.
    reset: OnceLock<u64>,
    stopped: OnceLock<u64>,
}

type Chunk = (Bytes, OwnedSemaphorePermit);

#[derive(Debug)]
struct Outgoing(Arc<Pipe>, Sender<Chunk>);

#[derive(Debug)]
struct Incoming(Arc<Pipe>, Receiver<Chunk>);

fn pipe() -> (Outgoing, Incoming) {
    let window = Arc::new(Semaphore::new(WINDOW));
    let pipe = Arc::new(Pipe {
        window,
        reset: OnceLock::new(),
        stopped: OnceLock::new(),
    });
    let (tx, rx) = async_channel::unbounded();
    (Outgoing(Arc::clone(&pipe), tx), Incoming(pipe, rx))
}

impl Outgoing {
    fn reset(&self, code: u64) {
        self.0.reset.get_or_init(|| code);
        self.1.close();
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        if !self.1.is_closed() {
            self.reset(code::DROPPED);
        }
    }
}

impl Incoming {
    fn stop(&self, code: u64) {
        self.0.stopped.get_or_init(|| code);
        self.0.window.close();
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.stop(code::DROPPED);
    }
}

#[derive(Debug)]
pub(crate) struct InProcessSend {
    outgoing: Outgoing,
    end: Arc<End>,
}

impl SendStream for InProcessSend {
    async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), NetError> {
        let (Outgoing(pipe, chunks), link) = (&self.outgoing, &self.end.link);
        for part in chunk.chunks(CHUNK_MAX) {
            if link.open.0.is_closed() {
                return Err(link.closed().await);
            }
            let permit = link
                .while_open(Arc::clone(&pipe.window).acquire_many_owned(part.len() as u32))
                .await?;
            // Copy the data, because the chunk may be part of a shard's disk buffer. A slow HTTP
            // client must not keep that buffer in use.
            let is_sent = permit.is_ok_and(|permit| {
                chunks
                    .try_send((Bytes::copy_from_slice(part), permit))
                    .is_ok()
            });
            if !is_sent {
                return Err(match pipe.stopped.get() {
                    Some(code) => link.error(NetErrorKind::Reset(*code), "stopped by the receiver"),
                    None => link.error(NetErrorKind::Closed, "the stream has ended"),
                });
            }
        }
        Ok(())
    }

    async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<(), NetError> {
        for chunk in chunks {
            self.write_chunk(std::mem::take(chunk)).await?;
        }
        Ok(())
    }

    fn finish(&mut self) {
        self.outgoing.1.close();
    }

    fn reset(&mut self, code: u64) {
        self.outgoing.reset(code);
    }
}

#[derive(Debug)]
pub(crate) struct InProcessRecv {
    incoming: Incoming,
    /// The unread remainder of the last chunk.
    unread: Bytes,
    end: Arc<End>,
}

impl RecvStream for InProcessRecv {
    async fn read_chunk(&mut self, max: usize) -> Result<Option<Bytes>, NetError> {
        let (Incoming(pipe, chunks), link) = (&self.incoming, &self.end.link);
        if let Some(code) = pipe.stopped.get() {
            return Err(link.error(NetErrorKind::Reset(*code), "stopped locally"));
        }
        if self.unread.is_empty() {
            self.unread = link
                .while_open(chunks.recv())
                .await?
                .map(|(bytes, _permit)| bytes)
                .unwrap_or_default();
        }
        if let Some(code) = pipe.reset.get() {
            return Err(link.error(NetErrorKind::Reset(*code), "reset by the sender"));
        }
        Ok((!self.unread.is_empty()).then(|| self.unread.split_to(max.min(self.unread.len()))))
    }

    fn stop(&mut self, code: u64) {
        self.incoming.stop(code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use hadal_types::Role;

    fn pair() -> [InProcessConn; 2] {
        let node = Principal {
            role: Role::Datanode,
            name: "dn1".into(),
        };
        InProcessConn::pair(node, ([10, 0, 0, 1], 9866).into(), FormatVersion::default())
    }

    #[tokio::test]
    async fn slow_receiver_applies_backpressure_without_loss() {
        let [client, server] = pair();
        let (mut send, _client_recv) = client.open().await.unwrap();
        let (_server_send, mut recv) = server.accept().await.unwrap();
        let sent: Bytes = (0..3 * WINDOW).map(|at| (at % 251) as u8).collect();
        let mut sending = pin!(async {
            send.write_chunk(sent.clone()).await.unwrap();
            send.finish();
        });
        assert!((&mut sending).now_or_never().is_none());
        let receiving = async {
            let mut received = Vec::new();
            while let Some(bytes) = recv.read_chunk(100_000).await.unwrap() {
                assert!(bytes.len() <= 100_000);
                received.extend(bytes);
            }
            received
        };
        assert!(tokio::join!(sending, receiving).1 == sent);
    }

    #[tokio::test]
    async fn abrupt_close_is_never_reported_as_eof() {
        let [client, server] = pair();
        let (mut send, mut recv) = client.open().await.unwrap();
        drop(server.accept().await.unwrap());
        let dropped = NetErrorKind::Reset(code::DROPPED);
        assert_eq!(recv.read_chunk(1).await.unwrap_err().kind, dropped);
        assert_eq!(
            send.write_chunk("x".into()).await.unwrap_err().kind,
            dropped
        );

        let (mut send, mut recv) = client.open().await.unwrap();
        let _server_stream = server.accept().await.unwrap();
        server.close(0, "shutting down");
        assert_eq!(
            recv.read_chunk(1).await.unwrap_err().kind,
            NetErrorKind::Closed
        );
        assert_eq!(
            send.write_chunk("x".into()).await.unwrap_err().kind,
            NetErrorKind::Closed
        );
        assert!(client.is_closed() && client.open().await.is_err());
    }
}
