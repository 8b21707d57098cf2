//! Lends FINALIZED replicas to programs on the same host, which then read them without going
//! through the DataNode.

use bytes::Bytes;
use hadal_types::{BlockId, CrcType};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// The reason a loan was recalled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recall {
    /// The replica was removed. Files that are already open keep their contents.
    Removed,
    /// The replica is about to be appended to or truncated, so its data file will no longer match
    /// the loan's checksums.
    Changed,
}

/// The holder of a [`Loan`].
pub trait Borrower: Send + Sync {
    /// Called once, on the shard's thread, before any byte of the replica changes. Must not block.
    fn recall(&self, reason: Recall);
}

/// The data of a lent replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LentData {
    /// A file that contains exactly the replica's data. It is never reused for another block.
    File(PathBuf),
    /// A copy of the data. A small replica shares its file with other blocks, so that file is never
    /// lent.
    Copy(Bytes),
}

/// A snapshot of a replica at the time it was lent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loan {
    /// The replica's data, as a file or as a copy.
    pub data: LentData,
    /// Data bytes per checksum.
    pub bytes_per_checksum: u32,
    /// CRC32C, unless the replica was adopted from HDFS.
    pub crc_type: CrcType,
    /// The stored checksum of each chunk, so that the borrower can detect corruption.
    pub checksums: Vec<u32>,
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

    pub(crate) fn recall(&self, id: BlockId, reason: Recall) {
        let borrowers = self.borrowers.borrow_mut().remove(&id).unwrap_or_default();
        for borrower in borrowers.iter().filter_map(Weak::upgrade) {
            borrower.recall(reason);
        }
    }
}
