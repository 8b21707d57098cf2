//! Tracks the files that a client has open for writing, to determine which leases to renew and
//! which files it may reclaim.

use crate::namenode::Origin;
use futures_channel::mpsc;
use hadal_types::{InodeId, TxId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

struct WriterTable {
    /// Maps each open file to the txid at which its newest stream was opened.
    open: BTreeMap<InodeId, TxId>,
    /// The sequence numbers of pending calls that may open a file.
    opening: BTreeSet<u64>,
    next: u64,
    origin: Option<Arc<Origin>>,
    /// Wakes the lease renewal task when the first file is opened.
    first: mpsc::Sender<()>,
}

/// The registry of a client's output streams.
pub(crate) struct Writers(Mutex<WriterTable>);

impl Writers {
    /// Creates an empty registry, and a receiver that is notified when the first file is opened.
    pub(crate) fn new() -> (Arc<Self>, mpsc::Receiver<()>) {
        let (first, opened) = mpsc::channel(0);
        let state = WriterTable {
            open: BTreeMap::new(),
            opening: BTreeSet::new(),
            next: 0,
            origin: None,
            first,
        };
        (Arc::new(Self(Mutex::new(state))), opened)
    }

    fn state(&self) -> MutexGuard<'_, WriterTable> {
        self.0.lock()
    }

    /// Returns the open files, sorted by inode.
    pub(crate) fn files(&self) -> Vec<InodeId> {
        self.state().open.keys().copied().collect()
    }

    /// Returns the origin of the request that last opened a file. A gateway renews its leases from
    /// there, because service ACLs may refuse any other address.
    pub(crate) fn origin(&self) -> Option<Arc<Origin>> {
        self.state().origin.clone()
    }

    /// Registers a call that may open a file. Keep the returned guard until the call's outcome is
    /// known.
    pub(crate) fn begin(self: &Arc<Self>, origin: Option<Arc<Origin>>) -> Opening {
        let mut state = self.state();
        let number = state.next;
        state.next += 1;
        state.opening.insert(number);
        Opening {
            writers: Arc::clone(self),
            number,
            origin,
        }
    }

    /// Returns whether a stream is known to be writing the file. See also
    /// [`Writers::has_pending_before`].
    pub(crate) fn is_open(&self, inode: InodeId) -> bool {
        self.state().open.contains_key(&inode)
    }

    /// Returns the sequence number that the next call will get. All calls that have already started
    /// have lower numbers.
    pub(crate) fn mark(&self) -> u64 {
        self.state().next
    }

    /// Returns whether any call that started before `mark` is still pending. A pending call may
    /// already have opened a file.
    pub(crate) fn has_pending_before(&self, mark: u64) -> bool {
        self.state()
            .opening
            .first()
            .is_some_and(|number| *number < mark)
    }
}

/// A guard for a pending call that may open a file.
pub(crate) struct Opening {
    writers: Arc<Writers>,
    number: u64,
    origin: Option<Arc<Origin>>,
}

impl Opening {
    /// Records that transaction `txid` opened `inode`.
    pub(crate) fn opened(self, inode: InodeId, txid: TxId) -> OpenWriter {
        let writers = Arc::clone(&self.writers);
        let mut state = writers.state();
        if state.open.is_empty() {
            // If the queue is full, a wakeup is already pending.
            drop(state.first.try_send(()));
        }
        state.origin.clone_from(&self.origin);
        let newest = state.open.entry(inode).or_insert(txid);
        *newest = txid.max(*newest);
        drop(state);
        OpenWriter {
            writers,
            inode,
            txid,
        }
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        self.writers.state().opening.remove(&self.number);
    }
}

/// A guard for a stream that is writing a file. The file's lease is renewed for as long as the
/// guard exists.
pub(crate) struct OpenWriter {
    writers: Arc<Writers>,
    inode: InodeId,
    txid: TxId,
}

impl OpenWriter {
    /// Returns whether this is the client's newest stream for the file. If not, this stream lost
    /// its lease before the newer stream opened the file. The client has to check this itself,
    /// because both streams have the same client ID and look identical to the NameNode.
    pub(crate) fn is_newest(&self) -> bool {
        self.writers.state().open.get(&self.inode) == Some(&self.txid)
    }
}

impl Drop for OpenWriter {
    fn drop(&mut self) {
        let mut state = self.writers.state();
        if state.open.get(&self.inode) == Some(&self.txid) {
            state.open.remove(&self.inode);
        }
    }
}
