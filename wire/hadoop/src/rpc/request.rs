//! The client's side of the framing, for tests and benchmarks.

use super::{
    CONNECTION_CONTEXT, IpcConnectionContextProto, PROTOCOL_BUFFER, RequestHeaderProto,
    RpcRequestHeaderProto, UserInformationProto,
};
use bytes::Bytes;
use prost::Message;

/// Opens a connection without authentication.
pub const SIMPLE_PREAMBLE: &[u8] = b"hrpc\x09\0\0";

/// Returns a request header. The server treats a call with the same two IDs as a retry.
#[must_use]
pub fn header(client_id: u128, call_id: i32) -> RpcRequestHeaderProto {
    RpcRequestHeaderProto {
        rpc_kind: Some(PROTOCOL_BUFFER),
        rpc_op: Some(0),
        call_id,
        client_id: Bytes::copy_from_slice(&client_id.to_be_bytes()),
        ..RpcRequestHeaderProto::default()
    }
}

/// Encodes a frame. `body` consists of length-prefixed messages.
#[must_use]
pub fn frame(header: &RpcRequestHeaderProto, body: &[u8]) -> Vec<u8> {
    let header = header.encode_length_delimited_to_vec();
    let length = u32::try_from(header.len() + body.len()).expect("calls are smaller than 4 GiB");
    [&length.to_be_bytes()[..], &header, body].concat()
}

/// Encodes the frame that must precede the first call.
#[must_use]
pub fn context_frame(client_id: u128, user: Option<&str>, protocol: Option<&str>) -> Vec<u8> {
    let context = IpcConnectionContextProto {
        user_info: Some(UserInformationProto {
            effective_user: user.map(String::from),
            real_user: None,
        }),
        protocol: protocol.map(String::from),
    };
    let body = context.encode_length_delimited_to_vec();
    frame(&header(client_id, CONNECTION_CONTEXT), &body)
}

/// Encodes a method call as the body of a [`frame`].
#[must_use]
pub fn call_body(protocol: &str, method: &str, request: &impl Message) -> Vec<u8> {
    let method = RequestHeaderProto {
        method_name: method.into(),
        declaring_class_protocol_name: protocol.into(),
        client_protocol_version: 1,
    };
    let mut body = method.encode_length_delimited_to_vec();
    body.extend(request.encode_length_delimited_to_vec());
    body
}
