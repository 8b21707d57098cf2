//! ClientProtocol: what users ask of a NameNode.

mod request;
mod table;

pub use request::Request;
pub use table::{Audit, Cost, Kind, Paths, Retry};

pub use crate::block_token::BlockToken;
use crate::protocol::{Protocol, ProtocolId};
pub use crate::proxied_user::{HadoopProtocol, ProxiedClient, ProxiedUser};
use crate::{Fault, wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use hadal_types::{
    Block, BlockId, BlockPoolId, CallId, ClientId, DatanodeUuid, GenerationStamp, HaState, InodeId,
    StorageUuid, TraceContext, TxId, shard_of,
};

/// Longest path that can be created, in UTF-16 code units (HDFS: `MAX_PATH_LENGTH`).
pub const PATH_LEN_MAX: usize = 8000;
/// Longest path component in bytes (HDFS: `dfs.namenode.fs-limits.max-component-length`).
pub const NAME_LEN_MAX: usize = 255;
/// Most path components (HDFS: 1000).
pub const PATH_DEPTH_MAX: usize = 1000;
/// Most files in one RenewLease. A client with more calls several times, so that no call takes long.
pub const RENEWED_FILES_MAX: usize = 1000;

/// HDFS's name for the only storage policy, which keeps every replica on a disk.
pub const STORAGE_POLICY: &str = "HOT";
/// HDFS's name for the erasure coding policy that stands for plain replication.
pub const REPLICATION_POLICY: &str = "replication";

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
        /// The caller's span, if it is traced.
        pub trace: Option<TraceContext>,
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
    /// What a NameNode answers.
    pub enum Response {
        /// Done; nothing to say.
        0 => Done,
        /// Yes or no, as the request's doc says.
        1 => Flag { value: bool },
        /// To GetFileInfo and the other calls that ask about one inode.
        2 => FileInfo { status: Option<FileStatus> },
        /// To GetListing.
        3 => Listing { listing: Option<Listing> },
        /// To GetContentSummary and GetQuotaUsage.
        4 => ContentSummary { summary: ContentSummary },
        /// To AddBlock and GetAdditionalDatanode.
        5 => LocatedBlock { block: Option<LocatedBlock> },
        /// To UpdateBlockForPipeline.
        6 => NewStamp {
            generation_stamp: GenerationStamp,
            token: BlockToken,
            /// The DataNodes on which the token may still create a replica: the pipeline of a block
            /// without recorded bytes. Java's client retries a failed setup with a new stamp.
            creates_on: Vec<ReplicaTarget>,
        },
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
        /// To GetBatchedListing.
        15 => BatchedListing {
            /// One for each path from the request's cursor on, as far as the page goes.
            listings: Vec<PathListing>,
            /// Where the next page starts; `None` if this is the last one.
            next: Option<ListingCursor>,
        },
    }
}

impl Response {
    /// The files whose blocks this answer locates for a reader.
    pub fn located_files(&self) -> impl Iterator<Item = &LocatedBlocks> {
        let (mut file, mut statuses, mut batch) = (None, &[][..], &[][..]);
        match self {
            Self::Locations { locations } => file = Some(locations),
            Self::FileInfo { status } => statuses = status.as_slice(),
            Self::Listing {
                listing: Some(listing),
            } => statuses = &listing.entries,
            Self::BatchedListing { listings, .. } => batch = listings,
            _ => {}
        }
        let batch = batch.iter().flat_map(|path| match path {
            PathListing::Listed { listing } => &listing.entries[..],
            PathListing::Failed { .. } => &[],
        });
        let listed = statuses.iter().chain(batch);
        file.into_iter()
            .chain(listed.filter_map(|status| status.locations.as_deref()))
    }
}

wire_struct! {
    /// One page of a directory.
    pub struct Listing {
        /// In name order.
        pub entries: Vec<FileStatus>,
        /// How many entries follow this page.
        pub remaining: u64,
        /// The path is a file, and the only entry is that file.
        pub is_file: bool,
    }
}

wire_enum! {
    /// The outcome for one path of a batched listing.
    pub enum PathListing {
        /// The path's entries on this page.
        0 => Listed { listing: Listing },
        /// The path is missing or cannot be listed.
        1 => Failed { fault: Fault },
    }
}

wire_struct! {
    /// A position in a batched listing.
    #[derive(Default)]
    pub struct ListingCursor {
        /// Index into the request's paths.
        pub path: u32,
        /// The name in that path after which the listing continues; empty at its start.
        pub start_after: String,
    }
}

wire_struct! {
    /// One entry of a POSIX access control list.
    pub struct AclEntry {
        /// Part of the default ACL that new children inherit, rather than of the access ACL.
        pub is_default: bool,
        /// Whom the entry applies to.
        pub kind: AclKind,
        /// A user or group; empty for the inode's own owner or group, the mask and others.
        pub name: String,
        /// A sum of 4 (read), 2 (write) and 1 (execute).
        pub access: u8,
    }
}

wire_enum! {
    /// Whom an [`AclEntry`] applies to.
    #[derive(Copy, PartialOrd, Ord)]
    pub enum AclKind {
        /// The owner, or a named user.
        0 => User,
        /// The owning group, or a named group.
        1 => Group,
        /// The upper limit for named users and for groups.
        2 => Mask,
        /// Users that no other entry applies to.
        3 => Other,
    }
}

wire_enum! {
    /// What SetQuota does to one quota.
    #[derive(Copy)]
    pub enum QuotaChange {
        /// Leaves the quota as it is.
        0 => Keep,
        /// Removes the quota.
        1 => Clear,
        /// Sets the quota, in names or in bytes.
        2 => Set { limit: u64 },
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
        /// Permission bits and the sticky bit (01777).
        pub permission: u16,
        /// Owner's name.
        pub owner: String,
        /// Group's name.
        pub group: String,
        /// Entries in a directory.
        pub children: u64,
        /// Open for write.
        pub under_construction: bool,
        /// A file's blocks, if the call asked for them. They are read together with the status.
        pub locations: Option<Box<LocatedBlocks>>,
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
        /// The block is open, and `locations` may lack a member of its pipeline. If none of the
        /// locations has a replica, the block's length is therefore unknown, not zero.
        pub lacks_members: bool,
        /// Corrupt replicas known of it.
        pub corrupt_replicas: u16,
        /// Right to access it.
        pub token: BlockToken,
    }
}

impl LocatedBlock {
    /// Whether an open block is certainly empty if none of its locations has a replica. That is
    /// the case between its allocation and the setup of its pipeline.
    #[must_use]
    pub fn may_be_unwritten(&self) -> bool {
        self.block.length == 0 && !self.locations.is_empty() && !self.lacks_members && !self.corrupt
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
        /// The caller may read the file, so the blocks come with tokens.
        pub is_readable: bool,
        /// The blocks that overlap the range, in order. The last block of an open file may be
        /// longer than recorded, so it counts as having no end.
        pub blocks: Vec<LocatedBlock>,
        /// The file's last block, if it is not among `blocks`.
        pub tail: Option<LocatedBlock>,
    }
}

impl LocatedBlocks {
    /// The file's last block, whatever the range was; `None` if the file has no blocks.
    #[must_use]
    pub fn last_block(&self) -> Option<&LocatedBlock> {
        self.tail.as_ref().or(self.blocks.last())
    }

    /// As [`Self::last_block`].
    pub fn last_block_mut(&mut self) -> Option<&mut LocatedBlock> {
        self.tail.as_mut().or(self.blocks.last_mut())
    }

    /// Every block in the answer, including [`Self::tail`].
    pub fn all_mut(&mut self) -> impl Iterator<Item = &mut LocatedBlock> {
        self.blocks.iter_mut().chain(&mut self.tail)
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
        /// Under-replicated blocks that are down to one live replica.
        pub endangered_blocks: u64,
        /// Blocks with enough replicas, all of them on one rack.
        pub badly_distributed_blocks: u64,
        /// Replicas that wait to be deleted.
        pub pending_deletion: u64,
        /// Replicas that are newer than the metadata.
        pub future_replicas: u64,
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
