//! Splits large packets into datagrams, and reassembles them.

use bytes::BytesMut;
use std::collections::{BTreeSet, VecDeque};

pub(crate) const HEADER_BYTES: usize = 17;
/// The largest packet. Two of them, at 22 Ethernet frames each, fill one system call.
pub(crate) const MAX_PACKET: u16 = 31_570;
/// The limit on an endpoint's incomplete packets, which keeps them below 8 MiB.
const MAX_PARTIALS: usize = 256;
/// One connection's share. quinn would discard a packet that is any further out of order.
const PARTIALS_PER_CONNECTION: u16 = 128;
/// A connection with more incomplete packets than this cannot displace those of others.
const FAIR_PARTIALS: usize = 16;
const FIRST_BYTE: u8 = 0x40;

/// Identifies one direction of a connection. It is derived from the TLS session, so only a host
/// that can see the traffic can forge a segment. quinn then rejects the packet, which counts as lost.
pub(crate) type Token = u64;

/// The start of a segment. Integers are little-endian.
///
/// | Bytes | Field |
/// |---|---|
/// | 1 | `0x40`, as in a QUIC short header |
/// | 1 | The first byte of the packet's connection ID, by which the kernel picks a socket |
/// | 8 | `token` |
/// | 2 | `number`, which counts the sender's large packets and wraps around |
/// | 2 | `length` of the packet, at most [`MAX_PACKET`] |
/// | 2 | `piece`: how many of the packet's bytes each segment but the last carries |
/// | 1 | The segment's index, below 32 |
///
/// The packet's bytes follow. Its last segment may be padded.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Header {
    token: Token,
    number: u16,
    length: u16,
    piece: u16,
}

/// A datagram that carries part of a large packet. Only its token has been checked.
pub(crate) struct Segment<'a> {
    header: Header,
    index: u8,
    data: &'a [u8],
}

pub(crate) struct Splitter {
    token: Token,
    number: u16,
}

impl Splitter {
    pub(crate) fn new(token: Token) -> Self {
        Self { token, number: 0 }
    }

    /// Replaces `out` with the segments of `packets`, which start every `stride` bytes. Returns the
    /// size of every segment but the last, which is at most `mtu`.
    pub(crate) fn split(
        &mut self,
        packets: &[u8],
        stride: usize,
        mtu: u16,
        out: &mut Vec<u8>,
    ) -> usize {
        assert!(stride <= MAX_PACKET.into(), "the packet is too large");
        // The datagrams of one system call must have the same size. Even pieces need little padding.
        let piece = stride.div_ceil(stride.div_ceil(usize::from(mtu) - HEADER_BYTES));
        let size = HEADER_BYTES + piece;
        out.clear();
        for packet in packets.chunks(stride) {
            out.resize(out.len().next_multiple_of(size), 0);
            for (index, data) in packet.chunks(piece).enumerate() {
                out.extend_from_slice(&[FIRST_BYTE, packet[1]]);
                out.extend_from_slice(&self.token.to_le_bytes());
                for field in [self.number, packet.len() as u16, piece as u16] {
                    out.extend_from_slice(&field.to_le_bytes());
                }
                out.push(index as u8);
                out.extend_from_slice(data);
            }
            self.number = self.number.wrapping_add(1);
        }
        size
    }
}

struct Partial {
    header: Header,
    /// One bit for each segment that has not arrived.
    missing: u32,
    is_congested: bool,
    data: BytesMut,
}

/// Reassembles the packets of an endpoint's connections from segments in any order.
#[derive(Default)]
pub(crate) struct Reassembler {
    tokens: BTreeSet<Token>,
    /// The newest is first.
    partials: VecDeque<Partial>,
}

impl Reassembler {
    pub(crate) fn admit(&mut self, token: Token) {
        self.tokens.insert(token);
    }

    pub(crate) fn forget(&mut self, token: Token) {
        self.tokens.remove(&token);
        self.partials.retain(|it| it.header.token != token);
    }

    /// Returns `None` unless the datagram has an admitted token. The token alone tells segments
    /// from standard packets, so no bit of QUIC's header has to be reserved.
    pub(crate) fn recognize<'a>(&self, datagram: &'a [u8]) -> Option<Segment<'a>> {
        let (&[FIRST_BYTE, _, token @ .., n0, n1, l0, l1, p0, p1, index], data) =
            datagram.split_first_chunk::<HEADER_BYTES>()?
        else {
            return None;
        };
        let header = Header {
            token: Token::from_le_bytes(token),
            number: u16::from_le_bytes([n0, n1]),
            length: u16::from_le_bytes([l0, l1]),
            piece: u16::from_le_bytes([p0, p1]),
        };
        self.tokens.contains(&header.token).then_some(Segment {
            header,
            index,
            data,
        })
    }

    /// Copies a segment to its place, unless it is malformed or a duplicate. Returns the packet
    /// once it is complete, and whether any of its segments had an ECN congestion mark.
    pub(crate) fn add(
        &mut self,
        segment: Segment<'_>,
        is_congested: bool,
    ) -> Option<(BytesMut, bool)> {
        let Segment {
            header,
            index,
            data,
        } = segment;
        let (length, piece) = (usize::from(header.length), usize::from(header.piece));
        let start = usize::from(index) * piece;
        if header.length > MAX_PACKET || length > piece * u32::BITS as usize || start >= length {
            return None;
        }
        let data = data.get(..piece.min(length - start))?;
        let position = self.find_or_start(header);
        let packet = &mut self.partials[position];
        if packet.missing & (1 << index) == 0 {
            return None;
        }
        packet.missing &= !(1 << index);
        packet.is_congested |= is_congested;
        if start < packet.data.len() {
            packet.data[start..][..data.len()].copy_from_slice(data);
        } else {
            packet.data.resize(start, 0);
            packet.data.extend_from_slice(data);
        }
        if packet.missing != 0 {
            return None;
        }
        let packet = self.partials.remove(position)?;
        debug_assert_eq!(packet.data.len(), length);
        Some((packet.data, packet.is_congested))
    }

    fn find_or_start(&mut self, header: Header) -> usize {
        let slot = |it: Header| (it.token, it.number % PARTIALS_PER_CONNECTION);
        match self
            .partials
            .iter()
            .position(|it| slot(it.header) == slot(header))
        {
            Some(position) if self.partials[position].header == header => return position,
            Some(stale) => drop(self.partials.remove(stale)),
            None if self.partials.len() < MAX_PARTIALS => {}
            None => {
                let mut own =
                    (0..MAX_PARTIALS).filter(|it| self.partials[*it].header.token == header.token);
                let oldest = own.nth(FAIR_PARTIALS).and(own.next_back());
                self.partials.remove(oldest.unwrap_or(MAX_PARTIALS - 1));
            }
        }
        let count = u32::from(header.length.div_ceil(header.piece));
        self.partials.push_front(Partial {
            header,
            missing: u32::MAX >> (u32::BITS - count),
            is_congested: false,
            data: BytesMut::with_capacity(header.length.into()),
        });
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn packets_survive_any_order(
            stride in 1201..=usize::from(MAX_PACKET),
            last in 20..1200usize,
            mtu in 1200..9000u16,
            order in Just(Vec::from_iter(0..64usize)).prop_shuffle(),
        ) {
            let packets = Vec::from_iter((0..2 * stride + last).map(|it| (it % 251) as u8));
            let (mut wire, mut reassembler) = (Vec::new(), Reassembler::default());
            let size = Splitter::new(7).split(&packets, stride, mtu, &mut wire);
            assert!(size <= mtu.into() && reassembler.recognize(&wire).is_none());
            reassembler.admit(7);
            let mut complete = 0;
            for index in order {
                let Some(datagram) = wire.chunks(size).nth(index) else { continue };
                let segment = reassembler.recognize(datagram).unwrap();
                let number = usize::from(segment.header.number);
                let expected = packets.chunks(stride).nth(number).unwrap();
                assert_eq!((datagram[0] & 0x80, datagram[1]), (0, expected[1]), "wrong lane");
                if let Some(packet) = reassembler.add(segment, index == 0) {
                    assert_eq!(packet, (expected.into(), number == 0));
                    complete += 1;
                }
            }
            assert_eq!((complete, reassembler.partials.len()), (3, 0));
        }
    }

    /// Releases negotiate no version for this extension, so these bytes must never change. They were
    /// derived from the format description.
    #[test]
    fn large_packet_encodings_are_stable() {
        let first_id = quinn::ConnectionId::new(b"\x07large01234567890123");
        assert!(crate::endpoint::lane::offers_large_packets(&first_id));
        assert_eq!(crate::endpoint::transport::ACCEPTS_LARGE_PACKETS, 1);

        let (mut splitter, mut wire) = (Splitter::new(0x0807_0605_0403_0201), Vec::new());
        splitter.split(b"vwxyzVW", 5, 20, &mut wire);
        let segments: [&[u8]; 3] = [
            b"\x40w\x01\x02\x03\x04\x05\x06\x07\x08\0\0\x05\0\x03\0\0vwx",
            b"\x40w\x01\x02\x03\x04\x05\x06\x07\x08\0\0\x05\0\x03\0\x01yz\0",
            b"\x40W\x01\x02\x03\x04\x05\x06\x07\x08\x01\0\x02\0\x03\0\0VW",
        ];
        assert_eq!(wire, segments.concat());
    }

    #[test]
    fn forged_segments_use_bounded_memory() {
        let mut reassembler = Reassembler::default();
        for (token, expected) in [(1, 128), (2, 256), (3, 256)] {
            for number in 0..500 {
                for (length, piece, index) in [
                    (0, 0, 0),
                    (9, 0, 0),
                    (33, 1, 32),
                    (MAX_PACKET, 1000, 31),
                    (u16::MAX, 3000, 1),
                ] {
                    let (header, data) = (
                        Header {
                            token,
                            number,
                            length,
                            piece,
                        },
                        &[0; 3000],
                    );
                    assert_eq!(
                        reassembler.add(
                            Segment {
                                header,
                                index,
                                data
                            },
                            false
                        ),
                        None
                    );
                }
            }
            let held: usize = reassembler
                .partials
                .iter()
                .map(|it| it.data.capacity())
                .sum();
            assert_eq!(held, expected * usize::from(MAX_PACKET));
        }
        (1..=3).for_each(|token| reassembler.forget(token));
        assert!(reassembler.partials.is_empty());
    }
}
