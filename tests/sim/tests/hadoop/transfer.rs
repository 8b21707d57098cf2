//! Tests for DataTransferProtocol and ClientDatanodeProtocol on the DataNodes.

use super::{Scene, exception_class, run};
use hadal_client_core::CreateOptions;
use hadal_hadoop::client::{
    AppendRequestProto, AppendResponseProto, CompleteRequestProto, EmptyProto, FlagProto,
    LocatedBlockResponseProto, UpdateBlockForPipelineRequestProto,
};
use hadal_hadoop::client_datanode::{
    GetReplicaVisibleLengthRequestProto, GetReplicaVisibleLengthResponseProto, PROTOCOL,
};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::{ChecksumTypeProto, DatanodeInfoProto, LocatedBlockProto};
use hadal_hadoop::transfer::{
    BlockChecksumOptionsProto, BlockChecksumTypeProto, BlockConstructionStage,
    BlockOpResponseProto, ChecksumProto, DataChecksum, HEARTBEAT, OpBlockChecksumProto,
    OpReadBlockProto, OpTransferBlockProto, OpWriteBlockProto, Operation, PacketHeaderProto,
    PipelineAckProto, Status,
};
use sim::Crash;
use sim::daemons::{SUPERUSER, datanode_address, datanode_name};
use sim::hadoop::{Client, Connection, Error, JAVA_CHECKSUM as JAVA, header_of, write_request};
use std::ops::Range;
use std::time::Duration;
use store_record::checksum::crc32c;

const BLOCK: u64 = 1 << 20;

pub(crate) fn bytes(range: Range<u64>) -> Vec<u8> {
    range.map(|n| (n * 31 % 251) as u8).collect()
}

fn checksum(kind: ChecksumTypeProto, bytes_per_checksum: u32) -> DataChecksum {
    DataChecksum::parse(&ChecksumProto {
        r#type: kind.into(),
        bytes_per_checksum,
    })
    .unwrap()
}

#[track_caller]
pub(crate) fn rejection<T>(outcome: Result<T, Error>) -> BlockOpResponseProto {
    match outcome.map(drop) {
        Err(Error::Refused(response)) => *response,
        other => panic!("expected a rejection, got {other:?}"),
    }
}

/// A pipeline that a test writes to one packet at a time.
struct Pipeline {
    connection: Connection,
    checksum: DataChecksum,
    nodes: usize,
    seqno: i64,
}

impl Pipeline {
    /// Sends a packet and returns the response. An empty packet ends the block.
    async fn try_packet(&mut self, range: Range<u64>) -> PipelineAckProto {
        let header = PacketHeaderProto {
            offset_in_block: range.start as i64,
            seqno: self.seqno,
            last_packet_in_block: range.is_empty(),
            ..PacketHeaderProto::default()
        };
        self.seqno += 1;
        let data = bytes(range);
        self.connection
            .send_packet(header, &self.checksum.compute(&data), &data)
            .await
            .unwrap();
        loop {
            let ack: PipelineAckProto = self.connection.message().await.unwrap();
            // The DataNode sends heartbeats while a packet is stuck.
            if ack != PipelineAckProto::new(HEARTBEAT, self.nodes) {
                return ack;
            }
        }
    }

    async fn packet(&mut self, range: Range<u64>) {
        let expected = PipelineAckProto::new(self.seqno, self.nodes);
        assert_eq!(self.try_packet(range).await, expected);
    }
}

impl Scene {
    /// Creates a file and returns its first block.
    pub(crate) async fn new_block(&self, path: &str, replication: u16) -> LocatedBlockProto {
        let mut java = self.java("ann");
        java.create(path, replication, BLOCK)
            .await
            .unwrap()
            .add_block(&[])
            .await
            .unwrap()
    }

    async fn closed_block(&self, path: &str, replication: u16, length: u64) -> LocatedBlockProto {
        let mut java = self.java("ann");
        let mut writer = java.create(path, replication, BLOCK).await.unwrap();
        writer.write(&bytes(0..length)).await.unwrap();
        writer.close().await.unwrap();
        java.locate(path, 0..length).await.unwrap().remove(0)
    }

    pub(crate) async fn to(&self, node: &DatanodeInfoProto) -> Connection {
        Connection::to_datanode(&self.env, node).await.unwrap()
    }

    async fn begin(
        &self,
        block: &LocatedBlockProto,
        request: OpWriteBlockProto,
    ) -> Result<Pipeline, Error> {
        let checksum = DataChecksum::parse(&request.requested_checksum).unwrap();
        let mut connection = self.to(&block.locs[0]).await;
        connection
            .request(&Operation::WriteBlock(Box::new(request)))
            .await?;
        Ok(Pipeline {
            connection,
            checksum,
            nodes: block.locs.len(),
            seqno: 0,
        })
    }

    async fn create(&self, block: &LocatedBlockProto, checksum: DataChecksum) -> Pipeline {
        self.begin(block, write_request(block, checksum))
            .await
            .unwrap()
    }

    /// Returns a block of a file in `/` with a token for reading.
    pub(crate) async fn readable(&self, block: &LocatedBlockProto) -> LocatedBlockProto {
        for file in self.dfs.list("/").await.unwrap() {
            let (mut java, path) = (self.java("ann"), format!("/{}", file.name));
            let mut found = java.locate(&path, 0..BLOCK).await.unwrap().into_iter();
            if let Some(found) = found.find(|it| it.b.block_id == block.b.block_id) {
                return LocatedBlockProto {
                    block_token: found.block_token,
                    ..block.clone()
                };
            }
        }
        panic!("no file has {:?}", block.b);
    }

    /// Checks that every replica has the first `length` bytes.
    async fn assert_replicas(&self, block: &LocatedBlockProto, length: u64) {
        let block = &self.readable(block).await;
        for node in &block.locs {
            assert!(self.to(node).await.read(block, 0..length).await.unwrap() == bytes(0..length));
        }
    }

    fn node(&self, node: &DatanodeInfoProto) -> sim::NodeId {
        let index =
            (0..).find(|index| datanode_address(*index).ip().to_string() == node.id.ip_addr);
        self.env
            .world()
            .node(&datanode_name(index.unwrap()))
            .unwrap()
    }
}

#[test]
fn single_connection_can_read_blocks_from_all_shards() {
    run(2, async |scene| {
        let mut reader = scene.connect(datanode_address(0)).await;
        for length in [1, 20_000, 700_001, BLOCK] {
            let path = format!("/{length}");
            let block = scene.closed_block(&path, 2, length).await;
            // The second round finds the data in the page cache.
            for _ in 0..2 {
                for range in [0..length, length / 3..length, length / 3..length / 2 + 1] {
                    assert!(reader.read(&block, range.clone()).await.unwrap() == bytes(range));
                }
            }
            assert_eq!(
                rejection(reader.read(&block, length..length + 1).await).status(),
                Status::Error
            );
            let native = scene
                .dfs
                .open(&path)
                .await
                .unwrap()
                .read_to_end()
                .await
                .unwrap();
            assert!(native == bytes(0..length));
        }
    });
}

#[test]
fn every_chunk_size_and_checksum_type_is_accepted() {
    use ChecksumTypeProto::{ChecksumCrc32, ChecksumCrc32c, ChecksumNull};
    run(2, async |scene| {
        for kind in [ChecksumCrc32, ChecksumCrc32c, ChecksumNull] {
            for chunk in [1, 10, 100, 512, 1000, 4096, 100_000] {
                let block = scene.new_block(&format!("/{kind:?}{chunk}"), 2).await;
                let mut pipeline = scene.create(&block, checksum(kind, chunk)).await;
                // After each hflush, the Java client resends the incomplete chunk.
                let mut length = 0;
                for end in [7, 1234, 1235, 100_001] {
                    pipeline
                        .packet(length - length % u64::from(chunk)..end)
                        .await;
                    length = end;
                }
                scene.assert_replicas(&block, length).await;
            }
        }
    });
}

/// Every acknowledged packet must survive a process crash, because Hadoop's protocol does not
/// distinguish an `hflush` from any other packet.
#[test]
fn acknowledged_packets_survive_process_crash() {
    run(1, async |scene| {
        let world = scene.env.world();
        for (ends, crash) in [
            (&[700, 1000][..], Crash::Process),
            (&[64_512, 129_024], Crash::Process),
            (&[700], Crash::Power),
        ] {
            let path = format!("/{}-{crash:?}", ends[0]);
            let block = scene.new_block(&path, 1).await;
            let mut pipeline = scene.create(&block, JAVA).await;
            let mut length = 0;
            for end in ends {
                pipeline.packet(length - length % 512..*end).await;
                length = *end;
            }
            // Send a heartbeat, and then an hsync with no new data.
            for seqno in [HEARTBEAT, pipeline.seqno]
                .into_iter()
                .filter(|_| crash == Crash::Power)
            {
                let offset_in_block = if seqno == HEARTBEAT { 0 } else { length as i64 };
                let header = PacketHeaderProto {
                    offset_in_block,
                    seqno,
                    sync_block: Some(seqno != HEARTBEAT),
                    ..Default::default()
                };
                pipeline
                    .connection
                    .send_packet(header, &[], &[])
                    .await
                    .unwrap();
                assert_eq!(
                    pipeline
                        .connection
                        .message::<PipelineAckProto>()
                        .await
                        .unwrap(),
                    PipelineAckProto::new(seqno, 1)
                );
            }
            world.crash(scene.node(&block.locs[0]), crash);
            world.restart(scene.node(&block.locs[0]));
            while !scene.dfs.recover_lease(&path).await.unwrap() {
                world.sleep(Duration::from_secs(5)).await;
            }
            assert!(scene.java("ann").read(&path, 0..BLOCK).await.unwrap() == bytes(0..length));
        }
    });
}

#[test]
fn hflush_of_either_client_survives_killing_every_datanode() {
    run(3, async |scene| {
        let (world, mut java) = (scene.env.world(), scene.java("ann"));
        let options = CreateOptions {
            replication: Some(3),
            block_size: Some(BLOCK),
            ..CreateOptions::default()
        };
        let (mut writers, lengths) = (Vec::new(), [700, 100_001]);
        for length in lengths {
            let mut file = scene
                .dfs
                .create(&format!("/native{length}"), &options)
                .await
                .unwrap();
            file.write_all(&bytes(0..length)).await.unwrap();
            file.hflush().await.unwrap();
            let block = scene.new_block(&format!("/java{length}"), 3).await;
            let mut pipeline = scene.create(&block, JAVA).await;
            pipeline.packet(0..length).await;
            writers.push((file, pipeline));
        }
        let nodes = [0, 1, 2].map(|index| world.node(&datanode_name(index)).unwrap());
        for node in nodes {
            world.crash(node, Crash::Process);
            assert!(!world.disk_of(node).write_memory().published().is_empty());
        }
        drop(writers);
        nodes.into_iter().for_each(|node| world.restart(node));
        for length in lengths {
            for path in [format!("/native{length}"), format!("/java{length}")] {
                while !scene.dfs.recover_lease(&path).await.unwrap() {
                    world.sleep(Duration::from_secs(5)).await;
                }
                let found = java.read(&path, 0..BLOCK).await.unwrap();
                assert!(found == bytes(0..length), "{path} lost flushed bytes");
            }
        }
    });
}

#[test]
fn java_appends_to_a_block_with_larger_chunks() {
    run(2, async |scene| {
        let options = CreateOptions {
            replication: Some(2),
            block_size: Some(BLOCK),
            ..CreateOptions::default()
        };
        let mut file = scene.dfs.create("/f", &options).await.unwrap();
        file.write_all(&bytes(0..5000)).await.unwrap();
        file.close().await.unwrap();
        scene.dfs.set_permission("/f", 0o666).await.unwrap();
        let mut java = scene.java("ann");
        let client_name = java.name.clone();
        let request = AppendRequestProto {
            src: "/f".into(),
            client_name: client_name.clone(),
            flag: None,
        };
        let mut block = java
            .call::<AppendResponseProto>("append", &request)
            .await
            .unwrap()
            .block
            .unwrap();
        let request = UpdateBlockForPipelineRequestProto {
            block: block.b.clone(),
            client_name,
        };
        let updated: LocatedBlockResponseProto =
            java.call("updateBlockForPipeline", &request).await.unwrap();
        block.block_token = updated.block.block_token;
        let append = OpWriteBlockProto {
            stage: BlockConstructionStage::PipelineSetupAppend.into(),
            min_bytes_rcvd: 5000,
            latest_generation_stamp: updated.block.b.generation_stamp,
            ..write_request(&block, JAVA)
        };
        let mut pipeline = scene.begin(&block, append).await.unwrap();
        // Complete the partial chunk in two packets, then send whole chunks.
        for range in [5000..5050, 5000..5120, 5120..70_000, 70_000..70_000] {
            pipeline.packet(range).await;
        }
        block.b = updated.block.b;
        scene.assert_replicas(&block, 70_000).await;
    });
}

#[test]
fn failed_pipeline_node_is_identified() {
    for bad_index in [1, 2] {
        run(3, async move |scene| {
            let (streaming, mut starting) = (
                scene.new_block("/f", 3).await,
                scene.new_block("/g", 3).await,
            );
            (starting.locs, starting.storage_ids) =
                (streaming.locs.clone(), streaming.storage_ids.clone());
            let mut pipeline = scene.create(&streaming, JAVA).await;
            pipeline.packet(0..512).await;
            let victim = &streaming.locs[bad_index];
            scene.env.world().crash(scene.node(victim), Crash::Process);
            // During streaming, the list of statuses in the ack ends at the failed node.
            let ack = pipeline.try_packet(512..1024).await;
            assert_eq!(
                ack.reply,
                PipelineAckProto::failed(1, bad_index, Status::Error).reply
            );
            assert_eq!(pipeline.connection.read_to_end().await.unwrap(), "");
            // During setup, the failed node is identified by its address.
            let response = rejection(scene.begin(&starting, write_request(&starting, JAVA)).await);
            assert_eq!(
                response.first_bad_link,
                Some(format!("{}:{}", victim.id.ip_addr, victim.id.xfer_port))
            );
        });
    }
}

#[test]
fn writer_survives_loss_of_any_single_node() {
    for (bad_index, extra_len) in [(0, 90_000), (1, 90_000), (2, 90_000), (0, 0), (2, 0)] {
        run(3, async move |scene| {
            let mut java = scene.java("ann");
            let mut writer = java.create("/f", 3, BLOCK).await.unwrap();
            writer.write(&bytes(0..1000)).await.unwrap();
            writer.flush(false).await.unwrap();
            scene
                .env
                .world()
                .crash(scene.node(&writer.pipeline()[bad_index]), Crash::Process);
            writer.write(&bytes(1000..1000 + extra_len)).await.unwrap();
            writer.close().await.unwrap();
            let block = java.locate("/f", 0..BLOCK).await.unwrap().remove(0);
            scene.assert_replicas(&block, 1000 + extra_len).await;
        });
    }
}

#[test]
fn malformed_requests_and_other_protocols_close_connection() {
    run(1, async |scene| {
        let block = scene.new_block("/f", 1).await;
        let (mut negative_chunk, mut unknown_stage) =
            (write_request(&block, JAVA), write_request(&block, JAVA));
        negative_chunk.requested_checksum.bytes_per_checksum = u32::MAX;
        unknown_stage.stage = 99;
        for request in [negative_chunk, unknown_stage] {
            let mut connection = scene.to(&block.locs[0]).await;
            connection
                .send_operation(&Operation::WriteBlock(Box::new(request)))
                .await
                .unwrap();
            assert_eq!(connection.read_to_end().await.unwrap(), "");
        }
        for garbage in [
            &b"GET / HTTP/1.1\r\n"[..],
            &[0xde, 0xad, 0xbe, 0xef],
            &[0, 28, 80, 0xff, 0xff, 0xff, 0xff, 0x7f],
        ] {
            let mut connection = scene.to(&block.locs[0]).await;
            connection.send(garbage).await.unwrap();
            assert_eq!(connection.read_to_end().await.unwrap(), "", "{garbage:?}");
        }
        // None of those requests created the replica.
        scene.create(&block, JAVA).await;
    });
}

#[test]
fn packet_with_bad_checksum_is_rejected() {
    run(1, async |scene| {
        for checksum in [JAVA, checksum(ChecksumTypeProto::ChecksumCrc32, 512)] {
            let block = scene.new_block(&format!("/{}", checksum == JAVA), 1).await;
            let mut connection = scene.create(&block, checksum).await.connection;
            connection
                .send_packet(PacketHeaderProto::default(), &[1, 2, 3, 4], b"hello")
                .await
                .unwrap();
            let ack: PipelineAckProto = connection.message().await.unwrap();
            assert_eq!(ack.reply, [i32::from(Status::ErrorChecksum)]);
        }
    });
}

pub(crate) fn block_checksum(block: &LocatedBlockProto) -> Operation {
    let options = BlockChecksumOptionsProto {
        block_checksum_type: Some(BlockChecksumTypeProto::CompositeCrc.into()),
        stripe_length: None,
    };
    let request = OpBlockChecksumProto {
        header: header_of(block).base_header,
        block_checksum_options: Some(options),
    };
    Operation::BlockChecksum(Box::new(request))
}

#[test]
fn block_checksum_response_includes_crc_parameters() {
    run(1, async |scene| {
        let block = scene.closed_block("/f", 1, 7000).await;
        let response = scene
            .to(&block.locs[0])
            .await
            .request(&block_checksum(&block))
            .await
            .unwrap();
        let found = response.checksum_response.unwrap();
        assert_eq!((found.bytes_per_crc, found.crc_per_block), (512, 14));
        assert_eq!(
            found.crc_type,
            Some(ChecksumTypeProto::ChecksumCrc32c.into())
        );
        assert_eq!(
            found.block_checksum,
            crc32c(&bytes(0..7000)).to_be_bytes()[..]
        );
    });
}

fn transfer(block: &LocatedBlockProto, to: &DatanodeInfoProto) -> Operation {
    let request = OpTransferBlockProto {
        header: header_of(block),
        targets: vec![to.clone()],
        ..OpTransferBlockProto::default()
    };
    Operation::TransferBlock(Box::new(request))
}

/// The front end runs with the DataNode's privileges, but never extends them to clients.
#[test]
fn no_operation_succeeds_without_the_right_token() {
    use BlockConstructionStage::{PipelineCloseRecovery, PipelineSetupAppend, PipelineSetupCreate};
    run(2, async |scene| {
        let (valid_block, other) = (
            scene.closed_block("/f", 2, 7000).await,
            scene.new_block("/g", 2).await,
        );
        for block_token in [Default::default(), other.block_token] {
            let block = LocatedBlockProto {
                block_token,
                ..valid_block.clone()
            };
            let write = |stage: BlockConstructionStage| {
                Operation::WriteBlock(Box::new(OpWriteBlockProto {
                    stage: stage.into(),
                    min_bytes_rcvd: 7000,
                    latest_generation_stamp: block.b.generation_stamp + 9,
                    ..write_request(&block, JAVA)
                }))
            };
            let read = OpReadBlockProto {
                header: header_of(&block),
                len: 7000,
                ..OpReadBlockProto::default()
            };
            let operations = [
                Operation::ReadBlock(Box::new(read)),
                block_checksum(&block),
                transfer(&block, &block.locs[1]),
            ];
            for operation in operations.into_iter().chain(
                [
                    PipelineSetupCreate,
                    PipelineSetupAppend,
                    PipelineCloseRecovery,
                ]
                .map(write),
            ) {
                let outcome = scene.to(&block.locs[0]).await.request(&operation).await;
                assert_eq!(
                    rejection(outcome).status(),
                    Status::ErrorAccessToken,
                    "{operation:?}"
                );
            }
        }
        scene.assert_replicas(&valid_block, 7000).await;
    });
}

#[test]
fn transfer_block_adds_node_to_pipeline() {
    run(2, async |scene| {
        let mut block = scene.new_block("/f", 2).await;
        let new_node = block.locs.pop().unwrap();
        block.storage_ids.pop();
        scene.create(&block, JAVA).await.packet(0..700).await;
        block.b.num_bytes = Some(700);
        scene
            .to(&block.locs[0])
            .await
            .request(&transfer(&block, &new_node))
            .await
            .unwrap();
        block.locs = vec![new_node];
        scene.assert_replicas(&block, 700).await;
    });
}

#[test]
fn readers_get_visible_length_of_open_block() {
    run(1, async |scene| {
        let (block, unwritten) = (
            scene.new_block("/f", 1).await,
            scene.new_block("/g", 1).await,
        );
        let mut pipeline = scene.create(&block, JAVA).await;
        pipeline.packet(0..700).await;
        // Readers cannot present a token for this call. They send the block name as their user
        // name.
        let mut reader = scene.connect_as(datanode_address(0), "blk_1_1001").await;
        let mut visible_length = async |block: &LocatedBlockProto, recorded| {
            let mut block = block.b.clone();
            block.num_bytes = Some(recorded);
            let request = GetReplicaVisibleLengthRequestProto { block };
            reader
                .send_call((1, 0), PROTOCOL, "getReplicaVisibleLength", &request)
                .await?;
            reader
                .response::<GetReplicaVisibleLengthResponseProto>()
                .await
        };
        assert_eq!(visible_length(&block, 0).await.unwrap().length, 700);
        assert!(
            exception_class(visible_length(&unwritten, 0).await)
                .ends_with(".ReplicaNotFoundException")
        );
        // If the block has a recorded length, the DataNode must not throw
        // `ReplicaNotFoundException`, which would make the Java client treat the block as empty.
        assert_eq!(
            exception_class(visible_length(&unwritten, 1).await),
            exception::IO
        );
    });
}

#[test]
fn datanode_admin_commands_require_superuser() {
    run(1, async |scene| {
        let call = async |user, method| {
            let mut connection = scene.connect_as(datanode_address(0), user).await;
            connection
                .send_call((1, 0), PROTOCOL, method, &EmptyProto {})
                .await?;
            connection.response::<EmptyProto>().await
        };
        for method in [
            "evictWriters",
            "refreshNamenodes",
            "triggerBlockReport",
            "shutdownDatanode",
            "getVolumeReport",
            "deleteBlockPool",
        ] {
            assert_eq!(
                exception_class(call("ann", method).await),
                exception::ACCESS_CONTROL,
                "{method}"
            );
        }
        assert_eq!(
            exception_class(call(SUPERUSER, "queryDiskBalancerPlan").await),
            exception::UNSUPPORTED
        );
        assert_eq!(
            exception_class(call(SUPERUSER, "nothing").await),
            exception::NO_SUCH_METHOD
        );
        let mut pipeline = scene.create(&scene.new_block("/f", 1).await, JAVA).await;
        for method in ["triggerBlockReport", "getVolumeReport", "evictWriters"] {
            call(SUPERUSER, method).await.unwrap();
        }
        pipeline
            .connection
            .read_to_end()
            .await
            .expect("the writer should be evicted");
    });
}

#[test]
fn short_circuit_reads_are_rejected_over_tcp() {
    run(1, async |scene| {
        let operation = Operation::RequestShortCircuitFds(Box::default());
        let outcome = scene
            .connect(datanode_address(0))
            .await
            .request(&operation)
            .await;
        assert_eq!(rejection(outcome).status(), Status::ErrorUnsupported);
    });
}

#[test]
fn silent_and_slow_clients_do_not_block_others() {
    run(1, async |scene| {
        let block = scene.closed_block("/f", 1, BLOCK).await;
        let read = OpReadBlockProto {
            header: header_of(&block),
            len: BLOCK,
            ..OpReadBlockProto::default()
        };
        let mut stalled = Vec::new();
        for number in 0..40 {
            stalled.push(scene.to(&block.locs[0]).await);
            // Add a reader that never reads, and a writer that stops in the middle of a packet.
            let reader = scene.to(&block.locs[0]).await;
            reader
                .send_operation(&Operation::ReadBlock(Box::new(read.clone())))
                .await
                .unwrap();
            let writer = scene
                .create(&scene.new_block(&format!("/{number}"), 1).await, JAVA)
                .await
                .connection;
            writer.send(&[0, 0xf0, 0, 0, 0, 25]).await.unwrap();
            stalled.extend([reader, writer]);
        }
        scene
            .assert_replicas(&scene.closed_block("/g", 1, BLOCK).await, BLOCK)
            .await;
    });
}

/// Opens `/f` for append. Returns its last block, and the same block with a new generation stamp.
async fn reopen(java: &mut Client) -> (LocatedBlockProto, LocatedBlockProto) {
    let request = AppendRequestProto {
        src: "/f".into(),
        client_name: java.name.clone(),
        flag: None,
    };
    let appended: AppendResponseProto = java.call("append", &request).await.unwrap();
    let old = appended.block.unwrap();
    let request = UpdateBlockForPipelineRequestProto {
        block: old.b.clone(),
        client_name: java.name.clone(),
    };
    let new: LocatedBlockResponseProto =
        java.call("updateBlockForPipeline", &request).await.unwrap();
    (old, new.block)
}

fn resume(
    old: &LocatedBlockProto,
    new: &LocatedBlockProto,
    stage: BlockConstructionStage,
) -> OpWriteBlockProto {
    let block = LocatedBlockProto {
        block_token: new.block_token.clone(),
        ..old.clone()
    };
    OpWriteBlockProto {
        stage: stage.into(),
        min_bytes_rcvd: old.b.num_bytes(),
        latest_generation_stamp: new.b.generation_stamp,
        ..write_request(&block, JAVA)
    }
}

#[test]
fn write_only_user_appends_but_cannot_read() {
    run(2, async |scene| {
        scene.closed_block("/f", 2, 700).await;
        scene.dfs.set_permission("/f", 0o622).await.unwrap();
        let (old, new) = reopen(&mut scene.java("bob")).await;
        for token in [&old.block_token, &new.block_token] {
            let block = LocatedBlockProto {
                block_token: token.clone(),
                ..old.clone()
            };
            let read = scene.to(&old.locs[0]).await.read(&block, 0..700).await;
            assert_eq!(rejection(read).status(), Status::ErrorAccessToken);
            let sum = scene
                .to(&old.locs[0])
                .await
                .request(&block_checksum(&block))
                .await;
            assert_eq!(rejection(sum).status(), Status::ErrorAccessToken);
        }
        let append = resume(&old, &new, BlockConstructionStage::PipelineSetupAppend);
        let mut pipeline = scene.begin(&old, append).await.unwrap();
        pipeline.packet(700..800).await;
        // A wrong guess at the existing bytes gets the same response as a right one.
        let guess = [vec![0; 700 - 512], bytes(700..900)].concat();
        let header = PacketHeaderProto {
            offset_in_block: 512,
            seqno: 1,
            ..PacketHeaderProto::default()
        };
        let connection = &mut pipeline.connection;
        connection
            .send_packet(header, &JAVA.compute(&guess), &guess)
            .await
            .unwrap();
        let ack: PipelineAckProto = connection.message().await.unwrap();
        assert_eq!(ack, PipelineAckProto::new(1, 2));
        scene.assert_replicas(&old, 900).await;
    });
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "expected a rejection")]
fn planted_read_by_a_writer_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::WritersMayRead]);
    write_only_user_appends_but_cannot_read();
}

#[test]
fn snapshot_reader_cannot_read_what_was_appended_later() {
    for length in [700, 1024, 300_001] {
        run(1, async move |scene| {
            let dfs = &scene.dfs;
            scene.closed_block("/f", 1, length).await;
            dfs.allow_snapshot("/").await.unwrap();
            dfs.create_snapshot("/", Some("s")).await.unwrap();
            dfs.set_permission("/f", 0o600).await.unwrap();
            let (old, new) = reopen(&mut scene.java("ann")).await;
            let append = resume(&old, &new, BlockConstructionStage::PipelineSetupAppend);
            let mut pipeline = scene.begin(&old, append).await.unwrap();
            pipeline.packet(length..length + 20).await;

            let located = scene.java("bob").locate("/.snapshot/s/f", 0..length).await;
            let mut block = located.unwrap().remove(0);
            block.b.num_bytes = Some(length + 20);
            let node = &block.locs[0];
            let read = scene.to(node).await.read(&block, 0..length).await;
            assert!(read.unwrap() == bytes(0..length));
            for start in [0, length, length + 1] {
                rejection(scene.to(node).await.read(&block, start..length + 20).await);
            }
            rejection(scene.to(node).await.request(&block_checksum(&block)).await);
        });
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "expected a rejection")]
fn planted_read_past_a_snapshot_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ReadPastToken]);
    snapshot_reader_cannot_read_what_was_appended_later();
}

#[test]
fn unused_stamp_cannot_change_a_closed_block() {
    run(2, async |scene| {
        scene.closed_block("/f", 2, 700).await;
        let mut java = scene.java("ann");
        let (old, spare) = reopen(&mut java).await;
        let request = CompleteRequestProto {
            src: "/f".into(),
            client_name: java.name.clone(),
            last: Some(old.b.clone()),
            file_id: None,
        };
        java.call::<FlagProto>("complete", &request).await.unwrap();
        assert!(
            !scene
                .dfs
                .file_status("/f")
                .await
                .unwrap()
                .under_construction
        );
        let writes = [
            BlockConstructionStage::PipelineSetupAppend,
            BlockConstructionStage::PipelineSetupStreamingRecovery,
            BlockConstructionStage::PipelineCloseRecovery,
        ]
        .map(|stage| Operation::WriteBlock(Box::new(resume(&old, &spare, stage))));
        let kept = resume(&old, &old, BlockConstructionStage::PipelineSetupAppend);
        let others = [
            Operation::WriteBlock(Box::new(kept)),
            transfer(&old, &old.locs[1]),
        ];
        for is_reopened_by_another_user in [false, true] {
            if is_reopened_by_another_user {
                scene.dfs.set_permission("/f", 0o666).await.unwrap();
                reopen(&mut scene.java("bob")).await;
            }
            for operation in writes.iter().chain(&others) {
                let response = rejection(scene.to(&old.locs[0]).await.request(operation).await);
                assert!(
                    response.message().contains("no longer open"),
                    "{response:?}"
                );
            }
        }
        scene.assert_replicas(&old, 700).await;
    });
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "expected a rejection")]
fn planted_reopening_of_a_closed_block_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ReopenClosedBlocks]);
    unused_stamp_cannot_change_a_closed_block();
}
