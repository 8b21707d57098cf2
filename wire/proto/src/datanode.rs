//! DatanodeProtocol: registration, heartbeats, reports, and the commands that come back.

pub use crate::block_token::{BlockKey, KeySecret};
use crate::client::{BadReplica, BlockToken, ReplicaTarget};
use crate::codec::{DecodeError, Input, Output, Wire, get_string, put_str};
use crate::protocol::{Protocol, ProtocolId};
pub use crate::upgrade::RolledBack;
use crate::{wire_enum, wire_struct};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::net::SocketAddr;
use hadal_types::{
    Block, BlockId, DatanodeUuid, Digest, Epoch, FormatRange, FormatVersion, GenerationStamp,
    HaState, NamespaceInfo, ReplicaState, StorageUuid, TxId,
};

/// Most replicas in one block report call; a larger storage sends several parts. The NameNode compares a part with its block map in
/// a few milliseconds, and everybody else waits for that.
pub const REPORT_PART_MAX: usize = 100_000;

/// Most round trips in a heartbeat.
pub const ROUND_TRIPS_MAX: usize = 32;

/// The protocol between DataNodes and NameNodes.
pub struct DatanodeProtocol;

impl Protocol for DatanodeProtocol {
    const ID: ProtocolId = ProtocolId::Datanode;
    type Request = Request;
    type Response = Response;
}

wire_enum! {
    /// What a DataNode says.
    pub enum Request {
        /// First step of the handshake: asks which namespace this NameNode serves.
        0 => VersionRequest,
        /// Second step: the DataNode introduces itself.
        1 => Register { registration: Registration },
        /// Says that the DataNode is alive, and how full it is.
        2 => Heartbeat { heartbeat: Heartbeat },
        /// A part of a full report of one storage.
        3 => BlockReport { report: BlockReport },
        /// What changed since the last incremental report; acknowledged by its sequence number.
        4 => IncrementalReport { report: IncrementalReport },
        /// Corrupt replicas.
        5 => ReportBadBlocks { blocks: Vec<BadReplica> },
        /// An error that an operator should see.
        6 => ErrorReport { message: String },
        /// Result of a block recovery.
        7 => CommitBlockSynchronization {
            block: BlockId,
            /// Recovery id, which is the new generation stamp.
            recovery_id: GenerationStamp,
            length: u64,
            /// The replicas that took part, and are equal now.
            nodes: Vec<ReplicaTarget>,
            /// Nothing was recoverable: drop the block.
            delete: bool,
        },
        /// A copy ordered by [`Action::Transfer`] failed, and the DataNode does not repeat it. The NameNode can choose another
        /// source or other targets at once, instead of after a time-out. If the source's own replica is corrupt, it sends
        /// `ReportBadBlocks` first.
        8 => TransferFailed {
            /// Who was to copy.
            uuid: DatanodeUuid,
            /// Which replica.
            block: Block,
            /// The first target of the pipeline that could not be reached or refused; zero when the source itself is
            /// to blame (no such replica, unreadable, bad checksum).
            target: DatanodeUuid,
        },
        /// One round of a digest report of one storage.
        9 => DigestReport { report: DigestReport },
        /// A client appends to a reopened block without taking a new generation stamp, so the first
        /// DataNode of its pipeline asks for one. `block` is the block as it was reopened.
        10 => BeginAppend { block: Block },
        /// The pipeline of that append is set up under the new stamp. Once this is answered, replicas
        /// with the old stamp are stale, and the pipeline may acknowledge bytes. Idempotent.
        11 => ConfirmAppend {
            /// As in BeginAppend.
            block: Block,
            /// What BeginAppend answered.
            generation_stamp: GenerationStamp,
            /// The DataNodes that have the new stamp.
            pipeline: Vec<DatanodeUuid>,
        },
    }
}

impl Request {
    /// Whether it changes the namespace. Only the active NameNode answers such a call.
    #[must_use]
    pub fn makes_edit(&self) -> bool {
        matches!(
            self,
            Self::CommitBlockSynchronization { .. }
                | Self::BeginAppend { .. }
                | Self::ConfirmAppend { .. }
        )
    }
}

wire_enum! {
    /// What a NameNode answers to a DataNode.
    pub enum Response {
        /// To VersionRequest. With the claim a DataNode knows the active before its first heartbeat.
        0 => Version {
            info: NamespaceInfo,
            software: String,
            claim: Claim,
            /// The upgrades that were taken back, oldest first. They stay here, as a DataNode or a disk may come back much later.
            rolled_back: Vec<RolledBack>,
        },
        /// To Register.
        1 => Registered {
            info: NamespaceInfo,
            /// The keys of this NameNode for block tokens; empty when they are off.
            keys: Vec<BlockKey>,
            /// The version in which the namespace is stored. The DataNode writes that one, too.
            format: FormatVersion,
        },
        /// To Heartbeat.
        2 => Heartbeat {
            claim: Claim,
            /// A command runs only if its epoch equals the acknowledged one.
            commands: Vec<Command>,
            /// A full report of this storage may be sent now.
            report_slot: Option<StorageUuid>,
            /// As in Registered. They change now and then; all are sent each time, so that none can be missed.
            keys: Vec<BlockKey>,
            /// As in Registered.
            format: FormatVersion,
        },
        /// To reports.
        3 => Reported {
            /// Sequence of the incremental report now applied or queued.
            sequence: u64,
            claim: Claim,
            commands: Vec<Command>,
        },
        /// To the rest.
        4 => Done,
        /// To DigestReport.
        5 => Digest {
            /// Sequence of the incremental report now applied or queued.
            sequence: u64,
            claim: Claim,
            /// What to send next. The slot of this report covers that, too. `None`: the report is complete.
            ask: Option<DigestAsk>,
        },
        /// To BeginAppend.
        6 => NewStamp {
            block: BlockId,
            generation_stamp: GenerationStamp,
            /// For the rest of the pipeline: the client's own token allows no newer stamp.
            token: BlockToken,
        },
    }
}

wire_struct! {
    /// What a NameNode claims to be. Of two NameNodes that claim to be active, DataNodes obey the one with the higher epoch. The
    /// txid alone could keep them with a deposed active whose uncommitted edits ran ahead.
    pub struct Claim {
        /// Its role.
        pub state: HaState,
        /// The epoch it writes in; zero for a standby.
        pub epoch: Epoch,
        /// Last committed txid it knows.
        pub txid: TxId,
    }
}

wire_struct! {
    /// The newest things a DataNode knows of. A NameNode whose namespace is older than these was deposed, or its metadata were
    /// set back, for example by a restore from a backup.
    #[derive(Copy, Default)]
    pub struct Newest {
        /// Highest epoch of an active NameNode.
        pub epoch: Epoch,
        /// Highest txid that an active NameNode said was committed.
        pub txid: TxId,
        /// In which epoch it said so.
        pub txid_epoch: Epoch,
        /// Highest block id among its replicas.
        pub block: BlockId,
        /// Highest generation stamp among its replicas.
        pub generation_stamp: GenerationStamp,
    }
}

/// Where a node serves HTTP, if it does. On the wire the address or an empty text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HttpAddress(pub Option<SocketAddr>);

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
    /// A DataNode introduces itself.
    pub struct Registration {
        /// Lasting identity.
        pub uuid: DatanodeUuid,
        /// Node id, as in its certificate.
        pub name: String,
        /// Address of shard 0.
        pub address: SocketAddr,
        /// Address of its HTTP server.
        pub http_address: HttpAddress,
        /// How many shards, on consecutive ports.
        pub shards: u16,
        /// Rack, `/default-rack` unless configured.
        pub rack: String,
        /// The versions that its software speaks and reads.
        pub formats: FormatRange,
        /// The namespace that VersionRequest returned.
        pub info: NamespaceInfo,
        /// Software version, for `-report`.
        pub software: String,
        /// Its storages.
        pub storages: Vec<StorageReport>,
        /// The newest things it knows of.
        pub newest: Newest,
        /// The epoch of the active NameNode with which it is registered; zero for none. If a storage was copied to another
        /// machine, standbys see by this which copy the active serves.
        pub served_in: Epoch,
    }
}

wire_struct! {
    /// One storage in numbers; bytes.
    #[derive(Default)]
    pub struct StorageReport {
        /// Which.
        pub storage: StorageUuid,
        /// Its disk failed.
        pub failed: bool,
        /// Of its file system.
        pub capacity: u64,
        /// By Hadal.
        pub used: u64,
        /// Usable.
        pub remaining: u64,
        /// By this block pool.
        pub pool_used: u64,
        /// Replicas in it.
        pub blocks: u64,
        /// How long it lately took to close a replica durably, on average, in microseconds. 0: none was closed.
        pub sync_us: u32,
    }
}

wire_struct! {
    /// A heartbeat.
    #[derive(Default)]
    pub struct Heartbeat {
        /// Who.
        pub uuid: DatanodeUuid,
        /// Per storage.
        pub storages: Vec<StorageReport>,
        /// Transfers in progress.
        pub transfers: u32,
        /// Open block streams.
        pub streams: u32,
        /// Volumes lost since start.
        pub failed_volumes: u32,
        /// The epoch this DataNode acknowledges, zero for none.
        pub acknowledged: Epoch,
        /// Storages of which the DataNode wants to send a full report.
        pub wants_report: Vec<StorageUuid>,
        /// Highest command sequence executed of that epoch.
        pub executed: u64,
        /// The newest things it knows of.
        pub newest: Newest,
        /// As in [`Registration::served_in`].
        pub served_in: Epoch,
        /// How far away other DataNodes are, at most [`ROUND_TRIPS_MAX`] of those with a connection.
        pub round_trips: Vec<RoundTrip>,
        /// The upgrades for which it keeps deleted replicas.
        pub set_aside: Vec<TxId>,
    }
}

wire_struct! {
    /// The time for a datagram to another DataNode and its acknowledgement.
    pub struct RoundTrip {
        /// The other DataNode's node id.
        pub to: String,
        /// The estimate of the transport, in microseconds.
        pub us: u32,
    }
}

wire_struct! {
    /// A part of a full report of one storage, sorted by `mix(block id)`; FINALIZED replicas as packed entries,
    /// open ones listed.
    pub struct BlockReport {
        /// Who.
        pub uuid: DatanodeUuid,
        /// Which storage.
        pub storage: StorageUuid,
        /// Counts this DataNode's full reports; all parts of one share it.
        pub report_id: u64,
        /// This part, from 0.
        pub part: u32,
        /// Parts in all.
        pub parts: u32,
        /// Incremental report sequence this report includes.
        pub includes: u64,
        /// The epoch that the DataNode acknowledged when it made the report. A new active trusts the report for deletions only if
        /// this is its own epoch: before, the DataNode may have obeyed the former active.
        pub acknowledged: Epoch,
        /// FINALIZED replicas: 24 bytes each, little-endian `{id u64, generation stamp u64, length u64}`, read in
        /// place ([`ReportEntries`]).
        pub finalized: Bytes,
        /// RBW and RWR replicas; only in the last part.
        pub open: Vec<OpenReplica>,
    }
}

wire_struct! {
    /// One round of a digest report: what the NameNode asked for. The DataNode makes it when all earlier changes are sent, and sends
    /// it after them on the same stream. The digests are those of [`hadal_types::DigestTree`].
    pub struct DigestReport {
        /// Who.
        pub uuid: DatanodeUuid,
        /// Which storage.
        pub storage: StorageUuid,
        /// Counts this DataNode's reports, full and digest ones; all rounds of one share it.
        pub report_id: u64,
        /// Incremental report sequence this round includes.
        pub includes: u64,
        /// Epoch acknowledged when this round was made.
        pub acknowledged: Epoch,
        /// The content.
        pub round: DigestRound,
        /// Every replica of the storage that is RBW, RWR or RUR. Only in the first round, and with the last replicas.
        pub open: Vec<OpenReplica>,
    }
}

wire_enum! {
    /// The content of a round: a part of the digest tree over a storage's FINALIZED replicas.
    pub enum DigestRound {
        /// How many there are, and the root: the first round.
        0 => Root { replicas: u64, digest: Digest },
        /// The [`hadal_types::DIGEST_FAN_OUT`] children of the root.
        1 => Nodes { digests: Vec<Digest> },
        /// The leaves below the children asked for: [`hadal_types::DIGEST_FAN_OUT`] each, in order.
        2 => Leaves { of: Vec<u16>, digests: Vec<Digest> },
        /// The replicas in some of the leaves asked for, packed and sorted as in a full report. `leaves` is in ascending order.
        3 => Replicas { leaves: Vec<u16>, finalized: Bytes },
    }
}

wire_enum! {
    /// What a NameNode asks for when its own digest of a storage differs.
    pub enum DigestAsk {
        /// The children of the root.
        0 => Nodes,
        /// The leaves below these children of the root, in ascending order.
        1 => Leaves { of: Vec<u16> },
        /// The replicas in these leaves, in ascending order.
        2 => Replicas { leaves: Vec<u16> },
        /// A full report, in the same slot: too much differs, or nothing is known.
        3 => Full,
    }
}

wire_struct! {
    /// A replica that is not FINALIZED.
    pub struct OpenReplica {
        /// Id, stamp and length on disk.
        pub block: Block,
        /// RBW, RWR or RUR.
        pub state: ReplicaState,
    }
}

wire_struct! {
    /// What changed on this DataNode, in one batch per turn of its event loop.
    pub struct IncrementalReport {
        /// Who.
        pub uuid: DatanodeUuid,
        /// Counts from 1 per registration; acknowledged cumulatively.
        pub sequence: u64,
        /// In order.
        pub changes: Vec<ReplicaChange>,
    }
}

wire_struct! {
    /// One change of one replica.
    pub struct ReplicaChange {
        /// Where.
        pub storage: StorageUuid,
        /// Id, stamp, length.
        pub block: Block,
        /// What happened.
        pub kind: ChangeKind,
        /// If the block has too many replicas now, the one on this DataNode should be deleted first: the balancer moved it. Zero
        /// for none.
        pub delete_hint: DatanodeUuid,
    }
}

wire_enum! {
    /// The kinds of incremental change.
    #[derive(Copy)]
    pub enum ChangeKind {
        /// RBW opened.
        0 => Receiving,
        /// FINALIZED.
        1 => Received,
        /// Gone.
        2 => Deleted,
    }
}

wire_struct! {
    /// A command to a DataNode. It runs only if `epoch` is the one that the DataNode acknowledges, at most once, and in order of
    /// `sequence`. Commands are numbered per epoch and DataNode.
    pub struct Command {
        /// Epoch of the NameNode that sends it.
        pub epoch: Epoch,
        /// Counts from 1.
        pub sequence: u64,
        /// What to do.
        pub action: Action,
    }
}

wire_enum! {
    /// What a DataNode can be told to do.
    pub enum Action {
        /// Copy these replicas to other DataNodes.
        0 => Transfer { work: Vec<TransferWork> },
        /// Delete these replicas.
        1 => Invalidate { blocks: Vec<Block> },
        /// Recover these blocks as primary.
        2 => RecoverBlock { work: Vec<RecoveryWork> },
        /// Register again. DataNodes obey this from any NameNode.
        3 => Register,
        /// Send a full report.
        4 => ReportNow,
        /// Bytes per second for balancing.
        6 => BalancerBandwidth { bytes_per_s: u64 },
        /// Unsupported, as in HDFS.
        7 => Shutdown,
        /// Read these replicas at once, because somebody calls them corrupt, and report those that are.
        8 => Verify { blocks: Vec<Block> },
        /// As Invalidate, but keep the bytes until this upgrade is finalized (HDFS: the DataNode's trash).
        9 => SetAside { blocks: Vec<Block>, upgrade: TxId },
        /// Remove what was set aside for this upgrade.
        10 => EmptyTrash { upgrade: TxId },
    }
}

wire_struct! {
    /// One replica to copy.
    pub struct TransferWork {
        /// Which.
        pub block: Block,
        /// To whom, as a pipeline.
        pub targets: Vec<ReplicaTarget>,
    }
}

wire_struct! {
    /// One block to recover. The primary asks every location for its replica, decides the length, gives all participants that
    /// length and `recovery_id` as generation stamp, and reports the result by CommitBlockSynchronization.
    pub struct RecoveryWork {
        /// The block as the NameNode knows it: replicas of an older stamp do not take part; its length is a lower
        /// bound (for truncate: the length wanted).
        pub block: Block,
        /// Its new generation stamp. A replica that is under recovery with a lower id joins this one; with a higher id it refuses.
        pub recovery_id: GenerationStamp,
        /// DataNodes that may have a replica, the primary itself among them.
        pub locations: Vec<ReplicaTarget>,
        /// `locations` lacks a member of the pipeline that may still register. The primary treats
        /// it like a location that does not answer.
        pub awaits_others: bool,
        /// For truncate: the length every participant is cut to, in place. Replicas shorter than this do not take
        /// part. CommitBlockSynchronization must carry exactly this length.
        pub truncate_to: Option<u64>,
        /// If a FINALIZED replica gets shorter, a copy of it as it was is set aside for this upgrade.
        pub upgrade: Option<TxId>,
    }
}

/// Packed FINALIZED entries of a report, read in place.
#[derive(Clone, Debug)]
pub struct ReportEntries(Bytes);

impl ReportEntries {
    /// Bytes per entry.
    pub const ENTRY_LEN: usize = 24;

    /// Checks that the bytes are whole entries.
    #[must_use]
    pub fn new(bytes: Bytes) -> Option<Self> {
        bytes
            .len()
            .is_multiple_of(Self::ENTRY_LEN)
            .then_some(Self(bytes))
    }

    /// How many entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len() / Self::ENTRY_LEN
    }

    /// None at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The entries in order.
    pub fn iter(&self) -> impl Iterator<Item = Block> + '_ {
        self.0.chunks_exact(Self::ENTRY_LEN).map(|entry| {
            let word = |at: usize| {
                u64::from_le_bytes(
                    entry[at..at + 8]
                        .try_into()
                        .expect("a slice of eight bytes"),
                )
            };
            Block {
                id: BlockId(word(0)),
                generation_stamp: GenerationStamp(word(8)),
                length: word(16),
            }
        })
    }

    /// Packs one entry.
    pub fn push(out: &mut Vec<u8>, block: &Block) {
        out.extend_from_slice(&block.id.0.to_le_bytes());
        out.extend_from_slice(&block.generation_stamp.0.to_le_bytes());
        out.extend_from_slice(&block.length.to_le_bytes());
    }
}
