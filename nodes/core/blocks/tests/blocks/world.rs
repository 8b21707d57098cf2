//! A test harness that connects a block manager to scripted DataNodes.

use bytes::Bytes;
use hadal_blocks::{BlockConfig, BlockManager, HostLists};
use hadal_proto::client::{BadReplica, ReplicaTarget};
use hadal_proto::datanode::{
    Action, BlockReport, ChangeKind, Command, Heartbeat, Impairment, IncrementalReport, Newest,
    OpenReplica, Registration, ReplicaChange, ReportEntries, Request, Response, RoundTrip,
    StorageReport,
};
use hadal_proto::import::AdoptedReplicas;
use hadal_proto::storage::StorageType;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{
    Block, BlockId, BlockPoolId, ClusterId, DatanodeUuid, Epoch, FormatRange, GenerationStamp,
    HaState, InodeId, NamespaceInfo, StorageUuid, Tick, TxId, mix,
};
use std::net::SocketAddr;

pub(crate) const EPOCH: Epoch = Epoch(3);
pub(crate) const RACK: &str = "/default-rack";
pub(crate) const GB: u64 = 1 << 30;

/// A simulated DataNode.
#[derive(Clone, Debug)]
pub(crate) struct Dn {
    pub(crate) uuid: DatanodeUuid,
    pub(crate) name: String,
    pub(crate) rack: String,
    pub(crate) address: SocketAddr,
    pub(crate) storages: Vec<StorageUuid>,
    /// The type of each storage. Storages beyond the end of this list are DISK.
    pub(crate) types: Vec<StorageType>,
    pub(crate) remaining: u64,
    pub(crate) streams: u32,
    pub(crate) transfers: u32,
    pub(crate) acknowledged: Epoch,
    pub(crate) executed: u64,
    pub(crate) wants: Vec<StorageUuid>,
    pub(crate) sequence: u64,
    pub(crate) report_id: u64,
    pub(crate) newest: Newest,
    pub(crate) registered_epoch: Epoch,
    pub(crate) sync_us: u32,
    pub(crate) is_restarting: bool,
    pub(crate) round_trips: Vec<RoundTrip>,
    pub(crate) impairments: Vec<Impairment>,
    pub(crate) unreachable: Vec<DatanodeUuid>,
    pub(crate) set_aside: Vec<TxId>,
    pub(crate) adopted: Option<AdoptedReplicas>,
}

/// Every test ends by checking the index by storage and the flags.
impl Drop for World {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || self.m.digests_are_consistent());
    }
}

pub(crate) struct World {
    pub(crate) m: BlockManager,
    pub(crate) dns: Vec<Dn>,
    /// The DataNodes that take no part in rounds.
    pub(crate) off: Vec<usize>,
    pub(crate) now: Tick,
    pub(crate) txid: u64,
    pub(crate) committed: u64,
    pub(crate) next_block: u64,
    pub(crate) stamp: u64,
}

pub(crate) fn info() -> NamespaceInfo {
    NamespaceInfo {
        namespace_id: 77,
        cluster_id: ClusterId("CID-x".into()),
        block_pool_id: BlockPoolId("BP-x".into()),
        created_ms: 1,
    }
}

pub(crate) fn block(id: u64, stamp: u64, length: u64) -> Block {
    Block {
        id: BlockId(id),
        generation_stamp: GenerationStamp(stamp),
        length,
    }
}

pub(crate) fn with_length(block: Block, length: u64) -> Block {
    Block { length, ..block }
}

pub(crate) fn config() -> BlockConfig {
    BlockConfig {
        safe_mode_extension_ms: 0,
        // These tests use small blocks, but each should count as a full transfer.
        full_transfer_bytes: 1,
        ..BlockConfig::default()
    }
}

impl World {
    /// Creates a manager that is still loading, with unregistered DataNodes `dn0`, `dn1` and so on
    /// in the given racks.
    pub(crate) fn new(config: BlockConfig, racks: &[&str]) -> Self {
        let dns = racks
            .iter()
            .enumerate()
            .map(|(at, rack)| Dn {
                uuid: DatanodeUuid(100 + at as u128),
                name: format!("dn{at}"),
                rack: (*rack).into(),
                address: ([10, 0, (at >> 8) as u8, at as u8], 9866).into(),
                storages: vec![StorageUuid(1000 + at as u128)],
                types: Vec::new(),
                remaining: 100 * GB,
                streams: 0,
                transfers: 0,
                acknowledged: Epoch(0),
                executed: 0,
                wants: Vec::new(),
                sequence: 0,
                report_id: 0,
                newest: Newest::default(),
                registered_epoch: Epoch(0),
                sync_us: 0,
                is_restarting: false,
                round_trips: Vec::new(),
                impairments: Vec::new(),
                unreachable: Vec::new(),
                set_aside: Vec::new(),
                adopted: None,
            })
            .collect();
        Self {
            m: BlockManager::new(config, info(), 42),
            dns,
            off: Vec::new(),
            now: Tick::from_ms(1_000_000),
            txid: 0,
            committed: u64::MAX,
            next_block: 1,
            stamp: 1000,
        }
    }

    /// Creates an active NameNode that is out of safe mode. All DataNodes have registered, reported
    /// and acknowledged its epoch.
    pub(crate) fn active(config: BlockConfig, racks: &[&str]) -> Self {
        let mut w = Self::new(config, racks);
        w.start_as_standby();
        w.m.become_active(w.now, EPOCH);
        for dn in 0..w.dns.len() {
            w.dns[dn].acknowledged = EPOCH;
            w.register(dn);
            w.heartbeat(dn);
            w.report(dn, &[]);
        }
        w.run_due();
        assert!(!w.m.in_safe_mode());
        assert_eq!(w.m.stats().content_stale_storages, 0);
        w
    }

    pub(crate) fn start_as_standby(&mut self) {
        self.m.become_standby(self.now, HaState::Standby);
        self.applied();
        self.m.start(self.now);
    }

    pub(crate) fn registration(&self, dn: usize) -> Registration {
        let dn = &self.dns[dn];
        Registration {
            uuid: dn.uuid,
            name: dn.name.clone(),
            address: dn.address,
            http_address: Default::default(),
            host_name: String::new(),
            shards: 2,
            rack: dn.rack.clone(),
            formats: FormatRange::default(),
            info: info(),
            software: "1".into(),
            storages: self.storage_reports(dn),
            newest: dn.newest,
            registered_epoch: dn.registered_epoch,
        }
    }

    fn storage_reports(&self, dn: &Dn) -> Vec<StorageReport> {
        dn.storages
            .iter()
            .enumerate()
            .map(|(at, storage)| StorageReport {
                storage: *storage,
                failed: false,
                capacity: 200 * GB,
                used: 200 * GB - dn.remaining,
                remaining: dn.remaining,
                pool_used: 0,
                // Large enough for a report to take a whole slot.
                blocks: 1_000_000,
                sync_us: dn.sync_us,
                storage_type: dn.types.get(at).copied().unwrap_or_default(),
            })
            .collect()
    }

    pub(crate) fn call(&mut self, dn: usize, request: Request) -> Result<Response, Fault> {
        let (dn, committed) = (&self.dns[dn], TxId(self.committed));
        self.m
            .handle_request(self.now, &dn.name, dn.address, request, committed)
    }

    pub(crate) fn register(&mut self, dn: usize) {
        self.dns[dn].sequence = 0;
        self.try_register(dn).unwrap();
    }

    pub(crate) fn try_register(&mut self, dn: usize) -> Result<Response, Fault> {
        let registration = self.registration(dn);
        self.call(dn, Request::Register { registration })
    }

    pub(crate) fn heartbeat_response(&mut self, dn: usize) -> Response {
        let it = &self.dns[dn];
        let heartbeat = Heartbeat {
            uuid: it.uuid,
            storages: self.storage_reports(it),
            transfers: it.transfers,
            streams: it.streams,
            failed_volumes: 0,
            lacks_former_volume: false,
            is_restarting: it.is_restarting,
            acknowledged: it.acknowledged,
            wants_report: it.wants.clone(),
            executed: it.executed,
            newest: it.newest,
            registered_epoch: it.registered_epoch,
            round_trips: it.round_trips.clone(),
            set_aside: it.set_aside.clone(),
            adopted: it.adopted,
            traffic: Default::default(),
            shares_digest: 0,
            usage: None,
            impairments: it.impairments.clone(),
            unreachable: it.unreachable.clone(),
        };
        self.call(dn, Request::Heartbeat { heartbeat }).unwrap()
    }

    /// Sends a heartbeat and returns the commands without executing them.
    pub(crate) fn heartbeat(&mut self, dn: usize) -> Vec<Command> {
        let Response::Heartbeat { commands, .. } = self.heartbeat_response(dn) else {
            panic!("expected a heartbeat response");
        };
        commands
    }

    /// Sends a heartbeat and marks the returned commands as executed.
    pub(crate) fn execute(&mut self, dn: usize) -> Vec<Action> {
        let commands = self.heartbeat(dn);
        if let Some(last) = commands.last() {
            self.dns[dn].executed = last.sequence;
        }
        commands.into_iter().map(|command| command.action).collect()
    }

    /// Returns the blocks that a DataNode is told to delete.
    pub(crate) fn deletions(&mut self, dn: usize) -> Vec<Block> {
        self.execute(dn)
            .into_iter()
            .filter_map(|action| match action {
                Action::Invalidate { blocks } => Some(blocks),
                _ => None,
            })
            .flatten()
            .collect()
    }

    /// Returns the transfers that a DataNode is told to make, as pairs of block and target names.
    pub(crate) fn transfers(&mut self, dn: usize) -> Vec<(Block, Vec<String>)> {
        self.execute(dn)
            .into_iter()
            .filter_map(|action| match action {
                Action::Transfer { work } => Some(work),
                _ => None,
            })
            .flatten()
            .map(|work| {
                let names = work.targets.into_iter().map(|target| target.name);
                (work.block, names.collect())
            })
            .collect()
    }

    /// Runs rounds in which DataNodes carry out their transfers and deletions. Returns the number
    /// of new replicas.
    pub(crate) fn copies(&mut self, rounds: usize) -> usize {
        let mut created = 0;
        for _ in 0..rounds {
            self.round();
            for dn in 0..self.dns.len() {
                for action in self.execute(dn) {
                    match action {
                        Action::Transfer { work } => {
                            for item in work {
                                for target in item.targets {
                                    let to: usize = target.name[2..].parse().unwrap();
                                    self.received(to, item.block);
                                    created += 1;
                                }
                            }
                        }
                        Action::Invalidate { blocks } => {
                            for deleted_block in blocks {
                                self.deleted(dn, deleted_block);
                            }
                        }
                        _ => {}
                    }
                }
            }
        }
        created
    }

    /// Returns a DataNode's state as shown in the DataNode report.
    pub(crate) fn state(&self, dn: usize) -> String {
        let report = self.m.datanode_report(self.now);
        let name = &self.dns[dn].name;
        let mut statuses = report.into_iter().filter(|status| status.name == *name);
        statuses.next().unwrap().state.to_string()
    }

    pub(crate) fn packed(blocks: &[Block]) -> Bytes {
        let mut sorted = blocks.to_vec();
        sorted.sort_by_key(|block| mix(block.id));
        let mut packed = Vec::new();
        for block in &sorted {
            ReportEntries::push(&mut packed, block);
        }
        packed.into()
    }

    pub(crate) fn part(&mut self, dn: usize, part: u32, parts: u32, finalized: Bytes) -> Request {
        let it = &mut self.dns[dn];
        if part == 0 {
            it.report_id += 1;
        }
        Request::BlockReport {
            report: BlockReport {
                uuid: it.uuid,
                storage: it.storages[0],
                report_id: it.report_id,
                part,
                parts,
                includes: it.sequence,
                acknowledged: it.acknowledged,
                finalized,
                open: Vec::new(),
            },
        }
    }

    /// Sends a full report for the DataNode's first storage.
    pub(crate) fn report(&mut self, dn: usize, blocks: &[Block]) {
        self.report_with(dn, blocks, Vec::new());
    }

    pub(crate) fn report_with(&mut self, dn: usize, blocks: &[Block], open: Vec<OpenReplica>) {
        let mut request = self.part(dn, 0, 1, Self::packed(blocks));
        if let Request::BlockReport { report } = &mut request {
            report.open = open;
        }
        self.call(dn, request).unwrap();
    }

    pub(crate) fn change(&self, dn: usize, kind: ChangeKind, block: Block) -> ReplicaChange {
        ReplicaChange {
            storage: self.dns[dn].storages[0],
            block,
            kind,
            delete_hint: DatanodeUuid(0),
        }
    }

    pub(crate) fn incremental(&mut self, dn: usize, changes: Vec<ReplicaChange>) {
        self.dns[dn].sequence += 1;
        let report = IncrementalReport {
            uuid: self.dns[dn].uuid,
            sequence: self.dns[dn].sequence,
            changes,
        };
        let sequence = report.sequence;
        match self.call(dn, Request::IncrementalReport { report }) {
            Ok(Response::Reported {
                sequence: acknowledged_sequence,
                ..
            }) => assert_eq!(acknowledged_sequence, sequence),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn change_now(&mut self, dn: usize, kind: ChangeKind, block: Block) {
        let change = self.change(dn, kind, block);
        self.incremental(dn, vec![change]);
    }

    pub(crate) fn received(&mut self, dn: usize, block: Block) {
        self.change_now(dn, ChangeKind::Received, block);
    }

    pub(crate) fn deleted(&mut self, dn: usize, block: Block) {
        self.change_now(dn, ChangeKind::Deleted, block);
    }

    pub(crate) fn received_on(&mut self, dn: usize, storage: StorageUuid, block: Block) {
        let mut change = self.change(dn, ChangeKind::Received, block);
        change.storage = storage;
        self.incremental(dn, vec![change]);
    }

    /// Reports that the balancer has moved a replica.
    pub(crate) fn moved(&mut self, from: usize, to: usize, block: Block) {
        let mut change = self.change(to, ChangeKind::Received, block);
        change.delete_hint = self.dns[from].uuid;
        self.incremental(to, vec![change]);
    }

    pub(crate) fn bad_replica(&self, block: Block, dn: usize) -> BadReplica {
        BadReplica {
            block,
            datanode: self.dns[dn].uuid,
            storage: self.dns[dn].storages[0],
        }
    }

    pub(crate) fn mark_corrupt(&mut self, dn: usize, block: Block) {
        let bad = self.bad_replica(block, dn);
        self.m.report_bad_blocks(self.now, &[bad]);
    }

    pub(crate) fn report_bad(&mut self, reporter: usize, bad: BadReplica) {
        let request = Request::ReportBadBlocks { blocks: vec![bad] };
        self.call(reporter, request).unwrap();
    }

    pub(crate) fn next_txid(&mut self) -> TxId {
        self.txid += 1;
        TxId(self.txid)
    }

    /// Tells the block manager which block IDs and generation stamps have been allocated so far.
    pub(crate) fn applied(&mut self) {
        let (txid, next) = (TxId(self.txid), BlockId(self.next_block));
        self.m.applied(txid, next, GenerationStamp(self.stamp));
    }

    /// Applies an edit that allocates a block.
    pub(crate) fn allocate(&mut self, replication: u16) -> Block {
        let txid = self.next_txid();
        self.stamp += 1;
        let new = block(self.next_block, self.stamp, 0);
        self.next_block += 1;
        self.m.allocated(txid, new, InodeId(7), replication);
        self.applied();
        new
    }

    pub(crate) fn update(&mut self, block: Block) {
        let txid = self.next_txid();
        self.m.updated(txid, block);
    }

    pub(crate) fn complete(&mut self, block: Block) {
        let txid = self.next_txid();
        self.m.completed(txid, block);
    }

    /// Applies edits that allocate and close a block.
    pub(crate) fn create(&mut self, replication: u16, length: u64) -> Block {
        let new = self.allocate(replication);
        let done = with_length(new, length);
        self.complete(done);
        self.applied();
        done
    }

    /// Creates a closed block with replicas on the given DataNodes.
    pub(crate) fn stored_on(&mut self, replication: u16, dns: &[usize]) -> Block {
        let new = self.create(replication, 100);
        for dn in dns {
            self.received(*dn, new);
        }
        new
    }

    pub(crate) fn new_stamp(&mut self) -> u64 {
        self.stamp += 1;
        self.txid += 1;
        self.applied();
        self.stamp
    }

    pub(crate) fn remove(&mut self, ids: &[BlockId]) {
        let txid = self.next_txid();
        self.m.removed(txid, ids);
        self.applied();
    }

    pub(crate) fn set_replication(&mut self, id: BlockId, replication: u16) {
        let txid = self.next_txid();
        self.m.replication_changed(txid, &[id], replication);
        self.applied();
    }

    /// Decommissions the named DataNodes and returns all others to service.
    pub(crate) fn exclude(&mut self, names: &[&str]) {
        let lists = HostLists {
            exclude: names.iter().map(|name| (*name).into()).collect(),
            ..HostLists::default()
        };
        self.m.set_hosts(self.now, lists);
    }

    pub(crate) fn advance(&mut self, ms: u64) {
        self.now = self.now.after_ms(ms);
    }

    /// Runs all work that is scheduled up to the current time.
    pub(crate) fn run_due(&mut self) {
        for _ in 0..100_000 {
            match self.m.poll_timeout() {
                Some(due) if due <= self.now => self.m.handle_timeout(self.now),
                _ => return,
            }
        }
        panic!("the block manager never became idle");
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.dns.len())
            .filter(|dn| !self.off.contains(dn))
            .collect()
    }

    /// Sends a heartbeat from every running DataNode, then runs one replication round.
    pub(crate) fn round(&mut self) {
        self.pass(3_000, &self.running());
    }

    /// Lets `ms` pass, takes a heartbeat from each of `dns`, and runs the jobs that are due.
    pub(crate) fn pass(&mut self, ms: u64, dns: &[usize]) {
        self.advance(ms);
        for dn in dns {
            self.heartbeat(*dn);
        }
        self.run_due();
    }

    pub(crate) fn locations(&self, id: BlockId) -> Vec<String> {
        let located = self.m.locate(id, None).unwrap();
        sorted_names(located.locations)
    }

    pub(crate) fn live(&self, id: BlockId) -> u16 {
        self.m.stored(id).unwrap().live
    }

    pub(crate) fn safe(&self) -> (u64, u64) {
        let stats = self.m.stats();
        (stats.safe, stats.complete)
    }
}

pub(crate) fn class(result: Result<Response, Fault>) -> FaultClass {
    result.unwrap_err().class
}

pub(crate) fn sorted_names(targets: Vec<ReplicaTarget>) -> Vec<String> {
    let mut names: Vec<String> = targets.into_iter().map(|target| target.name).collect();
    names.sort();
    names
}
