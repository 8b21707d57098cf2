//! Writes many files at once.

use crate::client::Client;
use crate::error::Result;
use crate::staged::{Published, StageOptions};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Fuse, FuturesUnordered};
use futures_util::{Stream, StreamExt};
use std::fmt;
use std::io::ErrorKind;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The most files in progress.
const FILES_MAX: usize = 512;
/// No further file starts while those in progress have this many bytes.
const BYTES_MAX: usize = 32 << 20;

/// A path, and the contents for it.
type NewFile = (String, Bytes);

/// The path and the result of each file of [`Client::write_many`], in the order in which they end.
///
/// Files are written only while this is polled. Taking the next result is cancel safe. Dropping the
/// stream discards the unfinished files, except that those about to appear may still do so.
#[must_use = "no file is written unless the stream is polled"]
pub struct WrittenFiles<'a> {
    client: Client,
    options: StageOptions,
    files: Fuse<BoxStream<'a, NewFile>>,
    running: FuturesUnordered<BoxFuture<'static, (NewFile, Result<Published>)>>,
    bytes: usize,
    /// Files that found no quota, perhaps only because the others had reserved it.
    crowded_out: Vec<NewFile>,
    /// Set while one of those runs alone.
    is_retrying: bool,
}

impl WrittenFiles<'_> {
    /// Waits for the next result. Returns `None` once every file has had one.
    pub async fn next_file(&mut self) -> Option<(String, Result<Published>)> {
        self.next().await
    }

    fn start(&mut self, (path, data): NewFile) {
        self.bytes += data.len();
        let (client, options) = (
            self.client.clone(),
            self.options.for_batch(data.len() as u64),
        );
        self.running.push(Box::pin(async move {
            let write = async {
                let mut writer = client.stage(&path, &options).await?;
                let published = match writer.write_bytes(data.clone()).await {
                    Ok(()) => writer.publish().await,
                    Err(error) => Err(error),
                };
                if published.is_err() {
                    // This frees its quota before the next file starts. A lease would free it too.
                    drop(writer.discard().await);
                }
                published
            };
            let result = write.await;
            ((path, data), result)
        }));
    }
}

impl Stream for WrittenFiles<'_> {
    type Item = (String, Result<Published>);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if this.running.is_empty() {
                this.is_retrying = !this.crowded_out.is_empty();
                if let Some(file) = this.crowded_out.pop() {
                    this.start(file);
                }
            }
            while !this.is_retrying
                && this.crowded_out.is_empty()
                && this.running.len() < FILES_MAX
                && this.bytes < BYTES_MAX
                && let Poll::Ready(Some(file)) = this.files.poll_next_unpin(cx)
            {
                this.start(file);
            }
            let Some((file, result)) = ready!(this.running.poll_next_unpin(cx)) else {
                return if this.files.is_done() {
                    Poll::Ready(None)
                } else {
                    Poll::Pending
                };
            };
            this.bytes -= file.1.len();
            match result {
                Err(error) if error.kind() == ErrorKind::QuotaExceeded && !this.is_retrying => {
                    this.crowded_out.push(file);
                }
                result => return Poll::Ready(Some((file.0, result))),
            }
        }
    }
}

impl fmt::Debug for WrittenFiles<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WrittenFiles").finish_non_exhaustive()
    }
}

impl Client {
    /// Writes a stream of paths and their contents, and returns a result for each.
    ///
    /// Small files share their streams, syncs and reports, which makes this several times as fast as
    /// [`write`](Self::write). Each is still an ordinary file that [appears](crate::StagedWriter::publish)
    /// whole and on disk, or not at all. One that fails does not stop the others. If a path occurs
    /// twice, either of its contents may win.
    ///
    /// ```no_run
    /// # async fn example(client: hadal_client::Client) {
    /// use hadal_client::{Bytes, StageOptions};
    ///
    /// let files = (0..10_000).map(|n| (format!("/events/{n}"), Bytes::from(n.to_string())));
    /// let mut results = client.write_many(futures_util::stream::iter(files), &StageOptions::new());
    /// while let Some((path, result)) = results.next_file().await {
    ///     if let Err(error) = result {
    ///         eprintln!("{path}: {error}");
    ///     }
    /// }
    /// # }
    /// ```
    pub fn write_many<'a>(
        &self,
        files: impl Stream<Item = (String, Bytes)> + Send + 'a,
        options: &StageOptions,
    ) -> WrittenFiles<'a> {
        WrittenFiles {
            client: self.clone(),
            options: options.clone(),
            files: files.boxed().fuse(),
            running: FuturesUnordered::new(),
            bytes: 0,
            crowded_out: Vec::new(),
            is_retrying: false,
        }
    }
}
