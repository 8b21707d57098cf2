//! How striped files differ from replicated ones. Each block of a striped file stands for a group,
//! and has the group's ID and data length. A `policy` of `None` means that the file is replicated.

use crate::inode_page::InodeRef;
use crate::path::Resolved;
use hadal_proto::erasure::{BlockGroup, EcPolicy};
use hadal_types::{Block, BlockId, U48};

/// Returns whether a file with this policy can have a block with this ID.
pub(crate) fn is_valid_id(policy: Option<EcPolicy>, id: BlockId) -> bool {
    id.split() == policy.map(|_| (id, 0))
}

/// Returns the number of data bytes that fit in one block of a file.
pub(crate) fn capacity(policy: Option<EcPolicy>, block_size: u64) -> u64 {
    (block_size * u64::from(policy.map_or(1, EcPolicy::data))).min(U48::MAX)
}

/// Returns the space that one replica of a full block takes, including parity.
pub(crate) fn reserved_bytes(policy: Option<EcPolicy>, block_size: u64) -> u64 {
    block_size * u64::from(policy.map_or(1, EcPolicy::width))
}

/// Returns the space that one replica of a block takes, including parity.
pub(crate) fn stored_bytes(policy: Option<EcPolicy>, block: Block) -> u64 {
    policy.map_or(block.length, |it| {
        BlockGroup::striped(block, it).stored_bytes()
    })
}

/// Returns the part of a block under construction that readers and snapshots may see. For a group,
/// that is whole stripes only: a reader pads a partial stripe with zeros, and would decode wrong
/// bytes from parity that covers what the writer added later.
pub(crate) fn stable_prefix(policy: Option<EcPolicy>, block: Block) -> Block {
    let partial = policy.map_or(0, |it| block.length % it.stripe_size());
    Block {
        length: block.length - partial,
        ..block
    }
}

impl InodeRef<'_> {
    /// Returns the inode's effective policy, given its parent's. Only directories inherit, because
    /// a file keeps the layout that it was created with.
    pub(crate) fn ec_policy_under(self, inherited: Option<EcPolicy>) -> Option<EcPolicy> {
        match self.extras() {
            extras if extras.layout.is_none() && self.is_dir() => inherited,
            extras => extras.ec_policy(),
        }
    }
}

impl Resolved<'_> {
    /// Returns the effective policy of the deepest inode on the path.
    pub(crate) fn ec_policy(&self) -> Option<EcPolicy> {
        self.last()
            .inode
            .ec_policy_under(self.inherited_ec_policy())
    }

    /// Like [`Self::ec_policy`], but also shows whether a directory was explicitly set to
    /// replication.
    pub(crate) fn layout(&self) -> Option<hadal_proto::erasure::FileLayout> {
        let last = self.last().inode;
        let mut ancestors = self.ancestors().iter().rev().filter(|_| last.is_dir());
        last.extras()
            .layout
            .or_else(|| ancestors.find_map(|it| it.inode.extras().layout))
    }

    /// Returns the policy that a new file at this path would get.
    pub(crate) fn inherited_ec_policy(&self) -> Option<EcPolicy> {
        // The count does not include the earlier versions of inodes that snapshots show.
        if self.tree.features.ec_policies == 0 && self.snapshot().is_none() {
            return None;
        }
        let ancestors = self.ancestors().iter();
        ancestors.fold(None, |inherited, it| it.inode.ec_policy_under(inherited))
    }
}
