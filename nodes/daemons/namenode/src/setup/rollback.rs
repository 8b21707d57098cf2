//! `namenode -rollingUpgrade rollback`: takes the rolling upgrade that is open back. The namespace is again as it was when that began, and a
//! new journal follows. DataNodes bring back what they set aside, once they hear of it.

use super::history;
use super::initialize::{Initialized, begin_journal};
use crate::checkpoint::read_image;
use crate::config::NamenodeConfig;
use crate::error::{InitializeError, RollbackError, RunError};
use crate::identity::{self, Identity};
use crate::images::fetch::describe;
use crate::images::images_dir;
use crate::images::rollback::unfinished;
use futures_util::future::join_all;
use hadal_env::{Disk, Env, OpenOptions, within};
use hadal_namesystem::Namesystem;
use hadal_quic::CallError;
use hadal_types::{NamespaceInfo, TxId};
use std::path::{Path, PathBuf};
use store_fsimage::{ImageError, image_name, list, list_rollback, rollback_image_name};

/// Time limit for the answers of the other NameNodes.
const ANSWER_MS: u64 = 2_000;

/// How far above the image's epoch the new journal is claimed. An operator may have begun new journals since, and each of these went on far
/// above the one before.
const CLAIMS_SINCE: u64 = 1 << 32;

/// Returns to the namespace of the rollback image. All edits since are given up, and all newer images here. All NameNodes must be stopped,
/// and a majority of the JournalNodes up. If it fails or is interrupted, it can be repeated.
///
/// It begins a new history of the namespace ([`NamespaceInfo`]). By that, whoever was away finds out: JournalNodes begin anew by
/// themselves, and other NameNodes do not serve before `-bootstrapStandby -force`.
///
/// # Errors
/// [`RollbackError`].
pub async fn roll_back<E: Env>(
    env: E,
    config: NamenodeConfig,
) -> Result<Initialized, RollbackError> {
    let disk = env.disk().clone();
    let (_lock, Identity { info, version }) = identity::open(&env, &config.dir).await?;
    require_others_stopped(&env, &config).await?;
    let images = images_dir(&config.dir);
    let unfinished = unfinished(&config.dir);
    let is_repeated = disk.exists(&unfinished).await.map_err(RunError::from)?;
    // Nothing is given up before the image is known to be whole.
    let (path, txid) = find(&env, &images, &info, is_repeated).await?;
    let info = history::next(&env, &config, &info).await?;
    // Before the journal goes: a NameNode that started without it could take the namespace for empty, and delete the image.
    let begun = async {
        disk.open(&unfinished, OpenOptions::create()).await?;
        disk.sync_dir(&images).await?;
        identity::replace(&disk, &config.dir, &info, version).await
    };
    begun.await.map_err(InitializeError::from)?;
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
    let behind = begin_journal(env, config, identity, true, CLAIMS_SINCE, first_edit).await?;
    let finished = async {
        disk.remove_file(&unfinished).await?;
        disk.sync_dir(&images).await?;
        Ok::<_, RunError>(())
    };
    finished.await.map_err(InitializeError::from)?;
    Ok(Initialized { info, behind })
}

/// Another NameNode that runs would lose its journal. Later it would send this one images of the state that is given up.
async fn require_others_stopped<E: Env>(
    env: &E,
    config: &NamenodeConfig,
) -> Result<(), RollbackError> {
    let asked = config.peers.iter().map(|peer| async move {
        let answer = within(env, ANSWER_MS, describe(env, peer)).await;
        // Any answer will do: one that is starting answers with a fault.
        let is_down = matches!(answer, None | Some(Err(CallError::Net(_))));
        (!is_down).then(|| peer.name.clone())
    });
    let mut running = join_all(asked).await.into_iter().flatten();
    match running.next() {
        Some(name) => Err(RollbackError::Running { name }),
        None => Ok(()),
    }
}

/// The image to return to, and its txid. `is_repeated`: an earlier attempt was interrupted.
async fn find<E: Env>(
    env: &E,
    images: &Path,
    info: &NamespaceInfo,
    is_repeated: bool,
) -> Result<(PathBuf, TxId), RollbackError> {
    let disk = env.disk();
    let rollback = list_rollback(disk, images).await.map_err(RunError::from)?;
    let newest = list(disk, images).await.map_err(RunError::from)?;
    let name = match (rollback.iter().max(), newest.first()) {
        (Some(txid), _) => rollback_image_name(*txid),
        // The earlier attempt has renamed it already. After a rollback that was completed the newest image may be the same, but then there
        // are edits behind it that nobody wants to lose.
        (None, Some(image)) if is_repeated => image_name(image.txid),
        (None, _) => return Err(no_image(images)),
    };
    let path = images.join(name);
    let contents = read_image(disk, env, &path).await?;
    let (txid, upgrade) = (contents.view.txid(), contents.view.open_upgrade());
    let is_it = contents.namespace.namespace_id == info.namespace_id
        && upgrade.is_some_and(|upgrade| upgrade.txid == txid);
    if is_it {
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

/// Removes all newer images, and gives this one an ordinary name. The other way round, a crash in between could leave a newer image as the
/// newest, and none that is known to be for the rollback.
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
