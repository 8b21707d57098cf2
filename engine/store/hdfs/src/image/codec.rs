//! Hadoop's compression codecs. Each sub-section is compressed separately, so every decoder must
//! continue past the end of a stream.

use std::io::{self, BufRead, Cursor, Read};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

use crate::error::invalid;
use crate::files::{append_exact, read_u32};

/// A piece fits in the codec's buffer, which is 256 KiB by default.
const MAX_PIECE_LEN: usize = 64 << 20;

#[derive(Clone, Copy, Debug)]
pub(super) enum Codec {
    None,
    Zlib,
    Gzip,
    Bzip2,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    pub(super) fn from_class(class: &str) -> Option<Self> {
        if class.is_empty() {
            return Some(Self::None);
        }
        match class.strip_prefix("org.apache.hadoop.io.compress.")? {
            "DefaultCodec" | "DeflateCodec" => Some(Self::Zlib),
            "GzipCodec" => Some(Self::Gzip),
            "BZip2Codec" => Some(Self::Bzip2),
            "SnappyCodec" => Some(Self::Snappy),
            "Lz4Codec" => Some(Self::Lz4),
            "ZStandardCodec" => Some(Self::Zstd),
            _ => None,
        }
    }

    /// `input` must not be empty.
    pub(super) fn decoder<'a>(
        self,
        input: impl BufRead + Send + 'a,
    ) -> io::Result<Box<dyn Read + Send + 'a>> {
        Ok(match self {
            Self::None => Box::new(input),
            Self::Zlib => Box::new(Streams(Some(ZlibDecoder::new(input)))),
            Self::Gzip => Box::new(MultiGzDecoder::new(input)),
            Self::Bzip2 => Box::new(MultiBzDecoder::new(input)),
            Self::Snappy => Box::new(Blocks::new(input, |piece, output| {
                snap::raw::Decoder::new()
                    .decompress(piece, output)
                    .map_err(invalid)
            })),
            Self::Lz4 => Box::new(Blocks::new(input, |piece, output| {
                lz4_flex::block::decompress_into(piece, output).map_err(invalid)
            })),
            Self::Zstd => Box::new(Streams(Some(
                StreamingDecoder::new(input).map_err(invalid)?,
            ))),
        })
    }
}

/// A decoder that stops at the end of one stream.
trait Stream: Read + Sized {
    /// Returns a decoder for the following stream, if there is one.
    fn next_stream(self) -> io::Result<Option<Self>>;
}

impl<R: BufRead> Stream for ZlibDecoder<R> {
    fn next_stream(self) -> io::Result<Option<Self>> {
        let mut input = self.into_inner();
        let has_more = !input.fill_buf()?.is_empty();
        Ok(has_more.then(|| Self::new(input)))
    }
}

impl<R: BufRead> Stream for StreamingDecoder<R, FrameDecoder> {
    fn next_stream(self) -> io::Result<Option<Self>> {
        let mut input = self.into_inner();
        let has_more = !input.fill_buf()?.is_empty();
        has_more
            .then(|| Self::new(input).map_err(invalid))
            .transpose()
    }
}

struct Streams<S>(Option<S>);

impl<S: Stream> Read for Streams<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(stream) = &mut self.0 {
            let len = stream.read(buffer)?;
            if len > 0 || buffer.is_empty() {
                return Ok(len);
            }
            self.0 = self.0.take().map_or(Ok(None), S::next_stream)?;
        }
        Ok(0)
    }
}

type Decompress = fn(&[u8], &mut [u8]) -> io::Result<usize>;

/// Hadoop's framing for Snappy and LZ4. A block consists of its uncompressed length and any number
/// of compressed pieces, each preceded by its length. The lengths are big-endian `u32`s.
struct Blocks<R> {
    input: R,
    decompress: Decompress,
    /// The uncompressed length of the unread pieces of the current block.
    remaining: usize,
    piece: Vec<u8>,
    output: Cursor<Vec<u8>>,
}

impl<R: BufRead> Blocks<R> {
    fn new(input: R, decompress: Decompress) -> Self {
        Self {
            input,
            decompress,
            remaining: 0,
            piece: Vec::new(),
            output: Cursor::default(),
        }
    }

    fn read_piece(&mut self) -> io::Result<()> {
        let len = read_u32(&mut self.input)? as usize;
        if len > MAX_PIECE_LEN {
            return Err(invalid(format!(
                "a compressed piece has the invalid length {len}"
            )));
        }
        self.piece.clear();
        append_exact(&mut self.input, len, &mut self.piece)?;
        self.output.set_position(0);
        let output = self.output.get_mut();
        // Neither codec compresses by more than a factor of 255.
        output.resize(self.remaining.min(len * 255).min(MAX_PIECE_LEN), 0);
        let produced = (self.decompress)(&self.piece, output)?;
        output.truncate(produced);
        self.remaining -= produced;
        Ok(())
    }
}

impl<R: BufRead> Read for Blocks<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.fill_buf()?.is_empty() {
            if self.remaining > 0 {
                self.read_piece()?;
            } else if self.input.fill_buf()?.is_empty() {
                break;
            } else {
                self.remaining = read_u32(&mut self.input)? as usize;
            }
        }
        self.output.read(buffer)
    }
}
