//! Reads ahead in local files on background threads, so that disk reads overlap with network
//! transfers.

use bytes::Bytes;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use parking_lot::Mutex;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

/// Number of bytes to read at a time.
const PIECE_BYTES: usize = 1 << 20;
/// Number of pieces to read ahead per file.
const READ_AHEAD: usize = 4;
/// Number of buffers to keep for reuse, because fresh memory incurs page faults.
const POOL_SIZE: usize = 64;

static BUFFERS: LazyLock<Arc<BufferPool>> = LazyLock::new(Arc::default);

/// A pool of idle buffers, each [`PIECE_BYTES`] long.
#[derive(Default)]
struct BufferPool(Mutex<Vec<Vec<u8>>>);

/// A filled buffer, which returns to the pool when it is dropped.
struct Piece {
    data: Vec<u8>,
    length: usize,
    pool: Arc<BufferPool>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data[..self.length]
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        let mut pooled = self.pool.0.lock();
        if pooled.len() < POOL_SIZE {
            pooled.push(std::mem::take(&mut self.data));
        }
    }
}

/// Reads the next piece, which is shorter than [`PIECE_BYTES`] only at the end of the file.
fn next_piece(file: &mut impl Read) -> io::Result<Bytes> {
    let pooled = {
        let mut pooled = BUFFERS.0.lock();
        pooled.pop()
    };
    let mut piece = Piece {
        data: pooled.unwrap_or_else(|| vec![0; PIECE_BYTES]),
        length: 0,
        pool: Arc::clone(&BUFFERS),
    };
    while piece.length < PIECE_BYTES {
        match file.read(&mut piece.data[piece.length..]) {
            Ok(0) => break,
            Ok(count) => piece.length += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Bytes::from_owner(piece))
}

/// Reads a local file or standard input.
pub(super) struct LocalReader {
    /// The file being read, or `None` for standard input.
    file: Option<Arc<File>>,
    /// Receives the pieces from the read-ahead thread. The thread starts on the first read.
    pieces: Option<mpsc::Receiver<io::Result<Bytes>>>,
}

impl LocalReader {
    /// Opens a file. This may block, for example until a pipe has a writer.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Metadata)> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        if metadata.len() > PIECE_BYTES as u64 {
            // This is only a hint, so ignore any failure.
            let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_SEQUENTIAL);
        }
        let reader = Self {
            file: Some(Arc::new(file)),
            pieces: None,
        };
        Ok((reader, metadata))
    }

    pub(super) fn standard_input() -> Self {
        Self {
            file: None,
            pieces: None,
        }
    }

    /// Seeks to `position`. Call this only before the first read or after the last one, because the
    /// reader thread shares the file offset.
    pub(super) fn seek(&mut self, position: u64) -> io::Result<()> {
        let file = self.file.as_mut().ok_or(io::ErrorKind::NotSeekable)?;
        self.pieces = None;
        file.seek(SeekFrom::Start(position)).map(drop)
    }

    /// Returns the next bytes, or `None` at the end of the file.
    pub(super) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let pieces = self.pieces.get_or_insert_with(|| match &self.file {
            Some(file) => read_ahead(Arc::clone(file)),
            None => read_ahead(io::stdin()),
        });
        pieces.recv().await.transpose()
    }
}

fn read_ahead(mut file: impl Read + Send + 'static) -> mpsc::Receiver<io::Result<Bytes>> {
    let (pieces, receiver) = mpsc::channel(READ_AHEAD);
    // The thread exits at the end of the file, on an error, or when the receiver is dropped.
    drop(spawn_blocking(move || {
        loop {
            let piece = next_piece(&mut file);
            let last = !matches!(&piece, Ok(bytes) if bytes.len() == PIECE_BYTES);
            let empty = matches!(&piece, Ok(bytes) if bytes.is_empty());
            if empty || pieces.blocking_send(piece).is_err() || last {
                return;
            }
        }
    }));
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(length: usize) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &content).unwrap();
        let (mut reader, _) = LocalReader::open(&path).unwrap();
        let mut all = Vec::new();
        while let Some(bytes) = reader.next().await.unwrap() {
            assert!(!bytes.is_empty() && bytes.len() <= PIECE_BYTES);
            all.extend_from_slice(&bytes);
        }
        assert!(
            all == content,
            "wrong contents for a file of {length} bytes"
        );
        all
    }

    #[tokio::test]
    async fn files_of_any_length_are_read_completely() {
        for length in [
            0,
            1,
            PIECE_BYTES - 1,
            PIECE_BYTES,
            PIECE_BYTES + 1,
            7 * PIECE_BYTES + 3,
        ] {
            assert_eq!(read(length).await.len(), length);
        }
    }
}
