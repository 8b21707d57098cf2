//! A client that behaves like Java's.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hadal_hadoop::client_datanode::{
    GetReplicaVisibleLengthRequestProto, GetReplicaVisibleLengthResponseProto, PROTOCOL,
};
use hadal_hadoop::hdfs::{DatanodeIdProto, DatanodeInfoProto, ExtendedBlockProto};
use hadal_hadoop::rpc::{
    IpcConnectionContextProto, RequestHeaderProto, RpcRequestHeaderProto, RpcResponseHeaderProto,
    UserInformationProto,
};
use hadal_hadoop::transfer::{
    BaseHeaderProto, BlockConstructionStage, BlockOpResponseProto, ClientOperationHeaderProto,
    DataChecksum, OpReadBlockProto, OpWriteBlockProto, Operation, Packet, PacketHeaderProto,
    PipelineAckProto, Status, put_message, put_operation, put_packet_head, take_message,
    take_packet,
};
use prost::Message;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) struct Java {
    stream: TcpStream,
    buffer: BytesMut,
}

pub(crate) fn bytes(range: std::ops::Range<u64>) -> Bytes {
    range.map(|n| (n * 31 % 251) as u8).collect()
}

pub(crate) fn base(id: u64, stamp: u64, length: u64) -> BaseHeaderProto {
    BaseHeaderProto {
        block: ExtendedBlockProto {
            pool_id: "BP-1".into(),
            block_id: id,
            generation_stamp: stamp,
            num_bytes: Some(length),
        },
        token: None,
    }
}

pub(crate) fn header(id: u64, stamp: u64, length: u64) -> ClientOperationHeaderProto {
    ClientOperationHeaderProto {
        base_header: base(id, stamp, length),
        client_name: "DFSClient_NONMAPREDUCE_1_1".into(),
    }
}

pub(crate) fn target(address: SocketAddr) -> DatanodeInfoProto {
    DatanodeInfoProto {
        id: DatanodeIdProto {
            ip_addr: address.ip().to_string(),
            datanode_uuid: format!("dn-{:032x}", 7),
            xfer_port: address.port().into(),
            ..DatanodeIdProto::default()
        },
        ..DatanodeInfoProto::default()
    }
}

pub(crate) fn create(id: u64, checksum: DataChecksum) -> OpWriteBlockProto {
    OpWriteBlockProto {
        header: header(id, 1001, 128 << 20),
        stage: BlockConstructionStage::PipelineSetupCreate.into(),
        pipeline_size: 1,
        requested_checksum: checksum.to_proto(),
        ..OpWriteBlockProto::default()
    }
}

impl Java {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        Self {
            stream,
            buffer: BytesMut::new(),
        }
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    async fn more(&mut self) {
        let count = self.stream.read_buf(&mut self.buffer).await.unwrap();
        assert!(count > 0, "the server closed the connection");
    }

    /// Whether the server ends the connection without sending anything more.
    pub(crate) async fn is_ended(&mut self) -> bool {
        // A reset counts as well.
        self.buffer.is_empty() && self.stream.read_buf(&mut self.buffer).await.unwrap_or(0) == 0
    }

    pub(crate) async fn receive<M: Message + Default>(&mut self) -> M {
        loop {
            let before = self.buffer.len();
            if let Some(message) = take_message(&mut self.buffer, "answer").unwrap() {
                assert!(
                    before - self.buffer.len() >= 5,
                    "the Go client reads 5 bytes at first"
                );
                return message;
            }
            self.more().await;
        }
    }

    pub(crate) async fn ask(&mut self, operation: &Operation) -> BlockOpResponseProto {
        let mut out = BytesMut::new();
        put_operation(&mut out, operation);
        self.send(&out).await;
        self.receive().await
    }

    pub(crate) async fn begin(&mut self, asked: OpWriteBlockProto) {
        let response = self.ask(&Operation::WriteBlock(Box::new(asked))).await;
        assert_eq!(response.status(), Status::Success, "{response:?}");
    }

    /// Sends a range of bytes as one packet.
    pub(crate) async fn packet(
        &mut self,
        seqno: i64,
        range: std::ops::Range<u64>,
        checksum: DataChecksum,
    ) {
        let data = bytes(range.clone());
        let header = PacketHeaderProto {
            offset_in_block: range.start as i64,
            seqno,
            last_packet_in_block: data.is_empty() && seqno >= 0,
            data_len: data.len() as i32,
            sync_block: None,
        };
        self.raw_packet(header, &checksum.compute(&data), &data)
            .await;
    }

    pub(crate) async fn raw_packet(&mut self, header: PacketHeaderProto, sums: &[u8], data: &[u8]) {
        let mut out = BytesMut::new();
        put_packet_head(&mut out, &header, sums);
        out.put_slice(data);
        self.send(&out).await;
    }

    /// Expects the acknowledgement of this packet next.
    pub(crate) async fn acked(&mut self, seqno: i64, nodes: usize) {
        let ack: PipelineAckProto = self.receive().await;
        assert_eq!(ack, PipelineAckProto::new(seqno, nodes));
    }

    /// Reads a range. Returns the requested bytes, and how many extra ones came before and after them.
    pub(crate) async fn read(
        &mut self,
        id: u64,
        range: std::ops::Range<u64>,
    ) -> Result<Bytes, BlockOpResponseProto> {
        let asked = OpReadBlockProto {
            header: header(id, 1001, range.end),
            offset: range.start,
            len: range.end - range.start,
            send_checksums: None,
        };
        let response = self.ask(&Operation::ReadBlock(Box::new(asked))).await;
        if response.status() != Status::Success {
            return Err(response);
        }
        let info = response.read_op_checksum_info.unwrap();
        let checksum = DataChecksum::parse(&info.checksum).unwrap();
        assert!(
            info.chunk_offset <= range.start
                && range.start < info.chunk_offset + u64::from(checksum.chunk())
        );
        let mut data = BytesMut::new();
        for number in 0.. {
            let packet = self.next_packet().await;
            assert_eq!(packet.header.seqno, number);
            assert_eq!(packet.offset(), info.chunk_offset + data.len() as u64);
            assert_eq!(checksum.verify(&packet.data, &packet.checksums), Ok(()));
            data.extend_from_slice(&packet.data);
            if packet.header.last_packet_in_block {
                assert!(packet.data.is_empty());
                break;
            }
        }
        let mut verdict = BytesMut::new();
        put_message(
            &mut verdict,
            &hadal_hadoop::transfer::ClientReadStatusProto {
                status: Status::ChecksumOk.into(),
            },
        );
        self.send(&verdict).await;
        let skip = (range.start - info.chunk_offset) as usize;
        Ok(data
            .freeze()
            .slice(skip..skip + (range.end - range.start) as usize))
    }

    /// Connects with Hadoop RPC, as this user.
    pub(crate) async fn connect_as(address: SocketAddr, user: &str) -> Self {
        let mut client = Self::connect(address).await;
        client.send(b"hrpc\x09\0\0").await;
        let context = IpcConnectionContextProto {
            user_info: Some(UserInformationProto {
                effective_user: Some(user.into()),
                real_user: None,
            }),
            ..IpcConnectionContextProto::default()
        };
        client
            .frame(-3, &context.encode_length_delimited_to_vec())
            .await;
        client
    }

    async fn frame(&mut self, call_id: i32, body: &[u8]) {
        let header = RpcRequestHeaderProto {
            rpc_kind: Some(2),
            rpc_op: Some(0),
            call_id,
            client_id: Bytes::from_static(&[7; 16]),
            ..RpcRequestHeaderProto::default()
        };
        let header = header.encode_length_delimited_to_vec();
        let mut out = BytesMut::new();
        out.put_u32((header.len() + body.len()) as u32);
        out.put_slice(&header);
        out.put_slice(body);
        self.send(&out).await;
    }

    pub(crate) async fn visible_length(&mut self, id: u64, recorded: u64) -> Result<u64, String> {
        let block = base(id, 1001, recorded).block;
        let request = GetReplicaVisibleLengthRequestProto { block };
        let response: GetReplicaVisibleLengthResponseProto =
            self.call("getReplicaVisibleLength", &request).await?;
        Ok(response.length)
    }

    /// Calls a method of ClientDatanodeProtocol. The error is the class of the exception.
    pub(crate) async fn call<M: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<M, String> {
        let method = RequestHeaderProto {
            method_name: method.into(),
            declaring_class_protocol_name: PROTOCOL.into(),
            client_protocol_version: 1,
        };
        let mut body = BytesMut::new();
        put_message(&mut body, &method);
        put_message(&mut body, request);
        self.frame(5, &body).await;
        while self.buffer.len() < 4 {
            self.more().await;
        }
        let length = self.buffer.get_u32() as usize;
        while self.buffer.len() < length {
            self.more().await;
        }
        let mut answer = self.buffer.split_to(length).freeze();
        let header = RpcResponseHeaderProto::decode_length_delimited(&mut answer).unwrap();
        assert_eq!(header.call_id, 5);
        match header.exception_class_name {
            Some(class) => Err(class),
            None => Ok(M::decode_length_delimited(&mut answer).unwrap()),
        }
    }

    async fn next_packet(&mut self) -> Packet {
        loop {
            if let Some(packet) = take_packet(&mut self.buffer).unwrap() {
                return packet;
            }
            self.more().await;
        }
    }
}
