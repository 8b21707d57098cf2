//! Fake DataNodes, and helpers for the calls that a writer makes.

use crate::support::{World, create_sized, reload};
use hadal_namesystem::Answer;
use hadal_proto::Fault;
use hadal_proto::client::{
    FileStatus, LocatedBlock, LocatedBlocks, ReplicaTarget, Request, Response,
};
use hadal_proto::datanode::{
    Action, ChangeKind, Command, Heartbeat, IncrementalReport, Newest, RecoveryWork, Registration,
    ReplicaChange, ReportEntries, Request as FromNode, Response as ToNode, StorageReport,
};
use hadal_types::{
    Block, BlockId, DatanodeUuid, Epoch, FormatRange, GenerationStamp, InodeId, Principal, Role,
    StorageUuid, mix,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;

pub(crate) const YES: Response = Response::Flag { value: true };
pub(crate) const NO: Response = Response::Flag { value: false };

/// A fake DataNode that implements only its side of the NameNode protocol.
pub(crate) struct Node {
    pub(crate) id: u128,
    sequence: u64,
    /// The sequence number of the last command received, which the next heartbeat acknowledges.
    executed: Cell<u64>,
    /// Blocks that this DataNode was told to delete.
    pub(crate) deleted: RefCell<BTreeSet<BlockId>>,
    /// The newest IDs that this DataNode claims to have seen.
    pub(crate) newest: Cell<Newest>,
}

impl Node {
    fn address(&self) -> SocketAddr {
        ([10, 0, 0, self.id as u8], 9866).into()
    }

    pub(crate) fn send(&self, world: &mut World, ticket: u64, request: FromNode) {
        let peer = Principal {
            role: Role::Datanode,
            name: format!("dn{}", self.id),
        };
        let origin = self.address();
        world
            .ns
            .handle_datanode(world.now, world.wall_ms, &peer, origin, ticket, request);
        world.pump();
    }

    pub(crate) fn ask(&self, world: &mut World, request: FromNode) -> Result<ToNode, Fault> {
        let ticket = 1 << 40;
        self.send(world, ticket, request);
        match world.answers.remove(&ticket) {
            Some(Answer::Datanode(response)) => response,
            other => panic!("expected a DataNode reply, got {other:?}"),
        }
    }

    pub(crate) fn storages(&self) -> Vec<StorageReport> {
        vec![StorageReport {
            storage: StorageUuid(self.id),
            capacity: 1 << 40,
            remaining: 1 << 40,
            ..StorageReport::default()
        }]
    }

    /// Creates a DataNode that has not contacted the NameNode yet.
    pub(crate) fn silent(id: u128) -> Self {
        Self {
            id,
            sequence: 0,
            executed: Cell::new(0),
            deleted: RefCell::default(),
            newest: Cell::default(),
        }
    }

    pub(crate) fn register(id: u128, world: &mut World) -> Self {
        let node = Self::register_without_report(id, world);
        node.report_empty(world);
        node
    }

    /// Registers a DataNode without sending a block report.
    pub(crate) fn register_without_report(id: u128, world: &mut World) -> Self {
        Self::register_with_newest(id, world, Newest::default())
    }

    /// Registers a DataNode that claims to have seen `newest`, without sending a block report.
    pub(crate) fn register_with_newest(id: u128, world: &mut World, newest: Newest) -> Self {
        let node = Self::silent(id);
        node.newest.set(newest);
        node.register_on("/default-rack", world);
        node
    }

    pub(crate) fn register_on(&self, rack: &str, world: &mut World) {
        let id = self.id;
        world.questions.add_datanode(id);
        let registration = Registration {
            uuid: DatanodeUuid(id),
            name: format!("dn{id}"),
            address: self.address(),
            http_address: Default::default(),
            host_name: String::new(),
            shards: 1,
            rack: rack.into(),
            formats: FormatRange::default(),
            info: world.ns.config().info.clone(),
            software: String::new(),
            storages: self.storages(),
            newest: self.newest.get(),
            registered_epoch: Epoch(0),
        };
        let response = self.ask(world, FromNode::Register { registration });
        assert!(
            matches!(response, Ok(ToNode::Registered { .. })),
            "{response:?}"
        );
    }

    pub(crate) fn send_heartbeat(&self, world: &mut World) -> Vec<Command> {
        let heartbeat = Heartbeat {
            uuid: DatanodeUuid(self.id),
            storages: self.storages(),
            transfers: 0,
            streams: 0,
            failed_volumes: 0,
            lacks_former_volume: false,
            is_restarting: false,
            acknowledged: world.ns.epoch(),
            wants_report: vec![StorageUuid(self.id)],
            executed: self.executed.get(),
            newest: self.newest.get(),
            registered_epoch: Epoch(0),
            round_trips: Vec::new(),
            set_aside: Vec::new(),
            adopted: None,
            traffic: Default::default(),
            shares_digest: 0,
            usage: None,
            impairments: Vec::new(),
            unreachable: Vec::new(),
        };
        match self.ask(world, FromNode::Heartbeat { heartbeat }) {
            Ok(ToNode::Heartbeat { commands, .. }) => {
                if let Some(last) = commands.last() {
                    self.executed.set(last.sequence);
                }
                for command in &commands {
                    if let Action::Invalidate { blocks } = &command.action {
                        let ids = blocks.iter().map(|block| block.id);
                        self.deleted.borrow_mut().extend(ids);
                    }
                }
                commands
            }
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn report_empty(&self, world: &mut World) {
        self.report_empty_as(1, world);
    }

    /// Sends an empty full block report. `report_id` must not have been used for this storage
    /// before.
    pub(crate) fn report_empty_as(&self, report_id: u64, world: &mut World) {
        self.report_all(report_id, world, Vec::new());
    }

    /// Sends a full block report with these finalized replicas.
    pub(crate) fn report_all(&self, report_id: u64, world: &mut World, mut blocks: Vec<Block>) {
        blocks.sort_by_key(|block| mix(block.id));
        let mut finalized = Vec::new();
        for block in &blocks {
            ReportEntries::push(&mut finalized, block);
        }
        self.send_heartbeat(world);
        let report = hadal_proto::datanode::BlockReport {
            uuid: DatanodeUuid(self.id),
            storage: StorageUuid(self.id),
            report_id,
            part: 0,
            parts: 1,
            includes: self.sequence,
            acknowledged: world.ns.epoch(),
            finalized: finalized.into(),
            open: Vec::new(),
        };
        let response = self.ask(world, FromNode::BlockReport { report });
        assert!(response.is_ok(), "{response:?}");
    }

    pub(crate) fn reports(&mut self, world: &mut World, kind: ChangeKind, block: Block) {
        self.sequence += 1;
        let report = IncrementalReport {
            uuid: DatanodeUuid(self.id),
            sequence: self.sequence,
            changes: vec![ReplicaChange {
                storage: StorageUuid(self.id),
                block,
                kind,
                delete_hint: DatanodeUuid(0),
            }],
        };
        let response = self.ask(world, FromNode::IncrementalReport { report });
        assert!(
            matches!(response, Ok(ToNode::Reported { .. })),
            "{response:?}"
        );
    }

    /// Finishes `work` at `length` bytes. The NameNode must accept the result.
    #[track_caller]
    pub(crate) fn recovers(&self, world: &mut World, work: &RecoveryWork, length: u64) {
        self.ask(world, recovery_result(work, length)).unwrap();
    }
}

/// Creates an active NameNode with three DataNodes.
pub(crate) fn cluster() -> (World, Vec<Node>) {
    let mut world = World::new();
    let nodes = register_nodes(&mut world, 3);
    (world, nodes)
}

pub(crate) fn register_nodes(world: &mut World, count: u128) -> Vec<Node> {
    (1..=count).map(|id| Node::register(id, world)).collect()
}

pub(crate) fn add(path: &str, inode: InodeId, previous: Option<Block>) -> Request {
    Request::AddBlock {
        path: path.into(),
        inode,
        previous,
        exclude: Vec::new(),
        favored: Vec::new(),
        writer_host: None,
        avoids_writer: false,
    }
}

pub(crate) fn complete(path: &str, inode: InodeId, last: Option<Block>) -> Request {
    Request::Complete {
        path: path.into(),
        inode,
        last,
    }
}

pub(crate) fn empty_pipeline(path: &str, inode: InodeId, old: Block, new: Block) -> Request {
    Request::UpdatePipeline {
        path: path.into(),
        inode,
        old,
        new,
        nodes: Vec::new(),
        members: Vec::new(),
    }
}

pub(crate) fn fsync(path: &str, inode: InodeId, last_block_length: Option<u64>) -> Request {
    Request::Fsync {
        path: path.into(),
        inode,
        last_block_length,
    }
}

pub(crate) fn update_block(path: &str, inode: InodeId, block: Block) -> Request {
    Request::UpdateBlockForPipeline {
        path: path.into(),
        inode,
        block,
    }
}

pub(crate) fn abandon(path: &str, inode: InodeId, block: Block) -> Request {
    Request::AbandonBlock {
        path: path.into(),
        inode,
        block,
    }
}

pub(crate) fn recover_lease(path: &str) -> Request {
    Request::RecoverLease { path: path.into() }
}

pub(crate) fn expect_block(response: Response) -> LocatedBlock {
    match response {
        Response::LocatedBlock { block: Some(block) } => block,
        other => panic!("expected a block, got {other:?}"),
    }
}

pub(crate) fn expect_created(response: Response) -> (FileStatus, Option<LocatedBlock>) {
    match response {
        Response::Created { status, block } => (*status, block),
        other => panic!("expected a create response, got {other:?}"),
    }
}

/// Requests a new generation stamp for the block being written.
pub(crate) fn new_stamp(
    world: &mut World,
    path: &str,
    inode: InodeId,
    block: Block,
) -> GenerationStamp {
    expect_stamp(world.ok(update_block(path, inode, block)))
}

pub(crate) fn expect_stamp(response: Response) -> GenerationStamp {
    match response {
        Response::NewStamp {
            generation_stamp, ..
        } => generation_stamp,
        other => panic!("expected a generation stamp, got {other:?}"),
    }
}

/// Moves a block to the given pipeline under a new generation stamp.
pub(crate) fn update_pipeline(
    world: &mut World,
    path: &str,
    inode: InodeId,
    block: Block,
    nodes: Vec<ReplicaTarget>,
) -> Block {
    let new = with_stamp(block, new_stamp(world, path, inode, block));
    let request = Request::UpdatePipeline {
        path: path.into(),
        inode,
        old: block,
        new,
        nodes,
        members: Vec::new(),
    };
    assert_eq!(world.ok(request), Response::Done);
    new
}

pub(crate) fn locate(world: &mut World, path: &str, offset: u64, length: u64) -> LocatedBlocks {
    let response = world.ok(Request::GetBlockLocations {
        path: path.into(),
        offset,
        length,
        reader_host: None,
        limit: u32::MAX,
        opens: true,
    });
    match response {
        Response::Locations { locations } => locations,
        other => panic!("expected block locations, got {other:?}"),
    }
}

pub(crate) fn with_length(block: Block, length: u64) -> Block {
    Block { length, ..block }
}

pub(crate) fn with_stamp(block: Block, generation_stamp: GenerationStamp) -> Block {
    Block {
        generation_stamp,
        ..block
    }
}

pub(crate) fn restamped(block: Block, generation_stamp: GenerationStamp, length: u64) -> Block {
    with_length(with_stamp(block, generation_stamp), length)
}

/// The block size of files created by [`written`].
pub(crate) const BLOCK: u64 = 1024;

/// Creates a file with block size [`BLOCK`] and three replicas, and leaves it open for client 1.
pub(crate) fn open_replicated(world: &mut World, path: &str) -> InodeId {
    let (status, _) = expect_created(world.ok(create_sized(path, 3, BLOCK)));
    status.inode
}

/// Writes and closes a file with blocks of the given lengths, each stored on all three DataNodes.
pub(crate) fn written(
    world: &mut World,
    nodes: &mut [Node],
    path: &str,
    lengths: &[u64],
) -> (InodeId, Vec<Block>) {
    let inode = open_replicated(world, path);
    let mut blocks: Vec<Block> = Vec::new();
    for length in lengths {
        let block = expect_block(world.ok(add(path, inode, blocks.last().copied()))).block;
        let block = with_length(block, *length);
        report_received(world, nodes, block);
        blocks.push(block);
    }
    let last = blocks.last().copied();
    assert_eq!(world.ok(complete(path, inode, last)), YES);
    (inode, blocks)
}

/// Makes every DataNode report a finalized replica of `block`.
pub(crate) fn report_received(world: &mut World, nodes: &mut [Node], block: Block) {
    for node in nodes {
        node.reports(world, ChangeKind::Received, block);
    }
}

/// Collects the block recovery commands sent to these DataNodes, each paired with the DataNode's
/// index.
pub(crate) fn recoveries(world: &mut World, nodes: &[Node]) -> Vec<(usize, RecoveryWork)> {
    let mut all = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        for command in node.send_heartbeat(world) {
            if let Action::RecoverBlock { work } = command.action {
                all.extend(work.into_iter().map(|work| (index, work)));
            }
        }
    }
    all
}

/// Builds the result of a block recovery in which every location took part.
pub(crate) fn recovery_result(work: &RecoveryWork, length: u64) -> FromNode {
    FromNode::CommitBlockSynchronization {
        block: work.block.id,
        recovery_id: work.recovery_id,
        length,
        nodes: work.locations.clone(),
        rotted_bytes: 0,
        members: work
            .group
            .iter()
            .flat_map(|it| it.members.clone())
            .collect(),
        delete: false,
    }
}

/// The result of a recovery that found no data.
pub(crate) fn nothing_recovered(block: BlockId, work: &RecoveryWork) -> FromNode {
    FromNode::CommitBlockSynchronization {
        block,
        recovery_id: work.recovery_id,
        length: 0,
        nodes: Vec::new(),
        rotted_bytes: 0,
        members: Vec::new(),
        delete: true,
    }
}

/// Asserts that the NameNode needs nothing more after a digest report.
#[track_caller]
pub(crate) fn assert_in_sync(response: Result<ToNode, Fault>) {
    let is_done = matches!(response, Ok(ToNode::Digest { ask: None, .. }));
    assert!(is_done, "{response:?}");
}

pub(crate) fn append(path: &str, new_block: bool) -> Request {
    Request::Append {
        path: path.into(),
        new_block,
        writer_host: None,
    }
}

pub(crate) fn truncate(path: &str, length: u64) -> Request {
    Request::Truncate {
        path: path.into(),
        length,
    }
}

/// Checks that replaying the journal and loading an image both reproduce the namespace.
pub(crate) fn assert_replays(world: &World) {
    let digest = world.ns.view().digest();
    assert_eq!(
        world.replayed().view().digest(),
        digest,
        "digest differs after replay"
    );
    assert_eq!(
        reload(&world.ns).view().digest(),
        digest,
        "digest differs after loading an image"
    );
}
