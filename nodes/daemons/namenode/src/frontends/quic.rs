//! Accepts connections and serves their calls.

use super::client_calls::{ClientCalls, ClientStream, Opened};
use super::local::{AdminCall, LocalCalls, StartFrontEnd, admin_queue};
use super::mailbox::{Batches, Mailbox};
use super::metasave;
use crate::audit::Origin;
use crate::calls::log::ClientPeer;
use crate::calls::queues::{DatanodePeer, Queues};
use crate::calls::responses::NetworkShard;
use crate::checkpoint;
use crate::checkpoint::upgrade;
use crate::connection::NetConn;
use crate::election::active_role::Requester;
use crate::images::{fetch, upload};
use crate::node::takeover::take_over;
use crate::node::{Node, election};
use futures_util::future::{FutureExt, select};
use hadal_admission::Service;
use hadal_env::{Conn, Env, Net};
use hadal_failover::Command;
use hadal_proto::admin::{AdminProtocol, Request, Response};
use hadal_proto::datanode::DatanodeProtocol;
use hadal_proto::ha::{self, HaProtocol};
use hadal_proto::image::{self, ImageProtocol};
use hadal_proto::{Fault, FaultClass, Protocol, ProtocolId};
use hadal_quic::{
    AppendReceiver, CallRequests, CallStream, Incoming, ReadResponder, Requests, Responder, accept,
    code,
};
use hadal_types::{HaState, Planted, Principal, Role, TxId};
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A mailbox or stream that a network shard hands to the namespace shard.
pub struct Arrival<C: Conn> {
    source: Arc<NetworkShard>,
    payload: ArrivalPayload<C>,
}

enum ArrivalPayload<C: Conn> {
    /// The mailbox for the calls of all the shard's clients. This is sent once, before anything
    /// else.
    Mailbox {
        batches: Batches<Opened>,
        admin_calls: async_channel::Receiver<AdminCall>,
        /// Notifies the network shard that its calls are now being served, and passes it the
        /// counter for [`LocalCalls::tokens_cancelled`] and the queues for DataNodes.
        ready_tx: async_channel::Sender<Ready>,
    },
    /// Any other stream.
    Stream(Box<PeerStream<C>>),
}

type Ready = (Arc<AtomicU64>, Arc<Queues>);

/// A stream that a peer opened.
enum Accepted<C: Conn> {
    Client(ClientStream<C>),
    Datanode(CallRequests<DatanodeProtocol, C>),
    Other(Box<PeerStream<C>>),
}

/// A stream from another NameNode or an operator.
struct PeerStream<C: Conn> {
    peer: Principal,
    address: IpAddr,
    audit_origin: Origin<'static>,
    stream: Stream<C>,
}

enum Stream<C: Conn> {
    Admin(Requests<AdminProtocol, C>),
    Ha(Requests<HaProtocol, C>),
    Image(Requests<ImageProtocol, C>),
    ImageUpload(AppendReceiver<C>),
    ImageDownload(ReadResponder<C>),
}

/// Accepts connections and serves them on this shard.
pub(crate) async fn accept_connections<E: Env>(clients: &Rc<ClientCalls<E>>) {
    let node = &clients.node;
    while let Some(conn) = node.env.net().accept().await {
        let (node, mailbox) = (Rc::clone(node), Rc::clone(&clients.mailbox));
        node.env.clone().spawn("namenode connection", async move {
            while let Some(accepted) = next_stream(&node.env, &conn, ReadBy::Namespace).await {
                match accepted {
                    Accepted::Client(stream) => {
                        let posting = stream.post(node.env.clone(), mailbox.poster());
                        node.env.spawn("namenode requests", posting);
                    }
                    Accepted::Datanode(requests) => {
                        let queues = Arc::clone(&node.calls.queues);
                        post_datanode_calls(&node.env, &conn, 0, requests, queues);
                    }
                    Accepted::Other(stream) => serve(&node, 0, *stream),
                }
            }
        });
    }
}

fn post_datanode_calls<E: Env>(
    env: &E,
    conn: &NetConn<E>,
    shard: u16,
    mut requests: CallRequests<DatanodeProtocol, NetConn<E>>,
    queues: Arc<Queues>,
) {
    let peer = DatanodePeer {
        principal: conn.peer().clone(),
        origin: conn.remote_addr(),
        shard,
    };
    env.spawn("namenode requests", async move {
        queues.post(peer, async || requests.next().await).await;
    });
}

/// Starts a front end on the namespace shard.
pub(crate) fn start_front_end<E: Env>(clients: &Rc<ClientCalls<E>>, start: StartFrontEnd) {
    let (node, mailbox) = (&clients.node, Rc::clone(&clients.mailbox));
    let (admin, admin_calls) = admin_queue();
    serve_admin_calls(node, 0, admin_calls);
    let tokens_cancelled = Arc::clone(&node.calls.tokens_cancelled);
    start(LocalCalls::new(mailbox, admin, tokens_cancelled));
}

fn serve_admin_calls<E: Env>(
    node: &Rc<Node<E>>,
    shard: u16,
    admin_calls: async_channel::Receiver<AdminCall>,
) {
    let serving = Rc::clone(node);
    node.env.spawn("namenode admin calls", async move {
        while let Ok((request, responder)) = admin_calls.recv().await {
            admin_call(&serving, shard, request, responder);
        }
    });
}

/// Serves the streams accepted by other shards, until all of those shards have stopped.
pub(crate) async fn take_arrivals<E: Env>(
    clients: &Rc<ClientCalls<E>>,
    arrivals: async_channel::Receiver<Arrival<NetConn<E>>>,
) {
    let node = &clients.node;
    while let Ok(Arrival { source, payload }) = arrivals.recv().await {
        match payload {
            ArrivalPayload::Mailbox {
                batches,
                admin_calls,
                ready_tx,
            } => {
                node.calls
                    .add_shard(&source, &node.edit_log.writer.outboxes);
                let calls = Rc::clone(clients).serve_posted(source.number, batches);
                node.env.spawn("namenode client calls", calls);
                serve_admin_calls(node, source.number, admin_calls);
                let tokens_cancelled = Arc::clone(&node.calls.tokens_cancelled);
                // This fails only if the shard has stopped.
                let _ = ready_tx.try_send((tokens_cancelled, Arc::clone(&node.calls.queues)));
            }
            ArrivalPayload::Stream(stream) => serve(node, source.number, *stream),
        }
    }
}

/// Runs one of a NameNode's network shards, which accepts connections, decodes requests, and sends
/// responses. The namespace shard holds the other end of `arrivals` ([`crate::Threads::arrivals`]).
/// `shard` is this shard's number, starting at 1.
pub async fn receive<E: Env>(
    env: E,
    shard: u16,
    arrivals: async_channel::Sender<Arrival<NetConn<E>>>,
    front_end: Option<StartFrontEnd>,
) {
    let shard = Arc::new(NetworkShard::new(shard));
    let sending = send_responses(env.clone(), Arc::clone(&shard));
    env.spawn("namenode answers of the namespace", sending);
    env.spawn("namenode lag", watch_lag(env.clone(), Arc::clone(&shard)));
    let (mailbox, batches, forwarder) = Mailbox::new();
    env.spawn("namenode mailbox", forwarder);
    let (mailbox, source) = (Rc::new(mailbox), Arc::clone(&shard));
    let (admin, admin_calls) = admin_queue();
    let (ready_tx, ready_rx) = async_channel::bounded(1);
    let ready = async move { ready_rx.recv().await.ok() }.shared();
    if let Some(start) = front_end {
        let (mailbox, ready) = (Rc::clone(&mailbox), ready.clone());
        env.spawn("namenode front end", async move {
            if let Some((tokens_cancelled, _)) = ready.await {
                start(LocalCalls::new(mailbox, admin, tokens_cancelled));
            }
        });
    }
    let mailbox_arrival = Arrival {
        source: Arc::clone(&source),
        payload: ArrivalPayload::Mailbox {
            batches,
            admin_calls,
            ready_tx,
        },
    };
    if arrivals.send(mailbox_arrival).await.is_err() {
        return shard.outbox.end();
    }
    while let Some(conn) = env.net().accept().await {
        let (task_env, mailbox) = (env.clone(), Rc::clone(&mailbox));
        let (arrivals, source, ready) = (arrivals.clone(), Arc::clone(&source), ready.clone());
        env.spawn("namenode connection", async move {
            let relaying = pin!(relay_streams(
                &task_env, &conn, &mailbox, &source, &arrivals, ready
            ));
            // Close the connection if the `arrivals` channel closes, which means that the namespace
            // has stopped. Waiting for the mailbox to close is not enough. If the namespace never
            // received the mailbox, the mailbox stays open inside the channel, and calls posted to
            // it would never be answered.
            select(relaying, pin!(arrivals.closed())).await;
            if arrivals.is_closed() {
                conn.close(code::CLOSED, "the NameNode has stopped");
            }
        });
    }
    shard.outbox.end();
}

/// Tells the health checks when this network shard is overloaded.
async fn watch_lag<E: Env>(env: E, shard: Arc<NetworkShard>) {
    loop {
        let is_late = election::lags_during_interval(&env, env.now()).await;
        shard.has_lagged.fetch_or(is_late, Ordering::Relaxed);
    }
}

/// Relays a connection's streams from a network shard to the namespace.
async fn relay_streams<E: Env>(
    env: &E,
    conn: &NetConn<E>,
    mailbox: &Mailbox<Opened>,
    shard: &Arc<NetworkShard>,
    arrivals: &async_channel::Sender<Arrival<NetConn<E>>>,
    ready: impl Future<Output = Option<Ready>> + Clone,
) {
    while let Some(accepted) = next_stream(env, conn, ReadBy::NetworkShard).await {
        let other = match accepted {
            Accepted::Client(stream) => {
                let posting = stream.post(env.clone(), mailbox.poster());
                env.spawn("namenode requests", posting);
                continue;
            }
            Accepted::Datanode(requests) => {
                if !Planted::LoseArrivals.is_on()
                    && let Some((_, queues)) = ready.clone().await
                {
                    post_datanode_calls(env, conn, shard.number, requests, queues);
                }
                continue;
            }
            Accepted::Other(other) => other,
        };
        let (source, payload) = (Arc::clone(shard), ArrivalPayload::Stream(other));
        if arrivals.send(Arrival { source, payload }).await.is_err() {
            return;
        }
    }
}

/// Sends the responses produced by the namespace shard.
async fn send_responses<E: Env>(env: E, shard: Arc<NetworkShard>) {
    let mut responses = Vec::new();
    while shard.outbox.take(&mut responses).await {
        let sender = shard.sender.get();
        let sender = sender.expect("the sender is set before the first response");
        // Waking the stream writers right away is cheap, because they run on this thread and only
        // after this task yields.
        for answered in responses.drain(..) {
            drop(sender.send(&env, answered));
        }
    }
}

/// The shard that reads from a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadBy {
    Namespace,
    NetworkShard,
}

/// Returns the connection's next stream, or `None` once the connection is closed.
async fn next_stream<E: Env>(
    env: &E,
    conn: &NetConn<E>,
    source: ReadBy,
) -> Option<Accepted<NetConn<E>>> {
    loop {
        let incoming = match accept(conn).await {
            Ok(incoming) => incoming,
            Err(error) => {
                tracing::debug!("connection from {} closed: {error}", conn.peer());
                return None;
            }
        };
        let (peer, origin) = (conn.peer().clone(), conn.remote_addr());
        let audit_origin = if conn.peer_used_kerberos() {
            Origin::Kerberos(origin.ip())
        } else {
            Origin::Certificate(origin.ip())
        };
        let stream = match incoming {
            Incoming::Call(ProtocolId::Client, it) => {
                return Some(Accepted::Client(ClientStream {
                    peer: ClientPeer::with_origin(peer, audit_origin),
                    requests: split(env, it),
                }));
            }
            Incoming::Call(ProtocolId::Datanode, it) => {
                return Some(Accepted::Datanode(split(env, it)));
            }
            Incoming::Call(ProtocolId::Admin, it) => Stream::Admin(requests(env, it, source)),
            Incoming::Call(ProtocolId::Ha, it) => Stream::Ha(requests(env, it, source)),
            Incoming::Call(ProtocolId::Image, it) => Stream::Image(requests(env, it, source)),
            Incoming::Append(ProtocolId::Image, it) => Stream::ImageUpload(it),
            Incoming::Read(ProtocolId::Image, it) => Stream::ImageDownload(it),
            other => {
                other.refuse(FaultClass::Unsupported);
                continue;
            }
        };
        return Some(Accepted::Other(Box::new(PeerStream {
            peer,
            address: origin.ip(),
            audit_origin,
            stream,
        })));
    }
}

/// Returns the requests on a call stream, and spawns the task that sends its responses on this
/// shard.
fn split<E: Env, P: Protocol>(
    env: &E,
    stream: CallStream<NetConn<E>>,
) -> CallRequests<P, NetConn<E>> {
    let (requests, writer) = stream.split();
    env.spawn("namenode answers", writer);
    requests
}

/// Like [`split`], but makes the requests available to the namespace shard.
fn requests<E: Env, P: Protocol>(
    env: &E,
    stream: CallStream<NetConn<E>>,
    source: ReadBy,
) -> Requests<P, NetConn<E>> {
    let requests = split(env, stream);
    if source == ReadBy::Namespace {
        return Requests::Local(requests);
    }
    let (relayed, reading) = requests.relay();
    env.spawn("namenode requests", reading);
    Requests::Relayed(relayed)
}

/// Serves a stream in its own task. `shard` is the shard that accepted it.
fn serve<E: Env>(node: &Rc<Node<E>>, shard: u16, stream: PeerStream<NetConn<E>>) {
    let PeerStream {
        peer,
        address,
        audit_origin,
        stream,
    } = stream;
    let (env, node) = (node.env.clone(), Rc::clone(node));
    match stream {
        Stream::Admin(mut requests) => env.spawn("namenode admin calls", async move {
            while let Some((request, responder)) = requests.next().await {
                let services = Service::of_command(Role::Namenode, &request);
                let admitted = admit(&node, services, &peer, address).await;
                if let Err(fault) = admitted.and(request.authorize(&peer)) {
                    responder.answer(Err(fault));
                    continue;
                }
                node.log_operator(&peer, audit_origin, &request);
                admin_call(&node, shard, request, responder);
            }
        }),
        Stream::Ha(mut requests) => env.spawn("namenode peer calls", async move {
            while let Some((request, responder)) = requests.next().await {
                let services: &[Service] = match request {
                    ha::Request::GetHealth => &[Service::Ha],
                    _ => &[Service::Ha, Service::Zkfc],
                };
                match admit(&node, services, &peer, address).await {
                    Ok(()) => election::peer_call(&node, request, responder),
                    Err(fault) => responder.answer(Err(fault)),
                }
            }
        }),
        Stream::Image(mut requests) => env.spawn("namenode image calls", async move {
            while let Some((image::Request::Describe, responder)) = requests.next().await {
                responder.answer(node.describe());
            }
        }),
        Stream::ImageUpload(stream) => env.spawn("namenode image arrives", async move {
            let images = Rc::clone(&node.images);
            let is_pending = node.upgrade.snapshot.borrow().is_some();
            let txid_max = match node.namesystem.borrow().as_ref().filter(|_| !is_pending) {
                Some(active) if active.state() == HaState::Active => TxId(u64::MAX),
                // Any edit that it has yet to replay may start a rolling upgrade.
                Some(follower) => follower.committed(),
                None => TxId(0),
            };
            let received = upload::receive(images, stream, peer.role, txid_max).await;
            let mut slot = node.namesystem.borrow_mut();
            if let Some((txid, namesystem)) = received.zip(slot.as_mut()) {
                namesystem.set_last_checkpoint(txid);
            }
        }),
        Stream::ImageDownload(stream) => env.spawn("namenode image leaves", async move {
            if let Err(fault) = admit(&node, &[Service::Client], &peer, address).await {
                return stream.refuse(fault).await;
            }
            // A NameNode needs no image, because it can replay the journal instead.
            if peer.role == Role::Admin
                && let Err(fault) = checkpoint::ensure_image(&node).await
            {
                return stream.refuse(fault).await;
            }
            fetch::serve(Rc::clone(&node.images), stream).await;
        }),
    }
}

async fn admit<E: Env>(
    node: &Node<E>,
    services: &[Service],
    peer: &Principal,
    address: IpAddr,
) -> Result<(), Fault> {
    let acls = &node.config.service_acls;
    acls.check_peer(&node.env, services, peer, address).await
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
            let reason = node.diagnosis().summary();
            responder.answer(Ok(Response::Health {
                healthy: reason.is_none(),
                reason: reason.unwrap_or_default(),
            }));
        }
        Request::Diagnose => {
            let diagnosis = node.diagnosis();
            responder.answer(Ok(Response::Diagnosis { diagnosis }));
        }
        Request::Transition { to, force } => {
            let command = match to {
                HaState::Active => Command::TransitionToActive { force },
                HaState::Observer => Command::TransitionToObserver,
                _ => Command::TransitionToStandby,
            };
            election::command(node, command, Requester::Operator(responder));
        }
        Request::Failover { to, .. } if to == node.config.name => {
            let outcome = take_over(Rc::clone(node));
            node.env.spawn("namenode takeover", async move {
                responder.answer(outcome.await.map(|()| Response::Done));
            });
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
        Request::RefreshNodes => {
            let task_node = Rc::clone(node);
            let refreshed = async move { responder.answer(task_node.refresh_nodes().await) };
            node.env.spawn("namenode refresh", refreshed);
        }
        Request::Top => node.report_usage(responder),
        Request::TopUsers => {
            let windows = node.calls.top_users.borrow_mut().report(node.env.now());
            responder.answer(Ok(Response::TopUsers { windows }));
        }
        Request::RefreshUserToGroupsMappings => {
            let task_node = Rc::clone(node);
            let refreshed = async move { responder.answer(task_node.refresh_groups().await) };
            node.env.spawn("namenode refresh", refreshed);
        }
        Request::RefreshServiceAcl => {
            let task_node = Rc::clone(node);
            node.env.spawn("namenode refresh", async move {
                let outcome = task_node.refresh_service_acls().await;
                responder.answer(outcome.map(|()| Response::Done));
            });
        }
        Request::RefreshProxyUsers => {
            let (env, rules) = (node.env.clone(), Arc::clone(&node.config.proxy_users));
            node.env.spawn("namenode refresh", async move {
                responder.answer(rules.reload(&env).await.map(|()| Response::Done));
            });
        }
        Request::RollingUpgrade { action } => upgrade::command(node, shard, action, responder),
        Request::MetaSave { file } => {
            let saved = metasave::run(Rc::clone(node), file);
            let answered = async move { responder.answer(saved.await) };
            node.env.spawn("namenode metasave", answered);
        }
        Request::DatanodeReport
        | Request::ListNodes
        | Request::GetBlocks { .. }
        | Request::CheckStop { .. } => node.queue_admin_call(shard, request, responder),
        other => node.admin_call(shard, other, responder),
    }
}
