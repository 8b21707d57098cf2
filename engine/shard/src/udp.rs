//! UDP sockets with large buffers, for QUIC.

use crate::panic::ShardMark;
use nix::sys::socket::{setsockopt, sockopt};
use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime, UdpPoller};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::num::NonZeroU8;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The socket buffer size to request, in bytes. On loopback, the kernel's default size drops 1,300
/// to 2,100 packets per GiB, while this size drops none.
pub const BUFFER_BYTES: usize = 8 << 20;

/// A bound socket and the buffer sizes that the kernel granted.
#[derive(Debug)]
pub struct Bound {
    /// The socket, in non-blocking mode.
    pub socket: UdpSocket,
    /// The actual size of the receive buffer, in bytes.
    pub recv_buffer_bytes: usize,
    /// The actual size of the send buffer, in bytes.
    pub send_buffer_bytes: usize,
}

impl Bound {
    /// Returns whether both buffers are at least `bytes` in size. If they are not, raise the
    /// `net.core.rmem_max` and `net.core.wmem_max` sysctls, or give the process `CAP_NET_ADMIN`.
    #[must_use]
    pub fn has_buffers_of(&self, bytes: usize) -> bool {
        self.recv_buffer_bytes >= bytes && self.send_buffer_bytes >= bytes
    }
}

/// Binds a socket and requests receive and send buffers of `buffer_bytes` each. The sizes are
/// capped at the sysctl limits unless the process has `CAP_NET_ADMIN`. Getting smaller buffers is
/// not an error, so the caller should check and log the granted sizes. An IPv6 wildcard address
/// also accepts IPv4.
pub fn bind(addr: SocketAddr, buffer_bytes: usize) -> io::Result<Bound> {
    bind_socket(new_socket(addr)?, addr, buffer_bytes)
}

/// Like [`bind`], but binds `count` sockets to the same port, one per thread. QUIC datagrams are
/// routed by the first byte of their destination connection ID: that byte modulo `count` is the
/// index of the receiving socket. All the sockets must stay open, because closing one changes the
/// indexes.
pub fn bind_lanes(
    addr: SocketAddr,
    buffer_bytes: usize,
    count: NonZeroU8,
) -> io::Result<Vec<Bound>> {
    bind_group(addr, buffer_bytes, count, None)
}

/// Implements [`bind_lanes`]. With a `prefix`, one more socket follows the lanes, and receives the
/// datagrams that start with it.
pub(crate) fn bind_group(
    addr: SocketAddr,
    buffer_bytes: usize,
    count: NonZeroU8,
    prefix: Option<u64>,
) -> io::Result<Vec<Bound>> {
    let first = bind(addr, buffer_bytes)?;
    let sockets = usize::from(count.get()) + usize::from(prefix.is_some());
    if sockets == 1 {
        // The kernel rejects a BPF program on a socket that does not share its port.
        return Ok(vec![first]);
    }
    // Enable port sharing only after binding. That way, a second node configured with the same port
    // fails to bind, instead of receiving half the datagrams.
    setsockopt(&first.socket, sockopt::ReusePort, &true)?;
    let addr = first.socket.local_addr()?;
    let mut lanes = vec![first];
    for _ in 1..sockets {
        let socket = new_socket(addr)?;
        socket.set_reuse_port(true)?;
        lanes.push(bind_socket(socket, addr, buffer_bytes)?);
    }
    let mut program = routing_program(count, prefix);
    let program = libc::sock_fprog {
        len: program.len() as u16,
        filter: program.as_mut_ptr(),
    };
    setsockopt(&lanes[0].socket, sockopt::AttachReusePortCbpf, &program)?;
    Ok(lanes)
}

/// Builds a classic BPF program, which needs no privileges. The program inspects a datagram's
/// payload and returns a socket index.
fn routing_program(count: NonZeroU8, prefix: Option<u64>) -> Vec<libc::sock_filter> {
    use libc::{
        BPF_A, BPF_ABS, BPF_ALU, BPF_B, BPF_JA, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_MOD,
        BPF_RET, BPF_W,
    };
    // The long and short header forms; see RFC 8999, section 5.
    const IS_LONG: u32 = 0x80;
    const LONG_HEADER_ID_OFFSET: u32 = 6;
    const SHORT_HEADER_ID_OFFSET: u32 = 1;
    let instruction = |code: u32, k| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: 0,
        k,
    };
    let load_byte = |offset| instruction(BPF_LD | BPF_B | BPF_ABS, offset);
    let load_word = |offset| instruction(BPF_LD | BPF_W | BPF_ABS, offset);
    let skip_unless = |word: u64, jf| libc::sock_filter {
        jf,
        ..instruction(BPF_JMP | BPF_JEQ, word as u32)
    };
    let by_prefix = prefix.map(|prefix| {
        [
            load_word(0),
            skip_unless(prefix >> 32, 3),
            load_word(4),
            skip_unless(prefix, 1),
            instruction(BPF_RET | BPF_K, count.get().into()),
        ]
    });
    let by_id = [
        load_byte(0),
        libc::sock_filter {
            jf: 2,
            ..instruction(BPF_JMP | BPF_JSET, IS_LONG)
        },
        load_byte(LONG_HEADER_ID_OFFSET),
        instruction(BPF_JMP | BPF_JA, 1),
        load_byte(SHORT_HEADER_ID_OFFSET),
        instruction(BPF_ALU | BPF_MOD, count.get().into()),
        instruction(BPF_RET | BPF_A, 0),
    ];
    by_prefix.into_iter().flatten().chain(by_id).collect()
}

fn new_socket(addr: SocketAddr) -> io::Result<Socket> {
    Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))
}

fn bind_socket(socket: Socket, addr: SocketAddr, buffer_bytes: usize) -> io::Result<Bound> {
    if addr.is_ipv6() && addr.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    if setsockopt(&socket, sockopt::RcvBufForce, &buffer_bytes).is_err() {
        socket.set_recv_buffer_size(buffer_bytes)?;
    }
    if setsockopt(&socket, sockopt::SndBufForce, &buffer_bytes).is_err() {
        socket.set_send_buffer_size(buffer_bytes)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    // The kernel doubles the requested size to cover its own bookkeeping, and reports the doubled
    // value.
    let recv_buffer_bytes = socket.recv_buffer_size()? / 2;
    let send_buffer_bytes = socket.send_buffer_size()? / 2;
    Ok(Bound {
        socket: socket.into(),
        recv_buffer_bytes,
        send_buffer_bytes,
    })
}

/// Returns the runtime for QUIC endpoints. It keeps their tasks, timers and sockets on the calling
/// thread.
#[must_use]
pub fn runtime() -> Arc<dyn Runtime> {
    Arc::new(ShardRuntime)
}

#[derive(Debug)]
struct ShardRuntime;

impl Runtime for ShardRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        if ShardMark::is_set() {
            // Use the same queue as the shard's other tasks, so that they are scheduled fairly.
            // With `tokio::spawn`, the task would go into a separate queue, where tokio would poll
            // it up to 61 times in a row.
            tokio::task::spawn_local(future);
        } else {
            TokioRuntime.spawn(future);
        }
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(Arc::new(ShardSocket {
            state: UdpSocketState::new((&socket).into())?,
            socket: register(socket, Interest::READABLE)?,
        }))
    }
}

/// A socket that wakes its shard only when there is something to do. quinn's own socket also watches
/// for writability, which the kernel signals after every datagram, and it receives until a call fails.
#[derive(Debug)]
struct ShardSocket {
    socket: AsyncFd<UdpSocket>,
    state: UdpSocketState,
}

impl AsyncUdpSocket for ShardSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writability {
            socket: self,
            watch: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.state.send((&self.socket).into(), transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.socket.poll_read_ready(cx))?;
            match self.state.recv((&self.socket).into(), buffers, metas) {
                Ok(count) => {
                    // A partial batch has emptied the socket.
                    if count < buffers.len().min(BATCH_SIZE) {
                        readiness.clear_ready();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => readiness.clear_ready(),
                // Other errors concern a single datagram, and QUIC recovers from its loss.
                Err(_) => {}
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.get_ref().local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }
}

/// Watches a socket while its send buffer is full.
#[derive(Debug)]
struct Writability {
    socket: Arc<ShardSocket>,
    /// A duplicate of the socket, because epoll accepts each descriptor only once.
    watch: Option<AsyncFd<UdpSocket>>,
}

impl UdpPoller for Writability {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.watch.is_none() {
            let duplicate = self.socket.socket.get_ref().try_clone();
            self.watch = duplicate
                .and_then(|it| register(it, Interest::WRITABLE))
                .ok();
        }
        // A process that is out of descriptors must keep its endpoint, so it tries to send again.
        let Some(watch) = &self.watch else {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        };
        ready!(watch.poll_write_ready(cx))?.retain_ready();
        self.watch = None;
        Poll::Ready(Ok(()))
    }
}

fn register(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    // SAFETY: The socket owns its descriptor, and is never replaced.
    Ok(unsafe { AsyncFd::register_with_interest(socket, interest) }?)
}
