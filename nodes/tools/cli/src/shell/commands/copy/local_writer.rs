//! Writes local files on background threads, so that disk writes overlap with network transfers.

use crate::common::vectored::write_pieces;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};

/// Number of bytes to batch per write. Data arrives from the network in small pieces, so batching
/// reduces the number of system calls.
const BATCH_BYTES: usize = 1 << 20;
/// Number of pieces that fills a batch, which is the limit for a single `writev`.
const BATCH_PIECES: usize = 1024;
/// Maximum number of batches queued for the disk.
const MAX_QUEUED_BATCHES: usize = 4;

/// Opens the file for writing. This may block, for example until a pipe has a reader.
type OpenFn = Box<dyn FnOnce() -> io::Result<File> + Send>;

/// A file being written.
pub(super) struct LocalWriter {
    /// The function that opens the file. It is consumed by the first write to disk.
    open: Option<OpenFn>,
    batch: Batch,
    /// The offset after the most recently queued byte.
    position: u64,
    thread: Option<Thread>,
}

struct Thread {
    batches: mpsc::Sender<Batch>,
    outcome: JoinHandle<io::Result<File>>,
}

impl LocalWriter {
    /// Creates a writer that opens its file by calling `open`.
    pub(super) fn new(open: impl FnOnce() -> io::Result<File> + Send + 'static) -> Self {
        Self {
            open: Some(Box::new(open)),
            batch: Batch::default(),
            position: 0,
            thread: None,
        }
    }

    /// Queues bytes for writing. Any error returned may come from an earlier write.
    pub(super) async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        self.write_at(self.position, [bytes]).await
    }

    /// Like [`Self::write`], but at a given offset.
    pub(super) async fn write_at(
        &mut self,
        offset: u64,
        pieces: impl IntoIterator<Item = Bytes>,
    ) -> io::Result<()> {
        if offset != self.position {
            if self.batch.bytes > 0 {
                self.send_batch().await?;
            }
            (self.batch.seek, self.position) = (Some(offset), offset);
        }
        for piece in pieces {
            self.position += piece.len() as u64;
            self.batch.bytes += piece.len();
            self.batch.pieces.push(piece);
        }
        if self.batch.bytes < BATCH_BYTES && self.batch.pieces.len() < BATCH_PIECES {
            return Ok(());
        }
        self.send_batch().await
    }

    async fn send_batch(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        let thread = self.thread.get_or_insert_with(|| {
            let (batches, mut queue) = mpsc::channel::<Batch>(MAX_QUEUED_BATCHES);
            let open = self.open.take().expect("the file is opened only once");
            let outcome = spawn_blocking(move || {
                let mut file = open()?;
                while let Some(batch) = queue.blocking_recv() {
                    batch.write_to(&mut file)?;
                }
                Ok(file)
            });
            Thread { batches, outcome }
        });
        if thread.batches.send(batch).await.is_err() {
            let thread = self.thread.take().expect("the thread was started above");
            thread.outcome.await.map_err(io::Error::other)??;
            return Err(thread_exited_error());
        }
        Ok(())
    }

    /// Writes the remaining bytes and returns the finished file.
    pub(super) async fn finish(mut self) -> io::Result<File> {
        let batch = std::mem::take(&mut self.batch);
        let outcome = match self.thread.take() {
            // The file is small, so write it in one go.
            None => {
                let open = self.open.take().ok_or_else(thread_exited_error)?;
                spawn_blocking(move || {
                    let mut file = open()?;
                    batch.write_to(&mut file)?;
                    Ok(file)
                })
            }
            Some(thread) => {
                // Sending fails only if the thread has already exited. In that case, awaiting the
                // thread below returns its error.
                drop(thread.batches.send(batch).await);
                drop(thread.batches);
                thread.outcome
            }
        };
        outcome.await.map_err(io::Error::other)?
    }
}

fn thread_exited_error() -> io::Error {
    io::Error::other("the writer thread exited unexpectedly")
}

/// Consecutive bytes to write.
#[derive(Default)]
struct Batch {
    /// Where the bytes go, unless they follow the previous batch. A pipe cannot seek.
    seek: Option<u64>,
    pieces: Vec<Bytes>,
    bytes: usize,
}

impl Batch {
    fn write_to(self, file: &mut File) -> io::Result<()> {
        if let Some(offset) = self.seek {
            file.seek(SeekFrom::Start(offset))?;
        }
        write_pieces(file, &self.pieces)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    fn create(path: PathBuf) -> LocalWriter {
        LocalWriter::new(|| File::create_new(path))
    }

    async fn write(pieces: &[usize]) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let mut writer = create(path.clone());
        let mut expected = Vec::new();
        for (at, length) in pieces.iter().enumerate() {
            let piece = vec![at as u8; *length];
            expected.extend_from_slice(&piece);
            writer.write(piece.into()).await.unwrap();
        }
        writer.finish().await.unwrap();
        assert!(std::fs::read(path).unwrap() == expected, "{pieces:?}");
    }

    #[tokio::test]
    async fn written_data_reaches_the_file() {
        write(&[]).await;
        write(&[0]).await;
        write(&[1, 0, 3]).await;
        write(&[1200; 3000]).await;
        write(&[BATCH_BYTES; 9]).await;
        write(&[BATCH_BYTES - 1, 2, 3 * BATCH_BYTES, 1]).await;
    }

    #[tokio::test]
    async fn parts_can_arrive_in_any_order() {
        for size in [3, BATCH_BYTES - 1, BATCH_BYTES] {
            let dir = tempfile::tempdir().unwrap();
            let mut writer = create(dir.path().join("file"));
            let part = |index: usize| Bytes::from(vec![index as u8 + 1; size]);
            for index in [3, 4, 0, 5, 1, 2] {
                let offset = (index * size) as u64;
                writer.write_at(offset, [part(index)]).await.unwrap();
            }
            writer.finish().await.unwrap();
            let written = std::fs::read(dir.path().join("file")).unwrap();
            assert!(written == [0, 1, 2, 3, 4, 5].map(part).concat(), "{size}");
        }
    }

    #[tokio::test]
    async fn failure_to_create_file_is_reported() {
        let mut writer = create("/nowhere/at/all".into());
        let mut outcome = Ok(());
        for _ in 0..100 {
            outcome = writer.write(vec![0; BATCH_BYTES].into()).await;
            if outcome.is_err() {
                break;
            }
        }
        assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::NotFound);
        let writer = create("/nowhere/at/all".into());
        let error = writer.finish().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
