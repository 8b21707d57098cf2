//! Sets up a NameNode's front end for Hadoop clients.

use anyhow::{Context, Result};
use hadal_config::config::{Config, Member};
use hadal_env::LookupPool;
use hadal_launcher::descriptors::DescriptorBudget;
use hadal_launcher::hadoop::{access, listen, rpc_policy};
use hadal_launcher::host_names;
use hadal_launcher::security::NodeSecurity;
use hadal_namenode::{GroupLookup, LocalCalls};
use hadal_quic::{Identity, QuicNet};
use hadal_shard::{ShardEnv, ShardListener};
use hadal_types::Role;

type Env = ShardEnv<QuicNet>;

/// Starts a NameNode's front end on the calling shard.
pub(crate) type NamenodeFrontEnd = Box<dyn FnOnce(Env, LocalCalls) + Send>;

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
