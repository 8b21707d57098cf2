//! Lends FINALIZED replicas to programs on this host, which read them without the DataNode.

use bytes::Bytes;
use hadal_types::BlockId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// Why a loan ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recall {
    /// The replica is gone. Files that are open keep their content.
    Removed,
    /// The replica is about to be appended to or truncated, so its data file will no longer match
    /// the checksums of the loan.
    Changed,
}

/// The holder of a [`Loan`].
pub trait Borrower: Send + Sync {
    /// Called once, on the shard's thread, before any byte of the replica changes. Must not block.
    fn recall(&self, reason: Recall);
}

/// The bytes of a lent replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LentData {
    /// A file with exactly these bytes. It never holds another block.
    File(PathBuf),
    /// A copy. Small replicas share a file with other blocks, so that file is never lent.
    Copy(Bytes),
}

/// A replica as it was when it was lent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loan {
    /// Its bytes.
    pub data: LentData,
    /// Data bytes per checksum.
    pub bytes_per_checksum: u32,
    /// The stored CRC32C of each chunk, so that the borrower notices damage to the data.
    pub checksums: Vec<u32>,
}

/// The borrowers of the replicas on one volume. A loan ends when its borrower is dropped.
#[derive(Default)]
pub(crate) struct Loans {
    borrowers: RefCell<BTreeMap<BlockId, Vec<Weak<dyn Borrower>>>>,
    /// How many loans may be added before those that have ended are swept out.
    until_sweep: Cell<usize>,
}

impl Loans {
    pub(crate) fn add(&self, id: BlockId, borrower: &Arc<dyn Borrower>) {
        let mut all = self.borrowers.borrow_mut();
        if self.until_sweep.get() == 0 {
            all.retain(|_, borrowers| {
                borrowers.retain(|borrower| borrower.strong_count() > 0);
                !borrowers.is_empty()
            });
            self.until_sweep
                .set(all.values().map(Vec::len).sum::<usize>() + 64);
        }
        self.until_sweep.set(self.until_sweep.get() - 1);
        all.entry(id).or_default().push(Arc::downgrade(borrower));
    }

    pub(crate) fn recall(&self, id: BlockId, reason: Recall) {
        let borrowers = self.borrowers.borrow_mut().remove(&id).unwrap_or_default();
        for borrower in borrowers.iter().filter_map(Weak::upgrade) {
            borrower.recall(reason);
        }
    }
}
