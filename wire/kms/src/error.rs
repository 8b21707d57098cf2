//! The error type.

/// A failed call to the KMS. Except for `NoSuchKey`, each variant holds a complete message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KmsError {
    /// The URI or the CA file is unusable.
    #[error("{0}")]
    Config(String),
    /// The login failed, or the KMS's ACLs forbid the call.
    #[error("{0}")]
    Denied(String),
    /// The KMS has no key with this name. The message is HDFS's.
    #[error("Key {0} doesn't exist.")]
    NoSuchKey(String),
    /// The request is invalid, or the KMS responded with another error or with nonsense.
    #[error("{0}")]
    Rejected(String),
    /// No host is in service. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}
