//! The [`Section::Features`] section, which holds optional attributes, snapshots and tokens.

use super::records::{Reader, put_inode};
use super::{ImageError, Section};
use crate::inode::extras::Extras;
use crate::inode::page::{InodeRef, SavedInode};
use crate::tree::groups::ConvertedGroup;
use crate::tree::retired::Retirement;
use crate::tree::snapshot::{FormerEntry, RetainedBlock, Snapshot, SnapshotId, Sweep, Version};
use crate::tree::staging;
use crate::tree::tokens::StoredToken;
use crate::tree::{NO_PARENT, Tree};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::access_key::{AccessKey, AccessKeyId};
use hadal_proto::bucket::BucketRecord;
use hadal_proto::delegation::TokenKey;
use hadal_proto::encryption::WrappedKey;
use hadal_proto::erasure::{PolicyInfo, Verification};
use hadal_proto::import::{HdfsNode, ImportInfo};
use hadal_proto::nodes::NodeRecord;
use hadal_proto::object::Digests;
use hadal_proto::sharing::UserShare;
use hadal_proto::staging::edits::{StagedFile, UploadSpec};
use hadal_proto::staging::{PartInfo, Receipt, UploadId};
use hadal_proto::{Input, Output, Wire, wire_enum};
use hadal_types::{Block, FormatVersion, InodeId, U48};

wire_enum! {
    /// One fact about an inode. A record is the inode ID followed by the fact, both in the wire
    /// encoding. Records are sorted by inode ID.
    pub(crate) enum Fact {
        0 => Extras { extras: Extras },
        /// The inode has the same optional attributes as the chunk's previous inode that has any.
        1 => SameExtras,
        /// Stored for the root, once a snapshot has been taken.
        2 => NextSnapshot { id: SnapshotId },
        3 => Snapshottable,
        4 => Snapshot { snapshot: Snapshot },
        /// `inode` is a record as in [`Section::Inodes`], with an ID and parent of 0 and no name.
        5 => Version {
            holder: SnapshotId,
            inode: Bytes,
            child_count: u64,
            extras: Option<Extras>,
            @since(7, None) key: Option<WrappedKey>,
            @since(7, None) digests: Option<Box<Digests>>,
        },
        6 => FormerEntry { entry: FormerEntry },
        7 => ArrivedAfter { holder: SnapshotId },
        8 => Block { block: RetainedBlock, is_copy_source: bool },
        9 => Retained { sweep: Option<Sweep> },
        /// Stored for the root, for each erasure coding policy that was added or changed.
        10 => Policy { info: PolicyInfo },
        15 => Converted { converted: ConvertedGroup },
        16 => Verification { group: Block, verification: Verification },
        /// Stored for the root, once a delegation token has been issued.
        17 => LastToken { sequence: u32 },
        /// Stored for the root, before the tokens that use the key.
        18 => TokenKey { key: TokenKey },
        19 => Token { token: StoredToken },
        /// Stored for the root.
        @since(7) 237 => AccessKey { key: AccessKey },
        /// Stored for the root, if the namespace was imported from HDFS.
        20 => Import { info: ImportInfo },
        /// Stored for the root, for each DataNode that `hadal nodes` has named.
        @since(7) 21 => Node { name: String, record: NodeRecord },
        @since(7) 22 => Key { key: WrappedKey },
        @since(7) 225 => Digests { digests: Digests },
        @since(7) 226 => Retired { record: Retirement },
        /// Stored for the root, for each node that an import must account for.
        @since(7) 23 => HdfsNode { node: HdfsNode },
        /// Follows the file's other facts.
        @since(7) 210 => Staged { file: StagedFile },
        /// Stored for the root, for each multipart upload.
        @since(7) 211 => Upload { spec: UploadSpec, changed_ms: u64, receipt: Option<Receipt> },
        /// Stored for the root, after the part's upload.
        @since(7) 212 => Part { upload: UploadId, part: PartInfo },
        /// Stored for the root, for each bucket.
        @since(7) 230 => Bucket { record: BucketRecord },
        /// Stored for the root, for each user who has their own weight or limit.
        @since(8) 180 => Share { user: String, share: UserShare },
    }
}

/// Returns whether the section would have any records.
pub(super) fn is_used(tree: &Tree) -> bool {
    tree.features.extras > 0
        || !tree.key_versions.is_empty()
        || tree.uses_digests
        || !tree.retired.is_empty()
        || tree.snapshots.next_id > 0
        || tree.snapshots.is_allowed_anywhere()
        || tree.ec_policies.edited().next().is_some()
        || tree.buckets.count() > 0
        || !tree.groups.is_empty()
        || !tree.staging.is_empty()
        || tree.tokens.newest_key().is_some()
        || tree.access_keys.count() > 0
        || tree.import.is_some()
        || tree.shares.iter().next().is_some()
        || tree.node_records.iter().next().is_some()
}

/// Encodes records, and starts a new chunk whenever the current one is full.
pub(crate) struct FeatureWriter<'a> {
    tree: &'a Tree,
    version: FormatVersion,
    chunks: Vec<Vec<u8>>,
    last_extras: Option<&'a Extras>,
}

impl<'a> FeatureWriter<'a> {
    pub(crate) fn new(tree: &'a Tree, version: FormatVersion) -> Self {
        Self {
            tree,
            version,
            chunks: Vec::new(),
            last_extras: None,
        }
    }

    pub(super) fn has_full_chunk(&self) -> bool {
        self.chunks.len() > 1
    }

    pub(crate) fn into_chunks(self) -> Vec<Vec<u8>> {
        self.chunks
    }

    fn put(&mut self, id: InodeId, fact: &Fact) {
        let mut chunk = self.chunks.pop().unwrap_or_default();
        let mut out = Output::new(&mut chunk, self.version);
        id.encode(&mut out);
        fact.encode(&mut out);
        let is_full = chunk.len() >= super::CHUNK_BYTES;
        self.chunks.push(chunk);
        if is_full {
            self.chunks.push(Vec::new());
            self.last_extras = None;
        }
    }

    /// Appends all records for one inode. Most inodes have none.
    pub(crate) fn put_inode(&mut self, id: InodeId, inode: InodeRef<'a>) {
        self.put_attributes_and_snapshots(id, inode);
        if inode.parent() == NO_PARENT.0 {
            self.put_staging(id);
        }
        let tree = self.tree;
        if tree.groups.is_empty() {
            return;
        }
        for converted in tree.groups_of(id) {
            let converted = ConvertedGroup::clone(converted);
            self.put(id, &Fact::Converted { converted });
        }
        for record in tree.verifications_of(id) {
            let fact = Fact::Verification {
                group: record.group,
                verification: Verification::clone(&record.verification),
            };
            self.put(id, &fact);
        }
    }

    fn put_staging(&mut self, id: InodeId) {
        let staging = &self.tree.staging;
        if let Some(file) = staging.file(id).cloned() {
            self.put(id, &Fact::Staged { file });
        }
        if id != InodeId::ROOT {
            return;
        }
        for it in staging.uploads_after(UploadId::default()) {
            let fact = Fact::Upload {
                spec: UploadSpec::clone(&it.spec),
                changed_ms: it.changed_ms,
                receipt: it.receipt,
            };
            self.put(id, &fact);
            for part in it.parts.values().cloned() {
                let upload = it.spec.id;
                self.put(id, &Fact::Part { upload, part });
            }
        }
    }

    fn put_tokens(&mut self) {
        let tokens = &self.tree.tokens;
        if tokens.newest_key().is_none() {
            return;
        }
        let sequence = tokens.last_sequence;
        self.put(InodeId::ROOT, &Fact::LastToken { sequence });
        for key in tokens.keys().cloned() {
            self.put(InodeId::ROOT, &Fact::TokenKey { key });
        }
        for token in tokens.iter().cloned() {
            self.put(InodeId::ROOT, &Fact::Token { token });
        }
    }

    fn put_attributes_and_snapshots(&mut self, id: InodeId, inode: InodeRef<'a>) {
        if let Some(extras) = inode.shared_extras() {
            match self.last_extras.replace(extras) == Some(extras) {
                true => self.put(id, &Fact::SameExtras),
                false => self.put(
                    id,
                    &Fact::Extras {
                        extras: Extras::clone(extras),
                    },
                ),
            }
        }
        if let Some(key) = self.tree.key_of(inode) {
            self.put(id, &Fact::Key { key });
        }
        if let Some(record) = self.tree.retired.get(id) {
            self.put(id, &Fact::Retired { record });
        }
        if let Some(digests) = inode.digests(true) {
            self.put(id, &Fact::Digests { digests });
        }
        let snapshots = &self.tree.snapshots;
        if id == InodeId::ROOT && snapshots.next_id > 0 {
            self.put(
                id,
                &Fact::NextSnapshot {
                    id: snapshots.next_id,
                },
            );
        }
        if id == InodeId::ROOT {
            let policies = &self.tree.ec_policies;
            for info in policies.edited() {
                self.put(id, &Fact::Policy { info });
            }
            self.put_tokens();
            for key in self.tree.access_keys.all(AccessKeyId::default()).cloned() {
                self.put(id, &Fact::AccessKey { key });
            }
            for (name, record) in self.tree.node_records.iter() {
                let name = name.clone();
                self.put(id, &Fact::Node { name, record });
            }
            for (user, share) in self.tree.shares.iter() {
                let user = user.into();
                self.put(id, &Fact::Share { user, share });
            }
            for record in self.tree.buckets.starting_at("").cloned() {
                self.put(id, &Fact::Bucket { record });
            }
            if let Some(info) = self.tree.import {
                self.put(id, &Fact::Import { info });
            }
            for node in self.tree.hdfs_nodes.iter().cloned() {
                self.put(id, &Fact::HdfsNode { node });
            }
        }
        if inode.is_dir() && snapshots.is_allowed(id) {
            self.put(id, &Fact::Snapshottable);
            for snapshot in snapshots.list(id, "").cloned() {
                self.put(id, &Fact::Snapshot { snapshot });
            }
        }
        let Some(past) = snapshots.past(id) else {
            return;
        };
        for version in &past.versions {
            let (saved, mut record) = (version.inode.get(), Vec::new());
            put_inode(&mut record, 0, saved, "");
            let fact = Fact::Version {
                holder: version.holder,
                inode: record.into(),
                child_count: saved.child_count() as u64,
                extras: saved.shared_extras().map(|it| Extras::clone(it)),
                key: self.tree.key_of(saved),
                digests: saved.digests(true).map(Box::new),
            };
            self.put(id, &fact);
        }
        for entry in past.entries.iter().cloned() {
            self.put(id, &Fact::FormerEntry { entry });
        }
        if let Some(holder) = past.arrived_after {
            self.put(id, &Fact::ArrivedAfter { holder });
        }
        for block in past.blocks.iter().cloned() {
            let is_copy_source = past.copy_source == Some(block.block.id);
            self.put(
                id,
                &Fact::Block {
                    block,
                    is_copy_source,
                },
            );
        }
        if past.is_retained {
            let sweep = snapshots.sweeps.get(&id).cloned();
            self.put(id, &Fact::Retained { sweep });
        }
    }
}

pub(super) fn malformed(what: &'static str) -> ImageError {
    ImageError::Malformed {
        section: Section::Features,
        what,
    }
}

/// Adds a chunk's records to the tree. `check_snapshot_records` checks afterward that the
/// records fit together.
pub(super) fn load(
    tree: &mut Tree,
    chunk: Bytes,
    version: FormatVersion,
) -> Result<(), ImageError> {
    let mut input = Input::new(chunk, version);
    let mut last_extras = None;
    while input.remaining() > 0 {
        let id = InodeId::decode(&mut input).map_err(|_| malformed("inode ID"))?;
        let fact = Fact::decode(&mut input).map_err(|_| malformed("record"))?;
        let inode = tree.inode(id.0).ok_or(malformed("inode ID"))?;
        let (is_dir, parent) = (inode.is_dir(), InodeId(inode.parent()));
        let snapshots = &mut tree.snapshots;
        match fact {
            Fact::Extras { extras } => {
                last_extras = Some(Arc::new(extras));
                tree.set_extras(id, last_extras.clone());
            }
            Fact::SameExtras if last_extras.is_some() => tree.set_extras(id, last_extras.clone()),
            Fact::Key { key } if !is_dir && key.check().is_ok() => tree.set_key(id, Some(&key)),
            Fact::Digests { digests } if !is_dir => tree.set_digests(id, &digests),
            Fact::Retired { record } if id != InodeId::ROOT && tree.retired.get(id).is_none() => {
                tree.retired.insert(id, record);
            }
            Fact::Policy { info } => tree.ec_policies.put(info),
            Fact::Bucket { record } => tree.buckets.put(record),
            Fact::Import { info } => tree.import = Some(info),
            Fact::HdfsNode { node } => Arc::make_mut(&mut tree.hdfs_nodes).push(node),
            Fact::Node { name, record } => tree.node_records.put(&[name], record),
            Fact::Share { user, share } if share.is_valid() => tree.shares.set(&user, Some(share)),
            Fact::LastToken { sequence } => tree.tokens.last_sequence = sequence,
            Fact::TokenKey { key } => tree.tokens.insert_key(key),
            Fact::Token { token } if tree.tokens.can_insert(&token) => tree.tokens.insert(token),
            Fact::AccessKey { key } if tree.access_keys.get(key.info.id).is_none() => {
                tree.access_keys.insert(key)
            }
            Fact::NextSnapshot { id } => snapshots.next_id = id,
            Fact::Snapshottable if is_dir && !snapshots.is_allowed(id) => {
                snapshots.set_allowed(id, true)
            }
            Fact::Snapshot { snapshot }
                if snapshot.directory == id
                    && snapshot.id < snapshots.next_id
                    && snapshots.is_allowed(id)
                    && snapshots.get(snapshot.id).is_none()
                    && snapshots.named(id, &snapshot.name).is_none() =>
            {
                snapshots.insert(snapshot)
            }
            Fact::Version {
                holder,
                inode,
                child_count,
                extras,
                key,
                digests,
            } if child_count <= U48::MAX && key.as_ref().is_none_or(|it| it.check().is_ok()) => {
                let key = key.map(|key| tree.pack_key(&key));
                let mut record = Reader::new(Section::Features, &inode);
                record.number()?;
                let (saved, _) = record.inode(tree.owners().pairs().len())?;
                let current = tree.expect_inode(id).shared_extras();
                let share = |extras: Extras| {
                    current
                        .filter(|it| ***it == extras)
                        .cloned()
                        .unwrap_or_else(|| Arc::new(extras))
                };
                let inode = SavedInode::new(
                    saved,
                    child_count,
                    extras.map(share),
                    key,
                    digests.as_deref(),
                );
                tree.snapshots.add_version(id, Version { holder, inode });
            }
            Fact::FormerEntry { entry } => snapshots.add_entry(id, entry),
            Fact::ArrivedAfter { holder } => snapshots.set_arrived_after(id, Some(holder)),
            Fact::Block {
                block,
                is_copy_source,
            } if !is_dir && block.block.length.max(block.block.generation_stamp.0) <= U48::MAX => {
                snapshots.add_block(id, block, is_copy_source);
                tree.counts.blocks += 1;
            }
            Fact::Converted { converted }
                if converted.inode == id && tree.groups.can_insert(&converted) =>
            {
                tree.groups.insert(Arc::new(converted));
            }
            Fact::Verification {
                group,
                verification,
            } if group.id.is_grouped() => {
                tree.groups.record(group, Arc::new(verification));
            }
            Fact::Retained { sweep } => {
                snapshots.set_retained(id, parent, true);
                if let Some(sweep) = sweep {
                    snapshots.sweeps.insert_mut(id, sweep);
                }
            }
            Fact::Staged { file } if tree.staging.file(id).is_none() => {
                staging::add_file(tree, id, file);
            }
            Fact::Upload {
                spec,
                changed_ms,
                receipt,
            } if tree.staging.upload(spec.id).is_none() => {
                tree.staging.add_upload(Arc::new(spec), changed_ms, receipt);
            }
            Fact::Part { upload, part }
                if tree.staging.upload(upload).is_some() && tree.file(part.inode).is_some() =>
            {
                staging::add_part(tree, upload, part);
            }
            other => return Err(malformed(other.name())),
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "../../../../../wire/proto/tests/frozen/samples.rs"]
mod samples;

#[cfg(test)]
mod tests {
    extern crate std;

    use super::Fact;
    use super::samples::{RoundTrip, decode_all, round_trip};
    use crate::tree::retired::Size;

    #[test]
    fn fact_encodings_are_stable() {
        let types: [(_, RoundTrip); 2] =
            [("Fact", round_trip::<Fact>), ("Size", round_trip::<Size>)];
        let decoded = decode_all(include_str!("frozen_facts.txt"), &types);
        expect_test::expect_file!["frozen_facts.txt"].assert_eq(&decoded);
    }
}
