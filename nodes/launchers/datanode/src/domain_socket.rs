//! The Unix socket that passes replica file descriptors to readers on the DataNode's host
//! (short-circuit reads).

use anyhow::{Context, Result, ensure};
use hadal_datanode::LocalReads;
use hadal_env::{Clock, Env};
use hadal_shard::Resources;
use hadal_types::LogLimit;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use std::cell::Cell;
use std::fs::File;
use std::io::IoSlice;
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// Maximum number of readers served concurrently. Additional readers wait in the socket's backlog.
const READERS_MAX: u32 = 256;
/// Time limit for a reader to present its ticket.
const TICKET_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens the socket under a random name, so that other processes cannot guess it or claim it first.
/// If this fails, readers fall back to the network.
pub(crate) fn open<E: Env>(env: &E) -> Option<LocalReads> {
    let name = format!("hadal-{:016x}{:016x}", env.random_u64(), env.random_u64());
    match bind(&name) {
        Ok(listener) => {
            // Assume that half of the memory is available to the page cache and the other half goes
            // to processes.
            let reads = LocalReads::new(&name, (Resources::available().memory_bytes / 2) as u64);
            env.spawn(
                "short-circuit reads",
                serve(env.clone(), reads.clone(), listener),
            );
            Some(reads)
        }
        Err(error) => {
            tracing::warn!("short-circuit reads are disabled: {error:#}");
            None
        }
    }
}

fn bind(name: &str) -> Result<tokio::net::UnixListener> {
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
        .context("cannot create a Unix socket in the abstract namespace")?;
    listener.set_nonblocking(true)?;
    Ok(tokio::net::UnixListener::from_std(listener)?)
}

async fn serve<E: Env>(env: E, reads: LocalReads, listener: tokio::net::UnixListener) {
    let readers = Rc::new(Cell::new(0));
    let slot_freed = Rc::new(hadal_env::Notify::new());
    let refusal_limit = Rc::new(LogLimit::default());
    loop {
        let mark = slot_freed.mark();
        if readers.get() >= READERS_MAX {
            slot_freed.changed(mark).await;
            continue;
        }
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // The process is out of file descriptors. Readers fall back to the network until
                // some are freed.
                tracing::warn!("cannot accept a local reader: {error}");
                env.sleep_until(env.now().after_ms(1_000)).await;
                continue;
            }
        };
        readers.set(readers.get() + 1);
        let (reader_count, notifier) = (Rc::clone(&readers), Rc::clone(&slot_freed));
        let (reads, clock, limit) = (reads.clone(), env.clone(), Rc::clone(&refusal_limit));
        env.spawn("local reader", async move {
            let outcome =
                tokio::time::timeout(TICKET_TIMEOUT, send_descriptors(&clock, &reads, stream))
                    .await;
            if let Ok(Err(error)) = outcome
                && let Some(suppressed) = limit.admit(clock.now())
            {
                tracing::info!("rejected a local reader: {error:#}{suppressed}");
            }
            reader_count.set(reader_count.get() - 1);
            notifier.notify();
        });
    }
}

async fn send_descriptors(
    clock: &impl Clock,
    reads: &LocalReads,
    mut stream: UnixStream,
) -> Result<()> {
    let ticket = stream.read_u128_le().await?;
    let [path, meta] = reads
        .redeem(clock.now(), ticket)
        .context("its ticket is invalid or has expired")?;
    let open =
        |path: &Path| File::open(path).with_context(|| format!("cannot open {}", path.display()));
    let opening = hadal_shard::reading(&path, move |it| anyhow::Ok((open(it)?, open(&meta)?)));
    let (data, meta) = opening.await?;
    let sent = stream
        .async_io(tokio::io::Interest::WRITABLE, || {
            let files = [data.as_fd(), meta.as_fd()];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            assert!(
                control.push(SendAncillaryMessage::ScmRights(&files)),
                "there is room for two descriptors"
            );
            let byte = [IoSlice::new(&[1])];
            Ok(sendmsg(&stream, &byte, &mut control, SendFlags::NOSIGNAL)?)
        })
        .await;
    for file in [data, meta] {
        hadal_shard::close_file(&path, file);
    }
    ensure!(sent? == 1, "the file descriptors were not sent");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::{Block, BlockId, GenerationStamp, StorageUuid, Tick};
    use tokio::io::AsyncWriteExt;

    struct FixedClock(Tick);

    impl Clock for FixedClock {
        fn now(&self) -> Tick {
            self.0
        }

        fn wall_ms(&self) -> u64 {
            0
        }

        async fn sleep_until(&self, _: Tick) {}
    }

    /// Any local process can connect, so a ticket that was never issued, was already used or has
    /// expired must not grant access.
    #[tokio::test]
    async fn only_a_valid_ticket_opens_a_file_and_only_once() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["blk_1", "blk_1.meta"].map(|name| dir.path().join(name));
        for path in &files {
            File::create(path).unwrap();
        }
        let reads = LocalReads::new("here", 0);
        for ticket in [7, 8] {
            let block = Block {
                id: BlockId(1),
                generation_stamp: GenerationStamp(1),
                length: 0,
            };
            let (paths, replica) = (files.clone(), (StorageUuid(1), block));
            reads.issue(Tick(0), ticket, paths, replica).unwrap();
        }
        for (case, ms, ticket, is_valid) in [
            ("never issued", 1, 9, false),
            ("good", 1, 7, true),
            ("used", 1, 7, false),
            ("expired", 60_000, 8, false),
        ] {
            let (mut reader, stream) = UnixStream::pair().unwrap();
            reader.write_u128_le(ticket).await.unwrap();
            let outcome = send_descriptors(&FixedClock(Tick::from_ms(ms)), &reads, stream).await;
            assert_eq!(outcome.is_ok(), is_valid, "{case}");
            // Read the byte that accompanies the descriptors.
            let mut received = Vec::new();
            reader.read_to_end(&mut received).await.unwrap();
            assert_eq!(received.len(), usize::from(is_valid), "{case}");
        }
    }
}
