//! Notices volumes that failed, and takes them out of use.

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

/// How long a DataNode that stops waits for the NameNodes to answer its last reports.
const LAST_REPORT_MS: u64 = 1_000;

/// Watches the volumes for ever. The next heartbeat reports a failed one, and the NameNodes then count its replicas as lost. The
/// other volumes continue to serve. If too many fail, the process ends.
pub(crate) async fn watch<E: Env>(service: Rc<BlockPoolService<E>>) {
    let mut known = BTreeSet::new();
    loop {
        let mark = service.volumes_suspected.mark();
        if let Ok(store) = service.store() {
            store.refresh_space().await;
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
                fail_for_others(&service, &new);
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

/// The failures that are not in `known`, and adds them there. A new one can be anywhere in the list, which is in the order of the
/// configuration.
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

/// All nameservices use the same disks: takes the failed ones out of use for the others, too. A directory that was lost before the start
/// says nothing about its disk.
fn fail_for_others<E: Env>(service: &Rc<BlockPoolService<E>>, new: &[(PathBuf, String)]) {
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
    join_all(all.iter().map(|service| report_end(service, reason))).await;
    service.env.stop(EXIT_VOLUMES_FAILED, reason);
}

/// Tells the NameNodes of a nameservice why the process ends, and waits for their answers for a while.
async fn report_end<E: Env>(service: &Rc<BlockPoolService<E>>, reason: &str) {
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
            let mark = service.answered.mark();
            let now = service.env.now();
            if !service
                .slots()
                .iter()
                .any(|slot| slot.actor.borrow().has_unanswered_reports(now))
            {
                return;
            }
            service.answered.changed(mark).await;
        }
    };
    let deadline = now.after_ms(LAST_REPORT_MS);
    if until(&service.env, deadline, reported).await.is_none() {
        tracing::warn!("not every NameNode answered within {LAST_REPORT_MS} ms");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Volumes fail in any order, and are listed in that of the configuration.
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
