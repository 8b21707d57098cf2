//! Logs and counts each request when its response ends.

use crate::guard::Operation;
use crate::metrics::{ByOperation, Metrics, Outcome};
use crate::payload::Progress;
use hadal_types::{LogLimit, Tick};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// The status of a request that ended before it had a response, as in nginx.
const CLIENT_CLOSED: u16 = 499;

pub(crate) struct Audit {
    pub(crate) metrics: Metrics,
    logs_requests: bool,
    started: Instant,
    rejections: LogLimit,
    failures: LogLimit,
}

impl Audit {
    pub(crate) fn new(logs_requests: bool) -> Arc<Self> {
        Arc::new(Self {
            metrics: Metrics::new(),
            logs_requests,
            started: Instant::now(),
            rejections: LogLimit::default(),
            failures: LogLimit::default(),
        })
    }

    pub(crate) fn begin(self: &Arc<Self>, address: IpAddr) -> Record {
        Record {
            audit: Arc::clone(self),
            started: Instant::now(),
            id: format!("{:016X}", rand::random::<u64>()),
            address,
            key_id: String::new(),
            user: None,
            operation: None,
            resource: String::new(),
            status: CLIENT_CLOSED,
            error: None,
            progress: Arc::default(),
            sent: 0,
            is_complete: false,
        }
    }
}

/// What is known about a request so far. It is written on drop, so also if the request is canceled.
pub(crate) struct Record {
    audit: Arc<Audit>,
    started: Instant,
    pub(crate) id: String,
    pub(crate) address: IpAddr,
    /// Unverified while `user` is `None`.
    pub(crate) key_id: String,
    pub(crate) user: Option<String>,
    pub(crate) operation: Option<Operation>,
    /// `BUCKET/KEY`. The query is never logged, because a presigned URL is a credential.
    pub(crate) resource: String,
    pub(crate) status: u16,
    pub(crate) error: Option<String>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) sent: u64,
    /// Whether the whole response has been handed to the connection.
    pub(crate) is_complete: bool,
}

impl Record {
    fn operation_name(&self) -> &'static str {
        self.operation.map_or("Unknown", Operation::name)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "request={} ip={} user={:?} access_key={:?} operation={} resource={:?} status={} \
             complete={} received={} sent={} ms={}",
            self.id,
            self.address,
            self.user.as_deref().unwrap_or_default(),
            // No ID is longer. A longer value may be a secret in the wrong place.
            &self.key_id[..self.key_id.floor_char_boundary(20)],
            self.operation_name(),
            self.resource,
            self.status,
            self.is_complete,
            self.progress.bytes.load(Relaxed),
            self.sent,
            self.started.elapsed().as_millis(),
        )?;
        match &self.error {
            Some(error) => write!(f, " error={:?}", &error[..error.floor_char_boundary(1024)]),
            None => Ok(()),
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if let Some(error) = self.progress.late_error.get() {
            self.error = Some(error.clone());
        }
        let (audit, operation, status) = (&self.audit, self.operation_name(), self.status);
        let metrics = &audit.metrics;
        let seconds = self.started.elapsed().as_secs_f64();
        metrics
            .requests
            .get_or_create(&Outcome { operation, status })
            .inc();
        metrics
            .durations
            .get_or_create(&ByOperation { operation })
            .observe(seconds);
        metrics.received.inc_by(self.progress.bytes.load(Relaxed));
        metrics.sent.inc_by(self.sent);
        metrics.interrupted.inc_by((!self.is_complete).into());

        let limit = if self.user.is_none() {
            &audit.rejections
        } else if audit.logs_requests {
            tracing::info!("{self}");
            return;
        } else if self.error.is_some() && !(400..500).contains(&status) {
            &audit.failures
        } else {
            return;
        };
        if let Some(suppressed) = limit.admit(Tick(audit.started.elapsed().as_nanos() as u64)) {
            tracing::warn!("{self}{suppressed}");
        }
    }
}
