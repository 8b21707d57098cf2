//! Access to the files of local DataNodes. File descriptors are passed over a Unix socket, and
//! reads run on tokio's blocking thread pool.

use crate::pages::Buffers;
use bytes::Bytes;
use hadal_env::{LocalFile, LocalFiles, Opening, Reading};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, pread};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use std::io::{self, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;

/// How long to wait for a DataNode's response after presenting a ticket.
const TICKET_TIMEOUT: Duration = Duration::from_secs(2);

/// Presents a ticket to the DataNode and receives the replica's file descriptors in return.
pub(crate) fn open(socket: &str, ticket: u128, buffers: Buffers) -> Opening {
    let socket = socket.to_owned();
    let fetched = spawn_blocking(move || fetch(&socket, ticket));
    Box::pin(async move {
        match fetched.await {
            Ok(Ok(files)) => {
                let [data, meta] = files.map(|file| {
                    let (file, buffers) = (Arc::new(file), buffers.clone());
                    Arc::new(Descriptor { file, buffers }) as Arc<dyn LocalFile>
                });
                Ok(LocalFiles { data, meta })
            }
            Ok(Err(error)) => Err(format!("cannot obtain the file descriptors: {error}")),
            Err(error) => Err(error.to_string()),
        }
    })
}

fn fetch(socket: &str, ticket: u128) -> io::Result<[OwnedFd; 2]> {
    let mut stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(socket)?)?;
    stream.set_read_timeout(Some(TICKET_TIMEOUT))?;
    stream.set_write_timeout(Some(TICKET_TIMEOUT))?;
    stream.write_all(&ticket.to_le_bytes())?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let received = recvmsg(
        &stream,
        &mut [IoSliceMut::new(&mut byte)],
        &mut control,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    let refused = || io::Error::new(io::ErrorKind::PermissionDenied, "the ticket was rejected");
    if received.bytes != 1 {
        return Err(refused());
    }
    let rights = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => Some([files.next()?, files.next()?]),
        _ => None,
    });
    rights.ok_or_else(refused)
}

struct Descriptor {
    file: Arc<OwnedFd>,
    buffers: Buffers,
}

impl LocalFile for Descriptor {
    fn read(&self, offset: u64, length: usize) -> Reading {
        let (file, buffers) = (Arc::clone(&self.file), self.buffers.clone());
        let read = spawn_blocking(move || read_at(&file, &buffers, offset, length));
        Box::pin(async move {
            match read.await {
                Ok(Ok(bytes)) => Ok(bytes),
                Ok(Err(error)) => Err(error.to_string()),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    fn bypass_cache(&self, bypass: bool) {
        if let Err(error) = set_direct(&self.file, bypass) {
            tracing::debug!("reading a local file through the page cache: {error}");
        }
    }
}

/// Turns direct I/O on or off. The DataNode reopens the file for every ticket, so this does not
/// affect other readers.
fn set_direct(file: &OwnedFd, direct: bool) -> Result<(), Errno> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, direct);
    fcntl_setfl(file, flags)
}

fn read_at(file: &OwnedFd, buffers: &Buffers, offset: u64, length: usize) -> Result<Bytes, Errno> {
    read_with_cache_fallback(
        || buffers.fill(offset, length, |buffer, at| pread(file, buffer, at)),
        || set_direct(file, false),
    )
}

/// Falls back to the page cache on file systems that accept `O_DIRECT` but then reject the reads.
fn read_with_cache_fallback<T>(
    read: impl Fn() -> Result<T, Errno>,
    disable_direct_io: impl FnOnce() -> Result<(), Errno>,
) -> Result<T, Errno> {
    match read() {
        Err(Errno::INVAL) => {
            disable_direct_io()?;
            read()
        }
        read => read,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::fs::File;

    /// Opens a file and tries to enable direct I/O, as the client does for a DataNode's file.
    fn open_direct(path: &std::path::Path) -> OwnedFd {
        let file = OwnedFd::from(File::open(path).unwrap());
        let is_direct = || fcntl_getfl(&file).unwrap().contains(OFlags::DIRECT);
        // The bytes must be correct even if the file system does not support direct I/O.
        let accepted = set_direct(&file, true).is_ok();
        assert_eq!(is_direct(), accepted);
        file
    }

    #[test]
    fn direct_and_cached_reads_return_file_contents() {
        let path = std::env::temp_dir().join(format!("hadal-client-{}", std::process::id()));
        let content: Vec<u8> = (0..1_300_007_u32).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &content).unwrap();
        let (file, cached) = (
            open_direct(&path),
            OwnedFd::from(File::open(&path).unwrap()),
        );
        std::fs::remove_file(&path).unwrap();
        let buffers = Buffers::default();
        let edges = [
            0, 1, 4_095, 4_096, 4_097, 65_537, 1_048_576, 1_299_999, 1_300_007, 2_000_000,
        ];
        for from in edges {
            for read_len in edges {
                let end = (from + read_len).min(content.len());
                let expected = content.get(from..end).unwrap_or_default();
                for file in [&file, &cached] {
                    let actual = read_at(file, &buffers, from as u64, read_len).unwrap();
                    assert!(
                        actual == expected,
                        "wrong contents when reading {read_len} bytes at offset {from}"
                    );
                }
            }
        }
    }

    #[test]
    fn file_system_without_direct_io_uses_page_cache() {
        let expected = std::fs::read("/proc/version").unwrap();
        let file = OwnedFd::from(File::open("/proc/version").unwrap());
        assert_eq!(set_direct(&file, true), Err(Errno::INVAL));
        let actual = read_at(&file, &Buffers::default(), 0, 100_000).unwrap();
        assert!(actual == expected);
    }

    #[test]
    fn rejected_direct_read_falls_back_to_page_cache() {
        let direct = Cell::new(true);
        let disable_direct = || {
            direct.set(false);
            Ok(())
        };
        let refused = || {
            if direct.get() {
                Err(Errno::INVAL)
            } else {
                Ok(7)
            }
        };
        assert_eq!(read_with_cache_fallback(refused, disable_direct), Ok(7));
        let broken = read_with_cache_fallback(|| Err::<(), _>(Errno::INVAL), || Ok(()));
        assert_eq!(broken, Err(Errno::INVAL));
        direct.set(true);
        let failed = read_with_cache_fallback(|| Err::<(), _>(Errno::IO), disable_direct);
        assert_eq!((failed, direct.get()), (Err(Errno::IO), true));
    }
}
