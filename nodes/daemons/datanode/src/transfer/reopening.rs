//! Protects closed blocks from their former writers. A token outlives its lease, and a writer can
//! save a token for a generation stamp that it never used.

use super::kept_stamp::call_active;
use crate::shard::Shard;
use hadal_env::Env;
use hadal_proto::Fault;
use hadal_proto::client::BlockToken;
use hadal_proto::datanode::Request;
use hadal_types::{BlockId, GenerationStamp, Planted, ReplicaState};

/// Returns the generation stamp of the local replica if it is FINALIZED.
pub(super) fn finalized_stamp<E: Env>(shard: &Shard<E>, id: BlockId) -> Option<GenerationStamp> {
    let here = shard.store().ok()?.get(id)?;
    (here.state == ReplicaState::Finalized).then_some(here.block.generation_stamp)
}

/// Fails unless the active NameNode confirms that the user of a verified token is writing the block.
pub(super) async fn require_writable<E: Env>(
    shard: &Shard<E>,
    block: BlockId,
    token: &BlockToken,
) -> Result<(), Fault> {
    if !shard.common.keys.are_required() || Planted::ReopenClosedBlocks.is_on() {
        return Ok(());
    }
    let user = hadal_token::user_of(token)
        .expect("the token was verified")
        .to_owned();
    let checked = call_active(shard, Request::CheckWritable { block, user }).await;
    checked.map(drop).map_err(|error| error.fault)
}
