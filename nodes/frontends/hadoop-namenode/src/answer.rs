//! The result of a call: an encoded response or a Java exception.

use hadal_hadoop::exception;
use hadal_hadoop::rpc::{RpcError, RpcErrorCode};
use hadal_proto::Fault;
use prost::Message;

/// A length-prefixed response, or an exception.
pub(crate) type CallResult = Result<Vec<u8>, Failure>;

/// An exception in the form that Hadoop clients receive.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: RpcErrorCode,
    pub(crate) class: &'static str,
    pub(crate) message: String,
}

impl Failure {
    /// Creates an application-level exception, raised by the operation itself.
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self {
            code: RpcErrorCode::ErrorApplication,
            class,
            message: message.into(),
        }
    }

    /// Creates the exception for an HDFS method that Hadal does not implement.
    pub(crate) fn unsupported(operation: &str) -> Self {
        let message = format!("{operation} is not supported by Hadal");
        Self::new(exception::UNSUPPORTED, message)
    }

    pub(crate) fn no_such_method(method: &str, protocol: &str) -> Self {
        Self {
            code: RpcErrorCode::ErrorNoSuchMethod,
            class: exception::NO_SUCH_METHOD,
            message: format!("Unknown method {method} called on {protocol} protocol."),
        }
    }

    pub(crate) fn no_such_protocol(protocol: &str) -> Self {
        Self {
            code: RpcErrorCode::ErrorNoSuchProtocol,
            class: exception::NO_SUCH_PROTOCOL,
            message: format!("Unknown protocol: {protocol}"),
        }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::new(exception::class_of(&fault), fault.message)
    }
}

impl From<RpcError> for Failure {
    fn from(error: RpcError) -> Self {
        Self {
            code: RpcErrorCode::ErrorRpcServer,
            class: exception::RPC_SERVER,
            message: error.to_string(),
        }
    }
}

/// Encodes a response with a length prefix.
pub(crate) fn response(message: &impl Message) -> CallResult {
    Ok(message.encode_length_delimited_to_vec())
}

/// Extracts fields from a NameNode response. Returns early with a failure if the response does not
/// match the request.
macro_rules! parts {
    ($outcome:expr, $pattern:pat => $value:expr) => {
        match $outcome {
            $pattern => $value,
            other => {
                let message = format!("unexpected response from the NameNode: {}", other.name());
                return Err($crate::answer::Failure::new(
                    hadal_hadoop::exception::IO,
                    message,
                ));
            }
        }
    };
}
pub(crate) use parts;
