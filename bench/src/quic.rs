//! `quic`: transport performance on loopback, with the client and server on one shard each. This is
//! the upper bound for everything that crosses the network.

use crate::cpu::own_cpu_seconds;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::stats::Latencies;
use anyhow::Result;
use bytes::Bytes;
use futures_util::future::try_join_all;
use hadal_env::{Expect, Net};
use hadal_proto::frame::FrameKind;
use hadal_proto::{Protocol, ProtocolId};
use hadal_quic::{
    AckReceiver, AppendSender, CallClient, ClusterCa, Identity, Incoming, QuicConn, QuicNet,
    TransportOptions, Validity, accept, open_append,
};
use hadal_shard::{Shard, ShardOptions, run_on_this_thread, udp};
use hadal_types::Role;
use std::cell::RefCell;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// Datagram sizes for standard Ethernet, jumbo frames and loopback.
const MTUS: [u16; 3] = [1452, 8900, 65_000];
/// The number of calls in flight.
const OUTSTANDING: [usize; 4] = [1, 16, 64, 256];
/// The payload of a frame, in bytes.
const FRAME_BYTES: usize = 64 << 10;
/// The size of each request and response, in bytes.
const MESSAGE_BYTES: usize = 100;
/// A [`Transfer`] is split into calls of at most this size.
const PART_BYTES: usize = 2 << 20;
const GIB: f64 = (1u64 << 30) as f64;

/// A protocol that echoes the first [`MESSAGE_BYTES`] of each request.
struct Echo;

impl Protocol for Echo {
    const ID: ProtocolId = ProtocolId::Transfer;
    type Request = Bytes;
    type Response = Bytes;
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the endpoints cannot be created.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let mut rows = Vec::new();
    let mut notes = vec![
        "mutual TLS 1.3; CPU time covers both ends; streams carry 64 KiB frames with checksummed headers".into(),
        format!("calls: {MESSAGE_BYTES} B requests, {MESSAGE_BYTES} B responses, one connection"),
    ];
    for mtu in MTUS {
        let (time, runs) = (settings.time, settings.runs);
        let measured = with_pair(Ends::on_loopback(mtu)?, |conn| async move {
            stream_row(&conn, mtu, time, runs).await
        })?;
        rows.push(measured);
    }
    for mtu in [MTUS[0], MTUS[2]] {
        let (time, runs) = (settings.time, settings.runs);
        rows.extend(with_pair(Ends::on_loopback(mtu)?, |conn| async move {
            let mut rows = Vec::new();
            for outstanding in OUTSTANDING {
                rows.push(call_row(&conn, mtu, outstanding, time, runs).await?);
            }
            Ok(rows)
        })?);
    }
    if let Some(note) = buffer_size_note()? {
        notes.push(note);
    }
    Ok(BenchmarkResult {
        name: "quic".into(),
        notes,
        rows,
    })
}

/// Returns a note for the table if the kernel granted smaller socket buffers than requested.
fn buffer_size_note() -> Result<Option<String>> {
    let bound = udp::bind((Ipv4Addr::LOCALHOST, 0).into(), udp::BUFFER_BYTES)?;
    Ok((!bound.has_buffers_of(udp::BUFFER_BYTES)).then(|| {
        format!(
            "the kernel granted socket buffers of {} and {} bytes instead of {}, so packets will be dropped at these rates (see `hadal doctor`)",
            bound.recv_buffer_bytes,
            bound.send_buffer_bytes,
            udp::BUFFER_BYTES
        )
    }))
}

/// The client and server sockets, and the transport options that both ends use.
pub(crate) struct Ends {
    pub(crate) server: UdpSocket,
    pub(crate) client: UdpSocket,
    pub(crate) options: TransportOptions,
    /// The total payload bytes that the server has received.
    pub(crate) received: Arc<AtomicU64>,
}

impl Ends {
    pub(crate) fn on_loopback(mtu: u16) -> Result<Self> {
        let bind = || udp::bind((Ipv4Addr::LOCALHOST, 0).into(), udp::BUFFER_BYTES);
        Ok(Self {
            server: bind()?.socket,
            client: bind()?.socket,
            options: TransportOptions {
                mtu: (mtu > 0).then_some(mtu),
                ..TransportOptions::default()
            },
            received: Arc::default(),
        })
    }
}

/// Connects a client on this thread to a server on a separate shard, and runs `body` with the
/// connection.
pub(crate) fn with_pair<T, F>(ends: Ends, body: impl FnOnce(QuicConn) -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let (ca, _) = ClusterCa::generate("bench", Validity::days(1))?;
    let identity = |role, name| -> Result<Identity> {
        let issued = ca.issue(role, name, &[], Validity::days(1))?;
        Ok(Identity::from_pem(
            ca.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
            SystemTime::now(),
        )?)
    };
    let (server_identity, client_identity) = (
        identity(Role::Datanode, "dn1")?,
        identity(Role::Namenode, "nn1")?,
    );
    let Ends {
        server,
        client,
        options,
        received,
    } = ends;
    let address = server.local_addr()?;
    let server = EchoServer::start(server, server_identity, options.clone(), received)?;
    let outcome = run_on_this_thread(ShardOptions::new("bench-client"), |_| async move {
        let net = QuicNet::new(client, udp::runtime(), &client_identity, &options, false)?;
        let conn = net
            .connect(address, &Expect::node(Role::Datanode, "dn1"))
            .await?;
        body(conn).await
    })?;
    drop(server.stop);
    server.shard.join()?;
    outcome
}

/// Runs [`serve`] on its own shard until it is dropped.
pub(crate) struct EchoServer {
    stop: tokio::sync::oneshot::Sender<()>,
    shard: Shard<Result<()>>,
}

impl EchoServer {
    pub(crate) fn start(
        socket: UdpSocket,
        identity: Identity,
        options: TransportOptions,
        received: Arc<AtomicU64>,
    ) -> Result<Self> {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let shard = Shard::spawn(ShardOptions::new("bench-server"), move |_| async move {
            let net = QuicNet::new(socket, udp::runtime(), &identity, &options, true)?;
            tokio::task::spawn_local(async move {
                while let Some(conn) = net.accept().await {
                    tokio::task::spawn_local(serve(conn, Arc::clone(&received)));
                }
            });
            drop(stopped.await);
            anyhow::Ok(())
        })?;
        Ok(Self { stop, shard })
    }
}

/// Responds to calls and discards frames until the connection closes.
async fn serve(conn: QuicConn, received: Arc<AtomicU64>) {
    while let Ok(incoming) = accept(&conn).await {
        let received = Arc::clone(&received);
        tokio::task::spawn_local(async move {
            match incoming {
                Incoming::Call(_, stream) => {
                    let (mut requests, driver) = stream.split::<Echo>();
                    tokio::task::spawn_local(driver);
                    while let Some((request, responder)) = requests.next().await {
                        responder.answer(Ok(request.slice(..request.len().min(MESSAGE_BYTES))));
                    }
                }
                Incoming::Append(_, stream) => {
                    let (mut frames, mut acks) = stream.into_parts();
                    while let Ok(Some(frame)) = frames.next().await {
                        received.fetch_add(frame.head.payload_length.into(), Ordering::Relaxed);
                    }
                    acks.finish();
                }
                Incoming::Read(_, stream) => drop(stream),
            }
        });
    }
}

/// Opens a stream and sends frames on it for `time`.
pub(crate) async fn send_for(
    conn: &QuicConn,
    time: Duration,
) -> Result<(AppendSender<QuicConn>, AckReceiver<QuicConn>)> {
    let chunk = Bytes::from(vec![7; FRAME_BYTES]);
    let (mut sender, acks) = open_append(conn, ProtocolId::Transfer, &0u64).await?;
    let start = Instant::now();
    while start.elapsed() < time {
        let offset = sender.payload_bytes();
        sender
            .send(
                FrameKind::Data,
                0,
                offset,
                Bytes::new(),
                &mut [chunk.clone()],
            )
            .await?;
    }
    Ok((sender, acks))
}

async fn stream_row(conn: &QuicConn, mtu: u16, time: Duration, runs: usize) -> Result<Row> {
    let mut measured = Vec::new();
    for round in 0..=runs {
        let (cpu, start) = (own_cpu_seconds()?, Instant::now());
        let (mut sender, mut acks) = send_for(conn, time).await?;
        sender.finish();
        // The receiver closes its acknowledgment stream once it has read everything.
        while acks.next().await?.is_some() {}
        let bytes = sender.payload_bytes() as f64;
        let run = Run {
            value: bytes / start.elapsed().as_secs_f64() / 1e9,
            latencies: None,
            cpu: Some((own_cpu_seconds()? - cpu) / (bytes / GIB)),
        };
        if round > 0 {
            measured.push(run);
        }
    }
    let load = format!("MTU {mtu}, one stream");
    Row::new("stream", load, ("GB/s", Better::Higher), "GiB", &measured)
}

async fn call_row(
    conn: &QuicConn,
    mtu: u16,
    outstanding: usize,
    time: Duration,
    runs: usize,
) -> Result<Row> {
    let (client, driver) = CallClient::<Echo>::open(conn).await?;
    let driver = tokio::task::spawn_local(driver);
    let request = Bytes::from(vec![7; MESSAGE_BYTES]);
    let mut measured = Vec::new();
    for round in 0..=runs {
        let (cpu, start) = (own_cpu_seconds()?, Instant::now());
        let callers = try_join_all((0..outstanding).map(|_| async {
            let mut latencies = Latencies::default();
            // Always make at least one call. On a busy machine, time may run out before this caller
            // is first scheduled.
            loop {
                let sent_at = Instant::now();
                client.call(&request).await?;
                latencies.record(sent_at.elapsed());
                if start.elapsed() >= time {
                    break;
                }
            }
            anyhow::Ok(latencies)
        }));
        let mut latencies = Latencies::default();
        for caller in callers.await? {
            latencies.merge(&caller);
        }
        let calls = latencies.count() as f64;
        let run = Run {
            value: calls / start.elapsed().as_secs_f64(),
            cpu: Some((own_cpu_seconds()? - cpu) / calls * 1e6),
            latencies: Some(latencies),
        };
        if round > 0 {
            measured.push(run);
        }
    }
    drop(client);
    driver.await?;
    let load = format!("MTU {mtu}, {outstanding} outstanding");
    Row::new(
        "call",
        load,
        ("calls/s", Better::Higher),
        "1 M calls",
        &measured,
    )
}

/// The bytes of a workload without its processing. Each sender repeatedly sends a batch of `items`
/// to every server, and waits for their short responses.
pub(crate) struct Transfer {
    pub(crate) load: String,
    /// The name for items per second.
    pub(crate) unit: &'static str,
    pub(crate) senders: usize,
    pub(crate) items: usize,
    pub(crate) item_bytes: usize,
}

impl Transfer {
    pub(crate) async fn run(
        &self,
        servers: &[QuicConn],
        time: Duration,
        runs: usize,
    ) -> Result<Row> {
        let mut clients = Vec::new();
        for conn in servers {
            let (client, driver) = CallClient::<Echo>::open(conn).await?;
            tokio::task::spawn_local(driver);
            clients.push(client);
        }
        let batch = vec![7; self.items * self.item_bytes];
        let parts: Vec<Bytes> = batch
            .chunks(PART_BYTES)
            .map(Bytes::copy_from_slice)
            .collect();
        let mut measured = Vec::new();
        for _ in 0..=runs {
            let (latencies, start) = (RefCell::new(Latencies::default()), Instant::now());
            try_join_all((0..self.senders).map(|_| async {
                loop {
                    let sent_at = Instant::now();
                    for part in &parts {
                        try_join_all(clients.iter().map(|client| client.call(part))).await?;
                    }
                    latencies.borrow_mut().record(sent_at.elapsed());
                    if start.elapsed() >= time {
                        return anyhow::Ok(());
                    }
                }
            }))
            .await?;
            measured.push(Run::of_batches(
                self.items,
                start.elapsed(),
                latencies.into_inner(),
            ));
        }
        Row::new(
            "bare calls",
            &self.load,
            (self.unit, Better::Higher),
            "",
            &measured[1..],
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_run_produces_stream_and_call_rows() {
        let time = Duration::from_millis(20);
        let rows = with_pair(Ends::on_loopback(MTUS[2]).unwrap(), |conn| async move {
            let stream = stream_row(&conn, MTUS[2], time, 2).await?;
            Ok([stream, call_row(&conn, MTUS[2], 16, time, 2).await?])
        })
        .unwrap();
        for row in &rows {
            assert_eq!(row.runs.len(), 2);
            assert!(row.median > 0.0, "{row:?}");
        }
        assert!(rows[1].latency.unwrap().samples >= 32);
    }
}
