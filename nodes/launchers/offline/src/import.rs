//! Runs the steps of an import that need the NameNode's code.

use crate::startup_options::OfflineNamenode;
use anyhow::Result;
use hadal_custody::Job;
use hadal_launcher::NodeArgs;
use hadal_launcher::process::load;
use hadal_migration::import::{Summary, Takeover};
use hadal_namenode::CheckedImport;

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
