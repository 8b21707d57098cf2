//! Connects the import from HDFS to the configuration and the daemons.

use crate::NodeArgs;
use crate::data_dirs::data_dirs;
use crate::process::load;
use crate::startup_options::OfflineNamenode;
use anyhow::Result;
use hadal_config::Config;
use hadal_custody::Job;
use hadal_migration::import::{Summary, Takeover};
use hadal_migration::{Admission, Node, Role};
use hadal_namenode::CheckedImport;
use hadal_proto::qjournal::HdfsJournal;
use hadal_types::TxId;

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
pub(crate) fn admit(config: &Config, role: Role) -> Result<Option<Admission>> {
    let node = node(config, role)?;
    let admitted = node.check_privilege().and_then(|()| node.admit());
    Ok(admitted
        .inspect_err(|error| tracing::error!("{error}"))
        .ok())
}

pub(crate) fn hdfs_journals(config: &Config) -> Result<Vec<HdfsJournal>> {
    let last_changes = node(config, Role::JournalNode)?.last_changes()?;
    let journals = last_changes.into_iter().map(|(id, txid)| HdfsJournal {
        namespace_id: id.into(),
        last_change: TxId(txid),
    });
    Ok(journals.collect())
}

/// Performs a node's import, and returns what a DataNode has adopted. A NameNode that converts the
/// namespace needs the JournalNodes to be running.
pub fn take_over(args: &NodeArgs, takeover: &mut Takeover<'_>) -> Result<Vec<Summary>> {
    let mut checked = None;
    takeover.run(|job, plan| {
        let (offline, settings) = OfflineNamenode::load(args)?;
        if *job == Job::CheckJournal {
            let has_quorum = !load(args)?.import.journalnode_dir.as_os_str().is_empty();
            let (info, txid) = (plan.info.clone(), plan.view.txid());
            checked = Some(offline.run("import", async |env| {
                CheckedImport::new(&env, &settings, info, txid, has_quorum, plan.is_retry).await
            })??);
            return Ok(());
        }
        let import = checked.take().expect("the journal is checked first");
        let view = plan.view.clone();
        Ok(offline.run("import", async |env| import.run(env, settings, view).await)??)
    })
}
