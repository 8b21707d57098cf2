//! `-truncate` and `-concat`, which shorten and join files.

use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::PathData;
use std::time::Duration;

/// Interval between checks of a file whose last block is being recovered. Hadoop uses 1 s.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `-truncate`.
pub(crate) async fn truncate(shell: &Shell) -> Result<(), Failure> {
    let (length, paths) = shell.args.split_first();
    let length: i64 = shell.number(length, "Illegal length, a non-negative integer expected")?;
    let length = u64::try_from(length).map_err(|_| Failure::Usage("length must be >= 0".into()))?;
    let print_truncated = |path: &PathData| {
        shell.line(format!(
            "Truncated {} to length: {length}",
            path.display_path
        ))
    };
    let mut pending_files = Vec::new();
    for path in shell.existing(paths).await {
        if shell.should_stop() {
            break;
        }
        match truncate_file(&path, length).await {
            Ok(true) => print_truncated(&path),
            Ok(false) if shell.args.has("w") => pending_files.push(path),
            Ok(false) => shell.line(format!(
                "Truncating {} to length: {length}. Wait for block recovery to complete before further updating this file.",
                path.display_path
            )),
            Err(failure) => shell.print_error(&failure),
        }
    }
    for path in pending_files {
        if shell.should_stop() {
            break;
        }
        shell.line(format!("Waiting for {} ...", path.display_path));
        shell.console.flush();
        shell.report_error(
            wait_until_closed(&path)
                .await
                .map(|()| print_truncated(&path)),
        );
    }
    Ok(())
}

async fn truncate_file(path: &PathData, length: u64) -> Result<bool, Failure> {
    let status = path.require()?;
    if status.is_dir {
        return Err(Failure::is_directory(&path.display_path));
    }
    if length > status.length {
        return Err(Failure::Usage(format!(
            "Cannot truncate to a larger file size. Current size: {}, truncate size: {length}.",
            status.length
        )));
    }
    path.truncate(length).await
}

async fn wait_until_closed(path: &PathData) -> Result<(), Failure> {
    let file = path.pinned()?;
    while let Some(client) = file.fs.client()
        && !client
            .dfs
            .core()
            .is_file_closed(&file.path)
            .await
            .at(&file.display_path)?
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Runs `-concat`.
pub(crate) async fn concat(shell: &Shell) -> Result<(), Failure> {
    let mut files = Vec::new();
    for argument in &shell.args.args {
        files.extend(shell.expand(argument).await?);
    }
    let reject = |problem: String| Err(Failure::Message(problem));
    let usage = shell.verb().usage;
    let (target, sources) = match &files[..] {
        [] => return reject(format!("Target path not specified. {usage}")),
        [_] => return reject(format!("No source path specified. {usage}")),
        [target, sources @ ..] => (target, sources),
    };
    let is_file = |path: &PathData| path.status.as_ref().is_some_and(|status| !status.is_dir);
    if !is_file(target) {
        let uri = target.qualified();
        return reject(format!("Target path {uri} does not exist or is not file."));
    }
    for source in sources {
        if !is_file(source) {
            return reject(format!(
                "{} does not exist or is not file.",
                source.qualified()
            ));
        }
        if source.fs != target.fs {
            return Err(Failure::path(
                &source.display_path,
                "Does not match target filesystem",
            ));
        }
    }
    let Some(client) = target.fs.client() else {
        return reject("Dest filesystem 'file' doesn't support concat.".into());
    };
    let sources: Vec<String> = sources.iter().map(|source| source.path.clone()).collect();
    client
        .dfs
        .concat(&target.path, &sources)
        .await
        .at(&target.display_path)
}
