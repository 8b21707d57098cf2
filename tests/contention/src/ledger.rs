//! Records the clients' operations and their results, and checks them for consistency.

use crate::content;
use crate::operation_mix::OperationMix;
use crate::reading::{FailedReading, Reading};
use hadal_types::InodeId;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::rc::Rc;

/// How many events are kept, and how many are printed with a violation.
const HISTORY_MAX: usize = 400;
const PRINTED_MAX: usize = 24;

/// A ledger shared by all clients in a run. The clients run on a single thread.
pub type SharedLedger = Rc<RefCell<Ledger>>;

/// A logical timestamp. If one event ended before another began, the earlier event has the smaller
/// moment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Moment(u64);

impl Moment {
    const NEVER: Self = Self(u64::MAX);
}

/// Identifies an instance of the client library.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientNumber(pub(crate) usize);

/// Identifies a write session, which is one opening of a file for writing. Every mark that the
/// session writes contains this number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SessionNumber(pub(crate) u32);

impl fmt::Display for SessionNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "writer {}", self.0)
    }
}

/// The guarantee that was violated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ViolationKind {
    /// A reader saw bytes from another file, or bytes that were never written at that offset.
    WrongBytes,
    /// Acknowledged bytes are missing even though the file was not truncated or removed.
    LostBytes,
    /// An existing file cannot be read.
    Unreadable,
    /// A live writer lost its lease, or a dead writer's lease is blocking other clients.
    Lease,
    /// A call failed with an error that the caller cannot act on.
    Error,
}

/// The outcome of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The call took effect.
    Done,
    /// The call was rejected and changed nothing.
    Refused,
    /// The call may have taken effect, or may still take effect later.
    Unknown,
}

/// An acknowledged flush or close.
#[derive(Clone, Copy, Debug)]
struct Ack {
    /// The file length that the acknowledgment covers.
    upto: u64,
    started: Moment,
    ended: Moment,
}

/// A write session: one opening of a file for writing.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) client: ClientNumber,
    /// The file being written. If an external program is the writer, this is `None` until a reader
    /// sees the session's bytes.
    pub(crate) inode: Option<InodeId>,
    /// The length of the file when it was opened.
    pub(crate) start: u64,
    /// The offset up to which bytes have been passed to the client library.
    pub(crate) written_to: u64,
    acks: Vec<Ack>,
    /// When the call that opened the file started.
    pub(crate) opened: Moment,
    /// When the program released the stream, as a moment and as wall-clock time in ms.
    pub(crate) released: Option<(Moment, u64)>,
}

/// The interval during which a path-based call may have taken effect. The affected file is unknown,
/// because the path may have referred to different files over time.
#[derive(Clone, Copy, Debug)]
struct Effect {
    started: Moment,
    /// The call cannot take effect after this moment. Set to the minimum moment if the call had no
    /// effect at all.
    until: Moment,
}

impl Effect {
    fn end(&mut self, outcome: Outcome, now: Moment) {
        self.until = match outcome {
            Outcome::Done => now,
            Outcome::Refused => Moment::default(),
            Outcome::Unknown => Moment::NEVER,
        };
    }
}

/// A call that truncates a file.
#[derive(Clone, Copy, Debug)]
struct Truncation {
    effect: Effect,
    length: u64,
}

type OnViolation = Box<dyn Fn(ViolationKind, &str)>;

/// The ledger for one run. See the crate documentation for what it checks.
pub struct Ledger {
    pub(crate) operation_mix: OperationMix,
    moment: u64,
    clients: usize,
    sessions: Vec<Session>,
    sessions_by_inode: BTreeMap<InodeId, Vec<SessionNumber>>,
    /// The latest moment at which each file is known to have existed. This is the start of the last
    /// call that observed the file.
    seen: BTreeMap<InodeId, Moment>,
    /// When each file was first observed. This is the end of the call, because the file may have
    /// been created while the call was in progress.
    first_seen: BTreeMap<InodeId, Moment>,
    /// Calls that remove whichever file is at a given path.
    removals: Vec<Effect>,
    /// Files that were deliberately removed by inode.
    removed: BTreeSet<InodeId>,
    /// Sessions that created a file and then discarded it, each with the last moment at which the
    /// discard may have taken effect.
    discarded: BTreeMap<SessionNumber, Moment>,
    truncations: Vec<Truncation>,
    /// Calls that recover a lease from a file's writer.
    recoveries: Vec<Effect>,
    /// Calls that open a file for writing, along with the clients that made them.
    openings: Vec<(ClientNumber, Effect)>,
    /// When each client was last paused or cut off from the cluster.
    pub(crate) disturbed: BTreeMap<ClientNumber, Moment>,
    /// When a NameNode last started.
    namenode_started: Moment,
    /// When a NameNode last started, as wall-clock time in ms. A NameNode treats all leases as
    /// renewed at startup.
    pub(crate) leases_renewed_ms: u64,
    pub(crate) failed_readings: Vec<FailedReading>,
    history: VecDeque<String>,
    on_violation: OnViolation,
    counts: BTreeMap<&'static str, u64>,
}

impl Ledger {
    /// Creates an empty ledger. `on_violation` is called with the kind and description of each
    /// violation.
    #[must_use]
    pub fn shared(
        operation_mix: OperationMix,
        on_violation: impl Fn(ViolationKind, &str) + 'static,
    ) -> SharedLedger {
        Rc::new(RefCell::new(Self {
            operation_mix,
            moment: 0,
            clients: 0,
            sessions: Vec::new(),
            sessions_by_inode: BTreeMap::new(),
            seen: BTreeMap::new(),
            first_seen: BTreeMap::new(),
            removals: Vec::new(),
            removed: BTreeSet::new(),
            discarded: BTreeMap::new(),
            truncations: Vec::new(),
            recoveries: Vec::new(),
            openings: Vec::new(),
            disturbed: BTreeMap::new(),
            namenode_started: Moment::default(),
            leases_renewed_ms: 0,
            failed_readings: Vec::new(),
            history: VecDeque::new(),
            on_violation: Box::new(on_violation),
            counts: BTreeMap::new(),
        }))
    }

    /// Advances the logical clock and returns the new moment.
    pub fn now(&mut self) -> Moment {
        self.moment += 1;
        Moment(self.moment)
    }

    /// Returns named counters for the operations performed and observed.
    #[must_use]
    pub fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.counts
    }

    pub(crate) fn count(&mut self, name: &'static str, by: u64) {
        *self.counts.entry(name).or_default() += by;
    }

    pub(crate) fn count_reading(&mut self, length: u64) {
        self.count("files read", 1);
        self.count("bytes read", length);
    }

    /// Records an event, so that it can be printed with a violation.
    pub fn note(&mut self, line: String) {
        tracing::info!("{line}");
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back(line);
    }

    /// Reports a violation, along with the recorded events that mention the path `subject`.
    pub(crate) fn violation(&self, violation: ViolationKind, subject: &str, message: &str) {
        let subject = self.history.iter().filter(|line| line.contains(subject));
        let related: Vec<&str> = subject.map(String::as_str).collect();
        let last = related[related.len().saturating_sub(PRINTED_MAX)..].join("\n  ");
        (self.on_violation)(
            violation,
            &format!("{message}; preceding events:\n  {last}"),
        );
    }

    /// Registers an instance of the client library.
    pub fn client(&mut self) -> ClientNumber {
        self.clients += 1;
        ClientNumber(self.clients)
    }

    /// Records that a client was killed, which ends all of its streams.
    pub fn client_ended(&mut self, client: ClientNumber, wall_ms: u64) {
        let now = self.now();
        let all_sessions = self.sessions.iter_mut();
        for session in all_sessions.filter(|it| it.client == client && it.released.is_none()) {
            session.released = Some((now, wall_ms));
        }
        self.note(format!("client {} was killed", client.0));
    }

    /// Records that a client was paused, partitioned from the NameNode or killed, so other clients
    /// may have taken over its files.
    pub fn client_stopped(&mut self, client: ClientNumber) {
        let now = self.now();
        self.disturbed.insert(client, now);
        self.note(format!("client {} was stopped", client.0));
    }

    /// Records that a NameNode has started, which renews all leases.
    pub fn namenode_started(&mut self, wall_ms: u64) {
        self.namenode_started = self.now();
        self.leases_renewed_ms = wall_ms;
        self.note("a NameNode started".to_owned());
    }

    pub(crate) fn session(&self, number: SessionNumber) -> Option<&Session> {
        let index = (number.0 as usize).checked_sub(1)?;
        self.sessions.get(index)
    }

    fn session_mut(&mut self, number: SessionNumber) -> &mut Session {
        &mut self.sessions[number.0 as usize - 1]
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.sessions.iter()
    }

    pub(crate) fn sessions_of(&self, inode: InodeId) -> impl Iterator<Item = &Session> {
        let numbers = self.sessions_by_inode.get(&inode).into_iter().flatten();
        numbers.filter_map(|number| self.session(*number))
    }

    /// Records that a file was opened for writing at offset `start`. `started` is when the open call
    /// started.
    pub fn opened(
        &mut self,
        client: ClientNumber,
        inode: InodeId,
        start: u64,
        started: Moment,
    ) -> SessionNumber {
        let number = self.begin(client, start, started);
        self.bind(number, inode);
        self.observed(inode, started);
        number
    }

    /// Records that an external program has started writing a new file. The inode is identified
    /// later, when a reader sees the session's bytes.
    pub fn opened_externally(&mut self, client: ClientNumber) -> SessionNumber {
        let started = self.now();
        self.begin(client, 0, started)
    }

    fn begin(&mut self, client: ClientNumber, start: u64, opened: Moment) -> SessionNumber {
        self.sessions.push(Session {
            client,
            inode: None,
            start,
            written_to: start,
            acks: Vec::new(),
            opened,
            released: None,
        });
        self.count("files opened for writing", 1);
        SessionNumber(u32::try_from(self.sessions.len()).expect("the session count fits in a u32"))
    }

    /// Records that the session wrote to this inode.
    pub(crate) fn bind(&mut self, number: SessionNumber, inode: InodeId) {
        self.session_mut(number).inode = Some(inode);
        self.sessions_by_inode
            .entry(inode)
            .or_default()
            .push(number);
    }

    /// Returns the next `length` bytes for the session to write.
    pub fn next_bytes(&mut self, number: SessionNumber, length: u64) -> Vec<u8> {
        let session = self.session_mut(number);
        let from = session.written_to;
        session.written_to += length;
        content::bytes(number.0, from, length)
    }

    /// Records that a flush or close was acknowledged. `started` is when the call started. The
    /// acknowledgment covers all bytes written up to that point.
    pub fn acknowledged(&mut self, number: SessionNumber, started: Moment) {
        let ended = self.now();
        let session = self.session_mut(number);
        let upto = session.written_to;
        // If the same bytes are acknowledged more than once, record only the first acknowledgment.
        // The client may complete later flushes without contacting the cluster.
        if session.acks.last().map_or(session.start, |ack| ack.upto) < upto {
            session.acks.push(Ack {
                upto,
                started,
                ended,
            });
        }
        self.count("flushes acknowledged", 1);
    }

    /// Records that the program released the stream by closing it, dropping it or hitting an error.
    pub fn released(&mut self, number: SessionNumber, wall_ms: u64) {
        let now = self.now();
        self.session_mut(number).released = Some((now, wall_ms));
    }

    /// Records that a call found the file to exist. `started` is when the call started.
    pub fn observed(&mut self, inode: InodeId, started: Moment) {
        let now = self.now();
        self.first_seen.entry(inode).or_insert(now);
        let seen = self.seen.entry(inode).or_default();
        *seen = started.max(*seen);
    }

    /// Records the start of a call that removes whichever file is at a path. The call may take
    /// effect at any time until [`Ledger::removal_ended`].
    pub fn removal_begins(&mut self) -> usize {
        let started = self.now();
        let until = Moment::NEVER;
        self.removals.push(Effect { started, until });
        self.removals.len() - 1
    }

    /// Records the outcome of a removal.
    pub fn removal_ended(&mut self, removal: usize, outcome: Outcome) {
        let now = self.now();
        self.removals[removal].end(outcome, now);
    }

    /// Records that a client is removing this specific inode, regardless of which client wrote it.
    pub fn removes(&mut self, inode: InodeId) {
        self.removed.insert(inode);
    }

    /// Records that a file's creator is discarding the file instead of completing it.
    pub fn discard_begins(&mut self, number: SessionNumber) {
        self.discarded.insert(number, Moment::NEVER);
    }

    /// Records that a discard can no longer take effect. Do not call this if its outcome is unknown.
    pub fn discard_ended(&mut self, number: SessionNumber) {
        let now = self.now();
        self.discarded.insert(number, now);
    }

    /// Records the start of a lease recovery call.
    pub fn recovery_begins(&mut self) -> usize {
        let started = self.now();
        let until = Moment::NEVER;
        self.recoveries.push(Effect { started, until });
        self.recoveries.len() - 1
    }

    /// Records the outcome of a lease recovery.
    pub fn recovery_ended(&mut self, recovery: usize, outcome: Outcome) {
        let now = self.now();
        self.recoveries[recovery].end(outcome, now);
    }

    /// Returns whether the lease on a file opened at `since` may have been recovered by another
    /// client.
    pub(crate) fn lease_may_have_been_recovered(&self, since: Moment) -> bool {
        self.recoveries.iter().any(|it| it.until > since)
    }

    /// Records that a client has started opening a file for writing.
    pub fn opening_begins(&mut self, client: ClientNumber) -> usize {
        let started = self.now();
        let until = Moment::NEVER;
        self.openings.push((client, Effect { started, until }));
        self.openings.len() - 1
    }

    /// Records that an open call has returned, successfully or not.
    pub fn opening_ended(&mut self, opening: usize) {
        let now = self.now();
        self.openings[opening].1.until = now;
    }

    /// Returns whether another open call overlapped with the call that started at `since`. If
    /// `client` is given, only that client's calls are considered.
    pub(crate) fn opened_meanwhile(&self, client: Option<ClientNumber>, since: Moment) -> bool {
        let openings = self.openings.iter();
        let mut openings = openings
            .filter(|(other, it)| client.is_none_or(|client| client == *other) && it.until > since);
        // The first match is the call itself.
        openings.nth(1).is_some()
    }

    /// Records the start of a call that truncates whichever file is at a path to `length` bytes.
    pub fn truncation_begins(&mut self, length: u64) -> usize {
        let started = self.now();
        let until = Moment::NEVER;
        let effect = Effect { started, until };
        self.truncations.push(Truncation { effect, length });
        self.truncations.len() - 1
    }

    /// Records the outcome of a truncation.
    pub fn truncation_ended(&mut self, truncation: usize, outcome: Outcome) {
        let now = self.now();
        self.truncations[truncation].effect.end(outcome, now);
    }

    /// Returns whether a truncation can explain why a reader saw only part of a session's data.
    ///
    /// * `start` is the offset at which the session began writing.
    /// * `visible_end` is the offset up to which the reader saw the session's data.
    /// * `since` is a cutoff. Truncations that finished before it are ignored.
    /// * `read` is the moment at which the read started.
    ///
    /// While DataNodes are still truncating a block, a reader can see data beyond the new length.
    fn was_truncated(&self, start: u64, visible_end: u64, since: Moment, read: Moment) -> bool {
        let explains = |truncation: &Truncation| {
            let is_finished = truncation.effect.until < read;
            if is_finished && visible_end > start {
                truncation.length == visible_end
            } else {
                truncation.length <= visible_end
            }
        };
        let mut truncations = self.truncations.iter();
        truncations.any(|truncation| truncation.effect.until > since && explains(truncation))
    }

    /// Returns whether any truncation was in progress between these moments.
    fn was_truncated_between(&self, from: Moment, to: Moment) -> bool {
        let mut truncations = self.truncations.iter();
        truncations
            .any(|truncation| truncation.effect.until > from && truncation.effect.started < to)
    }

    /// Checks that the reader saw everything that was acknowledged before it opened the file.
    pub(crate) fn check_acked_bytes(&mut self, inode: InodeId, reading: &Reading) {
        let mut checked = 0;
        for number in self.sessions_by_inode.get(&inode).into_iter().flatten() {
            let Some(session) = self.session(*number) else {
                continue;
            };
            let run = reading.runs.iter().find(|run| run.session == *number);
            if let Some(run) = run.filter(|run| run.from != session.start)
                && !self.was_truncated_between(reading.started, Moment::NEVER)
            {
                let message = format!(
                    "{} (inode {inode}): the bytes from {number} start at offset {}, but were written starting at offset {}",
                    reading.path, run.from, session.start
                );
                return self.violation(ViolationKind::LostBytes, &reading.path, &message);
            }
            let visible_end = run.map_or(session.start, |run| run.to);
            let lost = session
                .acks
                .iter()
                .find(|ack| ack.upto > visible_end && ack.ended < reading.started);
            if let Some(ack) = lost
                && !self.was_truncated(session.start, visible_end, ack.started, reading.started)
            {
                let message = format!(
                    "{} (inode {inode}) lost acknowledged bytes {visible_end}..{} from {number}, client {}; the file contains {:?}",
                    reading.path, ack.upto, session.client.0, reading.runs
                );
                return self.violation(ViolationKind::LostBytes, &reading.path, &message);
            }
            checked += 1;
        }
        self.count("openings compared", checked);
    }

    /// Returns whether the file was discarded by its creator and contains no acknowledged bytes
    /// from any other session.
    fn is_discarded(&self, inode: InodeId) -> bool {
        let mut numbers = self.sessions_by_inode.get(&inode).into_iter().flatten();
        numbers.any(|number| self.may_have_discarded(*number, inode))
    }

    /// Returns whether `creator` made a discard that could have removed this file without losing
    /// another session's acknowledged bytes.
    fn may_have_discarded(&self, creator: SessionNumber, inode: InodeId) -> bool {
        self.discarded.get(&creator).is_some_and(|until| {
            let numbers = self.sessions_by_inode.get(&inode).into_iter().flatten();
            numbers
                .filter(|number| **number != creator)
                .filter_map(|number| self.session(*number))
                .all(|session| self.has_nothing_to_lose(session, *until))
        })
    }

    /// Returns whether the session has no acknowledged bytes, or a truncation may have removed them
    /// before `until`.
    fn has_nothing_to_lose(&self, session: &Session, until: Moment) -> bool {
        session.acks.last().is_none_or(|ack| {
            self.truncations.iter().any(|it| {
                it.length <= session.start
                    && it.effect.until > ack.started
                    && it.effect.started < until
            })
        })
    }

    /// Returns whether an external program may have created this file without any reader seeing its
    /// bytes. The file must have been seen only while the program ran.
    fn may_have_created(&self, number: SessionNumber, inode: InodeId) -> bool {
        self.session(number).is_some_and(|session| {
            session.inode.is_none()
                && session.opened < self.first_seen[&inode]
                && session
                    .released
                    .is_none_or(|(at, _)| self.seen[&inode] < at)
        })
    }

    /// Looks for an external program whose discard explains why a file vanished. Each explains only
    /// one file, so this may reassign files that are already `matched` (bipartite matching).
    fn match_discard(
        &self,
        inode: InodeId,
        matched: &mut BTreeMap<SessionNumber, InodeId>,
        tried: &mut BTreeSet<SessionNumber>,
    ) -> bool {
        for &number in self.discarded.keys() {
            let rival = matched.get(&number).copied();
            if self.may_have_created(number, inode)
                && self.may_have_discarded(number, inode)
                && tried.insert(number)
                && rival.is_none_or(|rival| self.match_discard(rival, matched, tried))
            {
                matched.insert(number, inode);
                return true;
            }
        }
        false
    }

    /// Checks that every file that has vanished is explained by a removal. `existing` holds the
    /// files that still exist. Call this after all clients have stopped.
    pub fn check_names(&mut self, existing: &BTreeSet<InodeId>) {
        self.check_failed_readings(existing);
        let excused = |inode: &InodeId| self.removed.contains(inode) || self.is_discarded(*inode);
        let vanished = self.seen.iter();
        let mut vanished: Vec<(Moment, InodeId)> = vanished
            .filter(|(inode, _)| !existing.contains(inode) && !excused(inode))
            .map(|(inode, seen)| (*seen, *inode))
            .collect();
        vanished.sort_unstable_by(|one, other| other.cmp(one));
        // The most recently seen files go first, because the fewest removals can explain them.
        let mut matched = BTreeMap::new();
        vanished
            .retain(|(_, inode)| !self.match_discard(*inode, &mut matched, &mut BTreeSet::new()));
        let mut removals: Vec<Moment> = self.removals.iter().map(|it| it.until).collect();
        removals.sort_unstable_by(|one, other| other.cmp(one));
        // Each removal accounts for at most one file. So if n files have vanished since some
        // moment, at least n removals must have ended after that moment.
        for (index, (seen, inode)) in vanished.iter().enumerate() {
            if removals.get(index).is_none_or(|until| until < seen) {
                let writers: Vec<_> = self.sessions_of(*inode).collect();
                let message = format!(
                    "inode {inode} vanished without being removed: {} files have vanished since it was last seen, but only {index} calls could have removed a file; its writers were {writers:?}",
                    index + 1,
                );
                return self.violation(
                    ViolationKind::LostBytes,
                    &format!("inode {inode}"),
                    &message,
                );
            }
        }
        self.count("files that vanished", vanished.len() as u64);
    }

    /// Checks the errors that readers got when they could not read a file.
    fn check_failed_readings(&mut self, existing: &BTreeSet<InodeId>) {
        for failed in &self.failed_readings {
            let FailedReading {
                path,
                inode,
                message,
                ..
            } = failed;
            let exists = existing.contains(inode);
            // The error is expected if the read overlapped with a truncation or a NameNode restart.
            // A restarted NameNode does not know the replica locations yet.
            if self.was_truncated_between(failed.started, failed.until)
                || self.namenode_started > failed.started
            {
                continue;
            }
            if exists {
                let message = format!(
                    "a read of {path} (inode {inode}) failed even though the file still exists: {message}"
                );
                return self.violation(ViolationKind::Unreadable, path, &message);
            }
            if !exists && !failed.is_removed {
                let message = format!(
                    "a reader of {path} (inode {inode}) got an error that does not say the file was removed: {message}"
                );
                return self.violation(ViolationKind::Error, path, &message);
            }
        }
        self.count(
            "readers told of a lost file",
            self.failed_readings.len() as u64,
        );
    }
}
