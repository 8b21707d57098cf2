//! Settings of the namespace, with HDFS's defaults.

use crate::impersonation::ProxyUser;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use hadal_types::{FormatRange, FormatVersion, NamespaceInfo};

/// Settings of a namespace. The retry cache's bounds decide what replaying an edit does, so they must be the same on
/// all NameNodes. The other settings only decide which edits are made.
#[derive(Clone, PartialEq, Debug)]
pub struct NamesystemConfig {
    /// This NameNode's id (`nn1`).
    pub name: String,
    /// Software version, shown in status answers.
    pub software: String,
    /// Identity of the namespace, fixed when it was formatted.
    pub info: NamespaceInfo,
    /// The versions that this NameNode reads and can write.
    pub formats: FormatRange,
    /// The version in which a new namespace is stored. A formatted one has its own.
    pub format_version: FormatVersion,
    /// No other NameNode is configured. Reads then go on while no majority of JournalNodes answers, because nobody else
    /// can have become active. This costs a copy-on-write snapshot of a committed state.
    pub alone: bool,
    /// Owner of the root directory at format (`cluster.superuser`).
    pub superuser: String,
    /// Group of the root directory at format (`dfs.permissions.superusergroup`).
    pub supergroup: String,
    /// DataNodes let clients write only the blocks that a NameNode gave them. If not, the ids of replicas prove nothing.
    pub block_tokens: bool,
    /// Whether permissions are checked at all (`dfs.permissions.enabled`).
    pub permissions_enabled: bool,
    /// Directories that cannot be deleted or renamed while they have entries, as canonical paths
    /// (`fs.protected.directories`).
    pub protected_directories: BTreeSet<String>,
    /// Extends that protection to all directories below them
    /// (`dfs.protected.subdirectories.enable`).
    pub protect_subdirectories: bool,
    /// The services that may act for other users (`hadoop.proxyuser.*`).
    pub proxy_users: Vec<ProxyUser>,
    /// Opening a file updates its access time if that is older than this, in ms; 0 for never
    /// (`dfs.namenode.accesstime.precision`).
    pub access_time_precision_ms: u64,
    /// Lease soft limit in ms: once a lease is older, another client may take the file over.
    pub lease_soft_limit_ms: u64,
    /// Lease hard limit in ms: once a lease is older, the NameNode closes the file.
    pub lease_hard_limit_ms: u64,
    /// Period of the lease monitor in ms.
    pub lease_check_ms: u64,
    /// Most files that the monitor recovers before other callers have their turn.
    pub lease_checks_max: usize,
    /// How long an outcome stays in the retry cache, in ms of edit time. Must be the same on all NameNodes.
    pub retry_cache_ms: u64,
    /// Most outcomes in the retry cache; beyond that, the oldest goes first. Must be the same on all NameNodes.
    pub retry_cache_max: usize,
    /// Most replies that wait behind the commit barrier. Beyond that, new calls get `Busy`.
    pub awaiting_commit_max: usize,
    /// How long a standby or observer lets a read wait for edits that its client has seen, in ms. Then it sends the
    /// client to the active NameNode.
    pub standby_read_wait_ms: u64,
    /// Most reads that wait like this. Further ones are sent to the active NameNode at once.
    pub standby_reads_max: usize,
    /// Fewest bytes per block (`dfs.namenode.fs-limits.min-block-size`).
    pub min_block_size: u64,
    /// Most bytes per block.
    pub max_block_size: u64,
    /// Most blocks in a file (`dfs.namenode.fs-limits.max-blocks-per-file`).
    pub max_blocks_per_file: usize,
    /// Fewest copies a file may ask for (`dfs.namenode.replication.min`).
    pub min_replication: u16,
    /// Most copies a file may ask for (`dfs.replication.max`).
    pub max_replication: u16,
    /// Most entries per listing page (`dfs.ls.limit`). All other callers wait while one page is made.
    pub listing_limit: u32,
    /// Default bytes per block of new files.
    pub block_size: u64,
    /// Default data bytes per checksum.
    pub bytes_per_checksum: u32,
    /// Default data bytes per packet.
    pub packet_size: u32,
    /// Default copies of new files.
    pub replication: u16,
    /// Most inodes and blocks that one call visits or removes before other calls get their turn. Longer walks run on
    /// another core; larger removals are split into several edits.
    pub inodes_at_once: u64,
}

impl Default for NamesystemConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            software: String::new(),
            info: NamespaceInfo::default(),
            formats: FormatRange::default(),
            format_version: FormatVersion::RELEASED,
            alone: false,
            superuser: "hdfs".to_string(),
            supergroup: "supergroup".to_string(),
            block_tokens: true,
            permissions_enabled: true,
            protected_directories: BTreeSet::new(),
            protect_subdirectories: false,
            proxy_users: Vec::new(),
            access_time_precision_ms: 3_600_000,
            lease_soft_limit_ms: 60_000,
            lease_hard_limit_ms: 3_600_000,
            lease_check_ms: 2_000,
            lease_checks_max: 50,
            retry_cache_ms: 600_000,
            retry_cache_max: 2_000_000,
            awaiting_commit_max: 65_536,
            standby_read_wait_ms: 500,
            standby_reads_max: 4_096,
            min_block_size: 1 << 20,
            max_block_size: 1 << 40,
            max_blocks_per_file: 10_000,
            min_replication: 1,
            max_replication: 512,
            listing_limit: 1_000,
            block_size: 128 << 20,
            bytes_per_checksum: 4_096,
            packet_size: 64 << 10,
            replication: 3,
            inodes_at_once: 1_000,
        }
    }
}
