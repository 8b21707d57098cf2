//! Injects a failure or a crash at every disk operation. After a power failure, any subset of the
//! unsynced writes may be on disk. The guarantees given to clients must hold in every case.

mod random;

use super::*;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The guarantees that the store has given for one block.
#[derive(Clone, Default)]
struct Guarantee {
    /// The block's contents, as they will be once the current operation completes.
    content: Vec<u8>,
    /// The previous contents, which are also acceptable while an operation is in progress.
    before: Option<Vec<u8>>,
    /// Bytes acknowledged by hflush.
    flushed: usize,
    /// Bytes acknowledged by hsync or close.
    synced: usize,
    /// The replica's generation stamp, if the last operation durably finalized it and was
    /// acknowledged.
    finalized: Option<u64>,
    /// Whether an operation is in progress and may have partly taken effect.
    in_progress: bool,
    /// Whether a deletion has started.
    deleting: bool,
    /// Whether a deletion was acknowledged.
    deleted: bool,
}

struct Ledger {
    blocks: RefCell<BTreeMap<u64, Guarantee>>,
    disk: MemDisk,
}

impl Ledger {
    fn new(disk: &MemDisk) -> Self {
        Self {
            blocks: RefCell::default(),
            disk: disk.clone(),
        }
    }
}

fn record(ledger: &Ledger, n: u64, change: impl FnOnce(&mut Guarantee)) {
    change(ledger.blocks.borrow_mut().entry(n).or_default());
}

/// Writes block `n` up to offset `to`, flushes or syncs it as requested, and records the resulting
/// guarantees.
async fn write_tracked(
    ledger: &Ledger,
    writer: &mut Writer,
    n: u64,
    to: usize,
    flush_mode: &str,
) -> Result<(), StoreError> {
    let (data, from) = {
        let guarantee = &ledger.blocks.borrow()[&n];
        (
            guarantee.content.clone(),
            writer.info().block.length as usize,
        )
    };
    writer.allow_write_behind();
    send(writer, &data, from, to).await?;
    match flush_mode {
        "flush" | "write behind" => {
            writer.flush().await?;
            // A flush that needs no disk may not notice the crash, but a dead process sends no ack.
            if ledger.disk.write_memory().is_alive() {
                record(ledger, n, |g| g.flushed = to);
            }
            if flush_mode == "write behind" {
                writer.write_behind().await?;
            }
        }
        "sync" => {
            writer.sync().await?;
            record(ledger, n, |g| (g.flushed, g.synced) = (to, to));
        }
        "rest" => {
            writer.rest().await?;
            record(ledger, n, |g| g.flushed = to);
        }
        _ => {}
    }
    Ok(())
}

async fn finish_tracked(
    ledger: &Ledger,
    store: &Store,
    mut writer: Writer,
    n: u64,
    stamp: u64,
) -> Result<(), StoreError> {
    writer.join_queue(std::rc::Rc::new(writeback::Tasks::default()), true);
    let block = writer.finish(true).await?;
    record(ledger, n, |g| {
        assert_eq!(block.length as usize, g.content.len());
        g.synced = g.content.len();
        g.finalized = Some(stamp);
        (g.in_progress, g.before) = (false, None);
    });
    store.complete_index().await
}

async fn create_tracked(
    ledger: &Ledger,
    store: &Store,
    n: u64,
    data: Vec<u8>,
) -> Result<Writer, StoreError> {
    record(ledger, n, |g| {
        *g = Guarantee {
            content: data,
            ..Guarantee::default()
        }
    });
    store.create_rbw(id(n), gs(10), chunk(512)).await
}

/// Exercises a bit of everything: slots, a replica that outgrows its slot, files, append,
/// truncation, deletion, and rewriting a deleted block.
async fn scenario(store: &Store, ledger: &Ledger) -> Result<(), StoreError> {
    let mut one = create_tracked(ledger, store, 1, content(1, 9000)).await?;
    write_tracked(ledger, &mut one, 1, 9000, "").await?;
    finish_tracked(ledger, store, one, 1, 10).await?;

    let mut two = create_tracked(ledger, store, 2, content(2, 50_000)).await?;
    for (to, flush_mode) in [
        (10_000, "flush"),
        (20_123, "sync"),
        (20_124, "flush"),
        (30_000, "write behind"),
        (32_768, "flush"),
        (49_500, "flush"),
        (50_000, ""),
    ] {
        write_tracked(ledger, &mut two, 2, to, flush_mode).await?;
    }
    finish_tracked(ledger, store, two, 2, 10).await?;

    let mut three = create_tracked(ledger, store, 3, content(3, 7000)).await?;
    for (to, flush_mode) in [
        (3000, "flush"),
        (5000, "sync"),
        (6000, "flush"),
        (6100, "sync"),
        (6200, "flush"),
        (7000, ""),
    ] {
        write_tracked(ledger, &mut three, 3, to, flush_mode).await?;
    }
    finish_tracked(ledger, store, three, 3, 10).await?;

    // Append to one replica in a slot and one in a file.
    for (n, length, to) in [(1, 9000, 14_000), (2, 50_000, 60_001)] {
        let mut grown = ledger.blocks.borrow()[&n].content.clone();
        let before = grown.clone();
        grown.extend(content(n + 100, to - length));
        record(ledger, n, |g| {
            (g.content, g.before, g.in_progress) = (grown, Some(before), true)
        });
        let mut writer = store
            .append(block(n, 10, length as u64), gs(11), to as u64)
            .await?;
        write_tracked(ledger, &mut writer, n, length + 2000, "sync").await?;
        write_tracked(ledger, &mut writer, n, to, "").await?;
        finish_tracked(ledger, store, writer, n, 11).await?;
    }

    // Truncate through block recovery, then append different data.
    for (n, length, cut) in [(1, 14_000, 8192 + 77), (2, 60_001, 33_333)] {
        let before = ledger.blocks.borrow()[&n].content.clone();
        record(ledger, n, |g| {
            (g.content, g.before, g.in_progress) =
                (before[..cut].to_vec(), Some(before.clone()), true);
            (g.flushed, g.synced) = (cut, cut);
        });
        store.init_recovery(id(n), gs(11), gs(12)).await?;
        store
            .update_recovered(id(n), gs(12), length, cut as u64)
            .await?;
        record(ledger, n, |g| (g.finalized, g.before) = (Some(12), None));
        upkeep(store).await?;
        let mut grown = before[..cut].to_vec();
        grown.extend(content(n + 200, 3000));
        record(ledger, n, |g| {
            (g.content, g.before) = (grown, Some(before[..cut].to_vec()))
        });
        let mut writer = store
            .append(block(n, 12, cut as u64), gs(13), 1 << 20)
            .await?;
        write_tracked(ledger, &mut writer, n, cut + 1000, "flush").await?;
        write_tracked(ledger, &mut writer, n, cut + 3000, "").await?;
        finish_tracked(ledger, store, writer, n, 13).await?;
    }

    for n in [2, 3] {
        record(ledger, n, |g| g.deleting = true);
        let deleted = store.delete(id(n), gs(20)).await?;
        record(ledger, n, |g| g.deleted = true);
        store.collect(deleted).await?;
    }
    // A new replica reuses the freed space, and a deleted block is written again.
    let mut four = create_tracked(ledger, store, 4, content(4, 16_000)).await?;
    write_tracked(ledger, &mut four, 4, 16_000, "").await?;
    finish_tracked(ledger, store, four, 4, 10).await?;
    let mut rewritten = create_tracked(ledger, store, 3, content(33, 500)).await?;
    write_tracked(ledger, &mut rewritten, 3, 500, "").await?;
    finish_tracked(ledger, store, rewritten, 3, 10).await?;
    Ok(())
}

/// Exercises the store operations behind pipeline recovery: a transferred replica that joins a
/// pipeline, takeovers of open replicas, a retried append and a retried close.
async fn pipelines(store: &Store, ledger: &Ledger) -> Result<(), StoreError> {
    // A node joins the pipeline. Its replica goes from TEMPORARY to RBW, and then writing
    // continues.
    for (n, copied, to) in [(1, 9000, 12_000), (2, 40_000, 50_001), (3, 0, 700)] {
        record(ledger, n, |g| g.content = content(n, to));
        let mut copy = store.create_temporary(id(n), gs(10), chunk(512)).await?;
        send(&mut copy, &content(n, to), 0, copied).await?;
        let joined = store
            .convert_temporary(id(n), gs(10), copied as u64)
            .await?;
        record(ledger, n, |g| (g.flushed, g.synced) = (copied, copied));
        joined.keep_for_recovery().await?;
        let mut writer = store
            .recover_rbw(id(n), gs(10), gs(11), copied as u64, u64::MAX)
            .await?;
        write_tracked(ledger, &mut writer, n, copied + 300, "flush").await?;
        let mut writer = store
            .recover_rbw(id(n), gs(11), gs(12), copied as u64, u64::MAX)
            .await?;
        write_tracked(ledger, &mut writer, n, to, "").await?;
        finish_tracked(ledger, store, writer, n, 12).await?;
    }
    // Retry a close, first on an open replica and then on the finalized one.
    for (n, length) in [(4, 5000), (5, 33_333)] {
        let mut writer = create_tracked(ledger, store, n, content(n, length)).await?;
        write_tracked(ledger, &mut writer, n, length, "flush").await?;
        drop(writer);
        for stamp in [11, 12] {
            record(ledger, n, |g| g.in_progress = true);
            let done = store
                .recover_close(block(n, stamp - 1, length as u64), gs(stamp))
                .await?;
            assert_eq!(done, block(n, stamp, length as u64));
            record(ledger, n, |g| {
                (g.synced, g.finalized, g.in_progress) = (length, Some(stamp), false)
            });
            upkeep(store).await?;
        }
    }
    // Set up an append, abandon it, and set it up again.
    for (n, length, to) in [(6, 4001, 6000), (7, 40_000, 45_001)] {
        let data = content(n, to);
        let mut writer = create_tracked(ledger, store, n, data[..length].to_vec()).await?;
        write_tracked(ledger, &mut writer, n, length, "").await?;
        finish_tracked(ledger, store, writer, n, 10).await?;
        record(ledger, n, |g| {
            (g.before, g.in_progress) = (Some(g.content.clone()), true);
            g.content = data;
        });
        let known = block(n, 10, length as u64);
        drop(store.append(known, gs(11), to as u64).await?);
        let mut writer = store.recover_append(known, gs(12), to as u64).await?;
        write_tracked(ledger, &mut writer, n, to - 100, "sync").await?;
        write_tracked(ledger, &mut writer, n, to, "").await?;
        finish_tracked(ledger, store, writer, n, 12).await?;
    }
    Ok(())
}

/// The sequence of operations to run.
#[derive(Clone, Copy, Debug)]
enum Workload {
    Everything,
    Pipelines,
    EverythingBuffered,
    PipelinesBuffered,
}

const WORKLOADS: [Workload; 4] = [
    Workload::Everything,
    Workload::Pipelines,
    Workload::EverythingBuffered,
    Workload::PipelinesBuffered,
];

impl Workload {
    fn is_buffered(self) -> bool {
        matches!(self, Self::EverythingBuffered | Self::PipelinesBuffered)
    }
}

/// Opens the store after a crash. Checks that no guaranteed data was lost and that the surviving
/// data is correct. If `process_crash_only` is set, only the process died, so hflushed data must
/// have survived as well.
async fn check(
    disk: &MemDisk,
    options: StoreOptions,
    guarantees: &BTreeMap<u64, Guarantee>,
    process_crash_only: bool,
    case: &str,
) {
    let (store, report) = open(disk, options).await;
    assert!(
        report.corrupt.is_empty() && report.damaged_slots == 0,
        "{case}: {report:?}"
    );
    assert!(
        disk.write_memory().published().is_empty(),
        "{case}: {report:?}"
    );
    for (&n, g) in guarantees {
        let info = store.get(id(n));
        let min_len = if g.deleting {
            0
        } else if process_crash_only {
            g.synced.max(g.flushed)
        } else {
            g.synced
        };
        let Some(info) = info else {
            assert!(
                g.deleting || (min_len == 0 && g.finalized.is_none()),
                "{case}: block {n} is missing, but {min_len} bytes were guaranteed"
            );
            continue;
        };
        assert!(!g.deleted, "{case}: deleted block {n} reappeared");
        if let (Some(stamp), false, false) = (g.finalized, g.in_progress, g.deleting) {
            let expected = block(n, stamp, g.content.len() as u64);
            assert_eq!(
                (info.state, info.block),
                (ReplicaState::Finalized, expected),
                "{case}"
            );
        }
        let actual = read_recovered(&store, n)
            .await
            .unwrap_or_else(|e| panic!("{case}: {n}: {e} {info:?}"));
        let is_correct = g.content.starts_with(&actual)
            || g.before
                .as_ref()
                .is_some_and(|before| before.starts_with(&actual));
        assert!(
            is_correct,
            "{case}: block {n} has the wrong contents ({} bytes)",
            actual.len()
        );
        assert!(
            actual.len() >= min_len,
            "{case}: block {n} has only {} of {min_len} bytes",
            actual.len()
        );
    }
    // The store still works, and another restart finds the same replicas.
    put(&store, 99, 1, &content(99, 5000), chunk(512)).await;
    upkeep(&store).await.unwrap();
    let before: Vec<Block> = store.finalized(StorageUuid(1));
    drop(store);
    let (store, report) = open(disk, options).await;
    assert_eq!(
        store.finalized(StorageUuid(1)),
        before,
        "{case}: {report:?}"
    );
    for block in before {
        assert!(
            read_all(&store, block.id.0).await.is_ok(),
            "{case}: {block}"
        );
    }
}

fn store_configs() -> [StoreOptions; 5] {
    [
        writeback::rotational(),
        indexed(small()),
        indexed(files_only()),
        small(),
        files_only(),
    ]
}

/// A short run gives each workload one configuration. Each test passes a different `turn`, so that
/// together they use all of them.
fn workloads(turn: u64) -> impl Iterator<Item = (Workload, StoreOptions)> {
    WORKLOADS
        .into_iter()
        .zip(turn..)
        .flat_map(|(workload, turn)| {
            let configs = effort::sample(1, turn, store_configs());
            configs.into_iter().map(move |options| (workload, options))
        })
}

/// Runs `workload`, optionally injecting a fault after the given number of operations. Returns the
/// disk, the guarantees, whether the run completed, and the number of disk operations.
fn run(
    workload: Workload,
    options: StoreOptions,
    fault: Option<(u64, Fault)>,
) -> (MemDisk, BTreeMap<u64, Guarantee>, bool, u64) {
    let disk = MemDisk::reordering();
    block_on(async {
        let store = open_buffered(&disk, options, PLENTY.filter(|_| workload.is_buffered())).await;
        let start = disk.operations();
        if let Some((after, fault)) = fault {
            disk.inject(after, fault);
        }
        let ledger = Ledger::new(&disk);
        let completed = match workload {
            Workload::Everything | Workload::EverythingBuffered => {
                scenario(&store, &ledger).await.is_ok()
            }
            Workload::Pipelines | Workload::PipelinesBuffered => {
                pipelines(&store, &ledger).await.is_ok()
            }
        };
        let operations = disk.operations() - start;
        drop(store);
        (disk, ledger.blocks.into_inner(), completed, operations)
    })
}

/// Guarantee: hsynced bytes and closed replicas survive a power failure.
///
/// Cuts the power at every operation. With up to 6 unsynced changes, the test tries every subset of
/// surviving changes. With more, it tries 32 random subsets. It also tears changes at 512-byte
/// boundaries. A short run samples these outcomes.
#[test]
fn guarantees_hold_after_power_failure_at_any_operation() {
    for (workload, options) in workloads(0) {
        let (_, _, completed, operations) = run(workload, options, None);
        assert!(
            completed && operations > 100,
            "the scenario should complete with over 100 disk operations, but ran {operations}"
        );
        let mut cases = 0;
        for k in 0..operations {
            let (disk, guarantees, completed, _) = run(workload, options, Some((k, Fault::Crash)));
            assert!(!completed, "the crash went unnoticed");
            let pending = disk.unsynced();
            let masks: Vec<u64> = if pending <= 6 {
                (0..1 << pending).collect()
            } else {
                let mut rng = Rng::new(k);
                [0, u64::MAX]
                    .into_iter()
                    .chain((0..30).map(|_| rng.next_u64()))
                    .collect()
            };
            let keeps = masks
                .into_iter()
                .map(Keep::Mask)
                .chain((0..16).map(|seed| Keep::Torn(k * 100 + seed)));
            for keep in effort::sample(3, k, keeps) {
                let case = format!(
                    "{workload:?}, small {}, operation {k}, {keep:?}",
                    options.small_bytes
                );
                block_on(check(
                    &disk.after_crash(keep),
                    options,
                    &guarantees,
                    false,
                    &case,
                ));
                cases += 1;
            }
        }
        assert!(cases > effort::floor(3000), "{cases}");
    }
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = ", operation ")]
fn planted_unsynced_removal_from_the_index_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SkipIndexSync]);
    guarantees_hold_after_power_failure_at_any_operation();
}

/// Guarantee: hflushed bytes survive a process crash.
///
/// Kills the process at every operation, and keeps the writes that the kernel has completed.
#[test]
fn flushed_bytes_survive_process_crash() {
    for (workload, options) in workloads(1) {
        let (_, _, _, operations) = run(workload, options, None);
        for k in 0..operations {
            let (disk, guarantees, ..) = run(workload, options, Some((k, Fault::Crash)));
            let case = format!(
                "{workload:?}, small {}, operation {k}, killed",
                options.small_bytes
            );
            block_on(check(
                &disk.after_crash(Keep::All),
                options,
                &guarantees,
                true,
                &case,
            ));
        }
    }
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = "EverythingBuffered, small")]
fn planted_loss_of_write_buffers_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ForgetWriteBuffers]);
    flushed_bytes_survive_process_crash();
}

/// Guarantee: hflushed bytes survive a crash during the replay of write buffers.
///
/// Kills the process wherever that leaves write buffers behind. Its successor is then killed, or
/// loses power, at each operation of its startup.
#[test]
fn guarantees_hold_after_crash_during_replay() {
    for (workload, options) in workloads(4).filter(|it| it.0.is_buffered()) {
        let (_, _, _, operations) = run(workload, options, None);
        let mut replayed = 0;
        for k in 0..operations {
            let (disk, guarantees, ..) = run(workload, options, Some((k, Fault::Crash)));
            if disk.write_memory().published().is_empty() {
                continue;
            }
            let undisturbed = disk.fork();
            replayed += block_on(open(&undisturbed, options)).1.replayed;
            for j in effort::sample(6, k, 0..undisturbed.operations()) {
                let disk = disk.fork();
                disk.inject(j, Fault::Halt);
                assert!(disk.run(open(&disk, options)).is_none());
                for keep in [Keep::Cached, Keep::Torn(100 * k + j)] {
                    let case =
                        format!("{workload:?}, {options:?}, operations {k} and {j}, {keep:?}");
                    let is_kill = matches!(keep, Keep::Cached);
                    block_on(check(
                        &disk.after_crash(keep),
                        options,
                        &guarantees,
                        is_kill,
                        &case,
                    ));
                }
            }
        }
        assert!(replayed > 0, "{workload:?}");
    }
}

/// Guarantee: hflushed bytes survive a second process crash, and hsynced bytes and closed replicas
/// survive a second power failure.
///
/// The first process is killed or loses power at each operation in turn. A second process then
/// writes and closes a block, and also crashes. Before the second process relies on anything that
/// the first left in the page cache, it must sync that state. This includes the directory entries
/// of extents. A replica torn by the first crash must still be verified at the startup after the
/// second crash.
#[test]
fn guarantees_hold_after_second_crash() {
    for (workload, options) in workloads(2) {
        let (_, _, _, operations) = run(workload, options, None);
        for k in 0..operations {
            let (disk, guarantees, ..) = run(workload, options, Some((k, Fault::Crash)));
            for first in effort::sample(1, k, [Keep::Cached, Keep::Torn(k), Keep::Torn(k + 1000)]) {
                let disk_after_first_crash = disk.after_crash(first);
                let second_block = content(98, 900);
                block_on(async {
                    let (store, _) = open(&disk_after_first_crash, options).await;
                    put(&store, 98, 1, &second_block, chunk(512)).await;
                    upkeep(&store).await.unwrap();
                });
                for second in [Keep::Cached, Keep::Mask(0)] {
                    let found = disk_after_first_crash.after_crash(second);
                    let case = format!(
                        "{workload:?}, small {}, operation {k}, {first:?}, then {second:?}",
                        options.small_bytes
                    );
                    block_on(async {
                        let (store, report) = open(&found, options).await;
                        let read = read_all(&store, 98).await;
                        let read =
                            read.unwrap_or_else(|error| panic!("{case}: {error}, {report:?}"));
                        assert!(read == second_block, "{case}: wrong contents");
                    });
                    let are_kills = matches!((first, second), (Keep::Cached, Keep::Cached));
                    block_on(check(&found, options, &guarantees, are_kills, &case));
                }
            }
        }
    }
}

/// A process is killed while deleting a replica. The next process writes another replica to the
/// freed slot, and then the power fails. The write that freed the slot was only in the page cache.
/// Unless startup syncs that write, the slot could end up with the old header and the new data.
#[test]
fn slot_freed_by_killed_process_is_synced_before_reuse() {
    let (one, other) = (content(1, 9000), content(2, 9000));
    for k in 0.. {
        let disk = MemDisk::reordering();
        let deleted = block_on(async {
            let (store, _) = open(&disk, small()).await;
            put(&store, 1, 1, &one, chunk(512)).await;
            // This replica goes in a different extent, and its header records that the first
            // replica is durable.
            put(&store, 3, 1, &content(3, 900), chunk(512)).await;
            disk.inject(k, Fault::Crash);
            match store.delete(id(1), gs(1)).await {
                Ok(deleted) => store.collect(deleted).await.is_ok(),
                Err(_) => false,
            }
        });
        if deleted {
            break;
        }
        for j in 0.. {
            let disk_after_first_crash = disk.after_crash(Keep::Cached);
            let completed = block_on(async {
                let (store, _) = open(&disk_after_first_crash, small()).await;
                disk_after_first_crash.inject(j, Fault::Crash);
                let Ok(mut writer) = store.create_rbw(id(2), gs(1), chunk(512)).await else {
                    return false;
                };
                let sent = send(&mut writer, &other, 0, other.len()).await;
                sent.is_ok() && writer.finish(true).await.is_ok()
            });
            if completed {
                break;
            }
            for seed in 0..effort::count(20, 200) {
                let found = disk_after_first_crash.after_crash(Keep::Torn(seed));
                block_on(async {
                    let (store, report) = open(&found, small()).await;
                    if state(&store, 1) == Some(ReplicaState::Finalized) {
                        let read = read_all(&store, 1).await;
                        let read = read.map(|read| read == one);
                        assert_eq!(read, Ok(true), "{k}, {j}, {seed}: {report:?}");
                    }
                });
            }
        }
    }
}

/// Guarantee: a failed disk operation is reported, never acknowledged.
///
/// Fails each operation in turn with an I/O error or a disk-full error, then crashes the machine.
/// Every acknowledged operation must survive, and no replica may end up in the wrong state.
#[test]
fn disk_errors_are_reported_and_guarantees_hold() {
    for (workload, options) in workloads(3) {
        let (_, _, _, operations) = run(workload, options, None);
        for k in 0..operations {
            for fault in [IO_ERROR, Fault::FullEvenIfReserved] {
                let (disk, guarantees, completed, _) = run(workload, options, Some((k, fault)));
                assert!(
                    !completed || fault == Fault::FullEvenIfReserved,
                    "operation {k} failed, but the failure was not reported"
                );
                let keeps = [
                    Keep::All,
                    Keep::Mask(0),
                    Keep::Torn(k),
                    Keep::Torn(k + 1000),
                ];
                for keep in effort::sample(1, k, keeps) {
                    let case = format!(
                        "{workload:?}, small {}, operation {k} {fault:?}, {keep:?}",
                        options.small_bytes
                    );
                    let process_crash_only = matches!(keep, Keep::All);
                    block_on(check(
                        &disk.after_crash(keep),
                        options,
                        &guarantees,
                        process_crash_only,
                        &case,
                    ));
                }
            }
        }
    }
}

/// Fails each disk operation of startup in turn. The next startup must find all of the data.
#[test]
fn failed_startup_loses_no_data() {
    for (workload, options) in workloads(4) {
        let (disk, guarantees, completed, _) = run(workload, options, None);
        assert!(completed);
        let crashed = disk.after_crash(Keep::All);
        let mut k = 0;
        loop {
            let disk = crashed.after_crash(Keep::All);
            disk.inject(k, IO_ERROR);
            let opened = block_on(ReplicaStore::open(
                disk.clone(),
                vec![volume(1)],
                identity(),
                options,
            ));
            let failed = opened.is_err();
            drop(opened);
            if !failed && disk.operations() <= k {
                break;
            }
            block_on(check(
                &disk.after_crash(Keep::All),
                options,
                &guarantees,
                true,
                &format!("startup, operation {k}"),
            ));
            k += 1;
        }
        assert!(
            k > 15,
            "startup should take more than 15 disk operations, but took {k}"
        );
    }
}
