//! Front end settings.

use hadal_admission::ServiceAcls;
use hadal_auth::LoginLog;
use hadal_auth::kerberos::Acceptor;
use hadal_env::{LookupPool, Resolver};
use hadal_hadoop::access::Access;
use hadal_hadoop::rpc::sasl::Policy;
use hadal_namenode::GroupLookup;
use hadal_quic::Limit;
use std::sync::Arc;

/// How clients authenticate.
#[derive(Clone)]
pub struct Kerberos {
    /// Accepts tickets for the NameNode's principal.
    pub acceptor: Acceptor,
    /// The protection that clients can choose.
    pub policy: Policy,
}

/// Settings for a [`Server`](crate::Server).
#[derive(Clone)]
pub struct Options {
    /// The NameNode's host name, which is appended to safe mode errors.
    pub host_name: String,
    /// Whether the DataNodes' HTTP ports serve HTTPS.
    pub https: bool,
    /// Whether the NameNodes elect the active one themselves.
    pub automatic_failover: bool,
    /// Controls which clients may connect.
    pub access: Access,
    /// The users of Hadoop's Routers, whose caller contexts identify their clients.
    pub ip_proxy_users: Vec<String>,
    /// The NameNode's service ACLs, which it enforces itself.
    pub service_acls: ServiceAcls,
    /// If set, every client needs a ticket or a delegation token.
    pub kerberos: Option<Kerberos>,
    /// Records refused logins.
    pub login_log: LoginLog,
    /// Maximum number of unfinished logins with `kerberos`. They do not count toward
    /// `connections_max`.
    pub logins_max: usize,
    /// Looks up a user's groups. The results must match the NameNode's own lookup.
    pub groups: GroupLookup,
    /// The threads that run `groups`.
    pub group_threads: LookupPool,
    /// The threads that resolve the host names that clients send.
    pub dns_threads: LookupPool,
    /// Caches those names. The node's own resolver is reserved for its peers, which a client must
    /// not crowd out.
    pub resolver: Resolver,
    /// Whether block tokens have identifiers, which clients need for any SASL handshake with a
    /// DataNode.
    pub block_token_identifiers: bool,
    /// Whether clients are told to encrypt block transfers. Requires `block_token_identifiers`.
    pub encrypt_data_transfer: bool,
    /// Maximum number of connections. Additional connections get a retriable error.
    pub connections_max: usize,
    /// The file descriptors that clients may use. Each connection takes one.
    pub descriptors: Limit,
    /// The timeout, in ms, for a client that stops reading responses or stalls in the middle of a
    /// request.
    pub client_timeout_ms: u64,
    /// If set, native clients can trade a Kerberos ticket for a certificate.
    pub login_issuer: Option<crate::LoginIssuer>,
}

impl Default for Options {
    /// By default, users belong to no groups.
    fn default() -> Self {
        Self {
            host_name: "localhost".into(),
            https: false,
            automatic_failover: false,
            access: Access::default(),
            ip_proxy_users: Vec::new(),
            service_acls: ServiceAcls::default(),
            kerberos: None,
            login_log: LoginLog::default(),
            logins_max: 16_384,
            groups: Arc::new(|_| Ok(Vec::new())),
            group_threads: LookupPool::inline(),
            dns_threads: LookupPool::inline(),
            resolver: Resolver::default(),
            block_token_identifiers: false,
            encrypt_data_transfer: false,
            connections_max: 100_000,
            descriptors: Limit::descriptors(usize::MAX),
            client_timeout_ms: 60_000,
            login_issuer: None,
        }
    }
}
