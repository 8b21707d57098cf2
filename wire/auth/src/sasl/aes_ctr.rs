//! The cipher that can replace a SASL layer on a block transfer.

use ctr::cipher::{KeyIvInit, StreamCipher};

/// One direction of an `AES/CTR/NoPadding` stream. It hides data but does not authenticate it.
pub struct AesCtr(ctr::Ctr128BE<aes::Aes128Enc>);

impl AesCtr {
    /// Starts a stream. A key and IV must never be used together twice.
    #[must_use]
    pub fn new(key: &[u8; 16], iv: &[u8; 16]) -> Self {
        Self(KeyIvInit::new(key.into(), iv.into()))
    }

    /// Encrypts or decrypts the stream's next bytes in place.
    pub fn apply(&mut self, bytes: &mut [u8]) {
        self.0.apply_keystream(bytes);
    }

    /// Like [`Self::apply`], but writes the result to `target`, which must be as long as `source`.
    pub fn apply_to(&mut self, source: &[u8], target: &mut [u8]) {
        self.0.apply_keystream_b2b(source, target);
    }
}
