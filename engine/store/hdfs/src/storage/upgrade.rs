//! Detects upgrades that HDFS could still roll back, or would resume at its next start.

use std::path::Path;

use super::pool_roots;
use crate::files::list;
use crate::{Error, Result};

/// Fails if a storage directory, or a block pool in it, shows an unfinished upgrade.
///
/// A rolling upgrade also shows in the image's `rolling_upgrade_start_time`.
pub fn check_no_upgrade(root: &Path) -> Result<()> {
    check_transitions(root)?;
    let mut rollback_images = list(&root.join("current"), "fsimage_rollback_")?.into_iter();
    if let Some((_, path)) = rollback_images.find(|(txid, _)| txid.parse::<u64>().is_ok()) {
        return Err(Error::UnfinishedRollingUpgrade { path });
    }
    for pool in pool_roots(root)? {
        check_transitions(&pool)?;
        for (name, path) in list(&pool, "")? {
            if name == "RollingUpgradeInProgress"
                || (name == "trash" && !list(&path, "")?.is_empty())
            {
                return Err(Error::UnfinishedRollingUpgrade { path });
            }
        }
    }
    Ok(())
}

/// HDFS acts on these directories before it reads `VERSION`, so they would also defeat the fence.
/// `previous.checkpoint` is not among them: it is a harmless leftover from Hadoop 1.
pub(super) fn check_transitions(root: &Path) -> Result<()> {
    let signs = [
        "previous",
        "previous.tmp",
        "removed.tmp",
        "finalized.tmp",
        "lastcheckpoint.tmp",
    ];
    match list(root, "")?
        .into_iter()
        .find(|(name, _)| signs.contains(&name.as_str()))
    {
        Some((_, path)) => Err(Error::UnfinishedUpgrade { path }),
        None => Ok(()),
    }
}
