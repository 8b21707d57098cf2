//! Hadal's basic types: identifiers, generation stamps, states, namespace identities, replica
//! digests, a random number generator, a log rate limiter, and the wording and quoting of messages.
//!
//! Every other crate builds on this one, so it has no dependencies.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(planted_faults)]
extern crate std;

mod block;
mod crc_type;
mod digest;
mod format_version;
mod identity;
mod ids;
mod log_limit;
mod memory;
mod packed;
mod phrases;
mod planted;
mod quoting;
mod random;
mod state;
mod tick;
mod trace;

pub use block::{
    Block, GROUP_WIDTH_MAX, PARTITION_COUNT, chunk_salt, mix, partition_of, shard_of, unmix,
};
pub use crc_type::{CrcType, WriterCrc};
pub use digest::{
    DIGEST_FAN_OUT, DIGEST_LEAF_BITS, DIGEST_LEAVES, Digest, DigestKey, DigestTree, digest_leaf,
    digest_leaf_keys,
};
pub use format_version::{FormatRange, FormatTooOld, FormatVersion};
pub use identity::{BlockPoolId, ClusterId, NamespaceInfo, Principal, Role};
pub use ids::{
    BlockId, CallId, ClientId, DatanodeUuid, Epoch, GenerationStamp, InodeId, StorageUuid, TxId,
};
pub use log_limit::{LogLimit, SuppressedCount};
pub use memory::{DatanodeMemory, GatewayMemory, JournalnodeMemory, NamenodeMemory};
pub use packed::U48;
pub use phrases::{abridge, percent, plural};
pub use planted::Planted;
#[cfg(planted_faults)]
pub use planted::{Planting, plant};
pub use quoting::{is_unprintable, one_field, one_line, shell_word, xml_text};
pub use random::Random;
pub use state::{BlockState, HaState, ReplicaState};
pub use tick::Tick;
pub use trace::TraceContext;
