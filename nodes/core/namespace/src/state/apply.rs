//! Applies edits. The active, the standby and replay all use this code, and nothing else modifies
//! the namespace.
//!
//! An edit that is inconsistent with the current state indicates a bug or undetected corruption.
//! Continuing would let the active and the standby diverge, so any such edit causes a panic that
//! identifies it.

mod groups;
mod staging;

use super::State;
use crate::inode::extras::Extras;
use crate::inode::page::FileMut;
use crate::inode::{BlockList, Body, FileBody, Inode};
use crate::lease::{IMPORT_HOLDER, TRUNCATE_HOLDER};
use crate::tree::Tree;
use crate::tree::effect::{Cleanup, Effect};
use crate::tree::snapshot::Snapshot;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_blocks::Pipeline;
use hadal_proto::client::AclEntry;
use hadal_proto::datanode::Newest;
use hadal_proto::edit::{Edit, EditOp, FileLength, PipelineMember};
use hadal_proto::encryption::{FILE_XATTR, ZONE_XATTR};
use hadal_proto::erasure::{EcPolicy, FileLayout};
use hadal_proto::quota::Quota;
use hadal_proto::storage::StoragePolicy;
use hadal_proto::upgrade::OpenUpgrade;
use hadal_types::{Block, BlockId, ClientId, FormatVersion, InodeId, TxId, U48};

impl State {
    /// Applies the next edit and returns its txid. Changes that the block manager needs to know
    /// about are appended to `effects`.
    ///
    /// # Panics
    /// Panics if the edit is inconsistent with the current state.
    pub fn apply(&mut self, edit: &Edit, effects: &mut Vec<Effect>) -> TxId {
        let txid = self.counters.txid.next();
        self.counters.txid = txid;
        let time_ms = edit.time_ms.min(U48::MAX);
        let op = &edit.op;
        self.tree.dependencies.begin_edit(txid, op);
        // List every variant explicitly, so that adding a new one causes a compile error here.
        match op {
            EditOp::EndSegment | EditOp::Outcome => {}
            EditOp::PutPolicy { info } => self.tree.ec_policies.put(*info),
            EditOp::AddTokenKey { .. }
            | EditOp::IssueToken { .. }
            | EditOp::RenewToken { .. }
            | EditOp::RemoveTokens { .. } => self.tree.tokens.apply(op),
            EditOp::AddAccessKey { key } => self.tree.access_keys.insert((**key).clone()),
            EditOp::RemoveAccessKey { id } => self.tree.access_keys.remove(*id),
            EditOp::StartSegment { .. }
            | EditOp::StaleMetadata { .. }
            | EditOp::KeepOlder { .. }
            | EditOp::RollBack { .. } => self.apply_to_history(op, time_ms),
            EditOp::SetNodeState { names, record } => self.tree.node_records.put(names, *record),
            EditOp::SetUserShare { user, share } => self.tree.shares.set(user, *share),
            EditOp::PutBucket { record } => self.tree.buckets.put((**record).clone()),
            EditOp::RemoveBucket { name } => self.tree.buckets.remove(name),
            EditOp::WriteOff { block } => self.history.write_off(*block),
            EditOp::EndImport { phase } => {
                let import = self.tree.import.as_mut();
                import.expect("the namespace was imported").phase = *phase;
            }
            EditOp::StartUpgrade => {
                self.format.upgrade = Some(OpenUpgrade {
                    started_ms: time_ms,
                    txid,
                    last_block: self.counters.block,
                    converted_from: None,
                });
            }
            EditOp::ConvertFormat { version } => {
                let upgrade = self.format.upgrade.as_mut();
                let upgrade = upgrade.expect("a conversion is part of an upgrade");
                upgrade.converted_from.get_or_insert(self.format.version);
                self.format.version = *version;
            }
            EditOp::FinishUpgrade { version } => {
                if let Some(upgrade) = self.format.upgrade
                    && *version >= FormatVersion::V7
                {
                    self.history.lineage.finalized = upgrade.txid;
                }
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
            EditOp::Release { inodes } => self.release(inodes, effects),
            EditOp::Stage { .. }
            | EditOp::Publish { .. }
            | EditOp::DropStaged { .. }
            | EditOp::MarkDirectory { .. }
            | EditOp::CreateUpload { .. }
            | EditOp::CommitPart { .. }
            | EditOp::DropUpload { .. }
            | EditOp::DeleteObject { .. } => self.apply_to_staging(op, time_ms, effects),
            EditOp::LowerCharge {
                inode,
                holder,
                charge,
            } => self.tree.lower_charge((*holder, *inode), *charge),
            EditOp::SetPermission { inode, .. }
            | EditOp::SetOwner { inode, .. }
            | EditOp::SetTimes { inode, .. }
            | EditOp::SetReplication { inode, .. }
            | EditOp::SetFileLayout { inode, .. }
            | EditOp::SetAcl { inode, .. }
            | EditOp::SetXAttr { inode, .. }
            | EditOp::SetMetadata { inode, .. }
            | EditOp::RemoveXAttr { inode, .. }
            | EditOp::SetZone { inode, .. }
            | EditOp::SetFileKey { inode, .. }
            | EditOp::SetQuota { inode, .. } => {
                self.change(*inode, |state| state.apply_to_attributes(op, effects));
            }
            EditOp::SetStoragePolicy { inode, policy } => self.set_storage_policy(*inode, *policy),
            EditOp::SetSnapshottable { inode, .. }
            | EditOp::CreateSnapshot { inode, .. }
            | EditOp::RenameSnapshot { inode, .. }
            | EditOp::DeleteSnapshot { inode, .. } => {
                self.change(*inode, |state| state.apply_to_snapshots(op, time_ms));
            }
            EditOp::AddBlock { inode, .. }
            | EditOp::AbandonBlock { inode, .. }
            | EditOp::UpdateLength { inode, .. }
            | EditOp::UpdatePipeline { inode, .. }
            | EditOp::Append { inode, .. }
            | EditOp::Truncate { inode, .. }
            | EditOp::Concat { target: inode, .. } => {
                self.change(*inode, |state| state.apply_to_file(op, time_ms, effects));
            }
            EditOp::UpdateLengths { files } => self.update_lengths(files, effects),
            EditOp::Close { inode, .. } => {
                self.change(*inode, |state| state.apply_to_file(op, time_ms, effects));
                self.tree.prune_closed(*inode, effects);
            }
            EditOp::SetConversionRule { inode, rule } => self.change(*inode, |state| {
                state
                    .tree
                    .update_extras(*inode, |extras| extras.conversion = *rule);
            }),
            EditOp::RecordVerification { .. }
            | EditOp::BeginConversion { .. }
            | EditOp::FinishConversion { .. }
            | EditOp::BeginRestore { .. }
            | EditOp::DissolveGroup { .. } => self.apply_to_groups(op, effects),
            EditOp::AllocateStamp { .. }
            | EditOp::ReassignLease { .. }
            | EditOp::BeginAppend { .. } => {
                self.apply_to_file(op, time_ms, effects);
            }
        }
        debug_assert_eq!(self.tree.counters.changing, None, "uncharged change");
        self.tree.flush_full_batch();
        self.retry.record(txid, edit);
        self.retry.make_room(&self.tree);
        txid
    }

    /// Changes one inode in place, keeping its snapshots and its ancestors' usage correct.
    fn change(&mut self, id: InodeId, change: impl FnOnce(&mut Self)) {
        let begun = self.tree.begin_change(id);
        change(self);
        self.tree.charge_change(begun);
    }

    /// Unlike other attributes, a storage policy affects the usage of the inode's descendants.
    fn set_storage_policy(&mut self, id: InodeId, policy: Option<StoragePolicy>) {
        let tree = &mut self.tree;
        tree.preserve(id);
        let before = tree.usage(id);
        tree.update_extras(id, |extras| extras.storage_policy = policy);
        let change = tree.usage(id) - before;
        tree.charge(InodeId(tree.expect_inode(id).parent()), change);
    }

    /// Applies edits that change a directory's list of snapshots.
    fn apply_to_snapshots(&mut self, op: &EditOp, time_ms: u64) {
        let snapshots = &mut self.tree.snapshots;
        match op {
            EditOp::SetSnapshottable { inode, allowed } => snapshots.set_allowed(*inode, *allowed),
            EditOp::CreateSnapshot { inode, name } => {
                snapshots.insert(Snapshot {
                    id: snapshots.next_id,
                    directory: *inode,
                    name: name.clone(),
                    modified_ms: time_ms,
                    last_inode: self.counters.inode,
                });
                snapshots.next_id += 1;
                self.touch(*inode, time_ms);
            }
            EditOp::RenameSnapshot { inode, from, to } => {
                let old = snapshots.remove(*inode, from);
                snapshots.insert(Snapshot {
                    name: to.clone(),
                    modified_ms: time_ms,
                    ..old
                });
            }
            EditOp::DeleteSnapshot { inode, name } => {
                snapshots.remove(*inode, name);
                self.touch(*inode, time_ms);
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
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
                acl,
            } => {
                self.claim_inode_id(*inode);
                let owner = self.tree.intern(owner, group);
                let directory = Inode::new(*permission, owner, time_ms, Body::Directory);
                self.tree.insert(
                    *parent,
                    *inode,
                    name,
                    directory,
                    initial_extras(acl, None, None),
                );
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
                acl,
                storage_policy,
                ec_policy,
                key,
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
                self.tree.insert(
                    *parent,
                    *inode,
                    name,
                    file,
                    initial_extras(acl, *storage_policy, *ec_policy),
                );
                if key.is_some() {
                    self.tree.set_key(*inode, key.as_deref());
                }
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
                let holder = self.tree.holder_of_location(*inode);
                let from_parent = self.tree.rename(*inode, *to_parent, to_name);
                self.touch(from_parent, time_ms);
                self.touch(*to_parent, time_ms);
                effects.extend(holder.map(|holder| Effect::Recount {
                    holder,
                    inode: *inode,
                }));
                self.recount_small_moves(effects);
            }
            EditOp::Delete { inode } => {
                let parent = self.remove(*inode, effects);
                self.touch(parent, time_ms);
            }
            EditOp::Detach { inode } => {
                let (tree, mut cleanup) = self.tree_and_cleanup(effects);
                let parent = tree.detach(*inode, &mut cleanup);
                self.touch(parent, time_ms);
            }
            EditOp::Reclaim { limit } => {
                let (tree, mut cleanup) = self.tree_and_cleanup(effects);
                tree.reclaim(*limit, &mut cleanup);
                self.recount_small_moves(effects);
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    /// Applies edits that change an inode's attributes.
    fn apply_to_attributes(&mut self, op: &EditOp, effects: &mut Vec<Effect>) {
        if let EditOp::SetPermission { inode, .. }
        | EditOp::SetOwner { inode, .. }
        | EditOp::SetAcl { inode, .. } = op
        {
            self.keep_directory(*inode);
        }
        match op {
            EditOp::SetPermission { inode, permission } => {
                self.tree.inode_mut(*inode).set_permission(*permission);
            }
            EditOp::SetOwner {
                inode,
                owner,
                group,
            } => {
                let owner = self.tree.intern(owner, group);
                self.tree.resize(*inode, |mut it| it.set_owner(owner));
            }
            EditOp::SetTimes {
                inode,
                modified_ms,
                accessed_ms,
            } => {
                let mut inode = self.tree.inode_mut(*inode);
                inode.set_modified_ms(*modified_ms);
                inode.set_accessed_ms(*accessed_ms);
            }
            EditOp::SetReplication { inode, replication } => {
                self.tree
                    .resize_file(*inode, |it| it.set_replication(*replication));
                self.tree.announce_replication(*inode, effects);
            }
            EditOp::SetAcl {
                inode,
                permission,
                entries,
            } => {
                self.tree.inode_mut(*inode).set_permission(*permission);
                self.tree
                    .update_extras(*inode, |extras| extras.acl = entries.clone());
            }
            EditOp::SetFileLayout { inode, layout } => {
                self.tree.update_extras(*inode, |it| it.layout = *layout);
            }
            EditOp::SetXAttr { inode, xattr } => self.tree.update_extras(*inode, |extras| {
                extras.remove_xattr(&xattr.name);
                extras.xattrs.reserve_exact(1);
                extras.xattrs.insert(0, xattr.clone());
            }),
            EditOp::SetMetadata {
                inode,
                metadata,
                removed: _,
                modified_ms,
                accessed_ms,
            } => {
                self.tree.set_metadata(*inode, metadata);
                self.touch(*inode, *modified_ms);
                self.tree.inode_mut(*inode).set_accessed_ms(*accessed_ms);
            }
            EditOp::RemoveXAttr { inode, name } => self.tree.update_extras(*inode, |extras| {
                extras.remove_xattr(name);
            }),
            // Hadal 0.3.0 stored these two attributes without interpreting them.
            EditOp::SetZone { inode, key_name } => self.tree.update_extras(*inode, |extras| {
                extras.remove_xattr(ZONE_XATTR);
                extras.zone_key = Some(key_name.clone());
            }),
            EditOp::SetFileKey { inode, key } => {
                self.tree.clear_digests(*inode);
                self.tree
                    .update_extras(*inode, |it| it.remove_xattr(FILE_XATTR));
                self.tree.set_key(*inode, key.as_deref());
            }
            EditOp::SetQuota { inode, quota } => {
                let quota = (*quota != Quota::default()).then(|| Box::new(quota.clone()));
                self.tree
                    .update_extras(*inode, |extras| extras.quota = quota);
                self.tree.flush_usage();
                self.tree.review_counter(*inode);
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
                let new = Block {
                    id: *block,
                    generation_stamp: *generation_stamp,
                    length: 0,
                };
                self.add_block(*inode, new, *previous, effects);
                self.set_pipeline(*inode, *block, pipeline, effects);
            }
            EditOp::AbandonBlock { inode, block } => {
                assert!(
                    self.tree.expect_file(*inode).is_open,
                    "inode {inode} is not open for write"
                );
                let last = self.tree.pop_block(*inode, false, effects);
                assert_eq!(last.id, *block, "only the last block can be abandoned");
                // A snapshot keeps the block, which nobody will ever close.
                if last.length > 0 && self.tree.retained_blocks(*inode).any(|it| it.id == *block) {
                    effects.push(Effect::Completed { block: last });
                }
                self.leases.set_pipeline(*inode, Pipeline::default());
                self.tree.counters.set_between_blocks(*inode, true);
            }
            EditOp::Close { inode, last } => {
                self.tree.resize_file(*inode, |file| {
                    assert!(file.read().is_open, "inode {inode} is not open for write");
                    if let Some(last) = last {
                        replace_last(file, *last);
                        effects.push(Effect::Completed { block: *last });
                    }
                    file.set_open(false);
                });
                self.tree.counters.set_between_blocks(*inode, false);
                // An import keeps modification times, and nothing has written to the file since.
                if self.leases.holder(*inode) != Some(IMPORT_HOLDER) {
                    self.touch(*inode, time_ms);
                }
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
                user,
            } => {
                self.tree.clear_digests(*inode);
                self.append(*inode, *holder, *block, effects);
                self.leases.set_appender(*inode, user.clone());
                if let Some(block) = block {
                    self.set_pipeline(*inode, block.id, pipeline, effects);
                    effects.push(Effect::Awaited {
                        block: *block,
                        pipeline: self.leases.pipeline(*inode),
                    });
                }
            }
            EditOp::BeginAppend {
                inode,
                generation_stamp,
            } => {
                self.claim_generation_stamp(*generation_stamp);
                let file = self.tree.expect_file(*inode);
                assert!(file.is_open, "inode {inode} is not open for write");
                let last = file.blocks.last();
                let last = last.expect("an append requires a last block");
                self.leases.keep_stamp(*inode, last.generation_stamp);
            }
            EditOp::Truncate {
                inode,
                length,
                recovering,
            } => {
                self.tree.clear_digests(*inode);
                self.truncate(*inode, *length, *recovering, effects);
                self.touch(*inode, time_ms);
            }
            EditOp::Concat { target, sources } => {
                self.tree.clear_digests(*target);
                self.concat(*target, sources, time_ms, effects);
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    fn add_block(
        &mut self,
        inode: InodeId,
        block: Block,
        previous: Option<Block>,
        effects: &mut Vec<Effect>,
    ) {
        self.claim_block_id(block.id);
        self.claim_generation_stamp(block.generation_stamp);
        self.tree.resize_file(inode, |file| {
            assert!(file.read().is_open, "inode {inode} is not open for write");
            if let Some(previous) = previous {
                replace_last(file, previous);
                effects.push(Effect::Committed { block: previous });
            }
            file.push_block(block);
        });
        let replication = self.replication_of(inode);
        self.tree.counts.blocks += 1;
        effects.push(match self.tree.striping(inode) {
            Some(policy) => Effect::AllocatedStriped {
                inode,
                block,
                policy,
            },
            None => Effect::Allocated {
                inode,
                block,
                replication,
            },
        });
    }

    fn update_last(&mut self, inode: InodeId, block: Block, effects: &mut Vec<Effect>) {
        replace_last(&mut self.open_file(inode), block);
        effects.push(Effect::Updated { block });
    }

    fn update_lengths(&mut self, files: &[FileLength], effects: &mut Vec<Effect>) {
        for &FileLength { inode, length } in files {
            let last = self.tree.expect_file(inode).blocks.last();
            let last = last.unwrap_or_else(|| panic!("inode {inode} has no blocks"));
            let block = Block { length, ..last };
            self.change(inode, |state| state.update_last(inode, block, effects));
        }
    }

    fn set_pipeline(
        &mut self,
        inode: InodeId,
        block: BlockId,
        members: &[PipelineMember],
        effects: &mut Vec<Effect>,
    ) {
        let pipeline = Pipeline::from(members);
        self.tree
            .counters
            .set_between_blocks(inode, members.is_empty());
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
        self.tree.resize_file(inode, |file| {
            assert!(!file.read().is_open, "inode {inode} is already open");
            file.set_open(true);
            if let Some(block) = block {
                replace_last(file, block);
                effects.push(Effect::Reopened { block });
            }
        });
        self.leases.add(inode, holder);
        self.tree
            .counters
            .set_between_blocks(inode, block.is_none());
    }

    fn truncate(
        &mut self,
        inode: InodeId,
        length: u64,
        recovering: Option<Block>,
        effects: &mut Vec<Effect>,
    ) {
        let file = self.tree.expect_file(inode);
        assert!(
            !file.is_open,
            "inode {inode} is open and cannot be truncated"
        );
        let mut end = file.blocks.length();
        while let Some(last) = self
            .tree
            .expect_file(inode)
            .blocks
            .last()
            .filter(|_| end > length)
        {
            end -= last.length;
            if end >= length {
                self.tree.pop_block(inode, false, effects);
                continue;
            }
            let truncated = recovering.expect("a truncation inside a block requires recovery");
            self.tree.resize_file(inode, |it| it.set_open(true));
            self.leases.add(inode, TRUNCATE_HOLDER);
            if truncated.id == last.id {
                // The replicas keep the old generation stamp until recovery finishes.
                let block = Block {
                    length: truncated.length,
                    ..last
                };
                self.claim_generation_stamp(truncated.generation_stamp);
                self.tree.file_mut(inode).set_last_block(block);
                effects.push(Effect::Reopened { block });
            } else {
                self.tree.pop_block(inode, true, effects);
                self.add_block(inode, truncated, None, effects);
            }
        }
        let file = self.tree.expect_file(inode);
        assert!(
            file.blocks.length() == length && file.is_open == recovering.is_some(),
            "{recovering:?} does not match the truncation of inode {inode} to {length} bytes"
        );
    }

    fn concat(
        &mut self,
        target: InodeId,
        sources: &[InodeId],
        time_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let replication = self.replication_of(target);
        let mut parent = None;
        for source in sources {
            assert_ne!(*source, target, "a file cannot be concatenated with itself");
            assert!(
                self.tree.newest_containing(*source).is_none(),
                "inode {source} is in a snapshot and cannot be concatenated"
            );
            let begun = self.tree.begin_hidden_change(*source);
            let replication_differs = self.replication_of(*source) != replication;
            self.tree.move_groups(*source, target, effects);
            let is_open = self.tree.expect_file(*source).is_open;
            assert!(
                !is_open,
                "inode {source} is open and cannot be concatenated"
            );
            let blocks = self.tree.resize_file(*source, |it| it.take_blocks());
            self.tree.charge_change(begun);
            // The source's blocks were detached above, so removing the inode does not count them as
            // deleted.
            parent = Some(self.remove(*source, effects));
            let blocks = blocks.as_slice();
            self.tree.resize_file(target, |file| {
                blocks.iter().for_each(|it| file.push_block(*it))
            });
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

    pub(crate) fn tree_and_cleanup<'a>(
        &'a mut self,
        effects: &'a mut Vec<Effect>,
    ) -> (&'a mut Tree, Cleanup<'a>) {
        let cleanup = Cleanup {
            keeps_charges: self.recounts_moves(),
            leases: &mut self.leases,
            effects,
        };
        (&mut self.tree, cleanup)
    }

    fn remove(&mut self, id: InodeId, effects: &mut Vec<Effect>) -> InodeId {
        let (tree, mut cleanup) = self.tree_and_cleanup(effects);
        tree.remove(id, &mut cleanup)
    }

    /// Like [`Self::remove`], but running reads get a grace period.
    fn retire(&mut self, id: InodeId, time_ms: u64, effects: &mut Vec<Effect>) -> InodeId {
        let (tree, mut cleanup) = self.tree_and_cleanup(effects);
        tree.retire(id, time_ms, &mut cleanup)
    }

    pub(crate) fn release(&mut self, inodes: &[InodeId], effects: &mut Vec<Effect>) {
        let (tree, mut cleanup) = self.tree_and_cleanup(effects);
        for id in inodes {
            tree.release(*id, &mut cleanup);
        }
    }

    /// Sets the modification time of an inode that the edit has already preserved.
    fn touch(&mut self, id: InodeId, time_ms: u64) {
        self.tree.entries_mut(id).set_modified_ms(time_ms);
    }

    fn claim_inode_id(&mut self, id: InodeId) {
        assert_eq!(
            id.0,
            self.counters.inode.0 + 1,
            "inode IDs must be sequential"
        );
        self.counters.inode = id;
    }

    fn replication_of(&self, id: InodeId) -> u16 {
        self.tree.replication_of(id, self.tree.expect_file(id))
    }

    fn open_file(&mut self, id: InodeId) -> FileMut<'_> {
        let file = self.tree.file_mut(id);
        assert!(file.read().is_open, "inode {id} is not open for write");
        file
    }
}

fn initial_extras(
    acl: &[AclEntry],
    storage_policy: Option<StoragePolicy>,
    ec_policy: Option<EcPolicy>,
) -> Option<Arc<Extras>> {
    (!acl.is_empty() || storage_policy.is_some() || ec_policy.is_some()).then(|| {
        Arc::new(Extras {
            acl: acl.to_vec(),
            storage_policy,
            layout: ec_policy.map(|policy| FileLayout::Striped { policy }),
            ..Extras::default()
        })
    })
}

fn replace_last(file: &mut FileMut<'_>, block: Block) {
    let last = file.read().blocks.last().map(|last| last.id);
    assert_eq!(last, Some(block.id), "only the last block can change");
    file.set_last_block(block);
}
