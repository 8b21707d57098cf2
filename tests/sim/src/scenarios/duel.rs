//! Runs JournalNodes and NameNodes, without DataNodes, under faults that target the single-writer
//! rule. Such a cluster is cheap to simulate, so each run has many rounds.
//!
//! * Even seeds run the **claims** variant, with three NameNodes that are each configured as the
//!   only NameNode. No lease coordinates them, so their claims on the journal constantly overlap,
//!   and only the JournalNodes can uphold the invariants. See [`claims`].
//! * Odd seeds run the **roles** variant, with two NameNodes that use a lease to decide which one
//!   is active. Their reads must be linearizable. See [`roles`].
//!
//! The journals are checked whenever a JournalNode's disk changes. Each epoch must have one writer,
//! and promises must be honored (P3). Acknowledged edits must be on a majority, and finalized edits
//! must survive (P2). In the roles variant, a read must see everything that was acknowledged before
//! it began (P1). At the end, a NameNode must be able to write (P7), and every acknowledged
//! directory must exist (P2).

mod callers;
mod claims;
mod roles;

use super::cluster::audit::Audit;
use super::cluster::images::Images;
use super::cluster::nodes::Settings;
use super::cluster::tempo::QUICK;
use crate::builder::Nodes;
use crate::nemesis::repair_all;
use crate::node::{Crash, NodeId};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use callers::Caller;
use futures_util::future::select;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The `duel` scenario.
pub(crate) struct Duel;

/// Planted faults in the journal, which the claims variant detects.
const CLAIM_FAULTS: [&str; 4] = [
    "skip-epoch-check",
    "forget-acceptance",
    "compare-lengths",
    "longest-wins",
];

/// Planted faults in the lease, which the roles variant detects.
const ROLE_FAULTS: [&str; 3] = [
    "grant-over-lease",
    "serve-after-lapse",
    "ignore-deposal-notice",
];

/// All planted faults that this scenario must detect.
const PLANTED: [&str; 7] = [
    CLAIM_FAULTS[0],
    CLAIM_FAULTS[1],
    CLAIM_FAULTS[2],
    CLAIM_FAULTS[3],
    ROLE_FAULTS[0],
    ROLE_FAULTS[1],
    ROLE_FAULTS[2],
];

/// Planted faults that this scenario cannot detect, because other safeguards prevent the damage.
/// See the README for details.
const UNPROVEN: [&str; 2] = ["trust-marks", "count-old-incarnations"];

/// The number of NameNodes that compete for the journal.
const CLAIMANTS: usize = 3;
/// The number of NameNodes that compete for the lease.
const HA_NAMENODES: usize = 2;
/// The number of callers that write to each NameNode.
const WRITERS: usize = 4;
/// The number of callers that read from each NameNode.
const READERS: usize = 1;
/// How long a new cluster may take to create its first directory.
const START_LIMIT: Duration = Duration::from_secs(60);
/// The maximum time after the last fault until a NameNode can write again.
const HEAL_LIMIT: Duration = Duration::from_secs(120);

/// State shared by all parts of a run.
#[derive(Clone)]
struct Scene {
    handle: Handle,
    journalnodes: Rc<[NodeId]>,
    namenodes: Rc<[NodeId]>,
    audit: Rc<RefCell<Audit>>,
    /// The highest txid acknowledged to any caller, and the NameNode that acknowledged it.
    frontier: Rc<Cell<u64>>,
    acknowledged_by: Rc<Cell<usize>>,
    /// The directories whose creation was acknowledged.
    created_dirs: Rc<RefCell<BTreeSet<String>>>,
    /// The number of callers currently writing to each NameNode.
    writers: Rc<[Cell<usize>]>,
    waiting: Rc<RefCell<Vec<Waker>>>,
    steps: Rc<Cell<u64>>,
}

impl Scene {
    /// Checks whatever changed since the last step, and wakes the tasks that are waiting for a
    /// change.
    fn step(&self, last_frontier: &Cell<u64>) {
        let frontier = self.frontier.get();
        let changed = self.audit.borrow_mut().step();
        if changed || last_frontier.replace(frontier) != frontier {
            self.steps.set(self.steps.get() + 1);
            for waker in self.waiting.borrow_mut().drain(..) {
                waker.wake();
            }
        }
    }

    /// Waits until something changes.
    async fn changed(&self) {
        let mark = self.steps.get();
        poll_fn(|cx| {
            if self.steps.get() != mark {
                return Poll::Ready(());
            }
            self.waiting.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Waits until `condition` returns `true`. Returns `false` on timeout.
    async fn until(&self, limit_ms: u64, mut condition: impl FnMut(&Self) -> bool) -> bool {
        let end = self.handle.now() + Duration::from_millis(limit_ms);
        loop {
            if condition(self) {
                return true;
            }
            let now = self.handle.now();
            if now >= end {
                return false;
            }
            let timeout = self.handle.sleep(end - now);
            select(pin!(self.changed()), pin!(timeout)).await;
        }
    }

    async fn wait(&self, rng: &mut Rng, low_ms: u64, high_ms: u64) {
        let wait = Duration::from_millis(rng.range(low_ms, high_ms));
        self.handle.sleep(wait).await;
    }

    fn write_all(&self) {
        for writers in self.writers.iter() {
            writers.set(WRITERS);
        }
    }

    /// Crashes a JournalNode and restarts it after `after_ms`.
    fn restart_journalnode(&self, index: usize, crash: Crash, after_ms: u64) {
        let node = self.journalnodes[index];
        self.handle.crash(node, crash);
        let wait = Duration::from_millis(after_ms);
        self.handle.at(wait, move |handle| handle.restart(node));
    }

    /// Clears all faults and lets the cluster run for a while.
    async fn calm(&self, rng: &mut Rng) {
        let all = [&self.journalnodes[..], &self.namenodes[..]].concat();
        repair_all(&self.handle, &all);
        self.write_all();
        self.wait(rng, 100, 1_200).await;
        self.audit.borrow_mut().check_all();
    }

    /// Checks the invariants that must hold at the end of a run.
    fn check_end(&self, admin: NodeId, last_frontier: &Cell<u64>) {
        let handle = &self.handle;
        let all = [&self.journalnodes[..], &self.namenodes[..]].concat();
        repair_all(handle, &all);
        self.write_all();
        if self.namenodes.len() == CLAIMANTS {
            // Keep only one NameNode, or the three would keep taking the journal from each other
            // forever.
            for node in &self.namenodes[1..] {
                handle.crash(*node, Crash::Process);
            }
        }
        let before = self.frontier.get();
        let progressed = handle.run_until(HEAL_LIMIT, || {
            self.step(last_frontier);
            self.frontier.get() > before
        });
        if !progressed {
            let detail = format!("nothing was written within {HEAL_LIMIT:?} of the last fault");
            return handle.violate(Invariant::P7, detail);
        }
        let listed = Rc::new(RefCell::new(None));
        let listing = callers::list(self.clone(), handle.env_of(admin), Rc::clone(&listed));
        handle.spawn_on(admin, "listing", listing);
        let created_dirs = self.created_dirs.borrow().clone();
        handle.run_until(HEAL_LIMIT, || {
            self.step(last_frontier);
            listed.borrow().is_some()
        });
        let listed = listed.borrow();
        let Some(listed) = listed.as_ref() else {
            return handle.violate(
                Invariant::P7,
                "cannot list the root directory after healing",
            );
        };
        handle.count("directories still present", created_dirs.len() as u64);
        if let Some(lost) = created_dirs.difference(listed).next() {
            handle.violate(
                Invariant::P2,
                format!("acknowledged directory {lost} is missing"),
            );
        }
    }
}

/// Returns whether the NameNodes in this run use a lease to elect the active one.
fn has_leases(run: &Run<'_>) -> bool {
    match run.planted {
        Some(name) if ROLE_FAULTS.contains(&name) => true,
        Some(name) if CLAIM_FAULTS.contains(&name) => false,
        _ => run.seed % 2 == 1,
    }
}

fn start_nodes(world: &Handle, run: &Run<'_>) -> Nodes {
    let mut settings = Settings::new(Images::no_checkpoints(), QUICK);
    settings.alone = !has_leases(run);
    let namenodes = if settings.alone {
        CLAIMANTS
    } else {
        HA_NAMENODES
    };
    settings
        .builder(namenodes)
        .tune_journalnode(|config| config.segment_bytes = 4 << 10)
        .start(world)
}

impl Scenario for Duel {
    fn name(&self) -> &'static str {
        "duel"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&PLANTED)
    }

    fn unproven(&self) -> &'static [&'static str] {
        built_in(&UNPROVEN)
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "queue length checks",
            "directories created",
            "directories still present",
            "reads checked for staleness",
            "acknowledged edits found on a majority",
            "finalized edits compared",
            "schedule acceptance",
            "schedule equal length",
            "schedule longer tail",
            "schedule late records",
            "schedule random",
            "schedule cut-off candidate",
            "schedule paused actives",
            "schedule frozen active",
            "epoch claims accepted",
            "uncommitted tails written",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = run.world(|config| {
            config.net.idle_timeout_ms = 10_000;
            config.net.handshake_timeout_ms = 3_000;
        });
        let nodes = start_nodes(&world, run);
        let (journalnodes, namenodes, admin) = (nodes.journalnodes, nodes.namenodes, nodes.admin);
        let frontier = Rc::new(Cell::new(0));
        let audit = Audit::new(world.handle(), Rc::clone(&frontier), &journalnodes);
        let scene = Scene {
            handle: world.handle(),
            audit: Rc::new(RefCell::new(audit)),
            frontier,
            acknowledged_by: Rc::default(),
            created_dirs: Rc::default(),
            writers: namenodes.iter().map(|_| Cell::new(WRITERS)).collect(),
            waiting: Rc::default(),
            steps: Rc::default(),
            journalnodes: journalnodes.into(),
            namenodes: namenodes.into(),
        };
        let mut rng = world.rng(Stream::Workload, 0);
        for namenode in 0..scene.namenodes.len() {
            for number in 0..WRITERS + READERS {
                let caller = Caller::new(&scene, world.env_of(admin), namenode, number, rng.fork());
                world.spawn_on(admin, "caller", caller.run());
            }
        }
        let last_frontier = Cell::new(0);
        let started = world.run_until(START_LIMIT, || {
            scene.step(&last_frontier);
            scene.frontier.get() > 0
        });
        if !started {
            world.violate(
                Invariant::P7,
                format!("nothing was written within {START_LIMIT:?}, even with no faults"),
            );
            return run.finish(&world);
        }
        let mut rng = world.rng(Stream::Faults, 0);
        for node in scene.journalnodes.iter().chain(scene.namenodes.iter()) {
            if rng.chance(1, 3) {
                let rate = rng.range(0, 100_000) as i32 - 50_000;
                world.set_clock_rate_ppm(*node, rate);
            }
        }
        let end = world.now() + run.duration;
        if has_leases(run) {
            world.spawn("roles", roles::run(scene.clone(), rng, end));
        } else {
            world.spawn("claims", claims::run(scene.clone(), rng, end));
        }
        world.run_until(run.duration + Duration::from_secs(1), || {
            scene.step(&last_frontier);
            false
        });
        if world.violation().is_none() {
            scene.check_end(admin, &last_frontier);
        }
        if world.violation().is_none() {
            scene.audit.borrow_mut().check_all();
        }
        run.finish(&world)
    }
}
