//! Namespace settings. The defaults match HDFS.

pub(crate) mod impersonation;

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use hadal_namespace::image::loader::ImageLoader;
use hadal_namespace::state::retry::RetryCache;
use hadal_types::{FormatRange, FormatVersion, NamenodeMemory, NamespaceInfo};

/// Namespace settings. The retry cache limits affect edit replay, so they must be the same on all
/// NameNodes. The other settings only affect which edits are generated.
#[derive(Clone, PartialEq, Debug)]
pub struct NamesystemConfig {
    /// This NameNode's ID, such as `nn1`.
    pub name: String,
    /// The software version reported in status responses.
    pub software: String,
    /// The namespace's identity, assigned at format time.
    pub info: NamespaceInfo,
    /// The format versions this NameNode can read and write.
    pub formats: FormatRange,
    /// The format version for a new namespace. An existing namespace records its own version.
    pub format_version: FormatVersion,
    /// Whether this is the only configured NameNode. If so, no other NameNode can become active, so
    /// reads can continue without a JournalNode quorum. To support this, the NameNode keeps a
    /// copy-on-write snapshot of a committed state, which takes extra memory.
    pub alone: bool,
    /// The division of this NameNode's memory limit.
    pub memory: NamenodeMemory,
    /// Initial owner of the root directory (`cluster.superuser`).
    pub superuser: String,
    /// Initial group of the root directory (`dfs.permissions.superusergroup`).
    pub supergroup: String,
    /// Whether DataNodes restrict clients to writing blocks that a NameNode allocated to them. If
    /// this is off, a client can make up a block ID, and the IDs of reported replicas cannot be
    /// trusted.
    pub block_tokens: bool,
    /// Whether permission checking is enabled (`dfs.permissions.enabled`).
    pub permissions_enabled: bool,
    /// Whether a default ACL overrides the client's umask
    /// (`dfs.namenode.posix.acl.inheritance.enabled`).
    pub posix_acl_inheritance: bool,
    /// Maximum length of a new name in bytes, or 0 for no limit
    /// (`dfs.namenode.fs-limits.max-component-length`).
    pub max_component_length: usize,
    /// The number of entries at which a directory accepts no more, or 0 for no limit.
    pub max_directory_items: usize,
    /// Maximum number of `user` and `trusted` extended attributes per inode
    /// (`dfs.namenode.fs-limits.max-xattrs-per-inode`).
    pub max_xattrs_per_inode: usize,
    /// Maximum combined size of an extended attribute's name and value, in bytes. Must not exceed
    /// [`hadal_proto::xattr::XATTR_SIZE_MAX`].
    pub max_xattr_size: usize,
    /// Canonical paths of directories that cannot be deleted or renamed unless they are empty
    /// (`fs.protected.directories`).
    pub protected_directories: BTreeSet<String>,
    /// The users whose weight is higher by default.
    pub service_users: BTreeSet<String>,
    /// Whether subdirectories of protected directories are also protected
    /// (`dfs.protected.subdirectories.enable`).
    pub protect_subdirectories: bool,
    /// Whether Hadoop clients must authenticate. This also enables delegation tokens.
    pub kerberos: bool,
    /// Lifetimes and limits for delegation tokens.
    pub tokens: TokenConfig,
    /// The maximum number of access keys that one user can have.
    pub max_access_keys_per_user: usize,
    /// Whether access keys stay valid although their revocation may have been lost. With `None`, the
    /// driver must not begin a new journal for a namespace that has keys.
    pub keep_restored_access_keys: Option<bool>,
    /// The KMS for encryption zones (`hadoop.security.key.provider.path`). Empty if there is none.
    pub key_provider_uri: String,
    /// The access time precision in milliseconds (`dfs.namenode.accesstime.precision`). Opening a
    /// file updates its access time only if the stored time is older than this. 0 disables updates.
    pub access_time_precision_ms: u64,
    /// How long a replaced or conditionally deleted file stays readable, in milliseconds.
    pub grace_period_ms: u64,
    /// Maximum number of blocks in their grace period. Small and large files count separately.
    pub grace_blocks_max: u64,
    /// How long trash checkpoints are kept, in milliseconds (`fs.trash.interval`). 0 turns the
    /// trash off. `None` means a day, or 0 if the namespace was imported from HDFS.
    pub trash_interval_ms: Option<u64>,
    /// Interval between trash checkpoints, in milliseconds (`fs.trash.checkpoint.interval`). The
    /// trash interval is used instead if it is shorter or if this is 0.
    pub trash_checkpoint_ms: u64,
    /// Lease soft limit in milliseconds. If a lease is not renewed within this time, another client
    /// may take over the file.
    pub lease_soft_limit_ms: u64,
    /// Lease hard limit in milliseconds. If a lease is not renewed within this time, the NameNode
    /// closes the file.
    pub lease_hard_limit_ms: u64,
    /// How long a multipart upload is kept after its last new part, in milliseconds.
    pub upload_expiry_ms: u64,
    /// Maximum number of multipart uploads that one user can have in progress.
    pub max_uploads_per_user: usize,
    /// Maximum bytes of memory for one user's staged files, parts and uploads.
    pub max_staging_memory_per_user: usize,
    /// Interval between lease monitor runs, in milliseconds.
    pub lease_check_ms: u64,
    /// Maximum number of files the lease monitor recovers before yielding to other calls.
    pub lease_checks_max: usize,
    /// How long an outcome stays in the retry cache, in milliseconds as measured by edit
    /// timestamps. Must be the same on all NameNodes.
    pub retry_cache_ms: u64,
    /// Maximum number of outcomes in the retry cache. The oldest is evicted first. Must be the same
    /// on all NameNodes.
    pub retry_cache_max: usize,
    /// Maximum number of replies waiting at the commit barrier. Further calls fail with `Busy`.
    pub awaiting_commit_max: usize,
    /// Maximum time in milliseconds that a standby or observer delays a read in order to catch up
    /// to the last txid the client has seen. After this timeout, it redirects the client to the
    /// active NameNode.
    pub standby_read_wait_ms: u64,
    /// Maximum number of reads waiting for a standby or observer to catch up. Further reads are
    /// redirected to the active NameNode immediately.
    pub standby_reads_max: usize,
    /// Minimum block size in bytes (`dfs.namenode.fs-limits.min-block-size`).
    pub min_block_size: u64,
    /// Maximum block size in bytes, which must not exceed what DataNodes store.
    pub max_block_size: u64,
    /// Maximum number of blocks per file (`dfs.namenode.fs-limits.max-blocks-per-file`).
    pub max_blocks_per_file: usize,
    /// Minimum replication factor (`dfs.namenode.replication.min`).
    pub min_replication: u16,
    /// Maximum replication factor (`dfs.replication.max`).
    pub max_replication: u16,
    /// Maximum number of entries per listing page (`dfs.ls.limit`). Building a page blocks all
    /// other calls.
    pub listing_limit: u32,
    /// Default block size for new files, in bytes.
    pub block_size: u64,
    /// Default number of data bytes per checksum.
    pub bytes_per_checksum: u32,
    /// Default number of data bytes per packet.
    pub packet_size: u32,
    /// Default replication factor for new files.
    pub replication: u16,
    /// Maximum number of inodes and blocks that a call visits or removes before yielding to other
    /// calls. Longer walks run on another core, and larger removals are split into several edits.
    pub inodes_per_step: u64,
    /// Maximum number of replicas that a call locates, or open blocks that it examines, before
    /// yielding to other calls.
    pub replicas_per_step: usize,
}

/// Settings for delegation tokens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TokenConfig {
    /// Whether clients receive a token that grants no access, instead of none, if Kerberos is off.
    pub placeholders: bool,
    /// How long a token is valid after it is issued or renewed, in milliseconds.
    pub renew_interval_ms: u64,
    /// The age beyond which a token cannot be renewed, in milliseconds.
    pub max_lifetime_ms: u64,
    /// How long a key is used for new tokens, in milliseconds.
    pub key_interval_ms: u64,
    /// Maximum number of tokens that one user can own.
    pub max_per_user: usize,
    /// Maximum number of tokens in the namespace.
    pub max_total: usize,
}

impl Default for TokenConfig {
    fn default() -> Self {
        const DAY_MS: u64 = 24 * 3_600_000;
        Self {
            placeholders: false,
            renew_interval_ms: DAY_MS,
            max_lifetime_ms: 7 * DAY_MS,
            key_interval_ms: DAY_MS,
            max_per_user: 100_000,
            max_total: 1_000_000,
        }
    }
}

impl Default for NamesystemConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            software: String::new(),
            info: NamespaceInfo::default(),
            formats: FormatRange::default(),
            format_version: FormatVersion::CURRENT,
            alone: false,
            memory: NamenodeMemory::default(),
            superuser: "hdfs".to_string(),
            supergroup: "supergroup".to_string(),
            block_tokens: true,
            permissions_enabled: true,
            posix_acl_inheritance: true,
            max_component_length: hadal_proto::client::NAME_LEN_MAX,
            max_directory_items: 0,
            max_xattrs_per_inode: 32,
            max_xattr_size: 16 << 10,
            protected_directories: BTreeSet::new(),
            service_users: BTreeSet::new(),
            protect_subdirectories: false,
            kerberos: false,
            tokens: TokenConfig::default(),
            max_access_keys_per_user: 20,
            keep_restored_access_keys: Some(false),
            key_provider_uri: String::new(),
            access_time_precision_ms: 3_600_000,
            grace_period_ms: 600_000,
            grace_blocks_max: 100_000,
            trash_interval_ms: None,
            trash_checkpoint_ms: 3_600_000,
            lease_soft_limit_ms: 60_000,
            lease_hard_limit_ms: 3_600_000,
            upload_expiry_ms: 7 * 24 * 3_600_000,
            max_uploads_per_user: 100_000,
            max_staging_memory_per_user: 256 << 20,
            lease_check_ms: 2_000,
            lease_checks_max: 50,
            retry_cache_ms: 600_000,
            retry_cache_max: 2_000_000,
            awaiting_commit_max: 65_536,
            standby_read_wait_ms: 200,
            standby_reads_max: 65_536,
            min_block_size: 1 << 20,
            max_block_size: 16 << 30,
            max_blocks_per_file: 10_000,
            min_replication: 1,
            max_replication: 512,
            listing_limit: 1_000,
            block_size: 128 << 20,
            bytes_per_checksum: 4_096,
            packet_size: 64 << 10,
            replication: 3,
            inodes_per_step: 1_000,
            replicas_per_step: 4_096,
        }
    }
}

impl NamesystemConfig {
    /// Sets the memory, and lowers the limits on what deleting files would not free.
    #[must_use]
    pub fn within(mut self, memory: NamenodeMemory) -> Self {
        let (tokens, mib) = (&mut self.tokens, memory.namespace >> 20);
        tokens.max_per_user = tokens.max_per_user.min(64 * mib);
        tokens.max_total = tokens.max_total.min(256 * mib);
        self.max_staging_memory_per_user =
            self.max_staging_memory_per_user.min(memory.namespace / 8);
        Self { memory, ..self }
    }

    /// Returns a loader for an image of this namespace.
    #[must_use]
    pub fn image_loader(&self) -> ImageLoader {
        ImageLoader::new(self.formats.readable(), self.retry_cache())
    }

    pub(crate) fn retry_cache(&self) -> RetryCache {
        RetryCache::new(self.retry_cache_ms, self.retry_cache_max).within(self.memory)
    }
}
