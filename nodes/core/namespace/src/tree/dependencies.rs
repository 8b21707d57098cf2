//! Finds the last edit that a read depends on, so that its reply need not wait for later ones.
//!
//! The tree stamps an inode whenever it hands it out for a change, and notes that stamp whenever it
//! hands it out for reading. Neither an edit nor a read can therefore forget an inode. An edit that
//! can change anything else concerns every read.

use alloc::boxed::Box;
use alloc::vec;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use hadal_proto::edit::EditOp;
use hadal_types::{Planted, TxId};

/// Inodes whose IDs differ by a multiple of this share their stamps, which only makes a read wait
/// needlessly. It is well above the usual number of uncommitted edits.
const SLOTS: usize = 4_096;
/// The value of `seen` while no read is being watched.
const UNWATCHED: u64 = u64::MAX;

/// A part of an inode that has a stamp of its own.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    /// Everything but [`Self::Entries`], including the inode's existence, name and parent.
    Own,
    /// A directory's entries and modification time. A path through it does not depend on these.
    Entries,
}

/// The stamps of one tree. A clone has none, so all of its reads depend on its last edit.
pub struct Dependencies {
    /// The txid of the last change to each [`Part`]. Allocated by the first edit.
    stamps: Option<Box<[[u64; 2]; SLOTS]>>,
    /// The edit that is being applied, or was applied last.
    current: u64,
    /// The last edit that concerns every read.
    general: u64,
    /// The highest stamp that the watched read has seen. Atomic only because trees are `Sync`.
    seen: AtomicU64,
}

impl Default for Dependencies {
    fn default() -> Self {
        Self {
            stamps: None,
            current: 0,
            general: 0,
            seen: AtomicU64::new(UNWATCHED),
        }
    }
}

impl Clone for Dependencies {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Dependencies {
    /// Starts noting what is read.
    pub fn watch(&self) {
        if self.stamps.is_some() {
            self.seen.store(self.general, Relaxed);
        }
    }

    /// Returns the last edit that was seen since [`Self::watch`], or `None` if it could be any.
    pub fn finish(&self) -> Option<TxId> {
        let seen = self.seen.load(Relaxed);
        self.seen.store(UNWATCHED, Relaxed);
        (seen != UNWATCHED).then_some(TxId(seen))
    }

    #[inline]
    pub(crate) fn note(&self, id: u64, part: Part) {
        let seen = self.seen.load(Relaxed);
        if seen != UNWATCHED
            && let Some(stamps) = &self.stamps
        {
            let stamp = stamps[id as usize % SLOTS][part as usize];
            self.seen.store(seen.max(stamp), Relaxed);
        }
    }

    /// Notes a read of something that has no stamp, although edits to inodes can change it.
    pub(crate) fn note_everything(&self) {
        self.seen.store(UNWATCHED, Relaxed);
    }

    pub(crate) fn begin_edit(&mut self, txid: TxId, op: &EditOp) {
        if self.stamps.is_none() {
            self.stamps = vec![[0; 2]; SLOTS].try_into().ok();
            self.general = txid.0;
        }
        if !changes_only_inodes(op) {
            self.general = txid.0;
        }
        self.current = if is_forgotten(op) { 0 } else { txid.0 };
    }

    #[inline]
    pub(crate) fn stamp(&mut self, id: u64, part: Part) {
        if let Some(stamps) = &mut self.stamps {
            stamps[id as usize % SLOTS][part as usize] = self.current;
        }
    }
}

/// Returns whether the reads that are watched can see an edit only in the inodes that it changes,
/// or in their blocks. Those reads look at no lease, usage or upload.
fn changes_only_inodes(op: &EditOp) -> bool {
    matches!(
        op,
        EditOp::Outcome
            | EditOp::Mkdir { .. }
            | EditOp::Create { .. }
            | EditOp::Rename { .. }
            | EditOp::Delete { .. }
            | EditOp::Detach { .. }
            | EditOp::Reclaim { .. }
            | EditOp::Release { .. }
            | EditOp::LowerCharge { .. }
            | EditOp::Stage { .. }
            | EditOp::Publish { .. }
            | EditOp::DropStaged { .. }
            | EditOp::MarkDirectory { .. }
            | EditOp::CreateUpload { .. }
            | EditOp::CommitPart { .. }
            | EditOp::DropUpload { .. }
            | EditOp::DeleteObject { .. }
            | EditOp::SetPermission { .. }
            | EditOp::SetOwner { .. }
            | EditOp::SetTimes { .. }
            | EditOp::SetReplication { .. }
            | EditOp::SetAcl { .. }
            | EditOp::SetXAttr { .. }
            | EditOp::RemoveXAttr { .. }
            | EditOp::SetMetadata { .. }
            | EditOp::SetQuota { .. }
            | EditOp::AddBlock { .. }
            | EditOp::AbandonBlock { .. }
            | EditOp::UpdateLength { .. }
            | EditOp::UpdateLengths { .. }
            | EditOp::Append { .. }
            | EditOp::Close { .. }
    )
}

fn is_forgotten(op: &EditOp) -> bool {
    match op {
        EditOp::Rename { .. } => Planted::ShowUncommittedRename.is_on(),
        EditOp::Delete { .. } => Planted::ShowUncommittedDelete.is_on(),
        EditOp::SetPermission { .. } => Planted::ShowUncommittedPermission.is_on(),
        EditOp::AddBlock { .. } => Planted::ShowUncommittedBlock.is_on(),
        _ => false,
    }
}
