//! Builds the registrations and heartbeats sent to NameNodes, including the state of the volumes.

use super::{ActorSlot, BlockPoolService, advertised, hung_volumes, import, sharing};
use hadal_blockpool::Isolation;
use hadal_env::{Conn, Env, Net};
use hadal_proto::datanode::{
    Heartbeat, HttpAddress, ROUND_TRIPS_MAX, Registration, RoundTrip, StorageReport,
};
use hadal_proto::usage::Traffic;
use hadal_types::StorageUuid;
use std::sync::atomic::Ordering::Relaxed;
use store_replica::VolumeStatus;

/// Builds the registration that this DataNode sends to a NameNode.
pub(crate) fn registration<E: Env>(
    service: &BlockPoolService<E>,
    slot: &ActorSlot,
) -> Registration {
    let advertised = slot.advertised.get();
    let advertised = advertised.expect("the addresses are known before registration");
    let config = &service.config;
    Registration {
        uuid: service.uuid,
        name: config.name.clone(),
        address: advertised.data,
        http_address: HttpAddress(advertised.http),
        host_name: config.host_name.clone(),
        shards: config.shards,
        rack: config.rack.clone(),
        formats: service.env.net().formats(),
        info: service
            .namespace_info()
            .expect("the identity is known before registration"),
        software: config.software.clone(),
        storages: storages(service),
        newest: service.newest(),
        registered_epoch: service.registered_epoch(),
    }
}

fn storages<E: Env>(service: &BlockPoolService<E>) -> Vec<StorageReport> {
    let Ok(store) = service.store() else {
        return Vec::new();
    };
    let mut volumes = store.volumes();
    VolumeStatus::merge_remainders(&mut volumes, |it| service.first.type_of(it));
    volumes
        .into_iter()
        .map(|volume| StorageReport {
            sync_us: service.first.sync_us(volume.storage),
            ..report(service, volume)
        })
        .collect()
}

/// Builds the next heartbeat. `wants_report` lists the storages for which to request a block report
/// slot.
pub(crate) async fn heartbeat<E: Env>(
    service: &BlockPoolService<E>,
    wants_report: Vec<StorageUuid>,
) -> Heartbeat {
    service.refresh_space().await;
    let storages = storages(service);
    let failed_volumes = u32::try_from(service.failed_volumes().len()).unwrap_or(u32::MAX);
    let mut impairments = hung_volumes::impairments(service);
    impairments.extend(service.common.links.get(Isolation::impairment));
    let (newest, registered_epoch) = (service.newest(), service.registered_epoch());
    let offer_service = service.offer_service.borrow();
    let acknowledged = offer_service.acknowledged();
    let activity = service.common.activity.total();
    let known = &service.disks.pools[service.pool].known;
    let lacks_former_volume = known.lacks_former_volume(&service.dirs());
    let has_all_disks = failed_volumes == 0 && !lacks_former_volume;
    service.common.has_all_disks.store(has_all_disks, Relaxed);
    Heartbeat {
        uuid: service.uuid,
        failed_volumes,
        lacks_former_volume,
        is_restarting: service.common.is_restarting(),
        impairments,
        unreachable: service.common.links.get(Isolation::unreachable),
        storages,
        transfers: service.common.running_copies(),
        streams: service.common.streams.count(),
        acknowledged,
        wants_report,
        executed: offer_service.executed(acknowledged),
        newest,
        registered_epoch,
        round_trips: round_trips(service),
        shares_digest: service.shares.borrow().digest(),
        usage: Some(Box::new(sharing::usage(service))),
        traffic: Traffic {
            read: activity.bytes_read,
            written: activity.bytes_written,
        },
        adopted: import::adopted(service),
        set_aside: service
            .store()
            .map(|store| store.trash_upgrades())
            .unwrap_or_default(),
    }
}

/// Builds the storage report for a volume.
pub(crate) fn report<E: Env>(service: &BlockPoolService<E>, volume: VolumeStatus) -> StorageReport {
    StorageReport {
        storage: volume.storage,
        failed: volume.failed.is_some(),
        capacity: volume.capacity,
        used: volume.used,
        remaining: volume.remaining,
        pool_used: volume.pool_used,
        blocks: volume.replicas as u64,
        sync_us: 0,
        storage_type: service.first.type_of(volume.storage),
    }
}

/// Returns round-trip times to a sample of the connected DataNodes. Each DataNode samples the peers
/// that follow it in address order, so together the samples cover all nodes.
fn round_trips<E: Env>(service: &BlockPoolService<E>) -> Vec<RoundTrip> {
    // Prefer the probes, which continue while this node is avoided and has no pipelines.
    let probed = service
        .common
        .links
        .get(|it| it.round_trips(service.env.now()));
    if !probed.is_empty() {
        return probed;
    }
    let own_address = advertised::any(service);
    let peers = &service.first.peers;
    let open = own_address.map_or(Vec::new(), |own| peers.open_after(own, ROUND_TRIPS_MAX));
    let measured = open.iter().filter_map(|conn| {
        Some(RoundTrip {
            us: u32::try_from(conn.round_trip()?.as_micros()).unwrap_or(u32::MAX),
            to: conn.peer().name.clone(),
        })
    });
    measured.collect()
}
