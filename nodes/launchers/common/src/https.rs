//! Chooses the certificate for HTTPS and keeps it up to date.

use anyhow::{Error, Result};
use hadal_config::Config;
use hadal_http::Https;
use hadal_quic::Identity;

/// Returns a node's HTTPS settings, or `None` if it serves plain HTTP.
pub fn for_node(config: &Config, identity: &Identity) -> Result<Option<Https>> {
    let settings = &config.security;
    if !settings.https {
        if settings.kerberos {
            tracing::warn!(
                "WebHDFS and the web UI send cookies and tokens unencrypted; set security.https = true"
            );
        }
        return Ok(None);
    }
    if let Some(https) = from_files(config)? {
        return Ok(Some(https));
    }
    if let Some(problem) = identity.https_problem() {
        tracing::warn!("{problem}, or set security.https_certificate");
    }
    let identity = identity.clone();
    Ok(Some(Https::new(move || identity.certified_key())))
}

/// Loads `security.https_certificate`, if it is in use.
pub fn from_files(config: &Config) -> Result<Option<Https>> {
    let settings = &config.security;
    if !settings.https || settings.https_certificate.as_os_str().is_empty() {
        return Ok(None);
    }
    let https = Https::from_files("security", &settings.https_certificate, &settings.https_key);
    https.map(Some).map_err(Error::msg)
}
