//! Tests for flushes that leave their bytes in write buffers. `crash` has more.

use super::shards::Shards;
use super::*;
use crate::layout::label::BufferLabel;
use hadal_env::{Disk, DiskBuf, Leftover, WriteBuffers};
use hadal_types::TxId;
use std::path::Path;

/// The lengths of a replica in a slot, and of one in its own files.
const LENGTHS: [usize; 2] = [5_000, 40_001];

/// Options with groups that are large enough for buffers of all sizes.
fn large() -> StoreOptions {
    StoreOptions {
        extent_bytes: 1 << 20,
        allocate_step: 1 << 20,
        ..StoreOptions::default()
    }
}

async fn start(options: StoreOptions) -> (MemDisk, Store) {
    let disk = MemDisk::reordering();
    let store = open_buffered(&disk, options, PLENTY).await;
    (disk, store)
}

async fn create(store: &Store, n: u64) -> Writer {
    let mut writer = store.create_rbw(id(n), gs(10), chunk(512)).await.unwrap();
    writer.allow_write_behind();
    writer
}

/// Sends the part of `data` that the replica lacks as one packet, as a node that forwards it would.
async fn forward(writer: &mut Writer, data: &[u8]) -> Result<(), StoreError> {
    let offset = writer.info().block.length / 512 * 512;
    let packet = &data[offset as usize..];
    let (slices, checksums) = (slices(packet), checksums(packet, offset, 512));
    let shared = writer.write_and_share(offset, &slices, &checksums).await?;
    assert!(shared.concat() == packet, "the packet at {offset} changed");
    writer.set_visible_length(data.len() as u64);
    Ok(())
}

async fn hflush(writer: &mut Writer, data: &[u8]) -> Result<u64, StoreError> {
    forward(writer, data).await?;
    writer.flush().await
}

/// Starts a store in which the last bytes of block 1 are only in a write buffer.
async fn start_with(data: &[u8]) -> (MemDisk, Store, Writer) {
    let (disk, store) = start(small()).await;
    let mut writer = create(&store, 1).await;
    hflush(&mut writer, data).await.unwrap();
    assert_eq!(published(&disk).len(), 1);
    (disk, store, writer)
}

fn published(disk: &MemDisk) -> Vec<Leftover> {
    disk.write_memory().published()
}

/// Kills the process, and returns what the next one recovers of block `n`.
async fn after_kill(disk: &MemDisk, options: StoreOptions, n: u64) -> Vec<u8> {
    let disk = disk.after_crash(Keep::Cached);
    let (store, report) = open(&disk, options).await;
    assert!(
        report.unusable_buffers == 0 && published(&disk).is_empty(),
        "{report:?}"
    );
    match store.get(id(n)) {
        Some(_) => read_recovered(&store, n).await.unwrap(),
        None => Vec::new(),
    }
}

/// Guarantee: an hflush into a write buffer needs no disk operation once its space is reserved.
#[test]
fn flush_within_the_reservation_needs_no_disk_operation() {
    for data in LENGTHS.map(|length| content(1, length)) {
        block_on(async {
            let (disk, store, mut writer) = start_with(&data[..data.len() - 600]).await;
            let before = disk.operations();
            hflush(&mut writer, &data).await.unwrap();
            assert_eq!(disk.operations(), before);
            let counters = store.counters();
            assert_eq!(
                (counters.flushes_buffered, counters.flushes_written),
                (2, 0)
            );
            assert!(after_kill(&disk, small(), 1).await == data);
            assert!(read_all(&store, 1).await.unwrap() == data);
        });
    }
}

/// A release that looked for another owner or marker would discard this one's leftovers.
#[test]
fn buffer_owner_and_marker_name_are_stable() {
    block_on(async {
        let (disk, _store, _writer) = start_with(b"data").await;
        let label = published(&disk).remove(0).label;
        assert_eq!(label.owner, volume(1).storage_if_new.0);
        let nonce = BufferLabel::decode(label.content).unwrap().nonce;
        assert!(disk.names("/d1").contains(&format!("buffered.{nonce}")));
    });
}

#[test]
fn reader_sees_every_flush() {
    block_on(async {
        let ((_, store), data) = (start(small()).await, content(1, 40_001));
        let mut writer = create(&store, 1).await;
        for end in [1, 2, 512, 4_096, 4_097, 16_384, 16_385, 40_001] {
            hflush(&mut writer, &data[..end]).await.unwrap();
            assert_eq!(read(&store, 1, 0, 1).await.unwrap(), data[..1]);
            assert!(read_all(&store, 1).await.unwrap() == data[..end], "{end}");
        }
    });
}

#[test]
fn kill_just_before_a_publication_keeps_the_previous_flush() {
    block_on(async {
        let data = content(1, 300_000);
        for (first, second) in [(100, 200), (5_000, 9_000), (5_000, 300_000)] {
            let (disk, store) = start(large()).await;
            let mut writer = create(&store, 1).await;
            hflush(&mut writer, &data[..first]).await.unwrap();
            disk.write_memory().end_process_at_next_publish();
            hflush(&mut writer, &data[..second]).await.unwrap();
            assert!(after_kill(&disk, large(), 1).await == data[..first]);
        }
    });
}

/// Flushes at each of `ends`, on a disk that fills up after `step` operations. Returns whether it did.
async fn fill_disk(options: StoreOptions, ends: &[usize], step: u64) -> bool {
    let case = format!("{ends:?}, step {step}, {options:?}");
    let ((disk, store), data) = (start(options).await, content(1, 100_000));
    let (mut writer, mut acked) = (create(&store, 1).await, 0);
    let full_at = disk.operations() + step;
    disk.inject(step, Fault::Exhausted);
    for &end in ends {
        match hflush(&mut writer, &data[..end]).await {
            Ok(_) => acked = end,
            Err(_) => break,
        }
    }
    let check = |found: Vec<u8>| {
        let length = found.len();
        assert!(
            length >= acked && data.starts_with(&found),
            "{case}: {length} of {acked} bytes"
        );
    };
    let killed = disk.after_crash(Keep::Cached);
    drop(writer.keep_for_recovery().await);
    assert_eq!(
        store.volumes()[0].failed,
        None,
        "a full disk failed the volume: {case}"
    );
    assert!(
        published(&disk).is_empty(),
        "a full disk stranded the replica: {case}"
    );
    check(after_kill(&disk, options, 1).await);

    // A replica that cannot be completed must be withheld until there is space.
    killed.inject(0, Fault::Exhausted);
    let (store, report) = open(&killed, options).await;
    let length = store.get(id(1)).map(|it| it.block.length as usize);
    match report.postponed.len() {
        0 => assert!(length.unwrap_or(0) >= acked, "{case}: {report:?}"),
        _ => assert_eq!(length, None, "{case}"),
    }
    check(after_kill(&killed, options, 1).await);
    disk.operations() > full_at
}

/// Guarantee: a disk that fills up after an ack loses no acknowledged byte, and stays in service.
#[test]
fn disk_that_fills_up_after_the_ack_loses_nothing() {
    for options in [small(), files_only(), writeback::rotational()] {
        for ends in [
            &[100, 3_000][..],
            // To a larger slot, and from there to files.
            &[3_000, 9_000, 20_000],
            &[20_000, 20_001, 30_000],
            // Around the ends of groups and of reservations.
            &[16_384, 16_385, 32_768, 49_153, 100_000],
        ] {
            let steps = (0..).take_while(|step| block_on(fill_disk(options, ends, *step)));
            assert!(steps.count() > 0);
        }
    }
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = "a full disk stranded the replica")]
fn planted_ack_without_reserved_space_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SkipReservation]);
    disk_that_fills_up_after_the_ack_loses_nothing();
}

#[test]
fn failed_write_of_acknowledged_bytes_fails_the_volume_and_keeps_the_buffer() {
    for data in LENGTHS.map(|length| content(1, length)) {
        block_on(async {
            let (disk, store, mut writer) = start_with(&data).await;
            disk.inject(0, IO_ERROR);
            assert!(writer.write_behind().await.is_err());
            assert!(store.volumes()[0].failed.is_some() && writer.flush().await.is_err());
            drop((writer, store));
            let (store, _) = open(&disk, small()).await;
            assert!(read_recovered(&store, 1).await.unwrap() == data);
        });
    }
}

/// Lets `action` run out of reserved space after `step` operations. Returns whether it got that far.
async fn break_reservation(data: &[u8], action: &str, step: u64) -> bool {
    let case = format!("{} bytes, {action}, step {step}", data.len());
    let (disk, store, mut writer) = start_with(data).await;
    put(&store, 2, 10, b"older", chunk(512)).await;
    let length = data.len() as u64;
    let mut reader = store.open_reader(id(1), gs(0), 0, length).await.unwrap();
    let full_at = disk.operations() + step;
    disk.inject(step, Fault::FullEvenIfReserved);
    match action {
        "write behind" => drop(writer.write_behind().await),
        "sync" => drop(writer.sync().await),
        "finish" => drop(writer.finish(false).await),
        "disconnect" => drop(writer.keep_for_recovery().await),
        _ => {
            if let Ok(found) = store.init_recovery(id(1), gs(10), gs(11)).await {
                assert_eq!(found.unwrap().block.length, length, "{case}");
            }
        }
    }
    let was_reached = disk.operations() > full_at;
    disk.heal();
    let failed = store.volumes().remove(0).failed;
    assert_eq!(failed, None, "a full disk failed the volume: {case}");
    assert_eq!(read_all(&store, 2).await.unwrap(), b"older");
    while let Ok(Some(part)) = reader.next().await {
        assert!(
            data[part.offset as usize..].starts_with(&part.data),
            "{case}"
        );
    }
    match store.init_recovery(id(1), gs(10), gs(12)).await {
        Ok(found) => assert_eq!(found.unwrap().block.length, length, "{case}"),
        Err(error) => {
            assert!(matches!(error, StoreError::OnFailedVolume { .. }), "{case}");
            assert!(store.visible_length(id(1), gs(10)).is_err());
            assert!(store.create_rbw(id(1), gs(13), chunk(512)).await.is_err());
            hflush(&mut create(&store, 3).await, b"new").await.unwrap();
            assert_eq!(store.counters().flushes_written, 1, "{case}");
        }
    }
    assert!(after_kill(&disk, small(), 1).await == data, "{case}");
    was_reached
}

#[test]
fn broken_reservation_withholds_only_its_replica() {
    for action in ["write behind", "sync", "finish", "disconnect", "recover"] {
        for data in LENGTHS.map(|length| content(1, length)) {
            let steps = (0..).take_while(|step| block_on(break_reservation(&data, action, *step)));
            assert!(steps.count() > 0);
        }
    }
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = "a full disk failed the volume")]
fn planted_failure_on_a_full_rewrite_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::FailOnFullRewrite]);
    broken_reservation_withholds_only_its_replica();
}

#[test]
fn copy_on_write_volume_uses_no_buffers() {
    block_on(async {
        let disk = MemDisk::reordering();
        disk.set_copy_on_write();
        let store = open_buffered(&disk, small(), PLENTY).await;
        hflush(&mut create(&store, 1).await, b"data").await.unwrap();
        disk.write_memory().erase();
        assert!(published(&disk).is_empty());
        assert!(!has_lost(&disk.after_crash(Keep::Cached)).await);
    });
}

/// Opens the volume, but does not start a run.
async fn has_lost(disk: &MemDisk) -> bool {
    let (store, _) = open(disk, small()).await;
    let volume = store.inner.live_volumes().next().unwrap();
    volume.has_lost_write_buffers()
}

fn draining() -> StoreOptions {
    StoreOptions {
        drains_only: true,
        ..small()
    }
}

/// What can happen between two runs, and whether the volume may then lack flushed bytes.
const INTERLUDES: [(&str, bool); 8] = [
    ("nothing", false),
    ("drain", false),
    ("drain and erase", false),
    ("blind drain", false),
    ("erase", true),
    ("erase and drain", true),
    ("blind start", true),
    ("0.5.0", true),
];

async fn play(disk: &MemDisk, interlude: &str) {
    for step in interlude.split(" and ") {
        let is_blind = step.starts_with("blind");
        disk.write_memory().set_limit(PLENTY.filter(|_| !is_blind));
        match step {
            "erase" => disk.write_memory().erase(),
            "drain" | "blind drain" => drop(open(disk, draining()).await),
            "blind start" => drop(open(disk, small()).await),
            "0.5.0" => {
                for name in disk.names("/d1") {
                    if name.starts_with("buffered.") {
                        let path = Path::new("/d1").join(name);
                        disk.remove_file(&path).await.unwrap();
                    }
                }
            }
            _ => {}
        }
    }
    disk.write_memory().set_limit(PLENTY);
}

#[test]
fn loss_of_buffers_is_known_until_the_next_run_starts() {
    for (interlude, is_lost) in INTERLUDES {
        let disk = block_on(start_with(b"data")).0.after_crash(Keep::Cached);
        block_on(play(&disk, interlude));
        for step in 0.. {
            let dying = disk.fork();
            dying.inject(step, Fault::Halt);
            let opened = dying.run(open(&dying, small()));
            let next = dying.after_crash(Keep::Cached);
            assert_eq!(block_on(has_lost(&next)), is_lost, "{interlude}, {step}");
            if opened.is_some() {
                break;
            }
        }
        block_on(async {
            drop(open_buffered(&disk, small(), None).await);
            assert!(!has_lost(&disk).await, "{interlude}");
        });
    }
}

#[test]
fn claims_are_released_only_without_leftovers() {
    for is_written in [false, true] {
        block_on(async {
            let (disk, _store, mut writer) = start_with(b"data").await;
            if is_written {
                writer.write_behind().await.unwrap();
            }
            let disk = disk.after_crash(Keep::Cached);
            let released = crate::release_claims(&disk, &disk, Path::new("/d1"), StorageUuid(1));
            released.await.unwrap();
            assert_eq!(disk.claims(1).is_empty(), is_written);
            disk.write_memory().erase();
            assert_eq!(has_lost(&disk).await, !is_written);
        });
    }
}

#[test]
fn volume_that_returns_gets_the_buffers_of_replicas_that_are_still_in_use() {
    for polls in 0..4 {
        for data in LENGTHS.map(|length| content(1, length)) {
            block_on(async {
                let (disk, store, mut writer) = start_with(&data).await;
                // A canceled call leaves its writes in flight, and a busy writer holds the lock.
                drop(poll_and_drop(writer.write_behind(), polls));
                let replica = store.find(id(1)).unwrap();
                let guard = replica.body.lock().await;
                let mut closed = Box::pin(store.close_volume(StorageUuid(1), true));
                assert!(poll_and_drop(&mut closed, 10).is_none());
                let early = Store::open(disk.clone(), vec![volume(1)], identity(), small());
                assert!(early.await.is_err());
                drop(guard);
                closed.await;
                let (store, report) = open(&disk, small()).await;
                assert_eq!((report.unusable_buffers, published(&disk).len()), (0, 0));
                assert!(read_recovered(&store, 1).await.unwrap() == data);
            });
        }
    }
}

#[test]
fn drained_volume_takes_all_flushed_bytes_to_another_host() {
    for data in LENGTHS.map(|length| content(1, length)) {
        block_on(async {
            let first = &data[..data.len() - 600];
            let (disk, store, mut writer) = start_with(first).await;
            let on_another_host = async || {
                let moved = disk.after_crash(Keep::Cached);
                moved.write_memory().erase();
                after_kill(&moved, small(), 1).await
            };
            store.drain_volume(StorageUuid(1)).await.unwrap();
            assert!(on_another_host().await == first);
            hflush(&mut writer, &data).await.unwrap();
            assert!(on_another_host().await == data);
        });
    }
}

#[test]
fn block_cannot_be_created_again_while_its_replay_is_postponed() {
    block_on(async {
        let (data, (disk, store)) = (content(1, 5_000), start(files_only()).await);
        hflush(&mut create(&store, 1).await, &data).await.unwrap();
        let disk = disk.after_crash(Keep::Cached);
        // Find a step at which a full disk interrupts the replay.
        for step in 0..200 {
            let disk = disk.fork();
            disk.inject(step, Fault::FullEvenIfReserved);
            let opened = Store::open(disk.clone(), vec![volume(1)], identity(), files_only()).await;
            let Some((store, _)) = opened.ok().filter(|it| !it.1.postponed.is_empty()) else {
                continue;
            };
            disk.heal();
            assert!(
                store
                    .inner
                    .live_volumes()
                    .all(|it| it.has_lost_write_buffers())
            );
            for created in [
                store.create_rbw(id(1), gs(10), chunk(512)).await,
                store.create_temporary(id(1), gs(11), chunk(512)).await,
            ] {
                assert!(matches!(created, Err(StoreError::OnFailedVolume { .. })));
            }
            drop(create(&store, 2).await);
            assert!(after_kill(&disk, files_only(), 1).await == data);
            return;
        }
        panic!("no replay was postponed");
    });
}

#[test]
fn leftovers_that_a_drain_cannot_see_stay_valid() {
    for data in LENGTHS.map(|length| content(1, length)) {
        block_on(async {
            let (disk, _store, _writer) = start_with(&data).await;
            let disk = disk.after_crash(Keep::Cached);
            disk.write_memory().set_limit(None);
            drop(open(&disk, draining()).await);
            disk.write_memory().set_limit(PLENTY);
            assert!(after_kill(&disk, small(), 1).await == data);
        });
    }
}

/// Guarantee: a leftover write buffer never revives or changes a replica that was deleted,
/// truncated or recovered. A lost one is noticed.
///
/// A process that cannot see the buffers changes the replica. The next one sees them again.
#[test]
fn stale_leftovers_change_nothing() {
    for change in ["delete", "truncate", "recover", "rewrite"] {
        for data in LENGTHS.map(|length| content(1, length)) {
            block_on(async {
                let (disk, _, mut writer) = start_with(&data[..data.len() - 600]).await;
                let length = writer.sync().await.unwrap();
                hflush(&mut writer, &data).await.unwrap();

                let disk = disk.after_crash(Keep::Cached);
                let store = open_buffered(&disk, small(), None).await;
                if let "delete" | "rewrite" = change {
                    let deleted = store.delete(id(1), gs(10)).await.unwrap();
                    store.collect(deleted).await.unwrap();
                } else {
                    let to = if change == "truncate" { 700 } else { length };
                    store.init_recovery(id(1), gs(10), gs(11)).await.unwrap();
                    store
                        .update_recovered(id(1), gs(11), length, to)
                        .await
                        .unwrap();
                }
                if change == "rewrite" {
                    let other = content(2, length as usize);
                    hflush(&mut create(&store, 1).await, &other).await.unwrap();
                }
                let expected = read_all(&store, 1).await;

                let disk = disk.after_crash(Keep::Cached);
                disk.write_memory().set_limit(PLENTY);
                let (store, report) = open(&disk, small()).await;
                let found = read_recovered(&store, 1).await;
                assert!(found == expected, "a stale buffer undid the {change}");
                assert_eq!((report.unusable_buffers, published(&disk).len()), (1, 0));
            });
        }
    }
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = "a stale buffer undid")]
fn planted_replay_of_stale_buffers_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ReplayStaleBuffers]);
    stale_leftovers_change_nothing();
}

#[test]
fn leftovers_wait_for_their_own_volume() {
    block_on(async {
        let data = content(1, 5_000);
        let disk = start_with(&data).await.0.after_crash(Keep::Cached);
        let other = Store::open(disk.clone(), vec![volume(2)], identity(), small());
        assert_eq!(state(&other.await.unwrap().0, 1), None);
        assert!(after_kill(&disk, small(), 1).await == data);
    });
}

#[test]
fn leftovers_survive_a_change_of_the_shard_count() {
    for (before, after) in [(1, 3), (3, 1), (2, 5)] {
        block_on(async {
            let (disk, data) = (MemDisk::reordering(), |n| content(n, n as usize * 3_000));
            disk.write_memory().set_limit(PLENTY);
            let (shards, _) = Shards::open(&disk, small(), before).await;
            shards.0[0].set_format(FormatVersion::V8).await.unwrap();
            for n in 1..=10 {
                hflush(&mut create(shards.store_for(n), n).await, &data(n))
                    .await
                    .unwrap();
            }
            let (shards, report) = Shards::open(&disk.fork(), small(), after).await;
            assert_eq!(report.replayed, 10);
            for n in 1..=10 {
                assert!(read_recovered(shards.store_for(n), n).await.unwrap() == data(n));
            }
        });
    }
}

#[test]
fn rot_does_not_cost_the_buffered_bytes_after_it() {
    // The second offset is in the last unit that was written.
    for (offset, syncs) in [
        (5_000, true),
        (5_000, false),
        (36_000, true),
        (36_000, false),
    ] {
        block_on(async {
            let (data, case) = (content(1, 47_000), format!("{offset}, {syncs}"));
            let (disk, _, mut writer) = start_with(&data[..40_001]).await;
            writer.write_behind().await.unwrap();
            if syncs {
                writer.sync().await.unwrap();
            }
            hflush(&mut writer, &data).await.unwrap();
            let mut disk = disk.after_crash(Keep::All);
            disk.edit(Path::new("/d1/replicas/blk_1"), |it| it[offset] ^= 1);
            // The second startup has only what the first one made durable.
            for _ in 0..2 {
                let (store, _) = open(&disk, small()).await;
                disk = disk.after_crash(Keep::Mask(0));
                assert!(
                    store.get(id(1)).unwrap().block.length <= offset as u64,
                    "{case}"
                );
                let salvage = store.init_salvage(id(1), gs(10), gs(11)).await;
                let (found, damage) = salvage.unwrap().unwrap();
                assert_eq!((found.block.length, damage.len()), (47_000, 1), "{case}");
                let start = offset as u64 / 512 * 512;
                assert_eq!(damage[0].range, start..start + 512, "{case}");
            }
        });
    }
}

#[test]
fn damaged_leftover_is_reported_and_not_written() {
    let damages: [fn(&mut BufferLabel, &mut [u8]); 4] = [
        |label, bytes| bytes[label.at as usize + 9] ^= 1,
        |label, _| label.length = u32::MAX,
        |label, _| label.at = u32::MAX,
        |label, _| label.offset += 1,
    ];
    for damage in damages {
        block_on(async {
            let data = content(1, 40_001);
            let (disk, _, mut writer) = start_with(&data[..39_000]).await;
            writer.sync().await.unwrap();
            hflush(&mut writer, &data).await.unwrap();
            let disk = disk.after_crash(Keep::Cached);
            let Leftover {
                key,
                mut label,
                bytes,
            } = published(&disk).remove(0);
            disk.discard(key);
            let mut buf = disk.take(bytes.len()).unwrap();
            buf.as_mut().copy_from_slice(&bytes);
            let mut decoded = BufferLabel::decode(label.content).unwrap();
            damage(&mut decoded, buf.as_mut());
            label.content = decoded.encode();
            buf.publish(&label);
            drop(buf);

            let drained = disk.fork();
            drop(open(&drained, draining()).await);
            assert!(has_lost(&drained).await);
            let (store, report) = open(&disk, small()).await;
            assert_eq!((report.unusable_buffers, published(&disk).len()), (1, 0));
            assert!(read_recovered(&store, 1).await.unwrap() == data[..39_000]);
        });
    }
}

#[test]
fn flush_waits_for_the_disk_while_all_buffers_are_taken() {
    block_on(async {
        let (disk, data) = (MemDisk::reordering(), content(1, 3_000));
        let store = open_buffered(&disk, small(), Some(32 << 10)).await;
        let flushes = || {
            (
                store.counters().flushes_buffered,
                store.counters().flushes_written,
            )
        };
        let (mut first, mut second) = (create(&store, 1).await, create(&store, 2).await);
        hflush(&mut first, &data).await.unwrap();
        hflush(&mut second, &data[..100]).await.unwrap();
        assert_eq!(flushes(), (1, 1));
        assert!(after_kill(&disk, small(), 2).await == data[..100]);
        first.rest().await.unwrap();
        hflush(&mut second, &data).await.unwrap();
        assert_eq!(flushes(), (2, 1));
        assert!(after_kill(&disk, small(), 2).await == data);
    });
}

#[test]
fn nothing_stays_published_once_the_bytes_are_written_or_unwanted() {
    let actions = [
        "write behind",
        "sync",
        "rest",
        "finish",
        "disconnect",
        "flush open",
        "delete",
        "trash",
        "block recovery",
        "pipeline recovery",
        "close recovery",
    ];
    for action in actions {
        for data in LENGTHS.map(|length| content(1, length)) {
            block_on(async {
                let (disk, store, mut writer) = start_with(&data).await;
                let (id, old, new) = (id(1), gs(10), gs(11));
                let outcome = match action {
                    "write behind" => writer.write_behind().await,
                    "sync" => writer.sync().await.map(drop),
                    "rest" => writer.rest().await,
                    "finish" => writer.finish(false).await.map(drop),
                    "disconnect" => writer.keep_for_recovery().await,
                    "flush open" => store.flush_open(id).await.map(drop),
                    "delete" => store.delete(id, old).await.map(drop),
                    "trash" => store.set_aside(id, old, TxId(50)).await.map(drop),
                    "block recovery" => store.init_recovery(id, old, new).await.map(drop),
                    "pipeline recovery" => {
                        store.recover_rbw(id, old, new, 0, u64::MAX).await.map(drop)
                    }
                    _ => store
                        .recover_close(writer.info().block, new)
                        .await
                        .map(drop),
                };
                outcome.unwrap();
                assert!(published(&disk).is_empty(), "{action}");
                let expected = if let "delete" | "trash" = action {
                    &[]
                } else {
                    &data[..]
                };
                assert!(after_kill(&disk, small(), 1).await == expected, "{action}");
            });
        }
    }
}

/// Guarantee: a slow stream holds only a small buffer.
#[test]
fn buffer_size_follows_the_rate() {
    block_on(async {
        let ((disk, store), data) = (start(large()).await, content(1, 3 << 20));
        let (mut writer, mut length) = (create(&store, 1).await, 0);
        for (seconds, rate, kib) in [
            (40, 4_000, 64),
            (3, 100_000, 256),
            (2, 900_000, 1024),
            (5, 1_000, 64),
        ] {
            let mut size = 0;
            for _ in 0..seconds {
                for _ in 0..10 {
                    length += rate / 10;
                    hflush(&mut writer, &data[..length]).await.unwrap();
                }
                size = published(&disk)[0].bytes.len();
                writer.write_behind().await.unwrap();
            }
            assert_eq!(
                size.next_power_of_two() >> 10,
                kib,
                "{rate} bytes per second"
            );
        }
        assert_eq!(store.counters().flushes_written, 0);
        assert!(after_kill(&disk, large(), 1).await == data[..length]);
    });
}

#[test]
fn fast_stream_is_copied_once() {
    block_on(async {
        let ((_, store), data) = (start(large()).await, content(1, 4 << 20));
        let mut writer = create(&store, 1).await;
        // Hadoop's client sends packets of this size.
        for end in (0..data.len()).step_by(64_512).skip(1) {
            hflush(&mut writer, &data[..end]).await.unwrap();
        }
        let length = writer.finish(true).await.unwrap().length;
        assert_eq!(store.counters().bytes_copied, length);
    });
}

/// Hadoop's client flushes every packet, so only their size tells a bulk writer from a log. The test
/// disk panics if a reader or the writer mixes direct and cached I/O on a page.
#[test]
fn buffered_writer_bypasses_the_cache_until_it_acts_like_a_log() {
    const PACKET: usize = 64_512;
    let data = content(1, 80 * PACKET);
    for (short_flushes, syncs, is_direct) in [
        (0, false, true),
        (1, false, true),
        (2, false, false),
        (0, true, false),
    ] {
        block_on(async {
            let (disk, store) = start(large()).await;
            let mut writer = create(&store, 1).await;
            for packet in 1..=40 {
                hflush(&mut writer, &data[..packet * PACKET]).await.unwrap();
            }
            writer.write_behind().await.unwrap();
            for flush in 1..=short_flushes {
                let end = 40 * PACKET + flush * 700;
                hflush(&mut writer, &data[..end]).await.unwrap();
            }
            if syncs {
                writer.sync().await.unwrap();
            }
            let before = disk.direct_io().1;
            assert!(before > 0);
            for end in (41..=80).map(|packet| packet * PACKET) {
                hflush(&mut writer, &data[..end]).await.unwrap();
            }
            assert!(read_all(&store, 1).await.unwrap() == data);
            assert_eq!(disk.direct_io().1 > before, is_direct);
            assert!(after_kill(&disk, large(), 1).await == data);
        });
    }
}

/// Two streams change their rates and compete for buffers, while readers and cancellations
/// interrupt them. Then the process is killed, the disk fills up, or a write fails.
#[test]
fn flushed_bytes_survive_while_buffers_are_resized() {
    let data = content(1, 1 << 20);
    for seed in effort::seeds(60, 0..2_000) {
        println!("seed {seed}");
        let (mut rng, disk) = (Rng::new(seed), MemDisk::reordering());
        let options = StoreOptions {
            group_bytes: *rng.one_of(&[16 << 10, 96 << 10, 288 << 10]),
            small_bytes: *rng.one_of(&[0, 16 << 10, 256 << 10]),
            allocate_step: 128 << 10,
            extent_bytes: 300 << 10,
            rotational: Some(rng.chance(1, 3)),
            ..small()
        };
        let options = StoreOptions {
            small_bytes: options.small_bytes.min(options.group_bytes),
            ..options
        };
        let limit = *rng.one_of(&[PLENTY, Some(64 << 10), Some(400 << 10)]);
        let store = block_on(open_buffered(&disk, options, limit));
        let mut streams = [1, 2].map(|n| (n, block_on(create(&store, n)), 0));
        let fault = *rng.one_of(&[
            Fault::Halt,
            Fault::Halt,
            Fault::Exhausted,
            Fault::Full,
            IO_ERROR,
        ]);
        disk.inject(rng.below(120), fault);
        let outcome = disk.run(async {
            for _ in 0..40 {
                let (n, writer, acked) = &mut streams[rng.index(2)];
                let most = *rng.one_of(&[600, 9_000, 9_000, 40_000, 200_000]);
                let end = data
                    .len()
                    .min(writer.info().block.length as usize + rng.index(most));
                forward(writer, &data[..end]).await?;
                match rng.below(12) {
                    0 => writer.write_behind().await?,
                    1 => writer.rest().await?,
                    2 => writer.sync().await.map(drop)?,
                    3 => match read_all(&store, *n).await {
                        Ok(found) => assert!(found.len() >= *acked && data.starts_with(&found)),
                        Err(error) => assert!(fault != Fault::Halt, "{error}"),
                    },
                    4 => drop(poll_and_drop(store.flush_open(id(*n)), rng.index(8))),
                    5 => {}
                    _ => {
                        writer.flush().await?;
                        if disk.write_memory().is_alive() {
                            *acked = end;
                        }
                    }
                }
            }
            Ok::<_, StoreError>(())
        });
        assert!(
            fault != Fault::Halt || !matches!(outcome, Some(Err(_))),
            "{outcome:?}"
        );
        for (n, writer, acked) in streams {
            if let Fault::Exhausted | Fault::Full = fault {
                drop(block_on(writer.keep_for_recovery()));
                assert_eq!(store.volumes()[0].failed, None);
            }
            let found = block_on(after_kill(&disk, options, n));
            assert!(
                found.len() >= acked && data.starts_with(&found),
                "{fault:?}: {} of {acked} bytes",
                found.len()
            );
        }
    }
}
