//! A snapshot of an identity: its certificate and key, the CAs it trusts, and their revocation
//! lists.

use crate::certificates::certificate::{NoPrincipal, holder};
use crate::certificates::login::verifier::PeerVerifier;
use crate::certificates::pki::CRL_FILE;
use crate::certificates::tls::{self, CertificateFault};
use crate::endpoint::stateless_reset::ResetKey;
use aws_lc_rs::digest;
use hadal_env::text;
use hadal_types::Principal;
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use thiserror::Error;

/// The maximum size of a PEM file, in bytes. This is enough for a few certificates or tens of
/// thousands of revoked serial numbers.
const FILE_CAP: u64 = 1 << 20;
/// How long to wait before rereading files that do not match each other. A mismatch may be
/// temporary, because `hadal tls renew` replaces the files one at a time.
const REREAD_DELAY: Duration = Duration::from_millis(100);

/// An error that makes an identity unusable. Each message names the file and the remedy.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// A file could not be read.
    #[error("cannot read {path}: {source}; check the path and its permissions")]
    Read {
        /// The path of the unreadable file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file does not have the expected contents.
    #[error("{path} does not contain a PEM-encoded {what}: {detail}")]
    Pem {
        /// The path of the invalid file.
        path: PathBuf,
        /// What the file should contain.
        what: &'static str,
        /// The parser's error message.
        detail: String,
    },
    /// The certificate has expired.
    #[error("{path} expired {expired_s} s ago; issue a new certificate with `hadal tls renew`")]
    Expired {
        /// The path of the certificate.
        path: PathBuf,
        /// Seconds since the certificate expired.
        expired_s: u64,
    },
    /// The certificate is not valid yet.
    #[error(
        "{path} will not be valid for another {wait_s} s; correct this machine's clock, or issue a certificate with an earlier start time"
    )]
    NotYetValid {
        /// The path of the certificate.
        path: PathBuf,
        /// Seconds until the certificate becomes valid.
        wait_s: u64,
    },
    /// The CA revoked the certificate.
    #[error("{path} has been revoked; issue a new certificate with `hadal tls renew`")]
    Revoked {
        /// The path of the certificate.
        path: PathBuf,
    },
    /// The certificate was issued by a different CA.
    #[error(
        "{path} was not issued by the CA in {ca_path}; use this cluster's CA file, or reissue the certificate with that CA"
    )]
    ForeignCa {
        /// The path of the certificate.
        path: PathBuf,
        /// The path of the CA certificate.
        ca_path: PathBuf,
    },
    /// The certificate does not specify a role and name.
    #[error(
        "{path} does not identify its holder: {detail}; issue the certificate with `hadal tls issue`"
    )]
    NoPrincipal {
        /// The path of the certificate.
        path: PathBuf,
        /// What the certificate is missing.
        detail: String,
    },
    /// The new certificate belongs to a different principal.
    #[error(
        "the new certificate belongs to {found}, not {expected}; check that the files were not mixed up"
    )]
    PrincipalMismatch {
        /// The principal in the new certificate.
        found: Principal,
        /// The principal that this identity belongs to.
        expected: Principal,
    },
    /// The private key does not match the certificate.
    #[error("{key_path} is not the private key for {path}; check that the files were not mixed up")]
    KeyMismatch {
        /// The path of the certificate.
        path: PathBuf,
        /// The path of the private key.
        key_path: PathBuf,
    },
    /// The TLS library rejected the file for some other reason.
    #[error("{path} cannot be used: {detail}")]
    Refused {
        /// The path of the rejected file.
        path: PathBuf,
        /// The TLS library's error message.
        detail: String,
    },
}

/// The paths of an identity's files. A revocation list may be stored next to the CA file.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) ca: PathBuf,
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// The contents of an identity's files.
pub(crate) struct PemContents {
    pub(crate) ca: Vec<u8>,
    pub(crate) revoked: Option<Vec<u8>>,
    pub(crate) certificate: Vec<u8>,
    pub(crate) key: Vec<u8>,
}

impl PemContents {
    /// Returns a digest that changes whenever any file's contents do.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let mut all = digest::Context::new(&digest::SHA256);
        let revoked = self.revoked.as_deref().unwrap_or_default();
        for text in [self.ca.as_slice(), revoked, &self.certificate, &self.key] {
            all.update(digest::digest(&digest::SHA256, text).as_ref());
        }
        let mut out = [0; 32];
        out.copy_from_slice(all.finish().as_ref());
        out
    }
}

/// The parts of an identity, not yet verified.
pub(crate) struct DerContents {
    pub(crate) cas: Vec<CertificateDer<'static>>,
    pub(crate) revoked: Vec<CertificateRevocationListDer<'static>>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    /// See [`Credentials::digest`].
    pub(crate) digest: [u8; 32],
}

/// A certificate and key that have been verified against the trusted CAs. Immutable: a renewal
/// creates a new value.
pub(crate) struct Credentials {
    pub(crate) principal: Principal,
    pub(crate) certified: Arc<CertifiedKey>,
    /// Whether the certificate came from a Kerberos login.
    pub(crate) is_login: bool,
    pub(crate) cas: Vec<CertificateDer<'static>>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) revoked: Vec<CertificateRevocationListDer<'static>>,
    /// Decides which peers are accepted.
    pub(crate) verifier: Arc<PeerVerifier>,
    /// When the certificate expires, in seconds since the Unix epoch.
    pub(crate) not_after_s: i64,
    pub(crate) reset_key: ResetKey,
    /// The [`PemContents::digest`] of the files that these credentials were loaded from.
    pub(crate) digest: [u8; 32],
}

impl Credentials {
    /// Returns the reason a peer with this certificate chain would be rejected at time `now`, or
    /// `None` if it would be accepted.
    pub(crate) fn refusal(
        &self,
        chain: &[CertificateDer<'_>],
        now: SystemTime,
    ) -> Option<rustls::Error> {
        let (leaf, intermediates) = chain.split_first()?;
        let verified_peer = self
            .verifier
            .verify_client_cert(leaf, intermediates, unix(now));
        verified_peer.err()
    }
}

/// Returns the time since the Unix epoch.
fn since_epoch(now: SystemTime) -> Duration {
    now.duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or(Duration::ZERO)
}

/// Converts a time to seconds since the Unix epoch.
pub(crate) fn seconds(now: SystemTime) -> i64 {
    i64::try_from(since_epoch(now).as_secs()).unwrap_or(i64::MAX)
}

pub(crate) fn unix(now: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(since_epoch(now))
}

impl Files {
    /// Names for error messages about contents that did not come from files.
    pub(crate) fn placeholders() -> Self {
        Self {
            ca: "(CA certificate)".into(),
            certificate: "(certificate)".into(),
            key: "(private key)".into(),
        }
    }

    fn revoked(&self) -> PathBuf {
        self.ca.with_file_name(CRL_FILE)
    }

    /// Reads the files, using blocking I/O.
    pub(crate) fn read(&self) -> Result<PemContents, IdentityError> {
        Ok(PemContents {
            ca: read(&self.ca)?,
            revoked: match read(&self.revoked()) {
                Ok(text) => Some(text),
                Err(IdentityError::Read { source, .. })
                    if source.kind() == io::ErrorKind::NotFound =>
                {
                    None
                }
                Err(error) => return Err(error),
            },
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
        })
    }

    /// Reads the files and validates them as of the wall-clock time `now`. Uses blocking I/O.
    pub(crate) fn load(&self, now: SystemTime) -> Result<Credentials, IdentityError> {
        let load = || self.check(&self.read()?, now);
        match load() {
            // Another process may be replacing the files right now.
            Err(IdentityError::KeyMismatch { .. } | IdentityError::Pem { .. }) => {
                std::thread::sleep(REREAD_DELAY);
                load()
            }
            result => result,
        }
    }

    /// Validates the file contents as of the wall-clock time `now`. The certificate must parse, be
    /// issued by this CA, be currently valid and not revoked, match the key, and specify a role and
    /// name.
    pub(crate) fn check(
        &self,
        contents: &PemContents,
        now: SystemTime,
    ) -> Result<Credentials, IdentityError> {
        let cas = certificates(&self.ca, &contents.ca)?;
        let revoked = self.revocation_lists(contents)?;
        let chain = certificates(&self.certificate, &contents.certificate)?;
        let key =
            PrivateKeyDer::from_pem_slice(&contents.key).map_err(|error| IdentityError::Pem {
                path: self.key.clone(),
                what: "private key",
                detail: error.to_string(),
            })?;
        let parsed = DerContents {
            cas,
            revoked,
            chain,
            key,
            digest: contents.digest(),
        };
        self.verify(parsed, now)
    }

    /// Like [`Self::check`], but for contents that are already parsed.
    pub(crate) fn verify(
        &self,
        contents: DerContents,
        now: SystemTime,
    ) -> Result<Credentials, IdentityError> {
        let DerContents {
            cas,
            revoked,
            chain,
            key,
            digest,
        } = contents;
        let mut roots = RootCertStore::empty();
        for root in &cas {
            roots
                .add(root.clone())
                .map_err(|error| unusable(&self.ca, &error))?;
        }
        let roots = Arc::new(roots);
        let by_ca = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&roots),
            Arc::new(tls::provider()),
        )
        .with_crls(revoked.iter().cloned())
        .only_check_end_entity_revocation()
        // Allow an unknown status, because a CA that has not revoked anything has no revocation
        // list.
        .allow_unknown_revocation_status()
        .build()
        .map_err(|error| IdentityError::Pem {
            path: self.revoked(),
            what: "revocation list",
            detail: error.to_string(),
        })?;
        let verifier = Arc::new(PeerVerifier { by_ca });
        if chain.is_empty() {
            return Err(unusable(
                &self.certificate,
                &rustls::Error::NoCertificatesPresented,
            ));
        }
        let holder =
            holder(&chain[0]).map_err(|error: NoPrincipal| IdentityError::NoPrincipal {
                path: self.certificate.clone(),
                detail: error.to_string(),
            })?;
        let now_s = seconds(now);
        if now_s > holder.not_after_s {
            return Err(IdentityError::Expired {
                path: self.certificate.clone(),
                expired_s: now_s.abs_diff(holder.not_after_s),
            });
        }
        if now_s < holder.not_before_s {
            return Err(IdentityError::NotYetValid {
                path: self.certificate.clone(),
                wait_s: holder.not_before_s.abs_diff(now_s),
            });
        }
        verifier
            .verify_client_cert(&chain[0], &chain[1..], unix(now))
            .map_err(|refusal| self.to_identity_error(&refusal))?;
        let reset_key = ResetKey::new(key.secret_der());
        let signer = tls::provider()
            .key_provider
            .load_private_key(key)
            .map_err(|error| unusable(&self.key, &error))?;
        let certified = CertifiedKey::new(chain, signer);
        certified.keys_match().map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => IdentityError::KeyMismatch {
                path: self.certificate.clone(),
                key_path: self.key.clone(),
            },
            other => unusable(&self.key, &other),
        })?;
        Ok(Credentials {
            principal: holder.principal,
            certified: Arc::new(certified),
            is_login: holder.is_login,
            cas,
            roots,
            revoked,
            verifier,
            not_after_s: holder.not_after_s,
            reset_key,
            digest,
        })
    }

    fn revocation_lists(
        &self,
        contents: &PemContents,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, IdentityError> {
        let lists = |path: &Path, text: &[u8]| {
            let lists = CertificateRevocationListDer::pem_slice_iter(text);
            let lists: Result<Vec<_>, _> = lists.collect();
            lists.map_err(|error| IdentityError::Pem {
                path: path.to_owned(),
                what: "revocation list",
                detail: error.to_string(),
            })
        };
        let mut all = lists(&self.ca, &contents.ca)?;
        if let Some(text) = &contents.revoked {
            let path = self.revoked();
            let revoked = lists(&path, text)?;
            // Reject a file that contains no lists. Otherwise, a corrupt file would silently undo
            // all revocations.
            if revoked.is_empty() {
                return Err(IdentityError::Pem {
                    path,
                    what: "revocation list",
                    detail: "no X509 CRL section found".into(),
                });
            }
            all.extend(revoked);
        }
        Ok(all)
    }

    /// Converts a verification failure for this process's own certificate into an
    /// [`IdentityError`].
    fn to_identity_error(&self, refusal: &rustls::Error) -> IdentityError {
        let path = self.certificate.clone();
        let reason = match refusal {
            rustls::Error::InvalidCertificate(reason) => reason,
            rustls::Error::InvalidCertRevocationList(_) => {
                return unusable(&self.revoked(), refusal);
            }
            _ => return unusable(&path, refusal),
        };
        match CertificateFault::of(reason) {
            CertificateFault::ForeignCa => IdentityError::ForeignCa {
                path,
                ca_path: self.ca.clone(),
            },
            CertificateFault::Revoked => IdentityError::Revoked { path },
            // The node's certificate already passed the validity check, so a validity error here
            // must refer to the CA's certificate.
            CertificateFault::Expired => IdentityError::Expired {
                path: self.ca.clone(),
                expired_s: 0,
            },
            CertificateFault::NotYetValid => IdentityError::NotYetValid {
                path: self.ca.clone(),
                wait_s: 0,
            },
            CertificateFault::WrongRole | CertificateFault::Other => unusable(&path, refusal),
        }
    }
}

/// Parses all certificates in a file, which must contain at least one.
pub(crate) fn certificates(
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let invalid_pem = |detail: String| IdentityError::Pem {
        path: path.to_owned(),
        what: "certificate",
        detail,
    };
    let found = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| invalid_pem(error.to_string()))?;
    if found.is_empty() {
        return Err(invalid_pem("no CERTIFICATE section found".into()));
    }
    Ok(found)
}

fn unusable(path: &Path, error: &rustls::Error) -> IdentityError {
    IdentityError::Refused {
        path: path.to_owned(),
        detail: error.to_string(),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, IdentityError> {
    let read_error = |source| IdentityError::Read {
        path: path.to_owned(),
        source,
    };
    Ok(read_pem(path).map_err(read_error)?.into_bytes())
}

pub(crate) fn read_pem(path: &Path) -> io::Result<String> {
    text::read_lossy(path, FILE_CAP)
}
