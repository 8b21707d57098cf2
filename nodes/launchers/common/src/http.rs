//! Configures a node's HTTP server for WebHDFS, the web UI and metrics. They use in-process
//! connections to their own node ([`Identity::in_process`]) and ordinary ones to other nodes.

use crate::descriptors::DescriptorBudget;
use crate::hadoop::{access, cannot_listen, superuser_check};
use crate::security::NodeSecurity;
use crate::{host_names, https};
use anyhow::{Context, Result};
use hadal_client_core::{ClientOptions, KeySource, ReadFrom};
use hadal_config::config::{Config, Member};
use hadal_config::hadoop_site;
use hadal_hadoop::access::Access;
use hadal_http::{ConnectionLimits, Kerberos, Server, ServerMemory};
use hadal_kms::Login;
use hadal_quic::Identity;
use hadal_webhdfs::Limits;
use std::net::SocketAddr;
use std::sync::Arc;

/// The context for any failure to start the server.
pub const CANNOT_SERVE: &str = "cannot serve WebHDFS and the web UI (set hadoop.enabled = false and console.enabled = false to run without them)";

/// Describes a node to the web UI.
pub fn console_member(config: &Config, member: &Member) -> hadal_console::Member {
    hadal_console::Member {
        name: member.id.clone(),
        address: member.address.clone(),
        http: member.http.clone(),
        https: config.security.https,
    }
}

/// Applies [`console_member`] to each of `members`.
pub fn members(config: &Config, members: &[Member]) -> Vec<hadal_console::Member> {
    members
        .iter()
        .map(|member| console_member(config, member))
        .collect()
}

/// Builds the web UI's settings.
pub fn console_options(
    config: &Config,
    identity: &Identity,
    access: &Access,
    security: &NodeSecurity,
) -> Result<hadal_console::Options> {
    let convert = |setting: hadal_config::Setting| hadal_console::Setting {
        key: setting.key,
        value: setting.value,
        is_default: setting.is_default,
    };
    Ok(hadal_console::Options {
        memory_limit: config.memory.limit_bytes(),
        client: ClientOptions::from_config(config)?,
        identity: identity.in_process(),
        access: access.clone(),
        service_acls: security.service_acls.clone(),
        hosts: host_names::local_names(config),
        configuration: config.settings().into_iter().map(convert).collect(),
        properties: hadoop_site::all(config).into_iter().map(convert).collect(),
        has_webhdfs: config.hadoop.enabled,
        is_superuser: superuser_check(config),
    })
}

/// Builds the WebHDFS settings for one nameservice's view of the configuration.
pub fn web(
    config: &Config,
    identity: &Identity,
    access: Access,
    security: &NodeSecurity,
    kms_login: &Result<Login>,
    limits: &Arc<Limits>,
    stream_memory: usize,
) -> Result<hadal_webhdfs::Options> {
    let cluster = &config.cluster;
    // If no nameservice is configured, use the NameNode's address as the URI authority, because
    // Hadoop clients reject an empty one.
    let authority = match cluster.namenodes.first() {
        Some(namenode) if cluster.nameservice.is_empty() => namenode.address.to_string(),
        _ => cluster.nameservice.clone(),
    };
    let mut client = ClientOptions::from_config(config)?;
    client.memory_budget = client.memory_budget.min(stream_memory);
    // All uploads share this client, and any of them may set the `sync_block` flag.
    client.sync_on_close = true;
    // HTTP clients cannot say what they have seen, so an observer could hide their own writes.
    client.read_from = ReadFrom::Active;
    client.keys = match kms_login {
        Ok(login) => KeySource::kms(&config.kms, login.clone()),
        // A node without a principal can still serve every file that is not encrypted.
        Err(error) => {
            KeySource::Unavailable(format!("this node cannot log in to the KMS: {error:#}"))
        }
    };
    Ok(hadal_webhdfs::Options {
        client,
        identity: identity.in_process(),
        authority,
        limits: Arc::clone(limits),
        access,
        service_acls: security.service_acls.clone(),
        hosts: host_names::local_names(config),
        https: config.security.https,
        encrypt_data_transfer: config.security.encrypt_data_transfer,
        // Set on the HTTP control thread, because creating one needs its runtime.
        authenticator: None,
    })
}

/// Binds the HTTP port. Callers start the node only after this returns, so a port conflict aborts
/// startup instead of stopping a running node.
pub fn bind(
    config: &Config,
    port: u16,
    identity: &Identity,
    security: &NodeSecurity,
    nameservices: &[hadal_webhdfs::Options],
    memory: ServerMemory,
) -> Result<Server> {
    let kerberos = config.security.kerberos.then(|| Kerberos {
        acceptor: security.http.clone(),
        log: security.log.clone(),
        identity: identity.in_process(),
        access: access(config),
        nameservices: nameservices
            .iter()
            .map(|it| (it.authority.clone(), it.client.clone()))
            .collect(),
        https: config.security.https,
        open_metrics: config.security.open_metrics,
        open_probes: config.security.open_probes,
    });
    let address = SocketAddr::new(config.hadoop.listen, port);
    let budget = DescriptorBudget::of(config, identity.principal().role);
    let limits = ConnectionLimits {
        control: budget.http_control,
        data: config.hadoop.http_connections_max.max(1) as usize,
        descriptors: budget.clients.clone(),
        memory,
    };
    Server::bind(
        address,
        https::for_node(config, identity)?,
        kerberos,
        limits,
    )
    .map(|server| server.with_origins(&hadal_http::trusted_origins(config)))
    .with_context(|| cannot_listen(address))
    .context(CANNOT_SERVE)
}
