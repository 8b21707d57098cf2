//! Tests for copying segments from peers. A copy must be verified and durable before it takes
//! effect, and must never remove records that recovery decided to keep.

use crate::common::*;
use hadal_types::{Epoch, TxId};
use store_journal::{EMPTY_DIGEST, End, InstallAs, JournalError};
use test_support::block_on;

/// A copy is verified against the digest that recovery chose. Once installed, it replaces a local
/// segment that has the same txids but different records.
#[test]
fn copy_replaces_divergent_records() {
    let disk = new_disk();
    let source = batch(2, 1, 4, EMPTY_DIGEST);
    block_on(async {
        let journal = open_with_records(&disk, 4).await;
        let mut copy = journal
            .begin_copy(TxId(1), Epoch(2), EMPTY_DIGEST)
            .await
            .unwrap();
        copy.write(source.bytes().clone()).await.unwrap();
        assert!(matches!(
            copy.finish(TxId(4), digest(1, 4)).await,
            Err(JournalError::DigestDiffers { .. })
        ));
        assert!(matches!(
            copy.finish(TxId(5), source.digest()).await,
            Err(JournalError::NotWritten { .. })
        ));
        assert!(matches!(
            copy.finish(TxId(3), source.digest()).await,
            Err(JournalError::ExtraRecords { .. })
        ));
        copy.finish(TxId(4), source.digest()).await.unwrap();
        let original = journal.segment(TxId(1)).unwrap();
        assert_eq!(
            original.digest,
            Some(digest(1, 4)),
            "the copy is not installed yet"
        );
        let info = journal.install(copy, InstallAs::InProgress).await.unwrap();
        assert_eq!(
            (info.digest, info.writer_epoch, info.end),
            (Some(source.digest()), Some(Epoch(2)), Some(End::Clean))
        );
        journal.resume(TxId(1)).await.unwrap();
        append(&journal, 2, 5, 60).await.unwrap();
        journal
            .finalize(TxId(1), TxId(60), Some(digest(2, 60)))
            .await
            .unwrap();
    });
}

/// A copy that was not installed is never mistaken for a segment.
#[test]
fn uninstalled_copy_is_removed_on_open() {
    let disk = new_disk();
    block_on(async {
        let journal = open_async(&disk).await;
        let mut copy = journal
            .begin_copy(TxId(1), Epoch(2), EMPTY_DIGEST)
            .await
            .unwrap();
        for first in (1..4000).step_by(50) {
            let before = copy.digest();
            copy.write(batch(2, first, first + 49, before).bytes().clone())
                .await
                .unwrap();
        }
        drop(copy);
        let journal = open_async(&disk).await;
        assert!(journal.segments().is_empty());
    });
    assert!(disk.names(DIRECTORY).is_empty());
}

/// When a file has been truncated, it is unknown how many records were lost. The segment is
/// doubtful until recovery decides where it ends.
#[test]
fn cut_makes_truncated_segment_writable_again() {
    let disk = new_disk();
    block_on(open_with_records(&disk, 60));
    let mut bytes = disk.content(in_progress(1));
    bytes.truncate(4096 + 100);
    disk.put(in_progress(1), bytes);
    let journal = open(&disk);
    let Some(End::Doubtful(from)) = journal.segment(TxId(1)).unwrap().end else {
        panic!("a truncated file should be doubtful")
    };
    block_on(async {
        let info = journal.cut(TxId(1), TxId(from.0 - 1)).await.unwrap();
        assert_eq!(info.end, Some(End::Clean));
        journal.resume(TxId(1)).await.unwrap();
        append(&journal, 1, from.0, 100).await.unwrap();
    });
    assert_eq!(
        open(&disk).segment(TxId(1)).unwrap().digest,
        Some(digest(1, 100))
    );
}

/// A finalized copy can replace an in-progress segment, whatever it contains. It can also replace a
/// corrupt finalized segment.
#[test]
fn finalized_copy_replaces_in_progress_and_corrupt_segments() {
    let disk = new_disk();
    let source = batch(1, 1, 50, EMPTY_DIGEST);
    block_on(async {
        let journal = open_with_records(&disk, 60).await;
        let mut copy = journal
            .begin_copy(TxId(1), Epoch(1), EMPTY_DIGEST)
            .await
            .unwrap();
        copy.write(source.bytes().clone()).await.unwrap();
        copy.finish(TxId(50), source.digest()).await.unwrap();
        let info = journal.install(copy, InstallAs::Finalized).await.unwrap();
        assert!(info.finalized && info.end == Some(End::Clean) && journal.tail().is_none());
    });
    assert_eq!(disk.names(DIRECTORY).len(), 1);
    flip(&disk, &finalized(1, 50), 5000 * 8);
    block_on(async {
        let journal = open_async(&disk).await;
        let Some(End::Damaged(from)) = journal.segment(TxId(1)).unwrap().end else {
            panic!("corruption should be detected on open")
        };
        assert!(matches!(
            journal.read(from, TxId(99), 100).await,
            Err(JournalError::Unreadable { .. })
        ));
        assert_eq!(
            read_until_error(&journal).await,
            (1..from.0).collect::<Vec<_>>(),
            "intact records should still be served"
        );
        let mut copy = journal
            .begin_copy(TxId(1), Epoch(1), EMPTY_DIGEST)
            .await
            .unwrap();
        copy.write(source.bytes().clone()).await.unwrap();
        copy.finish(TxId(50), source.digest()).await.unwrap();
        journal.install(copy, InstallAs::Finalized).await.unwrap();
        assert_eq!(read_all(&journal, 1, 99).await.unwrap().len(), 50);
    });
}

async fn read_until_error(journal: &MemJournal) -> Vec<u64> {
    let mut found = Vec::new();
    while let Ok(Some(chunk)) = journal
        .read(TxId(found.len() as u64 + 1), TxId(999), 500)
        .await
    {
        found.extend(chunk.batch.records().map(|record| record.txid.0));
    }
    found
}

/// A purge keeps a copy that is still in use, whether or not the copy is finished. Once the copy
/// has been installed or abandoned, a later purge removes it.
#[test]
fn purge_keeps_copy_that_is_being_fetched() {
    for finished in [false, true] {
        let disk = new_disk();
        block_on(async {
            let journal = open_async(&disk).await;
            segment(&journal, 1, 1, 3).await;
            segment(&journal, 1, 4, 6).await;
            let source = batch(1, 1, 3, EMPTY_DIGEST);
            let mut copy = journal
                .begin_copy(TxId(1), Epoch(1), EMPTY_DIGEST)
                .await
                .unwrap();
            copy.write(source.bytes().clone()).await.unwrap();
            if finished {
                copy.finish(TxId(3), source.digest()).await.unwrap();
            }
            let purged = journal.purge(TxId(4)).await.unwrap();
            assert_eq!(purged.segments, [TxId(1)]);
            if !finished {
                copy.finish(TxId(3), source.digest()).await.unwrap();
            }
            journal.install(copy, InstallAs::Finalized).await.unwrap();
            assert_eq!(read_all(&journal, 1, 9).await.unwrap().len(), 6);
            let purged = journal.purge(TxId(4)).await.unwrap();
            assert_eq!(purged.segments, [TxId(1)]);
            let abandoned = journal
                .begin_copy(TxId(2), Epoch(1), EMPTY_DIGEST)
                .await
                .unwrap();
            drop(abandoned);
            journal.purge(TxId(4)).await.unwrap();
            let names = disk.names(DIRECTORY);
            let copies = names.iter().filter(|name| name.ends_with(".copy"));
            assert_eq!(copies.count(), 0);
            assert_eq!(journal.poisoned(), None);
            assert_eq!(read_all(&journal, 4, 9).await.unwrap().len(), 3);
        });
    }
}
