//! `-mkdir`, `-rm`, `-rmdir`, `-mv`, `-touch` and `-touchz`, which modify the namespace.

use crate::common::humanize;
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use crate::shell::overlap::{WIDTH, are_independent};
use chrono::{Local, NaiveDateTime, TimeZone};
use futures_util::{StreamExt, stream};
use std::path::Path;

/// `-rm -safely` removes up to this many files without prompting (Hadoop's
/// `hadoop.shell.safely.delete.limit.num.files`).
const SAFE_DELETE_LIMIT: u64 = 100;

/// Runs `-mkdir`.
pub(crate) async fn mkdir(shell: &Shell) -> Result<(), Failure> {
    for path in shell.expand_all(&shell.args.args).await {
        if shell.should_stop() {
            break;
        }
        shell.report_error(make_directory(shell, &path).await);
    }
    Ok(())
}

async fn make_directory(shell: &Shell, path: &PathData) -> Result<(), Failure> {
    let with_parents = shell.args.has("p");
    match &path.status {
        Some(status) if !status.is_dir => return Err(Failure::not_directory(&path.display_path)),
        Some(_) if !with_parents => return Err(Failure::exists(&path.display_path)),
        Some(_) => return Ok(()),
        None => {}
    }
    match (path.mkdir(with_parents).await, path.parent()) {
        // The parent is missing, so report the parent's path, as FsShell does.
        (Err(Failure::NotFound(_)), Some(parent)) => Err(Failure::NotFound(parent.display_path)),
        (outcome, _) => outcome,
    }
}

/// Runs `-rm`.
pub(crate) async fn rm(shell: &Shell) -> Result<(), Failure> {
    let print_error = |failure: Failure| {
        if !(shell.args.has("f") && matches!(failure, Failure::NotFound(_))) {
            shell.print_error(&failure);
        }
    };
    let found = shell.expand_each(&shell.args.args, print_error).await;
    // Moving a path to the trash changes what is in there, and prompts must not interleave.
    let is_sequential = shell.args.has("safely")
        || found.iter().any(|it| it.path.contains("/.Trash"))
        || !are_independent(&found);
    let mut removals = stream::iter(&found)
        .take_while(|_| std::future::ready(!shell.should_stop()))
        .map(|path| async move { (path, remove(shell, path).await) })
        .buffered(if is_sequential { 1 } else { WIDTH });
    while let Some((path, removal)) = removals.next().await {
        match removal {
            // FsShell logs this line, so scripts do not expect it on standard output.
            Ok(Removal::Trashed(message)) => shell.console.remark(hadal_types::one_line(&message)),
            Ok(Removal::Declined) => shell.console.error("Delete aborted at user request."),
            Ok(Removal::Deleted) if shell.console.quiet => {}
            Ok(Removal::Deleted) => shell.line(format!("Deleted {}", path.display_path)),
            Err(failure) => print_error(failure),
        }
    }
    Ok(())
}

/// What `-rm` did with a path.
enum Removal {
    /// Holds the message that says where the path is.
    Trashed(String),
    Declined,
    Deleted,
}

async fn remove(shell: &Shell, path: &PathData) -> Result<Removal, Failure> {
    let recursive = shell.args.has("r") || shell.args.has("R");
    if path.require()?.is_dir && !recursive {
        return Err(Failure::is_directory(&path.display_path));
    }
    if !shell.args.has("skipTrash")
        && let Some(message) = super::trash::move_to_trash(path).await?
    {
        return Ok(Removal::Trashed(message));
    }
    if shell.args.has("safely") && !confirm_delete(shell, path).await? {
        return Ok(Removal::Declined);
    }
    path.delete(recursive).await?;
    Ok(Removal::Deleted)
}

/// Implements `-safely`: asks for confirmation before removing more than `SAFE_DELETE_LIMIT` files.
/// An empty response means no.
async fn confirm_delete(shell: &Shell, path: &PathData) -> Result<bool, Failure> {
    let files = path.summary().await?.files;
    if files <= SAFE_DELETE_LIMIT {
        return Ok(true);
    }
    shell.notify(&format!(
        "Proceed deleting {files} files of {}? (Y or N)",
        path.display_path
    ));
    let response = tokio::task::spawn_blocking(|| {
        let mut response = String::new();
        std::io::stdin().read_line(&mut response).map(|_| response)
    });
    let response = response.await.map_err(std::io::Error::other).flatten();
    let response =
        response.map_err(|error| Failure::Message(format!("standard input: {error}")))?;
    Ok(["y", "yes"].contains(&response.trim().to_lowercase().as_str()))
}

/// Runs `-rmdir`.
pub(crate) async fn rmdir(shell: &Shell) -> Result<(), Failure> {
    let ignore = shell.args.has("ignore-fail-on-non-empty");
    for path in shell.existing(&shell.args.args).await {
        if shell.should_stop() {
            break;
        }
        // Deleting a local symlink would succeed even if its target directory is not empty.
        let is_link = path.fs.is_local() && Path::new(&path.path).is_symlink();
        if !path.is_dir() || is_link {
            shell.print_error(&Failure::not_directory(&path.display_path));
            continue;
        }
        match path.delete(false).await {
            Err(Failure::NotEmpty(_)) if ignore => {}
            outcome => shell.report_error(outcome),
        }
    }
    Ok(())
}

/// Validates the destination of a copy or move according to FsShell's rules. `sources` is the
/// number of source paths, including any that do not exist.
pub(crate) async fn check_destination(
    destination: &PathData,
    sources: usize,
    overwrite: bool,
) -> Result<(), Failure> {
    let display_path = &destination.display_path;
    match &destination.status {
        Some(status) if status.is_dir => Ok(()),
        Some(_) if sources > 1 => Err(Failure::not_directory(display_path)),
        Some(_) if overwrite => Ok(()),
        Some(_) => Err(Failure::exists(display_path)),
        None if sources > 1 => Err(Failure::not_found(display_path)),
        None => check_parent(destination).await,
    }
}

/// Checks that the parent directory of `path` exists. `path` itself does not exist yet.
async fn check_parent(path: &PathData) -> Result<(), Failure> {
    if let Some(parent) = path.parent().filter(|_| !path.represents_directory())
        && parent.refresh().await?.status.is_some()
    {
        return Ok(());
    }
    Err(path.parent_missing())
}

/// Rejects copying or moving a directory onto itself or into itself.
pub(crate) fn check_not_into_itself(source: &PathData, target: &PathData) -> Result<(), Failure> {
    if !source.is_dir() || source.fs != target.fs {
        Ok(())
    } else if target.is_same(source) {
        Err(Failure::between(
            &source.display_path,
            &target.qualified(),
            "are identical",
        ))
    } else if target.is_below(source) {
        let problem = "is a subdirectory of itself";
        Err(Failure::between(
            &source.display_path,
            &target.display_path,
            problem,
        ))
    } else {
        Ok(())
    }
}

/// Returns the path that a source named `name` is copied or moved to.
pub(crate) fn target_of(destination: &PathData, name: &str) -> PathData {
    // The root has no name.
    if destination.is_dir() && !name.is_empty() {
        destination.child(name)
    } else {
        destination.clone()
    }
}

/// Runs `-mv`.
pub(crate) async fn mv(shell: &Shell) -> Result<(), Failure> {
    let (last, sources) = shell.args.split_last();
    let destination = shell.expand_one(last).await?;
    let sources = shell.expand_all(sources).await;
    check_destination(&destination, sources.len(), false).await?;
    for source in sources {
        if shell.should_stop() {
            break;
        }
        shell.report_error(rename(&source, &destination).await);
    }
    Ok(())
}

async fn rename(source: &PathData, destination: &PathData) -> Result<(), Failure> {
    source.require()?;
    let target = target_of(destination, source.name());
    check_not_into_itself(source, &target)?;
    if source.fs == target.fs && source.path == target.path {
        return Err(Failure::exists(&target.display_path));
    }
    source.rename(&target).await
}

/// Runs `-touchz`.
pub(crate) async fn touchz(shell: &Shell) -> Result<(), Failure> {
    for path in shell.expand_all(&shell.args.args).await {
        if shell.should_stop() {
            break;
        }
        let outcome = match &path.status {
            Some(status) if status.is_dir => Err(Failure::is_directory(&path.display_path)),
            Some(status) if status.length > 0 => {
                Err(Failure::path(&path.display_path, "Not a zero-length file"))
            }
            // Only update the timestamp. FsShell recreates the file, but that would destroy
            // anything another client has written in the meantime.
            Some(_) => path.set_times(Some(humanize::now_ms()), None).await,
            None => create_empty_file(shell, &path).await,
        };
        shell.report_error(outcome);
    }
    Ok(())
}

async fn create_empty_file(shell: &Shell, path: &PathData) -> Result<(), Failure> {
    if path.represents_directory() {
        return Err(path.parent_missing());
    }
    let _unfinished = shell.interrupt.begin()?;
    match path.create_empty(false).await {
        Err(Failure::NotFound(_)) => Err(path.parent_missing()),
        outcome => outcome,
    }
}

/// Runs `-touch`.
pub(crate) async fn touch(shell: &Shell) -> Result<(), Failure> {
    let explicit_time = shell.args.value("t").map(timestamp).transpose()?;
    let (access, change) = (shell.args.has("a"), shell.args.has("m"));
    let (access, change) = (access || !change, change || !access);
    for path in shell.expand_all(&shell.args.args).await {
        if shell.should_stop() {
            break;
        }
        let outcome = async {
            let time = match (&path.status, explicit_time) {
                (None, _) if shell.args.has("c") => return check_parent(&path).await,
                (None, explicit_time) => {
                    create_empty_file(shell, &path).await?;
                    // A new file already has the current time.
                    match explicit_time {
                        Some(time) => time,
                        None => return Ok(()),
                    }
                }
                (Some(_), explicit_time) => explicit_time.unwrap_or_else(humanize::now_ms),
            };
            let (modified, accessed) = (change.then_some(time), access.then_some(time));
            path.set_times(modified, accessed).await
        };
        shell.report_error(outcome.await);
    }
    Ok(())
}

/// Parses `yyyyMMdd:HHmmss` in local time into milliseconds since the Unix epoch.
fn timestamp(text: &str) -> Result<u64, Failure> {
    NaiveDateTime::parse_from_str(text, "%Y%m%d:%H%M%S")
        .ok()
        .and_then(|time| Local.from_local_datetime(&time).earliest())
        .and_then(|time| u64::try_from(time.timestamp_millis()).ok())
        .ok_or_else(|| {
            Failure::Usage(format!(
                "Unable to parse the specified timestamp {text}. The expected format is yyyyMMdd:HHmmss"
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_use_hadoop_format() {
        let ms = timestamp("20261121:000405").unwrap();
        assert_eq!(humanize::listing_time(ms), "2026-11-21 00:04");
        assert!(timestamp("2026-11-21").is_err());
    }
}
