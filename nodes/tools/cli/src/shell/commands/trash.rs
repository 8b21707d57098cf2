//! `-expunge`, `-restore`, and the part of `-rm` that uses the trash.

use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use hadal_client::Client;
use hadal_client_core::{ClientError, FaultClass};

/// Returns the client for the nameservice that holds `path`. The local disk has no trash.
fn client_of(path: &PathData) -> Option<&Client> {
    path.fs.client().map(|client| &client.dfs)
}

fn require_trash(path: &PathData) -> Result<&Client, Failure> {
    client_of(path).ok_or_else(|| Failure::unsupported("a trash on the local file system"))
}

/// Moves a path to the trash. Returns the message about that, or `None` if the caller should delete
/// it instead.
pub(super) async fn move_to_trash(path: &PathData) -> Result<Option<String>, Failure> {
    let Some(client) = client_of(path) else {
        return Ok(None);
    };
    let moved = client
        .move_to_trash(&path.path)
        .await
        .map_err(ClientError::from)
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
    let (source, prefix) = (path.qualified(), path.fs.prefix());
    Ok(moved.map(|target| format!("Moved: '{source}' to trash at: {prefix}{target}")))
}

/// Runs `-expunge`.
pub(crate) async fn expunge(shell: &Shell) -> Result<(), Failure> {
    let root = shell.file_systems.resolve("/")?;
    let client = require_trash(&root)?;
    let outcome = match shell.args.has("immediate") {
        true => client.empty_trash().await,
        false => client.expunge_trash().await,
    };
    outcome.map_err(Failure::from)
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
    let client = require_trash(path)?;
    let restored = client.restore_from_trash(&path.path).await?;
    if !shell.console.quiet {
        shell.line(format!("Restored {} from {}", restored.to, restored.from));
    }
    Ok(())
}
