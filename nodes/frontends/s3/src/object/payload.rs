//! Moves data into a staged file, and verifies it on the way.

use super::checksum::{self, Hasher};
use super::request::Request;
use crate::context::Context;
use crate::error::{self, from_client};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use hadal_client::{Checksum, ChecksumAlgorithm, File, PartWriter, StagedWriter};
use hyper::StatusCode;
use md5::{Digest, Md5};
use s3s::{S3Result, s3_error};
use std::mem;
use std::ops::Range;

/// S3's limit on the body of one request, in bytes.
const BODY_MAX: u64 = 5 << 30;
/// How many bytes to wait for before staging a file, so that an idle client is given no block.
const PREFETCH: usize = 64 << 10;

/// The checksum that a request gives for its body.
enum Claim {
    Header(Checksum),
    Trailer(ChecksumAlgorithm, Box<Context>),
}

impl Claim {
    fn parse(request: &Request) -> S3Result<Option<Self>> {
        let headers = &request.headers;
        let claim = match (checksum::in_headers(headers)?, headers.get("x-amz-trailer")) {
            (None, None) => None,
            (Some((algorithm, text)), None) => {
                Some(Self::Header(checksum::decode(algorithm, text)?))
            }
            (None, Some(name)) => {
                let name = name.to_ascii_lowercase();
                let algorithm =
                    checksum::parse_algorithm(name.trim_start_matches(checksum::HEADER_PREFIX))?;
                Some(Self::Trailer(algorithm, Box::new(request.context.clone())))
            }
            _ => {
                return Err(s3_error!(
                    InvalidRequest,
                    "A request cannot have both a checksum header and a checksum trailer."
                ));
            }
        };
        if let Some(name) = headers.get("x-amz-sdk-checksum-algorithm")
            && Some(checksum::parse_algorithm(name)?) != claim.as_ref().map(Self::algorithm)
        {
            return Err(s3_error!(
                InvalidRequest,
                "x-amz-sdk-checksum-algorithm is {name}, but the request has no such checksum."
            ));
        }
        Ok(claim)
    }

    fn algorithm(&self) -> ChecksumAlgorithm {
        match self {
            Self::Header(checksum) => checksum.algorithm,
            Self::Trailer(algorithm, _) => *algorithm,
        }
    }

    /// The body must have ended.
    fn into_checksum(self) -> S3Result<Checksum> {
        match self {
            Self::Header(checksum) => Ok(checksum),
            Self::Trailer(algorithm, context) => {
                let name = checksum::header_name(algorithm);
                let text = context.trailer(&name).ok_or_else(|| {
                    let message = format!("The body lacks the announced trailer {name}.");
                    error::custom(StatusCode::BAD_REQUEST, "MalformedTrailerError", message)
                })?;
                checksum::decode(algorithm, &text)
            }
        }
    }
}

fn content_md5(request: &Request) -> S3Result<Option<Checksum>> {
    let decode = |text: &str| {
        checksum::decode(ChecksumAlgorithm::Md5, text).map_err(|_| {
            s3_error!(
                InvalidDigest,
                "Content-MD5 must be 16 bytes in Base64, but is {text:?}."
            )
        })
    };
    request.headers.get("content-md5").map(decode).transpose()
}

/// Verifies an XML body against `Content-MD5`.
pub(super) fn verify_document_md5(request: &Request) -> S3Result<()> {
    content_md5(request)?.map_or(Ok(()), |it| verify_document(request, &it))
}

/// Verifies an XML body against `x-amz-checksum-*`.
pub(super) fn verify_document_checksum(request: &Request) -> S3Result<()> {
    Claim::parse(request)?.map_or(Ok(()), |it| verify_document(request, &it.into_checksum()?))
}

fn verify_document(request: &Request, claimed: &Checksum) -> S3Result<()> {
    let mut hasher = Hasher::new(claimed.algorithm);
    hasher.update(&request.context.document);
    checksum::verify(claimed, &hasher.finish())
}

fn check_len(len: u64) -> S3Result<()> {
    if len > BODY_MAX {
        return Err(s3_error!(
            EntityTooLarge,
            "One request can upload {BODY_MAX} bytes. Split the object into smaller parts."
        ));
    }
    Ok(())
}

/// Describes a payload that has arrived in full and matches all that its request claimed.
pub(super) struct Verified {
    pub(super) len: u64,
    pub(super) md5: [u8; 16],
    /// The checksum to store.
    pub(super) checksum: Checksum,
    /// The request's own checksum.
    pub(super) claimed: Option<Checksum>,
}

/// The contents of a new object or part.
pub(super) struct Payload {
    /// The announced length in bytes, which may include chunk framing.
    pub(super) expected_len: Option<u64>,
    prefetched: BytesMut,
    /// Fused, so it can be polled again after its end.
    rest: BoxStream<'static, S3Result<Bytes>>,
    /// Whether the client holds back a large body until it is read, in case it is refused.
    awaits_approval: bool,
    md5: Option<Checksum>,
    claim: Option<Claim>,
}

impl Payload {
    fn new(chunks: BoxStream<'static, S3Result<Bytes>>) -> Self {
        Self {
            expected_len: None,
            prefetched: BytesMut::new(),
            rest: chunks.fuse().boxed(),
            awaits_approval: false,
            md5: None,
            claim: None,
        }
    }

    /// Takes a request's body, without reading it yet.
    pub(super) fn from_request(request: &mut Request) -> S3Result<Self> {
        let headers = &request.headers;
        let len: Option<u64> = headers.get("content-length").and_then(|it| it.parse().ok());
        if let Some(len) = len {
            check_len(len)?;
        } else if headers.get("transfer-encoding").is_none() {
            return Err(s3_error!(
                MissingContentLength,
                "The request needs a Content-Length header."
            ));
        }
        let is_large = len.is_none_or(|it| it > PREFETCH as u64);
        let mut received = 0;
        let chunks = mem::take(&mut request.body).map(move |chunk| {
            let chunk = chunk.map_err(|error| s3_error!(IncompleteBody, "{error}"))?;
            received += chunk.len() as u64;
            check_len(received).map(|()| chunk)
        });
        Ok(Self {
            expected_len: len.or_else(|| headers.get("x-amz-decoded-content-length")?.parse().ok()),
            awaits_approval: is_large && headers.get("expect").is_some(),
            md5: content_md5(request)?,
            claim: Claim::parse(request)?,
            ..Self::new(chunks.boxed())
        })
    }

    /// A directory has no file, and no contents.
    pub(super) fn from_file(file: Option<&File>, range: Range<u64>) -> Self {
        let expected_len = Some(range.end - range.start);
        let chunks = stream::iter(file.map(|it| it.relay(range))).flatten();
        Self {
            expected_len,
            ..Self::new(chunks.map_err(from_client).boxed())
        }
    }

    pub(super) fn claimed_algorithm(&self) -> Option<ChecksumAlgorithm> {
        self.claim.as_ref().map(Claim::algorithm)
    }

    /// Waits for the start of the data, and returns whether there is any to allocate a block for.
    pub(super) async fn prefetch(&mut self) -> S3Result<bool> {
        while !self.awaits_approval
            && self.prefetched.len() < PREFETCH
            && let Some(chunk) = self.rest.try_next().await?
        {
            self.prefetched.extend_from_slice(&chunk);
        }
        Ok(!self.prefetched.is_empty())
    }

    /// Writes all data, and computes its checksum with `algorithm`.
    pub(super) async fn write_to(
        mut self,
        mut sink: Sink<'_>,
        algorithm: ChecksumAlgorithm,
    ) -> S3Result<Verified> {
        let (mut len, mut md5, mut hasher) = (0, Md5::new(), Hasher::new(algorithm));
        let other_algorithm = self.claimed_algorithm().filter(|it| *it != algorithm);
        let mut other_hasher = other_algorithm.map(Hasher::new);
        let mut next = Some(self.prefetched.freeze());
        while let Some(chunk) = next {
            len += chunk.len() as u64;
            md5.update(&chunk);
            hasher.update(&chunk);
            if let Some(hasher) = &mut other_hasher {
                hasher.update(&chunk);
            }
            sink.write(chunk).await?;
            // Hashing is slow, and the data may never make this task wait.
            tokio::task::coop::consume_budget().await;
            next = sink.wait_for(self.rest.try_next()).await??;
        }

        let (md5, checksum): ([u8; 16], _) = (md5.finalize().into(), hasher.finish());
        if let Some(claimed) = self.md5 {
            let value = md5.into();
            checksum::verify(&claimed, &Checksum { value, ..claimed })?;
        }
        let claimed = self.claim.map(Claim::into_checksum).transpose()?;
        if let Some(claimed) = &claimed {
            let other = other_hasher.map(Hasher::finish);
            checksum::verify(claimed, other.as_ref().unwrap_or(&checksum))?;
        }
        Ok(Verified {
            len,
            md5,
            checksum,
            claimed,
        })
    }
}

/// Where a payload goes.
pub(super) enum Sink<'a> {
    File(&'a mut StagedWriter),
    Part(&'a mut PartWriter),
    Directory,
    /// Only the digests are wanted.
    Discard,
}

impl Sink<'_> {
    async fn write(&mut self, data: Bytes) -> S3Result<()> {
        match self {
            _ if data.is_empty() => Ok(()),
            Self::File(writer) => writer.write_bytes(data).await.map_err(from_client),
            Self::Part(writer) => writer.write_bytes(data).await.map_err(from_client),
            Self::Directory => Err(data_in_directory()),
            Self::Discard => Ok(()),
        }
    }

    async fn wait_for<T>(&mut self, source: impl Future<Output = T>) -> S3Result<T> {
        match self {
            Self::File(writer) => writer.wait_for(source).await.map_err(from_client),
            Self::Part(writer) => writer.wait_for(source).await.map_err(from_client),
            Self::Directory | Self::Discard => Ok(source.await),
        }
    }
}

pub(super) fn data_in_directory() -> s3s::S3Error {
    s3_error!(
        InvalidRequest,
        "A key that ends with a slash is a directory, so it cannot hold data."
    )
}
