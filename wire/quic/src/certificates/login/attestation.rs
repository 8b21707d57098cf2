//! Statements that any node can trace to a NameNode, without a shared secret.

use super::node_key::NodeKey;
use super::{from_wire, to_wire};
use crate::certificates::credentials::unix;
use crate::certificates::identity::Identity;
use crate::certificates::pki::{PkiError, generate};
use bytes::Bytes;
use hadal_proto::ticket_login::{Attestation, VERSION};
use hadal_proto::{decode, encode};
use rcgen::SigningKey;
use rustls_pki_types::CertificateDer;
use std::time::SystemTime;
use thiserror::Error;

/// Separates attestations from the certificates and handshakes that the same key signs. A TLS 1.2
/// client chooses the first 32 signed bytes, so this must be much longer than that.
const CONTEXT: &[u8] = b"Hadal attestation, version 1: a statement signed by a NameNode's key\0";

/// The reason an attestation was refused.
#[derive(Debug, Error)]
pub enum AttestationError {
    /// It cannot be decoded.
    #[error("the signed statement is malformed")]
    Malformed,
    /// It was modified, has another purpose, or does not come from a trusted NameNode.
    #[error("the signature is not trusted: {0}")]
    Untrusted(#[from] rustls::Error),
}

impl Identity {
    /// Returns `payload` with this node's signature and certificate. The result is not encrypted
    /// and can be replayed, so the payload should include an expiration time.
    ///
    /// # Errors
    /// Fails if this node's key cannot sign.
    pub fn attest(&self, purpose: &str, payload: &[u8]) -> Result<Vec<u8>, PkiError> {
        let credentials = self.credentials();
        let signature = NodeKey::of(&credentials.certified)?
            .sign(&signed_bytes(purpose, payload))
            .map_err(|error| generate("signature", &error))?;
        let attestation = Attestation {
            payload: Bytes::copy_from_slice(payload),
            chain: to_wire(&credentials.certified.cert),
            signature: signature.into(),
        };
        Ok(encode(&attestation, VERSION).into())
    }

    /// Returns the payload that a NameNode passed to [`Self::attest`] with the same `purpose`.
    ///
    /// # Errors
    /// Fails unless the signer has a NameNode certificate that this identity trusts at time `now`.
    pub fn check_attestation(
        &self,
        purpose: &str,
        bytes: &[u8],
        now: SystemTime,
    ) -> Result<Vec<u8>, AttestationError> {
        let attestation: Attestation = decode(Bytes::copy_from_slice(bytes), VERSION)
            .map_err(|_| AttestationError::Malformed)?;
        let chain: Vec<CertificateDer<'static>> = from_wire(&attestation.chain);
        let message = signed_bytes(purpose, &attestation.payload);
        self.credentials().verifier.verify_namenode_signature(
            &chain,
            &message,
            &attestation.signature,
            unix(now),
        )?;
        Ok(attestation.payload.into())
    }
}

fn signed_bytes(purpose: &str, payload: &[u8]) -> Vec<u8> {
    let length = (purpose.len() as u64).to_le_bytes();
    [CONTEXT, length.as_slice(), purpose.as_bytes(), payload].concat()
}
