//! Serves READ_BLOCK.

use crate::client::{Client, ClientError};
use crate::datanode::Reading;
use crate::parts::Parts;
use crate::server::Shared;
use crate::status::status_of;
use bytes::{Buf, BufMut, BytesMut};
use hadal_hadoop::transfer::{
    BlockOpResponseProto, ClientReadStatusProto, DataChecksum, OpReadBlockProto, PacketHeaderProto,
    ReadOpChecksumInfoProto, Status, put_packet_head,
};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::ReadBlock;
use hadal_proto::{Fault, FaultClass, decode};
use hadal_types::Block;
use std::time::Duration;
use tokio::time::timeout;

/// The most data in one packet, as in HDFS.
const PACKET_BYTES: usize = 64 << 10;

/// A range of a replica. Its ends are those of chunks, or the end of the replica.
struct Opened<'a> {
    reading: Reading<'a>,
    bytes_per_checksum: u32,
    start: u64,
}

/// Sends a range of a block. Returns whether the connection can be used again.
pub(crate) async fn read_block(
    client: &mut Client<'_>,
    shared: &Shared,
    asked: &OpReadBlockProto,
) -> Result<bool, ClientError> {
    let patience = Duration::from_millis(shared.options.stream_timeout_ms);
    let opened = timeout(
        patience,
        open_stream(shared, asked, asked.offset, asked.len),
    )
    .await;
    let opened = opened.unwrap_or_else(|_| {
        let message = format!("the DataNode did not answer within {patience:?}");
        Err(Fault::new(FaultClass::Retry, message))
    });
    let mut opened = match opened {
        Ok(opened) => opened,
        Err(fault) => {
            let (block, reason) = (&asked.header.base_header.block, fault.message);
            let message =
                format!("opReadBlock {block} received exception java.io.IOException: {reason}");
            let response = client.failed(status_of(fault.class), message);
            client.output.message(&response).await?;
            return Ok(true);
        }
    };
    let block = asked.header.base_header.block.block();
    let chunk = opened.bytes_per_checksum;
    let checksum = if asked.send_checksums() {
        DataChecksum::crc32c(chunk)
    } else {
        DataChecksum::none(chunk)
    };
    let response = BlockOpResponseProto {
        read_op_checksum_info: Some(ReadOpChecksumInfoProto {
            checksum: checksum.to_proto(),
            chunk_offset: opened.start,
        }),
        status: Status::Success.into(),
        ..BlockOpResponseProto::default()
    };
    client.output.message(&response).await?;
    let mut packets = Packets {
        chunk: chunk as usize,
        has_checksums: checksum.is_crc32c(),
        position: opened.start,
        number: 0,
    };
    if let Err(reason) = from_stream(client, &mut opened.reading, &mut packets, patience).await? {
        // The protocol has no message for an error at this point. The client sees the connection end, and reads from
        // another node.
        client.log(format_args!("could not read {block}: {reason}"));
        return Ok(false);
    }
    drop(opened);
    client.output.send(packets.last()).await?;
    read_status(client, shared, block).await
}

/// Takes what the client says of the bytes. Returns whether the connection can be used again.
async fn read_status(
    client: &mut Client<'_>,
    shared: &Shared,
    block: Block,
) -> Result<bool, ClientError> {
    let patience = Duration::from_millis(shared.options.client_timeout_ms);
    let verdict = client
        .input
        .message::<ClientReadStatusProto>("ClientReadStatusProto", patience);
    match verdict.await? {
        // Some clients disconnect without sending their status.
        None => Ok(false),
        Some(verdict) => {
            if !matches!(verdict.status(), Status::ChecksumOk | Status::Success) {
                let status = verdict.status();
                client.log(format_args!("read {block}, and says {status:?}"));
            }
            Ok(true)
        }
    }
}

/// Sends packets until the DataNode ends the stream. The inner error says why it ended early.
async fn from_stream(
    client: &mut Client<'_>,
    reading: &mut Reading<'_>,
    packets: &mut Packets,
    patience: Duration,
) -> Result<Result<(), String>, ClientError> {
    loop {
        let reason = match timeout(patience, reading.frames.next()).await {
            Ok(Ok(Some(frame))) => match frame.head.kind {
                FrameKind::Data if frame.head.offset == packets.position => {
                    let data = Parts::from(frame.payload);
                    if frame.aux.len() == data.remaining().div_ceil(packets.chunk) * 4 {
                        let sums = frame.aux.chunks_exact(4);
                        let sums =
                            sums.map(|sum| u32::from_le_bytes(sum.try_into().expect("four bytes")));
                        client.output.send(packets.of(data, sums)).await?;
                        continue;
                    }
                    "checksums are missing".into()
                }
                FrameKind::KeepAlive => continue,
                FrameKind::Finish => return Ok(Ok(())),
                FrameKind::Abort => match decode::<Fault>(frame.aux, reading.frames.version()) {
                    Ok(fault) => fault.message,
                    Err(error) => error.to_string(),
                },
                kind => format!("a frame {kind:?} out of order"),
            },
            Ok(Ok(None)) => "the stream ended early".into(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no data for {patience:?}"),
        };
        return Ok(Err(reason));
    }
}

/// HDFS takes a negative length for the visible length of the replica.
fn is_whole_block(length: u64) -> bool {
    i64::try_from(length).is_err()
}

async fn open_stream<'a>(
    shared: &'a Shared,
    asked: &OpReadBlockProto,
    offset: u64,
    length: u64,
) -> Result<Opened<'a>, Fault> {
    let base = &asked.header.base_header;
    let block = base.block.block();
    let header = ReadBlock {
        pool: base.block.pool(),
        block,
        offset,
        length,
        token: base.block_token(),
    };
    let reading = shared.datanode.read(&header).await?;
    let reply = &reading.reply;
    let visible = reply.visible_length;
    let length = if is_whole_block(length) {
        visible
    } else {
        length
    };
    if offset.checked_add(length).is_none_or(|end| end > visible) {
        let message = format!(
            " Offset {offset} and length {length} don't match block {} ( blockLen {visible} )",
            base.block
        );
        return Err(Fault::new(FaultClass::InvalidArgument, message));
    }
    Ok(Opened {
        bytes_per_checksum: reply.bytes_per_checksum,
        start: reply.start,
        reading,
    })
}

/// Makes packets.
struct Packets {
    chunk: usize,
    has_checksums: bool,
    position: u64,
    number: i64,
}

impl Packets {
    fn header(&mut self, length: usize) -> PacketHeaderProto {
        let header = PacketHeaderProto {
            offset_in_block: i64::try_from(self.position).unwrap_or(i64::MAX),
            seqno: self.number,
            last_packet_in_block: length == 0,
            data_len: i32::try_from(length).expect("packets are small"),
            sync_block: None,
        };
        self.number += 1;
        self.position += length as u64;
        header
    }

    /// The packets with these chunks. There is a checksum for each.
    fn of(&mut self, mut data: Parts, mut sums: impl Iterator<Item = u32>) -> Parts {
        let most = (PACKET_BYTES / self.chunk).max(1) * self.chunk;
        let mut out = Parts::default();
        while data.has_remaining() {
            let length = data.remaining().min(most);
            let count = length.div_ceil(self.chunk);
            let mut checksums = BytesMut::new();
            if self.has_checksums {
                checksums.reserve(count * 4);
                sums.by_ref()
                    .take(count)
                    .for_each(|sum| checksums.put_u32(sum));
            }
            let mut head = BytesMut::new();
            put_packet_head(&mut head, &self.header(length), &checksums);
            out.push(head.freeze());
            out.append(data.split_to(length));
        }
        out
    }

    /// The empty packet that ends the data.
    fn last(&mut self) -> BytesMut {
        let mut out = BytesMut::new();
        put_packet_head(&mut out, &self.header(0), &[]);
        out
    }
}
