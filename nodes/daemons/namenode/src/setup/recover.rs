//! Implements `namenode -recover`, which reads a namespace up to the first corrupt or missing edit
//! and starts a new journal there.
//!
//! All later edits are discarded, even readable ones, because they were applied to a namespace that
//! included the lost edit. The result is therefore always a state that the namespace once had.
//! (HDFS can also skip individual edits.)

use super::initialize::initialize_shared_edits;
use crate::checkpoint;
use crate::config::NamenodeConfig;
use crate::error::{RecoverError, RunError};
use crate::format_check;
use crate::identity;
use crate::images::rollback::require_finished;
use crate::role::catch_up::{catch_up, position};
use crate::role::{claim, drive, load};
use crate::start::assemble;
use hadal_env::Env;
use hadal_types::{NamespaceInfo, TxId};

/// The edits that a recovery would discard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The last edit before the corruption, where the recovered namespace ends.
    pub applied: TxId,
    /// The first and last edit that would be discarded.
    pub dropped: (TxId, TxId),
    /// The problem with the first discarded edit.
    pub reason: String,
}

/// The outcome of a recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recovered {
    /// The whole journal is readable, so nothing was changed.
    Undamaged {
        /// The namespace that was checked.
        info: NamespaceInfo,
        /// The last edit in the journal.
        end: TxId,
    },
    /// The operator declined, so nothing was changed.
    Declined(Damage),
    /// The namespace up to `damage.applied` was saved as an image, and a new journal was started
    /// after it.
    Begun {
        /// The namespace that was recovered.
        info: NamespaceInfo,
        /// The edits that were discarded.
        damage: Damage,
    },
}

/// Reads the newest valid image and the journal after it. If the journal is corrupt and `confirm`
/// returns true, saves the readable part as an image and starts an empty journal after it. All
/// other NameNodes must be stopped, and must rejoin afterward with `-bootstrapStandby -force`.
///
/// # Errors
/// Returns a [`RecoverError`] if any step fails.
pub async fn recover<E: Env>(
    env: E,
    config: NamenodeConfig,
    confirm: impl FnOnce(&Damage) -> bool,
) -> Result<Recovered, RecoverError> {
    let (info, damage) = match read(&env, &config, confirm).await? {
        ReadOutcome::Begin(info, damage) => (info, damage),
        ReadOutcome::Done(recovered) => return Ok(recovered),
    };
    initialize_shared_edits(env, config, true).await?;
    Ok(Recovered::Begun { info, damage })
}

enum ReadOutcome {
    Begin(NamespaceInfo, Damage),
    Done(Recovered),
}

/// Performs all steps before starting the new journal. This is a separate function so that it
/// releases the directory lock, which [`initialize_shared_edits`] then reacquires.
async fn read<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    confirm: impl FnOnce(&Damage) -> bool,
) -> Result<ReadOutcome, RecoverError> {
    let (_lock, identity) = format_check::open_directory(env, config).await?;
    require_finished(env.disk(), &config.dir).await?;
    let starts = identity::count_start(env.disk(), &config.dir, env.wall_ms()).await?;
    // All NameNodes are stopped, so clear the peers to run without a lease.
    let mut standalone_config = config.clone();
    standalone_config.peers.clear();
    let (node, keepers) = assemble(env.clone(), standalone_config, identity.clone(), starts);
    keepers.start(&node, None, None)?;
    let info = identity.info;
    let mut digest = load(&node, None).await?;
    let image = position(&node);
    let Some((_, end)) = claim(&node).await else {
        return Err(RecoverError::NotClaimed);
    };
    let outcome = drive(&node, catch_up(&node, &mut digest, end)).await;
    node.edit_log.resign();
    let reason = match outcome {
        Ok(()) => {
            let end = end.txid;
            return Ok(ReadOutcome::Done(Recovered::Undamaged { info, end }));
        }
        Err(error @ (RunError::Gap { .. } | RunError::Edit { .. })) => error.to_string(),
        Err(error) => return Err(error.into()),
    };
    format_check::check_namespace(&node)?;
    let damage = Damage {
        applied: position(&node),
        dropped: (position(&node).next(), end.txid),
        reason,
    };
    if !confirm(&damage) {
        return Ok(ReadOutcome::Done(Recovered::Declined(damage)));
    }
    if damage.applied > image {
        checkpoint::save_now(&node)
            .await
            .map_err(RecoverError::NotSaved)?;
    }
    Ok(ReadOutcome::Begin(info, damage))
}
