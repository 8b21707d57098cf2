//! Tests of the simulator itself (determinism, clocks, processes and detection of planted faults),
//! plus a short sweep of each scenario.

use hadal_env::{Clock, Env, Net, Random, Runtime};
use hadal_proto::client::{Kind, Request};
use hadal_types::{Role, Tick};
use sim::runner::{is_full, short, sweep};
use sim::scenario::{DISK_BUGS, Run, find, omissions, run_caught};
use sim::{Counters, Crash, NodeSpec, SimEnv, Status, Stream, World};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;
use test_support::effort;

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 9866))
}

fn idle(world: &World, name: &str, host: u8) -> sim::NodeId {
    world.add_node(name, Role::Datanode, addr(host), |_| {
        Box::pin(std::future::pending())
    })
}

/// Runs the default scenario for a minute, and returns the hash of its trace.
fn hash_of(seed: u64, is_logged: bool) -> u64 {
    let scenario = find(None).expect("the default scenario exists");
    let mut run = Run::new(scenario.name(), seed, 1, None);
    if is_logged {
        run.log = Some(Box::new(std::io::sink()));
    }
    run_caught(scenario, &mut run).expect("no invariant should be violated");
    run.trace_hash
}

/// A seed produces the same trace when repeated in this process, with logging, and in a separate
/// process.
#[test]
fn the_same_seed_gives_the_same_trace() {
    let count = effort::count(2, 4);
    let local_hashes: Vec<u64> = (0..count).map(|seed| hash_of(seed, false)).collect();
    // Run the seeds again on a different thread and in reverse order, after other worlds have run.
    let rerun = std::thread::spawn(move || {
        let mut hashes: Vec<u64> = (0..count).rev().map(|seed| hash_of(seed, true)).collect();
        hashes.reverse();
        hashes
    });
    assert_eq!(
        local_hashes,
        rerun.join().expect("the thread should not panic"),
        "logging or an earlier run changed the trace"
    );
    let seeds = format!("0..{count}");
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--hashes", "--seeds", seeds.as_str(), "--minutes", "1"])
        .output();
    let text = String::from_utf8(output.expect("failed to run the simulator").stdout)
        .expect("the output should be valid UTF-8");
    let expected: String = local_hashes
        .iter()
        .enumerate()
        .map(|(seed, hash)| format!("seed {seed} trace hash {hash:#018x} passed\n"))
        .collect();
    assert_eq!(text, expected);
    let mut distinct = local_hashes;
    distinct.sort_unstable();
    distinct.dedup();
    assert_eq!(
        distinct.len() as u64,
        count,
        "two seeds have the same trace"
    );
}

/// Every planted fault is detected within 300 seeds, including the faults in Hadal's own code.
#[cfg(planted_faults)]
#[test]
fn every_planted_bug_is_found_within_300_seeds() {
    // The `cluster` scenario has its own test, because its seeds are more expensive.
    for scenario in sim::scenario::registry()
        .iter()
        .filter(|scenario| scenario.name() != "cluster")
    {
        for bug in [scenario.planted(), scenario.finds_disk_bugs()].concat() {
            let minutes = if scenario.name() == "duel" { 1 } else { 2 };
            let summary = sweep(*scenario, 0..300, minutes, Some(bug), true, 2, &|_| {});
            let first = summary.failures.first();
            let first = first
                .unwrap_or_else(|| panic!("{}: planted bug {bug} was not found", scenario.name()));
            assert!(first.repeat.contains(bug), "{}", first.repeat);
        }
    }
}

/// The name of the counter for writes that a JournalNode rejected because the writer was deposed.
const FENCED: &str = "fenced writes";

/// When several NameNodes claim the journal and the active role at once, exactly one writer remains
/// and no acknowledged edit is lost.
#[test]
fn competing_namenodes_leave_one_writer_and_lose_no_edits() {
    assert_sweep_passes("duel", 4, 1, &[FENCED, "elections"]);
}

/// The `cluster` scenario detects every planted fault in the simulated disk, the daemons and the
/// client.
#[cfg(planted_faults)]
#[test]
fn bugs_planted_in_the_cluster_are_found_within_300_seeds() {
    let cluster = find(Some("cluster")).expect("the cluster scenario exists");
    let bugs = [cluster.planted(), cluster.finds_disk_bugs()].concat();
    let is_missed = |bug: &&str| {
        // Only one seed in 200 detects this fault.
        let seeds = if *bug == "trust-any-digest" {
            0..1500
        } else {
            0..300
        };
        let summary = sweep(cluster, seeds, 1, Some(bug), true, 2, &|_| {});
        summary.failures.is_empty()
    };
    let missed: Vec<_> = bugs.into_iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "planted bugs not found: {missed:?}");
}

#[test]
fn calls_succeed_while_one_node_is_dead_or_sick() {
    assert_sweep_passes("liveness", 12, 4, &[]);
}

#[test]
fn cluster_that_could_serve_does_serve() {
    assert_sweep_passes("availability", 57, 1, &[]);
}

/// Each check must fail in its own right, not only after another one would have.
#[cfg(planted_faults)]
#[test]
fn planted_faults_trip_each_availability_check() {
    let scenario = find(Some("availability")).expect("the scenario exists");
    // Every 57th seed has the same fault and layout as the first.
    let cases = [
        ("require-full-pipelines", 39, "failed to replace"),
        ("wait-for-silent-namenode", 3, "takes longer than"),
        ("long-lease", 3, "has not been replaced"),
        ("step-down-on-lapse", 0, "hiccups caused elections"),
        ("no-grace-for-silence", 19, "hiccups caused elections"),
        ("keep-role-in-safe-mode", 15, "is in safe mode"),
        ("never-probe", 5, "takes longer than"),
        ("ignore-silence", 1, "placement still chooses"),
        ("keep-silence", 3, "placement still avoids"),
        ("place-ignoring-zones", 0, "is badly spread"),
        ("drop-recoveries", 54, "stayed open"),
        ("block-shard-on-device", 17, "takes longer than"),
        ("evict-paused-pipeline", 56, "failed to replace"),
    ];
    let is_missed = |(bug, first, message): &(&str, u64, &str)| {
        !(*first..).step_by(57).take(12).any(|seed| {
            let mut run = Run::new(scenario.name(), seed, 1, Some(bug));
            run_caught(scenario, &mut run).is_err_and(|it| it.detail.contains(message))
        })
    };
    let missed: Vec<_> = cases.into_iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "planted bugs not found: {missed:?}");
}

/// The cluster upholds its invariants, and the sweep triggers the events that the checks depend on.
#[test]
fn cluster_upholds_invariants() {
    let scenario = |name| find(Some(name)).expect("the scenario exists");
    let mut events = scenario("cluster").exercised().to_vec();
    // Deposed writers rarely get to write while leases are in effect, so `duel` covers that.
    events.retain(|event| *event != FENCED);
    events.extend(sim::nemesis::Fault::ALL.map(|fault| fault.counter()));
    // These features need different clusters, so they have their own scenarios.
    let mut sent_elsewhere = ["erasure", "tokens", "zones", "objects"]
        .map(|name| scenario(name).floors())
        .concat();
    // These need an imported cluster, which `ha/import.rs` provides.
    sent_elsewhere.extend(["FinalizeImport", "AbandonImport"]);
    // Only WebHDFS sends this. See `streams/undone_appends.rs`.
    sent_elsewhere.push("UndoAppend");
    // Every other mutation belongs in the workload and the model of `cluster`.
    for (call, kind) in Request::KINDS {
        if matches!(kind, Kind::Mutation { .. }) && !sent_elsewhere.contains(call) {
            events.push(call);
        }
    }
    assert_sweep_passes("cluster", 40, 1, &events);
}

#[test]
fn overlapping_faults_lose_no_intact_byte() {
    assert_sweep_passes("overlap", 20, 1, &[]);
}

#[test]
fn recovery_ends_and_leaves_files_whole_and_redundant() {
    assert_sweep_passes("recovery", 40, 1, &[]);
}

#[test]
fn erasure_coded_files_survive_faults() {
    assert_sweep_passes("erasure", 12, 1, &[]);
}

#[test]
fn delegation_tokens_survive_faults() {
    assert_sweep_passes("tokens", 12, 1, &[]);
}

#[test]
fn file_keys_survive_failovers_and_kms_outages() {
    assert_sweep_passes("zones", 8, 1, &[]);
}

#[test]
fn objects_change_atomically_and_leak_nothing() {
    assert_sweep_passes("objects", 6, 1, &[]);
}

#[test]
fn moves_spare_the_trash_and_the_last_space_of_a_tier() {
    assert_sweep_passes("tiers", 4, 1, &[]);
}

/// Runs one seed, or `count` at full length. A full run then continues until each of the scenario's
/// floors and of the `events` has occurred, so that a rare event does not depend on a lucky range.
pub(crate) fn assert_sweep_passes(name: &str, count: u64, minutes: u64, events: &[&'static str]) {
    let scenario = find(Some(name)).expect("the scenario exists");
    let seeds = effort::seeds(1, 1000..1000 + count);
    let (first, count) = (seeds.start, seeds.end - seeds.start);
    let mut missing = [scenario.floors(), events].concat();
    for start in (0..10).map(|round| first + round * count) {
        let summary = sweep(
            scenario,
            start..start + count,
            minutes,
            None,
            true,
            2,
            &|_| {},
        );
        if let Some(failure) = summary.failures.first() {
            panic!("{}\nrepeat with: {}", failure.violation, failure.repeat);
        }
        missing.retain(|event| summary.counters.get(event) == 0);
        if effort::is_reduced() || missing.is_empty() {
            return;
        }
    }
    panic!("with HADAL_SEED={first}, the `{name}` scenario never produced {missing:?}");
}

/// Covers a restored backup and a rolled-back upgrade.
#[test]
fn replicas_of_abandoned_histories_are_neither_served_nor_deleted() {
    assert_sweep_passes("stale-metadata", 6, 1, &[]);
}

/// The cluster keeps running while nodes, disks, certificates and software are replaced one at a
/// time.
#[test]
fn cluster_survives_a_year_of_operation() {
    assert_sweep_passes("year", 4, 1, &[]);
}

/// Clients that contend for the same few paths never lose data or see bytes from the wrong file.
#[test]
fn files_stay_isolated_under_path_contention() {
    assert_sweep_passes("contention", 18, 1, &[]);
}

#[test]
fn writers_survive_rollouts_without_a_spare_datanode() {
    assert_sweep_passes("rollout", 6, 1, &[]);
}

#[test]
fn records_survive_disk_faults() {
    assert_sweep_passes("records", 60, 1, &[]);
}

/// A counter below its floor is reported only if the sweep has enough seeds for a low count to be
/// significant. The floor scales with the number of seeds and minutes.
#[test]
fn counter_below_its_floor_is_reported() {
    let cluster = find(Some("cluster")).expect("the cluster scenario exists");
    let mut counters = Counters::default();
    for name in cluster.exercised() {
        counters.add(name, 30);
    }
    assert_eq!(short(cluster, &counters, 300, 10), []);
    assert_eq!(short(cluster, &Counters::default(), 299, 10), []);
    let all = short(cluster, &counters, 1000, 10);
    assert_eq!(all.len(), cluster.exercised().len());
    assert!(all.iter().all(|it| (it.count, it.floor) == (30, 100)));
    counters.add(FENCED, 70);
    let rest = short(cluster, &counters, 1000, 10);
    assert_eq!(rest.len() + 1, all.len());
    assert!(rest.iter().all(|it| it.name != FENCED));
    assert_eq!(short(cluster, &counters, 1000, 2), []);
    assert!(is_full(1000, 10) && !is_full(999, 10) && !is_full(5000, 2));
}

#[test]
fn every_planted_disk_bug_enables_an_omission() {
    for bug in DISK_BUGS {
        assert_ne!(omissions(Some(bug)), sim::Omissions::default(), "{bug}");
    }
}

#[test]
fn command_line_output_and_exit_codes_are_stable() {
    let run = |args: &[&str]| {
        Command::new(env!("CARGO_BIN_EXE_sim"))
            .args(args)
            .output()
            .expect("failed to run the simulator")
    };
    let passed = run(&["--scenario", "records", "--seeds", "0..3", "--minutes", "1"]);
    let text = String::from_utf8_lossy(&passed.stdout).into_owned();
    assert_eq!(text.lines().last(), Some("3 passed, 0 failed"));
    assert!(passed.status.success());
    let planted = run(&[
        "--scenario",
        "records",
        "--seeds",
        "0..300",
        "--minutes",
        "2",
        "--planted",
        "skip-dsync",
    ]);
    let text = String::from_utf8_lossy(&planted.stdout).into_owned();
    assert!(planted.status.success(), "{text}");
    assert!(
        text.contains("planted bug skip-dsync found, first by seed"),
        "{text}"
    );
    assert!(
        text.contains(" -p sim -- --scenario records --seeds"),
        "{text}"
    );
    let missed = run(&[
        "--scenario",
        "records",
        "--seeds",
        "0..1",
        "--minutes",
        "0",
        "--planted",
        "skip-dsync",
    ]);
    assert_eq!(
        missed.status.code(),
        Some(1),
        "an undetected planted fault should fail the run"
    );
    assert_eq!(run(&["--planted", "no-such-bug"]).status.code(), Some(255));
    // Listing the faults also checks their names, even in a build that cannot plant them.
    assert!(run(&["--list"]).status.success());
    assert_eq!(run(&["--seeds", "7"]).status.code(), Some(255));
}

#[test]
fn timers_fire_in_deadline_order() {
    let world = World::new(1);
    let node = idle(&world, "dn1", 1);
    let order: Rc<RefCell<Vec<u64>>> = Rc::default();
    for ms in [30, 10, 3_600_000, 20, 10] {
        let (env, order) = (world.env_of(node), Rc::clone(&order));
        world.spawn_on(node, "sleeper", async move {
            let deadline = env.now().after_ms(ms);
            env.sleep_until(deadline).await;
            assert!(env.now() >= deadline);
            order.borrow_mut().push(ms);
        });
    }
    world.run_for(Duration::from_secs(3601));
    assert_eq!(*order.borrow(), [10, 10, 20, 30, 3_600_000]);
    assert_eq!(world.now(), Duration::from_secs(3601));
}

#[test]
fn dropped_sleeps_cancel_their_timers() {
    let world = World::new(2);
    let node = idle(&world, "dn1", 1);
    let env = world.env_of(node);
    world.block_on(node, async move {
        for _ in 0..10_000 {
            let long = std::pin::pin!(env.sleep_until(Tick::NEVER));
            let short = std::pin::pin!(env.sleep_until(env.now().after_ms(1)));
            futures_util::future::select(long, short).await;
        }
    });
    assert_eq!(world.now(), Duration::from_secs(10));
}

#[test]
fn machine_clocks_drift_independently() {
    let world = World::new(3);
    let fast = idle(&world, "fast", 1);
    let slow = idle(&world, "slow", 2);
    world.set_clock_rate_ppm(fast, 50_000);
    world.set_clock_rate_ppm(slow, -50_000);
    world.set_wall_offset_ms(slow, -1000);
    let (fast_env, slow_env) = (world.env_of(fast), world.env_of(slow));
    let starts = (fast_env.now(), slow_env.now());
    assert!(
        starts.0.0.abs_diff(starts.1.0) > 1_000_000_000,
        "the monotonic clocks of two machines should be unrelated"
    );
    assert_eq!(fast_env.wall_ms() - slow_env.wall_ms(), 1000);
    let env = fast_env.clone();
    world.block_on(fast, async move {
        env.sleep_until(env.now().after_ms(1050)).await
    });
    assert_eq!(world.now(), Duration::from_secs(1));
    assert_eq!(slow_env.now().since(starts.1), Duration::from_millis(950));
}

#[test]
fn processes_stop_crash_restart_and_pause() {
    let world = World::new(4);
    let wakeups: Rc<RefCell<Vec<u64>>> = Rc::default();
    let log = Rc::clone(&wakeups);
    let node = world.add_node("nn1", Role::Namenode, addr(1), move |env: SimEnv| {
        let log = Rc::clone(&log);
        Box::pin(async move {
            loop {
                log.borrow_mut().push(env.world().now().as_secs());
                env.sleep_until(env.now().after_ms(1000)).await;
            }
        })
    });
    world.run_for(Duration::from_millis(1500));
    world.pause(node);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.status(node), Status::Paused);
    world.resume(node);
    world.run_for(Duration::from_millis(500));
    world.crash(node, Crash::Process);
    world.run_for(Duration::from_secs(5));
    world.restart(node);
    world.run_for(Duration::from_millis(100));
    assert_eq!(*wakeups.borrow(), [0, 1, 4, 10]);
    let env = world.env_of(node);
    let after = Rc::clone(&wakeups);
    world.spawn_on(node, "stopper", async move {
        env.stop(7, "enough");
        env.spawn("never", async {
            panic!("a stopped process must not start new tasks")
        });
        env.sleep_until(env.now()).await;
        std::future::pending::<()>().await;
        after.borrow_mut().clear();
    });
    world.run_for(Duration::from_secs(5));
    assert_eq!(
        world.status(node),
        Status::Exited {
            code: 7,
            reason: "enough".to_owned()
        }
    );
    assert_eq!(
        wakeups.borrow().len(),
        4,
        "a stopped process must not run any code"
    );
}

#[test]
#[should_panic(expected = "task 'spinner' on dn1 is spinning")]
fn spinning_task_fails_the_run() {
    let world = World::new(5);
    let node = idle(&world, "dn1", 1);
    let spin = std::future::poll_fn(|cx| -> std::task::Poll<()> {
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    });
    world.spawn_on(node, "spinner", spin);
    world.run_for(Duration::from_secs(1));
}

#[test]
#[should_panic(expected = "the bug")]
fn a_panic_in_a_task_fails_the_run() {
    let world = World::new(6);
    let node = idle(&world, "dn1", 1);
    world.spawn_on(node, "buggy", async { panic!("the bug") });
    world.run_for(Duration::from_secs(1));
}

#[test]
fn shards_have_endpoints_and_share_the_machine() {
    let world = World::new(7);
    let mut spec = NodeSpec::new("dn1", Role::Datanode, addr(1));
    spec.endpoints.push(addr(2));
    let node = world.add_node_with(&spec, |_| Box::pin(std::future::pending()));
    let env = world.env_of(node);
    assert_eq!(env.net().local_addr(), addr(1));
    assert_eq!(env.shard(1).net().local_addr(), addr(2));
    assert_eq!(env.now(), env.shard(1).now());
    let mut colocated = NodeSpec::new("jn1", Role::Journalnode, addr(3));
    colocated.machine_of = Some(node);
    let colocated = world.add_node_with(&colocated, |_| Box::pin(std::future::pending()));
    assert_eq!(world.env_of(colocated).now(), env.now());
    world.crash(colocated, Crash::Process);
    assert!(
        world.is_up(node),
        "a process crash should not affect other processes on the machine"
    );
    world.restart(colocated);
    world.crash(node, Crash::Power);
    assert!(
        !world.is_up(colocated),
        "a power failure should take down the entire machine"
    );
}

#[test]
fn random_streams_are_independent_and_seeded() {
    let draw = |seed| {
        let world = World::new(seed);
        let node = idle(&world, "dn1", 1);
        (
            world.env_of(node).random_u64(),
            world.rng(Stream::Workload, 0).next_u64(),
            world.rng(Stream::Faults, 0).next_u64(),
        )
    };
    assert_eq!(draw(8), draw(8));
    let (a, b, c) = draw(8);
    assert!(a != b && b != c && a != c);
    assert_ne!(draw(8), draw(9));
}

/// Tasks, timers and start closures must not keep their world alive through the handles they hold.
#[test]
fn dropping_world_leaks_nothing() {
    let token = Rc::new(());
    let world = World::new(12);
    let (token_clone, handle) = (Rc::clone(&token), world.handle());
    let node = world.add_node("dn1", Role::Datanode, addr(1), move |env| {
        let (token_clone, handle) = (Rc::clone(&token_clone), handle.clone());
        Box::pin(async move {
            let conn = env
                .net()
                .connect(addr(1), &hadal_env::Expect::role(Role::Datanode))
                .await;
            env.sleep_until(Tick::NEVER).await;
            drop((token_clone, handle, conn));
        })
    });
    let (token_clone, handle) = (Rc::clone(&token), world.handle());
    world.at(Duration::from_secs(99), move |_| {
        drop((token_clone, handle))
    });
    world.run_for(Duration::from_secs(1));
    assert!(world.is_up(node));
    assert!(Rc::strong_count(&token) >= 4);
    drop(world);
    assert_eq!(Rc::strong_count(&token), 1);
}

/// Found by a `cluster` sweep, in which a JournalNode lost its promises file.
#[test]
fn record_survives_a_power_failure_although_its_creation_failed_once() {
    use store_record::{Contents, Record};
    for (seed, k) in (0..8).flat_map(|seed| (0..10).map(move |k| (seed, k))) {
        let world = World::new(seed);
        let node = idle(&world, "dn1", 1);
        let open = || {
            let env = world.env_of(node);
            world.block_on(node, async move {
                Record::open(env.disk(), "/record".as_ref()).await
            })
        };
        let disk = world.disk_of(node);
        disk.fail_op(disk.operations() + k, sim::DiskFault::Eio);
        drop(open());
        disk.cancel_planned_faults();
        let (mut record, _) = open().unwrap();
        world.block_on(node, async move { record.store(b"promise").await.unwrap() });
        world.crash(node, Crash::Power);
        world.restart(node);
        assert!(
            matches!(open().unwrap().1, Contents::Present { .. }),
            "{seed}, {k}"
        );
    }
}
