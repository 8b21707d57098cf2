//! The DataNode's side of the handshake.

use super::channel::Channel;
use super::error::SaslError;
use super::messages::{AES_CTR, CipherOptionProto, SaslMessageProto, SaslStatus};
use crate::hdfs::block_token_credential;
use bytes::{Bytes, BytesMut};
use data_encoding::BASE64;
use hadal_auth::sasl::digest::{Challenge, Response};
use hadal_auth::sasl::{AesCtr, Layer};
use hadal_auth::{Protection, WeakCipher};
use hadal_proto::datanode::KeySecret;
use hadal_token::{Credential, Refusal};

/// The name by which clients address every DataNode.
pub const DIGEST_URI: &str = "hdfs/0";
const REALM: &str = "0";
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// How clients must log in to a DataNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SaslPolicy {
    /// With a block token, at one of these levels (`dfs.data.transfer.protection`).
    BlockToken(Vec<Protection>),
    /// With a data encryption key, and always with privacy (`dfs.encrypt.data.transfer`).
    EncryptionKey,
}

impl SaslPolicy {
    /// Returns whether a DataNode on this port must refuse clients that skip the handshake. Clients
    /// never log in with a block token on a privileged port, which they trust because only root
    /// can bind it.
    #[must_use]
    pub fn is_required_on(&self, port: u16) -> bool {
        *self == Self::EncryptionKey || port >= FIRST_UNPRIVILEGED_PORT
    }

    fn protections(&self) -> &[Protection] {
        match self {
            Self::BlockToken(levels) => levels,
            Self::EncryptionKey => &[Protection::Privacy],
        }
    }

    fn credential(&self, user_name: &str) -> Result<Credential, SaslError> {
        let decode = |text: &str| BASE64.decode(text.as_bytes()).ok();
        match self {
            Self::BlockToken(_) => decode(user_name)
                .and_then(|identifier| block_token_credential(&identifier))
                .ok_or(SaslError::UserName("block token")),
            // The name is "KEY_ID POOL NONCE", but the nonce alone identifies the key.
            Self::EncryptionKey => user_name
                .splitn(3, ' ')
                .nth(2)
                .and_then(decode)
                .map(Credential::EncryptionKey)
                .ok_or(SaslError::UserName("data encryption key")),
        }
    }
}

/// A handshake that is waiting for the client's response.
pub struct Handshake<'a> {
    policy: &'a SaslPolicy,
    challenge: Challenge,
}

impl<'a> Handshake<'a> {
    /// Starts a handshake and returns the challenge. `random` must be cryptographically secure.
    #[must_use]
    pub fn start(
        policy: &'a SaslPolicy,
        ciphers: &[WeakCipher],
        mut random: impl FnMut() -> u64,
    ) -> (Self, SaslMessageProto) {
        let nonce = random_bytes(&mut random);
        let challenge = Challenge::new(REALM, DIGEST_URI, policy.protections(), ciphers, nonce);
        let message = SaslMessageProto {
            payload: challenge.encode().into(),
            ..SaslMessageProto::default()
        };
        (Self { policy, challenge }, message)
    }

    /// Reads the client's response.
    ///
    /// # Errors
    /// Fails if the client gave up, or if its response does not fit the challenge.
    pub fn read(self, message: SaslMessageProto) -> Result<Claim, SaslError> {
        if message.status != i32::from(SaslStatus::Success) {
            return Err(SaslError::Abandoned(message.message));
        }
        let response = self.challenge.read(&message.payload)?;
        Ok(Claim {
            credential: self.policy.credential(response.user_name())?,
            offers_aes: message.cipher_options.iter().any(|it| it.suite == AES_CTR),
            response,
        })
    }
}

/// A client's unverified claim to hold a credential.
pub struct Claim {
    credential: Credential,
    offers_aes: bool,
    response: Response,
}

/// The result of a successful handshake.
pub struct Established {
    /// The last message, which does not pass through the channel.
    pub reply: SaslMessageProto,
    /// `None` if the client chose authentication only.
    pub channel: Option<Channel>,
    /// The weak cipher in use, and what it protects.
    pub weak_cipher: Option<(WeakCipher, &'static str)>,
}

impl Claim {
    /// The credential whose password [`Self::verify`] needs.
    #[must_use]
    pub fn credential(&self) -> &Credential {
        &self.credential
    }

    /// Completes the handshake, given the outcome of looking up the password. `random` must be
    /// cryptographically secure.
    ///
    /// # Errors
    /// Fails if the credential is invalid, if the client does not know the password, or if it wants
    /// privacy without AES despite `require_aes`. No error reveals anything about the password.
    ///
    /// # Panics
    /// Panics if the client chose AES and `key_bits` is not 128, 192 or 256.
    pub fn verify(
        self,
        password: Result<KeySecret, Refusal>,
        require_aes: bool,
        key_bits: u16,
        mut random: impl FnMut() -> u64,
    ) -> Result<Established, SaslError> {
        let password = password.map_err(|refusal| match &self.credential {
            Credential::BlockToken(_) => SaslError::Token(refusal),
            Credential::EncryptionKey(_) => SaslError::Key(refusal),
        })?;
        let (proof, layer) = self
            .response
            .verify(BASE64.encode(&password.0).as_bytes())?;
        let mut reply = SaslMessageProto {
            payload: proof.into(),
            ..SaslMessageProto::default()
        };
        let cipher = layer.as_ref().and_then(Layer::weak_cipher);
        let (channel, purpose) = match (layer, cipher) {
            (Some(mut layer), Some(_)) if self.offers_aes => {
                // Wrapped messages are numbered, and clients unwrap the keys in this order.
                let (incoming, in_key, in_iv) = new_stream(&mut layer, key_bits, &mut random)?;
                let (outgoing, out_key, out_iv) = new_stream(&mut layer, key_bits, &mut random)?;
                reply.cipher_options.push(CipherOptionProto {
                    suite: AES_CTR,
                    in_key,
                    in_iv,
                    out_key,
                    out_iv,
                });
                (
                    Some(Channel::aes(incoming, outgoing)),
                    "the exchange of AES keys",
                )
            }
            (_, Some(_)) if require_aes => return Err(SaslError::AesRequired),
            (layer, _) => (layer.map(Channel::wrapped), "block data"),
        };
        Ok(Established {
            reply,
            channel,
            weak_cipher: cipher.map(|cipher| (cipher, purpose)),
        })
    }
}

/// Creates the cipher for one direction, and returns it with its wrapped key and its IV.
fn new_stream(
    layer: &mut Layer,
    key_bits: u16,
    random: &mut impl FnMut() -> u64,
) -> Result<(AesCtr, Bytes, Bytes), SaslError> {
    let (key, iv) = (random_bytes::<32>(random), random_bytes::<16>(random));
    let key = &key[..usize::from(key_bits / 8)];
    let mut wrapped = BytesMut::new();
    layer.wrap(key, &mut wrapped)?;
    Ok((
        AesCtr::new(key, &iv).expect("the key length is one of AES's"),
        wrapped.freeze(),
        Bytes::copy_from_slice(&iv),
    ))
}

fn random_bytes<const N: usize>(random: &mut impl FnMut() -> u64) -> [u8; N] {
    std::array::from_fn(|_| random() as u8)
}
