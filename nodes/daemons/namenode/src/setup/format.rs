//! Implements `namenode -format`, which creates a new namespace in this directory and on every
//! JournalNode.

use crate::config::{JournalnodePeer, NamenodeConfig};
use crate::error::{FormatError, RunError};
use crate::identity;
use hadal_env::{Disk, Env, Expect, Net, until};
use hadal_proto::qjournal::{Call, QjournalProtocol, Request, Response};
use hadal_quic::CallClient;
use hadal_types::{BlockPoolId, ClusterId, NamespaceInfo, Role};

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
/// last. A crash in between therefore leaves the directory without a namespace, and the command can
/// be run again.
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
    let random = env.random_u64();
    let cluster_id = match options.cluster_id.as_str() {
        "" => format!("CID-{:016x}{:016x}", env.random_u64(), env.random_u64()),
        given => given.to_owned(),
    };
    let info = NamespaceInfo {
        namespace_id: random.max(1),
        cluster_id: ClusterId(cluster_id),
        block_pool_id: BlockPoolId(format!("BP-{:016x}-{}", env.random_u64(), env.wall_ms())),
        created_ms: env.wall_ms(),
    };
    format_journal(&env, config, &info, options.force).await?;
    let images = crate::images::images_dir(&config.dir);
    if disk.exists(&images).await.map_err(RunError::from)? {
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
        formatted.map_err(|reason| FormatError::Journalnode {
            name: journalnode.name.clone(),
            address: journalnode.address.to_string(),
            reason,
        })?;
    }
    Ok(())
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
async fn try_call<E: Env>(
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
