//! Detects hung disks, and tells the NameNodes when a hang begins and ends.

use super::BlockPoolService;
use crate::config::DatanodeConfig;
use crate::shard::hangs::GRACE_TICKS;
use futures_util::future::select;
use hadal_env::{DiskHealth, Env, IoWatch, within};
use hadal_proto::datanode::Impairment;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use store_replica::VolumeStatus;

/// The file in each data directory that is written and read to test the disk.
const PROBE_FILE: &str = "disk_probe";
/// The pause between probes, in ticks of the disk's hang detector.
const PROBE_TICKS: u64 = 2;

/// Starts watching the disks. All nameservices share the disks, so call this for only one service.
pub(crate) fn start<E: Env>(service: &Rc<BlockPoolService<E>>) {
    if service.config.disk_timeout_ms == 0 {
        return;
    }
    for disk in 0..service.config.dirs.len() {
        let watch = watch(Rc::clone(service), disk);
        service.env.spawn("datanode disk watch", watch);
    }
    for dir in service.dirs() {
        let probe = probe(Rc::clone(service), dir.clone());
        service.env.spawn("datanode disk probe", probe);
    }
}

/// Runs `work`, a step of startup that precedes [`start`], and logs each disk that hangs meanwhile.
/// `disks` has one hang detector per data directory.
pub(crate) async fn watch_startup<E: Env, T>(
    env: &E,
    config: &DatanodeConfig,
    disks: &[IoWatch],
    work: impl Future<Output = T>,
) -> T {
    if config.disk_timeout_ms == 0 {
        return work.await;
    }
    let mut work = pin!(work);
    loop {
        let output = within(env, config.disk_tick_ms(), work.as_mut()).await;
        // Tick after the work has finished too, so that a disk that has recovered is no longer
        // marked as hung when startup ends.
        for (dir, disk) in config.dirs.iter().zip(disks) {
            let was_hung = disk.health().is_hung();
            if disk.tick().is_hung() && !was_hung {
                tracing::error!(
                    "volume {} is hung, and this DataNode cannot start until the disk responds; \
                     repair the disk, or remove it from datanode.dirs and restart",
                    dir.display()
                );
            }
        }
        if let Some(output) = output {
            return output;
        }
    }
}

/// Returns an [`Impairment`] for each hung volume.
pub(crate) fn impairments<E: Env>(service: &BlockPoolService<E>) -> Vec<Impairment> {
    let volumes = service.store().map(|store| store.volumes());
    let is_hung = |volume: &VolumeStatus| volume.failed.is_none() && volume.health.is_hung();
    let hung = volumes.unwrap_or_default().into_iter().filter(is_hung);
    hung.map(|volume| Impairment::HungVolume {
        storage: volume.storage,
        dir: volume.dir.display().to_string(),
        reads_hang: volume.health == DiskHealth::ReadsHang,
    })
    .collect()
}

/// Probes a data directory until its volume fails.
async fn probe<E: Env>(service: Rc<BlockPoolService<E>>, dir: PathBuf) {
    let (env, config) = (&service.env, &service.config);
    let failure = async {
        let disk = service.disk_of(&dir);
        let is_this_disk = |(failed, _): &(PathBuf, String)| service.disk_of(failed) == disk;
        while !service.failed_volumes().iter().any(is_this_disk) {
            env.sleep_until(env.now().after_ms(config.disk_timeout_ms))
                .await;
        }
    };
    let (path, interval_ms) = (dir.join(PROBE_FILE), PROBE_TICKS * config.disk_tick_ms());
    let probes = service.first.disk.probe(env, &path, interval_ms);
    select(pin!(probes), pin!(failure)).await;
}

/// Runs a disk's hang detector forever.
async fn watch<E: Env>(service: Rc<BlockPoolService<E>>, disk: usize) {
    let (env, config) = (&service.env, &service.config);
    let (dir, timeout_ms) = (config.dirs[disk].display(), config.disk_timeout_ms);
    let mut reported = None;
    let mut heartbeats_due = 0;
    loop {
        env.sleep_until(env.now().after_ms(config.disk_tick_ms()))
            .await;
        let hang = Some(service.common.disks[disk].tick()).filter(|health| health.is_hung());
        if hang != reported {
            if let Some(hang) = hang {
                let stuck = if hang == DiskHealth::ReadsHang {
                    "reads"
                } else {
                    "writes"
                };
                let message = format!(
                    "volume {dir} is hung: {stuck} have been stuck for more than {timeout_ms} ms (datanode.disk_timeout); it gets no new replicas until the disk responds"
                );
                tracing::error!("{message}");
                for service in service.all() {
                    service.each_actor(|actor, _| actor.push_error(message.clone()));
                }
            } else {
                tracing::info!("volume {dir} is responding again and is back in service");
            }
            // Heartbeat responses show whether the peers also have hung disks. This DataNode must
            // know that by the end of the grace period to decide whether to evict its writers.
            heartbeats_due = if hang.is_some() { GRACE_TICKS } else { 1 };
            if std::mem::replace(&mut reported, hang) == Some(DiskHealth::ReadsHang) {
                // The NameNodes may have marked the volume's replicas as lost.
                for service in service.all() {
                    service.each_actor(|actor, now| actor.report_now(now));
                }
            }
        }
        if heartbeats_due > 0 {
            heartbeats_due -= 1;
            for service in service.all() {
                service.each_actor(|actor, now| actor.heartbeat_now(now));
            }
        }
    }
}
