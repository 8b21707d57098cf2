//! Writes the journal: carries the writer's calls and batches to the JournalNodes and their answers back, and keeps its timers.
//!
//! Runs on a thread of its own where there is one. Then framing, encryption and acknowledgements of edits take no time from the
//! namespace, which hears of the result only.

use super::member::{Batches, Member};
use super::shared_dir::SharedDirectory;
use super::writer::{EVENTS_MAX, SharedWriter};
use crate::config::JournalnodePeer;
use crate::connection::Change;
use crate::election::controller::SharedController;
use bytes::Bytes;
use futures_util::future::select;
use hadal_env::Env;
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{Call, JournalStream, Request, TracedHead};
use hadal_qjournal::writer::{Jn, Output, RequestId, StreamId, Writer};
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;

/// Longest sleep, so that a missed wake-up delays the journal and never stops it.
const SLEEP_MS: u64 = 1_000;

/// Writes the journal of a NameNode. Made with the node; runs on whatever thread [`JournalKeeper::run`] is called.
pub struct JournalKeeper {
    pub(crate) journal: SharedWriter,
    pub(crate) controller: SharedController,
    pub(crate) journalnodes: Vec<JournalnodePeer>,
}

/// A [`JournalKeeper`] at work: what its tasks share.
struct Running<E: Env> {
    env: E,
    journal: SharedWriter,
    controller: SharedController,
    links: Vec<Link<E>>,
}

/// One member of the journal, and the append stream to it.
struct Link<E: Env> {
    name: String,
    member: Member<E>,
    stream: RefCell<Option<(StreamId, Rc<Batches>)>>,
}

impl JournalKeeper {
    /// Writes to JournalNodes for as long as it is polled.
    pub async fn run<E: Env>(self, env: E) {
        let members = Member::journalnodes(self.journalnodes.iter().cloned());
        self.write_to(env, members).await;
    }

    /// As [`JournalKeeper::run`], into the directory that is the journal. It belongs to the thread of the namespace, which reads
    /// there.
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
        let keeper = Rc::new(Running {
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
            if journal
                .read(Writer::poll_timeout)
                .is_some_and(|at| at <= now)
            {
                journal.tell(|writer| writer.handle_timeout(now));
            }
            journal.send_edits(now);
            while let Some(output) = journal.next_output() {
                carry_out(&keeper, output);
            }
            env.queue_length(
                "events of the journal writer",
                journal.events_waiting(),
                EVENTS_MAX,
            );
            let latest = now.after_ms(SLEEP_MS);
            let due = journal.read(Writer::poll_timeout).unwrap_or(latest);
            let told = pin!(journal.keeper.changed(mark));
            select(told, pin!(env.sleep_until(due.min(latest)))).await;
        }
    }
}

fn carry_out<E: Env>(keeper: &Rc<Running<E>>, output: Output) {
    match output {
        Output::Call { jn, id, request } => {
            if let Call::NewEpoch { epoch, .. } = &request.call {
                // From the first claim message on, renewals of the lease carry the proposed epoch: a JournalNode refuses those with
                // an epoch below its promise.
                let mut controller = keeper.controller.tell();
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
            keeper.links[jn].push(&keeper.env, stream, TracedHead { head, traces }, records);
        }
        Output::CloseStream { jn, stream } => keeper.links[jn].close_stream(stream),
        Output::Event(event) => unreachable!("events are for the role loop: {event:?}"),
    }
}

impl<E: Env> Link<E> {
    /// Sends a batch. If its stream is gone, the batch is dropped: the writer counts it as not sent.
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

/// Keeps a connection to member `jn`, for ever. It logs no failures: [`crate::links`] connects to the same JournalNodes, and does.
async fn connect<E: Env>(keeper: Rc<Running<E>>, jn: Jn) {
    let Running { env, journal, .. } = &*keeper;
    let link = &keeper.links[jn];
    let on_change = |change| match change {
        Change::Connected(()) => journal.tell(|writer| writer.handle_connected(env.now(), jn)),
        Change::Lost(_) => {
            if let Some((_, batches)) = link.stream.borrow_mut().take() {
                batches.close();
            }
            journal.tell(|writer| writer.handle_disconnected(env.now(), jn));
        }
        Change::Unreachable(_) => {}
    };
    link.member.keep_connected(env, on_change).await;
}

/// Carries out one call of the writer and hands it the outcome.
async fn call<E: Env>(keeper: Rc<Running<E>>, jn: Jn, id: RequestId, request: Request) {
    let outcome = keeper.links[jn].member.call(&request).await;
    let now = keeper.env.now();
    let journal = &keeper.journal;
    journal.tell(|writer| writer.handle_reply(now, jn, id, outcome));
}

/// Opens the writer's append stream and feeds it until it ends.
fn open_stream<E: Env>(keeper: &Rc<Running<E>>, jn: Jn, stream: StreamId, header: JournalStream) {
    let batches = Rc::new(Batches::default());
    let new = (stream, Rc::clone(&batches));
    if let Some((_, old)) = keeper.links[jn].stream.borrow_mut().replace(new) {
        old.close();
    }
    let keeper = Rc::clone(keeper);
    let env = keeper.env.clone();
    env.spawn("namenode journal stream", async move {
        let (link, journal) = (&keeper.links[jn], &keeper.journal);
        let acknowledged = |ack: &Ack| {
            let now = keeper.env.now();
            journal.tell(|writer| writer.handle_ack(now, jn, stream, ack));
        };
        let reason = link.member.write(&header, &batches, acknowledged).await;
        if !batches.is_closed() {
            tracing::debug!("stream to {}: {reason}", link.name);
        }
        let now = keeper.env.now();
        journal.tell(|writer| writer.handle_stream_closed(now, jn, stream));
    });
}
