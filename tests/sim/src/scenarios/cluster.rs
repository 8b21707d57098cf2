//! Runs an entire cluster under random faults: JournalNodes, one or two NameNodes, DataNodes and
//! clients, using the real daemons and the real client library.
//!
//! The checks are in [`model`], [`workload`], [`check`], [`audit`] and [`archivist`]:
//!
//! * Acknowledged namespace operations take effect exactly once (P1, P2).
//! * JournalNodes agree on which edits are committed (P2, P3).
//! * Closed files read back byte for byte (P4, P5).
//! * Deleted files stay deleted (P6).
//! * Once faults stop, the cluster is healthy again within two minutes (P7).
//! * No node returns an `Internal` error (P10).
//! * Snapshots and quotas match an independent model (P12).

mod access_keys;
mod archivist;
pub(super) mod audit;
mod availability;
mod blackout;
mod check;
mod duel;
mod durability;
pub mod erasure;
mod feed;
pub(super) mod images;
mod journals;
mod link;
mod liveness;
mod model;
pub(super) mod nodes;
mod objects;
mod output;
mod overlap;
mod planted;
mod stale_metadata;
pub(super) mod tempo;
mod tiers;
mod tokens;
// Release builds have no newer version to upgrade to.
#[cfg(debug_assertions)]
mod upgrades;
mod workload;
mod year;
mod zones;

use crate::nemesis::{Fault, Nemesis};
use crate::node::NodeId;
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{DISK_BUGS, Run, Scenario};
use crate::world::{Handle, World};
use audit::Audit;
pub(crate) use availability::Availability;
pub(crate) use erasure::Erasure;
use images::Images;
pub(crate) use liveness::Liveness;
use nodes::{Cluster, Settings};
pub(crate) use objects::Objects;
pub(crate) use overlap::Overlap;
pub(crate) use stale_metadata::StaleMetadata;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tempo::Intervals;
pub(crate) use tiers::Tiers;
pub(crate) use tokens::Tokens;
pub(crate) use year::Year;
pub(crate) use zones::Zones;

/// The `cluster` scenario.
pub(crate) struct WholeCluster;

/// The faults under which every invariant must hold.
const FAULTS: [Fault; 18] = [
    Fault::Kill,
    Fault::PowerFailure,
    Fault::Pause,
    Fault::Hiccup,
    Fault::Isolate,
    Fault::Split,
    Fault::OneWay,
    Fault::Partial,
    Fault::Clog,
    Fault::Loss,
    Fault::Reset,
    Fault::FailDials,
    Fault::SlowDisk,
    Fault::HungDisk,
    Fault::ClockRate,
    Fault::WallJump,
    Fault::DiskFull,
    Fault::DiskErrors,
];

/// Rare events that must occur often enough in a sweep; see [`Scenario::exercised`].
const EXERCISED: [&str; 8] = [
    "elections",
    "fenced writes",
    "pipeline recoveries",
    "block recoveries",
    "lease recoveries",
    "checkpoints",
    "safe-mode exits",
    "disk faults hit",
];

/// How long a new cluster may take to create its first directory.
const START_LIMIT: Duration = Duration::from_secs(120);

/// Returns the number of NameNodes for a run. A third of all seeds use one NameNode, and the rest
/// use two.
///
/// If a fault is planted, the run uses one NameNode unless the fault needs two writers. Most faults
/// are easier to expose with one NameNode. With two, the active NameNode steps down when it is
/// partitioned, which hides some faults.
fn namenodes(run: &Run<'_>) -> usize {
    match run.planted {
        Some(name) if planted::needs_two(name) => 2,
        Some(_) => 1,
        None if run.seed.is_multiple_of(3) => 1,
        None => 2,
    }
}

/// A completed client operation.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    client: usize,
    start: Duration,
    end: Duration,
    description: String,
    outcome: String,
    seen_txid: u64,
}

/// State shared by the clients and the checkers.
#[derive(Clone)]
pub(crate) struct Ctx {
    handle: Handle,
    /// Set when clients must permanently stop issuing operations.
    stop: Rc<Cell<bool>>,
    /// Set while clients must temporarily stop issuing operations.
    clients_paused: Rc<Cell<bool>>,
    /// The number of clients that have finished or are paused.
    ended: Rc<Cell<usize>>,
    /// The highest txid of an acknowledged mutation.
    frontier: Rc<Cell<u64>>,
    history: Rc<RefCell<Vec<Operation>>>,
    /// The winning client for each create or rename that the clients race for. Only one client may
    /// receive a success response in each race.
    winners: Rc<RefCell<BTreeMap<String, usize>>>,
    trees: Rc<RefCell<Vec<model::Tree>>>,
    /// Set while the archivist's workload is running.
    is_archiving: Rc<Cell<bool>>,
    /// The archivist, between the end of its workload and its final checks.
    archivist: Rc<Cell<Option<archivist::Archivist>>>,
    /// Every DataNode that has ever been part of the cluster.
    datanodes: Rc<RefCell<Vec<NodeId>>>,
}

impl Ctx {
    fn new(handle: Handle, datanodes: &[NodeId]) -> Self {
        Self {
            handle,
            datanodes: Rc::new(RefCell::new(datanodes.to_vec())),
            stop: Rc::default(),
            clients_paused: Rc::default(),
            ended: Rc::default(),
            frontier: Rc::default(),
            history: Rc::default(),
            winners: Rc::default(),
            trees: Rc::default(),
            is_archiving: Rc::default(),
            archivist: Rc::default(),
        }
    }

    /// Returns whether clients are currently barred from starting new operations.
    fn is_quiet(&self) -> bool {
        self.stop.get() || self.clients_paused.get()
    }

    /// Formats a client's most recent operations for a violation message.
    fn last_operations(&self, client: usize) -> String {
        let history = self.history.borrow();
        let mut last: Vec<String> = history
            .iter()
            .rev()
            .filter(|operation| operation.client == client)
            .take(4)
            .map(|operation| {
                format!(
                    "{:.3}..{:.3} s {} -> {} (txid {})",
                    operation.start.as_secs_f64(),
                    operation.end.as_secs_f64(),
                    operation.description,
                    operation.outcome,
                    operation.seen_txid
                )
            })
            .collect();
        last.reverse();
        last.join("; ")
    }
}

/// Creates the world for a full-cluster run.
fn world_of(run: &mut Run<'_>) -> World {
    run.world(|config| {
        config.net.idle_timeout_ms = 10_000;
        config.net.handshake_timeout_ms = 3_000;
    })
}

/// Waits for the cluster to come up, then starts two to four clients. Returns their nodes, or
/// `None` if an invariant was violated.
fn start_clients(
    world: &Handle,
    ctx: &Ctx,
    cluster: &Cluster,
    duration: Duration,
    rng: &mut Rng,
) -> Option<Vec<NodeId>> {
    let names: Vec<String> = (1..=rng.range(2, 4)).map(|n| format!("user{n}")).collect();
    let ready = Rc::new(Cell::new(false));
    let dfs = cluster.admin_dfs(world);
    let setup = check::set_up(dfs, names.clone(), duration, Rc::clone(&ready));
    world.spawn_on(cluster.admin, "set up", setup);
    if !world.run_until(START_LIMIT, || ready.get()) {
        world.violate(
            Invariant::P7,
            format!("a new cluster did not start within {START_LIMIT:?}, even with no faults"),
        );
        return None;
    }
    let start = |(index, name): (usize, &String)| {
        let node = world.add_client(name);
        ctx.trees.borrow_mut().push(model::Tree::new(name));
        let client = workload::Client::new(
            ctx.clone(),
            cluster.dfs(world, node),
            world.env_of(node),
            cluster.namenodes.len(),
            index,
            workload::Pace::new(duration, rng.fork()),
            rng.fork(),
        );
        world.spawn_on(node, "workload", client.run());
        node
    };
    Some(names.iter().enumerate().map(start).collect())
}

impl Scenario for WholeCluster {
    fn name(&self) -> &'static str {
        "cluster"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&planted::NAMES)
    }

    fn unproven(&self) -> &'static [&'static str] {
        built_in(&planted::UNPROVEN)
    }

    fn finds_disk_bugs(&self) -> &'static [&'static str] {
        &DISK_BUGS
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "queue length checks",
            "operations acknowledged",
            "operations with unknown outcome",
            "files closed",
            "files read back",
            "bytes read back",
            "attributes set",
            "truncates with recovery",
            "truncates at a block boundary",
            "concats",
            "hflushes",
            "hsyncs",
            "files left open",
            "appends that keep the generation stamp",
            "pipelines cut after the first node",
            "abandoned files recovered immediately",
            "leases recovered",
            "flushed files kept",
            "namenode starts",
            "namenode starts from an image",
            "checkpoints",
            "images saved by saveNamespace",
            "NameNode stopped after saveNamespace",
            "segments purged",
            "power failures",
            "unsynced writes lost",
            "edits compared",
            "feed batches checked",
            "acknowledged edits found on a majority",
            "finalized edits compared",
            "writer epochs during faults",
            "duels",
            "JournalNode wiped",
            "JournalNode rolled back",
            "JournalNode corrupted",
            "digests compared",
            "snapshots created",
            "snapshots deleted",
            "snapshot diffs checked",
            "snapshot files read back",
            "open files in snapshots",
            "usage recounts",
            "calls rejected by a quota",
            "writes rejected by a quota",
        ]
    }

    fn exercised(&self) -> &'static [&'static str] {
        &EXERCISED
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        for name in EXERCISED {
            // Register the counter so that it appears in the output even if it stays at zero.
            world.count(name, 0);
        }
        let mut rng = world.rng(Stream::Workload, 0);
        let images = Images::from_rng(&mut world.rng(Stream::Faults, 6));
        let tempo = Intervals::from_rng(run, &mut world.rng(Stream::Faults, 8));
        let mut settings = Settings::new(images.clone(), tempo);
        if world.rng(Stream::Faults, 100).chance(1, 2) {
            settings.tune_datanode =
                |index, config| config.rack = format!("/zone{}/rack{index}", index % 2);
        }
        let cluster = Cluster::start(&world, &mut rng, namenodes(run), &settings);
        let ctx = Ctx::new(world.handle(), &cluster.datanodes);
        world.plant(run.planted, &cluster.daemons());
        let Some(clients) = start_clients(&world, &ctx, &cluster, run.duration, &mut rng) else {
            return run.finish(&world);
        };
        let archivist = archivist::start(&world, &ctx, &cluster, run.duration);
        let bystanders = [vec![cluster.admin, archivist], clients].concat();
        let nemesis = Nemesis::swarm(&world, &cluster.daemons(), &bystanders, &FAULTS);
        let end = world.now() + run.duration;
        blackout::start(&world, &cluster, world.rng(Stream::Faults, 1), end);
        let audit = Rc::new(RefCell::new(Audit::new(
            world.handle(),
            Rc::clone(&ctx.frontier),
            &cluster.journalnodes,
        )));
        duel::start(&world, &cluster, &audit, world.rng(Stream::Faults, 4), end);
        images::start(
            &world,
            &cluster,
            &images,
            &audit,
            world.rng(Stream::Faults, 7),
            end,
        );
        #[cfg(debug_assertions)]
        if run.planted.is_none() {
            upgrades::start(&world, &cluster, world.rng(Stream::Faults, 9), end);
        }
        let watch = audit::watch(
            world.clone(),
            Rc::clone(&audit),
            world.rng(Stream::Faults, 5),
            end,
        );
        let consumer = feed::Consumer::start(&world, &cluster);
        world.spawn("audit", watch);
        world.spawn("nemesis", nemesis.run(end));
        world.run_for(run.duration + Duration::from_secs(1));
        if world.violation().is_none() {
            check::after_healing(&world, &ctx, &cluster, run.seed % 2 == 1);
        }
        if world.violation().is_none() {
            audit.borrow_mut().check_all();
        }
        if world.violation().is_none() {
            consumer.check(&audit);
        }
        run.finish(&world)
    }
}
