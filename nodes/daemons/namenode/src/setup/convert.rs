//! Implements `namenode -upgrade`, which converts a stopped cluster whose format is too old for a
//! rolling upgrade.
//!
//! A conversion is an upgrade that changes the namespace's format at its start instead of its end.
//! The journal records both steps, so the other NameNodes only need to replay it:
//!
//! 1. Start an upgrade in the old format, unless one is open, and save its rollback image. The old
//!    release can still run the cluster after this.
//! 2. Write the edit that converts the namespace.
//!
//! Until the upgrade is finalized, all directories keep their old version, so the old release rolls
//! it back like any other.

use crate::checkpoint::{self, upgrade};
use crate::config::NamenodeConfig;
use crate::error::{ConvertError, RunError};
use crate::format_check::{image_format, require_identity};
use crate::identity;
use crate::images::fetch::describe;
use crate::images::images_dir;
use crate::images::rollback::require_finished;
use crate::node::Node;
use crate::role::catch_up::catch_up;
use crate::role::{claim, drive, finish, load};
use crate::start::assemble;
use futures_util::future::join_all;
use hadal_env::{Env, Net, NetErrorKind, within};
use hadal_namesystem::Namesystem;
use hadal_proto::qjournal::{CommitMark, LogDigest};
use hadal_proto::upgrade::{OpenUpgrade, UpgradeStatus};
use hadal_quic::CallError;
use hadal_types::{Epoch, FormatVersion};
use std::cell::RefMut;
use std::rc::Rc;
use store_fsimage::list_rollback;

/// The timeout for responses from the other NameNodes.
const RESPONSE_TIMEOUT_MS: u64 = 2_000;
/// The timeout for committing the edits of one step.
const COMMIT_TIMEOUT_MS: u64 = 60_000;

/// The outcome of `namenode -upgrade`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Converted {
    /// The cluster already has a format that this release runs on.
    NotNeeded,
    /// The namespace was converted.
    Done {
        /// Its version before the conversion.
        from: FormatVersion,
        /// Its version now.
        to: FormatVersion,
        /// The time to which a rollback returns, in milliseconds since the Unix epoch.
        rollback_ms: u64,
    },
}

/// Converts the namespace to the newest format, and leaves an upgrade open. The other NameNodes must
/// be stopped, and a majority of the JournalNodes must run this release. It is safe to repeat.
///
/// # Errors
/// Returns a [`ConvertError`] if any step fails.
pub async fn convert<E: Env>(
    env: E,
    mut config: NamenodeConfig,
) -> Result<Converted, ConvertError> {
    let formats = env.net().formats();
    let _lock = identity::lock(env.disk(), &config.dir).await?;
    let identity = require_identity(&env, &config).await?;
    require_finished(env.disk(), &config.dir).await?;
    if image_format(&env, &config, &identity).await? >= formats.oldest
        || has_converted_peer(&env, &config).await?
    {
        return Ok(Converted::NotNeeded);
    }
    let starts = identity::count_start(env.disk(), &config.dir, env.wall_ms()).await?;
    // All NameNodes are stopped, so clear the peers to run without a lease.
    config.peers.clear();
    let (node, keepers) = assemble(env.clone(), config, identity, starts);
    keepers.start(&node, None, None)?;
    let mut digest = load(&node, None).await?;
    let converted = run_steps(&node, &mut digest).await;
    node.edit_log.resign();
    converted
}

async fn run_steps<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
) -> Result<Converted, ConvertError> {
    let mut claimed = read_journal(node, digest).await?;
    let from = status(node).format;
    if from >= node.env.net().formats().oldest {
        // The edit is from an interrupted run, or from another NameNode.
        if node.upgrade.snapshot.borrow().is_some() && status(node).upgrade.is_some() {
            save_rollback_image(node).await?;
        }
        checkpoint::save_now(node)
            .await
            .map_err(ConvertError::NotSaved)?;
        return Ok(Converted::NotNeeded);
    }
    require_new_journalnodes(node)?;
    if status(node).upgrade.is_none() {
        *digest = commit(node, claimed, Namesystem::start_upgrade).await?;
        claimed = read_journal(node, digest).await?;
    }
    let upgrade = save_rollback_image(node).await?;
    commit(node, claimed, Namesystem::convert_format).await?;
    // With this image, the NameNode need not replay old edits, nor ask the journal for the format.
    checkpoint::save_now(node)
        .await
        .map_err(ConvertError::NotSaved)?;
    Ok(Converted::Done {
        from,
        to: status(node).format,
        rollback_ms: upgrade.started_ms,
    })
}

/// Returns whether another NameNode runs the converted cluster, and must keep the journal. Fails if
/// one runs in the old format.
async fn has_converted_peer<E: Env>(
    env: &E,
    config: &NamenodeConfig,
) -> Result<bool, ConvertError> {
    let ask = |peer| within(env, RESPONSE_TIMEOUT_MS, describe(env, peer));
    let responses = join_all(config.peers.iter().map(ask)).await;
    let mut running = None;
    for (peer, response) in config.peers.iter().zip(responses) {
        match response {
            Some(Ok(it)) if it.format >= env.net().formats().oldest => return Ok(true),
            Some(Err(CallError::Net(error))) if error.kind != NetErrorKind::Incompatible => {}
            None => {}
            Some(_) => running = Some(peer.name.clone()),
        }
    }
    running.map_or(Ok(false), |name| Err(ConvertError::Running { name }))
}

fn require_new_journalnodes<E: Env>(node: &Node<E>) -> Result<(), ConvertError> {
    let newest = node.env.net().formats().newest;
    let mut members = node.edit_log.members.iter();
    match members.position(|it| it.version().is_some_and(|it| it < newest)) {
        Some(index) => Err(ConvertError::OldJournalnode {
            name: node.config.journalnodes[index].name.clone(),
        }),
        None => Ok(()),
    }
}

/// Claims the journal, which recovers an unfinished segment, and applies all of its edits.
async fn read_journal<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
) -> Result<(Epoch, CommitMark), ConvertError> {
    let (epoch, end) = claim(node).await.ok_or(ConvertError::NotClaimed)?;
    drive(node, catch_up(node, digest, end)).await?;
    Ok((epoch, end))
}

/// Writes `edit` in a term of its own, so that no job runs while an image is being saved. Returns
/// the journal's digest after that term.
async fn commit<E: Env>(
    node: &Rc<Node<E>>,
    (epoch, end): (Epoch, CommitMark),
    edit: fn(&mut Namesystem, u64),
) -> Result<LogDigest, ConvertError> {
    let (env, writer) = (&node.env, &node.edit_log.writer);
    let failed = |reason| ConvertError::NotCommitted { reason };
    let (now, wall_ms) = (env.now(), env.wall_ms());
    writer.start_log(end.digest);
    let begun = writer.update(|writer| writer.begin(now));
    begun.map_err(|error| failed(error.to_string()))?;
    namesystem(node).become_active(now, wall_ms, epoch, end.txid.next());
    edit(&mut namesystem(node), wall_ms);
    node.execute_outputs();
    let view = namesystem(node).take_rollback_view();
    if let Some((view, digest)) = view.zip(writer.digest_after_submitted(now)) {
        node.upgrade.save(view, digest, node.edit_log.losses());
    }
    let finished = within(env, COMMIT_TIMEOUT_MS, drive(node, finish(node))).await;
    finished
        .unwrap_or_else(|| Err("timed out waiting for a response".into()))
        .map_err(failed)?;
    node.edit_log.resign();
    node.note_commits();
    let must_reload = namesystem(node).become_standby(env.now());
    if must_reload || namesystem(node).has_unconfirmed_edits() {
        return Err(failed("the last edits are not committed".into()));
    }
    Ok(writer.committed_digest())
}

/// Makes sure that the open upgrade's rollback image is on disk, and returns that upgrade.
async fn save_rollback_image<E: Env>(node: &Rc<Node<E>>) -> Result<OpenUpgrade, ConvertError> {
    let snapshot = node.upgrade.snapshot.borrow().clone();
    if let Some(snapshot) = snapshot {
        upgrade::write(node, snapshot).await;
    }
    let dir = images_dir(&node.config.dir);
    let images = list_rollback(node.env.disk(), &dir).await;
    let images = images.map_err(RunError::from)?;
    let upgrade = status(node).upgrade.filter(|it| images.contains(&it.txid));
    upgrade.ok_or_else(|| ConvertError::NoRollbackImage {
        dir: dir.display().to_string(),
    })
}

fn status<E: Env>(node: &Node<E>) -> UpgradeStatus {
    namesystem(node).upgrade_status()
}

fn namesystem<E: Env>(node: &Node<E>) -> RefMut<'_, Namesystem> {
    RefMut::map(node.namesystem.borrow_mut(), |slot| {
        slot.as_mut().expect("the namespace is loaded")
    })
}
