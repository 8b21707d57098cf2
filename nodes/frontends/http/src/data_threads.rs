//! Moves a connection to the data threads when it first requests a data route.
//!
//! Health checks and data share a port, so only a request can tell them apart. The whole connection
//! moves, because encrypting and copying a body costs more than producing it. It never moves back.

use crate::exception::RemoteException;
use axum::Extension;
use axum::extract::Request;
use axum::http::header::CONNECTION;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use hadal_hadoop::exception::RETRIABLE;
use hadal_quic::Limit;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, SetOnce};
use tokio::time::timeout;

const QUEUE_TIMEOUT: Duration = Duration::from_secs(300);

/// The threads that serve data routes, and the limits on their connections.
#[derive(Clone)]
pub(crate) struct DataThreads {
    runtime: Handle,
    waiting: Limit,
    serving: Limit,
    descriptors: Limit,
}

impl DataThreads {
    pub(crate) fn new(runtime: Handle, max: usize, descriptors: Limit) -> Self {
        let limit = |name| Limit::new(name, "hadoop.http_connections_max", max).published();
        Self {
            runtime,
            waiting: limit("webhdfs_waiting_connections"),
            serving: limit("webhdfs_connections"),
            descriptors,
        }
    }
}

/// Where one connection runs.
pub(crate) struct Placement {
    threads: DataThreads,
    /// A connection counts toward one limit at a time: the control thread's, the queue's, or the
    /// data threads'. Data connections therefore never keep a health check from being accepted.
    permit: Mutex<OwnedSemaphorePermit>,
    /// Set once the connection counts toward the data threads' limit.
    descriptor: OnceLock<OwnedSemaphorePermit>,
    must_move: Notify,
    has_moved: SetOnce<()>,
}

impl Placement {
    /// Places a new connection on the control thread, whose `permit` it holds.
    pub(crate) fn new(threads: DataThreads, permit: OwnedSemaphorePermit) -> Arc<Self> {
        Arc::new(Self {
            threads,
            permit: Mutex::new(permit),
            descriptor: OnceLock::new(),
            must_move: Notify::new(),
            has_moved: SetOnce::new(),
        })
    }

    /// Runs `connection` on this thread until it ends or must move.
    pub(crate) async fn run(self: Arc<Self>, mut connection: BoxFuture<'static, ()>) {
        tokio::select! {
            biased;
            () = &mut connection => return,
            () = self.must_move.notified() => {}
        }
        self.threads.runtime.clone().spawn(async move {
            self.has_moved.set(()).expect("a connection moves once");
            connection.await;
        });
    }

    /// Completes on a data thread, or returns `None` if there is no room.
    async fn move_to_data_threads(&self) -> Option<()> {
        const CLIENT: &str = "a WebHDFS client";
        if self.descriptor.get().is_some() {
            return Some(());
        }
        let descriptor = self.threads.descriptors.try_acquire(CLIENT)?;
        let hold = |permit| *self.permit.lock().unwrap_or_else(PoisonError::into_inner) = permit;
        hold(self.threads.waiting.try_acquire(CLIENT)?);
        let turn = self.threads.serving.acquire(CLIENT);
        hold(timeout(QUEUE_TIMEOUT, turn).await.ok()?);
        self.descriptor.get_or_init(|| descriptor);
        self.leave_control_thread().await;
        Some(())
    }

    /// Completes on a data thread, without changing which limit the connection counts toward.
    pub(crate) async fn leave_control_thread(&self) {
        self.must_move.notify_one();
        self.has_moved.wait().await;
    }
}

/// The middleware in front of every data route. It runs after the login, so that anonymous clients
/// cannot use up data connections.
pub(crate) async fn on_data_threads(
    Extension(placement): Extension<Arc<Placement>>,
    request: Request,
    next: Next,
) -> Response {
    if placement.move_to_data_threads().await.is_some() {
        return next.run(request).await;
    }
    // Close without draining the body, which would occupy the control thread.
    let busy = RemoteException::new(RETRIABLE, "this server has too many connections");
    ([(CONNECTION, "close")], busy).into_response()
}

/// A socket that follows its connection. Tokio ties a socket to the runtime that registered it, so
/// the control thread would otherwise have to relay every event to the data threads.
pub(crate) struct Socket {
    /// `None` if the move failed.
    stream: Option<TcpStream>,
    /// `None` once the socket has moved.
    placement: Option<Arc<Placement>>,
}

impl Socket {
    pub(crate) fn new(stream: TcpStream, placement: Arc<Placement>) -> Self {
        Self {
            stream: Some(stream),
            placement: Some(placement),
        }
    }

    fn stream(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        let moved = self.placement.take_if(|it| it.has_moved.initialized());
        if let Some(stream) = self.stream.take_if(|_| moved.is_some()) {
            self.stream = Some(TcpStream::from_std(stream.into_std()?)?);
            // The waker for the other direction was lost with the old registration.
            cx.waker().wake_by_ref();
        }
        Ok(Pin::new(
            self.stream.as_mut().ok_or(ErrorKind::NotConnected)?,
        ))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_shutdown(cx)
    }
}
