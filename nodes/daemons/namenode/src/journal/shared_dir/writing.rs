//! The writer's side of the shared directory, which runs a JournalNode's [`Acceptor`] inside the
//! active NameNode.

use super::files::{NAME, disk_fault, fault, mark, mark_path, record};
use bytes::Bytes;
use hadal_env::{Disk, Env, Net};
use hadal_journalnode::{Directory, loaded, log_digest, open_directory, store_record};
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{BatchHead, CommitMark, Request, Response};
use hadal_proto::{Fault, FaultClass, encode_versioned};
use hadal_qjournal::acceptor::{
    Acceptor, AcceptorConfig, Loaded, Output, StoreOp, StreamKey, Ticket,
};
use hadal_types::{Principal, Tick, TxId};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use store_journal::{End, Journal};
use store_record::Record;

/// The initial allocated size of a new segment, in bytes.
const SEGMENT_BYTES: u64 = 1 << 20;
/// How often the commit mark is published to readers while edits are being written. When the writer
/// is idle, the mark is published immediately.
const PUBLISH_MS: u64 = 50;
/// How long to wait for the lock. A fencing command may return before the kernel has released the
/// locks of the process it killed.
const LOCK_WAIT_MS: u64 = 3_000;
/// The delay between attempts to take the lock.
const LOCK_RETRY_MS: u64 = 50;

/// The directory, open for writing.
pub(super) struct DirectoryWriter<E: Env> {
    env: E,
    dir: PathBuf,
    acceptor: RefCell<Acceptor>,
    directory: Directory<E::Disk>,
    committed: RefCell<Option<Record<E::Disk>>>,
    /// The error from a failed write, if any. Once this is set, no further writes are allowed.
    failed: RefCell<Option<String>>,
    /// The txid of the last published commit mark, and when it was published.
    published: Cell<(TxId, Tick)>,
    _lock: Option<<E::Disk as Disk>::Lock>,
}

/// Takes this host's lock. Fails if another process still holds it after the timeout.
///
/// Each host has its own lock so that no NameNode waits on a dead host's lock, which a file server
/// may keep until a lease expires (NFSv4) or forever (NFSv3). Fencing and the epoch protect against
/// NameNodes on other hosts. On this host, the kernel releases the lock when its holder exits, so
/// if the lock stays held, another NameNode is still running.
///
/// Returns `None` if file locking is unavailable, as on NFSv3 without its lock service.
async fn lock<E: Env>(
    env: &E,
    dir: &Path,
    path: &Path,
) -> Result<Option<<E::Disk as Disk>::Lock>, Fault> {
    let deadline = env.now().after_ms(LOCK_WAIT_MS);
    loop {
        match env.disk().lock(path).await {
            Ok(lock) => return Ok(Some(lock)),
            Err(error) if !error.is_locked() => {
                tracing::warn!(
                    "{error}: only fencing prevents other NameNodes from writing to this directory"
                );
                return Ok(None);
            }
            Err(_) if env.now() < deadline => {
                env.sleep_until(env.now().after_ms(LOCK_RETRY_MS)).await;
            }
            Err(_) => {
                let message = format!(
                    "{} is locked by another NameNode on this host: transition it to standby, or fence it",
                    dir.display()
                );
                return Err(Fault::new(FaultClass::Forbidden, message));
            }
        }
    }
}

/// The acceptor outputs to return to the caller.
#[derive(Default)]
struct Drained {
    replies: Vec<(Ticket, Result<Response, Fault>)>,
    acks: Vec<Ack>,
}

impl<E: Env> DirectoryWriter<E> {
    /// Locks and opens the directory, creating it if necessary. The caller must ensure that no
    /// NameNode on another host is writing to it.
    pub(super) async fn open(env: &E, dir: &Path, lock_path: &Path) -> Result<Self, Fault> {
        let disk = env.disk();
        let failed = |error: hadal_env::DiskError| disk_fault(&error);
        disk.create_dir_all(dir).await.map_err(failed)?;
        let lock = lock(env, dir, lock_path).await?;
        let corrupt_fault =
            |error: hadal_journalnode::RunError| Fault::new(FaultClass::Corrupt, error.to_string());
        let mut opened = open_directory(disk, dir, SEGMENT_BYTES, env.net().formats())
            .await
            .map_err(corrupt_fault)?;
        let commit_mark = mark(disk, dir).await?;
        if let Some(journal) = opened.directory.journal() {
            journal.note_committed(commit_mark.txid);
            resolve_unreadable_tails(&journal, &mut opened.loaded).await?;
        }
        let path = mark_path(dir);
        let (mut committed, contents) = Record::open(disk, &path)
            .await
            .map_err(|error| disk_fault(&error))?;
        if contents == store_record::Contents::Unreadable {
            // No data is lost. The mark only tells readers how far to read, and a new one will be
            // written soon.
            committed = Record::recreate(disk, &path)
                .await
                .map_err(|error| disk_fault(&error))?;
        }
        let config = AcceptorConfig::new(NAME.into(), Vec::new(), log_digest, env.random_u64());
        let acceptor = Acceptor::new(config, opened.loaded, env.now());
        let writing = Self {
            env: env.clone(),
            dir: dir.to_owned(),
            acceptor: RefCell::new(acceptor),
            directory: opened.directory,
            committed: RefCell::new(Some(committed)),
            failed: RefCell::new(None),
            published: Cell::new((commit_mark.txid, env.now())),
            _lock: lock,
        };
        // Persist the incremented startup count.
        writing.drain().await?;
        Ok(writing)
    }

    /// Checks that no other NameNode has claimed the directory. This is called before each write,
    /// so that this writer does not overwrite another writer's edits.
    pub(super) async fn check_epoch(&self) -> Result<(), Fault> {
        let local = self.acceptor.borrow().state();
        let on_disk = record(self.env.disk(), &self.dir)
            .await?
            .unwrap_or_default();
        if (on_disk.uuid, on_disk.promised) == (local.incarnation.uuid, local.promised) {
            return Ok(());
        }
        let message = format!(
            "{} is now at epoch {}, but this NameNode is writing in epoch {}",
            self.dir.display(),
            on_disk.promised,
            local.promised
        );
        Err(Fault::new(FaultClass::Fenced, message).with_value(on_disk.promised.0))
    }

    /// Executes a call from the journal writer.
    pub(super) async fn call(&self, from: &Principal, request: Request) -> Result<Response, Fault> {
        let now = self.env.now();
        let ticket = self.acceptor.borrow_mut().handle_call(now, from, request);
        let drained = self.drain().await?;
        self.publish(true).await?;
        let mut replies = drained.replies.into_iter();
        let reply =
            replies.find_map(|(reply_ticket, reply)| (reply_ticket == ticket).then_some(reply));
        reply.unwrap_or_else(|| {
            let message = format!("{} did not respond", self.dir.display());
            Err(Fault::new(FaultClass::Internal, message))
        })
    }

    /// Writes a batch.
    pub(super) async fn append(
        &self,
        sequence: u64,
        head: &BatchHead,
        records: Bytes,
    ) -> Result<Vec<Ack>, Fault> {
        let now = self.env.now();
        self.acceptor
            .borrow_mut()
            .handle_batch(now, StreamKey(0), sequence, head, records);
        let drained = self.drain().await?;
        self.publish(head.count == 0).await?;
        Ok(drained.acks)
    }

    /// Clears the commit mark after the journal has been formatted.
    pub(super) async fn clear_mark(&self) -> Result<(), Fault> {
        let path = mark_path(&self.dir);
        let fresh = Record::recreate(self.env.disk(), &path).await;
        *self.committed.borrow_mut() = Some(fresh.map_err(|error| disk_fault(&error))?);
        Ok(())
    }

    /// Executes the acceptor's outputs until none are left.
    async fn drain(&self) -> Result<Drained, Fault> {
        let mut drained = Drained::default();
        loop {
            if let Some(reason) = &*self.failed.borrow() {
                let message = format!("{}: {reason}", self.dir.display());
                return Err(Fault::new(FaultClass::DiskFailed, message));
            }
            let output = self.acceptor.borrow_mut().poll_output();
            let Some(output) = output else {
                return Ok(drained);
            };
            match output {
                Output::Store { write, op } => {
                    let needs_sweep =
                        matches!(op, StoreOp::Finalize { .. } | StoreOp::Purge { .. });
                    let mut outcome = self.directory.perform(op).await;
                    if needs_sweep && outcome.is_ok() {
                        // Appends wait for this sweep, so steps would only delay them.
                        outcome = self.directory.sweep(u64::MAX).await;
                    }
                    let mut acceptor = self.acceptor.borrow_mut();
                    acceptor.handle_stored(write, outcome);
                }
                Output::Reply { ticket, outcome } => drained.replies.push((ticket, outcome)),
                Output::Ack { ack, .. } => drained.acks.push(ack),
                Output::Read {
                    ticket,
                    from,
                    upto,
                    max_bytes,
                    committed,
                    ..
                } => {
                    let read = self.read(from, upto, max_bytes, committed).await;
                    drained.replies.push((ticket, read));
                }
                // After a failed write or sync, the durable state is unknown, so this writer must
                // stop. The acceptor reports this once and produces no further outputs, so keep the
                // reason for all later calls.
                Output::Stop { reason } => *self.failed.borrow_mut() = Some(reason),
                Output::Fetch { .. } | Output::QueryPeer { .. } | Output::Exchange { .. } => {
                    unreachable!("a quorum of one has no peers")
                }
            }
        }
    }

    async fn read(
        &self,
        from: TxId,
        upto: TxId,
        max_bytes: u32,
        committed: CommitMark,
    ) -> Result<Response, Fault> {
        let read = self.directory.read(from, upto, max_bytes, committed).await;
        let read = read.map_err(|error| fault(&error))?;
        let (_, edits) = read.ok_or_else(|| {
            let message = format!("txid {from} is not in {}", self.dir.display());
            Fault::new(FaultClass::NotFound, message)
        })?;
        Ok(Response::Edits { edits })
    }

    /// Publishes the commit mark, which tells the other NameNodes how far they may read.
    async fn publish(&self, immediately: bool) -> Result<(), Fault> {
        let mark = self.acceptor.borrow().state().committed;
        let ((txid, at), now) = (self.published.get(), self.env.now());
        if mark.txid <= txid || (!immediately && now < at.after_ms(PUBLISH_MS)) {
            return Ok(());
        }
        let stored = store_record(
            &self.committed,
            &encode_versioned(&mark, self.directory.version()),
        )
        .await;
        stored.map_err(|reason| Fault::new(FaultClass::DiskFailed, reason))?;
        self.published.set((mark.txid, now));
        Ok(())
    }
}

/// Handles unreadable records at the end of the log. There is only one copy, so no other node can
/// repair them. Records above the commit mark are dropped, since they come from a write that was
/// interrupted by a crash. Unreadable records at or below the mark mean that committed edits were
/// lost, and the claim fails until an operator restores the file.
async fn resolve_unreadable_tails<D: Disk>(
    journal: &Journal<D>,
    found: &mut Loaded,
) -> Result<(), Fault> {
    for segment in &mut found.segments {
        let first = segment.state.first;
        let info = journal.scan(first).await.map_err(|error| fault(&error))?;
        let info = match info.end {
            Some(End::Doubtful(from)) if !info.finalized && info.digest_before.is_some() => {
                tracing::error!(
                    "segment {first} is unreadable starting at txid {from}, which is past the last known commit: truncating it there"
                );
                let cut = journal.cut(first, TxId(from.0 - 1)).await;
                cut.map_err(|error| fault(&error))?
            }
            Some(End::Doubtful(from) | End::Damaged(from)) => {
                let message = format!(
                    "segment {first} is corrupt starting at txid {from}, which is committed: restore the file from a backup of the directory"
                );
                return Err(Fault::new(FaultClass::Corrupt, message));
            }
            _ => info,
        };
        *segment = loaded(&info);
    }
    Ok(())
}
