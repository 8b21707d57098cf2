//! Tells the NameNodes when a disk's hang begins and ends.

use super::BlockPoolService;
use crate::config::volume_dir;
use crate::shard::hangs::GRACE_TICKS;
use crate::volumes::DataDisk;
use crate::volumes::dir::Stage;
use hadal_env::{DiskHealth, Env};
use hadal_proto::datanode::Impairment;
use std::rc::Rc;

/// Returns an [`Impairment`] for each hung volume, including those that have not been loaded yet.
pub(crate) fn impairments<E: Env>(service: &BlockPoolService<E>) -> Vec<Impairment> {
    let dirs = service.dirs().into_iter();
    let hung = dirs.filter(|dir| {
        // A disk that missed startup hides its replicas until it is loaded, even if it responds
        // again. Block recovery must keep waiting for them.
        let is_late =
            service.first.is_open() && dir.stage() < Stage::Serving && !dir.is_on_trial.get();
        is_late || (dir.stage() < Stage::Closed && dir.device.is_hung())
    });
    hung.map(|dir| Impairment::HungVolume {
        storage: dir.found_storage().unwrap_or_default(),
        dir: volume_dir(&dir.path).display().to_string(),
        reads_hang: dir.device.watch.health() == DiskHealth::ReadsHang,
    })
    .collect()
}

/// Reports a disk's hangs to one nameservice, until the disk is closed.
pub(super) async fn report<E: Env>(service: Rc<BlockPoolService<E>>, disk: Rc<DataDisk<E>>) {
    let (env, disks, watch) = (&service.env, &service.disks, &disk.device.watch);
    let hang = || Some(watch.health()).filter(|health| health.is_hung());
    let mut reported = None;
    loop {
        disks
            .changed
            .until(|| hang() != reported || watch.is_closed())
            .await;
        if watch.is_closed() {
            return;
        }
        if std::mem::replace(&mut reported, hang()) == Some(DiskHealth::ReadsHang) {
            // The NameNodes may have marked the volume's replicas as lost.
            service.each_actor(|actor, now| actor.report_now(now));
        }
        if reported.is_some() {
            service.each_actor(|actor, _| actor.push_error(disks.describe_hang(&disk)));
        }
        // Heartbeat responses show whether the peers also have hung disks. This DataNode must know
        // that by the end of the grace period to decide whether to evict striped writers.
        for _ in 0..GRACE_TICKS {
            service.each_actor(|actor, now| actor.heartbeat_now(now));
            if reported.is_none() || hang() != reported {
                break;
            }
            env.sleep_until(env.now().after_ms(service.config.disk_tick_ms()))
                .await;
        }
    }
}
