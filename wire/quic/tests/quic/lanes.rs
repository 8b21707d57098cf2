//! Tests for multiple sockets on one port, each with its own endpoint.

use crate::common::{Cluster, endpoint, long_timeouts};
use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use hadal_env::{Conn, Expect, Net, NetError, RecvStream, SendStream};
use hadal_quic::{Identity, QuicConn, QuicNet, TransportOptions};
use hadal_shard::udp;
use hadal_types::Role;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU8;
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
const LANE_COUNT: NonZeroU8 = NonZeroU8::new(3).unwrap();

/// A NameNode's port and the endpoints (lanes) that share it.
struct Port {
    lanes: Vec<QuicNet>,
    address: SocketAddr,
}

/// Both ends of a connection, and the lane that accepted it.
struct Connected {
    lane: usize,
    dialer: QuicConn,
    listener: QuicConn,
}

impl Port {
    fn new(identity: &Identity, options: &TransportOptions, count: NonZeroU8) -> Self {
        let bound = udp::bind_lanes(ANY_PORT, 1 << 20, count).unwrap();
        let sockets = bound.into_iter().map(|bound| bound.socket).collect();
        let lanes = QuicNet::lanes(sockets, udp::runtime(), identity, options).unwrap();
        let lanes: Vec<_> = lanes
            .into_iter()
            .map(|lane| lane.listen().unwrap())
            .collect();
        let address = lanes[0].local_addr();
        Self { lanes, address }
    }

    /// Dials `address`, which must route to this port.
    async fn connect(&self, from: &QuicNet, address: SocketAddr) -> Result<Connected, NetError> {
        let dialer = from.connect(address, &Expect::role(Role::Namenode)).await?;
        let accepting = self.lanes.iter().map(|lane| Box::pin(lane.accept()));
        let (listener, lane, _) = select_all(accepting).await;
        Ok(Connected {
            lane,
            dialer,
            listener: listener.unwrap(),
        })
    }
}

impl Connected {
    async fn assert_usable(&self) {
        let (mut send, _other_half) = self.dialer.open().await.unwrap();
        send.write_chunk(Bytes::from_static(b"!")).await.unwrap();
        let (_other_half, mut receive) = self.listener.accept().await.unwrap();
        assert_eq!(receive.read_chunk(1).await.unwrap().unwrap(), "!");
    }
}

/// Forwards datagrams from a different source address, like a NAT.
struct Nat {
    address: SocketAddr,
    /// Switches the NAT to a new source address, starting with the next datagram.
    rebind: async_channel::Sender<()>,
    task: JoinHandle<()>,
}

impl Nat {
    async fn new(to: SocketAddr) -> Self {
        let inner = UdpSocket::bind(ANY_PORT).await.unwrap();
        let address = inner.local_addr().unwrap();
        let (rebind, rebinds) = async_channel::bounded(1);
        let task = tokio::spawn(async move {
            let mut outer = UdpSocket::bind(ANY_PORT).await.unwrap();
            let (mut out, mut back, mut client) = (vec![0; 1 << 16], vec![0; 1 << 16], address);
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = rebinds.recv() => outer = UdpSocket::bind(ANY_PORT).await.unwrap(),
                    Ok((length, from)) = inner.recv_from(&mut out) => {
                        client = from;
                        outer.send_to(&out[..length], to).await.unwrap();
                    }
                    Ok(length) = outer.recv(&mut back) => {
                        inner.send_to(&back[..length], client).await.unwrap();
                    }
                }
            }
        });
        Self {
            address,
            rebind,
            task,
        }
    }
}

impl Drop for Nat {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[tokio::test]
async fn connections_are_spread_across_all_lanes() {
    let cluster = Cluster::new();
    let nn1 = cluster.identity(Role::Namenode, "nn1");
    let ann = endpoint(&cluster.identity(Role::Client, "ann"), false);
    for count in [1, 2, 3, 15] {
        let port = Port::new(&nn1, &long_timeouts(), NonZeroU8::new(count).unwrap());
        let mut counts = vec![0; count.into()];
        for _ in 0..4 * count {
            let connected = port.connect(&ann, port.address).await.unwrap();
            connected.assert_usable().await;
            counts[connected.lane] += 1;
        }
        // A lane may not get exactly four connections, because the counter that picks the lane
        // wraps around and may be shared with another test.
        assert!(!counts.contains(&0), "{counts:?}");
    }
}

/// If the kernel chose among the three sockets by client address, each address change would break
/// two out of three connections.
#[tokio::test]
async fn connections_survive_client_address_changes() {
    let cluster = Cluster::new();
    let port = Port::new(
        &cluster.identity(Role::Namenode, "nn1"),
        &long_timeouts(),
        LANE_COUNT,
    );
    let ann = endpoint(&cluster.identity(Role::Client, "ann"), false);
    let nat = Nat::new(port.address).await;
    let mut connections = Vec::new();
    for _ in 0..6 {
        let connected = port.connect(&ann, nat.address).await.unwrap();
        connected.assert_usable().await;
        connections.push(connected);
    }
    for _ in 0..3 {
        nat.rebind.send(()).await.unwrap();
        join_all(connections.iter().map(Connected::assert_usable)).await;
    }
}

#[tokio::test]
async fn user_connection_limit_spans_all_lanes() {
    let options = TransportOptions {
        user_connections: 3,
        ..long_timeouts()
    };
    let cluster = Cluster::new();
    let port = Port::new(
        &cluster.identity(Role::Namenode, "nn1"),
        &options,
        LANE_COUNT,
    );
    let ann = endpoint(&cluster.identity(Role::Client, "ann"), false);
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push(port.connect(&ann, port.address).await.unwrap());
    }
    let refused = port.connect(&ann, port.address).await.err().unwrap();
    assert!(refused.detail.contains("user_connections"), "{refused}");
}

#[tokio::test]
async fn second_node_cannot_share_the_port() {
    let port = Port::new(
        &Cluster::new().identity(Role::Namenode, "nn1"),
        &long_timeouts(),
        LANE_COUNT,
    );
    for count in [NonZeroU8::MIN, LANE_COUNT] {
        let refused = udp::bind_lanes(port.address, 1 << 20, count).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::AddrInUse);
    }
}
