//! Takes a request through authentication, the guard and its operation.

use crate::audit::{Audit, Record};
use crate::auth::{Authenticator, Caller, Throttle};
use crate::context::Context;
use crate::encoding::escape_controls;
use crate::guard::{self, Operation};
use crate::head::{Domains, Head};
use crate::limit::{Limit, WAIT_TIMEOUT};
use crate::payload::Payload;
use crate::{bucket, error, operations};
use bytes::Bytes;
use hadal_client::Gateway;
use hadal_config::s3::S3 as Settings;
use hadal_http::{Share, SharedLimit, UNCOUNTED_MAX};
use hadal_proto::sharing::Resource;
use hadal_types::GatewayMemory;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::header::{CONNECTION, CONTENT_LENGTH, EXPECT, HeaderValue, SERVER};
use hyper::{Method, Request, Response};
use parking_lot::Mutex;
use s3s::service::S3Service;
use s3s::{Body, HttpResponse, S3Error, S3ErrorCode, S3Result, StdError};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{self, Poll, ready};
use std::time::Duration;
use tokio::sync::Notify;

const MEMORY_LIMIT: &str = "the gateway's memory limit";
/// An XML body is held as text, as parsed values, and again in the response.
const DOCUMENT_COPIES: usize = 3;
/// What an idle connection keeps, mostly in hyper's buffers.
const CONNECTION_BYTES: usize = 96 << 10;
/// What a stalled transfer holds outside `s3.stream_memory`.
const TRANSFER_BYTES: usize = 512 << 10;
/// The estimate for a page of a listing, decoded and as XML.
const PAGE_BYTES: usize = 1 << 20;
/// What Linux queues by default for a client that has stopped reading.
const SOCKET_BYTES: usize = 4 << 20;
/// Operations in progress per thread. More would only lengthen its run queue, in which every step
/// of another user's request waits.
const CALLS_MAX: usize = 128;
/// A longer upload depends on its client, so it does not count toward [`CALLS_MAX`].
const SHORT_UPLOAD_MAX: u64 = 64 << 10;
/// Keeps clients that retry at once from occupying a thread with their refusals.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// How many refused connections stay open for each one that can be served. They transfer nothing, so
/// their buffers stay small, and closing them would cost a handshake for each retry.
pub(crate) const SURPLUS_FACTOR: usize = 2;

/// The settings and limits that all threads share.
pub(crate) struct Site {
    pub(crate) idle_timeout: Duration,
    pub(crate) connections: Limit,
    surplus: Arc<SharedLimit>,
    pub(crate) memory: Limit,
    transfers: Limit,
    /// Whether full send queues would not fit in memory.
    pub(crate) limits_unsent: bool,
    pub(crate) audit: Arc<Audit>,
    lookups: Arc<Throttle>,
    domains: Domains,
    scheme: &'static str,
    region: Arc<str>,
    bucket_root: Arc<str>,
}

impl Site {
    pub(crate) fn new(settings: &Settings, memory: GatewayMemory) -> Self {
        let fit = |setting, max: usize, room: usize| match max <= room {
            true => (setting, max),
            false => (MEMORY_LIMIT, room),
        };
        let connections = fit(
            "s3.connections_max",
            settings.connections_max,
            memory.connections / CONNECTION_BYTES,
        );
        let buffers = fit(
            "s3.buffer_memory",
            settings.buffer_memory.0 as usize,
            memory.buffers,
        );
        Self {
            idle_timeout: Duration::from_millis(settings.idle_timeout.0),
            connections: Limit::new(connections.0, Some(Resource::Connections), connections.1),
            surplus: SharedLimit::new(None, SURPLUS_FACTOR * connections.1, WAIT_TIMEOUT),
            memory: Limit::memory(buffers.0, buffers.1),
            transfers: Limit::memory(MEMORY_LIMIT, memory.transfers),
            limits_unsent: settings.connections_max > memory.limit / SOCKET_BYTES,
            audit: Audit::new(settings.log_requests),
            lookups: Arc::default(),
            domains: Domains(settings.domains.as_slice().into()),
            scheme: if settings.https { "https" } else { "http" },
            region: settings.region.as_str().into(),
            bucket_root: settings.bucket_root.as_str().into(),
        }
    }

    /// Counts a connection against its user. That includes one that is refused, which would otherwise
    /// displace the connections of users who have yet to authenticate.
    async fn admit(&self, peer: &Peer, user: &Arc<str>) -> S3Result<()> {
        let surplus = peer.surplus.lock().take();
        let refusal = match self.connections.try_take(user, 1) {
            Ok(share) => {
                peer.admitted.get_or_init(|| share);
                peer.counted.notify_one();
                return Ok(());
            }
            Err(refusal) => refusal,
        };
        if let Some(share) = surplus.or_else(|| self.surplus.try_take(user, 1)) {
            *peer.surplus.lock() = Some(share);
            peer.counted.notify_one();
            tokio::time::sleep(REFUSAL_DELAY).await;
        } else {
            peer.must_close.store(true, Relaxed);
        }
        Err(refusal)
    }

    /// Waits for the memory that a request needs until its response has been sent.
    async fn reserve(
        &self,
        user: &Arc<str>,
        operation: Operation,
        length: usize,
    ) -> S3Result<Option<Share>> {
        use Operation::*;
        let document = length.saturating_mul(DOCUMENT_COPIES);
        let (limit, bytes) = match operation {
            PutObject | UploadPart => (&self.transfers, length.min(TRANSFER_BYTES)),
            GetObject => (&self.transfers, TRANSFER_BYTES + document),
            // In an encryption zone, a completion copies the parts.
            CopyObject | UploadPartCopy | CompleteMultipartUpload => {
                (&self.transfers, 2 * TRANSFER_BYTES + document)
            }
            ListBuckets | ListMultipartUploads | ListObjectVersions | ListObjectsV2
            | ListObjects | ListParts | GetObjectAttributes => {
                (&self.memory, PAGE_BYTES + document)
            }
            _ => (&self.memory, document),
        };
        if bytes <= UNCOUNTED_MAX {
            return Ok(None);
        }
        limit.take(user, bytes).await.map(Some)
    }
}

/// The other end of a connection.
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// Set by the first authenticated request, whose user the connection counts against.
    admitted: OnceLock<Share>,
    /// Held instead while that user has too many connections.
    surplus: Mutex<Option<Share>>,
    /// Notified once the connection holds either share.
    pub(crate) counted: Notify,
    /// Whether there was room for neither.
    must_close: AtomicBool,
    /// Whether the connection must close, and has no unread body.
    pub(crate) skips_linger: AtomicBool,
}

impl Peer {
    pub(crate) fn new(address: IpAddr) -> Self {
        Self {
            address,
            admitted: OnceLock::new(),
            surplus: Mutex::default(),
            counted: Notify::new(),
            must_close: AtomicBool::new(false),
            skips_linger: AtomicBool::new(false),
        }
    }
}

/// Serves the requests of one thread.
pub(crate) struct Handler {
    pub(crate) site: Arc<Site>,
    pub(crate) gateway: Gateway,
    authenticator: Authenticator,
    operations: S3Service,
    thread: Arc<SharedLimit>,
    calls: Limit,
}

impl Handler {
    pub(crate) fn new(site: Arc<Site>, gateway: Gateway) -> Self {
        Self {
            authenticator: Authenticator::new(
                gateway.clone(),
                site.domains.clone(),
                Arc::clone(&site.lookups),
            ),
            operations: operations::service(site.domains.clone()),
            thread: SharedLimit::new(None, 1, WAIT_TIMEOUT),
            calls: Limit::new("s3.threads", None, CALLS_MAX),
            site,
            gateway,
        }
    }

    pub(crate) async fn handle(
        &self,
        peer: &Peer,
        request: Request<Incoming>,
    ) -> Response<RecordedBody> {
        let mut record = self.site.audit.begin(peer.address);
        let is_head = request.method() == Method::HEAD;
        let has_body = !request.body().is_end_stream();
        let expects_continue = request.headers().contains_key(EXPECT);

        let mut memory = None;
        let outcome = self.run(peer, request, &mut record, &mut memory).await;
        let mut response = outcome.unwrap_or_else(|error| {
            let error = record.progress.failure.lock().take().unwrap_or(error);
            record.error = Some(error::describe(&error));
            error::into_response(error, &record.id)
        });

        let headers = response.headers_mut();
        let id = HeaderValue::from_str(&record.id).expect("the ID is hexadecimal");
        headers.insert("x-amz-request-id", id);
        headers.insert(SERVER, HeaderValue::from_static("Hadal"));
        let is_reusable = if peer.must_close.load(Relaxed) {
            peer.skips_linger.store(!has_body, Relaxed);
            false
        } else if has_body {
            record.progress.has_ended.load(Relaxed)
        } else {
            // hyper sends no 100 Continue for an empty body. Some versions of botocore then
            // misread the connection's next response.
            !expects_continue
        };
        if !is_reusable {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let length = headers
            .get(CONTENT_LENGTH)
            .and_then(|it| it.to_str().ok()?.parse().ok());
        record.status = response.status().as_u16();
        record.is_complete =
            is_head || record.status == 304 || length == Some(0) || response.body().is_end_stream();
        response.map(|body| RecordedBody {
            body,
            length,
            record,
            memory,
        })
    }

    async fn run(
        &self,
        peer: &Peer,
        request: Request<Incoming>,
        record: &mut Record,
        memory: &mut Option<Share>,
    ) -> S3Result<HttpResponse> {
        let site = &self.site;
        let (parts, body) = request.into_parts();
        let mut head = Head::parse(parts, &site.domains)?;
        record.resource = format!("{}/{}", head.bucket, head.key);
        guard::check_form(&head)?;
        let Caller { key, chain } = self
            .authenticator
            .authenticate(&mut head, peer.address, &mut record.key_id)
            .await?;
        record.user = Some(key.user().into());
        let operation = guard::resolve(&head);
        record.operation = operation.as_ref().ok().copied();
        let user = Arc::<str>::from(key.user());
        if peer.admitted.get().is_none() {
            site.admit(peer, &user).await?;
        }
        let operation = operation?;

        let client = self.gateway.client(&key, record.address, &record.id);
        if let Some(owner) = head.parts.headers.get("x-amz-expected-bucket-owner") {
            let owner = String::from_utf8_lossy(owner.as_bytes());
            bucket::require_owner(&client, &bucket::name(&head.bucket)?, &owner).await?;
        }

        let progress = Arc::clone(&record.progress);
        let payload = Payload::new(
            &mut head,
            body,
            chain,
            site.idle_timeout,
            Arc::clone(&progress),
        )?;
        let is_short = payload.length.is_some_and(|it| it <= SHORT_UPLOAD_MAX);
        let (body, document) = if matches!(operation, Operation::PutObject | Operation::UploadPart)
        {
            let length = payload.length.map_or(usize::MAX, |it| it as usize);
            *memory = site.reserve(&user, operation, length).await?;
            (payload.into_stream(), Bytes::new())
        } else {
            let length = payload.document_length()?;
            *memory = site.reserve(&user, operation, length).await?;
            let document = payload.into_document().await?;
            (document.clone().into(), document)
        };
        let _call = match is_short {
            true => Some(self.calls.take(&user, 1).await?),
            false => None,
        };
        let mut request = head.take_request(body)?;
        request.extensions_mut().insert(Context {
            client,
            user,
            thread: Arc::clone(&self.thread),
            operation,
            bucket: head.bucket,
            key: head.key,
            query: head.query,
            document,
            scheme: site.scheme,
            region: Arc::clone(&site.region),
            bucket_root: Arc::clone(&site.bucket_root),
            progress,
        });

        let response = self.operations.call(request).await;
        let mut response = response
            .map_err(|error| S3Error::with_source(S3ErrorCode::InternalError, error.into()))?;
        if let Some(error) = error::from_response(&response) {
            return Err(error);
        }
        if let Some(operations::Listing(xml)) = response.extensions_mut().remove() {
            *response.body_mut() = xml.into();
        }
        if operation != Operation::GetObject
            && let Some(xml) = response.body().bytes().filter(|it| !it.is_empty())
        {
            let xml = escape_controls(xml);
            *response.body_mut() = match memory.take() {
                Some(share) => share.settle(xml).into(),
                None => xml.into(),
            };
        }
        Ok(response)
    }
}

/// A response body that completes its request's [`Record`].
pub(crate) struct RecordedBody {
    body: Body,
    /// hyper stops polling once it has this many bytes.
    length: Option<u64>,
    record: Record,
    /// A download or a slow operation continues while its response is being sent.
    memory: Option<Share>,
}

impl HttpBody for RecordedBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let Self {
            body,
            length,
            record,
            memory,
        } = self.get_mut();
        let mut frame = ready!(Pin::new(&mut *body).poll_frame(cx));
        match &mut frame {
            Some(Ok(frame)) => {
                record.sent += frame.data_ref().map_or(0, Bytes::len) as u64;
                record.is_complete = *length == Some(record.sent) || body.is_end_stream();
                if record.is_complete
                    && record.sent > UNCOUNTED_MAX as u64
                    && let Some(last) = frame.data_mut()
                    && let Some(share) = memory.take()
                {
                    *last = share.attach(std::mem::take(last));
                }
            }
            Some(Err(error)) => record.error = Some(error.to_string()),
            None => record.is_complete = true,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
