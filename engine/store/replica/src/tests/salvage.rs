//! Tests that block recovery can use every intact chunk of a damaged replica.

use super::*;
use crate::{Damage, ReadPart, checksums_of};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Writes {
    OneSync,
    /// Only this leaves a record of what was durable.
    Syncs,
    /// This leaves older versions in slots.
    Flushes,
}

async fn write(store: &Store, data: &[u8], writes: Writes) -> Writer {
    let mut writer = store.create_rbw(id(1), gs(10), chunk(512)).await.unwrap();
    let step = if writes == Writes::OneSync {
        data.len()
    } else {
        6000
    };
    for from in (0..data.len()).step_by(step) {
        send(&mut writer, data, from, data.len().min(from + step))
            .await
            .unwrap();
        match writes {
            Writes::Flushes => writer.flush().await.unwrap(),
            Writes::OneSync | Writes::Syncs => writer.sync().await.unwrap(),
        };
    }
    writer
}

/// Damages `count` bytes at `offset`, in the files whose paths contain `name`.
fn rot(disk: &MemDisk, name: &str, data: &[u8], offset: usize, count: usize) {
    for path in disk
        .files()
        .iter()
        .filter(|it| it.to_string_lossy().contains(name))
    {
        for (at, bytes) in disk.content(path).windows(16).enumerate() {
            if bytes == &data[offset..offset + 16] {
                (at..at + count).for_each(|at| disk.flip(path, at, 1));
            }
        }
    }
}

/// Kills the process, calls [`rot`], and starts again.
async fn restart_with_rot(
    disk: &MemDisk,
    name: &str,
    data: &[u8],
    offset: usize,
    count: usize,
) -> (Store, StartupReport) {
    let disk = disk.after_crash(Keep::All);
    rot(&disk, name, data, offset, count);
    open(&disk, small()).await
}

async fn salvage(store: &Store) -> (u64, Vec<Damage>) {
    let (found, damage) = store
        .init_salvage(id(1), gs(10), gs(11))
        .await
        .unwrap()
        .unwrap();
    (found.block.length, damage)
}

#[test]
fn bit_rot_costs_an_open_replica_only_one_chunk() {
    for writes in [Writes::OneSync, Writes::Syncs, Writes::Flushes] {
        for length in [5000, 40_000] {
            for offset in [100, 4200, length - 700, length - 30] {
                for (restarts, is_patched) in
                    [(false, false), (false, true), (true, false), (true, true)]
                {
                    block_on(check_rot(
                        writes,
                        &content(1, length),
                        offset,
                        restarts,
                        is_patched,
                    ));
                }
            }
        }
    }
}

async fn check_rot(writes: Writes, data: &[u8], offset: usize, restarts: bool, is_patched: bool) {
    let (disk, length) = (MemDisk::reordering(), data.len() as u64);
    let case = format!("{writes:?}, byte {offset} of {length}, restarts: {restarts}");
    let (mut store, _) = open(&disk, small()).await;
    write(&store, data, writes)
        .await
        .keep_for_recovery()
        .await
        .unwrap();
    if restarts {
        (store, _) = restart_with_rot(&disk, "/", data, offset, 1).await;
    } else {
        rot(&disk, "/", data, offset, 1);
    }
    let (start, end) = (
        offset / 512 * 512,
        data.len().min(offset.next_multiple_of(512)),
    );
    let range = start as u64..end as u64;
    let expected = Damage {
        range: range.clone(),
        is_rot: true,
    };
    assert_eq!(salvage(&store).await, (length, vec![expected]), "{case}");
    assert!(
        store
            .read_patch(id(1), gs(11), range.clone())
            .await
            .is_err()
    );
    let is_patched = is_patched && end - start == 512;
    if is_patched {
        let patch = ReadPart {
            offset: range.start,
            data: Bytes::copy_from_slice(&data[start..end]),
            checksums: checksums_of(&data[start..end], 512),
        };
        assert!(store.write_patch(id(1), gs(12), &patch).await.is_err());
        store.write_patch(id(1), gs(11), &patch).await.unwrap();
    }
    store
        .update_recovered(id(1), gs(11), length, length)
        .await
        .unwrap();
    assert!(
        read_all(&store, 1).await.ok().as_deref() == is_patched.then_some(data),
        "{case}"
    );
    assert!(
        read(&store, 1, range.end, length - range.end)
            .await
            .unwrap()
            == data[end..],
        "{case}"
    );
}

#[test]
fn chunks_after_a_possibly_torn_write_remain_available() {
    block_on(async {
        let (disk, data) = (MemDisk::reordering(), content(1, 40_000));
        write(&open(&disk, small()).await.0, &data, Writes::OneSync).await;
        let (store, _) = restart_with_rot(&disk, "/", &data, 1030, 100).await;
        let torn = Damage {
            range: 1024..1536,
            is_rot: false,
        };
        assert_eq!(salvage(&store).await, (40_000, vec![torn]));
        let patch = store.read_patch(id(1), gs(11), 1536..2048).await.unwrap();
        assert!(patch.data == data[1536..2048]);
    });
}

/// An old tail record covers part of the damaged unit, and intact units may or may not follow it.
#[test]
fn damage_to_synced_units_is_never_taken_for_the_end() {
    for synced in [12_288, 40_000] {
        block_on(async {
            let (disk, data) = (MemDisk::reordering(), content(1, synced + 100));
            let (store, _) = open(&disk, files_only()).await;
            let mut writer = write(&store, &data[..8300], Writes::OneSync).await;
            for (from, to) in [(8300, synced), (synced, data.len())] {
                send(&mut writer, &data, from, to).await.unwrap();
                writer.sync().await.unwrap();
            }
            let (store, _) = restart_with_rot(&disk, "/", &data, 12_000, 100).await;
            let rot = Damage {
                range: 11_776..12_288,
                is_rot: true,
            };
            assert_eq!(salvage(&store).await, (data.len() as u64, vec![rot]));
        });
    }
}

#[test]
fn startup_repairs_a_file_from_the_slot_that_it_outgrew() {
    block_on(async {
        let (disk, data) = (MemDisk::reordering(), content(1, 40_000));
        write(&open(&disk, small()).await.0, &data, Writes::Flushes).await;
        let (store, _) = restart_with_rot(&disk, "blk_", &data, 1030, 100).await;
        assert!(read_recovered(&store, 1).await.unwrap() == data);
    });
}

#[test]
fn rotted_replica_is_not_offered_as_short_but_intact() {
    block_on(async {
        let (disk, data) = (MemDisk::reordering(), content(1, 40_000));
        write(&open(&disk, small()).await.0, &data, Writes::OneSync).await;
        let (store, _) = restart_with_rot(&disk, "/", &data, 20_000, 1).await;
        let found = store.init_recovery(id(1), gs(10), gs(11)).await;
        assert!(
            matches!(found, Err(StoreError::Corrupt { .. })),
            "{found:?}"
        );
    });
}

#[test]
fn bit_rot_does_not_reopen_a_replica_that_was_just_closed() {
    for (length, durable) in [(5000, true), (5000, false), (40_000, false)] {
        block_on(async {
            let (disk, data) = (MemDisk::reordering(), content(1, length));
            let writer = write(&open(&disk, small()).await.0, &data, Writes::Flushes).await;
            let closed = writer.finish(durable).await.unwrap();
            let (store, report) = restart_with_rot(&disk, "/", &data, 1030, 1).await;
            assert_eq!(store.finalized(StorageUuid(1)), [closed]);
            assert_eq!(report.damaged, [id(1)]);
        });
    }
}

#[test]
fn replica_that_stored_less_than_it_accepted_counts_as_restarted() {
    for (accepted, expected) in [(5000, ReplicaState::Rbw), (5001, ReplicaState::Rwr)] {
        block_on(async {
            let (store, _) = open(&MemDisk::reordering(), small()).await;
            let writer = write(&store, &content(1, 5000), Writes::Flushes).await;
            writer.visibility().accept(accepted, false);
            let found = store.init_recovery(id(1), gs(10), gs(11)).await.unwrap();
            assert_eq!(found.unwrap().original_state, expected);
        });
    }
}
