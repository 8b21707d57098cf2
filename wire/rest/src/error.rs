//! The error type.

use std::path::PathBuf;
use std::time::Duration;

/// The reason that a request has no response. No message contains a cookie, a ticket or a body.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum Error {
    #[error("invalid URL: expected http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH")]
    Url,
    #[error("cannot load CA certificates in PEM format from {path}: {reason}")]
    CaFile { path: PathBuf, reason: String },
    #[error("cannot read the password from {path}: {reason}")]
    PasswordFile { path: PathBuf, reason: String },
    #[error("cannot log in with {credentials}: {cause}")]
    Login {
        credentials: String,
        cause: hadal_gssapi::Error,
    },
    /// DNS, TCP, TLS or HTTP failed.
    #[error("{0}")]
    Connection(String),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

impl Error {
    pub(crate) fn connection(error: impl std::error::Error) -> Self {
        Self::Connection(match error.source() {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        })
    }
}
