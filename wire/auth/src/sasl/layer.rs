//! Message protection after a login.

use super::digest_layer::DigestLayer;
use crate::error::AuthError;
use crate::protection::{Protection, WeakCipher};
use bytes::BytesMut;
use hadal_gssapi::Context;

/// The longest wrapped message that a side accepts unless it says otherwise (RFC 2831, 2.1.1).
pub(super) const BUFFER_DEFAULT: u32 = 65_536;
/// More than either mechanism adds to a message.
const OVERHEAD_MAX: usize = 128;
/// A peer cannot make this side send messages shorter than this.
const BUFFER_MIN: u32 = 1_024;

/// Signs or encrypts a connection's messages. Each direction has its own sequence numbers. After
/// any error, the connection must be closed.
pub struct Layer {
    pub(super) mechanism: Mechanism,
    pub(super) protection: Protection,
    pub(super) peer_buffer: u32,
}

pub(super) enum Mechanism {
    Gssapi(Context),
    Digest(Box<DigestLayer>),
}

impl Layer {
    /// Appends the protected form of `plain` to `out`.
    ///
    /// # Errors
    /// Fails if the mechanism cannot protect any more messages.
    pub fn wrap(&mut self, plain: &[u8], out: &mut BytesMut) -> Result<(), AuthError> {
        let encrypt = self.protection == Protection::Privacy;
        match &mut self.mechanism {
            Mechanism::Gssapi(context) => out.extend_from_slice(&context.wrap(encrypt, plain)?),
            Mechanism::Digest(layer) => layer.wrap(plain, out)?,
        }
        Ok(())
    }

    /// Verifies the peer's next message and appends its contents to `out`.
    ///
    /// # Errors
    /// Fails, leaving `out` unchanged, if the message was modified, replayed or reordered.
    pub fn unwrap(&mut self, wrapped: &[u8], out: &mut BytesMut) -> Result<(), AuthError> {
        let encrypted = self.protection == Protection::Privacy;
        match &mut self.mechanism {
            Mechanism::Gssapi(context) => {
                out.extend_from_slice(&context.unwrap(encrypted, wrapped)?)
            }
            Mechanism::Digest(layer) => layer.unwrap(wrapped, out)?,
        }
        Ok(())
    }

    /// Returns the negotiated level, which is never [`Protection::Authentication`].
    #[must_use]
    pub fn protection(&self) -> Protection {
        self.protection
    }

    /// Returns the cipher, if this is DIGEST-MD5 with privacy.
    #[must_use]
    pub fn weak_cipher(&self) -> Option<WeakCipher> {
        match &self.mechanism {
            Mechanism::Gssapi(_) => None,
            Mechanism::Digest(layer) => layer.cipher(),
        }
    }

    /// Returns how many bytes fit in a message of the size that the peer announced.
    #[must_use]
    pub fn plain_len_max(&self) -> usize {
        self.peer_buffer.max(BUFFER_MIN) as usize - OVERHEAD_MAX
    }
}
