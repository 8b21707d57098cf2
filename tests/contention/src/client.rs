//! A client that runs a sequence of operations on paths it shares with other clients.

use crate::content::MARK;
use crate::lease::Refusal;
use crate::ledger::{
    ClientNumber, Ledger, Moment, Outcome, SessionNumber, SharedLedger, ViolationKind,
};
use crate::operation_mix::OperationMix;
use hadal_client_core::{
    AppendOptions, ClientError, CreateOptions, DfsOutputStream, DistributedFileSystem, FaultClass,
    WrittenFile, inode_path,
};
use hadal_env::{Clock, Random, Runtime};
use hadal_types::InodeId;
use std::cell::{Cell, RefMut};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The directory that holds the shared paths. The test must create it and make it world-writable
/// before running any clients.
pub const DIR: &str = "/contention";

/// Maximum number of separate writes per session.
const PARTS_MAX: u64 = 6;
/// How long a client waits for a mid-block truncation to finish, in ms.
const TRUNCATE_TIMEOUT_MS: u64 = 10_000;
/// How many times to try recovering a file's lease at the end of a run, and the delay between
/// attempts in ms.
const RECOVER_ATTEMPTS: u32 = 120;
const RECOVER_PAUSE_MS: u64 = 1_000;

/// Classifies an operation's outcome based on its result.
fn outcome<T>(result: &Result<T, ClientError>) -> Outcome {
    use FaultClass::{
        AccessDenied, AlreadyBeingCreated, AlreadyExists, InvalidArgument, LeaseExpired, NotFound,
    };
    match result {
        Ok(_) => Outcome::Done,
        Err(error) => match error.class() {
            Some(
                AccessDenied | AlreadyBeingCreated | AlreadyExists | InvalidArgument | LeaseExpired
                | NotFound,
            ) => Outcome::Refused,
            _ => Outcome::Unknown,
        },
    }
}

/// Runs operations through one instance of the client library. Several [`Client::work`] futures may
/// run concurrently. `M` is the machine that the client runs on.
pub struct Client<R: Runtime, M> {
    dfs: DistributedFileSystem<R>,
    machine: M,
    ledger: SharedLedger,
    number: ClientNumber,
    operation_mix: OperationMix,
    /// Once set, no new operations start.
    stop: Rc<Cell<bool>>,
    /// Counter for generating temporary names.
    next: Cell<u64>,
}

impl<R: Runtime, M: Clock + Random> Client<R, M> {
    /// Creates a client that runs until `stop` is set.
    pub fn new(
        dfs: DistributedFileSystem<R>,
        machine: M,
        ledger: &SharedLedger,
        stop: &Rc<Cell<bool>>,
    ) -> Self {
        let mut opened = ledger.borrow_mut();
        Self {
            dfs,
            machine,
            number: opened.client(),
            operation_mix: opened.operation_mix,
            ledger: Rc::clone(ledger),
            stop: Rc::clone(stop),
            next: Cell::new(0),
        }
    }

    /// Returns this client's number in the ledger.
    #[must_use]
    pub fn number(&self) -> ClientNumber {
        self.number
    }

    fn ledger(&self) -> RefMut<'_, Ledger> {
        self.ledger.borrow_mut()
    }

    fn now(&self) -> Moment {
        self.ledger().now()
    }

    fn below(&self, bound: u64) -> u64 {
        let wide = u128::from(self.machine.random_u64()) * u128::from(bound);
        u64::try_from(wide >> 64).expect("the result is less than the bound")
    }

    fn chance(&self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }

    async fn wait_ms(&self, ms: u64) {
        self.machine
            .sleep_until(self.machine.now().after_ms(ms))
            .await;
    }

    async fn pause(&self) {
        self.wait_ms(self.below(self.operation_mix.pause_ms)).await;
    }

    fn random_path(&self) -> String {
        format!("{DIR}/name{}", self.below(self.operation_mix.names))
    }

    fn note(&self, description: &str, result: &Result<impl Sized, ClientError>) {
        let outcome = match result {
            Ok(_) => "done".to_owned(),
            Err(error) => error.to_string(),
        };
        let line = format!(
            "{} client {}: {description}: {outcome}",
            self.machine.wall_ms(),
            self.number.0
        );
        self.ledger().note(line);
        if let Err(error) = result
            && error.class() == Some(FaultClass::Internal)
        {
            self.ledger()
                .violation(ViolationKind::Error, description, &error.to_string());
        }
    }

    /// Runs random operations until `stop` is set.
    pub async fn work(&self) {
        while !self.stop.get() {
            match self.below(100) {
                0..22 => self.create().await,
                22..47 => self.append().await,
                47..70 => self.read().await,
                70..78 => self.rename().await,
                78..86 => self.replace().await,
                86..91 if self.operation_mix.truncates => self.truncate().await,
                91..94 if self.operation_mix.removes => self.delete().await,
                94..98 => self.remove_by_inode().await,
                98 if self.operation_mix.recovers => self.recover().await,
                _ => {}
            }
            self.pause().await;
        }
    }

    fn create_options(&self, overwrite: bool) -> CreateOptions {
        CreateOptions {
            permission: 0o666,
            unmasked: None,
            overwrite,
            must_exist: false,
            create_parent: false,
            replication: Some(2),
            block_size: Some(self.operation_mix.block_bytes),
            first_block: self.chance(2),
            ec_policy: None,
        }
    }

    async fn create(&self) {
        let (path, overwrite) = (
            self.random_path(),
            self.operation_mix.removes && self.chance(3),
        );
        if let Some((stream, session)) = self.create_file(&path, overwrite).await {
            self.write(stream, session, &path, true).await;
        }
    }

    /// Creates a file.
    async fn create_file(
        &self,
        path: &str,
        overwrite: bool,
    ) -> Option<(DfsOutputStream<R>, SessionNumber)> {
        let removal = overwrite.then(|| self.ledger().removal_begins());
        let options = self.create_options(overwrite);
        let opening = self.open(path, self.dfs.create(path, &options)).await;
        if let Some(removal) = removal {
            self.ledger().removal_ended(removal, outcome(&opening));
        }
        opening.ok()
    }

    async fn append(&self) {
        let path = self.random_path();
        let new_block = self.chance(4);
        let options = AppendOptions { new_block };
        let opening = self.dfs.append(&path, &options);
        if let Ok((stream, session)) = self.open(&path, opening).await {
            self.write(stream, session, &path, false).await;
        }
    }

    /// Opens a file for writing by awaiting `opening`, and records the result in the ledger.
    async fn open(
        &self,
        path: &str,
        opening: impl Future<Output = Result<DfsOutputStream<R>, ClientError>>,
    ) -> Result<(DfsOutputStream<R>, SessionNumber), ClientError> {
        let before = self.inode_of(path).await;
        let (started, started_ms) = (self.now(), self.machine.wall_ms());
        let call = self.ledger().opening_begins(self.number);
        let result = opening.await;
        self.ledger().opening_ended(call);
        match result {
            Ok(stream) => {
                let (inode, start) = (stream.written_file().inode, stream.position());
                let session = self.ledger().opened(self.number, inode, start, started);
                let description = format!("{session} opens {path} (inode {inode}) at {start}");
                self.note(&description, &Ok(()));
                Ok((stream, session))
            }
            Err(error) => {
                let outcome = Err::<(), _>(error);
                self.note(&format!("opens {path} for writing"), &outcome);
                let Err(error) = outcome else {
                    unreachable!("the outcome was just constructed as an error");
                };
                let after = self.inode_of(path).await;
                let refusal = Refusal {
                    client: self.number,
                    path,
                    started,
                    started_ms,
                    inode: before.filter(|_| before == after),
                    error: &error,
                };
                self.ledger().check_refusal(&refusal);
                Err(error)
            }
        }
    }

    async fn inode_of(&self, path: &str) -> Option<InodeId> {
        let started = self.now();
        let status = self.dfs.try_file_status(path).await;
        let inode = status.ok().flatten()?.inode;
        self.ledger().observed(inode, started);
        Some(inode)
    }

    /// Writes a few parts and then finishes the way a real program might: by closing the file,
    /// dropping the stream or discarding the file. Returns the file if it was completed.
    async fn write(
        &self,
        mut stream: DfsOutputStream<R>,
        session: SessionNumber,
        path: &str,
        is_creator: bool,
    ) -> Option<WrittenFile> {
        let inode = stream.written_file().inode;
        let written = self.write_parts(&mut stream, session).await;
        let (closes, abandons) = (written.is_ok() && !self.chance(5), self.chance(2));
        let started = self.now();
        let ended = match written {
            Ok(()) if closes => stream.close().await,
            other => other,
        };
        let file = stream.written_file();
        drop(stream);
        self.ledger().released(session, self.machine.wall_ms());
        let description = if closes { "closes" } else { "leaves" };
        self.note(
            &format!("{session} {description} {path} (inode {inode})"),
            &ended,
        );
        match ended {
            Ok(()) if closes => {
                self.ledger().acknowledged(session, started);
                self.ledger().observed(inode, started);
                return Some(file);
            }
            Ok(()) if abandons => {}
            Ok(()) => self.discard_file(&file, session, is_creator).await,
            Err(error) => {
                self.ledger().check_lost_lease(session, path, &error);
                self.discard_file(&file, session, is_creator).await;
            }
        }
        None
    }

    async fn write_parts(
        &self,
        stream: &mut DfsOutputStream<R>,
        session: SessionNumber,
    ) -> Result<(), ClientError> {
        for _ in 0..self.below(PARTS_MAX) {
            let marks = 1 + self.below(self.operation_mix.block_bytes / MARK);
            let bytes = self.ledger().next_bytes(session, marks * MARK);
            stream.write_all(&bytes).await?;
            if self.chance(2) {
                let started = self.now();
                stream.hflush().await?;
                self.ledger().acknowledged(session, started);
            }
            self.pause().await;
        }
        Ok(())
    }

    /// Removes an unfinished file if this client created it. Removal is by inode, so a different
    /// file that has since taken the name is not affected.
    async fn discard_file(&self, file: &WrittenFile, session: SessionNumber, is_creator: bool) {
        if !is_creator {
            return;
        }
        self.ledger().discard_begins(session);
        let result = self.dfs.discard(file).await;
        if outcome(&result) != Outcome::Unknown {
            self.ledger().discard_ended(session);
        }
        let (path, inode) = (&file.path, file.inode);
        let description = match result {
            Ok(false) => "gives up on, but leaves for other writers,",
            _ => "gives up on",
        };
        self.note(
            &format!("{session} {description} {path} (inode {inode})"),
            &result,
        );
    }

    /// Writes a file under a temporary name and renames it over the target, like `-put -f`.
    async fn replace(&self) {
        let path = self.random_path();
        self.next.set(self.next.get() + 1);
        let (name, next) = (path.trim_start_matches(DIR), self.next.get());
        let name = name.trim_start_matches('/');
        let temporary = format!("{DIR}/.{name}.{}-{next}._COPYING_", self.number.0);
        let Some((stream, session)) = self.create_file(&temporary, false).await else {
            return;
        };
        if let Some(file) = self.write(stream, session, &temporary, true).await
            && !self.move_to(&inode_path(file.inode), &path).await
        {
            self.discard_file(&file, session, true).await;
        }
    }

    async fn rename(&self) {
        let (from, to) = (self.random_path(), self.random_path());
        if from != to {
            self.move_to(&from, &to).await;
        }
    }

    async fn move_to(&self, from: &str, to: &str) -> bool {
        let overwrite = self.operation_mix.removes;
        let removal = overwrite.then(|| self.ledger().removal_begins());
        let result = self.dfs.rename(from, to, overwrite).await;
        if let Some(removal) = removal {
            self.ledger().removal_ended(removal, outcome(&result));
        }
        self.note(&format!("renames {from} to {to}"), &result);
        result.is_ok()
    }

    async fn delete(&self) {
        let path = self.random_path();
        let removal = self.ledger().removal_begins();
        let result = self.dfs.delete(&path, false).await;
        let outcome = match result {
            Ok(false) => Outcome::Refused,
            _ => outcome(&result),
        };
        self.ledger().removal_ended(removal, outcome);
        self.note(&format!("deletes {path}"), &result);
    }

    /// Looks up the file at a path and removes it by inode, regardless of which client wrote it.
    async fn remove_by_inode(&self) {
        let path = self.random_path();
        let Some(inode) = self.inode_of(&path).await else {
            return;
        };
        self.pause().await;
        self.ledger().removes(inode);
        let result = self.dfs.delete(&inode_path(inode), false).await;
        self.note(
            &format!("removes inode {inode}, which was at {path}"),
            &result,
        );
    }

    async fn truncate(&self) {
        let path = self.random_path();
        let Ok(Some(status)) = self.dfs.try_file_status(&path).await else {
            return;
        };
        let length = self.below(status.length / MARK + 1) * MARK;
        let target = if self.chance(2) {
            inode_path(status.inode)
        } else {
            path
        };
        let truncate = self.ledger().truncation_begins(length);
        let result = self
            .dfs
            .truncate_and_wait(&target, length, TRUNCATE_TIMEOUT_MS)
            .await;
        let outcome = match outcome(&result) {
            Outcome::Done if matches!(result, Ok(false)) => Outcome::Unknown,
            // The file may have been removed while the client was waiting.
            Outcome::Refused if result.as_ref().is_err_and(ClientError::is_not_found) => {
                Outcome::Unknown
            }
            outcome => outcome,
        };
        self.ledger().truncation_ended(truncate, outcome);
        self.note(&format!("truncates {target} to {length}"), &result);
    }

    async fn recover(&self) {
        let path = self.random_path();
        let recovery = self.ledger().recovery_begins();
        let result = self.dfs.recover_lease(&path).await;
        self.ledger().recovery_ended(recovery, outcome(&result));
        self.note(&format!("recovers the lease on {path}"), &result);
    }

    /// Reads a file, sometimes so slowly that the file is modified or renamed during the read.
    async fn read(&self) {
        let path = self.random_path();
        let pause_ms = match self.below(3) {
            0 => 0,
            1 => self.operation_mix.pause_ms,
            _ => 3 * self.operation_mix.pause_ms,
        };
        self.read_path(&path, None, pause_ms).await;
    }

    /// Reads a file and returns whether the read reached the end.
    async fn read_path(&self, path: &str, inode: Option<InodeId>, pause_ms: u64) -> bool {
        let mut reading = self.ledger().reading(path, inode);
        let mut file = match self.dfs.open(path).await {
            Ok(file) => file,
            Err(error) => {
                self.note(&format!("opens {path} for reading"), &Err::<(), _>(error));
                return false;
            }
        };
        let length = file.length();
        loop {
            match file.read_chunk().await {
                Ok(Some(bytes)) => self.ledger().read(&mut reading, &bytes),
                Ok(None) => {
                    self.ledger().read_finished(&reading, length);
                    return true;
                }
                Err(error) => {
                    // An unreachable NameNode says nothing about the state of the file.
                    let is_conclusive = !matches!(error, ClientError::Unreachable { .. });
                    let is_removed = matches!(error, ClientError::FileGone { .. });
                    let message = error.to_string();
                    self.note(&format!("reads {path}"), &Err::<(), _>(error));
                    if is_conclusive {
                        self.ledger().read_failed(reading, is_removed, message);
                    }
                    return false;
                }
            }
            if pause_ms > 0 {
                self.wait_ms(self.below(pause_ms)).await;
            }
        }
    }

    /// Closes and reads every file, and checks that none are missing. Call this after all clients
    /// have stopped.
    ///
    /// # Errors
    /// Returns a description of any check that could not be completed.
    pub async fn settle(&self) -> Result<(), String> {
        let started = self.now();
        let files = self.dfs.list(DIR).await;
        let files = files.map_err(|error| format!("cannot list the directory: {error}"))?;
        let mut existing = BTreeSet::new();
        for file in &files {
            self.ledger().observed(file.inode, started);
            existing.insert(file.inode);
            let path = format!("{DIR}/{}", file.name);
            self.recover_until_closed(&path).await?;
            if !self.read_path(&path, Some(file.inode), 0).await {
                let message = format!(
                    "{path} (inode {}) is unreadable at the end of the run",
                    file.inode
                );
                self.ledger()
                    .violation(ViolationKind::Unreadable, &path, &message);
            }
        }
        self.ledger().count("files in the end", files.len() as u64);
        self.ledger().check_names(&existing);
        Ok(())
    }

    async fn recover_until_closed(&self, path: &str) -> Result<(), String> {
        let mut last = String::new();
        for _ in 0..RECOVER_ATTEMPTS {
            match self.dfs.recover_lease(path).await {
                Ok(true) => return Ok(()),
                Ok(false) => last = "recovery is in progress".to_owned(),
                Err(error) => last = error.to_string(),
            }
            self.wait_ms(RECOVER_PAUSE_MS).await;
        }
        Err(format!("{path} is not closed: {last}"))
    }
}
