//! Block reports: full reports, and the rounds of digest reports. Each shard contributes its part of a storage. Blocks are
//! sorted by the same key that divides them among shards, so the parts follow each other.
//!
//! A replica whose deletion was accepted is left out, although it still exists. A new active NameNode deletes surplus replicas
//! only after each DataNode has reported to it. If a report listed a replica that the old active had ordered to delete, the new
//! one could count on it and delete the others.

use super::BlockPoolService;
use crate::shard::Shard;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use hadal_env::Env;
use hadal_proto::datanode::{
    BlockReport, DatanodeProtocol, DigestAsk, DigestReport, DigestRound, OpenReplica,
    REPORT_PART_MAX, ReportEntries, Request,
};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{CallClient, CallError};
use hadal_types::{
    Block, DigestTree, ReplicaState, StorageUuid, digest_leaf_keys, shard_of, unmix,
};
use std::rc::Rc;
use store_replica::ReplicaStore;

/// What a round of a digest report came to.
pub(crate) enum Round {
    /// Send this.
    Send(DigestReport),
    /// Send a full report instead: the NameNode asked for one, or a single leaf is too large for a call.
    Full,
}

/// RBW, RWR and RUR replicas of a storage. One that is under recovery and was RWR before is reported as RWR, because it may
/// lack bytes that another replica has.
fn open_replicas<E: Env>(store: &ReplicaStore<E::Disk>, storage: StorageUuid) -> Vec<OpenReplica> {
    store
        .open_replicas(storage)
        .into_iter()
        .filter(|replica| replica.state != ReplicaState::Temporary)
        .map(|replica| OpenReplica {
            block: replica.block,
            state: match replica.original_state {
                ReplicaState::Rwr => ReplicaState::Rwr,
                _ => replica.state,
            },
        })
        .collect()
}

/// Makes the next round of a digest report. All shards are asked before this function returns, not when its future is first
/// polled: changes that happen later must not be in it, as they are not in the incremental report that it `includes`.
pub(crate) fn round<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    storage: StorageUuid,
    report_id: u64,
    includes: u64,
    ask: Option<DigestAsk>,
) -> LocalBoxFuture<'static, Result<Round, Fault>> {
    let (uuid, acknowledged) = (service.uuid, service.offer_service.borrow().acknowledged());
    let report = move |(round, open)| {
        Round::Send(DigestReport {
            uuid,
            storage,
            report_id,
            includes,
            acknowledged,
            round,
            open,
        })
    };
    match ask {
        Some(DigestAsk::Full) => async { Ok(Round::Full) }.boxed_local(),
        Some(DigestAsk::Replicas { leaves }) => {
            let asked = leaves.clone();
            let parts = service.ask_each(move |shard| list_leaves(shard, storage, &asked));
            async move {
                let parts: Result<Vec<LeafLists>, Fault> = parts.await.into_iter().collect();
                Ok(join_leaves(leaves, parts?).map_or(Round::Full, report))
            }
            .boxed_local()
        }
        ask => {
            let with_open = ask.is_none();
            let parts = service.ask_each(move |shard| digest(shard, storage, with_open));
            async move {
                let mut parts = parts.await.into_iter();
                let (mut tree, mut open) = parts.next().expect("there is a first shard")?;
                for part in parts {
                    let (more, more_open) = part?;
                    tree.merge(&more);
                    open.extend(more_open);
                }
                Ok(report((hashes(&tree, ask), open)))
            }
            .boxed_local()
        }
    }
}

fn hashes(tree: &DigestTree, ask: Option<DigestAsk>) -> DigestRound {
    match ask {
        Some(DigestAsk::Nodes) => DigestRound::Nodes {
            digests: tree.nodes().to_vec(),
        },
        Some(DigestAsk::Leaves { of }) => DigestRound::Leaves {
            digests: of
                .iter()
                .flat_map(|asked| tree.leaves(usize::from(*asked)))
                .collect(),
            of,
        },
        _ => DigestRound::Root {
            replicas: tree.replicas(),
            digest: tree.root(),
        },
    }
}

/// A shard's part of a storage's digest tree, and its open replicas if they are asked for.
fn digest<E: Env>(
    shard: &Rc<Shard<E>>,
    storage: StorageUuid,
    with_open: bool,
) -> Result<(DigestTree, Vec<OpenReplica>), Fault> {
    let store = shard.store()?;
    let mut tree = store
        .with_digest(storage, DigestTree::clone)
        .ok_or_else(|| Fault::new(FaultClass::Retry, format!("storage {storage} has failed")))?;
    let deleted = being_deleted(shard, &store, storage);
    deleted.iter().for_each(|block| tree.remove(block));
    let open = if with_open {
        open_replicas::<E>(&store, storage)
    } else {
        Vec::new()
    };
    Ok((tree, open))
}

/// Leaves of a storage with their FINALIZED replicas as packed entries, and all open replicas.
type LeafLists = (Vec<(u16, Vec<u8>)>, Vec<OpenReplica>);

/// The requested leaves that a shard owns, as many as fit into one call.
fn list_leaves<E: Env>(
    shard: &Rc<Shard<E>>,
    storage: StorageUuid,
    leaves: &[u16],
) -> Result<LeafLists, Fault> {
    let store = shard.store()?;
    let (mut lists, mut entries) = (Vec::new(), 0);
    for leaf in leaves {
        let (first, last) = digest_leaf_keys(usize::from(*leaf));
        if shard_of(unmix(first), shard.config.shards) != shard.index {
            continue;
        }
        let mut here = store.finalized_in(storage, first..=last);
        here.retain(|block| !shard.is_being_deleted(block));
        entries += here.len();
        if entries > REPORT_PART_MAX {
            return Ok((lists, Vec::new()));
        }
        let mut packed = Vec::with_capacity(here.len() * ReportEntries::ENTRY_LEN);
        here.iter()
            .for_each(|block| ReportEntries::push(&mut packed, block));
        lists.push((*leaf, packed));
    }
    Ok((lists, open_replicas::<E>(&store, storage)))
}

/// The leaves of all shards in the order in which they were asked for, as many as fit into one call. The open replicas go with
/// the last leaf. `None` if not even the first leaf fits.
fn join_leaves(leaves: Vec<u16>, parts: Vec<LeafLists>) -> Option<(DigestRound, Vec<OpenReplica>)> {
    let (lists, open): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
    let mut lists: Vec<_> = lists
        .into_iter()
        .map(|list| list.into_iter().peekable())
        .collect();
    let (mut sent, mut packed) = (Vec::new(), Vec::new());
    for leaf in &leaves {
        let mut found = lists.iter_mut();
        let found = found.find_map(|list| list.next_if(|(of, _)| of == leaf));
        let Some((_, entries)) = found else { break };
        if packed.len() + entries.len() > REPORT_PART_MAX * ReportEntries::ENTRY_LEN {
            break;
        }
        packed.extend(entries);
        sent.push(*leaf);
    }
    if sent.is_empty() {
        return None;
    }
    let open = if sent.len() == leaves.len() {
        open.into_iter().flatten().collect()
    } else {
        Vec::new()
    };
    let round = DigestRound::Replicas {
        leaves: sent,
        finalized: packed.into(),
    };
    Some((round, open))
}

/// FINALIZED replicas of a storage that are being deleted.
fn being_deleted<E: Env>(
    shard: &Shard<E>,
    store: &ReplicaStore<E::Disk>,
    storage: StorageUuid,
) -> Vec<Block> {
    let ids = shard.deletions.borrow();
    ids.keys()
        .filter_map(|id| store.get(*id))
        .filter(|replica| {
            replica.storage == storage
                && replica.state == ReplicaState::Finalized
                && shard.is_being_deleted(&replica.block)
        })
        .map(|replica| replica.block)
        .collect()
}

/// All replicas that a shard has of a storage.
fn all_replicas<E: Env>(
    shard: &Rc<Shard<E>>,
    storage: StorageUuid,
) -> Result<(Vec<Block>, Vec<OpenReplica>), Fault> {
    let store = shard.store()?;
    let mut finalized = store.finalized(storage);
    finalized.retain(|block| !shard.is_being_deleted(block));
    Ok((finalized, open_replicas::<E>(&store, storage)))
}

/// Sends a full report of a storage, in parts of at most `REPORT_PART_MAX` replicas.
pub(crate) async fn full<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    client: &CallClient<DatanodeProtocol>,
    storage: StorageUuid,
    report_id: u64,
    includes: u64,
) -> Result<(), CallError> {
    let begun = service.env.now();
    // Read before the shards are asked. The report vouches that commands up to this epoch are in it. A later epoch could be
    // acknowledged while the shards answer, and then this would be wrong.
    let acknowledged = service.offer_service.borrow().acknowledged();
    let (mut finalized, mut open) = (Vec::new(), Vec::new());
    let parts = service.ask_each(move |shard| all_replicas(shard, storage));
    for part in parts.await {
        let (more, more_open) = part.map_err(CallError::Fault)?;
        finalized.extend(more);
        open.extend(more_open);
    }
    let parts = finalized.len().div_ceil(REPORT_PART_MAX).max(1);
    let made = service.env.now();
    let mut rest = finalized.as_slice();
    for part in 0..parts {
        let (now, later) = rest.split_at(rest.len().min(REPORT_PART_MAX));
        rest = later;
        let mut packed = Vec::with_capacity(now.len() * ReportEntries::ENTRY_LEN);
        now.iter()
            .for_each(|block| ReportEntries::push(&mut packed, block));
        let report = BlockReport {
            uuid: service.uuid,
            storage,
            report_id,
            part: part as u32,
            parts: parts as u32,
            includes,
            acknowledged,
            finalized: packed.into(),
            open: if part + 1 == parts {
                open.clone()
            } else {
                Vec::new()
            },
        };
        client.call(&Request::BlockReport { report }).await?;
    }
    tracing::info!(
        "full report of {storage}: {} replicas in {parts} parts, {} ms to make, {} ms to send and process",
        finalized.len(),
        made.ms_since(begun),
        service.env.now().ms_since(made)
    );
    Ok(())
}
