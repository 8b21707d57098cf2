//! Implements `namenode -format`, which creates a new namespace in this directory and on every
//! JournalNode.

use crate::config::{JournalnodePeer, NamenodeConfig};
use crate::error::{FormatError, RunError};
use crate::identity;
use hadal_env::{Disk, Env, Expect, Net, until};
use hadal_proto::qjournal::{Call, QjournalProtocol, Request, Response};
use hadal_quic::CallClient;
use hadal_types::{ClusterId, NamespaceInfo, Role, TxId};
use std::path::Path;

/// Options for `-format`.
#[derive(Clone, Debug, Default)]
pub struct FormatOptions {
    /// The cluster ID. If empty, a random one is generated.
    pub cluster_id: String,
    /// Whether to delete an existing namespace.
    pub force: bool,
}

/// The timeout for each JournalNode.
pub(crate) const JOURNALNODE_WAIT_MS: u64 = 15_000;
/// The delay between attempts.
const RETRY_MS: u64 = 100;

/// Creates a new namespace. The JournalNodes are formatted first and the local identity is written
/// last. A crash in between therefore leaves the directory without a namespace.
///
/// # Errors
/// Returns a [`FormatError`] if any step fails.
pub async fn format<E: Env>(
    env: E,
    config: &NamenodeConfig,
    options: &FormatOptions,
) -> Result<NamespaceInfo, FormatError> {
    let disk = env.disk().clone();
    let _lock = identity::lock(&disk, &config.dir).await?;
    if !options.force && !identity::is_absent(&disk, &config.dir).await {
        return Err(FormatError::Exists {
            dir: config.dir.display().to_string(),
        });
    }
    let images = crate::images::images_dir(&config.dir);
    let has_images_dir = disk.exists(&images).await.map_err(RunError::from)?;
    if has_images_dir && !options.force {
        let found = store_fsimage::list(&disk, &images).await;
        if !found.map_err(RunError::from)?.is_empty() {
            let dir = config.dir.display().to_string();
            return Err(FormatError::HoldsImages { dir });
        }
    }
    let cluster_id = Some(ClusterId(options.cluster_id.clone())).filter(|it| !it.0.is_empty());
    let info = NamespaceInfo::generate(cluster_id, env.wall_ms(), || env.random_u64());
    if !options.force {
        check_journal(&env, config, &info).await?;
    }
    format_journal(&env, config, &info, options.force).await?;
    if has_images_dir {
        disk.remove_dir_all(&images).await.map_err(RunError::from)?;
    }
    // A new cluster starts at the newest format version that this software supports.
    let version = env.net().formats().newest;
    identity::write(&disk, &config.dir, &info, version).await?;
    Ok(info)
}

/// Formats the journal for this namespace, either on the JournalNodes or in a shared directory.
/// Without `force`, a journal for the same namespace is left unchanged, and a journal for another
/// namespace is an error.
pub(crate) async fn format_journal<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    info: &NamespaceInfo,
    force: bool,
) -> Result<(), FormatError> {
    format_shared(env, config, info, force).await?;
    for journalnode in &config.journalnodes {
        let formatted = format_journalnode(env, journalnode, info, force).await;
        formatted.map_err(|reason| journalnode_error(journalnode, reason))?;
    }
    Ok(())
}

/// Fails if any part of the journal belongs to another namespace, and otherwise returns its highest
/// txid. Call this before formatting anything: a JournalNode that has lost its disk would otherwise
/// become an empty voter before its peers can refuse the command.
pub(crate) async fn check_journal<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    info: &NamespaceInfo,
) -> Result<TxId, FormatError> {
    let mut end = TxId(0);
    let mut check = |holder: String, held: Held| {
        let Some((found, last)) = held else {
            return Ok(());
        };
        if found != *info {
            let cluster = found.cluster_id;
            return Err(FormatError::JournalExists { holder, cluster });
        }
        end = end.max(last);
        Ok(())
    };
    if let Some(dir) = &config.shared_edits_dir {
        check(dir.display().to_string(), held_in(env, dir).await?)?;
    }
    for journalnode in &config.journalnodes {
        let held = held_by(env, journalnode).await;
        let held = held.map_err(|reason| journalnode_error(journalnode, reason))?;
        check(format!("JournalNode {}", journalnode.name), held)?;
    }
    Ok(end)
}

fn journalnode_error(journalnode: &JournalnodePeer, reason: String) -> FormatError {
    FormatError::Journalnode {
        name: journalnode.name.clone(),
        address: journalnode.address.to_string(),
        reason,
    }
}

/// A journal's namespace and last txid, or `None` if the journal is not formatted.
type Held = Option<(NamespaceInfo, TxId)>;

/// Asks a JournalNode what it holds. On failure, returns the reason.
pub(crate) async fn held_by<E: Env>(
    env: &E,
    journalnode: &JournalnodePeer,
) -> Result<Held, String> {
    let request = Request {
        namespace_id: 0,
        call: Call::GetState,
    };
    match call_journalnode(env, journalnode, &request).await? {
        Response::State { state } => Ok(state.info.map(|info| (info, state.last))),
        other => Err(format!("unexpected response to GetState: {}", other.name())),
    }
}

/// Reads what a shared directory holds.
pub(crate) async fn held_in<E: Env>(env: &E, dir: &Path) -> Result<Held, FormatError> {
    let held = crate::journal::shared_dir::held(env.disk(), dir).await;
    held.map_err(|fault| FormatError::Shared {
        dir: dir.display().to_string(),
        reason: fault.message,
    })
}

/// Formats the journal in the shared directory, if one is configured.
pub(crate) async fn format_shared<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    info: &NamespaceInfo,
    force: bool,
) -> Result<(), FormatError> {
    let Some(shared) = &config.shared_edits_dir else {
        return Ok(());
    };
    crate::journal::shared_dir::format(env, shared, &config.boot_id, info, &config.name, force)
        .await
        .map_err(|fault| FormatError::Shared {
            dir: shared.display().to_string(),
            reason: fault.message,
        })
}

/// Formats one JournalNode. On failure, returns the reason.
pub(crate) async fn format_journalnode<E: Env>(
    env: &E,
    journalnode: &JournalnodePeer,
    info: &NamespaceInfo,
    force: bool,
) -> Result<(), String> {
    let call = Call::Format {
        info: info.clone(),
        initial: true,
        force,
    };
    let request = Request {
        namespace_id: info.namespace_id,
        call,
    };
    match call_journalnode(env, journalnode, &request).await? {
        Response::Done => Ok(()),
        other => Err(format!("unexpected response to Format: {}", other.name())),
    }
}

/// Calls a JournalNode, retrying while it is unreachable. On failure, returns the reason.
pub(crate) async fn call_journalnode<E: Env>(
    env: &E,
    journalnode: &JournalnodePeer,
    request: &Request,
) -> Result<Response, String> {
    let deadline = env.now().after_ms(JOURNALNODE_WAIT_MS);
    loop {
        match until(env, deadline, try_call(env, journalnode, request)).await {
            Some(Ok(response)) => return Ok(response),
            Some(Err((reason, retry))) if retry && env.now() < deadline => {
                tracing::debug!("{reason}");
                env.sleep_until(env.now().after_ms(RETRY_MS)).await;
            }
            Some(Err((reason, _))) => return Err(reason),
            None => return Err("no response".into()),
        }
    }
}

/// Makes one attempt. On failure, returns the reason and whether to retry.
pub(super) async fn try_call<E: Env>(
    env: &E,
    peer: &JournalnodePeer,
    request: &Request,
) -> Result<Response, (String, bool)> {
    let expect = Expect::node(Role::Journalnode, peer.name.clone());
    let conn = env
        .net()
        .connect(&peer.address, &expect)
        .await
        .map_err(|error| (error.to_string(), true))?;
    let response = CallClient::<QjournalProtocol>::call_once(&conn, request).await;
    response.map_err(|error| (error.to_string(), error.is_retriable()))
}
