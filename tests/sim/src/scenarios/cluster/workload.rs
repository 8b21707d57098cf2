//! The client workload: random operations in each client's own directory, and races in a directory
//! that all clients share.

mod abandoned;
mod append;
mod attributes;
mod default_state;
mod hadoop;
mod resize;

use super::durability::Witness;
use super::model::{Expected, File, Tree, content};
use super::nodes::{BLOCK_BYTES, Dfs, namenode_address, wait_ms};
use super::{Ctx, Operation};
use crate::env::SimEnv;
use crate::report::Invariant;
use crate::rng::Rng;
use hadal_client_core::{ClientError, CreateOptions, FaultClass, SyncOptions, WrittenFile};
pub(super) use hadoop::node_name;
use std::cell::{Ref, RefMut};
use std::net::SocketAddr;
use std::time::Duration;

/// The maximum file size.
const FILE_BYTES_MAX: u64 = 200 << 10;
/// How often a paused client checks whether it may resume.
const PAUSE_POLL_MS: u64 = 100;
/// The directory that all clients share.
pub(super) const SHARED: &str = "/shared";
/// The length of a race round. In each round, all clients try to create the same name in the shared
/// directory, or to rename the entry that was created for that round (`tokenN`).
pub(super) const RACE_INTERVAL: Duration = Duration::from_secs(5);

/// A directory that only the superuser may enter.
pub(super) const VAULT: &str = "/vault";
/// In runs of up to this length, clients are busy the whole time.
pub(super) const BUSY_TIME: Duration = Duration::from_secs(120);
/// The approximate total time that clients are busy in longer runs, which is enough for about 900
/// operations. Clients are idle for the rest of the run, so that leases and timers expire and
/// faults also hit an idle cluster.
const LONG_BUSY_TIME: Duration = Duration::from_secs(60);

/// Alternates a client between busy and idle periods.
pub(super) struct Pace {
    rng: Rng,
    /// Idle time as a percentage of busy time.
    idle_percent: u64,
    busy: bool,
    until: Duration,
}

impl Pace {
    /// Creates the pace for a run of the given duration.
    pub(super) fn new(duration: Duration, rng: Rng) -> Self {
        let busy = if duration <= BUSY_TIME {
            duration
        } else {
            LONG_BUSY_TIME
        };
        let idle_ms = (duration - busy).as_millis();
        Self {
            rng,
            idle_percent: (idle_ms * 100 / LONG_BUSY_TIME.as_millis()) as u64,
            busy: false,
            until: Duration::ZERO,
        }
    }

    /// Returns the delay before the next operation, in milliseconds.
    pub(super) fn wait_ms(&mut self, now: Duration) -> u64 {
        if now >= self.until {
            self.busy = !self.busy || self.idle_percent == 0;
            let period_ms = self.rng.range(2_000, 20_000);
            let period_ms = if self.busy {
                period_ms
            } else {
                period_ms * self.idle_percent / 100
            };
            self.until = now + Duration::from_millis(period_ms);
        }
        if self.busy {
            self.rng.below(400)
        } else {
            self.rng.range(2_000, 10_000)
        }
    }
}

type Stream = hadal_client_core::DfsOutputStream<SimEnv>;

/// The reason an operation did not succeed.
#[derive(Debug)]
enum OpError {
    /// The operation may have taken effect, or may still do so.
    Unknown,
    /// The operation was rejected because of the state of the namespace.
    Rejected(FaultClass, String),
}

impl From<ClientError> for OpError {
    fn from(error: ClientError) -> Self {
        use FaultClass::{
            AccessDenied, AlreadyBeingCreated, AlreadyExists, InvalidArgument, IsDirectory,
            NotEmpty, NotFound, ParentNotDirectory,
        };
        match error.class() {
            Some(
                class @ (NotFound | AlreadyExists | AccessDenied | ParentNotDirectory | IsDirectory
                | NotEmpty | InvalidArgument | AlreadyBeingCreated),
            ) => Self::Rejected(class, error.to_string()),
            _ => Self::Unknown,
        }
    }
}

/// A client and its model of its own files.
pub(super) struct Client {
    ctx: Ctx,
    dfs: Dfs,
    env: SimEnv,
    namenodes: Vec<SocketAddr>,
    index: usize,
    pace: Pace,
    rng: Rng,
    next: u64,
}

impl Client {
    pub(super) fn new(
        ctx: Ctx,
        dfs: Dfs,
        env: SimEnv,
        namenodes: usize,
        index: usize,
        pace: Pace,
        rng: Rng,
    ) -> Self {
        Self {
            ctx,
            dfs,
            env,
            namenodes: (0..namenodes).map(namenode_address).collect(),
            index,
            pace,
            rng,
            next: 0,
        }
    }

    fn tree(&self) -> Ref<'_, Tree> {
        Ref::map(self.ctx.trees.borrow(), |trees| &trees[self.index])
    }

    fn tree_mut(&self) -> RefMut<'_, Tree> {
        RefMut::map(self.ctx.trees.borrow_mut(), |trees| &mut trees[self.index])
    }

    fn fresh_name(&mut self, prefix: &str) -> String {
        self.next += 1;
        format!("{prefix}{}", self.next)
    }

    /// Returns a seed for [`content`] that no other file uses.
    fn fresh_number(&mut self) -> u64 {
        self.next += 1;
        (self.index as u64) << 32 | self.next
    }

    /// Waits until clients may resume.
    async fn wait_while_paused(&self) {
        let ended = &self.ctx.ended;
        ended.set(ended.get() + 1);
        while self.ctx.clients_paused.get() && !self.ctx.stop.get() {
            wait_ms(&self.env, PAUSE_POLL_MS).await;
        }
        ended.set(ended.get() - 1);
    }

    /// Issues operations until told to stop.
    pub(super) async fn run(mut self) {
        while !self.ctx.stop.get() {
            if self.ctx.clients_paused.get() {
                self.wait_while_paused().await;
                continue;
            }
            match self.rng.below(100) {
                0..9 => self.mkdir().await,
                9..26 => self.write_file().await,
                26..32 => _ = self.write_as_java().await,
                32..39 => self.append().await,
                39..44 => self.rename().await,
                44..47 => self.move_into_directory().await,
                47..54 => self.delete().await,
                54..63 => self.set_attribute().await,
                63..66 => self.request_default_state().await,
                66..71 => self.truncate().await,
                71..75 => self.concat().await,
                75..82 => self.stat().await,
                82..88 => self.list().await,
                88..92 => self.read_back().await,
                92..94 => _ = self.read_as_java().await,
                94 => self.enter_forbidden_directory().await,
                _ => self.race().await,
            }
            let wait = self.pace.wait_ms(self.ctx.handle.now());
            wait_ms(&self.env, wait).await;
        }
        self.ctx.ended.set(self.ctx.ended.get() + 1);
    }

    fn violate(&self, invariant: Invariant, message: &str) {
        let detail = format!(
            "user{}: {message}; last operations: {}",
            self.index + 1,
            self.ctx.last_operations(self.index)
        );
        self.ctx.handle.violate(invariant, detail);
    }

    /// Runs and records a namespace operation. Checks that the operation observes every txid that
    /// was acknowledged before it began.
    async fn operation<T>(
        &self,
        description: String,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, OpError> {
        let (start, frontier) = (self.ctx.handle.now(), self.ctx.frontier.get());
        let result = work.await;
        let seen = self.dfs.seen_txid().0;
        let outcome = match &result {
            Ok(_) => "ok".to_owned(),
            Err(error) => error.to_string(),
        };
        self.ctx.handle.trace_note("operation ends at txid", seen);
        self.ctx.history.borrow_mut().push(Operation {
            client: self.index,
            start,
            end: self.ctx.handle.now(),
            description,
            outcome,
            seen_txid: seen,
        });
        if let Err(error) = &result {
            self.check_error(error);
        }
        if result.is_ok() {
            self.ctx.handle.count("operations acknowledged", 1);
            if seen < frontier {
                let message = format!(
                    "observed txid {seen}, but txid {frontier} was acknowledged before the operation began"
                );
                self.violate(Invariant::P1, &message);
            }
            // Reads also advance `frontier`, the highest acknowledged txid. Once a read has
            // observed some state, that state must never be rolled back.
            self.ctx.frontier.set(self.ctx.frontier.get().max(seen));
        }
        let result = result.map_err(OpError::from);
        if let Err(OpError::Unknown) = &result {
            self.ctx.handle.count("operations with unknown outcome", 1);
        }
        result
    }

    /// Runs an operation that the NameNode has no reason to reject. Returns `None` if the outcome
    /// is unknown.
    async fn expect_success<T>(
        &self,
        description: String,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Option<T> {
        let result = self.operation(description.clone(), work).await;
        if let Err(OpError::Rejected(class, message)) = &result {
            self.violate(
                Invariant::P1,
                &format!("{description} was rejected with {class:?}: {message}"),
            );
        }
        result.ok()
    }

    /// Runs an operation that the user is not permitted to perform.
    async fn expect_denial<T>(
        &self,
        description: String,
        work: impl Future<Output = Result<T, ClientError>>,
    ) {
        match self.operation(description.clone(), work).await.map(drop) {
            Err(OpError::Unknown) => {}
            Err(OpError::Rejected(FaultClass::AccessDenied, _)) => {
                self.ctx.handle.count("unauthorized operations rejected", 1);
            }
            outcome => self.violate(
                Invariant::P8,
                &format!("{description}: expected access to be denied, got {outcome:?}"),
            ),
        }
    }

    /// Checks for errors that must never occur, regardless of faults.
    fn check_error(&self, error: &ClientError) {
        match error.class() {
            Some(FaultClass::Internal) => {
                self.violate(Invariant::P10, &format!("internal error: {error}"));
            }
            // The client must never lose a lease. No other client opens its files, and its pauses
            // are always shorter than the lease hard limit.
            Some(FaultClass::LeaseExpired) => {
                self.violate(
                    Invariant::P2,
                    &format!("an acknowledged lease was lost: {error}"),
                );
            }
            _ => {}
        }
    }

    fn random_dir(&mut self) -> usize {
        let dirs = self.tree().select(|_, entry| entry.file.is_none());
        let candidates: Vec<usize> = dirs
            .into_iter()
            .filter(|id| self.tree().is_certain(*id))
            .collect();
        self.rng.pick(&candidates).copied().unwrap_or(0)
    }

    /// Picks a random entry that definitely exists.
    fn random_entry(&mut self) -> Option<usize> {
        let all = self.tree().select(|id, _| id != 0);
        let candidates: Vec<usize> = all
            .into_iter()
            .filter(|id| self.tree().is_certain(*id) && !self.tree().awaits_move(*id))
            .collect();
        self.rng.pick(&candidates).copied()
    }

    /// Picks a random file that definitely exists and is definitely closed.
    fn random_closed_file(&mut self) -> Option<usize> {
        let mut files = self.tree().select(|_, entry| entry.is_closed_file());
        files.retain(|id| self.tree().is_certain(*id));
        self.rng.pick(&files).copied()
    }

    async fn mkdir(&mut self) {
        let (parent, name) = (self.random_dir(), self.fresh_name("d"));
        let id = self.tree_mut().add(parent, &name, None);
        self.tree_mut().entry_mut(id).maybe_absent = true;
        let path = self.tree().path(id);
        let work = self.dfs.mkdirs(&path, 0o755, false);
        if self
            .expect_success(format!("mkdir {path}"), work)
            .await
            .is_some()
        {
            self.tree_mut().entry_mut(id).maybe_absent = false;
        }
    }

    /// Adds a file to the model just before it is created. Returns its ID, path and replication
    /// factor.
    fn new_file(&mut self) -> (usize, String, u16) {
        let (parent, name) = (self.random_dir(), self.fresh_name("f"));
        let number = (self.index as u64) << 32 | self.next;
        let file = File::new(number);
        let id = self.tree_mut().add(parent, &name, Some(file));
        self.tree_mut().entry_mut(id).maybe_absent = true;
        let path = self.tree().path(id);
        let replication = self.rng.range(1, 3).max(2) as u16;
        self.tree_mut().entry_mut(id).attributes.replication = Expected::Is(replication);
        (id, path, replication)
    }

    fn file_length(&mut self) -> u64 {
        match self.rng.below(4) {
            0 => self.rng.below(2000),
            1 => BLOCK_BYTES,
            _ => self.rng.below(FILE_BYTES_MAX),
        }
    }

    async fn write_file(&mut self) {
        let (id, path, replication) = self.new_file();
        let options = CreateOptions {
            create_parent: false,
            block_size: Some(BLOCK_BYTES),
            replication: Some(replication),
            first_block: self.next.is_multiple_of(2),
            ..CreateOptions::default()
        };
        let work = self.dfs.create(&path, &options);
        let Some(stream) = self.expect_success(format!("create {path}"), work).await else {
            return;
        };
        self.tree_mut().entry_mut(id).maybe_absent = false;
        let length = self.file_length();
        if let Some(file) = self.write_up_to(id, &path, stream, length).await
            && self.rng.chance(1, 16)
        {
            self.remove(id, format!("discard {path}"), self.dfs.discard(&file))
                .await;
        }
    }

    /// Writes until the file is `length` bytes long, flushing along the way. Usually closes the
    /// file, but sometimes leaves it open. Returns the file if it was closed.
    async fn write_up_to(
        &mut self,
        id: usize,
        path: &str,
        mut stream: Stream,
        length: u64,
    ) -> Option<WrittenFile> {
        let (number, mut written) = self.file(id, |file| (file.number, file.written));
        while written < length {
            let part = self.rng.range(1, 50_000).min(length - written);
            self.file(id, |file| {
                file.written = written + part;
                file.witness.is_last = false;
            });
            let result = stream.write_all(&content(number, written, part)).await;
            written += part;
            if self.write_failed(path, "write", result) {
                return None;
            }
            if !self.rng.chance(1, 3) {
                continue;
            }
            if !self.flush(id, path, &mut stream).await {
                return None;
            }
            if self.rng.chance(1, 4) {
                self.check_flushed_bytes_visible(id, path).await;
            }
            if self.rng.chance(1, 12) {
                self.leave_open(id, path, stream, written).await;
                return None;
            }
        }
        let closed = self
            .operation(format!("close {path} at {length}"), stream.close())
            .await;
        match closed {
            Ok(()) => {
                self.ctx.handle.count("files closed", 1);
                self.file(id, |file| file.closed = true);
                Some(stream.written_file())
            }
            Err(failed) => {
                self.ctx.handle.count("files not closed", 1);
                self.ctx.handle.trace_note(
                    "not closed",
                    u64::from(matches!(failed, OpError::Rejected(..))),
                );
                None
            }
        }
    }

    /// Calls hflush or hsync and records which bytes are now guaranteed. Returns whether the call
    /// was acknowledged.
    async fn flush(&mut self, id: usize, path: &str, stream: &mut Stream) -> bool {
        let witness = Witness::before(&self.ctx.handle, &self.ctx.datanodes.borrow());
        let sync = SyncOptions {
            update_length: self.rng.chance(1, 2),
            end_block: false,
        };
        let synced = self.rng.chance(1, 2);
        let flushed = match synced {
            true => stream.hsync_with(sync).await,
            false => stream.hflush().await,
        };
        if self.write_failed(path, "flush", flushed) {
            return false;
        }
        self.note_flush(id, synced, witness, &stream.pipeline_nodes());
        if synced && sync.update_length {
            self.file(id, |file| file.recorded = file.written);
        }
        true
    }

    /// Records which bytes are guaranteed now that `pipeline` has acknowledged a flush. `witness`
    /// must have been captured before the flush.
    fn note_flush(&self, id: usize, synced: bool, witness: Witness, pipeline: &[String]) {
        self.ctx.handle.count("flushes acknowledged", 1);
        self.ctx
            .handle
            .count(if synced { "hsyncs" } else { "hflushes" }, 1);
        let witness = witness.acknowledged(&self.ctx.handle, pipeline);
        self.file(id, |file| {
            file.flushed = file.written;
            // An empty pipeline means that the block was full and has been finalized, so its bytes
            // are durable.
            if synced || pipeline.is_empty() {
                file.synced = file.written;
            }
            file.witness = witness;
        });
    }

    fn file<T>(&self, id: usize, change: impl FnOnce(&mut File) -> T) -> T {
        let mut tree = self.tree_mut();
        change(
            tree.entry_mut(id)
                .file
                .as_mut()
                .expect("the entry should be a file"),
        )
    }

    fn write_failed(&self, path: &str, description: &str, result: Result<(), ClientError>) -> bool {
        let Err(error) = result else { return false };
        self.ctx.handle.count("writes abandoned", 1);
        tracing::info!("cannot {description} {path}: {error}");
        self.check_error(&error);
        true
    }

    /// Tries to enter a directory without permission.
    async fn enter_forbidden_directory(&mut self) {
        let path = format!("{VAULT}/{}", self.fresh_name("t"));
        let work = self.dfs.mkdirs(&path, 0o755, false);
        self.expect_denial(format!("mkdir {path}"), work).await;
    }

    async fn rename(&mut self) {
        let Some(id) = self.random_entry() else {
            return;
        };
        let name = self.fresh_name("r");
        let from = self.tree().path(id);
        let parent = from
            .rsplit_once('/')
            .map_or("", |(parent, _)| parent)
            .to_owned();
        let to = format!("{parent}/{name}");
        self.tree_mut().entry_mut(id).names.push(name.clone());
        let work = self.dfs.rename(&from, &to, false);
        if self
            .expect_success(format!("rename {from} {to}"), work)
            .await
            .is_some()
        {
            self.tree_mut().entry_mut(id).names = vec![name];
        }
    }

    /// Exercises Hadoop's original rename, which moves an entry into a directory and returns
    /// `false` instead of failing.
    async fn move_into_directory(&mut self) {
        let Some(id) = self.random_entry() else {
            return;
        };
        let dir = self.random_dir();
        if self.tree().children(dir).contains(&id) {
            return;
        }
        let (from, to) = (self.tree().path(id), self.tree().path(dir));
        let is_possible = !self.tree().is_within(dir, id);
        if is_possible {
            self.tree_mut().begin_move(id, dir);
        }
        let description = format!("move {from} {to}");
        let work = self.dfs.move_path(&from, &to);
        match self.expect_success(description.clone(), work).await {
            Some(moved) if moved != is_possible => {
                self.violate(Invariant::P1, &format!("{description} returned {moved}"));
            }
            Some(true) => self.tree_mut().finish_move(id),
            Some(false) | None => {}
        }
    }

    async fn delete(&mut self) {
        let Some(id) = self.random_entry() else {
            return;
        };
        let path = self.tree().path(id);
        let below = self.tree().select(|_, _| true).len();
        let size = (0..below)
            .filter(|other| self.tree().is_within(*other, id))
            .count();
        // Delete only small subtrees, or the client's tree would soon be empty.
        if size > 3 {
            return;
        }
        let work = self.dfs.delete(&path, true);
        self.remove(id, format!("delete {path}"), work).await;
    }

    /// Runs `work`, which must remove an entry and return whether it existed.
    async fn remove(
        &self,
        id: usize,
        description: String,
        work: impl Future<Output = Result<bool, ClientError>>,
    ) {
        self.tree_mut().entry_mut(id).maybe_absent = true;
        match self.expect_success(description.clone(), work).await {
            Some(true) => self.tree_mut().entry_mut(id).deleted = true,
            Some(false) => {
                let message = format!(
                    "{description}: the entry did not exist, or the call was executed twice"
                );
                self.violate(Invariant::P1, &message);
            }
            None => {}
        }
    }

    async fn stat(&mut self) {
        let deleted = self.tree().select(|_, entry| entry.deleted);
        let deleted: Vec<usize> = deleted
            .into_iter()
            .filter(|id| self.tree().is_definitely_deleted(*id))
            .collect();
        let id = match self.rng.pick(&deleted).copied() {
            Some(id) if self.rng.chance(1, 3) => Some(id),
            _ => self.random_entry(),
        };
        let Some(id) = id else { return };
        let (path, entry) = (self.tree().path(id), self.tree().entry(id).clone());
        let work = self.dfs.try_file_status(&path);
        match self.operation(format!("stat {path}"), work).await {
            Err(_) => {}
            Ok(None) if entry.deleted => {}
            Ok(Some(_)) if entry.deleted => self.violate(
                Invariant::P6,
                &format!("{path} was deleted but still exists"),
            ),
            Ok(None) => self.violate(
                Invariant::P2,
                &format!("{path} was created but does not exist"),
            ),
            Ok(Some(status)) => {
                if let Err(message) = entry.check(&path, &status) {
                    self.violate(Invariant::P1, &message);
                }
            }
        }
    }

    async fn list(&mut self) {
        let dir = self.random_dir();
        let path = self.tree().path(dir);
        let work = self.dfs.list(&path);
        match self.operation(format!("list {path}"), work).await {
            Ok(entries) => {
                let checked = self.tree().check_listing(dir, &path, &entries);
                if let Err(message) = checked {
                    self.violate(Invariant::P1, &message);
                }
            }
            Err(OpError::Unknown) => {}
            Err(OpError::Rejected(_, message)) => self.violate(Invariant::P2, &message),
        }
    }

    async fn read_back(&mut self) {
        if let Some(id) = self.random_closed_file() {
            self.read_file(id).await;
        }
    }

    /// Reads a closed file and verifies its contents.
    async fn read_file(&self, id: usize) {
        let (path, file) = (self.tree().path(id), self.tree().entry(id).file.clone());
        let Some(file) = file else { return };
        let dfs = &self.dfs;
        let work = async { dfs.open(&path).await?.read_to_end().await };
        match self.operation(format!("read {path}"), work).await {
            Ok(bytes) => {
                if let Err(message) = check_bytes(&path, &file, &bytes) {
                    self.violate(Invariant::P5, &message);
                }
                self.ctx.handle.count("reads under faults", 1);
            }
            Err(OpError::Unknown) => self.ctx.handle.count("reads failed under faults", 1),
            Err(OpError::Rejected(class, message)) => {
                self.violate(
                    Invariant::P2,
                    &format!("read of {path} was rejected with {class:?}: {message}"),
                );
            }
        }
    }

    /// Races the other clients to create or rename the same name. Only one client may succeed.
    async fn race(&mut self) {
        let round = self.ctx.handle.now().as_millis() / RACE_INTERVAL.as_millis();
        let path = format!("{SHARED}/race{round}");
        let (key, result) = if self.rng.chance(1, 2) {
            let dfs = &self.dfs;
            let work = async {
                dfs.create(&path, &CreateOptions::default())
                    .await?
                    .close()
                    .await
            };
            let result = self.operation(format!("create {path}"), work).await;
            (format!("create {path}"), result)
        } else {
            let (from, to) = (
                format!("{SHARED}/token{round}"),
                format!("{SHARED}/won{round}by{}", self.index),
            );
            let result = self
                .operation(
                    format!("rename {from} {to}"),
                    self.dfs.rename(&from, &to, false),
                )
                .await;
            (format!("rename {from}"), result)
        };
        if result.is_err() {
            return;
        }
        self.ctx.handle.count("races won", 1);
        let other = self
            .ctx
            .winners
            .borrow_mut()
            .insert(key.clone(), self.index);
        if let Some(other) = other {
            let message = format!("{key} also succeeded for user{}", other + 1);
            self.violate(Invariant::P1, &message);
        }
    }
}

/// Compares the bytes read from a file with the bytes written to it.
///
/// # Errors
/// Returns a description of the mismatch.
pub(super) fn check_bytes(path: &str, file: &File, bytes: &[u8]) -> Result<(), String> {
    let expected = file.bytes();
    if file.closed && bytes.len() != expected.len() {
        return Err(format!(
            "read {} bytes from {path}, but it was closed with {} bytes",
            bytes.len(),
            expected.len()
        ));
    }
    let first_mismatch = bytes
        .iter()
        .zip(&expected)
        .position(|(read, written)| read != written);
    match first_mismatch {
        Some(offset) => Err(format!(
            "the contents of {path} differ from what was written, starting at offset {offset}"
        )),
        None if bytes.len() > expected.len() => {
            Err(format!("read more bytes from {path} than were written"))
        }
        None => Ok(()),
    }
}
