//! Chooses the certificate for HTTPS and keeps it up to date.

use crate::watch::Watch;
use anyhow::{Context, Result, anyhow};
use hadal_config::Config;
use hadal_http::Https;
use hadal_quic::Identity;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

/// Returns a node's HTTPS settings, or `None` if it serves plain HTTP.
pub(crate) fn for_node(config: &Config, identity: &Identity) -> Result<Option<Https>> {
    let settings = &config.security;
    if !settings.https {
        if settings.kerberos {
            tracing::warn!(
                "WebHDFS and the web UI send cookies and tokens unencrypted; set security.https = true"
            );
        }
        return Ok(None);
    }
    if !settings.https_certificate.as_os_str().is_empty() {
        return from_files(&settings.https_certificate, &settings.https_key).map(Some);
    }
    if let Some(problem) = identity.https_problem() {
        tracing::warn!("{problem}, or set security.https_certificate");
    }
    let identity = identity.clone();
    Ok(Some(Https::new(move || identity.certified_key())))
}

fn from_files(chain: &Path, key: &Path) -> Result<Https> {
    let (chain, key) = (chain.to_owned(), key.to_owned());
    let watch = Watch::new(vec![chain.clone(), key.clone()]);
    let load = move || -> Result<_> {
        let read = |setting: &str, path: &Path| {
            std::fs::read(path)
                .with_context(|| format!("cannot read security.{setting} {}", path.display()))
        };
        let parsed = Https::parse_certificate(
            &read("https_certificate", &chain)?,
            &read("https_key", &key)?,
        );
        let (chain, key) = (chain.display(), key.display());
        parsed.map_err(|reason| anyhow!("cannot use {chain} and {key} for HTTPS: {reason}"))
    };
    let current = Arc::new(RwLock::new(load()?));
    let watched = Arc::downgrade(&current);
    watch.start(move || {
        let Some(current) = watched.upgrade() else {
            return false;
        };
        match load() {
            Ok(renewed) => {
                *current.write().unwrap_or_else(PoisonError::into_inner) = renewed;
                tracing::info!("security.https_certificate has changed and was reloaded");
            }
            Err(error) => tracing::error!("{error:#}; keeping the previous certificate"),
        }
        true
    });
    Ok(Https::new(move || {
        current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }))
}
