//! Splits a section into length-delimited messages.

use std::io::{self, Read};
use std::iter;

use bytes::Bytes;
use prost::Message;

use super::Image;
use crate::error::invalid;
use crate::{Error, Result};

/// HDFS limits the size of a directory so that its entry, the largest message, fits in this.
const MAX_MESSAGE_LEN: usize = 64 << 20;
const MAX_VARINT_LEN: usize = 10;
const CHUNK_LEN: usize = 64 << 10;

pub(super) struct Messages<'a> {
    image: &'a Image,
    section: &'static str,
    /// `None` once it is exhausted.
    input: Option<Box<dyn Read + Send + 'a>>,
    /// Decompressed, but not yet decoded. Given a slice, prost would allocate for every name.
    buffer: Bytes,
}

impl<'a> Messages<'a> {
    pub(super) fn open(image: &'a Image, section: &'static str) -> Result<Self> {
        let input = image
            .sections
            .iter()
            .find(|entry| entry.name == section && entry.length > 0)
            .map(|entry| {
                image
                    .codec
                    .decoder(image.source.reader(entry.offset, entry.length))
            })
            .transpose()
            .map_err(|error| Error::in_image(&image.path, section, error))?;
        Ok(Self {
            image,
            section,
            input,
            buffer: Bytes::new(),
        })
    }

    /// Decodes the next message on top of `message`.
    pub(super) fn merge(&mut self, message: &mut impl Message) -> Result<()> {
        self.fill(MAX_VARINT_LEN)?;
        if self.buffer.is_empty() {
            return Err(self.damaged("it has fewer entries than it declares"));
        }
        let len = prost::decode_length_delimiter(&self.buffer[..])
            .map_err(|error| self.damaged(error))?;
        if len > MAX_MESSAGE_LEN {
            return Err(self.damaged(format!(
                "an entry of {len} bytes exceeds the limit of {MAX_MESSAGE_LEN}"
            )));
        }
        self.fill(MAX_VARINT_LEN + len)?;
        message
            .merge_length_delimited(&mut self.buffer)
            .map_err(|error| self.damaged(error))
    }

    pub(super) fn read<M: Message + Default>(&mut self) -> Result<M> {
        self.fill(1)?;
        // Zeroed data would otherwise decode as one entry per byte, and could exhaust memory.
        if self.buffer.first() == Some(&0) {
            return Err(self.damaged("an entry is empty"));
        }
        let mut message = M::default();
        self.merge(&mut message)?;
        Ok(message)
    }

    /// Reads the first message of an optional section.
    pub(super) fn header<M: Message + Default>(&mut self) -> Result<M> {
        let mut message = M::default();
        if !self.is_at_end()? {
            self.merge(&mut message)?;
        }
        Ok(message)
    }

    /// The result grows as messages arrive, because `count` may be damaged.
    pub(super) fn read_many<M: Message + Default>(&mut self, count: u32) -> Result<Vec<M>> {
        (0..count).map(|_| self.read()).collect()
    }

    /// Calls `read` until the section ends or an error occurs.
    pub(super) fn entries<T>(
        mut self,
        read: fn(&mut Self) -> Result<T>,
    ) -> impl Iterator<Item = Result<T>> {
        iter::from_fn(move || {
            let entry = match self.is_at_end() {
                Ok(true) => return None,
                Ok(false) => read(&mut self),
                Err(error) => Err(error),
            };
            if entry.is_err() {
                self.input = None;
                self.buffer.clear();
            }
            Some(entry)
        })
    }

    pub(super) fn expect_end(&mut self) -> Result<()> {
        if !self.is_at_end()? {
            return Err(self.damaged("it has more entries than it declares"));
        }
        Ok(())
    }

    pub(super) fn damaged(&self, problem: impl ToString) -> Error {
        self.error(invalid(problem))
    }

    fn error(&self, error: io::Error) -> Error {
        Error::in_image(&self.image.path, self.section, error)
    }

    fn is_at_end(&mut self) -> Result<bool> {
        self.fill(1)?;
        Ok(self.buffer.is_empty())
    }

    /// Buffers at least `len` bytes, unless the section ends first.
    #[inline]
    fn fill(&mut self, len: usize) -> Result<()> {
        if self.buffer.len() >= len {
            return Ok(());
        }
        self.read_chunk(len.max(CHUNK_LEN))
            .map_err(|error| self.error(error))
    }

    #[cold]
    fn read_chunk(&mut self, len: usize) -> io::Result<()> {
        let Some(mut input) = self.input.take() else {
            return Ok(());
        };
        let mut chunk = Vec::with_capacity(self.buffer.len() + CHUNK_LEN);
        chunk.extend_from_slice(&self.buffer);
        if Read::take(&mut input, len as u64).read_to_end(&mut chunk)? == len {
            self.input = Some(input);
        }
        self.buffer = chunk.into();
        Ok(())
    }
}
