//! The cluster's certificate authority. It keeps its keys in a directory and issues one
//! certificate per node or user.
//!
//! The directory holds `ca.pem` and `ca-key.pem` (0600), a `NAME.pem` and `NAME-key.pem` (0600) for
//! each holder, and `crl.pem` once any certificate has been revoked. A certificate's subject
//! identifies its holder: the organizational unit is the role, and the common name is the name. The
//! DNS name `ROLE.hadal` lets TLS itself verify the role when dialing.

use crate::certificates::certificate::{details, role_name};
use crate::certificates::credentials::read_pem;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::Ed25519KeyPair;
use hadal_types::Role;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, SanType, SignatureAlgorithm,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use thiserror::Error;

/// The file name of the CA certificate.
pub const CA_FILE: &str = "ca.pem";
/// The file name of the CA's private key.
pub const CA_KEY_FILE: &str = "ca-key.pem";
/// The file name of the certificate revocation list.
pub const CRL_FILE: &str = "crl.pem";
/// The default validity period of a CA, in days.
pub const CA_VALIDITY_DAYS: u32 = 3650;
/// The default validity period of a certificate, in days.
pub const CERTIFICATE_VALIDITY_DAYS: u32 = 365;
/// How far new certificates are backdated, to allow for machines with slow clocks.
pub(crate) const BACKDATE_S: u64 = 3600;
/// The maximum length of a name, which is the limit for a common name (RFC 5280, ub-common-name).
const NAME_CAP: usize = 64;

/// An error from the certificate authority.
#[derive(Debug, Error)]
pub enum PkiError {
    /// A file could not be read, created or synced.
    #[error("cannot {action} {path}: {source}")]
    File {
        /// The operation that failed.
        action: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The CA or the certificate already exists.
    #[error(
        "{path} already exists and was not overwritten; use `hadal tls renew` to replace a certificate, or choose another directory or name"
    )]
    Exists {
        /// The path of the existing file.
        path: PathBuf,
    },
    /// A file does not contain what its name implies.
    #[error(
        "{path} is not a valid {what}: {detail}; restore it, or create a new CA with `hadal tls init-ca`"
    )]
    Corrupt {
        /// The path of the invalid file.
        path: PathBuf,
        /// What the file should contain.
        what: &'static str,
        /// The parser's error message.
        detail: String,
    },
    /// The file is not a node or user certificate.
    #[error("{path} is not a node or user certificate: {detail}; issue one with `hadal tls issue`")]
    NoCertificate {
        /// The path of the invalid file.
        path: PathBuf,
        /// What is wrong with the file.
        detail: String,
    },
    /// A different CA issued the certificate, so this CA cannot revoke it.
    #[error("{path} was issued by a different CA; specify that CA's directory")]
    ForeignCertificate {
        /// The path of the certificate.
        path: PathBuf,
    },
    /// The name is not usable as a file name or common name.
    #[error(
        "{name:?} is not a valid certificate name; use 1 to 64 letters, digits, '-', '_', '.' or, for a user, '@', starting with a letter or digit (`ca`, `ca-key` and `crl` are reserved)"
    )]
    Name {
        /// The invalid name.
        name: String,
    },
    /// A subject alternative name is neither an IP address nor a DNS name.
    #[error("{name:?} is neither an IP address nor a DNS name")]
    AlternativeName {
        /// The invalid name.
        name: String,
    },
    /// A key or certificate could not be generated.
    #[error("cannot generate the {what}: {detail}")]
    Generate {
        /// What was being generated.
        what: &'static str,
        /// The library's error message.
        detail: String,
    },
}

/// The type of a CA's key, and of every key that it issues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyType {
    /// The default. Browsers and Java 11 do not support it for HTTPS.
    Ed25519,
    /// ECDSA with P-256.
    Ecdsa,
}

/// A certificate's validity period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    /// The start of the period, inclusive.
    pub not_before: SystemTime,
    /// The end of the period, inclusive.
    pub not_after: SystemTime,
}

impl Validity {
    /// Returns a period that ends `days` days from now. It starts an hour in the past to allow for
    /// clock skew.
    #[must_use]
    pub fn days(days: u32) -> Self {
        let now = SystemTime::now();
        Self {
            not_before: now - Duration::from_secs(BACKDATE_S),
            not_after: now + Duration::from_secs(u64::from(days) * 24 * 3600),
        }
    }
}

/// A PEM-encoded certificate and its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The certificate, which is public.
    pub certificate_pem: String,
    /// The private key, which must be kept secret.
    pub key_pem: String,
}

impl std::fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IssuedCertificate")
            .field("certificate_pem", &self.certificate_pem)
            .field("key_pem", &"(secret)")
            .finish()
    }
}

/// The cluster's certificate authority, including its private key.
pub struct ClusterCa {
    certificate_pem: String,
    /// The CA's encoded name, as it appears in the certificates that it issues.
    pub(crate) name: Vec<u8>,
    pub(crate) issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterCa").finish_non_exhaustive()
    }
}

impl ClusterCa {
    /// Creates an in-memory CA for `dev` and tests. `cluster` is its human-readable name. Returns
    /// the CA and its PEM-encoded private key.
    ///
    /// # Errors
    /// Returns [`PkiError::Generate`] if generation fails.
    pub fn generate(cluster: &str, validity: Validity) -> Result<(Self, String), PkiError> {
        Self::generate_with(cluster, validity, KeyType::Ed25519)
    }

    fn generate_with(
        cluster: &str,
        validity: Validity,
        key_type: KeyType,
    ) -> Result<(Self, String), PkiError> {
        let algorithm = match key_type {
            KeyType::Ed25519 => &PKCS_ED25519,
            KeyType::Ecdsa => &PKCS_ECDSA_P256_SHA256,
        };
        let key = new_key("CA key", algorithm)?;
        let key_pem = key.serialize_pem();
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, cluster.to_owned());
        // Revocation lists identify their issuer by name, so a replacement CA must have a different
        // name from the old one.
        let id = key.public_key_raw()[..8].iter();
        let id: String = id.map(|byte| format!("{byte:02x}")).collect();
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, format!("ca {id}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, validity);
        let certificate = params
            .self_signed(&key)
            .map_err(|error| generate("CA certificate", &error))?;
        let ca = Self {
            certificate_pem: certificate.pem(),
            name: subject_name(certificate.der())?,
            issuer: Issuer::new(params, key),
        };
        Ok((ca, key_pem))
    }

    /// Creates a CA in `dir` and durably writes `ca.pem` and `ca-key.pem`. The directory is created
    /// if necessary.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if a CA already exists there or the files cannot be written.
    pub fn init(dir: &Path, cluster: &str) -> Result<Self, PkiError> {
        Self::init_with(dir, cluster, KeyType::Ed25519)
    }

    /// Like [`Self::init`], but with a choice of key type.
    ///
    /// # Errors
    /// See [`Self::init`].
    pub fn init_with(dir: &Path, cluster: &str, key_type: KeyType) -> Result<Self, PkiError> {
        std::fs::create_dir_all(dir).map_err(|source| file("create", dir, source))?;
        for name in [CA_FILE, CA_KEY_FILE] {
            let path = dir.join(name);
            if path.exists() {
                return Err(PkiError::Exists { path });
            }
        }
        let (ca, key_pem) =
            Self::generate_with(cluster, Validity::days(CA_VALIDITY_DAYS), key_type)?;
        write_new(&dir.join(CA_KEY_FILE), &key_pem, true)?;
        write_new(&dir.join(CA_FILE), &ca.certificate_pem, false)?;
        sync_dir(dir)?;
        Ok(ca)
    }

    /// Loads the CA from `dir`. During a CA rotation, `ca.pem` may also contain other CAs.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if the files are unreadable or invalid.
    pub fn load(dir: &Path) -> Result<Self, PkiError> {
        let (path, key_path) = (dir.join(CA_FILE), dir.join(CA_KEY_FILE));
        let certificate_pem = read(&path)?;
        let key_pem = read(&key_path)?;
        let key = KeyPair::from_pem(&key_pem)
            .map_err(|error| corrupt(&key_path, "private key", &error))?;
        let certificates = CertificateDer::pem_slice_iter(certificate_pem.as_bytes());
        let ca_certificate = certificates.map_while(Result::ok).find(|certificate| {
            details(certificate).is_ok_and(|details| details.public_key == key.public_key_raw())
        });
        let ca_certificate = ca_certificate.ok_or_else(|| PkiError::Corrupt {
            path: path.clone(),
            what: "CA certificate",
            detail: format!(
                "it has no certificate for the key in {}",
                key_path.display()
            ),
        })?;
        let issuer = Issuer::from_ca_cert_der(&ca_certificate, key)
            .map_err(|error| corrupt(&path, "CA certificate", &error))?;
        Ok(Self {
            name: subject_name(&ca_certificate)?,
            certificate_pem,
            issuer,
        })
    }

    /// The contents of `ca.pem`, which every node and client needs.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Issues a certificate for `name` with the given role. `sans` lists additional DNS names or IP
    /// addresses for HTTPS clients. Hadal itself uses only the role and name.
    ///
    /// # Errors
    /// Returns [`PkiError::Name`] or [`PkiError::AlternativeName`] for an invalid name, and
    /// [`PkiError::Generate`] if generation fails.
    pub fn issue(
        &self,
        role: Role,
        name: &str,
        sans: &[String],
        validity: Validity,
    ) -> Result<IssuedCertificate, PkiError> {
        let is_user = matches!(role, Role::Client | Role::Admin);
        check_name(name, is_user)?;
        let mut params = params_for(role, name)?;
        for san in sans {
            let name = match san.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => dns_name(san)?,
            };
            params.subject_alt_names.push(name);
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        // HTTPS clients ignore roles, and Hadoop's even take the common name for a host name. A
        // user's certificate must not pass as a server's, nor a gateway's unless it names its hosts.
        if is_user || (role == Role::Gateway && sans.is_empty()) {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        }
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, validity);
        let is_ecdsa = self.issuer.key().algorithm() == &PKCS_ECDSA_P256_SHA256;
        let algorithm = if is_ecdsa {
            &PKCS_ECDSA_P256_SHA256
        } else {
            &PKCS_ED25519
        };
        let key = new_key("private key", algorithm)?;
        let certificate = params
            .signed_by(&key, &self.issuer)
            .map_err(|error| generate("certificate", &error))?;
        Ok(IssuedCertificate {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
        })
    }

    /// Issues a certificate and durably writes `NAME.pem` and `NAME-key.pem` to `dir`. Returns the
    /// two paths in that order. Existing files are never overwritten.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if the certificate cannot be issued or written.
    pub fn issue_to(
        &self,
        dir: &Path,
        role: Role,
        name: &str,
        sans: &[String],
        validity: Validity,
    ) -> Result<(PathBuf, PathBuf), PkiError> {
        let issued = self.issue(role, name, sans, validity)?;
        let path = dir.join(format!("{name}.pem"));
        let key_path = dir.join(format!("{name}-key.pem"));
        for path in [&path, &key_path] {
            if path.exists() {
                return Err(PkiError::Exists { path: path.clone() });
            }
        }
        write_new(&key_path, &issued.key_pem, true)?;
        write_new(&path, &issued.certificate_pem, false)?;
        sync_dir(dir)?;
        Ok((path, key_path))
    }
}

/// Starts a certificate that identifies its holder.
pub(crate) fn params_for(role: Role, name: &str) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::OrganizationalUnitName, role.as_str());
    params
        .distinguished_name
        .push(DnType::CommonName, name.to_owned());
    params.subject_alt_names = vec![dns_name(&role_name(role))?];
    Ok(params)
}

/// Checks that a user or node can have a certificate in this name.
///
/// # Errors
/// Returns [`PkiError::Name`].
pub fn check_name(name: &str, is_user: bool) -> Result<(), PkiError> {
    let is_valid = (1..=NAME_CAP).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|c| {
            c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.') || (is_user && c == '@')
        })
        && !["ca", "ca-key", "crl"].contains(&name);
    if is_valid {
        Ok(())
    } else {
        Err(PkiError::Name {
            name: name.to_owned(),
        })
    }
}

fn subject_name(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, PkiError> {
    let details = details(certificate).map_err(|detail| PkiError::Generate {
        what: "CA name",
        detail,
    })?;
    Ok(details.subject)
}

fn new_key(
    what: &'static str,
    algorithm: &'static SignatureAlgorithm,
) -> Result<KeyPair, PkiError> {
    let key = if algorithm == &PKCS_ED25519 {
        // rcgen would use version 2 of PKCS #8, which OpenSSL 3.0 cannot read.
        Ed25519KeyPair::generate_pkcs8v1(&SystemRandom::new())
            .or(Err(rcgen::Error::RingUnspecified))
            .and_then(|document| {
                let der: &[u8] = document.as_ref();
                KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(der), algorithm)
            })
    } else {
        KeyPair::generate_for(algorithm)
    };
    key.map_err(|error| generate(what, &error))
}

pub(crate) fn set_validity(params: &mut CertificateParams, validity: Validity) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let since = |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = epoch + since(validity.not_before);
    params.not_after = epoch + since(validity.not_after);
}

fn dns_name(name: &str) -> Result<SanType, PkiError> {
    let invalid_name = || PkiError::AlternativeName {
        name: name.to_owned(),
    };
    // With S3's virtual-hosted addressing, each bucket is a subdomain.
    let domain = name.strip_prefix("*.").unwrap_or(name);
    rustls_pki_types::DnsName::try_from(domain).map_err(|_| invalid_name())?;
    Ok(SanType::DnsName(
        name.try_into().map_err(|_| invalid_name())?,
    ))
}

pub(crate) fn generate(what: &'static str, error: &rcgen::Error) -> PkiError {
    PkiError::Generate {
        what,
        detail: error.to_string(),
    }
}

fn corrupt(path: &Path, what: &'static str, error: &rcgen::Error) -> PkiError {
    PkiError::Corrupt {
        path: path.to_owned(),
        what,
        detail: error.to_string(),
    }
}

pub(crate) fn file(action: &'static str, path: &Path, source: io::Error) -> PkiError {
    PkiError::File {
        action,
        path: path.to_owned(),
        source,
    }
}

fn read(path: &Path) -> Result<String, PkiError> {
    read_pem(path).map_err(|source| file("read", path, source))
}

/// Creates a file with its final mode from the start, so that a key is never readable by other
/// users.
pub(crate) fn write_new(path: &Path, content: &str, secret: bool) -> Result<File, PkiError> {
    let mode = if secret { 0o600 } else { 0o644 };
    let mut out = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => PkiError::Exists {
                path: path.to_owned(),
            },
            _ => file("create", path, source),
        })?;
    out.write_all(content.as_bytes())
        .and_then(|()| out.sync_all())
        .map_err(|source| file("write", path, source))?;
    Ok(out)
}

pub(crate) fn sync_dir(dir: &Path) -> Result<(), PkiError> {
    File::open(dir)
        .and_then(|opened| opened.sync_all())
        .map_err(|source| file("sync", dir, source))
}
