//! The test fixture: DataNodes in a simulated world, scripted NameNodes, and a writer that speaks
//! the transfer protocol directly.

mod namenode;

pub(crate) use namenode::Namenode;

use bytes::Bytes;
use futures_util::future::{Either, select};
use hadal_blockpool::ScannerConfig;
use hadal_datanode::{DatanodeConfig, NamenodeList, NamenodePeer};
use hadal_env::{Clock, Env, Expect, Net, Runtime};
use hadal_proto::admin::{self, AdminProtocol, ReplicaStatus};
use hadal_proto::client::{BlockToken, ReplicaTarget};
use hadal_proto::datanode::Claim;
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{
    self, ReadBlock, ReadPurpose, ReadReply, TransferProtocol, WriteBlock, WriteStage,
};
use hadal_proto::{Fault, FaultClass, Protocol, decode};
use hadal_quic::{AckReceiver, AppendSender, CallClient, FrameReceiver, open_append, open_read};
use hadal_types::{
    Block, BlockId, BlockPoolId, ClientId, ClusterId, DatanodeUuid, Epoch, GenerationStamp,
    HaState, NamespaceInfo, Role, StorageUuid, TxId, WriterCrc,
};
use sim::daemons::{ConfigFile, datanode_address, datanode_config, datanode_name};
use sim::{ClusterBuilder, NodeId, SimConn, SimEnv, Status, TaskFuture, World, WorldConfig};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use store_record::checksum::crc32c;

/// The number of data bytes per checksum for all writers in these tests.
pub(crate) const CHUNK: usize = 512;
/// The timeout, in virtual time, for anything that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The frames that a reader receives.
pub(crate) type Frames = FrameReceiver<SimConn>;

pub(crate) fn info(cluster: &str) -> NamespaceInfo {
    NamespaceInfo {
        namespace_id: 7,
        cluster_id: ClusterId(cluster.into()),
        block_pool_id: BlockPoolId("BP-test".into()),
        ..NamespaceInfo::default()
    }
}

pub(crate) fn claim(state: HaState, epoch: u64, txid: u64) -> Claim {
    Claim {
        state,
        epoch: Epoch(epoch),
        txid: TxId(txid),
    }
}

pub(crate) struct Scene {
    pub(crate) world: World,
    pub(crate) namenodes: Vec<Namenode>,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) client: NodeId,
    /// The NameNodes listed in the DataNodes' configuration.
    pub(crate) list: Rc<RefCell<Vec<NamenodePeer>>>,
    /// The block token that the client presents.
    pub(crate) token: RefCell<BlockToken>,
    /// The CRC settings that writers request for HDFS checksums.
    pub(crate) writer_crc: Cell<Option<WriterCrc>>,
    /// The block pool that the client writes to, reads from and inspects.
    pub(crate) pool: RefCell<BlockPoolId>,
    /// Lists how long heartbeats and block reports have taken on the most recently started
    /// DataNode.
    pub(crate) report_times: Rc<RefCell<Option<ReportTimesSource>>>,
    admin: NodeId,
}

type ReportTimesSource = Box<dyn Fn() -> Vec<(String, admin::ReportTimes)>>;

/// The settings for a scene.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) claims: Vec<Claim>,
    pub(crate) datanodes: usize,
    pub(crate) role: Role,
    pub(crate) dirs: usize,
    pub(crate) tolerated: u32,
    pub(crate) clusters: Vec<&'static str>,
    pub(crate) scanner: ScannerConfig,
    /// Whether the DataNodes require block tokens from clients.
    pub(crate) block_tokens: bool,
    /// Whether each NameNode has its own nameservice.
    pub(crate) federated: bool,
    pub(crate) world: WorldConfig,
    /// Adjusts the settings each time a DataNode reads them.
    pub(crate) tune: Rc<dyn Fn(&mut DatanodeConfig)>,
}

impl Plan {
    /// Returns a plan with one active NameNode in epoch 1 and the given number of DataNodes.
    pub(crate) fn new(datanodes: usize) -> Self {
        Self {
            claims: vec![claim(HaState::Active, 1, 10)],
            datanodes,
            role: Role::Datanode,
            dirs: 1,
            tolerated: 0,
            clusters: Vec::new(),
            scanner: ScannerConfig::default(),
            block_tokens: false,
            federated: false,
            world: WorldConfig::new(11),
            tune: Rc::new(|_| {}),
        }
    }

    /// Returns a plan with an active NameNode in epoch 1 and a standby.
    pub(crate) fn pair(datanodes: usize) -> Self {
        Self {
            claims: vec![claim(HaState::Active, 1, 10), claim(HaState::Standby, 0, 9)],
            ..Self::new(datanodes)
        }
    }
}

fn config(plan: &Plan, index: usize) -> DatanodeConfig {
    let mut config = datanode_config(index, plan.claims.len());
    config.dirs = (0..plan.dirs)
        .map(|dir| PathBuf::from(format!("/data{dir}")))
        .collect();
    config.actor.report_interval_ms = 3_600_000;
    config.actor.delete_report_interval_ms = 5_000;
    config.scanner = plan.scanner;
    config.block_tokens = plan.block_tokens;
    config.failed_volumes_tolerated = plan.tolerated;
    config.stream_timeout_ms = 5_000;
    (plan.tune)(&mut config);
    config
}

/// Returns a DataNode's configuration for each nameservice.
fn configs(plan: &Plan, index: usize, namenodes: &[NamenodePeer]) -> Vec<DatanodeConfig> {
    let base_config = DatanodeConfig {
        // A process uses the NameNodes that are configured when it starts.
        namenodes: namenodes.to_vec(),
        ..config(plan, index)
    };
    if !plan.federated {
        return vec![base_config];
    }
    let nameservice_config = |namenode: &NamenodePeer| DatanodeConfig {
        nameservice: namenode.name.clone(),
        dirs: base_config
            .dirs
            .iter()
            .map(|dir| dir.join(&namenode.name))
            .collect(),
        namenodes: vec![namenode.clone()],
        ..base_config.clone()
    };
    namenodes.iter().map(nameservice_config).collect()
}

/// Returns the block pool of a NameNode that has its own nameservice.
pub(crate) fn pool_of(index: usize) -> BlockPoolId {
    match index {
        0 => info("").block_pool_id,
        other => BlockPoolId(format!("BP-{other}")),
    }
}

impl Scene {
    pub(crate) fn new(plan: &Plan) -> Self {
        let world = World::with_config(plan.world.clone());
        let namenodes: Vec<Namenode> = plan.claims.iter().cloned().map(Namenode::new).collect();
        for (index, namenode) in namenodes.iter().enumerate() {
            if let Some(cluster) = plan.clusters.get(index) {
                *namenode.info.borrow_mut() = info(cluster);
            }
            if plan.federated {
                namenode.info.borrow_mut().block_pool_id = pool_of(index);
            }
        }
        let scripts = namenodes.clone();
        let builder = ClusterBuilder::default()
            .journalnodes(0)
            .namenodes(scripts.len())
            .namenode_process(move |env, index, _| Box::pin(scripts[index].clone().serve(env)));
        let admin = builder.start(&world).admin;
        let listed = Rc::new(RefCell::new(config(plan, 0).namenodes));
        let list = Rc::clone(&listed);
        let report_times: Rc<RefCell<Option<ReportTimesSource>>> = Rc::default();
        let nodes = (0..plan.datanodes)
            .map(|index| {
                let plan = plan.clone();
                let role = plan.role;
                let listed = Rc::clone(&listed);
                let report_times = Rc::clone(&report_times);
                let start = move |env: SimEnv| -> TaskFuture {
                    let (plan, namenodes) = (plan.clone(), listed.borrow().clone());
                    let read = move || configs(&plan, index, &namenodes);
                    let listed = Rc::clone(&listed);
                    let list: NamenodeList =
                        Rc::new(move |_| Box::pin(std::future::ready(Ok(listed.borrow().clone()))));
                    let first = hadal_datanode::federated_shards(read()).0;
                    let first = first.with_host(ConfigFile(read));
                    let activity = first.activity();
                    report_times.replace(Some(Box::new(move || activity().1)));
                    Box::pin(async move {
                        let run = first.run(env.clone(), Some(list), None);
                        if let Err(error) = run.await {
                            env.stop(1, &error.to_string());
                        }
                    })
                };
                world.add_node(&datanode_name(index), role, datanode_address(index), start)
            })
            .collect();
        let client = world.add_client("alice");
        Self {
            world,
            namenodes,
            nodes,
            client,
            list,
            token: RefCell::default(),
            writer_crc: Cell::default(),
            pool: RefCell::new(info("").block_pool_id),
            report_times,
            admin,
        }
    }

    /// Creates a scene, and waits until its DataNodes have registered with every NameNode and sent
    /// their first reports.
    pub(crate) fn ready(plan: &Plan) -> Self {
        let scene = Self::new(plan);
        scene.until("all DataNodes have registered and reported", |scene| {
            scene.namenodes.iter().all(|namenode| {
                (1..=plan.datanodes)
                    .all(|n| namenode.count(&format!("dn{n}"), "BlockReport") >= plan.dirs)
            })
        });
        scene
    }

    #[track_caller]
    pub(crate) fn until(&self, description: &str, done: impl Fn(&Self) -> bool) {
        assert!(
            self.world.run_until(TIMEOUT, || done(self)),
            "timed out after {TIMEOUT:?} waiting until: {description}"
        );
    }

    /// Waits for a DataNode to exit. Returns its exit code and final message.
    #[track_caller]
    pub(crate) fn exit(&self, index: usize) -> (i32, String) {
        self.until("the DataNode exits", |scene| {
            matches!(
                scene.world.status(scene.nodes[index]),
                Status::Exited { .. }
            )
        });
        match self.world.status(self.nodes[index]) {
            Status::Exited { code, reason } => (code, reason),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the target that identifies a DataNode in pipelines and recoveries.
    pub(crate) fn target(&self, index: usize) -> ReplicaTarget {
        let name = datanode_name(index);
        let uuid = self.namenodes[0]
            .registration(&name)
            .map_or(DatanodeUuid(0), |registration| registration.uuid);
        ReplicaTarget {
            datanode: uuid,
            storage: StorageUuid(0),
            name,
            address: datanode_address(index),
            shards: 1,
            rack: "/default-rack".into(),
            storage_type: Default::default(),
            http_port: 0,
            host_name: Default::default(),
            is_restarting: false,
        }
    }

    pub(crate) fn targets(&self, indices: &[usize]) -> Vec<ReplicaTarget> {
        indices.iter().map(|index| self.target(*index)).collect()
    }

    fn block_on<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> T {
        self.world.block_on(self.client, task)
    }

    /// Runs a call to a DataNode, turning a timeout into a fault.
    fn with_timeout<T: 'static>(
        &self,
        task: impl Future<Output = Result<T, Fault>> + 'static,
    ) -> Result<T, Fault> {
        let env = self.world.env_of(self.client);
        self.block_on(async move {
            let deadline = env.now().after_ms(TIMEOUT.as_millis() as u64);
            match select(pin!(task), pin!(env.sleep_until(deadline))).await {
                Either::Left((answer, _)) => answer,
                Either::Right(_) => Err(Fault::new(
                    FaultClass::Retry,
                    "timed out waiting for a response",
                )),
            }
        })
    }

    /// Opens a pipeline and waits until it is set up.
    pub(crate) fn open(
        &self,
        block: Block,
        stage: WriteStage,
        pipeline: &[usize],
    ) -> Result<Writer, Fault> {
        let env = self.world.env_of(self.client);
        let mut targets = self.targets(pipeline);
        let first = targets.remove(0);
        let token = self.token.borrow().clone();
        let writer_crc = self.writer_crc.get();
        let pool = self.pool.borrow().clone();
        self.block_on(async move {
            let conn = connect(&env, &first).await?;
            let header = WriteBlock {
                pool,
                block,
                stage,
                storage: first.storage,
                storage_type: first.storage_type,
                targets,
                bytes_per_checksum: CHUNK as u32,
                writer_crc,
                client: ClientId(5),
                sync_on_close: true,
                tolerates_pauses: false,
                expected_length: 256 << 10,
                token,
                trace: None,
                upstream: Vec::new(),
            };
            let (sender, acks) = open_append(&conn, TransferProtocol::ID, &header)
                .await
                .map_err(|error| Fault::new(FaultClass::Retry, error.to_string()))?;
            let mut writer = Writer {
                sender,
                acks,
                frames: 0,
                _conn: conn,
            };
            writer.await_ack(None).await?;
            Ok(writer)
        })
    }

    /// Sends `data[from..]` the way a client does, starting each packet on a chunk boundary. Ends
    /// with a frame of kind `final_kind` and waits for its acknowledgment.
    pub(crate) fn send(
        &self,
        writer: Writer,
        data: &[u8],
        from: usize,
        final_kind: FrameKind,
    ) -> Result<Writer, Fault> {
        let (mut writer, last) = self.push(writer, data, from, final_kind)?;
        self.with_timeout(async move {
            writer.await_ack(Some(last)).await?;
            Ok(writer)
        })
    }

    /// Like [`Self::send`], but does not wait for an acknowledgment. Returns the sequence number of
    /// the last frame.
    pub(crate) fn push(
        &self,
        mut writer: Writer,
        data: &[u8],
        from: usize,
        final_kind: FrameKind,
    ) -> Result<(Writer, u64), Fault> {
        let data = Bytes::copy_from_slice(data);
        self.with_timeout(async move {
            let mut position = from / CHUNK * CHUNK;
            while position < data.len() {
                let end = (position + 8 * CHUNK).min(data.len());
                let piece = data.slice(position..end);
                let aux: Vec<u8> = piece
                    .chunks(CHUNK)
                    .flat_map(|chunk| crc32c(chunk).to_le_bytes())
                    .collect();
                writer
                    .frame(FrameKind::Data, position as u64, aux.into(), piece)
                    .await?;
                position = end;
            }
            let last = writer
                .frame(final_kind, data.len() as u64, Bytes::new(), Bytes::new())
                .await?;
            Ok((writer, last))
        })
    }

    /// Sends data continuously until the pipeline breaks. Returns the position of the node that the
    /// pipeline reports as bad.
    pub(crate) fn send_until_broken(&self, mut writer: Writer) -> Result<Option<u8>, Fault> {
        let piece = Bytes::from(content(1, 128 * CHUNK));
        let checksums = piece
            .chunks(CHUNK)
            .flat_map(|chunk| crc32c(chunk).to_le_bytes());
        let aux: Bytes = checksums.collect();
        let retry_fault = |reason: String| Fault::new(FaultClass::Retry, reason);
        self.with_timeout(async move {
            let mut position = 0;
            while writer
                .frame(FrameKind::Data, position, aux.clone(), piece.clone())
                .await
                .is_ok()
            {
                // Wrap around, so that the loop can run forever without exceeding the block size.
                // Nodes accept bytes that they already have.
                position = (position + piece.len() as u64) % (1 << 20);
            }
            loop {
                let ack = writer.acks.next().await;
                let ack = ack.map_err(|error| retry_fault(error.to_string()))?;
                let ack = ack.ok_or_else(|| retry_fault("no node was blamed".into()))?;
                if ack.fault.is_some() {
                    return Ok(ack.bad_node);
                }
            }
        })
    }

    /// Sends one chunk that claims to start at `offset`, and waits for its acknowledgment.
    pub(crate) fn send_at(
        &self,
        mut writer: Writer,
        offset: u64,
        chunk: &[u8],
    ) -> Result<Writer, Fault> {
        let chunk = Bytes::copy_from_slice(chunk);
        self.block_on(async move {
            let aux = Bytes::copy_from_slice(&crc32c(&chunk).to_le_bytes());
            let last = writer.frame(FrameKind::Data, offset, aux, chunk).await?;
            writer.await_ack(Some(last)).await?;
            Ok(writer)
        })
    }

    /// Creates a block on a pipeline, and sends `data` followed by a frame of kind `final_kind`.
    #[track_caller]
    pub(crate) fn begin(
        &self,
        block: Block,
        pipeline: &[usize],
        data: &[u8],
        final_kind: FrameKind,
    ) -> Writer {
        let writer = self.open(block, WriteStage::Create, pipeline);
        let sent = self.send(
            writer.expect("pipeline setup should succeed"),
            data,
            0,
            final_kind,
        );
        sent.unwrap_or_else(|fault| panic!("{final_kind:?}: {fault}"))
    }

    /// Writes a complete block through a pipeline.
    #[track_caller]
    pub(crate) fn put(&self, block: Block, data: &[u8], pipeline: &[usize]) {
        drop(self.begin(block, pipeline, data, FrameKind::Finish));
    }

    /// Tells a DataNode to transfer its replica of a block to another DataNode.
    pub(crate) fn copy(
        &self,
        from: usize,
        block: Block,
        to: usize,
    ) -> Result<transfer::Response, Fault> {
        let request = transfer::Request::TransferReplica {
            pool: self.pool.borrow().clone(),
            block,
            targets: self.targets(&[to]),
            token: self.token.borrow().clone(),
        };
        self.call(from, request)
    }

    /// Makes a transfer protocol call.
    pub(crate) fn call(
        &self,
        index: usize,
        request: transfer::Request,
    ) -> Result<transfer::Response, Fault> {
        let env = self.world.env_of(self.client);
        let target = self.target(index);
        self.block_on(async move { call::<TransferProtocol>(&env, &target, &request).await })
    }

    /// Like [`Self::call`], but with the certificate of the last DataNode.
    pub(crate) fn call_as_datanode(
        &self,
        index: usize,
        request: transfer::Request,
    ) -> Result<transfer::Response, Fault> {
        let caller = self.nodes[self.nodes.len() - 1];
        let (env, target) = (self.world.env_of(caller), self.target(index));
        self.world.block_on(caller, async move {
            call::<TransferProtocol>(&env, &target, &request).await
        })
    }

    /// Makes an admin call.
    pub(crate) fn administer(
        &self,
        index: usize,
        request: admin::Request,
    ) -> Result<admin::Response, Fault> {
        let env = self.world.env_of(self.admin);
        let target = self.target(index);
        self.world.block_on(self.admin, async move {
            call::<AdminProtocol>(&env, &target, &request).await
        })
    }

    /// Returns a DataNode's replicas, as shown by `debug dn-replicas`.
    pub(crate) fn replicas(&self, index: usize) -> Vec<ReplicaStatus> {
        let request = admin::Request::Replicas {
            pool: Some(self.pool.borrow().clone()),
            after: 0,
            limit: 1000,
        };
        let answer = self.administer(index, request);
        match answer {
            Ok(admin::Response::Replicas { replicas, .. }) => replicas,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn replica(&self, index: usize, id: u64) -> Option<ReplicaStatus> {
        self.replicas(index)
            .into_iter()
            .find(|replica| replica.block.id == BlockId(id))
    }

    /// Opens a replica for reading. The DataNode starts sending frames right away, and they queue
    /// up in the stream.
    pub(crate) fn open_reader(&self, index: usize, id: u64) -> Result<Frames, Fault> {
        let env = self.world.env_of(self.client);
        let (target, token) = (self.target(index), self.token.borrow().clone());
        let pool = self.pool.borrow().clone();
        self.with_timeout(async move {
            let conn = connect(&env, &target).await?;
            let header = ReadBlock {
                pool,
                block: block(id, 0, 0),
                offset: 0,
                length: u64::MAX,
                token,
                trace: None,
                purpose: ReadPurpose::Client,
            };
            let (_reply, frames): (ReadReply, _) = open_read(&conn, TransferProtocol::ID, &header)
                .await
                .map_err(|error| match error.fault() {
                    Some(fault) => fault.clone(),
                    None => Fault::new(FaultClass::Retry, error.to_string()),
                })?;
            Ok(frames)
        })
    }

    /// Reads all readable bytes of a replica, verifying each chunk's checksum.
    pub(crate) fn read(&self, index: usize, id: u64) -> Result<Vec<u8>, Fault> {
        self.read_to_end(self.open_reader(index, id)?)
    }

    pub(crate) fn read_to_end(&self, mut frames: Frames) -> Result<Vec<u8>, Fault> {
        self.with_timeout(async move {
            let mut bytes = Vec::new();
            loop {
                let frame = frames
                    .next()
                    .await
                    .map_err(|error| Fault::new(FaultClass::Retry, error.to_string()))?
                    .ok_or_else(|| Fault::new(FaultClass::Retry, "the stream ended early"))?;
                match frame.head.kind {
                    FrameKind::Data => {
                        let data = frame.payload.concat();
                        let found: Vec<u8> = data
                            .chunks(CHUNK)
                            .flat_map(|chunk| crc32c(chunk).to_le_bytes())
                            .collect();
                        if found != frame.aux {
                            return Err(Fault::new(FaultClass::Corrupt, "checksum mismatch"));
                        }
                        bytes.extend_from_slice(&data);
                    }
                    FrameKind::Finish => return Ok(bytes),
                    FrameKind::Abort => {
                        return Err(decode(frame.aux, frames.version())
                            .expect("an abort frame carries a fault"));
                    }
                    other => panic!("{other:?}"),
                }
            }
        })
    }
}

async fn connect(env: &SimEnv, target: &ReplicaTarget) -> Result<SimConn, Fault> {
    let expect = Expect::node(Role::Datanode, target.name.clone());
    env.net()
        .connect(target.address, &expect)
        .await
        .map_err(|error| Fault::new(FaultClass::Retry, error.to_string()))
}

async fn call<P: Protocol>(
    env: &SimEnv,
    target: &ReplicaTarget,
    request: &P::Request,
) -> Result<P::Response, Fault> {
    let conn = connect(env, target).await?;
    let (client, driver) = CallClient::<P>::open(&conn)
        .await
        .map_err(|error| Fault::new(FaultClass::Retry, error.to_string()))?;
    env.spawn("calls", async move {
        driver.await;
    });
    client
        .call(request)
        .await
        .map_err(|error| match error.fault() {
            Some(fault) => fault.clone(),
            None => Fault::new(FaultClass::Retry, error.to_string()),
        })
}

/// The writer's end of an open pipeline.
pub(crate) struct Writer {
    sender: AppendSender<SimConn>,
    acks: AckReceiver<SimConn>,
    frames: u64,
    _conn: SimConn,
}

impl Writer {
    /// Sends a whole block in frames of `size` bytes, and waits until it is finalized.
    pub(crate) async fn put(mut self, data: &[u8], size: usize) -> Result<(), Fault> {
        for (offset, piece) in (0..).step_by(size).zip(data.chunks(size)) {
            let aux = piece.chunks(CHUNK).flat_map(|it| crc32c(it).to_le_bytes());
            self.frame(
                FrameKind::Data,
                offset,
                aux.collect(),
                piece.to_vec().into(),
            )
            .await?;
        }
        let last = self
            .frame(
                FrameKind::Finish,
                data.len() as u64,
                Bytes::new(),
                Bytes::new(),
            )
            .await?;
        self.await_ack(Some(last)).await
    }

    async fn frame(
        &mut self,
        kind: FrameKind,
        offset: u64,
        aux: Bytes,
        payload: Bytes,
    ) -> Result<u64, Fault> {
        self.frames += 1;
        let sent = self
            .sender
            .send(kind, 0, offset, aux, &mut [payload])
            .await
            .map_err(|error| Fault::new(FaultClass::Retry, error.to_string()));
        if kind == FrameKind::Finish {
            self.sender.finish();
        }
        sent
    }

    /// Waits until the frame with the given sequence number is acknowledged. If `frame` is `None`,
    /// waits for pipeline setup instead.
    async fn await_ack(&mut self, frame: Option<u64>) -> Result<(), Fault> {
        loop {
            let ack = self
                .acks
                .next()
                .await
                .map_err(|error| Fault::new(FaultClass::Retry, error.to_string()))?
                .ok_or_else(|| Fault::new(FaultClass::Retry, "the pipeline closed the stream"))?;
            if let Some(fault) = ack.fault {
                return Err(fault);
            }
            if ack.sequence.is_some() == frame.is_some() && ack.sequence >= frame {
                return Ok(());
            }
        }
    }
}

pub(crate) fn block(id: u64, stamp: u64, length: u64) -> Block {
    Block {
        id: BlockId(id),
        generation_stamp: GenerationStamp(stamp),
        length,
    }
}

/// Returns pseudorandom bytes that depend on the position and the seed.
pub(crate) fn content(seed: u64, length: usize) -> Vec<u8> {
    let mut random = hadal_types::Random::new(seed);
    (0..length).map(|_| random.next_u64() as u8).collect()
}
