//! Reads lengths and values from a stream of chunks without copying payloads.

use bytes::{Bytes, BytesMut};
use hadal_env::{NetError, RecvStream};
use std::collections::VecDeque;

/// The maximum number of bytes requested from the transport at once, which also bounds read-ahead.
const READ_MAX: usize = 64 << 10;

/// The number of pieces to buffer before joining small ones. At the minimum MTU, a 4 MiB frame
/// arrives in about 3,500 pieces, so only a peer that deliberately fragments its data exceeds this
/// limit.
const PIECES_MAX: usize = 8192;

/// Pieces smaller than this are joined into pieces of up to twice this size.
const SMALL_PIECE: usize = 4096;

/// The maximum number of small pieces to read at once.
const PIECES_AT_ONCE: usize = READ_MAX / SMALL_PIECE;

/// The receiving half of a stream, with a buffer of bytes that have been read but not yet consumed.
pub(crate) struct Reader<R> {
    recv: R,
    pieces: VecDeque<Bytes>,
    buffered: usize,
    ended: bool,
    joined: u64,
    /// Whether the last piece was small, as is typical on paths with small datagrams.
    last_was_small: bool,
}

impl<R: RecvStream> Reader<R> {
    pub(crate) fn new(recv: R) -> Self {
        Self {
            recv,
            pieces: VecDeque::new(),
            buffered: 0,
            ended: false,
            joined: 0,
            last_was_small: false,
        }
    }

    /// Reads until `length` bytes are buffered. Returns `false` if the stream ends first. This
    /// method is cancel safe.
    pub(crate) async fn fill(&mut self, length: usize) -> Result<bool, NetError> {
        while self.buffered < length {
            if self.ended {
                return Ok(false);
            }
            // Read only the pieces that are sure to be needed. Every read gives the sender credit
            // to send more, so reading ahead would let a peer grow this buffer.
            let needed = ((length - self.buffered) / SMALL_PIECE).min(PIECES_AT_ONCE);
            if self.last_was_small && needed > 1 {
                let mut pieces = [const { Bytes::new() }; PIECES_AT_ONCE];
                match self.recv.read_pieces(&mut pieces[..needed]).await? {
                    Some(read) => pieces
                        .into_iter()
                        .take(read)
                        .for_each(|chunk| self.push(chunk)),
                    None => self.ended = true,
                }
                continue;
            }
            match self.recv.read_chunk(READ_MAX).await? {
                Some(piece) => self.push(piece),
                None => self.ended = true,
            }
        }
        Ok(true)
    }

    /// The number of buffered bytes.
    pub(crate) fn buffered(&self) -> usize {
        self.buffered
    }

    /// The number of bytes that were copied because the peer's pieces were tiny.
    pub(crate) fn joined(&self) -> u64 {
        self.joined
    }

    /// Returns the first `N` buffered bytes without consuming them.
    pub(crate) fn peek<const N: usize>(&self) -> [u8; N] {
        let mut out = [0; N];
        let mut filled = 0;
        for piece in &self.pieces {
            let take = piece.len().min(N - filled);
            out[filled..filled + take].copy_from_slice(&piece[..take]);
            filled += take;
            if filled == N {
                return out;
            }
        }
        panic!("cannot peek {N} bytes with only {filled} buffered; call fill first");
    }

    /// Consumes `length` buffered bytes as one contiguous buffer, copying only if they span several
    /// pieces. Intended for headers and messages, not payloads.
    pub(crate) fn take(&mut self, length: usize) -> Bytes {
        assert!(
            length <= self.buffered,
            "cannot take more bytes than are buffered"
        );
        if length == 0 {
            return Bytes::new();
        }
        self.buffered -= length;
        let first = self.pieces.front_mut().expect("the buffer is not empty");
        if first.len() > length {
            return first.split_to(length);
        }
        if first.len() == length {
            return self.pieces.pop_front().expect("the buffer is not empty");
        }
        let mut out = BytesMut::with_capacity(length);
        self.buffered += length;
        self.consume_pieces(length, |piece| out.extend_from_slice(&piece));
        out.freeze()
    }

    /// Consumes `length` buffered bytes, keeping the pieces that they arrived in.
    pub(crate) fn take_pieces(&mut self, length: usize) -> Vec<Bytes> {
        assert!(
            length <= self.buffered,
            "cannot take more bytes than are buffered"
        );
        let mut out = Vec::with_capacity(self.pieces.len());
        self.consume_pieces(length, |piece| out.push(piece));
        out
    }

    /// Discards `length` buffered bytes.
    pub(crate) fn skip(&mut self, length: usize) {
        assert!(
            length <= self.buffered,
            "cannot skip more bytes than are buffered"
        );
        self.consume_pieces(length, drop);
    }

    /// Tells the sender to stop.
    pub(crate) fn stop(&mut self, code: u64) {
        self.recv.stop(code);
    }

    fn consume_pieces(&mut self, mut length: usize, mut sink: impl FnMut(Bytes)) {
        self.buffered -= length;
        while length > 0 {
            let first = self.pieces.front_mut().expect("the buffer is not empty");
            if first.len() > length {
                sink(first.split_to(length));
                return;
            }
            length -= first.len();
            sink(self.pieces.pop_front().expect("the buffer is not empty"));
        }
    }

    fn push(&mut self, piece: Bytes) {
        if piece.is_empty() {
            return;
        }
        self.last_was_small = piece.len() < SMALL_PIECE;
        self.buffered += piece.len();
        self.pieces.push_back(piece);
        if self.pieces.len() > PIECES_MAX {
            self.join_small_pieces();
        }
    }

    /// Merges consecutive small pieces. Each piece keeps its whole datagram in memory, so without
    /// this, a peer that sends one byte at a time could pin one datagram per byte. Each byte is
    /// copied at most twice.
    fn join_small_pieces(&mut self) {
        let mut run = BytesMut::new();
        let mut out = VecDeque::with_capacity(self.pieces.len());
        for piece in self.pieces.drain(..) {
            if piece.len() < SMALL_PIECE {
                self.joined += piece.len() as u64;
                run.extend_from_slice(&piece);
                if run.len() < SMALL_PIECE {
                    continue;
                }
                out.push_back(run.split().freeze());
            } else {
                if !run.is_empty() {
                    out.push_back(run.split().freeze());
                }
                out.push_back(piece);
            }
        }
        if !run.is_empty() {
            out.push_back(run.freeze());
        }
        self.pieces = out;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Pieces(Vec<Bytes>);

    impl RecvStream for Pieces {
        async fn read_chunk(&mut self, _max: usize) -> Result<Option<Bytes>, NetError> {
            Ok(self.0.pop())
        }

        async fn read_pieces(&mut self, pieces: &mut [Bytes]) -> Result<Option<usize>, NetError> {
            let read = self.0.len().min(pieces.len());
            for piece in &mut pieces[..read] {
                *piece = self.0.pop().expect("the piece count was checked above");
            }
            Ok((read > 0).then_some(read))
        }

        fn stop(&mut self, _code: u64) {}
    }

    fn run<T>(future: impl Future<Output = T>) -> T {
        futures_util::FutureExt::now_or_never(future)
            .expect("the future should complete immediately")
    }

    #[test]
    fn take_avoids_copies_where_possible() {
        let first = Bytes::from_static(b"abcdef");
        let second = Bytes::from_static(b"ghij");
        let mut reader = Reader::new(Pieces(vec![second.clone(), first.clone()]));
        assert_eq!(run(reader.fill(10)), Ok(true));
        assert_eq!(reader.peek::<8>(), *b"abcdefgh");
        let head = reader.take(2);
        assert_eq!(head.as_ptr(), first.as_ptr());
        let pieces = reader.take_pieces(6);
        assert_eq!(pieces, [&b"cdef"[..], b"gh"]);
        assert_eq!(pieces[1].as_ptr(), second.as_ptr());
        assert_eq!(reader.joined(), 0);
        assert_eq!(reader.take(2), &b"ij"[..]);
        assert_eq!(run(reader.fill(1)), Ok(false));
    }

    #[test]
    fn take_joins_bytes_across_pieces() {
        let mut reader = Reader::new(Pieces(vec![
            Bytes::from_static(b"cd"),
            Bytes::from_static(b"b"),
            Bytes::from_static(b"a"),
        ]));
        assert_eq!(run(reader.fill(4)), Ok(true));
        assert_eq!(reader.take(3), &b"abc"[..]);
        assert_eq!(reader.buffered(), 1);
        reader.skip(1);
        assert_eq!(reader.buffered(), 0);
    }

    #[test]
    fn batched_small_pieces_preserve_order_and_eof() {
        let lengths = [1400, 1400, 3, 60_000, 1400, 1, 1400, 700, 5000, 1400];
        let bytes: Vec<u8> = (0..300_000u32).map(|at| (at % 251) as u8).collect();
        let mut all = Bytes::from(bytes.clone());
        let mut pieces = Vec::new();
        for length in lengths.iter().cycle() {
            if all.is_empty() {
                break;
            }
            pieces.push(all.split_to(all.len().min(*length)));
        }
        pieces.reverse();
        let mut reader = Reader::new(Pieces(pieces));
        for requested in [4, 20_000, 1, 100_000, 150_000] {
            assert_eq!(run(reader.fill(requested)), Ok(true));
            let at =
                300_000 - reader.buffered() - reader.recv.0.iter().map(Bytes::len).sum::<usize>();
            assert_eq!(reader.take(requested), &bytes[at..at + requested]);
        }
        assert_eq!(run(reader.fill(300_000 - 270_005)), Ok(true));
        assert_eq!(run(reader.fill(300_000 - 270_004)), Ok(false));
    }

    #[test]
    fn tiny_pieces_stay_bounded() {
        let bytes = 100_000;
        let mut reader = Reader::new(Pieces(
            (0..bytes)
                .rev()
                .map(|i| Bytes::copy_from_slice(&[i as u8]))
                .collect(),
        ));
        assert_eq!(run(reader.fill(bytes)), Ok(true));
        assert!(reader.pieces.len() <= PIECES_MAX);
        assert!(reader.joined() <= 2 * bytes as u64);
        let all = reader.take(bytes);
        assert!(all.iter().enumerate().all(|(i, byte)| *byte == i as u8));
    }
}
