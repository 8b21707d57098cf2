//! Builds full block reports and the rounds of digest reports. Each shard reports the replicas that
//! it owns on a storage. Blocks are sorted by the same key that assigns them to shards, so the
//! shards' parts can simply be concatenated.
//!
//! A replica is omitted as soon as its deletion is accepted, even though it still exists. This
//! matters after a failover, because a newly active NameNode starts deleting excess replicas once
//! every DataNode has reported to it. If a report listed a replica that the old active had already
//! scheduled for deletion, the new active could rely on that replica and delete the others.

use super::BlockPoolService;
use crate::shard::{Shard, VolumeDisk};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use hadal_env::Env;
use hadal_proto::datanode::{
    BlockReport, DatanodeProtocol, DigestReport, DigestRequest, DigestRound, OpenReplica,
    REPORT_PART_MAX, ReportEntries, Request,
};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{CallClient, CallError};
use hadal_types::{
    Block, DigestTree, ReplicaState, StorageUuid, digest_leaf_keys, shard_of, unmix,
};
use std::rc::Rc;
use store_replica::ReplicaStore;

/// The result of building one round of a digest report.
pub(crate) enum Round {
    /// The digest report to send.
    Send(DigestReport),
    /// A full report must be sent instead, because the NameNode requested one or a single leaf is
    /// too large for one call.
    Full,
}

/// Returns the RBW, RWR, and RUR replicas of a storage. A replica under recovery that used to be
/// RWR is reported as RWR, because it may be missing bytes that another replica has.
fn open_replicas<E: Env>(
    store: &ReplicaStore<VolumeDisk<E>>,
    storage: StorageUuid,
) -> Vec<OpenReplica> {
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

/// Builds the next round of a digest report. All shards are queried before this function returns,
/// not when its future is first polled. The round claims to be current as of the incremental report
/// numbered `includes`, so it must not reflect any later changes.
pub(crate) fn round<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    storage: StorageUuid,
    report_id: u64,
    includes: u64,
    ask: Option<DigestRequest>,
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
        Some(DigestRequest::Full) => async { Ok(Round::Full) }.boxed_local(),
        Some(DigestRequest::Replicas { leaves }) => {
            let requested = leaves.clone();
            let parts =
                service.query_each_shard(move |shard| list_leaves(shard, storage, &requested));
            async move {
                let parts: Result<Vec<LeafLists>, Fault> = parts.await.into_iter().collect();
                Ok(join_leaves(leaves, parts?).map_or(Round::Full, report))
            }
            .boxed_local()
        }
        ask => {
            let with_open = ask.is_none();
            let parts = service.query_each_shard(move |shard| digest(shard, storage, with_open));
            async move {
                let mut parts = parts.await.into_iter();
                let (mut tree, mut open) = parts.next().expect("there is at least one shard")?;
                for part in parts {
                    let (shard_part, shard_open) = part?;
                    tree.merge(&shard_part);
                    open.extend(shard_open);
                }
                Ok(report((hashes(&tree, ask), open)))
            }
            .boxed_local()
        }
    }
}

fn hashes(tree: &DigestTree, ask: Option<DigestRequest>) -> DigestRound {
    match ask {
        Some(DigestRequest::Nodes) => DigestRound::Nodes {
            digests: tree.nodes().to_vec(),
        },
        Some(DigestRequest::Leaves { of }) => DigestRound::Leaves {
            digests: of
                .iter()
                .flat_map(|requested| tree.leaves(usize::from(*requested)))
                .collect(),
            of,
        },
        _ => DigestRound::Root {
            replicas: tree.replicas(),
            digest: tree.root(),
        },
    }
}

/// Returns a shard's part of a storage's digest tree, plus its open replicas if requested.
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

/// A storage's digest leaves and its open replicas. Each leaf lists its FINALIZED replicas as
/// packed entries.
type LeafLists = (Vec<(u16, Vec<u8>)>, Vec<OpenReplica>);

/// Lists the replicas in each requested leaf, skipping leaves that belong to other shards. Stops
/// when the next leaf would not fit in one call.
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
        let mut leaf_blocks = store.finalized_in(storage, first..=last);
        leaf_blocks.retain(|block| !shard.is_being_deleted(block));
        entries += leaf_blocks.len();
        if entries > REPORT_PART_MAX {
            return Ok((lists, Vec::new()));
        }
        let mut packed = Vec::with_capacity(leaf_blocks.len() * ReportEntries::ENTRY_LEN);
        leaf_blocks
            .iter()
            .for_each(|block| ReportEntries::push(&mut packed, block));
        lists.push((*leaf, packed));
    }
    Ok((lists, open_replicas::<E>(&store, storage)))
}

/// Merges the leaves from all shards in the order they were requested, keeping as many as fit in
/// one call. The open replicas are included only if all the leaves fit. Returns `None` if even the
/// first leaf does not fit.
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

/// Returns the FINALIZED replicas on a storage that are being deleted.
fn being_deleted<E: Env>(
    shard: &Shard<E>,
    store: &ReplicaStore<VolumeDisk<E>>,
    storage: StorageUuid,
) -> Vec<Block> {
    let deletions = shard.deletions.borrow();
    deletions
        .ids()
        .filter_map(|id| store.get(id))
        .filter(|replica| {
            replica.storage == storage
                && replica.state == ReplicaState::Finalized
                && shard.is_being_deleted(&replica.block)
        })
        .map(|replica| replica.block)
        .collect()
}

/// The number of replicas in each piece of a full report's snapshot. A single growing list would
/// need several times its final size.
const PIECE_REPLICAS: usize = 2048;

/// Returns all of a shard's replicas on a storage, with the FINALIZED ones in pieces.
fn all_replicas<E: Env>(
    shard: &Rc<Shard<E>>,
    storage: StorageUuid,
) -> Result<(Vec<Vec<Block>>, Vec<OpenReplica>), Fault> {
    let store = shard.store()?;
    let finalized: Vec<Vec<Block>> = store.with_finalized(0, |replicas| {
        let mut blocks = replicas
            .filter(|(on, block)| *on == storage && !shard.is_being_deleted(block))
            .map(|(_, block)| block);
        std::iter::repeat_with(|| blocks.by_ref().take(PIECE_REPLICAS).collect::<Vec<_>>())
            .take_while(|piece| !piece.is_empty())
            .collect()
    });
    Ok((finalized, open_replicas::<E>(&store, storage)))
}

/// Sends a full report for a storage, in parts of at most `REPORT_PART_MAX` replicas.
pub(crate) async fn full<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    client: &CallClient<DatanodeProtocol>,
    storage: StorageUuid,
    report_id: u64,
    includes: u64,
) -> Result<(), CallError> {
    let started = service.env.now();
    // Read the epoch before querying the shards, because the report claims to reflect all commands
    // up to this epoch. If the epoch were read afterward, it could be newer than the data that the
    // shards returned.
    let acknowledged = service.offer_service.borrow().acknowledged();
    let (mut finalized, mut open) = (Vec::new(), Vec::new());
    let parts = service.query_each_shard(move |shard| all_replicas(shard, storage));
    for part in parts.await {
        let (shard_part, shard_open) = part.map_err(CallError::Fault)?;
        finalized.extend(shard_part);
        open.extend(shard_open);
    }
    let count: usize = finalized.iter().map(Vec::<Block>::len).sum();
    let parts = count.div_ceil(REPORT_PART_MAX).max(1);
    let generated = service.env.now();
    let mut rest = finalized.into_iter().flatten();
    for part in 0..parts {
        let entries = (count - part * REPORT_PART_MAX).min(REPORT_PART_MAX);
        let mut packed = Vec::with_capacity(entries * ReportEntries::ENTRY_LEN);
        for block in rest.by_ref().take(entries) {
            ReportEntries::push(&mut packed, &block);
        }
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
        "sent a full block report for {storage} (replicas: {count}, parts: {parts}); it took {} ms to generate and {} ms to send and process",
        generated.ms_since(started),
        service.env.now().ms_since(generated)
    );
    Ok(())
}
