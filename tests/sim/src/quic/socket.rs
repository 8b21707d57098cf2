//! Simulated UDP sockets and datagram delivery.

use super::Hub;
use super::runtime::Owner;
use crate::env::SimEnv;
use crate::rng::Rng;
use crate::trace::{Tag, hash_name};
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The size of a socket's receive buffer. Datagrams that do not fit are dropped.
const BUFFER_BYTES: usize = 8 << 20;
/// The maximum number of datagrams per send.
const MAX_SEGMENTS: usize = 8;

/// Faults to inject into the datagram network. Rates are in parts per million.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DatagramFaults {
    /// The rate at which datagrams are lost.
    pub loss_ppm: u32,
    /// The rate at which datagrams are duplicated. Each copy is delayed independently.
    pub duplicate_ppm: u32,
    /// The minimum delay in microseconds.
    pub delay_min_us: u64,
    /// The maximum delay in microseconds. Delays are random, so datagrams can be reordered.
    pub delay_max_us: u64,
    /// The rate at which datagrams take ten times as long to arrive.
    pub late_ppm: u32,
}

impl Default for DatagramFaults {
    fn default() -> Self {
        Self {
            loss_ppm: 0,
            duplicate_ppm: 0,
            delay_min_us: 100,
            delay_max_us: 100,
            late_ppm: 0,
        }
    }
}

/// Datagram counts by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DatagramCounters {
    /// Datagrams handed to the network.
    pub sent: u64,
    /// Datagrams delivered to a socket.
    pub delivered: u64,
    /// Datagrams dropped at random.
    pub lost: u64,
    /// Datagrams that were duplicated.
    pub duplicated: u64,
    /// Datagrams that arrived out of order.
    pub reordered: u64,
    /// Datagrams dropped because the link was cut.
    pub cut: u64,
    /// Datagrams dropped because they exceeded the MTU.
    pub too_large: u64,
    /// Datagrams dropped because no socket was listening or its buffer was full.
    pub undeliverable: u64,
}

struct Datagram {
    from: SocketAddr,
    ecn: Option<EcnCodepoint>,
    contents: Vec<u8>,
}

/// The state of a bound socket.
struct BoundSocket {
    id: u64,
    owner: Owner,
    inbox: VecDeque<Datagram>,
    bytes: usize,
    reader: Option<Waker>,
}

pub(super) struct State {
    pub(super) rng: Rng,
    pub(super) faults: DatagramFaults,
    pub(super) mtu: usize,
    pub(super) cuts: BTreeSet<(IpAddr, IpAddr)>,
    /// Maps a socket's bound address to the address that its peers see.
    pub(super) moves: BTreeMap<SocketAddr, SocketAddr>,
    pub(super) counters: DatagramCounters,
    sockets: BTreeMap<SocketAddr, BoundSocket>,
    next_id: u64,
    /// The highest sequence number delivered for each pair of sender and receiver.
    highest_seqno: BTreeMap<(SocketAddr, SocketAddr), u64>,
}

impl State {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            rng,
            faults: DatagramFaults::default(),
            mtu: 9000 - 28,
            cuts: BTreeSet::new(),
            moves: BTreeMap::new(),
            counters: DatagramCounters::default(),
            sockets: BTreeMap::new(),
            next_id: 0,
            highest_seqno: BTreeMap::new(),
        }
    }

    fn external_addr(&self, bound: SocketAddr) -> SocketAddr {
        self.moves.get(&bound).copied().unwrap_or(bound)
    }

    /// Maps the address that peers see back to the address that the socket is bound to.
    fn bound(&self, external_addr: SocketAddr) -> Option<SocketAddr> {
        let moved = self.moves.iter().find(|(_, now)| **now == external_addr);
        match moved {
            Some((bound, _)) => Some(*bound),
            None => (!self.moves.contains_key(&external_addr)).then_some(external_addr),
        }
    }

    /// Returns one delay for each copy of a datagram to deliver. The list is empty if the datagram
    /// is lost.
    fn delays(&mut self, from: IpAddr, to: IpAddr, length: usize) -> Vec<Duration> {
        self.counters.sent += 1;
        if self.cuts.contains(&(from, to)) {
            self.counters.cut += 1;
            return Vec::new();
        }
        if length > self.mtu {
            self.counters.too_large += 1;
            return Vec::new();
        }
        let faults = self.faults;
        if self.rng.chance(u64::from(faults.loss_ppm), 1_000_000) {
            self.counters.lost += 1;
            return Vec::new();
        }
        let duplicate = self.rng.chance(u64::from(faults.duplicate_ppm), 1_000_000);
        self.counters.duplicated += u64::from(duplicate);
        (0..=u8::from(duplicate))
            .map(|_| {
                let us = self.rng.range(faults.delay_min_us, faults.delay_max_us);
                let late = self.rng.chance(u64::from(faults.late_ppm), 1_000_000);
                Duration::from_micros(if late { us * 10 } else { us })
            })
            .collect()
    }
}

/// A socket owned by one incarnation of a node.
#[derive(Debug)]
pub(super) struct SimSocket {
    owner: Owner,
    id: u64,
    addr: SocketAddr,
}

impl SimSocket {
    pub(super) fn bind(hub: &Rc<Hub>, env: &SimEnv, addr: SocketAddr) -> Arc<Self> {
        let owner = Owner::new(hub.index, env);
        let mut state = hub.state.borrow_mut();
        state.next_id += 1;
        let id = state.next_id;
        state.sockets.insert(
            addr,
            BoundSocket {
                id,
                owner,
                inbox: VecDeque::new(),
                bytes: 0,
                reader: None,
            },
        );
        Arc::new(Self { owner, id, addr })
    }
}

impl Hub {
    fn send(self: &Rc<Self>, from: SocketAddr, to: SocketAddr, datagram: &Datagram) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        let world = crate::world::Handle { shared };
        let (seqno, delays) = {
            let mut state = self.state.borrow_mut();
            let delays = state.delays(from.ip(), to.ip(), datagram.contents.len());
            (state.counters.sent, delays)
        };
        for delay in delays {
            let hub = Rc::downgrade(self);
            let datagram = Datagram {
                contents: datagram.contents.clone(),
                ..*datagram
            };
            world.at(delay, move |world| {
                if let Some(hub) = hub.upgrade() {
                    hub.arrive(world, from, to, seqno, datagram);
                }
            });
        }
    }

    fn arrive(
        &self,
        world: &crate::world::Handle,
        sender: SocketAddr,
        to: SocketAddr,
        seqno: u64,
        datagram: Datagram,
    ) {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let bound = state.bound(to);
        let socket = bound.and_then(|bound| state.sockets.get_mut(&bound));
        let receiver = socket.filter(|socket| {
            let owner = socket.owner;
            let alive = world.shared.alive(owner.node, owner.incarnation);
            alive && socket.bytes + datagram.contents.len() <= BUFFER_BYTES
        });
        let Some(socket) = receiver else {
            state.counters.undeliverable += 1;
            return;
        };
        state.counters.delivered += 1;
        let highest_seqno = state.highest_seqno.entry((sender, to)).or_default();
        state.counters.reordered += u64::from(seqno < *highest_seqno);
        *highest_seqno = (*highest_seqno).max(seqno);
        world.shared.note(
            Tag::Message,
            hash_name(to.to_string().as_bytes()),
            datagram.contents.len() as u64,
            || {
                format!(
                    "datagram {sender} to {to}, {} bytes",
                    datagram.contents.len()
                )
            },
        );
        socket.bytes += datagram.contents.len();
        socket.inbox.push_back(datagram);
        let reader = socket.reader.take();
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl AsyncUdpSocket for SimSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Some((hub, shared)) = Hub::find(self.owner.hub) else {
            return Ok(());
        };
        // A dead process cannot send.
        if !shared.alive(self.owner.node, self.owner.incarnation) {
            return Ok(());
        }
        let external_addr = hub.state.borrow().external_addr(self.addr);
        let size = transmit.segment_size.unwrap_or(transmit.contents.len());
        for contents in transmit.contents.chunks(size.max(1)) {
            let datagram = Datagram {
                from: external_addr,
                ecn: transmit.ecn,
                contents: contents.to_vec(),
            };
            hub.send(external_addr, transmit.destination, &datagram);
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let Some((hub, _)) = Hub::find(self.owner.hub) else {
            return Poll::Pending;
        };
        let mut state = hub.state.borrow_mut();
        let socket = state.sockets.get_mut(&self.addr);
        let Some(socket) = socket.filter(|socket| socket.id == self.id) else {
            return Poll::Pending;
        };
        let mut count = 0;
        for (buf, meta) in bufs.iter_mut().zip(meta) {
            let Some(datagram) = socket.inbox.pop_front() else {
                break;
            };
            let length = datagram.contents.len();
            socket.bytes -= length;
            buf[..length].copy_from_slice(&datagram.contents);
            *meta = RecvMeta {
                addr: datagram.from,
                len: length,
                stride: length,
                ecn: datagram.ecn,
                dst_ip: None,
            };
            count += 1;
        }
        if count == 0 {
            socket.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }

    fn max_transmit_segments(&self) -> usize {
        MAX_SEGMENTS
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        if let Some((hub, _)) = Hub::find(self.owner.hub) {
            let mut state = hub.state.borrow_mut();
            if state
                .sockets
                .get(&self.addr)
                .is_some_and(|bound| bound.id == self.id)
            {
                state.sockets.remove(&self.addr);
            }
        }
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
