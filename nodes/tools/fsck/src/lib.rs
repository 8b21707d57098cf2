//! Checks the health of the files under a path, with the same output as HDFS.
//!
//! A check is an ordinary client, so it has its user's permissions and never pauses the NameNode.
//! `hadal fsck` prints its [`Event`]s, and the `/fsck` servlet streams them to Hadoop's tool.
#![forbid(unsafe_code)]

mod ahead;
mod args;
mod availability_zones;
mod block;
mod check;
mod corrupt;
mod group;
mod policies;
mod remains;
mod report;
mod session;
mod tree;
mod walk;

pub use args::FsckArgs;
pub use session::{Event, Fsck, Outcome};

use anyhow::{Result, ensure};
use hadal_proto::admin::{Request, Response, STALE_METADATA, SafeModeAction};

/// Runs a check.
///
/// # Errors
/// Fails if the user lacks a permission, no NameNode responds, or the events' receiver is dropped.
pub async fn run(fsck: Fsck) -> Result<Outcome> {
    let args = &fsck.args;
    // Warnings come first, because Hadoop's tool takes its exit code from the last line.
    if args.replicate {
        let warning =
            "-replicate has no effect: the NameNode spreads replicas across racks automatically";
        fsck.emit(Event::Remark(warning.into())).await?;
    }
    if args.showprogress {
        let warning = "The fsck switch -showprogress is deprecated and no longer has any effect. Progress is now shown by default.";
        fsck.emit(Event::Remark(warning.into())).await?;
    }
    let is_stale = warn_of_safe_mode(&fsck).await?;
    let outcome = if !args.block_ids.is_empty() {
        Outcome::Checked(block::run(&fsck).await?)
    } else if args.list_corruptfileblocks {
        Outcome::Checked(corrupt::list(&fsck).await?.into())
    } else {
        tree::check(&fsck).await?
    };
    Ok(match outcome {
        Outcome::Checked(0) if is_stale => Outcome::StaleMetadata,
        outcome => outcome,
    })
}

/// Returns whether the NameNode is in safe mode because its metadata is stale.
async fn warn_of_safe_mode(fsck: &Fsck) -> Result<bool> {
    let action = SafeModeAction::Get;
    // Only operators may query safe mode, so ignore errors.
    let response = fsck.admin(Request::SafeMode { action }).await;
    let Ok(Response::SafeMode { on: true, message }) = response else {
        return Ok(false);
    };
    ensure!(
        !fsck.args.move_corrupt && !fsck.args.delete,
        "cannot use -move or -delete in safe mode, when blocks may be missing only because they have not been reported yet. {message}"
    );
    let is_stale = message.contains(STALE_METADATA);
    let event = if is_stale {
        Event::Error
    } else {
        Event::Remark
    };
    fsck.emit(event(format!(
        "fsck: the NameNode is in safe mode. {message}"
    )))
    .await?;
    Ok(is_stale)
}
