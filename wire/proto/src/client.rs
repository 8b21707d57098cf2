//! ClientProtocol: what users ask of a NameNode.

pub use crate::block_token::BlockToken;
use crate::protocol::{Protocol, ProtocolId};
pub use crate::proxied_user::{HadoopProtocol, ProxiedClient, ProxiedUser};
use crate::{admin, wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use hadal_types::{
    Block, BlockId, BlockPoolId, CallId, ClientId, DatanodeUuid, GenerationStamp, HaState, InodeId,
    StorageUuid, TxId, shard_of,
};

/// Longest path in bytes (HDFS: 8000 characters).
pub const PATH_LEN_MAX: usize = 8000;
/// Longest path component in bytes (HDFS: `dfs.namenode.fs-limits.max-component-length`).
pub const NAME_LEN_MAX: usize = 255;
/// Most path components (HDFS: 1000).
pub const PATH_DEPTH_MAX: usize = 1000;
/// Most files in one RenewLease. A client with more calls several times, so that no call takes long.
pub const RENEWED_FILES_MAX: usize = 1000;

/// Most blocks in one answer to GetBlockLocations. Finding the replicas of more would hold up other calls for too long.
pub const LOCATED_BLOCKS_MAX: usize = 250;

/// The protocol between clients and NameNodes.
pub struct ClientProtocol;

impl Protocol for ClientProtocol {
    const ID: ProtocolId = ProtocolId::Client;
    /// Enough for the names of ten thousand files to be joined.
    const REQUEST_CAP: usize = 2 << 20;
    type Request = ClientCall;
    type Response = Reply;
}

wire_struct! {
    /// One call. Mutating calls are executed at most once per (client, call): the outcome is kept in the
    /// journaled retry cache. The user is the name in the caller's certificate, or the one a node speaks for.
    pub struct ClientCall {
        /// Which client library instance.
        pub client: ClientId,
        /// Counts that client's calls; the same for every retry of a call.
        pub call: CallId,
        /// Highest txid this client has seen. A standby answers only when it has applied that edit, so the client never reads
        /// something older than before.
        pub seen: TxId,
        /// Whether a standby or observer may answer, if [`Request::is_standby_read`]; else only the active does.
        pub from_standby: bool,
        /// The user for whom a node calls. Nodes must name one; clients must not.
        pub proxied: Option<ProxiedUser>,
        /// What is asked.
        pub request: Request,
    }
}

wire_struct! {
    /// One answer, with the txid at which the call took effect or read. Clients send it back as [`ClientCall::seen`], and the
    /// simulator uses it to check the order of calls.
    pub struct Reply {
        /// A mutation's own txid; for a read, the last txid applied when it was evaluated.
        pub txid: TxId,
        /// The answer.
        pub response: Response,
    }
}

wire_enum! {
    /// What a client may ask.
    pub enum Request {
        /// Status of a path; [`Response::FileInfo`] with `None` when there is nothing.
        0 => GetFileInfo { path: String },
        /// One page of a directory, in name order; for a file the file itself.
        1 => GetListing {
            path: String,
            /// Name after which to go on; empty for the first page.
            start_after: String,
            /// Most entries wanted; the NameNode caps it at 1000.
            limit: u32,
        },
        /// Counts and sizes below a path.
        2 => GetContentSummary { path: String },
        /// Creates a directory. `true` also when it is there already.
        3 => Mkdirs { path: String, permission: u16, create_parent: bool },
        /// Creates a file and takes its lease; answered by [`Response::Created`].
        4 => Create {
            path: String,
            permission: u16,
            /// Replaces an existing file.
            overwrite: bool,
            create_parent: bool,
            replication: u16,
            /// Bytes per block.
            block_size: u64,
            /// Asks for the first block in the same answer, which saves the call of AddBlock. Only for writers whose data follow at
            /// once: an allocated block that was never written has no readable length and must be recovered.
            first_block: bool,
            /// As in AddBlock.
            writer_host: Option<IpAddr>,
        },
        /// Allocates the next block of an open file, and commits `previous`.
        5 => AddBlock {
            path: String,
            inode: InodeId,
            /// The block before it with its final length.
            previous: Option<Block>,
            /// DataNodes that just failed this client.
            exclude: Vec<DatanodeUuid>,
            /// Where the writer runs, if that is known: a DataNode there gets the first replica.
            writer_host: Option<IpAddr>,
        },
        /// Gives back a block that could not be written at all.
        6 => AbandonBlock { path: String, inode: InodeId, block: Block },
        /// Closes an open file. `false`: the last block lacks minimal replication, ask again.
        7 => Complete { path: String, inode: InodeId, last: Option<Block> },
        /// Records the length of the last block of an open file (hsync with update-length). Without a length nothing is recorded, and
        /// the answer only says whether the caller still holds the lease.
        8 => Fsync { path: String, inode: InodeId, last_block_length: Option<u64> },
        /// A new generation stamp for a block whose pipeline failed. Hadoop's clients send neither path nor inode; then the file is
        /// found by the block.
        9 => UpdateBlockForPipeline { path: String, inode: InodeId, block: Block },
        /// The nodes of the pipeline that goes on under the new stamp. Path and inode as in UpdateBlockForPipeline.
        10 => UpdatePipeline {
            path: String,
            inode: InodeId,
            old: Block,
            /// Same id, new stamp, length acknowledged so far.
            new: Block,
            nodes: Vec<ReplicaTarget>,
        },
        /// A replacement for a failed pipeline node. With `count` 0: the `existing` nodes with the addresses and shards that they
        /// have now.
        11 => GetAdditionalDatanode {
            path: String,
            inode: InodeId,
            block: Block,
            existing: Vec<ReplicaTarget>,
            exclude: Vec<DatanodeUuid>,
            count: u8,
        },
        /// Blocks of a range of a file with their locations, nearest to the caller first. After [`LOCATED_BLOCKS_MAX`] there
        /// can be more ([`LocatedBlocks::next_offset`]).
        12 => GetBlockLocations { path: String, offset: u64, length: u64, reader_host: Option<IpAddr> },
        /// Renames as HDFS's rename2 (`overwrite`) or, without it, refuses an existing target.
        13 => Rename { from: String, to: String, overwrite: bool },
        /// Removes; `false` when there is nothing.
        14 => Delete { path: String, recursive: bool },
        /// Sets permission bits (07777).
        15 => SetPermission { path: String, permission: u16 },
        /// Sets owner and group; empty leaves it.
        16 => SetOwner { path: String, owner: String, group: String },
        /// Sets times in ms since 1970; `None` leaves one as it is.
        17 => SetTimes { path: String, modified_ms: Option<u64>, accessed_ms: Option<u64> },
        /// Sets a file's replication; `false` for a directory.
        18 => SetReplication { path: String, replication: u16 },
        /// Renews the leases of these files, as far as this client holds them. Clients name only files with an open writer.
        /// Otherwise a file whose writer was dropped would stay open as long as its program writes others.
        19 => RenewLease {
            /// At most [`RENEWED_FILES_MAX`].
            files: Vec<InodeId>,
        },
        /// Starts lease recovery; `true` once the file is closed.
        20 => RecoverLease { path: String },
        /// Replicas found corrupt.
        21 => ReportBadBlocks { blocks: Vec<BadReplica> },
        /// Defaults a client uses for new files.
        22 => GetServerDefaults,
        /// Capacity and block counts of the whole cluster.
        23 => GetFsStats,
        /// State of this NameNode and who is active.
        24 => GetServiceState,
        /// Reopens a closed file for append and takes its lease; answered by [`Response::Appended`].
        25 => Append {
            path: String,
            /// Begins a new block even when the last one is partial (HDFS's `CreateFlag.NEW_BLOCK`).
            new_block: bool,
            /// As in AddBlock.
            writer_host: Option<IpAddr>,
        },
        /// Cuts a file to `length` bytes. [`Response::Flag`]: `true` when that is done. `false` when the last block is being
        /// recovered to its new length; the file is open until then, which IsFileClosed tells. If the call is repeated with the
        /// same length meanwhile, the answer is `false` again.
        26 => Truncate { path: String, length: u64 },
        /// Appends the blocks of `sources` to `target`, in order, and removes the sources. They must be closed files in the
        /// target's directory.
        27 => Concat { target: String, sources: Vec<String> },
        /// A page of the files that are open for write, after an inode.
        28 => ListOpenFiles { after: InodeId, path: String },
        /// Whether a file is closed.
        29 => IsFileClosed { path: String },
        /// Waits until the active's last edit is committed, and returns its txid as [`Reply::txid`]. A client that reads from a
        /// standby afterwards sees everything that was acknowledged to anybody before this call.
        30 => Msync,
        /// A page of the files that have a block without a good replica.
        31 => ListCorruptFileBlocks { path: String, cookie: u64 },
        /// As ListOpenFiles, but only files with a block that keeps a DataNode from being decommissioned. Only the active answers.
        32 => ListFilesBlockingDecommission { after: InodeId, path: String },
        /// Removes a file that this client began to write and does not need. [`Response::Flag`] is `false`, and nothing is removed,
        /// when the path leads to another inode by now, or another client has taken the file over or changed it.
        33 => Discard {
            path: String,
            inode: InodeId,
            /// Its last block as the writer knows it.
            last: Option<Block>,
        },
        /// Has a file closed, by lease recovery, that this client does not write any more. As RecoverLease, but nothing happens
        /// when another client holds the lease by now.
        34 => ReleaseLease { inode: InodeId },
        /// Renews every lease of this client. For programs that speak Hadoop's protocol, where the call names no files.
        35 => RenewAllLeases,
        /// Whether the user is the superuser: answered by [`Response::Done`], else by a fault. Nodes ask this before they carry
        /// an operator's request out for a user.
        64 => CheckSuperuser {
            /// That request, for the audit log.
            request: Option<Box<admin::Request>>,
        },
    }
}

impl Request {
    /// Whether the call changes the namespace: journaled, retry-cached, refused in safe mode.
    #[must_use]
    pub fn is_mutation(&self) -> bool {
        matches!(
            self,
            Self::Mkdirs { .. }
                | Self::Create { .. }
                | Self::AddBlock { .. }
                | Self::AbandonBlock { .. }
                | Self::Complete { .. }
                | Self::Fsync { .. }
                | Self::UpdateBlockForPipeline { .. }
                | Self::UpdatePipeline { .. }
                | Self::Rename { .. }
                | Self::Delete { .. }
                | Self::SetPermission { .. }
                | Self::SetOwner { .. }
                | Self::SetTimes { .. }
                | Self::SetReplication { .. }
                | Self::RecoverLease { .. }
                | Self::Append { .. }
                | Self::Truncate { .. }
                | Self::Concat { .. }
                | Self::Discard { .. }
                | Self::ReleaseLease { .. }
        )
    }

    /// All paths in the request, so that they can be replaced.
    pub fn paths_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let (first, second, more): (_, _, &mut [String]) = match self {
            Self::GetFileInfo { path }
            | Self::GetListing { path, .. }
            | Self::GetContentSummary { path }
            | Self::Mkdirs { path, .. }
            | Self::Create { path, .. }
            | Self::AddBlock { path, .. }
            | Self::AbandonBlock { path, .. }
            | Self::Complete { path, .. }
            | Self::Fsync { path, .. }
            | Self::UpdateBlockForPipeline { path, .. }
            | Self::UpdatePipeline { path, .. }
            | Self::GetAdditionalDatanode { path, .. }
            | Self::GetBlockLocations { path, .. }
            | Self::Delete { path, .. }
            | Self::SetPermission { path, .. }
            | Self::SetOwner { path, .. }
            | Self::SetTimes { path, .. }
            | Self::SetReplication { path, .. }
            | Self::RecoverLease { path }
            | Self::Append { path, .. }
            | Self::Truncate { path, .. }
            | Self::ListOpenFiles { path, .. }
            | Self::IsFileClosed { path }
            | Self::ListCorruptFileBlocks { path, .. }
            | Self::ListFilesBlockingDecommission { path, .. }
            | Self::Discard { path, .. } => (Some(path), None, &mut []),
            Self::Rename { from, to, .. } => (Some(from), Some(to), &mut []),
            Self::Concat { target, sources } => (Some(target), None, sources),
            Self::RenewLease { .. }
            | Self::RenewAllLeases
            | Self::ReleaseLease { .. }
            | Self::ReportBadBlocks { .. }
            | Self::GetServerDefaults
            | Self::GetFsStats
            | Self::GetServiceState
            | Self::CheckSuperuser { .. }
            | Self::Msync => (None, None, &mut []),
        };
        first.into_iter().chain(second).chain(more)
    }

    /// Whether a standby or observer may answer it: it needs only the namespace and block locations.
    #[must_use]
    pub fn is_standby_read(&self) -> bool {
        matches!(
            self,
            Self::GetFileInfo { .. }
                | Self::GetListing { .. }
                | Self::GetContentSummary { .. }
                | Self::GetBlockLocations { .. }
                | Self::GetServerDefaults
                | Self::ListOpenFiles { .. }
                | Self::IsFileClosed { .. }
                | Self::CheckSuperuser { .. }
        )
    }
}

wire_enum! {
    /// What a NameNode answers.
    pub enum Response {
        /// Done; nothing to say.
        0 => Done,
        /// Yes or no, as the request's doc says.
        1 => Flag { value: bool },
        /// To GetFileInfo.
        2 => FileInfo { status: Option<FileStatus> },
        /// To GetListing.
        3 => Listing {
            entries: Vec<FileStatus>,
            /// How many entries follow this page.
            remaining: u64,
        },
        /// To GetContentSummary.
        4 => ContentSummary { summary: ContentSummary },
        /// To AddBlock and GetAdditionalDatanode.
        5 => LocatedBlock { block: Option<LocatedBlock> },
        /// To UpdateBlockForPipeline.
        6 => NewStamp { generation_stamp: GenerationStamp, token: BlockToken },
        /// To GetBlockLocations.
        7 => Locations { locations: LocatedBlocks },
        /// To GetServerDefaults.
        8 => Defaults { defaults: ServerDefaults },
        /// To GetFsStats.
        9 => FsStats { stats: FsStats },
        /// To GetServiceState.
        10 => ServiceState {
            state: HaState,
            /// Node id of the active NameNode, empty when unknown.
            active: String,
        },
        /// To ListOpenFiles and ListFilesBlockingDecommission.
        11 => OpenFiles {
            /// Can be empty though there are more.
            files: Vec<OpenFile>,
            /// The next page comes after this inode; `None`: there is none.
            next: Option<InodeId>,
        },
        /// To ListCorruptFileBlocks.
        12 => CorruptFiles { paths: Vec<String>, cookie: u64 },
        /// To Append.
        13 => Appended {
            /// The partial last block, open again with its old generation stamp and length. Its FINALIZED replicas are the
            /// pipeline. The writer asks for a new stamp (UpdateBlockForPipeline), sets the pipeline up with it, and reports that
            /// (UpdatePipeline) before it writes. `None`: the writer begins with AddBlock.
            reopened: Option<LocatedBlock>,
            /// The file's last block, reopened or not. Until the writer has written a block itself, this is the `previous` of
            /// AddBlock and the `last` of Complete. `None` for an empty file.
            last: Option<Block>,
            /// The file as it is now, open.
            status: Box<FileStatus>,
        },
        /// To Create. A repeated call gets the same answer.
        14 => Created {
            /// The new file, open and empty.
            status: Box<FileStatus>,
            /// The first block, if it was asked for and there are DataNodes for it. `None`: the writer begins with AddBlock,
            /// which says why there is none. The answer to a repeated call can have a block without locations, if the new active
            /// knows no DataNode yet; then the writer begins with AddBlock, too. A writer that has nothing to write gives the
            /// block back (AbandonBlock).
            block: Option<LocatedBlock>,
        },
    }
}

wire_struct! {
    /// The answer to `GetFileInfo`, and one entry of a listing.
    pub struct FileStatus {
        /// Last component of the path; empty for the root.
        pub name: String,
        /// Number of the inode.
        pub inode: InodeId,
        /// A directory.
        pub is_dir: bool,
        /// Bytes, 0 for a directory. An open file counts its finished blocks and what was recorded of the last.
        pub length: u64,
        /// Copies wanted, 0 for a directory.
        pub replication: u16,
        /// Bytes per block, 0 for a directory.
        pub block_size: u64,
        /// Last change, ms since 1970.
        pub modified_ms: u64,
        /// Last access, ms since 1970.
        pub accessed_ms: u64,
        /// Bits 07777.
        pub permission: u16,
        /// Owner's name.
        pub owner: String,
        /// Group's name.
        pub group: String,
        /// Entries in a directory.
        pub children: u64,
        /// Open for write.
        pub under_construction: bool,
    }
}

wire_struct! {
    /// What `count` and `du` show.
    pub struct ContentSummary {
        /// Directories, the path itself included.
        pub directories: u64,
        /// Files.
        pub files: u64,
        /// Bytes in files.
        pub length: u64,
        /// Bytes times replication.
        pub space_consumed: u64,
        /// Most files and directories that may be there, if there is a limit.
        pub quota: Option<u64>,
        /// Most bytes times replication, if there is a limit.
        pub space_quota: Option<u64>,
    }
}

wire_struct! {
    /// One storage of one DataNode, with where to dial it.
    pub struct ReplicaTarget {
        /// Which DataNode.
        pub datanode: DatanodeUuid,
        /// Which of its storages.
        pub storage: StorageUuid,
        /// Its node id (`dn1`), the name in its certificate.
        pub name: String,
        /// Address of its first shard; shard k listens on port + k.
        pub address: SocketAddr,
        /// How many shards it has.
        pub shards: u16,
        /// Its rack (`/default-rack`).
        pub rack: String,
    }
}

impl ReplicaTarget {
    /// Address of the shard that owns this block. `None` if there is no such port.
    #[must_use]
    pub fn address_for(&self, block: BlockId) -> Option<SocketAddr> {
        let mut address = self.address;
        address.set_port(address.port().checked_add(shard_of(block, self.shards))?);
        Some(address)
    }
}

wire_struct! {
    /// A block of a file with its replicas.
    pub struct LocatedBlock {
        /// Id, stamp, length.
        pub block: Block,
        /// Where the block starts in the file.
        pub offset: u64,
        /// Good replicas (or pipeline targets), best first.
        pub locations: Vec<ReplicaTarget>,
        /// All known replicas are corrupt.
        pub corrupt: bool,
        /// Last block of an open file: its length is a lower bound.
        pub under_construction: bool,
        /// Corrupt replicas known of it.
        pub corrupt_replicas: u16,
        /// Right to access it.
        pub token: BlockToken,
    }
}

wire_struct! {
    /// A file's blocks in a range.
    pub struct LocatedBlocks {
        /// Which pool they are in.
        pub pool: BlockPoolId,
        /// The file's inode.
        pub inode: InodeId,
        /// Length of the file, as [`FileStatus::length`].
        pub file_length: u64,
        /// Open for write.
        pub under_construction: bool,
        /// The blocks that overlap the range, in order.
        pub blocks: Vec<LocatedBlock>,
    }
}

impl LocatedBlocks {
    /// The offset at which to ask for the next blocks; `None` if there are no more.
    #[must_use]
    pub fn next_offset(&self) -> Option<u64> {
        let last = self.blocks.last()?;
        let is_cut =
            self.blocks.len().is_multiple_of(LOCATED_BLOCKS_MAX) && !last.under_construction;
        is_cut.then_some(last.offset + last.block.length)
    }
}

wire_struct! {
    /// A replica a reader or DataNode found corrupt.
    pub struct BadReplica {
        /// Which block.
        pub block: Block,
        /// On which DataNode.
        pub datanode: DatanodeUuid,
        /// In which storage; zero when unknown.
        pub storage: StorageUuid,
    }
}

wire_struct! {
    /// Defaults for new files.
    pub struct ServerDefaults {
        /// Bytes per block.
        pub block_size: u64,
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// Data bytes per packet.
        pub packet_size: u32,
        /// Copies.
        pub replication: u16,
        /// Which pool new blocks are in.
        pub pool: BlockPoolId,
        /// Lease soft limit in ms; clients renew at half of it.
        pub lease_soft_limit_ms: u64,
    }
}

wire_struct! {
    /// The whole cluster in numbers. Bytes unless said otherwise.
    #[derive(Default)]
    pub struct FsStats {
        /// On live DataNodes.
        pub capacity: u64,
        /// By the block pool.
        pub used: u64,
        /// Free for the block pool.
        pub remaining: u64,
        /// Blocks below their replication.
        pub under_replicated: u64,
        /// Blocks with a corrupt replica.
        pub corrupt_blocks: u64,
        /// Blocks without any good replica.
        pub missing_blocks: u64,
        /// Files and directories.
        pub inodes: u64,
        /// Blocks.
        pub blocks: u64,
        /// Memory of the NameNode that answers for files and directories, about.
        pub tree_bytes: u64,
        /// Memory of the NameNode that answers for blocks and their locations, about.
        pub map_bytes: u64,
    }
}

wire_struct! {
    /// A file open for write.
    pub struct OpenFile {
        /// Its inode.
        pub inode: InodeId,
        /// Its path.
        pub path: String,
        /// Who holds the lease.
        pub holder: ClientId,
    }
}
