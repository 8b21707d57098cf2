//! DatanodeProtocol: registration, heartbeats, block reports, and the commands that NameNodes send
//! in response.

pub use crate::block_token::{BlockKey, KeySecret};
use crate::client::{BadReplica, BlockToken, ReplicaTarget};
use crate::codec::{DecodeError, Input, Output, Wire, get_string, put_str};
use crate::erasure::{
    GroupOutcome, GroupWork, LocatedGroup, LocatedMember, ReplicaFingerprint, Verification,
};
use crate::import::AdoptedReplicas;
use crate::protocol::{Protocol, ProtocolId};
use crate::sharing::{NodeUsage, UserShares};
use crate::storage::StorageType;
pub use crate::upgrade::RolledBack;
use crate::usage::Traffic;
use crate::{wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::net::SocketAddr;
use hadal_types::{
    Block, BlockId, DatanodeUuid, Digest, Epoch, FormatRange, FormatVersion, GenerationStamp,
    HaState, NamespaceInfo, ReplicaState, StorageUuid, TxId,
};

/// The maximum number of replicas in one block report call. Larger storages are reported in several
/// parts. The limit exists because all other calls wait while the NameNode compares a part with the
/// block map, which takes a few milliseconds.
pub const REPORT_PART_MAX: usize = 100_000;

/// The maximum number of round-trip times in a heartbeat.
pub const ROUND_TRIPS_MAX: usize = 32;

/// The maximum number of peers that a DataNode probes to test its network.
///
/// The number is odd, because a DataNode also counts itself. With an even number, both halves of an
/// evenly split cluster would see themselves as the majority.
pub const PROBED_PEERS_MAX: usize = 7;

/// A disk or link with a latency below this many microseconds is never considered slow.
pub const SLOW_FLOOR_US: u32 = 20_000;

/// The protocol between DataNodes and NameNodes.
pub struct DatanodeProtocol;

impl Protocol for DatanodeProtocol {
    const ID: ProtocolId = ProtocolId::Datanode;
    type Request = Request;
    type Response = Response;
}

wire_enum! {
    /// A request from a DataNode to a NameNode.
    pub enum Request {
        /// The first step of the handshake. Asks which namespace this NameNode serves.
        0 => VersionRequest,
        /// The second step of the handshake. Registers the DataNode.
        1 => Register { registration: Registration },
        /// Reports that the DataNode is alive, along with its disk usage.
        2 => Heartbeat { heartbeat: Heartbeat },
        /// One part of a full block report for a storage.
        3 => BlockReport { report: BlockReport },
        /// The changes since the last incremental report. Acknowledged by sequence number.
        4 => IncrementalReport { report: IncrementalReport },
        /// Reports corrupt replicas.
        5 => ReportBadBlocks { blocks: Vec<BadReplica> },
        /// Reports an error that an operator should see.
        6 => ErrorReport { message: String },
        /// Reports the result of a block recovery.
        7 => CommitBlockSynchronization {
            block: BlockId,
            /// The recovery ID, which becomes the new generation stamp.
            recovery_id: GenerationStamp,
            length: u64,
            /// The replicas that took part in the recovery and are now identical.
            nodes: Vec<ReplicaTarget>,
            /// Whether to drop the block because nothing could be recovered.
            delete: bool,
            /// Replaces `nodes` for a striped group, in which case `length` excludes parity.
            members: Vec<LocatedMember>,
            /// The number of bytes after `length` that were stored, but have rotted on every replica.
            @since(9, 0) rotted_bytes: u64,
        },
        /// Reports that a block recovery has ended without a result, so that the next attempt need
        /// not wait for a timeout.
        @since(9) 200 => RecoveryFailed {
            block: BlockId,
            recovery_id: GenerationStamp,
            /// The DataNodes whose replica is on a disk that has failed or was removed.
            lost_disks: Vec<DatanodeUuid>,
        },
        /// Reports that a transfer requested by [`Action::Transfer`] failed and will not be
        /// retried. This lets the NameNode pick another source or other targets immediately instead
        /// of waiting for a timeout. If the source's own replica is corrupt, the source sends
        /// `ReportBadBlocks` first.
        8 => TransferFailed {
            /// The source DataNode.
            uuid: DatanodeUuid,
            /// The replica that was to be transferred.
            block: Block,
            /// The first target in the pipeline that was unreachable or rejected the transfer. Zero
            /// if the source itself was at fault (missing replica, read error or bad checksum).
            /// After a repair, this is the source if it cannot store the result, and has verified
            /// that the other replicas hold every byte.
            target: DatanodeUuid,
        },
        /// One round of a digest report for a storage.
        9 => DigestReport { report: DigestReport },
        /// Fails with `LeaseExpired` unless `user` is writing the block. A DataNode asks before
        /// it lets a client reopen or copy a FINALIZED replica.
        @since(7) 170 => CheckWritable {
            block: BlockId,
            /// The user in the block token. Empty if the token was issued to a DataNode.
            user: String,
        },
        /// Requests a new generation stamp for an append. The first DataNode in the pipeline sends
        /// this when a client appends to a reopened block without getting a new stamp itself.
        /// `block` is the block as it was when reopened.
        10 => BeginAppend { block: Block },
        /// Confirms that the append pipeline is set up with the new generation stamp. Once the
        /// NameNode responds, replicas with the old stamp are stale, and the pipeline may
        /// acknowledge data. Idempotent.
        11 => ConfirmAppend {
            /// The same block as in `BeginAppend`.
            block: Block,
            /// The generation stamp that `BeginAppend` returned.
            generation_stamp: GenerationStamp,
            /// The DataNodes that have the new generation stamp.
            pipeline: Vec<DatanodeUuid>,
        },
        /// Reports the result of [`Action::ProcessGroup`].
        12 => GroupProcessed {
            uuid: DatanodeUuid,
            group: BlockId,
            attempt: u64,
            outcome: GroupOutcome,
            /// The sources that were proven wrong, by their checksums, their fingerprints, or a
            /// comparison with verified data.
            corrupt: Vec<BadReplica>,
        },
        /// Reports the fingerprints of internal blocks.
        13 => ReportFingerprints { uuid: DatanodeUuid, replicas: Vec<ReplicaFingerprint> },
        /// Answers the latest [`Response::AskLengths`]. The NameNode holds the call until it has
        /// another question, so that it need not wait for a heartbeat.
        @since(9) 215 => ReportLengths {
            uuid: DatanodeUuid,
            /// The number of the question, or 0 if there was none.
            question: u64,
            /// Omits the blocks that may be on an unavailable volume.
            replicas: Vec<ReplicaLength>,
        },
        /// Looks up the group of a block that the DataNode was asked for but cannot read locally.
        14 => LocateGroup { member: BlockId },
    }
}

impl Request {
    /// Whether the request changes the namespace, or the course of a lease recovery. Only the active
    /// NameNode serves such requests.
    #[must_use]
    pub fn writes_edit(&self) -> bool {
        matches!(
            self,
            Self::CommitBlockSynchronization { .. }
                | Self::RecoveryFailed { .. }
                | Self::BeginAppend { .. }
                | Self::ConfirmAppend { .. }
        )
    }
}

wire_enum! {
    /// A NameNode's response to a DataNode.
    pub enum Response {
        /// Response to `VersionRequest`. `claim` lets the DataNode identify the active NameNode
        /// before sending its first heartbeat.
        0 => Version {
            info: NamespaceInfo,
            software: String,
            claim: Claim,
            /// The upgrades that were rolled back, oldest first. Old entries are retained because a
            /// DataNode or disk that missed a rollback may come back much later.
            rolled_back: Vec<RolledBack>,
        },
        /// Response to `Register`.
        1 => Registered {
            info: NamespaceInfo,
            /// This NameNode's block token keys. Empty if block tokens are disabled.
            keys: Vec<BlockKey>,
            /// The format version in which the namespace is stored. The DataNode writes the same
            /// version.
            format: FormatVersion,
        },
        /// Response to `Heartbeat`.
        2 => Heartbeat {
            claim: Claim,
            /// The commands for the DataNode. A command runs only if its epoch matches the
            /// DataNode's acknowledged epoch.
            commands: Vec<Command>,
            /// The storage for which the DataNode may now send a full report.
            report_slot: Option<StorageUuid>,
            /// See `Registered`. Keys are rotated periodically, and every response includes all of
            /// them so that the DataNode cannot miss one.
            keys: Vec<BlockKey>,
            /// See `Registered`.
            format: FormatVersion,
            /// A sample of the other live DataNodes, followed by the DataNodes that are isolated
            /// from their peers. The receiver probes the first [`PROBED_PEERS_MAX`] entries. If it has
            /// a hung volume, the list includes another DataNode whose disk has paused, if any.
            peers: Vec<Peer>,
            /// The shortest gap between early heartbeats, in milliseconds. It grows with the number
            /// of DataNodes that are fetching transfers, so that they cannot flood the NameNode.
            @since(7, 0) early_gap_ms: u64,
            /// The blocks whose writers are about to set up a pipeline that includes this DataNode.
            @since(7, Vec::new()) awaited: Vec<Block>,
            /// Sent by the active NameNode if [`Heartbeat::shares_digest`] is out of date.
            @since(8, None) shares: Option<UserShares>,
            /// The generation stamp that marks the last revocation of an access key, or zero. The
            /// DataNode stores it, and includes it in [`Newest::generation_stamp`].
            @since(9, GenerationStamp(0)) revocation: GenerationStamp,
        },
        /// Response to full and incremental reports.
        3 => Reported {
            /// The sequence number of the last incremental report that was applied or queued.
            sequence: u64,
            claim: Claim,
            commands: Vec<Command>,
        },
        /// Response to all other requests.
        4 => Done,
        /// Response to `DigestReport`.
        5 => Digest {
            /// The sequence number of the last incremental report that was applied or queued.
            sequence: u64,
            claim: Claim,
            /// What to send in the next round. The DataNode does not need a new `report_slot` for
            /// that round. `None` if the report is complete.
            ask: Option<DigestRequest>,
        },
        /// Response to `BeginAppend`.
        6 => NewStamp {
            block: BlockId,
            generation_stamp: GenerationStamp,
            /// A token for the rest of the pipeline, since the client's own token is not valid for
            /// a newer generation stamp.
            token: BlockToken,
        },
        /// Response to `ReportLengths`. Asks how much the DataNode has of these open blocks.
        @since(9) 215 => AskLengths { question: u64, blocks: Vec<BlockId> },
        /// Response to `LocateGroup`. If the block is not in a complete group, the response is
        /// `Done`.
        7 => Group { located: Box<LocatedGroup>, verification: Verification },
    }
}

wire_struct! {
    /// The role that a NameNode claims to have. If two NameNodes both claim to be active, DataNodes
    /// follow the one with the higher epoch. Comparing txids would not be enough, because a deposed
    /// NameNode's uncommitted edits can give it the higher txid.
    pub struct Claim {
        /// The NameNode's HA state.
        pub state: HaState,
        /// The epoch in which the NameNode writes, or zero for a standby.
        pub epoch: Epoch,
        /// The last txid that the NameNode knows to be committed.
        pub txid: TxId,
    }
}

wire_struct! {
    /// The high-water marks that a DataNode has seen. If a NameNode's namespace is older than
    /// these, either the NameNode was deposed or its metadata is stale, for example because it was
    /// restored from a backup.
    #[derive(Copy, Default)]
    pub struct Newest {
        /// The highest epoch seen from an active NameNode.
        pub epoch: Epoch,
        /// The highest txid that an active NameNode reported as committed.
        pub txid: TxId,
        /// The epoch in which `txid` was reported.
        pub txid_epoch: Epoch,
        /// The highest [`BlockId::serial`] among the DataNode's replicas.
        pub block: BlockId,
        /// The highest generation stamp among the DataNode's replicas and recorded revocations.
        pub generation_stamp: GenerationStamp,
    }
}

/// A node's HTTP address, if it serves HTTP. Encoded as a string, which is empty for `None`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HttpAddress(pub Option<SocketAddr>);

impl HttpAddress {
    /// Returns the port, or 0 if there is no HTTP server.
    #[must_use]
    pub fn port(self) -> u16 {
        self.0.map_or(0, |address| address.port())
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |address| address.fmt(f))
    }
}

impl Wire for HttpAddress {
    const MIN_LEN: usize = 4;

    fn encode(&self, out: &mut Output<'_>) {
        put_str(out, &self.to_string());
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        let what = "HTTP address";
        let text = get_string(input, what)?;
        if text.is_empty() {
            return Ok(Self(None));
        }
        let address = text.parse().map_err(|_| DecodeError::Invalid { what })?;
        Ok(Self(Some(address)))
    }
}

wire_struct! {
    /// The details that a DataNode sends when it registers.
    pub struct Registration {
        /// The DataNode's persistent identity.
        pub uuid: DatanodeUuid,
        /// The node ID, which matches the name in the DataNode's certificate.
        pub name: String,
        /// The address of shard 0.
        pub address: SocketAddr,
        /// The address of the HTTP server.
        pub http_address: HttpAddress,
        /// The number of shards, which listen on consecutive ports.
        pub shards: u16,
        /// The rack. Defaults to `/default-rack`.
        pub rack: String,
        /// The format versions that the DataNode's software supports.
        pub formats: FormatRange,
        /// The namespace that `VersionRequest` returned.
        pub info: NamespaceInfo,
        /// The software version, as shown by `-report`.
        pub software: String,
        /// Usage statistics for each storage.
        pub storages: Vec<StorageReport>,
        /// The high-water marks that the DataNode has seen.
        pub newest: Newest,
        /// The epoch of the active NameNode that this DataNode is registered with, or zero if there
        /// is none. If a storage was cloned to another machine, standbys use this to determine
        /// which of the two DataNodes the active NameNode accepted.
        pub registered_epoch: Epoch,
        /// See [`crate::client::ReplicaTarget::host_name`].
        @since(7, String::new()) pub host_name: String,
    }
}

wire_struct! {
    /// Usage statistics for one storage. Sizes are in bytes.
    #[derive(Default)]
    pub struct StorageReport {
        /// The storage that this report describes.
        pub storage: StorageUuid,
        /// Whether the underlying disk has failed.
        pub failed: bool,
        /// The capacity of the file system.
        pub capacity: u64,
        /// Space used by Hadal.
        pub used: u64,
        /// Space available for new replicas.
        pub remaining: u64,
        /// Space used by this block pool.
        pub pool_used: u64,
        /// The number of replicas stored.
        pub blocks: u64,
        /// The recent median time to close a replica durably, in microseconds. Zero if too few
        /// replicas have been closed recently.
        pub sync_us: u32,
        /// The kind of device behind the storage.
        pub storage_type: StorageType,
    }
}

wire_struct! {
    /// A DataNode's periodic status report.
    #[derive(Default)]
    pub struct Heartbeat {
        /// The DataNode that sent the heartbeat.
        pub uuid: DatanodeUuid,
        /// Usage statistics for each storage.
        pub storages: Vec<StorageReport>,
        /// The number of transfers in progress.
        pub transfers: u32,
        /// The number of open block streams.
        pub streams: u32,
        /// The number of volumes that have failed since startup.
        pub failed_volumes: u32,
        /// The epoch that this DataNode has acknowledged, or zero if there is none.
        pub acknowledged: Epoch,
        /// The storages for which the DataNode wants to send a full report.
        pub wants_report: Vec<StorageUuid>,
        /// The sequence number of the last command executed in the acknowledged epoch.
        pub executed: u64,
        /// The high-water marks that the DataNode has seen.
        pub newest: Newest,
        /// See [`Registration::registered_epoch`].
        pub registered_epoch: Epoch,
        /// Round-trip times to at most [`ROUND_TRIPS_MAX`] connected DataNodes.
        pub round_trips: Vec<RoundTrip>,
        /// Whether the DataNode is about to stop, and expects to be started again.
        @since(7, false) pub is_restarting: bool,
        /// The upgrades for which the DataNode is retaining deleted replicas.
        pub set_aside: Vec<TxId>,
        /// The conditions that currently prevent the DataNode from being fully operational.
        pub impairments: Vec<Impairment>,
        /// Set if any of the DataNode's volumes was imported from HDFS.
        pub adopted: Option<AdoptedReplicas>,
        /// The data traffic since the DataNode started.
        @since(7, Traffic::default()) pub traffic: Traffic,
        /// The peers that failed their latest probe, at most [`PROBED_PEERS_MAX`].
        @since(8, Vec::new()) pub unreachable: Vec<DatanodeUuid>,
        /// The [`UserShares::digest`] of the shares that the DataNode has from this nameservice.
        @since(8, 0) pub shares_digest: u64,
        /// Who uses the DataNode, and what it is short of.
        @since(8, None) pub usage: Option<Box<NodeUsage>>,
        /// Whether the DataNode started without a volume that it had in its previous run, because
        /// that volume is no longer configured.
        @since(9, false) pub lacks_former_volume: bool,
    }
}

wire_enum! {
    /// A condition that leaves a running DataNode only partly operational. The condition clears
    /// automatically once its cause is gone.
    pub enum Impairment {
        /// Writes to a volume hang, and so do reads if `reads_hang` is set. The storage also
        /// reports no remaining space, so that even older NameNodes avoid placing replicas on it.
        0 => HungVolume { storage: StorageUuid, dir: String, reads_hang: bool },
        /// The DataNode cannot reach most other DataNodes, although the named `peers` are alive.
        1 => Isolated { peers: Vec<String> },
    }
}

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HungVolume {
                dir, reads_hang, ..
            } => {
                let stuck = if *reads_hang { "reads" } else { "writes" };
                write!(f, "volume {dir} is hung: {stuck} do not complete")
            }
            Self::Isolated { peers } => write!(
                f,
                "this DataNode is isolated: it cannot reach most other DataNodes, although the NameNode can reach {}",
                peers.join(", ")
            ),
        }
    }
}

wire_struct! {
    /// Another DataNode, as a NameNode sees it.
    pub struct Peer {
        /// The DataNode's persistent identity.
        pub uuid: DatanodeUuid,
        /// The node ID, which matches the name in the DataNode's certificate.
        pub name: String,
        /// The address of shard 0.
        pub address: SocketAddr,
        /// Milliseconds since the peer's last heartbeat.
        pub silent_ms: u64,
        /// Whether the peer reports [`Impairment::Isolated`].
        pub is_isolated: bool,
        /// Whether the peer reports [`Impairment::HungVolume`].
        pub has_hung_volume: bool,
    }
}

wire_struct! {
    /// The round-trip time to another DataNode.
    pub struct RoundTrip {
        /// The other DataNode's node ID.
        pub to: String,
        /// The estimate, in microseconds.
        pub us: u32,
    }
}

wire_struct! {
    /// One part of a full block report for a storage, sorted by `mix(block id)`. FINALIZED replicas
    /// are packed, and open replicas are listed separately.
    pub struct BlockReport {
        /// The DataNode that sent the report.
        pub uuid: DatanodeUuid,
        /// The storage being reported.
        pub storage: StorageUuid,
        /// The report's ID, taken from a per-DataNode counter. All parts of a report have the same
        /// ID.
        pub report_id: u64,
        /// The zero-based index of this part.
        pub part: u32,
        /// The total number of parts.
        pub parts: u32,
        /// The sequence number of the last incremental report that this report reflects.
        pub includes: u64,
        /// The epoch that the DataNode had acknowledged when it built the report. A new active
        /// NameNode deletes replicas based on this report only if the value matches the NameNode's
        /// epoch. Otherwise, the DataNode may still have been executing the previous NameNode's
        /// commands.
        pub acknowledged: Epoch,
        /// The FINALIZED replicas, packed into 24 bytes each as little-endian
        /// `{id u64, generation stamp u64, length u64}`. [`ReportEntries`] reads them in place.
        pub finalized: Bytes,
        /// RBW and RWR replicas. Sent only in the last part.
        pub open: Vec<OpenReplica>,
    }
}

wire_struct! {
    /// One round of a digest report, containing the data that the NameNode requested. The DataNode
    /// first sends all pending incremental reports and then builds the round. Both use the same
    /// stream, so the round arrives after those reports. The digests come from
    /// [`hadal_types::DigestTree`].
    pub struct DigestReport {
        /// The DataNode that sent the report.
        pub uuid: DatanodeUuid,
        /// The storage being reported.
        pub storage: StorageUuid,
        /// The report's ID, taken from the same counter as the IDs of full reports. All rounds of a
        /// report have the same ID.
        pub report_id: u64,
        /// The sequence number of the last incremental report that this round reflects.
        pub includes: u64,
        /// The epoch that the DataNode had acknowledged when it built this round.
        pub acknowledged: Epoch,
        /// The digests or replicas sent in this round.
        pub round: DigestRound,
        /// All RBW, RWR and RUR replicas in the storage. Sent only in the first round and with the
        /// last batch of replicas.
        pub open: Vec<OpenReplica>,
    }
}

wire_enum! {
    /// The contents of a round: part of the digest tree over a storage's FINALIZED replicas.
    pub enum DigestRound {
        /// The replica count and the root digest, sent in the first round.
        0 => Root { replicas: u64, digest: Digest },
        /// The [`hadal_types::DIGEST_FAN_OUT`] children of the root.
        1 => Nodes { digests: Vec<Digest> },
        /// The leaves under the requested children, in order. Each child has
        /// [`hadal_types::DIGEST_FAN_OUT`] leaves.
        2 => Leaves { of: Vec<u16>, digests: Vec<Digest> },
        /// The replicas in some of the requested leaves, packed and sorted as in a full report.
        /// `leaves` is in ascending order.
        3 => Replicas { leaves: Vec<u16>, finalized: Bytes },
    }
}

wire_enum! {
    /// What a NameNode requests next when a DataNode's digest for a storage differs from the
    /// NameNode's.
    pub enum DigestRequest {
        /// The children of the root.
        0 => Nodes,
        /// The leaves under these children of the root, which are listed in ascending order.
        1 => Leaves { of: Vec<u16> },
        /// The replicas in these leaves, which are listed in ascending order.
        2 => Replicas { leaves: Vec<u16> },
        /// A full report, which the DataNode may send without waiting for a new `report_slot`. The
        /// NameNode requests this if there are too many differences, or if it knows nothing about
        /// the storage.
        3 => Full,
    }
}

wire_struct! {
    /// A replica that is not FINALIZED.
    pub struct OpenReplica {
        /// The block ID, generation stamp and on-disk length.
        pub block: Block,
        /// RBW, RWR or RUR.
        pub state: ReplicaState,
    }
}

wire_struct! {
    /// How much a DataNode has of an open block.
    #[derive(Copy)]
    pub struct ReplicaLength {
        /// The replica's generation stamp and length, which are 0 if there is no replica.
        pub block: Block,
        /// How the length relates to the bytes that the writer has synced.
        pub kind: LengthKind,
    }
}

wire_enum! {
    /// What the length in a [`ReplicaLength`] covers.
    #[derive(Copy)]
    pub enum LengthKind {
        /// The bytes that the DataNode has flushed and acknowledged, including all synced ones.
        0 => Acknowledged,
        /// All synced bytes, and perhaps more. A restart made the DataNode forget what it had
        /// acknowledged.
        1 => Flushed,
        /// What is left after a fault that may have destroyed flushed bytes, such as a reboot.
        2 => Remains,
    }
}

wire_struct! {
    /// The replica changes on a DataNode, batched once per iteration of its event loop.
    pub struct IncrementalReport {
        /// The DataNode that sent the report.
        pub uuid: DatanodeUuid,
        /// The report's sequence number, which restarts at 1 after each registration.
        /// Acknowledgments are cumulative.
        pub sequence: u64,
        /// The changes, in the order they happened.
        pub changes: Vec<ReplicaChange>,
    }
}

wire_struct! {
    /// A change to one replica.
    pub struct ReplicaChange {
        /// The storage that holds the replica.
        pub storage: StorageUuid,
        /// The replica's block ID, generation stamp and length.
        pub block: Block,
        /// What happened to the replica.
        pub kind: ChangeKind,
        /// The DataNode that the balancer moved the replica from, or zero if there is none. If the
        /// block is now over-replicated, the replica on that DataNode should be deleted first.
        ///
        /// A DataNode names itself to report that its replica is damaged.
        pub delete_hint: DatanodeUuid,
    }
}

wire_enum! {
    /// The kinds of incremental change.
    #[derive(Copy)]
    pub enum ChangeKind {
        /// The replica was opened for writing (RBW).
        0 => Receiving,
        /// The replica was finalized.
        1 => Received,
        /// The replica was deleted.
        2 => Deleted,
    }
}

wire_struct! {
    /// A command to a DataNode. Commands run at most once, in `sequence` order, and only if `epoch`
    /// matches the DataNode's acknowledged epoch. They are numbered separately for each epoch and
    /// DataNode.
    pub struct Command {
        /// The epoch of the sending NameNode.
        pub epoch: Epoch,
        /// The sequence number, starting at 1.
        pub sequence: u64,
        /// The action to perform.
        pub action: Action,
    }
}

wire_enum! {
    /// An action that a NameNode can command a DataNode to perform.
    pub enum Action {
        /// Copy these replicas to other DataNodes.
        0 => Transfer { work: Vec<TransferWork> },
        /// Delete these replicas.
        1 => Invalidate { blocks: Vec<Block> },
        /// Recover these blocks, acting as the primary.
        2 => RecoverBlock { work: Vec<RecoveryWork> },
        /// Register again. DataNodes accept this command from any NameNode.
        3 => Register,
        /// Send a full report.
        4 => ReportNow,
        /// Set the bandwidth limit for balancing, in bytes per second.
        6 => BalancerBandwidth { bytes_per_s: u64 },
        /// Shut down. This command is not supported, as in HDFS.
        7 => Shutdown,
        /// Immediately verify these replicas, which were reported as corrupt, and report any that
        /// fail verification.
        8 => Verify { blocks: Vec<Block> },
        /// Like `Invalidate`, but move the replicas to the DataNode's trash, as HDFS does. They are
        /// kept there until the given upgrade is finalized.
        9 => SetAside { blocks: Vec<Block>, upgrade: TxId },
        /// Delete the replicas that were moved to the trash during this upgrade.
        10 => EmptyTrash { upgrade: TxId },
        /// Rebuild members of an erasure coding group, or check its parity.
        11 => ProcessGroup { work: Box<GroupWork> },
        /// Record that the import is finalized, and remove HDFS's files that are no longer used.
        12 => FinalizeImport,
        /// Restore the replicas that are in the trash under `upgrade`. Of several versions of a
        /// block, keep the newest one whose generation stamp the namespace issued. Those are the
        /// stamps up to `last_stamp` that are not `foreign`.
        @since(7) 140 => RestoreTrash {
            upgrade: TxId,
            foreign: Vec<StampRange>,
            last_stamp: GenerationStamp,
        },
    }
}

wire_struct! {
    /// A replica to transfer.
    pub struct TransferWork {
        /// The block whose replica is transferred.
        pub block: Block,
        /// The targets, in pipeline order. If the only target is the source itself, the replica
        /// moves to that target's storage. If more targets follow the source itself, it repairs its
        /// replica by reading theirs. Only a DataNode that has reported damage through
        /// [`ReplicaChange::delete_hint`], or whose replica is stale, is told to do that.
        pub targets: Vec<ReplicaTarget>,
    }
}

wire_struct! {
    /// A block to recover. The primary queries every location for its replica and decides on a
    /// length. It then updates all participants to that length, with `recovery_id` as the
    /// generation stamp, and reports the result with `CommitBlockSynchronization`.
    pub struct RecoveryWork {
        /// The block as the NameNode knows it. Replicas with an older generation stamp do not take
        /// part. The length is a lower bound or, for a truncate, the target length.
        pub block: Block,
        /// The new generation stamp. If a replica is already under recovery, the higher recovery ID
        /// wins: this recovery either supersedes the other one or is rejected.
        pub recovery_id: GenerationStamp,
        /// The DataNodes that may have a replica, including the primary.
        pub locations: Vec<ReplicaTarget>,
        /// Whether `locations` is missing a pipeline member that may still register. The primary
        /// treats that member as an unresponsive location.
        pub has_missing_member: bool,
        /// For a truncate, the length to which every participant is truncated in place. Shorter
        /// replicas do not take part. `CommitBlockSynchronization` must report exactly this length.
        pub truncate_to: Option<u64>,
        /// The upgrade in progress, if any. If recovery shortens a FINALIZED replica during an
        /// upgrade, a copy of the original is kept in the trash.
        pub upgrade: Option<TxId>,
        /// For a copy-on-truncate, the block that `block` replaces. A location that has no replica
        /// of `block` first creates one from the first `block.length` bytes of this block.
        pub source: Option<Block>,
        /// Replaces `locations` if `block` stands for a striped group.
        pub group: Option<Box<LocatedGroup>>,
        /// Replicas with these generation stamps are from an abandoned history and do not take part.
        @since(7, Vec::new()) pub foreign: Vec<StampRange>,
        /// The last recorded pipeline, whose members every acknowledged byte has reached. `None` if
        /// the NameNode is too old to say, and so to accept `RecoveryFailed` and `rotted_bytes`.
        @since(9, None) pub pipeline: Option<Vec<DatanodeUuid>>,
        /// The locations that had all of their disks when the NameNode planned this attempt.
        @since(9, Vec::new()) pub with_all_disks: Vec<DatanodeUuid>,
    }
}

wire_struct! {
    /// A range of generation stamps.
    #[derive(Copy)]
    pub struct StampRange {
        /// The lower bound, exclusive.
        pub after: GenerationStamp,
        /// The upper bound, inclusive.
        pub last: GenerationStamp,
    }
}

impl StampRange {
    /// Returns whether `stamp` is in the range.
    #[must_use]
    pub fn contains(&self, stamp: GenerationStamp) -> bool {
        self.after < stamp && stamp <= self.last
    }
}

/// The packed FINALIZED entries of a block report, read in place.
#[derive(Clone, Debug)]
pub struct ReportEntries(Bytes);

impl ReportEntries {
    /// Bytes per entry.
    pub const ENTRY_LEN: usize = 24;

    /// Wraps `bytes`, or returns `None` if the length is not a multiple of the entry size.
    #[must_use]
    pub fn new(bytes: Bytes) -> Option<Self> {
        bytes
            .len()
            .is_multiple_of(Self::ENTRY_LEN)
            .then_some(Self(bytes))
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len() / Self::ENTRY_LEN
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the entries in order.
    pub fn iter(&self) -> impl Iterator<Item = Block> + '_ {
        self.0
            .as_chunks::<{ Self::ENTRY_LEN }>()
            .0
            .iter()
            .map(|entry| {
                let word = |at: usize| {
                    u64::from_le_bytes(
                        entry[at..at + 8]
                            .try_into()
                            .expect("the slice is eight bytes long"),
                    )
                };
                Block {
                    id: BlockId(word(0)),
                    generation_stamp: GenerationStamp(word(8)),
                    length: word(16),
                }
            })
    }

    /// Appends one packed entry to `out`.
    pub fn push(out: &mut Vec<u8>, block: &Block) {
        out.extend_from_slice(&block.id.0.to_le_bytes());
        out.extend_from_slice(&block.generation_stamp.0.to_le_bytes());
        out.extend_from_slice(&block.length.to_le_bytes());
    }
}
