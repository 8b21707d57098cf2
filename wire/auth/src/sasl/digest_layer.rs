//! DIGEST-MD5's message protection (RFC 2831, 2.3 and 2.4).
//!
//! A wrapped message consists of the contents, padding for a block cipher, ten bytes of HMAC-MD5,
//! the number 1 (two bytes), and the sequence number (four bytes, big-endian). With privacy, all but
//! the last two fields are encrypted.

use crate::error::AuthError;
use crate::protection::WeakCipher;
use bytes::{BufMut, BytesMut};
use cbc::cipher::{Array, BlockModeDecrypt, BlockModeEncrypt, KeyIvInit, StreamCipher};
use des::TdesEde2;
use hmac::{Hmac, Mac};
use md5::{Digest, Md5};
use rc4::Rc4;

const MAC_LEN: usize = 10;
const DES_BLOCK: usize = 8;

/// The directions, as they are spelled in the key derivation.
pub(super) const TO_CLIENT: &str = "server-to-client";
pub(super) const TO_SERVER: &str = "client-to-server";

pub(super) struct DigestLayer {
    sending: Direction<cbc::Encryptor<TdesEde2>>,
    receiving: Direction<cbc::Decryptor<TdesEde2>>,
}

struct Direction<Cbc> {
    mac: Hmac<Md5>,
    /// The cipher's state carries over from one message to the next.
    cipher: Option<Cipher<Cbc>>,
    sequence: u32,
}

#[allow(
    clippy::large_enum_variant,
    reason = "the variants are about the same size"
)]
enum Cipher<Cbc> {
    TripleDes(Cbc),
    Rc4(Rc4),
}

impl<Cbc: KeyIvInit> Direction<Cbc> {
    fn new(session_key: &[u8; 16], direction: &str, cipher: Option<WeakCipher>) -> Self {
        let derive = |label: String| {
            Md5::new()
                .chain_update(session_key)
                .chain_update(label)
                .finalize()
        };
        let signing = derive(format!(
            "Digest session key to {direction} signing key magic constant"
        ));
        let sealing = derive(format!(
            "Digest H(A1) to {direction} sealing key magic constant"
        ));
        let cipher = cipher.map(|cipher| match cipher {
            WeakCipher::TripleDes => Cbc::new_from_slices(&des_keys(sealing.into()), &sealing[8..])
                .map(Cipher::TripleDes),
            WeakCipher::Rc4 => rc4::KeyInit::new_from_slice(&sealing).map(Cipher::Rc4),
        });
        Self {
            mac: Hmac::new_from_slice(&signing).expect("HMAC accepts keys of any length"),
            cipher: cipher
                .transpose()
                .expect("both ciphers accept 16-byte keys"),
            sequence: 0,
        }
    }

    /// Starts the next message. Returns its HMAC, which still needs the contents, and its trailer.
    fn advance(&mut self) -> Result<(Hmac<Md5>, [u8; 6]), AuthError> {
        let number @ [a, b, c, d] = self.sequence.to_be_bytes();
        let next = self.sequence.checked_add(1);
        self.sequence = next.ok_or(AuthError::Malformed("the sequence numbers are used up"))?;
        Ok((self.mac.clone().chain_update(number), [0, 1, a, b, c, d]))
    }
}

/// Spreads the first 112 bits of `key` over two DES keys, which use the high 7 bits of each byte.
fn des_keys(key: [u8; 16]) -> [u8; 16] {
    std::array::from_fn(|at| (u128::from_be_bytes(key) << (7 * at)).to_be_bytes()[0])
}

impl DigestLayer {
    pub(super) fn new(
        session_key: &[u8; 16],
        [sending, receiving]: [&str; 2],
        cipher: Option<WeakCipher>,
    ) -> Self {
        Self {
            sending: Direction::new(session_key, sending, cipher),
            receiving: Direction::new(session_key, receiving, cipher),
        }
    }

    pub(super) fn cipher(&self) -> Option<WeakCipher> {
        self.sending.cipher.as_ref().map(|cipher| match cipher {
            Cipher::TripleDes(_) => WeakCipher::TripleDes,
            Cipher::Rc4(_) => WeakCipher::Rc4,
        })
    }

    pub(super) fn wrap(&mut self, plain: &[u8], out: &mut BytesMut) -> Result<(), AuthError> {
        let (mac, trailer) = self.sending.advance()?;
        let start = out.len();
        out.reserve(plain.len() + DES_BLOCK + MAC_LEN + trailer.len());
        out.put_slice(plain);
        if let Some(Cipher::TripleDes(_)) = self.sending.cipher {
            let padding = DES_BLOCK - (plain.len() + MAC_LEN) % DES_BLOCK;
            out.put_bytes(padding as u8, padding);
        }
        out.put_slice(&mac.chain_update(plain).finalize().into_bytes()[..MAC_LEN]);
        let body = &mut out[start..];
        match &mut self.sending.cipher {
            Some(Cipher::TripleDes(cbc)) => cbc.encrypt_blocks(Array::slice_as_chunks_mut(body).0),
            Some(Cipher::Rc4(rc4)) => rc4.apply_keystream(body),
            None => {}
        }
        out.put_slice(&trailer);
        Ok(())
    }

    pub(super) fn unwrap(&mut self, wrapped: &[u8], out: &mut BytesMut) -> Result<(), AuthError> {
        let (mac, trailer) = self.receiving.advance()?;
        let start = out.len();
        out.put_slice(wrapped.strip_suffix(&trailer).ok_or(AuthError::Tampered)?);
        let length = self.open(mac, &mut out[start..]);
        out.truncate(start + length.unwrap_or(0));
        length.map(drop).ok_or(AuthError::Tampered)
    }

    /// Decrypts and verifies `body` in place, and returns the length of its contents.
    fn open(&mut self, mac: Hmac<Md5>, body: &mut [u8]) -> Option<usize> {
        let end = body.len().checked_sub(MAC_LEN)?;
        let mut padding = 0;
        match &mut self.receiving.cipher {
            Some(Cipher::TripleDes(cbc)) => {
                let (blocks, []) = Array::slice_as_chunks_mut(body) else {
                    return None;
                };
                cbc.decrypt_blocks(blocks);
                // Bad padding must not fail sooner than a bad HMAC, or it would reveal plaintext.
                padding = usize::from(body[end - 1]).clamp(1, DES_BLOCK.min(end));
            }
            Some(Cipher::Rc4(rc4)) => rc4.apply_keystream(body),
            None => {}
        }
        let (plain, filler) = body[..end].split_at(end - padding);
        mac.chain_update(plain)
            .verify_truncated_left(&body[end..])
            .ok()?;
        filler
            .iter()
            .all(|byte| usize::from(*byte) == padding)
            .then_some(plain.len())
    }
}
