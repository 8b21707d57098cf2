//! Implements `namenode -firstStart`. [`hadal_qjournal::first_start`] makes the decisions.

use super::bootstrap::{Bootstrapped, copy_namespace};
use super::format::{format_journal, held_in, try_call};
use crate::config::{JournalnodePeer, NamenodeConfig, NamenodePeer};
use crate::error::{BootstrapError, FormatError, RunError};
use crate::identity;
use crate::images::fetch::{Description, describe};
use futures_util::future::{join, join_all};
use hadal_env::{Disk, Env, Net, within};
use hadal_proto::qjournal::{Call, Request, Response};
use hadal_qjournal::first_start::{Journal, Obstacle, Setup, Survey};
use hadal_quic::CallError;
use hadal_types::NamespaceInfo;

/// How long each attempt waits for the other nodes to respond.
const SURVEY_TIMEOUT_MS: u64 = 3_000;
/// The delay between attempts.
const RETRY_MS: u64 = 500;
/// What a NameNode, an import or HDFS leaves in a directory. A format creates none of these.
const LEFTOVERS: [&str; 4] = ["images", "starts", "import.json", "current"];

/// How the NameNode's directory became complete.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FirstStart {
    /// It already held this namespace, and nothing was changed.
    Complete(NamespaceInfo),
    /// This namespace was created.
    Formatted(NamespaceInfo),
    /// The namespace was copied from another NameNode.
    Bootstrapped(Bootstrapped),
}

/// The reason why the NameNode's directory is still incomplete. The command can be repeated.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FirstStartError {
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(
        "the shared edits directory {0} holds no journal: check that it is mounted. If this is a new cluster, run `hadal namenode -format` for one NameNode"
    )]
    EmptySharedDirectory(String),
}

impl FirstStartError {
    /// Returns whether another process or node can resolve the error.
    fn is_transient(&self) -> bool {
        match self {
            Self::Run(error) | Self::Bootstrap(BootstrapError::Run(error)) => {
                matches!(error, RunError::Locked { .. })
            }
            // Each further attempt would download the image again.
            Self::Bootstrap(BootstrapError::MissingEdits { .. }) => false,
            _ => true,
        }
    }
}

/// Makes sure that the directory holds the cluster's namespace, by formatting or bootstrapping it
/// if that is safe. `is_first` must be set for only one NameNode of a nameservice.
///
/// # Errors
/// Returns the last reason to wait once `timeout_ms` has passed. An attempt that is under way, such
/// as a long download, is not cut short. Errors from the local directory are returned immediately.
pub async fn first_start<E: Env>(
    env: E,
    config: &NamenodeConfig,
    is_first: bool,
    timeout_ms: u64,
) -> Result<FirstStart, FirstStartError> {
    let deadline = env.now().after_ms(timeout_ms);
    let mut logged = String::new();
    loop {
        let reason = match attempt(&env, config, is_first).await {
            Err(error) if error.is_transient() && env.now() < deadline => error.to_string(),
            outcome => return outcome,
        };
        if reason != logged {
            tracing::info!("waiting: {reason}");
            logged = reason;
        }
        env.sleep_until(env.now().after_ms(RETRY_MS)).await;
    }
}

async fn attempt<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    is_first: bool,
) -> Result<FirstStart, FirstStartError> {
    let (disk, dir) = (env.disk(), &config.dir);
    // Look without the lock first, because a NameNode that is running or starting needs it.
    if let Some(identity) = identity::peek(env, dir).await? {
        return Ok(FirstStart::Complete(identity.info));
    }
    let _lock = identity::lock(disk, dir).await?;
    if let Some(identity) = identity::peek(env, dir).await? {
        return Ok(FirstStart::Complete(identity.info));
    }

    let journals = config
        .journalnodes
        .iter()
        .map(|it| query_journalnode(env, it));
    let (mut journals, peers) = join(join_all(journals), running_peers(env, config)).await;
    if let Some(shared) = &config.shared_edits_dir {
        let name = shared.display().to_string();
        match held_in(env, shared).await? {
            Some((info, _)) => journals.push((name, Journal::Formatted(info))),
            None => return Err(FirstStartError::EmptySharedDirectory(name)),
        }
    }
    let entries = disk.read_dir(dir).await.map_err(RunError::from)?;
    let mut names = entries.into_iter().map(|it| it.name);
    let survey = Survey {
        is_first,
        leftover: names.find(|name| LEFTOVERS.contains(&name.as_str())),
        journals,
        peers: peers
            .iter()
            .map(|(peer, it)| (peer.name.clone(), it.clone().map(|it| it.info)))
            .collect(),
    };
    match survey.decide()? {
        Setup::Format(info) => {
            format_journal(env, config, &info, false).await?;
            identity::write(disk, dir, &info, env.net().formats().newest).await?;
            Ok(FirstStart::Formatted(info))
        }
        Setup::Bootstrap(index) => {
            let (peer, description) = &peers[index];
            let description = description.as_ref().expect("the peer has a namespace");
            let report = copy_namespace(env.clone(), config, peer, description, false).await?;
            Ok(FirstStart::Bootstrapped(report))
        }
    }
}

async fn query_journalnode<E: Env>(env: &E, peer: &JournalnodePeer) -> (String, Journal) {
    let request = Request {
        namespace_id: 0,
        call: Call::GetState,
    };
    let journal = match within(env, SURVEY_TIMEOUT_MS, try_call(env, peer, &request)).await {
        Some(Ok(Response::State { state })) => state.into(),
        Some(Ok(other)) => Journal::Unknown(format!("unexpected response {}", other.name())),
        Some(Err((reason, _))) => Journal::Unknown(reason),
        None => Journal::Unknown(format!("no response from {}", peer.address)),
    };
    (peer.name.clone(), journal)
}

/// Returns the other NameNodes that respond. One that is still starting has no description.
async fn running_peers<'a, E: Env>(
    env: &E,
    config: &'a NamenodeConfig,
) -> Vec<(&'a NamenodePeer, Option<Description>)> {
    let queries = config.peers.iter().map(|peer| async move {
        match within(env, SURVEY_TIMEOUT_MS, describe(env, peer)).await? {
            Ok(description) => Some((peer, Some(description))),
            Err(CallError::Fault(_)) => Some((peer, None)),
            Err(_) => None,
        }
    });
    join_all(queries).await.into_iter().flatten().collect()
}
