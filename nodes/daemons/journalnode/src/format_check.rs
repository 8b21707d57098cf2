//! Tells a cluster whose format is too old from a node that only missed the upgrade.
//!
//! Their directories look the same, so the journal decides: every edit starts with the format
//! version that the cluster had when it was written. Nothing here writes to a disk.

use crate::config::{JournalnodeConfig, RunError};
use crate::load::{edits_dir, promises, promises_path};
use crate::records::first_version;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hadal_env::{Address, Disk, Env, Expect, Net, pause, within};
use hadal_proto::decode_versioned;
use hadal_proto::edit::Edit;
use hadal_proto::qjournal::{Call, QjournalProtocol, Records, Request, Response};
use hadal_quic::CallClient;
use hadal_types::{FormatRange, FormatTooOld, FormatVersion, Role};
use std::path::Path;
use store_journal::{Follower, JournalError, list};

/// How long to wait for JournalNodes that may be starting too.
const STARTUP_TIMEOUT_MS: u64 = 10_000;
const RESPONSE_TIMEOUT_MS: u64 = 3_000;
const RETRY_MS: u64 = 500;

/// Fails if this JournalNode belongs to a cluster whose format is too old.
pub(crate) async fn check_directory<E: Env>(
    env: &E,
    config: &JournalnodeConfig,
) -> Result<(), RunError> {
    let (disk, dir, formats) = (env.disk(), &config.dir, env.net().formats());
    let contents = store_record::peek(disk, &promises_path(dir)).await?;
    let old = promises(dir, contents, formats.readable())?.filter(|it| it.version < formats.oldest);
    let Some(info) = old.and_then(|it| it.record.info) else {
        return Ok(());
    };
    // The promises get the version of the edits only when they are next stored.
    if let Some(version) = stored_format(disk, dir, info.namespace_id).await?
        && let Err(reason) = formats.check_not_too_old(version)
        && !is_journal_upgraded(env, &config.peers, info.namespace_id).await
    {
        let dir = dir.clone();
        return Err(RunError::TooOld { dir, reason });
    }
    Ok(())
}

/// Fails if a writer's edits are too old. A node with an empty directory cannot tell any sooner.
pub(crate) fn check_batch(formats: FormatRange, records: &Bytes) -> Result<(), FormatTooOld> {
    // The acceptor has yet to verify the records, so two bytes are not proof enough.
    let are_edits = || {
        Records::new(records.clone()).all(|record| {
            record.is_ok_and(|it| decode_versioned::<Edit>(it.op, formats.readable()).is_ok())
        })
    };
    match first_version(records).map(|it| formats.check_not_too_old(it)) {
        Some(Err(too_old)) if are_edits() => Err(too_old),
        _ => Ok(()),
    }
}

/// Returns the format version of the newest readable segment in the data directory `dir`, or `None`
/// if it has no edits.
///
/// # Errors
/// Fails if the disk does, or if the segments belong to another namespace.
pub async fn stored_format<D: Disk>(
    disk: &D,
    dir: &Path,
    namespace_id: u64,
) -> Result<Option<FormatVersion>, JournalError> {
    let edits = edits_dir(dir);
    let segments = list(disk, &edits).await?;
    let mut follower = Follower::new(disk.clone(), edits, namespace_id);
    for segment in segments.iter().rev() {
        // The first edit is enough, because finalizing an upgrade starts a new segment.
        match follower.read(segment.first, segment.first).await {
            Ok(Some(batch)) => return Ok(first_version(batch.bytes())),
            Ok(None) | Err(JournalError::Unreadable { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns whether one of `journalnodes`, given by ID and address, shows that the namespace has
/// reached a format that this release runs on. Waits about ten seconds for those that are down.
pub async fn is_journal_upgraded<E: Env>(
    env: &E,
    journalnodes: &[(String, Address)],
    namespace_id: u64,
) -> bool {
    let query = async |(name, address): &(String, Address)| loop {
        let attempt = last_edit_format(env, name, address, namespace_id);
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
    name: &str,
    address: &Address,
    namespace_id: u64,
) -> Option<FormatVersion> {
    let expect = Expect::node(Role::Journalnode, name);
    let conn = env.net().connect(address, &expect).await.ok()?;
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
