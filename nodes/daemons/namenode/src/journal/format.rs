//! Reads the cluster's format version from the journal, for a NameNode that was down when the
//! cluster was converted. Every edit starts with its version. Nothing here writes to a disk.

use crate::config::JournalnodePeer;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hadal_env::{Disk, Env, Expect, Net, pause, within};
use hadal_journalnode::{edits_dir, first_version};
use hadal_proto::qjournal::{Call, QjournalProtocol, Request, Response};
use hadal_quic::CallClient;
use hadal_types::{FormatVersion, Role};
use std::path::Path;
use store_journal::{Follower, JournalError, list};

/// How long to wait for JournalNodes that may be starting too.
const STARTUP_TIMEOUT_MS: u64 = 10_000;
const RESPONSE_TIMEOUT_MS: u64 = 3_000;
const RETRY_MS: u64 = 500;

/// Returns the format version of the newest readable segment in the data directory `dir`, or `None`
/// if it has no edits.
pub(crate) async fn stored_format<D: Disk>(
    disk: &D,
    dir: &Path,
    namespace_id: u64,
) -> Result<Option<FormatVersion>, JournalError> {
    let edits = edits_dir(dir);
    let segments = list(disk, &edits).await?;
    let mut follower = Follower::new(disk.clone(), edits, namespace_id);
    for segment in segments.iter().rev() {
        // A change of format ends its segment, so an unfinished one has the format of its start.
        let txid = segment.last.unwrap_or(segment.first);
        match follower.read(txid, txid).await {
            Ok(Some(batch)) => return Ok(first_version(batch.bytes())),
            Ok(None) | Err(JournalError::Unreadable { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns whether one of `journalnodes` shows that the namespace has
/// reached a format that this release runs on. Waits about ten seconds for those that are down.
pub(crate) async fn is_journal_upgraded<E: Env>(
    env: &E,
    journalnodes: &[JournalnodePeer],
    namespace_id: u64,
) -> bool {
    let query = async |peer: &JournalnodePeer| loop {
        let attempt = last_edit_format(env, peer, namespace_id);
        match within(env, RESPONSE_TIMEOUT_MS, attempt).await.flatten() {
            Some(version) => return version,
            None => pause(env, RETRY_MS).await,
        }
    };
    let versions: FuturesUnordered<_> = journalnodes.iter().map(query).collect();
    let oldest = env.net().formats().oldest;
    let is_upgraded = versions.any(|version| std::future::ready(version >= oldest));
    within(env, STARTUP_TIMEOUT_MS, is_upgraded).await == Some(true)
}

async fn last_edit_format<E: Env>(
    env: &E,
    peer: &JournalnodePeer,
    namespace_id: u64,
) -> Option<FormatVersion> {
    let expect = Expect::node(Role::Journalnode, &peer.name);
    let conn = env.net().connect(&peer.address, &expect).await.ok()?;
    let send = async |namespace_id, call| {
        CallClient::<QjournalProtocol>::call_once(&conn, &Request { namespace_id, call }).await
    };
    let Ok(Response::State { state }) = send(namespace_id, Call::GetState).await else {
        return None;
    };
    let info = state.info.filter(|it| it.namespace_id == namespace_id)?;
    // A JournalNode that has just restarted does not know which of its edits are committed.
    let read = Call::ReadEdits {
        from: state.last,
        max_bytes: 1,
        durable: false,
    };
    // Use the peer's history, because the caller may have missed a rollback too.
    match send(info.history(), read).await {
        Ok(Response::Edits { edits }) => first_version(&edits.records),
        _ => None,
    }
}
