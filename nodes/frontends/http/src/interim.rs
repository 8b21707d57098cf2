//! Sends `100 Continue` while a request is slow, so that Hadoop's WebHDFS client can have a short
//! read timeout. Java skips any number of these responses. Other clients might not, so they get
//! none. hyper cannot send them, so they go directly to the socket.

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::Version;
use axum::http::header::{EXPECT, USER_AGENT};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
const INTERVAL: Duration = Duration::from_secs(2);
/// The limit for one request, because Java skips interim responses recursively.
const RESPONSES_MAX: u32 = 600;

/// One connection's interim responses.
#[derive(Default)]
pub(crate) struct Interim {
    /// How many bytes at the end of [`CONTINUE`] have yet to be written.
    unsent: AtomicUsize,
}

/// The state of a request's body. A client reads nothing until it has sent the body, which can take
/// hours, so it gets interim responses only while the server is the one that stalls.
#[derive(Default)]
struct BodyProgress {
    is_awaited: AtomicBool,
    has_advanced: AtomicBool,
}

impl Interim {
    /// Runs `respond`, which hyper must poll, because hyper's next flush does the sending.
    pub(crate) async fn during<F: Future<Output = Response>>(
        &self,
        mut request: Request,
        respond: impl FnOnce(Request) -> F,
    ) -> Response {
        let headers = request.headers();
        let agent = headers.get(USER_AGENT).and_then(|it| it.to_str().ok());
        if !agent.is_some_and(|it| it.contains("Java/"))
            || request.version() != Version::HTTP_11
            || headers.contains_key(EXPECT)
        {
            return respond(request).await;
        }
        let progress = Arc::<BodyProgress>::default();
        if !request.body().is_end_stream() {
            request = request.map(|body| watched(body, Arc::clone(&progress)));
        }
        let (mut response, mut sent) = (pin!(respond(request)), 0);
        while sent < RESPONSES_MAX {
            if let Ok(response) = timeout(INTERVAL, &mut response).await {
                return response;
            }
            if !progress.has_advanced.swap(false, Relaxed)
                && !progress.is_awaited.load(Relaxed)
                && self.unsent.load(Relaxed) == 0
            {
                self.unsent.store(CONTINUE.len(), Relaxed);
                sent += 1;
            }
        }
        response.await
    }
}

fn watched(body: Body, progress: Arc<BodyProgress>) -> Body {
    let mut chunks = body.into_data_stream();
    Body::from_stream(stream::poll_fn(move |cx| {
        let next = chunks.poll_next_unpin(cx);
        progress.is_awaited.store(next.is_pending(), Relaxed);
        progress.has_advanced.fetch_or(next.is_ready(), Relaxed);
        next
    }))
}

/// A socket that writes a pending interim response before anything else.
pub(crate) struct InterimStream<S> {
    pub(crate) stream: S,
    pub(crate) interim: Arc<Interim>,
    /// The most bytes to return from one read.
    pub(crate) read_max: usize,
}

impl<S: AsyncWrite + Unpin> InterimStream<S> {
    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut S>>> {
        while let unsent @ 1.. = self.interim.unsent.load(Relaxed) {
            let rest = &CONTINUE[CONTINUE.len() - unsent..];
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                written => self.interim.unsent.store(unsent - written, Relaxed),
            }
        }
        Poll::Ready(Ok(Pin::new(&mut self.stream)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for InterimStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() <= self.read_max {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(self.read_max));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        let length = part.filled().len();
        buffer.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for InterimStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(cx))?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(cx))?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_writable(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::body::Incoming;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::sleep;

    async fn slow(request: Request) -> Response {
        let body = axum::body::to_bytes(request.into_body(), 10).await.unwrap();
        sleep(Duration::from_secs(10)).await;
        Response::new(body.into())
    }

    #[tokio::test(start_paused = true)]
    async fn java_gets_interim_responses_while_the_server_is_slow() {
        for (agent, expected) in [("Java/17", 4), ("curl/8", 0)] {
            let (mut client, stream) = tokio::io::duplex(7);
            let interim = Arc::<Interim>::default();
            let stream = TokioIo::new(InterimStream {
                stream,
                interim: Arc::clone(&interim),
                read_max: 5,
            });
            let service = service_fn(|request: Request<Incoming>| async {
                io::Result::Ok(interim.during(request.map(Body::new), slow).await)
            });
            let mut text = String::new();
            let request = async {
                let head = format!(
                    "PUT / HTTP/1.1\r\nUser-Agent: {agent}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n"
                );
                client.write_all(head.as_bytes()).await?;
                sleep(Duration::from_secs(61)).await;
                client.write_all(b"hi").await?;
                client.read_to_string(&mut text).await
            };
            let outcome = tokio::join!(
                http1::Builder::new().serve_connection(stream, service),
                request
            );
            assert!(matches!(outcome, (Ok(()), Ok(_))), "{outcome:?}");
            let start = [&CONTINUE.repeat(expected)[..], b"HTTP/1.1 200"].concat();
            assert!(
                text.as_bytes().starts_with(&start) && text.ends_with("hi"),
                "{text}"
            );
        }
    }
}
