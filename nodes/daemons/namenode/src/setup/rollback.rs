//! Implements `namenode -rollingUpgrade rollback`, which rolls back the rolling upgrade in
//! progress. The namespace returns to its state at the start of the upgrade, and a new journal
//! starts from there. DataNodes restore the replicas in their trash once they learn of the
//! rollback.

use super::history;
use super::initialize::{Initialized, begin_journal};
use crate::checkpoint::read_image;
use crate::config::NamenodeConfig;
use crate::error::{InitializeError, RollbackError, RunError};
use crate::format_check;
use crate::identity::{self, Identity};
use crate::images::fetch::describe;
use crate::images::images_dir;
use crate::images::rollback::unfinished;
use futures_util::future::join_all;
use hadal_env::{Disk, Env, Net, OpenOptions, within};
use hadal_namesystem::Namesystem;
use hadal_quic::CallError;
use hadal_types::{NamespaceInfo, TxId};
use std::path::{Path, PathBuf};
use store_fsimage::{ImageError, image_name, list, list_rollback, rollback_image_name};

/// The timeout for responses from the other NameNodes.
const RESPONSE_TIMEOUT_MS: u64 = 2_000;

/// The amount added to the image's epoch when claiming the new journal. It is large because an
/// operator may have started several new journals since the image was saved. Each new journal
/// raises the epoch by a large step.
const EPOCH_MARGIN: u64 = 1 << 32;

/// Restores the namespace from the rollback image, discarding all later edits and all newer local
/// images. All NameNodes must be stopped, and a majority of the JournalNodes must be up. If the
/// rollback fails or is interrupted, it can be run again.
///
/// The rollback gives the namespace a new creation time ([`NamespaceInfo`]), which lets nodes that
/// were down detect the rollback. JournalNodes then reset themselves automatically, and other
/// NameNodes do not serve until they have run `-bootstrapStandby -force`.
///
/// # Errors
/// Returns a [`RollbackError`] if any step fails.
pub async fn roll_back<E: Env>(
    env: E,
    config: NamenodeConfig,
) -> Result<Initialized, RollbackError> {
    let disk = env.disk().clone();
    let (_lock, Identity { info, version }) = format_check::open_directory(&env, &config).await?;
    require_others_stopped(&env, &config).await?;
    let images = images_dir(&config.dir);
    let unfinished = unfinished(&config.dir);
    let is_retry = disk.exists(&unfinished).await.map_err(RunError::from)?;
    // Verify that the image is intact before discarding anything.
    let (path, txid) = find(&env, &images, &info, is_retry).await?;
    let info = history::next(&env, &config, &info).await?;
    // Create the marker before removing the journal. A NameNode that started without a journal
    // could assume that the namespace is empty and delete the image.
    let started = async {
        disk.open(&unfinished, OpenOptions::create()).await?;
        disk.sync_dir(&images).await?;
        identity::replace(&disk, &config.dir, &info, version).await
    };
    started.await.map_err(InitializeError::from)?;
    history::format(&env, &config, &info)
        .await
        .map_err(InitializeError::from)?;
    make_newest(&disk, &images, &path, txid)
        .await
        .map_err(RunError::from)
        .map_err(InitializeError::from)?;
    let first_edit = Namesystem::roll_back;
    let identity = Identity {
        info: info.clone(),
        version,
    };
    let behind = begin_journal(env, config, identity, None, true, EPOCH_MARGIN, first_edit).await?;
    let finished = async {
        disk.remove_file(&unfinished).await?;
        disk.sync_dir(&images).await?;
        Ok::<_, RunError>(())
    };
    finished.await.map_err(InitializeError::from)?;
    Ok(Initialized { info, behind })
}

/// Fails if another NameNode is running. A running peer would lose its journal, and would later
/// upload images of the discarded state to this NameNode.
pub(super) async fn require_others_stopped<E: Env>(
    env: &E,
    config: &NamenodeConfig,
) -> Result<(), RollbackError> {
    let probes = config.peers.iter().map(|peer| async move {
        let response = within(env, RESPONSE_TIMEOUT_MS, describe(env, peer)).await;
        // Any response means that the peer is running. A peer that is still starting responds with
        // a fault.
        let is_down = matches!(response, None | Some(Err(CallError::Net(_))));
        (!is_down).then(|| peer.name.clone())
    });
    let mut running = join_all(probes).await.into_iter().flatten();
    match running.next() {
        Some(name) => Err(RollbackError::Running { name }),
        None => Ok(()),
    }
}

/// Returns the path and txid of the image to roll back to. `is_retry` means that an earlier
/// attempt was interrupted.
async fn find<E: Env>(
    env: &E,
    images: &Path,
    info: &NamespaceInfo,
    is_retry: bool,
) -> Result<(PathBuf, TxId), RollbackError> {
    let disk = env.disk();
    let rollback = list_rollback(disk, images).await.map_err(RunError::from)?;
    let newest = list(disk, images).await.map_err(RunError::from)?;
    let name = match (rollback.iter().max(), newest.first()) {
        (Some(txid), _) => rollback_image_name(*txid),
        // The earlier attempt already renamed the rollback image, so use the newest image. This is
        // only safe on a retry. After a completed rollback, the newest image may still be the
        // former rollback image, but the journal then has newer edits that must not be lost.
        (None, Some(image)) if is_retry => image_name(image.txid),
        (None, _) => return Err(no_image(images)),
    };
    let path = images.join(name);
    let contents = read_image(disk, env, &path).await?;
    let (txid, upgrade) = (contents.view.txid(), contents.view.open_upgrade());
    let is_rollback_image = contents.namespace.namespace_id == info.namespace_id
        && upgrade.is_some_and(|upgrade| upgrade.txid == txid);
    if is_rollback_image {
        let found = contents.view.format_version();
        if found < env.net().formats().oldest {
            return Err(RollbackError::Converted { found });
        }
        Ok((path, txid))
    } else {
        Err(no_image(images))
    }
}

fn no_image(images: &Path) -> RollbackError {
    RollbackError::NoImage {
        dir: images.display().to_string(),
    }
}

/// Removes all newer images, then renames the rollback image to a regular image name. If the rename
/// came first, a crash could leave a newer image in place with no image marked for rollback.
async fn make_newest<D: Disk>(
    disk: &D,
    images: &Path,
    path: &Path,
    txid: TxId,
) -> Result<(), ImageError> {
    for newer in list(disk, images).await? {
        if newer.txid > txid {
            let newer = images.join(image_name(newer.txid));
            disk.remove_file(&newer).await?;
        }
    }
    disk.sync_dir(images).await?;
    let name = images.join(image_name(txid));
    if name != path {
        disk.rename(path, &name).await?;
        disk.sync_dir(images).await?;
    }
    Ok(())
}
