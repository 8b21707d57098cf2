//! Starts a JournalNode's HTTP server.

use anyhow::{Context, Result};
use hadal_config::config::{Config, Member};
use hadal_http::ServerMemory;
use hadal_launcher::hadoop::access;
use hadal_launcher::http::{CANNOT_SERVE, bind, console_member, console_options, members};
use hadal_launcher::security::NodeSecurity;
use hadal_quic::Identity;
use hadal_types::JournalnodeMemory;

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
    let memory = ServerMemory::new(JournalnodeMemory::new(config.memory.limit_bytes()).http);
    let mut server = bind(config, http.port(), identity, security, &[], memory)?;
    server.control_routes(|| {
        hadal_console::journalnode(ui, local_member, namenodes, nameservice, disk_problem)
    });
    server.start(&member.id).map(drop).context(CANNOT_SERVE)
}
