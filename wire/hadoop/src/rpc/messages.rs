//! Hadoop RPC messages. Names and field numbers match `RpcHeader.proto`,
//! `IpcConnectionContext.proto` and `ProtobufRpcEngine.proto`.

use hadal_protobuf::protobuf;
use std::fmt;

protobuf! {
    /// The header of every message from a client.
    pub message RpcRequestHeaderProto {
        /// How the body is encoded.
        optional int32 rpc_kind = 1;
        /// The RPC operation, which is 0 for a complete message.
        optional int32 rpc_op = 2;
        /// Identifies the call among those from the same client. Negative IDs are reserved for
        /// connection-level messages.
        required sint32 call_id = 3;
        /// The 16-byte client ID.
        required bytes client_id = 4;
        /// The attempt number, starting at 0. Defaults to -1 if the client omits it.
        optional sint32 retry_count = 5;
        /// The job or query that the call belongs to.
        optional Box<CallerContextProto> caller_context = 7;
        /// The latest state ID that the client has seen. Set only by clients that read from
        /// standbys.
        optional int64 state_id = 8;
    }

    /// A label for the audit log (HDFS: `RPCCallerContextProto`).
    pub message CallerContextProto {
        /// Hadoop declares a string, but accepts invalid UTF-8.
        required bytes context = 1;
        /// Logged, but not verified.
        implicit bytes signature = 2;
    }

    /// The outcome of a call.
    pub enum RpcStatus {
        /// The call succeeded.
        Success = 0;
        /// The call failed.
        Error = 1;
        /// The call failed, and the server is closing the connection.
        Fatal = 2;
    }

    /// The kind of failure.
    pub enum RpcErrorCode {
        /// The operation itself failed.
        ErrorApplication = 1;
        /// The protocol has no such method.
        ErrorNoSuchMethod = 2;
        /// The server has no such protocol.
        ErrorNoSuchProtocol = 3;
        /// The server could not start the call.
        ErrorRpcServer = 4;
        /// The frame header is invalid.
        FatalInvalidRpcHeader = 12;
        /// A message cannot be decoded.
        FatalDeserializingRequest = 13;
        /// The client uses an unsupported version of Hadoop RPC.
        FatalVersionMismatch = 14;
        /// The client is not allowed to connect.
        FatalUnauthorized = 15;
    }

    /// The header of every response.
    pub message RpcResponseHeaderProto {
        /// The call ID, copied from the request.
        required uint32 call_id = 1;
        /// Whether the call succeeded.
        required enum<RpcStatus> status = 2;
        /// The server's Hadoop RPC version.
        optional uint32 server_ipc_version_num = 3;
        /// The Java class name of the exception.
        optional string exception_class_name = 4;
        /// The exception's message.
        optional string error_msg = 5;
        /// The kind of failure.
        optional enum<RpcErrorCode> error_detail = 6;
        /// The client ID, copied from the request.
        optional bytes client_id = 7;
        /// The attempt number, copied from the request.
        optional sint32 retry_count = 8;
        /// The state ID that the response reflects.
        optional int64 state_id = 9;
    }

    /// Identifies the method being called.
    pub message RequestHeaderProto {
        /// The method name, such as `getFileInfo`.
        required string method_name = 1;
        /// The Java name of the protocol.
        required string declaring_class_protocol_name = 2;
        /// The protocol version that the client speaks.
        required uint64 client_protocol_version = 3;
    }

    /// The user that a client runs as.
    pub message UserInformationProto {
        /// The user on whose behalf the client makes its calls.
        optional string effective_user = 1;
        /// The authenticated user, if different from the effective user.
        optional string real_user = 2;
    }

    /// The client's user and the protocol that it will use.
    pub message IpcConnectionContextProto {
        /// The effective and real user names.
        optional UserInformationProto user_info = 2;
        /// The Java name of the protocol.
        optional string protocol = 3;
    }

    /// The steps of a SASL handshake.
    pub enum SaslState {
        /// The handshake is complete.
        Success = 0;
        /// The client requests the available mechanisms.
        Negotiate = 1;
        /// The client has chosen a mechanism.
        Initiate = 2;
        /// The server sends a challenge.
        Challenge = 3;
        /// The client responds to the challenge.
        Response = 4;
        /// Data sent after the handshake.
        Wrap = 5;
    }

    /// One step of a SASL handshake.
    #[prost(skip_debug)]
    pub message RpcSaslProto {
        /// The handshake version.
        optional uint32 version = 1;
        /// The current step.
        required enum<SaslState> state = 2;
        /// The mechanism's message, or the wrapped bytes.
        optional bytes token = 3;
        /// The method that the client has chosen. Hadoop declares a list, but clients send one
        /// entry, and a long list of empty entries would decode into 64 times its size.
        optional SaslAuthProto auth = 4;
    }

    /// The [`RpcSaslProto`] in which a server lists its methods.
    pub message SaslOfferProto {
        /// Always [`SaslState::Negotiate`].
        required enum<SaslState> state = 2;
        /// The methods, in the server's order of preference.
        repeated SaslAuthProto auths = 4;
    }

    /// An authentication method.
    pub message SaslAuthProto {
        /// Hadoop's name for the method: `SIMPLE`, `TOKEN` or `KERBEROS`.
        required string method = 1;
        /// The SASL mechanism that implements the method.
        required string mechanism = 2;
        /// For Kerberos, the first part of the server's principal.
        optional string protocol = 3;
        /// For Kerberos, the host in the server's principal.
        optional string server_id = 4;
        /// The mechanism's first challenge, which saves a round trip.
        optional bytes challenge = 5;
    }
}

/// Omits the token, which can contain credentials.
impl fmt::Debug for RpcSaslProto {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RpcSaslProto")
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}
