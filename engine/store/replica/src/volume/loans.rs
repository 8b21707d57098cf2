//! Lends FINALIZED replicas to programs on the same host, which then read them without going
//! through the DataNode.

use hadal_types::BlockId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// How a client uses a loan. All clients cache its descriptors by block ID alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BorrowerKind {
    /// Like `Streaming`, but starts no new stream after [`Borrower::recall`]. This is Hadoop's
    /// client with shared memory.
    Notified,
    /// Uses `read`, and retries if checksums are missing, but reports a mismatch as corruption.
    Streaming,
    /// Maps the files and crashes if they are too short, but checks the header of the checksums
    /// for each stream. This is libhdfs3.
    Mapping,
}

/// The holder of a [`Loan`].
pub trait Borrower: Send + Sync {
    /// Decides which files are safe to lend.
    fn kind(&self) -> BorrowerKind;

    /// Called once, on the shard's thread, when the replica is removed or before any of its bytes
    /// change. Must not block.
    fn recall(&self);
}

/// A replica's data and its stored checksums, in that order and in HDFS's formats.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Loan {
    /// Files that follow appends and truncations for as long as the [`Borrower`] exists or any
    /// process holds a shared `flock` on the second one. They are never reused for another block.
    Files([PathBuf; 2]),
    /// Copies, because a small replica shares its file with other blocks. They go stale, so only a
    /// [`BorrowerKind::Notified`] borrower gets them.
    Copies([Vec<u8>; 2]),
}

/// The borrowers of the replicas on one volume. A loan ends when its borrower is dropped.
#[derive(Default)]
pub(crate) struct Loans {
    borrowers: RefCell<BTreeMap<BlockId, Vec<Weak<dyn Borrower>>>>,
    /// The number of loans that can be added before the next sweep, which removes dropped borrowers
    /// from the map.
    until_sweep: Cell<usize>,
}

impl Loans {
    pub(crate) fn add(&self, id: BlockId, borrower: &Arc<dyn Borrower>) {
        let mut by_block = self.borrowers.borrow_mut();
        if self.until_sweep.get() == 0 {
            by_block.retain(|_, borrowers| {
                borrowers.retain(|borrower| borrower.strong_count() > 0);
                !borrowers.is_empty()
            });
            self.until_sweep
                .set(by_block.values().map(Vec::len).sum::<usize>() + 64);
        }
        self.until_sweep.set(self.until_sweep.get() - 1);
        by_block
            .entry(id)
            .or_default()
            .push(Arc::downgrade(borrower));
    }

    pub(crate) fn has_borrower(&self, id: BlockId) -> bool {
        let by_block = self.borrowers.borrow();
        let mut borrowers = by_block.get(&id).into_iter().flatten();
        borrowers.any(|it| it.strong_count() > 0)
    }

    pub(crate) fn recall(&self, id: BlockId) {
        let borrowers = self.borrowers.borrow_mut().remove(&id).unwrap_or_default();
        for borrower in borrowers.iter().filter_map(Weak::upgrade) {
            borrower.recall();
        }
    }
}
