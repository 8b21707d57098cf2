//! Measures the minimum cost of encrypted UDP: just AES-GCM and system calls, with no protocol.

use super::GIB;
use crate::hosts::{Host, Hosts};
use anyhow::{Context, Result};
use hadal_shard::udp;
use nix::time::{ClockId, clock_gettime};
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, MAX_TAG_LEN, Nonce, UnboundKey};
use std::io::IoSliceMut;
use std::net::UdpSocket;
use std::time::Duration;

/// The combined size of the IPv4 and UDP headers.
const HEADER_BYTES: usize = 28;
const SEND_BYTES_MAX: usize = 65_507;
/// The number of batches to send before receiving them. They must fit in the socket buffer.
const BURST: usize = 8;

/// CPU seconds per GiB, at each end of a link.
pub(super) struct Floor {
    pub(super) send: f64,
    pub(super) receive: f64,
}

impl Floor {
    /// Measures the cost of sending and receiving. A single thread alternates between the two, to
    /// avoid context switches.
    pub(super) fn measure(hosts: &Hosts, mtu: u16, bytes: u64) -> Result<Self> {
        let open = |host: Host| -> Result<(UdpSocket, UdpSocketState)> {
            let socket = hosts
                .within(host, || udp::bind((host.ip(), 0).into(), udp::BUFFER_BYTES))??
                .socket;
            let offloads = UdpSocketState::new((&socket).into())?;
            socket.set_nonblocking(false)?;
            socket.set_read_timeout(Some(Duration::from_secs(10)))?;
            Ok((socket, offloads))
        };
        let ((from, sender), (to, receiver)) = (open(Host::CLIENT)?, open(Host::FIRST)?);
        let key = LessSafeKey::new(
            UnboundKey::new(&AES_128_GCM, &[0; 16])
                .ok()
                .context("cannot create the key")?,
        );
        let nonce = || Nonce::assume_unique_for_key([0; 12]);
        let datagram = usize::from(mtu) - HEADER_BYTES;
        let (mut batch, mut slot) = (
            vec![0; SEND_BYTES_MAX / datagram * datagram],
            vec![0; 1 << 16],
        );
        let cpu = || {
            anyhow::Ok(
                Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)?).as_secs_f64(),
            )
        };
        let (mut floor, mut sent, mut received) = (
            Self {
                send: 0.0,
                receive: 0.0,
            },
            0,
            0,
        );
        let destination = to.local_addr()?;
        while (sent as u64) < bytes {
            let start = cpu()?;
            for _ in 0..BURST {
                for datagram in batch.chunks_mut(datagram) {
                    let (data, tag) = datagram.split_at_mut(datagram.len() - MAX_TAG_LEN);
                    let sealed = key.seal_in_place_separate_tag(nonce(), Aad::empty(), data);
                    tag.copy_from_slice(sealed.ok().context("cannot encrypt")?.as_ref());
                }
                let transmit = Transmit {
                    destination,
                    ecn: None,
                    contents: &batch,
                    segment_size: Some(datagram),
                    src_ip: None,
                };
                sender.try_send((&from).into(), &transmit)?;
                sent += batch.len();
            }
            let middle = cpu()?;
            while received < sent {
                let mut meta = [RecvMeta::default()];
                receiver
                    .recv((&to).into(), &mut [IoSliceMut::new(&mut slot)], &mut meta)
                    .context("a datagram was lost")?;
                for datagram in slot[..meta[0].len].chunks_mut(meta[0].stride) {
                    key.open_in_place(nonce(), Aad::empty(), datagram)
                        .ok()
                        .context("cannot decrypt")?;
                }
                received += meta[0].len;
            }
            floor.send += (middle - start) / (bytes as f64 / GIB);
            floor.receive += (cpu()? - middle) / (bytes as f64 / GIB);
        }
        Ok(floor)
    }
}
