//! The reasons to refuse a client, and how they are reported.

use crate::access::Refusal;
use crate::exception;
use crate::rpc::RpcError;
use hadal_auth::AuthError;
use hadal_proto::Fault;
use thiserror::Error;

const SASL_EXCEPTION: &str = "javax.security.sasl.SaslException";

/// The reason a connection must be closed. `Display` gives the real cause, for the log. Use
/// [`Channel::put_error`](super::Channel::put_error) to tell the client.
#[derive(Debug, Error)]
pub enum SaslError {
    /// The input is not valid Hadoop RPC.
    #[error(transparent)]
    Format(#[from] RpcError),
    /// The mechanism refused the credentials or a wrapped message.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The access rules exclude the address or the user.
    #[error(transparent)]
    Access(#[from] Refusal),
    /// The node refused the token or the proxy user, or cannot check them in its current state.
    #[error("{}", .0.message)]
    Fault(Fault),
    /// The client chose a method that the server did not offer.
    #[error("{method} authentication is not enabled.  Available:[{available}]")]
    NotEnabled {
        /// The client's choice, such as `SIMPLE`.
        method: String,
        /// The methods offered, separated by commas.
        available: &'static str,
    },
    /// The client skipped, repeated or garbled a step.
    #[error("{0}")]
    Protocol(&'static str),
    /// The client negotiated protection but never applied it.
    #[error(
        "the client negotiated integrity or privacy but sent an unwrapped request; the Go client needs security.allow_unwrapped_rpc"
    )]
    Unwrapped,
}

impl From<Fault> for SaslError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl SaslError {
    /// Returns the exception class. Clients fail over after [`exception::STANDBY`], retry after
    /// [`exception::RETRIABLE`], and give up after any other.
    #[must_use]
    pub fn class(&self) -> &'static str {
        match self {
            Self::Format(_) => exception::RPC_SERVER,
            Self::Fault(fault) => exception::class_of(fault),
            Self::Access(_) => exception::AUTHORIZATION,
            Self::Auth(AuthError::Busy) => exception::RETRIABLE,
            Self::Auth(AuthError::Name(_)) | Self::NotEnabled { .. } => exception::ACCESS_CONTROL,
            Self::Auth(_) | Self::Protocol(_) | Self::Unwrapped => SASL_EXCEPTION,
        }
    }

    pub(super) fn message_for_client(&self) -> String {
        match self {
            // The library's message can describe the server's keytab.
            Self::Auth(AuthError::Kerberos(_)) => "GSS initiate failed".into(),
            Self::Auth(AuthError::WrongPassword) => {
                "DIGEST-MD5: digest response format violation. Mismatched response.".into()
            }
            other => other.to_string(),
        }
    }
}
