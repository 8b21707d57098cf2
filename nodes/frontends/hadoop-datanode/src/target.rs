//! Converts a pipeline's downstream DataNodes from Hadoop's representation to Hadal's.

use crate::front_end::FrontEnd;
use crate::probe::first_dead;
use crate::status::Failure;
use futures_util::future::try_join_all;
use hadal_datanode::{Access, LocalShard};
use hadal_env::{Sockets, within};
use hadal_hadoop::hdfs::{DatanodeInfoProto, parse_storage, requested_storage_type};
use hadal_hadoop::transfer::BaseHeaderProto;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::{Fault, FaultClass};
use std::net::SocketAddr;

/// Maximum number of downstream DataNodes. Without a limit, a client could make this node dial
/// arbitrarily many addresses.
const TARGETS_MAX: usize = 63;

/// Formats a target as `ip:port`, which the Java client compares with `firstBadLink`.
pub(crate) fn link(node: &DatanodeInfoProto) -> String {
    format!("{}:{}", node.id.ip_addr, node.id.xfer_port)
}

/// Converts the targets of a block operation and looks up their node names. The lookup is needed
/// because DataNodes connect to each other by name, and clients do not know those names. On
/// failure, the error identifies the unreachable target.
pub(crate) async fn targets_of<E: Sockets>(
    front_end: &FrontEnd<E>,
    base: &BaseHeaderProto,
    nodes: &[DatanodeInfoProto],
    storages: &[String],
    types: &[i32],
) -> Result<Vec<ReplicaTarget>, Failure> {
    if nodes.is_empty() {
        return Ok(Vec::new());
    }
    if nodes.len() > TARGETS_MAX {
        let message = format!(
            "too many targets: {} (the limit is {TARGETS_MAX})",
            nodes.len()
        );
        return Err(Failure::here(Fault::new(
            FaultClass::InvalidArgument,
            message,
        )));
    }
    let block = base.block.block().id;
    let failed =
        |index: usize, class, message: String| Failure::of(index + 1, Fault::new(class, message));
    let targets = nodes.iter().enumerate().map(|(index, node)| {
        let storage = storages
            .get(index)
            .and_then(|storage| parse_storage(storage));
        let target = node.target(storage.unwrap_or_default());
        let target = target.map(|target| ReplicaTarget {
            storage_type: requested_storage_type(types.get(index).copied()),
            ..target
        });
        let address = target.as_ref().and_then(|target| target.address_for(block));
        target.zip(address).ok_or_else(|| {
            let message = format!("{} is not a Hadal DataNode", link(node));
            failed(index, FaultClass::BadRequest, message)
        })
    });
    let targets: Vec<(ReplicaTarget, SocketAddr)> = targets.collect::<Result<_, _>>()?;
    let (shard, pool) = (&front_end.shard, &base.block.pool());
    // Without this check, anyone who can reach the port could make this node send traffic to any
    // address.
    let token = base.block_token();
    shard
        .check_token(pool, base.block.block(), &token, Access::ANY_WRITE)
        .await
        .map_err(Failure::here)?;
    let (unnamed, addresses): (Vec<_>, Vec<_>) = targets.iter().cloned().unzip();
    let timeout_ms = front_end.options().stream_timeout_ms;
    let named = targets
        .into_iter()
        .enumerate()
        .map(|(index, (target, address))| async move {
            let name = within(shard.env(), timeout_ms, shard.peer_name(pool, address)).await;
            match name.flatten() {
                Some(Ok(name)) => Ok(ReplicaTarget { name, ..target }),
                Some(Err(error)) => Err(failed(index, FaultClass::Retry, error.to_string())),
                None => Err(match shard.diagnose_links(pool).await {
                    Some(fault) => Failure::here(fault),
                    None => failed(
                        index,
                        FaultClass::Retry,
                        format!("{address} is not responding"),
                    ),
                }),
            }
        });
    tokio::select! {
        biased;
        targets = try_join_all(named) => targets,
        failure = first_dead(shard, pool, &addresses) => Err(failure),
        error = shard.broken_link(pool, &unnamed) => {
            Err(Failure::of(error.bad_node.unwrap_or(0).into(), error.fault))
        }
    }
}

/// Evicts the cached name of the target where the pipeline failed, since a different DataNode may
/// have taken over its address.
pub(crate) fn forget<E: Sockets>(
    shard: &LocalShard<E>,
    base: &BaseHeaderProto,
    node: &DatanodeInfoProto,
) {
    let target = node.target(Default::default());
    if let Some(address) = target.and_then(|target| target.address_for(base.block.block().id)) {
        shard.forget_peer(&base.block.pool(), address);
    }
}
