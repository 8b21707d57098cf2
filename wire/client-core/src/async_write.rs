//! Implements tokio's `AsyncWrite` for output streams.

use crate::output::DfsOutputStream;
use crate::tokio_runtime::TokioRuntime;
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// The maximum number of bytes that a single write call accepts and copies into the stream.
const WRITE_MAX: usize = 1 << 20;

/// `flush` calls [`DfsOutputStream::hflush`], and `shutdown` calls [`DfsOutputStream::close`]. You
/// must call `shutdown` to complete the file.
///
/// For a striped file, `flush` only waits for the write in progress. The data is neither visible
/// nor durable until `shutdown`.
///
/// A write may report success while it is still in progress. If it then fails, the next call
/// returns the error.
impl AsyncWrite for DfsOutputStream<TokioRuntime> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        ready!(stream.poll_operation(context))?;
        let data = &data[..data.len().min(WRITE_MAX)];
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }
        stream.begin(Operation::Write(Bytes::copy_from_slice(data)));
        // The write usually finishes immediately. If it does not, it is still safe to report
        // success, because the operation has its own copy of the bytes.
        match stream.poll_operation(context) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Ready(Ok(data.len())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        loop {
            ready!(stream.poll_operation(context))?;
            if stream.is_closed() || stream.flushed == Some(stream.position()) {
                return Poll::Ready(Ok(()));
            }
            stream.begin(Operation::Flush);
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        loop {
            ready!(stream.poll_operation(context))?;
            if stream.is_closed() {
                return Poll::Ready(Ok(()));
            }
            stream.begin(Operation::Close);
        }
    }
}

enum Operation {
    Write(Bytes),
    Flush,
    Close,
}

impl DfsOutputStream<TokioRuntime> {
    /// Starts an operation that keeps its progress even if the caller stops polling.
    fn begin(&mut self, operation: Operation) {
        let write_len = match &operation {
            Operation::Write(bytes) => bytes.len() as u64,
            Operation::Flush | Operation::Close => 0,
        };
        let placeholder = self.placeholder(write_len);
        let mut stream = std::mem::replace(self, placeholder);
        self.polled.begin(async move {
            let outcome = match operation {
                Operation::Write(bytes) => stream.write_bytes(bytes).await,
                Operation::Flush => stream.flush_if_replicated().await,
                Operation::Close => stream.close().await,
            };
            (stream, outcome)
        });
    }
}
