//! The `availability` scenario: a cluster that could serve does serve (P18).
//!
//! Each seed holds one of the [`faults`] while the [`clients`] continue, with the default timers.
//! The run's duration has no effect.

mod clients;
mod faults;

use super::check::stats;
use super::images::Images;
use super::liveness::HungLogs;
use super::nodes::{BLOCK_BYTES, Cluster, Dfs, Settings};
use super::output::Outcome;
use super::tempo::{LONG_LEASE, QUICK};
use super::workload::node_name;
use crate::daemons::await_datanodes;
use crate::hadoop;
use crate::node::NodeId;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use clients::path_of;
use faults::Fault;
use hadal_config::Config;
use hadal_datanode::DatanodeConfig;
use hadal_namenode::NamenodeConfig;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const VOLUMES: [&str; 2] = ["/data1", "/data2"];
/// How long after healing a DataNode may still be avoided.
const TAKE_BACK_LIMIT: Duration = Duration::from_secs(120);
/// A copy that the fault interrupted may be retried only after five minutes.
const REPAIR_LIMIT: Duration = Duration::from_secs(420);
const RUN_LIMIT: Duration = Duration::from_secs(900);

/// The first [`MISCONFIGURATIONS`] only change settings, so every build has them.
const PLANTED: [&str; 13] = [
    "require-full-pipelines",
    "wait-for-silent-namenode",
    "long-lease",
    "no-grace-for-silence",
    "step-down-on-lapse",
    "keep-role-in-safe-mode",
    "never-probe",
    "drop-recoveries",
    "ignore-silence",
    "keep-silence",
    "place-ignoring-zones",
    "evict-paused-pipeline",
    "block-shard-on-device",
];
const MISCONFIGURATIONS: usize = 3;

/// The `availability` scenario.
pub(crate) struct Availability;

/// The rack of each host. Every host runs a DataNode. The first three also run the JournalNodes,
/// and the first two the NameNodes.
const LAYOUTS: [&[&str]; 3] = [
    &[
        "/a/1", "/b/1", "/c/1", "/a/1", "/b/1", "/c/1", "/a/2", "/b/2", "/c/2",
    ],
    &["/1", "/2", "/1", "/2", "/1", "/2"],
    &["/1", "/2", "/3"],
];

/// Returns the widest failure domain of a rack: its zone if it has one, or else the rack itself.
fn domain_of(rack: &str) -> &str {
    rack.split('/').nth(1).expect("a rack starts with a slash")
}

/// The state that all tasks of a run share.
struct Testbed {
    world: Handle,
    cluster: Cluster,
    racks: &'static [&'static str],
    java_settings: hadoop::Settings,
    hung_logs: HungLogs,
    /// The client for tasks on the superuser's machine.
    dfs: Dfs,
    /// The acknowledged length of each file.
    lengths: RefCell<Vec<u64>>,
    /// The files that will not change again.
    finished: RefCell<Vec<usize>>,
    /// The machines of the clients that are still working.
    clients: RefCell<Vec<NodeId>>,
    must_stop: Cell<bool>,
    /// The latest pipeline of one of the logs.
    log_pipeline: RefCell<Vec<String>>,
    /// The nodes that the fault has silenced, even if it has ended since.
    silenced: RefCell<Vec<NodeId>>,
    /// How long the fault pauses disks that writers must wait for.
    pause: Cell<Duration>,
    /// What the run has done to the cluster, for violation messages.
    history: RefCell<String>,
}

fn tune_datanode<const LAYOUT: usize>(index: usize, config: &mut DatanodeConfig) {
    let defaults = Config::default().datanode;
    config.rack = LAYOUTS[LAYOUT][index].into();
    config.dirs = VOLUMES.map(Into::into).into();
    config.actor = Default::default();
    config.scanner = Default::default();
    config.stream_timeout_ms = defaults.stream_timeout.0;
    config.disk_timeout_ms = defaults.disk_timeout.0;
    config.peer_check_interval_ms = defaults.peer_check_interval.0;
    config.slow_write_ms = defaults.slow_write.0;
    config.streams_max = defaults.streams_max;
}

fn tune_namenode(config: &mut NamenodeConfig) {
    config.blocks = Default::default();
    config.token_life_ms = Some(3_600_000);
}

impl Scenario for Availability {
    fn name(&self) -> &'static str {
        "availability"
    }

    fn planted(&self) -> &'static [&'static str] {
        let built_in = crate::planted::built_in(&PLANTED[MISCONFIGURATIONS..]);
        &PLANTED[..MISCONFIGURATIONS + built_in.len()]
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "fault hiccup",
            "failovers timed",
            "placements checked during a fault",
            "blocks checked for spread",
            "pipeline recoveries",
            "hadoop pipeline recoveries",
            "block recoveries",
            "files read back",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = run.world(|config| {
            config.net.idle_timeout_ms = 10_000;
            // That would spare Hadoop's client from waiting for its own timeouts.
            config.net.drops_silent_tcp = false;
        });
        let mut rng = world.rng(Stream::Workload, 0);
        let fault = Fault::ALL[run.seed as usize % Fault::ALL.len()];
        let layout = run.seed as usize / Fault::ALL.len() % LAYOUTS.len();
        let (racks, hung_logs) = (LAYOUTS[layout], HungLogs::default());
        // Of these intervals, only the lease is not replaced with its default.
        let tempo = if run.is_planted("long-lease") {
            LONG_LEASE
        } else {
            QUICK
        };
        let settings = Settings {
            datanodes: (racks.len() as u64, racks.len() as u64),
            tune_datanode: [tune_datanode::<0>, tune_datanode::<1>, tune_datanode::<2>][layout],
            tune_namenode,
            hung_logs: (fault == Fault::HungLog).then(|| Rc::clone(&hung_logs)),
            ..Settings::new(Images::regular(), tempo)
        };
        let mut java_settings = hadoop::Settings::generated();
        match run.planted {
            Some("require-full-pipelines") => java_settings.pipeline_min = 3,
            Some("wait-for-silent-namenode") => java_settings.rpc_timeout_ms = 60_000,
            _ => {}
        }
        let cluster = Cluster::start(&world, &mut rng, 2, &settings);
        let bed = Rc::new(Testbed {
            world: world.handle(),
            racks,
            java_settings,
            hung_logs,
            dfs: clients::native(&world, cluster.admin),
            lengths: RefCell::default(),
            finished: RefCell::default(),
            clients: RefCell::default(),
            must_stop: Cell::new(false),
            silenced: RefCell::default(),
            pause: Cell::default(),
            log_pipeline: RefCell::default(),
            history: format!("\n  {fault:?}, with the DataNodes on {racks:?}").into(),
            cluster,
        });
        let is_done = Rc::new(Cell::new(false));
        let (script, flag) = (Rc::clone(&bed), Rc::clone(&is_done));
        world.spawn_on(bed.cluster.admin, "availability", async move {
            if let Err(error) = script.run(fault, rng).await {
                script.violate(&error.to_string());
            }
            flag.set(true);
        });
        if !world.run_until(RUN_LIMIT, || is_done.get()) {
            let statuses = bed.cluster.statuses(&world);
            bed.violate(&format!("the run timed out: {statuses}"));
        }
        run.finish(&world).map_err(|mut violation| {
            violation.detail += bed.history.borrow().as_str();
            violation
        })
    }
}

impl Testbed {
    fn note(&self, event: &str) {
        *self.history.borrow_mut() += &format!("\n  {:.3?} {event}", self.world.now());
    }

    fn violate(&self, problem: &str) {
        let detail = format!("at {:.3?}, {problem}", self.world.now());
        self.world.violate(Invariant::P18, detail);
    }

    fn names(&self, nodes: &[NodeId]) -> String {
        Vec::from_iter(nodes.iter().map(|it| self.world.name(*it))).join(" ")
    }

    async fn sleep_ms(&self, ms: u64) {
        self.world.sleep(Duration::from_millis(ms)).await;
    }

    /// Waits for an active NameNode and a standby that has caught up. Returns the active's index.
    async fn await_pair(&self) -> usize {
        loop {
            match stats(&self.dfs, &[0, 1]).await {
                Ok((index, _)) => return index,
                Err(_) => self.sleep_ms(200).await,
            }
        }
    }

    async fn run(self: &Rc<Self>, fault: Fault, mut rng: Rng) -> Outcome {
        let env = self.world.env_of(self.cluster.admin);
        await_datanodes(&env, &self.dfs, self.racks.len()).await;
        self.dfs.delete("/ready", false).await?;
        let active = self.await_pair().await;
        self.note(&format!("nn{} is active", active + 1));
        self.start_clients(&mut rng).await?;
        // A NameNode hands over its role only to a peer that has been healthy for ten seconds.
        self.sleep_ms(rng.range(15_000, 18_000)).await;

        // Before the fault, no block may have to wait for a repair.
        self.check_spread(Duration::from_secs(1)).await?;
        fault.hold(self, active, &mut rng).await?;
        self.note("healed");
        self.hung_logs.take();
        crate::nemesis::repair_all(&self.world, &self.cluster.daemons());

        self.check_taken_back().await?;
        self.must_stop.set(true);
        while !self.clients.borrow().is_empty() {
            self.sleep_ms(500).await;
        }
        self.check_spread(REPAIR_LIMIT).await?;
        self.await_pair().await;
        Ok(())
    }

    /// Returns the DataNodes that the NameNode chooses for a few new blocks.
    async fn sample_placement(&self) -> Outcome<Vec<NodeId>> {
        let (mut java, mut chosen) = (self.java(self.cluster.admin), Vec::new());
        let path = "/files/sample";
        for _ in 0..self.racks.len() {
            let mut writer = java.create(path, 3, BLOCK_BYTES).await?;
            for node in writer.add_block(&[]).await?.locs {
                chosen.extend(self.world.node(&node_name(&node)));
            }
            self.dfs.delete(path, false).await?;
        }
        Ok(chosen)
    }

    async fn check_taken_back(&self) -> Outcome {
        let deadline = self.world.now() + TAKE_BACK_LIMIT;
        let mut avoided = self.cluster.datanodes.clone();
        while !avoided.is_empty() {
            if self.world.now() > deadline {
                return Err(format!("placement still avoids {}", self.names(&avoided)).into());
            }
            self.sleep_ms(5_000).await;
            let chosen = self.sample_placement().await?;
            avoided.retain(|it| !chosen.contains(it));
        }
        Ok(())
    }

    /// Checks that every block gets its three replicas, and would survive the loss of any domain.
    async fn check_spread(&self, limit: Duration) -> Outcome {
        let deadline = self.world.now() + limit;
        let finished = self.finished.borrow().clone();
        for id in finished {
            let path = path_of(id);
            loop {
                let blocks = self.dfs.locations(&path, 0, u64::MAX).await?.blocks;
                let exposed = blocks.iter().find(|block| {
                    let domains = block.locations.iter().map(|it| domain_of(&it.rack));
                    block.locations.len() != 3 || BTreeSet::from_iter(domains).len() < 2
                });
                let Some(block) = exposed else {
                    self.world
                        .count("blocks checked for spread", blocks.len() as u64);
                    break;
                };
                if self.world.now() > deadline {
                    let nodes = Vec::from_iter(block.locations.iter().map(|it| &it.name));
                    return Err(
                        format!("{:?} of {path} is badly spread: {nodes:?}", block.block).into(),
                    );
                }
                self.sleep_ms(1_000).await;
            }
            self.read(&self.dfs, id).await?;
        }
        Ok(())
    }
}
