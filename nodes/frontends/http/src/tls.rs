//! TLS settings for HTTPS.

use hadal_env::text;
use hadal_shard::Watch;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// Serves TLS 1.2 and 1.3 with a certificate that can change at any time.
#[derive(Clone, Debug)]
pub struct Https(Arc<ServerConfig>);

struct CurrentCertificate(Box<dyn Fn() -> Arc<CertifiedKey> + Send + Sync>);

impl fmt::Debug for CurrentCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CurrentCertificate")
    }
}

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some((self.0)())
    }
}

#[expect(deprecated, reason = "aws-lc is slow to gather its first entropy")]
pub(crate) fn provider() -> CryptoProvider {
    ring::default_provider()
}

impl Https {
    /// `certificate` is called for each handshake, and must not block.
    pub fn new(certificate: impl Fn() -> Arc<CertifiedKey> + Send + Sync + 'static) -> Self {
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .expect("the default provider supports the default versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(CurrentCertificate(Box::new(certificate))));
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Self(Arc::new(config))
    }

    /// Loads PEM files, and reloads them whenever they change. Messages refer to the settings
    /// `https_certificate` and `https_key` in `section`.
    ///
    /// # Errors
    /// Fails if a file is unreadable or malformed, or if the key does not match.
    pub fn from_files(section: &'static str, chain: &Path, key: &Path) -> Result<Self, String> {
        let (chain, key) = (chain.to_owned(), key.to_owned());
        let watch = Watch::new(vec![chain.clone(), key.clone()]);
        let load = move || {
            let read = |setting: &str, path: &Path| {
                text::read_lossy(path, text::FILE_MAX)
                    .map(String::into_bytes)
                    .map_err(|error| {
                        format!(
                            "cannot read {section}.{setting} {}: {error}",
                            path.display()
                        )
                    })
            };
            let parsed = Self::parse_certificate(
                &read("https_certificate", &chain)?,
                &read("https_key", &key)?,
            );
            let (chain, key) = (chain.display(), key.display());
            parsed.map_err(|reason| format!("cannot use {chain} and {key} for HTTPS: {reason}"))
        };
        let current = Arc::new(RwLock::new(load()?));
        let watched = Arc::downgrade(&current);
        watch.start(move || {
            let Some(current) = watched.upgrade() else {
                return false;
            };
            match load() {
                Ok(renewed) => {
                    *current.write() = renewed;
                    tracing::info!("{section}.https_certificate has changed and was reloaded");
                }
                Err(error) => tracing::error!("{error}; keeping the previous certificate"),
            }
            true
        });
        Ok(Self::new(move || current.read().clone()))
    }

    /// Returns an acceptor that performs handshakes with these settings.
    #[must_use]
    pub fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.0))
    }

    /// Parses a PEM certificate chain, leaf first, and its private key.
    ///
    /// # Errors
    /// Fails if either is malformed, or if they do not belong together.
    fn parse_certificate(chain: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, String> {
        // The PEM parser's errors can quote the file, which may contain the key.
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
        let chain = chain
            .ok()
            .filter(|chain| !chain.is_empty())
            .ok_or("found no PEM-encoded certificate")?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| "found no unencrypted PEM-encoded private key")?;
        CertifiedKey::from_der(chain, key, &provider())
            .map(Arc::new)
            .map_err(|error| {
                format!("the key is unsupported or does not match the certificate: {error}")
            })
    }
}
