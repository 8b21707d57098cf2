//! ClientProtocol: the calls that clients make to a NameNode.

mod packed_listing;
mod request;
mod size;
mod table;

pub use packed_listing::{OwnFields, PackedListing, Tails};
pub use request::Request;
pub use table::{Audit, Cost, Kind, Paths, Retry};

use crate::access::AccessExplanation;
use crate::access_key::{AccessKey, AccessKeyId, AccessKeyInfo};
pub use crate::block_token::{BlockToken, DataEncryptionKey};
use crate::bucket::BucketStatus;
pub use crate::caller_context::{CallerContext, RouterFields};
use crate::delegation::{DelegationToken, KeySecret, TokenHolder};
use crate::encryption::{EncryptionZone, FileEncryption};
pub use crate::erasure::REPLICATION_POLICY;
use crate::erasure::{
    AddedPolicy, ConversionPage, ConversionRule, EcPolicy, FileLayout, GroupStats, LocatedGroup,
    PolicyInfo,
};
use crate::feed::EventPage;
use crate::import::{ImportStatus, ImportSummary, ImportedFile, RollbackLoss};
use crate::key::KeyListing;
use crate::object::{ChecksumKind, ETag, FileVersion, ObjectMetadata};
use crate::protocol::{Protocol, ProtocolId};
pub use crate::proxied_user::{HadoopProtocol, Login, ProxiedClient, ProxiedUser};
use crate::quota::{SnapshotUsage, TypeUsage};
use crate::sharing::UserShares;
use crate::snapshot::{DiffPage, SnapshotStatus, SnapshottableDirectory};
use crate::staging::{PartPage, Receipt, UploadCursor, UploadId, UploadInfo};
use crate::storage::{StoragePolicy, StorageType};
use crate::usage::SpaceUsage;
use crate::{Fault, wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use hadal_types::{
    Block, BlockId, BlockPoolId, CallId, ClientId, DatanodeUuid, GenerationStamp, HaState, InodeId,
    StorageUuid, TraceContext, TxId, shard_of,
};

/// The maximum length of a new path, in UTF-16 code units (HDFS: `MAX_PATH_LENGTH`).
pub const PATH_LEN_MAX: usize = 8000;
/// The maximum length of a user or group name, in bytes. It is also the default limit for a path
/// component, and the most that format version 6 can store.
pub const NAME_LEN_MAX: usize = 255;
/// The maximum length of a path component under any configuration, in bytes. A UTF-16 code unit
/// takes at most three bytes, so no valid path has a longer one.
pub const COMPONENT_LEN_MAX: usize = 3 * PATH_LEN_MAX;
/// The maximum number of path components (HDFS: 1000).
pub const PATH_DEPTH_MAX: usize = 1000;
/// The maximum number of files in one `RenewLease`. A client with more open files splits them
/// across several calls, so that each call stays short.
pub const RENEWED_FILES_MAX: usize = 1000;

/// The protocol between clients and NameNodes.
pub struct ClientProtocol;

impl Protocol for ClientProtocol {
    const ID: ProtocolId = ProtocolId::Client;
    /// Large enough for a concat of ten thousand files.
    const REQUEST_CAP: usize = 2 << 20;
    /// A located status lists every block of its file. Hadoop's client has the same limit
    /// (`ipc.maximum.response.length`).
    const RESPONSE_CAP: usize = 128 << 20;
    type Request = ClientCall;
    type Response = Reply;
}

wire_struct! {
    /// A call from a client. Mutations execute at most once per (client, call) pair, because their
    /// outcome is kept in the journaled retry cache. The call runs as the user named in the
    /// caller's certificate or, if the caller is a node, as the `proxied` user.
    pub struct ClientCall {
        /// Identifies the client library instance.
        pub client: ClientId,
        /// The client's sequence number for this call. Retries reuse the same number.
        pub call: CallId,
        /// The highest txid that this client has seen. A standby responds only after it has applied
        /// the edit with this txid, so the client's reads never go back in time.
        ///
        /// For a mutation, it also states that no attempt ran at or before this txid, so a retry
        /// must not raise it. A Hadoop client cannot state that, so its mutations carry
        /// [`ClientCall::first_attempt`] or [`ClientCall::LATER_ATTEMPT`] instead.
        pub seen: TxId,
        /// Whether a standby or observer may serve the call. This applies only to requests for
        /// which [`Request::is_standby_read`] is true. The active NameNode serves all other calls.
        pub from_standby: bool,
        /// Whether the client applies the cipher to encrypted files. If not, it cannot create, open
        /// or append to them.
        @since(7, false) pub supports_encryption: bool,
        /// The user on whose behalf a node is calling. Nodes must set this, and clients must not.
        pub proxied: Option<ProxiedUser>,
        /// The caller's span, if the call is traced.
        pub trace: Option<TraceContext>,
        /// The operation and its arguments.
        pub request: Request,
        /// The job or query that the call belongs to, according to the client.
        @since(7, None) pub context: Option<Box<CallerContext>>,
    }
}

impl ClientCall {
    /// A value of [`Self::seen`]: the mutation may have run at any time, or its first attempt may
    /// still be in flight.
    pub const LATER_ATTEMPT: TxId = TxId(Self::FIRST_ATTEMPT_BIT - 1);
    /// A value of [`Self::seen`]: the mutation comes from Hadoop's Router, which does not say
    /// whether it is a retry. All attempts carry this value, so the outcome need not be pinned.
    pub const ROUTED_ATTEMPT: TxId = TxId(Self::FIRST_ATTEMPT_BIT - 2);
    const FIRST_ATTEMPT_BIT: u64 = 1 << 63;

    /// A value of [`Self::seen`]: this is not a retry, and was sent after the given txid.
    #[must_use]
    pub fn first_attempt(sent_after: TxId) -> TxId {
        TxId(sent_after.0 | Self::FIRST_ATTEMPT_BIT)
    }

    /// The inverse of [`Self::first_attempt`].
    #[must_use]
    pub fn as_first_attempt(seen: TxId) -> Option<TxId> {
        seen.0.checked_sub(Self::FIRST_ATTEMPT_BIT).map(TxId)
    }
}

wire_struct! {
    /// A response, along with the txid at which the call took effect or read the namespace. Clients
    /// send the txid back as [`ClientCall::seen`], and the simulator uses it to check the order of
    /// calls.
    pub struct Reply {
        /// For a mutation, the txid of its edit. For a read, the last txid that had been applied
        /// when the read was evaluated.
        pub txid: TxId,
        /// The result of the call.
        pub response: Response,
    }
}

wire_enum! {
    /// A NameNode's response to a client.
    pub enum Response {
        /// The call succeeded and has no result.
        0 => Done,
        /// A Boolean result, whose meaning is documented on the request.
        1 => Flag { value: bool },
        /// Response to `GetFileInfo` and other calls that look up a single inode.
        2 => FileInfo { status: Option<FileStatus> },
        /// Response to `GetObject`.
        @since(7) 225 => Object { status: Box<FileStatus>, metadata: Box<ObjectMetadata> },
        /// Response to `GetListing`.
        3 => Listing { listing: Option<PackedListing> },
        /// Response to `GetContentSummary` and `GetQuotaUsage`.
        4 => ContentSummary { summary: ContentSummary },
        /// Response to `ExplainAccess`.
        @since(7) 215 => AccessExplanation { explanation: AccessExplanation },
        /// Response to `GetSpaceUsage`.
        @since(7) 190 => SpaceUsage { usage: Box<SpaceUsage> },
        /// Response to `AddBlock` and `GetAdditionalDatanode`.
        5 => LocatedBlock { block: Option<LocatedBlock> },
        /// Response to `UpdateBlockForPipeline`.
        6 => NewStamp {
            generation_stamp: GenerationStamp,
            token: BlockToken,
            /// The DataNodes on which the token allows a replica to be created. If no bytes have
            /// been recorded for the block, these are the nodes in its pipeline. The token needs
            /// this permission because the Java client retries a failed pipeline setup with a new
            /// generation stamp.
            creates_on: Vec<ReplicaTarget>,
            /// For a striped file, the open group and the DataNodes that are writing it.
            group: Option<Box<LocatedGroup>>,
        },
        /// Response to `GetBlockLocations`.
        7 => Locations { locations: LocatedBlocks },
        /// Response to `GetServerDefaults`.
        8 => Defaults { defaults: ServerDefaults },
        /// Response to `GetDataEncryptionKey`. There is no key if block tokens are disabled.
        51 => DataEncryptionKey { key: Option<DataEncryptionKey> },
        /// Response to `GetFsStats`.
        9 => FsStats { stats: FsStats },
        /// Response to `GetServiceState`.
        10 => ServiceState {
            state: HaState,
            /// The node ID of the active NameNode. Empty if unknown.
            active: String,
        },
        /// Response to `ListOpenFiles` and `ListFilesBlockingDecommission`.
        11 => OpenFiles {
            /// The open files on this page. May be empty even if more pages follow.
            files: Vec<OpenFile>,
            /// The inode to resume after, or `None` if this is the last page.
            next: Option<InodeId>,
        },
        /// Response to `GetCurrentTxid`.
        30 => CurrentTxid { txid: TxId },
        /// Response to `GetEvents`.
        31 => Events { page: EventPage },
        /// Response to `ListCorruptFileBlocks`.
        12 => CorruptFiles { paths: Vec<String>, cookie: u64 },
        /// Response to `Append`.
        13 => Appended {
            /// The partial last block, reopened with its existing generation stamp and length. Its
            /// FINALIZED replicas form the pipeline. Before writing, the client gets a new
            /// generation stamp (`UpdateBlockForPipeline`), sets up the pipeline with it, and
            /// reports the result (`UpdatePipeline`). If this is `None`, the client starts with
            /// `AddBlock`.
            reopened: Option<LocatedBlock>,
            /// The file's last block, whether or not it was reopened. Until the client has written
            /// a block of its own, it passes this block as `previous` to `AddBlock` and as `last`
            /// to `Complete`. `None` for an empty file.
            last: Option<Block>,
            /// The current status of the file, which is now open.
            status: Box<FileStatus>,
            /// Whether the caller may read the file. If not, the token in `reopened` is write-only.
            @since(7, true) is_readable: bool,
        },
        /// Response to `Create`, `Stage` and `StagePart`. A retry gets the same response.
        14 => Created {
            /// The status of the new file, which is open and empty.
            status: Box<FileStatus>,
            /// The first block, if the client requested one and DataNodes are available.
            ///
            /// If this is `None`, the client starts with `AddBlock`, whose error explains why no
            /// block could be allocated. The client also starts with `AddBlock` if the block has no
            /// locations, which can happen when a retry reaches a new active NameNode that does not
            /// know any DataNodes yet. A client with nothing to write releases the block with
            /// `AbandonBlock`.
            block: Option<LocatedBlock>,
        },
        /// Response to `Publish` and `CompleteUpload`.
        @since(7) 210 => Published { receipt: Receipt },
        /// Response to `CreateUpload`.
        @since(7) 211 => UploadCreated { upload: UploadId },
        /// Response to `ListParts`.
        @since(7) 212 => Parts { page: Box<PartPage> },
        /// Response to `ListUploads`. A page may be empty even though `next` is set.
        @since(7) 213 => Uploads { uploads: Vec<UploadInfo>, next: Option<UploadCursor> },
        /// Response to `GetBatchedListing`.
        15 => BatchedListing {
            /// One listing per path, from the request's cursor to the end of the page.
            listings: Vec<PathListing>,
            /// Where the next page starts; `None` if this is the last one.
            next: Option<ListingCursor>,
        },
        /// Response to `ListKeys`.
        @since(7) 230 => Keys { listing: KeyListing },
        /// Response to `ListBuckets`. A page may be empty even though `next` is set.
        @since(7) 231 => Buckets { buckets: Vec<BucketStatus>, next: Option<String> },
        /// Response to `CreateSnapshot`, with the new snapshot's absolute path.
        16 => SnapshotCreated { path: String },
        /// Response to `ListSnapshottableDirectories`, sorted by parent path and then by name.
        17 => SnapshottableDirectories { directories: Vec<SnapshottableDirectory> },
        /// Response to `ListSnapshots`, sorted by name.
        18 => Snapshots { snapshots: Vec<SnapshotStatus> },
        /// Response to `GetSnapshotDiff`.
        19 => SnapshotDiff { page: DiffPage },
        /// Response to `GetAclStatus`.
        23 => Acl {
            status: Box<FileStatus>,
            /// The entries that the permission bits do not represent. See [`crate::acl`].
            entries: Vec<AclEntry>,
        },
        /// Response to `GetXAttrs` and `ListXAttrs`.
        24 => XAttrs { xattrs: Vec<XAttr> },
        /// Response to `GetDelegationToken`. As in HDFS, there is no token if Kerberos is off.
        45 => DelegationToken { token: Option<DelegationToken> },
        /// Response to `RenewDelegationToken`, in milliseconds since the Unix epoch.
        46 => TokenRenewed { expires_ms: u64 },
        /// Response to `VerifyDelegationToken`.
        47 => TokenHolder { holder: TokenHolder },
        /// Response to `LookUpDelegationToken`.
        48 => TokenSecret { holder: TokenHolder, password: KeySecret },
        /// Response to `CreateAccessKey`, and to `LookUpAccessKey` if the key exists.
        @since(7) 237 => AccessKey { key: Box<AccessKey> },
        /// Response to `ListAccessKeys`, sorted by ID. `next` is the next page's first ID.
        @since(7) 238 => AccessKeys { keys: Vec<AccessKeyInfo>, next: Option<AccessKeyId> },
        /// Response to `GatewayHeartbeat`.
        @since(8) 241 => Shares { shares: UserShares },
        /// Response to `GetErasureCodingPolicy` if the path has a policy or a conversion rule,
        /// either of which may be inherited. Otherwise, the response is `Done`.
        40 => ErasureCoding { policy: Option<EcPolicy>, conversion: Option<ConversionRule> },
        /// Response to `ListErasureCodingPolicies`, sorted by name.
        41 => ErasureCodingPolicies { policies: Vec<PolicyInfo> },
        /// Response to `AddErasureCodingPolicies`, with one result per policy.
        42 => PoliciesAdded { results: Vec<AddedPolicy> },
        /// Response to `CheckErasureCodingTopology`.
        43 => Topology { is_supported: bool, message: String },
        /// Response to `Convert`.
        44 => Conversion { page: ConversionPage },
        /// Response to `GetEncryptionZone` if the path is in a zone. Otherwise, it is `Done`.
        @since(7) 200 => EncryptionZone { zone: EncryptionZone },
        /// Response to `ListEncryptionZones`. A page may be empty even though `next` is set.
        @since(7) 201 => EncryptionZones { zones: Vec<EncryptionZone>, next: Option<InodeId> },
        /// Response to `ListImportedFiles`. A page may be empty even though `next` is set.
        @since(7) 130 => ImportedFiles { files: Vec<ImportedFile>, next: Option<InodeId> },
        /// Response to `LookUpBlock` if a file has the block. Otherwise, it is `Done`.
        @since(7) 171 => StoredBlock { block: Block, is_open: bool },
        /// Response to `GetImportStatus`. There is no status if the cluster was not imported.
        52 => ImportStatus { status: Option<ImportStatus> },
        /// Response to `ListRollbackLosses`. A page may be empty even though `next` is set.
        53 => RollbackLosses { losses: Vec<RollbackLoss>, next: Option<InodeId> },
    }
}

impl Response {
    /// Iterates over the block locations in this response, one item per file. Excludes blocks
    /// returned to writers.
    pub fn located_files(&self) -> impl Iterator<Item = &LocatedBlocks> {
        let (mut file, mut statuses, mut batch) = (None, &[][..], &[][..]);
        match self {
            Self::Locations { locations } => file = Some(locations),
            Self::Object { status, .. } => file = status.locations.as_deref(),
            Self::FileInfo { status } => statuses = status.as_slice(),
            Self::Listing {
                listing: Some(listing),
            } => statuses = &listing.heads.entries,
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
    /// One page of a directory listing.
    #[derive(Default)]
    pub struct Listing {
        /// The entries, sorted by name.
        pub entries: Vec<FileStatus>,
        /// How many entries follow this page. For a large directory in a snapshot, this is only a
        /// lower bound.
        pub remaining: u64,
        /// Whether the path is a file, in which case that file is the only entry.
        pub is_file: bool,
    }
}

wire_enum! {
    /// The result for one path in a batched listing.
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
        /// The name to resume after within that path. Empty to start from the beginning.
        pub start_after: String,
    }
}

wire_struct! {
    /// One entry of a POSIX access control list.
    pub struct AclEntry {
        /// Whether the entry belongs to the default ACL, which new children inherit, rather than
        /// the access ACL.
        pub is_default: bool,
        /// Who the entry applies to.
        pub kind: AclKind,
        /// The user or group name. Empty for the owner, owning group, mask and "other" entries.
        pub name: String,
        /// A bit mask of 4 (read), 2 (write) and 1 (execute).
        pub access: u8,
    }
}

wire_enum! {
    /// Who an [`AclEntry`] applies to.
    #[derive(Copy, PartialOrd, Ord)]
    pub enum AclKind {
        /// The owner, or a named user.
        0 => User,
        /// The owning group, or a named group.
        1 => Group,
        /// The maximum permissions for named users and for groups.
        2 => Mask,
        /// Users that no other entry applies to.
        3 => Other,
    }
}

wire_struct! {
    /// An extended attribute.
    pub struct XAttr {
        /// The name, including its lowercase namespace prefix, such as `user.color`.
        pub name: String,
        /// The value, which may be empty.
        pub value: Vec<u8>,
    }
}

wire_enum! {
    /// The change that `SetQuota` makes to one quota.
    #[derive(Copy)]
    pub enum QuotaChange {
        /// Leaves the quota unchanged.
        0 => Keep,
        /// Removes the quota.
        1 => Clear,
        /// Sets the quota to `limit`, which is a number of files and directories or a number of
        /// bytes.
        2 => Set { limit: u64 },
    }
}

wire_struct! {
    /// The metadata of a file or directory, as returned by `GetFileInfo` and in listings.
    pub struct FileStatus {
        /// The last component of the path. Empty for the root.
        pub name: String,
        /// The inode ID.
        pub inode: InodeId,
        /// Whether this is a directory.
        pub is_dir: bool,
        /// The length in bytes, or 0 for a directory. For an open file, this covers the completed
        /// blocks plus the recorded length of the last block.
        pub length: u64,
        /// The replication factor, or 0 for a directory.
        pub replication: u16,
        /// The block size in bytes, or 0 for a directory.
        pub block_size: u64,
        /// The modification time, in milliseconds since the Unix epoch.
        pub modified_ms: u64,
        /// The access time, in milliseconds since the Unix epoch.
        pub accessed_ms: u64,
        /// Permission bits and the sticky bit (01777).
        pub permission: u16,
        /// The owner's user name.
        pub owner: String,
        /// The name of the owning group.
        pub group: String,
        /// The number of entries, if this is a directory.
        pub children: u64,
        /// Whether the file is open for writing.
        pub under_construction: bool,
        /// The file's blocks, if the call requested them. They are read atomically with the rest of
        /// the status.
        pub locations: Option<Box<LocatedBlocks>>,
        /// Whether the inode has ACL entries beyond its permission bits.
        pub has_acl: bool,
        /// Whether this is a directory that allows snapshots.
        pub is_snapshottable: bool,
        /// The storage policy of the inode, or else of its nearest ancestor that has one.
        pub storage_policy: Option<StoragePolicy>,
        /// The policy of a striped file, or the policy that new files in a directory get.
        pub ec_policy: Option<EcPolicy>,
        /// Whether the inode is in an encryption zone, or is the root of one.
        @since(7, false) pub is_encrypted: bool,
        /// The key of an encrypted file, unless the path started with `/.reserved/raw`.
        @since(7, None) pub encryption: Option<Box<FileEncryption>>,
        /// The file's version. `None` for a directory.
        @since(7, None) pub version: Option<FileVersion>,
        /// The digest that the file was published with, unless its contents have changed since.
        /// Only a caller who may read the file gets it.
        @since(7, None) pub digest: Option<ETag>,
        /// The kind of checksum that is stored with the digest, if any.
        @since(7, None) pub checksum_kind: Option<ChecksumKind>,
        /// Whether the file has the attribute [`crate::xattr::LOST_BYTES_XATTR`].
        @since(8, false) pub has_lost_bytes: bool,
    }
}

wire_struct! {
    /// The subtree totals shown by `count` and `du`.
    pub struct ContentSummary {
        /// The number of directories, including the path itself.
        pub directories: u64,
        /// The number of files.
        pub files: u64,
        /// The total length of all files, in bytes.
        pub length: u64,
        /// Bytes stored, counting every replica.
        pub space_consumed: u64,
        /// The limit on the number of files and directories, if any.
        pub quota: Option<u64>,
        /// The limit on `space_consumed`, if any.
        pub space_quota: Option<u64>,
        /// The usage and quota of each storage type.
        pub types: Vec<TypeUsage>,
        /// The part of the totals above that exists only in snapshots.
        pub in_snapshots: SnapshotUsage,
        /// How the file is stored, or the setting that applies to the directory.
        pub layout: Option<FileLayout>,
    }
}

wire_struct! {
    /// A storage on a DataNode, along with the address needed to reach it.
    pub struct ReplicaTarget {
        /// The DataNode's persistent identity.
        pub datanode: DatanodeUuid,
        /// The storage on that DataNode.
        pub storage: StorageUuid,
        /// The node ID, such as `dn1`, which matches the name in the DataNode's certificate.
        pub name: String,
        /// The address of the first shard. Shard k listens on this port plus k.
        pub address: SocketAddr,
        /// The number of shards.
        pub shards: u16,
        /// The rack, such as `/default-rack`.
        pub rack: String,
        /// The kind of device behind the storage.
        pub storage_type: StorageType,
        /// The port of the DataNode's HTTP server, or 0 if it has none.
        pub http_port: u16,
        /// The host name that the DataNode registered.
        @since(7, String::new()) pub host_name: String,
        /// Whether the DataNode has announced a restart and is not back yet.
        @since(7, false) pub is_restarting: bool,
    }
}

pub(crate) fn host_or_ip(host_name: &str, address: SocketAddr) -> String {
    match address {
        _ if !host_name.is_empty() => host_name.into(),
        SocketAddr::V4(address) => alloc::format!("{}", address.ip()),
        SocketAddr::V6(address) => alloc::format!("[{}]", address.ip()),
    }
}

impl ReplicaTarget {
    /// Returns the host name, or else the IP address, in a form that a port can be appended to.
    #[must_use]
    pub fn host(&self) -> String {
        host_or_ip(&self.host_name, self.address)
    }

    /// Returns the address of the shard that owns `block`, or `None` if the port would be out of
    /// range.
    #[must_use]
    pub fn address_for(&self, block: BlockId) -> Option<SocketAddr> {
        let mut address = self.address;
        address.set_port(address.port().checked_add(shard_of(block, self.shards))?);
        Some(address)
    }
}

wire_struct! {
    /// A block and the locations of its replicas.
    pub struct LocatedBlock {
        /// The block's ID, generation stamp and length.
        pub block: Block,
        /// Where the block starts in the file.
        pub offset: u64,
        /// The healthy replicas (or the pipeline targets), in order of preference.
        pub locations: Vec<ReplicaTarget>,
        /// Whether all known replicas are corrupt.
        pub corrupt: bool,
        /// Whether this is the last block of an open file, in which case its length is only a lower
        /// bound.
        pub under_construction: bool,
        /// Whether the block is open and `locations` may be missing a pipeline member. If this is
        /// set and none of the locations has a replica, the block's length is unknown rather than
        /// zero.
        pub lacks_members: bool,
        /// The number of replicas known to be corrupt.
        pub corrupt_replicas: u16,
        /// Grants access to the block.
        pub token: BlockToken,
        /// In a striped file, `block` stands for this group. `token` then covers all members, and
        /// `locations` is only a hint for scheduling. For a converted block, the group is included
        /// only if the file is not being opened, because any of `locations` can serve the block.
        pub group: Option<Box<LocatedGroup>>,
    }
}

impl LocatedBlock {
    /// Returns whether this open block may never have been written. If so, a reader that finds no
    /// replica at any of its locations may treat it as empty. This case exists because a block has
    /// no replicas between its allocation and the setup of its pipeline.
    #[must_use]
    pub fn may_be_unwritten(&self) -> bool {
        self.block.length == 0 && !self.locations.is_empty() && !self.lacks_members && !self.corrupt
    }
}

wire_struct! {
    /// The blocks that cover a range of a file.
    pub struct LocatedBlocks {
        /// The block pool that the blocks belong to.
        pub pool: BlockPoolId,
        /// The file's inode.
        pub inode: InodeId,
        /// The file length, as in [`FileStatus::length`].
        pub file_length: u64,
        /// Whether the file is open for writing.
        pub under_construction: bool,
        /// Whether the caller may read the file, in which case the blocks include tokens.
        pub is_readable: bool,
        /// The blocks that overlap the range, in order. The last block of an open file may be
        /// longer than recorded, so the overlap check treats it as unbounded.
        pub blocks: Vec<LocatedBlock>,
        /// The file's last block, if it is not in `blocks`.
        pub tail: Option<LocatedBlock>,
        /// The policy, if the file is striped.
        pub ec_policy: Option<EcPolicy>,
        /// See [`FileStatus::encryption`].
        @since(7, None) pub encryption: Option<Box<FileEncryption>>,
        /// Whether the path led into a snapshot, which a bucket's path does not show.
        @since(7, false) pub is_in_snapshot: bool,
    }
}

impl LocatedBlocks {
    /// Returns the file's last block regardless of the requested range, or `None` if the file has
    /// no blocks.
    #[must_use]
    pub fn last_block(&self) -> Option<&LocatedBlock> {
        self.tail.as_ref().or(self.blocks.last())
    }

    /// Mutable version of [`Self::last_block`].
    pub fn last_block_mut(&mut self) -> Option<&mut LocatedBlock> {
        self.tail.as_mut().or(self.blocks.last_mut())
    }

    /// Adapts the response to a lookup at `offset` for Hadoop clients. They assume that an open
    /// block ends at its recorded length, so past that length they expect it only as the last
    /// block.
    pub fn end_at_recorded_length(&mut self, offset: u64) {
        if offset >= self.file_length && self.file_length > 0 && self.tail.is_none() {
            self.tail = self.blocks.pop();
        }
    }

    /// Iterates over every block in the response, including [`Self::tail`].
    pub fn all_mut(&mut self) -> impl Iterator<Item = &mut LocatedBlock> {
        self.blocks.iter_mut().chain(&mut self.tail)
    }
}

wire_struct! {
    /// A replica that a reader or DataNode found to be corrupt.
    pub struct BadReplica {
        /// The block that the replica belongs to.
        pub block: Block,
        /// The DataNode that holds the replica.
        pub datanode: DatanodeUuid,
        /// The storage that holds the replica, or zero if unknown.
        pub storage: StorageUuid,
    }
}

wire_struct! {
    /// Defaults for new files.
    pub struct ServerDefaults {
        /// The block size, in bytes.
        pub block_size: u64,
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// Data bytes per packet.
        pub packet_size: u32,
        /// The replication factor.
        pub replication: u16,
        /// The block pool for new blocks.
        pub pool: BlockPoolId,
        /// The lease soft limit, in milliseconds. Clients renew their leases after half this time.
        pub lease_soft_limit_ms: u64,
        /// How long deleted paths stay in the trash, in milliseconds. 0 if the trash is off.
        pub trash_interval_ms: u64,
        /// The KMS, such as `kms://https@host:9600/kms`. Empty if there is none.
        @since(7, String::new()) pub key_provider_uri: String,
    }
}

impl ServerDefaults {
    /// Returns the trash interval in Hadoop's unit. It is rounded up, because 0 means no trash.
    #[must_use]
    pub fn trash_interval_minutes(&self) -> u64 {
        self.trash_interval_ms.div_ceil(60_000)
    }
}

wire_struct! {
    /// Cluster-wide statistics. Sizes are in bytes.
    #[derive(Default)]
    pub struct FsStats {
        /// The total capacity of live DataNodes.
        pub capacity: u64,
        /// Space used by the block pool.
        pub used: u64,
        /// Space available to the block pool.
        pub remaining: u64,
        /// Blocks with fewer replicas than their replication factor.
        pub under_replicated: u64,
        /// Blocks with a corrupt replica.
        pub corrupt_blocks: u64,
        /// Blocks with no healthy replica.
        pub missing_blocks: u64,
        /// Under-replicated blocks that are down to one live replica.
        pub endangered_blocks: u64,
        /// Blocks that have enough replicas, but all on the same rack.
        pub badly_distributed_blocks: u64,
        /// Replicas waiting to be deleted.
        pub pending_deletion: u64,
        /// Replicas that are newer than the metadata.
        pub future_replicas: u64,
        /// The number of files and directories.
        pub inodes: u64,
        /// The number of blocks.
        pub blocks: u64,
        /// Approximate memory that the responding NameNode uses for files and directories.
        pub tree_bytes: u64,
        /// Approximate memory that the responding NameNode uses for blocks and their locations.
        pub map_bytes: u64,
        /// The counters for erasure coding.
        pub groups: GroupStats,
        /// Set if the cluster was imported from HDFS.
        pub import: Option<Box<ImportSummary>>,
    }
}

wire_struct! {
    /// A file that is open for writing.
    pub struct OpenFile {
        /// The inode ID.
        pub inode: InodeId,
        /// The full path.
        pub path: String,
        /// The client that holds the lease.
        pub holder: ClientId,
    }
}
