//! A client's TCP connection, which speaks Hadoop RPC or DataTransferProtocol one message at a
//! time.

use super::settings::SOCKET_TIMEOUT_MS;
use crate::env::SimEnv;
use crate::network::SimStream;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use hadal_env::{TcpStream, within, write_all};
use hadal_hadoop::hdfs::{DatanodeInfoProto, LocatedBlockProto};
use hadal_hadoop::rpc::{RpcResponseHeaderProto, frame_length, request};
use hadal_hadoop::transfer::sasl::Channel;
use hadal_hadoop::transfer::{
    BaseHeaderProto, BlockConstructionStage, BlockOpResponseProto, ClientOperationHeaderProto,
    ClientReadStatusProto, DataChecksum, HEARTBEAT, OpReadBlockProto, OpWriteBlockProto, Operation,
    PacketHeaderProto, PipelineAckProto, Status, put_operation, put_packet_head, take_message,
    take_packet,
};
use prost::Message;
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;

/// The Java client's default checksum.
pub const JAVA_CHECKSUM: DataChecksum = DataChecksum::crc32c(512);

/// An error from a Hadoop client operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A call threw an exception.
    #[error("{class}: {message}")]
    Remote {
        /// The exception's Java class name.
        class: String,
        /// The exception's message.
        message: String,
    },
    /// A DataNode rejected an operation.
    #[error("{0:?}")]
    Refused(Box<BlockOpResponseProto>),
}

/// A connection to a NameNode or DataNode. Its methods panic if the server violates the protocol.
pub struct Connection {
    env: SimEnv,
    stream: SimStream,
    buffer: BytesMut,
    channel: RefCell<Option<Channel>>,
    socket_timeout_ms: u64,
    read_timeout_ms: u64,
    /// The last txid that the client claims to have seen, which is sent with each call.
    pub state_id: Option<i64>,
}

/// Builds the header for a block operation, including the token that the NameNode issued.
#[must_use]
pub fn header_of(block: &LocatedBlockProto) -> ClientOperationHeaderProto {
    ClientOperationHeaderProto {
        base_header: BaseHeaderProto {
            block: block.b.clone(),
            token: Some(block.block_token.clone()),
        },
        client_name: "DFSClient_simulated".into(),
    }
}

/// Builds the request that sets up a pipeline through a new block's locations.
#[must_use]
pub fn write_request(block: &LocatedBlockProto, checksum: DataChecksum) -> OpWriteBlockProto {
    OpWriteBlockProto {
        header: header_of(block),
        targets: block.locs[1..].to_vec(),
        stage: BlockConstructionStage::PipelineSetupCreate.into(),
        pipeline_size: block.locs.len() as u32,
        requested_checksum: checksum.to_proto(),
        target_storage_ids: block.storage_ids[1..].to_vec(),
        ..OpWriteBlockProto::default()
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "every method fails when the connection does, as described by `Error`"
)]
impl Connection {
    /// Opens a connection without sending anything.
    pub async fn open(env: &SimEnv, address: SocketAddr) -> io::Result<Self> {
        let stream = env.connect_tcp(address).await?;
        Ok(Self {
            env: env.clone(),
            stream,
            buffer: BytesMut::new(),
            channel: RefCell::default(),
            socket_timeout_ms: SOCKET_TIMEOUT_MS,
            read_timeout_ms: SOCKET_TIMEOUT_MS,
            state_id: None,
        })
    }

    /// Connects to a DataNode's data port.
    pub async fn to_datanode(env: &SimEnv, node: &DatanodeInfoProto) -> io::Result<Self> {
        let host = node
            .id
            .ip_addr
            .parse()
            .expect("the DataNode should have a valid IP address");
        Self::open(env, SocketAddr::new(host, node.id.xfer_port as u16)).await
    }

    pub(super) fn set_socket_timeout(&mut self, ms: u64) {
        (self.socket_timeout_ms, self.read_timeout_ms) = (ms, ms);
    }

    /// Extends the read timeout by 5 s per node, as the Java client does for a pipeline.
    pub fn set_pipeline_length(&mut self, nodes: usize) {
        self.read_timeout_ms = self.socket_timeout_ms + 5_000 * nodes as u64;
    }

    /// Reads the next ack, skipping successful heartbeats. The Java client's timeout also runs
    /// while it is idle, but its own heartbeats limit the loss to half a socket timeout. This
    /// method assumes that worst case.
    pub async fn ack(&mut self) -> io::Result<PipelineAckProto> {
        let (env, timeout_ms) = (
            self.env.clone(),
            self.read_timeout_ms - self.socket_timeout_ms / 2,
        );
        loop {
            let ack = within(&env, timeout_ms, self.message()).await;
            let ack: PipelineAckProto = ack.ok_or(io::ErrorKind::TimedOut)??;
            if ack != PipelineAckProto::new(HEARTBEAT, ack.reply.len()) {
                return Ok(ack);
            }
        }
    }

    /// Replaces the protection that a data transfer handshake negotiated, and returns the old one.
    pub fn set_channel(&self, channel: Option<Channel>) -> Option<Channel> {
        self.channel.replace(channel)
    }

    /// Sends bytes, through the channel if there is one.
    pub async fn send(&self, mut bytes: &[u8]) -> io::Result<()> {
        let mut sealed = BytesMut::new();
        if let Some(channel) = &mut *self.channel.borrow_mut() {
            channel
                .seal(&mut bytes, &mut sealed)
                .map_err(io::Error::other)?;
        }
        let bytes = if sealed.is_empty() {
            bytes
        } else {
            &sealed[..]
        };
        write_all(&self.env, &self.stream, bytes, SOCKET_TIMEOUT_MS).await
    }

    /// Reads until `take` returns a value.
    async fn next<T>(&mut self, take: impl Fn(&mut BytesMut) -> Option<T>) -> io::Result<T> {
        loop {
            if let Some(found) = take(&mut self.buffer) {
                return Ok(found);
            }
            self.buffer.reserve(16 << 10);
            let start = self.buffer.len();
            let read = within(
                &self.env,
                self.read_timeout_ms,
                self.stream.read(&mut self.buffer),
            )
            .await;
            if read.ok_or(io::ErrorKind::TimedOut)?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if let Some(channel) = self.channel.get_mut() {
                channel
                    .open(&mut self.buffer, start)
                    .map_err(io::Error::other)?;
            }
        }
    }

    /// Reads until the connection closes and returns the remaining bytes. The only possible error
    /// is a timeout, which means that the server kept the connection open.
    pub async fn read_to_end(&mut self) -> io::Result<Bytes> {
        match self.next(|_| None::<()>).await {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
            _ => Ok(self.buffer.split().freeze()),
        }
    }

    /// Performs the Hadoop RPC handshake as `user`.
    pub async fn greet(&self, user: &str) -> io::Result<()> {
        self.send(request::SIMPLE_PREAMBLE).await?;
        self.send(&request::context_frame(0, Some(user), None))
            .await
    }

    /// Sends a call. `id` consists of the client's process ID and the call number within that
    /// process.
    pub async fn send_call(
        &self,
        id: (u128, i32),
        protocol: &str,
        method: &str,
        request: &impl Message,
    ) -> io::Result<()> {
        let mut header = request::header(id.0, id.1);
        header.state_id = self.state_id;
        let body = request::call_body(protocol, method, request);
        self.send(&request::frame(&header, &body)).await
    }

    /// Reads the next response frame and strips its length prefix.
    pub async fn response_frame(&mut self) -> io::Result<Bytes> {
        self.next(|buffer| {
            let length = frame_length(buffer)
                .expect("the server should send a valid frame")
                .filter(|length| *length <= buffer.len())?;
            Some(buffer.split_to(length).freeze().slice(4..))
        })
        .await
    }

    /// Reads the next RPC response and returns its result.
    pub async fn response<R: Message + Default>(&mut self) -> Result<R, Error> {
        let mut frame = self.response_frame().await?;
        let header = RpcResponseHeaderProto::decode_length_delimited(&mut frame)
            .expect("the server should send a valid response header");
        match header.exception_class_name {
            Some(class) => Err(Error::Remote {
                class,
                message: header.error_msg.unwrap_or_default(),
            }),
            None => {
                Ok(R::decode_length_delimited(frame)
                    .expect("the server should send a valid response"))
            }
        }
    }

    /// Reads the next DataTransferProtocol message.
    pub async fn message<M: Message + Default>(&mut self) -> io::Result<M> {
        self.next(|buffer| {
            let before = buffer.len();
            let message = take_message(buffer, "response").expect("the server should send a valid message")?;
            assert!(
                before - buffer.len() >= 5,
                "a message must be at least 5 bytes long, because the Go client always reads 5 bytes first"
            );
            Some(message)
        })
        .await
    }

    /// Sends an operation without waiting for the response.
    pub async fn send_operation(&self, operation: &Operation) -> io::Result<()> {
        let mut out = BytesMut::new();
        put_operation(&mut out, operation);
        self.send(&out).await
    }

    /// Sends an operation and returns the response if it indicates success.
    pub async fn request(&mut self, operation: &Operation) -> Result<BlockOpResponseProto, Error> {
        self.send_operation(operation).await?;
        let response: BlockOpResponseProto = self.message().await?;
        match response.status() {
            Status::Success => Ok(response),
            _ => Err(Error::Refused(Box::new(response))),
        }
    }

    /// Sends a packet. The data length in the header is set to the length of `data`.
    pub async fn send_packet(
        &self,
        mut header: PacketHeaderProto,
        checksums: &[u8],
        data: &[u8],
    ) -> io::Result<()> {
        header.data_len = data.len() as i32;
        let mut out = BytesMut::new();
        put_packet_head(&mut out, &header, checksums);
        out.put_slice(data);
        self.send(&out).await
    }

    /// Reads a range of a block. Fails if the data does not match its checksums.
    pub async fn read(
        &mut self,
        block: &LocatedBlockProto,
        range: Range<u64>,
    ) -> Result<Bytes, Error> {
        let (offset, len) = (range.start, range.end - range.start);
        let request = OpReadBlockProto {
            header: header_of(block),
            offset,
            len,
            send_checksums: None,
        };
        let response = self
            .request(&Operation::ReadBlock(Box::new(request)))
            .await?;
        let info = response
            .read_op_checksum_info
            .expect("the response has checksum info");
        let checksum = DataChecksum::parse(&info.checksum).expect("a known checksum type");
        assert!(
            (info.chunk_offset..info.chunk_offset + u64::from(checksum.chunk())).contains(&offset)
        );
        let mut data = BytesMut::new();
        for seqno in 0.. {
            let packet = self
                .next(|buffer| take_packet(buffer).expect("the server should send a valid packet"))
                .await?;
            assert_eq!(
                (packet.header.seqno, packet.offset()),
                (seqno, info.chunk_offset + data.len() as u64)
            );
            if checksum.verify(&packet.data, &packet.checksums).is_err() {
                return Err(io::Error::from(io::ErrorKind::InvalidData).into());
            }
            data.extend_from_slice(&packet.data);
            if packet.header.last_packet_in_block {
                break;
            }
        }
        let status = ClientReadStatusProto {
            status: Status::ChecksumOk.into(),
        };
        self.send(&status.encode_length_delimited_to_vec()).await?;
        data.advance((offset - info.chunk_offset) as usize);
        Ok(data.split_to(len as usize).freeze())
    }
}
