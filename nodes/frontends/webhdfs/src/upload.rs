//! Reads request bodies.

use axum::body::{Body, BodyDataStream};
use axum::http::HeaderMap;
use axum::http::header::EXPECT;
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
pub(crate) struct Upload {
    data: BodyDataStream,
    /// Whether the client is waiting for permission to send (`Expect: 100-continue`). Reading the
    /// body grants that permission.
    expects_continue: bool,
}

impl Upload {
    pub(crate) fn new(headers: &HeaderMap, body: Body) -> Self {
        Self {
            data: body.into_data_stream(),
            expects_continue: headers.contains_key(EXPECT),
        }
    }

    /// Returns the next chunk, or `None` at the end of the body.
    ///
    /// # Errors
    /// Returns a message describing the cause if the body ends prematurely.
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, String>> {
        self.expects_continue = false;
        match timeout(IDLE_TIMEOUT, self.data.next()).await {
            Ok(bytes) => Some(bytes?.map_err(|error| error.to_string())),
            Err(_) => Some(Err(format!("no data received for {IDLE_TIMEOUT:?}"))),
        }
    }

    /// Drains the rest of the body unless it is too long. Returns `false` if the connection cannot
    /// be reused.
    pub(crate) async fn discard(mut self) -> bool {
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
