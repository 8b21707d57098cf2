//! What a DataNode does for one nameservice as a whole: the connections to its NameNodes, the volumes, and what is reported of them.
//! HDFS calls this `BPOfferService`. It lives on the thread of the first shard.

pub(crate) mod actors;
pub(crate) mod admin;
pub(crate) mod commands;
pub(crate) mod failed_volumes;
pub(crate) mod heartbeat;
pub(crate) mod info;
pub(crate) mod notices;
mod opening;
pub(crate) mod reports;
pub(crate) mod responses;
pub(crate) mod shutdown;
pub(crate) mod trash;

use crate::common::Common;
use crate::config::{DatanodeConfig, NamenodeList, NamenodePeer, volume_dir};
use crate::shard::Shard;
use crate::shard::jobs::JobSender;
use crate::shard::notice::{AdminCall, NoticeReceiver};
use crate::shard::short_circuit::LocalReads;
use crate::volumes::known::KnownVolumes;
use crate::volumes::{EpochRecord, Found};
use async_channel::{Receiver, Sender};
use futures_util::future::join_all;
use futures_util::lock::Mutex;
use hadal_blockpool::{Actor, OfferService};
use hadal_env::{Env, Notify};
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::{ChangeKind, DatanodeProtocol, Newest, ReplicaChange};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallClient;
use hadal_types::{
    Block, BlockId, DatanodeUuid, Epoch, FormatVersion, GenerationStamp, StorageUuid, Tick,
    shard_of,
};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use store_replica::{DiskSpace, ReplicaStore};

/// A NameNode, and the state of this DataNode towards it.
pub(crate) struct ActorSlot {
    /// Its number in the offer service. Numbers are not reused.
    pub(crate) index: usize,
    pub(crate) peer: NamenodePeer,
    pub(crate) actor: RefCell<Actor>,
    pub(crate) wake: Notify,
    /// The call stream, while there is a connection.
    pub(crate) client: RefCell<Option<CallClient<DatanodeProtocol>>>,
    /// It was removed from the configuration.
    pub(crate) removed: Cell<bool>,
    /// Set when it belongs to another cluster than the data of this DataNode: a sentence that says so.
    pub(crate) foreign: RefCell<Option<String>>,
}

/// The state of a DataNode for one nameservice, as far as it does not belong to a single block.
pub(crate) struct BlockPoolService<E: Env> {
    pub(crate) env: E,
    pub(crate) config: DatanodeConfig,
    pub(crate) uuid: DatanodeUuid,
    pub(crate) started: Tick,
    pub(crate) common: Arc<Common>,
    /// The shard on this thread.
    pub(crate) first: Rc<Shard<E>>,
    /// The other shards, from number 1 on.
    others: Vec<JobSender<Shard<E>>>,
    /// What the shards tell.
    pub(crate) notices: NoticeReceiver,
    /// Admin requests that arrived as notices. The front end waits for each response, so its limit on
    /// concurrent calls bounds this queue.
    pub(crate) forwarded_admin: (Sender<AdminCall>, Receiver<AdminCall>),
    /// Decides which NameNode is obeyed.
    pub(crate) offer_service: RefCell<OfferService>,
    actors: RefCell<BTreeMap<usize, Rc<ActorSlot>>>,
    next_actor: Cell<usize>,
    /// `None` while a task writes it.
    pub(crate) epoch_record: RefCell<Option<EpochRecord<E::Disk>>>,
    /// The version in which the namespace is stored, as the data directories say.
    pub(crate) format: Cell<Option<FormatVersion>>,
    /// The last value of [`Self::served_in`].
    pub(crate) last_served_in: Cell<Epoch>,
    /// Highest block id and highest generation stamp of all replicas since the process started.
    newest_replica: Cell<(BlockId, GenerationStamp)>,
    /// An operation failed in a way that may come from a broken volume.
    pub(crate) volumes_suspected: Notify,
    /// A NameNode answered a call, or its connection was lost.
    pub(crate) answered: Notify,
    /// The services for all nameservices of this process, this one included.
    all: OnceCell<Vec<Weak<Self>>>,
    /// The data directories that were usable when the process started.
    dirs: Vec<PathBuf>,
    /// The account of space on the disk of each of them. All nameservices share it.
    spaces: Vec<DiskSpace>,
    /// Data directories that could not be used when the process started, or that failed before the replica store was open.
    failed_dirs: RefCell<Vec<(PathBuf, String)>>,
    /// The volumes that this DataNode had before it started.
    known_volumes: KnownVolumes,
    /// An actor is opening the volumes.
    opening: Cell<bool>,
    /// Held while replicas are brought back that were set aside.
    pub(crate) bringing_back: Mutex<()>,
    /// Reads the configured NameNodes again.
    namenodes: Option<NamenodeList>,
    /// Tickets for short-circuit reads, if they are allowed.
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
    /// Starts without any NameNode; see [`Self::add_namenode`].
    pub(crate) fn new(
        uuid: DatanodeUuid,
        first: Rc<Shard<E>>,
        others: Vec<JobSender<Shard<E>>>,
        notices: NoticeReceiver,
        found: Found<E::Disk>,
        namenodes: Option<NamenodeList>,
        local: Option<LocalReads>,
    ) -> Rc<Self> {
        let env = first.env.clone();
        Rc::new(Self {
            uuid,
            started: env.now(),
            config: first.config.clone(),
            common: Arc::clone(&first.common),
            first,
            others,
            notices,
            forwarded_admin: async_channel::unbounded(),
            offer_service: RefCell::new(OfferService::new(found.namespace, found.epoch)),
            actors: RefCell::new(BTreeMap::new()),
            next_actor: Cell::new(0),
            epoch_record: RefCell::new(Some(found.record)),
            format: Cell::default(),
            last_served_in: Cell::default(),
            newest_replica: Cell::default(),
            volumes_suspected: Notify::new(),
            answered: Notify::new(),
            all: OnceCell::new(),
            dirs: found.dirs,
            spaces: found.spaces,
            failed_dirs: RefCell::new(found.failed),
            known_volumes: found.known,
            opening: Cell::new(false),
            bringing_back: Mutex::default(),
            namenodes,
            local,
            env,
        })
    }

    // ---- the nameservices

    /// Tells this service which others there are in this process. Called once, before anything else.
    pub(crate) fn meet(&self, all: &[Rc<Self>]) {
        let all = all.iter().map(Rc::downgrade).collect();
        // It can fail only if it was set before.
        drop(self.all.set(all));
    }

    /// The services for all nameservices of this process, this one included, in the order of the configuration.
    pub(crate) fn all(&self) -> Vec<Rc<Self>> {
        let all = self.all.get().into_iter().flatten();
        all.filter_map(Weak::upgrade).collect()
    }

    /// The number of the disk that has this data directory, or the volume in it: its place in the configuration, which is the same for
    /// all nameservices.
    pub(crate) fn disk_of(&self, dir: &Path) -> Option<usize> {
        let mut known = self.config.dirs.iter();
        known.position(|known| known == dir || volume_dir(known) == dir)
    }

    /// Takes a disk out of use that failed for another nameservice.
    pub(crate) fn fail_disk(&self, disk: usize, reason: &str) {
        let failed = self.failed_volumes();
        let is_known = failed
            .iter()
            .any(|(dir, _)| self.disk_of(dir) == Some(disk));
        if let Some(dir) = self.config.dirs.get(disk).filter(|_| !is_known) {
            self.fail_volume(dir, reason);
        }
    }

    // ---- the shards

    /// The shard that owns a block.
    pub(crate) fn owner(&self, id: BlockId) -> u16 {
        shard_of(id, self.config.shards)
    }

    /// Runs a job on a shard: on the first one at once, on another after all jobs that were sent there before.
    pub(crate) fn on(&self, shard: u16, job: impl FnOnce(&Rc<Shard<E>>) + Send + 'static) {
        match usize::from(shard).checked_sub(1) {
            None => job(&self.first),
            Some(other) => self.others[other].send(job),
        }
    }

    /// Like [`Self::on`], for every shard.
    pub(crate) fn on_each(&self, job: impl Fn(&Rc<Shard<E>>) + Clone + Send + 'static) {
        job(&self.first);
        self.others.iter().for_each(|other| other.send(job.clone()));
    }

    /// Like [`Self::on_each`], and resolves to the results in the order of the shards. The jobs are sent before this function
    /// returns, not when its future is first polled.
    pub(crate) fn ask_each<R, J>(&self, job: J) -> impl Future<Output = Vec<R>> + use<E, R, J>
    where
        R: Send + 'static,
        J: Fn(&Rc<Shard<E>>) -> R + Clone + Send + 'static,
    {
        let others = self.others.iter().map(|other| other.ask(job.clone()));
        let others = join_all(others.collect::<Vec<_>>());
        let mut all = vec![job(&self.first)];
        async move {
            all.extend(others.await);
            all
        }
    }

    /// The replica store of the first shard, once it is open. What it knows of volumes holds for all shards.
    pub(crate) fn store(&self) -> Result<ReplicaStore<E::Disk>, Fault> {
        self.first.store()
    }

    // ---- the NameNodes

    /// The NameNodes, in the order in which they were added.
    pub(crate) fn slots(&self) -> Vec<Rc<ActorSlot>> {
        self.actors.borrow().values().cloned().collect()
    }

    /// Adds a NameNode, for `actors` to serve.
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
            removed: Cell::new(false),
            foreign: RefCell::new(None),
        });
        self.actors.borrow_mut().insert(index, Rc::clone(&slot));
        slot
    }

    /// Reads the configured NameNodes again. Removes those that are gone, and returns those that are new. An empty list is an error.
    pub(crate) fn reread_namenodes(&self) -> Result<Vec<NamenodePeer>, Fault> {
        let read = self.namenodes.as_ref().ok_or_else(|| {
            Fault::new(
                FaultClass::Unsupported,
                "this DataNode has no configuration file to read its NameNodes from",
            )
        })?;
        let wanted = read(&self.config.nameservice)
            .map_err(|error| Fault::new(FaultClass::InvalidArgument, error))?;
        if wanted.is_empty() {
            let message = "must pass at least one NameNode: cluster.namenodes is empty";
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        }
        for slot in self.slots() {
            if !wanted.contains(&slot.peer) {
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
        Ok(wanted.into_iter().filter(is_new).collect())
    }

    /// The call stream to the acknowledged active NameNode, if there is one and it is connected.
    pub(crate) fn active_client(&self) -> Option<CallClient<DatanodeProtocol>> {
        let active = self.offer_service.borrow().active()?;
        let slot = self.actors.borrow().get(&active).cloned()?;
        slot.client.borrow().clone()
    }

    /// The epoch of the active NameNode, if this DataNode is registered with it; otherwise zero.
    pub(crate) fn served_in(&self) -> Epoch {
        let offer_service = self.offer_service.borrow();
        let actors = self.actors.borrow();
        let active = offer_service.active().and_then(|index| actors.get(&index));
        match active {
            Some(slot) if slot.actor.borrow().is_registered() => offer_service.acknowledged(),
            _ => Epoch::default(),
        }
    }

    /// The newest epoch, txid, block id and generation stamp this DataNode knows of. By them a NameNode finds out that an operator
    /// put back old metadata.
    pub(crate) fn newest(&self) -> Newest {
        let (block, generation_stamp) = self.newest_replica.get();
        Newest {
            block,
            generation_stamp,
            ..self.offer_service.borrow().newest()
        }
    }

    /// Keeps [`Self::newest`] up to date.
    fn note_replica(&self, block: &Block) {
        let (id, stamp) = self.newest_replica.get();
        let newest = (id.max(block.id), stamp.max(block.generation_stamp));
        self.newest_replica.set(newest);
    }

    /// What an operator can do about a NameNode of another cluster. Continues an identity error.
    pub(crate) fn identity_remedy(&self) -> String {
        let dirs: Vec<String> = self
            .dirs
            .iter()
            .map(|dir| dir.display().to_string())
            .collect();
        format!(
            "the data in {} belongs to the former: configure the NameNodes of its cluster, or give {} empty directories",
            dirs.join(", "),
            self.config.name
        )
    }

    /// The data directories that were usable when the process started.
    pub(crate) fn dirs(&self) -> &[PathBuf] {
        &self.dirs
    }

    /// The data directories that failed, with the reason. Those that failed at the start come first.
    pub(crate) fn failed_volumes(&self) -> Vec<(PathBuf, String)> {
        let mut failed = self.failed_dirs.borrow().clone();
        if let Ok(store) = self.store() {
            for volume in store.volumes() {
                if let Some(reason) = volume.failed {
                    failed.push((volume.dir, reason));
                }
            }
        }
        failed
    }

    /// Takes a data directory out of use.
    pub(crate) fn fail_volume(&self, dir: &Path, reason: &str) {
        match self.store() {
            Ok(store) => store.fail_volume(&volume_dir(dir), reason),
            Err(_) => self
                .failed_dirs
                .borrow_mut()
                .push((dir.to_owned(), reason.to_owned())),
        }
        self.volumes_suspected.notify();
    }

    // ---- reports to the NameNodes

    /// Reports to every NameNode that a replica changed. `delete_hint` is the DataNode whose replica should be deleted in exchange,
    /// after a move by the balancer; otherwise zero.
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
            slot.actor.borrow_mut().push_change(now, change);
            slot.wake.notify();
        }
    }

    /// Reports to every NameNode that a replica of this DataNode is corrupt.
    pub(crate) fn report_bad(&self, block: Block, storage: StorageUuid) {
        for slot in self.slots() {
            slot.actor.borrow_mut().push_bad(BadReplica {
                block,
                datanode: self.uuid,
                storage,
            });
            slot.wake.notify();
        }
    }

    /// Reports to the active NameNode that a copy failed, so that it can choose another source or target at once.
    pub(crate) fn report_failed_copy(&self, block: Block, target: DatanodeUuid) {
        let active = self.offer_service.borrow().active();
        for slot in self.slots() {
            if Some(slot.index) == active {
                slot.actor.borrow_mut().push_failed_copy(block, target);
                slot.wake.notify();
            }
        }
    }
}
