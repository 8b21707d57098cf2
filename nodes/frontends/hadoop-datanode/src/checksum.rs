//! Serves BLOCK_CHECKSUM.

use crate::client::{Client, ClientError};
use crate::status::status_of;
use hadal_datanode::LocalShard;
use hadal_env::Sockets;
use hadal_hadoop::hdfs::ChecksumTypeProto;
use hadal_hadoop::transfer::{
    BlockChecksumTypeProto, BlockOpResponseProto, OpBlockChecksumProto,
    OpBlockChecksumResponseProto, Status,
};
use hadal_proto::transfer::{BlockChecksumKind, Request, Response};
use hadal_proto::{Fault, FaultClass};

/// Responds with the checksum that HDFS would compute for the same bytes, so that files can be
/// compared across the two systems.
pub(crate) async fn block_checksum<E: Sockets>(
    client: &Client<E>,
    op: &OpBlockChecksumProto,
) -> Result<(), ClientError> {
    let response = match compute(&client.front_end.shard, op).await {
        Ok(checksum) => BlockOpResponseProto {
            checksum_response: Some(checksum),
            ..BlockOpResponseProto::new(Status::Success, "")
        },
        Err(fault) => client.failed(status_of(fault.class), fault.message),
    };
    client.send_message(&response).await
}

async fn compute<E: Sockets>(
    shard: &LocalShard<E>,
    op: &OpBlockChecksumProto,
) -> Result<OpBlockChecksumResponseProto, Fault> {
    let (base, options) = (&op.header, op.block_checksum_options.unwrap_or_default());
    if options.stripe_length() > 0 {
        let message =
            "UnsupportedOperation: striped checksums, which are only needed for erasure coding";
        return Err(Fault::new(FaultClass::Unsupported, message));
    }
    let block = base.block.block();
    let request = Request::GetBlockChecksum {
        pool: base.block.pool(),
        block,
        kind: match options.block_checksum_type() {
            BlockChecksumTypeProto::Md5crc => BlockChecksumKind::Md5OfCrcs,
            BlockChecksumTypeProto::CompositeCrc => BlockChecksumKind::CompositeCrc,
        },
        token: base.block_token(),
    };
    match shard.call(request).await? {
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
