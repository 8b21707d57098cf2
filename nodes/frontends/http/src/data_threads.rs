//! Moves a connection to the data threads when it first requests a data route.
//!
//! Health checks and data share a port, so only a request can tell them apart. The whole connection
//! moves, because encrypting and copying a body costs more than producing it. It never moves back.

use crate::control_routes::payer;
use crate::exception::RemoteException;
use crate::shared_limit::{Share, SharedLimit};
use axum::Extension;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::CONNECTION;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use hadal_hadoop::exception::RETRIABLE;
use hadal_proto::sharing::Resource;
use hadal_quic::Limit;
use parking_lot::Mutex;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, SetOnce};

const QUEUE_TIMEOUT: Duration = Duration::from_secs(300);
/// What limits a server's connections.
pub(crate) const SETTINGS: &str =
    "hadoop.http_connections_max, memory.limit and the open file limit";
const CLIENT: &str = "a WebHDFS client";

/// A limit on connections, and the copy of it that provides the metrics and the log lines.
#[derive(Clone)]
struct Connections {
    by_user: Arc<SharedLimit>,
    published: Limit,
}

/// The permit is dropped first, so it is free by the time that the share is granted again.
type Slot = (OwnedSemaphorePermit, Share);

impl Connections {
    fn new(name: &'static str, resource: Option<Resource>, max: usize) -> Self {
        Self {
            by_user: SharedLimit::new(resource, max, QUEUE_TIMEOUT),
            published: Limit::new(name, SETTINGS, max).published(),
        }
    }

    fn try_take(&self, user: &Arc<str>) -> Option<Slot> {
        let Some(share) = self.by_user.try_take(user, 1) else {
            self.published
                .record_hit(format_args!("no room for another connection of {user}"));
            return None;
        };
        Some((self.published.try_acquire(CLIENT)?, share))
    }

    async fn take(&self, user: &Arc<str>) -> Option<Slot> {
        let share = self.by_user.take(user, 1).await?;
        Some((self.published.try_acquire(CLIENT)?, share))
    }
}

/// The threads that serve data routes, and the limits on their connections.
#[derive(Clone)]
pub(crate) struct DataThreads {
    runtime: Handle,
    waiting: Connections,
    serving: Connections,
    descriptors: Limit,
}

impl DataThreads {
    /// Serves `max` connections and queues as many again, if memory has `room` for all of them.
    pub(crate) fn new(runtime: Handle, max: usize, room: usize, descriptors: Limit) -> Self {
        // The same user may hold three quarters of the descriptors through Hadoop's protocols.
        let room = room.min(descriptors.max().div_ceil(4));
        let serving = max.min(room - room / 8);
        Self {
            runtime,
            waiting: Connections::new("webhdfs_waiting_connections", None, max.min(room - serving)),
            serving: Connections::new("webhdfs_connections", Some(Resource::Connections), serving),
            descriptors,
        }
    }
}

/// Where one connection runs.
pub(crate) struct Placement {
    threads: DataThreads,
    /// A connection counts toward one limit at a time: the control thread's, the queue's, or the
    /// data threads'. Data connections therefore never keep a health check from being accepted.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    /// Notified when the connection has returned that permit of the control thread.
    pub(crate) released: Notify,
    /// Counts against the user of the first data request. The permit is for the file descriptor.
    slot: OnceLock<(Slot, OwnedSemaphorePermit)>,
    must_move: Notify,
    has_moved: SetOnce<()>,
}

impl Placement {
    /// Places a new connection on the control thread, whose `permit` it holds.
    pub(crate) fn new(threads: DataThreads, permit: OwnedSemaphorePermit) -> Arc<Self> {
        Arc::new(Self {
            threads,
            permit: Mutex::new(Some(permit)),
            released: Notify::new(),
            slot: OnceLock::new(),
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
    async fn move_to_data_threads(&self, user: &Arc<str>) -> Option<&Share> {
        let threads = &self.threads;
        let descriptor = threads.descriptors.try_acquire(CLIENT)?;
        let release = || {
            *self.permit.lock() = None;
            self.released.notify_one();
        };
        let slot = if let Some(slot) = threads.serving.try_take(user) {
            release();
            slot
        } else {
            let _waiting = threads.waiting.try_take(user)?;
            release();
            threads.serving.take(user).await?
        };
        let ((_, share), _) = self.slot.get_or_init(|| (slot, descriptor));
        self.leave_control_thread().await;
        Some(share)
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
    let mut must_close = false;
    if placement.slot.get().is_none() {
        let user = payer(&request);
        let Some(share) = placement.move_to_data_threads(&user).await else {
            // Close without draining the body, which would occupy the control thread.
            let message =
                format!("this server has too many connections for {user}; open fewer at once");
            let busy = RemoteException::new(RETRIABLE, message);
            return ([(CONNECTION, "close")], busy).into_response();
        };
        // A user's last slots serve one request at a time. If connections that are kept alive held
        // them all, the user's queue would never advance.
        must_close = share.is_among_last();
    }
    let mut response = next.run(request).await;
    if must_close {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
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
