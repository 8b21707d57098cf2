//! Serves the operations of a connection, one after the other.

use crate::checksum::block_checksum;
use crate::client::{Client, ClientError};
use crate::read::read_block;
use crate::rpc;
use crate::server::Shared;
use crate::transfer::transfer_block;
use crate::write::write_block;
use bytes::BytesMut;
use hadal_hadoop::transfer::{
    BlockOpResponseProto, Operation, ShortCircuitRefusalProto, Status, TransferError,
    take_operation,
};
use std::time::Duration;

/// The start of a request.
enum Asked {
    Operation(Operation),
    /// Hadoop RPC on the same port. The version of DataTransferProtocol starts with a zero byte instead.
    Rpc,
}

fn take(buffer: &mut BytesMut) -> Result<Option<Asked>, TransferError> {
    match buffer.first() {
        Some(b'h') => Ok(Some(Asked::Rpc)),
        _ => Ok(take_operation(buffer)?.map(Asked::Operation)),
    }
}

/// Serves a client until it disconnects or is dropped.
pub(crate) async fn serve(mut client: Client<'_>, shared: &Shared) {
    let mut within = shared.options.first_operation_ms;
    loop {
        let next = client
            .input
            .request(Duration::from_millis(within), take)
            .await;
        let outcome = match next {
            Ok(Some(Asked::Operation(operation))) => perform(&mut client, shared, operation).await,
            Ok(Some(Asked::Rpc)) => rpc::serve(&mut client, shared).await.map(|()| false),
            Ok(None) => return,
            Err(error) => Err(error),
        };
        match outcome {
            Ok(true) => within = shared.options.next_operation_ms,
            Ok(false) => return client.linger().await,
            Err(error @ (ClientError::Format(_) | ClientError::Rpc(_))) => {
                return client.log(format_args!("is refused: {error}"));
            }
            Err(error) => {
                tracing::debug!("{}: {error}", client.address);
                return;
            }
        }
    }
}

/// Carries out an operation. Returns whether the connection can be used for another one.
async fn perform(
    client: &mut Client<'_>,
    shared: &Shared,
    operation: Operation,
) -> Result<bool, ClientError> {
    let refusal = "this DataNode has no short-circuit reads for Hadoop's clients";
    match operation {
        Operation::WriteBlock(asked) => write_block(client, shared, &asked).await.map(|()| false),
        Operation::ReadBlock(asked) => read_block(client, shared, &asked).await,
        Operation::BlockChecksum(asked) => {
            block_checksum(client, shared, &asked).await.map(|()| true)
        }
        Operation::TransferBlock(asked) => {
            transfer_block(client, shared, &asked).await.map(|()| true)
        }
        Operation::RequestShortCircuitFds => {
            let response = BlockOpResponseProto::new(Status::ErrorUnsupported, refusal);
            client.output.message(&response).await.map(|()| true)
        }
        Operation::ReleaseShortCircuitFds | Operation::RequestShortCircuitShm => {
            let response = ShortCircuitRefusalProto {
                status: Status::ErrorUnsupported.into(),
                error: Some(refusal.into()),
            };
            client.output.message(&response).await.map(|()| true)
        }
        Operation::Unsupported(name) => {
            let message =
                format!("UnsupportedOperation: {name} is not served by Hadal's DataNodes");
            let response = BlockOpResponseProto::new(Status::ErrorUnsupported, message);
            client.output.message(&response).await.map(|()| true)
        }
    }
}
