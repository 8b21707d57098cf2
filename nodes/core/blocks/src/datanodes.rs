//! The registry of DataNodes, storages and racks. Other layers can read the [`Datanode`] and
//! [`Storage`] records, but only the registry changes them, which keeps its indexes correct.

mod admin;
mod commands;
mod health;
mod heartbeats;
mod index;
mod pipeline;
mod refusals;
mod registration;
mod restarts;
mod sets;
mod slow_nodes;
mod storages;
mod topology;

pub use admin::HostLists;
pub(crate) use admin::{AdminState, Standing, WantedState};
pub(crate) use hadal_proto::nodes::Health;
pub(crate) use health::Contact;
pub(crate) use index::{COPY_PARTS, Flag, Total};
pub use pipeline::{PIPELINE_MAX, Pipeline};
pub(crate) use refusals::Refusals;
pub(crate) use sets::{NodeSet, word_and_bit};
pub(crate) use slow_nodes::slow_parts;
pub(crate) use topology::Spread;
pub use topology::Topology;

use crate::config::BlockConfig;
use crate::status::Status;
use admin::Recount;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use commands::{Deletions, Outbox};
use core::net::{IpAddr, SocketAddr};
use core::ops::Bound;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::{HttpAddress, Impairment, Registration, StorageReport};
use hadal_proto::import::AdoptedReplicas;
use hadal_proto::nodes::NodeRecord;
use hadal_proto::storage::StorageType;
use hadal_proto::usage::Traffic;
use hadal_types::{
    Block, BlockId, DatanodeUuid, Epoch, FormatVersion, GenerationStamp, StorageUuid, Tick,
};
use health::Reception;
use heartbeats::DeletionIndex;
use index::{Index, Summary};
use restarts::Restart;
use slow_nodes::{Comparison, Outlier, SlowDisk};
use storages::Incoming;
use topology::Racks;

/// Maximum number of storages. An entry stores each storage index in 23 bits.
pub(crate) const STORAGES_MAX: usize = 0x7f_ffff;
/// Maximum number of storages per DataNode.
pub(crate) const NODE_STORAGES_MAX: usize = 1_024;

/// The times of the first and latest attempts by another process to register under a live
/// DataNode's name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Challenge {
    pub(crate) first: Tick,
    pub(crate) last: Tick,
}

/// The NameNode's record of one DataNode.
#[derive(Debug)]
pub(crate) struct Datanode {
    pub(crate) uuid: DatanodeUuid,
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) host_name: String,
    /// The address that the DataNode registered from. This is the only way to distinguish its later
    /// calls from those of a clone.
    origin: SocketAddr,
    /// Set if another process has tried to register under this name since this node registered.
    challenge: Option<Challenge>,
    pub(crate) http_address: HttpAddress,
    pub(crate) software: String,
    /// The newest format version that the node's software supports.
    pub(crate) newest_format: FormatVersion,
    pub(crate) shards: u16,
    pub(crate) rack: u32,
    /// Storage indices.
    pub(crate) storages: Vec<u32>,
    pub(crate) alive: bool,
    /// Whether the block map may still list replicas on this node. The replicas stay in the map for
    /// a while after the node dies.
    pub(crate) has_replicas: bool,
    contact: Contact,
    /// Whether the node was responsive at the last check.
    was_responsive: bool,
    slow_network: Option<Outlier>,
    pub(crate) admin_state: AdminState,
    /// Set while the node's replicas are being recounted after a change in `admin_state`.
    pub(crate) recount: Option<Recount>,
    /// A sample of the blocks that prevent the node from leaving service. Each entry holds the
    /// block ID, the number of replicas on in-service DataNodes, and the number required.
    pub(crate) blockers: Vec<(BlockId, usize, usize)>,
    pub(crate) last_heartbeat: Tick,
    /// Whether the node's connection has ended since its last heartbeat.
    pub(crate) disconnected: bool,
    /// The newest generation stamp when the node last registered. It may have restarted then, which
    /// breaks the streams that were opened with this stamp or an older one.
    pub(crate) registered_stamp: GenerationStamp,
    /// When the node last registered, which it also does after adding or removing a disk.
    pub(crate) registered_at: Tick,
    /// When one of the node's storages was last found to have failed or been removed.
    pub(crate) storage_lost_at: Tick,
    pub(crate) restart: Restart,
    pub(crate) streams: u32,
    /// The counters in the last heartbeat, if there has been one since the node registered.
    traffic: Option<Traffic>,
    pub(crate) failed_volumes: u32,
    /// See [`hadal_proto::datanode::Heartbeat::lacks_former_volume`].
    pub(crate) lacks_former_volume: bool,
    pub(crate) adopted: Option<AdoptedReplicas>,
    /// The impairments in the last heartbeat.
    pub(crate) impairments: Vec<Impairment>,
    /// Since when the node has reported a hung volume.
    hung_since: Option<Tick>,
    /// Round-trip times to other DataNodes, as (node index, microseconds) pairs.
    round_trips: Vec<(u32, u32)>,
    /// The load from outstanding transfers that this node sends, in sixteenths of a full transfer.
    /// A transfer is outstanding until its targets have reported their replicas.
    pub(crate) sending: u32,
    /// Like `sending`, but for transfers that this node receives.
    pub(crate) receiving: u32,
    pub(crate) incoming: Incoming,
    /// Whether the last heartbeat reported transfers in progress.
    pub(crate) is_transferring: bool,
    /// The last epoch that the node acknowledged.
    acknowledged: Epoch,
    /// The epoch of the active NameNode that accepted this DataNode's registration, as last
    /// reported by the DataNode.
    registered_epoch: Epoch,
    /// Whether ReportNow has been sent and can still be expected to yield the needed reports.
    report_requested: bool,
    /// Whether the node must re-register because its reports were dropped from a full queue.
    pub(crate) must_reregister: bool,
    outbox: Outbox,
    pub(crate) deletions: Deletions,
    /// Replicas that clients have reported as corrupt, by key. The next heartbeat response tells
    /// the node to verify them.
    suspects: BTreeMap<u64, Block>,
    /// When the node last died or restarted with transfers outstanding. Those will never finish.
    pub(crate) interrupted_at: Option<Tick>,
    peer_sample: health::PeerSample,
    /// See [`HostLists::aliases`].
    aliases: [String; 3],
    summary: Summary,
}

impl Datanode {
    /// Returns whether the node is decommissioned, in maintenance, or entering either state. If so,
    /// its replicas do not count toward replication.
    pub(crate) fn is_leaving(&self) -> bool {
        self.admin_state != AdminState::Normal
    }

    /// Returns whether the node has sent a heartbeat since it registered.
    pub(crate) fn has_sent_heartbeat(&self) -> bool {
        self.traffic.is_some()
    }

    /// Returns how this node's replica of the block with `key` counts toward replication.
    pub(crate) fn standing(&self, key: u64) -> Standing {
        match self.recount {
            Some(recount) if key >= recount.next => recount.before,
            _ => self.admin_state.standing(),
        }
    }

    /// Returns whether any of this node's replicas may count toward replication in the way that
    /// `standing` describes.
    fn may_have_standing(&self, standing: Standing) -> bool {
        let before = self.recount.map(|recount| recount.before);
        self.has_replicas && (self.admin_state.standing() == standing || before == Some(standing))
    }
}

/// One of a DataNode's storages. Its index is never reused, because block entries refer to it.
#[derive(Debug)]
pub(crate) struct Storage {
    pub(crate) uuid: StorageUuid,
    pub(crate) node: u32,
    pub(crate) report: StorageReport,
    /// Whether a full report has been processed since the DataNode registered.
    pub(crate) reported: bool,
    /// When the last full or digest report was completed, under any registration.
    pub(crate) reported_at: Option<Tick>,
    /// Whether the DataNode may have executed deletion commands from a previous active. If so, the
    /// replicas on this storage may no longer exist and must not be relied on when deciding to
    /// delete other replicas.
    pub(crate) content_stale: bool,
    /// Whether the storage holds replicas of unknown blocks that still need to be deleted. Deletion
    /// is deferred while the NameNode is a standby or in safe mode, or while the deletion list is
    /// full.
    pub(crate) has_unknown: bool,
    /// The number of departures that are still removing this storage's replicas.
    departures: u32,
    /// Bytes reserved for blocks that were placed here since the last heartbeat and have not been
    /// reported as received.
    pub(crate) scheduled: u64,
    /// The number of blocks counted in `scheduled`.
    pub(crate) scheduled_blocks: u64,
    /// Whether the storage was removed or has failed. No replicas are placed or tracked on a lost
    /// storage.
    pub(crate) lost: bool,
    /// When the DataNode first reported that reads from this storage hang, if they still do.
    pub(crate) unreadable_since: Option<Tick>,
    slow: Option<SlowDisk>,
    /// The storage's index in the loaded image's storage list. This is set only while the locations
    /// loaded from that image are unconfirmed.
    pub(crate) remembered: Option<u32>,
}

impl Storage {
    /// The number of bytes still available for new blocks.
    pub(crate) fn free(&self) -> u64 {
        self.report.remaining.saturating_sub(self.scheduled)
    }
}

/// All known DataNodes, including dead ones.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    nodes: Vec<Datanode>,
    storages: Vec<Storage>,
    /// A copy of each storage's rack and type, which is small enough to stay in the processor's
    /// cache. They are read for every replica.
    sites: Vec<(u32, StorageType)>,
    /// Live nodes, in index order.
    alive: Vec<u32>,
    racks: Racks,
    index: Index,
    reception: Reception,
    comparison: Comparison,
    deletions: DeletionIndex,
    config: BlockConfig,
    /// Whether each storage type has been reported since startup.
    seen_types: [bool; StorageType::ALL.len()],
    /// The highest command sequence number used for any DataNode that has since been removed from
    /// the registry.
    max_forgotten_sequence: u64,
    /// The sum of what the DataNodes' counters have grown by between heartbeats.
    traffic: Traffic,
    /// The last time that a previously unknown or dead DataNode registered.
    last_joined_at: Tick,
    /// Storages from the loaded image that have not registered yet, each with its index in the
    /// image.
    remembered: BTreeMap<(DatanodeUuid, StorageUuid), u32>,
    /// See [`Self::expect_nodes`].
    expected: BTreeSet<DatanodeUuid>,
    /// The `awaited` blocks for each node's next heartbeat response, even if it has yet to register.
    awaited: BTreeMap<DatanodeUuid, VecDeque<Block>>,
    /// The include, exclude and maintenance lists.
    hosts: HostLists,
    /// When `hosts` was last set.
    hosts_loaded_at: Tick,
    /// The journaled records that are in effect, by node ID.
    records: BTreeMap<String, NodeRecord>,
    /// The IDs of all DataNodes that belong to the cluster according to the journal.
    roster: BTreeSet<String>,
    by_uuid: BTreeMap<DatanodeUuid, u32>,
    by_name: BTreeMap<String, u32>,
    by_host: BTreeMap<IpAddr, Vec<u32>>,
}

impl Registry {
    pub(crate) fn new(config: BlockConfig) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    pub(crate) fn find(&self, uuid: DatanodeUuid) -> Option<u32> {
        self.by_uuid.get(&uuid).copied()
    }

    pub(crate) fn find_name(&self, name: &str) -> Option<u32> {
        self.by_name.get(name).copied()
    }

    /// See [`crate::BlockManager::datanode_names`].
    pub(crate) fn names_after(&self, after: &str, limit: usize) -> Vec<&String> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let registered = self.by_name.range::<str, _>(range).map(|it| it.0);
        let recorded = self.roster().range::<str, _>(range);
        let names: BTreeSet<_> = registered.take(limit).chain(recorded.take(limit)).collect();
        names.into_iter().take(limit).collect()
    }

    pub(crate) fn node(&self, node: u32) -> &Datanode {
        &self.nodes[node as usize]
    }

    fn node_mut(&mut self, node: u32) -> &mut Datanode {
        &mut self.nodes[node as usize]
    }

    pub(crate) fn storage(&self, storage: u32) -> &Storage {
        &self.storages[storage as usize]
    }

    fn storage_mut(&mut self, storage: u32) -> &mut Storage {
        &mut self.storages[storage as usize]
    }

    /// Returns the DataNode that a storage belongs to.
    pub(crate) fn node_of(&self, storage: u32) -> u32 {
        self.storages[storage as usize].node
    }

    pub(crate) fn owner(&self, storage: u32) -> &Datanode {
        self.node(self.node_of(storage))
    }

    pub(crate) fn rack_of(&self, storage: u32) -> u32 {
        self.sites[storage as usize].0
    }

    /// Returns whether the storage has not failed and its DataNode is alive.
    pub(crate) fn is_usable(&self, storage: u32) -> bool {
        self.owner(storage).alive && !self.storage(storage).lost
    }

    pub(crate) fn find_storage(&self, node: u32, uuid: StorageUuid) -> Option<u32> {
        self.node(node)
            .storages
            .iter()
            .copied()
            .find(|storage| self.storage(*storage).uuid == uuid)
    }

    /// Returns the live DataNodes on a host, in index order.
    pub(crate) fn on_host(&self, host: Option<IpAddr>) -> &[u32] {
        host.and_then(|host| self.by_host.get(&host))
            .map_or(&[], |nodes| nodes)
    }

    /// Returns a storage in the form that clients see.
    pub(crate) fn target(&self, storage: u32) -> ReplicaTarget {
        let node = self.owner(storage);
        ReplicaTarget {
            datanode: node.uuid,
            storage: self.storage(storage).uuid,
            name: node.name.clone(),
            address: node.address,
            shards: node.shards,
            rack: self.racks()[node.rack as usize].clone(),
            storage_type: self.type_of(storage),
            http_port: node.http_address.port(),
            host_name: node.host_name.clone(),
            is_restarting: node.restart.is_announced,
        }
    }

    pub(crate) fn targets(&self, storages: &[u32]) -> Vec<ReplicaTarget> {
        storages
            .iter()
            .map(|storage| self.target(*storage))
            .collect()
    }

    /// Returns the index of the storage with the given UUIDs, if it is known.
    pub(crate) fn storage_of(&self, datanode: DatanodeUuid, storage: StorageUuid) -> Option<u32> {
        self.find_storage(self.find(datanode)?, storage)
    }

    /// Adds a DataNode, or updates the address, rack and names of a known one. Does not modify its
    /// storages.
    pub(crate) fn enter(
        &mut self,
        now: Tick,
        origin: SocketAddr,
        registration: &Registration,
    ) -> u32 {
        let rack = self.racks.find_or_add(&registration.rack);
        let has_restarted = self.may_end_restart(registration);
        self.expected.remove(&registration.uuid);
        let node = match self.find(registration.uuid) {
            Some(node) => {
                let old_name = self.node(node).name.clone();
                if self.by_name.get(&old_name) == Some(&node) {
                    self.by_name.remove(&old_name);
                }
                node
            }
            None => {
                let node = u32::try_from(self.nodes.len())
                    .expect("the DataNode count should fit in a u32");
                self.nodes.push(Datanode {
                    uuid: registration.uuid,
                    name: String::new(),
                    address: registration.address,
                    host_name: String::new(),
                    origin,
                    challenge: None,
                    http_address: registration.http_address,
                    software: String::new(),
                    newest_format: registration.formats.newest,
                    shards: 1,
                    rack,
                    storages: Vec::new(),
                    alive: false,
                    has_replicas: false,
                    contact: Contact::Current,
                    slow_network: None,
                    was_responsive: true,
                    admin_state: AdminState::Normal,
                    recount: None,
                    blockers: Vec::new(),
                    last_heartbeat: now,
                    disconnected: false,
                    restart: Restart::default(),
                    registered_stamp: GenerationStamp(0),
                    registered_at: now,
                    storage_lost_at: Tick::default(),
                    streams: 0,
                    traffic: None,
                    failed_volumes: 0,
                    lacks_former_volume: false,
                    adopted: None,
                    impairments: Vec::new(),
                    hung_since: None,
                    round_trips: Vec::new(),
                    sending: 0,
                    receiving: 0,
                    incoming: Incoming::default(),
                    is_transferring: false,
                    acknowledged: Epoch(0),
                    registered_epoch: Epoch(0),
                    report_requested: false,
                    must_reregister: false,
                    outbox: Outbox::default(),
                    deletions: Deletions::default(),
                    suspects: BTreeMap::new(),
                    interrupted_at: None,
                    peer_sample: health::PeerSample::default(),
                    aliases: Default::default(),
                    summary: Summary::default(),
                });
                self.by_uuid.insert(registration.uuid, node);
                node
            }
        };
        if !self.node(node).alive {
            self.last_joined_at = now;
        }
        let entry = self.node_mut(node);
        entry.name.clone_from(&registration.name);
        entry.address = registration.address;
        entry.host_name.clone_from(&registration.host_name);
        entry.aliases = HostLists::aliases(&entry.name, entry.address);
        entry.origin = origin;
        entry.traffic = None;
        entry.challenge = None;
        entry.http_address = registration.http_address;
        entry.software.clone_from(&registration.software);
        entry.newest_format = registration.formats.newest;
        entry.shards = registration.shards.max(1);
        entry.rack = rack;
        entry.registered_epoch = registration.registered_epoch;
        entry.alive = true;
        entry.has_replicas = true;
        entry.contact = Contact::Current;
        entry.last_heartbeat = now;
        entry.registered_at = now;
        entry.disconnected = false;
        if has_restarted {
            entry.restart.note_return(now);
        }
        for storage in &self.nodes[node as usize].storages {
            self.sites[*storage as usize].0 = rack;
        }
        self.by_name.insert(registration.name.clone(), node);
        self.set_known(node, true);
        node
    }

    /// Records an image's storage list, in image order.
    pub(crate) fn remember(&mut self, storages: Vec<(DatanodeUuid, StorageUuid)>) {
        self.expect_nodes(storages.iter().map(|(node, _)| *node));
        self.remembered = storages.into_iter().zip(0..).collect();
    }

    /// Unlinks a storage from the image and returns its image index.
    pub(crate) fn forget_remembered(&mut self, storage: u32) -> Option<u32> {
        self.storage_mut(storage).remembered.take()
    }

    /// Drops the image's storages that have not registered, and returns their image indices.
    pub(crate) fn forget_absent(&mut self) -> Vec<u32> {
        core::mem::take(&mut self.remembered)
            .into_values()
            .collect()
    }

    /// Removes a DataNode from the name and UUID lookups after another node has taken its name. Its
    /// index remains allocated.
    pub(crate) fn forget(&mut self, node: u32) {
        let (uuid, name) = (self.node(node).uuid, self.node(node).name.clone());
        self.by_uuid.remove(&uuid);
        if self.by_name.get(&name) == Some(&node) {
            self.by_name.remove(&name);
        }
        self.max_forgotten_sequence = self
            .max_forgotten_sequence
            .max(self.node(node).outbox.last_number());
        self.node_mut(node).alive = false;
        self.node_mut(node).restart = Restart::default();
        self.set_known(node, false);
    }

    /// Returns whether this DataNode is still part of the cluster, meaning that it has not been
    /// removed from the name and UUID lookups.
    pub(crate) fn is_known(&self, node: u32) -> bool {
        self.with_flag(Flag::Known).contains(node)
    }

    /// All DataNodes by index, including dead and forgotten ones.
    pub(crate) fn all(&self) -> &[Datanode] {
        &self.nodes
    }

    pub(crate) fn storages(&self) -> &[Storage] {
        &self.storages
    }

    pub(crate) fn alive(&self) -> &[u32] {
        &self.alive
    }

    /// Returns the number of DataNodes, live or dead, that are leaving service and hold replicas.
    pub(crate) fn leaving(&self) -> usize {
        self.total(Total::Leaving) as usize + self.maintained()
    }

    /// Returns how many of the [`Self::leaving`] nodes are in or entering maintenance.
    pub(crate) fn maintained(&self) -> usize {
        self.total(Total::Maintained) as usize
    }

    /// Returns the DataNode for each of the given storages.
    pub(crate) fn nodes_of<T: FromIterator<u32>>(&self, storages: &[u32]) -> T {
        let node_of = |storage: &u32| self.node_of(*storage);
        storages.iter().map(node_of).collect()
    }

    pub(crate) fn dead_nodes(&self) -> Vec<&str> {
        let dead = self.known().filter(|(_, node)| !node.alive);
        dead.map(|(_, node)| node.name.as_str()).collect()
    }

    /// See [`crate::BlockManager::expects_datanodes`].
    pub(crate) fn expects_datanodes(&self, status: &Status) -> bool {
        status.now() < self.expected_until(status)
    }

    /// Returns when [`Self::expects_datanodes`] ends, unless another DataNode joins.
    pub(crate) fn expected_until(&self, status: &Status) -> Tick {
        let since = status.active_since().max(self.last_joined_at);
        since.after_ms(status.config().dead_interval_ms)
    }

    /// Iterates over the DataNodes that are part of the cluster, live or dead, with their indices.
    pub(crate) fn known(&self) -> impl Iterator<Item = (u32, &Datanode)> {
        (0..).zip(&self.nodes).filter(|(at, _)| self.is_known(*at))
    }

    pub(crate) fn live(&self) -> impl Iterator<Item = &Datanode> + Clone {
        self.alive.iter().map(|node| self.node(*node))
    }
}
