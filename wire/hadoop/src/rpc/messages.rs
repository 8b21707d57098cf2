//! Hadoop RPC messages. Names and field numbers match `RpcHeader.proto`,
//! `IpcConnectionContext.proto` and `ProtobufRpcEngine.proto`.

use bytes::Bytes;
use std::fmt;

/// The header of every message from a client.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RpcRequestHeaderProto {
    /// How the body is encoded.
    #[prost(int32, optional, tag = "1")]
    pub rpc_kind: Option<i32>,
    /// The RPC operation, which is 0 for a complete message.
    #[prost(int32, optional, tag = "2")]
    pub rpc_op: Option<i32>,
    /// Identifies the call among those from the same client. Negative IDs are reserved for
    /// connection-level messages.
    #[prost(sint32, required, tag = "3")]
    pub call_id: i32,
    /// The 16-byte client ID.
    #[prost(bytes = "bytes", required, tag = "4")]
    pub client_id: Bytes,
    /// The attempt number, starting at 0. Defaults to -1 if the client omits it.
    #[prost(sint32, optional, tag = "5")]
    pub retry_count: Option<i32>,
    /// The latest state ID that the client has seen. Set only by clients that read from standbys.
    #[prost(int64, optional, tag = "8")]
    pub state_id: Option<i64>,
}

/// The outcome of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum RpcStatus {
    /// The call succeeded.
    Success = 0,
    /// The call failed.
    Error = 1,
    /// The call failed, and the server is closing the connection.
    Fatal = 2,
}

/// The kind of failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum RpcErrorCode {
    /// The operation itself failed.
    ErrorApplication = 1,
    /// The protocol has no such method.
    ErrorNoSuchMethod = 2,
    /// The server has no such protocol.
    ErrorNoSuchProtocol = 3,
    /// The server could not start the call.
    ErrorRpcServer = 4,
    /// The frame header is invalid.
    FatalInvalidRpcHeader = 12,
    /// A message cannot be decoded.
    FatalDeserializingRequest = 13,
    /// The client uses an unsupported version of Hadoop RPC.
    FatalVersionMismatch = 14,
    /// The client is not allowed to connect.
    FatalUnauthorized = 15,
}

/// The header of every response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RpcResponseHeaderProto {
    /// The call ID, copied from the request.
    #[prost(uint32, required, tag = "1")]
    pub call_id: u32,
    /// Whether the call succeeded.
    #[prost(enumeration = "RpcStatus", required, tag = "2")]
    pub status: i32,
    /// The server's Hadoop RPC version.
    #[prost(uint32, optional, tag = "3")]
    pub server_ipc_version_num: Option<u32>,
    /// The Java class name of the exception.
    #[prost(string, optional, tag = "4")]
    pub exception_class_name: Option<String>,
    /// The exception's message.
    #[prost(string, optional, tag = "5")]
    pub error_msg: Option<String>,
    /// The kind of failure.
    #[prost(enumeration = "RpcErrorCode", optional, tag = "6")]
    pub error_detail: Option<i32>,
    /// The client ID, copied from the request.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub client_id: Option<Bytes>,
    /// The attempt number, copied from the request.
    #[prost(sint32, optional, tag = "8")]
    pub retry_count: Option<i32>,
    /// The state ID that the response reflects.
    #[prost(int64, optional, tag = "9")]
    pub state_id: Option<i64>,
}

/// Identifies the method being called.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestHeaderProto {
    /// The method name, such as `getFileInfo`.
    #[prost(string, required, tag = "1")]
    pub method_name: String,
    /// The Java name of the protocol.
    #[prost(string, required, tag = "2")]
    pub declaring_class_protocol_name: String,
    /// The protocol version that the client speaks.
    #[prost(uint64, required, tag = "3")]
    pub client_protocol_version: u64,
}

/// The user that a client runs as.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UserInformationProto {
    /// The user on whose behalf the client makes its calls.
    #[prost(string, optional, tag = "1")]
    pub effective_user: Option<String>,
    /// The authenticated user, if different from the effective user.
    #[prost(string, optional, tag = "2")]
    pub real_user: Option<String>,
}

/// The client's user and the protocol that it will use.
#[derive(Clone, PartialEq, prost::Message)]
pub struct IpcConnectionContextProto {
    /// The effective and real user names.
    #[prost(message, optional, tag = "2")]
    pub user_info: Option<UserInformationProto>,
    /// The Java name of the protocol.
    #[prost(string, optional, tag = "3")]
    pub protocol: Option<String>,
}

/// The steps of a SASL handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum SaslState {
    /// The handshake is complete.
    Success = 0,
    /// The client requests the available mechanisms.
    Negotiate = 1,
    /// The client has chosen a mechanism.
    Initiate = 2,
    /// The server sends a challenge.
    Challenge = 3,
    /// The client responds to the challenge.
    Response = 4,
    /// Data sent after the handshake.
    Wrap = 5,
}

/// One step of a SASL handshake.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct RpcSaslProto {
    /// The handshake version.
    #[prost(uint32, optional, tag = "1")]
    pub version: Option<u32>,
    /// The current step.
    #[prost(enumeration = "SaslState", required, tag = "2")]
    pub state: i32,
    /// The mechanism's message, or the wrapped bytes.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub token: Option<Bytes>,
    /// The method that the client has chosen. Hadoop declares a list, but clients send one entry,
    /// and a long list of empty entries would decode into 64 times its size.
    #[prost(message, optional, tag = "4")]
    pub auth: Option<SaslAuthProto>,
}

/// Omits the token, which can contain credentials.
impl fmt::Debug for RpcSaslProto {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RpcSaslProto")
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

/// The [`RpcSaslProto`] in which a server lists its methods.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SaslOfferProto {
    /// Always [`SaslState::Negotiate`].
    #[prost(enumeration = "SaslState", required, tag = "2")]
    pub state: i32,
    /// The methods, in the server's order of preference.
    #[prost(message, repeated, tag = "4")]
    pub auths: Vec<SaslAuthProto>,
}

/// An authentication method.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SaslAuthProto {
    /// Hadoop's name for the method: `SIMPLE`, `TOKEN` or `KERBEROS`.
    #[prost(string, required, tag = "1")]
    pub method: String,
    /// The SASL mechanism that implements the method.
    #[prost(string, required, tag = "2")]
    pub mechanism: String,
    /// For Kerberos, the first part of the server's principal.
    #[prost(string, optional, tag = "3")]
    pub protocol: Option<String>,
    /// For Kerberos, the host in the server's principal.
    #[prost(string, optional, tag = "4")]
    pub server_id: Option<String>,
    /// The mechanism's first challenge, which saves a round trip.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub challenge: Option<Bytes>,
}
