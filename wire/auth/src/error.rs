//! The error type.

use crate::principal::NameError;
use crate::protection::Protection;

/// The reason a login or a protected message was refused. No message contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthError {
    /// The Kerberos library reported an error.
    #[error(transparent)]
    Kerberos(#[from] hadal_gssapi::Error),
    /// The principal does not map to a user.
    #[error(transparent)]
    Name(#[from] NameError),
    /// Too many tickets are waiting to be checked. The client may retry.
    #[error("too many logins are in progress")]
    Busy,
    /// The operating system refused to start a thread.
    #[error("cannot start a thread for Kerberos logins: {0}")]
    Thread(std::io::ErrorKind),
    /// A SASL message does not follow its specification.
    #[error("malformed SASL message: {0}")]
    Malformed(&'static str),
    /// A DIGEST-MD5 directive is missing or has the wrong value.
    #[error("the DIGEST-MD5 directive `{0}` is missing or does not match the challenge")]
    Directive(&'static str),
    /// The client chose a protection level that the server did not offer.
    #[error("the protection level `{0}` was not offered")]
    NotOffered(Protection),
    /// The client chose a cipher that the server did not offer, or none at all.
    #[error("the client supports none of the ciphers in security.weak_ciphers")]
    NoCommonCipher,
    /// The client does not know the password that belongs to the token's identifier.
    #[error("the token's password is wrong")]
    WrongPassword,
    /// A message failed its integrity check.
    #[error("cannot unwrap a message: it was modified, replayed or reordered")]
    Tampered,
}
