//! The table of erasure coding groups.
//!
//! Every member of a group has an ordinary entry in its partition, so reports, digests and
//! deletions need no special cases. A member's entry has no replication factor, though, and its
//! partition makes no decisions about it. The partition only reports that the member has changed.
//! The editor then updates the group, and requests a review.

mod imported;
mod work;

pub(crate) use work::Job;

use crate::api::StoredBlock;
use crate::map::Counters;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_proto::erasure::{BlockGroup, Fingerprint, GroupHealth, GroupStats, Verification};
use hadal_proto::wire_enum;
use hadal_types::{Block, BlockId, Planted};
use work::GroupProgress;

wire_enum! {
    /// The phase of a converted group, which determines how its data blocks are protected.
    #[derive(Copy)]
    pub enum ConversionPhase {
        /// Replicas protect the data while the parity is being built and verified.
        0 => Encoding,
        /// Parity protects the data. Every member has one replica.
        1 => Encoded,
        /// Parity protects the data until the replicas have been restored.
        2 => Restoring,
    }
}

/// A set of member indices.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Indices(u16);

impl Indices {
    pub(crate) fn contains(self, index: u8) -> bool {
        self.0 & 1 << index != 0
    }

    pub(crate) fn set(&mut self, index: u8, is_included: bool) {
        self.0 = self.0 & !(1 << index) | u16::from(is_included) << index;
    }

    pub(crate) fn is_within(self, other: Self) -> bool {
        self.0 & !other.0 == 0
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }
}

impl FromIterator<u8> for Indices {
    fn from_iter<I: IntoIterator<Item = u8>>(indices: I) -> Self {
        Self(indices.into_iter().fold(0, |bits, index| bits | 1 << index))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Striped {
        is_complete: bool,
    },
    Converted {
        phase: ConversionPhase,
        /// The replication factor that the data blocks have outside the group.
        replication: u16,
        /// The data blocks that are kept only because the parity depends on them.
        orphans: Indices,
    },
}

/// A group changes only through [`Groups`], which keeps the counters correct.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) layout: BlockGroup,
    /// Caches [`BlockGroup::needed`], which takes a division per member.
    needed: u8,
    pub(crate) kind: Kind,
    /// The nonempty members that have a live replica. Data blocks that are replicated do not report
    /// their changes, so this is accurate only if [`Self::relies_on_parity`].
    pub(crate) live: Indices,
    /// The members from which a rebuild failed, if the group is [`GroupHealth::Inconsistent`].
    pub(crate) contradicting: Option<Indices>,
    pub(crate) has_corrupt: bool,
    pub(crate) is_badly_distributed: bool,
    /// Whether the group is in the queue of badly distributed blocks.
    pub(crate) is_spreading: bool,
    /// Whether the loss of a zone could make the group unreadable.
    pub(crate) is_exposed: bool,
    /// Whether the group is in [`Groups::flagged`].
    pub(crate) is_flagged: bool,
    /// The journaled fingerprints, and the version of the group that they describe.
    pub(crate) recorded: Option<(Block, Arc<Verification>)>,
}

impl Group {
    fn new(layout: BlockGroup, kind: Kind) -> Self {
        Self {
            needed: layout.needed() as u8,
            layout,
            kind,
            live: Indices::default(),
            contradicting: None,
            has_corrupt: false,
            is_badly_distributed: false,
            is_spreading: false,
            is_exposed: false,
            is_flagged: true,
            recorded: None,
        }
    }

    /// Returns how many members are needed to decode the rest.
    pub(crate) fn needed(&self) -> usize {
        debug_assert_eq!(usize::from(self.needed), self.layout.needed());
        self.needed.into()
    }

    /// Returns whether a nonempty member is not live.
    pub(crate) fn is_degraded(&self) -> bool {
        let members = self.needed() + usize::from(self.layout.policy.parity());
        self.live.len() < members
    }

    pub(crate) fn is_complete(&self) -> bool {
        !matches!(self.kind, Kind::Striped { is_complete: false })
    }

    pub(crate) fn phase(&self) -> Option<ConversionPhase> {
        match self.kind {
            Kind::Striped { .. } => None,
            Kind::Converted { phase, .. } => Some(phase),
        }
    }

    pub(crate) fn is_converting(&self) -> bool {
        self.phase()
            .is_some_and(|phase| phase != ConversionPhase::Encoded)
    }

    /// Returns whether the group counts as a block in place of its members.
    pub(crate) fn relies_on_parity(&self) -> bool {
        self.is_complete()
            && self.phase() != Some(ConversionPhase::Encoding)
            && self.layout.block.length > 0
    }

    /// Returns the replication factor that the data blocks must reach, if they are being restored.
    pub(crate) fn restores_to(&self) -> Option<usize> {
        match self.kind {
            Kind::Converted {
                phase: ConversionPhase::Restoring,
                replication,
                ..
            } => Some(replication.into()),
            _ => None,
        }
    }

    /// Returns the converted data blocks that a file still needs.
    pub(crate) fn owned(&self) -> Indices {
        let Kind::Converted { orphans, .. } = self.kind else {
            return Indices::default();
        };
        let data = 0..self.layout.converted.len() as u8;
        data.filter(|index| !orphans.contains(*index)).collect()
    }

    /// Returns whether enough members are live to read or decode all data that a file needs.
    pub(crate) fn is_safe(&self) -> bool {
        self.live.len() >= self.needed()
            || (!self.layout.is_striped() && self.owned().is_within(self.live))
    }

    /// Returns the member that represents the group in the replication queues.
    pub(crate) fn representative(&self) -> BlockId {
        self.layout.block.id.internal(self.layout.policy.data())
    }

    /// Iterates over the internal blocks that have an entry. Empty members lose theirs when the
    /// group becomes complete, unless the whole group is empty.
    pub(crate) fn internal_blocks(&self) -> impl Iterator<Item = Block> {
        let keeps_empty = !self.is_complete() || self.layout.block.length == 0;
        let all = (0..self.layout.policy.width()).map(|index| self.layout.member(index));
        all.skip(self.layout.converted.len())
            .filter(move |it| keeps_empty || it.length > 0)
    }

    pub(crate) fn verification(&self) -> Option<&Verification> {
        let (version, verification) = self.recorded.as_ref()?;
        (*version == self.layout.block).then_some(verification)
    }

    pub(crate) fn fingerprint(&self, index: u8) -> Option<Fingerprint> {
        self.verification()?.of(index)
    }

    pub(crate) fn is_verified(&self) -> bool {
        self.verification()
            .is_some_and(|it| it.covers(&self.layout))
    }

    /// Returns the group's condition if only the `available` members can be read.
    pub(crate) fn health(&self, available: Indices) -> GroupHealth {
        let needed = self.needed();
        let mut data = self.layout.members().take(needed);
        let lacks_unknown_data =
            data.any(|(index, _)| !available.contains(index) && self.fingerprint(index).is_none());
        match available.len() {
            _ if !self.is_complete() => GroupHealth::Unverified,
            count if count < needed => GroupHealth::Lost,
            _ if self.contradicting.is_some() => GroupHealth::Inconsistent,
            count if count == needed && lacks_unknown_data => GroupHealth::Unverifiable,
            _ if self.is_verified() => GroupHealth::Verified,
            _ => GroupHealth::Unverified,
        }
    }

    fn is_missing(&self) -> bool {
        self.relies_on_parity() && (self.contradicting.is_some() || !self.is_safe())
    }

    /// The part of [`Groups::count`] that depends on which members are live.
    fn count_live(&self, totals: &mut Counters, stats: &mut GroupStats, sign: i64) {
        if !self.relies_on_parity() {
            return;
        }
        let (is_missing, is_degraded) = (self.is_missing(), self.is_degraded());
        debug_assert_eq!(is_degraded, self.live.len() < self.layout.members().count());
        let is_safe = self.is_safe() && !(is_degraded && Planted::AwaitEveryMember.is_on());
        for (counter, applies) in [
            (&mut totals.safe, is_safe),
            (&mut totals.under, is_degraded),
            (&mut totals.missing, is_missing),
            (&mut stats.low_redundancy, is_degraded),
            (&mut stats.endangered, self.live.len() == self.needed()),
            (&mut stats.missing, is_missing),
        ] {
            *counter = counter.strict_add_signed(sign * i64::from(applies));
        }
    }
}

/// All groups. Each collection has at most one element per group or member.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    table: BTreeMap<BlockId, Group>,
    /// The group of each converted data block.
    of_converted: BTreeMap<BlockId, BlockId>,
    stats: GroupStats,
    /// The groups' contribution to the block counters.
    totals: Counters,
    /// The number of entries in the block map that are not blocks of a file.
    hidden_entries: u64,
    /// The number of groups in the queue of badly distributed blocks.
    spreading: u64,
    /// The number of groups with [`Group::is_exposed`].
    exposed: u64,
    /// The groups to review.
    changed: BTreeSet<BlockId>,
    /// The groups that may need work. Like the flags of blocks, this is maintained in every role.
    flagged: BTreeSet<BlockId>,
    /// The next group to visit in a scan of the flagged groups.
    scan: Option<BlockId>,
    /// Imported groups from this ID on are not queued for a parity check yet.
    next_imported: BlockId,
    /// The groups that may need an edit.
    to_journal: BTreeSet<BlockId>,
    progress: BTreeMap<BlockId, GroupProgress>,
    jobs: BTreeMap<BlockId, Job>,
    /// The jobs of an earlier term, whose transfer windows have yet to be released.
    abandoned: BTreeMap<BlockId, Job>,
    attempts: u64,
}

impl Groups {
    /// Returns the group that has this ID or a member with this ID.
    pub(crate) fn containing(&self, block: BlockId) -> Option<&Group> {
        let converted = self.of_converted.get(&block).copied();
        self.table
            .get(&converted.or_else(|| Some(block.split()?.0))?)
    }

    pub(crate) fn striped(&self, id: BlockId) -> Option<&Group> {
        let group = id.is_grouped().then(|| self.table.get(&id))?;
        group.filter(|group| group.layout.is_striped())
    }

    pub(crate) fn has_missing(&self) -> bool {
        self.stats.missing > 0
    }

    pub(crate) fn running_jobs(&self) -> u64 {
        self.jobs.len() as u64
    }

    /// Estimates the memory used, in bytes. The nodes of a B-tree are about two-thirds full.
    pub(crate) fn allocated(&self) -> usize {
        let converted = self.of_converted.len() * size_of::<(BlockId, BlockId, Block)>();
        (self.table.len() * size_of::<(BlockId, Group)>() + converted) * 3 / 2
    }

    /// Adds a group to the counters if `sign` is 1, or subtracts it if `sign` is -1.
    fn count(&mut self, id: BlockId, sign: i64) {
        let Some(group) = self.table.get(&id) else {
            return;
        };
        let (layout, stats, counts) = (&group.layout, &mut self.stats, group.relies_on_parity());
        group.count_live(&mut self.totals, stats, sign);
        for (counter, applies) in [
            (&mut self.totals.complete, counts),
            (&mut stats.striped, layout.is_striped()),
            (&mut stats.converted, !layout.is_striped()),
            (&mut stats.converting, group.is_converting()),
            (&mut stats.corrupt, group.has_corrupt),
            (&mut stats.badly_distributed, group.is_badly_distributed),
            (&mut self.spreading, group.is_spreading),
            (&mut self.exposed, group.is_exposed),
            (&mut stats.unverified, counts && !group.is_verified()),
        ] {
            *counter = counter.strict_add_signed(sign * i64::from(applies));
        }
        let hidden = match group.kind {
            Kind::Striped { .. } => group.internal_blocks().count() - 1,
            Kind::Converted { orphans, .. } => group.internal_blocks().count() + orphans.len(),
        };
        self.hidden_entries = self.hidden_entries.strict_add_signed(sign * hidden as i64);
    }

    /// Adds a group and returns the internal blocks that need entries.
    pub(crate) fn insert(&mut self, layout: BlockGroup, kind: Kind) -> Vec<Block> {
        let id = layout.block.id;
        self.of_converted
            .extend(layout.converted.iter().map(|block| (block.id, id)));
        // As with blocks, a duplicate in an image counts once.
        self.count(id, -1);
        self.table.insert(id, Group::new(layout, kind));
        self.flagged.insert(id);
        self.count(id, 1);
        self.internal_blocks(id)
    }

    /// Changes a group, if it exists, and keeps the counters correct.
    pub(crate) fn update(&mut self, id: BlockId, change: impl FnOnce(&mut Group)) {
        self.count(id, -1);
        if let Some(group) = self.table.get_mut(&id) {
            change(group);
            group.needed = group.layout.needed() as u8;
            if !core::mem::replace(&mut group.is_flagged, true) {
                self.flagged.insert(id);
            }
        }
        self.count(id, 1);
    }

    /// Records whether a member is live. A restart does this for every member, so it is much
    /// cheaper than [`Self::update`].
    pub(crate) fn set_live(&mut self, id: BlockId, index: u8, is_live: bool) -> &Group {
        let group = self.table.get_mut(&id).expect("the member has a group");
        group.count_live(&mut self.totals, &mut self.stats, -1);
        group.live.set(index, is_live);
        // A standby does no reviews, so it would otherwise never notice.
        group
            .contradicting
            .take_if(|tried| is_live && !tried.contains(index));
        group.count_live(&mut self.totals, &mut self.stats, 1);
        if !core::mem::replace(&mut group.is_flagged, true) {
            self.flagged.insert(id);
        }
        group
    }

    pub(crate) fn set_flag(&mut self, id: BlockId, is_flagged: bool) {
        if let Some(group) = self.table.get_mut(&id) {
            group.is_flagged = is_flagged;
            if is_flagged {
                self.flagged.insert(id);
            } else {
                self.flagged.remove(&id);
            }
        }
    }

    pub(crate) fn internal_blocks(&self, id: BlockId) -> Vec<Block> {
        self.table
            .get(&id)
            .into_iter()
            .flat_map(Group::internal_blocks)
            .collect()
    }

    /// Returns the IDs of a block's entries. A striped group has one per member.
    pub(crate) fn entries_of(&self, block: BlockId) -> impl Iterator<Item = BlockId> {
        let width = self.striped(block).map_or(1, |it| it.layout.policy.width());
        (0..width).map(move |index| block.internal(index))
    }

    /// Returns the number of parity blocks if `id` is a striped group, and otherwise 0.
    pub(crate) fn parity_of(&self, id: BlockId) -> usize {
        let group = self.striped(id);
        group.map_or(0, |it| it.layout.policy.parity().into())
    }

    /// Turns the record of a striped group's first member, which shares the group's ID, into a
    /// record for the whole group.
    pub(crate) fn as_stored_group(&self, stored: StoredBlock) -> StoredBlock {
        self.striped(stored.block.id)
            .map_or(stored, |group| StoredBlock {
                block: group.layout.block,
                replication: group.internal_blocks().count() as u16,
                live: group.live.len() as u16,
                ..stored
            })
    }

    pub(crate) fn is_in_missing_group(&self, member: BlockId) -> bool {
        self.containing(member).is_some_and(|it| it.is_missing())
    }

    /// Returns whether a member's entry should be listed as a missing block.
    pub(crate) fn is_missing_member(&self, block: BlockId) -> bool {
        let group = self.containing(block).filter(|it| it.is_missing());
        group.is_some_and(|group| match (group.kind, group.layout.index_of(block)) {
            (Kind::Converted { .. }, Some(index)) => {
                group.owned().contains(index) && !group.live.contains(index)
            }
            (_, index) => index == Some(0),
        })
    }

    pub(crate) fn remove(&mut self, id: BlockId) {
        debug_assert!(!self.jobs.contains_key(&id), "{id} still has a job");
        self.progress.remove(&id);
        self.flagged.remove(&id);
        self.count(id, -1);
        for block in self
            .table
            .remove(&id)
            .iter()
            .flat_map(|it| &it.layout.converted)
        {
            self.of_converted.remove(&block.id);
        }
    }

    pub(crate) fn get(&self, id: BlockId) -> Option<&Group> {
        self.table.get(&id)
    }

    /// Returns a group that is known to exist.
    pub(crate) fn group(&self, id: BlockId) -> &Group {
        &self.table[&id]
    }

    /// Returns the group of a converted data block.
    pub(crate) fn of_converted(&self, block: BlockId) -> Option<BlockId> {
        self.of_converted.get(&block).copied()
    }

    pub(crate) fn totals(&self) -> Counters {
        self.totals
    }

    pub(crate) fn stats(&self) -> GroupStats {
        self.stats
    }

    pub(crate) fn hidden_entries(&self) -> u64 {
        self.hidden_entries
    }

    pub(crate) fn exposed(&self) -> u64 {
        self.exposed
    }

    pub(crate) fn spreading(&self) -> u64 {
        self.spreading
    }
}
