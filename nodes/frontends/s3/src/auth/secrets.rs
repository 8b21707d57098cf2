//! Fetches access keys from the NameNode.

use crate::error::unknown_access_key;
use crate::limit::lock;
use hadal_client::{AccessKey, Gateway};
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3Result, s3_error};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// The cache does not delay a revocation, because the NameNode checks the key on every call.
const LIFETIME: Duration = Duration::from_secs(10);
const CACHED_MAX: usize = 10_000;
/// Anyone can make up key IDs, and their lookups must not crowd out the calls of real users.
const LOOKUPS_MAX: usize = 8;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(50);

/// One thread's recently used keys. Clones share them.
#[derive(Clone)]
pub(super) struct Secrets {
    gateway: Gateway,
    cache: Arc<Mutex<HashMap<String, (AccessKey, Instant)>>>,
    lookups: Arc<Semaphore>,
}

impl Secrets {
    pub(super) fn new(gateway: Gateway) -> Self {
        Self {
            gateway,
            cache: Arc::default(),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        }
    }

    pub(super) async fn get(&self, id: &str) -> S3Result<AccessKey> {
        let is_known = match lock(&self.cache).get(id) {
            Some((key, fetched)) if fetched.elapsed() < LIFETIME => return Ok(key.clone()),
            entry => entry.is_some(),
        };
        let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, async {
            let _permit = if is_known {
                None
            } else {
                self.lookups.acquire().await.ok()
            };
            self.gateway.look_up(id).await
        });
        // The cause names hosts, and this client has not logged in. The health check reports it.
        let Ok(Ok(found)) = lookup.await else {
            return Err(s3_error!(
                ServiceUnavailable,
                "The gateway cannot look up access keys. Its log has the reason."
            ));
        };
        let mut cache = lock(&self.cache);
        let Some(key) = found else {
            cache.remove(id);
            return Err(unknown_access_key());
        };
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(id.into(), (key.clone(), Instant::now()));
        Ok(key)
    }
}

#[async_trait::async_trait]
impl S3Auth for Secrets {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        Ok(self.get(id).await?.secret().into())
    }
}
