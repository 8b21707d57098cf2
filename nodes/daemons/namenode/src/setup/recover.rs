//! `namenode -recover`: reads a namespace up to the first damaged or missing edit and begins a new journal there.
//!
//! Everything after that edit is given up, even where it can be read, because it was applied to a namespace that included the
//! lost edit. So the result is always a state that the namespace once had. (HDFS can also skip edits one by one.)

use super::initialize::initialize_shared_edits;
use crate::checkpoint::{self, Saved};
use crate::config::NamenodeConfig;
use crate::error::{RecoverError, RunError};
use crate::identity;
use crate::images::rollback::require_finished;
use crate::role::catch_up::{applied, catch_up};
use crate::role::{claim, drive, load};
use crate::start::assemble;
use hadal_env::Env;
use hadal_types::{NamespaceInfo, TxId};

/// What would be lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The last edit before the damage; the recovered namespace ends with it.
    pub applied: TxId,
    /// The edits that would be dropped, first and last.
    pub dropped: (TxId, TxId),
    /// What is wrong with the first of them.
    pub reason: String,
}

/// How a recovery ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recovered {
    /// Everything up to this txid can be read: nothing was changed.
    Undamaged {
        /// Of which namespace.
        info: NamespaceInfo,
        /// Last edit of the journal.
        end: TxId,
    },
    /// The operator declined: nothing was changed.
    Declined(Damage),
    /// The namespace up to `damage.applied` is saved as an image, and a new journal begins after it.
    Begun {
        /// Of which namespace.
        info: NamespaceInfo,
        /// What was lost.
        damage: Damage,
    },
}

/// Reads the newest image that verifies and the journal after it. If the journal is damaged, `confirm` is asked. If it agrees,
/// what was read is saved as an image, and an empty journal begins after it. All other NameNodes must be stopped; afterwards
/// they join with `-bootstrapStandby -force`.
///
/// # Errors
/// [`RecoverError`].
pub async fn recover<E: Env>(
    env: E,
    config: NamenodeConfig,
    confirm: impl FnOnce(&Damage) -> bool,
) -> Result<Recovered, RecoverError> {
    let (info, damage) = match read(&env, &config, confirm).await? {
        Read::Begin(info, damage) => (info, damage),
        Read::Done(recovered) => return Ok(recovered),
    };
    initialize_shared_edits(env, config, true).await?;
    Ok(Recovered::Begun { info, damage })
}

enum Read {
    Begin(NamespaceInfo, Damage),
    Done(Recovered),
}

/// All steps before the new journal. In a function of its own because it must release the directory's lock, which
/// [`initialize_shared_edits`] takes again.
async fn read<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    confirm: impl FnOnce(&Damage) -> bool,
) -> Result<Read, RecoverError> {
    let (_lock, identity) = identity::open(env, &config.dir).await?;
    require_finished(env.disk(), &config.dir).await?;
    let starts = identity::count_start(env.disk(), &config.dir, env.wall_ms()).await?;
    // Without peers no lease is needed: all NameNodes are stopped.
    let mut alone = config.clone();
    alone.peers.clear();
    let (node, keepers) = assemble(env.clone(), alone, identity.clone(), starts);
    keepers.start(&node, None, None)?;
    let info = identity.info;
    let mut digest = load(&node).await?;
    let image = applied(&node);
    let Some((_, end)) = claim(&node).await else {
        return Err(RecoverError::NotClaimed);
    };
    let outcome = drive(&node, catch_up(&node, &mut digest, end)).await;
    node.edit_log.resign();
    let reason = match outcome {
        Ok(()) => {
            let end = end.txid;
            return Ok(Read::Done(Recovered::Undamaged { info, end }));
        }
        Err(error @ (RunError::Gap { .. } | RunError::Edit { .. })) => error.to_string(),
        Err(error) => return Err(error.into()),
    };
    let damage = Damage {
        applied: applied(&node),
        dropped: (applied(&node).next(), end.txid),
        reason,
    };
    if !confirm(&damage) {
        return Ok(Read::Done(Recovered::Declined(damage)));
    }
    if damage.applied > image {
        match checkpoint::save_standby(&node, &|| false).await {
            Ok(Saved::Published(_)) => {}
            Ok(Saved::Cancelled) => unreachable!("nobody cancels it"),
            Err(fault) => return Err(RecoverError::NotSaved(fault)),
        }
    }
    Ok(Read::Begin(info, damage))
}
