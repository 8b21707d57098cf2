//! Takes a request through authentication, the guard and its operation.

use crate::audit::{Audit, Record};
use crate::auth::{Authenticator, Caller, Throttle};
use crate::context::Context;
use crate::encoding::escape_controls;
use crate::guard::{self, Operation};
use crate::head::{Domains, Head};
use crate::limit::{Limit, Share, lock};
use crate::payload::Payload;
use crate::{bucket, error, operations};
use bytes::Bytes;
use hadal_client::Gateway;
use hadal_config::s3::S3 as Settings;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::header::{CONNECTION, CONTENT_LENGTH, EXPECT, HeaderValue, SERVER};
use hyper::{Method, Request, Response};
use s3s::service::S3Service;
use s3s::{Body, HttpResponse, S3Error, S3ErrorCode, S3Result, StdError};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{self, Poll, ready};
use std::time::Duration;
use tokio::sync::SetOnce;

/// An XML body is held as text, as parsed values, and again in the response.
const DOCUMENT_COPIES: usize = 3;
/// Smaller buffers are bounded by the number of connections, so ordinary requests never wait.
const UNCOUNTED_MAX: usize = 384 << 10;

/// The settings and limits that all threads share.
pub(crate) struct Site {
    pub(crate) idle_timeout: Duration,
    pub(crate) connections: Arc<Limit>,
    pub(crate) memory: Arc<Limit>,
    pub(crate) audit: Arc<Audit>,
    lookups: Arc<Throttle>,
    domains: Domains,
    scheme: &'static str,
    region: Arc<str>,
    bucket_root: Arc<str>,
}

impl Site {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            idle_timeout: Duration::from_millis(settings.idle_timeout.0),
            connections: Limit::new("s3.connections_max", settings.connections_max),
            memory: Limit::new("s3.buffer_memory", settings.buffer_memory.0 as usize),
            audit: Audit::new(settings.log_requests),
            lookups: Arc::default(),
            domains: Domains(settings.domains.as_slice().into()),
            scheme: if settings.https { "https" } else { "http" },
            region: settings.region.as_str().into(),
            bucket_root: settings.bucket_root.as_str().into(),
        }
    }
}

/// The other end of a connection.
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// Set by the first authenticated request, whose user the connection counts against.
    pub(crate) admitted: SetOnce<Share>,
}

/// Serves the requests of one thread.
pub(crate) struct Handler {
    pub(crate) site: Arc<Site>,
    pub(crate) gateway: Gateway,
    authenticator: Authenticator,
    operations: S3Service,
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

        let outcome = self.run(peer, request, &mut record).await;
        let mut response = outcome.unwrap_or_else(|error| {
            let error = lock(&record.progress.failure).take().unwrap_or(error);
            record.error = Some(error::describe(&error));
            error::into_response(error, &record.id)
        });

        let headers = response.headers_mut();
        let id = HeaderValue::from_str(&record.id).expect("the ID is hexadecimal");
        headers.insert("x-amz-request-id", id);
        headers.insert(SERVER, HeaderValue::from_static("Hadal"));
        let is_reusable = if has_body {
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
        let _memory = response.extensions_mut().remove();
        response.map(|body| RecordedBody {
            body,
            length,
            record,
            _memory,
        })
    }

    async fn run(
        &self,
        peer: &Peer,
        request: Request<Incoming>,
        record: &mut Record,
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
        let operation = guard::resolve(&head)?;
        record.operation = Some(operation);
        if !peer.admitted.initialized() {
            drop(peer.admitted.set(site.connections.try_take(key.user(), 1)?));
        }

        let client = self.gateway.client(&key, record.address, &record.id);
        if let Some(owner) = head.parts.headers.get("x-amz-expected-bucket-owner") {
            let owner = String::from_utf8_lossy(owner.as_bytes());
            bucket::require_owner(&client, &bucket::name(&head.bucket)?, &owner).await?;
        }

        let mut memory = None;
        let progress = Arc::clone(&record.progress);
        let payload = Payload::new(
            &mut head,
            body,
            chain,
            site.idle_timeout,
            Arc::clone(&progress),
        )?;
        let (body, document) = if matches!(operation, Operation::PutObject | Operation::UploadPart)
        {
            (payload.into_stream(), Bytes::new())
        } else {
            let bytes = DOCUMENT_COPIES * payload.document_length()?;
            if bytes > UNCOUNTED_MAX {
                memory = Some(site.memory.take(key.user(), bytes).await?);
            }
            let document = payload.into_document().await?;
            (document.clone().into(), document)
        };
        let mut request = head.take_request(body)?;
        request.extensions_mut().insert(Context {
            client,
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
        if operation != Operation::GetObject
            && let Some(xml) = response.body().bytes().filter(|it| !it.is_empty())
        {
            *response.body_mut() = escape_controls(xml).into();
        }
        // A page of long keys takes megabytes.
        if let Some(bytes) = response
            .body()
            .bytes()
            .filter(|it| it.len() > UNCOUNTED_MAX)
        {
            let _share =
                memory.map_or_else(|| site.memory.try_take(key.user(), bytes.len()), Ok)?;
            *response.body_mut() = Bytes::from_owner(Counted { bytes, _share }).into();
        } else if let Some(share) = memory {
            // A slow operation continues while its response is being sent.
            response.extensions_mut().insert(Arc::new(share));
        }
        Ok(response)
    }
}

/// A buffer that counts against `s3.buffer_memory` until hyper has written all of it.
struct Counted {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A response body that completes its request's [`Record`].
pub(crate) struct RecordedBody {
    body: Body,
    /// hyper stops polling once it has this many bytes.
    length: Option<u64>,
    record: Record,
    _memory: Option<Arc<Share>>,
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
            ..
        } = self.get_mut();
        let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                record.sent += frame.data_ref().map_or(0, Bytes::len) as u64;
                record.is_complete = *length == Some(record.sent) || body.is_end_stream();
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
