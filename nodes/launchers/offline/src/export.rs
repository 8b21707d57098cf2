//! Reads a NameNode's namespace for the export to HDFS.

use crate::startup_options::OfflineNamenode;
use anyhow::Result;
use hadal_launcher::NodeArgs;
use hadal_namenode::FinalNamespace;
use hadal_namesystem::View;

/// See [`hadal_namenode::check_format`].
pub fn check_format(args: &NodeArgs) -> Result<()> {
    let (node, settings) = OfflineNamenode::load(args)?;
    Ok(node.run("export", async move |env| {
        hadal_namenode::check_format(&env, &settings).await
    })??)
}

/// See [`hadal_namenode::final_namespace`].
pub fn final_namespace(args: &NodeArgs) -> Result<FinalNamespace> {
    let (node, settings) = OfflineNamenode::load(args)?;
    Ok(node.run("export", async move |env| {
        hadal_namenode::final_namespace(env, settings).await
    })??)
}

/// See [`hadal_namenode::recent_namespace`].
pub fn recent_namespace(args: &NodeArgs) -> Result<View> {
    let (node, settings) = OfflineNamenode::load(args)?;
    Ok(node.run("export", async move |env| {
        hadal_namenode::recent_namespace(env, settings).await
    })??)
}
