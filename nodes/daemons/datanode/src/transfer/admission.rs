//! Admits writers within the memory budget, and lets them stay when a node of their pipeline fails.
//!
//! A client drops every node that refuses its rebuilt pipeline, and fails once none is left. So a
//! reservation belongs to the block: it outlives a broken stream, and the next one takes it over.

use super::incoming::is_copy;
use super::upstream::is_node_failure;
use crate::common::streams::{Owner, Stream};
use crate::common::tokens::{check_pipeline, require_datanode};
use crate::shard::Shard;
use crate::shard::reservations::Reservation;
use hadal_blockpool::PipelineError;
use hadal_blockpool::stream_budget::Admission;
use hadal_env::{Env, pause};
use hadal_proto::Fault;
use hadal_proto::sharing::Shortage;
use hadal_proto::transfer::{WriteBlock, WriteStage};
use hadal_token::Access;
use hadal_types::{Planted, Principal, ReplicaState, Role};
use std::rc::Rc;

/// The windows that a new writer leaves free for each node downstream. Otherwise, the first nodes
/// of pipelines could take all windows, and wait for each other.
const SPARE_WINDOWS: usize = 4;
const SPARE_WINDOWS_MAX: usize = 32;
/// The average interval at which a waiting stream asks again.
const RETRY_MS: u64 = 100;

/// Checks that the block is served here, and that the caller may write it.
pub(super) async fn authorize<E: Env>(
    shard: &Shard<E>,
    caller: &Principal,
    header: &WriteBlock,
) -> Result<(), Fault> {
    shard.check_block(&header.pool, header.block.id)?;
    if is_copy(header) {
        require_datanode(caller.role, "replica transfer")?;
    } else {
        let (token, id) = (&header.token, header.block.id);
        let access = Access::Write(header.block.generation_stamp);
        shard.check_token(caller, token, id, access).await?;
        check_pipeline(id, &header.targets)?;
    }
    Ok(())
}

/// Reserves a stream and a receive window of `window_bytes`.
pub(super) async fn reserve<E: Env>(
    shard: &Shard<E>,
    owner: Owner,
    caller: Role,
    header: &WriteBlock,
    window_bytes: usize,
) -> Result<Rc<Reservation>, Fault> {
    let id = header.block.id;
    let is_rebuilt = matches!(
        header.stage,
        WriteStage::StreamingRecovery { .. }
            | WriteStage::CloseRecovery { .. }
            | WriteStage::TransferRbw
    ) && !Planted::RefuseRebuiltPipelines.is_on();
    let (stream, window) = if is_rebuilt {
        if !shard.eviction.is_shutting_down()
            && let Some(own) = (shard.reservations.borrow_mut()).take_over(id, &owner, window_bytes)
        {
            return Ok(own);
        }
        // Take both at once, so that waiting streams hold nothing that others need.
        let admit = || {
            let stream = admit_stream(shard, &owner)?;
            let window = stream.admit_window(window_bytes, Admission::Rebuilt, 0)?;
            Ok((stream, window))
        };
        let (stream, window) = wait_for(shard, &owner.user, true, admit).await?;
        if !is_copy(header) {
            shard.common.streams.budget().extend_share(&owner.user);
        }
        (stream, window)
    } else {
        let stream = shard.open_stream(owner)?;
        let spare = (SPARE_WINDOWS * header.targets.len()).min(SPARE_WINDOWS_MAX);
        let spare = spare * shard.config.stream_window;
        // Like a rebuilt pipeline, Hadoop's sends nothing until it is set up. Any other writer would
        // fill its window while it waited for it.
        let can_wait = caller == Role::Datanode && header.tolerates_pauses;
        let admit = || stream.admit_window(window_bytes, Admission::New, spare);
        let window = wait_for(shard, stream.user(), can_wait, admit).await?;
        (stream, window)
    };
    let reservation = Rc::new(Reservation {
        stream,
        window_bytes,
        _window: window,
    });
    if !is_copy(header) {
        shard.reservations.borrow_mut().insert(id, &reservation);
    }
    Ok(reservation)
}

/// Opens a short stream that a writer needs in order to rebuild its pipeline.
pub(super) async fn open_for_rebuild<E: Env>(
    shard: &Shard<E>,
    owner: Owner,
) -> Result<Rc<Stream>, Fault> {
    if Planted::RefuseRebuiltPipelines.is_on() {
        return shard.open_stream(owner);
    }
    wait_for(shard, &owner.user, true, || admit_stream(shard, &owner)).await
}

fn admit_stream<E: Env>(shard: &Shard<E>, owner: &Owner) -> Result<Rc<Stream>, Shortage> {
    let common = &shard.common;
    let admitted = (common.streams).admit(owner, &common.usage, Admission::Rebuilt);
    admitted.map(Rc::new)
}

async fn wait_for<E: Env, T>(
    shard: &Shard<E>,
    user: &str,
    can_wait: bool,
    admit: impl Fn() -> Result<T, Shortage>,
) -> Result<T, Fault> {
    let mut deadline = None;
    loop {
        if shard.eviction.is_shutting_down() {
            return Err(shard.eviction.fault(&shard.config.name));
        }
        let shortage = match admit() {
            Ok(admitted) => return Ok(admitted),
            Err(shortage) => shortage,
        };
        let now = shard.env.now();
        // Three nodes can wait in turn within the timeout of the setup.
        let deadline = *deadline.get_or_insert(now.after_ms(shard.config.stream_timeout_ms / 4));
        if !can_wait || now >= deadline {
            return Err(shard.refuse(user, &shortage));
        }
        pause(&shard.env, RETRY_MS).await;
    }
}

/// Returns whether a stream broke because of a DataNode. Otherwise, its writer may be dead.
pub(super) fn expects_rebuild(failure: &PipelineError, is_first: bool) -> bool {
    failure.bad_node.is_some() || (!is_first && is_node_failure(failure))
}

/// Keeps the reservation of a broken stream, if its writer is expected to resume on this node.
pub(super) fn keep_for_rebuild<E: Env>(
    shard: &Shard<E>,
    header: &WriteBlock,
    reservation: Rc<Reservation>,
    failure: &PipelineError,
    is_first: bool,
) {
    let block = header.block;
    // A writer abandons an empty block, and a newer stamp shows that it has resumed already.
    let here = shard.store().ok().and_then(|it| it.get(block.id));
    let is_resumable = here.is_some_and(|it| {
        it.state == ReplicaState::Rbw
            && it.block.length > 0
            && it.block.generation_stamp <= block.generation_stamp
    });
    if is_resumable
        && failure.bad_node != Some(0)
        && expects_rebuild(failure, is_first)
        && !Planted::RefuseRebuiltPipelines.is_on()
    {
        let until = (shard.env.now()).after_ms(shard.config.restart_replica_expiration_ms);
        (shard.reservations.borrow_mut()).keep(block.id, reservation, until);
    }
}
