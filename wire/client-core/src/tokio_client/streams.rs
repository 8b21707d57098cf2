//! The file streams, compiled for tokio.

use super::Operation;
use crate::error::ClientError;
use crate::file_handle::WrittenFile;
use crate::input::DfsInputStream;
use crate::options::SyncOptions;
use crate::output::DfsOutputStream;
use crate::tokio_runtime::TokioRuntime;
use bytes::Bytes;
use hadal_proto::erasure::EcPolicy;
use hadal_types::InodeId;
use std::ops::Range;

macro_rules! forward {
    (&self: $(fn $name:ident() -> $Output:ty;)*) => {$(
        /// Calls the stream's method of the same name.
        #[must_use]
        pub fn $name(&self) -> $Output {
            self.0.$name()
        }
    )*};
    (&mut self: $(fn $name:ident($($argument:ident: $Type:ty)?) $(-> $Output:ty)?;)*) => {$(
        /// Calls the stream's method of the same name.
        pub fn $name(&mut self, $($argument: $Type)?) $(-> $Output)? {
            self.0.$name($($argument)?)
        }
    )*};
    ($(async fn $name:ident($($argument:ident: $Type:ty)?) -> $Output:ty;)*) => {$(
        /// Calls the stream's method of the same name.
        pub fn $name<'a>(&'a mut self, $($argument: $Type)?) -> Operation<'a, $Output> {
            Box::pin(self.0.$name($($argument)?))
        }
    )*};
}

/// A [`DfsInputStream`] on tokio.
pub struct Reader(pub(super) Box<DfsInputStream<TokioRuntime>>);

impl Reader {
    pub(super) fn new(stream: DfsInputStream<TokioRuntime>) -> Self {
        Self(Box::new(stream))
    }

    forward! { &self:
        fn length() -> u64;
        fn position() -> u64;
        fn inode() -> InodeId;
        fn ec_policy() -> Option<EcPolicy>;
        fn pinned_path() -> String;
        fn short_circuit_bytes() -> u64;
        fn is_being_written() -> bool;
        fn has_next() -> bool;
        fn peek() -> &[u8];
    }

    forward! { &mut self:
        fn seek(position: u64);
        fn limit(end: u64);
        fn take_buffered() -> Option<Bytes>;
    }

    forward! {
        async fn fill() -> ();
        async fn read(buffer: &'a mut [u8]) -> usize;
        async fn read_to_end() -> Vec<u8>;
    }

    /// See [`DfsInputStream::range`].
    #[must_use]
    pub fn range(&self, range: Range<u64>) -> Self {
        Self::new(self.0.range(range))
    }

    /// Opens the same file again, in order to see what has been appended since.
    pub fn reopen(&self) -> Operation<'_, Self> {
        Box::pin(async { Ok(Self::new(self.0.reopen().await?)) })
    }

    /// See [`DfsInputStream::read_chunk`].
    pub async fn read_chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        // A chunk can be as small as a datagram, so only a refill may cost an allocation.
        while !self.has_next() {
            self.fill().await?;
        }
        Ok(self.take_buffered())
    }
}

/// A [`DfsOutputStream`] on tokio.
pub struct Writer(Box<DfsOutputStream<TokioRuntime>>);

impl Writer {
    pub(super) fn new(stream: DfsOutputStream<TokioRuntime>) -> Self {
        Self(Box::new(stream))
    }

    forward! { &self:
        fn position() -> u64;
        fn pipeline_nodes() -> Vec<String>;
        fn written_file() -> WrittenFile;
        fn ec_policy() -> Option<EcPolicy>;
        fn is_encrypted() -> bool;
        fn is_closed() -> bool;
    }

    forward! {
        async fn write_all(data: &'a [u8]) -> ();
        async fn write_bytes(data: Bytes) -> ();
        async fn hflush() -> ();
        async fn hsync() -> ();
        async fn hsync_with(options: SyncOptions) -> ();
        async fn undo_append(length: u64) -> ();
        async fn close() -> ();
    }
}
