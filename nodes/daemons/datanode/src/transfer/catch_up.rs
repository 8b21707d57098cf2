//! Turns a stale replica into a current one, in place, when no other DataNode can take a copy.
//!
//! The replica may be from before a truncation, so each of its chunks is compared with the block's.
//! Until the end, it loses only bytes that the block does not have.

use super::patches::on_disk;
use super::repair::{RepairError, Replicas};
use crate::shard::Shard;
use crate::shard::copy_up::copy_up;
use bytes::Bytes;
use hadal_env::Env;
use hadal_proto::{Fault, FaultClass};
use hadal_types::Block;
use std::ops::Range;
use std::rc::Rc;
use store_replica::{Damage, ReadPart, checksums_of};

/// About how many bytes to hold in memory.
const STEP_BYTES: u64 = 1 << 20;

/// Makes the local replica a FINALIZED one of `block`, with the bytes that `sources` have.
pub(super) async fn catch_up<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    sources: &mut Replicas<'_, E>,
) -> Result<(), RepairError> {
    let (store, owner) = (shard.store().map_err(local)?, Rc::clone(shard));
    let disk = shard.disk_of(block.id);
    let copied = disk.run(async move { copy_up(&owner, block.id).await });
    copied.await.flatten().map_err(local)?;
    let outcome = async {
        let begun = store.clone();
        let begun = on_disk(
            shard,
            block.id,
            async move { begun.begin_catch_up(block).await },
        );
        let (length, damage) = begun.await.map_err(local)?;
        let chunk = store.get(block.id).map_or(1, |it| it.bytes_per_checksum);
        let mut replica = StaleReplica {
            shard,
            block,
            chunk: chunk.into(),
            length,
            damage,
        };
        let step = STEP_BYTES.next_multiple_of(replica.chunk);
        for start in (0..block.length).step_by(step as usize) {
            let (range, mut data) = (start..block.length.min(start + step), Vec::new());
            let fetched = sources.complete(&range, &mut data).await;
            fetched.map_err(RepairError::Source)?;
            replica.store(start, data.into()).await.map_err(local)?;
        }
        replica.finalize().await.map_err(local)
    };
    let outcome = outcome.await;
    if outcome.is_err() {
        store.abandon_catch_up(block);
    }
    outcome
}

/// A disk that is full or hung would not take a new copy either, so that is no reason for a deletion.
fn local(fault: Fault) -> RepairError {
    match fault.class {
        FaultClass::DiskFailed | FaultClass::Retry => RepairError::Source(fault),
        _ => RepairError::Store(fault),
    }
}

struct StaleReplica<'a, E: Env> {
    shard: &'a Shard<E>,
    /// What the replica is to become.
    block: Block,
    chunk: u64,
    length: u64,
    damage: Vec<Damage>,
}

impl<E: Env> StaleReplica<'_, E> {
    /// Makes the replica have `data` at `start`, which follows the bytes of the previous call.
    async fn store(&mut self, start: u64, data: Bytes) -> Result<(), Fault> {
        let (id, stamp, chunk) = (self.block.id, self.block.generation_stamp, self.chunk);
        let end = start + data.len() as u64;
        let part = |range: Range<u64>| {
            let data = data.slice((range.start - start) as usize..(range.end - start) as usize);
            ReadPart {
                offset: range.start,
                checksums: checksums_of(&data, chunk as usize),
                data,
            }
        };
        // Damage is patched rather than cut off, because intact chunks may follow it.
        let whole_end = end.min(self.length) / chunk * chunk;
        for Damage { range, .. } in &self.damage {
            let range = range.start.max(start)..range.end.min(whole_end);
            if !range.is_empty() {
                let (store, patch) = (self.shard.store()?, part(range));
                let write = async move { store.write_patch(id, stamp, &patch).await };
                on_disk(self.shard, id, write).await?;
            }
        }
        let kept = self.matching_end(start, &data).await?;
        if kept < end {
            let (store, rest) = (self.shard.store()?, part(kept - kept % chunk..end));
            let write = async move { store.extend_recovering(id, stamp, kept, &rest).await };
            on_disk(self.shard, id, write).await?;
            self.length = end;
        }
        Ok(())
    }

    /// Returns up to where the replica has the bytes of `data`, which belongs at `start`.
    async fn matching_end(&self, start: u64, data: &[u8]) -> Result<u64, Fault> {
        let (id, stamp) = (self.block.id, self.block.generation_stamp);
        let (mut offset, end) = (start, self.length.min(start + data.len() as u64));
        // One damaged chunk fails a whole read, so a damaged partial chunk is left out.
        let is_end_damaged = self.damage.last().is_some_and(|it| it.range.end >= end);
        let end = end - if is_end_damaged { end % self.chunk } else { 0 };
        while offset < end {
            let store = self.shard.store()?;
            let read = async move { store.read_patch(id, stamp, offset..end).await };
            let own = match on_disk(self.shard, id, read).await {
                Err(fault) if fault.class == FaultClass::Corrupt => break,
                other => other?.data,
            };
            let wanted = data[(offset - start) as usize..].chunks(self.chunk as usize);
            for (own, wanted) in own.chunks(self.chunk as usize).zip(wanted) {
                if !wanted.starts_with(own) {
                    return Ok(offset);
                }
                offset += own.len() as u64;
            }
        }
        Ok(offset)
    }

    async fn finalize(self) -> Result<(), Fault> {
        let (store, block, length) = (self.shard.store()?, self.block, self.length);
        let (id, stamp) = (block.id, block.generation_stamp);
        let update = async move {
            store
                .update_recovered(id, stamp, length, block.length)
                .await
        };
        on_disk(self.shard, id, update).await?;
        self.shard.env.count_event("stale replicas repaired");
        Ok(())
    }
}
