//! Runs real endpoints in virtual time. Traffic to [`RECEIVER`] crosses one switch port with a
//! tail-drop queue. CPUs are infinitely fast, so the results show only how the protocol behaves.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, UdpPoller};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

pub(crate) const RECEIVER: SocketAddr = address(0);
const TICK_NS: u64 = 20_000;
const ONE_WAY_NS: u64 = 100_000;
const QUEUE_BYTES: usize = 512 << 10;
const ETHERNET_OVERHEAD: usize = 66;

const fn address(host: usize) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), host as u16 + 1)
}

#[derive(Clone, Copy)]
pub(crate) struct Conditions {
    /// The speed of every port in Gbit/s, or 0 for no limit.
    pub(crate) gbits: u64,
    pub(crate) mtu: usize,
    pub(crate) has_offloads: bool,
    pub(crate) lost_per_mille: u64,
    /// These datagrams are delayed by up to half a round trip.
    pub(crate) late_per_mille: u64,
    /// These datagrams are overtaken by a copy in which one of the first 40 bytes is changed.
    pub(crate) forged_per_mille: u64,
}

#[derive(Default)]
struct Host {
    inbox: VecDeque<(usize, Vec<u8>)>,
    reader: Option<Waker>,
    busy_until: u64,
}

enum Event {
    Timer(Waker),
    AtSwitch(usize, Vec<u8>),
    Arrival {
        from: usize,
        to: usize,
        data: Vec<u8>,
    },
}

struct Network {
    conditions: Conditions,
    now_ns: u64,
    random: u64,
    serial: u64,
    events: BTreeMap<(u64, u64), Event>,
    hosts: Vec<Host>,
    port_busy_until: u64,
    spawned: Vec<BoxFuture<'static, ()>>,
}

impl Network {
    fn schedule(&mut self, at: u64, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), event);
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.random >> 33) % limit
    }

    fn happens(&mut self, per_mille: u64) -> bool {
        per_mille > 0 && self.below(1000) < per_mille
    }

    fn wire_ns(&self, bytes: usize) -> u64 {
        let bits = 8 * (bytes + ETHERNET_OVERHEAD) as u64;
        bits.checked_div(self.conditions.gbits).unwrap_or(0)
    }

    fn forward(&mut self, at: u64, from: usize, data: Vec<u8>) {
        if self.happens(self.conditions.lost_per_mille)
            || self.port_busy_until > at + self.wire_ns(QUEUE_BYTES)
        {
            return;
        }
        self.port_busy_until = self.port_busy_until.max(at) + self.wire_ns(data.len());
        let mut at = self.port_busy_until + ONE_WAY_NS;
        if self.happens(self.conditions.late_per_mille) {
            at += self.below(ONE_WAY_NS);
        }
        if self.happens(self.conditions.forged_per_mille) {
            let (mut data, index) = (data.clone(), self.below(40) as usize % data.len());
            data[index] ^= 1 << self.below(7);
            self.schedule(at, Event::Arrival { from, to: 0, data });
        }
        self.schedule(at, Event::Arrival { from, to: 0, data });
    }

    fn tick(&mut self) {
        self.now_ns += TICK_NS;
        while let Some(entry) = self.events.first_entry()
            && entry.key().0 <= self.now_ns
        {
            match entry.remove_entry() {
                (_, Event::Timer(waker)) => waker.wake(),
                ((at, _), Event::AtSwitch(from, data)) => self.forward(at, from, data),
                (_, Event::Arrival { from, to, data }) => {
                    let host = &mut self.hosts[to];
                    host.inbox.push_back((from, data));
                    host.reader.take().into_iter().for_each(Waker::wake);
                }
            }
        }
    }
}

#[derive(Clone)]
pub(crate) struct Link {
    network: Arc<Mutex<Network>>,
    start: Instant,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Link")
    }
}

impl Link {
    fn lock(&self) -> MutexGuard<'_, Network> {
        self.network.lock().unwrap()
    }

    pub(crate) fn set(&self, conditions: Conditions) {
        self.lock().conditions = conditions;
    }

    /// Adds a host. The first one is [`RECEIVER`].
    pub(crate) fn socket(&self) -> Arc<dyn AsyncUdpSocket> {
        let hosts = &mut self.lock().hosts;
        hosts.push(Host::default());
        Arc::new(Socket(self.clone(), hosts.len() - 1))
    }
}

impl Runtime for Link {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Timer {
            link: self.clone(),
            deadline,
            is_scheduled: false,
        })
    }

    fn spawn(&self, future: BoxFuture<'static, ()>) {
        self.lock().spawned.push(future);
    }

    fn wrap_udp_socket(&self, _: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_nanos(self.lock().now_ns)
    }
}

#[derive(Debug)]
struct Timer {
    link: Link,
    deadline: Instant,
    is_scheduled: bool,
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        (self.deadline, self.is_scheduled) = (deadline, false);
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.link.now() >= self.deadline {
            return Poll::Ready(());
        }
        if !std::mem::replace(&mut self.is_scheduled, true) {
            let at = (self.deadline - self.link.start).as_nanos() as u64;
            self.link
                .lock()
                .schedule(at, Event::Timer(cx.waker().clone()));
        }
        Poll::Pending
    }
}

#[derive(Debug)]
struct Socket(Link, usize);

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        unreachable!("the socket is never full")
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let bytes = transmit.contents.len();
        let datagrams = transmit
            .contents
            .chunks(transmit.segment_size.unwrap_or(bytes));
        assert!(datagrams.len() <= self.max_transmit_segments() && bytes <= 65507);
        let (from, to) = (self.1, usize::from(transmit.destination.port()) - 1);
        let network = &mut *self.0.lock();
        let mtu = network.conditions.mtu;
        for data in datagrams.filter(|it| it.len() <= mtu).map(<[u8]>::to_vec) {
            let wire_ns = network.wire_ns(data.len());
            let at = network.hosts[from].busy_until.max(network.now_ns) + wire_ns;
            network.hosts[from].busy_until = at;
            if to == 0 {
                // The jitter keeps senders from locking phase at the queue.
                let jitter =
                    ((at + from as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) % wire_ns.max(1);
                network.schedule(at - jitter, Event::AtSwitch(from, data));
            } else {
                network.schedule(at + ONE_WAY_NS, Event::Arrival { from, to, data });
            }
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let max_datagrams = self.max_transmit_segments();
        let host = &mut self.0.lock().hosts[self.1];
        let Some((sender, stride)) = host.inbox.front().map(|(from, data)| (*from, data.len()))
        else {
            host.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        let (mut len, room) = (0, buffers[0].len().min(max_datagrams * stride));
        while let Some((from, data)) = host.inbox.front()
            && *from == sender
            && data.len() <= stride
            && len % stride == 0
            && len + stride <= room
        {
            buffers[0][len..][..data.len()].copy_from_slice(data);
            len += data.len();
            host.inbox.pop_front();
        }
        (metas[0].addr, metas[0].len, metas[0].stride) = (address(sender), len, stride);
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.1))
    }

    fn max_transmit_segments(&self) -> usize {
        if self.0.lock().conditions.has_offloads {
            64
        } else {
            1
        }
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

/// Runs the tasks that are spawned on its link.
pub(crate) struct Executor {
    pub(crate) link: Link,
    tasks: Vec<(Arc<Woken>, BoxFuture<'static, ()>)>,
}

impl Executor {
    pub(crate) fn new(conditions: Conditions) -> Self {
        let network = Arc::new(Mutex::new(Network {
            conditions,
            now_ns: 0,
            random: 1,
            serial: 0,
            events: BTreeMap::new(),
            hosts: Vec::new(),
            port_busy_until: 0,
            spawned: Vec::new(),
        }));
        Self {
            link: Link {
                network,
                start: Instant::now(),
            },
            tasks: Vec::new(),
        }
    }

    fn tick(&mut self) {
        self.link.lock().tick();
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for task in self.link.lock().spawned.drain(..) {
                self.tasks.push((Arc::new(Woken(true.into())), task));
            }
            self.tasks.retain_mut(|(woken, task)| {
                if !woken.0.load(Relaxed) {
                    return true;
                }
                woken.0.store(false, Relaxed);
                is_busy = true;
                task.poll_unpin(&mut Context::from_waker(&Arc::clone(woken).into()))
                    .is_pending()
            });
        }
    }

    pub(crate) fn run_ms(&mut self, ms: u64) {
        (0..ms * 1_000_000 / TICK_NS).for_each(|_| self.tick());
    }

    pub(crate) fn block_on<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        loop {
            match future.as_mut().now_or_never() {
                Some(value) => return value,
                None => self.tick(),
            }
        }
    }
}
