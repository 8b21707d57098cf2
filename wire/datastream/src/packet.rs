//! Splits a writer's data into packets that start on chunk boundaries.

use alloc::vec::Vec;
use bytes::Bytes;

/// A piece of a block in transit. It consists of whole chunks, except at the end of the block or at
/// a flush.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    /// The block offset of the packet's first byte. Always a multiple of the chunk size.
    pub offset: u64,
    /// The packet's data, in order, as slices of the buffers that the writer supplied.
    pub pieces: Vec<Bytes>,
    /// The total number of bytes in `pieces`.
    pub length: usize,
}

impl Packet {
    /// Returns the block offset just past the packet's last byte.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.offset + self.length as u64
    }
}

/// Collects the data for one block and splits it into packets.
///
/// A flush in the middle of a chunk sends the partial chunk. Those bytes are kept and resent at the
/// start of the next packet. As in HDFS, this ensures that every packet starts on a chunk boundary
/// and that every stored chunk has a single checksum.
#[derive(Debug)]
pub struct Packetizer {
    chunk: usize,
    packet: usize,
    offset: u64,
    pieces: Vec<Bytes>,
    length: usize,
    /// The number of buffered bytes that a mid-chunk flush has already sent once.
    resent: usize,
}

impl Packetizer {
    /// Creates a packetizer for a new block. The packet size is `packet_bytes` rounded down to a
    /// multiple of `chunk_bytes`, but at least one chunk.
    #[must_use]
    pub fn new(chunk_bytes: u32, packet_bytes: u32) -> Self {
        assert!(chunk_bytes > 0, "the chunk size must not be zero");
        let chunk = chunk_bytes as usize;
        let packet = (packet_bytes as usize / chunk).max(1) * chunk;
        Self {
            chunk,
            packet,
            offset: 0,
            pieces: Vec::new(),
            length: 0,
            resent: 0,
        }
    }

    /// Creates a packetizer that continues a block of `length` bytes.
    ///
    /// `tail` holds the bytes after the block's last chunk boundary. They are resent along with the
    /// new bytes, because each chunk has a single checksum.
    ///
    /// # Panics
    /// Panics if the length of `tail` differs from that of the block's partial chunk.
    #[must_use]
    pub fn resume(chunk_bytes: u32, packet_bytes: u32, length: u64, tail: Bytes) -> Self {
        let mut packetizer = Self::new(chunk_bytes, packet_bytes);
        assert_eq!(
            tail.len() as u64,
            length % u64::from(chunk_bytes),
            "the tail must contain the entire partial chunk"
        );
        packetizer.offset = length - tail.len() as u64;
        packetizer.length = tail.len();
        packetizer.resent = tail.len();
        if !tail.is_empty() {
            packetizer.pieces.push(tail);
        }
        packetizer
    }

    /// Returns the length of the block so far, including buffered bytes.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.offset + self.length as u64
    }

    /// Returns the number of buffered bytes that have not been included in any packet yet.
    #[must_use]
    pub fn unsent(&self) -> usize {
        self.length - self.resent
    }

    /// Returns the bytes of the current packet.
    #[must_use]
    pub fn pieces(&self) -> &[Bytes] {
        &self.pieces
    }

    /// Moves as many bytes as fit from the front of `data` into the current packet.
    pub fn fill(&mut self, data: &mut Bytes) {
        let take = (self.packet - self.length).min(data.len());
        if take > 0 {
            self.pieces.push(data.split_to(take));
            self.length += take;
        }
    }

    /// Returns whether the current packet is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.length == self.packet
    }

    /// Takes the current packet if it is full.
    pub fn take_full(&mut self) -> Option<Packet> {
        self.is_full().then(|| self.take())
    }

    /// Takes all buffered bytes as a packet, for a flush or the end of the block. Returns `None` if
    /// there are no new bytes.
    pub fn flush(&mut self) -> Option<Packet> {
        (self.unsent() > 0).then(|| self.take())
    }

    fn take(&mut self) -> Packet {
        let pieces = core::mem::take(&mut self.pieces);
        let packet = Packet {
            offset: self.offset,
            pieces,
            length: self.length,
        };
        let tail = self.length % self.chunk;
        self.offset = packet.end();
        self.length = 0;
        self.resent = 0;
        if tail > 0 {
            self.offset -= tail as u64;
            self.pieces = last_bytes(&packet.pieces, tail);
            self.length = tail;
            self.resent = tail;
        }
        packet
    }
}

fn last_bytes(pieces: &[Bytes], count: usize) -> Vec<Bytes> {
    let mut tail = Vec::new();
    let mut remaining = count;
    for piece in pieces.iter().rev() {
        let take = piece.len().min(remaining);
        tail.push(piece.slice(piece.len() - take..));
        remaining -= take;
        if remaining == 0 {
            break;
        }
    }
    tail.reverse();
    tail
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(packet: &Packet) -> Vec<u8> {
        packet
            .pieces
            .iter()
            .flat_map(|piece| piece.iter().copied())
            .collect()
    }

    #[test]
    fn packets_start_on_chunk_boundaries_and_cover_the_block() {
        let data: Vec<u8> = (0..10_000u32).map(|n| n as u8).collect();
        for step in [1, 7, 511, 512, 513, 4096, 10_000] {
            let mut packetizer = Packetizer::new(512, 2048);
            let mut packets = Vec::new();
            for piece in data.chunks(step) {
                let mut piece = Bytes::copy_from_slice(piece);
                while !piece.is_empty() {
                    packetizer.fill(&mut piece);
                    packets.extend(packetizer.take_full());
                }
            }
            packets.extend(packetizer.flush());
            assert!(packetizer.flush().is_none());
            let mut reassembled = Vec::new();
            for packet in &packets {
                assert_eq!(packet.offset % 512, 0);
                assert_eq!(packet.offset, reassembled.len() as u64);
                reassembled.extend(joined(packet));
            }
            assert_eq!(reassembled, data);
        }
    }

    #[test]
    fn append_resends_last_partial_chunk() {
        let mut packetizer = Packetizer::resume(4, 8, 6, Bytes::from_static(b"ef"));
        assert_eq!((packetizer.position(), packetizer.unsent()), (6, 0));
        assert!(packetizer.flush().is_none(), "there are no new bytes");
        packetizer.fill(&mut Bytes::from_static(b"ghijkl"));
        let packet = packetizer.take_full().unwrap();
        assert_eq!(
            (packet.offset, joined(&packet).as_slice()),
            (4, b"efghijkl".as_slice())
        );
        let mut aligned = Packetizer::resume(4, 8, 8, Bytes::new());
        aligned.fill(&mut Bytes::from_static(b"x"));
        assert_eq!(aligned.flush().unwrap().offset, 8);
    }

    #[test]
    fn flushed_partial_chunk_is_resent_with_next_bytes() {
        let mut packetizer = Packetizer::new(4, 8);
        packetizer.fill(&mut Bytes::from_static(b"abcdef"));
        let first = packetizer.flush().unwrap();
        assert_eq!(
            (first.offset, joined(&first).as_slice()),
            (0, b"abcdef".as_slice())
        );
        assert!(
            packetizer.flush().is_none(),
            "there are no new bytes to flush"
        );
        assert_eq!(packetizer.position(), 6);
        packetizer.fill(&mut Bytes::from_static(b"gh"));
        let second = packetizer.flush().unwrap();
        assert_eq!(
            (second.offset, joined(&second).as_slice()),
            (4, b"efgh".as_slice())
        );
        assert_eq!(packetizer.position(), 8);
    }
}
