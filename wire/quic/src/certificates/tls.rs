//! TLS settings: TLS 1.3 only, mutual authentication against the cluster's CA, and no 0-RTT.

use crate::certificates::credentials::Credentials;
use crate::endpoint::driver::Connection;
use hadal_env::NetErrorKind;
use hadal_types::{FormatRange, FormatVersion};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, ring};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, ServerConfig, SupportedCipherSuite};
use std::sync::Arc;

/// The ALPN protocol that is negotiated when both sides are Hadal but have no version in common.
/// Completing the handshake lets them report the versions that they support.
const NO_COMMON_VERSION: &[u8] = b"hadal";

/// Returns the ALPN protocols to offer and accept: `hadal/9`, `hadal/8`, and so on. The listener
/// picks the first protocol in its list that the dialer also offers.
fn alpn(formats: FormatRange) -> Vec<Vec<u8>> {
    let versions = formats.newest_first().map(alpn_for);
    versions.chain([NO_COMMON_VERSION.to_vec()]).collect()
}

fn alpn_for(version: FormatVersion) -> Vec<u8> {
    format!("hadal/{version}").into_bytes()
}

/// Returns the version negotiated in the handshake, or `None` if there is no common version.
pub(crate) fn version(connection: &Connection, ours: FormatRange) -> Option<FormatVersion> {
    let data = connection.inspect(|it| it.crypto_session().handshake_data())?;
    let data = data.downcast::<quinn::crypto::rustls::HandshakeData>();
    let negotiated = data.ok()?.protocol?;
    ours.newest_first()
        .find(|version| alpn_for(*version) == negotiated)
}

/// Returns a provider that encrypts packets with whichever library is faster on this CPU. Peers do
/// not have to use the same library. AES-128-GCM is preferred. ChaCha20 is not offered, because it
/// takes twice the CPU time on machines with AES instructions.
#[expect(
    deprecated,
    reason = "only `ring` reads its randomness from the kernel"
)]
pub(crate) fn provider() -> CryptoProvider {
    let suites = if is_ring_faster() {
        ring_suites()
    } else {
        aws_lc_suites()
    };
    CryptoProvider {
        cipher_suites: suites.into(),
        // Use `ring` for everything that needs randomness, because it reads from the kernel. aws-lc
        // first gathers entropy from CPU jitter, which takes longer than the whole run of a typical
        // CLI command.
        kx_groups: vec![ring::kx_group::X25519, ring::kx_group::SECP256R1],
        secure_random: ring::default_provider().secure_random,
        key_provider: ring::default_provider().key_provider,
        ..aws_lc_rs::default_provider()
    }
}

fn aws_lc_suites() -> [SupportedCipherSuite; 2] {
    use aws_lc_rs::cipher_suite;
    [
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
    ]
}

fn ring_suites() -> [SupportedCipherSuite; 2] {
    use ring::cipher_suite;
    [
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
    ]
}

/// Returns whether `ring` encrypts faster than aws-lc-rs on this CPU.
///
/// Many CPUs can encrypt several blocks per instruction (VAES). `ring` uses VAES whenever it is
/// available, but aws-lc-rs also requires AVX-512. On a CPU with VAES but no AVX-512, `ring` is
/// therefore twice as fast. If neither library uses VAES, `ring` is slightly faster. This was
/// measured on 1,400-byte packets, with `ring` 0.17.14 and aws-lc-rs 1.19.0. The two have not been
/// compared with AVX-512 or on ARM.
fn is_ring_faster() -> bool {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::is_x86_feature_detected as has;
        !(has!("vaes") && has!("avx512vl"))
    }
    #[cfg(not(target_arch = "x86_64"))]
    {
        false
    }
}

/// Builds the server configuration, which requires client certificates. The server issues no
/// session tickets, because resuming a session would skip the check for an expired certificate.
pub(crate) fn server(
    credentials: &Credentials,
    formats: FormatRange,
) -> Result<ServerConfig, rustls::Error> {
    let certified = SingleCertAndKey::from(Arc::clone(&credentials.certified));
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(credentials.verifier.clone())
        .with_cert_resolver(Arc::new(certified));
    config.alpn_protocols = alpn(formats);
    // Disable early data (0-RTT), because an attacker can replay it. quinn's own constructors
    // enable it by setting this field to u32::MAX.
    config.max_early_data_size = 0;
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Builds the client configuration.
pub(crate) fn client(
    credentials: &Credentials,
    formats: FormatRange,
) -> Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(provider());
    let roots = Arc::clone(&credentials.roots);
    // Unlike `Credentials::verifier`, this checks the dialed name and refuses login certificates.
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
        .with_crls(credentials.revoked.iter().cloned())
        .only_check_end_entity_revocation()
        .allow_unknown_revocation_status()
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let certified = SingleCertAndKey::from(Arc::clone(&credentials.certified));
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_webpki_verifier(verifier)
        .with_client_cert_resolver(Arc::new(certified));
    config.alpn_protocols = alpn(formats);
    config.enable_early_data = false;
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// A certificate error, classified by its remedy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CertificateFault {
    Expired,
    NotYetValid,
    Revoked,
    ForeignCa,
    WrongRole,
    Other,
}

impl CertificateFault {
    pub(crate) fn of(error: &CertificateError) -> Self {
        match error {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Self::Expired,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                Self::NotYetValid
            }
            CertificateError::Revoked => Self::Revoked,
            // A CA with the same name but a different key shows up as a bad signature.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::ForeignCa,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                Self::WrongRole
            }
            _ => Self::Other,
        }
    }
}

/// TLS alert numbers (RFC 8446, 6.2).
mod alert {
    pub(super) const BAD_CERTIFICATE: u8 = 42;
    pub(super) const CERTIFICATE_REVOKED: u8 = 44;
    pub(super) const CERTIFICATE_EXPIRED: u8 = 45;
    pub(super) const UNKNOWN_CA: u8 = 48;
    pub(super) const DECRYPT_ERROR: u8 = 51;
    pub(super) const CERTIFICATE_REQUIRED: u8 = 116;
    pub(super) const NO_APPLICATION_PROTOCOL: u8 = 120;
}

/// Describes a TLS failure and its remedy. `alert` is the TLS alert number. `message` is the error
/// message from the TLS library, which QUIC transmits to this side if the peer raised the alert.
/// `ours` is `true` if the peer rejected our certificate.
pub(crate) fn explain(alert: u8, message: &str, ours: bool) -> (NetErrorKind, String) {
    let (subject, location) = if ours {
        ("our certificate", "on this node")
    } else {
        ("the peer's certificate", "on the peer")
    };
    let text = match alert {
        alert::CERTIFICATE_EXPIRED
            if message.contains("not valid yet") || message.contains("NotValidYet") =>
        {
            format!(
                "{subject} is not yet valid; check the clocks on both machines, or issue a certificate with an earlier start time ({message})"
            )
        }
        alert::CERTIFICATE_EXPIRED => {
            format!(
                "{subject} has expired; issue a new one with `hadal tls renew` {location} ({message})"
            )
        }
        alert::CERTIFICATE_REVOKED => {
            format!(
                "{subject} was revoked; issue a new one with `hadal tls renew` {location} ({message})"
            )
        }
        alert::UNKNOWN_CA | alert::DECRYPT_ERROR => format!(
            "{subject} was issued by a foreign CA; both nodes need certificates from the same cluster CA ({message})"
        ),
        alert::BAD_CERTIFICATE
            if message.contains("not valid for name") || message.contains("NotValidForName") =>
        {
            format!(
                "{subject} has the wrong role; check that the address belongs to the expected kind of node and that the node has the right certificate ({message})"
            )
        }
        alert::CERTIFICATE_REQUIRED => format!(
            "no certificate was presented; every peer needs one issued by the cluster CA ({message})"
        ),
        alert::NO_APPLICATION_PROTOCOL => format!(
            "the peer does not speak Hadal's protocol; another program is listening on this address ({message})"
        ),
        _ => format!("TLS handshake failed with alert {alert} ({message})"),
    };
    (NetErrorKind::Untrusted, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::identity::Identity;
    use crate::certificates::pki::{ClusterCa, Validity};
    use hadal_types::Role;
    use rustls::Side;
    use rustls::quic::Version;
    use std::time::SystemTime;

    /// Neither side offers early data, tickets or resumption. Both use TLS 1.3 and prefer
    /// AES-128-GCM.
    #[test]
    fn zero_rtt_is_disabled_on_client_and_server() {
        let (ca, _) = ClusterCa::generate("test", Validity::days(1)).unwrap();
        let issued = ca
            .issue(Role::Namenode, "nn1", &[], Validity::days(1))
            .unwrap();
        let identity = Identity::from_pem(
            ca.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
            SystemTime::now(),
        )
        .unwrap();
        let formats = FormatRange::default();
        let server = server(&identity.credentials(), formats).unwrap();
        assert_eq!(server.max_early_data_size, 0);
        assert_eq!(server.send_tls13_tickets, 0);
        assert_eq!(server.alpn_protocols, alpn(formats));
        let client = client(&identity.credentials(), formats).unwrap();
        assert!(!client.enable_early_data);
        assert_eq!(client.alpn_protocols, alpn(formats));
        for suites in [
            &server.crypto_provider().cipher_suites,
            &client.crypto_provider().cipher_suites,
        ] {
            assert_eq!(
                suites[0].suite(),
                rustls::CipherSuite::TLS13_AES_128_GCM_SHA256
            );
            assert!(suites.iter().all(|suite| suite.tls13().is_some()));
        }
    }

    /// Nodes with different CPUs may use different crypto libraries.
    #[test]
    fn crypto_libraries_interoperate() {
        let keys = |suite: SupportedCipherSuite, side| {
            let suite = suite.tls13().and_then(|suite| suite.quic_suite());
            suite.unwrap().keys(b"connection", side, Version::V1)
        };
        let pairs = aws_lc_suites().into_iter().zip(ring_suites());
        for (one, other) in pairs.flat_map(|(one, other)| [(one, other), (other, one)]) {
            let (client, server) = (keys(one, Side::Client), keys(other, Side::Server));
            let (ours, theirs) = (client.local, server.remote);
            let mut packet = b"some bytes".to_vec();
            let tag = ours.packet.encrypt_in_place(7, b"header", &mut packet);
            packet.extend_from_slice(tag.unwrap().as_ref());
            let read = theirs.packet.decrypt_in_place(7, b"header", &mut packet);
            assert_eq!(read.unwrap(), b"some bytes");

            let (sample, mut first, mut number) = ([9; 16], 0x43, [1, 2, 3, 4]);
            let header = ours.header;
            header
                .encrypt_in_place(&sample, &mut first, &mut number)
                .unwrap();
            assert_ne!(number, [1, 2, 3, 4]);
            let header = theirs.header;
            header
                .decrypt_in_place(&sample, &mut first, &mut number)
                .unwrap();
            assert_eq!((first, number), (0x43, [1, 2, 3, 4]));
        }
    }
}
