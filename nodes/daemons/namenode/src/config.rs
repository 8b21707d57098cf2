//! NameNode settings.

use crate::audit::{AuditLog, ContextLimits};
use futures_util::future::{BoxFuture, FutureExt, ready};
use hadal_admission::{Reloadable, ServiceAcls};
use hadal_blocks::{BlockConfig, Helpers, HostLists};
use hadal_env::{Address, LookupPool, NoticePort};
use hadal_namesystem::authorizer::Authorizer;
use hadal_namesystem::{CheckpointConfig, KeyFetch, NamesystemConfig, ProxyUser};
use hadal_proto::encryption::WrappedKey;
use hadal_proto::{Fault, FaultClass};
use std::path::PathBuf;
use std::sync::Arc;

/// The name and address of a JournalNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalnodePeer {
    /// The node ID, which is also the name in the JournalNode's certificate.
    pub name: String,
    /// The JournalNode's QUIC address.
    pub address: Address,
}

/// Another NameNode in the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamenodePeer {
    /// The node ID, which is also the name in the NameNode's certificate.
    pub name: String,
    /// The NameNode's QUIC address.
    pub address: Address,
}

/// Returns a user's groups from the `cluster.groups` file, falling back to the operating system.
/// An unknown user has none. If the source fails, returns the reason. May block.
pub type GroupLookup = Arc<dyn Fn(&str) -> Result<Vec<String>, String> + Send + Sync>;

/// Settings for electing the active NameNode and for its lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HaSettings {
    /// Whether to run for election without an operator command (`ha.automatic`).
    pub automatic: bool,
    /// The lease duration, as measured by the JournalNodes.
    pub lease_ttl_ms: u32,
    /// The interval between lease renewals.
    pub renew_interval_ms: u64,
    /// Whether to avoid becoming active while in safe mode. Ignored if there are no other
    /// NameNodes.
    pub not_become_active_in_safe_mode: bool,
    /// Whether this NameNode is listed in `ha.observers`.
    pub starts_as_observer: bool,
}

impl Default for HaSettings {
    fn default() -> Self {
        Self {
            automatic: true,
            lease_ttl_ms: hadal_failover::LEASE_TTL_MS,
            renew_interval_ms: hadal_failover::RENEW_INTERVAL_MS,
            not_become_active_in_safe_mode: false,
            starts_as_observer: false,
        }
    }
}

/// Reads the include and exclude lists. On failure, returns a description of the problem.
pub type HostLookup = Arc<dyn Fn() -> Result<HostLists, String> + Send + Sync>;

/// The outcome of loading Ranger's policies.
#[derive(Clone, Default)]
pub struct PolicyState {
    /// Enforces the last good policies. While this is `None`, the NameNode serves no users.
    pub authorizer: Option<Arc<dyn Authorizer>>,
    /// The version that Ranger Admin gave those policies, if it is known.
    pub version: Option<u64>,
    /// Describes those of them that fail closed.
    pub unsupported: Option<String>,
    /// Why the last attempt to update them failed.
    pub problem: Option<String>,
}

/// Returns the newest [`PolicyState`]. Must not block.
pub type PolicySource = Arc<dyn Fn() -> PolicyState + Send + Sync>;

/// Hooks for reloading configuration while the NameNode is running.
#[derive(Clone, Default)]
pub struct Refreshes {
    /// Provides Ranger's policies, if the NameNode must enforce them.
    pub policies: Option<PolicySource>,
    /// Reloads the `cluster.groups` file. On failure, keeps the old groups and returns a
    /// description of the problem.
    pub groups: Option<Arc<dyn Fn() -> Result<(), String> + Send + Sync>>,
    /// Returns whether the lists that [`NamenodeConfig::hosts`] reads have changed since the last
    /// call.
    pub hosts_changed: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

/// Has the KMS generate between 1 and [`KeyFetch::count`] keys. Must not block, and must time out.
pub type KeySource =
    Arc<dyn Fn(&KeyFetch) -> BoxFuture<'static, Result<Vec<WrappedKey>, Fault>> + Send + Sync>;

/// Where the keys for new encrypted files come from. By default, there is no KMS.
#[derive(Clone)]
pub struct KmsSettings {
    /// Its faults are passed on to the clients that are waiting for a key.
    pub source: KeySource,
    /// The number of keys to keep ready for each zone key (`kms.queue_len`).
    pub queue_len: usize,
    /// How long to keep them (`kms.queue_expiry`).
    pub expiry_ms: u64,
}

impl Default for KmsSettings {
    fn default() -> Self {
        let fault = Fault::new(
            FaultClass::Unsupported,
            "the NameNode has no KMS; set kms.uri",
        );
        Self {
            source: Arc::new(move |_: &KeyFetch| ready(Err(fault.clone())).boxed()),
            queue_len: 0,
            expiry_ms: 0,
        }
    }
}

/// A measurement of the process's memory, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryUse {
    /// The resident set size, without mapped files.
    pub resident: u64,
    /// How much more the host and the control group allow.
    pub available: u64,
}

/// Settings for a NameNode.
#[derive(Clone)]
pub struct NamenodeConfig {
    /// The node ID, which is also the name in the NameNode's certificate.
    pub name: String,
    /// The directory for the identity file and images.
    pub dir: PathBuf,
    /// All JournalNodes.
    pub journalnodes: Vec<JournalnodePeer>,
    /// A directory that all NameNodes share for their edits instead of using JournalNodes
    /// (`cluster.shared_edits_dir`). If set, failover is manual only.
    pub shared_edits_dir: Option<PathBuf>,
    /// An ID that identifies this host until it reboots. It is needed because a lock in the shared
    /// directory only keeps out other NameNodes on the same host.
    pub boot_id: String,
    /// The availability zone of this host, if it is known. It is only shown to operators.
    pub availability_zone: Option<String>,
    /// The other NameNodes. Empty for a standalone NameNode.
    pub peers: Vec<NamenodePeer>,
    /// Election and lease settings.
    pub ha: HaSettings,
    /// Where this NameNode learns that its lease has ended while its clock was stopped. `None` if it
    /// needs no lease.
    pub notice_port: Option<Arc<dyn NoticePort>>,
    /// Namespace settings. The identity, name, and software version are filled in at startup.
    pub namesystem: NamesystemConfig,
    /// Block settings.
    pub blocks: BlockConfig,
    /// The minimum lifetime of a block token in milliseconds, or `None` if block tokens are
    /// disabled (`cluster.block_tokens`). A DataNode that has not sent a heartbeat for this long
    /// must be considered dead. Otherwise, clients could be sent to a DataNode that has never
    /// received the key that signed their tokens.
    pub token_life_ms: Option<u64>,
    /// The source of keys for files in encryption zones.
    pub kms: KmsSettings,
    /// Looks up a user's groups.
    pub groups: GroupLookup,
    /// The threads that run `groups`. Nothing else may use them.
    pub group_threads: LookupPool,
    /// The services that may impersonate other users.
    pub proxy_users: Arc<Reloadable<Vec<ProxyUser>>>,
    /// The users and hosts that may use each protocol.
    pub service_acls: ServiceAcls,
    /// Returns why users cannot log in, if they cannot. Must not block.
    pub login_problem: Arc<dyn Fn() -> Option<String> + Send + Sync>,
    /// Returns whether clients are crowding the HTTP port. Must not block.
    pub is_http_crowded: fn() -> bool,
    /// Determines which DataNodes may register and which are decommissioned. Read at startup and on
    /// `-refreshNodes`.
    pub hosts: HostLookup,
    /// Hooks for reloading the groups and host lists.
    pub refreshes: Refreshes,
    /// The maximum number of edit batches in flight to the JournalNodes. Edits made in the meantime
    /// form the next batch (group commit).
    pub batches_in_flight: usize,
    /// Software version.
    pub software: String,
    /// The number of images to keep. Older ones are deleted.
    pub images_retained: usize,
    /// The number of extra edits to keep in the journal, counting back from the oldest retained
    /// image (HDFS: 1,000,000).
    pub extra_edits_retained: u64,
    /// Measures the process's memory, if possible. Must not block.
    pub memory: Arc<dyn Fn() -> Option<MemoryUse> + Send + Sync>,
    /// Controls when images are saved.
    pub checkpoint: CheckpointConfig,
    /// The maximum rate in bytes per second at which a NameNode writes a checkpoint or sends an
    /// image. 0 means no limit.
    pub image_bytes_per_second: u64,
    /// The directory for human-readable output, such as that of `dfsadmin -metasave`.
    pub log_dir: PathBuf,
    /// The audit log, or `None` if auditing is disabled.
    pub audit: Option<AuditLog>,
    /// `None` keeps caller contexts out of the audit log and traces.
    pub caller_contexts: Option<ContextLimits>,
    /// Helper threads for processing large block reports, if any.
    pub helpers: Option<Arc<dyn Helpers>>,
    /// Client calls that take at least this many milliseconds are logged. 0 disables slow call
    /// logging.
    pub slow_call_ms: u64,
}

impl NamenodeConfig {
    /// Returns whether this NameNode needs a lease from the JournalNodes to be active.
    #[must_use]
    pub fn needs_lease(&self) -> bool {
        !self.peers.is_empty() && self.shared_edits_dir.is_none()
    }
}
