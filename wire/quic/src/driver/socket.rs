//! Sends and receives datagrams in batches (UDP segmentation and receive offload).

use bytes::BytesMut;
use quinn::udp::{self, RecvMeta};
use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_proto::{EcnCodepoint, Transmit};
use std::io::{self, IoSliceMut};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The maximum payload of one UDP send over IPv4, across all its segments. The kernel rejects
/// anything larger with `EMSGSIZE`, and path MTU discovery would mistake the resulting loss for a
/// black hole.
const MAX_SEND_BYTES: usize = 65507;
/// The size of a receive buffer slot. It fits the largest datagram, and therefore also the largest
/// batch that the kernel coalesces.
const SLOT_BYTES: usize = 64 << 10;
/// The number of datagrams or coalesced batches per receive call.
const SLOTS: usize = 4;

fn try_send(socket: &dyn AsyncUdpSocket, transmit: &Transmit, buffer: &[u8]) -> io::Result<()> {
    socket.try_send(&udp::Transmit {
        destination: transmit.destination,
        ecn: transmit
            .ecn
            .and_then(|ecn| udp::EcnCodepoint::from_bits(ecn as u8)),
        contents: &buffer[..transmit.size],
        segment_size: transmit.segment_size,
        src_ip: transmit.src_ip,
    })
}

/// Sends a datagram that does not belong to a connection, such as a refusal or a stateless reset.
pub(super) fn respond(socket: &dyn AsyncUdpSocket, transmit: &Transmit, buffer: &[u8]) {
    // It is safe to drop the response if the socket is full, because the peer will resend the
    // datagram that triggered it.
    drop(try_send(socket, transmit, buffer));
}

/// The sending half of a socket. All connections build their batches in its single buffer.
pub(super) struct Sender {
    socket: Arc<dyn AsyncUdpSocket>,
    /// Present only while the socket is full, because watching it can cost a wakeup per datagram.
    poller: Option<Pin<Box<dyn UdpPoller>>>,
    buffer: Vec<u8>,
    /// Describes the batch in `buffer`. `None` once the socket has accepted the batch.
    unsent: Option<Transmit>,
}

impl Sender {
    pub(super) fn new(socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self {
            poller: None,
            socket,
            buffer: Vec::new(),
            unsent: None,
        }
    }

    /// Calls `build` to write the next batch of datagrams, each up to `mtu` bytes. `build` receives
    /// the maximum number of datagrams. Returns the size of the batch in bytes, if there is one.
    pub(super) fn fill(
        &mut self,
        mtu: u16,
        build: impl FnOnce(usize, &mut Vec<u8>) -> Option<Transmit>,
    ) -> Option<usize> {
        assert!(
            self.unsent.is_none(),
            "the previous batch must be flushed first"
        );
        let segments = (MAX_SEND_BYTES / usize::from(mtu)).min(self.socket.max_transmit_segments());
        self.buffer.clear();
        self.unsent = build(segments.max(1), &mut self.buffer);
        self.unsent.as_ref().map(|batch| batch.size)
    }

    /// Hands the batch to the kernel.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(transmit) = &self.unsent {
            match try_send(&*self.socket, transmit, &self.buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let poller = self
                        .poller
                        .get_or_insert_with(|| Arc::clone(&self.socket).create_io_poller());
                    ready!(poller.as_mut().poll_writable(cx))?;
                }
                outcome => {
                    (self.unsent, self.poller) = (None, None);
                    outcome?;
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// The receiving half of a socket.
pub(super) struct Receiver {
    socket: Arc<dyn AsyncUdpSocket>,
    slots: Box<[u8]>,
}

impl Receiver {
    pub(super) fn new(socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self {
            socket,
            slots: vec![0; SLOTS * SLOT_BYTES].into(),
        }
    }

    /// Makes one receive call and passes each datagram to `handle`. Returns the number of bytes
    /// received.
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        mut handle: impl FnMut(&RecvMeta, Option<EcnCodepoint>, BytesMut),
    ) -> Poll<io::Result<usize>> {
        let mut metas = [RecvMeta::default(); SLOTS];
        let mut slots = self.slots.chunks_mut(SLOT_BYTES).map(IoSliceMut::new);
        let mut slots: [_; SLOTS] =
            std::array::from_fn(|_| slots.next().expect("there is one buffer per slot"));
        let filled = match ready!(self.socket.poll_recv(cx, &mut slots, &mut metas)) {
            // Ignore this error. Some systems use it to report ICMP errors, which anyone can forge.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
            outcome => outcome?,
        };
        for (meta, slot) in metas.iter().zip(&slots).take(filled) {
            let ecn = meta.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8));
            // Copy the data out, so that a small message does not pin a whole slot in memory.
            let mut batch = BytesMut::from(&slot[..meta.len]);
            while !batch.is_empty() {
                handle(meta, ecn, batch.split_to(meta.stride.clamp(1, batch.len())));
            }
        }
        Poll::Ready(Ok(metas[..filled].iter().map(|meta| meta.len).sum()))
    }
}
