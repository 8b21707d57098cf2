//! The fake DataNodes' QUIC connections. Each node has its own certificate and its own connection
//! to each NameNode. To save file descriptors, the nodes in a rack dial from one socket.

use super::fleet::{Exchange, Fleet};
use crate::cluster::issue;
use crate::fake_datanode::node_name;
use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hadal_blockpool::Actor;
use hadal_config::Config;
use hadal_config::config::Member;
use hadal_env::{Expect, Net, uptime};
use hadal_proto::datanode::{DatanodeProtocol, Response};
use hadal_proto::transfer::{self, TransferProtocol};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{CallClient, CallError, ClusterCa, Incoming, QuicConn, QuicNet, TransportOptions};
use hadal_shard::udp;
use hadal_types::{Random, Role};
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_local, yield_now};
use tokio::time::sleep;

/// The handshakes in progress with one NameNode. With thousands, this one thread would be too slow
/// to finish any of them in time.
const DIALS_MAX: usize = 256;

pub(super) type SharedFleet = Rc<RefCell<Fleet>>;

struct Namenode {
    member: Member,
    dials: Semaphore,
}

pub(super) struct Links {
    fleet: SharedFleet,
    ca: ClusterCa,
    namenodes: Vec<Rc<Namenode>>,
    options: TransportOptions,
    tasks: HashMap<usize, JoinSet<()>>,
}

impl Links {
    pub(super) fn new(fleet: SharedFleet, config: &Config) -> Result<Self> {
        let namenode = |member| {
            Rc::new(Namenode {
                member,
                dials: Semaphore::new(DIALS_MAX),
            })
        };
        Ok(Self {
            fleet,
            ca: ClusterCa::load(&config.tls.dir)?,
            namenodes: config
                .cluster
                .namenodes
                .iter()
                .cloned()
                .map(namenode)
                .collect(),
            options: hadal_launcher::process::transport(&config.cluster),
            tasks: HashMap::new(),
        })
    }

    fn endpoint(&self, node: usize, address: SocketAddr, listens: bool) -> Result<QuicNet> {
        let socket = udp::bind(address, udp::BUFFER_BYTES)?.socket;
        let identity = issue(&self.ca, Role::Datanode, &node_name(node))?;
        Ok(QuicNet::new(
            socket,
            udp::runtime(),
            &identity,
            &self.options,
            listens,
        )?)
    }

    pub(super) fn start(&mut self, racks: Range<usize>) -> Result<()> {
        let layout = self.fleet.borrow().disks.layout;
        self.fleet
            .borrow_mut()
            .start(layout.nodes_of(racks.clone()), self.namenodes.len());
        for nodes in racks.map(|rack| layout.nodes_of(rack..rack + 1)) {
            let endpoint = self.endpoint(nodes.start, (Ipv4Addr::LOCALHOST, 0).into(), false)?;
            for node in nodes {
                let net =
                    endpoint.with_identity(&issue(&self.ca, Role::Datanode, &node_name(node))?)?;
                for (namenode, member) in self.namenodes.iter().enumerate() {
                    let link = Link {
                        fleet: Rc::clone(&self.fleet),
                        node,
                        namenode,
                    };
                    self.tasks
                        .entry(node)
                        .or_default()
                        .spawn_local(link.run(net.clone(), member.clone()));
                }
            }
        }
        Ok(())
    }

    pub(super) fn stop(&mut self, nodes: Range<usize>) {
        self.tasks.retain(|node, _| !nodes.contains(node));
        self.fleet.borrow_mut().stop(nodes);
    }

    /// Lets up to `count` nodes serve the balancer, until the returned tasks are dropped. Each one
    /// takes a file descriptor.
    pub(super) async fn listen(&self, count: usize, copy_time: Duration) -> Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        let nodes: Vec<usize> = self.fleet.borrow().running().take(count).collect();
        for node in nodes {
            let net = self.endpoint(node, self.fleet.borrow().registration(node).address, true)?;
            let fleet = Rc::clone(&self.fleet);
            tasks.spawn_local(async move {
                while let Some(conn) = net.accept().await {
                    spawn_local(serve_balancer(Rc::clone(&fleet), conn, copy_time));
                }
            });
            yield_now().await;
        }
        Ok(tasks)
    }
}

async fn serve_balancer(fleet: SharedFleet, conn: QuicConn, copy_time: Duration) {
    while let Ok(Incoming::Call(_, stream)) = hadal_quic::accept(&conn).await {
        let (mut requests, sending) = stream.split::<TransferProtocol>();
        spawn_local(sending);
        let fleet = Rc::clone(&fleet);
        spawn_local(async move {
            while let Some((
                transfer::Request::ReplaceBlock {
                    block,
                    target,
                    delete_hint,
                    ..
                },
                responder,
            )) = requests.next().await
            {
                let is_stored = fleet
                    .borrow_mut()
                    .receive(&target, block, Some(delete_hint));
                let refusal =
                    || Fault::new(FaultClass::AlreadyExists, "the target refused the block");
                spawn_local(async move {
                    sleep(copy_time).await;
                    responder.answer(
                        is_stored
                            .then_some(transfer::Response::Done)
                            .ok_or_else(refusal),
                    );
                });
            }
        });
    }
}

struct Link {
    fleet: SharedFleet,
    node: usize,
    namenode: usize,
}

impl Link {
    async fn run(self, net: QuicNet, namenode: Rc<Namenode>) {
        let Namenode { member, dials } = &*namenode;
        let expect = Expect::node(Role::Namenode, member.id.clone());
        let mut random = Random::new(self.node as u64);
        loop {
            // A real DataNode waits as long before it redials.
            sleep(Duration::from_millis(250 + random.next_u64() % 500)).await;
            if self.fleet.borrow().is_silent(self.node) {
                continue;
            }
            let turn = dials.acquire().await;
            let dialed = CallClient::dial(&net, &member.address, &expect).await;
            drop(turn);
            if let Ok((_conn, client, driver)) = dialed {
                tokio::select! {
                    () = self.serve(&client) => {}
                    _ = driver => {}
                }
            }
            self.fleet
                .borrow_mut()
                .tell(self.node, self.namenode, Actor::handle_disconnected);
        }
    }

    /// Returns when the connection is lost.
    async fn serve(&self, client: &CallClient<DatanodeProtocol>) {
        let (fleet, node, namenode) = (&self.fleet, self.node, self.namenode);
        let wake = fleet.borrow().wake(node, namenode);
        let mut calls = FuturesUnordered::new();
        loop {
            if fleet.borrow().is_silent(node) {
                // Closing the connection now would tell the NameNode, which an outage does not.
                while fleet.borrow().is_silent(node) {
                    sleep(Duration::from_millis(500)).await;
                }
                return;
            }
            let outputs = std::iter::from_fn(|| fleet.borrow_mut().poll_output(node, namenode));
            calls.extend(outputs.map(|exchange| perform(client, exchange)));
            let due = fleet.borrow().poll_timeout(node, namenode);
            let wait = due.map_or(0, |due| due.ms_since(uptime()) + 1);
            tokio::select! {
                biased;
                Some((exchange, response)) = calls.next() => {
                    let response = match response {
                        Ok(response) => Ok(response),
                        Err(CallError::Fault(fault)) => Err(fault),
                        Err(_) => return,
                    };
                    fleet.borrow_mut().handle_response(node, namenode, exchange, response);
                }
                () = wake.notified() => {}
                () = sleep(Duration::from_millis(wait)), if due.is_some() => {}
            }
        }
    }
}

async fn perform(
    client: &CallClient<DatanodeProtocol>,
    exchange: Exchange,
) -> (Exchange, Result<Response, CallError>) {
    let mut response = Ok(Response::Done);
    for request in &exchange.requests {
        response = client.call(request).await;
        if response.is_err() {
            break;
        }
    }
    (exchange, response)
}
