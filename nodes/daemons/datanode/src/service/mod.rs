//! Manages a DataNode's NameNode connections, volumes, and reports for one nameservice. Corresponds
//! to HDFS's `BPOfferService`. Runs on the first shard's thread.

pub(crate) mod actors;
pub(crate) mod admin;
mod advertised;
pub(crate) mod commands;
mod epoch_record;
pub(crate) mod failed_volumes;
mod fingerprints;
pub(crate) mod heartbeat;
pub(crate) mod hung_volumes;
mod import;
pub(crate) mod info;
mod lengths;
pub(crate) mod notices;
pub(crate) mod opening;
pub(crate) mod peer_probes;
mod reconfiguration;
pub(crate) mod reports;
pub(crate) mod responses;
mod sharing;
pub(crate) mod shutdown;
pub(crate) mod trash;

use crate::common::Common;
use crate::config::{DatanodeConfig, NamenodeList, NamenodePeer};
use crate::shard::jobs::JobSender;
use crate::shard::notice::{AdminCall, NoticeReceiver};
use crate::shard::short_circuit::LocalReads;
use crate::shard::{Shard, VolumeDisk};
use crate::volumes::dir::DataDir;
use crate::volumes::startup::Recorded;
use crate::volumes::{Disks, REJOIN_IMPORT};
use async_channel::{Receiver, Sender};
use epoch_record::EpochRecord;
use futures_util::future::join_all;
use futures_util::lock::Mutex;
use hadal_blockpool::fingerprints::FingerprintQueue;
use hadal_blockpool::sharing::RecentUsage;
use hadal_blockpool::{Actor, OfferService};
use hadal_env::{Env, Notify};
use hadal_proto::admin::Reconfiguration;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::{ChangeKind, DatanodeProtocol, Newest, ReplicaChange};
use hadal_proto::sharing::UserShares;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallClient;
use hadal_types::{
    Block, BlockId, DatanodeUuid, Epoch, FormatVersion, GenerationStamp, NamespaceInfo,
    StorageUuid, Tick, shard_of,
};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use store_replica::ReplicaStore;

/// How long heartbeats may wait for a disk. Heartbeats must continue even if the disk hangs.
const DISK_WAIT_MS: u64 = 1_000;

/// A NameNode and the state that this DataNode keeps for it.
pub(crate) struct ActorSlot {
    /// The NameNode's index in the offer service. Indexes are never reused.
    pub(crate) index: usize,
    pub(crate) peer: NamenodePeer,
    pub(crate) actor: RefCell<Actor>,
    pub(crate) wake: Notify,
    /// The call stream, or `None` while disconnected.
    pub(crate) client: RefCell<Option<CallClient<DatanodeProtocol>>>,
    /// When the NameNode last responded to a registration, heartbeat or report.
    last_response: Cell<Option<Tick>>,
    /// The IP address at which the NameNode was last reached.
    remote_addr: Cell<Option<SocketAddr>>,
    /// The addresses to register, or `None` before the first connection.
    advertised: Cell<Option<advertised::Advertised>>,
    /// Whether the NameNode has been removed from the configuration.
    pub(crate) removed: Cell<bool>,
    /// Describes the mismatch if the NameNode and this DataNode's data belong to different
    /// clusters.
    pub(crate) foreign: RefCell<Option<String>>,
}

impl ActorSlot {
    /// Changes the actor, and wakes its task to act on the change.
    fn update(&self, change: impl FnOnce(&mut Actor)) {
        change(&mut self.actor.borrow_mut());
        self.wake.notify();
    }
}

/// A DataNode's state for one nameservice, excluding per-block state.
pub(crate) struct BlockPoolService<E: Env> {
    pub(crate) env: E,
    pub(crate) config: DatanodeConfig,
    pub(crate) uuid: DatanodeUuid,
    pub(crate) started: Tick,
    pub(crate) common: Arc<Common>,
    /// The shard on this thread.
    pub(crate) first: Rc<Shard<E>>,
    /// The remaining shards, starting with shard 1.
    others: Vec<JobSender<Shard<E>>>,
    /// Notices from the shards.
    pub(crate) notices: NoticeReceiver,
    /// Admin requests that arrived as notices. The queue is bounded by the front end's limit on
    /// concurrent calls, because each call waits for its response.
    pub(crate) forwarded_admin: (Sender<AdminCall>, Receiver<AdminCall>),
    /// Decides which NameNode to accept commands from.
    pub(crate) offer_service: RefCell<OfferService>,
    actors: RefCell<BTreeMap<usize, Rc<ActorSlot>>>,
    next_actor: Cell<usize>,
    fingerprints: RefCell<FingerprintQueue>,
    /// The on-disk record of the acknowledged epoch.
    epoch_record: EpochRecord,
    /// The namespace format version recorded in the data directories.
    pub(crate) format: Cell<Option<FormatVersion>>,
    /// The last value of [`Self::registered_epoch`].
    pub(crate) last_served_in: Cell<Epoch>,
    /// The highest [`BlockId::serial`] and generation stamp seen on any replica since startup.
    newest_replica: Cell<(BlockId, GenerationStamp)>,
    /// Notified when an operation fails in a way that suggests a volume failure.
    pub(crate) volumes_suspected: Notify,
    /// Notified when a NameNode responds to a call or its connection is lost.
    pub(crate) response_received: Notify,
    /// The services for all nameservices in this process, including this one.
    all: OnceCell<Vec<Weak<Self>>>,
    /// The disks, which all nameservices share.
    disks: Rc<Disks<E>>,
    /// This nameservice's position in the configuration.
    pool: usize,
    /// The namespace that the volumes must belong to. Set when the first NameNode responds.
    namespace: OnceCell<NamespaceInfo>,
    /// The latest `dfsadmin -reconfig`. Only the first nameservice's service handles these.
    reconfiguration: RefCell<Option<Reconfiguration>>,
    /// A lock that is held while restoring replicas from the trash.
    pub(crate) restore_lock: Mutex<()>,
    is_finalizing_import: Cell<bool>,
    /// The weights and limits that this nameservice has set.
    shares: RefCell<UserShares>,
    /// The first nameservice's service keeps this for all of them.
    recent_usage: RefCell<RecentUsage>,
    /// Reloads the list of NameNodes from the configuration.
    namenodes: Option<NamenodeList>,
    /// Tickets for short-circuit reads, if enabled.
    local: Option<LocalReads>,
}

pub(crate) fn alive_storages<D: hadal_env::Disk>(store: &ReplicaStore<D>) -> Vec<StorageUuid> {
    store
        .volumes()
        .iter()
        .filter(|volume| volume.failed.is_none())
        .map(|volume| volume.storage)
        .collect()
}

impl<E: Env> BlockPoolService<E> {
    /// Creates a service with no NameNodes. Add them with [`Self::add_namenode`].
    pub(crate) fn new(
        uuid: DatanodeUuid,
        first: Rc<Shard<E>>,
        others: Vec<JobSender<Shard<E>>>,
        notices: NoticeReceiver,
        (disks, pool, found): (Rc<Disks<E>>, usize, Recorded),
        namenodes: Option<NamenodeList>,
        local: Option<LocalReads>,
    ) -> Rc<Self> {
        let env = first.env.clone();
        let offer_service =
            OfferService::new(found.namespace, found.epoch).avoiding(found.left_imports);
        Rc::new(Self {
            uuid,
            started: env.now(),
            config: first.config.clone(),
            common: Arc::clone(&first.common),
            first,
            others,
            notices,
            forwarded_admin: async_channel::unbounded(),
            offer_service: RefCell::new(offer_service),
            actors: RefCell::new(BTreeMap::new()),
            next_actor: Cell::new(0),
            fingerprints: RefCell::default(),
            epoch_record: EpochRecord::new(found.epoch),
            format: Cell::default(),
            last_served_in: Cell::default(),
            newest_replica: Cell::default(),
            volumes_suspected: Notify::new(),
            response_received: Notify::new(),
            all: OnceCell::new(),
            disks,
            pool,
            namespace: OnceCell::new(),
            reconfiguration: RefCell::default(),
            restore_lock: Mutex::default(),
            is_finalizing_import: Cell::new(false),
            shares: RefCell::default(),
            recent_usage: RefCell::default(),
            namenodes,
            local,
            env,
        })
    }

    // ---- nameservices

    /// Gives this service the list of all services in the process. Must be called once, before any
    /// other method.
    pub(crate) fn set_services(&self, all: &[Rc<Self>]) {
        let all = all.iter().map(Rc::downgrade).collect();
        // This only fails if the list is already set.
        drop(self.all.set(all));
    }

    /// Returns the services for all nameservices in this process, including this one, in
    /// configuration order.
    pub(crate) fn all(&self) -> Vec<Rc<Self>> {
        let all = self.all.get().into_iter().flatten();
        all.filter_map(Weak::upgrade).collect()
    }

    // ---- shards

    /// Returns the shard that owns a block.
    pub(crate) fn owner(&self, id: BlockId) -> u16 {
        shard_of(id, self.config.shards)
    }

    /// Runs a job on a shard. On the first shard, the job runs immediately. On any other shard, it
    /// runs after the jobs already queued there.
    pub(crate) fn on(&self, shard: u16, job: impl FnOnce(&Rc<Shard<E>>) + Send + 'static) {
        match usize::from(shard).checked_sub(1) {
            None => job(&self.first),
            Some(other) => self.others[other].send(job),
        }
    }

    /// Like [`Self::on`], but runs the job on every shard.
    pub(crate) fn on_each(&self, job: impl Fn(&Rc<Shard<E>>) + Clone + Send + 'static) {
        job(&self.first);
        self.others.iter().for_each(|other| other.send(job.clone()));
    }

    /// Like [`Self::on_each`], but resolves to the results in shard order. The jobs are sent before
    /// this function returns, not when its future is first polled.
    pub(crate) fn query_each_shard<R, J>(
        &self,
        job: J,
    ) -> impl Future<Output = Vec<R>> + use<E, R, J>
    where
        R: Send + 'static,
        J: Fn(&Rc<Shard<E>>) -> R + Clone + Send + 'static,
    {
        let others = self.others.iter().map(|other| other.query(job.clone()));
        let others = join_all(others.collect::<Vec<_>>());
        let mut all = vec![job(&self.first)];
        async move {
            all.extend(others.await);
            all
        }
    }

    /// Returns the first shard's replica store if it is open. Its volume information applies to all
    /// shards.
    pub(crate) fn store(&self) -> Result<ReplicaStore<VolumeDisk<E>>, Fault> {
        self.first.store()
    }

    // ---- NameNodes

    /// Returns the NameNodes in the order they were added.
    pub(crate) fn slots(&self) -> Vec<Rc<ActorSlot>> {
        self.actors.borrow().values().cloned().collect()
    }

    /// Calls `update` with each NameNode's actor and the current time, and wakes the actors.
    pub(crate) fn each_actor(&self, update: impl Fn(&mut Actor, Tick)) {
        for slot in self.slots() {
            slot.update(|actor| update(actor, self.env.now()));
        }
    }

    /// Adds a NameNode and returns its slot, which the `actors` module then uses to serve it.
    pub(crate) fn add_namenode(&self, peer: NamenodePeer) -> Rc<ActorSlot> {
        let index = self.next_actor.get();
        self.next_actor.set(index + 1);
        let mut actor = Actor::new(self.config.actor.clone(), Vec::new(), self.env.random_u64());
        if let Ok(store) = self.store() {
            actor.set_storages(alive_storages(&store));
        }
        let slot = Rc::new(ActorSlot {
            index,
            peer,
            actor: RefCell::new(actor),
            wake: Notify::new(),
            client: RefCell::new(None),
            last_response: Cell::new(None),
            remote_addr: Cell::new(None),
            advertised: Cell::new(None),
            removed: Cell::new(false),
            foreign: RefCell::new(None),
        });
        self.actors.borrow_mut().insert(index, Rc::clone(&slot));
        slot
    }

    /// Reloads the list of NameNodes, removes those that are no longer listed, and returns the new
    /// ones. Fails if the list is empty.
    pub(crate) async fn reread_namenodes(&self) -> Result<Vec<NamenodePeer>, Fault> {
        let read = self.namenodes.as_ref().ok_or_else(|| {
            Fault::new(
                FaultClass::Unsupported,
                "this DataNode has no configuration file to read its NameNodes from",
            )
        })?;
        let configured = read(self.config.nameservice.clone())
            .await
            .map_err(|error| Fault::new(FaultClass::InvalidArgument, error))?;
        if configured.is_empty() {
            let message = "must pass at least one NameNode: cluster.namenodes is empty";
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        }
        for slot in self.slots() {
            if !configured.contains(&slot.peer) {
                tracing::info!(
                    "NameNode {} was removed from the configuration",
                    slot.peer.name
                );
                slot.removed.set(true);
                self.offer_service
                    .borrow_mut()
                    .handle_actor_gone(slot.index);
                self.actors.borrow_mut().remove(&slot.index);
                slot.wake.notify();
            }
        }
        let served: Vec<NamenodePeer> = self.slots().iter().map(|slot| slot.peer.clone()).collect();
        let is_new = |peer: &NamenodePeer| !served.contains(peer);
        Ok(configured.into_iter().filter(is_new).collect())
    }

    /// Returns the call stream to the acknowledged active NameNode, if there is one and it is
    /// connected.
    pub(crate) fn active_client(&self) -> Option<CallClient<DatanodeProtocol>> {
        self.active_slot()?.client.borrow().clone()
    }

    fn active_slot(&self) -> Option<Rc<ActorSlot>> {
        let active = self.offer_service.borrow().active()?;
        self.actors.borrow().get(&active).cloned()
    }

    /// Returns the identity of the namespace, if a volume or a NameNode has supplied it.
    fn namespace_info(&self) -> Option<NamespaceInfo> {
        self.offer_service.borrow().info().cloned()
    }

    /// Returns the active NameNode's epoch, or zero if this DataNode is not registered with it.
    pub(crate) fn registered_epoch(&self) -> Epoch {
        let offer_service = self.offer_service.borrow();
        match self.active_slot() {
            Some(slot) if slot.actor.borrow().is_registered() => offer_service.acknowledged(),
            _ => Epoch::default(),
        }
    }

    /// Returns the newest epoch, txid, block ID, and generation stamp that this DataNode has seen.
    /// A NameNode uses these to detect that its metadata was restored from an old backup.
    pub(crate) fn newest(&self) -> Newest {
        let (block, generation_stamp) = self.newest_replica.get();
        Newest {
            block,
            generation_stamp: generation_stamp.max(self.epoch_record.revocation.get()),
            ..self.offer_service.borrow().newest()
        }
    }

    /// Keeps [`Self::newest`] up to date.
    fn note_replica(&self, block: &Block) {
        let (id, stamp) = self.newest_replica.get();
        let newest = (id.max(block.id.serial()), stamp.max(block.generation_stamp));
        self.newest_replica.set(newest);
    }

    /// Returns the advice to append to an identity error when a NameNode belongs to another
    /// cluster.
    pub(crate) fn identity_remedy(&self, found: &NamespaceInfo) -> String {
        let own = self.namespace_info();
        if own.is_some_and(|it| it.is_other_import(found)) {
            return REJOIN_IMPORT.into();
        }
        let dirs: Vec<String> = self
            .dirs()
            .iter()
            .map(|dir| dir.path.display().to_string())
            .collect();
        format!(
            "the data in {} belongs to the former: configure that cluster's NameNodes, or give {} empty data directories",
            dirs.join(", "),
            self.config.name
        )
    }

    /// Returns the data directories, including failed ones.
    pub(crate) fn dirs(&self) -> Vec<Rc<DataDir<E::Disk>>> {
        self.disks.dirs(self.pool)
    }

    /// Returns each failed data directory and the reason it failed, after taking note of the
    /// failures that the replica store has detected.
    pub(crate) fn failed_volumes(&self) -> Vec<(Rc<DataDir<E::Disk>>, String)> {
        let volumes = self.store().map(|it| it.volumes()).unwrap_or_default();
        let failed = self.dirs().into_iter().filter_map(|dir| {
            let volume = volumes
                .iter()
                .rfind(|it| it.dir.parent() == Some(&dir.path));
            if let Some(reason) = volume.and_then(|it| it.failed.as_ref()) {
                dir.fail(reason);
            }
            dir.failure().map(|reason| (dir, reason))
        });
        failed.collect()
    }

    /// Updates the volumes' free space, unless that would delay the caller noticeably.
    pub(crate) async fn refresh_space(&self) {
        if let Ok(store) = self.store() {
            self.first.within(DISK_WAIT_MS, store.refresh_space()).await;
        }
    }

    /// Takes a data directory out of service.
    pub(crate) fn fail_volume(&self, dir: &DataDir<E::Disk>, reason: &str) {
        // Another disk may have taken the path of a closed one.
        if !dir.device.watch.is_closed() {
            dir.fail(reason);
            self.first.fail_volume(&dir.path, reason);
        }
    }

    /// Tells the NameNodes that a volume was added or removed.
    fn announce_volumes(&self) {
        if let Ok(store) = self.store() {
            self.each_actor(|actor, _| actor.handle_storages_changed(alive_storages(&store)));
        }
    }

    // ---- reports to the NameNodes

    /// Reports a replica change to every NameNode. After a balancer move, `delete_hint` is the
    /// DataNode whose replica should be deleted. Otherwise, it is zero.
    pub(crate) fn report_change(
        &self,
        storage: StorageUuid,
        block: Block,
        kind: ChangeKind,
        delete_hint: DatanodeUuid,
    ) {
        let now = self.env.now();
        self.note_replica(&block);
        for slot in self.slots() {
            let change = ReplicaChange {
                storage,
                block,
                kind,
                delete_hint,
            };
            slot.update(|actor| actor.push_change(now, change));
        }
    }

    /// Reports a corrupt local replica to every NameNode.
    pub(crate) fn report_bad(&self, block: Block, storage: StorageUuid) {
        for slot in self.slots() {
            let bad = BadReplica {
                block,
                datanode: self.uuid,
                storage,
            };
            slot.update(|actor| actor.push_bad(bad));
        }
    }

    /// Asks the active NameNode for more work after a transfer has succeeded.
    pub(crate) fn request_more_copies(&self) {
        if let Some(slot) = self.active_slot() {
            slot.update(|actor| actor.handle_copied(self.env.now()));
        }
    }

    /// Reports a failed transfer to the active NameNode, so that it can immediately choose another
    /// source or target.
    pub(crate) fn report_failed_copy(&self, block: Block, target: DatanodeUuid) {
        if let Some(slot) = self.active_slot() {
            slot.update(|actor| actor.push_failed_copy(block, target));
        }
    }
}
