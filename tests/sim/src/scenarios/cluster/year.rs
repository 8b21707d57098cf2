//! A year of a cluster's life. Nodes are restarted, repaired and replaced one by one, and nobody restarts the whole.
//!
//! The year consists of [`EPISODES`], in which clients work and something happens: see [`Episode`]. Between two of them the
//! clients rest, and the cluster must become whole (P7). So it can afford the next loss.
//!
//! **Time is compressed.** In the half month between two episodes nothing would happen, so it passes at once, and on the wall
//! clocks alone: leases and heartbeats go by other clocks. Certificates end by the wall clocks, and are renewed in time. What
//! takes hours by the other clocks takes seconds here ([`Tempo::of_a_year`]): keys of block tokens rotate, and the leases of
//! files end whose writers are gone.

use super::audit::Audit;
use super::check::{HEAL_LIMIT, after_healing, wait_whole};
use super::images::{self, Images, ask, order};
use super::nodes::{
    Cluster, Dfs, JOURNALNODES, Settings, add_datanode, journalnode_address, journalnode_name,
};
use super::tempo::Tempo;
use super::{Ctx, start_clients, world_of};
use crate::nemesis::{Fault, Nemesis};
use crate::network::REFUSED_WITHIN;
use crate::node::{Crash, NodeId};
use crate::planted::built_in;
use crate::report::{Counters, Promise, Violation};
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

/// The scenario.
pub(crate) struct Year;

/// The planted bug: DataNodes do not hear of new keys, so that after a while no token is good.
const PLANTED: [&str; 1] = ["forget-new-keys"];

/// What happens while clients work.
#[derive(Clone, Copy, Debug)]
enum Episode {
    /// The disk of a node with this role dies. An empty one replaces it.
    DeadDisk(Role),
    /// A new DataNode joins, and another one leaves for good.
    OtherDatanode,
    /// The certificate of a node is revoked. After a while the node gets a new one.
    Revocation,
    /// One clock, or all of them, are wrong for a while.
    WrongClocks,
    /// Random faults strike for a while.
    Faults,
    /// An operator prepares a rolling upgrade.
    Prepare,
    /// He replaces the software of the nodes that do not have it yet: of half of them, or of all.
    Software { is_new: bool, everywhere: bool },
    /// He ends the upgrade for good.
    Finalize,
}

/// The first time the operator goes back to the old software. The second time he stays with the new one. Release builds have
/// no next version: there the nodes are only restarted.
const UPGRADES: [Episode; 10] = [
    Episode::Prepare,
    Episode::Software {
        is_new: true,
        everywhere: false,
    },
    Episode::Software {
        is_new: true,
        everywhere: true,
    },
    Episode::Software {
        is_new: false,
        everywhere: false,
    },
    Episode::Software {
        is_new: false,
        everywhere: true,
    },
    Episode::Finalize,
    Episode::Prepare,
    Episode::Software {
        is_new: true,
        everywhere: false,
    },
    Episode::Software {
        is_new: true,
        everywhere: true,
    },
    Episode::Finalize,
];

/// What else happens, in any order and at any stage of an upgrade.
const OTHERS: [Episode; 14] = [
    Episode::DeadDisk(Role::Datanode),
    Episode::DeadDisk(Role::Datanode),
    Episode::DeadDisk(Role::Datanode),
    Episode::DeadDisk(Role::Journalnode),
    Episode::DeadDisk(Role::Journalnode),
    Episode::DeadDisk(Role::Namenode),
    Episode::OtherDatanode,
    Episode::OtherDatanode,
    Episode::Revocation,
    Episode::Revocation,
    Episode::WrongClocks,
    Episode::WrongClocks,
    Episode::Faults,
    Episode::Faults,
];

const EPISODES: u32 = (UPGRADES.len() + OTHERS.len()) as u32;
/// Days from one episode to the next.
const QUIET_DAYS: u32 = 365 / EPISODES;

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// How long a certificate is valid, in days, and how long before its end it is renewed.
const VALID_DAYS: u32 = 180;
const RENEWAL_DAYS: u32 = 10;

/// Random faults. None of them loses what the kernel has.
const FAULTS: [Fault; 11] = [
    Fault::Kill,
    Fault::Pause,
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
/// For how long they strike.
const FAULTS_FOR: Duration = Duration::from_secs(15);
/// A node may be restarted that long after the fault that ended it.
const FAULTS_END: Duration = Duration::from_secs(20);

const NAMENODES: usize = 2;
/// How long block recovery takes at most in a cluster without faults.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
/// About how long it takes until the clients rest and the cluster is whole.
const SETTLING: Duration = Duration::from_secs(10);
/// The longest time between two steps of an operator, in ms.
const STEP_MS: u64 = 3_000;
/// The longest time for which a node has a dead disk, no valid certificate or a wrong clock, in ms.
const TROUBLE_MS: u64 = 10_000;
/// Time limit for what an operator waits for. A DataNode cannot leave before the files are closed whose last block only it has.
const PATIENCE: Duration = Duration::from_secs(300);
/// The interval at which he looks.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The episodes of a year in their order.
fn plan(rng: &mut Rng) -> Vec<Episode> {
    let mut others = OTHERS;
    rng.shuffle(&mut others);
    let (mut upgrades, mut others) = (UPGRADES.into_iter(), others.into_iter());
    let mut episodes = Vec::new();
    while upgrades.len() + others.len() > 0 {
        let left = (upgrades.len() as u64, others.len() as u64);
        let next = if rng.chance(left.0, left.0 + left.1) {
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
            "clocks set wrong",
            "upgrades begun",
            "nodes with other software",
            "upgrades finalized",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Workload, 0);
        let tempo = Tempo::of(run, &mut world.rng(Stream::Faults, 8)).of_a_year();
        let settings = Settings::new(Images::regular(), tempo);
        let cluster = Cluster::start(&world, &mut rng, NAMENODES, &settings);
        let ctx = Ctx::new(world.handle(), &cluster.datanodes);
        let time = run.duration + SETTLING * EPISODES;
        let Some(clients) = start_clients(&world, &ctx, &cluster, time, &mut rng) else {
            return run.finish(&world);
        };
        let counted = images::count(world.handle(), cluster.namenodes.clone(), Duration::MAX);
        world.spawn("count images", counted);
        // This operator knows the orders of the next version.
        world.set_formats(cluster.admin, FormatRange::KNOWN);
        let mut audit = Audit::new(
            world.handle(),
            Rc::clone(&ctx.frontier),
            &cluster.journalnodes,
        );
        audit.allow_purges(&cluster.namenodes, settings.images.extra_edits);
        let mut life = Life {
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
            has_new: BTreeSet::new(),
        };
        life.certify_all();
        for episode in plan(&mut life.rng) {
            tracing::info!("day {}: {episode:?}", life.day);
            if !life.live_through(episode) {
                return run.finish(&world);
            }
        }
        after_healing(&world, &life.ctx, &life.cluster, false);
        if world.violation().is_none() {
            life.audit.check_all();
        }
        run.finish(&world)
    }
}

struct Life {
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
    /// How long clients work in an episode, at least.
    span: Duration,
    /// Days since the year began.
    day: u32,
    /// The day on which each node's certificate ends.
    certificates: BTreeMap<NodeId, u32>,
    /// The daemons with the next software.
    has_new: BTreeSet<NodeId>,
}

impl Life {
    /// Lives until the end of the next episode. `false` after a violation.
    fn live_through(&mut self, episode: Episode) -> bool {
        self.pass_days(QUIET_DAYS);
        // Connections end with the certificates with which they were made. Files that were written meanwhile may have fewer replicas.
        self.world.run_for(REFUSED_WITHIN);
        if !self.becomes_whole() {
            return false;
        }
        if matches!(episode, Episode::DeadDisk(Role::Datanode)) {
            self.close_open_files();
            if !self.becomes_whole() {
                return false;
            }
        }
        let end = self.world.now() + self.span;
        self.let_pass(self.span.as_millis() as u64);
        match episode {
            Episode::DeadDisk(role) => self.lose_disk(role),
            Episode::OtherDatanode => self.replace_datanode(),
            Episode::Revocation => self.revoke_certificate(),
            Episode::WrongClocks => self.set_clocks_wrong(),
            Episode::Faults => self.suffer(),
            Episode::Prepare => self.prepare_upgrade(),
            Episode::Software { is_new, everywhere } => self.change_software(is_new, everywhere),
            Episode::Finalize => self.finalize_upgrade(),
        }
        self.world.run_for(end.saturating_sub(self.world.now()));
        self.audit.check_all();
        self.world.violation().is_none()
    }

    /// Clients work for a random time.
    fn let_pass(&mut self, most_ms: u64) {
        let time = Duration::from_millis(self.rng.below(most_ms));
        self.world.run_for(time);
    }

    /// Lets the clients rest until the cluster is whole. `false` after a violation.
    fn becomes_whole(&self) -> bool {
        let up: Vec<usize> = (0..NAMENODES).collect();
        self.ctx.rests.set(true);
        let active = wait_whole(&self.world, &self.ctx, &self.cluster, &self.dfs, &up);
        // Or the next dead disk of a JournalNode would be one too many.
        let whole = active.is_some()
            && (0..JOURNALNODES).all(|index| {
                let name = journalnode_name(index);
                let what = format!("{name} votes and has all edits");
                self.until(&what, HEAL_LIMIT, || self.is_in_step(index))
            });
        self.ctx.rests.set(false);
        whole
    }

    /// An open block is not replicated again, so it would lose a replica with every disk. In the weeks
    /// between two dead disks its lease would expire, but those weeks pass on the wall clocks alone.
    fn close_open_files(&self) {
        self.ctx.rests.set(true);
        let (dfs, world) = (self.dfs.clone(), self.world.clone());
        self.answer_of(async move {
            for file in dfs.list_open_files("/").await.ok()? {
                dfs.recover_lease(&file.path).await.ok()?;
            }
            world.sleep(RECOVERY_TIME).await;
            None
        });
    }

    /// Whether a JournalNode votes and has all acknowledged edits.
    fn is_in_step(&self, journalnode: usize) -> bool {
        let name = journalnode_name(journalnode);
        let expect = Expect::node(Role::Journalnode, name);
        let (world, dfs) = (self.world.clone(), self.dfs.clone());
        let answer = self.answer_of(async move {
            let address = journalnode_address(journalnode);
            let answer = ask(&world, &dfs, address, &expect, &Request::JournalStats).await;
            answer?.ok()
        });
        let Some(Response::JournalStats { stats }) = answer else {
            return false;
        };
        let last = stats.segments.iter().map(|segment| segment.last.0).max();
        !stats.learner && last.unwrap_or(0) >= self.ctx.frontier.get()
    }

    /// Runs the world until the operator has an answer.
    fn answer_of(
        &self,
        asking: impl Future<Output = Option<Response>> + 'static,
    ) -> Option<Response> {
        let answer = Rc::new(RefCell::new(None));
        let told = Rc::clone(&answer);
        self.world
            .spawn_on(self.cluster.admin, "operator", async move {
                let response = asking.await;
                *told.borrow_mut() = Some(response);
            });
        self.world.run_until(PATIENCE, || answer.borrow().is_some());
        answer.take().flatten()
    }

    /// Sends an order to one NameNode. `None`: it did not carry it out.
    fn order(&self, namenode: usize, request: &Request) -> Option<Response> {
        let (world, dfs, request) = (self.world.clone(), self.dfs.clone(), request.clone());
        self.answer_of(async move { order(&world, &dfs, namenode, &request).await?.ok() })
    }

    /// Sends an order to the active NameNode, whichever that is.
    fn order_active(&self, request: &Request) -> Option<Response> {
        (0..NAMENODES).find_map(|index| self.order(index, request))
    }

    /// Waits for something that nothing hinders. If it does not happen, that is a violation, and the result `false`.
    fn until(&self, what: &str, limit: Duration, mut happens: impl FnMut() -> bool) -> bool {
        let end = self.world.now() + limit;
        while !happens() {
            if self.world.violation().is_some() {
                return false;
            }
            if self.world.now() >= end {
                let statuses = self.cluster.statuses(&self.world);
                let detail = format!("in vain for {limit:?}: {what}; {statuses}");
                self.world.violate(Promise::P7, detail);
                return false;
            }
            self.world.run_for(LOOK_EVERY);
        }
        true
    }

    /// Sets a clock right, and gives its node a new certificate.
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
            // They do not all end on one day.
            let days = self.rng.range(RENEWAL_DAYS.into(), VALID_DAYS.into());
            self.certify(node, days as u32);
        }
    }

    /// Sets a clock to the current day, or so many milliseconds off.
    fn set_clock(&self, node: NodeId, off_ms: i64) {
        let today = i64::from(self.day) * DAY.as_millis() as i64;
        self.world.set_wall_offset_ms(node, today + off_ms);
    }

    fn set_clocks(&self) {
        for node in self.certificates.keys() {
            self.set_clock(*node, 0);
        }
    }

    /// Skips days in which nothing happens, but that certificates are renewed.
    fn pass_days(&mut self, days: u32) {
        let then = self.day + days;
        let mut ending = self.certificates.clone();
        ending.retain(|_, end| *end <= then + RENEWAL_DAYS);
        for node in ending.into_keys() {
            self.world.count("certificates renewed", 1);
            self.certify(node, VALID_DAYS);
        }
        self.day = then;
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
        self.let_pass(TROUBLE_MS);
        match role {
            Role::Journalnode => self.audit.forget(index),
            // Its operator sets it up again with `namenode -bootstrapStandby`.
            Role::Namenode => self.settings.images.falls_behind(index),
            _ => {}
        }
        self.take_disk(node);
        self.world.disk_of(node).set_dead(false);
        self.world.restart(node);
        self.world.count("disks replaced", 1);
    }

    /// Switches a machine off and takes its disk out.
    fn take_disk(&self, node: NodeId) {
        self.world.crash(node, Crash::Power);
        self.world.disk_of(node).wipe();
    }

    fn replace_datanode(&mut self) {
        let index = self.ctx.datanodes.borrow().len();
        let newcomer = add_datanode(&self.world, index, NAMENODES, self.settings.tempo);
        if !self.has_new.is_empty() {
            self.give_software(newcomer, true);
        }
        self.certify(newcomer, VALID_DAYS);
        self.ctx.datanodes.borrow_mut().push(newcomer);
        self.world.count("DataNodes joined", 1);

        let leaver = self.rng.below(self.cluster.datanodes.len() as u64) as usize;
        let leaver = std::mem::replace(&mut self.cluster.datanodes[leaver], newcomer);
        let name = self.world.name(leaver);
        let excluded = &self.settings.excluded;
        let mut excluded = excluded.lock().unwrap_or_else(PoisonError::into_inner);
        excluded.insert(name.clone());
        drop(excluded);
        for namenode in 0..NAMENODES {
            let is_read = || self.order(namenode, &Request::RefreshNodes).is_some();
            self.until("the NameNodes read their lists", PATIENCE, is_read);
        }
        let what = format!("{name} is decommissioned");
        let may_go = self.until(&what, PATIENCE, || self.is_decommissioned(&name));
        if may_go {
            self.world.count("DataNodes decommissioned", 1);
        }
        self.take_disk(leaver);
        self.certificates.remove(&leaver);
        self.has_new.remove(&leaver);
    }

    fn is_decommissioned(&self, name: &str) -> bool {
        let reports = (0..NAMENODES).map(|index| self.order(index, &Request::DatanodeReport));
        let mut nodes = reports.flat_map(|report| match report {
            Some(Response::Datanodes { nodes, .. }) => nodes,
            _ => Vec::new(),
        });
        nodes.any(|node| node.name == name && node.state == DatanodeState::Decommissioned)
    }

    fn some_daemon(&mut self) -> NodeId {
        let daemons = self.cluster.daemons();
        *self.rng.pick(&daemons).expect("there are some")
    }

    fn revoke_certificate(&mut self) {
        let node = self.some_daemon();
        self.world.revoke(node);
        self.world.count("certificates revoked", 1);
        self.let_pass(TROUBLE_MS);
        self.certify(node, VALID_DAYS);
    }

    /// By an hour, as when the time zone is forgotten, or by so much that all certificates seem to have expired.
    fn set_clocks_wrong(&mut self) {
        const HOUR_MS: i64 = 3_600_000;
        let off_ms = [-HOUR_MS, HOUR_MS, 400 * 24 * HOUR_MS][self.rng.below(3) as usize];
        if self.rng.chance(1, 2) {
            let node = self.some_daemon();
            self.set_clock(node, off_ms);
        } else {
            for node in self.certificates.keys() {
                self.set_clock(*node, off_ms);
            }
        }
        self.world.count("clocks set wrong", 1);
        self.let_pass(TROUBLE_MS);
        self.set_clocks();
    }

    fn suffer(&mut self) {
        let (daemons, clients) = (self.cluster.daemons(), &self.clients);
        let rng = self.rng.fork();
        let nemesis = Nemesis::with(rng, &self.world, &daemons, clients, &FAULTS);
        let end = self.world.now() + FAULTS_FOR;
        self.world.spawn("nemesis", nemesis.run(end));
        self.world.run_for(FAULTS_FOR + FAULTS_END);
    }

    /// `None`: the active NameNode cannot do it now.
    fn upgrade(&self, action: UpgradeAction) -> Option<UpgradeStatus> {
        match self.order_active(&Request::RollingUpgrade { action })? {
            Response::RollingUpgrade { status } => Some(status),
            _ => None,
        }
    }

    fn prepare_upgrade(&self) {
        self.until("an upgrade begins", PATIENCE, || {
            self.upgrade(UpgradeAction::Prepare).is_some()
        });
        self.until("it has an image for a rollback", PATIENCE, || {
            let status = self.upgrade(UpgradeAction::Query);
            status.is_some_and(|status| status.has_image)
        });
        self.world.count("upgrades begun", 1);
    }

    /// The daemon has this software from its next start on.
    fn give_software(&mut self, node: NodeId, is_new: bool) {
        let formats = if is_new {
            self.has_new.insert(node);
            FormatRange::KNOWN
        } else {
            self.has_new.remove(&node);
            FormatRange::default()
        };
        self.world.set_formats(node, formats);
    }

    fn change_software(&mut self, is_new: bool, everywhere: bool) {
        let mut nodes = self.cluster.daemons();
        nodes.retain(|node| self.has_new.contains(node) != is_new);
        self.rng.shuffle(&mut nodes);
        if !everywhere {
            nodes.truncate(nodes.len() / 2);
        }
        for node in nodes {
            self.world.crash(node, Crash::Process);
            self.give_software(node, is_new);
            self.world.restart(node);
            self.world.count("nodes with other software", 1);
            self.let_pass(STEP_MS);
        }
    }

    /// The namespace is then stored in the newest version that all nodes know.
    fn finalize_upgrade(&self) {
        let mut daemons = self.cluster.daemons().into_iter();
        let wanted = if daemons.all(|node| self.has_new.contains(&node)) {
            FormatRange::KNOWN.newest
        } else {
            FormatRange::default().newest
        };
        let what = format!("the upgrade ends with version {wanted}");
        self.until(&what, PATIENCE, || {
            let status = self.upgrade(UpgradeAction::Finalize);
            status.is_some_and(|status| status.format == wanted)
        });
        self.world.count("upgrades finalized", 1);
        #[cfg(debug_assertions)]
        if wanted == hadal_types::FormatVersion::NEXT {
            let text = "of the next version".into();
            let request = Request::SetNote { text };
            self.until("what is new can be used", PATIENCE, || {
                self.order_active(&request).is_some()
            });
        }
    }
}
