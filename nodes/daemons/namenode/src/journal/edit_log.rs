//! The journal as the thread of the namespace sees it: the writer, the members that it reads from, and how far this NameNode is.

use super::member::Member;
use super::shared_dir::SharedDirectory;
use super::writer::SharedWriter;
use crate::config::NamenodeConfig;
use hadal_env::{Env, Notify};
use hadal_proto::qjournal::{Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::writer::Jn;
use hadal_types::{Tick, TxId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The journal.
pub(crate) struct EditLog<E: Env> {
    /// Takes edits while this NameNode is active.
    pub(crate) writer: SharedWriter,
    /// The JournalNodes, or the shared directory, from which edits are read. The writer's thread has connections of its own.
    pub(crate) members: Vec<Member<E>>,
    names: Vec<String>,
    /// Members that hold another namespace than this NameNode: a sentence for each that says which.
    foreign: RefCell<BTreeMap<Jn, String>>,
    /// The JournalNodes that do not answer, while too many are silent for a majority.
    silent: RefCell<Option<Vec<String>>>,
    /// How many committed edits this standby knows of and has not applied, and since when there are any.
    behind: Cell<(u64, Option<Tick>)>,
    /// Where the present segment begins, while active.
    pub(crate) segment: Cell<TxId>,
    /// Wakes tasks that wait for edits to be committed, also when the tree with those edits was dropped.
    pub(crate) committed: Notify,
    /// How many tasks wait for that.
    watchers: Cell<usize>,
    /// How often the tree was dropped. Uncommitted edits are lost with it and other edits get their txids, so a txid is only
    /// meaningful together with this count.
    losses: Cell<u64>,
}

impl<E: Env> EditLog<E> {
    pub(crate) fn new(env: &E, config: &NamenodeConfig, writer: SharedWriter) -> Self {
        let names = config.journalnodes.iter();
        Self {
            writer,
            members: Member::all(env, config),
            names: names.map(|peer| peer.name.clone()).collect(),
            foreign: RefCell::default(),
            silent: RefCell::default(),
            behind: Cell::default(),
            segment: Cell::new(TxId(0)),
            committed: Notify::new(),
            watchers: Cell::new(0),
            losses: Cell::new(0),
        }
    }

    /// The directory, if that is the journal. It is written on this thread.
    pub(crate) fn directory(&self) -> Option<&Rc<SharedDirectory<E>>> {
        match &*self.members {
            [Member::Directory(directory)] => Some(directory),
            _ => None,
        }
    }

    /// Makes one call to a member.
    pub(crate) async fn ask(&self, jn: Jn, request: &Request) -> Result<Response, Fault> {
        self.members[jn].call(request).await
    }

    /// Notes whether a member holds another namespace, and which. Returns what is known of all of them if that is a majority.
    pub(crate) fn note_foreign(&self, jn: Jn, what: Option<String>) -> Option<String> {
        let mut foreign = self.foreign.borrow_mut();
        match what {
            Some(what) => drop(foreign.insert(jn, what)),
            None => drop(foreign.remove(&jn)),
        }
        let all: Vec<&str> = foreign.values().map(String::as_str).collect();
        (2 * all.len() > self.members.len()).then(|| all.join(", "))
    }

    /// Stops writing, at once.
    pub(crate) fn resign(&self) {
        self.writer.resign();
        self.members.iter().for_each(Member::release);
    }

    /// Notes which JournalNodes are silent while too few answer for a majority; `None` when a majority answers again.
    pub(crate) fn set_silent(&self, silent: Option<Vec<String>>) {
        *self.silent.borrow_mut() = silent;
    }

    /// The fault for calls that need the journal while no majority answers.
    pub(crate) fn unavailable(&self) -> Option<Fault> {
        let silent = self.silent.borrow();
        let silent = silent.as_ref()?;
        Some(no_majority(&silent.join(", ")))
    }

    /// The fault for mutations while no majority of JournalNodes is connected. They are refused before they are applied: reads that
    /// see an uncommitted edit wait until it is committed, and would now wait for ever.
    pub(crate) fn majority_lost(&self) -> Option<Fault> {
        let away = || {
            let members = self.names.iter().zip(&self.members);
            members.filter(|(_, member)| !member.is_connected())
        };
        let spare = (self.members.len() - 1) / 2;
        // Asked for each mutation, so the names are only collected when they are needed.
        if away().count() <= spare {
            return None;
        }
        let away: Vec<&str> = away().map(|(name, _)| name.as_str()).collect();
        Some(no_majority(&away.join(", ")))
    }

    /// Notes how many committed edits are not applied here yet.
    pub(crate) fn set_behind(&self, edits: u64, now: Tick) {
        let (_, since) = self.behind.get();
        let since = (edits > 0).then_some(since.unwrap_or(now));
        self.behind.set((edits, since));
    }

    /// How many committed edits this standby knows of and has not applied.
    pub(crate) fn behind_txids(&self) -> u64 {
        self.behind.get().0
    }

    /// For how many milliseconds there have been any.
    pub(crate) fn behind_ms(&self, now: Tick) -> u64 {
        let (_, since) = self.behind.get();
        since.map_or(0, |since| now.ms_since(since))
    }

    /// A task waits for edits to be committed.
    pub(crate) fn watch(&self) -> Watch<'_> {
        self.watchers.set(self.watchers.get() + 1);
        Watch(&self.watchers)
    }

    /// Whether a task waits for edits to be committed.
    pub(crate) fn is_watched(&self) -> bool {
        self.watchers.get() > 0
    }

    /// How often edits were dropped that may not be committed.
    pub(crate) fn losses(&self) -> u64 {
        self.losses.get()
    }

    /// The tree was dropped, with edits that may not be committed.
    pub(crate) fn note_loss(&self) {
        self.losses.set(self.losses.get() + 1);
        self.committed.notify();
    }
}

/// A task waits for edits to be committed: while this exists, the thread of the namespace is woken for that.
pub(crate) struct Watch<'a>(&'a Cell<usize>);

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

fn no_majority(silent: &str) -> Fault {
    let message = format!(
        "no majority of JournalNodes answers: waiting for {silent}; what was acknowledged is safe, writes go on by themselves when a majority is back"
    );
    Fault::new(FaultClass::JournalUnavailable, message)
}
