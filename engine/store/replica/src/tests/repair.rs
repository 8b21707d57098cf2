//! Tests for the repair of damaged replicas.

use super::*;

/// Rewrites all of replica 1.
pub(super) async fn repair(store: &Store, data: &[u8]) {
    let block = store.get(id(1)).unwrap().block;
    let repair = crate::ReplicaRepair::begin(store, block).await.unwrap();
    for range in repair.ranges() {
        let bytes = Bytes::copy_from_slice(&data[range.start as usize..range.end as usize]);
        repair.write(range.start, bytes, false).await.unwrap();
    }
    repair.commit().await.unwrap();
}

#[test]
fn damaged_replica_survives_a_restart_and_is_repaired_durably() {
    for length in [9_000, 32_768, 33_000, 40_000] {
        block_on(async {
            let (data, disk) = (content(1, length), MemDisk::reordering());
            let (store, _) = open(&disk, small()).await;
            put(&store, 1, 10, &data, chunk(512)).await;
            store.sync_repair(id(1)).await.unwrap();
            // The last bytes of a file are also in its tail record.
            for path in disk.files() {
                for pattern in [&data[100..116], &data[length - 16..]] {
                    if let Some(at) = disk.content(&path).windows(16).position(|it| it == pattern) {
                        disk.edit(&path, |bytes| bytes[at] ^= 1);
                    }
                }
            }
            store.keep_for_repair(id(1)).await.unwrap();
            let disk = disk.after_crash(Keep::Mask(0));
            let (store, _) = open(&disk, small()).await;
            assert!(read_all(&store, 1).await.is_err());
            repair(&store, &data).await;
            let (store, _) = open(&disk.after_crash(Keep::Mask(0)), small()).await;
            assert!(read_all(&store, 1).await.unwrap() == data, "{length}");
        });
    }
}
