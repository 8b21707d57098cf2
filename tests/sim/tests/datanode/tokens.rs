//! Tests for access control on a DataNode. Clients need a block token signed by a NameNode, and
//! internal operations are authorized by role alone.

use super::scene::{Plan, Scene, block, content};
use hadal_proto::client::BlockToken;
use hadal_proto::datanode::{Action, BlockKey};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{BlockChecksumKind, Request, WriteStage};
use hadal_proto::{Fault, FaultClass};
use hadal_token::{Access, Signer};
use hadal_types::{BlockId, BlockPoolId, DatanodeUuid, GenerationStamp, Role, Tick};
use sim::{Crash, logged};
use std::time::Duration;

const NOW: Tick = Tick(0);
const LIFE_MS: u64 = 3_600_000;
/// The length of block 1, which is stored on the first DataNode.
const LENGTH: u64 = 5_000;

const fn write(stamp: u64) -> Access {
    Access::Write(GenerationStamp(stamp))
}

fn signer(seed: u64) -> Signer {
    let mut last = seed << 32;
    Signer::new(NOW, LIFE_MS, move || {
        last += 1;
        last
    })
}

fn pool() -> BlockPoolId {
    BlockPoolId("BP-test".into())
}

type Operation = fn(&Scene) -> Result<(), Fault>;

/// Every operation available to clients, with the access that its token must grant. All of them
/// target block 1.
const CLIENT_OPERATIONS: [(&str, Access, Operation); 9] = [
    ("read", Access::Read, |scene| {
        scene.open_reader(0, 1).map(drop)
    }),
    ("visible length", Access::Read, |scene| {
        call(scene, |token| Request::GetVisibleLength {
            pool: pool(),
            block: block(1, 1, LENGTH),
            token,
        })
    }),
    ("checksum", Access::Read, |scene| {
        call(scene, |token| Request::GetBlockChecksum {
            pool: pool(),
            block: block(1, 1, LENGTH),
            kind: BlockChecksumKind::Md5OfCrcs,
            token,
        })
    }),
    ("local file", Access::Read, |scene| {
        call(scene, |token| Request::OpenLocal {
            pool: pool(),
            block: block(1, 1, LENGTH),
            token,
        })
    }),
    ("chunk size", write(0), |scene| {
        call(scene, |token| Request::GetChunkSize {
            pool: pool(),
            block: block(1, 1, LENGTH),
            token,
        })
    }),
    ("pipeline transfer", write(0), |scene| {
        scene.copy(0, block(1, 1, LENGTH), 1).map(drop)
    }),
    ("create", write(1), |scene| {
        let stage = WriteStage::Create;
        scene.open(block(1, 1, 0), stage, &[2]).map(drop)
    }),
    ("close recovery", write(2), |scene| {
        let (old, length) = (GenerationStamp(1), LENGTH);
        let stage = WriteStage::CloseRecovery { old, length };
        scene.open(block(1, 2, LENGTH), stage, &[0]).map(drop)
    }),
    ("append", write(3), |scene| {
        let old = GenerationStamp(2);
        let stage = WriteStage::Append { old };
        scene.open(block(1, 3, LENGTH), stage, &[0]).map(drop)
    }),
];

/// Operations that are restricted to a single role, regardless of the token.
const INTERNAL_OPERATIONS: [(&str, Role, Operation); 8] = [
    ("start of replica recovery", Role::Datanode, |scene| {
        let request = Request::InitReplicaRecovery {
            pool: pool(),
            block: block(1, 1, LENGTH),
            recovery_id: GenerationStamp(9),
            source: None,
            accepts_damage: true,
            expects_all_disks: false,
        };
        scene.call(0, request).map(drop)
    }),
    ("read of a patch", Role::Datanode, |scene| {
        let request = Request::ReadPatch {
            pool: pool(),
            id: block(1, 1, 0).id,
            recovery_id: GenerationStamp(9),
            start: 0,
            end: 512,
        };
        scene.call(0, request).map(drop)
    }),
    ("patch", Role::Datanode, |scene| {
        let request = Request::PatchReplica {
            pool: pool(),
            id: block(1, 1, 0).id,
            recovery_id: GenerationStamp(9),
            source: scene.target(1),
            start: 0,
            end: 512,
        };
        scene.call(0, request).map(drop)
    }),
    ("end of replica recovery", Role::Datanode, |scene| {
        let request = Request::UpdateReplica {
            pool: pool(),
            block: block(1, 1, LENGTH),
            recovery_id: GenerationStamp(9),
            new_length: 0,
            upgrade: None,
        };
        scene.call(0, request).map(drop)
    }),
    ("copy", Role::Datanode, |scene| {
        scene.open(block(1, 2, 0), WriteStage::Copy, &[0]).map(drop)
    }),
    ("pipeline transfer", Role::Datanode, |scene| {
        let stage = WriteStage::TransferRbw;
        scene.open(block(1, 2, 0), stage, &[0]).map(drop)
    }),
    ("balancer transfer", Role::Datanode, |scene| {
        let delete_hint = DatanodeUuid(0);
        let stage = WriteStage::Replace { delete_hint };
        scene.open(block(1, 2, 0), stage, &[0]).map(drop)
    }),
    ("balancer command", Role::Admin, |scene| {
        let request = Request::ReplaceBlock {
            pool: pool(),
            block: block(1, 1, LENGTH),
            target: scene.target(1),
            delete_hint: DatanodeUuid(0),
        };
        scene.call(0, request).map(drop)
    }),
];

fn call(scene: &Scene, request: impl FnOnce(BlockToken) -> Request) -> Result<(), Fault> {
    let token = scene.token.borrow().clone();
    scene.call(0, request(token)).map(drop)
}

/// Attempts an operation that must be denied. The log must record the denial and name the caller.
#[track_caller]
fn denied(scene: &Scene, operation: &str, attempt: Operation) -> Fault {
    let (outcome, log) = logged(|| attempt(scene));
    let fault = outcome.expect_err(operation);
    let caller = scene.world.name(scene.client);
    let mut lines = log.lines();
    let is_reported = lines.any(|line| line.contains("rejected") && line.contains(&caller));
    assert!(
        is_reported,
        "the log should record that {caller} was denied {operation}: {log}"
    );
    fault
}

/// Switches the client to a certificate with `role` for all subsequent requests.
fn switch_role(scene: &mut Scene, role: Role) {
    scene.client = scene.world.add_caller(&format!("a-{role}"), role);
}

/// Returns a token that lets Alice create block 1 on the given DataNodes and write it with
/// generation stamp `stamp`.
fn create_token(signer: &Signer, stamp: u64, datanodes: &[&str]) -> BlockToken {
    let new = (BlockId(1), GenerationStamp(stamp));
    signer.sign_new(NOW, "alice", new, datanodes.iter().copied())
}

/// Creates three DataNodes that require tokens and know `keys`, then uses `token` to write block 1
/// to the first of them.
fn scene(keys: Vec<BlockKey>, token: &BlockToken) -> Scene {
    let scene = Scene::new(&Plan {
        block_tokens: true,
        ..Plan::new(3)
    });
    let namenode = &scene.namenodes[0];
    *namenode.keys.borrow_mut() = keys;
    scene.until("all DataNodes have registered and reported", |scene| {
        let namenode = &scene.namenodes[0];
        (1..=3).all(|n| namenode.count(&format!("dn{n}"), "BlockReport") > 0)
    });
    *scene.token.borrow_mut() = token.clone();
    scene.put(block(1, 1, 0), &content(1, LENGTH as usize), &[0]);
    scene
}

/// Guarantee: without the right token, a client cannot read a block's data or checksum, or change
/// anything.
///
/// With a valid token, every operation is authorized.
#[test]
fn every_operation_requires_valid_token() {
    let (namenode, expired_signer, unknown_signer) = (signer(1), signer(2), signer(3));
    let sign = |signer: &Signer, user, id, access| signer.sign(NOW, user, BlockId(id), access);
    let valid_token = create_token(&namenode, 1, &["dn1", "dn3"]);
    let read_token = sign(&namenode, "alice", 1, Access::Read);
    let mut forged = valid_token.bytes.to_vec();
    *forged.last_mut().expect("the token is not empty") ^= 1;
    let forged = BlockToken {
        bytes: forged.into(),
    };
    // Each entry holds the expected reason for the denial, the token, and the access that the token
    // still grants.
    let invalid_tokens = [
        ("is missing", BlockToken::default(), None),
        ("is for blk_2", sign(&namenode, "alice", 2, write(3)), None),
        ("expired", sign(&expired_signer, "alice", 1, write(3)), None),
        (
            "unknown key",
            sign(&unknown_signer, "alice", 1, write(3)),
            None,
        ),
        ("is forged", forged, None),
        ("is read-only", read_token.clone(), Some(Access::Read)),
        (
            "is only valid for generation stamps up to 0",
            sign(&namenode, "alice", 1, Access::ReadWrite(GenerationStamp(0))),
            Some(Access::ReadWrite(GenerationStamp(0))),
        ),
        ("is write-only", valid_token.clone(), Some(write(3))),
    ];
    let expired = expired_signer.keys(NOW).into_iter();
    let expired = expired.map(|key| BlockKey { left_ms: 0, ..key });
    let mut keys = namenode.keys(NOW);
    keys.extend(expired);

    let scene = scene(keys, &valid_token);
    let before = scene.replicas(0);
    for (reason, token, allowed) in invalid_tokens {
        *scene.token.borrow_mut() = token;
        let operations = CLIENT_OPERATIONS.into_iter();
        let is_allowed = |needed| allowed.is_some_and(|it| it.includes(needed));
        for (operation, _, attempt) in operations.filter(|(_, needed, _)| !is_allowed(*needed)) {
            let fault = denied(&scene, operation, attempt);
            assert_eq!(
                fault.class,
                FaultClass::InvalidToken,
                "{operation}: {fault}"
            );
            for part in ["blk_1", reason] {
                assert!(fault.message.contains(part), "{operation}: {fault}");
            }
        }
    }
    // No single token fits every operation, because they use different generation stamps.
    for (operation, access, attempt) in CLIENT_OPERATIONS {
        *scene.token.borrow_mut() = sign(&namenode, "bob", 1, access);
        let fault = denied(&scene, operation, attempt);
        assert_eq!(fault.class, FaultClass::InvalidToken, "{operation}");
        assert!(fault.message.contains("is for user bob"), "{fault}");
    }
    assert_eq!(scene.replicas(0), before);
    assert!(scene.replicas(1).is_empty() && scene.replicas(2).is_empty());

    for (operation, access, attempt) in CLIENT_OPERATIONS {
        *scene.token.borrow_mut() = match access {
            Access::Read | Access::ReadPrefix(_) | Access::ReadSnapshot(_) => read_token.clone(),
            Access::Write(stamp) | Access::ReadWrite(stamp) => {
                create_token(&namenode, stamp.0.max(1), &["dn1", "dn3"])
            }
        };
        let denied = |fault: &Fault| fault.class == FaultClass::InvalidToken;
        assert_eq!(attempt(&scene).err().filter(denied), None, "{operation}");
    }
}

/// Daemons and operators need a block token too, just as users do. A certificate alone grants no
/// access.
#[test]
fn certificate_without_token_grants_no_block_access() {
    let namenode = signer(1);
    let valid_token = create_token(&namenode, 1, &["dn1"]);
    let mut scene = scene(namenode.keys(NOW), &valid_token);
    let before = scene.replicas(0);
    *scene.token.borrow_mut() = BlockToken::default();
    for role in Role::ALL {
        switch_role(&mut scene, role);
        for (operation, _, attempt) in CLIENT_OPERATIONS {
            let fault = denied(&scene, operation, attempt);
            // A JournalNode is not allowed to talk to a DataNode at all.
            let is_denied = fault.class == FaultClass::InvalidToken || role == Role::Journalnode;
            assert!(is_denied, "{role} should be denied {operation}: {fault}");
        }
    }
    assert_eq!(scene.replicas(0), before);
    assert!(scene.replicas(1).is_empty() && scene.replicas(2).is_empty());
}

/// Guarantee: a client that has closed a file cannot change its replicas with the old token. The
/// client can add replicas only within two minutes, and only on DataNodes that were chosen for the
/// block and never had one.
///
/// A writer still has its token after closing a file, even if it has since lost write permission.
/// That token cannot modify the replica, because the replica has already reached the highest
/// generation stamp that the token allows.
#[test]
fn used_token_cannot_modify_closed_replica() {
    let namenode = signer(1);
    let sign = |stamp| create_token(&namenode, stamp, &["dn1"]);
    let scene = scene(namenode.keys(NOW), &sign(1));
    let (length, all) = (LENGTH, content(1, 6_000));
    let attack = |closed_stamp| {
        *scene.token.borrow_mut() = sign(1);
        let replica_state = || {
            let replica = scene.replica(0, 1).expect("the replica should exist");
            (replica.block, replica.state)
        };
        let before = replica_state();
        for old in [0, 1].map(GenerationStamp) {
            let close = WriteStage::CloseRecovery { old, length };
            for stage in [
                WriteStage::Create,
                WriteStage::Append { old },
                WriteStage::AppendRecovery { old },
                WriteStage::StreamingRecovery { old, acked: 0 },
                WriteStage::StreamingRecovery { old, acked: length },
                close,
            ] {
                let opened = scene.open(block(1, 1, length), stage, &[0]);
                // Repeating a close is allowed and has no effect.
                let is_repeated = stage == close && closed_stamp == 1;
                assert!(opened.is_err() || is_repeated, "{stage:?}");
                assert_eq!(replica_state(), before, "{stage:?}");
            }
        }
    };
    attack(1);
    *scene.token.borrow_mut() = sign(2);
    let old = GenerationStamp(1);
    let writer = scene.open(block(1, 2, length), WriteStage::Append { old }, &[0]);
    let writer = writer.expect("pipeline setup should succeed");
    let written = scene.send(writer, &all, length as usize, FrameKind::Finish);
    drop(written.expect("finish the append"));
    attack(2);
    *scene.token.borrow_mut() = namenode.sign(NOW, "alice", BlockId(1), Access::Read);
    assert_eq!(scene.read(0, 1), Ok(all));
}

/// A used token cannot create an additional replica or recreate a deleted one. If it could, the
/// NameNode would be unable to tell which replica is correct.
#[test]
fn used_token_cannot_create_another_replica() {
    let namenode = signer(1);
    let token = create_token(&namenode, 1, &["dn1", "dn2"]);
    let scene = scene(namenode.keys(NOW), &token);
    let create = |datanode: usize| {
        let stage = WriteStage::Create;
        scene.open(block(1, 1, 0), stage, &[datanode])
    };
    let denied = |datanode, reason: &str| {
        let (outcome, log) = logged(|| create(datanode).map(drop));
        let fault = outcome.expect_err(reason);
        assert_eq!(fault.class, FaultClass::InvalidToken, "{fault}");
        assert!(fault.message.contains(reason), "{fault}");
        assert!(log.contains("rejected"), "{log}");
    };
    denied(2, "does not allow creating a replica on this DataNode");
    let delete = Action::Invalidate {
        blocks: vec![block(1, 1, LENGTH)],
    };
    scene.namenodes[0].queue_command("dn1", 1, 1, delete);
    scene.until("deleted", |scene| scene.replicas(0).is_empty());
    denied(0, "has already been used");
    let renew_keys = || {
        let now = Tick::from_ms(scene.world.now().as_millis() as u64);
        *scene.namenodes[0].keys.borrow_mut() = namenode.keys(now);
    };
    // After a restart, the DataNode no longer knows which replicas were created.
    scene.world.crash(scene.nodes[0], Crash::Process);
    renew_keys();
    scene.world.restart(scene.nodes[0]);
    scene.until("the DataNode registers again", |scene| {
        scene.namenodes[0].count("dn1", "Register") > 1
    });
    denied(0, "too old");
    scene.world.run_for(Duration::from_secs(300));
    renew_keys();
    let heartbeats = || scene.namenodes[0].count("dn2", "Heartbeat");
    let before = heartbeats();
    scene.until("dn2 learns the age of the key", |_| {
        heartbeats() > before + 1
    });
    denied(1, "too old");
    assert!((0..3).all(|datanode| scene.replicas(datanode).is_empty()));
}

/// Guarantee: operations reserved for DataNodes or operators are denied to everyone else.
#[test]
fn internal_operations_are_restricted_to_one_role() {
    let mut scene = Scene::ready(&Plan::new(2));
    scene.put(block(1, 1, 0), &content(1, LENGTH as usize), &[0]);
    let before = scene.replicas(0);
    for role in Role::ALL {
        switch_role(&mut scene, role);
        let operations = INTERNAL_OPERATIONS.into_iter();
        for (operation, _, attempt) in operations.filter(|(_, owner, _)| *owner != role) {
            let fault = denied(&scene, operation, attempt);
            // A JournalNode is not allowed to talk to a DataNode at all.
            let is_denied = fault.class == FaultClass::Forbidden || role == Role::Journalnode;
            assert!(is_denied, "{role} should be denied {operation}: {fault}");
        }
    }
    assert_eq!(scene.replicas(0), before);
    assert!(scene.replicas(1).is_empty());
}

/// If `replace-datanode-on-failure.min-replication` is set, the Java client retries a failed
/// pipeline setup with a new generation stamp.
#[test]
fn failed_setup_is_retried_with_new_generation_stamp() {
    let namenode = signer(1);
    let pipeline = ["dn1", "dn2", "dn3"];
    let scene = scene(namenode.keys(NOW), &create_token(&namenode, 1, &pipeline));
    let create = |stamp, nodes: &[usize]| {
        let token = namenode.sign_new(NOW, "alice", (BlockId(2), GenerationStamp(stamp)), pipeline);
        scene.token.replace(token);
        scene.open(block(2, stamp, 0), WriteStage::Create, nodes)
    };
    // The first attempt reached only one node.
    drop(create(1, &[0]).expect("pipeline setup should succeed"));
    let writer = create(2, &[0, 2]).expect("the second setup should succeed");
    let data = content(2, 1000);
    let writer = scene.send(writer, &data, 0, FrameKind::Flush);
    drop(writer.expect("the flush should be acknowledged"));
    // A replica that contains data is never replaced.
    let fault = create(3, &[0])
        .map(drop)
        .expect_err("replacing a replica that has data should be rejected");
    assert_eq!(fault.class, FaultClass::InvalidToken, "{fault}");
    for node in [0, 2] {
        let replica = scene.replica(node, 2).expect("the replica should exist");
        assert_eq!(replica.block, block(2, 2, 1000));
    }
}

/// A limit inside a chunk must not expose the rest of that chunk.
#[test]
fn token_for_a_prefix_exposes_nothing_beyond_it() {
    let namenode = signer(1);
    let scene = scene(namenode.keys(NOW), &create_token(&namenode, 1, &["dn1"]));
    for limit in [0, 1, 512, 700, 4_096, LENGTH - 1] {
        *scene.token.borrow_mut() =
            namenode.sign(NOW, "alice", BlockId(1), Access::ReadPrefix(limit));
        assert!(scene.read(0, 1).unwrap() == content(1, LENGTH as usize)[..limit as usize]);
        for (name, _, operation) in CLIENT_OPERATIONS {
            if matches!(name, "checksum" | "local file") {
                assert_eq!(operation(&scene).unwrap_err().class, FaultClass::Forbidden);
            }
        }
    }
}

/// Guarantee: the reader of a snapshot gets no file descriptor, which would show later appends.
#[test]
fn token_for_a_snapshot_allows_no_short_circuit_read() {
    let namenode = signer(1);
    let scene = scene(namenode.keys(NOW), &create_token(&namenode, 1, &["dn1"]));
    *scene.token.borrow_mut() =
        namenode.sign(NOW, "alice", BlockId(1), Access::ReadSnapshot(LENGTH));
    assert!(scene.read(0, 1).unwrap() == content(1, LENGTH as usize));
    for (name, access, operation) in CLIENT_OPERATIONS {
        let expected = match (name, access) {
            ("local file", _) => Err(FaultClass::Forbidden),
            (_, Access::Read) => Ok(()),
            _ => Err(FaultClass::InvalidToken),
        };
        assert_eq!(operation(&scene).map_err(|it| it.class), expected, "{name}");
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "local file")]
fn planted_loan_to_the_reader_of_a_snapshot_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::LendSnapshotReplicas]);
    token_for_a_snapshot_allows_no_short_circuit_read();
}
