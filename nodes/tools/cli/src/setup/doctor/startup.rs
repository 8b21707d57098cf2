//! Tries the steps of a daemon's startup that need neither its ports nor its data, so that `doctor`
//! and an import can find problems while a running node has both.

use anyhow::Result;
use hadal_config::Config;
use hadal_launcher::https;
use hadal_launcher::process::{self, identity, member};
use hadal_launcher::security::{NodeSecurity, datanode_acceptor, http_acceptor, reachable};
use hadal_launcher::service_acls::read_policy;
use hadal_migration::Role;
use hadal_namenode_launcher::{audit, namenode_config, ranger};

/// Validates the settings of node `id`, and the files that they name, with the daemon's own code.
/// This writes nothing, and leaves out the node's certificate, keytabs and service ACLs.
///
/// # Errors
/// Returns the first problem that would keep the node from serving.
pub(super) fn check_settings(config: &Config, role: Role, id: &str) -> Result<()> {
    process::check_settings(config)?;
    match role {
        Role::NameNode => {
            let config = &config.clone().view_for_namenode(id);
            namenode_config(config, id)?;
            hadal_namenode_launcher::cpus(config)?;
            ranger::check_file(config)?;
        }
        Role::JournalNode => {
            hadal_journalnode_launcher::lease_ttl_ms(config)?;
        }
        Role::DataNode => hadal_datanode_launcher::check_settings(config, id)?,
    }
    https::from_files(config).map(drop)
}

/// Returns the name and the outcome of each step. This is stricter than the daemon, which would
/// rather start without an audit log, Ranger's policies or a DataNode's keytab than stay down.
///
/// # Errors
/// Fails if the configuration has no such node.
pub(super) fn preflight(
    config: &Config,
    role: Role,
    id: &str,
) -> Result<Vec<(&'static str, Result<()>)>> {
    let mut steps = vec![("settings", check_settings(config, role, id))];
    let security = &config.security;
    let holder = match role {
        Role::NameNode => {
            let config = &config.clone().view_for_namenode(id);
            let member = member(&config.cluster.namenodes, Some(id), "namenode")?;
            let logins = NodeSecurity::for_namenode(config, member, None);
            steps.extend([
                ("logins", logins.map(drop)),
                ("audit log", audit::check(&config.audit, id)),
                ("Ranger", ranger::check(config, member)),
            ]);
            hadal_types::Role::Namenode
        }
        Role::JournalNode => {
            let members: Vec<_> = config.cluster.all_journalnodes().cloned().collect();
            member(&members, Some(id), "journalnode")?;
            hadal_types::Role::Journalnode
        }
        Role::DataNode => {
            if security.kerberos {
                steps.push(("logins", datanode_acceptor(config).map(drop)));
                // HDFS's DataNodes often have no such keytab.
                if security.http_keytab.try_exists().unwrap_or(true) {
                    let address = reachable(&config.datanode.http, &config.datanode.address);
                    steps.push(("web logins", http_acceptor(config, address).map(drop)));
                }
            }
            hadal_types::Role::Datanode
        }
    };
    if role != Role::JournalNode && !config.hadoop.policy_file.as_os_str().is_empty() {
        steps.push(("service ACLs", read_policy(config).map(drop)));
    }
    let https = identity(config, holder, id).and_then(|it| https::for_node(config, &it));
    steps.push(("certificates", https.map(drop)));
    Ok(steps)
}
