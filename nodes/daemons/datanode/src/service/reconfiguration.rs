//! Adds, removes and replaces disks while the DataNode is running (`dfsadmin -reconfig`).

use super::BlockPoolService;
use super::failed_volumes::close_disk;
use crate::config::DiskConfig;
use crate::volumes::DataDisk;
use crate::volumes::dir::Stage;
use futures_util::future::{join_all, select};
use hadal_env::{DiskHealth, Env};
use hadal_proto::admin::{DATA_DIRS_SETTING, Reconfiguration, SettingChange};
use hadal_proto::storage::StorageType;
use hadal_proto::{Fault, FaultClass};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;

/// Reloads the configuration, and applies it in the background.
pub(super) async fn start<E: Env>(service: &Rc<BlockPoolService<E>>) -> Result<(), Fault> {
    let invalid = |message: String| Fault::new(FaultClass::InvalidArgument, message);
    let check_idle = || match &*service.reconfiguration.borrow() {
        Some(latest) if latest.ended_ms.is_none() => {
            Err(invalid("Another reconfiguration task is running.".into()))
        }
        _ => Ok(()),
    };
    check_idle()?;
    let host = service.disks.host.as_ref();
    let host = host.ok_or_else(|| invalid("this DataNode has no configuration file".into()))?;
    let (wanted, mut changes) = host.reload().await.map_err(invalid)?;
    check_idle()?;
    for (index, disk) in wanted.iter().enumerate() {
        if wanted[..index].iter().any(|it| it.dirs == disk.dirs) {
            return Err(invalid(format!(
                "datanode.dirs lists {} twice",
                disk.dirs[0].display()
            )));
        }
    }
    let started_ms = service.env.wall_ms();
    *service.reconfiguration.borrow_mut() = Some(Reconfiguration {
        started_ms,
        ended_ms: None,
        changes: Vec::new(),
    });
    let owner = Rc::clone(service);
    service.env.spawn("datanode reconfiguration", async move {
        changes.extend(apply(&owner, &wanted).await);
        for SettingChange {
            key,
            from,
            to,
            error,
        } in &changes
        {
            match error {
                None => tracing::info!("changed {key} from {from} to {to}"),
                Some(error) => tracing::warn!("cannot change {key} to {to}: {error}"),
            }
        }
        let ended_ms = Some(owner.env.wall_ms());
        owner.reconfiguration.replace(Some(Reconfiguration {
            started_ms,
            ended_ms,
            changes,
        }));
    });
    Ok(())
}

/// Makes the disks match `wanted`, and retries those that have failed. Returns `None` if there was
/// nothing to do. A problem with one disk does not keep the others from changing.
async fn apply<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    wanted: &[DiskConfig],
) -> Option<SettingChange> {
    let mut unwanted = service.disks.list();
    let from = describe(
        unwanted
            .iter()
            .map(|it| (it.path(), *it.device.storage_type())),
    );
    let is_wanted = |disk: &DataDisk<E>| wanted.iter().any(|it| it.dirs[0] == disk.path());
    unwanted.retain(|disk| !is_wanted(disk));
    // Some disk must carry the DataNode's identity and epoch through the change.
    let has_successor = || {
        service
            .disks
            .list()
            .iter()
            .any(|it| is_wanted(it) && is_dependable(service, it))
    };
    let mut outcomes = Vec::new();
    // Remove first if possible, because a disk may have moved to another path.
    if has_successor() {
        outcomes.extend(join_all(unwanted.drain(..).map(|it| remove(service, it))).await);
    }
    outcomes.extend(join_all(wanted.iter().map(|it| provide(service, it))).await);
    for disk in unwanted {
        outcomes.push(if has_successor() {
            remove(service, disk).await
        } else {
            Err(format!(
                "{} was not removed, because no other disk is in service",
                disk.path().display()
            ))
        });
    }
    if outcomes.iter().all(|it| *it == Ok(false)) {
        return None;
    }
    for service in service.all() {
        service.remember_volumes().await;
    }
    let errors: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
    Some(SettingChange {
        key: DATA_DIRS_SETTING.into(),
        from,
        to: describe(
            wanted
                .iter()
                .map(|it| (it.dirs[0].as_path(), it.storage_type)),
        ),
        error: (!errors.is_empty()).then(|| errors.join("; ")),
    })
}

fn describe<'a>(disks: impl Iterator<Item = (&'a Path, StorageType)>) -> String {
    let entries = disks.map(|(dir, kind)| format!("[{}]{}", kind.hdfs_name(), dir.display()));
    entries.collect::<Vec<_>>().join(",")
}

fn is_dependable<E: Env>(service: &BlockPoolService<E>, disk: &DataDisk<E>) -> bool {
    let services = service.all();
    let is_usable = services.iter().zip(&disk.dirs).all(|(service, dir)| {
        // A directory stays locked for as long as its nameservice is unreachable, and its epoch
        // is not updated until it is loaded.
        let is_waiting = dir.stage() == Stage::Locked
            && service.namespace.get().is_none()
            && service
                .dirs()
                .iter()
                .all(|it| it.epoch.get() <= dir.epoch.get());
        (is_waiting || dir.stage() == Stage::Serving)
            && dir.found_storage().is_some()
            && !dir.is_on_trial.get()
    });
    is_usable && !disk.device.is_hung()
}

/// Whether a disk was changed, or what went wrong with it.
type Outcome = Result<bool, String>;

async fn remove<E: Env>(service: &BlockPoolService<E>, disk: Rc<DataDisk<E>>) -> Outcome {
    drain(service, &disk).await;
    withdraw(service, &disk);
    service.disks.remove(&disk);
    if !service.disks.await_release(disk.path()).await {
        tracing::warn!("{}", service.disks.describe_hang(&disk));
    }
    Ok(true)
}

/// Writes out a disk's write buffers, which cannot follow it to another host. Gives up if it hangs.
async fn drain<E: Env>(service: &BlockPoolService<E>, disk: &DataDisk<E>) {
    // Nothing is ever sent. `recv` returns when the last sender is dropped.
    let (draining, drained) = async_channel::bounded::<()>(1);
    for (service, dir) in service.all().iter().zip(&disk.dirs) {
        let Some(storage) = dir.storage.get().filter(|_| dir.stage() != Stage::Closed) else {
            continue;
        };
        let (draining, path) = (draining.clone(), dir.path.clone());
        service.on_each(move |shard| {
            let Ok(store) = shard.store() else { return };
            let (draining, path) = (draining.clone(), path.clone());
            shard.env.spawn("datanode drain volume", async move {
                if let Err(error) = store.drain_volume(storage).await {
                    let path = path.display();
                    tracing::warn!("cannot write out the write buffers of {path}: {error}");
                }
                drop(draining);
            });
        });
    }
    drop(draining);
    let hang = disk.device.watch.reaches(DiskHealth::WritesHang);
    select(pin!(drained.recv()), pin!(hang)).await;
}

fn withdraw<E: Env>(service: &BlockPoolService<E>, disk: &DataDisk<E>) {
    close_disk(service, disk, true);
    for (service, dir) in service.all().iter().zip(&disk.dirs) {
        if dir.storage.get().is_some() {
            service.announce_volumes();
        }
    }
}

/// Puts a configured disk into service, unless it already is.
async fn provide<E: Env>(service: &BlockPoolService<E>, config: &DiskConfig) -> Outcome {
    let (disks, path) = (&service.disks, &config.dirs[0]);
    let old = disks.list().into_iter().find(|it| it.path() == path);
    if let Some(old) = &old {
        if !must_reopen(service, old).await {
            // The NameNodes learn the type from the next heartbeat.
            let before = std::mem::replace(&mut *old.device.storage_type(), config.storage_type);
            return Ok(before != config.storage_type);
        }
        // The disk stays listed for now, so that its path is not forgotten and taken for a new one.
        withdraw(service, old);
    }
    if !disks.await_release(path).await {
        // A stuck rename or removal could hit the new disk.
        return Err(format!(
            "I/O is still stuck on the previous disk at {}: detach that device, or mount the new one at another path",
            path.display()
        ));
    }
    if let Some(old) = &old {
        disks.remove(old);
    }
    let (disk, services) = (disks.add(config), service.all());
    if let Some(old) = &old {
        for (dir, before) in disk.dirs.iter().zip(&old.dirs) {
            dir.replaces_failed.set(before.counts_as_failed());
        }
    }
    services
        .iter()
        .for_each(|service| service.serve_disk(&disk));
    for (service, dir) in services.iter().zip(&disk.dirs) {
        let goal = match service.namespace.get() {
            Some(_) => Stage::Serving,
            None => Stage::Locked,
        };
        disks.changed.until(|| !dir.is_approaching(goal)).await;
        if let Some(reason) = dir.failure() {
            return Err(format!("cannot add {}: {reason}", dir.path.display()));
        }
        if dir.stage() < goal {
            return Err(disks.describe_hang(&disk));
        }
    }
    Ok(true)
}

/// Returns whether a disk has failed, or another one has taken its place unnoticed.
async fn must_reopen<E: Env>(service: &BlockPoolService<E>, disk: &DataDisk<E>) -> bool {
    for (service, dir) in service.all().iter().zip(&disk.dirs) {
        service.failed_volumes();
        if dir.stage() == Stage::Closed {
            return true;
        }
        if dir.stage() < Stage::Serving || disk.device.is_hung() {
            continue;
        }
        let owned = Rc::clone(dir);
        let read = async move { owned.read_identity().await };
        let hang = disk.device.watch.reaches(DiskHealth::WritesHang);
        if let Ok(Ok(found)) = service.first.detach_on(hang, read).await
            && found.as_ref().map(|it| it.storage) != dir.storage.get()
        {
            return true;
        }
    }
    false
}
