//! Login certificates, which NameNodes issue to users who present a Kerberos ticket.
//!
//! A NameNode signs them with its own node key, so the CA's key can stay offline. Its certificate
//! is not a CA certificate, so only Hadal's verifier accepts such a chain, and only from a client.

mod attestation;
mod node_key;
pub(crate) mod renewals;
#[cfg(test)]
mod tests;
pub(crate) mod verifier;

pub use attestation::AttestationError;

use crate::certificates::credentials::{Credentials, DerContents, Files, IdentityError};
use crate::certificates::identity::Identity;
use crate::certificates::pki::{
    BACKDATE_S, PkiError, Validity, generate, params_for, set_validity,
};
use crate::certificates::tls;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use bytes::Bytes;
use hadal_proto::ticket_login::CertificateGrant;
use hadal_types::Principal;
use node_key::{NodeKey, PublicKey};
use rcgen::{ExtendedKeyUsagePurpose, Issuer, PKCS_ED25519};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A login certificate cannot be revoked individually, so it lasts no longer than this.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// The key pair for a client's login certificates. It exists only in memory.
pub struct LoginKey {
    private: PrivateKeyDer<'static>,
    public: [u8; 32],
}

impl LoginKey {
    /// Generates an Ed25519 key pair.
    ///
    /// # Errors
    /// Fails if the operating system provides no random numbers.
    pub fn generate() -> Result<Self, PkiError> {
        let generate = || {
            // Seeding aws-lc's own generator would take longer than the whole login.
            let mut seed = [0; 32];
            tls::provider().secure_random.fill(&mut seed).ok()?;
            let pair = Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;
            Some(Self {
                private: PrivateKeyDer::Pkcs8(pair.to_pkcs8v1().ok()?.as_ref().to_vec().into()),
                public: pair.public_key().as_ref().try_into().ok()?,
            })
        };
        generate().ok_or_else(|| PkiError::Generate {
            what: "login key",
            detail: "no random numbers are available".into(),
        })
    }

    /// The public key to send to the NameNode.
    #[must_use]
    pub fn public_key(&self) -> [u8; 32] {
        self.public
    }

    /// Combines this key with a grant. The grant determines which CAs are trusted, so it must come
    /// from an authenticated NameNode.
    ///
    /// # Errors
    /// Fails if the certificate is for another key, or if nodes would refuse it at time `now`.
    pub fn identity(
        &self,
        grant: &CertificateGrant,
        now: SystemTime,
    ) -> Result<Identity, IdentityError> {
        let contents = DerContents {
            cas: from_wire(&grant.cas),
            revoked: from_wire(&grant.revocation_lists),
            chain: from_wire(&grant.chain),
            key: self.private.clone_key(),
            digest: [0; 32],
        };
        Ok(Identity::new(
            Files::placeholders().verify(contents, now)?,
            None,
        ))
    }
}

impl Identity {
    /// Issues a login certificate to an authenticated user. It expires after `valid_for`, after a
    /// day, or with this NameNode's certificate, whichever comes first.
    ///
    /// # Errors
    /// Fails if this node's key cannot sign, or if nodes would refuse the result.
    pub fn grant_login(
        &self,
        user: &Principal,
        public_key: [u8; 32],
        valid_for: Duration,
        now: SystemTime,
    ) -> Result<CertificateGrant, PkiError> {
        let credentials = self.credentials();
        let own_expiry = UNIX_EPOCH + Duration::from_secs(credentials.not_after_s.unsigned_abs());
        let validity = Validity {
            not_before: now - Duration::from_secs(BACKDATE_S),
            not_after: own_expiry.min(now + valid_for.min(LIFETIME_MAX)),
        };
        let chain = sign_chain(&credentials, user, public_key, validity)?;
        if let Some(refusal) = credentials.refusal(&chain, now) {
            return Err(PkiError::Generate {
                what: "login certificate",
                detail: format!("{} cannot vouch for {user}: {refusal}", self.principal()),
            });
        }
        Ok(CertificateGrant {
            chain: to_wire(&chain),
            cas: to_wire(&credentials.cas),
            revocation_lists: to_wire(&credentials.revoked),
        })
    }
}

/// Signs a certificate for `user`, and appends the signer's own chain.
fn sign_chain(
    signer: &Credentials,
    user: &Principal,
    public_key: [u8; 32],
    validity: Validity,
) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let mut params = params_for(user.role, &user.name)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    set_validity(&mut params, validity);
    let public_key = PublicKey {
        bytes: public_key.to_vec(),
        algorithm: &PKCS_ED25519,
    };
    let mut chain = signer.certified.cert.clone();
    let certificate = Issuer::from_ca_cert_der(&chain[0], NodeKey::of(&signer.certified)?)
        .and_then(|issuer| params.signed_by(&public_key, &issuer))
        .map_err(|error| generate("login certificate", &error))?;
    chain.insert(0, certificate.der().clone());
    Ok(chain)
}

fn to_wire(items: &[impl AsRef<[u8]>]) -> Vec<Bytes> {
    items
        .iter()
        .map(|item| Bytes::copy_from_slice(item.as_ref()))
        .collect()
}

fn from_wire<T: From<Vec<u8>>>(items: &[Bytes]) -> Vec<T> {
    items.iter().map(|item| item.to_vec().into()).collect()
}
