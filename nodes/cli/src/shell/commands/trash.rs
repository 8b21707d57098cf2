//! `-expunge`, `-restore`, and the part of `-rm` that uses the trash.

use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use hadal_client_core::{FaultClass, TokioRuntime, Trash};

/// Returns the user's trash in the nameservice that holds `path`. The local disk has none.
fn trash_of(path: &PathData) -> Option<Trash<TokioRuntime>> {
    path.fs
        .client()
        .map(|client| client.dfs.trash(&client.user))
}

fn require_trash(path: &PathData) -> Result<Trash<TokioRuntime>, Failure> {
    trash_of(path).ok_or_else(|| Failure::unsupported("a trash on the local file system"))
}

/// Moves a path to the trash. Returns `false` if the caller should delete it instead.
pub(super) async fn move_to_trash(shell: &Shell, path: &PathData) -> Result<bool, Failure> {
    let Some(trash) = trash_of(path) else {
        return Ok(false);
    };
    let moved = trash
        .put(&path.path)
        .await
        .map_err(|error| match error.class() {
            Some(FaultClass::NotFound) => Failure::not_found(&path.display_path),
            // Hadoop always suggests -skipTrash, even if waiting would be enough.
            Some(
                FaultClass::SafeMode | FaultClass::Retry | FaultClass::Busy | FaultClass::Standby,
            )
            | None => Failure::Client(error),
            Some(_) => Failure::Message(format!(
                "Failed to move {} to trash: {}. Consider using -skipTrash option",
                path.qualified(),
                Failure::Client(error).message().trim_end_matches('.')
            )),
        })?;
    if let Some(target) = &moved {
        // FsShell logs this line, so scripts do not expect it on standard output.
        let (source, prefix) = (path.qualified(), path.fs.prefix());
        shell
            .console
            .remark(format!("Moved: '{source}' to trash at: {prefix}{target}"));
    }
    Ok(moved.is_some())
}

/// Runs `-expunge`.
pub(crate) async fn expunge(shell: &Shell) -> Result<(), Failure> {
    let trash = require_trash(&shell.file_systems.resolve("/")?)?;
    let outcome = match shell.args.has("immediate") {
        true => trash.expunge_immediately().await,
        false => trash.expunge().await,
    };
    outcome.map_err(Failure::Client)
}

/// Runs `-restore`.
pub(crate) async fn restore(shell: &Shell) -> Result<(), Failure> {
    for path in shell.expand_all(&shell.args.args).await {
        if shell.should_stop() {
            break;
        }
        shell.report_error(restore_path(shell, &path).await);
    }
    Ok(())
}

async fn restore_path(shell: &Shell, path: &PathData) -> Result<(), Failure> {
    let trash = require_trash(path)?;
    let restored = trash.restore(&path.path).await.map_err(Failure::Client)?;
    if !shell.console.quiet {
        shell.line(format!("Restored {} from {}", restored.to, restored.from));
    }
    Ok(())
}
