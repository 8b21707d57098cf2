//! What the nodes' front ends for Hadoop clients have in common. They run on a node's shards and
//! listen on the TCP port with the same number as the node's UDP port.

use crate::groups;
use crate::security::{ciphers, protections};
use anyhow::{Context, Result};
use hadal_config::config::Config;
use hadal_hadoop::access::Access;
use hadal_hadoop::rpc::sasl::Policy;
use hadal_hadoop_datanode::SuperuserCheck;
use hadal_shard::ShardListener;
use std::net::SocketAddr;
use std::sync::Arc;

/// Binds a TCP port for Hadoop clients.
pub fn listen(config: &Config, port: u16) -> Result<ShardListener> {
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
pub fn superuser_check(config: &Config) -> Option<SuperuserCheck> {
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
pub fn rpc_policy(config: &Config) -> Option<Policy> {
    let settings = &config.security;
    settings.kerberos.then(|| Policy {
        protections: protections(&settings.rpc_protection),
        weak_ciphers: ciphers(&settings.weak_ciphers),
        allow_unwrapped: settings.allow_unwrapped_rpc,
    })
}

/// Builds the access rules for Hadoop clients.
pub fn access(config: &Config) -> Access {
    let settings = &config.hadoop;
    Access {
        networks: settings.networks.iter().map(|network| network.0).collect(),
        users: (!settings.users.is_empty()).then(|| settings.users.iter().cloned().collect()),
        remote_superuser: settings.remote_superuser,
        qualified_names: config.security.qualified_names,
    }
}
