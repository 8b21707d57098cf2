//! The DataNode's scanners. The block scanner reads every replica once per scan period and reports
//! corrupt ones (HDFS's `VolumeScanner`). The directory scanner compares the directories with the
//! replica map (HDFS's `DirectoryScanner`).
//!
//! Both run on the event loop of the shard that owns the replicas, and leave most of the volume's
//! time to clients (see [`crate::common::background`]).

use super::{Shard, ShardVolume, fingerprints};
use futures_util::future::{LocalBoxFuture, select};
use hadal_blockpool::scanner::{CheckResult, Cursor, ScanStep, Verdict, damage_recheck_delay_ms};
use hadal_blockpool::{BlockScanner, ScannerConfig, WorkClass};
use hadal_env::{Disk, Env, next_turn, within};
use hadal_proto::datanode::ChangeKind;
use hadal_types::{BlockId, StorageUuid};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use store_record::{Contents, Record, RecordError};
use store_replica::{StoreError, VerifyOutcome};

/// The minimum number of bytes charged against the scan rate limit for each replica. This accounts
/// for reading the replica's headers.
const MIN_BYTES: u64 = 4096;
/// How long the directory scanner pauses between batches of file names.
const NAMES_PAUSE_MS: u64 = 1;
/// The maximum number of unknown files to log by name. The rest are only counted.
const LOGGED_FILES_MAX: usize = 10;

/// Starts scanning all volumes, including those that are added later.
pub(crate) fn scan_all<E: Env>(shard: &Rc<Shard<E>>) {
    shard.is_scanning.set(true);
    for volume in shard.volumes.borrow().values() {
        scan(shard, volume);
    }
}

/// Scans a volume until its disk is closed.
pub(super) fn scan<E: Env>(shard: &Rc<Shard<E>>, volume: &Rc<ShardVolume<E>>) {
    let spawn = |name, scanner: LocalBoxFuture<'static, ()>| {
        let watch = volume.device.watch.clone();
        shard.env.spawn(name, async move {
            select(pin!(watch.closed()), scanner).await;
        });
    };
    spawn(
        "datanode block scanner",
        Box::pin(scan_blocks(Rc::clone(shard), Rc::clone(volume))),
    );
    spawn(
        "datanode damage recheck",
        Box::pin(recheck_damage(Rc::clone(shard), Rc::clone(volume))),
    );
    if shard.config.scanner.directory_interval_ms > 0 {
        let scanner = scan_directories(Rc::clone(shard), volume.storage, volume.dir.clone());
        spawn("datanode directory scanner", Box::pin(scanner));
    }
}

/// Moves a replica to the front of the scanner's queue after a failed read. If the volume's scanner
/// has not started yet, checks the replica immediately.
pub(crate) fn suspect<E: Env>(shard: &Rc<Shard<E>>, id: BlockId) {
    shard.suspect_volumes();
    let Some(info) = shard.store().ok().and_then(|store| store.get(id)) else {
        return;
    };
    let now = shard.env.now();
    match with_scanner(shard, info.storage, |scanner| scanner.suspect(now, id)) {
        Some(true) => shard.suspected.notify(),
        Some(false) => {}
        None => {
            let task_shard = Rc::clone(shard);
            let check = async move { task_shard.check_replica(id).await };
            shard.env.spawn("datanode suspect", check);
        }
    }
}

/// Like [`suspect`], but checks the replica even if it was checked recently.
pub(crate) fn verify<E: Env>(shard: &Rc<Shard<E>>, id: BlockId) {
    suspect(shard, id);
    if let Some(info) = shard.store.get(id) {
        recheck(shard, info.storage, id);
    }
}

pub(super) fn recheck<E: Env>(shard: &Shard<E>, storage: StorageUuid, id: BlockId) {
    if with_scanner(shard, storage, |scanner| scanner.recheck(id)) == Some(true) {
        shard.suspected.notify();
    }
}

/// Calls `f` with a volume's block scanner. Returns `None` if no scanner is running.
pub(crate) fn with_scanner<E: Env, T>(
    shard: &Shard<E>,
    storage: StorageUuid,
    f: impl FnOnce(&mut BlockScanner) -> T,
) -> Option<T> {
    shard.scanners.borrow_mut().get_mut(&storage).map(f)
}

/// Returns whether the volume has failed.
fn has_failed<E: Env>(shard: &Shard<E>, storage: StorageUuid) -> bool {
    !shard.store().is_ok_and(|store| store.is_usable(storage))
}

/// Opens the saved cursor. If it is corrupt, the scanner simply starts a new pass.
async fn open_cursor<D: Disk>(
    disk: &D,
    path: &Path,
) -> Result<(Record<D>, Option<Cursor>), RecordError> {
    let (record, contents) = Record::open(disk, path).await?;
    match contents {
        Contents::Empty => Ok((record, None)),
        Contents::Present { payload, .. } => Ok((record, Cursor::decode(payload.as_ref()))),
        Contents::Unreadable => Ok((Record::recreate(disk, path).await?, None)),
    }
}

/// Saves the cursor. `record` is `None` until the file has been opened, and after a failed write.
async fn save_cursor<D: Disk>(
    disk: &D,
    path: &Path,
    record: &mut Option<Record<D>>,
    cursor: &Cursor,
) -> Result<(), RecordError> {
    let mut open = match record.take() {
        Some(open) => open,
        None => open_cursor(disk, path).await?.0,
    };
    open.store(&cursor.encode()).await?;
    *record = Some(open);
    Ok(())
}

/// A full disk is scanned without saving the cursor, so a restart merely repeats some work.
fn is_full(error: &RecordError) -> bool {
    matches!(error, RecordError::Disk(error) if error.is_full())
}

/// Returns the name of this shard's cursor file. Each shard scans its own replicas. The name
/// includes the shard count, because changing the count reassigns replicas and must start a new
/// pass.
fn cursor_name<E: Env>(shard: &Shard<E>) -> String {
    match shard.config.shards {
        1 => "scanner_cursor".into(),
        shards => format!("scanner_cursor_{}_of_{shards}", shard.index),
    }
}

async fn scan_blocks<E: Env>(shard: Rc<Shard<E>>, volume: Rc<ShardVolume<E>>) {
    let (storage, dir) = (volume.storage, volume.dir.clone());
    let path = dir.join(cursor_name(&shard));
    let (mut record, saved) = match open_cursor(&volume.disk, &path).await {
        Ok((record, saved)) => (Some(record), saved),
        Err(error) if is_full(&error) => (None, None),
        Err(error) => {
            return shard.fail_volume(&dir, &error.to_string());
        }
    };
    let env = &shard.env;
    let config: ScannerConfig = ScannerConfig {
        // A pass over an empty volume finishes immediately, so enforce a minimum period to avoid
        // spinning.
        period_ms: shard.config.scanner.period_ms.max(1_000),
        // The configured rate applies to the whole volume, which all shards share.
        bytes_per_second: shard
            .config
            .scanner
            .bytes_per_second
            .div_ceil(shard.config.shards.into()),
        ..shard.config.scanner
    };
    let scanner = BlockScanner::new(config, saved, env.now(), env.wall_ms());
    shard.scanners.borrow_mut().insert(storage, scanner);
    // The operator may have fixed the cause, such as a loose cable, before the restart.
    for id in volume.damage.list() {
        recheck(&shard, storage, id);
    }
    while !has_failed(&shard, storage) {
        let mark = shard.suspected.mark();
        let (now, wall_ms) = (env.now(), env.wall_ms());
        if let Some(cursor) =
            with_scanner(&shard, storage, |scanner| scanner.poll_save(now)).flatten()
            && let Err(error) = save_cursor(&volume.disk, &path, &mut record, &cursor).await
            && !is_full(&error)
        {
            shard.fail_volume(&dir, &error.to_string());
            break;
        }
        let step = with_scanner(&shard, storage, |scanner| scanner.poll_step(now, wall_ms));
        match step.unwrap_or(ScanStep::Wait(now)) {
            ScanStep::Suspect(id) => check(&shard, storage, id, false).await,
            ScanStep::After(after) => {
                let Ok(store) = shard.store() else { break };
                match store.next_finalized(storage, after) {
                    Some(info) => {
                        check(&shard, storage, info.block.id, true).await;
                        with_scanner(&shard, storage, |scanner| {
                            scanner.handle_done(info.block.id)
                        });
                    }
                    None => {
                        let late =
                            with_scanner(&shard, storage, |scanner| scanner.handle_end(wall_ms));
                        if let Some(late_ms) = late.flatten() {
                            tracing::warn!(
                                "scanning all replicas in {} took {late_ms} ms longer than datanode.scan_period: increase datanode.scan_rate",
                                dir.display()
                            );
                        }
                    }
                }
            }
            ScanStep::Wait(until) => {
                let save_at = with_scanner(&shard, storage, |scanner| scanner.poll_timeout());
                let until = save_at.map_or(until, |save_at| save_at.min(until));
                next_turn(env, until, shard.suspected.changed(mark)).await;
            }
        }
    }
    shard.scanners.borrow_mut().remove(&storage);
}

/// Verifies a replica's checksums and reports the replica as corrupt if verification fails twice.
/// If `paced` is set, the scanner's rate limit applies.
async fn check<E: Env>(shard: &Rc<Shard<E>>, storage: StorageUuid, id: BlockId, paced: bool) {
    let Ok(store) = shard.store() else { return };
    // Every restart rechecks the damaged replicas, which must not starve the regular scan.
    let is_charged = paced || !shard.is_damaged(storage, id);
    let done = async |bytes: u64| {
        let bytes = if is_charged { bytes } else { 0 };
        let now = shard.env.now();
        let next = with_scanner(shard, storage, |scanner| scanner.handle_read(now, bytes));
        if let Some(next) = next.filter(|_| paced) {
            shard.env.sleep_until(next).await;
        }
    };
    loop {
        let Some(info) = store.get(id) else { return };
        done(MIN_BYTES).await;
        // Damage that is found during this pass may be in a part that it has already read.
        let was_damaged = shard.is_damaged(storage, id);
        let verified = fingerprints::verify(shard, id, WorkClass::Scan, &done).await;
        let reading = match verified {
            Ok(VerifyOutcome::Ok { .. }) => {
                shard.activity.update(|it| it.verified += 1);
                if was_damaged && shard.is_damaged(storage, id) {
                    shard.report_intact(storage, id).await;
                }
                CheckResult::Intact
            }
            Ok(VerifyOutcome::Corrupt { chunk, what }) => {
                tracing::warn!(
                    "{} failed verification at chunk {chunk}: {what}",
                    info.block
                );
                CheckResult::Bad
            }
            Ok(VerifyOutcome::Gone) => {
                // An append or a recovery does not clear a suspect.
                let stamp = info.block.generation_stamp;
                if !paced
                    && store.get(id).is_some_and(|it| {
                        it.block.generation_stamp != stamp || it.state != info.state
                    })
                {
                    recheck(shard, storage, id);
                }
                CheckResult::Unknown
            }
            Err(error) => {
                tracing::warn!("cannot check {}: {error}", info.block);
                shard.suspect_volumes();
                CheckResult::Unknown
            }
        };
        let verdict = with_scanner(shard, storage, |scanner| {
            scanner.handle_check_result(reading)
        });
        match verdict.unwrap_or(Verdict::Next) {
            Verdict::Next => return,
            Verdict::ReadAgain => {}
            Verdict::Report => {
                // If the replica was replaced in the meantime, the result does not apply to the new
                // one.
                if store
                    .get(id)
                    .is_some_and(|now| now.instance == info.instance)
                {
                    shard.activity.update(|it| it.verification_failures += 1);
                    shard.report_bad(info.block, info.storage).await;
                }
                return;
            }
        }
    }
}

/// Keeps verifying the damaged replicas, because the cause may pass: a file was moved away, or a cable
/// was loose. No client reads a replica that is listed as corrupt, so nothing else would notice.
async fn recheck_damage<E: Env>(shard: Rc<Shard<E>>, volume: Rc<ShardVolume<E>>) {
    let (env, storage, damage) = (&shard.env, volume.storage, &volume.damage);
    let (mut mark, mut newest, mut last_pass_ms) = (damage.added.mark(), env.now(), 0);
    while !has_failed(&shard, storage) {
        let delay_ms = damage_recheck_delay_ms(env.now().ms_since(newest), last_pass_ms);
        if within(env, delay_ms, damage.added.changed(mark))
            .await
            .is_some()
        {
            (mark, newest) = (damage.added.mark(), env.now());
            env.sleep_until(newest.after_ms(damage_recheck_delay_ms(0, last_pass_ms)))
                .await;
        }
        let started = env.now();
        for id in damage.list() {
            let outcome = fingerprints::verify(&shard, id, WorkClass::Scan, async |_| {}).await;
            if matches!(outcome, Ok(VerifyOutcome::Ok { .. })) && shard.is_damaged(storage, id) {
                shard.report_intact(storage, id).await;
            }
        }
        last_pass_ms = env.now().ms_since(started);
    }
}

async fn scan_directories<E: Env>(shard: Rc<Shard<E>>, storage: StorageUuid, dir: PathBuf) {
    let env = &shard.env;
    let interval_ms = shard.config.scanner.directory_interval_ms;
    // Start the first scan at a random time, so that the DataNodes in a cluster do not all scan at
    // once.
    let mut due = env.now().after_ms(env.random_u64() % interval_ms);
    loop {
        env.sleep_until(due).await;
        due = env.now().after_ms(interval_ms);
        let Ok(store) = shard.store() else { return };
        if has_failed(&shard, storage) {
            return;
        }
        let pause = async |_| env.sleep_until(env.now().after_ms(NAMES_PAUSE_MS)).await;
        let found = store.compare_directories(storage, pause).await;
        let found = match found {
            Ok(found) => found,
            Err(error @ StoreError::NoStorage(_)) => {
                return tracing::warn!("{error}");
            }
            Err(error) => {
                tracing::warn!(
                    "cannot compare {} with the replica map: {error}",
                    dir.display()
                );
                shard.suspect_volumes();
                continue;
            }
        };
        for block in &found.missing {
            tracing::warn!("the file for {block} in {} is missing", dir.display());
            shard
                .report_change(storage, *block, ChangeKind::Deleted)
                .await;
        }
        // There may be more of these than the block scanner's queue holds.
        for id in found.incomplete {
            tracing::warn!(
                "the file for {id} in {} is missing or truncated",
                dir.display()
            );
            if !shard.is_damaged(storage, id) {
                shard.check_replica(id).await;
            }
        }
        for path in found.extra.iter().take(LOGGED_FILES_MAX) {
            tracing::warn!(
                "{} does not belong to any known replica ({} such files): this DataNode will adopt or remove it at the next startup",
                path.display(),
                found.extra.len()
            );
        }
        if let Some(path) = found.lost_extents.first() {
            let reason = format!("{} is missing", path.display());
            return shard.fail_volume(&dir, &reason);
        }
    }
}
