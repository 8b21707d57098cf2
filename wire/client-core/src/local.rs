//! Short-circuit reads, which read finalized replicas directly from the files of a DataNode on the
//! same host.
//!
//! A failed short-circuit read never marks a replica as corrupt, even after a checksum mismatch.
//! Instead, the client rereads the bytes over the network, trying the same DataNode first. Only the
//! network read can mark the replica as corrupt.
//!
//! If no reader on this host has opened a file recently, the file is read with direct I/O, at the
//! full speed of the device. All other files are read through the page cache (see [`ReplicaFile`]).

use crate::budget::Reservation;
use crate::dfs::ClientInner;
use crate::error::AttemptError;
use crate::replica_file::{ReplicaFile, check};
use bytes::Bytes;
use hadal_env::{Expect, Runtime, until};
use hadal_proto::FaultClass;
use hadal_proto::client::{LocatedBlock, ReplicaTarget};
use hadal_proto::transfer::{Request, Response};
use hadal_types::{BlockId, BlockPoolId, DatanodeUuid, Role, Tick};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;

/// The minimum size of a short-circuit read. Smaller reads are not worth the two extra round trips,
/// and small replicas do not have their own file anyway.
const MIN_READ_BYTES: u64 = 1 << 20;
/// The most that [`ReplicaFile`] reads ahead, in bytes.
const READ_AHEAD: usize = 8 << 20;
/// The timeout for a short-circuit read when other replicas exist, as a multiple of the hedged read
/// threshold.
const HEDGE_THRESHOLDS: u64 = 10;
/// A read that takes this long has queued for a disk.
pub(crate) const CONGESTED_MS: u64 = 40;
/// After this many such reads of one replica, a relay reads the rest through the DataNode.
const CONGESTED_READS_MAX: u8 = 2;
/// How long to skip a DataNode that does not allow short-circuit reads.
const SKIP_DURATION_MS: u64 = 600_000;
/// The maximum number of DataNodes in the skip list. When the list is full, expired entries are
/// evicted. If none have expired, the new entry is dropped.
const SKIP_LIST_MAX: usize = 1_024;

/// The local DataNodes that do not allow short-circuit reads. Maps each address to the time at
/// which it may be tried again.
#[derive(Default)]
pub(crate) struct SkipList(Mutex<BTreeMap<SocketAddr, Tick>>);

impl SkipList {
    fn should_skip(&self, now: Tick, address: SocketAddr) -> bool {
        let entries = self.0.lock();
        entries.get(&address).is_some_and(|until| now < *until)
    }

    fn add(&self, now: Tick, address: SocketAddr) {
        let mut entries = self.0.lock();
        if entries.len() >= SKIP_LIST_MAX {
            entries.retain(|_, until| now < *until);
        }
        if entries.len() < SKIP_LIST_MAX {
            entries.insert(address, now.after_ms(SKIP_DURATION_MS));
        }
    }
}

/// The replica that a stream is currently reading directly from its file.
struct OpenReplica {
    datanode: DatanodeUuid,
    replica: ReplicaFile,
    _read_ahead: Reservation,
    congested_reads: u8,
}

/// The short-circuit read state of one input stream.
#[derive(Default)]
pub(crate) struct LocalReads {
    open: Option<OpenReplica>,
    /// A block that must be read over the network because its short-circuit read failed.
    failed: Option<BlockId>,
    /// The DataNode whose file could not be read. The network read tries it first.
    suspect: Option<DatanodeUuid>,
    /// Bytes read from local files.
    pub(crate) bytes: u64,
    /// Whether to leave a congested disk to the DataNode, which divides its time among users.
    pub(crate) shares_disk: bool,
}

impl LocalReads {
    /// Allows another short-circuit attempt for the current block. Called when the block token is
    /// renewed, because the previous attempt may have failed only because the token had expired.
    pub(crate) fn retry(&mut self) {
        self.failed = None;
    }

    /// Returns the index in `block.locations` of the DataNode whose file could not be read, and
    /// clears `self.suspect`.
    pub(crate) fn take_suspect(&mut self, block: &LocatedBlock) -> Option<usize> {
        let suspect = self.suspect.take()?;
        let mut nodes = block.locations.iter();
        nodes.position(|node| node.datanode == suspect)
    }

    /// Reads the next part of the replica, from the file offsets `wanted`. Returns the bytes
    /// and the chunk size, or `None` if the bytes must be read over the network.
    pub(crate) async fn read<R: Runtime>(
        &mut self,
        shared: &ClientInner<R>,
        pool: &BlockPoolId,
        block: &LocatedBlock,
        wanted: Range<u64>,
    ) -> Option<(Bytes, u32)> {
        let id = block.block.id;
        if !shared.options.local_reads || block.under_construction || self.failed == Some(id) {
            return None;
        }
        let at = wanted.start - block.offset;
        if self
            .open
            .as_ref()
            .is_none_or(|open| !open.replica.matches_block(block.block))
        {
            self.open = None;
            if block.block.length.min(wanted.end - block.offset) - at < MIN_READ_BYTES {
                return None;
            }
            self.open = open(shared, pool, block).await;
        }
        let Some(OpenReplica {
            replica,
            congested_reads,
            ..
        }) = self.open.as_mut()
        else {
            self.failed = Some(id);
            return None;
        };
        let deadline = deadline(shared, block);
        let started = self.shares_disk.then(|| shared.runtime.now());
        let read = until(&shared.runtime, deadline, replica.read(at)).await;
        match read.unwrap_or_else(|| Err("timed out waiting for data".into())) {
            Ok(bytes) => {
                self.bytes += bytes.len() as u64;
                let options = &shared.options;
                if let (Some(meter), Some(user)) = (&options.local_read_meter, &options.proxied) {
                    meter.0(user, (bytes.len() as u64).min(wanted.end - wanted.start));
                }
                let chunk = replica.bytes_per_checksum();
                if started.is_some_and(|it| shared.runtime.now().ms_since(it) >= CONGESTED_MS) {
                    *congested_reads = congested_reads.saturating_add(1);
                }
                if *congested_reads >= CONGESTED_READS_MAX && replica.drain() {
                    (self.open, self.failed) = (None, Some(id));
                } else if at + bytes.len() as u64 >= block.block.length {
                    // Return the memory for read-ahead, because the stream may stay open.
                    self.open = None;
                }
                Some((bytes, chunk))
            }
            Err(error) => {
                tracing::debug!("short-circuit read of {} failed: {error}", block.block);
                self.suspect = self.open.take().map(|open| open.datanode);
                self.failed = Some(id);
                None
            }
        }
    }
}

/// Returns when to give up on a local file. If there are other replicas, a hung disk must not hold
/// up the reader for the whole stream timeout. The reader therefore gives up early and falls back
/// to network reads, which can be hedged.
fn deadline<R: Runtime>(shared: &ClientInner<R>, block: &LocatedBlock) -> Tick {
    let options = &shared.options;
    let timeout_ms = match options.hedged_read_threshold_ms {
        Some(threshold_ms) if block.locations.len() > 1 => {
            threshold_ms.saturating_mul(HEDGE_THRESHOLDS)
        }
        _ => u64::MAX,
    };
    shared
        .runtime
        .now()
        .after_ms(timeout_ms.min(options.stream_timeout_ms))
}

async fn open<R: Runtime>(
    shared: &ClientInner<R>,
    pool: &BlockPoolId,
    block: &LocatedBlock,
) -> Option<OpenReplica> {
    for node in &block.locations {
        let Some(address) = node.address_for(block.block.id) else {
            continue;
        };
        if !shared.runtime.is_local_address(address.ip())
            || shared.skip_list.should_skip(shared.runtime.now(), address)
        {
            continue;
        }
        let deadline = deadline(shared, block);
        let pending = open_on(shared, pool, block, node, address);
        match until(&shared.runtime, deadline, pending).await {
            Some(Ok(replica)) => return Some(replica),
            Some(Err(reason)) => tracing::debug!("{} on {}: {reason}", block.block, node.name),
            None => tracing::debug!("{} on {}: no response", block.block, node.name),
        }
    }
    None
}

async fn open_on<R: Runtime>(
    shared: &ClientInner<R>,
    pool: &BlockPoolId,
    block: &LocatedBlock,
    node: &ReplicaTarget,
    address: SocketAddr,
) -> Result<OpenReplica, String> {
    let read_ahead = shared.budget.try_reserve(READ_AHEAD);
    let read_ahead = read_ahead.ok_or("the memory budget has run out")?;
    let expect = Expect::node(Role::Datanode, node.name.clone());
    let request = Request::OpenLocal {
        pool: pool.clone(),
        block: block.block,
        token: block.token.clone(),
    };
    let pending = async {
        let client = shared.peers.transfer(address, &expect).await?;
        Ok::<_, AttemptError>(client.call(&request).await?)
    };
    let layout = match pending.await {
        Ok(Response::Local { local }) => local,
        Ok(other) => return Err(format!("unexpected response {}", other.name())),
        Err(attempt) => {
            if let AttemptError::Fault(fault) = &attempt
                && fault.class == FaultClass::Unsupported
            {
                shared.skip_list.add(shared.runtime.now(), address);
            }
            return Err(attempt.to_string());
        }
    };
    check(&layout, block.block)?;
    match shared
        .runtime
        .open_local(&layout.socket, layout.ticket)
        .await
    {
        Ok(file) => Ok(OpenReplica {
            datanode: node.datanode,
            _read_ahead: read_ahead,
            congested_reads: 0,
            replica: ReplicaFile::new(file, layout, block.block.length),
        }),
        Err(error) => {
            // The address is local, but the socket is unreachable. Either the DataNode is in a
            // different network namespace, or this process lacks permission.
            shared.skip_list.add(shared.runtime.now(), address);
            Err(error)
        }
    }
}
