//! The on-disk formats, and where each byte of a replica is stored.

pub(crate) mod damage;
pub(crate) mod format;
pub(crate) mod geometry;
pub(crate) mod identity;
pub(crate) mod label;
pub(crate) mod packed;

use hadal_types::BlockId;

/// Parses `blk_ID`, exactly as the store spells it in file names.
pub(crate) fn parse_block_name(name: &str) -> Option<BlockId> {
    let id = BlockId::from_signed(name.strip_prefix("blk_")?.parse().ok()?);
    (name == id.to_string()).then_some(id)
}
