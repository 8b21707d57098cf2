//! Applies edits. The active, the standby and replay all use this code, and nothing else modifies
//! the namespace.
//!
//! An edit that is inconsistent with the current state indicates a bug or undetected corruption.
//! Continuing would let the active and the standby diverge, so any such edit causes a panic that
//! identifies it.

use crate::effect::Effect;
use crate::inode::{BlockList, Body, FileBody, Inode};
use crate::inode_page::{FileMut, InodeRef};
use crate::lease::{Leases, TRUNCATE_HOLDER};
use crate::state::State;
use alloc::vec::Vec;
use hadal_blocks::Pipeline;
use hadal_proto::datanode::Newest;
use hadal_proto::edit::{Edit, EditOp, PipelineMember};
use hadal_proto::upgrade::OpenUpgrade;
use hadal_types::{Block, BlockId, ClientId, GenerationStamp, InodeId, TxId, U48};

impl State {
    /// Applies the next edit and returns its txid. Changes that the block manager needs to know
    /// about are appended to `effects`.
    ///
    /// # Panics
    /// Panics if the edit is inconsistent with the current state.
    pub(crate) fn apply(&mut self, edit: &Edit, effects: &mut Vec<Effect>) -> TxId {
        let txid = self.counters.txid.next();
        self.counters.txid = txid;
        let time_ms = edit.time_ms.min(U48::MAX);
        let op = &edit.op;
        // List every variant explicitly, so that adding a new one causes a compile error here.
        match op {
            EditOp::EndSegment | EditOp::Outcome => {}
            EditOp::StartSegment { .. }
            | EditOp::StaleMetadata { .. }
            | EditOp::KeepOlder { .. }
            | EditOp::RollBack { .. } => self.apply_to_history(op, time_ms),
            EditOp::StartUpgrade => {
                self.format.upgrade = Some(OpenUpgrade {
                    started_ms: time_ms,
                    txid,
                    last_block: self.counters.block,
                });
            }
            EditOp::FinishUpgrade { version } => {
                self.format.version = *version;
                self.format.upgrade = None;
            }
            #[cfg(debug_assertions)]
            EditOp::Note { text } => self.format.note.clone_from(text),
            EditOp::Mkdir { .. }
            | EditOp::Create { .. }
            | EditOp::Rename { .. }
            | EditOp::Delete { .. }
            | EditOp::Detach { .. }
            | EditOp::Reclaim { .. } => self.apply_to_tree(op, time_ms, effects),
            EditOp::SetPermission { .. }
            | EditOp::SetOwner { .. }
            | EditOp::SetTimes { .. }
            | EditOp::SetReplication { .. } => self.apply_to_attributes(op, effects),
            EditOp::AddBlock { .. }
            | EditOp::AbandonBlock { .. }
            | EditOp::Close { .. }
            | EditOp::UpdateLength { .. }
            | EditOp::UpdatePipeline { .. }
            | EditOp::AllocateStamp { .. }
            | EditOp::ReassignLease { .. }
            | EditOp::Append { .. }
            | EditOp::BeginAppend { .. }
            | EditOp::Truncate { .. }
            | EditOp::Concat { .. } => self.apply_to_file(op, time_ms, effects),
        }
        self.retry.record(txid, edit);
        txid
    }

    /// Applies edits that update the epoch history: starting a segment, recording that the metadata
    /// is stale, or discarding newer metadata.
    fn apply_to_history(&mut self, op: &EditOp, time_ms: u64) {
        match op {
            EditOp::StartSegment { epoch } => {
                self.history.epoch = self.history.epoch.max(*epoch);
            }
            EditOp::StaleMetadata {
                epoch,
                txid,
                txid_epoch,
                block,
                generation_stamp,
            } => {
                let newest = Newest {
                    epoch: *epoch,
                    txid: *txid,
                    txid_epoch: *txid_epoch,
                    block: *block,
                    generation_stamp: *generation_stamp,
                };
                self.history.record_newer_state(newest, &self.counters);
            }
            EditOp::KeepOlder {
                epoch,
                block,
                generation_stamp,
            } => {
                let newer = (*epoch, *block, *generation_stamp);
                let counters = &mut self.counters;
                self.history.keep_older(counters, newer, time_ms, None);
            }
            EditOp::RollBack {
                epoch,
                block,
                generation_stamp,
            } => {
                let newer = (*epoch, *block, *generation_stamp);
                let upgrade = self.format.upgrade.take().map(|upgrade| upgrade.txid);
                assert!(
                    upgrade.is_some(),
                    "only an upgrade in progress can be rolled back"
                );
                let counters = &mut self.counters;
                self.history.keep_older(counters, newer, time_ms, upgrade);
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    /// Applies edits that add, move or remove inodes.
    fn apply_to_tree(&mut self, op: &EditOp, time_ms: u64, effects: &mut Vec<Effect>) {
        match op {
            EditOp::Mkdir {
                parent,
                inode,
                name,
                permission,
                owner,
                group,
            } => {
                self.claim_inode_id(*inode);
                let owner = self.tree.intern(owner, group);
                let directory = Inode::new(*permission, owner, time_ms, Body::Directory);
                self.tree.insert(*parent, *inode, name, directory);
                self.touch(*parent, time_ms);
            }
            EditOp::Create {
                parent,
                inode,
                name,
                permission,
                owner,
                group,
                replication,
                block_size,
                holder,
                replaced,
            } => {
                if let Some(replaced) = replaced {
                    self.remove(*replaced, effects);
                }
                self.claim_inode_id(*inode);
                let owner = self.tree.intern(owner, group);
                let file = FileBody {
                    block_size: *block_size,
                    replication: *replication,
                    is_open: true,
                    blocks: BlockList::Empty,
                };
                let file = Inode::new(*permission, owner, time_ms, Body::File(file));
                self.tree.insert(*parent, *inode, name, file);
                self.touch(*parent, time_ms);
                self.leases.add(*inode, *holder);
            }
            EditOp::Rename {
                inode,
                to_parent,
                to_name,
                replaced,
            } => {
                if let Some(replaced) = replaced {
                    self.remove(*replaced, effects);
                }
                let from_parent = self.tree.rename(*inode, *to_parent, to_name);
                self.touch(from_parent, time_ms);
                self.touch(*to_parent, time_ms);
            }
            EditOp::Delete { inode } => {
                let parent = self.remove(*inode, effects);
                self.touch(parent, time_ms);
            }
            EditOp::Detach { inode } => {
                let parent = self.tree.detach(*inode);
                self.touch(parent, time_ms);
            }
            EditOp::Reclaim { limit } => {
                let leases = &mut self.leases;
                self.tree
                    .reclaim(*limit, |id, inode| release(id, inode, leases, effects));
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    /// Applies edits that change an inode's attributes.
    fn apply_to_attributes(&mut self, op: &EditOp, effects: &mut Vec<Effect>) {
        match op {
            EditOp::SetPermission { inode, permission } => {
                self.tree.get_mut(*inode).set_permission(*permission);
            }
            EditOp::SetOwner {
                inode,
                owner,
                group,
            } => {
                let owner = self.tree.intern(owner, group);
                self.tree.get_mut(*inode).set_owner(owner);
            }
            EditOp::SetTimes {
                inode,
                modified_ms,
                accessed_ms,
            } => {
                let mut inode = self.tree.get_mut(*inode);
                inode.set_modified_ms(*modified_ms);
                inode.set_accessed_ms(*accessed_ms);
            }
            EditOp::SetReplication { inode, replication } => {
                let mut file = self.file(*inode);
                file.set_replication(*replication);
                effects.extend(file.read().blocks.iter().map(|block| Effect::Replication {
                    block: block.id,
                    replication: *replication,
                }));
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    /// Applies edits that change a file's blocks or its lease.
    fn apply_to_file(&mut self, op: &EditOp, time_ms: u64, effects: &mut Vec<Effect>) {
        match op {
            EditOp::AddBlock {
                inode,
                block,
                generation_stamp,
                previous,
                pipeline,
            } => {
                self.add_block(*inode, *block, *generation_stamp, *previous, effects);
                self.set_pipeline(*inode, *block, pipeline, effects);
            }
            EditOp::AbandonBlock { inode, block } => {
                let last = self.open_file(*inode).pop_block().map(|last| last.id);
                assert_eq!(last, Some(*block), "only the last block can be abandoned");
                self.tree.counts.blocks -= 1;
                self.leases.set_pipeline(*inode, Pipeline::default());
                effects.push(Effect::Removed { block: *block });
            }
            EditOp::Close { inode, last } => {
                let mut file = self.open_file(*inode);
                if let Some(last) = last {
                    replace_last(&mut file, *last);
                    effects.push(Effect::Completed { block: *last });
                }
                file.set_open(false);
                self.touch(*inode, time_ms);
                self.leases
                    .remove(*inode)
                    .expect("an open file has a lease");
            }
            EditOp::UpdateLength { inode, block } => self.update_last(*inode, *block, effects),
            EditOp::UpdatePipeline {
                inode,
                block,
                pipeline,
            } => {
                self.update_last(*inode, *block, effects);
                self.set_pipeline(*inode, block.id, pipeline, effects);
            }
            EditOp::AllocateStamp { generation_stamp } => {
                self.claim_generation_stamp(*generation_stamp);
            }
            EditOp::ReassignLease { inode, holder } => self.leases.reassign(*inode, *holder),
            EditOp::Append {
                inode,
                holder,
                block,
                pipeline,
            } => {
                self.append(*inode, *holder, *block, effects);
                if let Some(block) = block {
                    self.set_pipeline(*inode, block.id, pipeline, effects);
                }
            }
            EditOp::BeginAppend {
                inode,
                generation_stamp,
            } => {
                self.claim_generation_stamp(*generation_stamp);
                let last = self.open_file(*inode).read().blocks.last();
                let last = last.expect("an append requires a last block");
                self.leases.keep_stamp(*inode, last.generation_stamp);
            }
            EditOp::Truncate {
                inode,
                length,
                recovering,
            } => {
                self.truncate(*inode, *length, *recovering, effects);
                self.touch(*inode, time_ms);
            }
            EditOp::Concat { target, sources } => {
                self.concat(*target, sources, time_ms, effects);
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    fn add_block(
        &mut self,
        inode: InodeId,
        block: BlockId,
        generation_stamp: GenerationStamp,
        previous: Option<Block>,
        effects: &mut Vec<Effect>,
    ) {
        assert_eq!(
            block.0,
            self.counters.block.0 + 1,
            "block IDs must be sequential"
        );
        self.counters.block = block;
        self.claim_generation_stamp(generation_stamp);
        let mut file = self.open_file(inode);
        if let Some(previous) = previous {
            replace_last(&mut file, previous);
            effects.push(Effect::Committed { block: previous });
        }
        let block = Block {
            id: block,
            generation_stamp,
            length: 0,
        };
        file.push_block(block);
        let replication = file.read().replication;
        self.tree.counts.blocks += 1;
        effects.push(Effect::Allocated {
            inode,
            block,
            replication,
        });
    }

    fn update_last(&mut self, inode: InodeId, block: Block, effects: &mut Vec<Effect>) {
        replace_last(&mut self.open_file(inode), block);
        effects.push(Effect::Updated { block });
    }

    fn set_pipeline(
        &mut self,
        inode: InodeId,
        block: BlockId,
        members: &[PipelineMember],
        effects: &mut Vec<Effect>,
    ) {
        let pipeline = Pipeline::from(members);
        self.leases.set_pipeline(inode, pipeline.clone());
        effects.push(Effect::Pipeline { block, pipeline });
    }

    fn append(
        &mut self,
        inode: InodeId,
        holder: ClientId,
        block: Option<Block>,
        effects: &mut Vec<Effect>,
    ) {
        let mut file = self.file(inode);
        assert!(!file.read().is_open, "inode {inode} is already open");
        file.set_open(true);
        if let Some(block) = block {
            replace_last(&mut file, block);
            effects.push(Effect::Reopened { block });
        }
        self.leases.add(inode, holder);
    }

    fn truncate(
        &mut self,
        inode: InodeId,
        length: u64,
        recovering: Option<Block>,
        effects: &mut Vec<Effect>,
    ) {
        let mut file = self.file(inode);
        let is_open = file.read().is_open;
        assert!(!is_open, "inode {inode} is open and cannot be truncated");
        let mut start = file.read().blocks.length();
        let mut dropped = 0;
        while start > length {
            let last = file
                .read()
                .blocks
                .last()
                .expect("a non-empty file has a last block");
            start -= last.length;
            if start < length {
                let truncated = recovering.expect("a truncation inside a block requires recovery");
                assert!(
                    truncated.id == last.id && start + truncated.length == length,
                    "{truncated} does not match the truncation of inode {inode} to {length} bytes"
                );
                // The replicas keep the old generation stamp until recovery finishes.
                let block = Block {
                    length: truncated.length,
                    ..last
                };
                file.set_last_block(block);
                file.set_open(true);
                effects.push(Effect::Reopened { block });
                break;
            }
            file.pop_block();
            dropped += 1;
            effects.push(Effect::Removed { block: last.id });
        }
        assert_eq!(
            file.read().blocks.length(),
            length,
            "inode {inode} is shorter than the truncation length {length}"
        );
        assert_eq!(
            file.read().is_open,
            recovering.is_some(),
            "truncating inode {inode} to {length} bytes must start recovery if and only if it ends inside a block"
        );
        self.tree.counts.blocks -= dropped;
        if let Some(truncated) = recovering {
            self.claim_generation_stamp(truncated.generation_stamp);
            self.leases.add(inode, TRUNCATE_HOLDER);
        }
    }

    fn concat(
        &mut self,
        target: InodeId,
        sources: &[InodeId],
        time_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let replication = self.file(target).read().replication;
        let mut parent = None;
        for source in sources {
            assert_ne!(*source, target, "a file cannot be concatenated with itself");
            let mut file = self.file(*source);
            let is_open = file.read().is_open;
            assert!(
                !is_open,
                "inode {source} is open and cannot be concatenated"
            );
            let replication_differs = file.read().replication != replication;
            let blocks = file.take_blocks();
            // The source's blocks were detached above, so removing the inode does not count them as
            // deleted.
            parent = Some(self.tree.remove(*source, |_, _| {}));
            let mut target_file = self.file(target);
            let blocks = blocks.as_slice();
            for block in blocks {
                target_file.push_block(*block);
            }
            effects.push(Effect::Moved {
                blocks: blocks.iter().map(|block| block.id).collect(),
                inode: target,
            });
            if replication_differs {
                effects.extend(blocks.iter().map(|block| Effect::Replication {
                    block: block.id,
                    replication,
                }));
            }
        }
        self.touch(target, time_ms);
        if let Some(parent) = parent {
            self.touch(parent, time_ms);
        }
    }

    fn remove(&mut self, id: InodeId, effects: &mut Vec<Effect>) -> InodeId {
        let leases = &mut self.leases;
        self.tree
            .remove(id, |id, inode| release(id, inode, leases, effects))
    }

    fn touch(&mut self, id: InodeId, time_ms: u64) {
        self.tree.get_mut(id).set_modified_ms(time_ms);
    }

    fn claim_inode_id(&mut self, id: InodeId) {
        assert_eq!(
            id.0,
            self.counters.inode.0 + 1,
            "inode IDs must be sequential"
        );
        self.counters.inode = id;
    }

    fn claim_generation_stamp(&mut self, generation_stamp: GenerationStamp) {
        assert_eq!(
            generation_stamp,
            self.counters.generation_stamp.next(),
            "generation stamps must be sequential"
        );
        self.counters.generation_stamp = generation_stamp;
    }

    fn file(&mut self, id: InodeId) -> FileMut<'_> {
        let file = self.tree.get_mut(id).file();
        file.unwrap_or_else(|| panic!("inode {id} is a directory"))
    }

    fn open_file(&mut self, id: InodeId) -> FileMut<'_> {
        let file = self.file(id);
        assert!(file.read().is_open, "inode {id} is not open for write");
        file
    }
}

/// Cleans up after a removed inode. If the inode was a file, reports its blocks as removed and
/// drops its lease, if any.
fn release(id: InodeId, inode: InodeRef<'_>, leases: &mut Leases, effects: &mut Vec<Effect>) {
    let Some(file) = inode.file() else {
        return;
    };
    let blocks = file.blocks.iter().map(|block| block.id);
    effects.extend(blocks.map(|block| Effect::Removed { block }));
    if file.is_open {
        leases.remove(id).expect("an open file has a lease");
    }
}

fn replace_last(file: &mut FileMut<'_>, block: Block) {
    let last = file.read().blocks.last().map(|last| last.id);
    assert_eq!(last, Some(block.id), "only the last block can change");
    file.set_last_block(block);
}
