//! Implements `namenode -bootstrapStandby`, which sets up a NameNode for a namespace that another
//! NameNode is serving.

use crate::config::{JournalnodePeer, NamenodeConfig, NamenodePeer};
use crate::error::{BootstrapError, RunError};
use crate::format_check;
use crate::identity;
use crate::images::fetch::{Description, describe, fetch_image, fetch_rollback_image};
use crate::images::images_dir;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hadal_env::{Disk, Env, Expect, Net, until, within};
use hadal_proto::qjournal::{Call, Manifest, QjournalProtocol, Request, Response};
use hadal_quic::{CallClient, CallError};
use hadal_types::{NamespaceInfo, Role, Tick, TxId};
use std::collections::BTreeMap;
use std::path::Path;
use store_fsimage::{image_name, list};

/// The timeout for a response from a NameNode or JournalNode.
const RESPONSE_TIMEOUT_MS: u64 = 15_000;

/// How long to wait for a NameNode that responds, but is still loading its namespace.
const LOADING_TIMEOUT_MS: u64 = 1_800_000;

/// The interval between requests to a NameNode that is still starting.
const RETRY_MS: u64 = 100;

/// The result of a successful bootstrap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bootstrapped {
    /// The identity of the namespace.
    pub info: NamespaceInfo,
    /// The NameNode that the namespace was copied from.
    pub from: String,
    /// The txid of the fetched image, or 0 if that NameNode has no image yet and the journal holds
    /// all edits.
    pub image: TxId,
}

/// Copies another NameNode's identity and newest image into the directory, along with the rollback
/// image of any rolling upgrade. The journal is not modified. If `force` is set, any namespace
/// already in the directory is replaced.
///
/// The identity is removed first and written last. A crash in between therefore leaves the
/// directory without a namespace, and the command can be run again.
///
/// # Errors
/// Returns a [`BootstrapError`] if any step fails.
pub async fn bootstrap_standby<E: Env>(
    env: E,
    config: &NamenodeConfig,
    force: bool,
) -> Result<Bootstrapped, BootstrapError> {
    let disk = env.disk().clone();
    let _lock = identity::lock(&disk, &config.dir).await?;
    if !force && !identity::is_absent(&disk, &config.dir).await {
        return Err(BootstrapError::Exists {
            dir: config.dir.display().to_string(),
        });
    }
    let (peer, description) = find_peer(&env, config).await?;
    copy_namespace(env, config, peer, &description, force).await
}

/// Does the work of [`bootstrap_standby`]. The caller must hold the directory's lock.
pub(super) async fn copy_namespace<E: Env>(
    env: E,
    config: &NamenodeConfig,
    peer: &NamenodePeer,
    description: &Description,
    force: bool,
) -> Result<Bootstrapped, BootstrapError> {
    format_check::check(&env, &peer.name, description.format)?;
    let disk = env.disk().clone();
    identity::remove(&disk, &config.dir).await?;
    let images = images_dir(&config.dir);
    if disk.exists(&images).await.map_err(RunError::from)? {
        if !force {
            keep_newest_image(&disk, &config.dir).await?;
        }
        disk.remove_dir_all(&images).await.map_err(RunError::from)?;
    }
    disk.create_dir_all(&images).await.map_err(RunError::from)?;
    let namespace_id = description.info.namespace_id;
    if let Some(upgrade) = description.rollback_image {
        // Fetch the rollback image first. If the newest image has the same txid, the two share a
        // file name until the rollback image is renamed.
        fetch_rollback_image(&env, &images, peer, namespace_id, upgrade).await?;
    }
    let fetched = fetch_image(&env, &images, peer, namespace_id).await?;
    let image = fetched.image.map_or(TxId(0), |offer| offer.txid);
    check_edits(
        &env,
        config,
        fetched.info.history(),
        image,
        description.committed,
    )
    .await?;
    let version = description.format;
    identity::write(&disk, &config.dir, &fetched.info, version).await?;
    Ok(Bootstrapped {
        info: fetched.info,
        from: peer.name.clone(),
        image,
    })
}

/// Moves the newest image out of the image directory. If only the identity file was lost, that image
/// may be newer than anything that the other NameNode has.
async fn keep_newest_image<D: Disk>(disk: &D, dir: &Path) -> Result<(), RunError> {
    let images = images_dir(dir);
    if let Some(newest) = list(disk, &images).await?.first() {
        let name = image_name(newest.txid);
        let kept = dir.join(format!("before_bootstrap_{name}"));
        disk.rename(&images.join(name), &kept).await?;
        disk.sync_dir(dir).await?;
        tracing::warn!("kept an existing image as {}", kept.display());
    }
    Ok(())
}

/// Returns the first other NameNode that responds. All of them are queried concurrently, so one
/// that is down causes no delay.
async fn find_peer<'a, E: Env>(
    env: &E,
    config: &'a NamenodeConfig,
) -> Result<(&'a NamenodePeer, Description), BootstrapError> {
    let deadline = env.now().after_ms(RESPONSE_TIMEOUT_MS);
    let mut asked: FuturesUnordered<_> = (config.peers.iter().enumerate())
        .map(|(at, peer)| async move { (at, describe_when_started(env, peer, deadline).await) })
        .collect();
    let mut reasons = BTreeMap::new();
    while let Some((at, outcome)) = asked.next().await {
        let peer = &config.peers[at];
        match outcome {
            Ok(description) => return Ok((peer, description)),
            Err(reason) => {
                let (name, address) = (&peer.name, &peer.address);
                reasons.insert(at, format!("{name} at {address}: {reason}"));
            }
        }
    }
    let reasons: Vec<String> = reasons.into_values().collect();
    Err(BootstrapError::NoNamenode {
        reasons: if reasons.is_empty() {
            "no other NameNode is configured".into()
        } else {
            reasons.join("; ")
        },
    })
}

/// Queries another NameNode for its description. Retries until `deadline` while that NameNode is
/// unreachable, and longer while it is starting, because a script may start both at once.
async fn describe_when_started<E: Env>(
    env: &E,
    peer: &NamenodePeer,
    mut deadline: Tick,
) -> Result<Description, String> {
    let mut reason = "no response".to_owned();
    let limit = env.now().after_ms(LOADING_TIMEOUT_MS);
    loop {
        match until(env, deadline, describe(env, peer)).await {
            Some(Ok(description)) => return Ok(description),
            Some(Err(error)) => {
                if let CallError::Fault(fault) = &error {
                    deadline = limit.min(env.now().after_ms(RESPONSE_TIMEOUT_MS));
                    if fault.is_retriable() && reason != error.to_string() {
                        tracing::info!("waiting for {}: {error}", peer.name);
                    }
                }
                reason = error.to_string();
                let retry_at = env.now().after_ms(RETRY_MS);
                if !error.is_retriable() || retry_at >= deadline {
                    return Err(reason);
                }
                env.sleep_until(retry_at).await;
            }
            None => return Err(reason),
        }
    }
}

/// Checks that the journal holds all edits after the image. The new NameNode cannot start without
/// them.
async fn check_edits<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    namespace_id: u64,
    image: TxId,
    committed: TxId,
) -> Result<(), BootstrapError> {
    let mut next = image.next();
    if committed < next {
        return Ok(());
    }
    let mut asked = Vec::new();
    let mut runs = Vec::new();
    if let Some(dir) = &config.shared_edits_dir {
        let found = crate::journal::shared_dir::runs(env.disk(), dir).await;
        asked.push(match found {
            Ok(found) => {
                runs = found;
                format!("{}: read", dir.display())
            }
            Err(fault) => format!("{}: {fault}", dir.display()),
        });
    }
    for journalnode in &config.journalnodes {
        let manifest = manifest(env, journalnode, namespace_id, next);
        let reason = match within(env, RESPONSE_TIMEOUT_MS, manifest).await {
            Some(Ok(manifest)) => {
                let held = manifest.segments.iter();
                runs.extend(held.map(|segment| (segment.first, segment.last)));
                "answered".into()
            }
            Some(Err(reason)) => reason,
            None => "no response".into(),
        };
        asked.push(format!("{}: {reason}", journalnode.name));
    }
    while next <= committed {
        let furthest = runs
            .iter()
            .filter(|(first, _)| *first <= next)
            .map(|(_, last)| *last)
            .max();
        match furthest.filter(|last| *last >= next) {
            Some(last) => next = last.next(),
            None => {
                return Err(BootstrapError::MissingEdits {
                    image: image.0,
                    from: next.0,
                    to: committed.0,
                    asked: asked.join("; "),
                });
            }
        }
    }
    Ok(())
}

async fn manifest<E: Env>(
    env: &E,
    peer: &JournalnodePeer,
    namespace_id: u64,
    from: TxId,
) -> Result<Manifest, String> {
    let expect = Expect::node(Role::Journalnode, peer.name.clone());
    let conn = env.net().connect(&peer.address, &expect).await;
    let conn = conn.map_err(|error| error.to_string())?;
    let request = Request {
        namespace_id,
        call: Call::GetManifest {
            from,
            in_progress: true,
        },
    };
    match CallClient::<QjournalProtocol>::call_once(&conn, &request).await {
        Ok(Response::Manifest { manifest }) => Ok(manifest),
        Ok(other) => Err(format!(
            "unexpected response to GetManifest: {}",
            other.name()
        )),
        Err(error) => Err(error.to_string()),
    }
}
