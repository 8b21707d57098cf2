//! `namenode -initializeSharedEdits`: formats the journal and begins it after this NameNode's newest image. A cluster moves this
//! way to new JournalNodes, or between JournalNodes and a shared directory.

use super::format::format_journal;
use crate::config::NamenodeConfig;
use crate::error::InitializeError;
use crate::identity::{self, Identity};
use crate::images::rollback::require_finished;
use crate::role::{claim, drive, finish, load};
use crate::start::assemble;
use hadal_env::{Env, until};
use hadal_namesystem::Namesystem;
use hadal_proto::qjournal::CommitMark;
use hadal_types::{Epoch, NamespaceInfo, TxId};

/// Time limit for writing the first segment.
const BEGIN_MS: u64 = 60_000;

/// How far above the image's epoch the new journal is claimed. DataNodes ignore epochs below the highest they know, and the old
/// journal may have been claimed this many times since the image was made.
const CLAIMS_SINCE: u64 = 1 << 20;

/// What was set up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Initialized {
    /// Of which namespace.
    pub info: NamespaceInfo,
    /// Txid of the image; the journal begins with the next one.
    pub behind: TxId,
}

/// Formats the journal for the namespace of this directory and begins it after the newest image. Edits that only the old journal
/// holds are lost: save the namespace first, then stop all NameNodes. The other NameNodes join with `-bootstrapStandby`.
/// With `force`, a journal that exists is given up, and a missing image means an empty namespace.
///
/// # Errors
/// [`InitializeError`].
pub async fn initialize_shared_edits<E: Env>(
    env: E,
    config: NamenodeConfig,
    force: bool,
) -> Result<Initialized, InitializeError> {
    let (_lock, identity) = identity::open(&env, &config.dir).await?;
    require_finished(env.disk(), &config.dir).await?;
    let info = identity.info.clone();
    format_journal(&env, &config, &info, force).await?;
    let first_edit = Namesystem::begin_new_journal;
    let behind = begin_journal(env, config, identity, force, CLAIMS_SINCE, first_edit).await?;
    Ok(Initialized { info, behind })
}

/// Begins a formatted journal after the newest image, with this edit, and returns the image's txid. `force`: see
/// [`initialize_shared_edits`]. `claims_since`: see [`CLAIMS_SINCE`].
pub(crate) async fn begin_journal<E: Env>(
    env: E,
    mut config: NamenodeConfig,
    identity: Identity,
    force: bool,
    claims_since: u64,
    first_edit: fn(&mut Namesystem, u64) -> TxId,
) -> Result<TxId, InitializeError> {
    let starts = identity::count_start(env.disk(), &config.dir, env.wall_ms()).await?;
    // Without peers no lease is needed: all NameNodes are stopped.
    config.peers.clear();
    let (node, keepers) = assemble(env.clone(), config, identity, starts);
    keepers.start(&node, None, None)?;
    let digest = load(&node).await?;
    let behind = crate::role::catch_up::applied(&node);
    let failed = |reason: &str| InitializeError::NotBegun {
        txid: behind.0,
        reason: reason.to_owned(),
    };
    let known = node
        .namesystem
        .borrow()
        .as_ref()
        .map(Namesystem::known_epoch);
    let known = known.unwrap_or_default();
    node.edit_log
        .writer
        .tell(|writer| writer.claim_above(Epoch(known.0 + claims_since)));
    let Some((epoch, end)) = claim(&node).await else {
        return Err(failed("it could not be claimed; the log says why"));
    };
    if end.txid > TxId(0) {
        node.edit_log.resign();
        return Err(InitializeError::HoldsEdits { end: end.txid.0 });
    }
    if behind == TxId(0) && !force {
        node.edit_log.resign();
        return Err(InitializeError::NoImage {
            dir: node.config.dir.display().to_string(),
        });
    }
    if behind > TxId(0) {
        let mark = CommitMark {
            txid: behind,
            digest,
        };
        let now = env.now();
        node.edit_log.writer.start_log(digest);
        node.edit_log.writer.tell(|writer| {
            writer.begin_after(mark).expect("it is claimed and empty");
            writer.begin(now).expect("just recovered");
        });
        {
            let mut slot = node.namesystem.borrow_mut();
            let namesystem = slot.as_mut().expect("loaded above");
            namesystem.become_active(now, env.wall_ms(), epoch, behind.next());
            first_edit(namesystem, env.wall_ms());
        }
        // `first_edit` made one edit. An empty segment would not tell the next NameNode where the journal begins.
        let finished = drive(&node, finish(&node));
        match until(&env, now.after_ms(BEGIN_MS), finished).await {
            Some(Ok(())) => {}
            Some(Err(reason)) => return Err(failed(&reason)),
            None => return Err(failed("no answer in time")),
        }
    }
    node.edit_log.resign();
    Ok(behind)
}
