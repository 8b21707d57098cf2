//! Resetting connections that outlive the process at their other end.
//!
//! A killed process closes no connection. Its successor on the same port receives packets of connections that it does
//! not know, and answers with a stateless reset (RFC 9000, 10.3). So the peer learns at once what it would otherwise
//! learn from a time-out. A peer accepts a reset only with a token that it got from the predecessor. That is why both
//! processes derive tokens from the same secrets: the private key of the node's certificate, and its UDP address.
//!
//! A renewed certificate has a new key. Connections that are older than that then end by a time-out.

use crate::identity::Identity;
use crate::lane::{Lane, LaneIds};
use aws_lc_rs::{digest, hmac};
use quinn::crypto::{CryptoError, HmacKey};
use quinn::{ConnectionIdGenerator, EndpointConfig};
use quinn_proto::HashedConnectionIdGenerator;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two resets that an endpoint sends. A restarted NameNode has thousands of peers to tell; each costs
/// one small datagram, smaller than the one it answers.
const RESET_INTERVAL: Duration = Duration::from_millis(1);

/// The secret that successive processes of one node share.
#[derive(Clone)]
pub(crate) struct ResetKey(hmac::Key);

impl ResetKey {
    /// Derives it from the private key, so that nobody else can compute the tokens.
    pub(crate) fn new(private_key: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, private_key))
    }

    /// The key for the tokens of an endpoint that is bound to `local`. The address is part of the secret because the
    /// clients of one user share a certificate. Otherwise somebody who sees a connection id of one process could get the
    /// token for it from another (RFC 9000, 21.11).
    fn tokens(&self, local: SocketAddr) -> hmac::Key {
        let secret = hmac::sign(
            &self.0,
            format!("hadal stateless reset at {local}").as_bytes(),
        );
        hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref())
    }
}

/// Makes the tokens, with the key that the identity has at the moment.
struct Tokens {
    identity: Identity,
    local: SocketAddr,
}

impl Tokens {
    fn key(&self) -> hmac::Key {
        self.identity.credentials().reset_key.tokens(self.local)
    }
}

/// A configuration for an endpoint of this node that is bound to `local`.
pub(crate) fn endpoint_config(
    identity: &Identity,
    local: SocketAddr,
    lane: Lane,
) -> EndpointConfig {
    // By these ids an endpoint recognizes those of its predecessor. They are no secret: who forges one gets a reset.
    let node = format!(
        "hadal connection ids of {} at {local}",
        identity.principal()
    );
    let ids = digest::digest(&digest::SHA256, node.as_bytes());
    let (first, _) = ids.as_ref().split_first_chunk().expect("32 bytes");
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
    fn tokens_are_of_one_certificate_and_one_address() {
        let of = |key: &[u8], local: &str| {
            let tokens = ResetKey::new(key).tokens(local.parse().expect("an address"));
            hmac::sign(&tokens, b"an id").as_ref().to_vec()
        };
        let one = of(b"one", "10.0.0.1:8020");
        assert_eq!(one, of(b"one", "10.0.0.1:8020"));
        assert_ne!(one, of(b"other", "10.0.0.1:8020"));
        assert_ne!(one, of(b"one", "10.0.0.1:8021"));
    }
}
