//! The calls of clients on their way to the namespace. Each may have to wait: for room in the audit log, for the groups of its user,
//! and for that user's share of the time. Then the later calls of its stream wait behind it, and no others.

use super::mailbox::{Batches, Posted, Poster, StreamNumber};
use crate::calls::groups;
use crate::calls::log::ClientPeer;
use crate::calls::open_call::OpenCall;
use crate::node::Node;
use hadal_env::{Clock, Conn, Env};
use hadal_proto::client::{ClientCall, ClientProtocol};
use hadal_quic::CallRequests;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// Reads of one stream that are evaluated before other tasks run, which then send the answers. So a client that sends many
/// reads at once gets the first answers while the others are evaluated. Mutations have no such limit: the more of them share a
/// journal batch the better, since each batch costs a write on every JournalNode.
const READS_IN_A_ROW: usize = 16;
/// Calls of one stream that a network shard posts before its other streams have their turn.
const POSTS_IN_A_ROW: usize = 64;

/// A call, and what its answer needs.
pub(crate) type Opened = (ClientCall, Box<OpenCall>);

/// A client's stream of calls.
pub(crate) struct ClientStream<C: Conn> {
    pub(crate) peer: ClientPeer,
    pub(crate) requests: CallRequests<ClientProtocol, C>,
}

impl<C: Conn> ClientStream<C> {
    /// The next call that is not refused at once; `None` when the stream has ended.
    async fn next(&mut self, clock: &impl Clock) -> Option<Opened> {
        loop {
            let (call, responder) = self.requests.next().await?;
            let open = OpenCall::new(clock, &self.peer, &call, responder);
            if let Some(open) = open {
                return Some((call, open));
            }
        }
    }

    /// Reads the calls on a network shard, and posts them to the namespace.
    pub(crate) async fn post(mut self, env: impl Env, mut poster: Poster<Opened>) {
        loop {
            for _ in 0..POSTS_IN_A_ROW {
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

    /// Reads and serves the calls on the only shard.
    pub(crate) async fn serve<E: Env>(mut self, node: Rc<Node<E>>) {
        let (count, mut reads) = (node.calls.requests_of(0), Reads::default());
        while let Some((call, open)) = self.next(&node.env).await {
            count.set(count.get() + 1);
            if !has_turn(&node, &open) {
                wait_for_turn(&node, &open).await;
            }
            reads.count(&call);
            node.client_call(0, call, open);
            reads.give_way(&node.env).await;
        }
    }
}

/// Counts the reads of a stream in a row.
#[derive(Clone, Copy, Default)]
struct Reads(usize);

impl Reads {
    fn count(&mut self, call: &ClientCall) {
        let is_read = !call.request.is_mutation();
        self.0 = if is_read { self.0 + 1 } else { 0 };
    }

    fn are_enough(self) -> bool {
        self.0 == READS_IN_A_ROW
    }

    /// Lets other tasks run if there were [`READS_IN_A_ROW`].
    async fn give_way(&mut self, env: &impl Env) {
        if self.are_enough() {
            self.0 = 0;
            env.yield_now().await;
        }
    }
}

/// Whether [`wait_for_turn`] has nothing to do.
fn has_turn<E: Env>(node: &Node<E>, open: &OpenCall) -> bool {
    let audit = node.config.audit.as_ref();
    audit.is_none_or(|audit| audit.has_room())
        && node.calls.groups.are_fresh(open.user(), open.notes.arrived)
        && node.calls.share.has_turn(open.user())
}

async fn wait_for_turn<E: Env>(node: &Rc<Node<E>>, open: &OpenCall) {
    if let Some(audit) = &node.config.audit {
        audit.room().await;
    }
    groups::ensure_known(
        &node.env,
        &node.calls.groups,
        open.user(),
        open.notes.arrived,
    )
    .await;
    node.calls.share.wait(&node.env, open.user()).await;
}

/// The calls that wait, by stream. A stream is here for as long as a task works off its calls. Their number is bounded like that of
/// all unanswered calls of a stream.
type Backlogs = Rc<RefCell<BTreeMap<StreamNumber, VecDeque<Posted<Opened>>>>>;

/// Serves the calls that the network shard with this number posts.
///
/// It empties the mailbox without giving way, and leaves each call that must wait to another task. So nobody waits behind more of
/// another user's calls than that user's share allows, however many there are in the mailbox.
pub(crate) async fn serve_posted<E: Env>(node: Rc<Node<E>>, shard: u16, batches: Batches<Opened>) {
    let (count, backlogs) = (node.calls.requests_of(shard), Backlogs::default());
    while let Ok(first) = batches.recv().await {
        let more = (0..batches.len()).map_while(|_| batches.try_recv().ok());
        let (mut last, mut reads) = (None, Reads::default());
        for posted in std::iter::once(first).chain(more).flatten() {
            count.set(count.get() + 1);
            let stream = posted.stream;
            if last.replace(stream) != Some(stream) {
                reads = Reads::default();
            }
            if let Some(backlog) = backlogs.borrow_mut().get_mut(&stream) {
                backlog.push_back(posted);
                continue;
            }
            if reads.are_enough() || !has_turn(&node, &posted.call.1) {
                backlogs.borrow_mut().insert(stream, [posted].into());
                let task = work_off(Rc::clone(&node), shard, Rc::clone(&backlogs), stream, reads);
                node.env.spawn("namenode calls that wait", task);
                continue;
            }
            let (call, open) = posted.call;
            reads.count(&call);
            node.client_call(shard, call, open);
        }
        if !batches.is_empty() {
            // Otherwise the answers would wait for as long as this shard has calls.
            node.env.yield_now().await;
        }
    }
}

/// Serves the calls of a stream, each in its turn, until none is left. `reads` are those that it has just had.
async fn work_off<E: Env>(
    node: Rc<Node<E>>,
    shard: u16,
    backlogs: Backlogs,
    stream: StreamNumber,
    mut reads: Reads,
) {
    let next = || backlogs.borrow_mut().get_mut(&stream)?.pop_front();
    while let Some(Posted { call, receipt, .. }) = next() {
        let (call, open) = call;
        reads.give_way(&node.env).await;
        wait_for_turn(&node, &open).await;
        reads.count(&call);
        node.client_call(shard, call, open);
        drop(receipt);
    }
    backlogs.borrow_mut().remove(&stream);
}
