//! Delivers client calls to the namespace. A call may have to wait for room in the audit log, for
//! its user's groups, or for that user's fair share of time. A waiting call only blocks later calls
//! on the same stream.

use super::mailbox::{Batches, Mailbox, Posted, Poster, StreamNumber};
use crate::calls::groups;
use crate::calls::log::ClientPeer;
use crate::calls::open_call::OpenCall;
use crate::node::Node;
use futures_util::FutureExt;
use hadal_env::{Clock, Conn, Env, Notify};
use hadal_proto::client::{ClientCall, ClientProtocol, ProxiedUser, Request};
use hadal_quic::CallRequests;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// The number of consecutive reads from one stream to evaluate before yielding to the tasks that
/// send responses. A client that pipelines many reads thus gets the first responses while the rest
/// are being evaluated. Mutations have no such limit, because they benefit from large batches: each
/// journal batch costs a write on every JournalNode.
const CONSECUTIVE_READS_MAX: usize = 16;
/// The number of calls that a network shard posts from one stream before yielding to its other
/// streams.
const CONSECUTIVE_POSTS_MAX: usize = 64;
/// The longest time for which waiting calls are served to make up for the thread's other work.
const TIME_SLICE_MAX: Duration = Duration::from_millis(8);

/// A call and the state needed to respond to it.
pub(crate) type Opened = (ClientCall, Box<OpenCall>);

/// A client's stream of calls.
pub(crate) struct ClientStream<C: Conn> {
    pub(crate) peer: ClientPeer,
    pub(crate) requests: CallRequests<ClientProtocol, C>,
}

impl<C: Conn> ClientStream<C> {
    /// Returns the next call that is not rejected outright, or `None` when the stream ends.
    async fn next(&mut self, clock: &impl Clock) -> Option<Opened> {
        loop {
            let (call, responder) = self.requests.next().await?;
            let open = OpenCall::new(clock, &self.peer, &call, responder);
            if let Some(open) = open {
                return Some((call, open));
            }
        }
    }

    /// Reads calls and posts them to the namespace.
    pub(crate) async fn post(mut self, env: impl Env, mut poster: Poster<Opened>) {
        loop {
            for _ in 0..CONSECUTIVE_POSTS_MAX {
                let Some(opened) = self.next(&env).await else {
                    return;
                };
                if !poster.post(opened, self.requests.take_read_bytes()).await {
                    return;
                }
            }
            env.yield_now().await;
        }
    }
}

/// Counts consecutive reads on a stream.
#[derive(Clone, Copy, Default)]
struct Reads(usize);

impl Reads {
    fn count(&mut self, call: &ClientCall) {
        let is_read = !call.request.is_mutation();
        self.0 = if is_read { self.0 + 1 } else { 0 };
    }

    fn at_limit(self) -> bool {
        self.0 == CONSECUTIVE_READS_MAX
    }
}

/// Returns whether a call can run now.
fn has_turn<E: Env>(node: &Node<E>, (call, open): &Opened) -> bool {
    let audit = node.config.audit.as_ref();
    audit.is_none_or(|audit| audit.has_room())
        && node.calls.groups.are_fresh(open.user(), open.notes.arrived)
        && node.explained_user(&call.request, open).is_none()
        && node.calls.share.has_turn(open.user())
}

/// Waits for everything that a call needs, except for its user's share of time.
async fn admit<E: Env>(node: Rc<Node<E>>, posted: Posted<Opened>) -> Posted<Opened> {
    let (call, open) = &posted.call;
    // Clients and load balancers find the active NameNode with this call, and it is not audited.
    if let Some(audit) = &node.config.audit
        && !matches!(call.request, Request::GetServiceState)
    {
        audit.room().await;
    }
    let requester = call.proxied.as_ref().map(ProxiedUser::requester);
    groups::ensure_known(
        &node.env,
        &node.calls.groups,
        open.user(),
        requester.as_deref().unwrap_or(open.user()),
        open.notes.arrived,
    )
    .await;
    if let Some(user) = node.explained_user(&call.request, open) {
        let (cache, arrived) = (&node.calls.groups, open.notes.arrived);
        groups::ensure_known(&node.env, cache, user, open.user(), arrived).await;
    }
    if let Some(until) = node.calls.share.take_pause(open.user()) {
        node.env.sleep_until(until).await;
    }
    posted
}

/// A shard's number, and one of its streams.
type StreamId = (u16, StreamNumber);

/// The oldest waiting call of a stream.
struct Head {
    shard: u16,
    posted: Posted<Opened>,
    /// Whether [`admit`] has finished for the call.
    is_admitted: bool,
}

/// Serves the calls of all clients. Calls that have to wait for their share take turns by user,
/// and then by stream. They have no tasks, so a round costs the same however many are waiting.
pub(crate) struct ClientCalls<E: Env> {
    pub(crate) node: Rc<Node<E>>,
    /// For the clients that this shard accepts itself. All front ends share it, because stream
    /// numbers are unique only within a mailbox.
    pub(crate) mailbox: Rc<Mailbox<Opened>>,
    /// For each stream that has a [`Head`], the calls behind it. The limit on a stream's
    /// outstanding calls also bounds its backlog.
    backlogs: RefCell<BTreeMap<StreamId, VecDeque<Posted<Opened>>>>,
    /// The heads by user, except for those that are waiting in [`admit`].
    heads: RefCell<BTreeMap<String, VecDeque<Head>>>,
    /// The users in `heads`, in the order of their next turns.
    users: RefCell<VecDeque<String>>,
    user_added: Notify,
}

impl<E: Env> ClientCalls<E> {
    pub(crate) fn start(node: &Rc<Node<E>>) -> Rc<Self> {
        let (mailbox, batches, forwarder) = Mailbox::new();
        let clients = Rc::new(Self {
            node: Rc::clone(node),
            mailbox: Rc::new(mailbox),
            backlogs: RefCell::default(),
            heads: RefCell::default(),
            users: RefCell::default(),
            user_added: Notify::new(),
        });
        let serving = Rc::clone(&clients).serve_waiting();
        node.env.spawn("namenode waiting client calls", serving);
        node.env.spawn("namenode mailbox", forwarder);
        let calls = Rc::clone(&clients).serve_posted(0, batches);
        node.env.spawn("namenode client calls", calls);
        clients
    }

    /// Serves the calls posted by the given shard.
    ///
    /// This drains the mailbox without yielding, and sets aside any call that has to wait. As a
    /// result, no matter how many calls one user has in the mailbox, other callers wait no longer
    /// than that user's fair share of time.
    pub(crate) async fn serve_posted(self: Rc<Self>, shard: u16, batches: Batches<Opened>) {
        let (node, count) = (&self.node, self.node.calls.requests_of(shard));
        while let Ok(first) = batches.recv().await {
            let queued_batches = (0..batches.len()).map_while(|_| batches.try_recv().ok());
            let (mut last, mut reads) = (None, Reads::default());
            for posted in std::iter::once(first).chain(queued_batches).flatten() {
                count.set(count.get() + 1);
                let (stream, open) = ((shard, posted.stream), &posted.call.1);
                if last.replace(stream) != Some(stream) {
                    reads = Reads::default();
                }
                if let Some(backlog) = self.backlogs.borrow_mut().get_mut(&stream) {
                    backlog.push_back(posted);
                    continue;
                }
                let is_user_waiting = self.heads.borrow().contains_key(open.user());
                if reads.at_limit() || is_user_waiting || !has_turn(node, &posted.call) {
                    self.backlogs.borrow_mut().insert(stream, VecDeque::new());
                    self.queue(shard, posted, false);
                    continue;
                }
                let (call, open) = posted.call;
                reads.count(&call);
                node.client_call(shard, call, open);
            }
            if !batches.is_empty() {
                // Yield, or responses would be delayed for as long as this shard keeps posting.
                node.env.yield_now().await;
            }
        }
    }

    fn queue(&self, shard: u16, posted: Posted<Opened>, is_admitted: bool) {
        let (mut heads, user) = (self.heads.borrow_mut(), posted.call.1.user());
        let heads = match heads.get_mut(user) {
            Some(heads) => heads,
            None => {
                self.users.borrow_mut().push_back(user.to_owned());
                self.user_added.notify();
                heads.entry(user.to_owned()).or_default()
            }
        };
        heads.push_back(Head {
            shard,
            posted,
            is_admitted,
        });
    }

    async fn serve_waiting(self: Rc<Self>) {
        let env = &self.node.env;
        loop {
            if self.users.borrow().is_empty() {
                self.user_added.changed(self.user_added.mark()).await;
            }
            let yielded = env.now();
            env.yield_now().await;
            // A round is much shorter than a step of background work. Clients get as much time as
            // the other tasks just took, or they would get only a sliver of a busy thread.
            let now = env.now();
            let end = now + now.since(yielded).min(TIME_SLICE_MAX);
            self.serve_round();
            while env.now() < end && !self.users.borrow().is_empty() {
                self.serve_round();
            }
        }
    }

    /// Gives each waiting stream at most one turn.
    fn serve_round(self: &Rc<Self>) {
        let share = &self.node.calls.share;
        share.begin_round(self.node.env.now());
        let users = self.users.borrow().len();
        for _ in (0..users).take_while(|_| !share.is_round_over()) {
            let user = self.users.borrow_mut().pop_front().expect("counted above");
            let next = || self.heads.borrow_mut().get_mut(&user)?.pop_front();
            let streams = self.heads.borrow()[&user].len();
            for _ in (0..streams).take_while(|_| !share.is_share_exhausted(&user)) {
                self.serve_stream(next().expect("counted above"));
            }
            if self.heads.borrow()[&user].is_empty() {
                self.heads.borrow_mut().remove(&user);
            } else {
                self.users.borrow_mut().push_back(user);
            }
        }
    }

    /// Serves a stream's calls until one of them has to wait.
    fn serve_stream(self: &Rc<Self>, head: Head) {
        let (node, shard, mut posted) = (&self.node, head.shard, head.posted);
        let (stream, mut reads) = ((shard, posted.stream), Reads::default());
        let mut is_admitted = head.is_admitted;
        loop {
            if !std::mem::take(&mut is_admitted) && !has_turn(node, &posted.call) {
                // Usually, this only has to start a refresh of the user's groups.
                let mut admission = Box::pin(admit(Rc::clone(node), posted));
                let Some(admitted) = admission.as_mut().now_or_never() else {
                    let clients = Rc::clone(self);
                    let waiting = async move { clients.queue(shard, admission.await, true) };
                    return node.env.spawn("namenode calls that wait", waiting);
                };
                posted = admitted;
            }
            let (call, open) = posted.call;
            reads.count(&call);
            node.client_call(shard, call, open);
            drop(posted.receipt);
            let mut backlogs = self.backlogs.borrow_mut();
            let Some(next) = backlogs.get_mut(&stream).and_then(VecDeque::pop_front) else {
                backlogs.remove(&stream);
                return;
            };
            if reads.at_limit() || node.calls.share.is_share_exhausted(next.call.1.user()) {
                return self.queue(shard, next, false);
            }
            posted = next;
        }
    }
}
