//! Tests UDP between hosts on which no node runs yet. HDFS uses only TCP, so a firewall may have
//! been dropping UDP all along.
//!
//! A datagram is a tag, a number that the reply repeats, and the listener's port count.

use super::finding::{Finding, Verdict};
use anyhow::{Error, Result};
use hadal_config::Address;
use hadal_quic::host;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The smallest size that QUIC needs. A reply is no larger than its request, and has another tag,
/// so a forged source address yields neither amplification nor a loop.
const DATAGRAM_LEN: usize = 1200;
const REQUEST: [u8; 6] = *b"hadal?";
const REPLY: [u8; 6] = *b"hadal!";
/// The longest pause between probes. Later replies still count.
const PAUSE: Duration = Duration::from_millis(5);
/// Bounds the work that a forged reply can cause.
const PORTS_MAX: u16 = 256;

fn encode(tag: [u8; 6], number: u32, ports: u16) -> Vec<u8> {
    let mut datagram = [
        &tag[..],
        &number.to_be_bytes()[..],
        &ports.to_be_bytes()[..],
    ]
    .concat();
    datagram.resize(DATAGRAM_LEN, 0);
    datagram
}

fn decode(tag: [u8; 6], datagram: &[u8]) -> Option<(u32, u16)> {
    let (number, rest) = datagram.strip_prefix(&tag[..])?.split_first_chunk::<4>()?;
    let fields = (
        u32::from_be_bytes(*number),
        u16::from_be_bytes(*rest.first_chunk::<2>()?),
    );
    (datagram.len() == DATAGRAM_LEN).then_some(fields)
}

/// Answers probes on `count` consecutive ports, and returns only if one of them fails.
pub(super) fn serve(first: SocketAddr, count: u16) -> Error {
    let (tx, rx) = mpsc::sync_channel(1);
    for offset in 0..count {
        let (mut address, tx) = (first, tx.clone());
        address.set_port(first.port() + offset);
        std::thread::spawn(move || {
            let Err(error) = UdpSocket::bind(address).and_then(|socket| answer(&socket, count));
            drop(tx.send(Error::from(error).context(format!("cannot listen on UDP {address}"))));
        });
    }
    drop(tx);
    rx.recv().unwrap_or_else(Error::from)
}

fn answer(socket: &UdpSocket, ports: u16) -> io::Result<Infallible> {
    let mut buffer = [0; DATAGRAM_LEN];
    loop {
        let (len, from) = socket.recv_from(&mut buffer)?;
        if let Some((number, _)) = decode(REQUEST, &buffer[..len]) {
            // The other host reports the missing reply.
            drop(socket.send_to(&encode(REPLY, number, ports), from));
        }
    }
}

/// Probes every port of each peer, until all have replied or `timeout` passes without progress.
pub(super) fn probe(peers: &[Address], timeout: Duration) -> Result<Vec<Finding>> {
    let Some(first) = peers.first() else {
        return Ok(Vec::new());
    };
    let socket = UdpSocket::bind((host::wildcard_for(first), 0))?;
    socket.set_read_timeout(Some(PAUSE))?;
    // The key is the peer's index times `PORTS_MAX`, plus the port's offset. A host with several
    // addresses may reply from another one, so the source cannot identify a reply.
    let stride = u32::from(PORTS_MAX);
    let mut pending: BTreeMap<u32, (Address, Vec<SocketAddr>)> = (0..)
        .zip(peers)
        .map(|(index, peer): (u32, _)| (index * stride, (peer.clone(), host::resolve(peer))))
        .collect();
    let (mut progress, mut buffer) = (Instant::now(), [0; DATAGRAM_LEN]);
    while !pending.is_empty() && progress.elapsed() < timeout {
        for (key, (peer, addresses)) in pending.clone() {
            for mut address in addresses {
                address.set_port(peer.port());
                // A local firewall or a missing route fails the call, which counts as no reply.
                drop(socket.send_to(&encode(REQUEST, key, 0), address));
            }
            while let Ok(len) = socket.recv(&mut buffer)
                && let Some((answered, ports)) = decode(REPLY, &buffer[..len])
            {
                if let Some((peer, addresses)) = pending.remove(&answered) {
                    progress = Instant::now();
                    if answered % stride + 1 < u32::from(ports.min(PORTS_MAX)) {
                        let next = peer.with_port(peer.port().saturating_add(1));
                        pending.insert(answered + 1, (next, addresses));
                    }
                    break;
                }
            }
        }
    }
    if pending.is_empty() {
        return Ok(vec![Finding::good(
            "UDP",
            "all peers replied on all their ports",
        )]);
    }
    let failure = |(peer, addresses): (Address, Vec<SocketAddr>)| {
        let (detail, remedy) = if addresses.is_empty() {
            ("the name does not resolve", "add it to DNS or /etc/hosts")
        } else {
            (
                "no reply",
                "allow UDP between the hosts on the RPC and data ports, and on the 15 ports after a DataNode's",
            )
        };
        Finding::new(format!("UDP to {peer}"), Verdict::Bad, detail, remedy)
    };
    Ok(pending.into_values().map(failure).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listener_passes() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let peers = [Address::from(socket.local_addr().unwrap())];
        let silent = probe(&peers, Duration::from_millis(20)).unwrap();
        assert_eq!(silent[0].check, format!("UDP to {}", peers[0]));
        assert_eq!(silent[0].verdict, Verdict::Bad);
        std::thread::spawn(move || answer(&socket, 1));
        assert_eq!(
            probe(&peers, Duration::MAX).unwrap()[0].verdict,
            Verdict::Good
        );
    }

    #[test]
    fn replies_and_short_requests_get_no_reply() {
        assert_eq!(decode(REQUEST, &encode(REPLY, 1, 1)), None);
        assert_eq!(decode(REQUEST, &encode(REQUEST, 1, 1)[..100]), None);
    }
}
