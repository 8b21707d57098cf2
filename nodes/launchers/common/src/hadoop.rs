//! Sets up the front ends for Hadoop clients. They run on a node's shards and listen on the TCP
//! port with the same number as the node's UDP port.

use crate::descriptors::DescriptorBudget;
use crate::security::{NodeSecurity, ciphers, protections};
use crate::{groups, host_names};
use anyhow::{Context, Result};
use hadal_config::config::{Config, Member};
use hadal_datanode::LocalShard;
use hadal_env::LookupPool;
use hadal_hadoop::access::Access;
use hadal_hadoop::rpc::sasl::Policy;
use hadal_hadoop::transfer::sasl::SaslPolicy;
use hadal_hadoop_datanode::{DomainSocket, SuperuserCheck};
use hadal_namenode::{GroupLookup, LocalCalls};
use hadal_quic::{Identity, QuicNet};
use hadal_shard::{ShardEnv, ShardListener};
use hadal_types::Role;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

type Env = ShardEnv<QuicNet>;

/// Starts a NameNode's front end on the calling shard.
pub(crate) type NamenodeFrontEnd = Box<dyn FnOnce(Env, LocalCalls) + Send>;
/// Starts a DataNode's front end on the calling shard.
pub(crate) type DatanodeFrontEnd = Box<dyn FnOnce(LocalShard<Env>) + Send>;

/// Creates one front end for each of the `shards` that serve clients, or none if the Hadoop
/// protocols are disabled.
pub(crate) fn namenode_front_ends(
    config: &Config,
    member: &Member,
    identity: &Identity,
    groups: GroupLookup,
    shards: u16,
    security: &NodeSecurity,
) -> Result<Vec<NamenodeFrontEnd>> {
    if !config.hadoop.enabled {
        return Ok(Vec::new());
    }
    log_short_backlog();
    let budget = DescriptorBudget::of(config, Role::Namenode);
    let options = hadal_hadoop_namenode::Options {
        connections_max: budget.fit(config.hadoop.namenode_connections_max),
        // Clients without credentials must leave descriptors for the others.
        logins_max: budget
            .fit(config.hadoop.logins_max)
            .min(budget.clients.max() / 3),
        descriptors: budget.clients.clone(),
        block_token_identifiers: config.security.kerberos || config.security.encrypt_data_transfer,
        encrypt_data_transfer: config.security.encrypt_data_transfer,
        host_name: host_names::for_address(&member.address),
        login_issuer: Some(hadal_hadoop_namenode::LoginIssuer {
            identity: identity.clone(),
            superuser: config.cluster.superuser.clone(),
            supergroup: config.cluster.supergroup.clone(),
        }),
        https: config.security.https,
        automatic_failover: config.ha.automatic,
        ip_proxy_users: config.hadoop.ip_proxy_users.clone(),
        access: access(config),
        service_acls: security.service_acls.clone(),
        groups,
        group_threads: LookupPool::new("group queries"),
        dns_threads: LookupPool::new("favored nodes"),
        kerberos: namenode_kerberos(config, security)?,
        login_log: security.log.clone(),
        ..Default::default()
    };
    let mut listeners = namenode_listeners(config, member)?;
    let servers = hadal_hadoop_namenode::Server::for_shards(options, shards);
    let starter = |server: hadal_hadoop_namenode::Server<_>| -> NamenodeFrontEnd {
        let listeners = std::mem::take(&mut listeners);
        Box::new(move |env, calls| {
            let front_end = server.start(env, calls);
            for listener in listeners {
                front_end.listen(listener);
            }
        })
    };
    Ok(servers.into_iter().map(starter).collect())
}

/// Binds a NameNode's RPC ports. They all serve the same protocols.
fn namenode_listeners(config: &Config, member: &Member) -> Result<Vec<ShardListener>> {
    for id in config.hadoop.admin_ports.iter().map(|it| &it.namenode) {
        if !config.cluster.all_namenodes().any(|it| it.id == *id) {
            tracing::warn!(
                "hadoop.admin_ports names `{id}', which is not a NameNode; correct or remove the entry"
            );
        }
    }
    let rpc = member.address.port();
    let mut listeners = vec![listen(config, rpc)?];
    let Some(ports) = config.hadoop.admin_ports_of(&member.id) else {
        return Ok(listeners);
    };
    if let Some(port) = ports.service.filter(|it| *it != rpc) {
        listeners.push(
            listen(config, port).context("cannot use the service port in hadoop.admin_ports")?,
        );
    }
    if let Some(port) = ports
        .zkfc
        .filter(|it| *it != rpc && ports.zkfc != ports.service)
    {
        // A ZKFC that was left running after an import must not keep the NameNode down.
        match listen(config, port) {
            Ok(listener) => listeners.push(listener),
            Err(error) => tracing::warn!(
                "`hdfs haadmin -failover` cannot reach this NameNode on port {port}: {}; stop HDFS's ZKFC, and restart this NameNode",
                error.root_cause()
            ),
        }
    }
    Ok(listeners)
}

/// Creates one front end for each of the DataNode's `shards`, or none if the Hadoop protocols are
/// disabled.
pub(crate) fn datanode_front_ends(
    config: &Config,
    shards: u16,
    security: &NodeSecurity,
) -> Result<Vec<DatanodeFrontEnd>> {
    if !config.hadoop.enabled {
        return Ok(Vec::new());
    }
    let port = config.datanode.address.port();
    let budget = DescriptorBudget::of(config, Role::Datanode);
    let connections_max = budget.fit(config.hadoop.datanode_connections_max);
    let options = hadal_hadoop_datanode::Options {
        connections_max,
        waiting_max: connections_max.div_ceil(8),
        descriptors: budget.clients.clone(),
        access: access(config),
        service_acls: security.service_acls.clone(),
        is_stopping: crate::process::is_stopping,
        is_superuser: superuser_check(config),
        group_threads: LookupPool::new("groups"),
        transfer_sasl: transfer_sasl(config, port),
        weak_ciphers: ciphers(&config.security.weak_ciphers),
        require_aes: config.security.require_aes,
        transfer_key_bits: config.security.transfer_key_bits,
        login_log: security.log.clone(),
        audit_token_errors: config.security.kerberos,
        rpc_policy: rpc_policy(config),
        rpc_acceptor: security.rpc.clone(),
        sync_on_close: config.client.sync_on_close,
        stream_timeout_ms: config.datanode.stream_timeout.0.max(1),
        ..Default::default()
    };
    let mut listeners = Some((listen(config, port)?, config.hadoop.domain_socket_at(port)));
    let servers = hadal_hadoop_datanode::Server::for_shards(options, shards);
    let starter = |server: hadal_hadoop_datanode::Server<_>| -> DatanodeFrontEnd {
        let listeners = listeners.take();
        Box::new(move |shard| {
            let front_end = server.start(shard);
            if let Some((listener, path)) = listeners {
                front_end.listen(listener);
                if let Some(socket) = path.as_deref().and_then(domain_socket) {
                    front_end.listen_locally(socket);
                }
            }
        })
    };
    Ok(servers.into_iter().map(starter).collect())
}

/// Decides how Hadoop clients log in to the DataNode on `port`.
fn transfer_sasl(config: &Config, port: u16) -> Option<SaslPolicy> {
    let settings = &config.security;
    if settings.encrypt_data_transfer {
        return Some(SaslPolicy::EncryptionKey);
    }
    let levels = protections(&settings.data_transfer_protection);
    if !settings.kerberos || levels.is_empty() {
        return None;
    }
    let policy = SaslPolicy::BlockToken(levels);
    if !policy.is_required_on(port) {
        tracing::warn!(
            "security.data_transfer_protection is not enforced, because Hadoop clients skip SASL on the privileged port {port}; use port 1024 or higher, or set security.encrypt_data_transfer"
        );
    }
    Some(policy)
}

/// Binds the short-circuit socket. Failure does not stop the DataNode, because clients fall back to
/// TCP.
fn domain_socket(path: &Path) -> Option<DomainSocket> {
    let bound = DomainSocket::bind(path);
    let path = path.display();
    match &bound {
        Ok(_) => tracing::info!("serving short-circuit reads for Hadoop clients at {path}"),
        Err(error) => tracing::warn!(
            "short-circuit reads are disabled: cannot listen on {path}: {error}; set hadoop.domain_socket to another path, or to \"\""
        ),
    }
    bound.ok()
}

/// After a failover, all clients connect at once, and the kernel silently drops those that do not
/// fit in the listener's backlog.
fn log_short_backlog() {
    const RECOMMENDED: u32 = 16_384;
    if let Ok(text) = std::fs::read_to_string("/proc/sys/net/core/somaxconn")
        && let Ok(length @ ..RECOMMENDED) = text.trim().parse()
    {
        tracing::info!(
            "{length} TCP connections can wait to be accepted; if more clients than that fail over at once, raise the sysctl net.core.somaxconn"
        );
    }
}

fn listen(config: &Config, port: u16) -> Result<ShardListener> {
    let settings = &config.hadoop;
    let address = SocketAddr::new(settings.listen, port);
    let listener = ShardListener::bind(address)
        .with_context(|| cannot_listen(address))
        .context("cannot serve Hadoop clients (set hadoop.enabled = false to run without them)")?;
    let policy = match config.security.kerberos {
        true => "clients need a Kerberos ticket or a token".to_owned(),
        false => access(config).to_string(),
    };
    tracing::info!("serving hdfs:// for Hadoop clients on TCP {address}: {policy}");
    Ok(listener)
}

pub(crate) fn cannot_listen(address: SocketAddr) -> String {
    format!(
        "cannot listen on TCP {address}: is another process using the port? (check with `ss -tlpn`)"
    )
}

/// Builds the DataNode's superuser check. As in HDFS, a DataNode identifies superusers from its own
/// configuration, so it can be shut down even when no NameNode is reachable.
pub(crate) fn superuser_check(config: &Config) -> Option<SuperuserCheck> {
    let cluster = config.cluster.clone();
    let check = move |user: &str| {
        Ok(user == cluster.superuser
            || groups::read_now(&cluster, user)?.contains(&cluster.supergroup))
    };
    config
        .namenode
        .permissions_enabled
        .then(|| Arc::new(check) as SuperuserCheck)
}

/// Returns what RPC clients are offered at login, or `None` if Kerberos is off.
fn rpc_policy(config: &Config) -> Option<Policy> {
    let settings = &config.security;
    settings.kerberos.then(|| Policy {
        protections: protections(&settings.rpc_protection),
        weak_ciphers: ciphers(&settings.weak_ciphers),
        allow_unwrapped: settings.allow_unwrapped_rpc,
    })
}

fn namenode_kerberos(
    config: &Config,
    security: &NodeSecurity,
) -> Result<Option<hadal_hadoop_namenode::Kerberos>> {
    let Some(policy) = rpc_policy(config) else {
        return Ok(None);
    };
    let acceptor = security
        .rpc
        .clone()
        .context("security.kerberos is on, but security.keytab was not loaded")?;
    Ok(Some(hadal_hadoop_namenode::Kerberos { acceptor, policy }))
}

/// Builds the access rules for Hadoop clients.
pub(crate) fn access(config: &Config) -> Access {
    let settings = &config.hadoop;
    Access {
        networks: settings.networks.iter().map(|network| network.0).collect(),
        users: (!settings.users.is_empty()).then(|| settings.users.iter().cloned().collect()),
        remote_superuser: settings.remote_superuser,
        qualified_names: config.security.qualified_names,
    }
}
