//! Serves the operations on a connection one at a time.

use crate::checksum::{block_checksum, group_checksum};
use crate::client::{Client, ClientError, Input};
use crate::front_end::Job;
use crate::handshake;
use crate::read::read_block;
use crate::rpc;
use crate::transfer::transfer_block;
use crate::write::write_block;
use bytes::BytesMut;
use hadal_env::{Sockets, TcpStream, linger};
use hadal_hadoop::transfer::sasl::{MAGIC, SaslError};
use hadal_hadoop::transfer::short_circuit::ShortCircuitShmResponseProto;
use hadal_hadoop::transfer::{
    BlockOpResponseProto, Operation, Status, TransferError, take_operation,
};

/// After the final response, the connection stays open and discards input, because the client may
/// keep sending before it reads the response. These constants limit how long the connection stays
/// open and how many bytes it discards.
const LINGER_MS: u64 = 10_000;
const LINGER_BYTES: usize = 64 << 20;

/// The start of a request.
enum Request {
    Operation(Operation),
    /// Hadoop RPC on the same port. The first byte distinguishes the two protocols, because a
    /// DataTransferProtocol request starts with a zero byte (from its version number).
    Rpc,
    /// A SASL handshake, which is also recognized by its first byte.
    Handshake,
}

/// After a handshake, only operations are valid.
fn take(buffer: &mut BytesMut, is_anonymous: bool) -> Result<Option<Request>, TransferError> {
    match buffer.first().filter(|_| is_anonymous) {
        Some(b'h') => Ok(Some(Request::Rpc)),
        Some(first) if *first == MAGIC[0] => Ok(Some(Request::Handshake)),
        _ => Ok(take_operation(buffer)?.map(Request::Operation)),
    }
}

/// Serves a client until it disconnects, is dropped, or moves to another shard. `first` is an
/// operation that the previous shard has already read.
pub(crate) async fn serve<E: Sockets>(
    mut client: Client<E>,
    mut input: Input,
    mut first: Option<Operation>,
) {
    let mut timeout_ms = client.front_end.options().first_operation_ms;
    loop {
        let next = match first.take() {
            Some(operation) => Ok(Some(Request::Operation(operation))),
            None => {
                let take = |buffer: &mut BytesMut| take(buffer, client.security.is_anonymous());
                input.next(&client, timeout_ms, take).await
            }
        };
        let outcome = match next {
            Ok(Some(Request::Handshake)) if client.front_end.options().transfer_sasl.is_none() => {
                Err(ClientError::Format(TransferError::Sasl))
            }
            Ok(Some(Request::Handshake)) => {
                let security = Box::pin(handshake::perform(&client, &mut input)).await;
                let Some(security) = security else { return };
                client.security = security;
                continue;
            }
            Ok(Some(Request::Operation(operation))) if client.needs_handshake() => {
                client.log_refusal(&SaslError::Required);
                let reason = SaslError::Required.to_string();
                return drop(reject(&client, &operation, Status::Error, reason).await);
            }
            Ok(Some(Request::Operation(operation))) => {
                let block = operation.header().map(|header| header.block.block().id);
                if let Some(block) =
                    block.filter(|id| client.front_end.shard.owner_of(*id).is_some())
                {
                    let Client {
                        front_end,
                        stream,
                        admission,
                        security,
                    } = client;
                    match front_end.env().detach(stream) {
                        Ok(socket) => {
                            let job = Job::Serve {
                                socket,
                                admission,
                                security,
                                buffer: input.buffer,
                                operation,
                            };
                            front_end.send(block, job).await;
                        }
                        Err(error) => front_end.log(format_args!(
                            "cannot move a connection to another shard: {error}"
                        )),
                    }
                    return;
                }
                perform(&client, &mut input, operation).await
            }
            Ok(Some(Request::Rpc)) => match Box::pin(rpc::serve(&mut client, &mut input)).await {
                // Do not linger, or a flood of evicted logins could use up all connections.
                Ok(()) => return,
                Err(error) => Err(error),
            },
            Ok(None) => return,
            Err(error) => Err(error),
        };
        match outcome {
            Ok(true) => timeout_ms = client.front_end.options().next_operation_ms,
            Ok(false) => {
                drop(input);
                // Refused writers must not use up their host's connections.
                let linger = std::pin::pin!(linger(
                    client.env(),
                    &client.stream,
                    LINGER_BYTES,
                    LINGER_MS
                ));
                client.unless_evicted(linger).await;
                return;
            }
            Err(error @ (ClientError::Format(_) | ClientError::Rpc(_))) => {
                return client.log(format_args!("was rejected: {error}"));
            }
            Err(error) => return tracing::debug!("{}: {error}", client.stream.peer_addr()),
        }
    }
}

/// Rejects an operation. The caller must then close the connection.
async fn reject<E: Sockets>(
    client: &Client<E>,
    operation: &Operation,
    status: Status,
    reason: String,
) -> Result<(), ClientError> {
    // The Go client ignores the status of a checksum response and would compute a wrong file
    // checksum. Only a closed connection makes it fail.
    if matches!(operation, Operation::BlockChecksum(_)) {
        return Err(ClientError::Disconnected);
    }
    let response = BlockOpResponseProto::new(status, reason);
    client.send_message(&response).await
}

/// Executes an operation. Returns whether the connection can be reused.
async fn perform<E: Sockets>(
    client: &Client<E>,
    input: &mut Input,
    operation: Operation,
) -> Result<bool, ClientError> {
    if let Some(header) = operation.header() {
        if !matches!(operation, Operation::BlockGroupChecksum(_))
            && let Err(fault) = header.check_single_block()
        {
            client.log(format_args!("was rejected: {}", fault.message));
            reject(client, &operation, Status::ErrorUnsupported, fault.message).await?;
            return Ok(false);
        }
        client
            .front_end
            .shard
            .await_pool(&header.block.pool())
            .await;
    }
    let needs_unix_socket = "short-circuit reads require the Unix socket at dfs.domain.socket.path";
    // Box the larger futures to keep the task small. A new task is allocated every time a reader's
    // connection moves to another shard.
    match operation {
        Operation::ReadBlock(request) => return read_block(client, input, &request).await,
        Operation::WriteBlock(request) => {
            return Box::pin(write_block(client, input, &request))
                .await
                .map(|()| false);
        }
        Operation::BlockChecksum(request) => Box::pin(block_checksum(client, &request)).await?,
        Operation::BlockGroupChecksum(request) => {
            Box::pin(group_checksum(client, &request)).await?
        }
        Operation::TransferBlock(request) => Box::pin(transfer_block(client, &request)).await?,
        Operation::RequestShortCircuitFds(_) => {
            let response = BlockOpResponseProto::new(Status::ErrorUnsupported, needs_unix_socket);
            client.send_message(&response).await?;
        }
        Operation::ReleaseShortCircuitFds(_) | Operation::RequestShortCircuitShm => {
            let response =
                ShortCircuitShmResponseProto::refused(Status::ErrorUnsupported, needs_unix_socket);
            client.send_message(&response).await?;
        }
        Operation::Unsupported(name) => {
            let message =
                format!("UnsupportedOperation: {name} is not supported by Hadal DataNodes");
            let response = BlockOpResponseProto::new(Status::ErrorUnsupported, message);
            client.send_message(&response).await?;
        }
    }
    Ok(true)
}
