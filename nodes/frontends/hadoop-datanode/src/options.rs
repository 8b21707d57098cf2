//! Server settings.

use hadal_admission::ServiceAcls;
use hadal_auth::{LoginLog, WeakCipher};
use hadal_env::LookupPool;
use hadal_hadoop::access::Access;
use hadal_hadoop::transfer::sasl::SaslPolicy;
use hadal_quic::Limit;
use std::sync::Arc;

/// Returns whether a user is a superuser, or an error message if the lookup fails. May block.
pub type SuperuserCheck = Arc<dyn Fn(&str) -> Result<bool, String> + Send + Sync>;

/// Settings for a [`Server`](crate::Server).
#[derive(Clone)]
pub struct Options {
    /// Controls which clients are accepted. Data transfers carry no user name, so only the network
    /// rules apply to them.
    pub access: Access,
    /// The users and hosts that may make RPC calls.
    pub service_acls: ServiceAcls,
    /// Decides who may make administrative calls. `None` means that permissions are disabled and
    /// any user may make them.
    pub is_superuser: Option<SuperuserCheck>,
    /// The threads that run `is_superuser`.
    pub group_threads: LookupPool,
    /// If set, RPC clients must log in.
    pub rpc_policy: Option<hadal_hadoop::rpc::sasl::Policy>,
    /// Accepts the tickets of administrators. Without it, `rpc_policy` allows only block tokens.
    pub rpc_acceptor: Option<hadal_auth::kerberos::Acceptor>,
    /// Returns whether the process has started closing its connections to other nodes.
    pub is_stopping: fn() -> bool,
    /// How clients log in before a data transfer. `None` means that there is no handshake. As in
    /// HDFS, the Unix socket never has one.
    pub transfer_sasl: Option<SaslPolicy>,
    /// The ciphers that DIGEST-MD5 offers for privacy.
    pub weak_ciphers: Vec<WeakCipher>,
    /// Whether to refuse clients that would encrypt block data with one of `weak_ciphers`.
    pub require_aes: bool,
    /// The length of the AES keys for block data: 128, 192 or 256.
    pub transfer_key_bits: u16,
    /// Records refused logins and the use of weak ciphers.
    pub login_log: LoginLog,
    /// Whether an operation with an invalid block token counts as a refused login.
    pub audit_token_errors: bool,
    /// Whether a completed block must be durable on every node before the client gets its
    /// acknowledgment (`dfs.datanode.synconclose` in HDFS, where it is off by default).
    pub sync_on_close: bool,
    /// The DataNode's `datanode.stream_timeout`, in milliseconds. The server waits slightly longer
    /// than this for a pipeline, so that the failed node's neighbor reports the failure first.
    pub stream_timeout_ms: u64,
    /// The timeout, in milliseconds, for a client that stops reading or stalls in the middle of a
    /// packet (HDFS: `dfs.datanode.socket.write.timeout`).
    pub client_timeout_ms: u64,
    /// How long to wait for the first operation on a new connection, in milliseconds.
    pub first_operation_ms: u64,
    /// How long to wait for each subsequent operation, in milliseconds (HDFS:
    /// `dfs.datanode.socket.reuse.keepalive`).
    pub next_operation_ms: u64,
    /// Maximum number of connections. A single host may use up to half of them.
    pub connections_max: usize,
    /// The file descriptors that clients may use, for connections and short-circuit reads.
    pub descriptors: Limit,
    /// Maximum number of idle connections. Beyond this limit, the busiest hosts lose their oldest
    /// ones. Connections that have completed a SASL handshake are counted separately.
    pub waiting_max: usize,
}

impl Default for Options {
    /// Uses the same timeouts as HDFS.
    fn default() -> Self {
        Self {
            access: Access::default(),
            service_acls: ServiceAcls::default(),
            is_superuser: Some(Arc::new(|_| Ok(false))),
            group_threads: LookupPool::inline(),
            rpc_policy: None,
            rpc_acceptor: None,
            is_stopping: || false,
            transfer_sasl: None,
            weak_ciphers: vec![WeakCipher::TripleDes, WeakCipher::Rc4],
            require_aes: false,
            transfer_key_bits: 128,
            login_log: LoginLog::default(),
            audit_token_errors: false,
            sync_on_close: true,
            stream_timeout_ms: 60_000,
            client_timeout_ms: 480_000,
            first_operation_ms: 60_000,
            next_operation_ms: 4_000,
            connections_max: 16_384,
            descriptors: Limit::descriptors(usize::MAX),
            waiting_max: 1024,
        }
    }
}
