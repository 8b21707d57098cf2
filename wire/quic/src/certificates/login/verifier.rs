//! Decides which certificate chains a listener accepts.

use super::LIFETIME_MAX;
use super::node_key::has_signed;
use crate::certificates::certificate::{Holder, holder};
use crate::certificates::pki::BACKDATE_S;
use crate::endpoint::conn::is_user;
use hadal_types::Role;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Accepts the CA's certificates and the NameNodes' login certificates.
#[derive(Debug)]
pub(crate) struct PeerVerifier {
    /// Accepts only the CA's certificates.
    pub(crate) by_ca: Arc<dyn ClientCertVerifier>,
}

impl PeerVerifier {
    /// Checks that `chain` belongs to a currently trusted NameNode, and that it signed `message`.
    pub(super) fn verify_namenode_signature(
        &self,
        chain: &[CertificateDer<'_>],
        message: &[u8],
        signature: &[u8],
        now: UnixTime,
    ) -> Result<Holder, Error> {
        let (certificate, intermediates) =
            chain.split_first().ok_or(CertificateError::UnknownIssuer)?;
        self.by_ca
            .verify_client_cert(certificate, intermediates, now)?;
        let signer = holder(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if signer.principal.role != Role::Namenode {
            return Err(CertificateError::UnknownIssuer.into());
        }
        if !has_signed(certificate, message, signature) {
            return Err(CertificateError::BadSignature.into());
        }
        Ok(signer)
    }

    fn verify_login(
        &self,
        certificate: &CertificateDer<'_>,
        user: &Holder,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Ok(([], parsed)) = X509Certificate::from_der(certificate) else {
            return Err(CertificateError::BadEncoding.into());
        };
        let namenode = self.verify_namenode_signature(
            issuers,
            parsed.tbs_certificate.as_ref(),
            &parsed.signature_value.data,
            now,
        )?;
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let lifetime_s = user.not_after_s.abs_diff(user.not_before_s);
        // Open connections are rechecked when the user's certificate expires, so the NameNode's
        // must not expire first.
        let lasts_too_long = lifetime_s > LIFETIME_MAX.as_secs() + BACKDATE_S
            || user.not_after_s > namenode.not_after_s;
        let refusal = if !is_user(&user.principal) {
            CertificateError::InvalidPurpose
        } else if lasts_too_long {
            CertificateError::ApplicationVerificationFailure
        } else if now_s < user.not_before_s {
            CertificateError::NotValidYet
        } else if now_s > user.not_after_s {
            CertificateError::Expired
        } else {
            return Ok(ClientCertVerified::assertion());
        };
        Err(refusal.into())
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !intermediates.is_empty()
            && let Ok(user) = holder(end_entity)
            && user.is_login
        {
            return self.verify_login(end_entity, &user, intermediates, now);
        }
        self.by_ca
            .verify_client_cert(end_entity, intermediates, now)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_ca.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_ca.supported_verify_schemes()
    }
}
