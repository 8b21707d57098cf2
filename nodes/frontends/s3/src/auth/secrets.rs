//! Fetches access keys from the NameNode.

use super::Throttle;
use crate::error::unknown_access_key;
use hadal_client::{AccessKey, Gateway};
use parking_lot::Mutex;
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3Error, S3Result, s3_error};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The cache does not delay a revocation, because the NameNode checks the key on every call.
const LIFETIME: Duration = Duration::from_secs(10);
const CACHED_MAX: usize = 10_000;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(50);

/// One thread's recently used keys. Clones share them.
#[derive(Clone)]
pub(super) struct Secrets {
    gateway: Gateway,
    cache: Arc<Mutex<HashMap<String, (AccessKey, Instant)>>>,
    key_added: Arc<Notify>,
    throttle: Arc<Throttle>,
}

impl Secrets {
    pub(super) fn new(gateway: Gateway, throttle: Arc<Throttle>) -> Self {
        Self {
            gateway,
            cache: Arc::default(),
            key_added: Arc::default(),
            throttle,
        }
    }

    /// Returns the key that the client at `address` claims to have.
    pub(super) async fn get(&self, id: &str, address: IpAddr) -> S3Result<AccessKey> {
        let is_known = match self.cached(id) {
            Some((key, fetched)) if fetched.elapsed() < LIFETIME => return Ok(key),
            entry => entry.is_some(),
        };
        let lookup = Box::pin(async {
            if is_known {
                self.fetch(id).await
            } else {
                // A job's requests leave the queue together once one has fetched their key. On a
                // busy thread, passing the turn from each to the next would take minutes.
                tokio::select! {
                    biased;
                    key = self.until_cached(id) => Ok(key),
                    outcome = self.throttle.run(address, self.fetch(id)) => outcome,
                }
            }
        });
        let outcome = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
        outcome.map_err(|_| unavailable())?
    }

    async fn until_cached(&self, id: &str) -> AccessKey {
        loop {
            let added = self.key_added.notified();
            if let Some((key, _)) = self.cached(id) {
                return key;
            }
            added.await;
        }
    }

    fn cached(&self, id: &str) -> Option<(AccessKey, Instant)> {
        self.cache.lock().get(id).cloned()
    }

    async fn fetch(&self, id: &str) -> S3Result<AccessKey> {
        let found = self.gateway.look_up(id).await.map_err(|_| unavailable())?;
        let mut cache = self.cache.lock();
        let Some(key) = found else {
            cache.remove(id);
            return Err(unknown_access_key());
        };
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        if cache
            .insert(id.into(), (key.clone(), Instant::now()))
            .is_none()
        {
            self.key_added.notify_waiters();
        }
        Ok(key)
    }
}

/// The cause names hosts, and this client has not logged in. The health check reports it.
fn unavailable() -> S3Error {
    s3_error!(
        ServiceUnavailable,
        "The gateway cannot look up access keys. Its log has the reason."
    )
}

/// s3s does not pass the client's address, so [`Secrets::get`] must have just cached the key.
#[async_trait::async_trait]
impl S3Auth for Secrets {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        let (key, _) = self.cached(id).ok_or_else(unavailable)?;
        Ok(key.secret().into())
    }
}
