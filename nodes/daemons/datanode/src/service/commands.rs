//! Executes NameNode commands.

use super::{ActorSlot, BlockPoolService, import, trash};
use crate::shard::{Shard, VolumeDisk, scanner};
use crate::transfer::{copy, group, recovery};
use futures_util::StreamExt;
use futures_util::lock::Mutex;
use hadal_blockpool::Admission;
use hadal_env::{DiskHealth, Env};
use hadal_proto::datanode::{Action, ChangeKind, Command};
use hadal_types::{Block, ReplicaState, TxId};
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;
use store_replica::{ReplicaStore, StoreError};

/// The maximum number of concurrent deletions per command and volume.
const CONCURRENT_DELETIONS: usize = 32;
/// Commands that take longer than this are logged (HDFS: `dfs.datanode.processcommands.threshold`).
const SLOW_MS: u64 = 2_000;

/// Starts the commands in order, skipping any that this NameNode is not allowed to issue. The
/// commands run independently: none waits for another, and one failure does not stop the rest.
pub(crate) fn run_all<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    slot: &ActorSlot,
    commands: Vec<Command>,
) {
    let (started, count) = (service.env.now(), commands.len());
    for command in commands {
        let admission = service
            .offer_service
            .borrow_mut()
            .admit(slot.index, &command);
        match admission {
            Admission::Run => run(service, slot, command.action),
            Admission::Repeated => {}
            Admission::Refuse(reason) => {
                let name = &slot.peer.name;
                tracing::warn!(
                    "ignoring {} from NameNode {name}: {reason}",
                    command.action.name()
                );
            }
        }
    }
    let took_ms = service.env.now().ms_since(started);
    if took_ms > SLOW_MS {
        let name = &slot.peer.name;
        tracing::warn!("took {took_ms} ms to start {count} commands from NameNode {name}");
    }
}

fn run<E: Env>(service: &Rc<BlockPoolService<E>>, slot: &ActorSlot, action: Action) {
    let now = service.env.now();
    match action {
        Action::Invalidate { blocks } => delete(service, blocks, None),
        Action::SetAside { blocks, upgrade } => delete(service, blocks, Some(upgrade)),
        Action::EmptyTrash { upgrade } => trash::empty(service, upgrade),
        Action::RestoreTrash {
            upgrade,
            foreign,
            last_stamp,
        } => trash::restore(service, upgrade, foreign, last_stamp),
        Action::FinalizeImport => import::finalize(service),
        Action::Transfer { work } => {
            for work in work {
                service.on(service.owner(work.block.id), |shard| {
                    let copy = copy::copy(Rc::clone(shard), work);
                    shard.env.spawn("datanode copy", copy);
                });
            }
        }
        Action::ProcessGroup { work } => {
            service.on(service.owner(group::home_of(&work)), move |shard| {
                let process = group::process(Rc::clone(shard), *work);
                shard.env.spawn("datanode group", process);
            });
        }
        Action::Register => slot.actor.borrow_mut().handle_register_command(now),
        Action::ReportNow => {
            slot.update(|actor| actor.report_now(now));
        }
        Action::RecoverBlock { work } => {
            for work in work {
                service.on(service.owner(work.block.id), |shard| {
                    recovery::recover(shard, work);
                });
            }
        }
        Action::BalancerBandwidth { bytes_per_s } => {
            service.common.balance.set_bytes_per_s(bytes_per_s);
            let rate = service.common.balance.bytes_per_s();
            tracing::info!("balancer bandwidth set to {rate} bytes per second");
        }
        Action::Shutdown => tracing::warn!("Shutdown is not supported in this version"),
        Action::Verify { blocks } => {
            for block in blocks {
                service.on(service.owner(block.id), move |shard| {
                    if shard.store().is_ok_and(|it| it.was_closed_as(block)) {
                        shard.env.spawn(
                            "datanode damaged replica",
                            Rc::clone(shard).finalize_damaged(block),
                        );
                    } else {
                        scanner::verify(shard, block.id);
                    }
                });
            }
        }
    }
}

/// Tells each shard to delete its replicas, or to move them to the trash during an upgrade.
fn delete<E: Env>(service: &Rc<BlockPoolService<E>>, blocks: Vec<Block>, upgrade: Option<TxId>) {
    let mut parts = vec![Vec::new(); service.config.shards.into()];
    for block in blocks {
        parts[usize::from(service.owner(block.id))].push(block);
    }
    for (shard, blocks) in (0..).zip(parts).filter(|(_, blocks)| !blocks.is_empty()) {
        service.on(shard, move |shard| {
            // Mark the replicas before anything else runs, so that a block report does not list
            // replicas that are about to be deleted.
            shard.begin_deletion(&blocks);
            // Each volume gets its own task, so that a stuck deletion holds up no other disk.
            let mut by_volume: BTreeMap<_, Vec<Block>> = BTreeMap::new();
            for block in blocks {
                let replica = shard.store().ok().and_then(|store| store.get(block.id));
                by_volume
                    .entry(replica.map(|it| it.storage))
                    .or_default()
                    .push(block);
            }
            for blocks in by_volume.into_values() {
                let deletion = invalidate(Rc::clone(shard), blocks, upgrade);
                shard.env.spawn("datanode invalidate", deletion);
            }
        });
    }
}

/// Deletes replicas concurrently, so that the deletions share device flushes. The underlying files
/// are then removed one at a time, because removing a file can keep the device busy for a long
/// time.
async fn invalidate<E: Env>(shard: Rc<Shard<E>>, blocks: Vec<Block>, upgrade: Option<TxId>) {
    let Ok(store) = shard.store() else { return };
    let (started, count) = (shard.env.now(), blocks.len());
    let removal_lock = Mutex::new(());
    let deletions = blocks
        .into_iter()
        .map(|block| invalidate_one(&shard, &store, &removal_lock, block, upgrade));
    futures_util::stream::iter(deletions)
        .buffer_unordered(CONCURRENT_DELETIONS)
        .for_each(|()| ready(()))
        .await;
    let took_ms = shard.env.now().ms_since(started);
    if took_ms > SLOW_MS {
        tracing::warn!("took {took_ms} ms to delete {count} replicas for a single command");
    }
}

async fn invalidate_one<E: Env>(
    shard: &Rc<Shard<E>>,
    store: &ReplicaStore<VolumeDisk<E>>,
    removal_lock: &Mutex<()>,
    block: Block,
    upgrade: Option<TxId>,
) {
    let Block {
        id,
        generation_stamp: stamp,
        ..
    } = block;
    if shard.disk_of(id).check(DiskHealth::WritesHang).is_err() {
        // Skip the hung disk, because the waiting deletions would pile up without limit. The
        // NameNode will resend the command.
        return shard.end_deletion(&block);
    }
    let deleted = match upgrade {
        Some(upgrade) => store.set_aside(id, stamp, upgrade).await,
        None => store.delete(id, stamp).await,
    };
    match deleted {
        Ok(deleted) => {
            shard.activity.update(|it| it.removed += 1);
            // Report the deletion only now that it is durable. A replica reported as deleted must
            // not reappear after a crash.
            shard
                .report_change(deleted.storage, deleted.block, ChangeKind::Deleted)
                .await;
            let _guard = removal_lock.lock().await;
            if let Err(error) = store.collect(deleted).await {
                tracing::warn!("cannot free the space used by {block}: {error}");
            }
        }
        Err(StoreError::NotFound { .. }) => {}
        // A failed pipeline setup gives the replica a newer generation stamp without reporting it.
        // Until the NameNode learns that stamp, it can neither delete nor replace the replica.
        Err(StoreError::StaleStamp { .. }) => {
            if let Some(newer) = store.get(id)
                && matches!(newer.state, ReplicaState::Rbw | ReplicaState::Rwr)
            {
                shard
                    .report_change(newer.storage, newer.block, ChangeKind::Receiving)
                    .await;
            }
        }
        // The replica stays for a rollback, and the NameNode resends the command.
        Err(StoreError::OutOfSpace { .. }) if upgrade.is_some() => {
            tracing::debug!("no room to move {block} to the trash");
        }
        Err(error) => {
            tracing::warn!("cannot delete {block}: {error}");
            shard.suspect_volumes();
        }
    }
    shard.end_deletion(&block);
}
