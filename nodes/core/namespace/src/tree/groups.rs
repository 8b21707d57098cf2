//! What the namespace records about erasure coding groups: which blocks have been converted, and
//! what is known about each group's contents. The namesystem's `README.md` describes the phases.
//!
//! Files list only their data blocks, so converting a file changes neither its inode nor its
//! snapshots.

use super::Tree;
use super::effect::{Effect, GroupEffect};
use super::usage::Amount;
use crate::inode::FileRef;
use crate::radix::{Radix, Sparse};
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_blocks::ConversionPhase;
use hadal_proto::erasure::{BlockGroup, Verification};
use hadal_proto::wire_struct;
use hadal_types::{Block, BlockId, InodeId, U48};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

wire_struct! {
    /// A group that adds parity to some of a file's blocks.
    #[allow(missing_docs)]
    pub struct ConvertedGroup {
        /// The file that owns every data block except the orphans.
        pub inode: InodeId,
        pub group: BlockGroup,
        pub phase: ConversionPhase,
        /// One bit for each data block that has left the file, but is kept because the others
        /// cannot be decoded without it.
        pub orphaned: u16,
    }
}

impl ConvertedGroup {
    /// Returns the group's own ID, which no file lists.
    pub fn id(&self) -> BlockId {
        self.group.block.id
    }

    fn data_blocks(&self, mask: u16) -> impl Iterator<Item = Block> {
        let blocks = self.group.converted.iter().enumerate();
        blocks.filter_map(move |(index, block)| (mask & (1 << index) != 0).then_some(*block))
    }

    pub(crate) fn orphans(&self) -> impl Iterator<Item = Block> {
        self.data_blocks(self.orphaned)
    }

    /// Iterates over the data blocks that the file still owns. There is at least one.
    pub fn owned(&self) -> impl Iterator<Item = Block> {
        self.data_blocks(!self.orphaned)
    }

    /// Returns whether `block` stands for the group in a pass over the file's blocks.
    pub(crate) fn starts_with(&self, block: BlockId) -> bool {
        self.owned().next().is_some_and(|first| first.id == block)
    }

    /// Returns the bytes that are not charged as replicas.
    pub fn encoded(&self) -> EncodedBytes {
        match self.phase {
            ConversionPhase::Encoded => EncodedBytes {
                data: self.group.block.length,
                stored: self.group.stored_bytes(),
            },
            ConversionPhase::Encoding | ConversionPhase::Restoring => EncodedBytes::default(),
        }
    }

    fn heap_bytes(&self) -> usize {
        let per_block = size_of::<Block>() + size_of::<BlockId>();
        ARC_BYTES + size_of::<Self>() + self.group.converted.len() * per_block
    }
}

/// The pointer and the two reference counts of an [`Arc`].
const ARC_BYTES: usize = 3 * size_of::<usize>();

/// The sizes of groups whose extra replicas have been dropped.
#[derive(Clone, Copy, Default)]
pub struct EncodedBytes {
    data: u64,
    /// The data plus the parity.
    pub stored: u64,
}

impl EncodedBytes {
    /// Returns how much more space the data would use as replicas.
    pub fn savings(self, replication: u16) -> Amount {
        Amount::replicas(self.data, replication) - Amount::in_groups(self.stored)
    }
}

/// The totals of one file's converted groups.
#[derive(Clone, Copy, Default)]
struct FileTotals {
    groups: usize,
    encoded: EncodedBytes,
}

/// A verification, and the generation stamp and length of the group that it applies to.
#[derive(Clone)]
pub(crate) struct VerificationRecord {
    pub(crate) group: Block,
    pub(crate) verification: Arc<Verification>,
}

impl VerificationRecord {
    fn heap_bytes(&self) -> usize {
        let fingerprints = size_of_val(self.verification.fingerprints.as_slice());
        size_of::<Block>() + ARC_BYTES + size_of::<Verification>() + fingerprints
    }
}

/// The tables of groups. Like the rest of the tree, they are cheap to clone.
#[derive(Clone, Default)]
pub struct Groups {
    // Groups are keyed by `BlockId::serial`, which fills the pages more densely than their IDs.
    converted: Radix<Sparse<Arc<ConvertedGroup>>>,
    pub(crate) verifications: Radix<Sparse<VerificationRecord>>,

    // The remaining fields are derived, so images do not store them.
    /// The converted group of each data block.
    members: Radix<Sparse<BlockId>>,
    /// The same for legacy IDs, each of which would need several kilobytes of radix nodes.
    legacy_members: RedBlackTreeMapSync<BlockId, BlockId>,
    files: Radix<Sparse<FileTotals>>,
    /// The groups whose parity is still being built, oldest first.
    pub encoding: RedBlackTreeSetSync<BlockId>,
    /// The approximate memory used by the tables.
    pub(crate) heap_bytes: usize,
}

/// Lookups.
impl Groups {
    /// Returns whether nothing is recorded about any group.
    pub fn is_empty(&self) -> bool {
        self.heap_bytes == 0
    }

    /// Looks up a converted group by its own ID.
    pub fn get(&self, group: BlockId) -> Option<&Arc<ConvertedGroup>> {
        self.converted.get(group.serial().0)
    }

    /// Returns the converted group that a data block belongs to.
    pub fn containing(&self, block: BlockId) -> Option<&Arc<ConvertedGroup>> {
        let group = match block.is_legacy() {
            true => self.legacy_members.get(&block),
            false => self.members.get(block.0),
        };
        self.get(*group?)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<ConvertedGroup>> {
        self.converted.range(0).map(|(_, converted)| converted)
    }

    pub(crate) fn verification(&self, group: BlockId) -> Option<&VerificationRecord> {
        self.verifications.get(group.serial().0)
    }

    /// Returns whether any version of a file has a converted group.
    pub fn has_converted(&self, file: InodeId) -> bool {
        self.files.get(file.0).is_some()
    }

    /// Returns the totals for all versions of a file.
    pub fn encoded(&self, file: InodeId) -> EncodedBytes {
        self.files
            .get(file.0)
            .map(|it| it.encoded)
            .unwrap_or_default()
    }

    /// Returns the totals for one version of a file. A version that has only some of a group's data
    /// still depends on all of its parity.
    pub(crate) fn encoded_in(&self, version: FileRef<'_>) -> EncodedBytes {
        let mut total = EncodedBytes::default();
        for block in version.blocks.iter() {
            if let Some(converted) = self.containing(block.id)
                && converted.phase == ConversionPhase::Encoded
            {
                total.data += block.length;
                total.stored += block.length;
                if converted.starts_with(block.id) {
                    let whole = converted.encoded();
                    total.stored += whole.stored - whole.data;
                }
            }
        }
        total
    }

    /// Returns whether a group is well-formed and shares no ID with the existing groups.
    pub(crate) fn can_insert(&self, converted: &ConvertedGroup) -> bool {
        let (group, blocks) = (&converted.group, &converted.group.converted);
        let is_free = |block: &Block| {
            (1..=U48::MAX).contains(&block.length)
                && block.generation_stamp.0 <= U48::MAX
                && !block.id.is_grouped()
                && self.containing(block.id).is_none()
        };
        matches!(converted.id().split(), Some((_, 0)))
            && self.get(converted.id()).is_none()
            && blocks.len() <= usize::from(group.policy.data())
            && blocks.iter().all(is_free)
            && blocks.iter().map(|it| it.length).sum::<u64>() == group.block.length
            && converted.owned().next().is_some()
            && (converted.orphaned == 0 || converted.phase == ConversionPhase::Restoring)
    }
}

/// Changes. The caller must charge the resulting change in the file's usage.
impl Groups {
    pub(crate) fn insert(&mut self, converted: Arc<ConvertedGroup>) {
        let (id, encoded) = (converted.id(), converted.encoded());
        for block in &converted.group.converted {
            if block.id.is_legacy() {
                self.legacy_members.insert_mut(block.id, id);
            } else {
                self.members.insert(block.id.0, id);
            }
        }
        let mut totals = self
            .files
            .get(converted.inode.0)
            .copied()
            .unwrap_or_default();
        totals.groups += 1;
        totals.encoded.data += encoded.data;
        totals.encoded.stored += encoded.stored;
        self.files.insert(converted.inode.0, totals);
        if converted.phase == ConversionPhase::Encoding {
            self.encoding.insert_mut(id);
        }
        self.heap_bytes += converted.heap_bytes();
        self.converted.insert(id.serial().0, converted);
    }

    /// Undoes [`Self::insert`].
    fn take(&mut self, id: BlockId) -> Arc<ConvertedGroup> {
        let converted = self.converted.remove(id.serial().0);
        let converted = converted.unwrap_or_else(|| panic!("{id} is not a converted group"));
        for block in &converted.group.converted {
            if block.id.is_legacy() {
                self.legacy_members.remove_mut(&block.id);
            } else {
                self.members.remove(block.id.0);
            }
        }
        let encoded = converted.encoded();
        let totals = self
            .files
            .get_mut(converted.inode.0)
            .expect("the file has this group");
        totals.groups -= 1;
        totals.encoded.data -= encoded.data;
        totals.encoded.stored -= encoded.stored;
        if totals.groups == 0 {
            self.files.remove(converted.inode.0);
        }
        if converted.phase == ConversionPhase::Encoding {
            self.encoding.remove_mut(&id);
        }
        self.heap_bytes -= converted.heap_bytes();
        converted
    }

    fn update(&mut self, id: BlockId, change: impl FnOnce(&mut ConvertedGroup)) {
        let mut converted = self.take(id);
        change(Arc::make_mut(&mut converted));
        self.insert(converted);
    }

    pub(crate) fn record(&mut self, group: Block, verification: Arc<Verification>) {
        self.forget_verification(group.id);
        let record = VerificationRecord {
            group,
            verification,
        };
        self.heap_bytes += record.heap_bytes();
        self.verifications.insert(group.id.serial().0, record);
    }

    fn forget_verification(&mut self, group: BlockId) {
        if let Some(record) = self.verifications.remove(group.serial().0) {
            self.heap_bytes -= record.heap_bytes();
        }
    }

    /// Moves a group to the next phase.
    pub(crate) fn advance(
        &mut self,
        group: BlockId,
        phase: ConversionPhase,
        effects: &mut Vec<Effect>,
    ) {
        use ConversionPhase::{Encoded, Encoding, Restoring};
        self.update(group, |converted| {
            let old = core::mem::replace(&mut converted.phase, phase);
            assert!(
                matches!((old, phase), (Encoding, Encoded) | (Encoded, Restoring)),
                "{group} cannot go from {old:?} to {phase:?}"
            );
        });
        effects.push(Effect::Group(GroupEffect::Phase { group, phase }));
    }

    /// Removes a converted group, and frees its parity and its orphans.
    pub(crate) fn dissolve(&mut self, id: BlockId, effects: &mut Vec<Effect>) {
        // A deleted file releases its blocks one by one. Spare the block manager a restore that
        // ends within the same edit.
        while let Some(Effect::Group(
            GroupEffect::Phase { group, .. } | GroupEffect::Orphaned { group, .. },
        )) = effects.last()
            && *group == id
        {
            effects.pop();
        }
        let converted = self.take(id);
        self.forget_verification(id);
        effects.push(Effect::Group(GroupEffect::Dissolved { group: id }));
        effects.extend(
            converted
                .orphans()
                .map(|it| Effect::Removed { block: it.id }),
        );
    }

    /// Frees a block that no version of its file needs anymore, unless its group still needs it.
    /// Every block that leaves the namespace passes through here.
    pub(crate) fn release(&mut self, block: BlockId, effects: &mut Vec<Effect>) {
        if block.is_grouped() {
            self.forget_verification(block);
        } else if let Some(converted) = self.containing(block) {
            let (group, phase) = (converted.id(), converted.phase);
            if phase != ConversionPhase::Encoding && converted.owned().count() > 1 {
                let index = converted
                    .group
                    .index_of(block)
                    .expect("the block is a member");
                if phase == ConversionPhase::Encoded {
                    self.advance(group, ConversionPhase::Restoring, effects);
                }
                // No index depends on this field, so it can change in place.
                let converted = self
                    .converted
                    .get_mut(group.serial().0)
                    .expect("found above");
                Arc::make_mut(converted).orphaned |= 1 << index;
                effects.push(Effect::Group(GroupEffect::Orphaned { group, block }));
                return;
            }
            self.dissolve(group, effects);
        }
        effects.push(Effect::Removed { block });
    }
}

impl Tree {
    /// Iterates over the converted groups of all versions of a file.
    pub fn groups_of(&self, id: InodeId) -> impl Iterator<Item = &Arc<ConvertedGroup>> {
        let blocks = self.groups.has_converted(id).then(|| self.owned_blocks(id));
        blocks.into_iter().flatten().filter_map(move |block| {
            let converted = self.groups.containing(block.id)?;
            converted.starts_with(block.id).then_some(converted)
        })
    }

    /// Iterates over the verification records of a file's striped or converted groups.
    pub(crate) fn verifications_of(
        &self,
        id: InodeId,
    ) -> impl Iterator<Item = &VerificationRecord> {
        let striped = self
            .owned_blocks(id)
            .map(|it| it.id)
            .take_while(|it| it.is_grouped());
        let groups = striped.chain(self.groups_of(id).map(|it| it.id()));
        groups.filter_map(move |group| self.groups.verification(group))
    }

    /// Hands a file's groups to `target`, just before a concat moves the blocks.
    pub(crate) fn move_groups(
        &mut self,
        source: InodeId,
        target: InodeId,
        effects: &mut Vec<Effect>,
    ) {
        if !self.groups.has_converted(source) {
            return;
        }
        // The source may still hold blocks for a deleted snapshot. Left for a later edit to free,
        // they would make a group span two files.
        self.free_retained_blocks(source, effects);
        let groups: Vec<BlockId> = self.groups_of(source).map(|it| it.id()).collect();
        let mut orphans = Vec::new();
        for group in groups {
            self.groups.update(group, |converted| {
                converted.inode = target;
                orphans.extend(converted.orphans().map(|it| it.id));
            });
        }
        effects.push(Effect::Moved {
            blocks: orphans,
            inode: target,
        });
    }

    /// Returns whether the files own exactly the blocks that their converted groups expect.
    pub(crate) fn groups_match_files(&self) -> bool {
        let mut found = 0;
        for (id, _) in self.groups.files.range(0) {
            for block in self.owned_blocks(InodeId(id)) {
                if let Some(converted) = self.groups.containing(block.id) {
                    if converted.inode.0 != id || !converted.owned().any(|it| it == block) {
                        return false;
                    }
                    found += 1;
                }
            }
        }
        self.groups
            .all()
            .map(|it| it.owned().count())
            .sum::<usize>()
            == found
    }

    /// Returns whether a verification record has outlived its group. This visits the whole tree.
    pub(crate) fn has_leaked_verification(&self) -> bool {
        let needed = self.entries().flat_map(|it| self.verifications_of(it.id));
        needed.count() != self.groups.verifications.range(0).count()
    }
}
