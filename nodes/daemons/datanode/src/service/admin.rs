//! Admin requests from operators, which are handled on the first shard.

use super::info::datanode_info;
use super::{ActorSlot, BlockPoolService, actors, import, reconfiguration};
use crate::shard::Shard;
use hadal_admission::Service;
use hadal_blockpool::readiness;
use hadal_env::{Conn, Env};
use hadal_proto::admin::{self, AdminProtocol, NodeStatus, ReplicaStatus};
use hadal_proto::import::ORIGINALS_PAGE;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallRequests;
use hadal_types::{Block, BlockId, BlockPoolId, HaState, Principal, Role, mix};
use std::net::IpAddr;
use std::rc::Rc;

/// The maximum number of replicas in one page of `debug dn-replicas`.
const REPLICAS_PAGE: usize = 10_000;

pub(crate) async fn serve<E: Env, C: Conn>(
    service: Rc<BlockPoolService<E>>,
    caller: Principal,
    address: IpAddr,
    mut requests: CallRequests<AdminProtocol, C>,
) {
    while let Some((request, responder)) = requests.next().await {
        let (env, acls) = (&service.env, &service.config.service_acls);
        let services = Service::of_command(Role::Datanode, &request);
        let admitted = acls.check_peer(env, services, &caller, address).await;
        responder.answer(match admitted.and(request.authorize(&caller)) {
            Ok(()) => answer(&service, request).await,
            Err(fault) => Err(fault),
        });
    }
}

/// Serves the admin requests that the Hadoop front end forwards from any shard.
pub(crate) async fn serve_forwarded<E: Env>(service: Rc<BlockPoolService<E>>) {
    while let Ok((request, tx)) = service.forwarded_admin.1.recv().await {
        let owner = Rc::clone(&service);
        service.env.spawn("datanode admin", async move {
            drop(tx.try_send(answer(&owner, *request).await));
        });
    }
}

/// Returns the next page of a shard's replicas, sorted by key (the hash of the block ID) and
/// starting after the key `after`. Returns up to `limit + 1` replicas, so that the caller can tell
/// whether there are more.
fn replicas<E: Env>(
    shard: &Rc<Shard<E>>,
    after: u64,
    limit: usize,
) -> Result<Vec<ReplicaStatus>, Fault> {
    let store = shard.store()?;
    let is_later = |id: &BlockId| after == 0 || mix(*id) > after;
    let mut ids: Vec<BlockId> = store.with_finalized(after, |replicas| {
        let ids = replicas.map(|(_, block)| block.id);
        ids.filter(is_later).take(limit + 1).collect()
    });
    for volume in store.volumes() {
        let open = store.open_replicas(volume.storage).into_iter();
        ids.extend(open.map(|replica| replica.block.id).filter(is_later));
    }
    let mut all: Vec<ReplicaStatus> = Vec::new();
    for info in ids.into_iter().filter_map(|id| store.get(id)) {
        let (file, file_offset) = store.locate(info.block.id).unwrap_or_default();
        all.push(ReplicaStatus {
            block: Block {
                length: info.visible_length,
                ..info.block
            },
            state: info.state,
            storage: info.storage,
            file: file.display().to_string(),
            file_offset,
        });
    }
    all.sort_unstable_by_key(|replica| mix(replica.block.id));
    all.truncate(limit + 1);
    Ok(all)
}

/// Returns the service for the given block pool.
fn service_of<E: Env>(
    service: &BlockPoolService<E>,
    pool: &BlockPoolId,
) -> Result<Rc<BlockPoolService<E>>, Fault> {
    let mut all = service.all().into_iter();
    all.find(|service| service.first.serves(pool))
        .ok_or_else(|| {
            let message = format!(
                "{} does not serve the block pool {pool}",
                service.config.name
            );
            Fault::new(FaultClass::NotFound, message)
        })
}

/// Returns the NameNodes of all nameservices.
fn all_slots<E: Env>(service: &BlockPoolService<E>) -> Vec<Rc<ActorSlot>> {
    service
        .all()
        .iter()
        .flat_map(|service| service.slots())
        .collect()
}

/// Returns why this DataNode is not ready, or `None` if it is.
fn readiness_obstacle<E: Env>(service: &BlockPoolService<E>) -> Option<String> {
    if service.common.shutdown.get().is_some() {
        return Some("it is shutting down".into());
    }
    let (all, now) = (service.all(), service.env.now());
    let contact = |slot: &Rc<ActorSlot>| (slot.peer.name.clone(), slot.actor.borrow().contact(now));
    all.iter().find_map(|service| {
        let namenodes: Vec<_> = service.slots().iter().map(contact).collect();
        let reason = readiness::obstacle(&namenodes)?;
        Some(match all.len() {
            1 => reason,
            _ => format!("{reason} (nameservice {})", service.config.nameservice),
        })
    })
}

async fn answer<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    request: admin::Request,
) -> Result<admin::Response, Fault> {
    let now = service.env.now();
    match request {
        admin::Request::GetStatus => Ok(admin::Response::Status {
            status: NodeStatus {
                name: service.config.name.clone(),
                state: HaState::Initializing,
                safe_mode: !service.all().iter().any(|service| service.first.is_open()),
                info: service.namespace_info().unwrap_or_default(),
                software: service.config.software.clone(),
                wall_ms: service.env.wall_ms(),
            },
        }),
        admin::Request::Diagnose => {
            // This fails only before the volumes are open, which `not_ready` covers.
            let info = datanode_info(service).into_iter();
            let impairments = info.flat_map(|info| info.impairments);
            let problems = impairments.map(|it| admin::Problem::new("impairment", it.to_string()));
            let diagnosis = admin::Diagnosis {
                problems: problems.collect(),
                not_ready: readiness_obstacle(service).unwrap_or_default(),
                ..admin::Diagnosis::default()
            };
            Ok(admin::Response::Diagnosis { diagnosis })
        }
        admin::Request::Replicas { pool, after, limit } => {
            let limit = (limit as usize).clamp(1, REPLICAS_PAGE);
            let pool_service = match pool {
                None => Rc::clone(service),
                Some(pool) => service_of(service, &pool)?,
            };
            let parts = pool_service.query_each_shard(move |shard| replicas(shard, after, limit));
            // Shards own ascending key ranges, so concatenating the parts keeps them sorted.
            let mut all = Vec::new();
            for part in parts.await {
                all.extend(part?);
            }
            let more = all.len() > limit;
            all.truncate(limit);
            Ok(admin::Response::Replicas {
                replicas: all,
                more,
            })
        }
        admin::Request::AdoptedReplicas { pool, blocks } => {
            let replicas = import::find_adopted(&*service_of(service, &pool)?, blocks).await?;
            Ok(admin::Response::Originals { replicas })
        }
        admin::Request::AdoptedDisks { pool } => {
            let store = service_of(service, &pool)?.first.store()?;
            let dirs = store.adopted_dirs().await;
            let paths = dirs.iter().map(|it| it.display().to_string()).collect();
            Ok(admin::Response::AdoptedDisks { paths })
        }
        admin::Request::HeldReplicas { pool, skip } => {
            let store = service_of(service, &pool)?.first.store()?;
            let replicas = store.held_replicas(skip as usize, ORIGINALS_PAGE).await;
            Ok(admin::Response::Originals { replicas })
        }
        admin::Request::TriggerBlockReport => {
            for slot in all_slots(service) {
                slot.update(|actor| actor.full_report_now(now));
            }
            Ok(admin::Response::Done)
        }
        admin::Request::TriggerBlockReportTo { namenode } => {
            let slots = all_slots(service).into_iter();
            for slot in slots.filter(|slot| slot.remote_addr.get() == Some(namenode)) {
                slot.update(|actor| actor.full_report_now(now));
            }
            Ok(admin::Response::Done)
        }
        admin::Request::RefreshNamenodes => {
            let mut outcome = Ok(admin::Response::Done);
            for service in service.all() {
                if let Err(fault) = actors::refresh(&service).await {
                    outcome = Err(fault);
                }
            }
            outcome
        }
        admin::Request::ShutdownDatanode { for_upgrade } => {
            service.shut_down(for_upgrade).await?;
            Ok(admin::Response::Done)
        }
        admin::Request::StartReconfiguration => {
            reconfiguration::start(service).await?;
            Ok(admin::Response::Done)
        }
        admin::Request::GetReconfiguration => Ok(admin::Response::Reconfiguration {
            latest: service.reconfiguration.borrow().clone(),
        }),
        admin::Request::EvictWriters => {
            service.evict_writers();
            Ok(admin::Response::Done)
        }
        admin::Request::GetBalancerBandwidth => Ok(admin::Response::BalancerBandwidth {
            bytes_per_s: service.common.balance.bytes_per_s(),
        }),
        admin::Request::TriggerHeartbeat => {
            for slot in all_slots(service) {
                slot.update(|actor| actor.heartbeat_now(now));
            }
            Ok(admin::Response::Done)
        }
        other => Err(Fault::new(
            FaultClass::Unsupported,
            format!("DataNodes do not support {}", other.name()),
        )),
    }
}
