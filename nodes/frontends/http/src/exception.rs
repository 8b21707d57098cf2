//! Errors in the form that Hadoop clients expect: a Java class name, an HTTP status and a message.

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hadal_client_core::ClientError;
use hadal_hadoop::exception::{HADOOP_ILLEGAL_ARGUMENT, INVALID_PATH, RETRIABLE, class_of};
use serde_json::{Value, json};

pub use hadal_hadoop::exception::{
    AUTHORIZATION, FILE_NOT_FOUND, ILLEGAL_ARGUMENT, IO, STANDBY, UNSUPPORTED,
};

/// The class for a read that starts beyond the end of a file.
pub const END_OF_FILE: &str = "java.io.EOFException";
const SECURITY: &str = "java.lang.SecurityException";

/// An error response. Java clients throw an exception of the given class, while other clients look
/// at the last component of the class name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteException {
    /// The fully qualified Java class name.
    pub class: &'static str,
    /// A human-readable description.
    pub message: String,
}

impl RemoteException {
    /// `class` is a fully qualified Java class name.
    pub fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self {
            class,
            message: message.into(),
        }
    }

    /// Creates the error for an invalid parameter, using HDFS's wording.
    pub fn parameter(name: &str, reason: impl std::fmt::Display) -> Self {
        let message = format!("Invalid value for webhdfs parameter \"{name}\": {reason}");
        Self::new(ILLEGAL_ARGUMENT, message)
    }

    /// Creates the error for a failed login. Java clients parse `class` out of the message.
    pub fn login(class: &str, reason: impl std::fmt::Display) -> Self {
        let message = format!("Failed to obtain user group information: {class}: {reason}");
        Self::new(SECURITY, message)
    }

    /// Returns the HTTP status, following HDFS's `ExceptionHandler`. Every class not listed here is
    /// a subclass of `IOException` or `SecurityException`.
    pub fn status(&self) -> StatusCode {
        match self.class {
            FILE_NOT_FOUND => StatusCode::NOT_FOUND,
            ILLEGAL_ARGUMENT | HADOOP_ILLEGAL_ARGUMENT | INVALID_PATH | UNSUPPORTED => {
                StatusCode::BAD_REQUEST
            }
            _ => StatusCode::FORBIDDEN,
        }
    }
}

fn to_json(error: &RemoteException) -> Value {
    let (_, name) = error.class.rsplit_once('.').unwrap_or(("", error.class));
    json!({"RemoteException": {
        "exception": name,
        "javaClassName": error.class,
        "message": error.message,
    }})
}

impl IntoResponse for RemoteException {
    fn into_response(self) -> Response {
        let headers = [(CONTENT_TYPE, "application/json")];
        (self.status(), headers, to_json(&self).to_string()).into_response()
    }
}

impl From<hadal_client::Error> for RemoteException {
    fn from(error: hadal_client::Error) -> Self {
        ClientError::from(error).into()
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
            | ClientError::MissingEvents { .. }
            | ClientError::Protocol(_)
            | ClientError::Setup(_) => IO,
        };
        Self::new(class, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_client_core::{Fault, FaultClass};

    #[test]
    fn error_statuses_match_hdfs() {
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

    #[test]
    fn exceptions_include_short_and_full_class_names() {
        let error = RemoteException::new(FILE_NOT_FOUND, "File does not exist: /foo/a.patch");
        let expected = json!({"RemoteException": {
            "exception": "FileNotFoundException",
            "javaClassName": "java.io.FileNotFoundException",
            "message": "File does not exist: /foo/a.patch",
        }});
        assert_eq!(to_json(&error), expected);
    }
}
