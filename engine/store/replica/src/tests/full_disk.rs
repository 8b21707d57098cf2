//! Tests in which the disk runs out of blocks, inodes and directory entries.

use super::*;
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
