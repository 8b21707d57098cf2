//! Serves READ_BLOCK.

use crate::client::{Client, ClientError, Input};
use crate::parts::Parts;
use crate::status::status_of;
use bytes::{Buf, Bytes, BytesMut};
use hadal_datanode::BlockRead;
use hadal_env::{Sockets, TcpStream, WatchedDisk, within};
use hadal_hadoop::transfer::{
    BlockOpResponseProto, ClientReadStatusProto, DataChecksum, OpReadBlockProto, PacketHeaderProto,
    ReadOpChecksumInfoProto, Status, packet_length, put_message, put_packet_head, take_message,
};
use hadal_proto::transfer::{ReadBlock, ReadPurpose};
use hadal_proto::{Fault, FaultClass};
use std::io;
use store_replica::{CachedPart, ReadPart};

/// Maximum amount of data per packet. HDFS uses 64 KiB packets, which take twice as many system
/// calls on both sides.
const PACKET_BYTES: usize = 128 << 10;
/// The most that the kernel holds for a read at full speed. This is Linux's default.
const UNSENT_BYTES: usize = 4 << 20;

/// Sends a range of a block. Returns whether the connection can be reused.
pub(crate) async fn read_block<E: Sockets>(
    client: &Client<E>,
    input: &mut Input,
    request: &OpReadBlockProto,
) -> Result<bool, ClientError> {
    let block = &request.header.base_header.block;
    let shard = &client.front_end.shard;
    shard.record(|it| it.readers.record(client.is_local()));
    let mut read = match open(client, request).await {
        Ok(read) => read,
        Err(fault) => {
            let reason = fault.message;
            let message =
                format!("opReadBlock {block} received exception java.io.IOException: {reason}");
            client
                .send_message(&client.failed(status_of(fault.class), message))
                .await?;
            return Ok(true);
        }
    };
    let mut limit = None;
    let sent = send_range(client, &mut read, request.send_checksums(), &mut limit).await;
    // Until the client responds, the data may still be in the socket's buffer.
    let lease = read.take_lease();
    let range = read.close();
    let status = match sent {
        Ok(Ok(())) => receive_status(client, input).await,
        Ok(Err(fault)) => {
            // The protocol cannot report an error at this point. The client sees the connection close
            // and reads from another node.
            client.log(format_args!("could not read {block}: {}", fault.message));
            return Ok(false);
        }
        Err(error) => Err(error),
    };
    drop(lease);
    if limit.is_some() {
        client.stream.limit_unsent(UNSENT_BYTES);
    }
    match status {
        Ok(Some(Status::ChecksumOk | Status::Success)) => return Ok(true),
        Ok(Some(other)) => client.log(format_args!("read {block} and reported {other:?}")),
        Ok(None) | Err(_) => {}
    }
    if request.send_checksums() {
        Box::pin(shard.check_abandoned_read(&block.pool(), block.block(), range)).await;
    }
    Ok(status?.is_some())
}

/// Waits for the client's verdict on a read. Some clients disconnect without sending one.
async fn receive_status<E: Sockets>(
    client: &Client<E>,
    input: &mut Input,
) -> Result<Option<Status>, ClientError> {
    client.security.shrink();
    let timeout_ms = client.front_end.options().client_timeout_ms;
    let take = |buffer: &mut BytesMut| {
        take_message::<ClientReadStatusProto>(buffer, "ClientReadStatusProto")
    };
    Ok(input
        .next(client, timeout_ms, take)
        .await?
        .map(|it| it.status()))
}

async fn open<E: Sockets>(
    client: &Client<E>,
    request: &OpReadBlockProto,
) -> Result<BlockRead<E>, Fault> {
    let (base, offset) = (&request.header.base_header, request.offset);
    let header = ReadBlock {
        pool: base.block.pool(),
        block: base.block.block(),
        offset,
        length: request.len,
        token: base.block_token(),
        trace: None,
        purpose: ReadPurpose::Client,
    };
    let read = client.front_end.shard.read(client.host(), &header).await?;
    let visible = read.reply.visible_length;
    // HDFS treats a negative length as the replica's visible length.
    let length = if request.len.cast_signed() < 0 {
        visible
    } else {
        request.len
    };
    if offset.checked_add(length).is_none_or(|end| end > visible) {
        let message = format!(
            " Offset {offset} and length {length} don't match block {} ( blockLen {visible} )",
            base.block
        );
        return Err(Fault::new(FaultClass::InvalidArgument, message));
    }
    Ok(read)
}

/// Sends the response and all packets. The inner error reports a failure to read the replica.
/// `limit` tracks the [`BlockRead::part_max`] that has been applied to the socket.
async fn send_range<E: Sockets>(
    client: &Client<E>,
    read: &mut BlockRead<E>,
    has_checksums: bool,
    limit: &mut Option<usize>,
) -> Result<Result<(), Fault>, ClientError> {
    let (chunk, start) = (read.reply.bytes_per_checksum, read.reply.start);
    let checksum = if has_checksums {
        DataChecksum::crc32c(chunk)
    } else {
        DataChecksum::none(chunk)
    };
    let response = BlockOpResponseProto {
        read_op_checksum_info: Some(ReadOpChecksumInfoProto {
            checksum: checksum.to_proto(),
            chunk_offset: start,
        }),
        status: Status::Success.into(),
        ..BlockOpResponseProto::default()
    };
    let mut packets = PacketBuilder {
        chunk: chunk as usize,
        has_checksums,
        position: start,
        number: 0,
    };
    // Gather the output so that a small read takes only one system call.
    let mut out = Parts::default();
    let mut first = BytesMut::new();
    put_message(&mut first, &response);
    out.push(first.freeze());
    if client.security.protected().is_some() {
        read.forgo_cached_parts();
    }
    let is_wrapped = client.security.is_wrapped();
    if is_wrapped {
        client.send(&mut out).await?;
    }
    if read.reply.end.saturating_sub(start) > UNSENT_BYTES as u64 {
        client.stream.limit_unsent(UNSENT_BYTES);
    }
    while !read.is_finished() {
        if *limit != read.part_max() {
            *limit = read.part_max();
            client.stream.limit_unsent(limit.unwrap_or(UNSENT_BYTES));
            client.security.shrink();
        }
        match read.next_cached().await {
            Ok(Some(part)) => {
                client.send(&mut out).await?;
                send_cached(client, &mut packets, &part).await?;
                continue;
            }
            Ok(None) => {}
            Err(fault) => return Ok(Err(fault)),
        }
        match read.next().await {
            Ok(Some(part)) => packets.add(&part, &mut out),
            Ok(None) => break,
            Err(fault) => return Ok(Err(fault)),
        }
        if is_wrapped {
            Box::pin(send_wrapped(client, read, &mut out)).await?;
        } else if !read.is_finished() {
            send_parts(client, read, &mut out).await?;
        }
    }
    // An empty packet marks the end of the data.
    out.push(packets.head(0, &[]));
    send_parts(client, read, &mut out).await.map(Ok)
}

/// Sends data held in the shard's disk buffers, without letting a slow client tie up those buffers.
async fn send_parts<E: Sockets>(
    client: &Client<E>,
    read: &mut BlockRead<E>,
    out: &mut Parts,
) -> Result<(), ClientError> {
    if let Some(sent) = within(
        client.env(),
        BlockRead::<E>::STALL_MS,
        client.send(&mut *out),
    )
    .await
    {
        return sent;
    }
    let rest = out.copy_to_bytes(out.remaining());
    Box::pin(read.stalled(client.send(rest))).await
}

/// Sends each packet in `out` as its own wrapped message.
async fn send_wrapped<E: Sockets>(
    client: &Client<E>,
    read: &mut BlockRead<E>,
    out: &mut Parts,
) -> Result<(), ClientError> {
    // Wrapping needs contiguous bytes anyway, and the copy releases the disk buffer.
    let mut packets = out.copy_to_bytes(out.remaining());
    while let Some(length) = packet_length(&packets)? {
        out.push(packets.split_to(length));
        send_parts(client, read, out).await?;
        // Triple DES takes milliseconds per packet.
        client.env().yield_now().await;
    }
    Ok(())
}

async fn send_cached<E: Sockets>(
    client: &Client<E>,
    packets: &mut PacketBuilder,
    part: &CachedPart<WatchedDisk<E::Disk>>,
) -> io::Result<()> {
    let (env, timeout_ms) = (client.env(), client.front_end.options().client_timeout_ms);
    assert!(
        client.security.protected().is_none(),
        "sending from the page cache would bypass the connection's protection"
    );
    debug_assert_eq!(packets.position, part.range.start);
    let checksums = part.checksums.chunks(packets.chunks_per_packet());
    let batch = checksums.map(|checksums| {
        let (start, length) = (packets.position, checksums.len() * packets.chunk);
        let head = packets.head(length, checksums);
        (head, start..start + length as u64)
    });
    let sending = env.send_file(&client.stream, part.file.get_ref(), batch.collect());
    tokio::select! {
        biased;
        sent = within(env, timeout_ms, sending) => sent.ok_or(io::ErrorKind::TimedOut)?,
        () = part.file.reads_hang() => Err(io::Error::other("the replica's volume is hung")),
    }
}

/// Builds the packets for one read.
struct PacketBuilder {
    chunk: usize,
    has_checksums: bool,
    position: u64,
    number: i64,
}

impl PacketBuilder {
    fn header(&mut self, length: usize) -> PacketHeaderProto {
        let header = PacketHeaderProto {
            offset_in_block: i64::try_from(self.position).unwrap_or(i64::MAX),
            seqno: self.number,
            last_packet_in_block: length == 0,
            data_len: i32::try_from(length).expect("the packet length fits in an i32"),
            sync_block: None,
        };
        self.number += 1;
        self.position += length as u64;
        header
    }

    fn chunks_per_packet(&self) -> usize {
        (PACKET_BYTES / self.chunk).max(1)
    }

    /// Encodes everything that precedes the data in the next packet, which carries `length` bytes.
    fn head(&mut self, length: usize, checksums: &[u32]) -> Bytes {
        let checksums = if self.has_checksums { checksums } else { &[] };
        let checksums: Vec<u8> = checksums.iter().flat_map(|crc| crc.to_be_bytes()).collect();
        let mut head = BytesMut::new();
        put_packet_head(&mut head, &self.header(length), &checksums);
        head.freeze()
    }

    /// Appends the packets for `part` to `out` without copying the data.
    fn add(&mut self, part: &ReadPart, out: &mut Parts) {
        debug_assert_eq!(self.position, part.offset);
        let (mut data, checksums) = (part.data.clone(), part.crcs().collect::<Vec<_>>());
        for checksums in checksums.chunks(self.chunks_per_packet()) {
            let length = data.remaining().min(checksums.len() * self.chunk);
            out.push(self.head(length, checksums));
            out.push(data.split_to(length));
        }
    }
}
