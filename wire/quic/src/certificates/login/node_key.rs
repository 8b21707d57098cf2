//! Makes and checks signatures with a node's TLS key.

use crate::certificates::certificate::details;
use crate::certificates::pki::PkiError;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, ED25519, UnparsedPublicKey};
use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SignatureAlgorithm, SigningKey};
use rustls::SignatureScheme;
use rustls::sign::{CertifiedKey, Signer};
use rustls_pki_types::CertificateDer;

pub(super) struct PublicKey {
    pub(super) bytes: Vec<u8>,
    pub(super) algorithm: &'static SignatureAlgorithm,
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

pub(super) struct NodeKey {
    public: PublicKey,
    signer: Box<dyn Signer>,
}

impl NodeKey {
    pub(super) fn of(certified: &CertifiedKey) -> Result<Self, PkiError> {
        let unusable = |detail: String| PkiError::Generate {
            what: "signature",
            detail,
        };
        let bytes = details(&certified.cert[0]).map_err(unusable)?.public_key;
        for (scheme, algorithm) in [
            (SignatureScheme::ED25519, &PKCS_ED25519),
            (
                SignatureScheme::ECDSA_NISTP256_SHA256,
                &PKCS_ECDSA_P256_SHA256,
            ),
        ] {
            if let Some(signer) = certified.key.choose_scheme(&[scheme]) {
                let public = PublicKey { bytes, algorithm };
                return Ok(Self { public, signer });
            }
        }
        Err(unusable(
            "this node's key is neither Ed25519 nor P-256; replace it with `hadal tls renew`"
                .into(),
        ))
    }
}

impl PublicKeyData for NodeKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public.bytes
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.public.algorithm
    }
}

impl SigningKey for NodeKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer
            .sign(message)
            .map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

/// Returns whether the holder of `certificate` signed `message`.
pub(super) fn has_signed(
    certificate: &CertificateDer<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(details) = details(certificate) else {
        return false;
    };
    // The certified key selects the algorithm, so an attacker cannot choose it.
    let key = match details.public_key.len() {
        32 => UnparsedPublicKey::new(&ED25519, details.public_key),
        _ => UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, details.public_key),
    };
    key.verify(message, signature).is_ok()
}
