//! Runs three JournalNodes with the real driver and store in the simulator.
#![allow(unreachable_pub, reason = "modules of one test binary")]

mod election;
mod namenode;

use hadal_journalnode::{EXIT_DISK_FAILED, JournalnodeConfig, RunError};
use hadal_proto::FaultClass;
use hadal_proto::qjournal::{Call, Response, Standing};
use hadal_qjournal::reader::Until;
use hadal_qjournal::writer::ClaimError;
use hadal_types::{Role, TxId};
use namenode::{Namenode, info};
use sim::{Crash, DiskFault, NodeId, NodeSpec, SimEnv, Status, TaskFuture, World};
use std::future::{Future, pending};
use std::net::SocketAddr;
use std::time::Duration;
use test_support::effort;

struct Cluster {
    world: World,
    journalnodes: Vec<NodeId>,
    namenode: NodeId,
    addresses: Vec<(String, SocketAddr)>,
}

fn addresses() -> Vec<(String, SocketAddr)> {
    (0..3)
        .map(|jn| {
            (
                format!("jn{jn}"),
                SocketAddr::from(([10, 0, 0, jn + 1], 8485)),
            )
        })
        .collect()
}

fn journalnode(env: SimEnv, jn: usize) -> TaskFuture {
    let mut peers = addresses();
    let (name, _) = peers.remove(jn);
    let peers = peers.into_iter().map(|(name, at)| (name, at.into()));
    let mut config = JournalnodeConfig::new(name, "/data".into(), peers.collect());
    config.lease_ttl_ms = election::TTL;
    sim::daemons::journalnode(env, config)
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let world = World::new(seed);
        let mut journalnodes = Vec::new();
        for (jn, (name, address)) in addresses().into_iter().enumerate() {
            let start = move |env| journalnode(env, jn);
            journalnodes.push(world.add_node(&name, Role::Journalnode, address, start));
        }
        let address = SocketAddr::from(([10, 0, 1, 1], 8020));
        let namenode = world.add_node("nn1", Role::Namenode, address, |_| Box::pin(pending()));
        Self {
            world,
            journalnodes,
            namenode,
            addresses: addresses(),
        }
    }

    fn formatted(seed: u64) -> Self {
        let cluster = Self::new(seed);
        cluster.run(seed, |mut nn| async move {
            for jn in 0..3 {
                let call = Call::Format {
                    info: info(),
                    initial: true,
                    force: false,
                };
                nn.call(jn, call).await.expect("the format should succeed");
            }
        });
        cluster
    }

    /// Runs a scenario on the NameNode's machine.
    fn run<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        seed: u64,
        scenario: impl FnOnce(Namenode) -> F + 'static,
    ) -> T {
        let env = self.world.env_of(self.namenode);
        let addresses = self.addresses.clone();
        self.world.block_on(self.namenode, async move {
            scenario(Namenode::new(env, addresses, seed).await).await
        })
    }

    fn restart(&self, jn: usize, crash: Crash) {
        self.world.crash(self.journalnodes[jn], crash);
        self.world.restart(self.journalnodes[jn]);
    }
}

async fn claim_and_verify(nn: &mut Namenode) -> u64 {
    try_claim_and_verify(nn).await.expect("no claim succeeded")
}

async fn try_claim_and_verify(nn: &mut Namenode) -> Result<u64, ClaimError> {
    // Retry, because the first claim can fail. A node that has just started must hear from its
    // peers before it votes. Also, a node that promised an epoch to a dead writer only accepts a
    // higher epoch.
    let mut claimed = nn.claim().await;
    for _ in 0..2 {
        if claimed.is_err() {
            claimed = nn.claim().await;
        }
    }
    let end = claimed?;
    let (ops, _) = nn
        .read(Until::End(end))
        .await
        .expect("the log should be readable");
    for (n, op) in ops.iter().enumerate() {
        let expected = format!("edit {} ", n + 1);
        assert!(
            op.starts_with(expected.as_bytes()),
            "edit {} has the wrong content",
            n + 1
        );
    }
    assert_eq!(ops.len() as u64, end.txid.0);
    Ok(end.txid.0)
}

/// Writes two segments, drops the writer, and cuts power to every JournalNode.
#[test]
fn writes_survive_power_failures() {
    for seed in 1..=effort::count(2, 8) {
        let cluster = Cluster::formatted(seed);
        cluster.run(seed, |mut nn| async move {
            assert_eq!(claim_and_verify(&mut nn).await, 0);
            assert!(nn.begin().await);
            assert!(nn.write(3).await && nn.roll().await && nn.write(5).await);
        });
        for jn in 0..3 {
            cluster.restart(jn, Crash::Power);
        }
        cluster.run(seed + 100, |mut nn| async move {
            assert_eq!(claim_and_verify(&mut nn).await, 8);
            assert!(nn.begin().await && nn.write(2).await && nn.roll().await);
            let (ops, end) = nn.read(Until::Committed).await.unwrap();
            assert_eq!((ops.len(), end.txid), (10, TxId(10)));
        });
    }
}

/// If only one of the two running nodes has some edits, recovery copies them to the other.
#[test]
fn recovery_copies_from_a_peer() {
    for seed in 1..=effort::count(2, 8) {
        let cluster = Cluster::formatted(seed);
        cluster.run(seed, |mut nn| async move {
            claim_and_verify(&mut nn).await;
            assert!(nn.begin().await && nn.write(3).await);
        });
        // The first writer is gone. The next one loses JN0 in the middle of a segment.
        let world = cluster.world.handle();
        let jns = cluster.journalnodes.clone();
        cluster.run(seed + 1, move |mut nn| async move {
            assert_eq!(claim_and_verify(&mut nn).await, 3);
            assert!(nn.begin().await && nn.write(2).await);
            world.crash(jns[0], Crash::Power);
            assert!(nn.write(40).await && nn.write(2).await);
            world.crash(jns[2], Crash::Process);
            world.restart(jns[0]);
        });
        cluster.run(seed + 2, |mut nn| async move {
            assert_eq!(claim_and_verify(&mut nn).await, 47);
            assert!(nn.begin().await && nn.write(1).await);
            let call = Call::GetManifest {
                from: TxId(1),
                in_progress: false,
            };
            let Ok(Response::Manifest { manifest }) = nn.call(0, call).await else {
                panic!("expected a manifest");
            };
            assert_eq!(
                manifest.segments.last().unwrap().last,
                TxId(47),
                "JN0 should have fetched the segment"
            );
        });
    }
}

/// Guarantee: a JournalNode that restarts in the middle of a segment resumes writing to it.
#[test]
fn restarted_node_catches_up_within_the_segment() {
    let cluster = Cluster::formatted(3);
    let world = cluster.world.handle();
    let jns = cluster.journalnodes.clone();
    cluster.run(3, move |mut nn| async move {
        claim_and_verify(&mut nn).await;
        assert!(nn.begin().await);
        for jn in [0, 1, 2, 1, 0] {
            assert!(nn.write(3).await);
            world.crash(jns[jn], Crash::Power);
            assert!(nn.write(3).await);
            world.restart(jns[jn]);
            assert!(nn.write(3).await);
        }
        assert!(nn.roll().await);
        let (ops, _) = nn.read(Until::Committed).await.unwrap();
        assert_eq!(ops.len(), 45);
    });
}

/// Guarantee: only one process serves a data directory.
#[test]
fn second_process_cannot_open_the_directory() {
    let cluster = Cluster::formatted(1);
    let mut spec = NodeSpec::new(
        "jn9",
        Role::Journalnode,
        SocketAddr::from(([10, 0, 0, 9], 1)),
    );
    spec.machine_of = Some(cluster.journalnodes[0]);
    let second = cluster
        .world
        .add_node_with(&spec, |env| journalnode(env, 0));
    cluster.world.run_for(Duration::from_secs(5));
    match cluster.world.status(second) {
        Status::Exited { reason, .. } => assert!(reason.contains("in use"), "{reason}"),
        other => panic!("{other:?}"),
    }
    cluster.world.crash(cluster.journalnodes[0], Crash::Process);
    cluster.world.restart(second);
    cluster.world.run_for(Duration::from_secs(5));
    assert!(
        cluster.world.is_up(second),
        "the directory should be free after the first process exits"
    );
}

/// The errors identify unformatted nodes and nodes from another namespace.
#[test]
fn unformatted_and_foreign_nodes_return_specific_errors() {
    let cluster = Cluster::new(5);
    cluster.run(5, |mut nn| async move {
        let fault = nn.claim().await.unwrap_err();
        assert!(fault.to_string().contains("not formatted"), "{fault}");
        for jn in 0..2 {
            let mut info = info();
            info.namespace_id += jn as u64;
            let call = Call::Format {
                info,
                initial: true,
                force: false,
            };
            nn.call(jn, call).await.unwrap();
        }
        let fault = nn
            .call(
                1,
                Call::CommitMark {
                    epoch: hadal_types::Epoch(1),
                    mark: Default::default(),
                },
            )
            .await;
        assert_eq!(fault.unwrap_err().class, FaultClass::IdentityMismatch);
    });
}

/// Injects an error or a power failure at each of a JournalNode's disk operations in turn. After an
/// error, the node exits with the dedicated exit code and the others continue. No acknowledged
/// edits are missing after a restart.
#[test]
fn acked_edits_survive_a_failure_of_any_disk_operation() {
    let count = {
        let cluster = Cluster::formatted(11);
        let disk = cluster.world.disk_of(cluster.journalnodes[1]);
        let before = disk.operations();
        cluster.run(11, workload);
        disk.operations() - before
    };
    assert!(
        count > 20,
        "the workload performed only {count} disk operations"
    );
    let mut stopped = 0;
    let faults = [
        DiskFault::Eio,
        DiskFault::FullEvenIfReserved,
        DiskFault::CrashDuring(Crash::Power),
    ];
    for k in 0..count {
        for fault in effort::sample(1, k, faults) {
            let cluster = Cluster::formatted(11);
            let jn1 = cluster.journalnodes[1];
            let disk = cluster.world.disk_of(jn1);
            disk.fail_op(disk.operations() + k, fault);
            cluster.run(11, workload);
            // Background work, such as preparing the next segment's file, may still be running and
            // fail after the workload ends.
            cluster.world.run_for(Duration::from_secs(1));
            let status = cluster.world.status(jn1);
            match &status {
                Status::Exited { code, .. } => {
                    assert_eq!(*code, EXIT_DISK_FAILED, "{fault:?} {k}: {status:?}");
                    stopped += 1;
                }
                Status::Up | Status::Down => {}
                Status::Paused => panic!("the node should not be paused"),
            }
            let disk = cluster.world.disk_of(jn1);
            disk.cancel_planned_faults();
            cluster.world.restart(jn1);
            // Crash another node, so that the quorum has to include the node whose disk failed.
            cluster.world.crash(cluster.journalnodes[2], Crash::Power);
            if let Err(error) = cluster.run(12, recover_workload) {
                // Only a torn record may make the recovery wait for the third node.
                let error = error.to_string();
                let is_torn = error.contains("jn1: edit ") && error.contains("is torn or corrupt");
                assert!(is_torn && fault != DiskFault::Eio, "{fault:?} {k}: {error}");
                cluster.world.restart(cluster.journalnodes[2]);
                cluster.run(13, recover_workload).unwrap();
            }
        }
    }
    assert!(
        stopped > effort::floor(10),
        "only {stopped} runs stopped the node"
    );
}

async fn workload(mut nn: Namenode) {
    claim_and_verify(&mut nn).await;
    assert!(nn.begin().await && nn.write(3).await && nn.roll().await && nn.write(3).await);
}

async fn recover_workload(mut nn: Namenode) -> Result<(), ClaimError> {
    assert_eq!(try_claim_and_verify(&mut nn).await?, 6);
    assert!(nn.begin().await && nn.write(1).await);
    Ok(())
}

/// Guarantee: the journal recovers if a power failure tears the same write on every node.
#[test]
fn torn_tails_on_every_node_are_cut_off() {
    let cluster = Cluster::formatted(14);
    cluster.run(14, |mut nn| async move {
        claim_and_verify(&mut nn).await;
        assert!(nn.begin().await && nn.write(6).await);
        // Let the third node catch up.
        nn.pause(5_000).await;
    });
    let path = std::path::Path::new("/data/edits/edits_inprogress_00000000000000000001");
    for &node in &cluster.journalnodes {
        cluster.world.crash(node, Crash::Power);
        let disk = cluster.world.disk_of(node);
        let bytes = disk.peek(path).expect("the node should have the segment");
        let last_byte = bytes.iter().rposition(|it| *it != 0).unwrap() as u64;
        assert!(disk.flip_bit(path, 8 * (last_byte + 8)));
    }
    cluster.world.restart(cluster.journalnodes[0]);
    cluster.world.restart(cluster.journalnodes[1]);
    let error = cluster.run(15, recover_workload).unwrap_err().to_string();
    assert_eq!(error.matches("edit 7 is torn").count(), 2, "{error}");

    cluster.world.restart(cluster.journalnodes[2]);
    cluster.run(16, recover_workload).unwrap();
    for jn in 0..3 {
        cluster.restart(jn, Crash::Power);
    }
    let end = cluster.run(17, |mut nn| async move { claim_and_verify(&mut nn).await });
    assert_eq!(end, 7);
}

/// A node restored from an old disk image comes back as a learner.
#[test]
fn node_restored_from_old_disk_image_is_a_learner() {
    let cluster = Cluster::formatted(21);
    let jn2 = cluster.journalnodes[2];
    let image = cluster.world.disk_of(jn2).image();
    cluster.run(21, workload);
    cluster.world.run_for(Duration::from_secs(3));
    cluster.world.crash(jn2, Crash::Process);
    cluster.world.disk_of(jn2).put_back(&image);
    cluster.world.restart(jn2);
    cluster.world.run_for(Duration::from_secs(5));
    cluster.run(22, |mut nn| async move {
        let Ok(Response::State { state }) = nn.call(2, Call::GetState).await else {
            panic!("expected the node's state");
        };
        assert_eq!(state.standing, Standing::Learner);
        assert_eq!(claim_and_verify(&mut nn).await, 6);
    });
}

#[test]
fn corrupt_promises_file_prevents_startup() {
    let cluster = Cluster::formatted(31);
    let jn0 = cluster.journalnodes[0];
    cluster.world.crash(jn0, Crash::Process);
    let disk = cluster.world.disk_of(jn0);
    let path = std::path::Path::new("/data/promises");
    for bit in [2000, 4096 * 8 + 2000] {
        assert!(disk.flip_bit(path, bit));
    }
    cluster.world.restart(jn0);
    cluster.world.run_for(Duration::from_secs(2));
    match cluster.world.status(jn0) {
        Status::Exited { code: 1, reason } => assert!(reason.contains("is corrupt"), "{reason}"),
        other => panic!("{other:?}"),
    }
    let error = RunError::PromisesMissing {
        dir: "/data".into(),
    };
    assert!(error.to_string().contains("learner"));
}

/// A JournalNode fetches and persists the segments that were finalized while it was down.
#[test]
fn missed_segments_are_copied() {
    let cluster = Cluster::formatted(41);
    let world = cluster.world.handle();
    let jn2 = cluster.journalnodes[2];
    cluster.run(41, move |mut nn| async move {
        claim_and_verify(&mut nn).await;
        assert!(nn.begin().await && nn.write(2).await);
        world.crash(jn2, Crash::Power);
        for _ in 0..4 {
            assert!(nn.write(30).await && nn.roll().await);
        }
        world.restart(jn2);
    });
    cluster.world.run_for(Duration::from_secs(60));
    cluster.restart(2, Crash::Power);
    cluster.world.run_for(Duration::from_secs(10));
    cluster.run(42, |mut nn| async move {
        let mut ends = Vec::new();
        for jn in [0, 2] {
            let call = Call::GetManifest {
                from: TxId(1),
                in_progress: false,
            };
            let Ok(Response::Manifest { manifest }) = nn.call(jn, call).await else {
                panic!("expected a manifest");
            };
            assert!(manifest.damaged.is_empty());
            let end = |s: &hadal_proto::qjournal::SegmentState| (s.first, s.last, s.digest_end);
            ends.push(manifest.segments.iter().map(end).collect::<Vec<_>>());
        }
        assert_eq!(ends[0].len(), 4);
        assert_eq!(ends[0], ends[1]);
    });
}

/// A JournalNode with an empty disk is formatted and refilled by its peers and the writer, and then
/// votes again. After that, the cluster survives the loss of another node.
#[test]
fn wiped_journalnode_votes_again() {
    for seed in 51..51 + effort::count(1, 4) {
        let cluster = Cluster::new(seed);
        let empty = cluster.world.disk_of(cluster.journalnodes[2]).image();
        cluster.run(seed, |mut nn| async move {
            for jn in 0..3 {
                let call = Call::Format {
                    info: info(),
                    initial: true,
                    force: false,
                };
                nn.call(jn, call).await.expect("the format should succeed");
            }
        });
        let world = cluster.world.handle();
        let disk = cluster.world.disk_of(cluster.journalnodes[2]);
        let jns = cluster.journalnodes.clone();
        cluster.run(seed, move |mut nn| async move {
            claim_and_verify(&mut nn).await;
            assert!(nn.begin().await && nn.write(3).await && nn.roll().await);
            assert!(nn.write(3).await);
            world.crash(jns[2], Crash::Power);
            disk.put_back(&empty);
            world.restart(jns[2]);
            let mut voter = false;
            for _ in 0..200 {
                assert!(
                    nn.write(1).await,
                    "two voters should be enough in the meantime"
                );
                nn.pause(250).await;
                if let Ok(Response::State { state }) = nn.call(2, Call::GetState).await {
                    voter = state.standing == Standing::Voter;
                }
                if voter {
                    break;
                }
            }
            assert!(
                voter,
                "the wiped node should vote again: {:?}",
                nn.writer.lags()
            );
            world.crash(jns[0], Crash::Power);
            assert!(
                nn.write(2).await,
                "the wiped node should count toward the quorum"
            );
        });
        cluster.run(seed + 100, |mut nn| async move {
            assert!(claim_and_verify(&mut nn).await >= 9);
            assert!(nn.begin().await && nn.write(1).await);
        });
    }
}
