//! Hadoop's clients write and read, on a DataNode that runs inside the test.

mod java;
mod node;

use bytes::BytesMut;
use hadal_hadoop::client::EmptyProto;
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::{ChecksumTypeProto, TokenProto};
use hadal_hadoop::transfer::{
    BaseHeaderProto, BlockChecksumOptionsProto, BlockChecksumTypeProto, BlockConstructionStage,
    ChecksumProto, ClientOperationHeaderProto, DataChecksum, OpBlockChecksumProto,
    OpBlockChecksumResponseProto, OpReadBlockProto, OpTransferBlockProto, OpWriteBlockProto,
    Operation, PacketHeaderProto, PipelineAckProto, ShortCircuitRefusalProto, Status,
    put_operation,
};
use hadal_proto::client::BlockToken;
use hadal_proto::transfer::WriteStage;
use hadal_proto::{FaultClass, admin};
use hadal_types::{BlockId, GenerationStamp};
use java::{Java, base, bytes, create, header, target};
use node::{Node, Replica, authority};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

const JAVA: DataChecksum = DataChecksum::crc32c(512);

fn go() -> DataChecksum {
    DataChecksum::parse(&ChecksumProto {
        r#type: ChecksumTypeProto::ChecksumCrc32.into(),
        bytes_per_checksum: 512,
    })
    .unwrap()
}

/// Writes `length` bytes in packets of Java's size.
async fn write_all(client: &mut Java, length: u64, checksum: DataChecksum) {
    let (mut at, mut number) = (0, 0);
    while at < length {
        let end = (at + 64_512).min(length);
        client.packet(number, at..end, checksum).await;
        (at, number) = (end, number + 1);
    }
    client.packet(number, length..length, checksum).await;
    for expected in 0..=number {
        client.acked(expected, 1).await;
    }
}

#[tokio::test]
async fn blocks_are_written_and_read_with_either_checksum() {
    let node = Node::start(&authority(), "dn1").await;
    for (id, length, checksum) in [
        (1, 0, JAVA),
        (2, 1, go()),
        (3, 700_001, JAVA),
        (4, 3 << 20, go()),
    ] {
        let mut writer = Java::connect(node.tcp).await;
        writer.begin(create(id, checksum)).await;
        write_all(&mut writer, length, checksum).await;
        let replica = node.replica(id);
        assert!(replica.is_finalized && replica.chunk == 512);
        // It is needed for the checksum of the file.
        let written = node
            .state()
            .pipelines
            .last()
            .map(|header| header.writer_crc);
        assert_eq!(written, Some(Some(checksum.writer_crc())));
        assert_eq!(replica.data, bytes(0..length));
        // One connection can serve several reads.
        let mut reader = Java::connect(node.tcp).await;
        for range in [
            0..length,
            length / 3..length,
            length / 3..(length / 2 + 1).min(length),
        ] {
            assert_eq!(reader.read(id, range.clone()).await.unwrap(), bytes(range));
        }
        let refused = reader.read(id, length..length + 1).await.unwrap_err();
        assert_eq!(refused.status(), Status::Error);
        assert_eq!(
            reader.read(99, 0..1).await.unwrap_err().status(),
            Status::Error
        );
    }
}

#[tokio::test]
async fn every_chunk_size_and_checksum_type_is_accepted() {
    use ChecksumTypeProto::{ChecksumCrc32, ChecksumCrc32c, ChecksumNull};
    let node = Node::start(&authority(), "dn1").await;
    let mut id = 0;
    for kind in [ChecksumCrc32, ChecksumCrc32c, ChecksumNull] {
        for chunk in [1, 10, 100, 1000, 4096, 100_000] {
            let wanted = ChecksumProto {
                r#type: kind.into(),
                bytes_per_checksum: chunk,
            };
            let checksum = DataChecksum::parse(&wanted).unwrap();
            id += 1;
            let mut client = Java::connect(node.tcp).await;
            client.begin(create(id, checksum)).await;
            // After each hflush, Java starts again with the incomplete chunk.
            let mut length = 0;
            for (number, end) in (0..).zip([7, 1234, 1235, 100_001]) {
                let start = length - length % u64::from(chunk);
                client.packet(number, start..end, checksum).await;
                client.acked(number, 1).await;
                length = end;
            }
            assert_eq!(client_read(&node, id, length).await, bytes(0..length));
            let recorded = node.state().pipelines.last().unwrap().writer_crc;
            assert_eq!(recorded, Some(checksum.writer_crc()));
            assert_eq!(node.replica(id).chunk % 512, 0, "{wanted:?}");
        }
    }
}

async fn client_read(node: &Node, id: u64, length: u64) -> bytes::Bytes {
    let mut reader = Java::connect(node.tcp).await;
    reader.read(id, 0..length).await.unwrap()
}

#[tokio::test]
async fn what_is_acknowledged_was_flushed() {
    let node = Node::start(&authority(), "dn1").await;
    let mut client = Java::connect(node.tcp).await;
    client.begin(create(1, JAVA)).await;
    // Two hflushes. The second packet starts again with the incomplete chunk.
    client.packet(0, 0..700, JAVA).await;
    client.acked(0, 1).await;
    assert_eq!(node.replica(1).flushed, 700);
    client.packet(1, 512..1000, JAVA).await;
    client.acked(1, 1).await;
    assert_eq!((node.replica(1).flushed, node.replica(1).synced), (1000, 0));
    // A heartbeat, and an hsync without new data.
    client.packet(-1, 0..0, JAVA).await;
    client.acked(-1, 1).await;
    let sync = PacketHeaderProto {
        offset_in_block: 1000,
        seqno: 2,
        sync_block: Some(true),
        ..PacketHeaderProto::default()
    };
    client.raw_packet(sync, &[], &[]).await;
    client.acked(2, 1).await;
    assert_eq!(node.replica(1).synced, 1000);
    assert!(!node.replica(1).is_finalized);
}

#[tokio::test]
async fn append_keeps_the_chunks_of_the_block() {
    let node = Node::start(&authority(), "dn1").await;
    for (id, chunk) in [(1, 512), (2, 4096)] {
        let replica = Replica {
            data: bytes(0..5000).to_vec(),
            chunk,
            stamp: GenerationStamp(1001),
            is_finalized: true,
            ..Replica::default()
        };
        node.state().replicas.insert(BlockId(id), replica);
        let mut client = Java::connect(node.tcp).await;
        let append = OpWriteBlockProto {
            stage: BlockConstructionStage::PipelineSetupAppend.into(),
            min_bytes_rcvd: 5000,
            latest_generation_stamp: 1002,
            ..create(id, JAVA)
        };
        client.begin(append).await;
        // First the rest of the chunk in two packets, then whole chunks.
        for (number, range) in [(0, 5000..5050), (1, 5000..5120), (2, 5120..70_000)] {
            client.packet(number, range, JAVA).await;
            client.acked(number, 1).await;
        }
        client.packet(3, 70_000..70_000, JAVA).await;
        client.acked(3, 1).await;
        let replica = node.replica(id);
        assert_eq!(replica.data, bytes(0..70_000));
        assert_eq!(
            (replica.chunk, replica.stamp),
            (chunk, GenerationStamp(1002))
        );
    }
}

#[tokio::test]
async fn the_node_at_fault_is_named() {
    let ca = authority();
    let (first, second) = (Node::start(&ca, "dn1").await, Node::start(&ca, "dn2").await);
    let asked = || OpWriteBlockProto {
        targets: vec![target(second.quic)],
        pipeline_size: 2,
        ..create(1, JAVA)
    };
    // While data flows, the list of statuses ends with the failed node.
    first.state().fault = Some((60_000, 1, FaultClass::Retry));
    let mut client = Java::connect(first.tcp).await;
    client.begin(asked()).await;
    client.packet(0, 0..512, JAVA).await;
    client.acked(0, 2).await;
    client.packet(1, 512..64_512, JAVA).await;
    let ack: PipelineAckProto = client.receive().await;
    assert_eq!(ack, PipelineAckProto::failed(1, 1, Status::Error));
    assert!(client.is_ended().await);
    let pipeline = first.state().pipelines[0].clone();
    assert_eq!(
        pipeline.targets[0].name, "dn2",
        "nodes dial each other by name"
    );
    // Recovery without the failed node, from what was acknowledged.
    first.state().fault = None;
    let recovery = OpWriteBlockProto {
        stage: BlockConstructionStage::PipelineSetupStreamingRecovery.into(),
        min_bytes_rcvd: 512,
        latest_generation_stamp: 1002,
        ..create(1, JAVA)
    };
    let mut client = Java::connect(first.tcp).await;
    client.begin(recovery).await;
    client.packet(1, 512..64_512, JAVA).await;
    client.acked(1, 1).await;
    let stage = first.state().pipelines[1].stage;
    assert_eq!(
        stage,
        WriteStage::StreamingRecovery {
            old: GenerationStamp(1001),
            acked: 512
        }
    );
    // Closing failed and is repeated. No data follows the answer.
    let close = OpWriteBlockProto {
        stage: BlockConstructionStage::PipelineCloseRecovery.into(),
        min_bytes_rcvd: 64_512,
        latest_generation_stamp: 1003,
        ..create(1, JAVA)
    };
    let mut client = Java::connect(first.tcp).await;
    client.begin(close).await;
    assert!(first.replica(1).is_finalized && client.is_ended().await);
    // During set-up the node is named by its address.
    let gone = target("127.0.0.1:1".parse().unwrap());
    let broken = OpWriteBlockProto {
        targets: vec![target(second.quic), gone],
        ..create(2, JAVA)
    };
    let mut client = Java::connect(first.tcp).await;
    let response = client.ask(&Operation::WriteBlock(Box::new(broken))).await;
    assert_eq!(response.status(), Status::Error);
    assert_eq!(response.first_bad_link.as_deref(), Some("127.0.0.1:1"));
}

#[tokio::test]
async fn a_malformed_write_closes_the_connection() {
    let node = Node::start(&authority(), "dn1").await;
    let (mut negative_chunk, mut unknown_stage) = (create(1, JAVA), create(1, JAVA));
    negative_chunk.requested_checksum.bytes_per_checksum = u32::MAX;
    unknown_stage.stage = 99;
    for request in [negative_chunk, unknown_stage] {
        let mut out = BytesMut::new();
        put_operation(&mut out, &Operation::WriteBlock(Box::new(request)));
        let mut client = Java::connect(node.tcp).await;
        client.send(&out).await;
        assert!(client.is_ended().await);
    }
    assert!(node.state().pipelines.is_empty());
}

#[tokio::test]
async fn wrong_data_are_refused() {
    let node = Node::start(&authority(), "dn1").await;
    let mut client = Java::connect(node.tcp).await;
    client.begin(create(1, go())).await;
    let head = PacketHeaderProto {
        data_len: 5,
        ..PacketHeaderProto::default()
    };
    client.raw_packet(head, &[1, 2, 3, 4], b"hello").await;
    let ack: PipelineAckProto = client.receive().await;
    assert_eq!(ack.reply, [i32::from(Status::ErrorChecksum)]);
}

#[tokio::test]
async fn clients_learn_a_blocks_checksum_and_how_it_was_made() {
    let node = Node::start(&authority(), "dn1").await;
    for (kind, value) in [
        (BlockChecksumTypeProto::Md5crc, "Md5OfCrcs of 7000"),
        (BlockChecksumTypeProto::CompositeCrc, "CompositeCrc of 7000"),
    ] {
        let options = BlockChecksumOptionsProto {
            block_checksum_type: Some(kind.into()),
            stripe_length: None,
        };
        let asked = OpBlockChecksumProto {
            header: base(1, 1001, 7000),
            block_checksum_options: Some(options),
        };
        let mut client = Java::connect(node.tcp).await;
        let response = client.ask(&Operation::BlockChecksum(Box::new(asked))).await;
        let expected = OpBlockChecksumResponseProto {
            bytes_per_crc: 1024,
            crc_per_block: 20,
            block_checksum: value.into(),
            crc_type: Some(ChecksumTypeProto::ChecksumCrc32.into()),
            block_checksum_options: Some(options),
        };
        assert_eq!(response.checksum_response, Some(expected));
    }
}

/// All that a client can ask about block 1, which has 7000 bytes, and a new block. The pipelines go on to `next`.
fn operations(token: Option<&BlockToken>, next: SocketAddr) -> [(&'static str, Operation); 6] {
    let token = token.map(TokenProto::from_block_token);
    let header = |id| ClientOperationHeaderProto {
        base_header: BaseHeaderProto {
            token: token.clone(),
            ..base(id, 1001, 7000)
        },
        ..header(id, 1001, 7000)
    };
    let write = |id, stage: BlockConstructionStage| OpWriteBlockProto {
        header: header(id),
        targets: vec![target(next)],
        stage: stage.into(),
        pipeline_size: 2,
        min_bytes_rcvd: 7000,
        latest_generation_stamp: 1002,
        ..create(id, JAVA)
    };
    let read = OpReadBlockProto {
        header: header(1),
        len: 7000,
        ..OpReadBlockProto::default()
    };
    let checksum = OpBlockChecksumProto {
        header: header(1).base_header,
        block_checksum_options: None,
    };
    let transfer = OpTransferBlockProto {
        header: header(1),
        targets: vec![target(next)],
        target_storage_ids: Vec::new(),
    };
    let append = write(1, BlockConstructionStage::PipelineSetupAppend);
    let close = write(1, BlockConstructionStage::PipelineCloseRecovery);
    let create = write(2, BlockConstructionStage::PipelineSetupCreate);
    [
        ("read", Operation::ReadBlock(Box::new(read))),
        ("checksum", Operation::BlockChecksum(Box::new(checksum))),
        ("transfer", Operation::TransferBlock(Box::new(transfer))),
        ("create", Operation::WriteBlock(Box::new(create))),
        ("append", Operation::WriteBlock(Box::new(append))),
        ("close", Operation::WriteBlock(Box::new(close))),
    ]
}

/// The server has a DataNode's certificate, but lends its rights to nobody. Without a good token the DataNode does nothing, and
/// this node sends nothing to the addresses that a client names.
#[tokio::test]
async fn no_operation_succeeds_without_the_right_token() {
    let ca = authority();
    let (node, next) = (Node::start(&ca, "dn1").await, Node::start(&ca, "dn2").await);
    let mut writer = Java::connect(node.tcp).await;
    writer.begin(create(1, JAVA)).await;
    write_all(&mut writer, 7000, JAVA).await;
    let token = |text: &'static str| BlockToken { bytes: text.into() };
    node.state().token = Some(token("right"));
    let victim = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    victim.set_nonblocking(true).unwrap();
    let done = || {
        let state = node.state();
        (state.pipelines.len(), state.transfers.len())
    };
    let before = done();
    for wrong in [None, Some(&token("wrong"))] {
        for (name, operation) in operations(wrong, victim.local_addr().unwrap()) {
            let mut client = Java::connect(node.tcp).await;
            let response = client.ask(&operation).await;
            assert_eq!(response.status(), Status::ErrorAccessToken, "{name}");
        }
    }
    assert_eq!(done(), before);
    assert!(
        victim.recv_from(&mut [0]).is_err(),
        "nothing was sent there"
    );

    for (name, operation) in operations(Some(&token("right")), next.quic) {
        let mut client = Java::connect(node.tcp).await;
        let response = client.ask(&operation).await;
        assert_eq!(response.status(), Status::Success, "{name}: {response:?}");
    }
}

#[tokio::test]
async fn a_node_joins_a_pipeline() {
    let ca = authority();
    let (first, second) = (Node::start(&ca, "dn1").await, Node::start(&ca, "dn2").await);
    let asked = OpTransferBlockProto {
        header: header(1, 1001, 512),
        targets: vec![target(second.quic)],
        target_storage_ids: Vec::new(),
    };
    let mut client = Java::connect(first.tcp).await;
    let response = client.ask(&Operation::TransferBlock(Box::new(asked))).await;
    assert_eq!(response.status(), Status::Success);
    assert_eq!(first.state().transfers[0][0].address, second.quic);
}

#[tokio::test]
async fn readers_learn_how_much_of_an_open_block_there_is() {
    let node = Node::start(&authority(), "dn1").await;
    let mut writer = Java::connect(node.tcp).await;
    writer.begin(create(1, JAVA)).await;
    writer.packet(0, 0..700, JAVA).await;
    writer.acked(0, 1).await;
    // Readers cannot present their token, and state the name of the block as their user.
    node.state().token = Some(BlockToken {
        bytes: "right".into(),
    });
    let mut reader = Java::connect_as(node.tcp, "blk_1_1001").await;
    assert_eq!(reader.visible_length(1, 0).await, Ok(700));
    let missing = reader.visible_length(2, 0).await.unwrap_err();
    assert!(missing.ends_with(".ReplicaNotFoundException"), "{missing}");
    // That exception would make Java treat a block that has bytes as empty.
    let lost = reader.visible_length(2, 1).await.unwrap_err();
    assert_eq!(lost, "java.io.IOException");
}

#[tokio::test]
async fn only_superusers_command_a_datanode() {
    let node = Node::start(&authority(), "dn1").await;
    let methods = [
        "evictWriters",
        "refreshNamenodes",
        "triggerBlockReport",
        "shutdownDatanode",
    ];
    let mut ann = Java::connect_as(node.tcp, "ann").await;
    for method in methods
        .iter()
        .chain(&["getVolumeReport", "deleteBlockPool"])
    {
        let outcome = ann.call::<EmptyProto>(method, &EmptyProto {}).await;
        assert_eq!(outcome.unwrap_err(), exception::ACCESS_CONTROL, "{method}");
    }
    let mut hdfs = Java::connect_as(node.tcp, "hdfs").await;
    for method in methods {
        let outcome = hdfs.call(method, &EmptyProto {}).await;
        assert_eq!(outcome, Ok(EmptyProto {}), "{method}");
    }
    let expected = [
        admin::Request::EvictWriters,
        admin::Request::RefreshNamenodes,
        admin::Request::TriggerBlockReport,
        admin::Request::ShutdownDatanode { for_upgrade: false },
    ];
    assert_eq!(node.state().commands, expected);
    for (method, class) in [
        ("queryDiskBalancerPlan", exception::UNSUPPORTED),
        ("nothing", exception::NO_SUCH_METHOD),
    ] {
        let outcome = hdfs.call::<EmptyProto>(method, &EmptyProto {}).await;
        assert_eq!(outcome.unwrap_err(), class);
    }
}

#[tokio::test]
async fn short_circuit_reads_are_refused_so_that_clients_go_on_without() {
    let node = Node::start(&authority(), "dn1").await;
    let mut client = Java::connect(node.tcp).await;
    let response = client.ask(&Operation::RequestShortCircuitFds).await;
    assert_eq!(response.status(), Status::ErrorUnsupported);
    let mut out = BytesMut::new();
    put_operation(&mut out, &Operation::RequestShortCircuitShm);
    client.send(&out).await;
    let refusal: ShortCircuitRefusalProto = client.receive().await;
    assert_eq!(refusal.status(), Status::ErrorUnsupported);
}

#[tokio::test]
async fn silent_and_slow_clients_hold_nobody_up() {
    let node = Node::start(&authority(), "dn1").await;
    let replica = Replica {
        data: bytes(0..20 << 20).to_vec(),
        chunk: 512,
        stamp: GenerationStamp(1001),
        ..Replica::default()
    };
    node.state().replicas.insert(BlockId(1), replica);
    let mut idle = Vec::new();
    for _ in 0..8 {
        idle.push(Java::connect(node.tcp).await);
        // A client that requests everything and reads nothing.
        let mut slow = Java::connect(node.tcp).await;
        let asked = hadal_hadoop::transfer::OpReadBlockProto {
            header: header(1, 1001, 20 << 20),
            len: 20 << 20,
            ..Default::default()
        };
        slow.ask(&Operation::ReadBlock(Box::new(asked))).await;
        idle.push(slow);
    }
    let mut client = Java::connect(node.tcp).await;
    assert_eq!(
        client.read(1, 1 << 20..9 << 20).await.unwrap(),
        bytes(1 << 20..9 << 20)
    );
}

#[tokio::test]
async fn other_protocols_are_refused() {
    let node = Node::start(&authority(), "dn1").await;
    for words in [
        &b"GET / HTTP/1.1\r\n"[..],
        &[0xde, 0xad, 0xbe, 0xef],
        &[0, 28, 80, 0xff, 0xff, 0xff, 0xff, 0x7f],
    ] {
        let mut client = Java::connect(node.tcp).await;
        client.send(words).await;
        assert!(client.is_ended().await, "{words:?}");
    }
}
