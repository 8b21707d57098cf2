//! TCP, for clients that do not speak Hadal's own protocol.

use crate::{Clock, Disk, Env, within};
use bytes::{Buf, Bytes, BytesMut};
use core::future::Future;
use core::ops::Range;
use std::io;
use std::net::SocketAddr;

/// The pause after an error of a listener.
pub const ACCEPT_PAUSE_MS: u64 = 100;

/// A shard that can serve TCP connections.
pub trait Sockets: Env {
    /// A socket that listens. Each environment has its own way to make one.
    type Listener: 'static;
    /// A connection that this shard serves.
    type Stream: TcpStream;
    /// A connection on its way to another shard of the same process.
    type Detached: 'static;

    /// Waits for the next connection.
    fn accept(&self, listener: &Self::Listener) -> impl Future<Output = io::Result<Self::Stream>>;

    /// Stops serving a connection, without closing it.
    fn detach(&self, stream: Self::Stream) -> io::Result<Self::Detached>;

    /// Takes over a connection from another shard.
    fn attach(&self, detached: Self::Detached) -> io::Result<Self::Stream>;

    /// Sends `head`, and then the first `length` bytes of `cached` straight from the page cache.
    /// Not cancel-safe.
    ///
    /// The whole shard waits for any page that is not there, so [`crate::File::is_cached`] must
    /// have confirmed `cached`. If the peer pauses, that range is loaded again in the background.
    fn send_file(
        &self,
        stream: &Self::Stream,
        head: Bytes,
        file: &<Self::Disk as Disk>::File,
        cached: Range<u64>,
        length: usize,
    ) -> impl Future<Output = io::Result<()>>;

    /// The addresses of `host:port`.
    fn resolve(&self, host_and_port: &str) -> impl Future<Output = io::Result<Vec<SocketAddr>>>;

    /// Whether the host at `address` reports that nothing listens on that UDP port. Silence, such
    /// as from a paused process or a firewall, counts as `false`. Takes less than a second.
    fn is_udp_port_closed(&self, address: SocketAddr) -> impl Future<Output = bool>;

    /// Runs `work` on a thread that may block, for example in a directory service.
    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T>;
}

/// A TCP connection. One task may read while another writes. Dropping it closes the connection.
pub trait TcpStream: 'static {
    /// Appends received bytes to `buffer`, which must have spare capacity. Returns how many; 0 at
    /// the end of the stream. Cancel-safe.
    fn read(&self, buffer: &mut BytesMut) -> impl Future<Output = io::Result<usize>>;

    /// Sends at least one byte of `bytes`, and advances it by what was sent. Cancel-safe.
    fn write(&self, bytes: &mut impl Buf) -> impl Future<Output = io::Result<()>>;

    /// Ends the sending direction. What was written is still delivered.
    fn shutdown(&self);

    /// The address of the other end.
    fn peer_addr(&self) -> SocketAddr;

    /// The address of this end.
    fn local_addr(&self) -> SocketAddr;
}

/// Waits for the next connection. Errors usually mean that the process is out of file descriptors,
/// so they are logged and retried after a pause.
pub async fn next_connection<E: Sockets>(env: &E, listener: &E::Listener) -> E::Stream {
    loop {
        match env.accept(listener).await {
            Ok(stream) => return stream,
            Err(error) => tracing::warn!("cannot accept a TCP connection: {error}"),
        }
        env.sleep_until(env.now().after_ms(ACCEPT_PAUSE_MS)).await;
    }
}

/// Sends all of `bytes`.
///
/// # Errors
/// The stream's, or [`io::ErrorKind::TimedOut`] if the peer accepts nothing for `timeout_ms`.
pub async fn write_all(
    clock: &impl Clock,
    stream: &impl TcpStream,
    mut bytes: impl Buf,
    timeout_ms: u64,
) -> io::Result<()> {
    while bytes.has_remaining() {
        let written = within(clock, timeout_ms, stream.write(&mut bytes)).await;
        written.ok_or(io::ErrorKind::TimedOut)??;
    }
    Ok(())
}

/// Ends a connection on which the peer may still be sending. Closing it at once would make TCP reset
/// it, and the peer might never see the last reply. Discards up to `limit` bytes for up to `timeout_ms`.
pub async fn linger(clock: &impl Clock, stream: &impl TcpStream, limit: usize, timeout_ms: u64) {
    stream.shutdown();
    let drain = async {
        let (mut buffer, mut left) = (BytesMut::with_capacity(16 << 10), limit);
        while left > 0
            && let Ok(count @ 1..) = stream.read(&mut buffer).await
        {
            left = left.saturating_sub(count);
            buffer.clear();
        }
    };
    within(clock, timeout_ms, drain).await;
}
