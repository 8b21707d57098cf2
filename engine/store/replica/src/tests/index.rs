//! Idle replicas and the restart index.

use super::*;
use std::path::PathBuf;

const COUNT: u64 = 24;

fn options() -> StoreOptions {
    StoreOptions {
        index_replicas_min: 0,
        ..small()
    }
}

/// Even blocks fit in slots, and odd blocks need files.
fn data(n: u64) -> Vec<u8> {
    content(n, (3_000 + n % 2 * 17_000 + n) as usize)
}

async fn populated() -> (MemDisk, Store) {
    let disk = MemDisk::reordering();
    let (store, _) = open(&disk, options()).await;
    for n in 0..COUNT {
        put(&store, n, 10, &data(n), chunk(512)).await;
    }
    (disk, store)
}

async fn assert_intact(store: &Store, first: u64) {
    for n in first..COUNT {
        assert_eq!(read_all(store, n).await, Ok(data(n)), "block {n}");
    }
}

fn index_file(disk: &MemDisk) -> Option<PathBuf> {
    // Older releases remove the index only because it has this prefix.
    let mut files = disk.files().into_iter();
    files.find(|path| path.to_string_lossy().starts_with("/d1/replicas/del_"))
}

#[test]
fn replicas_are_deflated_after_use() {
    block_on(async {
        let (_, store) = populated().await;
        let before = store.get(id(1));
        assert_intact(&store, 0).await;
        assert_eq!(store.get(id(1)), before);
        let idle = store.inner.map.borrow().idle().iter_from(0).count();
        assert_eq!(idle as u64, COUNT - 1);
    });
}

#[test]
fn index_never_outlives_a_change() {
    block_on(async {
        let (disk, store) = populated().await;
        let mut writer = store.create_rbw(id(99), gs(10), chunk(512)).await.unwrap();
        send(&mut writer, &data(99), 0, 700).await.unwrap();
        writer.sync().await.unwrap();
        store.shut_down().await.unwrap();
        let rejected = store.delete(id(0), gs(10)).await;
        assert!(matches!(rejected, Err(StoreError::ShuttingDown { .. })));
        let used = store.volumes()[0].pool_used;

        let disk = disk.after_crash(Keep::Mask(0));
        let (store, report) = open(&disk, options()).await;
        assert_eq!((report.indexed as u64, report.waiting), (COUNT, 1));
        assert_eq!(store.volumes()[0].pool_used, used);
        assert_eq!(index_file(&disk.after_crash(Keep::Mask(0))), None);
        assert_intact(&store, 0).await;
        let _ = store.delete(id(0), gs(10)).await.unwrap();
        for n in [1, 2] {
            let closed = store.get(id(n)).unwrap().block;
            store.recover_close(closed, gs(11)).await.unwrap();
        }

        let (store, report) = open(&disk.after_crash(Keep::Mask(0)), options()).await;
        assert_eq!((report.indexed, state(&store, 0)), (0, None));
        for n in [1, 2] {
            assert_eq!(store.get(id(n)).unwrap().block.generation_stamp, gs(11));
        }
        assert_intact(&store, 1).await;
    });
}

#[test]
fn damaged_index_loses_no_replica() {
    block_on(async {
        let (disk, store) = populated().await;
        store.shut_down().await.unwrap();
        let path = index_file(&disk).unwrap();
        for byte in (0..disk.content(&path).len()).step_by(173) {
            let disk = disk.after_crash(Keep::All);
            disk.flip(&path, byte, 1);
            let (store, report) = open(&disk, options()).await;
            assert!(report.indexed < report.finalized);
            assert_intact(&store, 0).await;
        }
    });
}

#[test]
fn index_does_not_hide_missing_truncated_or_unsynced_files() {
    block_on(async {
        let (disk, store) = populated().await;
        let mut writer = store.create_rbw(id(98), gs(10), chunk(512)).await.unwrap();
        send(&mut writer, &data(98), 0, 700).await.unwrap();
        writer.finish(false).await.unwrap();
        store.shut_down().await.unwrap();
        let disk = disk.after_crash(Keep::Mask(0));
        let path = |n| store.locate(id(n)).unwrap().0;
        disk.remove(&path(0));
        disk.remove(&path(1));
        disk.edit(&path(3), |bytes| bytes.truncate(5_000));
        let (store, _) = open(&disk, options()).await;
        for n in [0, 1, 3, 98] {
            assert_ne!(state(&store, n), Some(ReplicaState::Finalized), "block {n}");
        }
    });
}
