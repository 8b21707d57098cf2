//! Implements tokio's read and seek traits for input streams.

use crate::input::DfsInputStream;
use crate::tokio_runtime::TokioRuntime;
use std::io::{self, SeekFrom};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek, ReadBuf};

/// Exposes the buffers received from the network without copying them.
impl AsyncBufRead for DfsInputStream<TokioRuntime> {
    fn poll_fill_buf(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let stream = self.get_mut();
        loop {
            ready!(stream.poll_operation(context))?;
            if stream.has_next() {
                return Poll::Ready(Ok(stream.peek()));
            }
            stream.begin_fill();
        }
    }

    fn consume(self: Pin<&mut Self>, amount: usize) {
        let stream = self.get_mut();
        stream.seek(stream.position() + amount as u64);
    }
}

impl AsyncRead for DfsInputStream<TokioRuntime> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        let bytes = ready!(self.as_mut().poll_fill_buf(context))?;
        let len_read = bytes.len().min(buffer.remaining());
        buffer.put_slice(&bytes[..len_read]);
        self.consume(len_read);
        Poll::Ready(Ok(()))
    }
}

/// Behaves like [`DfsInputStream::seek`]. No request is sent until the next read.
impl AsyncSeek for DfsInputStream<TokioRuntime> {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let stream = self.get_mut();
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => stream.length().checked_add_signed(offset),
            SeekFrom::Current(offset) => stream.position().checked_add_signed(offset),
        };
        let position = position.ok_or_else(|| {
            let message =
                format!("cannot seek to {to:?}: the position would be negative or overflow");
            io::Error::new(io::ErrorKind::InvalidInput, message)
        })?;
        stream.seek(position);
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.position()))
    }
}

impl DfsInputStream<TokioRuntime> {
    /// Starts fetching the next bytes. The operation keeps its progress even if the caller stops
    /// polling.
    fn begin_fill(&mut self) {
        let placeholder = self.placeholder();
        let mut stream = std::mem::replace(self, placeholder);
        self.polled.begin(async move {
            let outcome = stream.fill().await;
            (stream, outcome)
        });
    }
}
