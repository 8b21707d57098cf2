//! Refuses a cluster whose format is too old, before anything is written.

use crate::config::NamenodeConfig;
use crate::error::RunError;
use crate::identity::{self, Identity};
use crate::images::images_dir;
use crate::journal::format::{is_journal_upgraded, stored_format};
use crate::node::Node;
use hadal_env::{Disk, Env, Net};
use hadal_types::FormatVersion;
use store_fsimage::{Image, newest_read};

/// Locks a directory that must hold a namespace, and reads its identity. The caller holds the lock
/// for as long as it uses the directory. Fails if the cluster's format is too old.
pub(crate) async fn open_directory<E: Env>(
    env: &E,
    config: &NamenodeConfig,
) -> Result<(<E::Disk as Disk>::Lock, Identity), RunError> {
    let lock = identity::lock(env.disk(), &config.dir).await?;
    check_format(env, config).await?;
    Ok((lock, require_identity(env, config).await?))
}

/// Reads the identity of a locked directory, in any readable format.
pub(crate) async fn require_identity<E: Env>(
    env: &E,
    config: &NamenodeConfig,
) -> Result<Identity, RunError> {
    let dir = &config.dir;
    match identity::read(env.disk(), dir, env.net().formats().readable()).await? {
        Some(identity) => Ok(identity),
        None => Err(RunError::NotFormatted {
            dir: dir.display().to_string(),
        }),
    }
}

/// Checks the format of a NameNode's cluster, without locking or changing its directory.
///
/// # Errors
/// Fails if the format is too old, or if the directory cannot be read.
pub async fn check_format<E: Env>(env: &E, config: &NamenodeConfig) -> Result<(), RunError> {
    match identity::peek(env, &config.dir).await? {
        Some(identity) => check_cluster(env, config, &identity).await,
        None => Ok(()),
    }
}

/// Fails if `version`, which is that of `subject`, is too old to run on.
pub(crate) fn check<E: Env>(
    env: &E,
    subject: &str,
    version: FormatVersion,
) -> Result<(), RunError> {
    let checked = env.net().formats().check_not_too_old(version);
    checked.map_err(|reason| RunError::TooOld {
        subject: subject.into(),
        reason,
    })
}

/// Checks the cluster that a directory belongs to. An old identity does not settle this, because
/// it outlasts a conversion until the upgrade is finalized.
async fn check_cluster<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    identity: &Identity,
) -> Result<(), RunError> {
    let (formats, namespace_id) = (env.net().formats(), identity.info.namespace_id);
    let Err(reason) = formats.check_not_too_old(identity.version) else {
        return Ok(());
    };
    let is_upgraded = if image_format(env, config, identity).await? >= formats.oldest {
        true
    } else if let Some(dir) = &config.shared_edits_dir {
        stored_format(env.disk(), dir, namespace_id).await? >= Some(formats.oldest)
    } else {
        is_journal_upgraded(env, &config.journalnodes, namespace_id).await
    };
    is_upgraded.then_some(()).ok_or(RunError::NotUpgraded {
        dir: config.dir.display().to_string(),
        reason,
    })
}

/// Checks the loaded namespace, once no edit is left that could upgrade it.
pub(crate) fn check_namespace<E: Env>(node: &Node<E>) -> Result<(), RunError> {
    let slot = node.namesystem.borrow();
    let namesystem = slot.as_ref().expect("the namespace is loaded");
    let subject = format!("the namespace at txid {}", namesystem.applied());
    check(&node.env, &subject, namesystem.upgrade_status().format)
}

/// Returns the format version that the namespace has before the journal is replayed.
pub(crate) async fn image_format<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    identity: &Identity,
) -> Result<FormatVersion, RunError> {
    let (disk, dir) = (env.disk(), images_dir(&config.dir));
    if !disk.exists(&dir).await? {
        return Ok(identity.version);
    }
    let version_of = async |image: Image<E::Disk>| Ok(image.info().version);
    let newest = newest_read(disk, &dir, identity.info.namespace_id, version_of).await?;
    Ok(newest.map_or(identity.version, |it| it.image))
}
