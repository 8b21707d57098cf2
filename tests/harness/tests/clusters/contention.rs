//! In-process clients and `hadal dfs -put` subprocesses contend for the same few paths, while some
//! of the subprocesses are killed or paused. The checks are in the `contention` crate. The
//! simulator runs a longer version of this workload.

use contention::content::MARK;
use contention::{Client, ClientNumber, DIR, Ledger, OperationMix, SharedLedger, ViolationKind};
use futures_util::future::join_all;
use hadal_env::{Clock, Random};
use hadal_types::Tick;
use harness::{TestClient, TestCluster, take_turn};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::cell::{Cell, RefCell};
use std::io::Write;
use std::process::{Child, ExitStatus, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until};

/// How long the clients run.
const RUN_DURATION: Duration = Duration::from_secs(20);
const BLOCK_BYTES: u64 = 64 << 10;
/// How long a process can be paused before other clients may take over its file.
const SOFT_LIMIT: Duration = Duration::from_secs(2);
const CLIENTS: usize = 3;
const PROCESSES: usize = 2;
/// Maximum number of marks per write to a subprocess. Each file is sent in two writes that together
/// fit in a pipe buffer, so the test never blocks on a paused process.
const MARKS_MAX: u64 = 3_000;

/// The real clock and a random number generator.
#[derive(Clone)]
struct Machine {
    start: Instant,
    random: Rc<RefCell<harness::Rng>>,
}

impl Clock for Machine {
    fn now(&self) -> Tick {
        Tick(
            u64::try_from(self.start.elapsed().as_nanos()).expect("the elapsed time fits in a u64"),
        )
    }

    fn wall_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).expect("the elapsed time fits in a u64")
    }

    fn sleep_until(&self, deadline: Tick) -> impl Future<Output = ()> {
        sleep_until((self.start + Duration::from_nanos(deadline.0)).into())
    }
}

impl Random for Machine {
    fn random_u64(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }
}

/// Runs `hadal dfs -put` repeatedly, and randomly kills or pauses it.
struct PutRunner<'a> {
    cluster: &'a TestCluster,
    ledger: &'a SharedLedger,
    names: u64,
    machine: Machine,
}

impl PutRunner<'_> {
    fn below(&self, bound: u64) -> u64 {
        self.machine.random.borrow_mut().below(bound)
    }

    async fn work(&self, stop: &Cell<bool>) {
        while !stop.get() {
            self.put().await;
        }
    }

    async fn put(&self) {
        let path = format!("{DIR}/name{}", self.below(self.names));
        let client = self.ledger.borrow_mut().client();
        let session = self.ledger.borrow_mut().opened_externally(client);
        let started = self.ledger.borrow_mut().now();
        let mut command = self.cluster.command();
        command.args(["dfs", "-put"]);
        if self.below(2) == 0 {
            command.arg("-d");
        }
        let mut process = command
            .args(["-", &path])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("hadal starts");
        let mut input = process.stdin.take().expect("stdin is piped");
        for part in 0..2 {
            let marks = 1 + self.below(MARKS_MAX);
            let bytes = self.ledger.borrow_mut().next_bytes(session, marks * MARK);
            // The command may already have been rejected and exited.
            drop(input.write_all(&bytes));
            sleep(Duration::from_millis(self.below(1_000))).await;
            if part == 0 {
                self.disturb(&process, client).await;
            }
        }
        drop(input);
        let status = wait_for_exit(&mut process).await;
        let mut ledger = self.ledger.borrow_mut();
        ledger.note(format!("{session} (hadal dfs -put) of {path}: {status}"));
        ledger.released(session, self.machine.wall_ms());
        if status.success() {
            ledger.acknowledged(session, started)
        } else {
            ledger.discard_begins(session);
            // A killed process may have left its discard in flight.
            if status.code().is_some() {
                ledger.discard_ended(session);
            }
        }
    }

    async fn disturb(&self, process: &Child, client: ClientNumber) {
        let pid =
            Pid::from_raw(i32::try_from(process.id()).expect("the process ID fits in an i32"));
        match self.below(4) {
            0 => kill(pid, Signal::SIGKILL).expect("the child process exists"),
            1 | 2 => {
                kill(pid, Signal::SIGSTOP).expect("the child process exists");
                self.ledger.borrow_mut().client_stopped(client);
                sleep(SOFT_LIMIT * 2).await;
                kill(pid, Signal::SIGCONT).expect("the child process exists");
            }
            _ => {}
        }
    }
}

async fn wait_for_exit(process: &mut Child) -> ExitStatus {
    loop {
        if let Some(status) = process.try_wait().expect("the child's status is available") {
            return status;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn contending_clients_never_lose_or_mix_up_data() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let limit = format!("\"{}s\"", SOFT_LIMIT.as_secs());
    cluster.reconfigure("nn1", &[("lease_soft_limit", &limit)]);
    let client = TestClient::new(&cluster);
    let machine = Machine {
        start: Instant::now(),
        random: Rc::new(harness::Rng::fresh().into()),
    };
    let soft_limit_ms =
        u64::try_from(SOFT_LIMIT.as_millis()).expect("the soft limit fits in a u64");
    let operation_mix = OperationMix::of(machine.random_u64(), BLOCK_BYTES, soft_limit_ms);
    println!("{operation_mix:?}");
    let ledger = Ledger::shared(operation_mix, |violation, message| {
        // Ignore lease violations, because a client on a busy machine can be as slow as a paused
        // one. The simulator checks leases instead.
        assert!(
            violation == ViolationKind::Lease,
            "{violation:?}: {message}"
        );
    });
    let admin = client.dfs();
    let created = client.block_on(admin.mkdirs(DIR, 0o777, true));
    created.expect("the directory is created");

    let stop = Rc::new(Cell::new(false));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let dfs = client.dfs_quick(|options| options.locations_span = BLOCK_BYTES);
            Client::new(dfs.into_generic(), machine.clone(), &ledger, &stop)
        })
        .collect();
    let put_runners: Vec<_> = (0..PROCESSES)
        .map(|_| PutRunner {
            cluster: &cluster,
            ledger: &ledger,
            names: operation_mix.names,
            machine: machine.clone(),
        })
        .collect();
    let until = Instant::now() + RUN_DURATION;
    client.block_on(async {
        let clock = async {
            sleep(until.saturating_duration_since(Instant::now())).await;
            stop.set(true);
        };
        // Each client runs two operations at a time.
        let working = clients.iter().chain(&clients).map(Client::work);
        let putting = put_runners.iter().map(|runner| runner.work(&stop));
        futures_util::join!(clock, join_all(working), join_all(putting));
        let settled = clients[0].settle().await;
        settled.expect("the final checks can run");
    });
    println!("{:?}", ledger.borrow().counts());
}
