//! Tests for lending replicas to programs on the same host.

use super::*;
use crate::{Borrower, LentData, Recall, meta_path};
use std::path::Path;
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Recorder(Mutex<Vec<Recall>>);

impl Borrower for Recorder {
    fn recall(&self, reason: Recall) {
        self.0.lock().unwrap().push(reason);
    }
}

const DATA_FILE: &str = "/d1/replicas/blk_1";

/// Borrows block 1 and checks that the loan contains exactly `data`.
async fn borrow(disk: &MemDisk, store: &Store, data: &[u8]) -> Arc<Recorder> {
    let recorder = Arc::new(Recorder::default());
    let borrower: Arc<dyn Borrower> = recorder.clone();
    let loan = store.lend(id(1), gs(10), &borrower).await.unwrap();
    let lent = match loan.data {
        LentData::File(path) => disk.content(&path),
        LentData::Copy(bytes) => bytes.to_vec(),
    };
    assert!(
        lent == data,
        "the loan has {} bytes, expected {}",
        lent.len(),
        data.len()
    );
    assert_eq!(
        loan.checksums,
        data.chunks(512).map(crc32c).collect::<Vec<_>>()
    );
    recorder
}

#[test]
fn loan_matches_block_and_is_recalled_on_change() {
    for options in [small(), files_only()] {
        for length in [0, 700, 8192, 16_384, 40_001] {
            block_on(async {
                let disk = MemDisk::reordering();
                let (store, _) = open(&disk, options).await;
                let (data, appended_len) = (content(1, length + 5000), length + 5000);
                let closed = put(&store, 1, 10, &data[..length], chunk(512)).await;
                let first = borrow(&disk, &store, &data[..length]).await;

                let mut writer = store.append(closed, gs(11), 1 << 20).await.unwrap();
                assert_eq!(*first.0.lock().unwrap(), [Recall::Changed]);
                let rejected = store.lend(id(1), gs(10), &(first.clone() as _)).await;
                assert!(matches!(rejected, Err(StoreError::Unfinalized { .. })));
                send(&mut writer, &data, length, appended_len)
                    .await
                    .unwrap();
                writer.finish(false).await.unwrap();
                let second = borrow(&disk, &store, &data).await;

                store.init_recovery(id(1), gs(11), gs(12)).await.unwrap();
                assert_eq!(*second.0.lock().unwrap(), [Recall::Changed]);
                let truncated_len = length + 33;
                store
                    .update_recovered(id(1), gs(12), appended_len as u64, truncated_len as u64)
                    .await
                    .unwrap();
                let third = borrow(&disk, &store, &data[..truncated_len]).await;

                let _deleted = store.delete(id(1), gs(12)).await.unwrap();
                assert_eq!(*third.0.lock().unwrap(), [Recall::Removed]);
                assert_eq!(first.0.lock().unwrap().len(), 1);
            });
        }
    }
}

#[test]
fn data_file_holds_raw_block_and_lending_repairs_its_tail() {
    block_on(async {
        let disk = MemDisk::reordering();
        let (store, _) = open(&disk, files_only()).await;
        let data = content(1, 40_001);
        put(&store, 1, 10, &data, chunk(512)).await;
        assert!(disk.content(Path::new(DATA_FILE)) == data);
        let corruptions: [fn(&mut Vec<u8>); 3] = [
            |bytes| bytes.truncate(39_000),
            |bytes| bytes.resize(50_000, 7),
            |bytes| bytes[40_000] ^= 1,
        ];
        for corruption in corruptions {
            let disk = disk.after_crash(Keep::All);
            disk.edit(Path::new(DATA_FILE), corruption);
            let (store, _) = open(&disk, files_only()).await;
            borrow(&disk, &store, &data).await;
        }
    });
}

/// A loan must carry the stored checksums. If they were recomputed from the data, the borrower
/// could not detect corruption.
#[test]
fn a_loan_has_the_stored_checksums() {
    block_on(async {
        let disk = MemDisk::reordering();
        let (store, _) = open(&disk, files_only()).await;
        let data = content(1, 40_001);
        put(&store, 1, 10, &data, chunk(512)).await;
        disk.flip(Path::new(DATA_FILE), 5, 1);
        let borrower: Arc<dyn Borrower> = Arc::new(Recorder::default());
        let loan = store.lend(id(1), gs(10), &borrower).await.unwrap();
        assert_eq!(loan.checksums[0], crc32c(&data[..512]));
    });
}

#[test]
fn data_file_without_meta_file_is_reported_and_kept() {
    block_on(async {
        let disk = MemDisk::reordering();
        let (store, _) = open(&disk, files_only()).await;
        let data = content(1, 40_001);
        put(&store, 1, 10, &data, chunk(512)).await;
        disk.remove(&meta_path(Path::new(DATA_FILE)));
        let found = store
            .compare_directories(StorageUuid(1), async |_| {})
            .await;
        assert_eq!(found.unwrap().short, [id(1)]);
        let disk = disk.after_crash(Keep::All);
        let (store, report) = open(&disk, files_only()).await;
        assert_eq!(store.get(id(1)), None);
        assert!(disk.content(report.corrupt[0].kept.as_ref().unwrap()) == data);
    });
}
