//! Builds the GetDatanodeInfo response, which describes this DataNode's volumes, block pools,
//! NameNodes, and load.

use super::heartbeat::report;
use super::{BlockPoolService, hung_volumes};
use hadal_blockpool::Isolation;
use hadal_env::Env;
use hadal_proto::Fault;
use hadal_proto::transfer::{DatanodeInfo, FailedVolume, PoolInfo, ServedNamenode, VolumeInfo};
use std::collections::BTreeMap;
use std::rc::Rc;

/// A NameNode is reported as not responding once a heartbeat has gone unanswered for this long.
const RESPONSE_TIMEOUT_MS: u64 = 5_000;

/// Describes this DataNode, including every nameservice whose NameNodes it has reached. The result
/// is the same regardless of which service is passed in.
pub(crate) fn datanode_info<E: Env>(
    service: &Rc<BlockPoolService<E>>,
) -> Result<DatanodeInfo, Fault> {
    let all = service.all();
    let first = all.iter().find(|service| service.first.is_open());
    let first = first.unwrap_or(service);
    // There is nothing to report until the first NameNode has responded.
    first.store()?;
    let mut volumes: BTreeMap<Option<usize>, VolumeInfo> = BTreeMap::new();
    let mut failed: BTreeMap<Option<usize>, FailedVolume> = BTreeMap::new();
    let (mut namenodes, mut pools) = (Vec::new(), Vec::new());
    for service in &all {
        for (dir, reason) in service.failed_volumes() {
            let display_path = dir.path.display().to_string();
            failed
                .entry(Some(dir.device.number))
                .or_insert(FailedVolume {
                    dir: display_path,
                    reason,
                });
        }
        pools.extend(pool(service, &mut volumes));
        namenodes.extend(served_namenodes(service));
    }
    // Omit disks that have failed for any nameservice, because the other nameservices may not have
    // noticed the failure yet.
    volumes.retain(|disk, _| !failed.contains_key(disk));
    let mut impairments = hung_volumes::impairments(first);
    let mut links = all.iter().map(|service| &service.common.links);
    impairments.extend(links.find_map(|links| links.get(Isolation::impairment)));
    Ok(DatanodeInfo {
        uuid: service.uuid,
        namespace: first.namespace_info().unwrap_or_default(),
        software: service.config.software.clone(),
        uptime_ms: service.env.now().ms_since(service.started),
        streams: service.common.streams.count(),
        copies: service.common.running_copies(),
        volumes: volumes.into_values().collect(),
        failed: failed.into_values().collect(),
        namenodes,
        pools,
        impairments,
    })
}

/// Describes what this DataNode stores for a nameservice, and adds the nameservice's usage to the
/// per-disk totals in `volumes`. Returns `None` if this DataNode has not reached any of the
/// nameservice's NameNodes yet.
fn pool<E: Env>(
    service: &BlockPoolService<E>,
    volumes: &mut BTreeMap<Option<usize>, VolumeInfo>,
) -> Option<PoolInfo> {
    let store = service.store().ok()?;
    let (mut used, mut blocks) = (0, 0);
    let in_use = store.volumes().into_iter();
    for volume in in_use.filter(|volume| volume.failed.is_none()) {
        let (disk, dir) = (
            service
                .first
                .volume(volume.storage)
                .map(|it| it.device.number),
            volume.dir.display().to_string(),
        );
        let (reserved, reserved_for_replicas) = (volume.min_free, volume.reserved);
        let report = report(service, volume);
        used += report.pool_used;
        blocks += report.blocks;
        match volumes.get_mut(&disk) {
            Some(existing) => {
                existing.report.pool_used += report.pool_used;
                existing.report.blocks += report.blocks;
            }
            None => drop(volumes.insert(
                disk,
                VolumeInfo {
                    dir,
                    report,
                    reserved,
                    reserved_for_replicas,
                },
            )),
        }
    }
    Some(PoolInfo {
        pool: service.namespace_info()?.block_pool_id,
        nameservice: service.config.nameservice.clone(),
        used,
        blocks,
    })
}

/// Returns the NameNodes of a nameservice.
fn served_namenodes<E: Env>(service: &BlockPoolService<E>) -> Vec<ServedNamenode> {
    let offer_service = service.offer_service.borrow();
    let (active, info) = (offer_service.active(), offer_service.info());
    let pool = info.map(|info| info.block_pool_id.clone());
    let pool = pool.unwrap_or_default();
    let interval_ms = service.config.actor.heartbeat_interval_ms;
    let timeout_ms = interval_ms.saturating_add(RESPONSE_TIMEOUT_MS);
    let slots = service.slots().into_iter();
    slots
        .map(|slot| {
            // An actor stays registered while its NameNode is away, so that it can resume without a
            // block report. A frozen NameNode does not even close the connection.
            let (actor, last) = (slot.actor.borrow(), slot.last_response.get());
            let silent_ms = service.env.now().ms_since(last.unwrap_or(service.started));
            let is_responding = slot.client.borrow().is_some() && silent_ms <= timeout_ms;
            ServedNamenode {
                name: slot.peer.name.clone(),
                pool: pool.clone(),
                registered: is_responding && actor.is_registered(),
                active: is_responding && active == Some(slot.index),
                silent_ms: (!is_responding).then_some(silent_ms),
                refusal: actor.refusal().map(|(reason, _)| reason.into()),
            }
        })
        .collect()
}
