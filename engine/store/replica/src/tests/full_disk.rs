//! Tests in which the disk runs out of blocks, inodes and directory entries.

use super::*;
use crate::layout::geometry::SlotClass;
use crate::store::upkeep::EXTENT_ROUNDS;
use crate::volume::slot_lease::reserve_slot;
use hadal_types::TxId;

const UPGRADE: TxId = TxId(50);
/// A replica in a slot, and one in its own files.
const REPLICAS: [(u64, usize); 2] = [(1, 5_000), (2, 40_001)];

/// Fills the disk at each step of `work` in turn. The volume must stay in service, and must start
/// and serve reads while still full. `check` gets the store after another restart, with space.
fn fill_at_each_step(work: impl AsyncFn(&Store), check: impl AsyncFn(&Store, &MemDisk)) {
    let options = indexed(small());
    let run = async |step, keep| {
        let disk = MemDisk::default();
        let (store, _) = open(&disk, options).await;
        for (n, length) in REPLICAS.into_iter().chain([(9, 40_001)]) {
            put(&store, n, 10, &content(n, length), chunk(512)).await;
        }
        store.complete_index().await.unwrap();
        println!("step {step}, {keep:?}");
        let start = disk.operations();
        disk.inject(step, Fault::Exhausted);
        work(&store).await;
        let has_filled = disk.operations() - start > step;
        drop(upkeep(&store).await);
        assert_eq!(store.volumes()[0].failed, None);

        let disk = disk.after_crash(keep);
        disk.inject(0, Fault::Exhausted);
        let (store, report) = open(&disk, options).await;
        assert!(report.corrupt.is_empty(), "{report:?}");
        assert_eq!(read_all(&store, 9).await, Ok(content(9, 40_001)));
        for (id, _) in report.postponed {
            assert!(store.init_recovery(id, gs(10), gs(20)).await.is_err());
        }

        let disk = disk.after_crash(keep);
        check(&open(&disk, options).await.0, &disk).await;
        has_filled
    };
    for keep in [Keep::Cached, Keep::Mask(0)] {
        let steps = (0..).take_while(|step| block_on(run(*step, keep)));
        assert!(steps.count() > 0);
    }
}

async fn roll_back(store: &Store) {
    store
        .restore_from_trash(UPGRADE, &[gs(11)..=gs(99)], gs(99))
        .await;
}

async fn has_original_bytes(store: &Store, _: &MemDisk) {
    roll_back(store).await;
    for (n, length) in REPLICAS {
        let found = read_recovered(store, n).await.unwrap();
        assert!(found.starts_with(&content(n, length)));
    }
}

#[test]
fn deleting_needs_no_space() {
    let delete = async |store: &Store| {
        for (n, _) in REPLICAS {
            let deleted = store.delete(id(n), gs(10)).await.unwrap();
            store.collect(deleted).await.unwrap();
        }
    };
    fill_at_each_step(delete, async |store, disk| {
        assert_eq!(store.finalized(StorageUuid(1)), [block(9, 10, 40_001)]);
        assert_eq!(
            disk.names("/d1/replicas"),
            ["blk_9", "blk_9.meta", "del_index"]
        );
    });
}

#[test]
fn full_disk_does_not_cost_a_rollback_its_replicas() {
    let work = async |store: &Store| {
        for (n, _) in REPLICAS {
            drop(store.set_aside(id(n), gs(10), UPGRADE).await);
        }
        roll_back(store).await;
        roll_back(store).await;
    };
    fill_at_each_step(work, has_original_bytes);
}

#[test]
fn truncation_on_a_full_disk_can_be_rolled_back() {
    let work = async |store: &Store| {
        for (n, length) in REPLICAS {
            store.init_recovery(id(n), gs(10), gs(11)).await.unwrap();
            if store.copy_to_trash(id(n), UPGRADE).await.is_ok() {
                drop(
                    store
                        .update_recovered(id(n), gs(11), length as u64, 700)
                        .await,
                );
            }
        }
    };
    fill_at_each_step(work, has_original_bytes);
}

#[test]
fn append_on_a_full_disk_keeps_the_old_bytes() {
    let work = async |store: &Store| {
        for (n, length) in REPLICAS {
            let data = [content(n, length), content(7, 20_000)].concat();
            let append = async {
                let mut writer = store.append(block(n, 10, length as u64), gs(11), 0).await?;
                send(&mut writer, &data, length, data.len()).await?;
                writer.finish(true).await
            };
            drop(append.await);
        }
    };
    fill_at_each_step(work, has_original_bytes);
}

#[test]
fn startup_on_a_full_disk_survives_short_extents_and_corrupt_replicas() {
    block_on(async {
        let disk = MemDisk::default();
        let (store, _) = open(&disk, small()).await;
        put(&store, 1, 10, &content(1, 5_000), chunk(512)).await;
        let disk = disk.after_crash(Keep::All);
        disk.put("/d1/extents/x0_7", Vec::new());
        disk.put("/d1/replicas/blk_2", content(2, 40_001));
        disk.inject(0, Fault::Exhausted);
        let larger_extents = StoreOptions {
            extent_bytes: 1 << 20,
            ..small()
        };
        let (store, _) = open(&disk, larger_extents).await;
        assert_eq!(read_all(&store, 1).await, Ok(content(1, 5_000)));
        assert!(disk.content("/d1/replicas/blk_2") == content(2, 40_001));
    });
}

#[test]
fn startup_on_a_full_disk_survives_indexed_duplicates() {
    block_on(async {
        let (mut disk, options) = (MemDisk::default(), indexed(small()));
        for (spec, stamp) in [(volume(1), 11), (volume(2), 10)] {
            let opened = Store::open(disk.clone(), vec![spec], identity(), options).await;
            let (store, _) = opened.unwrap();
            put(&store, 1, stamp, &content(stamp, 40_001), chunk(512)).await;
            store.complete_index().await.unwrap();
            disk = disk.after_crash(Keep::Cached);
        }
        disk.inject(0, Fault::Exhausted);
        let opened = Store::open(disk, vec![volume(1), volume(2)], identity(), options).await;
        let (store, _) = opened.unwrap();
        assert!(store.volumes().iter().all(|it| it.failed.is_none()));
        assert_eq!(read_all(&store, 1).await, Ok(content(11, 40_001)));
    });
}

#[test]
fn extents_stay_within_the_capacity_of_their_volume() {
    block_on(async {
        let (disk, capacity_bytes) = (MemDisk::default(), 2 << 20);
        let options = StoreOptions {
            extent_bytes: 4 << 20,
            capacity_bytes,
            ..small()
        };
        let (store, _) = open(&disk, options).await;
        let available = async || {
            let space = hadal_env::Disk::space(&disk, "/d1".as_ref()).await;
            space.unwrap().available
        };
        let before = available().await;
        for (n, length) in [(1, 100), (2, 5_000), (3, 16_000)] {
            put(&store, n, 10, &content(n, length), chunk(512)).await;
        }
        assert!(before - available().await < capacity_bytes);
    });
}

/// Leaves replicas 0, 4 and 8 with freed slots between them, on a disk with little room.
async fn thinned_out(disk: &MemDisk) -> Store {
    disk.set_room(300 << 10);
    let store = open_buffered(disk, small(), PLENTY).await;
    for n in 0..12 {
        put(&store, n, 10, &content(n, 9_000), chunk(512)).await;
    }
    for n in (0..12).filter(|n| n % 4 != 0) {
        drop(store.delete(id(n), gs(10)).await.unwrap());
    }
    store
}

/// Guarantee: deleted small replicas give their space back.
#[test]
fn deleted_small_replicas_make_room_for_a_large_one() {
    let run = async |restarts: bool| {
        let mut disk = MemDisk::default();
        let mut store = thinned_out(&disk).await;
        if restarts {
            disk = disk.after_crash(Keep::Mask(0));
            disk.set_room(300 << 10);
            store = open(&disk, small()).await.0;
        }
        store.refresh_space().await;
        assert!(store.volumes()[0].remaining <= 60 << 10);
        upkeep(&store).await.unwrap();
        store.refresh_space().await;
        assert!(store.volumes()[0].remaining > 235 << 10);
        put(&store, 20, 10, &content(20, 130 << 10), chunk(512)).await;
    };
    block_on(run(false));
    block_on(run(true));
}

#[test]
fn hole_that_needs_space_does_not_hold_up_the_others() {
    block_on(async {
        let disk = MemDisk::default();
        let store = thinned_out(&disk).await;
        disk.inject(0, Fault::Error(std::io::ErrorKind::StorageFull));
        for expected in [100 << 10..235 << 10, 235 << 10..300 << 10] {
            upkeep(&store).await.unwrap();
            store.refresh_space().await;
            let remaining = store.volumes()[0].remaining;
            assert!(expected.contains(&remaining), "{remaining}");
        }
    });
}

/// Guarantee: returning the space of deleted small replicas harms no replica in any crash.
#[test]
fn crash_while_holes_are_punched_and_reused_loses_nothing() {
    let run = async |step| {
        let disk = MemDisk::default();
        let store = thinned_out(&disk).await;
        disk.inject(step, Fault::Crash);
        let work = async {
            upkeep(&store).await?;
            let mut writer = store.create_rbw(id(12), gs(10), chunk(512)).await?;
            send(&mut writer, &content(12, 9_000), 0, 9_000).await?;
            writer.finish(true).await
        };
        let is_done = work.await.is_ok();
        let (store, report) = open(&disk.after_crash(Keep::Sectors(step)), small()).await;
        assert!(report.corrupt.is_empty(), "{report:?}");
        upkeep(&store).await.unwrap();
        for n in 0..12 + u64::from(is_done) {
            let expected = (n % 4 == 0).then(|| content(n, 9_000));
            assert!(
                read_all(&store, n).await.ok() == expected,
                "step {step}, block {n}"
            );
        }
        is_done
    };
    assert!((0..100).any(|step| block_on(run(step))));
}

#[test]
fn reserved_slot_keeps_its_space_among_holes() {
    block_on(async {
        let disk = MemDisk::default();
        let store = thinned_out(&disk).await;
        upkeep(&store).await.unwrap();
        let volume = store.find(id(0)).unwrap().volume.clone();
        let reserved = reserve_slot(&volume, SlotClass(1)).await.unwrap();
        upkeep(&store).await.unwrap();
        drop(reserved);

        let disk = disk.after_crash(Keep::Cached);
        disk.inject(0, Fault::Exhausted);
        let (store, _) = open(&disk, small()).await;
        let volume = store.find(id(0)).unwrap().volume.clone();
        let slot = reserve_slot(&volume, SlotClass(1)).await.unwrap().occupy();
        let file = slot.file().await.unwrap();
        volume
            .write_bytes(file, &[0; 9_000], slot.offset())
            .await
            .unwrap();
        assert!(reserve_slot(&volume, SlotClass(1)).await.is_err());
    });
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = "OutOfSpace")]
fn planted_reuse_of_holes_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ReuseHoles]);
    reserved_slot_keeps_its_space_among_holes();
}

#[test]
fn ballast_is_spent_only_on_freeing_space_and_comes_back() {
    block_on(async {
        let disk = MemDisk::default();
        let options = StoreOptions {
            ballast_bytes: 8 << 10,
            ..small()
        };
        let (store, _) = open(&disk, options).await;
        let has_ballast = || disk.names("/d1").iter().any(|it| it == "ballast");
        put(&store, 1, 10, &content(1, 5_000), chunk(512)).await;
        upkeep(&store).await.unwrap();
        let mut writer = store.create_rbw(id(2), gs(10), chunk(512)).await.unwrap();
        disk.inject(0, Fault::FullEvenIfReserved);
        assert!(
            send(&mut writer, &content(2, 90_000), 0, 90_000)
                .await
                .is_err()
        );
        assert!(has_ballast());
        disk.inject(0, Fault::FullEvenIfReserved);
        drop(store.delete(id(1), gs(10)).await.unwrap());
        assert!(!has_ballast());
        for _ in 0..EXTENT_ROUNDS {
            upkeep(&store).await.unwrap();
        }
        assert!(has_ballast());
    });
}

#[test]
fn writer_without_a_reservation_leaves_part_of_the_reserve() {
    block_on(async {
        let disk = MemDisk::default();
        disk.set_room(2 << 20);
        disk.put("/filler", vec![0; 1_800 << 10]);
        let options = StoreOptions {
            reserved_bytes: None,
            ..small()
        };
        let (store, _) = open(&disk, options).await;
        let mut writer = store.create_rbw(id(1), gs(10), chunk(512)).await.unwrap();
        let (data, mut end) = (content(1, 300 << 10), 0);
        while send(&mut writer, &data, end, end + 4_096).await.is_ok() {
            writer.flush().await.unwrap();
            end += 4_096;
        }
        writer.finish(true).await.unwrap();
        assert!(store.volumes()[0].used < 220 << 10);
    });
}
