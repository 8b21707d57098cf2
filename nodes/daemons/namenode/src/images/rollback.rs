//! The state of the image that a rolling upgrade can be rolled back to.

use super::images_dir;
use crate::error::RunError;
use hadal_env::{Disk, Notify};
use hadal_namesystem::View;
use hadal_proto::qjournal::LogDigest;
use hadal_proto::upgrade::OpenUpgrade;
use hadal_types::{FormatVersion, TxId};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};

/// What this NameNode has on its disk because of a rolling upgrade.
#[derive(Default)]
pub(crate) struct Upgrade {
    /// The namespace to which a rollback returns, until its image is written.
    pub(crate) snapshot: RefCell<Option<Snapshot>>,
    /// The upgrade for whose rollback there is an image.
    pub(crate) image: Cell<Option<TxId>>,
    /// What the disk was last brought in line with. `None`: look again.
    pub(crate) known: Cell<Option<(FormatVersion, Option<OpenUpgrade>)>>,
    /// The version in the directory's identity, if it changed since the start.
    pub(crate) stored: Cell<Option<FormatVersion>>,
    /// The snapshot (txid and losses) that is known to be committed. What happens to the tree later does not matter to it.
    pub(crate) committed: Cell<Option<(TxId, u64)>>,
    pub(crate) wake: Notify,
}

#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) view: View,
    /// The journal's running digest at its txid.
    pub(crate) digest: LogDigest,
    /// [`crate::edit_log::EditLog::losses`] when it was taken.
    pub(crate) losses: u64,
}

impl Upgrade {
    /// The upgrade for whose rollback there is an image.
    pub(crate) fn image(&self) -> Option<TxId> {
        self.image.get()
    }

    /// Whether there is an image for the rollback of this upgrade.
    pub(crate) fn has(&self, upgrade: Option<OpenUpgrade>) -> bool {
        upgrade.is_some_and(|upgrade| self.image.get() == Some(upgrade.txid))
    }

    /// Writes this namespace as an image for a rollback, soon.
    pub(crate) fn save(&self, view: View, digest: LogDigest, losses: u64) {
        *self.snapshot.borrow_mut() = Some(Snapshot {
            view,
            digest,
            losses,
        });
        self.wake.notify();
    }
}

/// A file that is there from before the old journal goes until the new one has begun. It is among the images, because whatever replaces
/// these ends the rollback, too.
pub(crate) fn unfinished(dir: &Path) -> PathBuf {
    images_dir(dir).join("rollback_unfinished")
}

/// Refuses a directory in which a rollback was interrupted. To go on from there would leave what DataNodes set aside where it is.
pub(crate) async fn require_finished<D: Disk>(disk: &D, dir: &Path) -> Result<(), RunError> {
    if disk.exists(&unfinished(dir)).await? {
        let dir = dir.display().to_string();
        return Err(RunError::RollbackUnfinished { dir });
    }
    Ok(())
}
