//! A node's transport, which is either the model in `network` or the real one in `quic`. It is
//! chosen at run time, because a second environment type would compile every daemon again.

use crate::network::{ModelConn, ModelNet, ModelRecv, ModelSend};
use Transport::{Model, Quic};
use bytes::Bytes;
use futures_util::FutureExt;
use hadal_env::{Address, Conn, Expect, Net, NetError, RecvStream, SendStream};
use hadal_quic::{QuicConn, QuicNet, QuicRecv, QuicSend};
use hadal_types::{FormatRange, FormatVersion, LogLimit, Principal};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// QUIC's state and futures are boxed, so that they do not enlarge every task.
#[derive(Clone, Debug)]
pub(crate) enum Transport<M, Q> {
    Model(M),
    Quic(Box<Q>),
}

/// Evaluates or awaits the same expression for either transport.
macro_rules! either {
    ($transport:expr, $inner:ident => await $future:expr) => {
        match $transport {
            Model($inner) => $future.await,
            Quic($inner) => $future.boxed_local().await,
        }
    };
    ($transport:expr, $inner:ident => $value:expr) => {
        match $transport {
            Model($inner) => $value,
            Quic($inner) => $value,
        }
    };
}

/// A network endpoint that belongs to one of a node's processes.
#[derive(Clone)]
pub struct SimNet(pub(crate) Transport<ModelNet, QuicNet>);

/// One side of a connection.
#[derive(Clone, Debug)]
pub struct SimConn(Transport<ModelConn, QuicConn>);

/// The sending half of a stream.
pub struct SimSend(Transport<ModelSend, QuicSend>);

/// The receiving half of a stream.
pub struct SimRecv(Transport<ModelRecv, QuicRecv>);

impl SimConn {
    fn model(conn: ModelConn) -> Self {
        Self(Model(conn))
    }

    fn quic(conn: QuicConn) -> Self {
        Self(Quic(Box::new(conn)))
    }
}

impl SimSend {
    /// Returns how many bytes count against the stream's window.
    ///
    /// # Panics
    /// Panics over QUIC, which does not expose that.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        match &self.0 {
            Model(send) => send.in_flight(),
            Quic(_) => panic!("only the model counts the bytes in flight"),
        }
    }
}

fn model_stream((send, recv): (ModelSend, ModelRecv)) -> (SimSend, SimRecv) {
    (SimSend(Model(send)), SimRecv(Model(recv)))
}

fn quic_stream((send, recv): (QuicSend, QuicRecv)) -> (SimSend, SimRecv) {
    (SimSend(Quic(Box::new(send))), SimRecv(Quic(Box::new(recv))))
}

impl Net for SimNet {
    type Conn = SimConn;

    async fn connect(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> Result<SimConn, NetError> {
        let address: Address = address.into();
        match &self.0 {
            Model(it) => it.connect(address, expect).await.map(SimConn::model),
            Quic(it) => it
                .connect(address, expect)
                .boxed_local()
                .await
                .map(SimConn::quic),
        }
    }

    async fn dial(&self, addr: SocketAddr, expect: &Expect) -> Result<SimConn, NetError> {
        match &self.0 {
            Model(it) => it.dial(addr, expect).await.map(SimConn::model),
            Quic(it) => it.dial(addr, expect).boxed_local().await.map(SimConn::quic),
        }
    }

    async fn accept(&self) -> Option<SimConn> {
        match &self.0 {
            Model(it) => it.accept().await.map(SimConn::model),
            Quic(it) => it.accept().boxed_local().await.map(SimConn::quic),
        }
    }

    async fn lookup(&self, name: &str) -> Result<Vec<IpAddr>, NetError> {
        either!(&self.0, it => await it.lookup(name))
    }

    async fn delay(&self, ms: u64) {
        either!(&self.0, it => await it.delay(ms))
    }

    fn source_ip(&self, peer: SocketAddr) -> Option<IpAddr> {
        either!(&self.0, it => it.source_ip(peer))
    }

    fn overloads(&self) -> u64 {
        either!(&self.0, it => it.overloads())
    }

    fn local_addr(&self) -> SocketAddr {
        either!(&self.0, it => it.local_addr())
    }

    fn formats(&self) -> FormatRange {
        either!(&self.0, it => it.formats())
    }
}

impl Conn for SimConn {
    type Send = SimSend;
    type Recv = SimRecv;

    async fn open(&self) -> Result<(SimSend, SimRecv), NetError> {
        match &self.0 {
            Model(it) => it.open().await.map(model_stream),
            Quic(it) => it.open().boxed_local().await.map(quic_stream),
        }
    }

    async fn accept(&self) -> Result<(SimSend, SimRecv), NetError> {
        match &self.0 {
            Model(it) => it.accept().await.map(model_stream),
            Quic(it) => it.accept().boxed_local().await.map(quic_stream),
        }
    }

    fn peer(&self) -> &Principal {
        either!(&self.0, it => it.peer())
    }

    fn peer_used_kerberos(&self) -> bool {
        either!(&self.0, it => it.peer_used_kerberos())
    }

    fn peer_not_after_s(&self) -> Option<i64> {
        either!(&self.0, it => it.peer_not_after_s())
    }

    fn remote_addr(&self) -> SocketAddr {
        either!(&self.0, it => it.remote_addr())
    }

    fn version(&self) -> FormatVersion {
        either!(&self.0, it => it.version())
    }

    fn close(&self, code: u64, reason: &str) {
        either!(&self.0, it => it.close(code, reason))
    }

    async fn closed(&self) -> NetError {
        either!(&self.0, it => await it.closed())
    }

    fn is_closed(&self) -> bool {
        either!(&self.0, it => it.is_closed())
    }

    fn round_trip(&self) -> Option<Duration> {
        either!(&self.0, it => it.round_trip())
    }

    fn refusal_limit(&self) -> Option<Arc<LogLimit>> {
        either!(&self.0, it => it.refusal_limit())
    }
}

impl SendStream for SimSend {
    async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), NetError> {
        either!(&mut self.0, it => await it.write_chunk(chunk))
    }

    async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<(), NetError> {
        either!(&mut self.0, it => await it.write_chunks(chunks))
    }

    fn finish(&mut self) {
        either!(&mut self.0, it => it.finish())
    }

    fn reset(&mut self, code: u64) {
        either!(&mut self.0, it => it.reset(code))
    }
}

impl RecvStream for SimRecv {
    async fn read_chunk(&mut self, max: usize) -> Result<Option<Bytes>, NetError> {
        either!(&mut self.0, it => await it.read_chunk(max))
    }

    async fn read_pieces(&mut self, pieces: &mut [Bytes]) -> Result<Option<usize>, NetError> {
        either!(&mut self.0, it => await it.read_pieces(pieces))
    }

    fn stop(&mut self, code: u64) {
        either!(&mut self.0, it => it.stop(code))
    }
}
