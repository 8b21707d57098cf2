//! Reads a request's body, and checks it against the length and the hash that were signed.

use crate::chunked::{Decoder, SignatureChain, Trailer, malformed_trailer};
use crate::error::custom;
use crate::guard::unsupported;
use crate::head::Head;
use aws_lc_rs::digest::{self, SHA256};
use bytes::{Bytes, BytesMut};
use data_encoding::HEXLOWER_PERMISSIVE;
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::StatusCode;
use hyper::body::{Body as _, Frame, Incoming};
use hyper::header::{CONTENT_ENCODING, CONTENT_LENGTH, HeaderValue};
use parking_lot::Mutex;
use s3s::{Body, S3Error, S3Result, s3_error};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Data is copied into pieces of this size. Otherwise, each byte from a slow client would keep one
/// of hyper's buffers alive.
const PIECE_BYTES: u64 = 64 << 10;
/// The largest XML body, which is enough for 10,000 parts with their checksums.
const DOCUMENT_MAX: u64 = 4 << 20;
const NEEDS_STREAMING_TYPE: &str =
    "An aws-chunked body needs a STREAMING type in x-amz-content-sha256.";

/// How a body is protected, according to `x-amz-content-sha256`.
#[derive(PartialEq, Eq)]
pub(crate) enum Protection {
    None,
    Hash(Vec<u8>),
    UnsignedChunks,
    SignedChunks,
}

impl Protection {
    pub(crate) fn of(head: &Head) -> S3Result<Self> {
        match head.header("x-amz-content-sha256") {
            None | Some("UNSIGNED-PAYLOAD") => Ok(Self::None),
            Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => Ok(Self::UnsignedChunks),
            Some(
                "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
            ) => Ok(Self::SignedChunks),
            Some(text) if text.starts_with("STREAMING-AWS4-ECDSA") => Err(unsupported(text)),
            Some(text) => match HEXLOWER_PERMISSIVE.decode(text.as_bytes()) {
                Ok(hash) if hash.len() == digest::SHA256_OUTPUT_LEN => Ok(Self::Hash(hash)),
                _ => Err(s3_error!(
                    InvalidArgument,
                    "x-amz-content-sha256 must be a SHA-256 hash, UNSIGNED-PAYLOAD or a STREAMING type."
                )),
            },
        }
    }

    /// Returns the length of the data in a chunked body, or `None` if the body is not chunked.
    pub(crate) fn decoded_length(&self, head: &Head) -> S3Result<Option<u64>> {
        let length = head.header("x-amz-decoded-content-length");
        match (self, length.and_then(|it| it.parse().ok())) {
            (Self::None | Self::Hash(_), _) => Ok(None),
            (_, Some(length)) => Ok(Some(length)),
            (_, None) => Err(s3_error!(
                MissingContentLength,
                "An aws-chunked body needs x-amz-decoded-content-length."
            )),
        }
    }
}

/// What has become of an operation, and of the body that it reads.
#[derive(Default)]
pub(crate) struct Progress {
    /// The number of decoded bytes so far.
    pub(crate) bytes: AtomicU64,
    pub(crate) has_ended: AtomicBool,
    pub(crate) trailer: OnceLock<Trailer>,
    /// Why the body was rejected. This replaces the error that the operation returns.
    pub(crate) failure: Mutex<Option<S3Error>>,
    /// Why the operation failed after its status 200 was sent.
    pub(crate) late_error: OnceLock<String>,
}

pub(crate) struct Payload {
    body: Incoming,
    /// Received, but not decoded yet.
    input: Bytes,
    decoder: Option<Box<Decoder>>,
    /// The running hash, and its expected value.
    hash: Option<(digest::Context, Vec<u8>)>,
    pub(crate) length: Option<u64>,
    trailer_name: Option<String>,
    idle_timeout: Duration,
    progress: Arc<Progress>,
}

impl Payload {
    /// Also rewrites the headers to describe the decoded body.
    pub(crate) fn new(
        head: &mut Head,
        body: Incoming,
        chain: Option<SignatureChain>,
        idle_timeout: Duration,
        progress: Arc<Progress>,
    ) -> S3Result<Self> {
        let protection = Protection::of(head)?;
        if protection == Protection::SignedChunks && chain.is_none() {
            return Err(unsupported("signed chunks with a presigned URL"));
        }
        let decoded_length = protection.decoded_length(head)?;
        if let Some(length) = decoded_length {
            head.parts.headers.insert(CONTENT_LENGTH, length.into());
            remove_chunked_encoding(head);
        } else if protection == Protection::None
            && !body.is_end_stream()
            && encodings(head).any(is_chunked)
        {
            // With a hash, S3 instead stores the bytes that were signed, along with their encoding.
            return Err(s3_error!(InvalidArgument, "{NEEDS_STREAMING_TYPE}"));
        } else if head
            .header("x-amz-decoded-content-length")
            .is_some_and(|it| it.parse().ok() != body.size_hint().exact())
        {
            // The framing would end up in the object.
            return Err(s3_error!(InvalidRequest, "{NEEDS_STREAMING_TYPE}"));
        }
        let trailer_name = head.header("x-amz-trailer").filter(|it| !it.is_empty());
        Ok(Self {
            input: Bytes::new(),
            decoder: decoded_length.map(|_| Box::new(Decoder::new(chain))),
            hash: match protection {
                Protection::Hash(hash) => Some((digest::Context::new(&SHA256), hash)),
                _ => None,
            },
            length: decoded_length.or(body.size_hint().exact()),
            trailer_name: trailer_name.map(str::to_ascii_lowercase),
            body,
            idle_timeout,
            progress,
        })
    }

    /// Returns the next piece. The last one is returned only if the whole body is valid.
    async fn next(&mut self) -> S3Result<Option<Bytes>> {
        let before = self.progress.bytes.load(Relaxed);
        let remaining = self.length.map_or(u64::MAX, |length| length - before);
        let size = remaining.min(PIECE_BYTES) as usize;
        let is_last = remaining <= PIECE_BYTES;
        let mut piece = BytesMut::with_capacity(size);
        while (is_last || piece.len() < size) && !self.progress.has_ended.load(Relaxed) {
            if self.input.is_empty() {
                self.receive().await?;
                continue;
            }
            // One byte too many shows that the body is longer than it was declared to be.
            let max = (size - piece.len()).max(1);
            let data = match &mut self.decoder {
                Some(decoder) => decoder.decode(&mut self.input, max)?,
                None => self.input.split_to(max.min(self.input.len())),
            };
            if piece.len() + data.len() > size {
                return Err(wrong_length());
            }
            if let Some((hash, _)) = &mut self.hash {
                hash.update(&data);
            }
            self.progress.bytes.fetch_add(data.len() as u64, Relaxed);
            piece.extend_from_slice(&data);
        }
        Ok((!piece.is_empty()).then(|| piece.freeze()))
    }

    async fn receive(&mut self) -> S3Result<()> {
        // Let hyper reuse its buffer.
        self.input = Bytes::new();
        match tokio::time::timeout(self.idle_timeout, self.body.frame()).await {
            Ok(Some(Ok(frame))) => {
                self.input = frame.into_data().map_err(|_| malformed_trailer())?;
                Ok(())
            }
            Ok(Some(Err(_))) => Err(wrong_length()),
            Ok(None) => self.finish(),
            Err(_) => Err(s3_error!(
                RequestTimeout,
                "No data arrived for {:?}.",
                self.idle_timeout
            )),
        }
    }

    fn finish(&mut self) -> S3Result<()> {
        self.progress.has_ended.store(true, Relaxed);
        let trailer = match &mut self.decoder {
            Some(decoder) => decoder.finish()?,
            None => None,
        };
        if self
            .length
            .is_some_and(|it| it != self.progress.bytes.load(Relaxed))
        {
            return Err(wrong_length());
        }
        if trailer.as_ref().map(|(name, _)| name) != self.trailer_name.as_ref() {
            return Err(malformed_trailer());
        }
        if let Some((hash, expected)) = self.hash.take()
            && hash.finish().as_ref() != expected
        {
            let message = "The body does not match x-amz-content-sha256.";
            return Err(custom(
                StatusCode::BAD_REQUEST,
                "XAmzContentSHA256Mismatch",
                message,
            ));
        }
        if let Some(trailer) = trailer {
            self.progress.trailer.get_or_init(|| trailer);
        }
        Ok(())
    }

    /// Returns the most bytes that [`Self::into_document`] can return.
    pub(crate) fn document_length(&self) -> S3Result<usize> {
        match self.length.unwrap_or(DOCUMENT_MAX) {
            length @ ..=DOCUMENT_MAX => Ok(length as usize),
            _ => Err(too_long()),
        }
    }

    pub(crate) async fn into_document(mut self) -> S3Result<Bytes> {
        let max = self.document_length()?;
        let mut document = Vec::new();
        while let Some(piece) = self.next().await? {
            if document.len() + piece.len() > max {
                return Err(too_long());
            }
            document.extend_from_slice(&piece);
        }
        Ok(document.into())
    }

    pub(crate) fn into_stream(self) -> Body {
        let frames = stream::try_unfold(self, |mut payload| async move {
            match payload.next().await {
                Ok(piece) => Ok(piece.map(|piece| (Frame::data(piece), payload))),
                Err(error) => {
                    *payload.progress.failure.lock() = Some(error);
                    Err(io::Error::from(io::ErrorKind::InvalidData))
                }
            }
        });
        Body::http_body_unsync(StreamBody::new(frames))
    }
}

fn encodings(head: &Head) -> impl Iterator<Item = &[u8]> {
    let values = head.parts.headers.get_all(CONTENT_ENCODING).iter();
    values.flat_map(|it| it.as_bytes().split(|byte| *byte == b','))
}

fn is_chunked(encoding: &[u8]) -> bool {
    encoding.trim_ascii().eq_ignore_ascii_case(b"aws-chunked")
}

/// `aws-chunked` describes the request, whereas other encodings describe the object.
fn remove_chunked_encoding(head: &mut Head) {
    let others = encodings(head)
        .filter(|it| !is_chunked(it))
        .collect::<Vec<_>>()
        .join(&b',');
    let headers = &mut head.parts.headers;
    match HeaderValue::from_bytes(others.trim_ascii()) {
        Ok(value) if !value.is_empty() => headers.insert(CONTENT_ENCODING, value),
        _ => headers.remove(CONTENT_ENCODING),
    };
}

fn wrong_length() -> S3Error {
    s3_error!(
        IncompleteBody,
        "The body does not have the length that the request declared."
    )
}

fn too_long() -> S3Error {
    s3_error!(
        MaxMessageLengthExceeded,
        "The body of this request can have at most {DOCUMENT_MAX} bytes."
    )
}
