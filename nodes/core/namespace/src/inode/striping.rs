//! How striped files differ from replicated ones. Each block of a striped file stands for a group,
//! and has the group's ID and data length. A `policy` of `None` means that the file is replicated.

use hadal_proto::erasure::{BlockGroup, EcPolicy};
use hadal_types::{Block, BlockId, U48};

/// Returns whether a file with this policy can have a block with this ID.
pub(crate) fn is_valid_id(policy: Option<EcPolicy>, id: BlockId) -> bool {
    id.split() == policy.map(|_| (id, 0))
}

/// Returns the number of data bytes that fit in one block of a file.
pub fn capacity(policy: Option<EcPolicy>, block_size: u64) -> u64 {
    (block_size * u64::from(policy.map_or(1, EcPolicy::data))).min(U48::MAX)
}

/// Returns the space that one replica of a full block takes, including parity.
pub fn reserved_bytes(policy: Option<EcPolicy>, block_size: u64) -> u64 {
    block_size * u64::from(policy.map_or(1, EcPolicy::width))
}

/// Returns the space that one replica of a block takes, including parity.
pub fn stored_bytes(policy: Option<EcPolicy>, block: Block) -> u64 {
    policy.map_or(block.length, |it| {
        BlockGroup::striped(block, it).stored_bytes()
    })
}

/// Returns the part of a block under construction that readers and snapshots may see. For a group,
/// that is whole stripes only: a reader pads a partial stripe with zeros, and would decode wrong
/// bytes from parity that covers what the writer added later.
pub fn stable_prefix(policy: Option<EcPolicy>, block: Block) -> Block {
    let partial = policy.map_or(0, |it| block.length % it.stripe_size());
    Block {
        length: block.length - partial,
        ..block
    }
}
