//! The whole cluster: JournalNodes, one or two NameNodes, DataNodes and clients, with the real daemons and the real
//! client library, under random faults.
//!
//! The rules are in [`model`], [`workload`], [`check`] and [`audit`]. Acknowledged operations on the namespace take
//! effect, once (P1, P2). JournalNodes agree on what is committed (P2, P3). Closed files are read back byte for byte
//! (P4, P5). Deleted files stay deleted (P6). Once faults stop, the cluster is whole again within two minutes (P7). No
//! node answers `Internal` (P10).

pub(super) mod audit;
mod blackout;
mod check;
mod duel;
mod durability;
pub(super) mod images;
mod journals;
mod model;
pub(super) mod nodes;
mod planted;
mod set_back;
pub(super) mod tempo;
// Release builds do not have a next version.
#[cfg(debug_assertions)]
mod upgrades;
mod workload;
mod year;

use crate::nemesis::{Fault, Nemesis};
use crate::node::NodeId;
use crate::planted::built_in;
use crate::report::{Counters, Promise, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{DISK_BUGS, Run, Scenario};
use crate::world::{Handle, World};
use audit::Audit;
use images::Images;
use nodes::{Cluster, Settings};
pub(crate) use set_back::SetBack;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tempo::Tempo;
pub(crate) use year::Year;

/// The scenario.
pub(crate) struct WholeCluster;

/// Faults under which every promise must hold.
const FAULTS: [Fault; 16] = [
    Fault::Kill,
    Fault::PowerFailure,
    Fault::Pause,
    Fault::Isolate,
    Fault::Split,
    Fault::OneWay,
    Fault::Partial,
    Fault::Clog,
    Fault::Loss,
    Fault::Reset,
    Fault::FailDials,
    Fault::SlowDisk,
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

/// Time from an empty cluster to the first directory.
const START_LIMIT: Duration = Duration::from_secs(120);

/// The number of NameNodes. A third of all seeds have one that serves alone, the others two. With a planted bug there
/// is one, unless the bug needs two writers: most bugs show with one, and with two an active that is cut off steps down
/// before some of them can show.
fn namenodes(run: &Run<'_>) -> usize {
    match run.planted {
        Some(name) if planted::needs_two(name) => 2,
        Some(_) => 1,
        None if run.seed.is_multiple_of(3) => 1,
        None => 2,
    }
}

/// One completed operation of a client.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    client: usize,
    start: Duration,
    end: Duration,
    what: String,
    outcome: String,
    seen_txid: u64,
}

/// State that clients and checkers share.
#[derive(Clone)]
pub(crate) struct Ctx {
    handle: Handle,
    /// Set when clients must start nothing new.
    stop: Rc<Cell<bool>>,
    /// Set while clients must start nothing new, and go on later.
    rests: Rc<Cell<bool>>,
    /// How many clients have ended, or rest.
    ended: Rc<Cell<usize>>,
    /// The highest txid of an acknowledged mutation.
    frontier: Rc<Cell<u64>>,
    history: Rc<RefCell<Vec<Operation>>>,
    /// Who was told that it created or renamed a name, where only one client can succeed.
    winners: Rc<RefCell<BTreeMap<String, usize>>>,
    trees: Rc<RefCell<Vec<model::Tree>>>,
    /// Every DataNode that there has been.
    datanodes: Rc<RefCell<Vec<NodeId>>>,
}

impl Ctx {
    fn new(handle: Handle, datanodes: &[NodeId]) -> Self {
        Self {
            handle,
            datanodes: Rc::new(RefCell::new(datanodes.to_vec())),
            stop: Rc::default(),
            rests: Rc::default(),
            ended: Rc::default(),
            frontier: Rc::default(),
            history: Rc::default(),
            winners: Rc::default(),
            trees: Rc::default(),
        }
    }

    /// Whether clients must start nothing new now.
    fn is_quiet(&self) -> bool {
        self.stop.get() || self.rests.get()
    }

    /// The last operations of a client, for the message of a violation.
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
                    operation.what,
                    operation.outcome,
                    operation.seen_txid
                )
            })
            .collect();
        last.reverse();
        last.join("; ")
    }
}

/// The world of a whole cluster.
fn world_of(run: &mut Run<'_>) -> World {
    run.world(|config| {
        config.net.idle_timeout_ms = 10_000;
        config.net.handshake_timeout_ms = 3_000;
    })
}

/// Starts two to four clients once the cluster is there. Returns their machines; `None` after a violation.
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
            Promise::P7,
            format!("a new cluster does not start within {START_LIMIT:?} without faults"),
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
            "queue lengths told",
            "operations acknowledged",
            "operations unknown",
            "files closed",
            "files read back",
            "bytes read back",
            "attributes set",
            "truncates with recovery",
            "truncates between blocks",
            "concats",
            "hflushes",
            "hsyncs",
            "files left open",
            "appends that keep the stamp",
            "tails at one node",
            "tails recovered at once",
            "leases recovered",
            "flushed files kept",
            "namenode starts",
            "namenode starts from an image",
            "checkpoints",
            "images saved by order",
            "NameNode ended behind an image",
            "segments purged",
            "power failures",
            "unsynced writes lost",
            "edits compared",
            "acknowledged edits found at a majority",
            "finalised edits compared",
            "epochs of writers during faults",
            "duels",
            "JournalNode wiped",
            "JournalNode rolled back",
            "JournalNode rots",
            "digests compared",
        ]
    }

    fn exercised(&self) -> &'static [&'static str] {
        &EXERCISED
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        for name in EXERCISED {
            // Counters appear in the output even when they stay at zero.
            world.count(name, 0);
        }
        let mut rng = world.rng(Stream::Workload, 0);
        let images = Images::of(&mut world.rng(Stream::Faults, 6));
        let tempo = Tempo::of(run, &mut world.rng(Stream::Faults, 8));
        let settings = Settings::new(images.clone(), tempo);
        let cluster = Cluster::start(&world, &mut rng, namenodes(run), &settings);
        let ctx = Ctx::new(world.handle(), &cluster.datanodes);
        world.plant(run.planted, &cluster.daemons());
        let Some(clients) = start_clients(&world, &ctx, &cluster, run.duration, &mut rng) else {
            return run.finish(&world);
        };
        let bystanders = [vec![cluster.admin], clients].concat();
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
        world.spawn("audit", watch);
        world.spawn("nemesis", nemesis.run(end));
        world.run_for(run.duration + Duration::from_secs(1));
        if world.violation().is_none() {
            check::after_healing(&world, &ctx, &cluster, run.seed % 2 == 1);
        }
        if world.violation().is_none() {
            audit.borrow_mut().check_all();
        }
        run.finish(&world)
    }
}
