//! How JournalNodes probe the NameNodes' client ports.

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hadal_config::config::Config;
use hadal_env::{Expect, Net, Runtime};
use hadal_journalnode::{ProbeTarget, Prober};
use hadal_launcher::NodeArgs;
use hadal_launcher::process::{DISKLESS_POOL_BYTES, Endpoints, SideShard, spawn_side_shard};
use hadal_proto::election::Port;
use hadal_quic::{QuicNet, code};
use hadal_shard::ShardOptions;
use hadal_types::Role;
use std::future::ready;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// Maximum number of probes that wait for the thread.
const QUEUED_MAX: usize = 64;
/// How long a port may be silent before the probe checks whether its NameNode has moved.
const RELOAD_AFTER: Duration = Duration::from_millis(500);

/// Returns the client ports of the NameNodes in one nameservice's view of the configuration.
pub(crate) fn targets(view: &Config) -> Vec<ProbeTarget> {
    let mut targets = Vec::new();
    for member in &view.cluster.namenodes {
        let mut ports = vec![(Port::Quic, &member.address)];
        if view.hadoop.enabled {
            ports.push((Port::HadoopRpc, &member.address));
            ports.extend(member.http.as_ref().map(|http| (Port::Http, http)));
        }
        targets.extend(ports.into_iter().map(|(port, address)| ProbeTarget {
            namenode: member.id.clone(),
            port,
            address: address.clone(),
        }));
    }
    targets
}

/// Starts a thread for probes, so that their handshakes delay neither edits nor lease renewals.
pub(crate) fn start(
    id: &str,
    args: NodeArgs,
    endpoints: Endpoints,
) -> Result<(SideShard, ProbeQueue)> {
    let (tx, rx) = async_channel::bounded::<(ProbeTarget, oneshot::Sender<bool>)>(QUEUED_MAX);
    let options = ShardOptions::new(format!("{id} probes")).buffer_pool_bytes(DISKLESS_POOL_BYTES);
    let dialer = endpoints.clone();
    let shard = spawn_side_shard(
        options,
        move || dialer.dialing(),
        move |env| async move {
            let serving = rx.for_each_concurrent(None, async |(target, mut reply)| {
                tokio::select! {
                    answered = probe_or_follow(env.net(), &endpoints, &args, &target) => {
                        // The caller may have just timed out.
                        let _ = reply.send(answered);
                    }
                    () = reply.closed() => {}
                }
            });
            serving.await;
        },
    )?;
    Ok((shard, ProbeQueue(tx)))
}

/// Sends probes to their thread.
#[derive(Clone)]
pub(crate) struct ProbeQueue(async_channel::Sender<(ProbeTarget, oneshot::Sender<bool>)>);

impl ProbeQueue {
    pub(crate) fn prober(&self) -> Prober {
        let tx = self.0.clone();
        Box::new(move |target| {
            let (tx, (reply, answered)) = (tx.clone(), oneshot::channel());
            Box::pin(
                async move { tx.send((target, reply)).await.is_ok() && answered.await == Ok(true) },
            )
        })
    }
}

/// Probes `target`, or its new address if the configuration has changed. Requiring a restart would
/// deadlock the replacement of a host with both roles: this node cannot stop until the new
/// JournalNode votes, which takes a failover to the new NameNode.
async fn probe_or_follow(
    net: &QuicNet,
    endpoints: &Endpoints,
    args: &NodeArgs,
    target: &ProbeTarget,
) -> bool {
    let mut attempt = pin!(probe(net, endpoints, target));
    let early = tokio::time::timeout(RELOAD_AFTER, &mut attempt).await;
    if early != Ok(true)
        && let Some(moved) = moved_target(args, target)
    {
        return probe(net, endpoints, &moved).await;
    }
    match early {
        Ok(answered) => answered,
        Err(_) => attempt.await,
    }
}

/// Returns the same port of the same NameNode, if the configuration now gives it another address.
fn moved_target(args: &NodeArgs, old: &ProbeTarget) -> Option<ProbeTarget> {
    let loaded = hadal_config::load(args.config.as_deref(), std::env::vars(), &args.set)
        .inspect_err(|error| tracing::debug!("cannot look for a new address: {error}"))
        .ok()?;
    let views = loaded.config.nameservice_views();
    let mut current = views.iter().flat_map(targets);
    current
        .find(|it| it.namenode == old.namenode && it.port == old.port && it.address != old.address)
}

async fn probe(net: &QuicNet, endpoints: &Endpoints, target: &ProbeTarget) -> bool {
    let outcome = match target.port {
        Port::Quic => probe_quic(endpoints, target).await,
        Port::HadoopRpc | Port::Http => probe_tcp(net, target).await,
    };
    outcome
        .inspect_err(|error| tracing::debug!("probe of {target:?} failed: {error:#}"))
        .is_ok()
}

async fn probe_quic(endpoints: &Endpoints, target: &ProbeTarget) -> Result<()> {
    // Use a new socket, because a stateful firewall takes a known port for an old connection.
    let net = endpoints.dialing()?;
    let expect = Expect::node(Role::Namenode, target.namenode.clone());
    match net.connect(&target.address, &expect).await {
        Ok(_conn) => {
            net.close(code::CLOSED, "the probe is done");
            net.flush().await;
            Ok(())
        }
        Err(error) if code::is_at_capacity(&error) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn probe_tcp(net: &QuicNet, target: &ProbeTarget) -> Result<()> {
    let addresses = net.resolve(&target.address).await?;
    let attempts: FuturesUnordered<_> = addresses.into_iter().map(is_served).collect();
    anyhow::ensure!(attempts.any(ready).await, "cannot connect");
    Ok(())
}

/// The kernel completes a handshake even if the server is stuck, but only the server closes its
/// end. Waiting for that works with any protocol, and does not count as a failed login.
async fn is_served(address: SocketAddr) -> bool {
    let Ok(mut stream) = TcpStream::connect(address).await else {
        return false;
    };
    // A reset is an answer too: a server that is at capacity may drop the connection.
    if stream.shutdown().await.is_ok() {
        drop(stream.read_u8().await);
    }
    true
}
