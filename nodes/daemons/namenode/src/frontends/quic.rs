//! Accepts connections and serves their calls.

use super::client_calls::{ClientCalls, Opened};
use super::client_stream::ClientStream;
use super::local::{AdminCall, LocalCalls, StartFrontEnd, admin_queue};
use super::mailbox::{Batches, Mailbox};
use super::metasave;
use super::receive_window::ReceiveWindow;
use crate::audit::Origin;
use crate::calls::Published;
use crate::calls::accounts::{Accounts, Charge, Purpose};
use crate::calls::fair_share::WINDOW_US;
use crate::calls::log::ClientPeer;
use crate::calls::queues::{DatanodePeer, Queues};
use crate::calls::responses::{CompletedCall, NetworkShard};
use crate::checkpoint;
use crate::checkpoint::upgrade;
use crate::connection::NetConn;
use crate::election::active_role::Requester;
use crate::images::{fetch, upload};
use crate::node::takeover::take_over;
use crate::node::{Node, election};
use futures_util::future::{FutureExt, select};
use futures_util::stream::{self, StreamExt};
use hadal_admission::Service;
use hadal_env::{Conn, Env, Net};
use hadal_failover::Command;
use hadal_proto::admin::{AdminProtocol, Request, Response};
use hadal_proto::datanode::DatanodeProtocol;
use hadal_proto::ha::{self, HaProtocol};
use hadal_proto::image::{self, ImageProtocol};
use hadal_proto::{Fault, FaultClass, Protocol, ProtocolId};
use hadal_quic::{
    AppendReceiver, CallRequests, CallStream, Incoming, ReadResponder, Requests, Responder, code,
};
use hadal_types::{HaState, Planted, Principal, Role, TxId};
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The memory that a user is charged for a connection, and for each stream of client calls.
const CONNECTION_BYTES: usize = 34 << 10;
const STREAM_BYTES: usize = 8 << 10;
/// Pays for a superuser's connections beyond their share, which cannot make client calls.
const OPERATOR_USER: &str = "(operator)";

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
        /// Notifies the network shard that its calls are now being served.
        ready_tx: async_channel::Sender<Ready>,
    },
    /// Any other stream.
    Stream(Box<PeerStream<C>>),
}

/// What a shard needs from the namespace shard to serve connections.
#[derive(Clone)]
struct Ready {
    published: Arc<Published>,
    queues: Arc<Queues>,
    accounts: Arc<Accounts>,
}

impl Ready {
    fn of<E: Env>(node: &Node<E>) -> Self {
        Self {
            published: Arc::clone(&node.calls.published),
            queues: Arc::clone(&node.calls.queues),
            accounts: Arc::clone(&node.calls.accounts),
        }
    }

    /// Charges a user's connection or stream. Nodes and gateways pay nothing, and are never refused.
    fn connect(&self, peer: &Principal, bytes: usize) -> Result<Charge, Fault> {
        match peer.role {
            Role::Client | Role::Admin => self.accounts.of(&peer.name).connect(bytes),
            _ => Ok(self
                .accounts
                .of("(cluster)")
                .charge(Purpose::Connections, 0)),
        }
    }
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
            let on_other = async |stream| serve(&node, 0, stream);
            serve_connection(&node.env, &conn, 0, &mailbox, Ready::of(&node), on_other).await;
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
    let ready = Ready::of(node);
    start(LocalCalls::new(
        mailbox,
        admin,
        ready.accounts,
        ready.published,
    ));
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
                node.calls
                    .share
                    .add_shard(source.number, node.env.parallelism());
                // This fails only if the shard has stopped.
                let _ = ready_tx.try_send(Ready::of(node));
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
    let (ready_tx, ready_rx) = async_channel::bounded::<Ready>(1);
    let ready = async move { ready_rx.recv().await.ok() }.shared();
    if let Some(start) = front_end {
        let (mailbox, ready) = (Rc::clone(&mailbox), ready.clone());
        env.spawn("namenode front end", async move {
            if let Some(ready) = ready.await {
                start(LocalCalls::new(
                    mailbox,
                    admin,
                    ready.accounts,
                    ready.published,
                ));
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
    mailbox: &Rc<Mailbox<Opened>>,
    shard: &Arc<NetworkShard>,
    arrivals: &async_channel::Sender<Arrival<NetConn<E>>>,
    ready: impl Future<Output = Option<Ready>>,
) {
    let Some(ready) = ready.await else { return };
    let on_other = async |stream| {
        let (source, payload) = (Arc::clone(shard), ArrivalPayload::Stream(Box::new(stream)));
        // The caller notices if the namespace has stopped.
        drop(arrivals.send(Arrival { source, payload }).await);
    };
    serve_connection(env, conn, shard.number, mailbox, ready, on_other).await;
}

/// Sends the responses produced by the namespace shard.
async fn send_responses<E: Env>(env: E, shard: Arc<NetworkShard>) {
    let (mut responses, mut work_us) = (Vec::new(), 0);
    while shard.outbox.take(&mut responses).await {
        let sender = shard.sender.get();
        let sender = sender.expect("the sender is set before the first response");
        // Waking the stream writers right away is cheap, because they run on this thread and only
        // after this task yields.
        for answered in responses.drain(..) {
            if let CompletedCall::Client(open, _) = &answered {
                work_us += open.charge.in_transit_us();
            }
            drop(sender.send(&env, answered));
        }
        // The namespace refills the window as fast as it empties. Without a yield, this thread
        // would send dozens of listings before it polls its sockets again.
        if work_us >= WINDOW_US / 2 {
            work_us = 0;
            env.yield_now().await;
        }
    }
}

/// The shard that reads from a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadBy {
    Namespace,
    NetworkShard,
}

/// Serves the streams of clients and DataNodes until the connection closes, and passes all other
/// streams to `on_other`.
async fn serve_connection<E: Env>(
    env: &E,
    conn: &NetConn<E>,
    shard: u16,
    mailbox: &Rc<Mailbox<Opened>>,
    ready: Ready,
    on_other: impl AsyncFn(PeerStream<NetConn<E>>),
) {
    // The first stream is reserved too, or a burst of connections would leave none of them a stream.
    let (mut charge, refusal) = match ready.connect(conn.peer(), CONNECTION_BYTES + STREAM_BYTES) {
        Ok(charge) => (charge, None),
        // A job that runs as the superuser must not lock out `status`, `top` and `share`.
        Err(fault) if conn.peer().role == Role::Admin => {
            match ready.accounts.of(OPERATOR_USER).connect(CONNECTION_BYTES) {
                Ok(charge) => (charge, Some(fault.message)),
                Err(_) => return conn.close(code::CLOSED, &fault.message),
            }
        }
        Err(fault) => return conn.close(code::CLOSED, &fault.message),
    };
    let growth = charge.account().charge(Purpose::Connections, 0);
    let window = Rc::new(ReceiveWindow::new(conn.clone(), env.now(), growth));
    let source = match shard {
        0 => ReadBy::Namespace,
        _ => ReadBy::NetworkShard,
    };
    let openings = stream::unfold((), move |()| async move {
        let accepted = conn.accept().await;
        if let Err(error) = &accepted {
            tracing::debug!("connection from {} closed: {error}", conn.peer());
        }
        Some((Box::pin(hadal_quic::admit(conn, accepted.ok()?)), ()))
    });
    // A later stream can fill a user's small window before an earlier one has sent its prelude. The
    // transport limits the number of streams. Those of a DataNode must stay in order.
    let at_once = match conn.peer().role {
        Role::Client | Role::Admin => usize::MAX,
        _ => 1,
    };
    let mut streams = pin!(openings.buffer_unordered(at_once));
    while let Some(incoming) = streams.next().await {
        let Some(incoming) = incoming else { continue };
        let (peer, origin) = (conn.peer().clone(), conn.remote_addr());
        let audit_origin = if conn.peer_used_kerberos() {
            Origin::Kerberos(origin.ip())
        } else {
            Origin::Certificate(origin.ip())
        };
        let stream = match incoming {
            Incoming::Call(ProtocolId::Client, it) => {
                if let Some(message) = &refusal {
                    return conn.close(code::CLOSED, message);
                }
                let admitted = if charge.bytes(Purpose::Connections) > CONNECTION_BYTES {
                    charge.set(Purpose::Connections, CONNECTION_BYTES);
                    Ok(charge.account().charge(Purpose::Connections, STREAM_BYTES))
                } else {
                    ready.connect(&peer, STREAM_BYTES)
                };
                match admitted {
                    Ok(charge) => {
                        let peer = ClientPeer::with_origin(peer, audit_origin);
                        let accounts = Arc::clone(&ready.accounts);
                        let (mailbox, window) = (Rc::clone(mailbox), Rc::clone(&window));
                        ClientStream::start(env, it, peer, charge, accounts, mailbox, window);
                    }
                    Err(fault) => Incoming::Call(ProtocolId::Client, it).refuse(fault.class),
                }
                continue;
            }
            Incoming::Call(ProtocolId::Datanode, it) => {
                let requests = split(env, it);
                if shard == 0 || !Planted::LoseArrivals.is_on() {
                    post_datanode_calls(env, conn, shard, requests, Arc::clone(&ready.queues));
                }
                continue;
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
        on_other(PeerStream {
            peer,
            address: origin.ip(),
            audit_origin,
            stream,
        })
        .await;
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
            let windows = node.top_users();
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
