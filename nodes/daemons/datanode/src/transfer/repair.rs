//! Repairs a damaged or stale replica, taking each chunk from any replica in which it is intact.

use super::catch_up::catch_up;
use super::group::Source;
use crate::common::permit;
use crate::error::fault_of;
use crate::shard::notice::Notice;
use crate::shard::{Shard, VolumeDisk};
use hadal_env::{DiskHealth, Env};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::transfer::ReadPurpose;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, DatanodeUuid, GenerationStamp, ReplicaState};
use std::ops::Range;
use std::rc::Rc;
use store_record::checksum::crc32c;
use store_replica::{ReplicaRepair, StoreError, VerifyOutcome};

/// Asks another DataNode for whichever version of a replicated block it has.
pub(super) const ANY_STAMP: GenerationStamp = GenerationStamp(0);
/// How many bytes to hold in memory while checking the other replicas.
const CHECK_BYTES: u64 = 1 << 20;

pub(super) enum RepairError {
    /// Some chunk is not available from any replica, or the obstacle is temporary.
    Source(Fault),
    /// The local replica cannot be rewritten.
    Store(Fault),
}

impl From<StoreError> for RepairError {
    fn from(error: StoreError) -> Self {
        Self::Store(fault_of(&error))
    }
}

/// Repairs the replica on `own`, which is this DataNode, and reports the outcome.
pub(super) async fn repair<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    own: &ReplicaTarget,
    sources: &[ReplicaTarget],
) {
    let _permit = permit(&shard.common.copies).await;
    let mut holders: Vec<_> = sources.iter().collect();
    holders.sort_by_key(|it| it.datanode == own.datanode);
    let mut replicas = Replicas {
        shard,
        block,
        holders,
    };
    let local = shard.store().ok().and_then(|it| it.get(block.id));
    let local = local.filter(|it| it.storage == own.storage);
    let repaired = match local.filter(|it| (it.block, it.state) != (block, ReplicaState::Finalized))
    {
        Some(_) => Box::pin(catch_up(shard, block, &mut replicas)).await,
        None => replicas.rewrite(own).await,
    };
    let repaired = async { repaired.map(|()| verify(shard, block))?.await };
    let (fault, target) = match repaired.await {
        Ok(()) => {
            shard.report_intact(own.storage, block.id).await;
            return shard.notices.send(Notice::Copied);
        }
        // This lets the NameNode delete the replica to make room for a copy.
        Err(RepairError::Store(fault)) if replicas.suffice_without(own).await => {
            (fault, own.datanode)
        }
        Err(RepairError::Store(fault) | RepairError::Source(fault)) => (fault, DatanodeUuid(0)),
    };
    tracing::warn!("cannot repair {block}: {fault}");
    shard.suspect_volumes();
    shard.notices.send(Notice::CopyFailed { block, target });
}

async fn verify<E: Env>(shard: &Shard<E>, block: Block) -> Result<(), RepairError> {
    let store = shard.store().map_err(RepairError::Store)?;
    if let VerifyOutcome::Ok { .. } = store.verify(block.id).await? {
        return Ok(());
    }
    // The replica looks current by now, so only a mark keeps it from counting as good.
    shard.check_replica(block.id).await;
    let message = "the rewritten replica failed verification";
    Err(RepairError::Store(Fault::new(FaultClass::Corrupt, message)))
}

/// The replicas of a block, any of which may be damaged or stale.
pub(super) struct Replicas<'a, E: Env> {
    shard: &'a Shard<E>,
    block: Block,
    /// Starts with the one that last supplied data, so that a dead one is rarely waited for.
    holders: Vec<&'a ReplicaTarget>,
}

impl<E: Env> Replicas<'_, E> {
    async fn rewrite(&mut self, own: &ReplicaTarget) -> Result<(), RepairError> {
        let (store, id) = (
            self.shard.store().map_err(RepairError::Store)?,
            self.block.id,
        );
        self.shard
            .disk_of(id)
            .check(DiskHealth::WritesHang)
            .map_err(RepairError::Store)?;
        let repair = ReplicaRepair::begin(&store, self.block).await?;
        if let Err(error) = self.fill(own, &repair).await {
            repair.abort().await?;
            return Err(error);
        }
        Ok(repair.commit().await?)
    }

    async fn fill(
        &mut self,
        own: &ReplicaTarget,
        repair: &ReplicaRepair<VolumeDisk<E>>,
    ) -> Result<(), RepairError> {
        for range in repair.ranges() {
            let mut data = Vec::new();
            let is_intact = matches!(
                self.read(own, self.block, range.clone(), &mut data).await,
                Ok(None)
            );
            self.complete(&range, &mut data)
                .await
                .map_err(RepairError::Source)?;
            repair.write(range.start, data.into(), is_intact).await?;
        }
        Ok(())
    }

    /// Returns whether the other replicas hold every byte between them.
    async fn suffice_without(&mut self, own: &ReplicaTarget) -> bool {
        self.holders.retain(|it| it.datanode != own.datanode);
        for start in (0..self.block.length).step_by(CHECK_BYTES as usize) {
            let range = start..self.block.length.min(start + CHECK_BYTES);
            if self.complete(&range, &mut Vec::new()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Extends `data`, which holds the beginning of `range`, to all of it.
    pub(super) async fn complete(
        &mut self,
        range: &Range<u64>,
        data: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        while range.start + (data.len() as u64) < range.end {
            self.advance(range.start + data.len() as u64..range.end, data)
                .await?;
        }
        Ok(())
    }

    /// Appends at least the first byte of `range` to `data`.
    async fn advance(&mut self, range: Range<u64>, data: &mut Vec<u8>) -> Result<(), Fault> {
        let (before, mut damaged, mut reasons) = (data.len(), None, Vec::new());
        for _ in 0..self.holders.len() {
            let holder = self.holders[0];
            match self.read(holder, self.block, range.clone(), data).await {
                _ if data.len() > before => return Ok(()),
                Ok(chunk) => {
                    damaged =
                        chunk.filter(|(it, _)| it.start == range.start && it.end <= range.end);
                    reasons.push(format!("{}: checksum mismatch", holder.name));
                }
                Err(fault) => reasons.push(format!("{}: {}", holder.name, fault.message)),
            }
            self.holders.rotate_left(1);
        }
        // A replica that dropped out of the pipeline may still have the chunk. It could also be from
        // before a truncation, so its bytes must match the checksum of a current replica.
        if let Some((chunk, crc)) = damaged {
            let any = Block {
                generation_stamp: ANY_STAMP,
                length: chunk.end,
                ..self.block
            };
            for holder in &self.holders {
                let mut bytes = Vec::new();
                if matches!(
                    self.read(holder, any, chunk.clone(), &mut bytes).await,
                    Ok(None)
                ) && crc32c(&bytes) == crc
                {
                    data.extend(bytes);
                    return Ok(());
                }
            }
        }
        let message = format!(
            "no replica can supply byte {} ({})",
            range.start,
            reasons.join("; ")
        );
        Err(Fault::new(FaultClass::Corrupt, message))
    }

    /// See [`Source::take_intact`].
    async fn read(
        &self,
        holder: &ReplicaTarget,
        block: Block,
        range: Range<u64>,
        data: &mut Vec<u8>,
    ) -> Result<Option<(Range<u64>, u32)>, Fault> {
        let read = async {
            let source =
                Source::open(self.shard, holder, block, range, ReadPurpose::Rebuild, None).await?;
            source.take_intact(data).await
        };
        let outcome = self
            .shard
            .within(self.shard.config.stream_timeout_ms, read)
            .await;
        outcome.ok_or_else(|| Fault::new(FaultClass::Retry, "timed out waiting for data"))?
    }
}
