//! The stream to the next node of a pipeline.

use crate::shard::{NetConn, Shard};
use hadal_blockpool::PipelineError;
use hadal_env::{Env, Expect, NetError};
use hadal_proto::Protocol;
use hadal_proto::transfer::{TransferProtocol, WriteBlock, ack_timeout_ms};
use hadal_quic::{AckReceiver, AppendSender, open_append};
use hadal_types::Role;
use std::net::SocketAddr;
use std::rc::Rc;

/// The stream to the next node.
pub(crate) struct NextNode<E: Env> {
    pub(crate) sender: AppendSender<NetConn<E>>,
    pub(crate) acks: AckReceiver<NetConn<E>>,
    /// The address of the next node.
    pub(crate) address: SocketAddr,
    /// All nodes downstream have confirmed already that they are set up.
    pub(crate) established: bool,
}

/// Why the stream to the next node could not be opened.
enum DialError {
    /// The connection broke before any answer.
    Lost(NetError),
    /// The next node or one behind it refused, or ended the stream.
    Refused(PipelineError),
}

/// Opens the stream to the next node, if there is one.
///
/// An old connection may lead to a process that was killed, and that node's new process then resets it. The node must not be blamed
/// for that. So on a connection that was silent for a while this waits for the first answer before any data is sent. If the
/// connection breaks until then, it is replaced.
pub(crate) async fn open_downstream<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
) -> Result<Option<NextNode<E>>, PipelineError> {
    let Some((next, rest)) = header.targets.split_first() else {
        return Ok(None);
    };
    let address = next.address_for(header.block.id).ok_or_else(|| {
        PipelineError::next(format!(
            "{} has the malformed address {}",
            next.name, next.address
        ))
    })?;
    let forwarded = WriteBlock {
        storage: next.storage,
        targets: rest.to_vec(),
        ..header.clone()
    };
    let expect = Expect::node(Role::Datanode, next.name.clone());
    let open = async {
        let stale = shard.peers.may_be_stale(address);
        match dial(shard, &forwarded, address, &expect, stale).await {
            Err(DialError::Lost(error)) if stale && !shard.peers.has_open(address) => {
                tracing::debug!("{}: {error}; connecting again", next.name);
                dial(shard, &forwarded, address, &expect, false).await
            }
            outcome => outcome,
        }
    };
    let timeout_ms = ack_timeout_ms(shard.config.stream_timeout_ms, header.targets.len());
    match shard.within(timeout_ms, open).await {
        Some(Ok(opened)) => Ok(Some(opened)),
        Some(Err(DialError::Lost(error))) => {
            Err(PipelineError::next(format!("{}: {error}", next.name)))
        }
        Some(Err(DialError::Refused(broken))) => Err(broken),
        None => Err(PipelineError::next(format!(
            "{} does not answer",
            next.name
        ))),
    }
}

/// Tries once. With `wait` it returns only after the nodes downstream confirmed that they are set up.
async fn dial<E: Env>(
    shard: &Rc<Shard<E>>,
    forwarded: &WriteBlock,
    address: SocketAddr,
    expect: &Expect,
    wait: bool,
) -> Result<NextNode<E>, DialError> {
    let conn = shard.peers.connect(address, expect).await;
    let conn = conn.map_err(DialError::Lost)?;
    let protocol = TransferProtocol::ID;
    let opened = open_append(&conn, protocol, forwarded);
    let (sender, mut acks) = opened.await.map_err(DialError::Lost)?;
    if wait {
        match acks.next().await.map_err(DialError::Lost)? {
            Some(ack) => {
                if let Some(broken) = PipelineError::from_ack(&ack) {
                    return Err(DialError::Refused(broken));
                }
            }
            None => {
                let broken = PipelineError::next("the next node ended the stream");
                return Err(DialError::Refused(broken));
            }
        }
        shard.peers.note_answer(address);
    }
    Ok(NextNode {
        sender,
        acks,
        address,
        established: wait,
    })
}
