//! Reads the namespace for an export to HDFS: the newest image, and the journal after it.

use super::rollback::require_others_stopped;
use crate::config::NamenodeConfig;
use crate::error::{RecoverError, RollbackError, RunError};
use crate::format_check;
use crate::identity::{self, Identity};
use crate::images::rollback::require_finished;
use crate::node::Node;
use crate::role::catch_up::{apply, catch_up, position, run_pass};
use crate::role::{claim, drive, load};
use crate::start::assemble;
use hadal_env::Env;
use hadal_namesystem::View;
use hadal_proto::qjournal::{Call, CommitMark, LogDigest, READ_CAP, Request, Response};
use hadal_qjournal::reader::Until;
use hadal_types::{Epoch, NamespaceInfo, Planted};
use std::rc::Rc;

/// How long the JournalNodes may take to come up, and each of them to respond.
const JOURNAL_TIMEOUT_MS: u64 = 15_000;
const RETRY_MS: u64 = 100;

/// The reason why the namespace cannot be read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ReadNamespaceError {
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Running(#[from] RollbackError),
    #[error(transparent)]
    Claim(#[from] RecoverError),
    #[error("cannot read the journal ({0}): start the JournalNodes, or use another NameNode")]
    Journal(String),
}

/// A namespace that has every acknowledged edit.
pub struct FinalNamespace {
    /// The namespace's identity.
    pub info: NamespaceInfo,
    /// The namespace as of `end`.
    pub view: View,
    /// The end of the recovered journal.
    pub end: CommitMark,
    /// The epoch of the recovery. Any later edit is written in a higher one.
    pub epoch: Epoch,
}

/// Recovers and replays the journal as a new active NameNode would, but writes no edit. It does
/// not matter how old this NameNode's image is, as long as the journal reaches back to it.
///
/// # Errors
/// Fails if a NameNode is running, if the journal has no quorum, or if an edit is missing.
pub async fn final_namespace<E: Env>(
    env: E,
    mut config: NamenodeConfig,
) -> Result<FinalNamespace, ReadNamespaceError> {
    let (_lock, identity) = format_check::open_directory(&env, &config).await?;
    require_finished(env.disk(), &config.dir).await?;
    require_others_stopped(&env, &config).await?;
    let starts = identity::count_start(env.disk(), &config.dir, env.wall_ms()).await?;
    // All NameNodes are stopped, so clear the peers to run without a lease.
    config.peers.clear();
    let (node, keepers) = assemble(env, config, identity.clone(), starts);
    keepers.start(&node, None, None)?;
    let mut digest = load(&node, None).await?;
    let (epoch, end) = claim(&node).await.ok_or(RecoverError::NotClaimed)?;
    if !Planted::ExportCheckpointOnly.is_on() {
        drive(&node, catch_up(&node, &mut digest, end)).await?;
    }
    node.edit_log.resign();
    let (Identity { info, .. }, view) = (identity, view_of(&node));
    Ok(FinalNamespace {
        info,
        view,
        end,
        epoch,
    })
}

/// Returns a recent state of the namespace. This neither locks nor changes anything, so the cluster
/// can keep running, including this NameNode.
///
/// # Errors
/// Fails if the image or the journal cannot be read.
pub async fn recent_namespace<E: Env>(
    env: E,
    config: NamenodeConfig,
) -> Result<View, ReadNamespaceError> {
    format_check::check_format(&env, &config).await?;
    let dir = config.dir.display().to_string();
    let identity = identity::peek(&env, &config.dir).await?;
    // Without its keepers, the node can neither run for election nor write.
    let (node, _) = assemble(
        env,
        config,
        identity.ok_or(RunError::NotFormatted { dir })?,
        0,
    );
    let mut digest = load(&node, None).await?;
    if node.edit_log.directory().is_some() {
        drive(&node, read_shared_directory(&node, &mut digest)).await?;
    } else {
        drive(&node, read_journalnodes(&node, &mut digest)).await?;
    }
    Ok(view_of(&node))
}

async fn read_journalnodes<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
) -> Result<(), ReadNamespaceError> {
    let env = &node.env;
    let deadline = env.now().after_ms(JOURNAL_TIMEOUT_MS);
    // JournalNodes that have restarted do not know which of their edits are committed.
    while let Err(error) = run_pass(node, digest, Until::Held, JOURNAL_TIMEOUT_MS).await? {
        if env.now() >= deadline {
            return Err(ReadNamespaceError::Journal(error.to_string()));
        }
        env.sleep_until(env.now().after_ms(RETRY_MS)).await;
    }
    Ok(())
}

async fn read_shared_directory<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
) -> Result<(), ReadNamespaceError> {
    let mut goal = None;
    while goal.is_none_or(|txid| position(node) < txid) {
        let request = Request {
            namespace_id: node.config.namesystem.info.history(),
            call: Call::AwaitCommitted {
                after: position(node),
                wait_ms: 0,
                max_bytes: READ_CAP,
            },
        };
        let edits = match node.edit_log.ask(0, &request).await {
            Ok(Response::Edits { edits }) => edits,
            Ok(other) => unreachable!("a shared directory responded with {}", other.name()),
            Err(fault) => return Err(ReadNamespaceError::Journal(fault.message)),
        };
        if position(node) < *goal.get_or_insert(edits.committed.txid) && edits.count == 0 {
            return Err(ReadNamespaceError::Journal(format!(
                "edit {} is missing",
                edits.first
            )));
        }
        apply(node, edits, digest).await?;
    }
    Ok(())
}

fn view_of<E: Env>(node: &Node<E>) -> View {
    let namesystem = node.namesystem.borrow();
    namesystem.as_ref().expect("the namespace is loaded").view()
}
