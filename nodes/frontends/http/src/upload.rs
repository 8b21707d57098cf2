//! Reads request bodies.

use crate::exception::RemoteException;
use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of bytes to drain from an unused body. Some clients, such as `curl -L`, send
/// their data before they read the response, and would never see the redirect if the connection
/// were closed immediately.
const DISCARDED_MAX: usize = 64 << 20;

/// Maximum time to spend draining an unused body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);
/// A client that sends nothing for this long is disconnected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A request body.
pub struct Upload {
    data: BodyDataStream,
    /// Whether the client is waiting for permission to send (`Expect: 100-continue`). Reading the
    /// body grants that permission.
    expects_continue: bool,
    /// The length in bytes, if the client has announced it.
    pub length: Option<usize>,
}

impl Upload {
    pub(crate) fn new(headers: &HeaderMap, body: Body) -> Self {
        Self {
            data: body.into_data_stream(),
            expects_continue: headers.contains_key(EXPECT),
            length: headers
                .get(CONTENT_LENGTH)
                .and_then(|it| it.to_str().ok()?.parse().ok()),
        }
    }

    /// Returns the next chunk, or `None` at the end of the body.
    ///
    /// # Errors
    /// Returns a message describing the cause if the body ends prematurely.
    pub async fn next(&mut self) -> Option<Result<Bytes, String>> {
        self.expects_continue = false;
        match timeout(IDLE_TIMEOUT, self.data.next()).await {
            Ok(bytes) => Some(bytes?.map_err(|error| error.to_string())),
            Err(_) => Some(Err(format!("no data received for {IDLE_TIMEOUT:?}"))),
        }
    }

    /// Drains the rest of the body unless it is too long. Returns `false` if the connection cannot
    /// be reused.
    pub async fn discard(mut self) -> bool {
        if self.expects_continue {
            return false;
        }
        let reading = async {
            let mut discarded = 0;
            while let Some(bytes) = self.next().await {
                discarded += bytes.map_or(usize::MAX / 2, |bytes| bytes.len());
                if discarded > DISCARDED_MAX {
                    return false;
                }
            }
            true
        };
        timeout(DISCARD_TIMEOUT, reading).await.unwrap_or(false)
    }
}

/// Splits a request into its head and body.
pub fn split_request(request: Request) -> (Parts, Option<Upload>) {
    let (parts, body) = request.into_parts();
    let upload = Upload::new(&parts.headers, body);
    (parts, Some(upload))
}

/// Completes a request by draining any unused body and returning the response.
pub async fn finish(reply: Result<Response, RemoteException>, upload: Option<Upload>) -> Response {
    let mut response = reply.unwrap_or_else(IntoResponse::into_response);
    // HDFS sets this content type even when there is no body, and Hadoop's contract tests check for
    // it.
    let binary = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().entry(CONTENT_TYPE).or_insert(binary);
    let is_drained = match upload {
        Some(upload) => upload.discard().await,
        // The handler took the body to write it to a file. If the write succeeded, the whole body
        // has been read.
        None => response.status().is_success(),
    };
    if !is_drained {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;

    fn body_of_mib(parts: usize) -> Body {
        let part = Bytes::from(vec![0; 1 << 20]);
        let parts = stream::iter((0..parts).map(move |_| Ok::<_, std::io::Error>(part.clone())));
        Body::from_stream(parts)
    }

    #[tokio::test]
    async fn unused_body_is_drained_up_to_a_limit() {
        let no_headers = HeaderMap::new();
        assert!(Upload::new(&no_headers, Body::empty()).discard().await);
        assert!(Upload::new(&no_headers, body_of_mib(64)).discard().await);
        assert!(!Upload::new(&no_headers, body_of_mib(65)).discard().await);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_body_times_out() {
        let no_headers = HeaderMap::new();
        let stalled_body = || Body::from_stream(stream::pending::<Result<Bytes, std::io::Error>>());
        assert!(!Upload::new(&no_headers, stalled_body()).discard().await);
        let silent = Upload::new(&no_headers, stalled_body()).next().await;
        assert!(silent.is_some_and(|bytes| bytes.is_err()));
    }

    #[tokio::test]
    async fn discarding_a_body_does_not_send_100_continue() {
        let mut headers = HeaderMap::new();
        headers.insert(EXPECT, "100-continue".parse().unwrap());
        let stalled_body = Body::from_stream(stream::pending::<Result<Bytes, std::io::Error>>());
        assert!(!Upload::new(&headers, stalled_body).discard().await);
    }
}
