//! Detects failed volumes and takes them out of service.

use super::{BlockPoolService, alive_storages};
use crate::config::volume_dir;
use crate::error::EXIT_VOLUMES_FAILED;
use crate::volumes::DataDisk;
use crate::volumes::dir::Stage;
use futures_util::future::{join_all, select};
use hadal_env::{Env, until};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use store_replica::distrust_volume;

/// How long a stopping DataNode waits for the NameNodes to acknowledge its final reports.
const LAST_REPORT_MS: u64 = 1_000;
/// How long a failed disk gets to record its own failure.
const DISTRUST_WAIT_MS: u64 = 500;

/// Monitors the volumes forever. A failed volume is reported in the next heartbeat, after which the
/// NameNodes consider its replicas lost. The other volumes keep serving. If too many volumes fail,
/// the process exits.
pub(crate) async fn watch<E: Env>(service: Rc<BlockPoolService<E>>) {
    loop {
        let mark = service.volumes_suspected.mark();
        if service.first.is_open() {
            service.refresh_space().await;
            let mut new = Vec::new();
            for (dir, reason) in service.failed_volumes() {
                if !dir.is_failure_reported.replace(true) {
                    let message = format!("volume {} failed: {reason}", dir.path.display());
                    tracing::error!("{message}");
                    new.push(message);
                }
            }
            if !new.is_empty() {
                distrust_failed_disks(&service).await;
                if let Err(error) = service.disks.check_tolerated(service.pool) {
                    return stop_process(&service, &error.to_string()).await;
                }
                close_failed_disks(&service);
                report_failures(&service, &new);
            }
        }
        let deadline = service
            .env
            .now()
            .after_ms(service.config.actor.heartbeat_interval_ms);
        let woken = pin!(service.volumes_suspected.changed(mark));
        select(woken, pin!(service.env.sleep_until(deadline))).await;
    }
}

/// Keeps the open replicas of failed disks from passing as complete if those disks come back.
async fn distrust_failed_disks<E: Env>(service: &BlockPoolService<E>) {
    let disks = service.disks.list();
    let failed = disks.iter().filter(|disk| {
        let own = &disk.dirs[service.pool];
        own.failure().is_some() && own.storage.get().is_some() && !disk.device.watch.is_closed()
    });
    let marks = failed.flat_map(|disk| &disk.dirs).map(|dir| {
        let (disk, path) = (dir.disk.clone(), volume_dir(&dir.path));
        let mark = async move {
            if let Err(error) = distrust_volume(&disk, &path).await {
                tracing::debug!("cannot record the failure in {}: {error}", path.display());
            }
        };
        let deadline = service.env.now().after_ms(DISTRUST_WAIT_MS);
        service
            .first
            .detach_on(service.env.sleep_until(deadline), mark)
    });
    join_all(marks).await;
}

fn report_failures<E: Env>(service: &BlockPoolService<E>, messages: &[String]) {
    let Ok(store) = service.store() else { return };
    service.each_actor(|actor, now| {
        actor.set_storages(alive_storages(&store));
        for message in messages {
            actor.push_error(message.clone());
        }
        actor.heartbeat_now(now);
    });
}

/// Takes failed disks out of service for all nameservices. A directory that was never loaded does
/// not affect the others, because a missing directory does not imply that its disk has failed.
fn close_failed_disks<E: Env>(service: &BlockPoolService<E>) {
    for disk in service.disks.list() {
        let own = &disk.dirs[service.pool];
        if let Some(reason) = own.failure().filter(|_| own.storage.get().is_some()) {
            for (other, dir) in service.all().iter().zip(&disk.dirs) {
                other.fail_volume(dir, &reason);
            }
        }
        if disk.dirs.iter().all(|dir| dir.stage() == Stage::Closed) {
            close_disk(service, &disk, false);
        }
    }
}

/// Stops all I/O to a disk and closes its files, on every shard and for every nameservice. To the
/// volumes, this is the same as a crash of the process.
pub(super) fn close_disk<E: Env>(
    service: &BlockPoolService<E>,
    disk: &DataDisk<E>,
    is_removed: bool,
) {
    disk.device.watch.close();
    let number = disk.device.number;
    for (service, dir) in service.all().iter().zip(&disk.dirs) {
        dir.advance(Stage::Closed);
        let closing = Arc::clone(&disk.device.closing);
        service.on_each(move |shard| shard.close_volume(number, is_removed, &closing));
    }
}

/// Reports the failure to every NameNode, then stops the process.
async fn stop_process<E: Env>(service: &Rc<BlockPoolService<E>>, reason: &str) {
    let all = service.all();
    join_all(all.iter().map(|service| report_exit(service, reason))).await;
    service.env.stop(EXIT_VOLUMES_FAILED, reason);
}

/// Tells a nameservice's NameNodes why the process is exiting, and waits briefly for their
/// responses.
async fn report_exit<E: Env>(service: &Rc<BlockPoolService<E>>, reason: &str) {
    let now = service.env.now();
    for slot in service.slots() {
        slot.update(|actor| {
            actor.push_error(reason.to_owned());
            actor.heartbeat_now(now);
        });
    }
    let reported = async {
        loop {
            let mark = service.response_received.mark();
            let now = service.env.now();
            if !service
                .slots()
                .iter()
                .any(|slot| slot.actor.borrow().has_unanswered_reports(now))
            {
                return;
            }
            service.response_received.changed(mark).await;
        }
    };
    let deadline = now.after_ms(LAST_REPORT_MS);
    if until(&service.env, deadline, reported).await.is_none() {
        tracing::warn!("some NameNodes did not respond within {LAST_REPORT_MS} ms");
    }
}
