//! Rolling upgrades. Between `prepare` and `finalize`, nodes running the old and the new software
//! serve the same namespace, so the namespace stays in the old format until the upgrade is
//! finalized.

use super::conversion::encode::cancel_encoding;
use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::format;
use hadal_proto::Fault;
use hadal_proto::admin::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::upgrade::{UpgradeAction, UpgradeStatus};
use hadal_types::FormatVersion;

/// Returns the rolling upgrade status, except for the state of the rollback image.
pub(crate) fn upgrade_status(ns: Reader<'_>) -> UpgradeStatus {
    UpgradeStatus {
        upgrade: ns.state.format().upgrade,
        finalized_ms: None,
        has_image: false,
        format: ns.state.format().version,
    }
}

/// Implements `dfsadmin -rollingUpgrade`. As in HDFS, it is not an error to prepare twice, or
/// to finalize when no upgrade is in progress.
pub(crate) fn rolling_upgrade(
    tx: &mut Transaction<'_>,
    action: UpgradeAction,
    format_limit: FormatVersion,
) -> Result<Response, Fault> {
    tx.reader().require_active()?;
    let before = upgrade_status(tx.reader());
    let status = match (action, before.upgrade) {
        (UpgradeAction::Query, _)
        | (UpgradeAction::Prepare, Some(_))
        | (UpgradeAction::Finalize, None) => before,
        (UpgradeAction::Prepare, None) => {
            // Without high availability, HDFS requires operators to enter safe mode before
            // preparing an upgrade, and the NameNode then leaves safe mode automatically. Hadal
            // does not require safe mode, but existing scripts still enter it, so exit safe
            // mode here as HDFS does.
            if tx.config.alone && !tx.blocks.safe_mode_ends_automatically() {
                tx.blocks.leave_safe_mode(tx.now);
            }
            reject_in_safe_mode(tx.reader(), "start")?;
            start_upgrade(tx);
            upgrade_status(tx.reader())
        }
        (UpgradeAction::Finalize, Some(upgrade)) => {
            reject_in_safe_mode(tx.reader(), "finalize")?;
            let supported_by_all = tx
                .config
                .formats
                .newest
                .min(format_limit)
                .min(tx.blocks.newest_format());
            let version = supported_by_all.max(before.format);
            tx.internal_edit(EditOp::FinishUpgrade { version });
            // Roll the log so that the next segment uses the new version.
            tx.roll_edits();
            UpgradeStatus {
                upgrade: Some(upgrade),
                finalized_ms: Some(tx.wall_ms),
                has_image: false,
                format: version,
            }
        }
    };
    Ok(Response::RollingUpgrade { status })
}

pub(crate) fn start_upgrade(tx: &mut Transaction<'_>) {
    debug_assert!(tx.state().format().upgrade.is_none());
    cancel_encoding(tx);
    tx.internal_edit(EditOp::StartUpgrade);
}

/// Moves the namespace to the newest format at once. Unlike in a rolling upgrade, no older software
/// can still be running.
pub(crate) fn convert_format(tx: &mut Transaction<'_>) {
    let version = tx.config.formats.newest;
    debug_assert!(tx.state().format().version < tx.config.formats.oldest);
    tx.internal_edit(EditOp::ConvertFormat { version });
}

fn reject_in_safe_mode(ns: Reader<'_>, operation: &str) -> Result<(), Fault> {
    if !ns.blocks.in_safe_mode() {
        return Ok(());
    }
    Err(ns.safe_mode_fault(&format!("Failed to {operation} rolling upgrade")))
}

/// Attaches a note to the namespace. Notes are a placeholder for whatever the next format
/// version adds.
#[cfg(debug_assertions)]
pub(crate) fn set_note(
    tx: &mut Transaction<'_>,
    text: alloc::string::String,
) -> Result<Response, Fault> {
    tx.reader().require_active()?;
    tx.reader().require_format(FormatVersion::NEXT, "a note")?;
    if text.len() > hadal_proto::client::NAME_LEN_MAX {
        let message = format!("the note is too long ({} bytes)", text.len());
        return Err(Fault::new(
            hadal_proto::FaultClass::InvalidArgument,
            message,
        ));
    }
    tx.internal_edit(EditOp::Note { text });
    Ok(Response::Done)
}
