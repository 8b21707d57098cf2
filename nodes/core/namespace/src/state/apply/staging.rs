//! Applies the edits for staged files, multipart uploads and implicit directories.

use super::initial_extras;
use crate::inode::extras::{Extras, NO_EXTRAS};
use crate::inode::{BlockList, Body, FileBody, Inode};
use crate::state::State;
use crate::tree::effect::Effect;
use crate::tree::staging;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_proto::edit::EditOp;
use hadal_proto::object::ObjectMetadata;
use hadal_proto::staging::edits::{NewDirectories, NewStagedFile, Publication, UploadSpec};
use hadal_proto::staging::{DirectoryKind, PartInfo, UploadId};
use hadal_types::{Block, InodeId, Planted};

impl State {
    pub(super) fn apply_to_staging(
        &mut self,
        op: &EditOp,
        time_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        match op {
            EditOp::Stage { file } => self.stage(file, time_ms),
            EditOp::Publish { publication } => self.publish(publication, time_ms, effects),
            EditOp::DropStaged { inode } => self.drop_staged(*inode, effects),
            EditOp::CreateUpload { spec } => {
                self.claim_inode_id(InodeId(spec.id.value));
                let spec = Arc::new(UploadSpec::clone(spec));
                self.tree.staging.add_upload(spec, time_ms, None);
            }
            EditOp::CommitPart { upload, part, last } => {
                self.close_staged(part.inode, *last, time_ms, effects);
                let replaced = staging::add_part(&mut self.tree, *upload, PartInfo::clone(part));
                if let Some(replaced) = replaced.filter(|_| !Planted::LeakReplacedParts.is_on()) {
                    self.drop_staged(replaced, effects);
                }
            }
            EditOp::DropUpload { upload } => {
                self.drop_upload(*upload, effects);
            }
            EditOp::MarkDirectory {
                parent,
                directories,
                kind,
                headers,
            } => {
                let id = self.add_directories(*parent, directories.as_deref(), time_ms);
                self.change(id, |state| {
                    state.tree.update_extras(id, |it| it.directory = *kind);
                    if let Some(headers) = headers.clone() {
                        let digests = None;
                        state
                            .tree
                            .set_metadata(id, &ObjectMetadata { digests, headers });
                        state.touch(id, time_ms);
                    }
                });
            }
            EditOp::DeleteObject { inode, pruned } => {
                let mut parent = self.retire(*inode, time_ms, effects);
                let mut removed = *inode;
                while pruned.is_some_and(|outermost| outermost != removed) {
                    removed = parent;
                    parent = self.retire(removed, time_ms, effects);
                }
                self.touch(parent, time_ms);
            }
            _ => unreachable!("`apply` does not route this edit here: {op:?}"),
        }
    }

    /// Records that a directory's permissions were chosen, so that pruning preserves them.
    pub(super) fn keep_directory(&mut self, id: InodeId) {
        if self.tree.expect_inode(id).extras().directory == DirectoryKind::Implicit {
            self.tree
                .update_extras(id, |it| it.directory = DirectoryKind::Ordinary);
        }
    }

    fn stage(&mut self, new: &NewStagedFile, time_ms: u64) {
        let (id, spec, ownership) = (new.inode, new.staged.spec, &new.ownership);
        self.claim_inode_id(id);
        let owner = self.tree.intern(&ownership.owner, &ownership.group);
        let file = Body::File(FileBody {
            block_size: new.block_size,
            replication: spec.replication,
            is_open: true,
            blocks: BlockList::Empty,
        });
        self.tree.place(
            id,
            &new.name,
            Inode::new(ownership.permission, owner, time_ms, file),
        );
        let extras = initial_extras(&ownership.acl, new.storage_policy, spec.ec_policy);
        if extras.is_some() {
            self.tree.set_extras(id, extras);
        }
        if new.key.is_some() {
            self.tree.set_key(id, new.key.as_deref());
        }
        self.leases.add(id, new.holder);
        staging::add_file(&mut self.tree, id, new.staged.clone());
    }

    fn publish(&mut self, new: &Publication, time_ms: u64, effects: &mut Vec<Effect>) {
        let (id, ownership) = (new.receipt.inode, &new.ownership);
        staging::take_file(&mut self.tree, id);
        if self.tree.expect_file(id).is_open {
            self.close_staged(id, new.last, time_ms, effects);
        }
        self.change(id, |state| {
            for part in &new.appended {
                state.append_part(id, *part, effects);
            }
            let tree = &mut state.tree;
            tree.file_mut(id).set_block_size(new.spec.block_size);
            let owner = tree.intern(&ownership.owner, &ownership.group);
            if tree.expect_inode(id).owner() != owner {
                tree.resize(id, |mut it| it.set_owner(owner));
            }
            let mut inode = tree.inode_mut(id);
            inode.set_permission(ownership.permission);
            inode.set_modified_ms(new.receipt.modified_ms);
            inode.set_accessed_ms(new.accessed_ms);
            // From now on, the file can inherit its storage policy.
            let extras =
                initial_extras(&ownership.acl, new.spec.storage_policy, new.spec.ec_policy);
            if extras.as_ref() != tree.expect_inode(id).shared_extras() {
                tree.set_extras(id, extras);
            }
            tree.set_metadata(id, &new.metadata);
        });
        if let Some(upload) = new.upload {
            let spec = self.drop_upload(upload, effects);
            self.tree
                .staging
                .add_upload(spec, time_ms, Some(new.receipt));
        }
        if let Some(replaced) = new.replaced {
            self.retire(replaced, time_ms, effects);
        }
        let parent = self.add_directories(new.parent, new.directories.as_ref(), time_ms);
        staging::link(&mut self.tree, id, parent, &new.name);
        self.touch(parent, time_ms);
        effects.push(Effect::Reparented { inode: id });
        debug_assert_eq!(self.tree.expect(id).version(), Some(new.receipt.version));
    }

    fn append_part(&mut self, inode: InodeId, part: InodeId, effects: &mut Vec<Effect>) {
        let begun = self.tree.begin_hidden_change(part);
        let taken = self.tree.resize_file(part, |it| it.take_blocks());
        self.tree.charge_change(begun);
        self.drop_staged(part, effects);
        self.tree.resize_file(inode, |file| {
            for block in taken.as_slice() {
                file.push_block(*block);
            }
        });
        let blocks = taken.as_slice().iter().map(|it| it.id).collect();
        effects.push(Effect::Moved { blocks, inode });
    }

    fn close_staged(
        &mut self,
        inode: InodeId,
        last: Option<Block>,
        time_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let close = EditOp::Close { inode, last };
        self.change(inode, |state| state.apply_to_file(&close, time_ms, effects));
    }

    fn drop_staged(&mut self, id: InodeId, effects: &mut Vec<Effect>) {
        let (tree, mut cleanup) = self.tree_and_cleanup(effects);
        staging::take_file(tree, id);
        tree.discard(id, &mut cleanup);
    }

    /// Removes an upload, and the parts that have not been published.
    fn drop_upload(&mut self, id: UploadId, effects: &mut Vec<Effect>) -> Arc<UploadSpec> {
        let upload = self.tree.staging.take_upload(id);
        for part in upload.parts.values() {
            if self.tree.staging.file(part.inode).is_some() {
                self.drop_staged(part.inode, effects);
            }
        }
        upload.spec
    }

    /// Returns the innermost directory, which is `parent` if there are no new ones.
    fn add_directories(
        &mut self,
        mut parent: InodeId,
        new: Option<&NewDirectories>,
        time_ms: u64,
    ) -> InodeId {
        let Some(NewDirectories {
            names,
            ownership,
            kind,
        }) = new
        else {
            return parent;
        };
        let owner = self.tree.intern(&ownership.owner, &ownership.group);
        let extras = Extras {
            acl: ownership.acl.clone(),
            directory: *kind,
            ..Extras::default()
        };
        let extras = (extras != NO_EXTRAS).then(|| Arc::new(extras));
        for name in names {
            let id = InodeId(self.counters.inode.0 + 1);
            self.claim_inode_id(id);
            let directory = Inode::new(ownership.permission, owner, time_ms, Body::Directory);
            self.tree
                .insert(parent, id, name, directory, extras.clone());
            self.touch(parent, time_ms);
            parent = id;
        }
        parent
    }
}
