//! A common interface for calling and writing to journal members. A member is either a JournalNode
//! or a directory shared by all NameNodes.

use super::shared_dir::SharedDirectory;
use crate::config::{JournalnodePeer, NamenodeConfig};
use crate::connection::{self, Change, NetConn};
use bytes::Bytes;
use futures_util::future::{Either, select};
use hadal_env::{Conn, Env, Notify, within};
use hadal_proto::frame::{Ack, FrameKind};
use hadal_proto::qjournal::{JournalStream, QjournalProtocol, Request, Response, TracedHead};
use hadal_proto::{Fault, FaultClass, Protocol, admin, encode};
use hadal_qjournal::writer::BATCHES_MAX;
use hadal_quic::{AckReceiver, AppendSender, CallClient, CallError, open_append};
use hadal_types::FormatVersion;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;

/// The maximum number of batches and commit marks queued for one append stream. This covers the
/// writer's in-flight batches and a mark after each.
const WAITING_MAX: usize = 2 * BATCHES_MAX + 1;
/// How long a JournalNode may take to report its own problems.
const DIAGNOSE_TIMEOUT_MS: u64 = 1_000;

/// A location that stores the journal. Each thread that talks to a member has its own `Member`
/// value.
pub(crate) enum Member<E: Env> {
    /// One of several JournalNodes.
    Journalnode(Journalnode<E>),
    /// A directory shared by all NameNodes. When one is used, it is the only member. This process
    /// reads and writes it directly.
    Directory(Rc<SharedDirectory<E>>),
}

/// A JournalNode and the connection to it.
pub(crate) struct Journalnode<E: Env> {
    peer: JournalnodePeer,
    connected: RefCell<Option<Connected<E>>>,
}

type Connected<E> = (NetConn<E>, CallClient<QjournalProtocol>);

impl<E: Env> Member<E> {
    /// Creates the members listed in the configuration.
    pub(crate) fn all(env: &E, config: &NamenodeConfig) -> Vec<Self> {
        match SharedDirectory::of(env, config) {
            Some(directory) => vec![Self::Directory(Rc::new(directory))],
            None => Self::journalnodes(config.journalnodes.iter().cloned()),
        }
    }

    /// Creates members for these JournalNodes without connecting to them.
    pub(crate) fn journalnodes(peers: impl IntoIterator<Item = JournalnodePeer>) -> Vec<Self> {
        let journalnode = |peer| {
            Self::Journalnode(Journalnode {
                peer,
                connected: RefCell::new(None),
            })
        };
        peers.into_iter().map(journalnode).collect()
    }

    /// Returns whether the member can currently be called.
    pub(crate) fn is_connected(&self) -> bool {
        match self {
            Self::Journalnode(node) => node.connected.borrow().is_some(),
            // Any error surfaces when the directory is used.
            Self::Directory(_) => true,
        }
    }

    /// Returns the newest version that both sides support, if the member is a connected
    /// JournalNode.
    pub(crate) fn version(&self) -> Option<FormatVersion> {
        match self {
            Self::Journalnode(node) => {
                let connected = node.connected.borrow();
                connected.as_ref().map(|(conn, _)| conn.version())
            }
            Self::Directory(_) => None,
        }
    }

    /// Maintains a connection forever and calls `on_change` with each state change. A directory is
    /// always connected.
    pub(crate) async fn keep_connected(&self, env: &E, mut on_change: impl FnMut(Change<()>)) {
        let node = match self {
            Self::Journalnode(node) => node,
            Self::Directory(_) => return on_change(Change::Connected(())),
        };
        connection::keep(env, &node.peer, |change| {
            let (connected, change) = match change {
                Change::Connected(connected) => (Some(connected), Change::Connected(())),
                Change::Lost(error) => (None, Change::Lost(error)),
                Change::Unreachable(error) => (None, Change::Unreachable(error)),
            };
            *node.connected.borrow_mut() = connected;
            on_change(change);
        })
        .await;
    }

    /// Returns the reason this process cannot use the member, if that is known without a call. A
    /// JournalNode's health is inferred from its responses instead.
    pub(crate) fn trouble(&self) -> Option<String> {
        match self {
            Self::Journalnode(_) => None,
            Self::Directory(directory) => directory.trouble(),
        }
    }

    /// Asks a JournalNode whether its disk is stuck. Returns `false` if there is no answer.
    pub(crate) async fn reports_stuck_disk(&self, env: &E) -> bool {
        matches!(
            self.ask_admin(env, &admin::Request::Diagnose).await,
            Some(admin::Response::Diagnosis { diagnosis }) if !diagnosis.problems.is_empty()
        )
    }

    /// Asks a JournalNode whether its disk is nearly full. Returns `None` if there is no answer.
    pub(crate) async fn is_nearly_full(&self, env: &E) -> Option<bool> {
        match self.ask_admin(env, &admin::Request::JournalStats).await? {
            admin::Response::JournalStats { stats } => Some(stats.is_nearly_full),
            _ => None,
        }
    }

    async fn ask_admin(&self, env: &E, request: &admin::Request) -> Option<admin::Response> {
        let Self::Journalnode(node) = self else {
            return None;
        };
        let conn = node.connected.borrow().as_ref()?.0.clone();
        let call = CallClient::<admin::AdminProtocol>::call_once(&conn, request);
        within(env, DIAGNOSE_TIMEOUT_MS, call).await?.ok()
    }

    /// Releases the member after this NameNode stops writing. A directory is closed so that the
    /// next writer can use it. A JournalNode does not need to be notified.
    pub(crate) fn release(&self) {
        if let Self::Directory(directory) = self {
            directory.close();
        }
    }

    /// Makes one call.
    pub(crate) async fn call(&self, request: &Request) -> Result<Response, Fault> {
        let node = match self {
            Self::Journalnode(node) => node,
            Self::Directory(directory) => return directory.call(request).await,
        };
        let retry_fault = |reason: String| {
            let message = format!("JournalNode {}: {reason}", node.peer.name);
            Fault::new(FaultClass::Retry, message)
        };
        let client = node.connected.borrow().as_ref().map(|it| it.1.clone());
        let client = client.ok_or_else(|| retry_fault("not connected".into()))?;
        match client.call(request).await {
            Ok(response) => Ok(response),
            Err(CallError::Fault(fault)) => Err(fault),
            Err(error) => Err(retry_fault(error.to_string())),
        }
    }

    /// Writes batches until `batches` or the connection is closed, calling `on_ack` for each ack.
    /// Returns the reason it stopped.
    pub(crate) async fn write(
        &self,
        header: &JournalStream,
        batches: &Batches,
        mut on_ack: impl FnMut(&Ack),
    ) -> String {
        let node = match self {
            Self::Journalnode(node) => node,
            Self::Directory(directory) => {
                let mut sequence = 0;
                while let Some((TracedHead { head, .. }, records)) = batches.next().await {
                    sequence += 1;
                    let acks = directory.append(sequence, &head, records).await;
                    acks.iter().for_each(&mut on_ack);
                }
                return "closed".into();
            }
        };
        let conn = node.connected.borrow().as_ref().map(|it| it.0.clone());
        let Some(conn) = conn else {
            return "not connected".into();
        };
        let opened = open_append(&conn, QjournalProtocol::ID, header).await;
        let (mut sender, mut acks) = match opened {
            Ok(opened) => opened,
            Err(error) => return error.to_string(),
        };
        let sending = pin!(send(batches, &mut sender));
        let acking = pin!(read_acks(&mut acks, on_ack));
        match select(sending, acking).await {
            Either::Left((reason, _)) | Either::Right((reason, _)) => reason,
        }
    }
}

async fn send<C: Conn>(batches: &Batches, sender: &mut AppendSender<C>) -> String {
    while let Some((aux, records)) = batches.next().await {
        let offset = aux.head.first.0;
        let aux = encode(&aux, sender.version());
        let sent = sender
            .send(FrameKind::Data, 0, offset, aux, &mut [records])
            .await;
        if let Err(error) = sent {
            return error.to_string();
        }
    }
    sender.reset(0);
    "closed".into()
}

async fn read_acks<C: Conn>(acks: &mut AckReceiver<C>, mut on_ack: impl FnMut(&Ack)) -> String {
    loop {
        match acks.next().await {
            Ok(Some(ack)) => on_ack(&ack),
            Ok(None) => return "closed by the JournalNode".into(),
            Err(error) => return error.to_string(),
        }
    }
}

/// The batches and commit marks queued for one append stream. Consecutive marks are coalesced,
/// since the last one subsumes the others.
#[derive(Default)]
pub(crate) struct Batches {
    waiting: RefCell<VecDeque<(TracedHead, Bytes)>>,
    wake: Notify,
    closed: Cell<bool>,
}

impl Batches {
    /// Queues a batch or a commit mark for sending.
    pub(crate) fn push<E: Env>(&self, env: &E, head: TracedHead, records: Bytes) {
        let mut waiting = self.waiting.borrow_mut();
        let is_mark = |aux: &TracedHead| aux.head.count == 0;
        if is_mark(&head) && waiting.back().is_some_and(|(last, _)| is_mark(last)) {
            waiting.pop_back();
        }
        waiting.push_back((head, records));
        env.queue_length("batches for a JournalNode", waiting.len(), WAITING_MAX);
        self.wake.notify();
    }

    /// Ends the stream and discards anything still queued.
    pub(crate) fn close(&self) {
        self.closed.set(true);
        self.wake.notify();
    }

    /// Returns whether [`Self::close`] has been called.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Returns the next batch or mark, or `None` once the stream is closed.
    async fn next(&self) -> Option<(TracedHead, Bytes)> {
        loop {
            let mark = self.wake.mark();
            if self.closed.get() {
                return None;
            }
            let next = self.waiting.borrow_mut().pop_front();
            if next.is_some() {
                return next;
            }
            self.wake.changed(mark).await;
        }
    }
}
