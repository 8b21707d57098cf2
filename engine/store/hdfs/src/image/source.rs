//! Positional reads, so that several threads can share one open image.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;

const BUFFER_LEN: u64 = 256 << 10;

/// The file stays open, because a running NameNode may purge the image at any time.
pub(super) enum Source {
    File { file: File, len: u64 },
    Memory(Vec<u8>),
}

impl Source {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::File { len, .. } => *len,
            Self::Memory(bytes) => bytes.len() as u64,
        }
    }

    pub(super) fn reader(&self, offset: u64, len: u64) -> BufReader<Range<'_>> {
        let range = Range {
            source: self,
            offset,
            remaining: len,
        };
        BufReader::with_capacity(len.min(BUFFER_LEN) as usize, range)
    }

    pub(super) fn read_array<const N: usize>(&self, offset: u64) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    pub(super) fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Self::File { file, .. } => file.read_exact_at(buffer, offset),
            Self::Memory(bytes) => bytes
                .get(offset as usize..)
                .unwrap_or_default()
                .read_exact(buffer),
        }
    }
}

pub(super) struct Range<'a> {
    source: &'a Source,
    offset: u64,
    remaining: u64,
}

impl Read for Range<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.remaining.min(buffer.len() as u64);
        self.source
            .read_exact_at(&mut buffer[..len as usize], self.offset)?;
        self.offset += len;
        self.remaining -= len;
        Ok(len as usize)
    }
}
