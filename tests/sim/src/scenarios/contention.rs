//! Several clients contend for the same few paths in a minimal cluster. Clients are killed, paused
//! and cut off from the NameNode, so that other clients take over their files. No faults are
//! injected into DataNodes, so every acknowledged byte must survive.
//!
//! The clients and the checks are in the `contention` crate.

use crate::builder::{ClusterBuilder, Nodes};
use crate::daemons::{self, Dfs, await_datanodes};
use crate::env::SimEnv;
use crate::executor::TaskFuture;
use crate::node::{Crash, NodeId, NodeSpec};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::{Handle, World};
use contention::{Client, ClientNumber, DIR, Ledger, OperationMix, SharedLedger, ViolationKind};
use hadal_env::{Clock, Env};
use hadal_types::Role;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// The `contention` scenario.
pub(crate) struct SharedNames;

const DATANODES: usize = 3;
/// The block size. Each block location request also covers only this much of a file, so readers
/// must query the NameNode again partway through.
const BLOCK_BYTES: u64 = 8 << 10;
/// The lease soft limit. Once a writer has been silent for this long, other clients may take over
/// its file.
const SOFT_LIMIT_MS: u64 = 5_000;
/// The maximum number of concurrent operations per client.
const MAX_WORKERS: u64 = 3;
/// How long a new cluster may take to become ready for its first file.
const START_LIMIT: Duration = Duration::from_secs(120);
/// The time allowed for in-flight operations to finish after the clients are told to stop.
const STOP_LIMIT: Duration = Duration::from_secs(300);
/// The timeout for reading everything back at the end.
const SETTLE_LIMIT: Duration = Duration::from_secs(1_800);

/// A guard that counts running tasks. Killing a task drops its guard, which decrements the count.
struct Running(Rc<Cell<usize>>);

impl Running {
    fn new(count: &Rc<Cell<usize>>) -> Self {
        count.set(count.get() + 1);
        Self(Rc::clone(count))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// State shared by the clients and the fault injector.
#[derive(Clone)]
struct Contenders {
    ledger: SharedLedger,
    stop: Rc<Cell<bool>>,
    running: Rc<Cell<usize>>,
    /// Identifies the client instance currently running on each client machine.
    client_numbers: Rc<RefCell<BTreeMap<NodeId, ClientNumber>>>,
}

impl Contenders {
    fn dfs(&self, env: &SimEnv) -> Dfs {
        let mut options = daemons::client_options([0]);
        options.packet_bytes = 4 << 10;
        options.write_window_bytes = 16 << 10;
        options.stream_timeout_ms = 20_000;
        options.locations_span = BLOCK_BYTES;
        daemons::connect(env, options)
    }

    /// Runs the client on one machine.
    async fn client(self, env: SimEnv, workers: u64) {
        let client = Client::new(self.dfs(&env), env.clone(), &self.ledger, &self.stop);
        self.client_numbers
            .borrow_mut()
            .insert(env.node(), client.number());
        let client = Rc::new(client);
        for _ in 0..workers {
            let (client, running) = (Rc::clone(&client), Running::new(&self.running));
            env.spawn("hand", async move {
                client.work().await;
                drop(running);
            });
        }
    }
}

fn start_cluster(world: &World) -> Nodes {
    ClusterBuilder::default()
        .tune_namenode(|config| {
            config.namesystem.block_size = BLOCK_BYTES;
            config.namesystem.lease_soft_limit_ms = SOFT_LIMIT_MS;
        })
        .datanodes(DATANODES)
        .tune_datanode(|_, config| {
            config.store.small_bytes = 16 << 10;
            config.slow_write_ms = 20;
        })
        .start(world)
}

/// Kills, pauses and partitions clients until `end`, and occasionally kills the NameNode.
async fn inject_faults(
    world: Handle,
    contenders: Contenders,
    clients: Vec<NodeId>,
    namenode: NodeId,
    mut rng: Rng,
    end: Duration,
) {
    let mean_ms = rng.range(1_000, 8_000);
    while world.now() < end {
        let gap = Duration::from_millis(rng.range(mean_ms / 4, mean_ms * 7 / 4));
        world.sleep(gap).await;
        let Some(node) = rng.pick(&clients).copied() else {
            return;
        };
        let number = contenders.client_numbers.borrow().get(&node).copied();
        let Some(number) = number.filter(|_| world.is_up(node)) else {
            continue;
        };
        // The fault sometimes lasts long enough for other clients to take over this client's files.
        let fault_duration = Duration::from_millis(rng.range(100, 3 * SOFT_LIMIT_MS));
        let wall_ms = world.env_of(node).wall_ms();
        match rng.below(10) {
            0..4 => {
                world.count("clients stopped", 1);
                contenders.ledger.borrow_mut().client_stopped(number);
                world.pause(node);
                let ledger = Rc::clone(&contenders.ledger);
                world.at(fault_duration, move |world| {
                    ledger.borrow_mut().client_stopped(number);
                    world.resume(node);
                });
            }
            4..7 => {
                world.count("clients killed", 1);
                world.crash(node, Crash::Process);
                contenders.ledger.borrow_mut().client_ended(number, wall_ms);
                world.at(fault_duration / 4, move |world| world.restart(node));
            }
            7..9 => {
                world.count("clients cut off", 1);
                contenders.ledger.borrow_mut().client_stopped(number);
                world.cut(node, namenode);
                let contenders = contenders.clone();
                world.at(fault_duration, move |world| {
                    // The client may have restarted in the meantime.
                    let number = contenders.client_numbers.borrow().get(&node).copied();
                    if let Some(number) = number {
                        contenders.ledger.borrow_mut().client_stopped(number);
                    }
                    world.heal_between(node, namenode);
                });
            }
            _ => {
                world.count("NameNode killed", 1);
                world.crash(namenode, Crash::Process);
                let ledger = Rc::clone(&contenders.ledger);
                world.at(fault_duration / 8, move |world| {
                    world.restart(namenode);
                    let wall_ms = world.env_of(namenode).wall_ms();
                    ledger.borrow_mut().namenode_started(wall_ms);
                });
            }
        }
    }
}

fn invariant(kind: ViolationKind) -> Invariant {
    match kind {
        ViolationKind::WrongBytes => Invariant::P5,
        ViolationKind::LostBytes | ViolationKind::Unreadable => Invariant::P4,
        ViolationKind::Lease => Invariant::P7,
        ViolationKind::Error => Invariant::P10,
    }
}

impl Scenario for SharedNames {
    fn name(&self) -> &'static str {
        "contention"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&["read-by-path"])
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "clients stopped",
            "clients killed",
            "clients cut off",
            "NameNode killed",
            "files opened for writing",
            "files read",
            "openings compared",
            "files that vanished",
            "readers told of a lost file",
            "leases lost",
            "writers refused",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = run.world(|config| {
            config.net.idle_timeout_ms = 10_000;
            config.net.handshake_timeout_ms = 3_000;
        });
        let mut rng = world.rng(Stream::Workload, 0);
        let nodes = start_cluster(&world);
        let (namenode, admin) = (nodes.namenodes[0], nodes.admin);
        let operation_mix = OperationMix::of(rng.next_u64(), BLOCK_BYTES, SOFT_LIMIT_MS);
        let reporter = world.handle();
        let ledger = Ledger::shared(operation_mix, move |kind, message| {
            reporter.violate(invariant(kind), message);
        });
        let contenders = Contenders {
            ledger,
            stop: Rc::default(),
            running: Rc::default(),
            client_numbers: Rc::default(),
        };
        let env = world.env_of(admin);
        let dfs = contenders.dfs(&env);
        let ready = Rc::new(Cell::new(false));
        let (is_ready, setup_dfs) = (Rc::clone(&ready), dfs.clone());
        world.spawn_on(admin, "set up", async move {
            await_datanodes(&env, &setup_dfs, DATANODES).await;
            while setup_dfs.mkdirs(DIR, 0o777, true).await.is_err() {}
            is_ready.set(true);
        });
        if !world.run_until(START_LIMIT, || ready.get()) {
            world.violate(
                Invariant::P7,
                "a new cluster did not start, even with no faults",
            );
            return run.finish(&world);
        }

        let clients: Vec<NodeId> = (1..=rng.range(2, 4))
            .map(|index| {
                let (contenders, workers) = (contenders.clone(), rng.range(1, MAX_WORKERS));
                let start = move |env: SimEnv| -> TaskFuture {
                    Box::pin(contenders.clone().client(env, workers))
                };
                let host = u8::try_from(index).expect("client index fits in a u8");
                let address = SocketAddr::from(([10, 0, 4, host], 40_000));
                let spec = NodeSpec::new(format!("user{index}"), Role::Client, address);
                world.add_node_with(&spec, start)
            })
            .collect();
        let end = world.now() + run.duration;
        let faults = world.rng(Stream::Faults, 0);
        let injector = inject_faults(
            world.handle(),
            contenders.clone(),
            clients.clone(),
            namenode,
            faults,
            end,
        );
        world.spawn("disturb", injector);
        world.run_for(run.duration + Duration::from_secs(1));
        contenders.stop.set(true);
        // Wait for the last faults to end.
        world.run_for(Duration::from_millis(3 * SOFT_LIMIT_MS));
        if world.violation().is_none()
            && !world.run_until(STOP_LIMIT, || contenders.running.get() == 0)
        {
            let detail = format!("{} operations did not finish", contenders.running.get());
            world.violate(Invariant::P7, detail);
        }
        settle(&world, &contenders, dfs, admin);
        for (name, count) in contenders.ledger.borrow().counts() {
            world.count(name, *count);
        }
        run.finish(&world)
    }
}

/// Checks every file after all clients have stopped.
fn settle(world: &Handle, contenders: &Contenders, dfs: Dfs, admin: NodeId) {
    let settled = Rc::new(Cell::new(false));
    let done = Rc::clone(&settled);
    let client = Client::new(
        dfs,
        world.env_of(admin),
        &contenders.ledger,
        &contenders.stop,
    );
    let reporter = world.clone();
    world.spawn_on(admin, "settle", async move {
        if let Err(message) = client.settle().await {
            reporter.violate(Invariant::P7, message);
        }
        done.set(true);
    });
    if !world.run_until(SETTLE_LIMIT, || settled.get()) {
        world.violate(Invariant::P7, "the final checks timed out");
    }
}
