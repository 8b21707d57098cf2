//! Counts the seeks and bytes that reads cost a spinning disk.

use super::*;
use crate::VerifyOutcome;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};

/// A group of [`small`], which stands for 1 MiB.
const GROUP: u64 = 16 << 10;
const LENGTH: u64 = 48 * GROUP + 100;

/// Returns a store with the replicas 1 to 8.
fn populated(is_rotational: bool, is_adopted: bool) -> (MemDisk, Store) {
    let disk = MemDisk::default();
    if is_rotational {
        disk.set_rotational();
    }
    if is_adopted {
        adopted::adopt(&disk, 8, LENGTH);
    }
    let (store, _) = block_on(open(&disk, small()));
    for n in (1..=8).filter(|_| !is_adopted) {
        block_on(put(&store, n, 1, &content(n, LENGTH as usize), chunk(512)));
    }
    (disk, store)
}

#[test]
fn concurrent_long_reads_transfer_several_groups_per_seek() {
    for (is_rotational, is_adopted) in [(true, false), (true, true), (false, false)] {
        let (disk, store) = populated(is_rotational, is_adopted);
        for kind in ["client", "copy", "scanner"] {
            let read = async |n| match kind {
                "client" => assert!(read_all(&store, n).await == Ok(content(n, LENGTH as usize))),
                "copy" => {
                    let reader = store.open_reader(id(n), gs(0), 0, LENGTH).await;
                    let mut reader = reader.unwrap().without_read_ahead();
                    while reader.next_verified().await.unwrap().is_some() {}
                }
                _ => assert_eq!(
                    store.verify(id(n)).await.unwrap(),
                    VerifyOutcome::Ok { bytes: LENGTH }
                ),
            };
            let (seeks, _) = block_on(disk.cold_reads(join_all((1..=8).map(read))));
            // With 4 MiB per seek, a disk spends 70 % of its time transferring.
            assert_eq!(
                seeks <= 8 * 48 / 4,
                is_rotational,
                "{kind}: {seeks} seeks, adopted: {is_adopted}"
            );
        }
    }
}

#[test]
fn read_ahead_is_bounded_by_the_range_and_by_what_was_consumed() {
    let (disk, store) = populated(true, true);
    for (length, parts, groups_max) in [
        (LENGTH, 0, 0),
        (LENGTH, 2, 2),
        (LENGTH, 5, 6),
        (LENGTH, 20, 32),
        (3 * GROUP, 3, 3),
        (512, 1, 0),
    ] {
        let (_, bytes) = block_on(disk.cold_reads(async {
            let mut reader = store.open_reader(id(1), gs(0), 0, length).await.unwrap();
            for _ in 0..parts {
                reader.next().await.unwrap().unwrap();
            }
        }));
        assert!(
            bytes / GROUP <= groups_max,
            "{bytes} bytes for {parts} parts"
        );
    }
}

#[test]
fn scanner_reads_the_device_and_finds_corruption_anywhere_in_a_turn() {
    let (disk, store) = populated(true, false);
    let path = std::path::Path::new("/d1/replicas").join(id(1).to_string());
    for group in [0, 3, 7, 8, 47] {
        let (byte, direct_reads) = (group * GROUP, disk.direct_io().0);
        disk.flip(&path, byte as usize, 1);
        let outcome = block_on(store.verify(id(1))).unwrap();
        assert_eq!(outcome, bad_checksum(byte / 512));
        assert!(disk.direct_io().0 > direct_reads + group);
        disk.flip(&path, byte as usize, 1);
    }
}

#[test]
fn scanner_tells_an_unreadable_sector_from_a_checksum_mismatch() {
    let (disk, store) = populated(false, false);
    let path = std::path::Path::new("/d1/replicas").join(id(1).to_string());
    disk.break_sector(&path, 0..512);
    let what = "the disk cannot read it";
    let outcome = block_on(store.verify(id(1))).unwrap();
    assert_eq!(outcome, VerifyOutcome::Corrupt { chunk: 0, what });
}

#[test]
fn small_replicas_share_seeks_only_if_read_in_order() {
    block_on(async {
        let disk = MemDisk::default();
        let options = StoreOptions {
            rotational: Some(true),
            extent_bytes: 8 << 20,
            ..StoreOptions::default()
        };
        let (store, _) = open(&disk, options).await;
        for n in 0..120 {
            put(&store, n, 1, &content(n, 64 << 10), chunk(512)).await;
        }
        let read = async |n| assert!(read_all(&store, n).await == Ok(content(n, 64 << 10)));
        // Two thirds of the reads go to other DataNodes.
        let in_order = stream::iter((0..120).step_by(3)).for_each_concurrent(16, &read);
        let (seeks, _) = disk.cold_reads(in_order).await;
        assert!(seeks <= 12, "{seeks} seeks for 40 replicas");
        let scattered = stream::iter([5, 70, 30, 110]).for_each(&read);
        assert_eq!(disk.cold_reads(scattered).await, (4, 4 * (68 << 10)));
    });
}
