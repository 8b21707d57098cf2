//! A minimal DataNode with its replicas in memory.

use bytes::Bytes;
use hadal_env::Net;
use hadal_hadoop_datanode::{Options, Server};
use hadal_proto::client::{BlockToken, ReplicaTarget};
use hadal_proto::frame::{Ack, FrameKind};
use hadal_proto::transfer::{
    BlockChecksum, ReadBlock, ReadReply, Request, Response, TransferProtocol, WriteBlock,
    WriteStage,
};
use hadal_proto::{Fault, FaultClass, admin, encode};
use hadal_quic::{
    AppendReceiver, ClusterCa, Identity, Incoming, QuicConn, QuicNet, ReadResponder,
    TransportOptions, Validity, accept,
};
use hadal_types::{BlockId, CrcType, GenerationStamp, Role};
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

/// One replica.
#[derive(Clone, Default, Debug)]
pub(crate) struct Replica {
    pub(crate) data: Vec<u8>,
    pub(crate) chunk: u32,
    pub(crate) stamp: GenerationStamp,
    /// The bytes that would survive the end of the process.
    pub(crate) flushed: usize,
    pub(crate) synced: usize,
    pub(crate) is_finalized: bool,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) replicas: HashMap<BlockId, Replica>,
    pub(crate) pipelines: Vec<WriteBlock>,
    pub(crate) transfers: Vec<Vec<ReplicaTarget>>,
    pub(crate) commands: Vec<admin::Request>,
    /// After this many bytes the node reports this fault.
    pub(crate) fault: Option<(usize, u8, FaultClass)>,
    /// The only block token that is good; `None` if clients need none.
    pub(crate) token: Option<BlockToken>,
}

impl State {
    fn check(&self, token: &BlockToken) -> Result<(), Fault> {
        match &self.token {
            Some(good) if good != token => {
                Err(Fault::new(FaultClass::InvalidToken, "another token"))
            }
            _ => Ok(()),
        }
    }
}

#[derive(Clone)]
pub(crate) struct Node {
    state: Arc<Mutex<State>>,
    /// The address of the DataNode itself.
    pub(crate) quic: SocketAddr,
    /// The address for Hadoop's clients.
    pub(crate) tcp: SocketAddr,
    _net: QuicNet,
}

/// The cluster's certificate authority.
pub(crate) fn authority() -> ClusterCa {
    ClusterCa::generate("test", Validity::days(1)).unwrap().0
}

impl Node {
    pub(crate) async fn start(ca: &ClusterCa, name: &str) -> Self {
        let sans = ["127.0.0.1".to_owned()];
        let issued = ca
            .issue(Role::Datanode, name, &sans, Validity::days(1))
            .unwrap();
        let identity = Identity::from_pem(
            ca.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
            SystemTime::now(),
        )
        .unwrap();
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let runtime = Arc::new(quinn::TokioRuntime);
        let options = TransportOptions::default();
        let net = QuicNet::new(socket, runtime, &identity, &options, true).unwrap();
        let quic = net.local_addr();
        let options = Options {
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            is_superuser: Some(Arc::new(|user| Ok(user == "hdfs"))),
            ..Options::new(quic)
        };
        let server = Server::bind(options, &identity).await.unwrap();
        let tcp = server.local_addr().unwrap();
        tokio::spawn(server.run());
        let node = Self {
            state: Arc::default(),
            quic,
            tcp,
            _net: net.clone(),
        };
        let serving = Arc::clone(&node.state);
        tokio::spawn(async move {
            while let Some(conn) = net.accept().await {
                tokio::spawn(serve(conn, Arc::clone(&serving)));
            }
        });
        node
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn replica(&self, id: u64) -> Replica {
        self.state().replicas[&BlockId(id)].clone()
    }
}

async fn serve(conn: QuicConn, state: Arc<Mutex<State>>) {
    while let Ok(incoming) = accept(&conn).await {
        let state = Arc::clone(&state);
        match incoming {
            Incoming::Append(_, stream) => drop(tokio::spawn(write(stream, state))),
            Incoming::Read(_, stream) => drop(tokio::spawn(read(stream, state))),
            Incoming::Call(_, stream) => {
                let (mut requests, writer) = stream.split::<TransferProtocol>();
                tokio::spawn(writer);
                tokio::spawn(async move {
                    while let Some((request, responder)) = requests.next().await {
                        let mut state = state.lock().unwrap();
                        if let Some(Err(fault)) = token_of(&request).map(|token| state.check(token))
                        {
                            responder.answer(Err(fault));
                            continue;
                        }
                        let answer = match request {
                            Request::TransferReplica { targets, .. } => {
                                state.transfers.push(targets);
                                Ok(Response::Done)
                            }
                            Request::Operate { request } => {
                                state.commands.push(*request);
                                let response = Box::new(admin::Response::Done);
                                Ok(Response::Operated { response })
                            }
                            Request::GetVisibleLength { block, .. }
                            | Request::PeekVisibleLength { block, .. } => {
                                let replica = state.replicas.get(&block.id);
                                let length = replica.map(|replica| replica.flushed as u64);
                                let missing = || Fault::new(FaultClass::NotFound, "no replica");
                                length
                                    .map(|length| Response::VisibleLength { length })
                                    .ok_or_else(missing)
                            }
                            Request::GetBlockChecksum { block, kind, .. } => {
                                // Not a real checksum, but it tells what was asked for.
                                let value = format!("{kind:?} of {}", block.length).into();
                                let checksum = BlockChecksum {
                                    value,
                                    crc_type: CrcType::Crc32,
                                    bytes_per_crc: 1024,
                                    crcs_per_block: 20,
                                };
                                Ok(Response::Checksum { checksum })
                            }
                            Request::OpenLocal { .. } => Err(Fault::new(
                                FaultClass::Unsupported,
                                "there are no files here",
                            )),
                            other => panic!("an unexpected call: {other:?}"),
                        };
                        drop(state);
                        responder.answer(answer);
                    }
                });
            }
        }
    }
}

fn token_of(request: &Request) -> Option<&BlockToken> {
    match request {
        Request::TransferReplica { token, .. }
        | Request::GetVisibleLength { token, .. }
        | Request::GetBlockChecksum { token, .. }
        | Request::OpenLocal { token, .. } => Some(token),
        _ => None,
    }
}

async fn write(stream: AppendReceiver<QuicConn>, state: Arc<Mutex<State>>) {
    let header: WriteBlock = stream.header().unwrap();
    let (mut frames, mut acks) = stream.into_parts();
    let checked = state.lock().unwrap().check(&header.token);
    if let Err(fault) = checked {
        let refusal = Ack::of_stream(0).with_fault(fault);
        acks.send(&refusal).await.unwrap();
        return acks.finish();
    }
    let id = header.block.id;
    let closing = matches!(header.stage, WriteStage::CloseRecovery { .. });
    {
        let mut state = state.lock().unwrap();
        state.pipelines.push(header.clone());
        let replica = state.replicas.entry(id).or_default();
        if header.stage == WriteStage::Create {
            replica.chunk = header.bytes_per_checksum;
        }
        assert_eq!(replica.chunk, header.bytes_per_checksum);
        assert!(replica.data.len() as u64 >= header.block.length);
        replica.stamp = header.block.generation_stamp;
        replica.is_finalized = closing;
    }
    acks.send(&Ack::of_stream(0)).await.unwrap();
    while let (false, Ok(Some(frame))) = (closing, frames.next().await) {
        let (answer, is_last) = {
            let mut state = state.lock().unwrap();
            let fault = state.fault;
            let replica = state.replicas.get_mut(&id).unwrap();
            match frame.head.kind {
                FrameKind::Data => take(
                    replica,
                    frame.head.offset,
                    &frame.payload.concat(),
                    &frame.aux,
                ),
                FrameKind::Flush => replica.flushed = replica.data.len(),
                FrameKind::Sync | FrameKind::Finish => {
                    replica.flushed = replica.data.len();
                    replica.synced = replica.data.len();
                }
                _ => {}
            }
            let is_last = frame.head.kind == FrameKind::Finish;
            if is_last {
                assert_eq!(frame.head.offset, replica.data.len() as u64);
                replica.is_finalized = true;
            }
            let length = replica.data.len();
            match fault.filter(|(at, ..)| *at <= length) {
                Some((_, bad_node, class)) => {
                    let fault = Fault::new(class, "as the test wants it");
                    let failed = Ack {
                        bad_node: Some(bad_node),
                        ..Ack::of_stream(0).with_fault(fault)
                    };
                    (failed, true)
                }
                None => (Ack::of_frame(frame.head.sequence, length as u64), is_last),
            }
        };
        acks.send(&answer).await.unwrap();
        if is_last {
            break;
        }
    }
    acks.finish();
}

/// Stores data by the rules of the replica store.
fn take(replica: &mut Replica, offset: u64, data: &[u8], sums: &[u8]) {
    let (known, chunk) = (replica.data.len(), replica.chunk as usize);
    let offset = usize::try_from(offset).unwrap();
    assert!(
        offset == known || offset < known && offset % chunk == 0,
        "{offset} of {known}"
    );
    assert_eq!(offset % chunk, 0, "this server's frames begin with a chunk");
    let computed: Vec<u8> = data
        .chunks(chunk)
        .flat_map(|chunk| crc32c::crc32c(chunk).to_le_bytes())
        .collect();
    assert_eq!(sums, computed);
    replica
        .data
        .extend_from_slice(data.get(known - offset..).unwrap_or_default());
}

async fn read(stream: ReadResponder<QuicConn>, state: Arc<Mutex<State>>) {
    let header: ReadBlock = stream.header().unwrap();
    let checked = state.lock().unwrap().check(&header.token);
    if let Err(fault) = checked {
        return stream.refuse(fault).await;
    }
    let found = state
        .lock()
        .unwrap()
        .replicas
        .get(&header.block.id)
        .cloned();
    let Some(replica) = found else {
        return stream
            .refuse(Fault::new(FaultClass::NotFound, "no such replica"))
            .await;
    };
    let (chunk, visible) = (u64::from(replica.chunk), replica.data.len() as u64);
    let length = header.length.min(visible.saturating_sub(header.offset));
    let reply = ReadReply {
        bytes_per_checksum: replica.chunk,
        start: header.offset / chunk * chunk,
        end: (header.offset + length)
            .next_multiple_of(chunk)
            .min(visible),
        visible_length: visible,
    };
    let Ok(mut sender) = stream.accept(&reply).await else {
        return;
    };
    let (start, end) = (reply.start as usize, reply.end as usize);
    // Several chunks per frame, but not a multiple of a packet.
    let parts = if length == 0 {
        &[]
    } else {
        &replica.data[start..end]
    };
    let mut offset = reply.start;
    for part in parts.chunks(replica.chunk as usize * 300) {
        let sums: Vec<u8> = part
            .chunks(replica.chunk as usize)
            .flat_map(|chunk| crc32c::crc32c(chunk).to_le_bytes())
            .collect();
        let mut data = [Bytes::copy_from_slice(part)];
        if sender
            .send(FrameKind::Data, 0, offset, sums.into(), &mut data)
            .await
            .is_err()
        {
            return;
        }
        offset += part.len() as u64;
    }
    let (kind, aux) = if replica.stamp < header.block.generation_stamp {
        (
            FrameKind::Abort,
            encode(
                &Fault::new(FaultClass::StaleReplica, "too old"),
                sender.version(),
            ),
        )
    } else {
        (FrameKind::Finish, Bytes::new())
    };
    if sender.send(kind, 0, offset, aux, &mut []).await.is_ok() {
        sender.finish();
    }
}
