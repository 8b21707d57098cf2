//! Transfers a replica to other DataNodes on behalf of a NameNode (re-replication), the balancer,
//! or a client that is adding a node to its pipeline.

use super::relocate::relocate;
use super::repair::repair;
use crate::common::permit;
use crate::error::fault_of;
use crate::shard::notice::Notice;
use crate::shard::timeouts::addresses_of;
use crate::shard::{NetConn, Shard, VolumeDisk};
use bytes::Bytes;
use futures_util::future::{Either, select};
use hadal_blockpool::WorkClass;
use hadal_env::{Address, Conn, DiskHealth, Env, Expect};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::TransferWork;
use hadal_proto::frame::{Ack, FrameKind};
use hadal_proto::transfer::{TransferProtocol, WriteBlock, WriteStage};
use hadal_proto::{Fault, FaultClass, Protocol};
use hadal_quic::{AckReceiver, AppendSender, open_append};
use hadal_types::{
    Block, BlockId, ClientId, DatanodeUuid, GenerationStamp, ReplicaState, Role, WriterCrc,
};
use std::pin::pin;
use std::rc::Rc;
use store_replica::{ReadPart, ReplicaInfo, ReplicaReader, StoreError};

/// The reason a transfer failed.
pub(crate) enum CopyFailure {
    /// The local replica is corrupt or unreadable.
    Source(StoreError),
    /// The first target found the data corrupt, although it was valid when sent. The caller
    /// verifies the local replica again.
    CorruptAtTarget(Fault),
    /// The target at this index failed or is unreachable. The index is `None` if it is unknown
    /// which target failed.
    Target(Option<usize>, Fault),
    /// This node failed, but its replica is not suspect.
    Local(Fault),
}

impl CopyFailure {
    /// Returns the failure for a first target that is unreachable or has stopped responding.
    fn connection_lost(reason: impl Into<String>) -> Self {
        Self::Target(Some(0), Fault::new(FaultClass::Retry, reason))
    }

    pub(crate) fn into_fault(self) -> Fault {
        match self {
            Self::Source(error) => fault_of(&error),
            Self::CorruptAtTarget(fault) | Self::Target(_, fault) | Self::Local(fault) => fault,
        }
    }
}

/// The reason a transfer failed, and the index of the target at fault, if any.
pub(crate) struct CopyError {
    pub(crate) fault: Fault,
    pub(crate) target: Option<usize>,
}

impl From<Fault> for CopyError {
    fn from(fault: Fault) -> Self {
        Self {
            fault,
            target: None,
        }
    }
}

/// Re-replicates a FINALIZED replica, reporting any failure to the active NameNode.
pub(crate) async fn copy<E: Env>(shard: Rc<Shard<E>>, work: TransferWork) {
    if let [target, sources @ ..] = &work.targets[..]
        && shard
            .identity()
            .is_ok_and(|it| it.datanode == target.datanode)
    {
        return match sources {
            [] => Box::pin(relocate(&shard, work.block, target.storage)).await,
            _ => Box::pin(repair(&shard, work.block, target, sources)).await,
        };
    }
    let _permit = permit(&shard.common.copies).await;
    let Block {
        id,
        generation_stamp: stamp,
        ..
    } = work.block;
    if let Err(error) = copy_block(&shard, id, stamp, WriteStage::Copy, &work.targets).await {
        tracing::warn!("cannot transfer {}: {}", work.block, error.fault);
        let target = error.target.and_then(|index| work.targets.get(index));
        let target = target.map_or(DatanodeUuid(0), |target| target.datanode);
        let block = work.block;
        shard.notices.send(Notice::CopyFailed { block, target });
    } else {
        shard.activity.update(|it| it.replicated += 1);
        shard.notices.send(Notice::Copied);
    }
}

/// Copies the visible bytes of a replica to the targets.
///
/// For `Copy` and `Replace`, the replica must be FINALIZED and have exactly this generation stamp.
/// For `TransferRbw`, which adds a node to the pipeline of an open replica, the stamp may also be
/// newer. That happens if an earlier recovery failed after bumping the stamp on some nodes, or if
/// the writer kept the old stamp when it appended.
///
/// If the replica turns out to be corrupt, it is reported to the NameNodes so that they choose
/// another source.
pub(crate) async fn copy_block<E: Env>(
    shard: &Rc<Shard<E>>,
    id: BlockId,
    stamp: GenerationStamp,
    stage: WriteStage,
    targets: &[ReplicaTarget],
) -> Result<(), CopyError> {
    let (store, disk) = (shard.store()?, shard.disk_of(id));
    if stage == WriteStage::TransferRbw {
        // The new node needs all acknowledged bytes, and some may still be in the local writer's
        // buffers.
        let store = store.clone();
        let flush = disk.run_for_transfer(async move { store.flush_open(id).await });
        flush.await?.map_err(|error| fault_of(&error))?;
    }
    disk.check(DiskHealth::ReadsHang)?;
    let info = store
        .get(id)
        .ok_or_else(|| fault_of(&StoreError::NotFound { id }))?;
    let local_stamp = info.block.generation_stamp;
    if local_stamp < stamp || local_stamp > stamp && stage != WriteStage::TransferRbw {
        let message = format!(
            "the local replica is {}, but generation stamp {stamp} was requested",
            info.block
        );
        return Err(Fault::new(FaultClass::StaleReplica, message).into());
    }
    let is_transferable = match stage {
        WriteStage::Copy | WriteStage::Replace { .. } => info.state == ReplicaState::Finalized,
        _ => matches!(info.state, ReplicaState::Finalized | ReplicaState::Rbw),
    };
    if !is_transferable {
        let error = StoreError::NotReadable {
            id,
            state: info.state,
        };
        return Err(fault_of(&error).into());
    }
    let block = Block {
        length: info.visible_length,
        ..info.block
    };
    let sent = async {
        let source = store.describe(id).await.map_err(CopyFailure::Source)?;
        let sent = pin!(send(shard, block, &source, stage, targets));
        if stage != WriteStage::TransferRbw {
            return sent.await;
        }
        // The writer is waiting, and can try another target.
        let sent = select(sent, Box::pin(cut_off(shard, targets)));
        match shard.unless_silent(&addresses_of(targets, id), sent).await {
            Some(Either::Left((outcome, _))) => outcome,
            Some(Either::Right((failure, _))) => Err(failure),
            None => Err(CopyFailure::connection_lost("the target is not responding")),
        }
    };
    match shard.unless_reads_hang(id, sent).await? {
        Ok(()) => Ok(()),
        Err(CopyFailure::Source(error)) => {
            if matches!(error, StoreError::Corrupt { .. }) {
                shard.report_bad(info.block, info.storage).await;
            } else {
                shard.check_replica(id).await;
            }
            Err(fault_of(&error).into())
        }
        Err(CopyFailure::CorruptAtTarget(fault)) => {
            shard.check_replica(id).await;
            let target = Some(0);
            Err(CopyError { fault, target })
        }
        // The target has already finalized this block. The NameNode offered this target to the
        // client anyway, because the target's report had not arrived yet. The target can safely
        // join the pipeline with its existing replica, since pipeline setup rejects any replica
        // that is missing bytes.
        Err(CopyFailure::Target(Some(0), fault))
            if stage == WriteStage::TransferRbw
                && targets.len() == 1
                && fault.class == FaultClass::AlreadyExists =>
        {
            tracing::debug!("no need to transfer {block}: {}", fault.message);
            Ok(())
        }
        Err(CopyFailure::Target(target, fault)) => Err(CopyError { fault, target }),
        Err(CopyFailure::Local(fault)) => Err(fault.into()),
    }
}

/// Resolves once a partition is known to separate this node from the first target.
async fn cut_off<E: Env>(shard: &Shard<E>, targets: &[ReplicaTarget]) -> CopyFailure {
    let Some(first) = targets.first() else {
        return std::future::pending().await;
    };
    let address = Address::from(first.address);
    loop {
        let error = shard.broken_link(targets).await;
        // An isolated node may hold the only replica, and may still reach this target.
        if shard.liveness.is_still_unreachable(&address).await {
            return CopyFailure::Target(Some(0), error.fault);
        }
    }
}

/// Sends a replica. If the cached connection turns out to be broken because the process at the
/// other end has exited, retries once on a new connection.
async fn send<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    source: &ReplicaInfo,
    stage: WriteStage,
    targets: &[ReplicaTarget],
) -> Result<(), CopyFailure> {
    let first = targets.first().and_then(|it| it.address_for(block.id));
    let has_open = |shard: &Shard<E>| first.is_some_and(|address| shard.peers.has_open(address));
    let had_connection = has_open(shard);
    match send_once(shard, block, source, stage, targets).await {
        Err(CopyFailure::Target(Some(0), fault))
            if had_connection && !has_open(shard) && fault.class == FaultClass::Retry =>
        {
            tracing::debug!("retrying the transfer of {block}: {}", fault.message);
            send_once(shard, block, source, stage, targets).await
        }
        outcome => outcome,
    }
}

/// Returns the header of a stream that creates a single durable replica of `block`.
pub(crate) fn copy_header<E: Env>(
    shard: &Shard<E>,
    block: Block,
    target: &ReplicaTarget,
    bytes_per_checksum: u32,
    writer_crc: Option<WriterCrc>,
) -> Result<WriteBlock, Fault> {
    Ok(WriteBlock {
        pool: shard.identity()?.pool,
        block: Block { length: 0, ..block },
        stage: WriteStage::Copy,
        storage: target.storage,
        storage_type: target.storage_type,
        targets: Vec::new(),
        bytes_per_checksum,
        writer_crc,
        client: ClientId(0),
        sync_on_close: true,
        tolerates_pauses: false,
        expected_length: block.length,
        token: Default::default(),
        trace: None,
        upstream: Vec::new(),
    })
}

/// Opens a stream to the first target, which forwards the replica to the others.
async fn open_targets<E: Env>(
    shard: &Shard<E>,
    block: Block,
    source: &ReplicaInfo,
    stage: WriteStage,
    first: &ReplicaTarget,
    others: &[ReplicaTarget],
) -> Result<(AppendSender<NetConn<E>>, AckReceiver<NetConn<E>>), CopyFailure> {
    let address = first.address_for(block.id).ok_or_else(|| {
        let message = format!("{} has a malformed address: {}", first.name, first.address);
        CopyFailure::Target(Some(0), Fault::new(FaultClass::BadRequest, message))
    })?;
    let (chunk, writer_crc) = (source.bytes_per_checksum, source.writer_crc);
    let header = WriteBlock {
        stage,
        targets: others.to_vec(),
        ..copy_header(shard, block, first, chunk, writer_crc).map_err(CopyFailure::Local)?
    };
    let expect = Expect::node(Role::Datanode, first.name.clone());
    let dial = async {
        let conn = shard.peers.connect(address, &expect).await?;
        open_append(&conn, TransferProtocol::ID, &header).await
    };
    let opened = shard.within(shard.config.stream_timeout_ms, dial).await;
    let timed_out = || CopyFailure::connection_lost(format!("{} is not responding", first.name));
    let opened = opened.ok_or_else(timed_out)?;
    opened.map_err(|error| CopyFailure::connection_lost(error.to_string()))
}

async fn send_once<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    source: &ReplicaInfo,
    stage: WriteStage,
    targets: &[ReplicaTarget],
) -> Result<(), CopyFailure> {
    let (first, others) = targets.split_first().ok_or_else(|| {
        CopyFailure::Local(Fault::new(
            FaultClass::BadRequest,
            "a transfer needs at least one target",
        ))
    })?;
    let opened = open_targets(shard, block, source, stage, first, others);
    let (mut sender, mut acks) = opened.await?;
    if stage == WriteStage::TransferRbw {
        // The target may have to wait for its receive window.
        await_ack(shard, &mut acks, first, None).await?;
    }
    let reader = shard
        .store()
        .map_err(CopyFailure::Local)?
        .open_reader(block.id, block.generation_stamp, 0, block.length)
        .await
        .map_err(CopyFailure::Source)?;
    let class = match stage {
        WriteStage::Copy => Some(WorkClass::Rereplication),
        WriteStage::Replace { .. } => Some(WorkClass::Balancing),
        // A client is waiting for this transfer, so it is not background work.
        _ => None,
    };
    let reader = match class {
        Some(_) => reader.without_read_ahead(),
        None => reader,
    };
    let length = block.length;
    let sent = stream(shard, class, stage, &mut sender, reader, length).await;
    let last = match sent {
        Ok(last) => last,
        Err(CopyFailure::Source(error)) => {
            sender.reset(0);
            return Err(CopyFailure::Source(error));
        }
        // The target may have sent a fault that explains why it closed the stream.
        Err(failure) => return Err(read_fault(shard, &mut acks).await.unwrap_or(failure)),
    };
    await_ack(shard, &mut acks, first, Some(last)).await
}

/// Waits until the targets have acknowledged the frame with the sequence number `last`, or else the
/// setup.
pub(crate) async fn await_ack<E: Env, C: Conn>(
    shard: &Shard<E>,
    acks: &mut AckReceiver<C>,
    first: &ReplicaTarget,
    last: Option<u64>,
) -> Result<(), CopyFailure> {
    let connection_lost =
        |error: hadal_env::NetError| CopyFailure::connection_lost(error.to_string());
    loop {
        let ack = shard
            .within(shard.config.stream_timeout_ms, acks.next())
            .await;
        let timed_out = || {
            CopyFailure::connection_lost(format!(
                "timed out waiting for an ack from {}",
                first.name
            ))
        };
        match ack.ok_or_else(timed_out)?.map_err(connection_lost)? {
            None => return Err(CopyFailure::connection_lost("the target closed the stream")),
            Some(ack) => {
                if let Some(failure) = failure_from_ack(&ack) {
                    return Err(failure);
                }
                if ack.sequence >= last {
                    return Ok(());
                }
            }
        }
    }
}

/// Reads and verifies the next part. Background work of a `class` waits for its turn first.
pub(super) async fn read_part<E: Env>(
    shard: &Shard<E>,
    class: Option<WorkClass>,
    reader: &mut ReplicaReader<VolumeDisk<E>>,
) -> Result<Result<Option<ReadPart>, StoreError>, Fault> {
    let (storage, uses_device) = (reader.storage(), !reader.has_loaded_next());
    let _turn = match class {
        Some(class) => shard.background_turn(class, storage, uses_device).await,
        None => None,
    };
    let part = shard.within(shard.work_timeout_ms(), reader.next_verified());
    part.await.ok_or_else(|| shard.busy("a transfer"))
}

/// Sends all bytes and returns the sequence number of the last frame.
async fn stream<E: Env, C: Conn>(
    shard: &Shard<E>,
    class: Option<WorkClass>,
    stage: WriteStage,
    sender: &mut AppendSender<C>,
    mut reader: ReplicaReader<VolumeDisk<E>>,
    length: u64,
) -> Result<u64, CopyFailure> {
    while !reader.range().is_empty() {
        let part = read_part(shard, class, &mut reader).await;
        let part = part.map_err(CopyFailure::Local)?;
        let Some(part) = part.map_err(CopyFailure::Source)? else {
            break;
        };
        if matches!(stage, WriteStage::Replace { .. }) {
            shard.throttle_move(part.data.len() as u64).await;
        }
        send_part(shard, sender, part).await?;
    }
    send_end(shard, sender, length).await
}

pub(crate) async fn send_part<E: Env, C: Conn>(
    shard: &Shard<E>,
    sender: &mut AppendSender<C>,
    part: ReadPart,
) -> Result<u64, CopyFailure> {
    let mut data = [part.data];
    let sent = sender.send(FrameKind::Data, 0, part.offset, part.checksums, &mut data);
    sequence_of(shard.within(shard.send_timeout_ms(), sent).await)
}

/// Tells the targets to finalize their replicas, and returns the sequence number of that frame.
pub(crate) async fn send_end<E: Env, C: Conn>(
    shard: &Shard<E>,
    sender: &mut AppendSender<C>,
    length: u64,
) -> Result<u64, CopyFailure> {
    let sent = sender.send(FrameKind::Finish, 0, length, Bytes::new(), &mut []);
    let last = sequence_of(shard.within(shard.send_timeout_ms(), sent).await)?;
    sender.finish();
    Ok(last)
}

/// Converts the result of sending a frame, which is `None` after a timeout.
fn sequence_of(sent: Option<Result<u64, hadal_env::NetError>>) -> Result<u64, CopyFailure> {
    sent.ok_or_else(|| CopyFailure::connection_lost("the target is not accepting data"))?
        .map_err(|error| CopyFailure::connection_lost(error.to_string()))
}

/// Returns the failure reported by an ack, if any. If the first target finds corrupt data, the
/// local replica is suspect. If a later target finds it, the preceding target is suspect.
fn failure_from_ack(ack: &Ack) -> Option<CopyFailure> {
    let fault = ack.fault.clone()?;
    if fault.class == FaultClass::Corrupt && ack.bad_node == Some(0) {
        return Some(CopyFailure::CorruptAtTarget(fault));
    }
    Some(CopyFailure::Target(ack.bad_node.map(usize::from), fault))
}

/// Returns the fault that the target sent before the stream broke, if any.
pub(crate) async fn read_fault<E: Env, C: Conn>(
    shard: &Rc<Shard<E>>,
    acks: &mut AckReceiver<C>,
) -> Option<CopyFailure> {
    let read = async {
        while let Ok(Some(ack)) = acks.next().await {
            if let Some(failure) = failure_from_ack(&ack) {
                return Some(failure);
            }
        }
        None
    };
    shard
        .within(shard.config.stream_timeout_ms, read)
        .await
        .flatten()
}
