//! Store tests that run on an in-memory disk with injected failures and crashes.

mod adopted;
mod caching;
mod cold_reads;
mod crash;
mod directory;
mod extension;
mod flow;
mod frozen;
mod full_disk;
mod index;
mod loans;
mod logs;
mod matrix;
mod offline;
mod repair;
mod restart;
mod rot;
mod salvage;
mod shards;
mod space;
mod trash;
mod unreadable;
mod witness;
mod write_buffers;
mod writeback;

use crate::{
    CreateSpec, DiskSpace, ReplicaStore, ReplicaWriter, StartupReport, StoreError, StoreIdentity,
    StoreOptions, VolumeSpec,
};
use bytes::Bytes;
use hadal_types::{
    Block, BlockId, ClusterId, DatanodeUuid, FormatRange, FormatVersion, GenerationStamp,
    NamespaceInfo, ReplicaState, StorageUuid,
};
use store_record::checksum::crc32c;
use test_support::{Fault, Keep, MemDisk, Rng, block_on, effort, poll_and_drop};

type Store = ReplicaStore<MemDisk>;
type Writer = ReplicaWriter<MemDisk>;

const IO_ERROR: Fault = Fault::Error(std::io::ErrorKind::Other);

/// More memory for write buffers than any test needs.
const PLENTY: Option<usize> = Some(64 << 20);

/// Options with small sizes, so that a little data is enough to reach every code path.
fn small() -> StoreOptions {
    StoreOptions {
        group_bytes: 16 << 10,
        small_bytes: 16 << 10,
        extent_bytes: 48 << 10,
        allocate_step: 32 << 10,
        cached_replicas: 0,
        ..StoreOptions::default()
    }
}

/// Options that give every replica its own file.
fn files_only() -> StoreOptions {
    StoreOptions {
        small_bytes: 0,
        ..small()
    }
}

/// Gives even the smallest volume a restart index.
fn indexed(options: StoreOptions) -> StoreOptions {
    StoreOptions {
        index_replicas_min: 0,
        ..options
    }
}

async fn upkeep(store: &Store) -> Result<(), StoreError> {
    store.upkeep(StorageUuid(1), async || {}).await
}

fn identity() -> StoreIdentity {
    let namespace = NamespaceInfo {
        namespace_id: 7,
        cluster_id: ClusterId("CID-t".to_owned()),
        ..NamespaceInfo::default()
    };
    StoreIdentity {
        formats: FormatRange::default(),
        datanode: DatanodeUuid(9),
        namespace,
    }
}

fn volume(number: u128) -> VolumeSpec {
    VolumeSpec {
        dir: format!("/d{number}").into(),
        storage_if_new: StorageUuid(number),
        space: DiskSpace::default(),
    }
}

async fn open(disk: &MemDisk, options: StoreOptions) -> (Store, StartupReport) {
    ReplicaStore::open(disk.clone(), vec![volume(1)], identity(), options)
        .await
        .expect("the store should open")
}

/// Opens a store with `limit` bytes of write buffers, or with none.
async fn open_buffered(disk: &MemDisk, options: StoreOptions, limit: Option<usize>) -> Store {
    disk.write_memory().set_limit(limit);
    let (store, _) = open(disk, options).await;
    store.set_format(FormatVersion::V8).await.unwrap();
    store
}

fn bad_checksum(chunk: u64) -> crate::VerifyOutcome {
    let what = crate::error::BAD_CHECKSUM;
    crate::VerifyOutcome::Corrupt { chunk, what }
}

fn id(n: u64) -> BlockId {
    BlockId(n)
}

fn gs(n: u64) -> GenerationStamp {
    GenerationStamp(n)
}

fn block(n: u64, stamp: u64, length: u64) -> Block {
    Block {
        id: id(n),
        generation_stamp: gs(stamp),
        length,
    }
}

fn chunk(bytes_per_checksum: u32) -> CreateSpec {
    CreateSpec {
        bytes_per_checksum,
        ..CreateSpec::default()
    }
}

/// Generates pseudorandom data that differs by offset and by seed.
fn content(seed: u64, length: usize) -> Vec<u8> {
    Rng::new(seed).bytes(length)
}

fn checksums(data: &[u8], offset: u64, chunk: usize) -> Vec<u8> {
    let first = (chunk - offset as usize % chunk).min(data.len());
    let (head, rest) = data.split_at(first);
    let mut pieces: Vec<&[u8]> = Vec::new();
    pieces.extend((!head.is_empty()).then_some(head));
    pieces.extend(rest.chunks(chunk));
    pieces
        .iter()
        .flat_map(|piece| crc32c(piece).to_le_bytes())
        .collect()
}

/// Splits `data` into odd-sized slices.
fn slices(data: &[u8]) -> Vec<Bytes> {
    data.chunks(1431).map(Bytes::copy_from_slice).collect()
}

/// Sends `data[from..to]` the way a client does. Packets start on a chunk boundary, so some bytes
/// may be resent.
async fn send(writer: &mut Writer, data: &[u8], from: usize, to: usize) -> Result<(), StoreError> {
    let chunk = writer.info().bytes_per_checksum as usize;
    let mut at = from / chunk * chunk;
    while at < to {
        let end = (at + 5 * chunk).min(to);
        let piece = &data[at..end];
        writer
            .write(
                at as u64,
                &slices(piece),
                &checksums(piece, at as u64, chunk),
            )
            .await?;
        at = end;
    }
    writer.set_visible_length(to as u64);
    Ok(())
}

/// Reads the way a client does, verifying the checksum of every chunk.
async fn read(store: &Store, n: u64, offset: u64, length: u64) -> Result<Vec<u8>, String> {
    let mut reader = store
        .open_reader(id(n), gs(0), offset, length)
        .await
        .map_err(|e| e.to_string())?;
    let chunk = reader.bytes_per_checksum() as usize;
    let range = reader.range();
    let mut bytes = Vec::new();
    while let Some(part) = reader.next().await.map_err(|e| e.to_string())? {
        if part.offset != range.start + bytes.len() as u64 {
            return Err(format!(
                "part at {} after {} bytes",
                part.offset,
                bytes.len()
            ));
        }
        if checksums(&part.data, 0, chunk) != part.checksums {
            return Err(format!("checksum mismatch at {}", part.offset));
        }
        bytes.extend_from_slice(&part.data);
    }
    if bytes.len() as u64 != range.end - range.start {
        return Err("short".to_owned());
    }
    if length > 0 {
        bytes.drain(..(offset - range.start) as usize);
    }
    bytes.truncate(length as usize);
    Ok(bytes)
}

async fn read_all(store: &Store, n: u64) -> Result<Vec<u8>, String> {
    let length = store.get(id(n)).ok_or("absent")?.visible_length;
    read(store, n, 0, length).await
}

/// Writes and finalizes a replica.
async fn put(store: &Store, n: u64, stamp: u64, data: &[u8], spec: CreateSpec) -> Block {
    let mut writer = store
        .create_rbw(id(n), gs(stamp), spec)
        .await
        .expect("create the replica");
    send(&mut writer, data, 0, data.len())
        .await
        .expect("write the data");
    writer.finish(true).await.expect("finalize the replica")
}

fn state(store: &Store, n: u64) -> Option<ReplicaState> {
    store.get(id(n)).map(|info| info.state)
}

/// Reads a replica in any state. An RWR replica is not readable, so it is first recovered up to
/// its first damaged chunk.
async fn read_recovered(store: &Store, n: u64) -> Result<Vec<u8>, String> {
    let info = store.get(id(n)).ok_or("absent")?;
    if info.state == ReplicaState::Rwr {
        let recovery = GenerationStamp(info.block.generation_stamp.0 + 1000);
        let (found, damage) = store
            .init_salvage(id(n), gs(0), recovery)
            .await
            .map_err(|e| e.to_string())?
            .expect("the replica should exist");
        let length = found.block.length;
        store
            .update_recovered(
                id(n),
                recovery,
                length,
                damage.first().map_or(length, |it| it.range.start),
            )
            .await
            .map_err(|e| e.to_string())?;
    }
    read_all(store, n).await
}
