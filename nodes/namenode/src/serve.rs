//! Accepts connections and serves the calls on them.

use crate::active_role::Requester;
use crate::answers::NetworkShard;
use crate::checkpoint;
use crate::connection::NetConn;
use crate::election;
use crate::fetch;
use crate::groups;
use crate::metasave;
use crate::node::Node;
use crate::open_call::OpenCall;
use crate::{upgrade, upload};
use hadal_env::{Clock, Conn, Env, Net};
use hadal_failover::Command;
use hadal_proto::admin::{AdminProtocol, Request, Response};
use hadal_proto::client::{ClientCall, ClientProtocol};
use hadal_proto::datanode::{self, DatanodeProtocol};
use hadal_proto::ha::{HaProtocol, Health};
use hadal_proto::image::{self, ImageProtocol};
use hadal_proto::{FaultClass, Protocol, ProtocolId};
use hadal_quic::{
    AppendReceiver, CallRequests, CallStream, Incoming, ReadResponder, Relayed, Requests,
    Responder, accept,
};
use hadal_types::{HaState, Planted, Principal};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

/// Reads of one stream that are evaluated before other tasks run, which then send the answers. So a client that sends many
/// reads at once gets the first answers while the others are evaluated. Mutations have no such limit: the more of them share a
/// journal batch the better, since each batch costs a write on every JournalNode.
const READS_IN_A_ROW: usize = 16;

/// A stream that a peer opened, on its way to the shard of the namespace.
pub struct Arrival<C: Conn> {
    peer: Principal,
    origin: SocketAddr,
    stream: Stream<C>,
    /// Who accepted it, if that was not the shard of the namespace.
    by: Option<Arc<NetworkShard>>,
}

enum Stream<C: Conn> {
    Client(ClientCalls<C>),
    Datanode(Requests<DatanodeProtocol, C>),
    Admin(Requests<AdminProtocol, C>),
    Ha(Requests<HaProtocol, C>),
    Image(Requests<ImageProtocol, C>),
    ImageArrives(AppendReceiver<C>),
    ImageLeaves(ReadResponder<C>),
}

/// The calls of a client.
enum ClientCalls<C: Conn> {
    /// This thread reads them.
    Here(CallRequests<ClientProtocol, C>),
    /// A network shard reads them. It has also noted for the logs what each asks.
    Relayed(Relayed<(ClientCall, Box<OpenCall>)>),
}

impl<C: Conn> ClientCalls<C> {
    async fn next(
        &mut self,
        clock: &impl Clock,
        peer: &Principal,
        address: IpAddr,
    ) -> Option<(ClientCall, Box<OpenCall>)> {
        let requests = match self {
            Self::Here(requests) => requests,
            Self::Relayed(requests) => return requests.next().await,
        };
        loop {
            let request = requests.next().await?;
            if let Some(opened) = opened(clock, peer, address, request) {
                return Some(opened);
            }
        }
    }
}

/// A client's call and what its answer needs; `None` if it was refused.
fn opened(
    clock: &impl Clock,
    peer: &Principal,
    address: IpAddr,
    (mut call, responder): (ClientCall, Responder<ClientProtocol>),
) -> Option<(ClientCall, Box<OpenCall>)> {
    let open = OpenCall::new(clock, peer, address, &mut call, responder)?;
    Some((call, open))
}

/// Accepts connections and serves them on this shard.
pub(crate) async fn accept_connections<E: Env>(node: Rc<Node<E>>) {
    while let Some(conn) = node.env.net().accept().await {
        let node = Rc::clone(&node);
        node.env.clone().spawn("namenode connection", async move {
            while let Some(arrival) = next_arrival(&node.env, &conn, None).await {
                serve(&node, arrival);
            }
        });
    }
}

/// Serves the streams that other shards accepted, until all of those shards have ended.
pub(crate) async fn take_arrivals<E: Env>(
    node: &Rc<Node<E>>,
    arrivals: async_channel::Receiver<Arrival<NetConn<E>>>,
) {
    while let Ok(arrival) = arrivals.recv().await {
        serve(node, arrival);
    }
}

/// A network shard of a NameNode: accepts connections, decodes requests and sends answers. The shard of the namespace has
/// the other end of `arrivals` ([`crate::Threads::arrivals`]). `shard` is this one's number, from 1 on.
pub async fn receive<E: Env>(
    env: E,
    shard: u16,
    arrivals: async_channel::Sender<Arrival<NetConn<E>>>,
) {
    let shard = Arc::new(NetworkShard::new(shard));
    let sending = send_answers(env.clone(), Arc::clone(&shard));
    env.spawn("namenode answers of the namespace", sending);
    while let Some(conn) = env.net().accept().await {
        let (on, arrivals, by) = (env.clone(), arrivals.clone(), Arc::clone(&shard));
        env.spawn("namenode connection", async move {
            while let Some(arrival) = next_arrival(&on, &conn, Some(&by)).await {
                if Planted::LoseArrivals.is_on() && matches!(arrival.stream, Stream::Datanode(_)) {
                    continue;
                }
                if arrivals.send(arrival).await.is_err() {
                    return;
                }
            }
        });
    }
    shard.outbox.end();
}

/// Sends the answers that come from the shard of the namespace.
async fn send_answers<E: Env>(env: E, shard: Arc<NetworkShard>) {
    let mut answers = Vec::new();
    while shard.outbox.take(&mut answers).await {
        let sender = shard.sender.get();
        let sender = sender.expect("set before the first answer");
        // The senders of the streams run on this thread, after this task.
        for answered in answers.drain(..) {
            drop(sender.send(&env, answered));
        }
    }
}

/// The next stream of a connection; `None` when it has ended.
async fn next_arrival<E: Env>(
    env: &E,
    conn: &NetConn<E>,
    by: Option<&Arc<NetworkShard>>,
) -> Option<Arrival<NetConn<E>>> {
    loop {
        let incoming = match accept(conn).await {
            Ok(incoming) => incoming,
            Err(error) => {
                tracing::debug!("connection of {} ended: {error}", conn.peer());
                return None;
            }
        };
        let stream = match incoming {
            Incoming::Call(ProtocolId::Client, it) => {
                Stream::Client(client_requests(env, conn, it, by))
            }
            Incoming::Call(ProtocolId::Datanode, it) => Stream::Datanode(requests(env, it, by)),
            Incoming::Call(ProtocolId::Admin, it) => Stream::Admin(requests(env, it, by)),
            Incoming::Call(ProtocolId::Ha, it) => Stream::Ha(requests(env, it, by)),
            Incoming::Call(ProtocolId::Image, it) => Stream::Image(requests(env, it, by)),
            Incoming::Append(ProtocolId::Image, it) => Stream::ImageArrives(it),
            Incoming::Read(ProtocolId::Image, it) => Stream::ImageLeaves(it),
            other => {
                other.refuse(FaultClass::Unsupported);
                continue;
            }
        };
        return Some(Arrival {
            peer: conn.peer().clone(),
            origin: conn.remote_addr(),
            stream,
            by: by.cloned(),
        });
    }
}

/// The requests of a call stream, whose answers this shard sends.
fn requests<E: Env, P: Protocol>(
    env: &E,
    stream: CallStream<NetConn<E>>,
    by: Option<&Arc<NetworkShard>>,
) -> Requests<P, NetConn<E>> {
    let (requests, writer) = stream.split();
    env.spawn("namenode answers", writer);
    if by.is_none() {
        return Requests::Here(requests);
    }
    let (relayed, reading) = requests.relay();
    env.spawn("namenode requests", reading);
    Requests::Relayed(relayed)
}

/// As [`requests`], for clients.
fn client_requests<E: Env>(
    env: &E,
    conn: &NetConn<E>,
    stream: CallStream<NetConn<E>>,
    by: Option<&Arc<NetworkShard>>,
) -> ClientCalls<NetConn<E>> {
    let (requests, writer) = stream.split();
    env.spawn("namenode answers", writer);
    if by.is_none() {
        return ClientCalls::Here(requests);
    }
    let (clock, peer, address) = (env.clone(), conn.peer().clone(), conn.remote_addr().ip());
    let (relayed, reading) =
        requests.relay_as(move |request| opened(&clock, &peer, address, request));
    env.spawn("namenode requests", reading);
    ClientCalls::Relayed(relayed)
}

/// Serves a stream in a task of its own.
fn serve<E: Env>(node: &Rc<Node<E>>, arrival: Arrival<NetConn<E>>) {
    let Arrival {
        peer,
        origin,
        stream,
        by,
    } = arrival;
    let address = origin.ip();
    let (env, node) = (node.env.clone(), Rc::clone(node));
    let shard = by.map_or(0, |by| {
        node.calls.add_shard(&by, &node.edit_log.writer.outboxes);
        by.number
    });
    match stream {
        Stream::Client(requests) => {
            let calls = client_calls(node, peer, address, requests, shard);
            env.spawn("namenode client calls", calls);
        }
        Stream::Datanode(mut requests) => env.spawn("namenode datanode calls", async move {
            let count = node.calls.requests_of(shard);
            while let Some((request, responder)) = requests.next().await {
                count.set(count.get() + 1);
                let is_long = matches!(request, datanode::Request::BlockReport { .. });
                node.datanode_call(shard, &peer, origin, request, responder);
                if is_long {
                    // The next part may be there already, and everybody else waits while one is compared with the block map.
                    node.env.yield_now().await;
                }
            }
        }),
        Stream::Admin(mut requests) => env.spawn("namenode admin calls", async move {
            while let Some((request, responder)) = requests.next().await {
                node.log_operator(&peer, address, &request);
                admin_call(&node, shard, request, responder);
            }
        }),
        Stream::Ha(mut requests) => env.spawn("namenode peer calls", async move {
            while let Some((request, responder)) = requests.next().await {
                election::peer_call(&node, request, responder);
            }
        }),
        Stream::Image(mut requests) => env.spawn("namenode image calls", async move {
            while let Some((image::Request::Describe, responder)) = requests.next().await {
                responder.answer(node.describe());
            }
        }),
        Stream::ImageArrives(stream) => env.spawn("namenode image arrives", async move {
            let images = Rc::clone(&node.images);
            let received = upload::receive(images, stream, peer.role).await;
            let mut slot = node.namesystem.borrow_mut();
            if let Some((txid, namesystem)) = received.zip(slot.as_mut()) {
                namesystem.set_last_checkpoint(txid);
            }
        }),
        Stream::ImageLeaves(stream) => {
            let images = Rc::clone(&node.images);
            env.spawn("namenode image leaves", fetch::serve(images, stream));
        }
    }
}

async fn client_calls<E: Env>(
    node: Rc<Node<E>>,
    peer: Principal,
    address: IpAddr,
    mut requests: ClientCalls<NetConn<E>>,
    shard: u16,
) {
    let (env, count) = (&node.env, node.calls.requests_of(shard));
    let mut reads = 0;
    while let Some((call, open)) = requests.next(env, &peer, address).await {
        count.set(count.get() + 1);
        if let Some(audit) = &node.config.audit {
            audit.room().await;
        }
        groups::ensure_known(&node, open.user(), open.notes.arrived).await;
        node.calls.share.wait(env, open.user()).await;
        let read = !call.request.is_mutation();
        node.client_call(shard, call, open);
        reads = if read { reads + 1 } else { 0 };
        if reads == READS_IN_A_ROW {
            reads = 0;
            env.yield_now().await;
        }
    }
}

fn admin_call<E: Env>(
    node: &Rc<Node<E>>,
    shard: u16,
    request: Request,
    responder: Responder<AdminProtocol>,
) {
    match request {
        Request::SaveNamespace => {
            let saved = checkpoint::save_namespace(Rc::clone(node));
            node.env.spawn("namenode save", async move {
                responder.answer(saved.await.map(|txid| Response::AtTxid { txid }));
            });
        }
        Request::CheckHealth => {
            let Health {
                healthy, reason, ..
            } = node.health();
            responder.answer(Ok(Response::Health { healthy, reason }));
        }
        Request::Transition { to, force } => {
            let command = match to {
                HaState::Active => Command::TransitionToActive { force },
                HaState::Observer => Command::TransitionToObserver,
                _ => Command::TransitionToStandby,
            };
            election::command(node, command, Requester::Operator(responder));
        }
        Request::Failover {
            to, force_active, ..
        } => {
            let command = Command::FailoverTo {
                peer: to,
                force_active,
            };
            election::command(node, command, Requester::Operator(responder));
        }
        Request::RefreshNodes => responder.answer(node.refresh_nodes()),
        Request::RefreshUserToGroupsMappings => responder.answer(node.refresh_groups()),
        Request::RollingUpgrade { action } => upgrade::command(node, shard, action, responder),
        Request::MetaSave { file } => {
            let saved = metasave::run(Rc::clone(node), file);
            let answered = async move { responder.answer(saved.await) };
            node.env.spawn("namenode metasave", answered);
        }
        other => node.admin_call(shard, other, responder),
    }
}
