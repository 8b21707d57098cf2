//! Detects failed volumes and takes them out of service.

use super::{BlockPoolService, alive_storages};
use crate::config::volume_dir;
use crate::error::EXIT_VOLUMES_FAILED;
use crate::volumes::check_tolerated;
use futures_util::future::{join_all, select};
use hadal_env::{Env, until};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;

/// How long a stopping DataNode waits for the NameNodes to acknowledge its final reports.
const LAST_REPORT_MS: u64 = 1_000;

/// Monitors the volumes forever. A failed volume is reported in the next heartbeat, after which the
/// NameNodes consider its replicas lost. The other volumes keep serving. If too many volumes fail,
/// the process exits.
pub(crate) async fn watch<E: Env>(service: Rc<BlockPoolService<E>>) {
    let mut known = BTreeSet::new();
    loop {
        let mark = service.volumes_suspected.mark();
        if service.first.is_open() {
            service.refresh_space().await;
            let failed = service.failed_volumes();
            let new = take_new(&mut known, &failed);
            if !new.is_empty() {
                for (dir, reason) in &new {
                    tracing::error!("volume {} failed: {reason}", dir.display());
                }
                if let Err(error) = check_tolerated(&service.config, &failed) {
                    return stop_process(&service, &error.to_string()).await;
                }
                drop_failed(&service, &new);
                fail_in_other_nameservices(&service, &new);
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

/// Returns the failures that are not yet in `known`, and adds them to it. `failed` is in
/// configuration order, so a new failure is not necessarily at the end.
fn take_new(known: &mut BTreeSet<PathBuf>, failed: &[(PathBuf, String)]) -> Vec<(PathBuf, String)> {
    let failed = failed.iter();
    let new = failed.filter(|(dir, _)| known.insert(dir.clone()));
    new.cloned().collect()
}

fn drop_failed<E: Env>(service: &Rc<BlockPoolService<E>>, new: &[(PathBuf, String)]) {
    let Ok(store) = service.store() else {
        return;
    };
    let alive = alive_storages(&store);
    let now = service.env.now();
    for slot in service.slots() {
        let mut actor = slot.actor.borrow_mut();
        actor.set_storages(alive.clone());
        for (dir, reason) in new {
            let message = format!("volume {} failed: {reason}", dir.display());
            actor.push_error(message);
        }
        actor.heartbeat_now(now);
        drop(actor);
        slot.wake.notify();
    }
}

/// Takes failed disks out of service for the other nameservices too, since they all share the same
/// disks. Directories that were already missing at startup are skipped, because a missing directory
/// does not imply that its disk has failed.
fn fail_in_other_nameservices<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    new: &[(PathBuf, String)],
) {
    let is_volume = |dir: &Path| service.dirs().iter().any(|known| volume_dir(known) == dir);
    for other in service
        .all()
        .iter()
        .filter(|other| !Rc::ptr_eq(other, service))
    {
        for (dir, reason) in new.iter().filter(|(dir, _)| is_volume(dir)) {
            if let Some(disk) = service.disk_of(dir) {
                other.fail_disk(disk, reason);
            }
        }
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
        let mut actor = slot.actor.borrow_mut();
        actor.push_error(reason.to_owned());
        actor.heartbeat_now(now);
        drop(actor);
        slot.wake.notify();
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Volumes can fail in any order, but are listed in configuration order.
    #[test]
    fn each_failed_volume_is_reported_once() {
        let failure = |dir: &str| (PathBuf::from(dir), format!("{dir} is broken"));
        let (first, second, third) = (failure("/a"), failure("/b"), failure("/c"));
        let mut known = BTreeSet::new();
        assert!(take_new(&mut known, &[]).is_empty());
        let failed = [second.clone()];
        assert_eq!(take_new(&mut known, &failed), failed);
        let failed = [first.clone(), second.clone()];
        assert_eq!(take_new(&mut known, &failed), std::slice::from_ref(&first));
        let failed = [first, second, third.clone()];
        assert_eq!(take_new(&mut known, &failed), [third]);
        assert!(take_new(&mut known, &failed).is_empty());
    }
}
