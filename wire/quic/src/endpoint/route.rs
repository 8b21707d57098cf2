//! An endpoint's connections, which run either over the network or within the process.

use crate::endpoint::conn::{NetworkConn, NetworkRecv, NetworkSend};
use crate::endpoint::in_process::{InProcessConn, InProcessRecv, InProcessSend};
use bytes::Bytes;
use hadal_env::{Conn, NetError, RecvStream, SendStream};
use hadal_types::{FormatVersion, LogLimit, Principal};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) enum Route<N, P> {
    Network(N),
    InProcess(P),
}

/// Evaluates the same expression for either the network variant or the in-process variant.
macro_rules! either {
    ($route:expr, $inner:ident => $value:expr) => {
        match $route {
            Route::Network($inner) => $value,
            Route::InProcess($inner) => $value,
        }
    };
}

/// A connection between two authenticated peers. It closes when its last clone and its last stream
/// are dropped.
#[derive(Clone, Debug)]
pub struct QuicConn(pub(crate) Route<NetworkConn, InProcessConn>);

/// The sending half of a stream. Dropping it without calling [`SendStream::finish`] resets the
/// stream with [`code::DROPPED`](crate::streams::code::DROPPED).
#[derive(Debug)]
pub struct QuicSend(Route<NetworkSend, InProcessSend>);

/// The receiving half of a stream.
#[derive(Debug)]
pub struct QuicRecv(Route<NetworkRecv, Box<InProcessRecv>>);

fn network((send, recv): (NetworkSend, NetworkRecv)) -> (QuicSend, QuicRecv) {
    (
        QuicSend(Route::Network(send)),
        QuicRecv(Route::Network(recv)),
    )
}

fn in_process((send, recv): (InProcessSend, InProcessRecv)) -> (QuicSend, QuicRecv) {
    (
        QuicSend(Route::InProcess(send)),
        QuicRecv(Route::InProcess(Box::new(recv))),
    )
}

impl QuicConn {
    /// Returns statistics such as path state, losses and MTU. They are all zero for an in-process
    /// connection.
    #[must_use]
    pub fn stats(&self) -> quinn::ConnectionStats {
        match &self.0 {
            Route::Network(conn) => conn.stats(),
            Route::InProcess(_) => quinn::ConnectionStats::default(),
        }
    }
}

impl Conn for QuicConn {
    type Send = QuicSend;
    type Recv = QuicRecv;

    fn peer(&self) -> &Principal {
        either!(&self.0, conn => conn.peer())
    }

    fn peer_not_after_s(&self) -> Option<i64> {
        either!(&self.0, conn => conn.peer_not_after_s())
    }

    fn peer_used_kerberos(&self) -> bool {
        either!(&self.0, conn => conn.peer_used_kerberos())
    }

    fn window_factor(&self) -> usize {
        either!(&self.0, conn => conn.window_factor())
    }

    fn remote_addr(&self) -> SocketAddr {
        either!(&self.0, conn => conn.remote_addr())
    }

    fn version(&self) -> FormatVersion {
        either!(&self.0, conn => conn.version())
    }

    async fn open(&self) -> Result<(QuicSend, QuicRecv), NetError> {
        match &self.0 {
            Route::Network(conn) => conn.open().await.map(network),
            Route::InProcess(conn) => conn.open().await.map(in_process),
        }
    }

    async fn accept(&self) -> Result<(QuicSend, QuicRecv), NetError> {
        match &self.0 {
            Route::Network(conn) => conn.accept().await.map(network),
            Route::InProcess(conn) => conn.accept().await.map(in_process),
        }
    }

    fn close(&self, code: u64, reason: &str) {
        either!(&self.0, conn => conn.close(code, reason));
    }

    async fn closed(&self) -> NetError {
        either!(&self.0, conn => conn.closed().await)
    }

    fn is_closed(&self) -> bool {
        either!(&self.0, conn => conn.is_closed())
    }

    fn set_receive_window(&self, bytes: usize) {
        either!(&self.0, conn => conn.set_receive_window(bytes));
    }

    fn round_trip(&self) -> Option<Duration> {
        either!(&self.0, conn => conn.round_trip())
    }

    fn refusal_limit(&self) -> Option<Arc<LogLimit>> {
        either!(&self.0, conn => conn.refusal_limit())
    }
}

impl SendStream for QuicSend {
    async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), NetError> {
        either!(&mut self.0, stream => stream.write_chunk(chunk).await)
    }

    async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<(), NetError> {
        either!(&mut self.0, stream => stream.write_chunks(chunks).await)
    }

    fn finish(&mut self) {
        either!(&mut self.0, stream => stream.finish());
    }

    fn reset(&mut self, code: u64) {
        either!(&mut self.0, stream => stream.reset(code));
    }
}

impl RecvStream for QuicRecv {
    async fn read_chunk(&mut self, max: usize) -> Result<Option<Bytes>, NetError> {
        either!(&mut self.0, stream => stream.read_chunk(max).await)
    }

    async fn read_pieces(&mut self, pieces: &mut [Bytes]) -> Result<Option<usize>, NetError> {
        either!(&mut self.0, stream => stream.read_pieces(pieces).await)
    }

    fn stop(&mut self, code: u64) {
        either!(&mut self.0, stream => stream.stop(code));
    }
}
