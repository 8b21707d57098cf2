//! The stream to the next node in a pipeline.

use crate::shard::timeouts::addresses_of;
use crate::shard::{NetConn, Shard};
use futures_util::future::{Either, select};
use hadal_blockpool::PipelineError;
use hadal_env::{Clock, Env, Expect, NetError, NetErrorKind, until};
use hadal_proto::transfer::{WriteBlock, ack_timeout_ms};
use hadal_quic::{AckReceiver, AppendSender};
use hadal_types::{Role, Tick};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;

/// The minimum interval between attempts to dial a node that may be paused.
const REDIAL_MS: u64 = 1_000;

/// The stream to the next node.
pub(crate) struct NextNode<E: Env> {
    pub(crate) sender: AppendSender<NetConn<E>>,
    pub(crate) acks: AckReceiver<NetConn<E>>,
    /// The address of the next node.
    pub(crate) address: SocketAddr,
    /// Whether all downstream nodes have already confirmed the pipeline setup.
    pub(crate) established: bool,
    /// When this node began to dial. The whole setup shares one timeout, because the upstream node
    /// waits only slightly longer before it blames this one.
    pub(crate) dialed_at: Tick,
}

impl<E: Env> NextNode<E> {
    /// Waits until all downstream nodes have confirmed the pipeline setup.
    pub(crate) async fn await_setup(
        &mut self,
        shard: &Shard<E>,
        header: &WriteBlock,
    ) -> Result<(), PipelineError> {
        if self.established {
            return Ok(());
        }
        let timeout_ms = ack_timeout_ms(shard.config.stream_timeout_ms, header.targets.len());
        let pipeline = addresses_of(&header.targets, header.block.id);
        let ack = until(
            &shard.env,
            self.dialed_at.after_ms(timeout_ms),
            shard.unless_silent(&pipeline, pin!(self.acks.next())),
        )
        .await
        .flatten()
        .ok_or_else(|| PipelineError::next("the downstream node is not responding"))?
        .map_err(|error| PipelineError::next(error.to_string()))?
        .ok_or_else(|| PipelineError::next("the downstream node closed the stream"))?;
        if let Some(refusal) = PipelineError::from_ack(&ack) {
            return Err(refusal);
        }
        self.established = true;
        Ok(())
    }
}

/// Opens the stream to the next node, if there is one.
pub(crate) async fn open_downstream<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
) -> Result<Option<NextNode<E>>, PipelineError> {
    let Some((next, rest)) = header.targets.split_first() else {
        return Ok(None);
    };
    let address = next.address_for(header.block.id).ok_or_else(|| {
        PipelineError::next(format!(
            "{} has a malformed address: {}",
            next.name, next.address
        ))
    })?;
    let forwarded = WriteBlock {
        storage: next.storage,
        storage_type: next.storage_type,
        targets: rest.to_vec(),
        ..header.clone()
    };
    let expect = Expect {
        may_pause: header.tolerates_pauses,
        ..Expect::node(Role::Datanode, next.name.clone())
    };
    let dialed_at = shard.env.now();
    let peers = shard.peers_for(header);
    let open = redial(&shard.env, &expect, || {
        peers.open_pipeline(address, &expect, &forwarded)
    });
    let timeout_ms = ack_timeout_ms(shard.config.stream_timeout_ms, header.targets.len());
    let (pipeline, open) = (addresses_of(&header.targets, header.block.id), pin!(open));
    let open = shard.unless_silent(&pipeline, open);
    let opened = unless_isolated(shard, header, pin!(shard.within(timeout_ms, open))).await?;
    let opened = opened
        .flatten()
        .ok_or_else(|| PipelineError::next(format!("{} is not responding", next.name)))?
        .map_err(|error| PipelineError::next(format!("{}: {error}", next.name)))?;
    if let Some(refusal) = opened.first_ack.as_ref().and_then(PipelineError::from_ack) {
        return Err(refusal);
    }
    Ok(Some(NextNode {
        sender: opened.sender,
        acks: opened.acks,
        address,
        established: opened.first_ack.is_some(),
        dialed_at,
    }))
}

/// Returns the result of `work`, or cancels `work` once a node in the pipeline is known to be
/// isolated. Without this, a pipeline that tolerates pauses would wait for the whole stream
/// timeout.
pub(crate) async fn unless_isolated<E: Env, T>(
    shard: &Shard<E>,
    header: &WriteBlock,
    work: impl Future<Output = T>,
) -> Result<T, PipelineError> {
    let broken = shard.broken_link(&header.targets);
    // Check the links first, so that an isolated node does not even dial.
    match select(pin!(broken), pin!(work)).await {
        Either::Left((failure, _)) => Err(failure),
        Either::Right((output, _)) => Ok(output),
    }
}

/// Calls `dial`. If the peer is unreachable and `expect.may_pause` is set, retries indefinitely, so
/// the caller must apply a timeout.
pub(crate) async fn redial<T, F: Future<Output = Result<T, NetError>>>(
    clock: &impl Clock,
    expect: &Expect,
    dial: impl Fn() -> F,
) -> Result<T, NetError> {
    loop {
        let next_dial = clock.now().after_ms(REDIAL_MS);
        match dial().await {
            Err(error) if expect.may_pause && error.kind == NetErrorKind::Unreachable => {
                clock.sleep_until(next_dial).await;
            }
            outcome => return outcome,
        }
    }
}

/// Drops the connection to the next node after a pause-tolerant pipeline fails. These connections
/// have a long idle timeout. If the next node was killed, the old connection would otherwise keep
/// probing the restarted process at increasing intervals instead of being replaced.
pub(crate) fn forget_downstream<E: Env>(shard: &Shard<E>, header: &WriteBlock) {
    let next = header.targets.first().filter(|_| header.tolerates_pauses);
    if let Some(address) = next.and_then(|next| next.address_for(header.block.id)) {
        shard.peers_for(header).forget(address);
    }
}
