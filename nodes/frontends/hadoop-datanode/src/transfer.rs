//! Serves TRANSFER_BLOCK, which copies a replica to a node that is joining a pipeline.

use crate::client::{Client, ClientError};
use crate::slow_response::respond_with;
use crate::status::Failure;
use crate::target::targets_of;
use hadal_env::Sockets;
use hadal_hadoop::transfer::{BlockOpResponseProto, OpTransferBlockProto, Status};
use hadal_proto::transfer::Request;

/// Transfers the acknowledged part of this DataNode's replica to the targets.
pub(crate) async fn transfer_block<E: Sockets>(
    client: &Client<E>,
    request: &OpTransferBlockProto,
) -> Result<(), ClientError> {
    let response = async {
        match copy(client, request).await {
            Ok(()) => BlockOpResponseProto::new(Status::Success, ""),
            Err(failure) => client.failed(failure.status, failure.reason),
        }
    };
    respond_with(client, Box::pin(response)).await
}

async fn copy<E: Sockets>(
    client: &Client<E>,
    request: &OpTransferBlockProto,
) -> Result<(), Failure> {
    let (front_end, base) = (&*client.front_end, &request.header.base_header);
    let targets = targets_of(
        front_end,
        base,
        &request.targets,
        &request.target_storage_ids,
        &request.target_storage_types,
    )
    .await?;
    let request = Request::TransferReplica {
        pool: base.block.pool(),
        block: base.block.block(),
        targets,
        token: base.block_token(),
    };
    front_end
        .shard
        .call(client.host(), request)
        .await
        .map(drop)
        .map_err(Failure::here)
}
