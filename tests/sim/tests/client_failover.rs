//! Tests the real client against several scripted NameNodes: which one it calls, when it fails
//! over, and what it reports when none of them responds.

use futures_util::future::select;
use hadal_client::{ClientError, ClientOptions, DistributedFileSystem, FaultClass};
use hadal_env::{Clock, Net, Runtime};
use hadal_proto::Fault;
use hadal_proto::client::{ClientCall, ClientProtocol, Reply, Request, Response};
use hadal_quic::{Incoming, Responder, accept};
use hadal_types::{CallId, HaState, Role, TxId};
use sim::{Crash, NodeId, SimEnv, World};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

type Dfs = DistributedFileSystem<SimEnv>;

/// How a scripted NameNode responds to calls.
#[derive(Clone)]
enum Behaviour {
    Active,
    Standby(&'static str),
    /// Active, but every call fails with this fault.
    Failing(FaultClass),
    /// Accepts calls but never responds.
    Mute,
    /// Active, but never finishes a call.
    Overloaded,
    /// Active, but loses and then regains the active role during every call.
    Toppled,
    /// Active, but every call takes this many milliseconds.
    Slow(u64),
}

/// A scripted NameNode.
#[derive(Clone)]
struct Fake {
    behaviour: Rc<RefCell<Behaviour>>,
    /// The calls received, excluding service state queries.
    calls: Rc<RefCell<Vec<CallId>>>,
    connections: Rc<Cell<usize>>,
    /// The NameNode's latest txid.
    txid: Rc<Cell<TxId>>,
}

impl Fake {
    fn new(behaviour: Behaviour) -> Self {
        Self {
            behaviour: Rc::new(RefCell::new(behaviour)),
            calls: Rc::default(),
            connections: Rc::default(),
            txid: Rc::new(Cell::new(TxId(1))),
        }
    }

    fn set(&self, behaviour: Behaviour) {
        *self.behaviour.borrow_mut() = behaviour;
    }

    fn answer(
        &self,
        env: &SimEnv,
        call: &ClientCall,
        responder: Responder<ClientProtocol>,
        kept: &mut Vec<Responder<ClientProtocol>>,
    ) {
        let asks_state = matches!(call.request, Request::GetServiceState);
        if !asks_state {
            self.calls.borrow_mut().push(call.call);
        }
        let reply = |response| {
            Ok(Reply {
                txid: self.txid.get(),
                response,
            })
        };
        let behaviour = self.behaviour.borrow().clone();
        let state = |state, active: &str| Response::ServiceState {
            state,
            active: active.into(),
        };
        let answer = match behaviour {
            Behaviour::Mute => return kept.push(responder),
            Behaviour::Standby(active) if asks_state => reply(state(HaState::Standby, active)),
            Behaviour::Standby(active) => {
                Err(Fault::new(FaultClass::Standby, "not active").with_hint(active))
            }
            _ if asks_state => reply(state(HaState::Active, "")),
            Behaviour::Overloaded => return kept.push(responder),
            Behaviour::Toppled => Err(Fault::interrupted("lost the active role")),
            Behaviour::Failing(class) => Err(Fault::new(class, "jn2 and jn3 do not answer")),
            Behaviour::Active => reply(Response::Flag { value: true }),
            Behaviour::Slow(ms) => {
                let answer = reply(Response::Flag { value: true });
                let (clock, at) = (env.clone(), env.now().after_ms(ms));
                return hadal_env::Env::spawn(env, "slow call", async move {
                    clock.sleep_until(at).await;
                    responder.answer(answer);
                });
            }
        };
        responder.answer(answer);
    }

    async fn serve(self, env: SimEnv) {
        while let Some(conn) = env.net().accept().await {
            let (fake, env) = (self.clone(), env.clone());
            let serving = env.clone();
            hadal_env::Env::spawn(&env, "connection", async move {
                fake.connections.set(fake.connections.get() + 1);
                while let Ok(Incoming::Call(_, stream)) = accept(&conn).await {
                    let (mut requests, answers) = stream.split::<ClientProtocol>();
                    hadal_env::Env::spawn(&serving, "answers", answers);
                    let (fake, env) = (fake.clone(), serving.clone());
                    hadal_env::Env::spawn(&serving, "calls", async move {
                        let mut kept = Vec::new();
                        while let Some((call, responder)) = requests.next().await {
                            fake.answer(&env, &call, responder, &mut kept);
                        }
                    });
                }
                fake.connections.set(fake.connections.get() - 1);
            });
        }
    }
}

struct Scene {
    world: World,
    nodes: Vec<NodeId>,
    fakes: Vec<Fake>,
    client: NodeId,
    dfs: Dfs,
}

fn scene(behaviours: &[Behaviour]) -> Scene {
    let world = World::new(7);
    let fakes: Vec<Fake> = behaviours.iter().cloned().map(Fake::new).collect();
    let address = |index: usize| SocketAddr::from(([10, 0, 1, index as u8 + 1], 8020));
    let name = |index: usize| format!("nn{}", index + 1);
    let nodes = fakes
        .iter()
        .enumerate()
        .map(|(index, fake)| {
            let fake = fake.clone();
            world.add_node(&name(index), Role::Namenode, address(index), move |env| {
                Box::pin(fake.clone().serve(env))
            })
        })
        .collect();
    let client = world.add_client("alice");
    let options =
        ClientOptions::new((0..behaviours.len()).map(|index| (name(index), address(index))));
    let (dfs, background) = Dfs::new(world.env_of(client), options);
    world.spawn_on(client, "background", background.run());
    Scene {
        world,
        nodes,
        fakes,
        client,
        dfs,
    }
}

impl Scene {
    /// Creates a directory. Returns the result and the elapsed virtual time in milliseconds.
    fn mkdirs(&self) -> (Result<bool, ClientError>, u64) {
        let (dfs, env) = (self.dfs.clone(), self.world.env_of(self.client));
        self.world.block_on(self.client, async move {
            let began = env.now();
            let outcome = dfs.mkdirs("/a", 0o755, true).await;
            (outcome, env.now().ms_since(began))
        })
    }

    fn succeeds_within(&self, ms: u64) {
        let (outcome, took) = self.mkdirs();
        assert!(outcome.expect("a NameNode is active"));
        assert!(took <= ms, "took {took} ms");
    }
}

#[test]
fn the_hint_of_a_standby_is_followed_and_remembered() {
    let scene = scene(&[Behaviour::Standby("nn2"), Behaviour::Active]);
    scene.succeeds_within(20);
    scene.succeeds_within(20);
    assert_eq!(scene.fakes[0].calls.borrow().len(), 1);
    assert_eq!(scene.fakes[1].calls.borrow().len(), 2);
    assert_eq!(
        scene.fakes[0].calls.borrow()[0],
        scene.fakes[1].calls.borrow()[0],
        "the same call id on retry"
    );
}

#[test]
fn a_connection_on_which_a_call_timed_out_is_not_used_again() {
    let scene = scene(&[Behaviour::Mute]);
    assert!(scene.mkdirs().0.is_err());
    scene.world.run_for(Duration::from_secs(1));
    assert_eq!(scene.fakes[0].connections.get(), 0);
    scene.fakes[0].set(Behaviour::Active);
    scene.succeeds_within(20);
}

/// A client connects to a real network shard while the NameNode is still starting. That startup
/// fails, for example because the namespace is not formatted yet, and the next one succeeds.
#[test]
fn a_call_that_reached_a_namenode_whose_start_failed_is_retried() {
    let world = World::new(7);
    let address = SocketAddr::from(([10, 0, 1, 1], 8020));
    world.add_node("nn1", Role::Namenode, address, |env: SimEnv| {
        Box::pin(async move {
            let (sender, arrivals) = async_channel::bounded(16);
            let shard = Box::pin(hadal_namenode::receive(env.clone(), 1, sender, None));
            select(shard, pin!(env.sleep_until(env.now().after_ms(100)))).await;
            drop(arrivals);
            Fake::new(Behaviour::Active).serve(env).await;
        })
    });
    let client = world.add_client("alice");
    let options = ClientOptions::new([("nn1", address)]);
    let (dfs, background) = Dfs::new(world.env_of(client), options);
    world.spawn_on(client, "background", background.run());
    let made = world.block_on(client, async move { dfs.mkdirs("/a", 0o755, true).await });
    assert!(made.expect("the second start answers"));
}

#[test]
fn a_dead_namenode_does_not_hold_up_the_question_to_the_other() {
    let scene = scene(&[Behaviour::Active, Behaviour::Active]);
    scene.world.crash(scene.nodes[0], Crash::Process);
    // Dialing the dead NameNode takes 3 s to fail. The client tries the other one after a short
    // delay.
    scene.succeeds_within(400);
}

#[test]
fn a_stopped_active_is_left_once_another_is_active() {
    let scene = scene(&[Behaviour::Active, Behaviour::Standby("nn1")]);
    scene.succeeds_within(20);
    scene.world.pause(scene.nodes[0]);
    let promoted = scene.fakes[1].clone();
    let promotion = Duration::from_millis(2_000);
    scene
        .world
        .at(promotion, move |_| promoted.set(Behaviour::Active));
    scene.succeeds_within(2_600);
    // The client remembers the active NameNode, so the next call is fast.
    scene.succeeds_within(20);
}

#[test]
fn an_unanswered_call_goes_to_the_next_active_under_the_same_id() {
    let scene = scene(&[Behaviour::Mute, Behaviour::Active]);
    scene.succeeds_within(600);
    assert_eq!(
        *scene.fakes[0].calls.borrow(),
        *scene.fakes[1].calls.borrow()
    );
}

/// Such an expensive call may be what killed the NameNode, so the client must not try it on every
/// NameNode in turn.
#[test]
fn a_count_of_a_large_tree_is_repeated_once() {
    let scene = scene(&[
        Behaviour::Overloaded,
        Behaviour::Overloaded,
        Behaviour::Overloaded,
    ]);
    let dfs = scene.dfs.clone();
    let counted = scene.world.block_on(
        scene.client,
        async move { dfs.content_summary("/large").await },
    );
    let error = counted.expect_err("nobody answers");
    assert!(error.to_string().contains("/large"), "{error}");
    let calls = scene.fakes.iter().map(|fake| fake.calls.borrow().len());
    assert_eq!(calls.sum::<usize>(), 2);
}

#[test]
fn long_calls_that_topple_namenodes_are_given_up() {
    for behaviour in [Behaviour::Toppled, Behaviour::Overloaded] {
        let scene = scene(&[behaviour.clone(), behaviour]);
        let calls = || -> usize {
            let calls = scene.fakes.iter().map(|fake| fake.calls.borrow().len());
            calls.sum()
        };
        let dfs = scene.dfs.clone();
        let count = async move { dfs.content_summary("/large").await };
        assert!(scene.world.block_on(scene.client, count).is_err());
        assert_eq!(calls(), 2);
        let dfs = scene.dfs.clone();
        let delete = async move { dfs.delete("/large", true).await };
        let error = scene.world.block_on(scene.client, delete).unwrap_err();
        assert!(error.to_string().contains("/large"), "{error}");
        assert_eq!(calls(), 2 + 3);
    }
}

/// NameNodes that were already unresponsive were not brought down by this call, so they must not
/// count against its retry limit.
#[test]
fn a_recursive_delete_passes_namenodes_that_were_not_active() {
    let standby = Behaviour::Standby("");
    let scene = scene(&[Behaviour::Mute, Behaviour::Mute, standby]);
    for ms in [100, 200, 300, 400] {
        let (world, client, nodes) = (scene.world.handle(), scene.client, scene.nodes.clone());
        scene.world.at(Duration::from_millis(ms), move |_| {
            for node in &nodes[..2] {
                world.reset_connections(client, *node);
            }
        });
    }
    let promoted = scene.fakes[2].clone();
    let promotion = Duration::from_millis(1_000);
    scene
        .world
        .at(promotion, move |_| promoted.set(Behaviour::Active));
    let dfs = scene.dfs.clone();
    let delete = async move { dfs.delete("/small", true).await };
    let deleted = scene.world.block_on(scene.client, delete);
    assert!(deleted.expect("nn3 is active"));
}

#[test]
fn a_slow_active_is_waited_for_while_no_other_is_active() {
    let scene = scene(&[Behaviour::Active, Behaviour::Standby("nn1")]);
    scene.succeeds_within(20);
    scene.world.pause(scene.nodes[0]);
    let (world, node) = (scene.world.handle(), scene.nodes[0]);
    scene
        .world
        .at(Duration::from_millis(3_000), move |_| world.resume(node));
    let (outcome, took) = scene.mkdirs();
    assert!(outcome.expect("the slow one answers"));
    assert!((2_900..3_300).contains(&took), "took {took} ms");
    assert!(
        scene.fakes[1].calls.borrow().is_empty(),
        "a standby is asked for its state only"
    );
}

#[test]
fn a_lost_connection_sends_the_call_to_the_other_at_once() {
    let scene = scene(&[Behaviour::Active, Behaviour::Standby("nn1")]);
    scene.succeeds_within(20);
    scene.fakes[0].set(Behaviour::Standby("nn2"));
    scene.fakes[1].set(Behaviour::Active);
    scene.world.reset_connections(scene.client, scene.nodes[0]);
    scene.succeeds_within(20);
}

#[test]
fn both_standby_is_told_when_the_window_closes() {
    let scene = scene(&[Behaviour::Standby(""), Behaviour::Standby("")]);
    let (outcome, took) = scene.mkdirs();
    assert_eq!(
        outcome.expect_err("nobody is active").class(),
        Some(FaultClass::Standby)
    );
    assert!((14_000..=15_100).contains(&took), "gave up after {took} ms");
    let asked: usize = scene
        .fakes
        .iter()
        .map(|fake| fake.calls.borrow().len())
        .sum();
    assert!((20..200).contains(&asked), "asked {asked} times");
}

#[test]
fn the_last_fault_is_told_when_the_window_closes_in_silence() {
    for namenodes in [1, 2] {
        let behaviours = [
            Behaviour::Failing(FaultClass::JournalUnavailable),
            Behaviour::Standby("nn1"),
        ];
        let scene = scene(&behaviours[..namenodes]);
        let mute = scene.fakes[0].clone();
        scene
            .world
            .at(Duration::from_secs(5), move |_| mute.set(Behaviour::Mute));
        let (outcome, took) = scene.mkdirs();
        let error = outcome.expect_err("no majority of JournalNodes");
        assert_eq!(error.class(), Some(FaultClass::JournalUnavailable));
        assert_eq!(error.to_string(), "jn2 and jn3 do not answer");
        // The silent NameNode gets one more second to show that it is still alive.
        assert!((14_900..=16_100).contains(&took), "gave up after {took} ms");
    }
}

/// Some calls, such as deleting a very large tree, take minutes. The client waits for as long as
/// the NameNode is responsive, but no longer.
#[test]
fn a_long_call_is_waited_for_while_its_namenode_is_active() {
    for other in [None, Some(Behaviour::Standby("nn1")), Some(Behaviour::Mute)] {
        let behaviours = [Some(Behaviour::Slow(400_000)), other];
        let scene = scene(&behaviours.into_iter().flatten().collect::<Vec<_>>());
        scene.succeeds_within(400_100);
        assert_eq!(scene.fakes[0].calls.borrow().len(), 1);

        let (world, node) = (scene.world.handle(), scene.nodes[0]);
        scene
            .world
            .at(Duration::from_secs(100), move |_| world.pause(node));
        let (outcome, took) = scene.mkdirs();
        outcome.expect_err("its NameNode was stopped");
        assert!(
            (100_000..=103_000).contains(&took),
            "gave up after {took} ms"
        );
    }
}

#[test]
fn when_nobody_can_be_reached_each_is_named() {
    let scene = scene(&[Behaviour::Active, Behaviour::Active]);
    for node in &scene.nodes {
        scene.world.crash(*node, Crash::Process);
    }
    let error = scene.mkdirs().0.expect_err("all are dead").to_string();
    for part in [
        "nn1 at 10.0.1.1:8020",
        "nn2 at 10.0.1.2:8020",
        "nn1: ",
        "nn2: ",
    ] {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_closed_client_leaves_no_connection_behind() {
    let scene = scene(&[Behaviour::Standby("nn2"), Behaviour::Active]);
    scene.succeeds_within(20);
    assert_eq!(scene.fakes[1].connections.get(), 1);
    scene.dfs.disconnect();
    scene.world.run_for(Duration::from_millis(50));
    let left: Vec<usize> = scene
        .fakes
        .iter()
        .map(|fake| fake.connections.get())
        .collect();
    assert_eq!(left, [0, 0]);
    // The client is still usable.
    scene.succeeds_within(20);
}

#[test]
fn a_dropped_client_leaves_no_connection_behind() {
    let Scene {
        world,
        fakes,
        dfs,
        client,
        ..
    } = scene(&[Behaviour::Active]);
    let using = dfs.clone();
    let made = world.block_on(client, async move { using.mkdirs("/a", 0o755, true).await });
    assert!(made.expect("it is active"));
    assert_eq!(fakes[0].connections.get(), 1);
    drop(dfs);
    world.run_for(Duration::from_millis(50));
    assert_eq!(fakes[0].connections.get(), 0);
}

/// Otherwise, reads from standbys would wait for a transaction that no longer exists.
#[test]
fn a_client_forgets_transactions_that_a_restored_namenode_never_had() {
    let scene = scene(&[Behaviour::Active]);
    for txid in [TxId(900), TxId(40)] {
        scene.fakes[0].txid.set(txid);
        scene.mkdirs().0.expect("a NameNode is active");
        assert_eq!(scene.dfs.seen_txid(), txid);
    }
}
