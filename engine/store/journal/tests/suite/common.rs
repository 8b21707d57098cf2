//! Test helpers for a journal on an in-memory disk.

use hadal_env::Disk;
use hadal_types::{Epoch, TxId};
use std::path::{Path, PathBuf};
use store_journal::{Batch, Digest, EMPTY_DIGEST, Journal, JournalError, Options, Start, Tail};
use test_support::{MemDisk, block_on};

pub(crate) const DIRECTORY: &str = "/jn/edits";
pub(crate) const NAMESPACE: u64 = 77;
/// Uses small growth steps, so that segments grow early in a test.
pub(crate) const OPTIONS: Options = Options {
    namespace_id: NAMESPACE,
    initial_bytes: 4096,
    zero_ahead_bytes: 4096,
};

pub(crate) type MemJournal = Journal<MemDisk>;

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join(name)
}

pub(crate) fn in_progress(first: u64) -> PathBuf {
    path(&format!("edits_inprogress_{first:020}"))
}

pub(crate) fn finalized(first: u64, last: u64) -> PathBuf {
    path(&format!("edits_{first:020}-{last:020}"))
}

pub(crate) fn new_disk() -> MemDisk {
    let disk = MemDisk::default();
    block_on(disk.create_dir_all(Path::new(DIRECTORY))).unwrap();
    disk
}

pub(crate) async fn try_open(disk: &MemDisk, committed: u64) -> Result<MemJournal, JournalError> {
    Journal::open(disk, Path::new(DIRECTORY), OPTIONS, TxId(committed)).await
}

pub(crate) async fn open_async(disk: &MemDisk) -> MemJournal {
    try_open(disk, 0).await.unwrap()
}

pub(crate) fn open(disk: &MemDisk) -> MemJournal {
    open_committed(disk, 0)
}

pub(crate) fn open_committed(disk: &MemDisk, committed: u64) -> MemJournal {
    block_on(try_open(disk, committed)).expect("the journal should open")
}

/// Returns the payload for record `txid` of `epoch`. Both the length and the content vary from
/// record to record.
pub(crate) fn payload(epoch: u64, txid: u64) -> Vec<u8> {
    let length = 20 + (txid * 37 + epoch * 11) % 90;
    (0..length)
        .map(|i| u8::try_from((txid * 31 + epoch * 101 + i * 7) % 251 + 1).unwrap())
        .collect()
}

/// Builds records `first..=last` in one epoch, continuing a log whose digest is `before`.
pub(crate) fn batch(epoch: u64, first: u64, last: u64, before: Digest) -> Batch {
    Batch::frame(
        Epoch(epoch),
        TxId(first),
        before,
        (first..=last).map(|txid| payload(epoch, txid)),
    )
    .unwrap()
}

/// Returns the digest after records `1..=last` in one epoch.
pub(crate) fn digest(epoch: u64, last: u64) -> Digest {
    if last == 0 {
        EMPTY_DIGEST
    } else {
        batch(epoch, 1, last, EMPTY_DIGEST).digest()
    }
}

pub(crate) fn tail(journal: &MemJournal) -> Tail {
    journal.tail().expect("a segment should be open")
}

pub(crate) async fn start(
    journal: &MemJournal,
    epoch: u64,
    first: u64,
) -> Result<Tail, JournalError> {
    let before = if first == 1 {
        EMPTY_DIGEST
    } else {
        journal.digest_at(TxId(first - 1)).await?
    };
    journal
        .start_segment(TxId(first), Epoch(epoch), before, Start::Fresh)
        .await
}

/// Appends `first..=last` as one batch.
pub(crate) async fn append(
    journal: &MemJournal,
    epoch: u64,
    first: u64,
    last: u64,
) -> Result<(), JournalError> {
    let before = journal.tail().ok_or(JournalError::NoOpenSegment)?.digest;
    let appended = journal.append(batch(epoch, first, last, before)).await?;
    assert_eq!(appended.last, TxId(last));
    Ok(())
}

/// Opens an empty journal, and appends `1..=last` in epoch 1 as one batch.
pub(crate) async fn open_with_records(disk: &MemDisk, last: u64) -> MemJournal {
    let journal = open_async(disk).await;
    start(&journal, 1, 1).await.unwrap();
    append(&journal, 1, 1, last).await.unwrap();
    journal
}

/// Writes a whole segment: starts it, appends one batch, and finalizes it.
pub(crate) async fn segment(journal: &MemJournal, epoch: u64, first: u64, last: u64) {
    start(journal, epoch, first).await.unwrap();
    append(journal, epoch, first, last).await.unwrap();
    journal
        .finalize(TxId(first), TxId(last), Some(tail_digest(journal, last)))
        .await
        .unwrap();
}

fn tail_digest(journal: &MemJournal, last: u64) -> Digest {
    let tail = tail(journal);
    assert_eq!(tail.durable, TxId(last));
    tail.durable_digest
}

/// Reads all records from `from` in small chunks and checks their payloads. Returns the
/// `(epoch, txid)` of each record.
pub(crate) async fn read_all(
    journal: &MemJournal,
    from: u64,
    up_to: u64,
) -> Result<Vec<(u64, u64)>, JournalError> {
    let mut found = Vec::new();
    let mut next = TxId(from);
    while let Some(chunk) = journal.read(next, TxId(up_to), 300).await? {
        assert_eq!(chunk.batch.first(), next);
        for record in chunk.batch.records() {
            assert_eq!(
                record.payload,
                payload(record.epoch.0, record.txid.0),
                "wrong payload for txid {}",
                record.txid
            );
            found.push((record.epoch.0, record.txid.0));
        }
        next = chunk.batch.last().next();
    }
    Ok(found)
}

pub(crate) fn txids(found: &[(u64, u64)]) -> Vec<u64> {
    found.iter().map(|(_, txid)| *txid).collect()
}

pub(crate) fn flip(disk: &MemDisk, path: &Path, bit: usize) {
    let mut bytes = disk.content(path);
    bytes[bit / 8] ^= 1 << (bit % 8);
    disk.put(path, bytes);
}
