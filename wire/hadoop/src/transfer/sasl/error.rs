//! The reasons for refusing a client, and how the client learns of them.

use super::messages::{SaslMessageProto, SaslStatus};
use crate::transfer::TransferError;
use hadal_auth::AuthError;
use hadal_token::Refusal;

/// A failed handshake or a violation of its protection. The connection must be closed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SaslError {
    /// The client sent an operation without a handshake.
    #[error(
        "this DataNode requires a SASL handshake; set dfs.data.transfer.protection as in the output of `hadal client-config`"
    )]
    Required,
    /// The client sent an error, usually because it accepts none of the protection levels.
    #[error(
        "the client abandoned the handshake (does its dfs.data.transfer.protection match security.data_transfer_protection?): {0}"
    )]
    Abandoned(String),
    /// The client timed out, disconnected, or was evicted by newer connections.
    #[error("the SASL handshake was not finished")]
    Unfinished,
    /// The user name is not the expected kind of credential.
    #[error(
        "the SASL user name is not a Hadal {0}; check that the security settings are the same on all nodes"
    )]
    UserName(&'static str),
    /// The DataNode cannot compute the block token's password.
    #[error("the block token {0}")]
    Token(Refusal),
    /// The DataNode cannot compute the data encryption key.
    #[error("the data encryption key {0}")]
    Key(Refusal),
    /// The client would encrypt block data with a weak cipher.
    #[error(
        "security.require_aes is on, but the client did not offer AES; set dfs.encrypt.data.transfer.cipher.suites to AES/CTR/NoPadding"
    )]
    AesRequired,
    /// DIGEST-MD5 rejected a response or a wrapped message.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// A message is malformed or too long.
    #[error(transparent)]
    Format(#[from] TransferError),
}

impl SaslError {
    /// Builds the message that ends a failed handshake.
    #[must_use]
    pub fn reply(&self) -> SaslMessageProto {
        let status = match self {
            Self::Key(_) => SaslStatus::UnknownKey,
            _ => SaslStatus::Failed,
        };
        SaslMessageProto {
            status: status.into(),
            message: self.to_string(),
            access_token_error: matches!(self, Self::Token(_)),
            ..SaslMessageProto::default()
        }
    }
}
