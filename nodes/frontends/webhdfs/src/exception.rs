//! Errors as Hadoop's clients know them: the name of a Java class, an HTTP status and a message.

use crate::json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hadal_client::ClientError;
use hadal_hadoop::exception::{HADOOP_ILLEGAL_ARGUMENT, INVALID_PATH, RETRIABLE, class_of};

pub(crate) use hadal_hadoop::exception::{
    AUTHORIZATION, FILE_NOT_FOUND, ILLEGAL_ARGUMENT, IO, STANDBY, UNSUPPORTED,
};

pub(crate) const END_OF_FILE: &str = "java.io.EOFException";
pub(crate) const SECURITY: &str = "java.lang.SecurityException";

/// An error response. Java's clients create an exception of this class from it. Others look at the last part of its
/// name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RemoteException {
    /// Full name of the Java class.
    pub(crate) class: &'static str,
    /// For people.
    pub(crate) message: String,
}

impl RemoteException {
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self {
            class,
            message: message.into(),
        }
    }

    /// The error for an unusable parameter, with HDFS's message.
    pub(crate) fn parameter(name: &str, why: impl std::fmt::Display) -> Self {
        let message = format!("Invalid value for webhdfs parameter \"{name}\": {why}");
        Self::new(ILLEGAL_ARGUMENT, message)
    }

    /// The HTTP status, by HDFS's rule (`ExceptionHandler`). All classes that are left here are subclasses of
    /// `IOException` or `SecurityException`.
    pub(crate) fn status(&self) -> StatusCode {
        match self.class {
            FILE_NOT_FOUND => StatusCode::NOT_FOUND,
            ILLEGAL_ARGUMENT | HADOOP_ILLEGAL_ARGUMENT | INVALID_PATH | UNSUPPORTED => {
                StatusCode::BAD_REQUEST
            }
            _ => StatusCode::FORBIDDEN,
        }
    }
}

impl IntoResponse for RemoteException {
    fn into_response(self) -> Response {
        (self.status(), json::answer(&json::exception(&self))).into_response()
    }
}

impl From<ClientError> for RemoteException {
    fn from(error: ClientError) -> Self {
        let class = match &error {
            ClientError::Fault(fault) => class_of(fault),
            ClientError::Unreachable { .. } => RETRIABLE,
            ClientError::BlockMissing { .. } => "org.apache.hadoop.hdfs.BlockMissingException",
            ClientError::LengthUnknown { .. } => {
                "org.apache.hadoop.hdfs.CannotObtainBlockLengthException"
            }
            ClientError::FileGone { .. } => FILE_NOT_FOUND,
            ClientError::Pipeline(_)
            | ClientError::NotClosed { .. }
            | ClientError::StreamClosed { .. }
            | ClientError::Protocol(_)
            | ClientError::Setup(_) => IO,
        };
        Self::new(class, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_client::{Fault, FaultClass};

    #[test]
    fn errors_have_the_status_that_hdfs_gives_them() {
        let status = |class| {
            let error = ClientError::from(Fault::new(class, "why"));
            RemoteException::from(error).status().as_u16()
        };
        assert_eq!(status(FaultClass::NotFound), 404);
        assert_eq!(status(FaultClass::InvalidArgument), 400);
        assert_eq!(status(FaultClass::Unsupported), 400);
        assert_eq!(status(FaultClass::AccessDenied), 403);
        assert_eq!(status(FaultClass::AlreadyExists), 403);
        assert_eq!(status(FaultClass::Standby), 403);
        assert_eq!(status(FaultClass::Internal), 403);
    }
}
