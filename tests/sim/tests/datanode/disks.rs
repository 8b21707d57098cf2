//! Tests for disks that hang at startup, tie up buffers, or are added and removed at runtime.

use super::scene::{Plan, Scene, block, claim, content, pool_of};
use hadal_env::{Disk, Env, File, OpenOptions};
use hadal_proto::admin::{Request, Response};
use hadal_proto::datanode::{Action, RolledBack};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{self, WriteStage};
use hadal_types::{GenerationStamp, HaState, TxId};
use sim::{Crash, FaultRates, Hang, SimDisk};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// A scene whose DataNodes start with `/a` and `/b`.
struct Host {
    scene: Scene,
    dirs: Rc<RefCell<Vec<PathBuf>>>,
}

impl Host {
    fn start(plan: Plan) -> Self {
        let dirs = Rc::new(RefCell::new(vec!["/a".into(), "/b".into()]));
        let (configured, tune) = (Rc::clone(&dirs), plan.tune);
        let plan = Plan {
            dirs: 2,
            tune: Rc::new(move |config| {
                config.dirs.clone_from(&configured.borrow());
                config.disk_timeout_ms = 2_000;
                tune(config);
            }),
            ..plan
        };
        Self {
            scene: Scene::ready(&plan),
            dirs,
        }
    }

    fn disk(&self) -> SimDisk {
        self.scene.world.disk_of(self.scene.nodes[0])
    }

    fn configure(&self, dirs: &[&str]) {
        self.dirs.replace(dirs.iter().map(Into::into).collect());
    }

    fn reconfigure(&self, dirs: &[&str]) -> Result<(), String> {
        self.configure(dirs);
        self.scene
            .administer(0, Request::StartReconfiguration)
            .unwrap();
        self.wait(10);
        let status = self.scene.administer(0, Request::GetReconfiguration);
        let Ok(Response::Reconfiguration {
            latest: Some(mut task),
        }) = status
        else {
            panic!("{status:?}")
        };
        assert!(task.ended_ms.is_some());
        task.changes
            .pop()
            .and_then(|it| it.error)
            .map_or(Ok(()), Err)
    }

    fn wait(&self, seconds: u64) {
        self.scene.world.run_for(Duration::from_secs(seconds));
    }

    fn restart(&self) {
        self.scene.world.crash(self.scene.nodes[0], Crash::Power);
        self.scene.world.restart(self.scene.nodes[0]);
    }

    /// Writes four blocks, so that each of two volumes gets a small one and a large one.
    fn fill(&self) {
        (0..4).for_each(|id| self.scene.put(block(id + 1, 1, 0), &data(id), &[0]));
    }

    fn readable(&self) -> usize {
        (0..4)
            .filter(|id| self.scene.read(0, id + 1) == Ok(data(*id)))
            .count()
    }

    #[track_caller]
    fn assert_storages(&self, count: usize) {
        for namenode in &self.scene.namenodes {
            let storages = namenode.registration("dn1").unwrap().storages;
            assert!(
                storages.len() == count && storages.iter().all(|it| !it.failed),
                "{storages:?}"
            );
        }
    }

    fn erase(&self, path: &'static str) {
        let disk = self.disk();
        self.scene.world.block_on(self.scene.nodes[0], async move {
            disk.remove_file(path.as_ref()).await.unwrap()
        });
    }

    fn write(&self, path: &'static str, bytes: Vec<u8>) {
        let (env, path) = (
            self.scene.world.env_of(self.scene.nodes[0]),
            Path::new(path),
        );
        self.scene.world.block_on(self.scene.nodes[0], async move {
            env.disk()
                .create_dir_all(path.parent().unwrap())
                .await
                .unwrap();
            let file = env.disk().open(path, OpenOptions::create()).await.unwrap();
            let mut buf = env.disk().buf(bytes.len()).await;
            buf.as_mut()[..bytes.len()].copy_from_slice(&bytes);
            file.write_at(buf, 0..bytes.len(), 0).await.0.unwrap();
        });
    }

    /// Has nn2 take over in epoch 2 and then fall silent, while nn1 still claims epoch 1.
    fn depose_first_namenode(&self) {
        for claim in [claim(HaState::Active, 2, 8), claim(HaState::Standby, 0, 0)] {
            self.scene.namenodes[1].claim.replace(claim);
            self.wait(5);
        }
    }

    fn assert_first_namenode_is_ignored(&self) {
        self.scene.put(block(9, 1, 0), &data(0), &[0]);
        let blocks = vec![block(9, 1, 0)];
        self.scene.namenodes[0].queue_command("dn1", 1, 1, Action::Invalidate { blocks });
        self.wait(3);
        assert!(
            self.scene.replica(0, 9).is_some(),
            "a deposed NameNode was obeyed"
        );
    }
}

fn data(id: u64) -> Vec<u8> {
    content(id, if id < 2 { 1_000 } else { 34_000 })
}

/// Guarantee: a DataNode starts without a hung disk, and serves it once it responds.
#[test]
fn datanode_starts_no_matter_when_a_disk_hangs() {
    let host = Host::start(Plan::new(1));
    host.fill();
    let registrations = || host.scene.namenodes[0].count("dn1", "Register");
    for hang in [Hang::Everything, Hang::Writes, Hang::Reads] {
        for step in (0..).step_by(2) {
            host.restart();
            let (before, start) = (registrations(), host.disk().operations() + step);
            host.scene.until("the step is next", |_| {
                host.disk().operations() >= start || registrations() > before
            });
            if registrations() > before {
                break;
            }
            host.disk().hang("/b", hang);
            host.scene
                .until("the DataNode registers", |_| registrations() > before);
            assert!(host.scene.replicas(0).len() >= 2, "{hang:?} at {step}");
            host.disk().end_hangs();
            host.wait(2);
            host.assert_storages(2);
        }
        assert_eq!(host.readable(), 4);
    }
}

#[test]
fn startup_waits_for_a_slow_disk() {
    let host = Host::start(Plan::new(1));
    host.fill();
    host.disk().set_slow(1_000);
    host.restart();
    host.scene.until("the DataNode registers", |it| {
        it.namenodes[0].count("dn1", "Register") > 1
    });
    host.assert_storages(2);
}

#[test]
fn empty_disk_does_not_stand_in_for_hung_ones() {
    let host = Host::start(Plan::new(1));
    host.configure(&["/b", "/new"]);
    host.disk().hang("/b", Hang::Everything);
    host.restart();
    host.wait(20);
    assert_eq!(host.scene.namenodes[0].count("dn1", "Register"), 1);
    host.disk().end_hangs();
    host.wait(3);
    host.assert_storages(2);
}

#[test]
fn replicas_on_an_unloaded_volume_are_not_denied() {
    let host = Host::start(Plan::new(1));
    host.fill();
    host.disk().hang("/b", Hang::Everything);
    host.restart();
    host.wait(10);
    let recover = |id: &u64| {
        let request = transfer::Request::InitReplicaRecovery {
            pool: pool_of(0),
            block: block(*id, 1, 0),
            recovery_id: GenerationStamp(2),
            source: None,
            accepts_damage: true,
            expects_all_disks: false,
        };
        host.scene.call_as_datanode(0, request).is_ok()
    };
    assert_eq!((1..=4).filter(recover).count(), 2, "a replica was denied");
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "a replica was denied")]
fn planted_denial_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::DenyUnloadedReplicas]);
    replicas_on_an_unloaded_volume_are_not_denied();
}

#[test]
fn datanode_shuts_down_just_after_a_disk_hung() {
    let host = Host::start(Plan::new(1));
    let _open = [1, 2].map(|id| {
        host.scene
            .begin(block(id, 1, 0), &[0], &data(0), FrameKind::Flush)
    });
    host.disk().hang("/a", Hang::Everything);
    host.scene
        .administer(0, Request::ShutdownDatanode { for_upgrade: true })
        .unwrap();
    assert_eq!(host.scene.exit(0).0, 0);
}

/// Guarantee: stuck I/O cannot take the buffers of other volumes.
#[test]
fn stuck_writes_leave_buffers_for_other_disks() {
    for reserve in [0, 256 << 10] {
        let mut plan = Plan::new(1);
        plan.world.disk.pool_bytes = 272 << 10;
        plan.tune = Rc::new(move |config| config.volume_buffer_bytes = reserve);
        let host = Host::start(plan);
        let (scene, data) = (&host.scene, content(1, 30_000));
        let open = |id| {
            scene
                .open(block(id, 1, 0), WriteStage::Create, &[0])
                .unwrap()
        };
        let writers: Vec<_> = (1..60).map(open).collect();
        host.disk().hang("/a", Hang::Writes);
        let _stuck: Vec<_> = writers
            .into_iter()
            .map(|it| scene.push(it, &data, 0, FrameKind::Finish))
            .collect();
        host.wait(5);
        let written = scene.send(open(100), &data, 0, FrameKind::Finish);
        assert_eq!(written.is_ok(), reserve > 0);
    }
}

#[test]
fn disks_change_for_all_nameservices() {
    let claims = vec![claim(HaState::Active, 1, 10); 2];
    let host = Host::start(Plan {
        federated: true,
        claims,
        ..Plan::new(1)
    });
    let pools = || (0..2).map(|index| host.scene.pool.replace(pool_of(index)));
    pools().for_each(|_| host.fill());
    for (dirs, readable) in [(&["/a"][..], 2), (&["/c"], 0), (&["/b", "/c", "/a"], 4)] {
        host.reconfigure(dirs).unwrap();
        host.assert_storages(dirs.len());
        pools().for_each(|_| assert_eq!(host.readable(), readable));
    }
}

#[test]
fn newer_replica_wins_when_a_disk_returns() {
    for (returning, present) in [(1, 2), (2, 1), (1, 1)] {
        let host = Host::start(Plan::new(1));
        for (dir, stamp) in [("/a", returning), ("/b", present)] {
            host.reconfigure(&[dir]).unwrap();
            for id in [1, 2] {
                host.scene.put(block(id, stamp, 0), &data(id), &[0]);
            }
        }
        host.reconfigure(&["/a", "/b"]).unwrap();
        for _ in 0..2 {
            for id in [1, 2] {
                let replica = host.scene.replica(0, id).unwrap();
                assert_eq!(replica.block.generation_stamp.0, returning.max(present));
                assert!(host.scene.read(0, id) == Ok(data(id)));
            }
            host.restart();
            host.wait(2);
        }
    }
}

#[test]
fn disk_that_missed_a_rollback_displaces_no_valid_replica() {
    // Stamps 3 and 4 were abandoned.
    for (returning, present, expected) in [(3, 2, 2), (4, 2, 2), (2, 1, 2), (5, 2, 5)] {
        let host = Host::start(Plan::new(1));
        for (dir, stamp) in [("/a", returning), ("/b", present)] {
            host.reconfigure(&[dir]).unwrap();
            for id in [1, 2] {
                host.scene.put(block(id, stamp, 0), &data(id), &[0]);
            }
        }
        let namenode = &host.scene.namenodes[0];
        namenode.rolled_back.set(Some(RolledBack {
            upgrade: TxId(50),
            last_stamp: GenerationStamp(2),
            last_abandoned_stamp: GenerationStamp(4),
        }));
        namenode.queue_command("dn1", 1, 1, Action::Register);
        host.wait(5);
        host.reconfigure(&["/a", "/b"]).unwrap();
        for id in [1, 2] {
            let replica = host.scene.replica(0, id).unwrap();
            assert_eq!(replica.block.generation_stamp.0, expected);
            assert_eq!(host.scene.read(0, id), Ok(data(id)));
        }
    }
}

#[test]
fn empty_disk_at_a_known_path_must_be_accepted_or_removed_first() {
    let host = Host::start(Plan::pair(1));
    host.erase("/b/current/VERSION");
    let error = host.reconfigure(&["/a", "/b"]).unwrap_err();
    assert!(error.contains("is its disk mounted?"), "{error}");
    host.assert_storages(1);
    host.write("/b/accepted_as_new", vec![0]);
    host.reconfigure(&["/a", "/b"]).unwrap();
    host.assert_storages(2);
    host.reconfigure(&["/a"]).unwrap();
    host.erase("/b/current/VERSION");
    host.reconfigure(&["/a", "/b"]).unwrap();
    host.assert_storages(2);
}

#[test]
fn failed_disk_is_retried() {
    let host = Host::start(Plan {
        tolerated: 1,
        ..Plan::pair(1)
    });
    host.fill();
    for id in [8, 9] {
        let writer = host
            .scene
            .open(block(id, 1, 0), WriteStage::Create, &[0])
            .unwrap();
        host.disk().set_rates(FaultRates {
            sync_eio: 1_000_000,
            ..FaultRates::default()
        });
        assert!(
            host.scene
                .send(writer, &data(0), 0, FrameKind::Sync)
                .is_err()
        );
        host.disk().set_rates(FaultRates::default());
        assert_eq!(host.readable(), 2);
        host.reconfigure(&["/a", "/b"]).unwrap();
        host.assert_storages(2);
        assert_eq!(host.readable(), 4);
    }
}

/// Guarantee: another DataNode's disk is never added.
#[test]
fn foreign_and_cloned_disks_are_rejected_untouched() {
    let host = Host::start(Plan::new(2));
    for (node, expected) in [(0, "hold the same volume"), (1, "return the disk")] {
        let source = host.scene.world.disk_of(host.scene.nodes[node]);
        host.write(
            "/c/current/VERSION",
            source.peek("/a/current/VERSION".as_ref()).unwrap(),
        );
        let error = host.reconfigure(&["/c"]).unwrap_err();
        assert!(
            error.contains(expected) && error.contains("/a was not removed"),
            "{error}"
        );
        host.assert_storages(2);
        assert_eq!(
            host.disk()
                .files()
                .iter()
                .filter(|it| it.0.starts_with("/c"))
                .count(),
            1
        );
    }
}

#[test]
fn hung_disk_can_be_removed_but_its_path_waits_for_the_stuck_io() {
    let host = Host::start(Plan::pair(1));
    host.fill();
    host.disk().hang("/b", Hang::Everything);
    host.wait(1);
    host.reconfigure(&["/a", "/c"]).unwrap();
    host.assert_storages(2);
    assert!(
        host.reconfigure(&["/a", "/b"])
            .unwrap_err()
            .contains("still stuck")
    );
    host.disk().end_hangs();
    host.wait(1);
    host.reconfigure(&["/a", "/b"]).unwrap();
    assert_eq!(host.readable(), 4);
}

#[test]
fn epoch_survives_replacing_every_disk() {
    let host = Host::start(Plan::pair(1));
    host.depose_first_namenode();
    host.reconfigure(&["/c"]).unwrap();
    host.restart();
    host.wait(3);
    host.assert_first_namenode_is_ignored();
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "a deposed NameNode was obeyed")]
fn planted_disk_without_an_epoch_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SkipEpochOnNewDisk]);
    epoch_survives_replacing_every_disk();
}

#[test]
fn epoch_on_a_late_disk_counts() {
    let host = Host::start(Plan::pair(1));
    host.reconfigure(&["/b"]).unwrap();
    host.depose_first_namenode();
    host.configure(&["/a", "/b"]);
    host.disk().hang("/b", Hang::Everything);
    host.restart();
    host.wait(10);
    host.disk().end_hangs();
    host.wait(3);
    host.assert_first_namenode_is_ignored();
}

#[test]
fn disk_too_full_for_the_epoch_stays_in_service_and_catches_up() {
    const RECORD: &str = "/b/acknowledged_epoch";
    let host = Host::start(Plan::pair(1));
    let restart = || {
        host.restart();
        host.wait(5);
    };
    // Reopens the record, which was created under a temporary name.
    restart();
    host.fill();
    let (disk, second) = (host.disk(), &host.scene.namenodes[1]);
    let outdated = disk.peek(RECORD.as_ref()).unwrap();
    disk.set_full_file(Some(RECORD));
    second.claim.replace(claim(HaState::Active, 2, 8));
    host.wait(5);
    let blocks = vec![block(1, 1, 0), block(2, 1, 0)];
    second.queue_command("dn1", 2, 1, Action::Invalidate { blocks });
    host.wait(5);
    assert_eq!(host.readable(), 2, "the full disk held up a deletion");

    second.claim.replace(claim(HaState::Standby, 0, 0));
    restart();
    host.assert_storages(2);
    assert_eq!(disk.peek(RECORD.as_ref()).unwrap(), outdated);

    disk.set_full_file(None);
    host.wait(15);
    host.reconfigure(&["/b"]).unwrap();
    restart();
    host.assert_first_namenode_is_ignored();
}

#[test]
fn full_datanode_keeps_rollback_data_and_recovers_by_deleting() {
    let host = Host::start(Plan::new(1));
    host.fill();
    let (disk, namenode) = (host.disk(), &host.scene.namenodes[0]);
    disk.set_capacity(0);
    let blocks: Vec<_> = (1..=4).map(|id| block(id, 1, 0)).collect();
    let set_aside = Action::SetAside {
        blocks: blocks[2..].to_vec(),
        upgrade: TxId(5),
    };
    namenode.queue_command("dn1", 1, 1, set_aside);
    host.wait(3);
    assert_eq!(host.readable(), 4, "a full disk lost replicas");
    host.restart();
    host.wait(5);
    host.assert_storages(2);
    let used = disk.used();
    namenode.queue_command("dn1", 1, 2, Action::Invalidate { blocks });
    host.wait(10);
    assert_eq!(host.readable(), 0);
    assert!(disk.used() + 70_000 < used, "deleting freed no space");
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = "a full disk lost replicas")]
fn planted_failure_on_a_full_directory_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::FailOnFullRename]);
    full_datanode_keeps_rollback_data_and_recovers_by_deleting();
}
