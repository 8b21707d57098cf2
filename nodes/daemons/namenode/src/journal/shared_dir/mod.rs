//! Stores the journal in a shared directory instead of on JournalNodes. The directory is visible to
//! all NameNodes and has the same layout as a JournalNode's. The active NameNode acts as a quorum
//! of one, and the others only read.
//!
//! A deposed writer is kept out by the fencing method that `haadmin -failover` runs before a
//! promotion. Two additional checks help, but are not sufficient on their own. First, the writer
//! compares the directory's epoch with its own before every batch, and steps down if another
//! NameNode has claimed the journal. Second, a lock keeps out other NameNodes on the same host.
//!
//! | Name | Contents |
//! |---|---|
//! | `in_use.BOOT.lock` | a host's lock file, named after its boot ID; locked while a NameNode on that host is the writer |
//! | `promises` | a [`store_record::Record`] containing the [`hadal_qjournal::acceptor::AcceptorRecord`] (identity and epoch) |
//! | `committed` | a [`store_record::Record`] containing the encoded [`CommitMark`] up to which others may read |
//! | `edits/` | the segments (see [`store_journal`]) |

mod files;
#[cfg(test)]
mod tests;
mod writing;

pub(crate) use files::NAME;

use crate::config::NamenodeConfig;
use files::{disk_fault, fault, lock_path, mark, record};
use futures_util::lock::Mutex;
use hadal_env::{Disk, Env, within};
use hadal_journalnode::{edits, edits_dir};
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{
    AWAIT_CAP_MS, BatchHead, Call, CommitMark, Edits, JournalState, LogDigest, Request, Response,
    Standing,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{NamespaceInfo, Principal, Role, TxId};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use store_journal::Follower;
use writing::DirectoryWriter;

/// How often a standby polls for new edits.
const POLL_MS: u64 = 20;
/// How long a write may remain in flight after the directory is closed before it counts as stuck.
const IDLE_TIMEOUT_MS: u64 = 3_000;
/// The number of change feed consumers whose file positions are remembered.
const FEED_FOLLOWERS_MAX: usize = 256;

/// A NameNode's view of the directory.
pub(crate) struct SharedDirectory<E: Env> {
    env: E,
    dir: PathBuf,
    /// The path of this host's lock file.
    lock: PathBuf,
    principal: Principal,
    namespace_id: u64,
    /// Set while this NameNode is the writer or is claiming the journal.
    writing: RefCell<Option<Rc<DirectoryWriter<E>>>>,
    /// Held during each write, so that writes do not overlap.
    write_lock: Mutex<()>,
    follower: RefCell<Option<Follower<E::Disk>>>,
    /// Where recent reads for the change feed ended, oldest first. Segments have no index, so
    /// without these, every page would scan its segment from the start.
    feed_followers: RefCell<Vec<Follower<E::Disk>>>,
    /// The error from the last read, if it failed.
    trouble: RefCell<Option<String>>,
}

impl<E: Env> SharedDirectory<E> {
    /// Creates the view, or returns `None` if the journal is stored on JournalNodes.
    pub(crate) fn of(env: &E, config: &NamenodeConfig) -> Option<Self> {
        let dir = config.shared_edits_dir.clone()?;
        let namespace_id = config.namesystem.info.namespace_id;
        let (boot_id, name) = (&config.boot_id, &config.name);
        Some(Self::new(env.clone(), dir, boot_id, name, namespace_id))
    }

    fn new(env: E, dir: PathBuf, boot_id: &str, name: &str, namespace_id: u64) -> Self {
        Self {
            env,
            lock: lock_path(&dir, boot_id),
            dir,
            principal: Principal {
                role: Role::Namenode,
                name: name.to_owned(),
            },
            namespace_id,
            writing: RefCell::new(None),
            write_lock: Mutex::new(()),
            follower: RefCell::new(None),
            feed_followers: RefCell::default(),
            trouble: RefCell::new(None),
        }
    }

    /// Returns the reason a standby currently cannot read the directory, if any.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.borrow().clone()
    }

    /// Stops writing and releases the lock.
    pub(crate) fn close(&self) {
        self.writing.borrow_mut().take();
    }

    /// Waits for the write in flight, which [`Self::close`] cannot cancel. Fails with
    /// [`FaultClass::DiskFailed`] if the write is stuck.
    pub(crate) async fn wait_until_idle(&self) -> Result<(), Fault> {
        let guard = within(&self.env, IDLE_TIMEOUT_MS, self.write_lock.lock()).await;
        guard.map(drop).ok_or_else(|| {
            let (name, dir) = (&self.principal.name, self.dir.display());
            let message = format!("{name} must be fenced, because a write to {dir} is stuck");
            Fault::new(FaultClass::DiskFailed, message)
        })
    }

    /// Executes a call from the journal writer or from a standby that is tailing the journal.
    pub(crate) async fn call(&self, request: &Request) -> Result<Response, Fault> {
        match request.call {
            Call::GetState => {
                let state = self.state().await?;
                Ok(Response::State { state })
            }
            Call::AwaitCommitted { after, wait_ms, .. } => {
                let edits = self.await_committed(after, wait_ms).await?;
                Ok(Response::Edits { edits })
            }
            Call::NewEpoch { .. } => {
                let _guard = self.write_lock.lock().await;
                self.close();
                let writing =
                    Rc::new(DirectoryWriter::open(&self.env, &self.dir, &self.lock).await?);
                *self.writing.borrow_mut() = Some(Rc::clone(&writing));
                // The writer does not tail the journal, so no later read would clear the last read
                // error.
                self.trouble.take();
                writing.call(&self.principal, request.clone()).await
            }
            _ => {
                let _guard = self.write_lock.lock().await;
                let writing = self.writer()?;
                writing.check_epoch().await?;
                writing.call(&self.principal, request.clone()).await
            }
        }
    }

    /// Writes a batch or a bare commit mark, and returns the acks.
    pub(crate) async fn append(
        &self,
        sequence: u64,
        head: &BatchHead,
        records: bytes::Bytes,
    ) -> Vec<Ack> {
        let _guard = self.write_lock.lock().await;
        let outcome = async {
            let writing = self.writer()?;
            writing.check_epoch().await?;
            writing.append(sequence, head, records).await
        };
        outcome
            .await
            .unwrap_or_else(|fault| vec![Ack::for_frame(sequence, 0).with_fault(fault)])
    }

    fn writer(&self) -> Result<Rc<DirectoryWriter<E>>, Fault> {
        let writing = self.writing.borrow().clone();
        writing.ok_or_else(|| {
            let message = format!("{} is not open for writing", self.dir.display());
            Fault::new(FaultClass::OutOfSync, message)
        })
    }

    /// Returns the identity and epochs needed for a claim.
    async fn state(&self) -> Result<JournalState, Fault> {
        let record = record(self.env.disk(), &self.dir)
            .await?
            .unwrap_or_default();
        let committed = mark(self.env.disk(), &self.dir).await?;
        let standing = match record.info {
            Some(_) => Standing::Voter,
            None => Standing::Unformatted,
        };
        Ok(JournalState {
            name: NAME.into(),
            standing,
            promised: record.promised,
            writer: record.writer,
            committed,
            last: committed.txid,
            incarnation: record.incarnation(),
            info: record.info,
            hdfs_journals: Vec::new(),
            requested: None,
        })
    }

    /// Returns the committed edits after txid `after`. If there are none, waits up to `wait_ms` and
    /// then returns an empty result.
    async fn await_committed(&self, after: TxId, wait_ms: u32) -> Result<Edits, Fault> {
        let wait_ms = u64::from(wait_ms.min(AWAIT_CAP_MS));
        let until = self.env.now().after_ms(wait_ms);
        loop {
            let read = self.committed_after(after).await;
            *self.trouble.borrow_mut() = read
                .as_ref()
                .err()
                .map(|fault| format!("{} cannot be read: {}", self.dir.display(), fault.message));
            let (edits, committed) = read?;
            if let Some(edits) = edits {
                return Ok(edits);
            }
            let now = self.env.now();
            if now >= until {
                return Ok(Edits {
                    first: after.next(),
                    count: 0,
                    records: bytes::Bytes::new(),
                    digest_before: LogDigest::default(),
                    digest_end: LogDigest::default(),
                    committed,
                    held: committed.txid,
                });
            }
            self.env.sleep_until(now.after_ms(POLL_MS).min(until)).await;
        }
    }

    async fn committed_after(&self, after: TxId) -> Result<(Option<Edits>, CommitMark), Fault> {
        let committed = mark(self.env.disk(), &self.dir).await?;
        if committed.txid <= after {
            return Ok((None, committed));
        }
        let follower = self.follower.borrow_mut().take();
        let mut follower = follower.unwrap_or_else(|| self.new_follower());
        let batch = follower
            .read(after.next(), committed.txid)
            .await
            .map_err(|error| fault(&error))?;
        *self.follower.borrow_mut() = Some(follower);
        let edits = batch.map(|batch| edits(&batch, committed));
        Ok((edits, committed))
    }

    fn new_follower(&self) -> Follower<E::Disk> {
        let disk = self.env.disk().clone();
        Follower::new(disk, edits_dir(&self.dir), self.namespace_id)
    }

    /// Reads some of the edits `first..=last`, which the caller knows to be committed. Returns
    /// `None` if they are not visible yet. This does not block the writer.
    pub(crate) async fn read_for_feed(
        &self,
        first: TxId,
        last: TxId,
    ) -> Result<Option<Edits>, Fault> {
        let mut follower = {
            let mut followers = self.feed_followers.borrow_mut();
            match followers.iter().position(|it| it.is_at(first)) {
                Some(index) => followers.remove(index),
                None => self.new_follower(),
            }
        };
        let batch = follower.read(first, last).await;
        let batch = batch.map_err(|error| fault(&error))?;
        let mut followers = self.feed_followers.borrow_mut();
        if followers.len() == FEED_FOLLOWERS_MAX {
            followers.remove(0);
        }
        followers.push(follower);
        Ok(batch.map(|batch| edits(&batch, CommitMark::default())))
    }
}

/// Formats the directory as an empty journal for a namespace.
///
/// # Errors
/// Fails if the directory is in use or unusable, or if it holds another journal and `force` is not
/// set.
pub(crate) async fn format<E: Env>(
    env: &E,
    dir: &Path,
    boot_id: &str,
    info: &NamespaceInfo,
    name: &str,
    force: bool,
) -> Result<(), Fault> {
    let writing = DirectoryWriter::open(env, dir, &lock_path(dir, boot_id)).await?;
    let principal = Principal {
        role: Role::Namenode,
        name: name.to_owned(),
    };
    let call = Call::Format {
        info: info.clone(),
        initial: true,
        force,
    };
    let request = Request {
        namespace_id: info.namespace_id,
        call,
    };
    writing.call(&principal, request).await?;
    writing.clear_mark().await
}

/// Returns the first and last txid of each segment in the directory.
pub(crate) async fn runs<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<(TxId, TxId)>, Fault> {
    let committed = mark(disk, dir).await?.txid;
    let listed = store_journal::list(disk, &edits_dir(dir)).await;
    let listed = listed.map_err(|error| disk_fault(&error))?;
    let run = |listed: store_journal::Listed| (listed.first, listed.last.unwrap_or(committed));
    Ok(listed.into_iter().map(run).collect())
}

/// Returns the journal's namespace and last committed edit, or `None` if the directory is not
/// formatted.
pub(crate) async fn held<D: Disk>(
    disk: &D,
    dir: &Path,
) -> Result<Option<(NamespaceInfo, TxId)>, Fault> {
    let info = record(disk, dir).await?.and_then(|record| record.info);
    let committed = mark(disk, dir).await?.txid;
    Ok(info.map(|info| (info, committed)))
}
