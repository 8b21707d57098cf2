//! Tests that the directory scanner detects missing, extra and truncated files.

use super::*;
use crate::{DirectoryFindings, VerifyOutcome};
use hadal_env::{Disk as _, File as _, OpenOptions};
use std::path::{Path, PathBuf};

fn file(n: u64) -> PathBuf {
    format!("/d1/replicas/blk_{n}").into()
}

async fn compare(store: &Store) -> DirectoryFindings {
    store
        .compare_directories(StorageUuid(1), async |_| {})
        .await
        .expect("the directory scan should succeed")
}

/// Builds a store with three FINALIZED replicas, one open replica and one deleted replica, and
/// checks that the scanner finds no problems.
async fn populated_store(options: StoreOptions) -> (MemDisk, Store) {
    let disk = &MemDisk::reordering();
    let (store, _) = open(disk, options).await;
    for n in 1..=4 {
        put(&store, n, 10, &content(n, 9_000), chunk(512)).await;
    }
    let deleted = store
        .delete(id(4), gs(10))
        .await
        .expect("delete the replica");
    let mut open = store
        .create_rbw(id(5), gs(10), chunk(512))
        .await
        .expect("create the replica");
    send(&mut open, &content(5, 9_000), 0, 9_000)
        .await
        .expect("send the data");
    open.sync().await.expect("sync the replica");
    let found = compare(&store).await;
    let no_findings = DirectoryFindings {
        compared: 3,
        ..DirectoryFindings::default()
    };
    assert_eq!(found, no_findings);
    store
        .collect(deleted)
        .await
        .expect("reclaim the deleted replica's space");
    let disk = disk.after_crash(Keep::All);
    let (store, _) = super::open(&disk, options).await;
    assert_eq!(compare(&store).await, no_findings);
    (disk, store)
}

#[test]
fn replica_with_missing_file_is_reported_until_the_file_returns() {
    block_on(async {
        let (disk, store) = populated_store(files_only()).await;
        let saved = disk.content(file(2));
        disk.remove(&file(2));
        assert_eq!(compare(&store).await.incomplete, [id(2)]);
        disk.put(file(2), saved);
        assert_eq!(compare(&store).await.incomplete, []);
        assert_eq!(read_all(&store, 2).await, Ok(content(2, 9_000)));
    });
}

/// Such a replica would pass verification, so it is dropped from the map and reported once. Other
/// replicas are unaffected.
#[test]
fn replica_whose_file_is_removed_under_a_reader_is_dropped_and_reported() {
    block_on(async {
        let (disk, store) = populated_store(files_only()).await;
        let reader = store.open_located(block(2, 10, 9_000), 0, 9_000, crate::CachePolicy::Never);
        let _reader = reader.await.unwrap();
        disk.remove(&file(2));
        let found = compare(&store).await;
        assert_eq!(found.missing, [block(2, 10, 9_000)]);
        assert_eq!(store.get(id(2)), None);
        let second_scan = compare(&store).await;
        assert_eq!((second_scan.compared, second_scan.missing), (2, Vec::new()));
        assert_eq!(read_all(&store, 1).await, Ok(content(1, 9_000)));
        // The dropped block can be written to this store again.
        put(&store, 2, 11, &content(2, 9_000), chunk(512)).await;
        assert_eq!(compare(&store).await.compared, 3);
    });
}

/// A replica whose file or extent was truncated behind the store's back is reported as short and
/// fails verification.
#[test]
fn truncated_file_or_extent_is_reported_and_fails_verification() {
    for options in [small(), files_only()] {
        block_on(async {
            let (disk, store) = populated_store(options).await;
            let path = store
                .locate(id(1))
                .expect("the replica should be on disk")
                .0;
            disk.edit(&path, |bytes| {
                bytes.truncate(if options.small_bytes == 0 {
                    5_000
                } else {
                    4_096
                })
            });
            let found = compare(&store).await;
            assert!(found.incomplete.contains(&id(1)), "{found:?}");
            assert!(
                found.missing.is_empty() && found.lost_extents.is_empty(),
                "{found:?}"
            );
            let verified = store.verify(id(1)).await;
            assert!(
                matches!(verified, Ok(VerifyOutcome::Corrupt { .. })),
                "{verified:?}"
            );
        });
    }
}

/// Checks the test disk itself: adding a file must not replace an existing one.
#[test]
fn test_disk_put_does_not_replace_other_files() {
    block_on(async {
        let disk = MemDisk::reordering();
        disk.create_dir_all(Path::new("/")).await.unwrap();
        let created = disk.open(Path::new("/made"), OpenOptions::create()).await;
        let created = created.expect("create the file");
        disk.put(Path::new("/put"), vec![1]);
        assert_eq!(created.length().await.expect("the file exists"), 0);
    });
}

/// A file whose block is not in the map is reported and left alone. A missing extent is also
/// reported.
#[test]
fn extra_file_and_lost_extent_are_reported() {
    block_on(async {
        let (disk, store) = populated_store(files_only()).await;
        let copy = disk.edit(&file(1), |bytes| bytes.clone());
        disk.put(file(77), copy);
        disk.put(Path::new("/d1/replicas/notes"), vec![1]);
        let found = compare(&store).await;
        assert_eq!(found.extra, [file(77)]);
        assert_eq!(found.compared, 3);
    });
    block_on(async {
        let (disk, store) = populated_store(small()).await;
        let path = store
            .locate(id(1))
            .expect("the replica should be on disk")
            .0;
        disk.remove(&path);
        let found = compare(&store).await;
        assert_eq!(
            (found.lost_extents, found.missing),
            (vec![path], Vec::new())
        );
    });
}

/// A FINALIZED replica whose file is missing is reported as corrupt when it is read.
#[test]
fn replica_with_missing_file_fails_verification() {
    block_on(async {
        let (disk, store) = populated_store(files_only()).await;
        disk.remove(&file(3));
        let verified = store.verify(id(3)).await.expect("the volume is healthy");
        let what = "replica file is missing";
        assert_eq!(verified, VerifyOutcome::Corrupt { chunk: 0, what });
        assert!(store.is_usable(StorageUuid(1)) && !store.is_usable(StorageUuid(2)));
        let next = store
            .next_finalized(StorageUuid(1), None)
            .expect("there should be a finalized replica");
        let key = hadal_types::mix(next.block.id);
        assert!((1..=3).all(|n| hadal_types::mix(id(n)) >= key));
    });
}
