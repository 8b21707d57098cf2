//! Lets a node use its own certificate for HTTPS.

use crate::certificates::certificate::details;
use crate::certificates::identity::Identity;
use rustls::SignatureAlgorithm;
use rustls::sign::CertifiedKey;
use std::sync::Arc;

impl Identity {
    /// Returns the current certificate and key, which change when the certificate is renewed.
    #[must_use]
    pub fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.credentials().certified)
    }

    /// Explains why HTTPS clients would refuse this certificate even if they trust its CA.
    #[must_use]
    pub fn https_problem(&self) -> Option<&'static str> {
        let certified = self.certified_key();
        // One name always states the role.
        if details(certified.cert.first()?).ok()?.names.len() < 2 {
            return Some(
                "this node's certificate has no host name or address for HTTPS: add them with `hadal tls renew --san'",
            );
        }
        (certified.key.algorithm() == SignatureAlgorithm::ED25519).then_some("browsers and Java 11 do not support this node's Ed25519 certificate: switch to a CA from `hadal tls init-ca --ecdsa'")
    }
}
