//! Serves BLOCK_CHECKSUM and BLOCK_GROUP_CHECKSUM.

use crate::client::{Client, ClientError};
use crate::slow_response::respond_with;
use crate::status::status_of;
use hadal_env::Sockets;
use hadal_hadoop::hdfs::ChecksumTypeProto;
use hadal_hadoop::transfer::{
    BlockChecksumOptionsProto, BlockChecksumTypeProto, BlockOpResponseProto, OpBlockChecksumProto,
    OpBlockChecksumResponseProto, OpBlockGroupChecksumProto, Status, TransferError,
};
use hadal_proto::erasure::{BlockGroup, GroupHealth, LocatedGroup};
use hadal_proto::transfer::{BlockChecksumKind, Request, Response};
use hadal_proto::{Fault, FaultClass};

/// Responds with the checksum that HDFS would compute for the same bytes, so that files can be
/// compared across the two systems.
pub(crate) async fn block_checksum<E: Sockets>(
    client: &Client<E>,
    op: &OpBlockChecksumProto,
) -> Result<(), ClientError> {
    let (base, options) = (&op.header, op.block_checksum_options.unwrap_or_default());
    let request = Request::GetBlockChecksum {
        pool: base.block.pool(),
        block: base.block.block(),
        kind: kind_of(options),
        token: base.block_token(),
    };
    respond(client, request, options).await
}

/// Like [`block_checksum`], but for a striped group.
pub(crate) async fn group_checksum<E: Sockets>(
    client: &Client<E>,
    op: &OpBlockGroupChecksumProto,
) -> Result<(), ClientError> {
    let (base, options) = (&op.header, op.block_checksum_options.unwrap_or_default());
    let policy = op
        .ec_policy
        .policy()
        .ok_or_else(|| TransferError::Malformed {
            item: "BLOCK_GROUP_CHECKSUM",
            detail: format!("erasure coding policy {} is invalid", op.ec_policy.id),
        })?;
    let request = Request::GetGroupChecksum {
        pool: base.block.pool(),
        group: Box::new(LocatedGroup {
            group: BlockGroup::striped(base.block.block(), policy),
            // The DataNode looks up the members itself.
            members: Vec::new(),
            health: GroupHealth::Unverified,
        }),
        length: op.requested_num_bytes,
        kind: kind_of(options),
        token: base.block_token(),
    };
    respond(client, request, options).await
}

fn kind_of(options: BlockChecksumOptionsProto) -> BlockChecksumKind {
    match options.block_checksum_type() {
        BlockChecksumTypeProto::Md5crc => BlockChecksumKind::Md5OfCrcs,
        BlockChecksumTypeProto::CompositeCrc => BlockChecksumKind::CompositeCrc,
    }
}

async fn respond<E: Sockets>(
    client: &Client<E>,
    request: Request,
    options: BlockChecksumOptionsProto,
) -> Result<(), ClientError> {
    let response = async {
        match compute(client, request, options).await {
            Ok(checksum) => BlockOpResponseProto {
                checksum_response: Some(checksum),
                ..BlockOpResponseProto::new(Status::Success, "")
            },
            Err(fault) => client.failed(status_of(fault.class), fault.message),
        }
    };
    respond_with(client, Box::pin(response)).await
}

async fn compute<E: Sockets>(
    client: &Client<E>,
    request: Request,
    options: BlockChecksumOptionsProto,
) -> Result<OpBlockChecksumResponseProto, Fault> {
    if options.stripe_length() > 0 {
        let message = "UnsupportedOperation: stripeLength, which only HDFS DataNodes use";
        return Err(Fault::new(FaultClass::Unsupported, message));
    }
    match client.front_end.shard.call(client.host(), request).await? {
        Response::Checksum { checksum } => Ok(OpBlockChecksumResponseProto {
            bytes_per_crc: checksum.bytes_per_crc,
            crc_per_block: checksum.crcs_per_block,
            block_checksum: checksum.value,
            crc_type: Some(ChecksumTypeProto::from(checksum.crc_type).into()),
            block_checksum_options: Some(options),
        }),
        other => Err(Fault::new(
            FaultClass::Internal,
            format!("unexpected response from the DataNode: {}", other.name()),
        )),
    }
}
