//! Sets up a DataNode's front end for Hadoop clients.

use anyhow::Result;
use hadal_config::config::Config;
use hadal_datanode::LocalShard;
use hadal_env::LookupPool;
use hadal_hadoop::transfer::sasl::SaslPolicy;
use hadal_hadoop_datanode::DomainSocket;
use hadal_launcher::descriptors::DescriptorBudget;
use hadal_launcher::hadoop::{access, listen, rpc_policy, superuser_check};
use hadal_launcher::security::{NodeSecurity, ciphers, protections};
use hadal_quic::QuicNet;
use hadal_shard::ShardEnv;
use hadal_types::Role;
use std::path::Path;

type Env = ShardEnv<QuicNet>;

/// Starts a DataNode's front end on the calling shard.
pub(crate) type DatanodeFrontEnd = Box<dyn FnOnce(LocalShard<Env>) + Send>;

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
        is_stopping: hadal_launcher::process::is_stopping,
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
