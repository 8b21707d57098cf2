//! Configures a node's HTTP server for WebHDFS, the web UI and metrics. They use in-process
//! connections to their own node ([`Identity::in_process`]) and ordinary ones to other nodes.

use crate::descriptors::DescriptorBudget;
use crate::hadoop::{access, cannot_listen, superuser_check};
use crate::security::{NodeSecurity, datanode_login, namenode_login};
use crate::{host_names, https};
use anyhow::{Context, Result};
use hadal_client_core::{ClientOptions, KeySource, NamenodeAddress, ReadFrom};
use hadal_config::config::{Config, Member};
use hadal_config::hadoop_site;
use hadal_hadoop::access::Access;
use hadal_http::{ConnectionLimits, Kerberos, Server, ServerMemory};
use hadal_kms::Login;
use hadal_namenode::ViewBorrower;
use hadal_proto::topology::ClientRacks;
use hadal_quic::Identity;
use hadal_types::{DatanodeMemory, JournalnodeMemory, Role};
use hadal_webhdfs::{DataPath, Limits};
use std::net::SocketAddr;
use std::sync::Arc;

const CANNOT_SERVE: &str = "cannot serve WebHDFS and the web UI (set hadoop.enabled = false and console.enabled = false to run without them)";

/// Serves WebHDFS and the web UI for a NameNode.
pub(crate) fn start_for_namenode(
    config: &Config,
    member: &Member,
    identity: &Identity,
    security: &NodeSecurity,
    views: ViewBorrower,
    client_racks: ClientRacks,
) -> Result<()> {
    let (hadoop, console) = (config.hadoop.enabled, config.console.enabled);
    let Some(http) = member.http.as_ref().filter(|_| hadoop || console) else {
        return Ok(());
    };
    let access = access(config);
    let ui = console_options(config, identity, &access, security)?;
    let cluster = hadal_console::Cluster {
        namenodes: members(config, &config.cluster.namenodes),
        journalnodes: members(config, &config.cluster.journalnodes),
        history_file: config.namenode.dir.join("charts.json"),
        profile: hadal_console::Profile {
            nameservice: config.cluster.nameservice.clone(),
            kerberos: config.security.kerberos,
            superuser: (!config.security.kerberos).then(|| config.cluster.superuser.clone()),
        },
    };
    let local_member = console_member(config, member);
    let memory = memory(config, identity);
    let mut web = web(
        config,
        identity,
        access,
        security,
        &namenode_login(config, member),
        &Limits::new(memory.requests),
        memory.streams,
    )?;
    let nameservices = std::slice::from_ref(&web);
    let mut server = bind(config, http.port(), identity, security, nameservices)?;
    let namenode = NamenodeAddress {
        name: member.id.clone(),
        address: member.address.clone(),
    };
    let data = if config.hadoop.proxy {
        DataPath::Namenode
    } else {
        DataPath::Datanodes
    };
    if hadoop {
        let images = hadal_console::image_transfer(ui.clone(), namespace_source(views));
        server.data_routes(move |authenticator| {
            web.authenticator = authenticator;
            Ok(hadal_webhdfs::namenode(web, namenode, data, client_racks)?.merge(images))
        });
    }
    if console {
        server.control_routes(|| hadal_console::namenode(ui, local_member, cluster));
    }
    server.start(&member.id).map(drop).context(CANNOT_SERVE)
}

fn namespace_source(views: ViewBorrower) -> hadal_console::NamespaceSource {
    Box::new(move || {
        let (contents, loan) = views.view()?;
        Ok(hadal_console::BorrowedNamespace {
            info: contents.namespace,
            view: contents.view,
            is_revoked: Box::new(move || loan.is_revoked()),
        })
    })
}

/// Serves WebHDFS and the web UI for a DataNode.
pub(crate) fn start_for_datanode(
    config: &Config,
    id: &str,
    identity: &Identity,
    activity: hadal_console::ActivitySource,
    flushes: hadal_console::FlushSource,
    security: &NodeSecurity,
) -> Result<()> {
    let (hadoop, console) = (config.hadoop.enabled, config.console.enabled);
    if !hadoop && !console {
        return Ok(());
    }
    let section = &config.datanode;
    let access = access(config);
    let ui = console_options(config, identity, &access, security)?;
    let namenodes = config
        .cluster
        .all_namenodes()
        .map(|member| console_member(config, member))
        .collect();
    let local_member = hadal_console::Member {
        name: id.to_owned(),
        address: section.address.clone(),
        http: Some(section.http.clone()),
        https: config.security.https,
    };
    let nameservices = config.nameservice_views();
    let login = datanode_login(config);
    let memory = memory(config, identity);
    let (limits, streams) = (
        Limits::new(memory.requests),
        memory.streams / nameservices.len(),
    );
    let web: Result<Vec<_>> = nameservices
        .iter()
        .map(|view| {
            web(
                view,
                identity,
                access.clone(),
                security,
                &login,
                &limits,
                streams,
            )
        })
        .collect();
    let mut web = web?;
    let mut server = bind(config, section.http.port(), identity, security, &web)?;
    if hadoop {
        server.data_routes(move |authenticator| {
            for options in &mut web {
                options.authenticator.clone_from(&authenticator);
            }
            hadal_webhdfs::datanode(web)
        });
    }
    if console {
        let host_name = host_names::for_datanode(section)?;
        server.control_routes(|| {
            hadal_console::datanode(ui, local_member, host_name, namenodes, activity, flushes)
        });
    }
    server.start(id).map(drop).context(CANNOT_SERVE)
}

/// Serves the web UI and metrics for a JournalNode.
pub(crate) fn start_for_journalnode(
    config: &Config,
    member: &Member,
    identity: &Identity,
    disk_problem: hadal_console::DiskProblemSource,
    security: &NodeSecurity,
) -> Result<()> {
    let Some(http) = member.http.as_ref().filter(|_| config.console.enabled) else {
        return Ok(());
    };
    let ui = console_options(config, identity, &access(config), security)?;
    let (local_member, namenodes) = (
        console_member(config, member),
        members(config, &config.cluster.namenodes),
    );
    let nameservice = config.cluster.nameservice.clone();
    let mut server = bind(config, http.port(), identity, security, &[])?;
    server.control_routes(|| {
        hadal_console::journalnode(ui, local_member, namenodes, nameservice, disk_problem)
    });
    server.start(&member.id).map(drop).context(CANNOT_SERVE)
}

fn console_member(config: &Config, member: &Member) -> hadal_console::Member {
    hadal_console::Member {
        name: member.id.clone(),
        address: member.address.clone(),
        http: member.http.clone(),
        https: config.security.https,
    }
}

fn members(config: &Config, members: &[Member]) -> Vec<hadal_console::Member> {
    members
        .iter()
        .map(|member| console_member(config, member))
        .collect()
}

fn console_options(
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

fn web(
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

fn memory(config: &Config, identity: &Identity) -> ServerMemory {
    match identity.principal().role {
        Role::Namenode if config.hadoop.proxy => {
            ServerMemory::new(crate::namenode::memory(config).http)
        }
        Role::Namenode => ServerMemory::for_redirects(crate::namenode::memory(config).http),
        Role::Datanode => ServerMemory::new(DatanodeMemory::new(config.memory.limit_bytes()).http),
        _ => ServerMemory::new(JournalnodeMemory::new(config.memory.limit_bytes()).http),
    }
}

/// Callers start the node only after this returns, so a port conflict aborts startup instead of
/// stopping a running node.
fn bind(
    config: &Config,
    port: u16,
    identity: &Identity,
    security: &NodeSecurity,
    nameservices: &[hadal_webhdfs::Options],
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
        memory: memory(config, identity),
    };
    Server::bind(
        address,
        https::for_node(config, identity)?,
        kerberos,
        limits,
    )
    .map(|server| server.with_origins(&config.hadoop.allowed_origins))
    .with_context(|| cannot_listen(address))
    .context(CANNOT_SERVE)
}
