//! Starts a NameNode's HTTP server.

use anyhow::{Context, Result};
use hadal_client_core::NamenodeAddress;
use hadal_config::config::{Config, Member};
use hadal_http::ServerMemory;
use hadal_launcher::hadoop::access;
use hadal_launcher::http::{CANNOT_SERVE, bind, console_member, console_options, members, web};
use hadal_launcher::security::{NodeSecurity, namenode_login};
use hadal_namenode::ViewBorrower;
use hadal_proto::topology::ClientRacks;
use hadal_quic::Identity;
use hadal_webhdfs::{DataPath, Limits};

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
        health: hadal_health::checks::Context::of(config),
        history_file: config.namenode.dir.join("charts.json"),
        profile: hadal_console::Profile {
            nameservice: config.cluster.nameservice.clone(),
            kerberos: config.security.kerberos,
            superuser: (!config.security.kerberos).then(|| config.cluster.superuser.clone()),
        },
    };
    let local_member = console_member(config, member);
    let bytes = crate::daemon::memory(config).http;
    let memory = match config.hadoop.proxy {
        true => ServerMemory::new(bytes),
        false => ServerMemory::for_redirects(bytes),
    };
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
    let mut server = bind(
        config,
        http.port(),
        identity,
        security,
        nameservices,
        memory,
    )?;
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
