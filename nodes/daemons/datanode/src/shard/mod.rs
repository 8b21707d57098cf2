//! One thread's share of a nameservice: its replica store, its scanners, and its channels.
//!
//! A shard handles its blocks all the way from the network to the disk. Only [`Common`] is shared
//! with other threads. With multiple nameservices, [`pools`] selects the right shard.

pub(crate) mod copy_up;
pub(crate) mod damage;
pub(crate) mod deletions;
pub(crate) mod fingerprints;
pub(crate) mod hangs;
pub(crate) mod jobs;
pub(crate) mod members;
pub(crate) mod notice;
pub(crate) mod pacing;
pub(crate) mod pools;
pub(crate) mod reservations;
pub(crate) mod scanner;
pub(crate) mod short_circuit;
pub(crate) mod timeouts;
pub(crate) mod upkeep;

use crate::common::activity::ShardActivity;
use crate::common::eviction::Eviction;
use crate::common::streams::{Owner, Stream};
use crate::common::{Common, Counter, CounterGuard};
use crate::config::{DatanodeConfig, volume_dir};
use crate::volumes::dir::Device;
use deletions::Deletions;
use hadal_blockpool::BlockScanner;
use hadal_blockpool::group::SilentPeers;
use hadal_blockpool::recovery::RecoveryQueue;
use hadal_blockpool::stream_budget::Admission;
use hadal_env::{Env, Net, Notify, Runtime, WatchedDisk};
use hadal_proto::client::BlockToken;
use hadal_proto::datanode::ChangeKind;
use hadal_proto::erasure::Fingerprint;
use hadal_proto::sharing::{Resource, Shortage};
use hadal_proto::storage::StorageType;
use hadal_proto::transfer::WriteBlock;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{ConnectionPool, Liveness};
use hadal_token::Access;
use hadal_types::{
    Block, BlockId, BlockPoolId, DatanodeUuid, LogLimit, Planted, Principal, StorageUuid,
    SuppressedCount, Tick, shard_of,
};
use notice::{Notice, NoticeSender};
use reservations::Reservations;
use short_circuit::LocalReads;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use store_replica::{ReplicaStore, VerifyOutcome};

pub(crate) type NetConn<E> = <<E as Runtime>::Net as Net>::Conn;
/// The disk type through which the data directories are accessed.
pub(crate) type VolumeDisk<E> = WatchedDisk<<E as Env>::Disk>;

/// The maximum number of connections that a shard keeps to other DataNodes. A limit is needed
/// because clients choose the addresses to connect to.
const PEERS_MAX: usize = 1024;

/// The identity of the data that a DataNode serves, which is known once a NameNode has responded.
#[derive(Clone)]
pub(crate) struct ServedIdentity {
    pub(crate) datanode: DatanodeUuid,
    pub(crate) pool: BlockPoolId,
    /// Tickets for short-circuit reads, if enabled.
    pub(crate) local: Option<LocalReads>,
}

/// Where a volume is, and how a shard accesses it.
pub(crate) struct ShardVolume<E: Env> {
    pub(crate) storage: StorageUuid,
    /// The data directory.
    pub(crate) dir: PathBuf,
    pub(crate) device: Arc<Device>,
    pub(crate) disk: VolumeDisk<E>,
    pub(crate) damage: damage::DamageMarks,
}

/// State shared by a shard's tasks. They all run on one thread, so no locks are needed.
pub(crate) struct Shard<E: Env> {
    pub(crate) env: E,
    pub(crate) config: DatanodeConfig,
    pub(crate) index: u16,
    pub(crate) common: Arc<Common>,
    pub(crate) activity: ShardActivity,
    /// Sends notices to this nameservice's service on the first thread.
    pub(crate) notices: NoticeSender,
    /// Gains its volumes one by one, and serves requests once `identity` is set.
    store: ReplicaStore<VolumeDisk<E>>,
    identity: OnceCell<ServedIdentity>,
    /// The volumes in the store, including failed ones.
    volumes: RefCell<BTreeMap<StorageUuid, Rc<ShardVolume<E>>>>,
    /// Whether the scanners have been started.
    is_scanning: Cell<bool>,
    pub(crate) eviction: Eviction,
    /// The streams that are writing an internal block of a group.
    pub(crate) striped_writers: Counter,
    pub(crate) reservations: RefCell<Reservations>,
    /// The running block scanner for each volume.
    pub(crate) scanners: RefCell<BTreeMap<StorageUuid, BlockScanner>>,
    /// Notified when a suspect replica is queued for a scanner.
    pub(crate) suspected: Notify,
    /// Deletions that have been accepted but have not finished.
    pub(crate) deletions: RefCell<Deletions>,
    pub(crate) peers: ConnectionPool<E>,
    /// Connections with a longer idle timeout, for [`WriteBlock::tolerates_pauses`].
    pub(crate) pausing_peers: ConnectionPool<E>,
    pub(crate) liveness: Liveness<E>,
    pub(crate) silent_peers: RefCell<SilentPeers>,
    pub(crate) recoveries: RefCell<RecoveryQueue>,
    log_limit: LogLimit,
}

fn not_connected_fault() -> Fault {
    Fault::new(
        FaultClass::Retry,
        "this DataNode has not connected to its NameNode yet; try again",
    )
    .with_value(hadal_proto::transfer::STARTING)
}

impl<E: Env> Shard<E> {
    pub(crate) fn new(
        env: E,
        config: DatanodeConfig,
        index: u16,
        common: Arc<Common>,
        notices: NoticeSender,
    ) -> Rc<Self> {
        Rc::new(Self {
            index,
            store: ReplicaStore::empty(index, config.store),
            activity: common.activity.add_shard(),
            striped_writers: Counter::default(),
            reservations: RefCell::default(),
            eviction: Eviction::new(Arc::clone(&common)),
            common,
            notices,
            identity: OnceCell::new(),
            is_scanning: Cell::new(false),
            volumes: RefCell::default(),
            scanners: RefCell::default(),
            suspected: Notify::new(),
            deletions: RefCell::default(),
            peers: ConnectionPool::new(env.clone(), PEERS_MAX),
            pausing_peers: ConnectionPool::new(env.clone(), PEERS_MAX),
            liveness: Liveness::new(env.clone()),
            silent_peers: RefCell::default(),
            recoveries: RefCell::new(RecoveryQueue::new(config.shards)),
            log_limit: LogLimit::default(),
            env,
            config,
        })
    }

    /// Rate-limits log messages that clients can trigger repeatedly. Returns `None` if the message
    /// must be suppressed. Otherwise, returns a suffix for the message that says how many were
    /// suppressed.
    pub(crate) fn may_log(&self) -> Option<SuppressedCount> {
        self.log_limit.admit(self.env.now())
    }

    /// Returns the connection pool to use for this pipeline's downstream node.
    pub(crate) fn peers_for(&self, header: &WriteBlock) -> &ConnectionPool<E> {
        if header.tolerates_pauses {
            &self.pausing_peers
        } else {
            &self.peers
        }
    }

    /// Starts serving requests.
    pub(crate) fn open(&self, identity: ServedIdentity) {
        self.identity.get_or_init(|| identity);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.identity.get().is_some()
    }

    /// Takes over this shard's part of a volume, unless its disk was closed meanwhile. Drops `guard`
    /// once duplicates of its replicas have been removed.
    pub(crate) fn add_volume(
        self: &Rc<Self>,
        volume: ShardVolume<E>,
        part: ReplicaStore<VolumeDisk<E>>,
        guard: impl Sized + 'static,
    ) {
        if volume.device.watch.is_closed() {
            return;
        }
        let (volume, removal) = (Rc::new(volume), self.store.merge(part));
        self.volumes
            .borrow_mut()
            .insert(volume.storage, Rc::clone(&volume));
        if self.is_scanning.get() {
            scanner::scan(self, &volume);
        }
        let notices = self.notices.clone();
        self.env.spawn("datanode duplicates", async move {
            let merged = removal.await;
            if merged.reinstated > 0 {
                notices.send(Notice::Reinstated);
            }
            if let count @ 1.. = merged.duplicates {
                tracing::info!(
                    "{count} blocks in {} were on another volume too",
                    volume.dir.display()
                );
            }
            drop(guard);
        });
    }

    /// Stops using the volume on a closed disk. Unless `is_removed`, it remains listed as failed.
    /// Holds a clone of `closing` until the volume's write buffers have been released.
    pub(crate) fn close_volume(&self, disk_number: usize, is_removed: bool, closing: &Arc<()>) {
        self.volumes.borrow_mut().retain(|storage, volume| {
            if volume.device.number != disk_number {
                return true;
            }
            let released = self.store.close_volume(*storage, is_removed);
            let closing = Arc::clone(closing);
            self.env.spawn("datanode close volume", async move {
                released.await;
                drop(closing);
            });
            self.scanners.borrow_mut().remove(storage);
            self.common.syncs().remove(storage);
            !is_removed
        });
    }

    pub(crate) fn volume(&self, storage: StorageUuid) -> Option<Rc<ShardVolume<E>>> {
        self.volumes.borrow().get(&storage).cloned()
    }

    /// Returns whether this shard serves the given block pool.
    pub(crate) fn serves(&self, pool: &BlockPoolId) -> bool {
        self.identity.get().is_some_and(|it| it.pool == *pool)
    }

    /// Returns the replica store, or a retryable fault if it is not open yet.
    pub(crate) fn store(&self) -> Result<ReplicaStore<VolumeDisk<E>>, Fault> {
        self.identity.get().ok_or_else(not_connected_fault)?;
        Ok(self.store.clone())
    }

    pub(crate) fn identity(&self) -> Result<ServedIdentity, Fault> {
        self.identity.get().cloned().ok_or_else(not_connected_fault)
    }

    /// Rejects a request for another block pool, or for a block owned by another shard. The latter
    /// happens if the shard count has changed since the client fetched the block locations.
    pub(crate) fn check_block(&self, pool: &BlockPoolId, id: BlockId) -> Result<(), Fault> {
        let identity = self.identity.get().ok_or_else(not_connected_fault)?;
        if identity.pool != *pool {
            let message = format!("block belongs to BP {pool} instead of BP {}", identity.pool);
            return Err(Fault::new(FaultClass::IdentityMismatch, message));
        }
        let (name, shards) = (&self.config.name, self.config.shards);
        let owner = shard_of(id, shards);
        if owner != self.index {
            let message = format!(
                "{id} belongs to shard {owner} of {name} (which now has {shards} shards), not shard {}: request the block locations from the NameNode again",
                self.index
            );
            return Err(Fault::new(FaultClass::WrongShard, message));
        }
        Ok(())
    }

    /// Rejects a caller whose token does not grant this access to the block.
    pub(crate) async fn check_token(
        &self,
        caller: &Principal,
        token: &BlockToken,
        block: BlockId,
        access: Access,
    ) -> Result<(), Fault> {
        let (keys, name) = (&self.common.keys, &self.config.name);
        let token_and_block = (token, block);
        keys.check(&self.env, name, caller, token_and_block, access)
            .await
    }

    /// Rejects the creation of a replica if the token is old, has already been used, or was issued
    /// for other DataNodes.
    pub(crate) fn admit_new(&self, token: &BlockToken, block: BlockId) -> Result<(), Fault> {
        let (keys, name) = (&self.common.keys, &self.config.name);
        keys.admit_new(self.env.now(), name, token, block)
    }

    /// Marks these replicas as being deleted, so that block reports omit them from now on.
    pub(crate) fn begin_deletion(&self, blocks: &[Block]) {
        let mut deletions = self.deletions.borrow_mut();
        for block in blocks {
            deletions.begin(block);
        }
    }

    /// Undoes [`Self::begin_deletion`] for one replica after its deletion has finished, failed, or
    /// been skipped.
    pub(crate) fn end_deletion(&self, block: &Block) {
        self.deletions.borrow_mut().end(block);
    }

    /// Returns whether this replica is being deleted. A pending deletion does not cover a replica
    /// with a newer generation stamp.
    pub(crate) fn is_being_deleted(&self, block: &Block) -> bool {
        self.deletions.borrow().covers(block)
    }

    /// Reports a replica change to every NameNode.
    pub(crate) async fn report_change(&self, storage: StorageUuid, block: Block, kind: ChangeKind) {
        self.report_with_hint(storage, block, kind, DatanodeUuid(0), None)
            .await;
    }

    /// Like [`Self::report_change`], but also identifies the DataNode whose replica should be
    /// deleted now that this one exists, and includes the fingerprint if it is already known.
    pub(crate) async fn report_with_hint(
        &self,
        storage: StorageUuid,
        block: Block,
        kind: ChangeKind,
        delete_hint: DatanodeUuid,
        fingerprint: Option<Fingerprint>,
    ) {
        if Planted::LoseNotices.is_on() && self.index > 0 {
            return;
        }
        let delete_hint = match (kind, self.identity.get()) {
            (ChangeKind::Received, Some(identity)) if self.is_damaged(storage, block.id) => {
                // A truncation or a rewrite may have removed the damage.
                scanner::recheck(self, storage, block.id);
                identity.datanode
            }
            (ChangeKind::Deleted, _) => {
                self.clear_damage(storage, block.id);
                delete_hint
            }
            _ => delete_hint,
        };
        self.notices.send(Notice::Changed {
            storage,
            block,
            kind,
            delete_hint,
            fingerprint,
        });
        self.notices.wait_for_capacity(&self.env).await;
    }

    /// Records the latency of a replica sync that started at `started`.
    pub(crate) fn record_sync(&self, storage: StorageUuid, started: Tick) {
        let now = self.env.now();
        self.common
            .syncs()
            .entry(storage)
            .or_default()
            .add(now, now.since(started));
        self.activity
            .update(|it| it.syncs.record(now.since(started)));
    }

    /// Returns the recent median sync latency in microseconds, or 0 if unknown.
    pub(crate) fn sync_us(&self, storage: StorageUuid) -> u32 {
        let latency = self.common.syncs().get(&storage).copied();
        latency
            .and_then(|it| it.get_for_disk(self.env.now()))
            .unwrap_or(0)
    }

    /// Triggers a volume check after an operation failed in a way that suggests a volume failure.
    pub(crate) fn suspect_volumes(&self) {
        self.notices.send(Notice::VolumesSuspected);
    }

    /// Takes a data directory out of service.
    pub(crate) fn fail_volume(&self, dir: &Path, reason: &str) {
        self.store.fail_volume(&volume_dir(dir), reason);
        self.suspect_volumes();
    }

    /// Verifies a whole replica after a read error, and reports it as corrupt if verification fails
    /// twice. A single failure may be caused by memory or the bus rather than the disk.
    pub(crate) async fn check_replica(&self, id: BlockId) {
        self.suspect_volumes();
        let Ok(store) = self.store() else { return };
        let Some(info) = store.get(id) else { return };
        let was_damaged = self.is_damaged(info.storage, id);
        for _ in 0..2 {
            match store.verify(id).await {
                Ok(VerifyOutcome::Corrupt { .. }) => {}
                Ok(VerifyOutcome::Ok { .. }) if was_damaged => {
                    return self.report_intact(info.storage, id).await;
                }
                Ok(VerifyOutcome::Ok { .. } | VerifyOutcome::Gone) => return,
                Err(error) => {
                    tracing::warn!("cannot check {}: {error}", info.block);
                    return;
                }
            }
        }
        self.report_bad(info.block, info.storage).await;
    }

    /// Returns a storage's type, or DISK if the storage is unknown.
    pub(crate) fn type_of(&self, storage: StorageUuid) -> StorageType {
        self.volume(storage)
            .map(|it| *it.device.storage_type())
            .unwrap_or_default()
    }

    /// Chooses a storage with room for `bytes` and the same type as `requested`, or of
    /// `default_type` if `requested` is unknown.
    pub(crate) fn storage_like(
        &self,
        requested: StorageUuid,
        default_type: StorageType,
        bytes: u64,
    ) -> Option<StorageUuid> {
        let store = self.store().ok()?;
        let wanted = self
            .volume(requested)
            .map_or(default_type, |it| *it.device.storage_type());
        let latency = |storage| {
            self.common
                .syncs()
                .get(&storage)
                .copied()
                .unwrap_or_default()
        };
        let (now, expected) = (self.env.now(), latency(requested));
        // The NameNode decides how many replicas a slow disk gets, so never substitute a much slower
        // disk for the one that it chose.
        let is_suitable = |storage| {
            self.type_of(storage) == wanted && !latency(storage).is_much_worse(now, &expected)
        };
        store
            .choose_storage(bytes, is_suitable)
            .or_else(|| store.choose_storage(bytes, |storage| self.type_of(storage) == wanted))
    }

    /// Counts an open block stream until the returned guard is dropped.
    pub(crate) fn open_stream(&self, owner: Owner) -> Result<Rc<Stream>, Fault> {
        if self.eviction.is_shutting_down() {
            return Err(self.eviction.fault(&self.config.name));
        }
        let admitted = self
            .common
            .streams
            .admit(&owner, &self.common.usage, Admission::New)
            .map(Rc::new);
        admitted.map_err(|shortage| self.refuse(&owner.user, &shortage))
    }

    /// Logs that a user has run out of a resource, and returns the fault for that user. Only the log
    /// names the largest holder.
    pub(crate) fn refuse(&self, user: &str, shortage: &Shortage) -> Fault {
        let (resource, setting) = match shortage.resource {
            Resource::Streams => ("block streams", "datanode.streams_max"),
            _ => ("stream memory", "the DataNode's memory limit"),
        };
        let message = format!(
            "{user} has used up their share of the {resource} on {}: close some files, or raise {setting} or the user's limit (`hadal share`)",
            self.config.name
        );
        if let Some(suppressed) = self.may_log() {
            match shortage.is_exhausted {
                true => tracing::warn!("refused a stream: {message}; {shortage}{suppressed}"),
                false => tracing::info!("refused a stream: {message}{suppressed}"),
            }
        }
        Fault::new(FaultClass::Busy, message).with_value(100)
    }

    /// Counts a balancer move until the returned guard is dropped.
    pub(crate) fn begin_move(&self) -> Result<CounterGuard, Fault> {
        let limit = self.config.balance_moves_max;
        self.common.moves.try_increment(limit).ok_or_else(|| {
            let message = format!(
                "{} is already running the maximum of {limit} balancer moves (datanode.balance_moves_max)",
                self.config.name
            );
            Fault::new(FaultClass::Busy, message).with_value(1_000)
        })
    }

    /// Charges `bytes` to the balancer budget and waits as long as the rate limit requires.
    pub(crate) async fn throttle_move(&self, bytes: u64) {
        let mut remaining = bytes;
        while remaining > 0 {
            let (part, free_at) = self.common.balance.charge(self.env.now(), remaining);
            remaining -= part;
            self.env.sleep_until(free_at).await;
        }
    }
}
