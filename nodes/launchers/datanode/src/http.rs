//! Starts a DataNode's HTTP server.

use anyhow::{Context, Result};
use hadal_client_core::LocalReadMeter;
use hadal_config::config::Config;
use hadal_http::ServerMemory;
use hadal_launcher::hadoop::access;
use hadal_launcher::host_names;
use hadal_launcher::http::{CANNOT_SERVE, bind, console_member, console_options, web};
use hadal_launcher::security::{NodeSecurity, datanode_login};
use hadal_quic::Identity;
use hadal_types::DatanodeMemory;
use hadal_webhdfs::Limits;
use std::net::IpAddr;
use std::sync::Arc;

/// Serves WebHDFS and the web UI for a DataNode. There is a meter for each nameservice.
pub(crate) fn start_for_datanode(
    config: &Config,
    id: &str,
    identity: &Identity,
    activity: hadal_console::ActivitySource,
    flushes: hadal_console::FlushSource,
    meters: Vec<impl Fn(&str, Option<IpAddr>, u64) + Send + Sync + 'static>,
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
    let memory = ServerMemory::new(DatanodeMemory::new(config.memory.limit_bytes()).http);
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
    for (options, meter) in web.iter_mut().zip(meters) {
        options.client.local_read_meter = Some(LocalReadMeter(Arc::new(move |user, bytes| {
            meter(&user.name, user.client.as_ref().map(|it| it.address), bytes);
        })));
    }
    let mut server = bind(
        config,
        section.http.port(),
        identity,
        security,
        &web,
        memory,
    )?;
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
