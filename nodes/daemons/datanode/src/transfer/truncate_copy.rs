//! Copy-on-truncate. A block that a snapshot contains cannot be truncated in place, so the file
//! gets a new block instead. Each DataNode that has the old block, the *source*, creates its
//! replica of the new one during the first step of block recovery.
//!
//! Every attempt would copy the same bytes, so an attempt reuses the copy that an earlier one made.
//! The truncate therefore finishes even if copying takes longer than any timeout.

use super::incoming::remove_replica;
use super::read::step;
use super::recovery::freeze_replica;
use crate::common::streams::Owner;
use crate::error::fault_of;
use crate::shard::Shard;
use crate::shard::notice::{Notice, PartSender, SourcePart};
use async_channel::Receiver;
use bytes::Bytes;
use hadal_env::{Disk, DiskHealth, Env};
use hadal_proto::datanode::ChangeKind;
use hadal_proto::{Fault, FaultClass, transfer};
use hadal_types::{Block, GenerationStamp, ReplicaState};
use std::rc::Rc;
use store_replica::{CreateSpec, ReadPart, ReplicaWriter, StoreError, checksums_of};

type PartReceiver = Receiver<Result<SourcePart, Fault>>;

/// Creates the replica of `block` from `source` unless it exists, and puts it under recovery. Never
/// reports the replica as absent, because the primary would conclude that the block is empty.
pub(crate) async fn init_copy<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    source: Block,
    recovery_id: GenerationStamp,
) -> Result<transfer::ReplicaInfo, Fault> {
    let store = shard.store()?;
    if store.get(block.id).is_none() {
        let (tx, rx) = async_channel::bounded(1);
        let (owner, stream) = (Rc::clone(shard), shard.open_stream(Owner::internal())?);
        // A separate task, so that the copy continues if the primary stops waiting.
        shard.env.spawn("datanode truncate copy", async move {
            drop(tx.try_send(create(&owner, block, source).await));
            drop(stream);
        });
        receive(&rx).await?;
    }
    let fault = match freeze_replica(shard, block, recovery_id, false).await {
        Ok(Some(info))
            if info.state == ReplicaState::Finalized && info.block.length == block.length =>
        {
            return Ok(info);
        }
        Ok(_) => {
            let message = format!("the copy of {source} is incomplete");
            Fault::new(FaultClass::Corrupt, message)
        }
        Err(fault) => fault,
    };
    // Remove a damaged copy, so that the next attempt makes a new one.
    if fault.class == FaultClass::Corrupt
        && let Some(damaged) = store.get(block.id)
        && damaged.block.generation_stamp < recovery_id
    {
        let owner = Rc::clone(shard);
        let removal = async move { remove_replica(&owner, damaged.block).await };
        shard.env.spawn("datanode invalidate", removal);
    }
    Err(fault)
}

async fn receive<T>(rx: &Receiver<Result<T, Fault>>) -> Result<T, Fault> {
    let interrupted = |_| Fault::new(FaultClass::Retry, "the copy was interrupted");
    rx.recv().await.map_err(interrupted)?
}

/// Durably creates a FINALIZED replica of `block` from the beginning of `source`.
async fn create<E: Env>(shard: &Rc<Shard<E>>, block: Block, source: Block) -> Result<(), Fault> {
    let store = shard.store()?;
    let (tx, rx) = async_channel::bounded(1);
    let length = block.length;
    shard.notices.send(Notice::ReadSource {
        source: Block { length, ..source },
        parts: tx,
    });
    let first = receive(&rx).await?;
    let source = first.source;
    let create_on = |storage| {
        let spec = CreateSpec {
            bytes_per_checksum: source.bytes_per_checksum,
            writer_crc: source.writer_crc,
            expected_length: length,
            storage,
        };
        store.create_temporary(block.id, block.generation_stamp, spec)
    };
    // Prefer the source's volume, so that the data stays on the same kind of device.
    let mut volumes = store.volumes().into_iter();
    let preferred = volumes.find(|it| it.storage == source.storage && !it.health.is_hung());
    let created = match create_on(preferred.map(|it| it.storage)).await {
        Err(StoreError::OutOfSpace { .. }) => create_on(None).await,
        created => created,
    };
    let writer = created.map_err(|error| fault_of(&error))?;
    let storage = writer.info().storage;
    if let Err(fault) = fill(writer, length, first, rx).await {
        remove_replica(shard, block).await;
        return Err(fault);
    }
    // If the recovery has finished without this node, the report gets the copy deleted.
    shard
        .report_change(storage, block, ChangeKind::Received)
        .await;
    Ok(())
}

async fn fill<D: Disk>(
    mut writer: ReplicaWriter<D>,
    length: u64,
    mut part: SourcePart,
    rx: PartReceiver,
) -> Result<Block, Fault> {
    let mut offset = 0;
    loop {
        let data = std::slice::from_ref(&part.data);
        let written = writer.write(offset, data, &part.checksums).await;
        written.map_err(|error| fault_of(&error))?;
        offset += part.data.len() as u64;
        if offset == length {
            return writer.finish(true).await.map_err(|error| fault_of(&error));
        }
        part = receive(&rx).await?;
    }
}

/// Sends the first `source.length` bytes of a replica to `tx`. Runs on the shard that owns it.
pub(crate) async fn read_source<E: Env>(shard: Rc<Shard<E>>, source: Block, tx: PartSender) {
    if let Err(fault) = send_parts(&shard, source, &tx).await {
        let is_corrupt = fault.class == FaultClass::Corrupt;
        drop(tx.send(Err(fault)).await);
        if is_corrupt {
            shard.check_replica(source.id).await;
        }
    }
}

async fn send_parts<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    tx: &PartSender,
) -> Result<(), Fault> {
    let (store, id) = (shard.store()?, block.id);
    shard.disk_of(id).check(DiskHealth::ReadsHang)?;
    let source = step(shard, block, store.describe(id)).await?;
    let reader = store.open_reader(id, block.generation_stamp, 0, block.length);
    let mut reader = step(shard, block, reader).await?.without_read_ahead();
    let detach = |part: ReadPart| {
        // The reader returns whole chunks, so the last one may need a new checksum.
        let length = (block.length - part.offset).min(part.data.len() as u64);
        let data = &part.data[..length as usize];
        SourcePart {
            source,
            // Release the disk buffer, because the writer may be waiting for one.
            data: Bytes::copy_from_slice(data),
            checksums: checksums_of(data, source.bytes_per_checksum as usize).into(),
        }
    };
    while let Some(part) = step(shard, block, reader.next_verified()).await? {
        if tx.send(Ok(detach(part))).await.is_err() {
            break;
        }
    }
    Ok(())
}
