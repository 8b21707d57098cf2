//! The error type.

/// A Kerberos failure. No message contains a key or a ticket.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The library is not installed, or is not MIT's.
    #[error(
        "cannot load the Kerberos library ({0}); install libgssapi-krb5-2 (Debian, Ubuntu) or krb5-libs (Red Hat)"
    )]
    Library(String),
    /// A library call failed.
    #[error("cannot {action}: {cause}")]
    Failed {
        /// What Hadal was trying to do.
        action: &'static str,
        /// The library's explanation.
        cause: String,
    },
}

impl Error {
    pub(crate) fn failed(action: &'static str, cause: impl Into<String>) -> Self {
        Self::Failed {
            action,
            cause: cause.into(),
        }
    }
}
