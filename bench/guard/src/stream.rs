//! Streams a block from the client's packetizer into a replica store, and reads it back.

use crate::image::block_of;
use crate::measure;
use bytes::Bytes;
use hadal_datastream::{BlockStream, Packetizer};
use hadal_types::{Block, ClusterId, DatanodeUuid, FormatRange, NamespaceInfo, StorageUuid};
use store_replica::{
    CreateSpec, DiskSpace, ReplicaStore, StoreIdentity, StoreOptions, VolumeSpec, checksums_of,
};
use test_support::{MemDisk, block_on};

const MIB: usize = 1 << 20;
const BLOCK_MIB: usize = 16;
const PACKET_BYTES: u32 = 64 << 10;

pub(crate) fn run() {
    let volume = |number| VolumeSpec {
        dir: format!("/d{number}").into(),
        storage_if_new: StorageUuid(number),
        space: DiskSpace::default(),
    };
    let identity = StoreIdentity {
        formats: FormatRange::default(),
        datanode: DatanodeUuid(1),
        namespace: NamespaceInfo {
            cluster_id: ClusterId("guard".into()),
            ..NamespaceInfo::default()
        },
    };
    let (volumes, options) = (vec![volume(1), volume(2)], StoreOptions::default());
    let opening = ReplicaStore::open(MemDisk::default(), volumes, identity, options);
    let (store, _) = block_on(opening).unwrap();
    let data = Bytes::from(vec![0x5a; BLOCK_MIB * MIB]);

    let block = measure("stream-write", BLOCK_MIB, "MiB", || {
        block_on(write(&store, data.clone()))
    });
    assert_eq!(block.length, data.len() as u64);
    let length = measure("stream-read", BLOCK_MIB, "MiB", || {
        block_on(read(&store, block))
    });
    assert_eq!(length, data.len());
}

async fn write(store: &ReplicaStore<MemDisk>, mut data: Bytes) -> Block {
    let (block, spec) = (block_of(0), CreateSpec::default());
    let creating = store.create_rbw(block.id, block.generation_stamp, spec);
    let mut writer = creating.await.unwrap();
    let mut packetizer = Packetizer::new(spec.bytes_per_checksum, PACKET_BYTES);
    let mut stream = BlockStream::new(block, Vec::new());
    while !data.is_empty() {
        packetizer.fill(&mut data);
        stream.push(packetizer.take_full().unwrap());
        let packet = stream.poll_send().unwrap();
        let (offset, pieces, end) = (packet.offset, &packet.pieces, packet.end());
        let checksums = checksums_of(&pieces[0], spec.bytes_per_checksum as usize);
        writer.write(offset, pieces, &checksums).await.unwrap();
        writer.set_visible_length(end);
        stream.handle_ack(end).unwrap();
    }
    writer.finish(true).await.unwrap()
}

async fn read(store: &ReplicaStore<MemDisk>, block: Block) -> usize {
    let opening = store.open_reader(block.id, block.generation_stamp, 0, block.length);
    let mut reader = opening.await.unwrap();
    let mut length = 0;
    while let Some(part) = reader.next_verified().await.unwrap() {
        length += part.data.len();
    }
    length
}
