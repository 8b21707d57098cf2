//! DIGEST-MD5's `3des` cipher: two-key Triple DES, in one CBC chain that spans all messages.

use aws_lc_rs::cipher::{
    self, DecryptingKey, DecryptionContext, EncryptingKey, EncryptionContext, UnboundCipherKey,
};

pub(super) const BLOCK_LEN: usize = 8;
type Block = [u8; BLOCK_LEN];

/// Derives the key and the IV from a sealing key. Returns `None` for one of DES's weak keys.
#[allow(deprecated, reason = "Hadoop's clients support nothing stronger")]
fn derive(sealing: [u8; 16]) -> Option<(UnboundCipherKey, Block)> {
    // DES uses only the high seven bits of each byte.
    let key: [u8; 16] =
        std::array::from_fn(|at| (u128::from_be_bytes(sealing) << (7 * at)).to_be_bytes()[0]);
    let key = UnboundCipherKey::new(&cipher::DES_EDE_FOR_LEGACY_USE_ONLY, &key).ok()?;
    Some((key, *sealing.last_chunk()?))
}

pub(super) struct Encryptor {
    key: EncryptingKey,
    iv: Block,
}

impl Encryptor {
    pub(super) fn new(sealing: [u8; 16]) -> Option<Self> {
        let (key, iv) = derive(sealing)?;
        EncryptingKey::cbc(key).ok().map(|key| Self { key, iv })
    }

    pub(super) fn encrypt(&mut self, blocks: &mut [u8]) {
        let context = EncryptionContext::Iv64(self.iv.into());
        self.key
            .less_safe_encrypt(blocks, context)
            .expect("the message is padded");
        self.iv = *blocks.last_chunk().expect("the message includes its HMAC");
    }
}

pub(super) struct Decryptor {
    key: DecryptingKey,
    iv: Block,
}

impl Decryptor {
    pub(super) fn new(sealing: [u8; 16]) -> Option<Self> {
        let (key, iv) = derive(sealing)?;
        DecryptingKey::cbc(key).ok().map(|key| Self { key, iv })
    }

    /// Returns `None` unless `blocks` consists of one or more whole blocks.
    pub(super) fn decrypt(&mut self, blocks: &mut [u8]) -> Option<()> {
        let ([.., last], []) = blocks.as_chunks() else {
            return None;
        };
        let context = DecryptionContext::Iv64(std::mem::replace(&mut self.iv, *last).into());
        self.key.decrypt(blocks, context).ok().map(drop)
    }
}
