//! Connects the import from HDFS to the configuration and the daemons.

use crate::NodeArgs;
use crate::data_dirs::data_dirs;
use crate::process::load;
use anyhow::Result;
use hadal_config::Config;
use hadal_migration::{Admission, Node, Role};

/// Describes the node that has `role` in `config`.
pub fn node(config: &Config, role: Role) -> Result<Node> {
    let dirs = match role {
        Role::NameNode => vec![config.namenode.dir.clone()],
        Role::JournalNode => vec![config.journalnode.dir.clone()],
        Role::DataNode => data_dirs(&config.datanode)?.0,
    };
    let config = config.clone();
    Ok(Node { role, config, dirs })
}

/// Like [`node`], but loads the configuration as the node's daemon would.
pub fn load_node(args: &NodeArgs, role: Role) -> Result<Node> {
    node(&load(args)?, role)
}

/// Logs the reason and returns `None` if the daemon must not start.
pub fn admit(config: &Config, role: Role) -> Result<Option<Admission>> {
    let node = node(config, role)?;
    let admitted = node.check_privilege().and_then(|()| node.admit());
    Ok(admitted
        .inspect_err(|error| tracing::error!("{error}"))
        .ok())
}
