//! The cipher for encrypted files, which can also replace a SASL layer on a block transfer.

use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};

/// One direction of an `AES/CTR/NoPadding` stream. It hides data but does not authenticate it.
pub struct AesCtr(Stream);

enum Stream {
    Aes128(Ctr128BE<aes::Aes128Enc>),
    Aes192(Ctr128BE<aes::Aes192Enc>),
    Aes256(Ctr128BE<aes::Aes256Enc>),
}

/// Calls a method on the stream, whatever its key length.
macro_rules! dispatch {
    ($self:ident.$($call:tt)+) => {
        match &mut $self.0 {
            Stream::Aes128(stream) => stream.$($call)+,
            Stream::Aes192(stream) => stream.$($call)+,
            Stream::Aes256(stream) => stream.$($call)+,
        }
    };
}

impl AesCtr {
    /// Starts a stream, or returns `None` unless the key has 16, 24 or 32 bytes. A key and IV must
    /// never encrypt two different streams.
    #[must_use]
    pub fn new(key: &[u8], iv: &[u8; 16]) -> Option<Self> {
        let stream = match key.len() {
            16 => KeyIvInit::new_from_slices(key, iv).map(Stream::Aes128),
            24 => KeyIvInit::new_from_slices(key, iv).map(Stream::Aes192),
            _ => KeyIvInit::new_from_slices(key, iv).map(Stream::Aes256),
        };
        stream.ok().map(Self)
    }

    /// Moves to the byte at `offset` from the start of the stream.
    pub fn seek(&mut self, offset: u64) {
        dispatch!(self.seek(offset));
    }

    /// Encrypts or decrypts the stream's next bytes in place.
    pub fn apply(&mut self, bytes: &mut [u8]) {
        dispatch!(self.apply_keystream(bytes));
    }

    /// Like [`Self::apply`], but writes the result to `target`, which must be as long as `source`.
    pub fn apply_to(&mut self, source: &[u8], target: &mut [u8]) {
        dispatch!(self.apply_keystream_b2b(source, target));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values come from `openssl enc`. The counter wraps around in the middle of each.
    #[test]
    fn key_stream_matches_openssl_for_every_key_length() {
        for (key_len, expected) in [
            (16, 0x8b83_1f95_4c83_b149),
            (24, 0xc88f_9b02_2304_82ab),
            (32, 0x0563_cf31_0a4d_ee87),
        ] {
            let mut stream = AesCtr::new(&[7; 32][..key_len], &[0xff; 16]).unwrap();
            let mut bytes = [0; 8];
            stream.seek(12);
            stream.apply(&mut bytes);
            assert_eq!(u64::from_be_bytes(bytes), expected, "{key_len}");
        }
        assert!(AesCtr::new(&[7; 20], &[0; 16]).is_none());
    }
}
