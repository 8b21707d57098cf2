//! Tests that check when the store uses the page cache and when it uses direct I/O.

use super::*;
use crate::CachePolicy;

const LARGE_LEN: usize = 400_000;

/// Guarantee: an hflush does not touch the device.
#[test]
fn flushes_do_not_touch_the_device() {
    block_on(async {
        let disk = MemDisk::reordering();
        let (store, _) = open(&disk, small()).await;
        let data = content(1, 70_000);
        let mut writer = store.create_rbw(id(1), gs(10), chunk(512)).await.unwrap();
        // The first flush creates an extent.
        writer.flush().await.unwrap();
        let before = store.counters();
        for end in (700..=data.len()).step_by(700) {
            send(&mut writer, &data, end - 700, end).await.unwrap();
            writer.flush().await.unwrap();
        }
        assert_eq!(read_all(&store, 1).await, Ok(data));
        assert_eq!(disk.direct_io(), (0, 0));
        let after = store.counters();
        assert_eq!(
            (after.syncs, after.dir_syncs),
            (before.syncs, before.dir_syncs)
        );
    });
}

#[test]
fn only_bulk_transfers_and_scans_bypass_the_cache() {
    block_on(async {
        let disk = MemDisk::reordering();
        let (store, _) = open(&disk, small()).await;
        put(&store, 1, 10, &content(1, LARGE_LEN), chunk(512)).await;
        assert_eq!(disk.direct_io().1, LARGE_LEN.div_ceil(16 << 10) as u64);
        let is_direct = async |length: usize, policy| {
            let before = disk.direct_io();
            let reader = store.open_located(block(1, 10, 0), 0, length as u64, policy);
            let mut reader = reader.await.unwrap();
            while reader.next_verified().await.unwrap().is_some() {}
            disk.direct_io() != before
        };
        assert!(!is_direct(4096, CachePolicy::ShortReads).await);
        assert!(!is_direct(4096, CachePolicy::HotData).await);
        assert!(is_direct(4096, CachePolicy::Never).await);
        assert!(is_direct(LARGE_LEN, CachePolicy::ShortReads).await);
        assert!(is_direct(LARGE_LEN, CachePolicy::HotData).await);
        assert!(
            !is_direct(LARGE_LEN, CachePolicy::HotData).await,
            "the replica should be hot by now"
        );
    });
}

/// Guarantee: direct and cached I/O are never mixed on an unsynced page.
///
/// The test disk panics on a violation.
#[test]
fn readers_never_mix_direct_and_cached_io_with_a_writer() {
    block_on(async {
        let disk = MemDisk::reordering();
        let (store, _) = open(&disk, small()).await;
        let data = content(1, 2 * LARGE_LEN);
        let mut writer = store.create_rbw(id(1), gs(10), chunk(512)).await.unwrap();
        let read_every_way = async |visible: usize| {
            assert_eq!(read_all(&store, 1).await.as_deref(), Ok(&data[..visible]));
            for at in (0..visible - 100).step_by(33_333) {
                let actual = read(&store, 1, at as u64, 100).await;
                assert_eq!(actual.as_deref(), Ok(&data[at..at + 100]));
            }
        };
        send(&mut writer, &data, 0, LARGE_LEN).await.unwrap();
        writer.flush().await.unwrap();
        read_every_way(LARGE_LEN).await;
        send(&mut writer, &data, LARGE_LEN, 2 * LARGE_LEN)
            .await
            .unwrap();
        writer.finish(false).await.unwrap();
        read_every_way(2 * LARGE_LEN).await;
    });
}

#[test]
fn paced_reader_keeps_its_file_when_the_replica_is_replaced() {
    block_on(async {
        let (store, _) = open(&MemDisk::default(), small()).await;
        let (old, new) = (content(1, LARGE_LEN), content(2, LARGE_LEN));
        put(&store, 1, 10, &old, chunk(512)).await;
        let scan =
            || store.open_located(block(1, 10, 0), 0, LARGE_LEN as u64, CachePolicy::HotData);
        // Only the first scan starts with a direct handle.
        drop(scan().await.unwrap());
        let mut reader = scan().await.unwrap();
        let deleted = store.delete(id(1), gs(10)).await.unwrap();
        store.collect(deleted).await.unwrap();
        put(&store, 1, 11, &new, chunk(512)).await;
        let tasks = writeback::Tasks::default();
        tasks.is_contended.set(true);
        reader.join_queue(|| std::rc::Rc::new(tasks));
        reader.begin_turn().await;
        assert!(old.starts_with(&reader.next().await.unwrap().unwrap().data));
    });
}
