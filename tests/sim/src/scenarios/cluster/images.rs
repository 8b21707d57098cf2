//! Exercises checkpoints. In half of all seeds, standbys save images frequently. In some of those
//! seeds, the superuser also requests images, and NameNodes are restarted afterward. A NameNode
//! that starts from an image loads the replica locations from it, and then confirms them against
//! the DataNodes' digests.
//!
//! In half of the seeds with frequent images, the journal is purged almost up to the oldest
//! retained image. A NameNode that has been down may then need edits that no longer exist. In that
//! case, it must fetch its peer's image automatically.

use super::audit::Audit;
use super::nodes::{Cluster, Dfs, NAMENODE_DIR, namenode_address, namenode_name};
use crate::disk::SimDisk;
use crate::node::{Crash, NodeId};
use crate::rng::Rng;
use crate::world::Handle;
use futures_util::future::{Either, select};
use hadal_client_core::ClientError;
use hadal_env::Expect;
use hadal_namesystem::CheckpointConfig;
use hadal_proto::admin::{Request, Response, SafeModeAction};
use hadal_types::Role;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// The interval between requests to save an image.
const SAVE_INTERVAL_MS: (u64, u64) = (3_000, 30_000);
/// The timeout for an admin request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to check for new images.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between attempts to leave safe mode.
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// An upper bound on how late an unanswered request can still be executed. A connection that is
/// silent for longer than this is closed.
const MAX_REQUEST_DELAY: Duration = Duration::from_secs(15);

/// An edit count that no run reaches. If this many are retained, only a nearly full journal is purged.
const ALL_EDITS: u64 = 1_000_000;

/// The checkpoint settings for a run.
#[derive(Clone)]
pub(in crate::scenarios) struct Images {
    pub(super) checkpoint: CheckpointConfig,
    pub(super) retained: usize,
    pub(super) bytes_per_second: u64,
    /// The number of extra edits to retain in the journal before the oldest image.
    pub(super) extra_edits: u64,
    /// The NameNodes that must copy a peer's image at startup.
    pending_bootstraps: Rc<RefCell<BTreeSet<usize>>>,
    /// Whether the superuser requests additional images.
    on_demand: bool,
    /// Whether NameNodes are restarted after saving a requested image.
    restarts: bool,
}

impl Images {
    /// Returns settings that never trigger a checkpoint.
    pub(in crate::scenarios) fn no_checkpoints() -> Self {
        Self {
            checkpoint: CheckpointConfig::default(),
            retained: 2,
            bytes_per_second: 0,
            extra_edits: ALL_EDITS,
            pending_bootstraps: Rc::default(),
            on_demand: false,
            restarts: false,
        }
    }

    /// Returns settings that checkpoint periodically and purge edits that are much older than the
    /// images.
    pub(super) fn regular() -> Self {
        Self {
            checkpoint: CheckpointConfig {
                txns: 200,
                period_ms: 60_000,
                check_ms: 1_000,
                ..CheckpointConfig::default()
            },
            extra_edits: 1_000,
            ..Self::no_checkpoints()
        }
    }

    /// Returns random settings.
    pub(super) fn from_rng(rng: &mut Rng) -> Self {
        if rng.chance(1, 2) {
            return Self::no_checkpoints();
        }
        let slow = rng.chance(1, 4);
        Self {
            checkpoint: CheckpointConfig {
                txns: rng.range(10, 400),
                period_ms: rng.range(2_000, 60_000),
                check_ms: 1_000,
                ..CheckpointConfig::default()
            },
            retained: rng.range(1, 2) as usize,
            bytes_per_second: if slow { rng.range(1_000, 20_000) } else { 0 },
            pending_bootstraps: Rc::default(),
            on_demand: rng.chance(1, 2),
            restarts: rng.chance(1, 2),
            extra_edits: if rng.chance(1, 2) {
                rng.range(0, 200)
            } else {
                ALL_EDITS
            },
        }
    }

    /// Returns whether a NameNode must copy a peer's image before it starts serving.
    pub(super) fn is_behind(&self, namenode: usize) -> bool {
        self.pending_bootstraps.borrow().contains(&namenode)
    }

    /// Records that a NameNode must copy a peer's image.
    pub(super) fn require_bootstrap(&self, namenode: usize) {
        self.pending_bootstraps.borrow_mut().insert(namenode);
    }

    /// Records that a NameNode has copied a peer's image.
    pub(super) fn caught_up(&self, namenode: usize) {
        self.pending_bootstraps.borrow_mut().remove(&namenode);
    }
}

/// Returns the txid of the newest image in `dir`, which is the one a NameNode would start from.
pub(super) fn newest(disk: &SimDisk, dir: &Path) -> Option<u64> {
    let images = dir.join("images");
    let txid = |path: &Path| {
        let name = path.file_name()?.to_str()?;
        name.strip_prefix("fsimage_")?.parse().ok()
    };
    let files = disk.files().into_iter().map(|(path, _)| path);
    let files = files.filter(|path| path.parent() == Some(&images));
    files.filter_map(|path| txid(&path)).max()
}

/// Counts saved images until `end`. Depending on the settings, also requests images and restarts
/// NameNodes after they save one.
pub(super) fn start(
    world: &Handle,
    cluster: &Cluster,
    images: &Images,
    audit: &Rc<RefCell<Audit>>,
    rng: Rng,
    end: Duration,
) {
    let namenodes = cluster.namenodes.clone();
    // A nearly full journal causes checkpoints and purges with any settings.
    audit
        .borrow_mut()
        .allow_purges(&namenodes, images.extra_edits);
    if images.checkpoint == CheckpointConfig::default() {
        return;
    }
    world.spawn("count images", count(world.clone(), namenodes.clone(), end));
    if images.on_demand || namenodes.len() == 1 {
        let operator = Operator {
            handle: world.clone(),
            dfs: cluster.admin_dfs(world),
            namenodes,
            restarts: images.restarts,
            rng,
        };
        world.spawn_on(cluster.admin, "images", operator.run(end));
    }
}

/// Counts the images that the NameNodes save until `end`.
pub(super) async fn count(handle: Handle, namenodes: Vec<NodeId>, end: Duration) {
    let mut last_seen = vec![None; namenodes.len()];
    while handle.now() < end {
        handle.sleep(COUNT_INTERVAL).await;
        for (node, last_seen) in namenodes.iter().zip(&mut last_seen) {
            let found = newest(&handle.disk_of(*node), Path::new(NAMENODE_DIR));
            if std::mem::replace(last_seen, found) != found {
                handle.count("checkpoints", 1);
            }
        }
    }
}

/// The superuser who requests images.
struct Operator {
    handle: Handle,
    dfs: Dfs,
    namenodes: Vec<NodeId>,
    restarts: bool,
    rng: Rng,
}

impl Operator {
    async fn run(mut self, end: Duration) {
        loop {
            let wait = self.rng.range(SAVE_INTERVAL_MS.0, SAVE_INTERVAL_MS.1);
            self.handle.sleep(Duration::from_millis(wait)).await;
            if self.handle.now() >= end {
                return;
            }
            let index = self.rng.below(self.namenodes.len() as u64) as usize;
            self.save(index, end).await;
        }
    }

    /// Enters safe mode, saves an image and leaves safe mode. If the NameNode restarts in the
    /// meantime, the restart takes it out of safe mode.
    async fn save(&mut self, index: usize, end: Duration) {
        let (handle, node) = (self.handle.clone(), self.namenodes[index]);
        let send_request = Request::SafeMode {
            action: SafeModeAction::Get,
        };
        let Some(Ok(Response::SafeMode { on: false, .. })) =
            self.send_command(index, &send_request).await
        else {
            return;
        };
        let enter = Request::SafeMode {
            action: SafeModeAction::Enter,
        };
        let entered = self.send_command(index, &enter).await;
        // Read the incarnation only after sending the request. If the NameNode restarted in the
        // meantime, the request may have reached the new process.
        let incarnation = handle.incarnation(node);
        let mut no_pending_enter = matches!(entered, Some(Ok(_)));
        let saved = match entered {
            Some(Ok(_)) => self.send_command(index, &Request::SaveNamespace).await,
            _ => None,
        };
        let restarts = self.restarts && self.rng.chance(1, 2);
        match saved {
            Some(Ok(Response::AtTxid { .. })) => handle.count("images saved by saveNamespace", 1),
            Some(_) => handle.count("saveNamespace calls rejected", 1),
            None => {}
        }
        if restarts && handle.incarnation(node) == incarnation && matches!(saved, Some(Ok(_))) {
            handle.count("NameNode stopped after saveNamespace", 1);
            let wait = Duration::from_millis(self.rng.below(3_000));
            handle.sleep(wait).await;
            let crash = if self.rng.chance(1, 2) {
                Crash::Power
            } else {
                Crash::Process
            };
            if handle.now() < end {
                handle.crash(node, crash);
            }
            let wait = Duration::from_millis(self.rng.range(10, 5_000));
            handle.at(wait, move |handle| handle.restart(node));
        }
        let leave = Request::SafeMode {
            action: SafeModeAction::Leave,
        };
        while handle.incarnation(node) == incarnation {
            match self.send_command(index, &leave).await {
                Some(Ok(_)) if no_pending_enter => return,
                Some(Ok(_)) => {
                    no_pending_enter = true;
                    handle.sleep(MAX_REQUEST_DELAY).await;
                }
                _ => handle.sleep(LEAVE_RETRY_INTERVAL).await,
            }
        }
    }

    async fn send_command(
        &self,
        index: usize,
        request: &Request,
    ) -> Option<Result<Response, ClientError>> {
        send_command(&self.handle, &self.dfs, index, request).await
    }
}

/// Sends an admin request to a NameNode. Returns `None` on timeout.
pub(super) async fn send_command(
    handle: &Handle,
    dfs: &Dfs,
    index: usize,
    request: &Request,
) -> Option<Result<Response, ClientError>> {
    let expect = Expect::node(Role::Namenode, namenode_name(index));
    send_request(handle, dfs, namenode_address(index), &expect, request).await
}

/// Sends an admin request to any node. Returns `None` on timeout.
pub(super) async fn send_request(
    handle: &Handle,
    dfs: &Dfs,
    address: SocketAddr,
    expect: &Expect,
    request: &Request,
) -> Option<Result<Response, ClientError>> {
    let call = pin!(dfs.admin(address, expect, request));
    match select(call, pin!(handle.sleep(REQUEST_TIMEOUT))).await {
        Either::Left((outcome, _)) => Some(outcome),
        Either::Right(_) => None,
    }
}
