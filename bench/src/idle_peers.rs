//! What a DataNode with 16 shards still pays for its peers once it has stopped talking to them.
//!
//! The DataNode is a real process. Each fake peer sets up one pipeline through every shard and back
//! to its own loopback address, so every shard gets a connection in each direction.

use crate::cluster::{Cluster, Shape, runtime};
use crate::cpu::process_seconds;
use crate::memory::resident;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use hadal_env::{Expect, Net};
use hadal_proto::client::{BlockToken, ReplicaTarget};
use hadal_proto::frame::Ack;
use hadal_proto::storage::StorageType;
use hadal_proto::transfer::{
    DatanodeInfo, Request, Response, TransferProtocol, WriteBlock, WriteStage,
};
use hadal_proto::{Fault, FaultClass, ProtocolId};
use hadal_quic::{
    CallClient, Incoming, PEER_EVICTION_PERIOD_MS, QuicNet, TransportOptions, accept, open_append,
    open_connections,
};
use hadal_types::{
    Block, BlockId, ClientId, DatanodeUuid, GenerationStamp, Role, StorageUuid, shard_of,
};
use nix::unistd::Pid;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const PEERS: usize = 1_000;
const SHARDS: u16 = 16;
const SHAPE: Shape = Shape {
    namenodes: 1,
    datanodes: 1,
    set: &[("HADAL_DATANODE__SHARDS", "16")],
};
/// The name in the certificate that all fake peers share.
const PEER: &str = "peer";
/// The error with which a fake peer ends a pipeline. It proves that the pipeline got there.
const REACHED: &str = "this peer stores nothing";
const PIPELINES_AT_ONCE: usize = 8;
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time for which a real peer keeps a connection that it does not use.
const KEPT_OPEN: Duration = Duration::from_millis(2 * PEER_EVICTION_PERIOD_MS);
/// The time that the allocator gets to release memory, and over which CPU time is measured.
const WINDOW: Duration = Duration::from_secs(10);

/// Runs the benchmark with `--datanodes` peers.
///
/// # Errors
/// Fails if the cluster does not start or a pipeline does not reach its peer.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let cluster = Cluster::open_shape(settings, SHAPE)?;
    let peers = u32::try_from(settings.datanodes.unwrap_or(PEERS))?;
    let load = format!("{SHARDS} shards, {peers} peers");
    let mut rows = Vec::new();
    for (phase, sample) in runtime()?.block_on(measure(&cluster, settings, peers))? {
        for (figure, unit, value) in sample {
            let (figure, unit) = (format!("{phase}: {figure}"), (unit, Better::Lower));
            rows.push(Row::new(figure, &load, unit, "", &[Run::new(value)])?);
        }
    }
    Ok(BenchmarkResult {
        name: "idle-peers".into(),
        notes: vec![format!(
            "figures are for the whole DataNode process; idle: {} s after the last pipeline; the pipelines carry no data",
            (KEPT_OPEN + WINDOW).as_secs()
        )],
        rows,
    })
}

/// The name, unit and value of each figure.
type Sample = [(&'static str, &'static str, f64); 3];

async fn sample(pid: Pid) -> Result<Sample> {
    let (connections, bytes) = (open_connections(), resident(pid)?);
    let before = process_seconds(pid.as_raw())?;
    sleep(WINDOW).await;
    let share = (process_seconds(pid.as_raw())? - before) / WINDOW.as_secs_f64();
    Ok([
        ("open", "connections", connections as f64),
        ("resident", "MiB", bytes as f64 / f64::from(1 << 20)),
        ("CPU", "% of a core", 100.0 * share),
    ])
}

async fn measure(
    cluster: &Cluster,
    settings: &Settings,
    peers: u32,
) -> Result<[(&'static str, Sample); 3]> {
    let pid = cluster.pid("dn1")?;
    let config = hadal_config::load(Some(&cluster.nodes().config_file("dn1")), [], &[])?.config;
    let first_shard = SocketAddr::from((Ipv4Addr::LOCALHOST, config.datanode.address.port()));
    let options = TransportOptions {
        mtu: settings.datagram_bytes().filter(|mtu| *mtu > 0),
        ..hadal_launcher::process::transport(&config.cluster)
    };
    // The wildcard receives the datagrams for every loopback address.
    let (any, identity) = (
        (Ipv4Addr::UNSPECIFIED, 0).into(),
        cluster.identity(Role::Datanode, PEER)?,
    );
    let net = hadal_launcher::process::endpoint(any, &identity, &options, true)?;
    tokio::spawn(end_pipelines(net.clone()));
    let before = sample(pid).await?;
    let info = describe(&net, first_shard).await?;
    let pairs = (0..peers).flat_map(|peer| (0..SHARDS).map(move |shard| (peer, shard)));
    stream::iter(pairs)
        .map(Ok)
        .try_for_each_concurrent(PIPELINES_AT_ONCE, async |(peer, shard)| {
            let header = header(&info, peer, shard, net.local_addr().port())?;
            let address = SocketAddr::new(first_shard.ip(), first_shard.port() + shard);
            let attempt = || timeout(PIPELINE_TIMEOUT, set_up_pipeline(&net, address, &header));
            // On a busy host, a few of this many handshakes can time out.
            if let Err(error) = attempt().await? {
                eprintln!("retrying: {error:#}");
                return attempt().await?;
            }
            Ok(())
        })
        .await?;
    let connected = sample(pid).await?;
    sleep(KEPT_OPEN).await;
    Ok([
        ("before", before),
        ("just after", connected),
        ("idle", sample(pid).await?),
    ])
}

async fn describe(net: &QuicNet, address: SocketAddr) -> Result<DatanodeInfo> {
    let conn = net.connect(address, &Expect::role(Role::Datanode)).await?;
    match CallClient::<TransferProtocol>::call_once(&conn, &Request::GetDatanodeInfo).await? {
        Response::DatanodeInfo { info } => Ok(info),
        other => bail!("the DataNode did not describe itself: {other:?}"),
    }
}

/// Describes a copy of one of `shard`'s blocks that continues to `peer`.
fn header(info: &DatanodeInfo, peer: u32, shard: u16, port: u16) -> Result<WriteBlock> {
    let mut ids = (u64::from(peer + 1) << 16..).map(BlockId);
    let id = ids
        .find(|id| shard_of(*id, SHARDS) == shard)
        .context("the shard owns no blocks")?;
    let ip = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + peer);
    Ok(WriteBlock {
        pool: info
            .pools
            .first()
            .context("the DataNode has no block pool")?
            .pool
            .clone(),
        block: Block {
            id,
            generation_stamp: GenerationStamp(1),
            length: 0,
        },
        stage: WriteStage::Copy,
        storage: StorageUuid::default(),
        storage_type: StorageType::default(),
        targets: vec![ReplicaTarget {
            datanode: DatanodeUuid(peer.into()),
            storage: StorageUuid::default(),
            name: PEER.into(),
            address: (ip, port).into(),
            shards: 1,
            rack: String::new(),
            storage_type: StorageType::default(),
            http_port: 0,
            host_name: Default::default(),
            is_restarting: false,
        }],
        bytes_per_checksum: 4096,
        writer_crc: None,
        client: ClientId(0),
        sync_on_close: false,
        // Pipelines for Hadoop clients have their own pool of connections.
        tolerates_pauses: peer.is_multiple_of(2),
        expected_length: 4096,
        token: BlockToken::default(),
        trace: None,
        upstream: Vec::new(),
    })
}

async fn set_up_pipeline(net: &QuicNet, address: SocketAddr, header: &WriteBlock) -> Result<()> {
    let conn = net.connect(address, &Expect::role(Role::Datanode)).await?;
    let (_frames, mut acks) = open_append(&conn, ProtocolId::Transfer, header).await?;
    let fault = acks.next().await?.and_then(|ack| ack.fault);
    ensure!(
        fault
            .as_ref()
            .is_some_and(|it| it.message.contains(REACHED)),
        "the pipeline through {address} did not reach its peer: {fault:?}"
    );
    tokio::spawn(async move {
        sleep(KEPT_OPEN).await;
        drop(conn);
    });
    Ok(())
}

/// Plays the last node of every pipeline. It never closes a connection.
async fn end_pipelines(net: QuicNet) {
    while let Some(conn) = net.accept().await {
        tokio::spawn(async move {
            while let Ok(Incoming::Append(_, stream)) = accept(&conn).await {
                let (_frames, mut acks) = stream.into_parts();
                let ack = Ack::for_stream(0).with_fault(Fault::new(FaultClass::Busy, REACHED));
                // The other end of the pipeline reports a lost ack.
                drop(acks.send(&ack).await);
                acks.finish();
            }
        });
    }
}
