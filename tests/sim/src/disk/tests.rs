//! Tests for the simulated disk's guarantees and the faults it can produce.

use super::{DiskFault, Hang, Omissions};
use crate::world::on;
use crate::{Crash, NodeId, SimDisk, SimEnv, SimFile, World};
use hadal_env::{ALIGN, Disk, DiskError, Env, File, OpenOptions, within};
use hadal_types::Role;
use std::collections::BTreeSet;
use std::path::Path;

const FILE: &str = "/d/f";

fn world(seed: u64) -> (World, NodeId) {
    let world = World::new(seed);
    let addr = "10.0.0.1:8485".parse().expect("a valid address");
    let node = world.add_node("jn1", Role::Journalnode, addr, |_| Box::pin(async {}));
    world.block_on(node, {
        let env = world.env_of(node);
        async move {
            env.disk()
                .create_dir_all(Path::new("/d"))
                .await
                .expect("the directory is created")
        }
    });
    (world, node)
}

async fn write(disk: &SimDisk, file: &SimFile, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
    let mut buf = disk.buf(bytes.len()).await;
    buf.as_mut()[..bytes.len()].copy_from_slice(bytes);
    file.write_at(buf, 0..bytes.len(), offset).await.0
}

async fn create(env: &SimEnv, options: OpenOptions) -> SimFile {
    let file = env
        .disk()
        .open(Path::new(FILE), options)
        .await
        .expect("the file opens");
    env.disk()
        .sync_dir(Path::new("/d"))
        .await
        .expect("the directory is synced");
    file
}

async fn available(env: &SimEnv) -> u64 {
    let space = env.disk().space(Path::new("/d")).await;
    space.expect("query the available space").available
}

fn after_power_failure(world: &World, node: NodeId) -> Option<Vec<u8>> {
    world.crash(node, Crash::Power);
    world.restart(node);
    world.disk_of(node).peek(Path::new(FILE))
}

#[test]
fn only_synced_bytes_are_guaranteed_to_survive_power_failure() {
    let mut seen = BTreeSet::new();
    for seed in 0..120 {
        let (world, node) = world(seed);
        on(&world, node, |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            write(env.disk(), &file, &[1; 8192], 0)
                .await
                .expect("write the file");
            file.sync_data().await.expect("sync the file");
            write(env.disk(), &file, &[2; 8192], 8192)
                .await
                .expect("write the file");
        });
        let bytes = after_power_failure(&world, node).expect("the directory entry is durable");
        assert_eq!(
            &bytes[..8192],
            &[1; 8192][..],
            "seed {seed}: synced bytes changed"
        );
        let sectors: Vec<u8> = bytes[8192..].chunks(512).map(|sector| sector[0]).collect();
        for sector in bytes[8192..].chunks(512) {
            assert!(
                sector.iter().all(|byte| *byte == sector[0]),
                "seed {seed}: a sector was only partially written"
            );
        }
        let written = sectors.iter().filter(|byte| **byte == 2).count();
        seen.insert(match written {
            0 if bytes.len() > 8192 => "length without bytes",
            0 => "lost",
            16 => "kept",
            8 if sectors[..8].iter().all(|byte| *byte == sectors[0]) => "torn at 4096",
            _ => "torn at 512",
        });
    }
    let all = [
        "kept",
        "length without bytes",
        "lost",
        "torn at 4096",
        "torn at 512",
    ];
    assert_eq!(
        seen,
        BTreeSet::from(all),
        "120 seeds should produce every outcome"
    );
}

#[test]
fn reordered_writes_never_overwrite_newer_data() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..200 {
        let (world, node) = world(seed);
        on(&world, node, |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            for (byte, offset) in [(1, 0), (2, 512), (3, 0)] {
                write(env.disk(), &file, &[byte; 512], offset)
                    .await
                    .expect("write the file");
            }
        });
        let mut bytes = after_power_failure(&world, node).expect("the directory entry is durable");
        bytes.resize(1024, 0);
        outcomes.insert((bytes[0], bytes[512]));
    }
    assert!(
        outcomes.contains(&(0, 2)),
        "a later write should sometimes survive without the earlier one: {outcomes:?}"
    );
    assert!(
        outcomes.contains(&(3, 0)),
        "sometimes only the last write should survive: {outcomes:?}"
    );
    assert!(
        outcomes.contains(&(1, 0)),
        "sometimes only the first write should survive: {outcomes:?}"
    );
    for seed in 0..100 {
        let (world, node) = world(seed);
        on(&world, node, |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            write(env.disk(), &file, &[1; 512], 0)
                .await
                .expect("write the file");
            drop(file);
            let file = create(&env, OpenOptions::write().dsync()).await;
            write(env.disk(), &file, &[2; 512], 0)
                .await
                .expect("write the file");
        });
        assert_eq!(
            after_power_failure(&world, node).expect("the file should exist"),
            vec![2; 512],
            "seed {seed}"
        );
    }
}

#[test]
fn direct_writes_are_durable_only_with_dsync() {
    let mut direct_lost = false;
    for seed in 0..60 {
        for dsync in [false, true] {
            let (world, node) = world(seed);
            on(&world, node, move |env| async move {
                let options = OpenOptions::create().direct();
                let file = create(&env, if dsync { options.dsync() } else { options }).await;
                write(env.disk(), &file, &[7; ALIGN], 0)
                    .await
                    .expect("write the file");
            });
            let kept =
                after_power_failure(&world, node).expect("the file should exist") == vec![7; ALIGN];
            assert!(kept || !dsync, "seed {seed}: a dsync write was lost");
            direct_lost |= !kept;
        }
    }
    assert!(
        direct_lost,
        "an unsynced O_DIRECT write should sometimes be lost"
    );
}

#[test]
fn directory_entries_are_durable_only_after_sync_dir() {
    let (mut lost, mut undone) = (0, 0);
    for seed in 0..60 {
        let (world, node) = world(seed);
        on(&world, node, |env| async move {
            let file = env
                .disk()
                .open(Path::new(FILE), OpenOptions::create())
                .await
                .expect("the file opens");
            write(env.disk(), &file, b"x", 0)
                .await
                .expect("write the file");
            file.sync_data().await.expect("sync the file");
        });
        lost += u32::from(after_power_failure(&world, node).is_none());
        on(&world, node, |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            file.truncate(0).await.expect("truncate the file");
            write(env.disk(), &file, b"old", 0)
                .await
                .expect("write the old file");
            file.sync_data().await.expect("sync the old file");
            let new = env
                .disk()
                .open(Path::new("/d/new"), OpenOptions::create_new())
                .await
                .expect("the file opens");
            write(env.disk(), &new, b"new", 0)
                .await
                .expect("write the new file");
            new.sync_data().await.expect("sync the new file");
            env.disk()
                .rename(Path::new("/d/new"), Path::new(FILE))
                .await
                .expect("rename the new file");
        });
        let bytes =
            after_power_failure(&world, node).expect("either the old or the new file exists");
        assert!(bytes == b"old" || bytes == b"new", "seed {seed}: {bytes:?}");
        undone += u32::from(bytes == b"old");
    }
    assert!(
        lost > 5 && lost < 55,
        "creates should sometimes be lost and sometimes kept: {lost} lost"
    );
    assert!(
        undone > 5 && undone < 55,
        "renames should sometimes be undone and sometimes kept: {undone} undone"
    );
}

#[test]
fn page_cache_survives_a_process_crash() {
    for seed in 0..20 {
        let (world, node) = world(seed);
        on(&world, node, |env| async move {
            let file = env
                .disk()
                .open(Path::new(FILE), OpenOptions::create())
                .await
                .expect("the file opens");
            write(env.disk(), &file, b"unsynced", 0)
                .await
                .expect("write the file");
        });
        world.crash(node, Crash::Process);
        world.restart(node);
        assert_eq!(
            world
                .disk_of(node)
                .peek(Path::new(FILE))
                .expect("the file should exist"),
            b"unsynced"
        );
    }
}

/// A planned fault hits exactly the k-th operation. After a sync fails, a later successful sync
/// does not recover the lost bytes.
#[test]
fn planned_faults_hit_the_chosen_operation_and_failed_sync_can_lose_data() {
    let mut lost = false;
    for seed in 0..40 {
        let (world, node) = world(seed);
        let disk = world.disk_of(node);
        on(&world, node, move |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            disk.fail_op(disk.operations(), DiskFault::Full);
            let error = write(env.disk(), &file, &[1; 4096], 0)
                .await
                .expect_err("the planned fault should fail the write");
            assert!(error.is_full(), "{error}");
            file.truncate(0).await.expect("truncate the file");
            write(env.disk(), &file, &[1; 4096], 0)
                .await
                .expect("write the file");
            disk.fail_op(disk.operations(), DiskFault::Eio);
            assert!(file.sync_data().await.is_err());
            file.sync_data()
                .await
                .expect("the second sync falsely reports success");
        });
        assert_eq!(world.disk_of(node).disk_counters().errors, 1);
        lost |= after_power_failure(&world, node).expect("the file should exist") != vec![1; 4096];
    }
    assert!(lost, "a failed sync should sometimes lose bytes");
}

/// A crash can be scheduled for the k-th operation, either before or after the operation takes
/// effect.
#[test]
fn crashes_can_be_planned_before_and_after_an_operation() {
    for (fault, expected) in [
        (DiskFault::CrashBefore(Crash::Process), 0),
        (DiskFault::CrashAfter(Crash::Process), 4),
    ] {
        let (world, node) = world(1);
        let env = world.env_of(node);
        let disk = world.disk_of(node);
        world.spawn_on(node, "writer", async move {
            let file = create(&env, OpenOptions::create()).await;
            disk.fail_op(disk.operations(), fault);
            let _ = write(env.disk(), &file, b"four", 0).await;
            panic!("the node should crash before the write returns");
        });
        assert!(world.run_until(std::time::Duration::from_secs(9), || !world.is_up(node)));
        assert_eq!(
            world
                .disk_of(node)
                .peek(Path::new(FILE))
                .expect("the file should exist")
                .len(),
            expected
        );
    }
}

#[test]
fn full_disk_rejects_growth_until_space_is_freed() {
    let (world, node) = world(3);
    let disk = world.disk_of(node);
    disk.set_capacity(10_000);
    on(&world, node, move |env| async move {
        let file = create(&env, OpenOptions::create()).await;
        write(env.disk(), &file, &[1; 8000], 0)
            .await
            .expect("the write should fit on the disk");
        assert!(
            write(env.disk(), &file, &[1; 8000], 8000)
                .await
                .expect_err("the write should exceed the capacity")
                .is_full()
        );
        assert!(
            file.allocate(0, 20_000)
                .await
                .expect_err("the allocation should exceed the capacity")
                .is_full()
        );
        write(env.disk(), &file, &[2; 8000], 0)
            .await
            .expect("overwriting needs no extra space");
        assert_eq!(available(&env).await, 2000);
        drop(file);
        env.disk()
            .remove_file(Path::new(FILE))
            .await
            .expect("remove the file");
        assert_eq!(available(&env).await, 10_000);
    });
}

#[test]
fn allocate_grows_the_file_if_reservations_are_unsupported() {
    let (world, node) = world(9);
    world.disk_of(node).refuse_reservations();
    on(&world, node, |env| async move {
        let file = create(&env, OpenOptions::create()).await;
        write(env.disk(), &file, &[1; 100], 0)
            .await
            .expect("the write should fit on the disk");
        let error = file
            .reserve(0, 8000)
            .await
            .expect_err("the disk should reject the reservation");
        assert!(error.is_unsupported(), "{error}");
        for end in [8000, 50] {
            file.allocate(0, end)
                .await
                .expect("the file grows without a reservation");
            assert_eq!(file.length().await.expect("get the file length"), 8000);
        }
    });
}

#[test]
#[should_panic(expected = "must be multiples of 4096")]
fn unaligned_direct_io_panics() {
    let (world, node) = world(4);
    on(&world, node, |env| async move {
        let file = create(&env, OpenOptions::create().direct()).await;
        let _ = write(env.disk(), &file, &[1; 100], 0).await;
    });
}

#[test]
fn buffers_are_aligned_and_bounded() {
    let (world, node) = world(5);
    on(&world, node, |env| async move {
        let first = env.disk().buf(60 << 20).await;
        assert_eq!(first.as_ref().as_ptr().align_offset(ALIGN), 0);
        let other = env.clone();
        env.spawn("second", async move {
            let _second = other.disk().buf(60 << 20).await;
            other.world().count("second buffer", 1);
        });
        env.world().sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(
            env.world().counters().get("second buffer"),
            0,
            "the second buffer should wait at the limit"
        );
        drop(bytes::Bytes::from_owner(first).slice(5..10));
        env.world().sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(env.world().counters().get("second buffer"), 1);
    });
}

#[test]
fn locks_are_exclusive_and_released_on_process_exit() {
    let (world, node) = world(6);
    let path = Path::new("/d/lock");
    let env = world.env_of(node);
    world.spawn_on(node, "holder", async move {
        let _lock = env
            .disk()
            .lock(path)
            .await
            .expect("the lock should be free");
        let lock_error = env
            .disk()
            .lock(path)
            .await
            .err()
            .expect("the lock should already be held");
        assert!(lock_error.is_locked(), "{lock_error}");
        std::future::pending::<()>().await;
    });
    world.run_for(std::time::Duration::from_secs(1));
    world.crash(node, Crash::Process);
    world.restart(node);
    on(&world, node, move |env| async move {
        drop(
            env.disk()
                .lock(path)
                .await
                .expect("the lock is free after the crash"),
        );
        drop(
            env.disk()
                .lock(path)
                .await
                .expect("the lock is free after the drop"),
        );
    });
}

#[test]
fn disk_simulates_silent_corruption_and_wipe_and_restore() {
    let (world, node) = world(7);
    let disk = world.disk_of(node);
    let image = on(&world, node, {
        let disk = disk.clone();
        move |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            write(env.disk(), &file, &[0; 4096], 0)
                .await
                .expect("write the file");
            file.sync_data().await.expect("sync the file");
            let image = disk.image();
            disk.fail_op(disk.operations(), DiskFault::LostWrite);
            write(env.disk(), &file, &[9; 4096], 0)
                .await
                .expect("a lost write should still be acknowledged");
            file.sync_data().await.expect("sync the file");
            image
        }
    });
    assert_eq!(
        after_power_failure(&world, node).expect("the file should exist"),
        vec![0; 4096],
        "the lost write should never reach the medium"
    );
    assert!(disk.flip_bit(Path::new(FILE), 8 * 100 + 3));
    assert_eq!(
        disk.peek(Path::new(FILE)).expect("the file should exist")[100],
        8
    );
    assert_eq!(disk.rot(), Some(FILE.into()));
    disk.wipe();
    assert!(disk.files().is_empty());
    disk.put_back(&image);
    assert_eq!(
        disk.peek(Path::new(FILE))
            .expect("the file should be restored"),
        vec![0; 4096]
    );
    on(&world, node, |env| async move {
        let file = env
            .disk()
            .open(Path::new(FILE), OpenOptions::create().direct().dsync())
            .await
            .expect("the file opens");
        let disk = env.world().disk_of(env.node());
        disk.fail_op(disk.operations(), DiskFault::Misdirected);
        write(env.disk(), &file, &[5; ALIGN], 0)
            .await
            .expect("a misdirected write should still be acknowledged");
        assert_eq!(
            disk.peek(Path::new(FILE)).expect("the file should exist")[..ALIGN],
            [0; ALIGN],
            "the write should have landed elsewhere"
        );
        assert!(file.length().await.expect("get the file length") > ALIGN as u64);
    });
    assert_eq!(disk.disk_counters().lies, 2);
}

#[test]
fn omitted_sync_reports_success_but_loses_data() {
    let mut lost = false;
    for seed in 0..30 {
        let (world, node) = world(seed);
        world.disk_of(node).set_omissions(Omissions {
            file_sync: true,
            ..Omissions::default()
        });
        on(&world, node, |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            write(env.disk(), &file, &[1; 512], 0)
                .await
                .expect("write the file");
            file.sync_data()
                .await
                .expect("a skipped sync should report success");
        });
        lost |= after_power_failure(&world, node)
            .expect("the file should exist")
            .is_empty();
    }
    assert!(lost);
}

#[test]
fn dropped_operations_still_take_effect() {
    let (world, node) = world(8);
    on(&world, node, |env| async move {
        let file = create(&env, OpenOptions::create()).await;
        let mut write = Box::pin(write(env.disk(), &file, b"late", 0));
        // The first poll gets the buffer. The second one submits the write.
        for _ in 0..2 {
            assert!(futures_util::poll!(write.as_mut()).is_pending());
        }
        drop(write);
        assert_eq!(file.length().await.expect("get the file length"), 0);
        env.world().sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(file.length().await.expect("get the file length"), 4);
    });
}

/// A test can choose any subset of the unsynced changes to survive.
#[test]
fn test_can_choose_which_changes_survive_a_power_failure() {
    let mut seen = BTreeSet::new();
    for kept in 0..8 {
        let (world, node) = world(9);
        on(&world, node, |env| async move {
            let file = create(&env, OpenOptions::create()).await;
            for offset in 0..3 {
                write(env.disk(), &file, &[1; 1], offset)
                    .await
                    .expect("write the file");
            }
        });
        let disk = world.disk_of(node);
        assert_eq!(disk.unsynced_changes(), 3);
        disk.choose_loss(kept);
        let mut bytes = after_power_failure(&world, node).expect("the file should exist");
        bytes.resize(3, 0);
        assert_eq!(
            bytes,
            [kept & 1, kept >> 1 & 1, kept >> 2 & 1].map(|bit| bit as u8)
        );
        seen.insert(bytes);
    }
    assert_eq!(seen.len(), 8);
}

/// A node loses power in the middle of a write. With or without `O_DSYNC`, the write can be
/// complete, torn or missing.
#[test]
fn crash_during_a_write_can_tear_it() {
    let mut seen = BTreeSet::new();
    for seed in 0..100 {
        let (world, node) = world(seed);
        let (env, disk) = (world.env_of(node), world.disk_of(node));
        world.spawn_on(node, "writer", async move {
            let file = create(&env, OpenOptions::create().direct().dsync()).await;
            write(env.disk(), &file, &[1; 2 * ALIGN], 0)
                .await
                .expect("write the file");
            disk.fail_op(disk.operations(), DiskFault::CrashDuring(Crash::Power));
            let _ = write(env.disk(), &file, &[2; 2 * ALIGN], 0).await;
        });
        assert!(world.run_until(std::time::Duration::from_secs(9), || !world.is_up(node)));
        let bytes = world
            .disk_of(node)
            .peek(Path::new(FILE))
            .expect("the file should exist");
        seen.insert(match bytes.iter().filter(|byte| **byte == 2).count() {
            0 => "not there",
            count if count == 2 * ALIGN => "there",
            _ => "torn",
        });
    }
    assert_eq!(seen.len(), 3, "{seen:?}");
}

#[test]
fn hung_write_takes_effect_only_after_the_hang_ends() {
    let (world, node) = world(1);
    let env = world.env_of(node);
    world.block_on(node, async move {
        let (disk, file) = (env.disk(), create(&env, OpenOptions::create()).await);
        disk.hang("/d", Hang::Writes);
        let written = within(&env, 60_000, write(disk, &file, b"late", 0)).await;
        assert!(written.is_none());
        assert_eq!(file.length().await.expect("queries still work"), 0);
        let elsewhere = disk.create_dir_all(Path::new("/other")).await;
        elsewhere.expect("other directories still work");
        disk.end_hangs();
        within(&env, 1_000, std::future::pending::<()>()).await;
        assert_eq!(disk.peek(Path::new(FILE)), Some(b"late".to_vec()));
    });
}
