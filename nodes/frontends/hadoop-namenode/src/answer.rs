//! The answer to a call: an encoded response, or a Java exception.

use hadal_hadoop::exception;
use hadal_hadoop::rpc::{RpcError, RpcErrorCode};
use hadal_proto::Fault;
use prost::Message;

/// A response preceded by its length, or the exception.
pub(crate) type Answer = Result<Vec<u8>, Failure>;

/// An exception, as Hadoop's clients get it.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: RpcErrorCode,
    pub(crate) class: &'static str,
    pub(crate) message: String,
}

impl Failure {
    /// An exception that the operation itself causes.
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self {
            code: RpcErrorCode::ErrorApplication,
            class,
            message: message.into(),
        }
    }

    /// For methods that HDFS has and Hadal does not.
    pub(crate) fn unsupported(what: &str) -> Self {
        let message = format!("{what} is not supported by Hadal");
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

/// A response, preceded by its length.
pub(crate) fn response(message: &impl Message) -> Answer {
    Ok(message.encode_length_delimited_to_vec())
}

/// The fields of the NameNode's answer. A failure when the answer does not match the request.
macro_rules! parts {
    ($outcome:expr, $pattern:pat => $value:expr) => {
        match $outcome {
            $pattern => $value,
            other => {
                let message = format!("unexpected answer of the NameNode: {}", other.name());
                return Err($crate::answer::Failure::new(
                    hadal_hadoop::exception::IO,
                    message,
                ));
            }
        }
    };
}
pub(crate) use parts;
