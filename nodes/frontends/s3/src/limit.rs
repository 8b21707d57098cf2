//! Gives the limits that users share S3's timeout and errors.

use hadal_http::{Share, SharedLimit};
use hadal_proto::sharing::Resource;
use s3s::{S3Error, S3Result, s3_error};
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for its turn. Shorter than the timeouts of the SDKs.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A number of connections or bytes, of which each user can hold three quarters.
pub(crate) struct Limit {
    setting: &'static str,
    shared: Arc<SharedLimit>,
}

impl Limit {
    pub(crate) fn new(setting: &'static str, resource: Option<Resource>, max: usize) -> Self {
        let shared = SharedLimit::new(resource, max, WAIT_TIMEOUT);
        Self { setting, shared }
    }

    pub(crate) fn memory(setting: &'static str, bytes: usize) -> Self {
        let shared = SharedLimit::memory(bytes, WAIT_TIMEOUT);
        Self { setting, shared }
    }

    pub(crate) fn used(&self) -> u64 {
        self.shared.used()
    }

    pub(crate) fn try_take(&self, user: &Arc<str>, amount: usize) -> S3Result<Share> {
        self.shared
            .try_take(user, amount)
            .ok_or_else(|| self.exhausted())
    }

    /// Like [`Self::try_take`], but waits for a while before it fails with `SlowDown`.
    pub(crate) async fn take(&self, user: &Arc<str>, amount: usize) -> S3Result<Share> {
        let share = self.shared.take(user, amount).await;
        share.ok_or_else(|| self.exhausted())
    }

    fn exhausted(&self) -> S3Error {
        s3_error!(
            SlowDown,
            "Send fewer requests at once, or raise {}.",
            self.setting
        )
    }
}
