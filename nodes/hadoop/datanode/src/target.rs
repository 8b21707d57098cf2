//! Converts the other DataNodes of a pipeline from Hadoop's form to Hadal's.

use crate::datanode::Datanode;
use crate::probe::unless_dead;
use crate::status::Failure;
use futures_util::future::try_join_all;
use hadal_hadoop::hdfs::{DatanodeInfoProto, parse_storage};
use hadal_hadoop::transfer::BaseHeaderProto;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::transfer::Request;
use hadal_proto::{Fault, FaultClass};
use hadal_types::BlockId;
use std::net::SocketAddr;

/// The most DataNodes after this one. The limit keeps a client from making this node dial any number of addresses.
const TARGETS_MAX: usize = 63;

/// A target as `ip:port`, the form that Java compares with `firstBadLink`.
pub(crate) fn link(node: &DatanodeInfoProto) -> String {
    format!("{}:{}", node.id.ip_addr, node.id.xfer_port)
}

/// The targets of an operation on a block, with their names. DataNodes dial each other by name, and clients do not
/// know the names. A failure says which target cannot be reached.
pub(crate) async fn targets_of(
    datanode: &Datanode,
    base: &BaseHeaderProto,
    nodes: &[DatanodeInfoProto],
    storages: &[String],
) -> Result<Vec<ReplicaTarget>, Failure> {
    if nodes.len() > TARGETS_MAX {
        let message = format!("{} targets; {TARGETS_MAX} are accepted", nodes.len());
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
        let address = target.as_ref().and_then(|target| target.address_for(block));
        target.zip(address).ok_or_else(|| {
            let message = format!("{} is no DataNode of Hadal", link(node));
            failed(index, FaultClass::BadRequest, message)
        })
    });
    let targets: Vec<(ReplicaTarget, SocketAddr)> = targets.collect::<Result<_, _>>()?;
    if targets.iter().any(|(_, address)| !datanode.knows(*address)) {
        check_token(datanode, base).await.map_err(Failure::here)?;
    }
    let addresses: Vec<_> = targets.iter().map(|(_, address)| *address).collect();
    let targets = targets.into_iter().enumerate();
    let targets = targets.map(|(index, (target, address))| async move {
        match datanode.name_of(address).await {
            Ok(name) => Ok(ReplicaTarget { name, ..target }),
            Err(error) => Err(failed(index, FaultClass::Retry, error.to_string())),
        }
    });
    unless_dead(&addresses, try_join_all(targets)).await
}

/// Fails if the client has no good token for the block. Without this, anybody who reaches the port could have this node send
/// to any address.
async fn check_token(datanode: &Datanode, base: &BaseHeaderProto) -> Result<(), Fault> {
    let block = base.block.block();
    let request = Request::GetVisibleLength {
        pool: base.block.pool(),
        block,
        token: base.block_token(),
    };
    match datanode.call(block.id, &request).await {
        Ok(_) => Ok(()),
        // The DataNode looks at the token first, and only then for a replica.
        Err(fault) if matches!(fault.class, FaultClass::NotFound | FaultClass::StaleReplica) => {
            Ok(())
        }
        Err(fault) => Err(fault),
    }
}

/// Forgets the name of a target at which the pipeline failed: another DataNode may be there now.
pub(crate) fn forget(datanode: &Datanode, block: BlockId, node: &DatanodeInfoProto) {
    let target = node.target(Default::default());
    if let Some(address) = target.and_then(|target| target.address_for(block)) {
        datanode.forget_name(address);
    }
}
