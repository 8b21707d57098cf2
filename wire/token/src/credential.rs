//! The passwords with which Hadoop clients log in to DataNodes over SASL.

use crate::KeyedMac;
use crate::content::Content;
use alloc::vec::Vec;
use hadal_proto::datanode::KeySecret;
use hmac::Mac;

/// The input from which a block key derives its subkey for data encryption keys. It is too short to
/// parse as a token, so no token's HMAC is the subkey.
const ENCRYPTION_LABEL: &[u8] = b"data encryption";

/// The public part of a secret that a NameNode gave to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Credential {
    /// A block token without its HMAC, which is the password.
    BlockToken(Vec<u8>),
    /// The nonce of a data encryption key: a block key's ID, followed by random bytes.
    EncryptionKey(Vec<u8>),
}

impl Credential {
    /// The user that a block token names. This is only a claim until the client has proved that it
    /// knows the password.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::BlockToken(signed) => {
                core::str::from_utf8(Content::parse_signed(signed)?.user).ok()
            }
            Self::EncryptionKey(_) => None,
        }
    }

    /// Returns the ID of the block key, or `None` if the credential is malformed.
    pub(crate) fn key(&self) -> Option<u64> {
        match self {
            Self::BlockToken(signed) => Some(Content::parse_signed(signed)?.key),
            Self::EncryptionKey(nonce) => Some(u64::from_le_bytes(*nonce.first_chunk()?)),
        }
    }

    pub(crate) fn password(&self, key: &KeyedMac) -> KeySecret {
        match self {
            Self::BlockToken(signed) => mac(key, signed),
            Self::EncryptionKey(nonce) => mac(&crate::keyed(&mac(key, ENCRYPTION_LABEL)), nonce),
        }
    }
}

fn mac(key: &KeyedMac, message: &[u8]) -> KeySecret {
    KeySecret(
        key.clone()
            .chain_update(message)
            .finalize()
            .into_bytes()
            .into(),
    )
}
