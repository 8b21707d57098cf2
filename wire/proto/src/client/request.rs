//! The call table: every request of ClientProtocol, with everything that drivers need to know
//! about it. [`super::table`] explains the columns.

use super::table::Cost::{Listing, LongAnswer, Small, Walk};
use super::table::Kind::{ActiveOnly, Read};
use super::table::{Audit, Cost, Kind, Paths, Retry, calls};
use super::{AclEntry, BadReplica, ListingCursor, QuotaChange, ReplicaTarget};
use crate::admin;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use hadal_types::{Block, DatanodeUuid, InodeId};

const fn mutation(refusal: &'static str, retry: Retry) -> Kind {
    Kind::Mutation { refusal, retry }
}

calls! {
    // Reading the namespace.

    /// The status of a path, or `None` if it does not exist.
    0 => GetFileInfo { path: String }
    where kind = Read, paths = [path], audit = Audit::always("getfileinfo"), cost = Small;

    /// As GetFileInfo, with all blocks of a file.
    36 => GetLocatedFileInfo {
        path: String,
        /// Also asks for block tokens, which requires permission to read the file.
        for_reading: bool,
        /// As in GetBlockLocations.
        reader_host: Option<IpAddr>,
    }
    where kind = Read, paths = [path],
        audit = Audit::always(if *for_reading { "open" } else { "getfileinfo" }),
        cost = LongAnswer;

    /// One page of a directory in name order, or the file itself. `None` if the path does not exist.
    1 => GetListing {
        path: String,
        /// The name after which the page starts; empty for the first page.
        start_after: String,
        /// The most entries to return, or 0 for as many as the NameNode allows.
        limit: u32,
        /// Includes the blocks of each file, without block tokens.
        locations: bool,
    }
    where kind = Read, paths = [path], audit = Audit::always("listStatus"), cost = Listing;

    /// One page of the listings of several paths. A path that cannot be listed has its own error.
    37 => GetBatchedListing {
        paths: Vec<String>,
        /// Where the page starts: the default at first, then the cursor from the previous answer.
        from: ListingCursor,
        /// As in GetListing.
        locations: bool,
    }
    where kind = Read, paths = [paths], audit = Audit::always("listStatus"), cost = Listing;

    /// Counts and sizes below a path.
    2 => GetContentSummary { path: String }
    where kind = Read, paths = [path], audit = Audit::always("contentSummary"), cost = Walk;

    /// The quotas of a path and what counts against them, as a content summary.
    38 => GetQuotaUsage { path: String }
    where kind = Read, paths = [path], audit = Audit::always("quotaUsage"), cost = Walk;

    /// The blocks that overlap a range of a file, each with its replicas.
    12 => GetBlockLocations {
        path: String,
        offset: u64,
        length: u64,
        /// The answer ends after this many blocks.
        limit: u32,
        /// The caller opens the file, which may update its access time. Tools such as `fsck` do not.
        opens: bool,
        /// Replicas are sorted by their distance from this host.
        reader_host: Option<IpAddr>,
    }
    where kind = Read, paths = [path], audit = Audit::always("open"), cost = LongAnswer;

    /// The status of a file, for its block size. Unlike GetFileInfo, fails for anything else.
    39 => GetPreferredBlockSize { path: String }
    where kind = Read, paths = [path], audit = Audit::denials("getPreferredBlockSize"),
        cost = Small;

    /// Whether no client has the file open for writing.
    29 => IsFileClosed { path: String }
    where kind = Read, paths = [path], audit = Audit::unless_false("isFileClosed"), cost = Small;

    /// Succeeds if the caller has this access to the path: a sum of 4 (read), 2 (write) and
    /// 1 (execute).
    40 => CheckAccess { path: String, access: u8 }
    where kind = Read, paths = [path], audit = Audit::always("checkAccess"), cost = Small;

    // Changing the namespace.

    /// Creates a directory. Also answers `true` if the directory already exists.
    3 => Mkdirs { path: String, permission: u16, create_parent: bool }
    where kind = mutation("Cannot create directory ", Retry::True), paths = [path],
        audit = Audit::always("mkdirs").with_ownership(), cost = Small;

    /// Renames a path to exactly `to` (HDFS's `rename2`).
    13 => Rename {
        from: String,
        to: String,
        /// Replaces an existing file or empty directory.
        overwrite: bool,
        /// The rename stands in for a delete, so the caller must be allowed to delete `from`.
        to_trash: bool,
    }
    where kind = mutation("Cannot rename ", Retry::Done), paths = [from, to],
        audit = Audit::always(match (overwrite, to_trash) {
            (false, false) => "rename (options=[NONE])",
            (true, false) => "rename (options=[OVERWRITE])",
            (false, true) => "rename (options=[TO_TRASH])",
            (true, true) => "rename (options=[OVERWRITE, TO_TRASH])",
        }).with_ownership(),
        cost = if *to_trash { Walk } else { Small };

    /// Renames a path to `to`, or moves it into `to` if that is a directory (HDFS's original
    /// `rename`). Answers `false` if the source is missing or the destination is unusable.
    41 => Move { from: String, to: String }
    where kind = mutation("Cannot rename ", Retry::True), paths = [from, to],
        audit = Audit::unless_false("rename").with_ownership(), cost = Small;

    /// Removes a path. Answers `false` for the root and for a path that does not exist.
    14 => Delete { path: String, recursive: bool }
    where kind = mutation("Cannot delete ", Retry::True), paths = [path],
        audit = Audit::false_as_denied("delete"), cost = if *recursive { Walk } else { Small };

    /// Sets the permission bits and the sticky bit.
    15 => SetPermission { path: String, permission: u16 }
    where kind = mutation("Cannot set permission for ", Retry::Done), paths = [path],
        audit = Audit::always("setPermission").with_ownership(), cost = Small;

    /// Sets the owner and the group. An empty name keeps the current one.
    16 => SetOwner { path: String, owner: String, group: String }
    where kind = mutation("Cannot set owner for ", Retry::Done), paths = [path],
        audit = Audit::always("setOwner").with_ownership(), cost = Small;

    /// Sets the times, in ms since 1970. `None` keeps the current one.
    17 => SetTimes { path: String, modified_ms: Option<u64>, accessed_ms: Option<u64> }
    where kind = mutation("Cannot set times ", Retry::Done), paths = [path],
        audit = Audit::always("setTimes").with_ownership(), cost = Small;

    /// Sets a file's replication. Answers `false` if there is no file at the path.
    18 => SetReplication { path: String, replication: u16 }
    where kind = mutation("Cannot set replication for ", Retry::True), paths = [path],
        audit = Audit::unless_false("setReplication"), cost = Small;

    /// Cuts a file to `length` bytes. Answers `false` if the last block must first be recovered to
    /// its new length; the file is open until then (see IsFileClosed). A second call with the same
    /// length also answers `false` while the recovery runs.
    26 => Truncate { path: String, length: u64 }
    where kind = mutation("Cannot truncate for ", Retry::Truncated), paths = [path],
        audit = Audit::always("truncate").with_ownership(), cost = Small;

    /// Appends the blocks of `sources` to `target`, in order, and removes the sources. They must be
    /// closed files in the target's directory.
    27 => Concat { target: String, sources: Vec<String> }
    where kind = mutation("Cannot concat ", Retry::Done), paths = [sources, target],
        audit = Audit::always("concat").with_ownership(), cost = Small;

    // Writing files.

    /// Creates a file and takes its lease.
    4 => Create {
        path: String,
        permission: u16,
        /// Replaces an existing file.
        overwrite: bool,
        /// Fails if there is no file to replace (HDFS: no `CreateFlag.CREATE`).
        must_exist: bool,
        create_parent: bool,
        replication: u16,
        /// Bytes per block.
        block_size: u64,
        /// Also allocates the first block, which saves an AddBlock. Only for writers whose data
        /// follows at once: a block that was allocated but never written must be recovered if its
        /// writer dies.
        first_block: bool,
        /// As in AddBlock.
        writer_host: Option<IpAddr>,
    }
    where kind = mutation("Cannot create file", Retry::Created), paths = [path],
        audit = Audit::always("create").with_ownership(), cost = Small;

    /// Reopens a closed file for appending and takes its lease.
    25 => Append {
        path: String,
        /// Starts a new block even if the last one is not full (HDFS's `CreateFlag.NEW_BLOCK`).
        new_block: bool,
        /// As in AddBlock.
        writer_host: Option<IpAddr>,
    }
    where kind = mutation("Cannot append to file", Retry::Appended), paths = [path],
        audit = Audit::always("append"), cost = Small;

    /// Commits `previous` and allocates the next block of an open file.
    5 => AddBlock {
        path: String,
        inode: InodeId,
        /// The file's last block, with its final length.
        previous: Option<Block>,
        /// DataNodes that recently failed this client.
        exclude: Vec<DatanodeUuid>,
        /// DataNodes that get the replicas if they can take them, as HBase asks for its regions.
        favored: Vec<SocketAddr>,
        /// Where the writer runs, if known. A DataNode on that host gets the first replica.
        writer_host: Option<IpAddr>,
    }
    where kind = mutation("Cannot add block to ", Retry::NewBlock), paths = [path],
        audit = Audit::denials("addBlock"), cost = Small;

    /// Drops the last block of an open file, usually because its pipeline could not be set up.
    6 => AbandonBlock { path: String, inode: InodeId, block: Block }
    where kind = mutation("Cannot abandon block for file ", Retry::Done), paths = [path],
        audit = Audit::denials("abandonBlock"), cost = Small;

    /// Closes an open file. Answers `false` while its last block lacks minimum replication.
    7 => Complete { path: String, inode: InodeId, last: Option<Block> }
    where kind = mutation("Cannot complete file ", Retry::True), paths = [path],
        audit = Audit::denials("complete"), cost = Small;

    /// Records the length of an open file's last block. Without a length, only checks that the
    /// caller still holds the lease.
    8 => Fsync { path: String, inode: InodeId, last_block_length: Option<u64> }
    where kind = mutation("Cannot fsync file ", Retry::Done), paths = [path],
        audit = Audit::denials("fsync"), cost = Small;

    /// Allocates a generation stamp for a block whose pipeline is being set up again. Hadoop's
    /// clients send neither path nor inode, and the NameNode finds the file by the block.
    9 => UpdateBlockForPipeline { path: String, inode: InodeId, block: Block }
    where kind = mutation("Cannot get a new generation stamp ", Retry::NewStamp), paths = [path],
        audit = Audit::denials("updateBlockForPipeline"), cost = Small;

    /// Records the pipeline that continues under a new stamp. Path and inode are as in
    /// UpdateBlockForPipeline.
    10 => UpdatePipeline {
        path: String,
        inode: InodeId,
        old: Block,
        /// The same id, the new stamp, and the length acknowledged so far.
        new: Block,
        nodes: Vec<ReplicaTarget>,
    }
    where kind = mutation("Pipeline not updated ", Retry::Done), paths = [path],
        audit = Audit::denials("updatePipeline"), cost = Small;

    /// The `existing` nodes of a pipeline, followed by up to `count` replacements. With `count` 0,
    /// the existing nodes come back with their current addresses and shards.
    11 => GetAdditionalDatanode {
        path: String,
        inode: InodeId,
        block: Block,
        existing: Vec<ReplicaTarget>,
        exclude: Vec<DatanodeUuid>,
        count: u8,
    }
    where kind = ActiveOnly, paths = [path], audit = Audit::denials("getAdditionalDatanode"),
        cost = Small;

    /// Removes a file that this client started to write and no longer needs. Answers `false` and
    /// removes nothing if the path now leads to another inode, or if another client has taken over
    /// or changed the file.
    33 => Discard {
        path: String,
        inode: InodeId,
        /// The file's last block as the writer knows it.
        last: Option<Block>,
    }
    where kind = mutation("Cannot delete ", Retry::True), paths = [path],
        audit = Audit::unless_false("delete"), cost = Small;

    // Leases.

    /// Renews this client's leases on these files. Clients name only files with an open writer.
    /// Otherwise a file whose writer was dropped would stay open while its program writes others.
    19 => RenewLease {
        /// At most [`RENEWED_FILES_MAX`](super::RENEWED_FILES_MAX).
        files: Vec<InodeId>,
    }
    where kind = ActiveOnly, paths = [], audit = Audit::denials("renewLease"), cost = Small;

    /// Renews every lease of this client, as Hadoop's `renewLease` does.
    35 => RenewAllLeases
    where kind = ActiveOnly, paths = [], audit = Audit::denials("renewLease"), cost = Small;

    /// Starts lease recovery. Answers `true` once the file is closed.
    20 => RecoverLease { path: String }
    where kind = mutation("Cannot recover the lease of ", Retry::Execute), paths = [path],
        audit = Audit::denials("recoverLease"), cost = Small;

    /// As RecoverLease, for a file that this client has stopped writing. Does nothing if another
    /// client holds the lease by now.
    34 => ReleaseLease { inode: InodeId }
    where kind = mutation("Cannot release a lease", Retry::Execute), paths = [],
        audit = Audit::denials("releaseLease"), cost = Small;

    // Features of HDFS of which Hadal has only the default state. A call that asks for that state
    // succeeds after HDFS's checks, and any other fails with `Unsupported`.

    /// The status of a path. Its ACL consists of the permission bits.
    42 => GetAclStatus { path: String }
    where kind = Read, paths = [path], audit = Audit::always("getAclStatus"), cost = Small;

    /// Replaces the ACL. The entries for owner, group and others become the permission bits.
    43 => SetAcl { path: String, entries: Vec<AclEntry> }
    where kind = mutation("Cannot set ACL on ", Retry::Done), paths = [path],
        audit = Audit::always("setAcl").with_ownership(), cost = Small;

    /// Adds entries to the ACL or changes existing ones.
    44 => ModifyAclEntries { path: String, entries: Vec<AclEntry> }
    where kind = mutation("Cannot modify ACL entries on ", Retry::Done), paths = [path],
        audit = Audit::always("modifyAclEntries").with_ownership(), cost = Small;

    /// Removes entries from the ACL.
    45 => RemoveAclEntries { path: String, entries: Vec<AclEntry> }
    where kind = mutation("Cannot remove ACL entries on ", Retry::Execute), paths = [path],
        audit = Audit::always("removeAclEntries").with_ownership(), cost = Small;

    /// Removes the default entries from the ACL.
    46 => RemoveDefaultAcl { path: String }
    where kind = mutation("Cannot remove default ACL entries on ", Retry::Execute), paths = [path],
        audit = Audit::always("removeDefaultAcl").with_ownership(), cost = Small;

    /// Removes everything but the permission bits from the ACL.
    47 => RemoveAcl { path: String }
    where kind = mutation("Cannot remove ACL on ", Retry::Execute), paths = [path],
        audit = Audit::always("removeAcl").with_ownership(), cost = Small;

    /// The extended attributes with these names, such as `user.color`, or all of them if `names` is
    /// empty. No path has any.
    48 => GetXAttrs { path: String, names: Vec<String> }
    where kind = Read, paths = [path], audit = Audit::always("getXAttrs"), cost = Small;

    /// The names of a path's extended attributes.
    49 => ListXAttrs { path: String }
    where kind = Read, paths = [path], audit = Audit::always("listXAttrs"), cost = Small;

    /// Changes the quotas of a directory. They can only be cleared.
    50 => SetQuota { path: String, names: QuotaChange, space: QuotaChange }
    where kind = mutation("Cannot set quota on ", Retry::Execute), paths = [path],
        audit = Audit::always(match (names, space) {
            (QuotaChange::Clear, QuotaChange::Keep) => "clearQuota",
            (QuotaChange::Keep, QuotaChange::Clear) => "clearSpaceQuota",
            (QuotaChange::Keep, _) => "setSpaceQuota",
            _ => "setQuota",
        }),
        cost = Small;

    /// The storage policy of a path, which is always [`STORAGE_POLICY`](super::STORAGE_POLICY).
    51 => GetStoragePolicy { path: String }
    where kind = Read, paths = [path], audit = Audit::denials("getStoragePolicy"), cost = Small;

    /// Sets the storage policy of a path by its name.
    52 => SetStoragePolicy { path: String, policy: String }
    where kind = mutation("Cannot set storage policy for ", Retry::Execute), paths = [path],
        audit = Audit::always("setStoragePolicy").with_ownership(), cost = Small;

    /// Makes a path inherit its storage policy.
    53 => UnsetStoragePolicy { path: String }
    where kind = mutation("Cannot unset storage policy for ", Retry::Execute), paths = [path],
        audit = Audit::always("unsetStoragePolicy").with_ownership(), cost = Small;

    /// The erasure coding policy of a path. No path has one.
    54 => GetErasureCodingPolicy { path: String }
    where kind = Read, paths = [path], audit = Audit::always("getErasureCodingPolicy"),
        cost = Small;

    /// Sets the erasure coding policy of a directory by its name. The only one is
    /// [`REPLICATION_POLICY`](super::REPLICATION_POLICY).
    55 => SetErasureCodingPolicy { path: String, policy: String }
    where kind = mutation("Cannot set erasure coding policy on ", Retry::Execute), paths = [path],
        audit = Audit::always("setErasureCodingPolicy").with_ownership(), cost = Small;

    /// Makes a directory inherit its erasure coding policy.
    56 => UnsetErasureCodingPolicy { path: String }
    where kind = mutation("Cannot unset erasure coding policy on ", Retry::Execute), paths = [path],
        audit = Audit::always("unsetErasureCodingPolicy").with_ownership(), cost = Small;

    /// The encryption zone that contains a path. No path is in one.
    57 => GetEncryptionZone { path: String }
    where kind = Read, paths = [path], audit = Audit::always("getEZForPath"), cost = Small;

    /// Forbids snapshots of a directory.
    58 => DisallowSnapshot { path: String }
    where kind = mutation("Cannot disallow snapshot for ", Retry::Execute), paths = [path],
        audit = Audit::always("disallowSnapshot"), cost = Small;

    // The cluster.

    /// The defaults for new files.
    22 => GetServerDefaults
    where kind = Read, paths = [], audit = Audit::denials("getServerDefaults"), cost = Small;

    /// The capacity and block counts of the whole cluster.
    23 => GetFsStats
    where kind = ActiveOnly, paths = [], audit = Audit::denials("getFsStats"), cost = Small;

    /// The state of this NameNode, and which one is active. Answered in every state.
    24 => GetServiceState
    where kind = ActiveOnly, paths = [], audit = Audit::denials("getServiceState"), cost = Small;

    /// Waits until the active NameNode's last edit is committed, and returns its txid as
    /// [`Reply::txid`](super::Reply::txid). A client that then reads from a standby sees everything
    /// that was acknowledged to any client before this call.
    30 => Msync
    where kind = ActiveOnly, paths = [], audit = Audit::denials("msync"), cost = Small;

    /// Reports replicas that the caller found corrupt.
    21 => ReportBadBlocks { blocks: Vec<BadReplica> }
    where kind = ActiveOnly, paths = [], audit = Audit::always("reportBadBlocks"), cost = Small;

    /// A page of the files below `path` that are open for writing, starting after an inode.
    28 => ListOpenFiles { after: InodeId, path: String }
    where kind = Read, paths = [path], audit = Audit::always("listOpenFiles"), cost = LongAnswer;

    /// As ListOpenFiles, but only files with a block that delays a decommission.
    32 => ListFilesBlockingDecommission { after: InodeId, path: String }
    where kind = ActiveOnly, paths = [path], audit = Audit::always("listOpenFiles"),
        cost = LongAnswer;

    /// A page of the files below `path` that have a block without a good replica.
    31 => ListCorruptFileBlocks { path: String, cookie: u64 }
    where kind = ActiveOnly, paths = [path], audit = Audit::denials("listCorruptFileBlocks"),
        cost = LongAnswer;

    /// Succeeds if the caller is a superuser. Front ends ask this before they run an operator's
    /// request for a user.
    64 => CheckSuperuser {
        /// That request, which the audit log shows in place of this one.
        request: Option<Box<admin::Request>>,
    }
    where kind = Read, paths = [],
        audit = request.as_ref().map_or(Audit::denials("checkSuperuser"), |it| it.audit()),
        cost = Small;
}

impl Request {
    /// Whether the call may change the namespace.
    #[must_use]
    pub fn is_mutation(&self) -> bool {
        matches!(self.kind(), Kind::Mutation { .. })
    }

    /// Whether a standby or observer may answer the call.
    #[must_use]
    pub fn is_standby_read(&self) -> bool {
        self.kind() == Read
    }
}
