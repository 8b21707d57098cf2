//! Writes the journal by relaying the writer's calls and batches to the JournalNodes, passing their
//! responses back, and running the writer's timers.
//!
//! This runs on a dedicated thread when one is available. Framing, encrypting, and acknowledging
//! edits then take no time away from the namespace, which only sees the result.

use super::member::{Batches, Member};
use super::shared_dir::SharedDirectory;
use super::writer::{EVENTS_MAX, SharedWriter};
use crate::config::JournalnodePeer;
use crate::connection::Change;
use crate::election::controller::SharedController;
use bytes::Bytes;
use hadal_env::{Env, next_turn};
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{Call, JournalStream, Request, TracedHead};
use hadal_qjournal::writer::{Jn, Output, RequestId, StreamId, Writer};
use hadal_types::{Tick, TxId};
use std::cell::RefCell;
use std::rc::Rc;

/// The maximum sleep time, so that a missed wakeup delays the journal but never stalls it.
const SLEEP_MS: u64 = 1_000;

/// Writes a NameNode's journal. The keeper is created with the node and runs on whichever thread
/// calls [`JournalKeeper::run`].
pub struct JournalKeeper {
    pub(crate) journal: SharedWriter,
    /// `None` for a [`crate::StandaloneJournal`], which holds no lease.
    pub(crate) controller: Option<SharedController>,
    pub(crate) journalnodes: Vec<JournalnodePeer>,
}

/// State shared by the tasks of a running [`JournalKeeper`].
struct KeeperState<E: Env> {
    env: E,
    journal: SharedWriter,
    controller: Option<SharedController>,
    links: Vec<Link<E>>,
}

/// A journal member and its append stream.
struct Link<E: Env> {
    name: String,
    member: Member<E>,
    stream: RefCell<Option<(StreamId, Rc<Batches>)>>,
}

impl JournalKeeper {
    /// Writes to the JournalNodes for as long as the future is polled.
    pub async fn run<E: Env>(self, env: E) {
        let members = Member::journalnodes(self.journalnodes.iter().cloned());
        self.write_to(env, members).await;
    }

    /// Like [`JournalKeeper::run`], but writes to a shared directory. The directory belongs to the
    /// namespace thread, which also reads from it.
    pub(crate) async fn run_in<E: Env>(self, env: E, directory: Rc<SharedDirectory<E>>) {
        self.write_to(env, vec![Member::Directory(directory)]).await;
    }

    async fn write_to<E: Env>(self, env: E, members: Vec<Member<E>>) {
        let links = self.journalnodes.into_iter().zip(members);
        let links = links.map(|(peer, member)| Link {
            name: peer.name,
            member,
            stream: RefCell::new(None),
        });
        let keeper = Rc::new(KeeperState {
            env: env.clone(),
            journal: self.journal,
            controller: self.controller,
            links: links.collect(),
        });
        let journal = &keeper.journal;
        for jn in 0..keeper.links.len() {
            env.spawn("namenode journal link", connect(Rc::clone(&keeper), jn));
        }
        loop {
            let mark = journal.keeper.mark();
            let now = env.now();
            let due = advance(journal, now);
            while let Some(output) = journal.next_output() {
                execute(&keeper, output);
            }
            env.queue_length(
                "events of the journal writer",
                journal.events_waiting(),
                EVENTS_MAX,
            );
            next_turn(&env, due, journal.keeper.changed(mark)).await;
        }
    }
}

/// Passes waiting edits to the writer and runs its timers. Returns when to call again.
pub(super) fn advance(journal: &SharedWriter, now: Tick) -> Tick {
    // Edits go first, and timers wait for a batch that is briefly held back. The batch
    // carries the commit mark, which would otherwise take a message to each JournalNode.
    let held_until = journal.send_edits(now);
    if held_until.is_none()
        && journal
            .read(Writer::poll_timeout)
            .is_some_and(|at| at <= now)
    {
        journal.update(|writer| writer.handle_timeout(now));
    }
    let due = held_until.or_else(|| journal.read(Writer::poll_timeout));
    due.unwrap_or(Tick::NEVER).min(now.after_ms(SLEEP_MS))
}

fn execute<E: Env>(keeper: &Rc<KeeperState<E>>, output: Output) {
    match output {
        Output::Call { jn, id, request } => {
            if let Call::NewEpoch { epoch, .. } = &request.call
                && let Some(controller) = &keeper.controller
            {
                // A JournalNode rejects lease renewals whose epoch is below its promised epoch, so
                // renewals must carry the proposed epoch as soon as the first `NewEpoch` call is
                // sent.
                let mut controller = controller.update();
                controller.handle_claiming(keeper.env.now(), *epoch);
            }
            let call = call(Rc::clone(keeper), jn, id, request);
            keeper.env.spawn("namenode journal call", call);
        }
        Output::OpenStream { jn, stream, header } => open_stream(keeper, jn, stream, header),
        Output::Batch {
            jn,
            stream,
            head,
            records,
        } => {
            let traces = keeper.journal.traces_of(&head);
            if head.count > 0 {
                keeper
                    .journal
                    .latency
                    .handle_sent(keeper.env.now(), jn, head.last());
            }
            keeper.links[jn].push(&keeper.env, stream, TracedHead { head, traces }, records);
        }
        Output::CloseStream { jn, stream } => keeper.links[jn].close_stream(stream),
        Output::Event(event) => unreachable!("events go to the role loop: {event:?}"),
    }
}

impl<E: Env> Link<E> {
    /// Sends a batch. If its stream no longer exists, the batch is dropped and the writer treats it
    /// as unsent.
    fn push(&self, env: &E, stream: StreamId, head: TracedHead, records: Bytes) {
        if let Some((current, batches)) = &*self.stream.borrow()
            && *current == stream
        {
            batches.push(env, head, records);
        }
    }

    fn close_stream(&self, stream: StreamId) {
        let mut slot = self.stream.borrow_mut();
        if let Some((_, batches)) = slot.take_if(|(current, _)| *current == stream) {
            batches.close();
        }
    }
}

/// Maintains a connection to member `jn` forever. Failures are not logged here, because
/// [`crate::role::links`] connects to the same JournalNodes and logs them.
async fn connect<E: Env>(keeper: Rc<KeeperState<E>>, jn: Jn) {
    let KeeperState { env, journal, .. } = &*keeper;
    let link = &keeper.links[jn];
    let on_change = |change| match change {
        Change::Connected(()) => journal.update(|writer| writer.handle_connected(env.now(), jn)),
        Change::Lost(_) => {
            if let Some((_, batches)) = link.stream.borrow_mut().take() {
                batches.close();
            }
            journal.update(|writer| writer.handle_disconnected(env.now(), jn));
        }
        Change::Unreachable(_) => {}
    };
    link.member.keep_connected(env, on_change).await;
}

/// Makes a call for the writer and passes the outcome back to it.
async fn call<E: Env>(keeper: Rc<KeeperState<E>>, jn: Jn, id: RequestId, request: Request) {
    let outcome = keeper.links[jn].member.call(&request).await;
    let now = keeper.env.now();
    let journal = &keeper.journal;
    journal.update(|writer| writer.handle_reply(now, jn, id, outcome));
}

/// Opens the writer's append stream and sends batches on it until it ends.
fn open_stream<E: Env>(
    keeper: &Rc<KeeperState<E>>,
    jn: Jn,
    stream: StreamId,
    header: JournalStream,
) {
    keeper.journal.latency.handle_new_stream(jn);
    let batches = Rc::new(Batches::default());
    let new = (stream, Rc::clone(&batches));
    if let Some((_, old)) = keeper.links[jn].stream.borrow_mut().replace(new) {
        old.close();
    }
    let keeper = Rc::clone(keeper);
    let env = keeper.env.clone();
    env.spawn("namenode journal stream", async move {
        let (link, journal) = (&keeper.links[jn], &keeper.journal);
        let on_ack = |ack: &Ack| {
            let now = keeper.env.now();
            journal.update(|writer| writer.handle_ack(now, jn, stream, ack));
            journal.latency.handle_ack(now, jn, TxId(ack.offset));
        };
        let reason = link.member.write(&header, &batches, on_ack).await;
        if !batches.is_closed() {
            tracing::debug!("stream to {}: {reason}", link.name);
        }
        let now = keeper.env.now();
        journal.update(|writer| writer.handle_stream_closed(now, jn, stream));
    });
}
