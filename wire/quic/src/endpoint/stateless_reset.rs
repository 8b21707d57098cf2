//! Resets connections after the process at one end has restarted.
//!
//! A killed process cannot close its connections. Its successor on the same port receives packets
//! for unknown connections and responds with a stateless reset (RFC 9000, 10.3), so peers find out
//! immediately instead of timing out. A peer accepts a reset only if it carries a token issued by
//! the previous process. Both processes therefore derive their tokens from the same inputs: the
//! node's private key and its UDP address.
//!
//! Renewing a certificate changes the key, so connections that predate the renewal time out
//! instead.

use crate::certificates::identity::Identity;
use crate::endpoint::lane::{Lane, LaneIds};
use aws_lc_rs::{digest, hmac};
use quinn::crypto::{CryptoError, HmacKey};
use quinn::{ConnectionIdGenerator, EndpointConfig};
use quinn_proto::HashedConnectionIdGenerator;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The minimum interval between resets sent by an endpoint. It is short because a restarted
/// NameNode has thousands of peers to notify. Each reset is a single datagram that is smaller than
/// the one that triggered it.
const RESET_INTERVAL: Duration = Duration::from_millis(1);

/// The secret shared by successive processes of the same node.
#[derive(Clone)]
pub(crate) struct ResetKey(hmac::Key);

impl ResetKey {
    /// Derives the secret from the private key, so that no other party can compute the tokens.
    pub(crate) fn new(private_key: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, private_key))
    }

    /// Derives the token key for an endpoint bound to `local`. The address is mixed in because all
    /// of a user's clients share one certificate. Without the address, an attacker who saw one
    /// process's connection ID could get the matching token from another process (RFC 9000, 21.11).
    fn tokens(&self, local: SocketAddr) -> hmac::Key {
        let secret = hmac::sign(
            &self.0,
            format!("hadal stateless reset at {local}").as_bytes(),
        );
        hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref())
    }
}

/// Generates reset tokens using the identity's current key.
struct Tokens {
    identity: Identity,
    local: SocketAddr,
}

impl Tokens {
    fn key(&self) -> hmac::Key {
        self.identity.credentials().reset_key.tokens(self.local)
    }
}

/// Builds the configuration for this node's endpoint at `local`.
pub(crate) fn endpoint_config(
    identity: &Identity,
    local: SocketAddr,
    lane: Lane,
) -> EndpointConfig {
    // A deterministic key lets an endpoint recognize the connection IDs issued by the previous
    // process. The key need not be secret, since a forged ID only triggers a reset.
    let node = format!(
        "hadal connection ids of {} at {local}",
        identity.principal()
    );
    let ids = digest::digest(&digest::SHA256, node.as_bytes());
    let (first, _) = ids
        .as_ref()
        .split_first_chunk()
        .expect("a SHA-256 digest is 32 bytes long");
    let key = u64::from_le_bytes(*first);
    let mut config = EndpointConfig::new(Arc::new(Tokens {
        identity: identity.clone(),
        local,
    }));
    config
        .cid_generator(move || -> Box<dyn ConnectionIdGenerator> {
            let all = HashedConnectionIdGenerator::from_key(key);
            Box::new(LaneIds { lane, all })
        })
        .min_reset_interval(RESET_INTERVAL);
    config
}

impl HmacKey for Tokens {
    fn sign(&self, data: &[u8], out: &mut [u8]) {
        out.copy_from_slice(hmac::sign(&self.key(), data).as_ref());
    }

    fn signature_len(&self) -> usize {
        32
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        hmac::verify(&self.key(), data, signature).map_err(|_| CryptoError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_depend_on_key_and_address() {
        let token_for = |key: &[u8], local: &str| {
            let tokens =
                ResetKey::new(key).tokens(local.parse().expect("the address should be valid"));
            hmac::sign(&tokens, b"an id").as_ref().to_vec()
        };
        let one = token_for(b"one", "10.0.0.1:8020");
        assert_eq!(one, token_for(b"one", "10.0.0.1:8020"));
        assert_ne!(one, token_for(b"other", "10.0.0.1:8020"));
        assert_ne!(one, token_for(b"one", "10.0.0.1:8021"));
    }
}
