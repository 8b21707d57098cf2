//! Groups, their members, and what is known about their contents.

use super::policy::EcPolicy;
use crate::client::ReplicaTarget;
use crate::{wire_enum, wire_struct};
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, WriterCrc};

wire_struct! {
    /// Defines the members of a group. An empty data block is not stored. For coding, every data
    /// block is padded with zeros to the length of the parity blocks.
    pub struct BlockGroup {
        /// The group's ID, the generation stamp of its internal blocks, and its data length.
        pub block: Block,
        /// The policy. A converted group does not use the cell size.
        pub policy: EcPolicy,
        /// The data blocks of a converted group, of which there are at most k. Empty for a striped
        /// group, whose data blocks are internal blocks.
        pub converted: Vec<Block>,
    }
}

impl BlockGroup {
    /// Returns the group that `block` stands for in a striped file.
    #[must_use]
    pub const fn striped(block: Block, policy: EcPolicy) -> Self {
        Self {
            block,
            policy,
            converted: Vec::new(),
        }
    }

    /// Returns whether the group is striped rather than converted.
    #[must_use]
    pub fn is_striped(&self) -> bool {
        self.converted.is_empty()
    }

    /// Returns the member at `index`, which may be empty.
    #[must_use]
    pub fn member(&self, index: u8) -> Block {
        let length = match self.converted.get(usize::from(index)) {
            Some(block) => return *block,
            None if self.is_striped() => self.policy.internal_length(self.block.length, index),
            None if index < self.policy.data() => 0,
            None => self
                .converted
                .iter()
                .fold(0, |longest, it| longest.max(it.length)),
        };
        Block {
            id: self.block.id.internal(index),
            length,
            ..self.block
        }
    }

    /// Iterates over the members that are not empty, along with their indices.
    pub fn members(&self) -> impl Iterator<Item = (u8, Block)> + Clone {
        let all = (0..self.policy.width()).map(|index| (index, self.member(index)));
        all.filter(|(_, member)| member.length > 0)
    }

    /// Returns the index of the member with the given ID.
    #[must_use]
    pub fn index_of(&self, id: BlockId) -> Option<u8> {
        // `member` would also compute each length, which takes divisions.
        (0..self.policy.width()).find(|index| match self.converted.get(usize::from(*index)) {
            Some(block) => block.id == id,
            None => self.block.id.internal(*index) == id,
        })
    }

    /// Returns how many members are needed to decode the rest. This is less than k if some data
    /// blocks are empty.
    #[must_use]
    pub fn needed(&self) -> usize {
        (0..self.policy.data())
            .filter(|index| self.member(*index).length > 0)
            .count()
    }

    /// Returns the total length of all members, including parity.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.members()
            .fold(0, |sum, (_, member)| sum.saturating_add(member.length))
    }
}

wire_struct! {
    /// A member's CRC and checksum settings, which a rebuilt replica must reproduce.
    #[derive(Copy)]
    pub struct Fingerprint {
        /// The CRC32C of the whole block.
        pub crc: u32,
        /// Data bytes per stored checksum.
        pub bytes_per_checksum: u32,
        /// The settings that determine the block's part of HDFS's file checksum.
        pub writer_crc: Option<WriterCrc>,
    }
}

wire_struct! {
    /// What is known about the contents of a group. Data blocks are correct by definition, so
    /// their fingerprints are recorded as soon as they are written. Parity fingerprints are
    /// recorded only after the parity has been checked.
    #[derive(Default)]
    pub struct Verification {
        /// The fingerprints by index. Unknown fingerprints at the end may be omitted.
        pub fingerprints: Vec<Option<Fingerprint>>,
    }
}

impl Verification {
    /// Returns a member's fingerprint, if it is known.
    #[must_use]
    pub fn of(&self, index: u8) -> Option<Fingerprint> {
        *self.fingerprints.get(usize::from(index))?
    }

    /// Returns whether every member of `group` is known to match the others.
    #[must_use]
    pub fn covers(&self, group: &BlockGroup) -> bool {
        (0..group.policy.width())
            .all(|index| self.of(index).is_some() || group.member(index).length == 0)
    }
}

wire_struct! {
    /// A replica of a member, or the target for a new one.
    pub struct LocatedMember {
        /// The member's index in its group.
        pub index: u8,
        /// The DataNode and storage.
        pub target: ReplicaTarget,
    }
}

wire_enum! {
    /// The condition of a group, for operators.
    #[derive(Copy)]
    pub enum GroupHealth {
        /// The parity has not been checked yet.
        0 => Unverified,
        /// The parity has been checked against the data.
        1 => Verified,
        /// A data block is lost, and there is no way to verify a replacement. The
        /// remaining members are replicated instead.
        2 => Unverifiable,
        /// A data block is lost, and the parity is known to decode to the wrong bytes. Readers are
        /// not given the parity blocks.
        3 => Inconsistent,
        /// Too few members are left to decode the group.
        4 => Lost,
    }
}

wire_struct! {
    /// A group and the locations of its members.
    pub struct LocatedGroup {
        /// The group's layout.
        pub group: BlockGroup,
        /// The good replicas, sorted by index, and best first if a member has several. For an open
        /// group, these are the writer's targets.
        pub members: Vec<LocatedMember>,
        /// The group's condition.
        pub health: GroupHealth,
    }
}
