//! Implements `namenode -initializeSharedEdits`, which formats the journal and starts it after this
//! NameNode's newest image. This is how a cluster moves to new JournalNodes, or switches between
//! JournalNodes and a shared directory.

use super::format::{check_journal, format_journal};
use crate::config::NamenodeConfig;
use crate::error::InitializeError;
use crate::format_check;
use crate::identity::{self, Identity};
use crate::images::rollback::require_finished;
use crate::role::{claim, drive, finish, load};
use crate::start::assemble;
use hadal_env::{Env, until};
use hadal_namesystem::{Namesystem, View};
use hadal_proto::qjournal::{CommitMark, LogDigest};
use hadal_types::{Epoch, NamespaceInfo, TxId};

/// The timeout for writing the first segment.
const BEGIN_MS: u64 = 60_000;

/// The amount added to the image's epoch when claiming the new journal. DataNodes ignore epochs
/// below the highest they have seen, so this must exceed the number of times the old journal was
/// claimed after the image was saved.
const EPOCH_MARGIN: u64 = 1 << 20;

/// The result of initializing the journal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Initialized {
    /// The namespace that the journal belongs to.
    pub info: NamespaceInfo,
    /// The txid of the image. The journal starts at the next txid.
    pub behind: TxId,
}

/// Formats the journal for this directory's namespace and starts it after the newest image. Edits
/// that exist only in the old journal are lost, so save the namespace first and then stop all
/// NameNodes. The other NameNodes rejoin with `-bootstrapStandby`. With `force`, an existing
/// journal is discarded, and a missing image is treated as an empty namespace.
///
/// # Errors
/// Returns an [`InitializeError`] if any step fails.
pub async fn initialize_shared_edits<E: Env>(
    env: E,
    config: NamenodeConfig,
    force: bool,
) -> Result<Initialized, InitializeError> {
    let (_lock, identity) = format_check::open_directory(&env, &config).await?;
    require_finished(env.disk(), &config.dir).await?;
    let version = format_check::image_format(&env, &config, &identity).await?;
    format_check::check(&env, "the newest image", version)?;
    let info = identity.info.clone();
    if !force {
        let end = check_journal(&env, &config, &info).await?;
        if end > TxId(0) {
            return Err(InitializeError::HoldsEdits { end: end.0 });
        }
    }
    format_journal(&env, &config, &info, force).await?;
    let first_edit = Namesystem::begin_new_journal;
    let behind =
        begin_journal(env, config, identity, None, force, EPOCH_MARGIN, first_edit).await?;
    Ok(Initialized { info, behind })
}

/// Starts a formatted journal after the newest image, writes `first_edit`, and returns the image's
/// txid. See [`initialize_shared_edits`] for `force` and [`EPOCH_MARGIN`] for `epoch_margin`.
///
/// An import passes the namespace that it has just saved, because loading it again is downtime.
pub(crate) async fn begin_journal<E: Env>(
    env: E,
    mut config: NamenodeConfig,
    identity: Identity,
    imported: Option<&View>,
    force: bool,
    epoch_margin: u64,
    first_edit: fn(&mut Namesystem, u64) -> TxId,
) -> Result<TxId, InitializeError> {
    let starts = identity::count_start(env.disk(), &config.dir, env.wall_ms()).await?;
    // All NameNodes are stopped, so clear the peers to run without a lease.
    config.peers.clear();
    let (node, keepers) = assemble(env.clone(), config, identity, starts);
    keepers.start(&node, None, None)?;
    let digest = if let Some(view) = imported {
        let (config, blocks) = (node.config.namesystem.clone(), node.config.blocks.clone());
        let mut stand_in = Namesystem::stand_in(config, blocks, env.random_u64(), view);
        stand_in.begin(env.now());
        *node.namesystem.borrow_mut() = Some(stand_in);
        node.edit_log.writer.start_log(LogDigest::default());
        node.images.loaded(view.txid());
        LogDigest::default()
    } else {
        load(&node, None).await?
    };
    format_check::check_namespace(&node)?;
    let keys = node
        .namesystem
        .borrow()
        .as_ref()
        .map(Namesystem::access_key_count);
    if let Some(count @ 1..) = keys
        && node.config.namesystem.keep_restored_access_keys.is_none()
    {
        return Err(InitializeError::HoldsAccessKeys { count });
    }
    let behind = crate::role::catch_up::position(&node);
    let failed = |reason: &str| InitializeError::JournalNotStarted {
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
        .update(|writer| writer.claim_above(Epoch(known.0 + epoch_margin)));
    let Some((epoch, end)) = claim(&node).await else {
        return Err(failed("it could not be claimed (see the log for details)"));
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
        node.edit_log.writer.update(|writer| {
            writer
                .begin_after(mark)
                .expect("the journal is claimed and empty");
            writer.begin(now).expect("the journal was just recovered");
        });
        {
            let mut slot = node.namesystem.borrow_mut();
            let namesystem = slot.as_mut().expect("the namespace was loaded above");
            namesystem.become_active(now, env.wall_ms(), epoch, behind.next());
            first_edit(namesystem, env.wall_ms());
        }
        // Wait for the edit from `first_edit` to be written. An empty segment would not tell the
        // next NameNode where the journal starts.
        let finished = drive(&node, finish(&node));
        match until(&env, now.after_ms(BEGIN_MS), finished).await {
            Some(Ok(())) => {}
            Some(Err(reason)) => return Err(failed(&reason)),
            None => return Err(failed("timed out waiting for a response")),
        }
    }
    node.edit_log.resign();
    Ok(behind)
}
