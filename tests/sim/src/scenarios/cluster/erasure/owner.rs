//! The workload. Each owner changes one of its files at a time, and finds out the result before it
//! continues, so the model always knows the exact contents of the others.

use super::super::link::Link;
use super::super::model::content;
use super::super::workload::Pace;
use super::raw_writer::Flaw;
use super::testbed::{POLL_INTERVAL, Testbed};
use super::{BLOCK_BYTES, REPLICATION};
use crate::env::SimEnv;
use crate::rng::Stream;
use hadal_client_core::{
    AppendOptions, ClientError, CreateOptions, DfsOutputStream, FaultClass, is_snapshot_path,
};
use hadal_proto::client::{Request, Response};
use snapshot_model::{Checked, Driver, status};
use std::rc::Rc;
use std::time::Duration;

/// The directory that has the policy.
pub const STRIPED: &str = "striped";
/// The directory whose files are converted on demand.
pub const MANUAL: &str = "manual";
/// The directory that has a conversion rule.
pub const COLD: &str = "cold";
const COLD_AFTER_MS: u64 = 3_000;
/// The number of live files per owner, which bounds the cost of a run.
const FILES_MAX: usize = 8;
const SNAPSHOT: &str = "s";

/// A client and its directory.
pub struct Owner {
    pub(super) bed: Rc<Testbed>,
    pub(super) link: Link,
    /// Whether operations are allowed to fail.
    expects_faults: bool,
    root: String,
    files_created: u64,
    has_snapshot: bool,
}

impl Owner {
    pub(super) fn new(bed: &Rc<Testbed>, index: u8) -> Self {
        let rng = bed.world.rng(Stream::Workload, 1 + u64::from(index));
        Self {
            bed: Rc::clone(bed),
            link: Link::new(&bed.world, &bed.cluster, rng),
            expects_faults: false,
            root: format!("/owner{index}"),
            files_created: 0,
            has_snapshot: false,
        }
    }

    pub(super) async fn set_up(&mut self) -> Checked {
        self.note("setting up".into());
        for dir in [STRIPED, MANUAL, COLD] {
            self.mutate(Request::Mkdirs {
                path: self.dir(dir),
                permission: 0o755,
                create_parent: true,
                unmasked: None,
            })
            .await?;
        }
        let path = self.root.clone();
        self.mutate(Request::AllowSnapshot { path }).await?;
        let (path, policy) = (self.dir(STRIPED), self.bed.policy.to_string());
        self.set_rule(Some(policy.clone())).await?;
        self.mutate(Request::SetErasureCodingPolicy { path, policy })
            .await
    }

    async fn set_rule(&mut self, policy: Option<String>) -> Checked {
        let request = Request::SetConversionRule {
            path: self.dir(COLD),
            policy,
            after_ms: COLD_AFTER_MS,
        };
        self.mutate(request).await
    }

    pub(super) async fn run(mut self, end: Duration) -> Checked {
        self.expects_faults = true;
        let world = self.bed.world.clone();
        let mut pace = Pace::new(end - world.now(), self.link.rng.fork());
        self.set_up().await?;
        while world.now() < end {
            Box::pin(self.step()).await?;
            let wait = 3 * pace.wait_ms(world.now());
            world.sleep(Duration::from_millis(wait)).await;
        }
        // A conversion must not begin in the middle of the final checks.
        self.set_rule(None).await?;
        self.note("finished".into());
        Ok(())
    }

    async fn step(&mut self) -> Checked {
        let dir = [STRIPED, STRIPED, MANUAL, MANUAL, COLD][self.link.below(5) as usize];
        let is_full = self.live_files().len() >= FILES_MAX;
        let length = self.awkward_length(dir);
        let mut files = self.bed.paths(&self.dir(dir));
        self.link.rng.shuffle(&mut files);
        let Some(path) = files.pop() else {
            return self.create(dir, length, true).await.map(drop);
        };
        match (self.link.below(100), dir) {
            (0..35, _) if is_full => self.delete(&path).await,
            (0..15, STRIPED) => self.create_with_random_flaw(length).await,
            (15..22, STRIPED) => self.create(dir, length, false).await.map(drop),
            (0..15, MANUAL) => self.convert(&path, true, 1).await,
            (0..35, _) => self.create(dir, length, true).await.map(drop),
            (35..41, _) => self.append(&path, length / 4).await,
            (41..47, MANUAL | COLD) => {
                let length = length.min(self.bytes(&path).len() as u64 * 3 / 4);
                self.truncate(&path, length).await
            }
            (47..57, MANUAL) => self.convert(&path, true, 6).await,
            (57..67, MANUAL) => self.convert(&path, false, 1).await,
            (41..55, STRIPED) | (67..75, _) if !self.bed.loses_disk => {
                let groups = self.bed.model().groups_of(&path);
                let index = self.link.below(self.bed.policy.width().into()) as u8;
                if let Some(group) = self.link.rng.pick(&groups) {
                    self.bed.model().try_corrupt(group, index);
                }
                self.read(&path).await
            }
            (75..80, _) if !files.is_empty() => self.concat(&path, &files[0]).await,
            (80..84, _) => self.toggle_snapshot().await,
            (84..88, _) => self.delete(&path).await,
            _ => {
                let all = self.bed.paths(&self.root);
                let path = self.link.rng.pick(&all).unwrap_or(&path);
                self.read(path).await
            }
        }
    }

    /// Returns a length that is usually within a byte of a cell, stripe, block or group boundary.
    fn awkward_length(&mut self, dir: &str) -> u64 {
        let (policy, rng) = (self.bed.policy, &mut self.link.rng);
        let data = u64::from(policy.data());
        let boundary = match (rng.below(4), dir) {
            (0, _) => rng.below((data + 2) * BLOCK_BYTES),
            (1, STRIPED) => rng.below(2 * data) * policy.cell_size(),
            (2, STRIPED) => rng.range(1, 3) * policy.stripe_size(),
            (_, STRIPED) => data * BLOCK_BYTES,
            _ => rng.range(2, data + 2) * BLOCK_BYTES,
        };
        (boundary + rng.below(3)).saturating_sub(1)
    }

    fn dir(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    fn live_files(&self) -> Vec<String> {
        let mut paths = self.bed.paths(&self.root);
        paths.retain(|path| !is_snapshot_path(path));
        paths
    }

    fn bytes(&self, path: &str) -> Vec<u8> {
        self.bed.model().files[path].bytes.to_vec()
    }

    /// Records what this owner is doing, for the log and for violation messages.
    pub(super) fn note(&self, activity: String) {
        tracing::info!("{activity}");
        self.bed
            .activities
            .borrow_mut()
            .insert(self.root.clone(), activity);
    }

    /// Returns `None` for a failure that injected faults can explain.
    pub(super) fn tolerate<T>(&self, result: Result<T, ClientError>) -> Checked<Option<T>> {
        let error = match result {
            Ok(value) => {
                self.bed.world.count("operations acknowledged", 1);
                return Ok(Some(value));
            }
            Err(error) => error,
        };
        let message = format!("the client of {} failed: {error}", self.root);
        let is_bug = matches!(
            error.class(),
            Some(FaultClass::Internal | FaultClass::Unsupported)
        );
        if is_bug || !self.expects_faults {
            return Err(message);
        }
        tracing::info!("{message}");
        self.bed.world.count("operations failed under faults", 1);
        Ok(None)
    }

    /// Makes a call that can be rejected only because an earlier attempt has taken effect.
    async fn mutate(&mut self, request: Request) -> Checked {
        match self.link.call(request.clone()).await {
            Err(fault) if !self.link.was_repeated => Err(format!("{request:?} failed: {fault}")),
            _ => Ok(()),
        }
    }

    /// Returns the path and contents of a file that is about to be created.
    pub(super) fn new_file(&mut self, dir: &str, length: u64) -> (String, Vec<u8>) {
        self.files_created += 1;
        let path = format!("{}/f{}", self.dir(dir), self.files_created);
        self.bed.model().begin_change(&path, 0);
        (path, content(self.link.rng.next_u64(), 0, length))
    }

    /// Writes a file, and either closes or abandons it. Returns its path.
    pub async fn create(&mut self, dir: &str, length: u64, closes: bool) -> Checked<String> {
        let (path, bytes) = self.new_file(dir, length);
        self.note(format!(
            "writing {length} bytes to {path} (close: {closes})"
        ));
        let options = CreateOptions {
            block_size: Some(BLOCK_BYTES),
            replication: Some(REPLICATION),
            first_block: self.link.rng.chance(1, 2),
            ..CreateOptions::default()
        };
        let opened = self.link.dfs.create(&path, &options).await;
        let is_closed = self.write(opened, &bytes, closes).await?;
        self.finish_change(&path, &bytes, 0, is_closed).await?;
        Ok(path)
    }

    /// Returns whether the writer closed the file.
    async fn write(
        &mut self,
        opened: Result<DfsOutputStream<SimEnv>, ClientError>,
        bytes: &[u8],
        closes: bool,
    ) -> Checked<bool> {
        let Some(mut stream) = self.tolerate(opened)? else {
            return Ok(false);
        };
        for part in bytes.chunks(self.link.rng.range(3_000, 30_000) as usize) {
            if self.tolerate(stream.write_all(part).await)?.is_none() {
                return Ok(false);
            }
            // Without pauses, a write would be over too soon for faults to hit it.
            let pause = Duration::from_millis(self.link.below(300));
            self.bed.world.sleep(pause).await;
        }
        Ok(closes && self.tolerate(stream.close().await)?.is_some())
    }

    /// Recovers the file's lease unless it `is_closed`, and records the result in the model. A
    /// recovery must keep at least the first `kept` of `bytes`.
    pub(super) async fn finish_change(
        &mut self,
        path: &str,
        bytes: &[u8],
        kept: usize,
        is_closed: bool,
    ) -> Checked {
        if !is_closed && !self.recover_lease(path).await? {
            self.bed.model().open.remove(path);
            return Ok(());
        }
        let located = status(&mut self.link, path).await?.locations;
        let located = located.ok_or("the status has no locations")?;
        let length = located.file_length as usize;
        let lengths = (if is_closed { bytes.len() } else { kept })..=bytes.len();
        let is_striped = path.contains(STRIPED);
        if located.under_construction
            || !lengths.contains(&length)
            || located.ec_policy.is_some() != is_striped
        {
            return Err(format!(
                "{path} should be closed with {lengths:?} bytes: {located:?}"
            ));
        }
        let spare = usize::from(is_closed);
        self.bed
            .model()
            .record_file(path, &bytes[..length], &located, spare)
    }

    /// Waits until a file is closed. Returns `false` if it was never created.
    async fn recover_lease(&mut self, path: &str) -> Checked<bool> {
        self.note(format!("recovering the lease on {path}"));
        self.link.fence().await;
        let is_new = !self.bed.model().files.contains_key(path);
        loop {
            match self
                .link
                .call(Request::RecoverLease { path: path.into() })
                .await
            {
                Ok(Response::Flag { value: true }) => {
                    self.bed.world.count("leases recovered", 1);
                    return Ok(true);
                }
                Ok(_) => self.bed.world.sleep(POLL_INTERVAL).await,
                Err(fault) if is_new && fault.class == FaultClass::NotFound => return Ok(false),
                Err(fault) => return Err(format!("cannot recover the lease on {path}: {fault}")),
            }
        }
    }

    async fn create_with_random_flaw(&mut self, length: u64) -> Checked {
        let flaw = match self.link.below(8) {
            0 | 1 => Flaw::NoParity,
            2 | 3 => Flaw::Ragged,
            4 if self.bed.policy.parity() > 1 => Flaw::ForgedParityAndNoFirstBlock,
            _ => Flaw::ForgedParity,
        };
        let path = self.create_flawed(length, flaw).await?;
        let groups = self.bed.model().groups_of(&path);
        if flaw == Flaw::ForgedParity
            && let Some(group) = groups.first()
            && self.link.rng.chance(1, 2)
        {
            self.bed.model().try_corrupt(group, 0);
        }
        Ok(())
    }

    /// Appends `length` bytes to a file.
    pub async fn append(&mut self, path: &str, length: u64) -> Checked {
        self.note(format!("appending {length} bytes to {path}"));
        let mut bytes = self.bytes(path);
        let kept = bytes.len();
        bytes.extend(content(self.link.rng.next_u64(), 0, length));
        self.bed.model().begin_change(path, kept);
        let new_block = path.contains(STRIPED) || self.link.rng.chance(1, 4);
        let opened = self
            .link
            .dfs
            .append(path, &AppendOptions { new_block })
            .await;
        let is_closed = self.write(opened, &bytes[kept..], true).await?;
        self.finish_change(path, &bytes, kept, is_closed).await
    }

    /// Truncates a file to `length` bytes.
    pub async fn truncate(&mut self, path: &str, length: u64) -> Checked {
        self.note(format!("truncating {path} to {length} bytes"));
        let (bytes, kept) = (self.bytes(path), length as usize);
        self.bed.model().begin_change(path, kept);
        let request = Request::Truncate {
            path: path.into(),
            length,
        };
        self.mutate(request).await?;
        self.finish_change(path, &bytes[..kept], kept, false).await
    }

    async fn concat(&mut self, target: &str, source: &str) -> Checked {
        let parts = [self.bytes(target), self.bytes(source)];
        // HDFS rejects empty sources and sources that are in a snapshot.
        if parts[1].is_empty() || self.has_snapshot {
            return Ok(());
        }
        self.note(format!("concatenating {target} and {source}"));
        let request = Request::Concat {
            target: target.into(),
            sources: vec![source.into()],
        };
        self.mutate(request).await?;
        self.bed.world.count("concats", 1);
        self.finish_change(target, &parts.concat(), 0, true).await?;
        self.bed.model().files.remove(source);
        Ok(())
    }

    async fn delete(&mut self, path: &str) -> Checked {
        self.note(format!("deleting {path}"));
        self.bed.model().files.remove(path);
        let request = Request::Delete {
            path: path.into(),
            recursive: false,
        };
        self.mutate(request).await
    }

    /// Deletes the owner's snapshot, or creates it if there is none.
    async fn toggle_snapshot(&mut self) -> Checked {
        let (path, name) = (self.root.clone(), SNAPSHOT.to_owned());
        let prefix = format!("{path}/.snapshot/{name}");
        self.has_snapshot = !self.has_snapshot;
        if !self.has_snapshot {
            self.note(format!("deleting {prefix}"));
            self.bed
                .model()
                .files
                .retain(|it, _| !it.starts_with(&prefix));
            return self.mutate(Request::DeleteSnapshot { path, name }).await;
        }
        self.note(format!("creating {prefix}"));
        self.mutate(Request::CreateSnapshot { path, name }).await?;
        self.bed.world.count("snapshots created", 1);
        for live in self.live_files() {
            let mut model = self.bed.model();
            let file = model.files[&live].clone();
            model
                .files
                .insert(live.replacen(&self.root, &prefix, 1), file);
        }
        Ok(())
    }

    async fn read(&mut self, path: &str) -> Checked {
        self.note(format!("reading {path}"));
        let length = self.bytes(path).len() as u64;
        // Half of all reads start at the beginning.
        let offset = self.link.rng.range(0, 2 * length).saturating_sub(length);
        let result = self.bed.read(&self.link.dfs, path, offset as usize).await;
        self.tolerate(result).map(drop)
    }

    /// Starts converting a file, or undoing that, and polls the progress up to `polls` times. A
    /// stream that was opened beforehand must keep working.
    pub async fn convert(&mut self, path: &str, encodes: bool, polls: u32) -> Checked {
        // This records the checksum, which the conversion must not change.
        self.read(path).await?;
        self.note(format!("converting {path} (encode: {encodes})"));
        let Some(mut stream) = self.tolerate(self.link.dfs.open(path).await)? else {
            return Ok(());
        };
        let was_replicated = self.bed.model().groups_of(path).is_empty();
        let policy = encodes.then(|| self.bed.policy.to_string());
        for _ in 0..polls {
            let page = self.tolerate(self.link.dfs.convert(path, policy.as_deref()).await)?;
            // After the last poll, this gives the DataNodes time to delete what was dropped.
            self.bed.world.sleep(POLL_INTERVAL).await;
            if page.is_none_or(|it| it.pending == 0) {
                break;
            }
        }
        if let Some(bytes) = self.tolerate(stream.read_to_end().await)? {
            self.bed.check_read(path, 0, &bytes);
            if was_replicated && !self.bed.model().groups_of(path).is_empty() {
                self.bed.world.count("streams read across a conversion", 1);
            }
        }
        Ok(())
    }
}
