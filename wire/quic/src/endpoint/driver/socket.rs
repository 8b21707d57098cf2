//! Sends and receives datagrams in batches (UDP segmentation and receive offload).

use crate::endpoint::large_packets::segments::Reassembler;
use crate::endpoint::large_packets::{LargePackets, MIN_MTU, Treatment};
use bytes::BytesMut;
use quinn::udp::{self, RecvMeta};
use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_proto::{Connection, EcnCodepoint, Transmit};
use std::io::{self, IoSliceMut};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// The maximum payload of one UDP send over IPv4, across all its segments. The kernel rejects
/// anything larger with `EMSGSIZE`, and path MTU discovery would mistake the resulting loss for a
/// black hole.
const MAX_SEND_BYTES: usize = 65507;
/// The size of a receive buffer slot. It fits the largest datagram, and therefore also the largest
/// batch that the kernel coalesces.
const SLOT_BYTES: usize = 64 << 10;
/// The number of datagrams or coalesced batches per receive call.
const SLOTS: usize = 4;

fn try_send(socket: &dyn AsyncUdpSocket, transmit: &Transmit, contents: &[u8]) -> io::Result<()> {
    socket.try_send(&udp::Transmit {
        destination: transmit.destination,
        ecn: transmit
            .ecn
            .and_then(|ecn| udp::EcnCodepoint::from_bits(ecn as u8)),
        contents,
        segment_size: transmit.segment_size.filter(|size| *size < contents.len()),
        src_ip: transmit.src_ip,
    })
}

/// Sends a datagram that does not belong to a connection, such as a refusal or a stateless reset.
pub(super) fn respond(socket: &dyn AsyncUdpSocket, transmit: &Transmit, buffer: &[u8]) {
    // It is safe to drop the response if the socket is full, because the peer will resend the
    // datagram that triggered it.
    drop(try_send(socket, transmit, &buffer[..transmit.size]));
}

/// Returns how many datagrams of `size` bytes fit in one system call.
fn datagrams_per_send(socket: &dyn AsyncUdpSocket, size: usize) -> usize {
    (MAX_SEND_BYTES / size)
        .min(socket.max_transmit_segments())
        .max(1)
}

pub(super) struct Batch {
    pub(super) bytes: usize,
    /// Whether there was no room for another packet.
    pub(super) is_full: bool,
}

/// The sending half of a socket. All connections build their batches in its single buffer.
pub(super) struct Sender {
    socket: Arc<dyn AsyncUdpSocket>,
    /// Present only while the socket is full, because watching it can cost a wakeup per datagram.
    poller: Option<Pin<Box<dyn UdpPoller>>>,
    buffer: Vec<u8>,
    /// Describes the batch in `buffer`. `None` once the socket has accepted the batch.
    unsent: Option<Transmit>,
    /// How much of the batch the socket has accepted. Segments can take several system calls.
    sent_bytes: usize,
    /// Trades places with `buffer` when large packets are split.
    spare: Vec<u8>,
}

impl Sender {
    pub(super) fn new(socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self {
            poller: None,
            socket,
            buffer: Vec::new(),
            unsent: None,
            sent_bytes: 0,
            spare: Vec::new(),
        }
    }

    /// Builds a connection's next batch of datagrams, if it has anything to send.
    pub(super) fn fill(
        &mut self,
        now: Instant,
        proto: &mut Connection,
        mut large: Option<&mut LargePackets>,
    ) -> Option<Batch> {
        assert!(
            self.unsent.is_none(),
            "the previous batch must be flushed first"
        );
        if let Some(large) = &mut large {
            large.observe(now, proto);
        }
        let packet_bytes = usize::from(proto.current_mtu());
        let packets = datagrams_per_send(&*self.socket, packet_bytes);
        self.buffer.clear();
        let transmit = proto.poll_transmit(now, packets, &mut self.buffer);
        let treatment = large.map_or(Treatment::Whole, |it| {
            it.treat(now, proto, transmit.as_ref())
        });
        let mut transmit = transmit?;
        let batch = Batch {
            bytes: transmit.size,
            is_full: transmit.size > (packets - 1) * packet_bytes,
        };
        match treatment {
            Treatment::Whole => {}
            Treatment::Withhold => return Some(batch),
            Treatment::Split(splitter, mtu) => {
                let stride = transmit.segment_size.unwrap_or(transmit.size);
                let size = splitter.split(&self.buffer, stride, mtu, &mut self.spare);
                std::mem::swap(&mut self.buffer, &mut self.spare);
                (transmit.size, transmit.segment_size) = (self.buffer.len(), Some(size));
            }
        }
        (self.unsent, self.sent_bytes) = (Some(transmit), 0);
        Some(batch)
    }

    /// Hands the batch to the kernel.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(transmit) = &self.unsent {
            let size = transmit.segment_size.unwrap_or(transmit.size);
            let end = transmit
                .size
                .min(self.sent_bytes + size * datagrams_per_send(&*self.socket, size));
            match try_send(&*self.socket, transmit, &self.buffer[self.sent_bytes..end]) {
                Ok(()) if end < transmit.size => self.sent_bytes = end,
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
    pub(super) reassembler: Reassembler,
}

impl Receiver {
    pub(super) fn new(socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self {
            socket,
            slots: vec![0; SLOTS * SLOT_BYTES].into(),
            reassembler: Reassembler::default(),
        }
    }

    /// Makes one receive call and passes each standard datagram and each completed large packet to
    /// `handle`. Returns the cost, which is about the number of bytes received.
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
        let mut cost = metas[..filled].iter().map(|meta| meta.len).sum();
        for (meta, slot) in metas.iter().zip(&slots).take(filled) {
            let ecn = meta.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8));
            let (mut rest, stride) = (&slot[..meta.len], meta.stride.max(1));
            while let Some(first) = rest.chunks(stride).next() {
                if let Some(segment) = self.reassembler.recognize(first) {
                    // Even a tiny segment can take the memory of a whole packet.
                    cost += usize::from(MIN_MTU).saturating_sub(first.len());
                    let mark = Some(EcnCodepoint::Ce);
                    if let Some((packet, is_marked)) = self.reassembler.add(segment, ecn == mark) {
                        handle(meta, if is_marked { mark } else { ecn }, packet);
                    }
                    rest = &rest[first.len()..];
                    continue;
                }
                let standard = rest
                    .chunks(stride)
                    .take_while(|it| self.reassembler.recognize(it).is_none());
                // Copy the data out, so that a small message does not pin a whole slot in memory.
                let mut batch = BytesMut::from(&rest[..standard.map(<[u8]>::len).sum()]);
                rest = &rest[batch.len()..];
                while !batch.is_empty() {
                    handle(meta, ecn, batch.split_to(stride.min(batch.len())));
                }
            }
        }
        Poll::Ready(Ok(cost))
    }
}
