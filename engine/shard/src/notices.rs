//! Sends and receives notices. They use a node's QUIC port, which firewalls already allow, but have
//! their own socket, whose buffer clients cannot fill.

use crate::udp::{self, Bound};
use hadal_env::NoticePort;
use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::num::NonZeroU8;

/// The socket that receives a node's notices.
#[derive(Debug)]
pub struct NoticeSocket {
    socket: UdpSocket,
    address: SocketAddr,
    /// The first half of every payload, by which the kernel picks this socket. It is random, so
    /// that only a host that has seen a notice can send anything here.
    prefix: u64,
}

impl NoticeSocket {
    /// Like [`udp::bind_lanes`], but adds a socket for notices to the port. Other nodes are told to
    /// send them to `advertised`, or else to the address that the port is bound to.
    pub fn bind_with_lanes(
        addr: SocketAddr,
        advertised: Option<SocketAddr>,
        buffer_bytes: usize,
        count: NonZeroU8,
    ) -> io::Result<(Self, Vec<Bound>)> {
        // With the first bit set, a notice for an earlier process looks like a packet of an unknown
        // QUIC version, and is too short to get a response.
        let prefix = rand::random::<u64>() | (1 << 63);
        let mut lanes = udp::bind_group(addr, buffer_bytes, count, Some(prefix))?;
        let socket = lanes.pop().expect("the last socket is for notices").socket;
        let address = advertised.unwrap_or(socket.local_addr()?);
        let notices = Self {
            socket,
            address,
            prefix,
        };
        Ok((notices, lanes))
    }
}

impl NoticePort for NoticeSocket {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn new_payload(&self) -> u128 {
        (u128::from(self.prefix) << 64) | u128::from(rand::random::<u64>())
    }

    fn try_recv(&self) -> Option<u128> {
        // A datagram of another size is cut or padded, and then matches no payload that its sender
        // did not know. The socket is not connected, so the only error is that it is empty.
        let mut payload = [0; 16];
        self.socket.recv(&mut payload).ok()?;
        Some(u128::from_be_bytes(payload))
    }
}

thread_local! {
    /// This thread's sockets for sending over IPv4 and IPv6. They are kept, because every new
    /// source port would take an entry in the firewalls on the way.
    static SENDERS: RefCell<[Option<UdpSocket>; 2]> = const { RefCell::new([None, None]) };
}

/// Sends a notice without blocking.
pub(crate) fn send(to: SocketAddr, payload: u128) -> io::Result<()> {
    SENDERS.with_borrow_mut(|[v4, v6]| {
        let (slot, any) = match to {
            SocketAddr::V4(_) => (v4, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
            SocketAddr::V6(_) => (v6, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
        };
        let socket = match slot {
            Some(socket) => socket,
            None => {
                let socket = UdpSocket::bind((any, 0))?;
                socket.set_nonblocking(true)?;
                slot.insert(socket)
            }
        };
        socket.send_to(&payload.to_be_bytes(), to).map(drop)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn wait_for_datagram(socket: &UdpSocket) {
        socket.set_nonblocking(false).unwrap();
        let timeout = Some(Duration::from_secs(30));
        socket.set_read_timeout(timeout).unwrap();
        socket.peek(&mut [0; 16]).unwrap();
        socket.set_nonblocking(true).unwrap();
    }

    #[test]
    fn notice_gets_past_full_lanes_and_nothing_else_does() {
        for count in [1, 2, 7] {
            let (any, lanes) = ("127.0.0.1:0".parse().unwrap(), NonZeroU8::new(count));
            let (port, lanes) =
                NoticeSocket::bind_with_lanes(any, None, 4096, lanes.unwrap()).unwrap();
            assert_eq!(lanes.len(), usize::from(count));
            let payload = port.new_payload();
            // Far more than the buffers hold: short headers for every lane, and near misses.
            for id in 0..=u8::MAX {
                send(port.address(), u128::from(id) << 112).unwrap();
                send(port.address(), payload ^ (1 << (64 + id % 64))).unwrap();
            }
            send(port.address(), payload).unwrap();
            wait_for_datagram(&port.socket);
            assert_eq!(port.try_recv(), Some(payload));
            assert_eq!(port.try_recv(), None);
            for lane in &lanes {
                wait_for_datagram(&lane.socket);
            }
        }
    }
}
