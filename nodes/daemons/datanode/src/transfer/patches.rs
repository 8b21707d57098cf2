//! Copies bytes between the replicas of a block that is under recovery.

use super::recovery::{call, pool_of, unexpected};
use crate::error::fault_of;
use crate::shard::Shard;
use bytes::Bytes;
use hadal_env::Env;
use hadal_proto::Fault;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::transfer::{Request, Response};
use hadal_types::{BlockId, GenerationStamp};
use std::ops::Range;
use std::rc::Rc;
use store_replica::{ReadPart, StoreError};

/// Runs ReadPatch on this node.
pub(crate) async fn read_patch<E: Env>(
    shard: &Rc<Shard<E>>,
    id: BlockId,
    recovery_id: GenerationStamp,
    range: Range<u64>,
) -> Result<Response, Fault> {
    let store = shard.store()?;
    let read = async move { store.read_patch(id, recovery_id, range).await };
    let part = on_disk(shard, id, read).await?;
    Ok(Response::Patch {
        // Release the disk buffer, because the response may take a while to send.
        data: Bytes::copy_from_slice(&part.data),
        checksums: part.checksums,
    })
}

/// Runs PatchReplica on this node.
pub(crate) async fn patch_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    id: BlockId,
    recovery_id: GenerationStamp,
    source: &ReplicaTarget,
    range: Range<u64>,
) -> Result<(), Fault> {
    let mut start = range.start;
    while start < range.end {
        let patch = fetch(shard, id, recovery_id, source, start..range.end).await?;
        start += patch.data.len() as u64;
        let store = shard.store()?;
        let write = async move { store.write_patch(id, recovery_id, &patch).await };
        on_disk(shard, id, write).await?;
    }
    let name = &source.name;
    tracing::info!("repaired bytes {range:?} of {id} from the replica on {name}");
    Ok(())
}

/// Runs ExtendReplica on this node.
pub(crate) async fn extend_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    id: BlockId,
    recovery_id: GenerationStamp,
    source: &ReplicaTarget,
    range: Range<u64>,
) -> Result<(), Fault> {
    let replica = shard.store()?.get(id);
    let replica = replica.ok_or_else(|| fault_of(&StoreError::NotFound { id }))?;
    let mut length = range.start;
    while length < range.end {
        let (kept, store) = (length, shard.store()?);
        let start = kept - kept % u64::from(replica.bytes_per_checksum);
        let part = fetch(shard, id, recovery_id, source, start..range.end).await?;
        length = start + part.data.len() as u64;
        let write = async move { store.extend_recovering(id, recovery_id, kept, &part).await };
        on_disk(shard, id, write).await?;
    }
    shard.env.count_event("replicas extended");
    let name = &source.name;
    tracing::info!("extended {id} with bytes {range:?} of the replica on {name}");
    Ok(())
}

/// Returns the first part of `range` from the replica on `source`. The store verifies it.
async fn fetch<E: Env>(
    shard: &Rc<Shard<E>>,
    id: BlockId,
    recovery_id: GenerationStamp,
    source: &ReplicaTarget,
    Range { start, end }: Range<u64>,
) -> Result<ReadPart, Fault> {
    let request = Request::ReadPatch {
        pool: pool_of(shard),
        id,
        recovery_id,
        start,
        end,
    };
    match call(shard, source, id, &request).await? {
        Response::Patch { data, checksums } => Ok(ReadPart {
            offset: start,
            data,
            checksums,
        }),
        other => Err(unexpected(&other)),
    }
}

/// Runs an operation on a replica to its end, but stops waiting for it if the disk hangs.
pub(super) async fn on_disk<E: Env, T: 'static>(
    shard: &Shard<E>,
    id: BlockId,
    operation: impl Future<Output = Result<T, StoreError>> + 'static,
) -> Result<T, Fault> {
    let outcome = shard.disk_of(id).run(operation).await?;
    outcome.map_err(|error| fault_of(&error))
}
