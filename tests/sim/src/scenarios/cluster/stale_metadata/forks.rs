//! Forks the history of a namespace. Each history runs with only one DataNode, so it cannot notice
//! the others. All histories make the same kinds of changes with the same lengths, but with
//! different bytes.
//!
//! When the other DataNodes return, a read must yield the last history's bytes or an error, and the
//! blocks of the abandoned histories must be kept (P4).

use super::{Script, TIMEOUT, content, metadata, namenode_address, namenode_name, wait_ms};
use crate::nemesis::repair_all;
use crate::report::Invariant;
use hadal_client_core::{AppendOptions, ClientError, CreateOptions};
use hadal_env::Expect;
use hadal_proto::admin::{Request, Response, STALE_METADATA, SafeModeAction};
use hadal_proto::upgrade::UpgradeAction;
use hadal_types::Role;
use std::cell::Cell;
use std::collections::BTreeMap;

/// The length of every file.
const LENGTH: u64 = 20_000;
/// The length to which a history truncates a file before it appends its own bytes.
const SHARED: u64 = 5_000;
/// The files that exist before the fork. The last one is still open then.
const INHERITED: [&str; 3] = ["/first", "/second", "/open"];

/// The contents of each file in one history.
type Files = BTreeMap<String, Vec<u8>>;

impl Script {
    pub(super) async fn run_repeated_restores(mut self) {
        let inherited = self.write_inherited().await;
        let backup = self.images(&metadata(&self.cluster));
        let restores = self.rng.range(1, 2) as usize;
        for history in 0..restores {
            self.diverge(history, &inherited, &INHERITED).await;
            self.stop(&self.cluster.daemons());
            self.put_back(&backup);
            self.handle
                .count("backups restored while DataNodes were down", 1);
        }
        self.run_last_history(restores, &inherited, true).await;
    }

    pub(super) async fn run_rollback(mut self, must_roll_back: &Cell<bool>) {
        let inherited = self.write_inherited().await;
        let action = UpgradeAction::Prepare;
        self.ask(Request::RollingUpgrade { action }).await;
        let action = UpgradeAction::Query;
        let has_image =
            |it: &Response| matches!(it, Response::RollingUpgrade { status } if status.has_image);
        while !self
            .ask(Request::RollingUpgrade { action })
            .await
            .iter()
            .any(has_image)
        {
            wait_ms(&self.env, 500).await;
        }
        self.diverge(0, &inherited, &INHERITED).await;
        self.stop(&self.cluster.daemons());
        must_roll_back.set(true);
        repair_all(&self.handle, &metadata(&self.cluster));
        while must_roll_back.get() {
            wait_ms(&self.env, 500).await;
        }
        self.handle
            .count("upgrades rolled back while DataNodes were down", 1);
        self.run_last_history(1, &inherited, false).await;
    }

    async fn run_last_history(&mut self, history: usize, inherited: &Files, is_stale: bool) {
        let changed: Vec<_> = INHERITED
            .into_iter()
            .filter(|_| self.rng.chance(1, 2))
            .collect();
        let mut files = self.diverge(history, inherited, &changed).await;
        // Usually overtake the abandoned epochs, IDs and stamps, so that none looks newer.
        for term in 0..self.rng.range(0, 7) {
            self.stop(&self.cluster.namenodes);
            repair_all(&self.handle, &self.cluster.namenodes);
            self.add_file(&mut files, format!("/term{term}"), 100 + term)
                .await;
        }
        let datanodes = self.cluster.datanodes.clone();
        self.stop(&datanodes);
        repair_all(&self.handle, &datanodes[..history]);
        wait_ms(&self.env, 10_000).await;
        self.check_no_wrong_bytes(&files).await;
        self.check_staleness(is_stale).await;

        self.abandon_newer_metadata().await;
        // This must fail if the only replicas are from another history.
        let _ = self.dfs.recover_lease("/open").await;
        wait_ms(&self.env, 10_000).await;
        self.check_no_wrong_bytes(&files).await;

        repair_all(&self.handle, &datanodes);
        self.close("/open").await;
        for path in files.keys() {
            self.retry(path, async || self.check_read(path, &files).await)
                .await;
        }
        wait_ms(&self.env, 10_000).await;
        let replicas = self.replicas().await;
        if let Some((datanode, block)) = self.forked.difference(&replicas).find(|it| it.0 < history)
        {
            let detail = format!("{block} of abandoned history {datanode} was deleted");
            self.handle.violate(Invariant::P4, detail);
        }
    }

    /// Writes [`INHERITED`] to all DataNodes.
    async fn write_inherited(&self) -> Files {
        self.add_file(&mut Files::new(), INHERITED[0].into(), 0)
            .await;
        // The cluster is up. Let the remaining DataNodes register.
        wait_ms(&self.env, 5_000).await;
        let mut files = Files::new();
        for (seed, path) in (0..).zip(INHERITED) {
            let bytes = content(seed, 0, LENGTH).to_vec();
            self.retry(path, async || {
                let mut stream = self.dfs.create(path, &self.everywhere()).await?;
                stream.write_all(&bytes).await?;
                stream.hsync().await?;
                if path != "/open" {
                    stream.close().await?;
                }
                Ok(())
            })
            .await;
            files.insert(path.into(), bytes);
        }
        files
    }

    fn everywhere(&self) -> CreateOptions {
        CreateOptions {
            overwrite: true,
            replication: Some(self.cluster.datanodes.len() as u16),
            ..CreateOptions::default()
        }
    }

    /// Runs a history on the DataNode with the same index. It adds a file and rewrites the ends of
    /// the `changed` ones.
    async fn diverge(&mut self, history: usize, inherited: &Files, changed: &[&str]) -> Files {
        self.stop(&self.cluster.daemons());
        repair_all(&self.handle, &metadata(&self.cluster));
        repair_all(&self.handle, &self.cluster.datanodes[history..=history]);
        let (mut files, seed) = (inherited.clone(), 10 + history as u64);
        self.add_file(&mut files, "/new".into(), seed).await;
        let added = self
            .retry("/new", async || self.dfs.locations("/new", 0, LENGTH).await)
            .await;
        self.forked.insert((history, added.blocks[0].block));
        let tail = content(seed, SHARED, LENGTH - SHARED);
        for &path in changed {
            self.retry(path, async || {
                self.close(path).await;
                self.dfs.truncate(path, SHARED).await?;
                self.close(path).await;
                let mut stream = self.dfs.append(path, &AppendOptions::default()).await?;
                stream.write_all(&tail).await?;
                stream.close().await
            })
            .await;
            files.insert(
                path.into(),
                [&inherited[path][..SHARED as usize], &tail[..]].concat(),
            );
        }
        files
    }

    async fn add_file(&self, files: &mut Files, path: String, seed: u64) {
        let bytes = content(seed, 0, LENGTH).to_vec();
        self.retry(&path, async || {
            let mut stream = self.dfs.create(&path, &self.everywhere()).await?;
            stream.write_all(&bytes).await?;
            stream.close().await
        })
        .await;
        files.insert(path, bytes);
    }

    async fn close(&self, path: &str) {
        while !self
            .retry(path, async || self.dfs.recover_lease(path).await)
            .await
        {
            wait_ms(&self.env, 1_000).await;
        }
    }

    async fn retry<T>(&self, path: &str, attempt: impl AsyncFn() -> Result<T, ClientError>) -> T {
        let end = self.handle.now() + TIMEOUT;
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(error) if self.handle.now() >= end => {
                    self.handle
                        .violate(Invariant::P7, format!("{path}: {error}"));
                }
                Err(_) => {}
            }
            wait_ms(&self.env, 500).await;
        }
    }

    /// Returns the responses of the NameNodes that accept a request.
    async fn ask(&self, request: Request) -> Vec<Response> {
        let mut responses = Vec::new();
        for index in 0..self.cluster.namenodes.len() {
            let expect = Expect::node(Role::Namenode, namenode_name(index));
            responses.extend(
                self.dfs
                    .admin(namenode_address(index), &expect, &request)
                    .await,
            );
        }
        responses
    }

    async fn check_staleness(&self, expected: bool) {
        let action = SafeModeAction::Get;
        let responses = self.ask(Request::SafeMode { action }).await;
        let is_stale = |it: &Response| matches!(it, Response::SafeMode { message, .. } if message.contains(STALE_METADATA));
        if responses.iter().any(is_stale) != expected {
            let detail = format!("expected stale metadata: {expected}, but got {responses:?}");
            self.handle.violate(Invariant::P4, detail);
        }
    }

    async fn check_read(&self, path: &str, files: &Files) -> Result<(), ClientError> {
        if self.dfs.open(path).await?.read_to_end().await? != files[path] {
            let detail = format!("{path} does not have the bytes of the current history");
            self.handle.violate(Invariant::P4, detail);
        }
        self.handle.count("files read back", 1);
        Ok(())
    }

    async fn check_no_wrong_bytes(&self, files: &Files) {
        for path in INHERITED.into_iter().chain(["/new"]) {
            if self.check_read(path, files).await.is_err() {
                self.handle
                    .count("reads refused for lack of a current replica", 1);
            }
        }
    }
}
