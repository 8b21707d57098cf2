//! Settings of a NameNode.

use crate::audit::AuditLog;
use hadal_blocks::{BlockConfig, Helpers, HostLists};
use hadal_namesystem::{CheckpointConfig, NamesystemConfig};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// A JournalNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalnodePeer {
    /// Node id, the name in its certificate.
    pub name: String,
    /// Its QUIC address.
    pub address: SocketAddr,
}

/// Another NameNode of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamenodePeer {
    /// Node id, the name in its certificate.
    pub name: String,
    /// Its QUIC address.
    pub address: SocketAddr,
}

/// Returns the groups of a user: from the `cluster.groups` file, else from the operating system. May block.
pub type GroupLookup = Arc<dyn Fn(&str) -> Vec<String> + Send + Sync>;

/// Settings of the election and the lease of the active role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HaSettings {
    /// Stand for election without an operator's command (`ha.automatic`).
    pub automatic: bool,
    /// How long a lease lasts, as the JournalNodes count it.
    pub lease_ttl_ms: u32,
    /// Interval between two renewals of the lease.
    pub renew_interval_ms: u64,
    /// Do not become active while in safe mode. Ignored without other NameNodes.
    pub not_become_active_in_safe_mode: bool,
}

impl Default for HaSettings {
    fn default() -> Self {
        Self {
            automatic: true,
            lease_ttl_ms: hadal_failover::LEASE_TTL_MS,
            renew_interval_ms: hadal_failover::RENEW_INTERVAL_MS,
            not_become_active_in_safe_mode: false,
        }
    }
}

/// Reads the include and exclude lists; the error says what is wrong with them.
pub type HostLookup = Arc<dyn Fn() -> Result<HostLists, String> + Send + Sync>;

/// What is read again while the NameNode runs.
#[derive(Clone, Default)]
pub struct Refreshes {
    /// Reads the `cluster.groups` file again. On an error, which says what is wrong, the old groups stay.
    pub groups: Option<Arc<dyn Fn() -> Result<(), String> + Send + Sync>>,
    /// Whether the lists that [`NamenodeConfig::hosts`] reads changed since the last call.
    pub hosts_changed: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

/// Settings of a NameNode.
#[derive(Clone)]
pub struct NamenodeConfig {
    /// Node id, the name in its certificate.
    pub name: String,
    /// Directory for identity and images.
    pub dir: PathBuf,
    /// All JournalNodes.
    pub journalnodes: Vec<JournalnodePeer>,
    /// The directory all NameNodes share for their edits, in place of JournalNodes (`cluster.shared_edits_dir`); then only
    /// operators move the active role.
    pub shared_edits_dir: Option<PathBuf>,
    /// Names this host until it is started again. A lock in the shared directory excludes only NameNodes on the same host.
    pub boot_id: String,
    /// The other NameNodes; empty for one that serves alone.
    pub peers: Vec<NamenodePeer>,
    /// Election and lease.
    pub ha: HaSettings,
    /// Namespace settings; identity, name and software are filled in at start.
    pub namesystem: NamesystemConfig,
    /// Block settings.
    pub blocks: BlockConfig,
    /// For how long a block token is valid at least, in milliseconds; `None`: there are none (`cluster.block_tokens`). A
    /// DataNode without a heartbeat for that long must count as dead, or clients get tokens whose keys it does not know.
    pub token_life_ms: Option<u64>,
    /// Looks up the groups of a user.
    pub groups: GroupLookup,
    /// Which DataNodes may register and which are decommissioned. Read at start and by `-refreshNodes`.
    pub hosts: HostLookup,
    /// How changed groups and lists are read again.
    pub refreshes: Refreshes,
    /// Most batches of edits in flight to the JournalNodes. Edits made meanwhile form the next batch (group commit).
    pub batches_in_flight: usize,
    /// Software version.
    pub software: String,
    /// How many images are kept; older ones are deleted.
    pub images_retained: usize,
    /// How many edits older than the oldest kept image stay in the journal (HDFS: 1 000 000).
    pub extra_edits_retained: u64,
    /// When a standby saves images.
    pub checkpoint: CheckpointConfig,
    /// Most bytes per second at which a standby writes an image, or a NameNode sends one; 0 for no limit.
    pub image_bytes_per_second: u64,
    /// Where files for people go, such as those of `dfsadmin -metasave`.
    pub log_dir: PathBuf,
    /// Where the audit log goes; `None`: there is none.
    pub audit: Option<AuditLog>,
    /// Threads that help with large block reports; `None`: there are none.
    pub helpers: Option<Arc<dyn Helpers>>,
    /// A client's call that takes at least so many milliseconds is logged; 0: none is.
    pub slow_call_ms: u64,
}
