//! `-createSnapshot`, `-deleteSnapshot` and `-renameSnapshot`.
//!
//! The NameNode's errors are passed through, because they may refer to the snapshot rather than to
//! the directory.

use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use hadal_client::Client;

const WRONG_ARGUMENT_COUNT: &str = "Incorrect number of arguments.";

/// Runs `-createSnapshot`.
pub(crate) async fn create(shell: &Shell) -> Result<(), Failure> {
    let (argument, name) = match &shell.args.args[..] {
        [] => return Err(Failure::Usage("<snapshotDir> is missing.".into())),
        [argument] => (argument, None),
        [argument, name] => (argument, Some(name.as_str())),
        _ => return Err(Failure::Usage("Too many arguments.".into())),
    };
    let (dfs, directory) = find_directory(shell, argument).await?;
    let path = dfs.create_snapshot(&directory.path, name).await?;
    shell.line(format!("Created snapshot {path}"));
    Ok(())
}

/// Runs `-deleteSnapshot`.
pub(crate) async fn delete(shell: &Shell) -> Result<(), Failure> {
    let [argument, name] = &shell.args.args[..] else {
        return Err(Failure::Usage(WRONG_ARGUMENT_COUNT.into()));
    };
    let (dfs, directory) = find_directory(shell, argument).await?;
    dfs.remove_snapshot(&directory.path, name).await?;
    let uri = directory.qualified();
    shell.line(format!("Deleted snapshot {name} under {uri}"));
    Ok(())
}

/// Runs `-renameSnapshot`.
pub(crate) async fn rename(shell: &Shell) -> Result<(), Failure> {
    let [argument, from, to] = &shell.args.args[..] else {
        return Err(Failure::Usage(WRONG_ARGUMENT_COUNT.into()));
    };
    let (dfs, directory) = find_directory(shell, argument).await?;
    dfs.rename_snapshot(&directory.path, from, to).await?;
    let uri = directory.qualified();
    shell.line(format!("Renamed snapshot {from} to {to} under {uri}"));
    Ok(())
}

/// Resolves `argument` to one existing directory in the cluster.
async fn find_directory(shell: &Shell, argument: &str) -> Result<(Client, PathData), Failure> {
    let directory = shell.expand_one(argument).await?;
    if !directory.require()?.is_dir {
        return Err(Failure::not_directory(&directory.display_path));
    }
    let Some(client) = directory.fs.client() else {
        return Err(Failure::unsupported("a snapshot of a local directory"));
    };
    Ok((client.dfs.clone(), directory))
}
