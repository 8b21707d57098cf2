//! Group lookups for readers, writers and operators.

use super::{ConversionPhase, Kind};
use crate::{BlockManager, StoredBlock};
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::client::LocatedBlock;
use hadal_proto::datanode::Response;
use hadal_proto::erasure::{GroupHealth, LocatedGroup, LocatedMember};
use hadal_types::{BlockId, Planted, mix, partition_of};

impl BlockManager {
    pub(super) fn located_member(&self, index: u8, storage: u32) -> LocatedMember {
        LocatedMember {
            index,
            target: self.nodes.target(storage),
        }
    }

    /// Locates the group that has this ID or a member with this ID.
    #[must_use]
    pub fn locate_group(&self, block: BlockId) -> Option<LocatedGroup> {
        let group = self.groups.containing(block)?;
        let policy = group.layout.policy;
        let mut members = Vec::new();
        for index in 0..policy.width() {
            let located = self.locate_entry(group.layout.member(index).id, None);
            let targets = located
                .into_iter()
                .filter(|it| !it.corrupt)
                .flat_map(|it| it.locations);
            members.extend(targets.map(|target| LocatedMember { index, target }));
        }
        let health = group.health(members.iter().map(|it| it.index).collect());
        if group.contradicting.is_some() {
            members.retain(|it| it.index < policy.data());
        }
        Some(LocatedGroup {
            group: group.layout.clone(),
            members,
            health,
        })
    }

    /// Responds to a DataNode that has to decode `member`.
    pub(crate) fn group_for_decoding(&self, member: BlockId) -> Response {
        let group = self.groups.containing(member);
        let usable =
            group.filter(|it| it.is_complete() && it.phase() != Some(ConversionPhase::Encoding));
        match usable.zip(self.locate_group(member)) {
            Some((group, located)) => Response::Group {
                located: Box::new(located),
                verification: group.verification().cloned().unwrap_or_default(),
            },
            None => Response::Done,
        }
    }

    /// Adds what a reader must know about the block's group, if it has one.
    pub(crate) fn add_group_locations(&self, located: &mut LocatedBlock) {
        let id = located.block.id;
        let Some(group) = self.groups.containing(id) else {
            return;
        };
        let Some(found) = self.locate_group(id) else {
            return;
        };
        let is_readable = !matches!(found.health, GroupHealth::Lost | GroupHealth::Inconsistent);
        if self.groups.striped(id).is_some() {
            let corrupt = group.internal_blocks().filter_map(|it| {
                self.partitions[partition_of(it.id)]
                    .corrupt
                    .get(&mix(it.id))
            });
            located.corrupt_replicas = corrupt.flatten().count().try_into().unwrap_or(u16::MAX);
            located.corrupt =
                !is_readable && (group.contradicting.is_some() || located.corrupt_replicas > 0);
            located.block = group.layout.block;
            located.locations = found.members.iter().map(|it| it.target.clone()).collect();
            located.group = Some(Box::new(found));
        } else if is_readable
            && group
                .phase()
                .is_some_and(|it| it != ConversionPhase::Encoding)
        {
            if core::mem::take(&mut located.corrupt) {
                located.locations.clear();
            }
            // A DataNode is listed for minutes after it dies. With m more DataNodes that can decode
            // the block, the reader finds one that is alive whenever decoding is possible. They
            // must not all be on one rack, because a group with spares can survive the loss of a
            // rack that has more than m of its DataNodes.
            let foreign = self.foreign_nodes(id);
            let would_decode = |member: &LocatedMember| {
                let mut foreign = foreign.iter();
                foreign.all(|it| self.nodes.node(*it).uuid != member.target.datanode)
            };
            for member in found.members.into_iter().rev().filter(would_decode) {
                let is_listed = located
                    .locations
                    .iter()
                    .any(|it| it.datanode == member.target.datanode);
                let listed = &located.locations;
                let is_second_rack = listed
                    .iter()
                    .all(|it| it.rack == listed[0].rack && it.rack != member.target.rack);
                let has_too_few = listed.len() <= group.layout.policy.parity().into();
                if !is_listed && (has_too_few || is_second_rack) {
                    located.locations.push(member.target);
                }
            }
        }
    }

    /// Returns the IDs of a block's entries. A striped group has one per member.
    pub(crate) fn entries_of(&self, block: BlockId) -> impl Iterator<Item = BlockId> {
        let width = self
            .groups
            .striped(block)
            .map_or(1, |it| it.layout.policy.width());
        (0..width).map(move |index| block.internal(index))
    }

    /// Turns the record of a striped group's first member, which shares the group's ID, into a
    /// record for the whole group.
    pub(crate) fn as_stored_group(&self, stored: StoredBlock) -> StoredBlock {
        self.groups
            .striped(stored.block.id)
            .map_or(stored, |group| StoredBlock {
                block: group.layout.block,
                replication: group.internal_blocks().count() as u16,
                live: group.live.len() as u16,
                ..stored
            })
    }

    /// Returns whether a writer may move on from a block. A striped group must be able to survive
    /// the loss of a DataNode, whereas HDFS requires only that it can be decoded.
    #[must_use]
    pub fn has_redundancy(&self, block: BlockId) -> bool {
        let survives_loss = self.groups.striped(block).is_none_or(|group| {
            let needed = group.layout.needed();
            let mirrored = group
                .layout
                .members()
                .filter(|(_, it)| self.entry(it.id).is_some_and(|entry| entry.count > 1));
            group.live.len() > needed || mirrored.count() >= needed
        });
        self.is_complete(block) && (survives_loss || Planted::CloseWithoutRedundancy.is_on())
    }

    pub(crate) fn is_in_missing_group(&self, member: BlockId) -> bool {
        self.groups
            .containing(member)
            .is_some_and(|it| it.is_missing())
    }

    /// Returns whether a member's entry should be listed as a missing block.
    pub(crate) fn is_missing_member(&self, block: BlockId) -> bool {
        let group = self.groups.containing(block).filter(|it| it.is_missing());
        group.is_some_and(|group| match (group.kind, group.layout.index_of(block)) {
            (Kind::Converted { .. }, Some(index)) => {
                group.owned().contains(index) && !group.live.contains(index)
            }
            (_, index) => index == Some(0),
        })
    }

    /// Returns whether a member's group can be read from DataNodes that are in service.
    pub(crate) fn is_group_served(&self, member: BlockId) -> bool {
        self.groups.containing(member).is_some_and(|group| {
            let survey = self.survey(group);
            group.is_complete()
                && group.contradicting.is_none()
                && survey.having(|it| self.nodes.is_serving(it)).len() >= survey.needed
        })
    }

    /// Returns the storages of the other members of a block's group, or `None` if the group needs
    /// work and the balancer must leave it alone.
    pub(crate) fn settled_siblings(&self, block: BlockId) -> Option<Vec<u32>> {
        let Some(group) = self.groups.containing(block) else {
            return Some(Vec::new());
        };
        let survey = self.survey(group);
        let is_settled = !group.is_converting()
            && survey.members.iter().all(|it| {
                it.replicas.len() == 1
                    && it
                        .keeper
                        .is_some_and(|keeper| self.nodes.is_dependable(keeper))
            });
        let index = group.layout.index_of(block).filter(|_| is_settled)?;
        Some(survey.siblings(index).collect())
    }
}
