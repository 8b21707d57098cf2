//! Simulates a year of operation. Nodes are restarted, repaired and replaced one at a time, but the
//! cluster as a whole is never restarted.
//!
//! The year consists of [`EPISODES`] episodes, each with one event (see [`Episode`]) that happens
//! while the clients are running. Between episodes the clients pause, and the cluster must become
//! healthy (P7) so that it can survive the next failure.
//!
//! **Time is compressed.** Nothing would happen in the two weeks between episodes, so the wall
//! clocks simply jump ahead. Certificates expire according to the wall clocks and are renewed
//! before they do. Leases and heartbeats use the monotonic clocks, which do not jump. Instead,
//! periods that normally last hours are shortened to seconds ([`Intervals::for_year_scenario`]), so
//! that block token keys rotate and the leases on abandoned files expire.

use super::audit::Audit;
use super::check::{HEAL_LIMIT, after_healing, wait_until_healthy};
use super::images::{self, Images, send_command, send_request};
use super::nodes::{Cluster, Dfs, JOURNALNODES, Settings, journalnode_address, journalnode_name};
use super::tempo::Intervals;
use super::{Ctx, start_clients, world_of};
use crate::nemesis::{Fault, Nemesis};
use crate::network::MAX_EXPIRY_CLOSE_DELAY;
use crate::node::{Crash, NodeId};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use hadal_env::Expect;
use hadal_proto::admin::{DatanodeState, Request, Response};
use hadal_proto::upgrade::{UpgradeAction, UpgradeStatus};
use hadal_types::{FormatRange, Role};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::PoisonError;
use std::time::Duration;

/// The `year` scenario.
pub(crate) struct Year;

/// The planted fault, which keeps DataNodes from learning new keys, so that eventually no token is
/// valid.
const PLANTED: [&str; 1] = ["forget-new-keys"];

/// An event that happens while the clients are running.
#[derive(Clone, Copy, Debug)]
enum Episode {
    /// The disk of a node with this role dies and is replaced by an empty one.
    DeadDisk(Role),
    /// A new DataNode joins, and another is decommissioned.
    ReplaceDatanode,
    /// A node's certificate is revoked, and the node later gets a new one.
    Revocation,
    /// One or all of the wall clocks are temporarily wrong.
    ClockSkew,
    /// Random faults are injected for a while.
    Faults,
    /// An operator prepares a rolling upgrade.
    Prepare,
    /// The operator installs the new or the old version. This applies to either half or all of the
    /// nodes that are not yet running that version.
    Software { is_new: bool, all_nodes: bool },
    /// The operator finalizes the upgrade.
    Finalize,
}

/// The episodes for two rolling upgrades. The first upgrade ends in a downgrade, and the second
/// keeps the new version. Release builds have no newer version, so they only restart the nodes.
const UPGRADES: [Episode; 10] = [
    Episode::Prepare,
    Episode::Software {
        is_new: true,
        all_nodes: false,
    },
    Episode::Software {
        is_new: true,
        all_nodes: true,
    },
    Episode::Software {
        is_new: false,
        all_nodes: false,
    },
    Episode::Software {
        is_new: false,
        all_nodes: true,
    },
    Episode::Finalize,
    Episode::Prepare,
    Episode::Software {
        is_new: true,
        all_nodes: false,
    },
    Episode::Software {
        is_new: true,
        all_nodes: true,
    },
    Episode::Finalize,
];

/// The remaining episodes, which can occur in any order and at any stage of an upgrade.
const OTHER_EPISODES: [Episode; 14] = [
    Episode::DeadDisk(Role::Datanode),
    Episode::DeadDisk(Role::Datanode),
    Episode::DeadDisk(Role::Datanode),
    Episode::DeadDisk(Role::Journalnode),
    Episode::DeadDisk(Role::Journalnode),
    Episode::DeadDisk(Role::Namenode),
    Episode::ReplaceDatanode,
    Episode::ReplaceDatanode,
    Episode::Revocation,
    Episode::Revocation,
    Episode::ClockSkew,
    Episode::ClockSkew,
    Episode::Faults,
    Episode::Faults,
];

const EPISODES: u32 = (UPGRADES.len() + OTHER_EPISODES.len()) as u32;
/// The number of days between episodes.
const QUIET_DAYS: u32 = 365 / EPISODES;

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// The lifetime of a certificate, and how long before expiration it is renewed, both in days.
const VALID_DAYS: u32 = 180;
const RENEWAL_DAYS: u32 = 10;

/// The faults to inject at random. None of them loses data in the page cache.
const FAULTS: [Fault; 12] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Hiccup,
    Fault::Isolate,
    Fault::OneWay,
    Fault::Partial,
    Fault::Clog,
    Fault::Loss,
    Fault::Reset,
    Fault::FailDials,
    Fault::SlowDisk,
    Fault::ClockRate,
];
/// How long faults are injected.
const FAULT_DURATION: Duration = Duration::from_secs(15);
/// The maximum delay before restarting a node that was killed by a fault.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(20);

const NAMENODES: usize = 2;
/// The maximum duration of a block recovery in a fault-free cluster.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
/// Roughly how long it takes for the clients to pause and the cluster to become healthy.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The maximum delay between operator actions, in milliseconds.
const STEP_MS: u64 = 3_000;
/// The maximum time that a node has a dead disk, an invalid certificate or a wrong clock, in
/// milliseconds.
const MAX_OUTAGE_MS: u64 = 10_000;
/// The timeout for the operator's waits. It is long because a DataNode that holds the only replica
/// of a file's last block cannot be decommissioned until that file is closed.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(300);
/// How often the operator checks for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the year's episodes in the order in which they happen.
fn plan(rng: &mut Rng) -> Vec<Episode> {
    let mut others = OTHER_EPISODES;
    rng.shuffle(&mut others);
    let (mut upgrades, mut others) = (UPGRADES.into_iter(), others.into_iter());
    let mut episodes = Vec::new();
    while upgrades.len() + others.len() > 0 {
        let remaining = (upgrades.len() as u64, others.len() as u64);
        let next = if rng.chance(remaining.0, remaining.0 + remaining.1) {
            upgrades.next()
        } else {
            others.next()
        };
        episodes.extend(next);
    }
    episodes
}

impl Scenario for Year {
    fn name(&self) -> &'static str {
        "year"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&PLANTED)
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "operations acknowledged",
            "files closed",
            "files read back",
            "checkpoints",
            "disks replaced",
            "DataNodes joined",
            "DataNodes decommissioned",
            "certificates renewed",
            "certificates revoked",
            "clocks skewed",
            "upgrades started",
            "node version changes",
            "upgrades finalized",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Workload, 0);
        let tempo = Intervals::from_rng(run, &mut world.rng(Stream::Faults, 8)).for_year_scenario();
        let settings = Settings::new(Images::regular(), tempo);
        let cluster = Cluster::start(&world, &mut rng, NAMENODES, &settings);
        let ctx = Ctx::new(world.handle(), &cluster.datanodes);
        let time = run.duration + SETTLE_TIME * EPISODES;
        let Some(clients) = start_clients(&world, &ctx, &cluster, time, &mut rng) else {
            return run.finish(&world);
        };
        let count_task = images::count(world.handle(), cluster.namenodes.clone(), Duration::MAX);
        world.spawn("count images", count_task);
        // The operator's client supports the next version's commands.
        world.set_formats(cluster.admin, FormatRange::WITH_NEXT);
        let mut audit = Audit::new(
            world.handle(),
            Rc::clone(&ctx.frontier),
            &cluster.journalnodes,
        );
        audit.allow_purges(&cluster.namenodes, settings.images.extra_edits);
        let mut year = YearRun {
            world: world.handle(),
            dfs: cluster.admin_dfs(&world),
            ctx,
            cluster,
            clients,
            settings,
            audit,
            rng,
            span: run.duration / EPISODES,
            day: 0,
            certificates: BTreeMap::new(),
            upgraded_nodes: BTreeSet::new(),
        };
        year.certify_all();
        for episode in plan(&mut year.rng) {
            tracing::info!("day {}: {episode:?}", year.day);
            if !year.run_episode(episode) {
                return run.finish(&world);
            }
        }
        after_healing(&world, &year.ctx, &year.cluster, false);
        if world.violation().is_none() {
            year.audit.check_all();
        }
        run.finish(&world)
    }
}

struct YearRun {
    world: Handle,
    /// The operator's client.
    dfs: Dfs,
    ctx: Ctx,
    /// The nodes that are in service.
    cluster: Cluster,
    clients: Vec<NodeId>,
    settings: Settings,
    audit: Audit,
    rng: Rng,
    /// The minimum time that clients run in each episode.
    span: Duration,
    /// Days since the year began.
    day: u32,
    /// The day on which each node's certificate expires.
    certificates: BTreeMap<NodeId, u32>,
    /// The daemons that run the next version.
    upgraded_nodes: BTreeSet<NodeId>,
}

impl YearRun {
    /// Runs the cluster through the next episode. Returns `false` if an invariant was violated.
    fn run_episode(&mut self, episode: Episode) -> bool {
        self.pass_days(QUIET_DAYS);
        // Wait for the connections that were opened with now-expired certificates to close. Files
        // written while those connections are closing may be under-replicated.
        self.world.run_for(MAX_EXPIRY_CLOSE_DELAY);
        if !self.pause_until_healthy() {
            return false;
        }
        if matches!(episode, Episode::DeadDisk(Role::Datanode)) {
            self.close_open_files();
            if !self.pause_until_healthy() {
                return false;
            }
        }
        let end = self.world.now() + self.span;
        self.run_for_up_to(self.span.as_millis() as u64);
        match episode {
            Episode::DeadDisk(role) => self.lose_disk(role),
            Episode::ReplaceDatanode => self.replace_datanode(),
            Episode::Revocation => self.revoke_certificate(),
            Episode::ClockSkew => self.skew_clocks(),
            Episode::Faults => self.inject_faults(),
            Episode::Prepare => self.prepare_upgrade(),
            Episode::Software { is_new, all_nodes } => self.change_software(is_new, all_nodes),
            Episode::Finalize => self.finalize_upgrade(),
        }
        self.world.run_for(end.saturating_sub(self.world.now()));
        self.audit.check_all();
        self.world.violation().is_none()
    }

    /// Lets the clients run for a random time of up to `max_ms`.
    fn run_for_up_to(&mut self, max_ms: u64) {
        let time = Duration::from_millis(self.rng.below(max_ms));
        self.world.run_for(time);
    }

    /// Pauses the clients until the cluster is healthy. Returns `false` if an invariant was
    /// violated.
    fn pause_until_healthy(&self) -> bool {
        let up: Vec<usize> = (0..NAMENODES).collect();
        self.ctx.clients_paused.set(true);
        let active = wait_until_healthy(&self.world, &self.ctx, &self.cluster, &self.dfs, &up);
        // Every JournalNode must catch up, or the cluster could not survive losing another
        // JournalNode's disk.
        let healthy = active.is_some()
            && (0..JOURNALNODES).all(|index| {
                let name = journalnode_name(index);
                let description = format!("{name} is voting and has all edits");
                self.wait_until(&description, HEAL_LIMIT, || self.is_caught_up(index))
            });
        self.ctx.clients_paused.set(false);
        healthy
    }

    /// Closes all open files by recovering their leases.
    ///
    /// An open block is never re-replicated, so it could lose another replica with each dead disk.
    /// In a real cluster, the file's lease would expire in the weeks between disk failures. In the
    /// simulation, the lease does not expire. Leases use the monotonic clocks, and only the wall
    /// clocks skip those weeks.
    fn close_open_files(&self) {
        self.ctx.clients_paused.set(true);
        let (dfs, world) = (self.dfs.clone(), self.world.clone());
        self.run_as_operator(async move {
            for file in dfs.list_open_files("/").await.ok()? {
                dfs.recover_lease(&file.path).await.ok()?;
            }
            world.sleep(RECOVERY_TIME).await;
            None
        });
    }

    /// Returns whether a JournalNode is voting and has all acknowledged edits.
    fn is_caught_up(&self, journalnode: usize) -> bool {
        let name = journalnode_name(journalnode);
        let expect = Expect::node(Role::Journalnode, name);
        let (world, dfs) = (self.world.clone(), self.dfs.clone());
        let reply = self.run_as_operator(async move {
            let address = journalnode_address(journalnode);
            let reply = send_request(&world, &dfs, address, &expect, &Request::JournalStats).await;
            reply?.ok()
        });
        let Some(Response::JournalStats { stats }) = reply else {
            return false;
        };
        let last = stats.segments.iter().map(|segment| segment.last.0).max();
        !stats.learner && last.unwrap_or(0) >= self.ctx.frontier.get()
    }

    /// Runs `call` on the operator's machine, and advances the simulation until it returns a
    /// response.
    fn run_as_operator(
        &self,
        call: impl Future<Output = Option<Response>> + 'static,
    ) -> Option<Response> {
        let reply = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&reply);
        self.world
            .spawn_on(self.cluster.admin, "operator", async move {
                let response = call.await;
                *slot.borrow_mut() = Some(response);
            });
        self.world
            .run_until(OPERATOR_TIMEOUT, || reply.borrow().is_some());
        reply.take().flatten()
    }

    /// Sends a command to one NameNode. Returns `None` if the NameNode did not execute it.
    fn send_command(&self, namenode: usize, request: &Request) -> Option<Response> {
        let (world, dfs, request) = (self.world.clone(), self.dfs.clone(), request.clone());
        self.run_as_operator(
            async move { send_command(&world, &dfs, namenode, &request).await?.ok() },
        )
    }

    /// Sends a command to whichever NameNode is active.
    fn send_to_active(&self, request: &Request) -> Option<Response> {
        (0..NAMENODES).find_map(|index| self.send_command(index, request))
    }

    /// Waits for a condition that must eventually hold. On timeout, reports a violation and returns
    /// `false`.
    fn wait_until(
        &self,
        description: &str,
        limit: Duration,
        mut condition: impl FnMut() -> bool,
    ) -> bool {
        let end = self.world.now() + limit;
        while !condition() {
            if self.world.violation().is_some() {
                return false;
            }
            if self.world.now() >= end {
                let statuses = self.cluster.statuses(&self.world);
                let detail =
                    format!("timed out after {limit:?} waiting until {description}; {statuses}");
                self.world.violate(Invariant::P7, detail);
                return false;
            }
            self.world.run_for(POLL_INTERVAL);
        }
        true
    }

    /// Corrects a node's clock and issues the node a new certificate.
    fn certify(&mut self, node: NodeId, days: u32) {
        self.set_clock(node, 0);
        self.world.certify(node, DAY * days);
        self.certificates.insert(node, self.day + days);
    }

    fn certify_all(&mut self) {
        let mut nodes = self.cluster.daemons();
        nodes.extend(&self.clients);
        nodes.extend([self.cluster.admin, self.cluster.auditor]);
        for node in nodes {
            // Stagger the expiration dates.
            let days = self.rng.range(RENEWAL_DAYS.into(), VALID_DAYS.into());
            self.certify(node, days as u32);
        }
    }

    /// Sets a node's clock to the current day, offset by `offset_ms`.
    fn set_clock(&self, node: NodeId, offset_ms: i64) {
        let today = i64::from(self.day) * DAY.as_millis() as i64;
        self.world.set_wall_offset_ms(node, today + offset_ms);
    }

    fn set_clocks(&self) {
        for node in self.certificates.keys() {
            self.set_clock(*node, 0);
        }
    }

    /// Skips ahead by `days`, first renewing any certificates that are about to expire.
    fn pass_days(&mut self, days: u32) {
        let target_day = self.day + days;
        let mut expiring = self.certificates.clone();
        expiring.retain(|_, end| *end <= target_day + RENEWAL_DAYS);
        for node in expiring.into_keys() {
            self.world.count("certificates renewed", 1);
            self.certify(node, VALID_DAYS);
        }
        self.day = target_day;
        self.set_clocks();
    }

    fn lose_disk(&mut self, role: Role) {
        let nodes = match role {
            Role::Journalnode => &self.cluster.journalnodes,
            Role::Namenode => &self.cluster.namenodes,
            _ => &self.cluster.datanodes,
        };
        let index = self.rng.below(nodes.len() as u64) as usize;
        let node = nodes[index];
        self.world.disk_of(node).set_dead(true);
        self.run_for_up_to(MAX_OUTAGE_MS);
        match role {
            Role::Journalnode => self.audit.forget(index),
            // The operator reinitializes the node with `namenode -bootstrapStandby`.
            Role::Namenode => self.settings.images.require_bootstrap(index),
            _ => {}
        }
        self.remove_disk(node);
        self.world.disk_of(node).set_dead(false);
        self.world.restart(node);
        self.world.count("disks replaced", 1);
    }

    /// Powers off a machine and removes its disk.
    fn remove_disk(&self, node: NodeId) {
        self.world.crash(node, Crash::Power);
        self.world.disk_of(node).wipe();
    }

    fn replace_datanode(&mut self) {
        let index = self.ctx.datanodes.borrow().len();
        let builder = self.settings.builder(NAMENODES);
        let new_node = builder.add_datanode(&self.world, index);
        if !self.upgraded_nodes.is_empty() {
            self.install_version(new_node, true);
        }
        self.certify(new_node, VALID_DAYS);
        self.ctx.datanodes.borrow_mut().push(new_node);
        self.world.count("DataNodes joined", 1);

        let old_node = self.rng.below(self.cluster.datanodes.len() as u64) as usize;
        let old_node = std::mem::replace(&mut self.cluster.datanodes[old_node], new_node);
        let name = self.world.name(old_node);
        let excluded = &self.settings.excluded;
        let mut excluded = excluded.lock().unwrap_or_else(PoisonError::into_inner);
        excluded.insert(name.clone());
        drop(excluded);
        for namenode in 0..NAMENODES {
            let refresh_succeeded = || {
                self.send_command(namenode, &Request::RefreshNodes)
                    .is_some()
            };
            self.wait_until(
                "the NameNodes reload their host lists",
                OPERATOR_TIMEOUT,
                refresh_succeeded,
            );
        }
        let description = format!("{name} is decommissioned");
        let decommissioned = self.wait_until(&description, OPERATOR_TIMEOUT, || {
            self.is_decommissioned(&name)
        });
        if decommissioned {
            self.world.count("DataNodes decommissioned", 1);
        }
        self.remove_disk(old_node);
        self.certificates.remove(&old_node);
        self.upgraded_nodes.remove(&old_node);
    }

    fn is_decommissioned(&self, name: &str) -> bool {
        let reports =
            (0..NAMENODES).map(|index| self.send_command(index, &Request::DatanodeReport));
        let mut nodes = reports.flat_map(|report| match report {
            Some(Response::Datanodes { nodes, .. }) => nodes,
            _ => Vec::new(),
        });
        nodes.any(|node| node.name == name && node.state == DatanodeState::Decommissioned)
    }

    fn random_daemon(&mut self) -> NodeId {
        let daemons = self.cluster.daemons();
        *self.rng.pick(&daemons).expect("the cluster has daemons")
    }

    fn revoke_certificate(&mut self) {
        let node = self.random_daemon();
        self.world.revoke(node);
        self.world.count("certificates revoked", 1);
        self.run_for_up_to(MAX_OUTAGE_MS);
        self.certify(node, VALID_DAYS);
    }

    /// Skews the wall clocks, either by an hour (as with a wrong time zone) or by so much that
    /// every certificate appears to have expired.
    fn skew_clocks(&mut self) {
        const HOUR_MS: i64 = 3_600_000;
        let offset_ms = [-HOUR_MS, HOUR_MS, 400 * 24 * HOUR_MS][self.rng.below(3) as usize];
        if self.rng.chance(1, 2) {
            let node = self.random_daemon();
            self.set_clock(node, offset_ms);
        } else {
            for node in self.certificates.keys() {
                self.set_clock(*node, offset_ms);
            }
        }
        self.world.count("clocks skewed", 1);
        self.run_for_up_to(MAX_OUTAGE_MS);
        self.set_clocks();
    }

    fn inject_faults(&mut self) {
        let (daemons, clients) = (self.cluster.daemons(), &self.clients);
        let rng = self.rng.fork();
        let nemesis = Nemesis::with(rng, &self.world, &daemons, clients, &FAULTS);
        let end = self.world.now() + FAULT_DURATION;
        self.world.spawn("nemesis", nemesis.run(end));
        self.world.run_for(FAULT_DURATION + MAX_RESTART_DELAY);
    }

    /// Sends a rolling upgrade command. Returns `None` if the active NameNode cannot execute it
    /// right now.
    fn upgrade(&self, action: UpgradeAction) -> Option<UpgradeStatus> {
        match self.send_to_active(&Request::RollingUpgrade { action })? {
            Response::RollingUpgrade { status } => Some(status),
            _ => None,
        }
    }

    fn prepare_upgrade(&self) {
        self.wait_until("an upgrade begins", OPERATOR_TIMEOUT, || {
            self.upgrade(UpgradeAction::Prepare).is_some()
        });
        self.wait_until("a rollback image exists", OPERATOR_TIMEOUT, || {
            let status = self.upgrade(UpgradeAction::Query);
            status.is_some_and(|status| status.has_image)
        });
        self.world.count("upgrades started", 1);
    }

    /// Installs the new or the old version on a daemon. The change takes effect when the daemon
    /// next starts.
    fn install_version(&mut self, node: NodeId, is_new: bool) {
        let formats = if is_new {
            self.upgraded_nodes.insert(node);
            FormatRange::WITH_NEXT
        } else {
            self.upgraded_nodes.remove(&node);
            FormatRange::default()
        };
        self.world.set_formats(node, formats);
    }

    fn change_software(&mut self, is_new: bool, all_nodes: bool) {
        let mut nodes = self.cluster.daemons();
        nodes.retain(|node| self.upgraded_nodes.contains(node) != is_new);
        self.rng.shuffle(&mut nodes);
        if !all_nodes {
            nodes.truncate(nodes.len() / 2);
        }
        for node in nodes {
            self.world.crash(node, Crash::Process);
            self.install_version(node, is_new);
            self.world.restart(node);
            self.world.count("node version changes", 1);
            self.run_for_up_to(STEP_MS);
        }
    }

    /// Finalizes the upgrade. The namespace is then stored in the newest format that all nodes
    /// support.
    fn finalize_upgrade(&self) {
        let mut daemons = self.cluster.daemons().into_iter();
        let target_version = if daemons.all(|node| self.upgraded_nodes.contains(&node)) {
            FormatRange::WITH_NEXT.newest
        } else {
            FormatRange::default().newest
        };
        let description = format!("the upgrade is finalized at version {target_version}");
        self.wait_until(&description, OPERATOR_TIMEOUT, || {
            let status = self.upgrade(UpgradeAction::Finalize);
            status.is_some_and(|status| status.format == target_version)
        });
        self.world.count("upgrades finalized", 1);
        #[cfg(debug_assertions)]
        if target_version == hadal_types::FormatVersion::NEXT {
            let text = "of the next version".into();
            let request = Request::SetNote { text };
            self.wait_until(
                "the new version's features are usable",
                OPERATOR_TIMEOUT,
                || self.send_to_active(&request).is_some(),
            );
        }
    }
}
