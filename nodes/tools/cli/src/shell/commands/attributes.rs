//! `-chmod`, `-chown`, `-chgrp` and `-setrep`, which change the attributes of files and
//! directories.

use super::change::change;
use super::mode::Mode;
use crate::common::operator::Operator;
use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::PathData;
use crate::shell::fs::system::Connection;
use hadal_proto::admin::DatanodeState;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks of a file's replicas.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of checks between progress messages.
const CHECKS_PER_MESSAGE: u32 = 40;

/// Checks that there is exactly one path. Some FsShell commands end the message with a period and
/// others do not, so the caller supplies the `punctuation`.
pub(super) fn check_single_path(arguments: &[String], punctuation: &str) -> Result<(), Failure> {
    match arguments {
        [] => Err(Failure::Usage(format!("<path> is missing{punctuation}"))),
        [_] => Ok(()),
        _ => Err(Failure::Usage(format!("Too many arguments{punctuation}"))),
    }
}

/// Runs `-chmod`.
pub(crate) async fn chmod(shell: &Shell) -> Result<(), Failure> {
    let (text, arguments) = shell.args.split_first();
    let mode = &Mode::parse(text).map_err(Failure::Usage)?;
    let recursive = shell.args.has("R");
    change(shell, arguments, recursive, |path| async move {
        let status = path.require()?;
        let bits = mode.apply(status.permission, status.is_dir);
        if bits != status.permission {
            let done = path.set_permission(bits).await;
            done.map_err(|it| {
                it.context(&format!("changing permissions of '{}'", path.display_path))
            })?;
        }
        Ok(None)
    })
    .await;
    Ok(())
}

/// Runs `-chown`.
pub(crate) async fn chown(shell: &Shell) -> Result<(), Failure> {
    let (text, arguments) = shell.args.split_first();
    let (owner, group) = parse_owner(text)?;
    set_owner(shell, arguments, owner, group).await;
    Ok(())
}

/// Runs `-chgrp`.
pub(crate) async fn chgrp(shell: &Shell) -> Result<(), Failure> {
    let (text, arguments) = shell.args.split_first();
    if text.is_empty() || !is_valid_account_name(text) {
        return Err(Failure::Usage(format!(
            "'{text}' does not match expected pattern for group"
        )));
    }
    set_owner(shell, arguments, None, Some(text)).await;
    Ok(())
}

async fn set_owner(shell: &Shell, arguments: &[String], owner: Option<&str>, group: Option<&str>) {
    let recursive = shell.args.has("R");
    change(shell, arguments, recursive, |path| async move {
        let status = path.require()?;
        let owner = owner.filter(|owner| *owner != status.owner);
        let group = group.filter(|group| *group != status.group);
        if owner.is_some() || group.is_some() {
            let done = path.set_owner(owner, group).await;
            done.map_err(|it| {
                it.context(&format!("changing ownership of '{}'", path.display_path))
            })?;
        }
        Ok(None)
    })
    .await;
}

/// Parses `[OWNER][:[GROUP]]`.
fn parse_owner(text: &str) -> Result<(Option<&str>, Option<&str>), Failure> {
    let (owner, group) = text.split_once(':').unwrap_or((text, ""));
    if !is_valid_account_name(owner) || !is_valid_account_name(group) {
        return Err(Failure::Usage(format!(
            "'{text}' does not match expected pattern for [owner][:group]."
        )));
    }
    if owner.is_empty() && group.is_empty() {
        return Err(Failure::Usage(format!(
            "'{text}' does not specify owner or group."
        )));
    }
    let is_given = |name: &'_ str| !name.is_empty();
    Ok((
        Some(owner).filter(|name| is_given(name)),
        Some(group).filter(|name| is_given(name)),
    ))
}

/// Returns whether Hadoop accepts `name` as a user or group name.
fn is_valid_account_name(name: &str) -> bool {
    name.chars()
        .all(|c| c.is_ascii_alphanumeric() || "-+_./@".contains(c))
}

/// Runs `-setrep`.
pub(crate) async fn setrep(shell: &Shell) -> Result<(), Failure> {
    let (text, arguments) = shell.args.split_first();
    let replication: i16 =
        shell.number(text, "Illegal replication, a positive integer expected")?;
    if replication < 1 {
        return Err(Failure::Usage("replication must be >= 1".into()));
    }
    let replication = replication.unsigned_abs();
    let should_wait = shell.args.has("w");
    let pending_files = &Mutex::new(Vec::new());
    // Always recurse into directories, with or without -R.
    change(shell, arguments, true, |path| async move {
        if path.is_dir() {
            return Ok(None);
        }
        if path
            .status
            .as_ref()
            .is_some_and(|it| it.ec_policy.is_some())
        {
            return Ok(Some(format!(
                "Did not set replication for: {}, because it's an erasure coded file.",
                path.display_path
            )));
        }
        let done = match path.fs.client() {
            Some(client) => client
                .dfs
                .core()
                .set_replication(&path.path, replication)
                .await
                .at(&path.display_path)?,
            // A local file always has exactly one replica.
            None => replication == 1,
        };
        if !done {
            return Err(Failure::Message(format!(
                "Could not set replication for: {}",
                path.display_path
            )));
        }
        let line = format!("Replication {replication} set: {}", path.display_path);
        if should_wait {
            let mut pending_files = pending_files.lock();
            pending_files.push(path);
        }
        Ok(Some(line))
    })
    .await;
    let pending_files = std::mem::take(&mut *pending_files.lock());
    for file in pending_files {
        if shell.should_stop() {
            break;
        }
        shell.report_error(wait_for_replicas(shell, &file, replication).await);
    }
    Ok(())
}

async fn wait_for_replicas(
    shell: &Shell,
    file: &PathData,
    replication: u16,
) -> Result<(), Failure> {
    let print_progress = |text: &str| {
        shell.console.text(text);
        shell.console.flush();
    };
    print_progress(&format!("Waiting for {} ...", file.display_path));
    let Some(client) = file.fs.client() else {
        print_progress(" done\n");
        return Ok(());
    };
    let target = usize::from(replication);
    let mut checks = 0;
    loop {
        let located = client.dfs.core().locations(&file.path, 0, u64::MAX).await;
        let located = located.at(&file.display_path)?;
        // The replication factor applies to a converted block only after it is converted back.
        let replicated = located.blocks.iter().filter(|block| block.group.is_none());
        let replicas = replicated.map(|block| block.locations.len());
        if replicas.clone().all(|replicas| replicas == target) {
            print_progress(" done\n");
            return Ok(());
        }
        if checks % CHECKS_PER_MESSAGE == 0 {
            let min_replicas = replicas.min().unwrap_or_default();
            if let Some(nodes) = usable_datanode_count(shell, client).await
                && nodes < target
            {
                print_progress("\n");
                return Err(Failure::Message(format!(
                    "`{}': {target} replicas were requested, but the cluster has only {nodes} DataNodes; not waiting. The remaining replicas will be created when DataNodes are added",
                    file.display_path
                )));
            }
            if checks > 0 {
                print_progress(&format!(" {min_replicas} of {target} ..."));
            }
        }
        checks += 1;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the number of DataNodes that can hold blocks, including those that are temporarily down.
/// Returns `None` if the user is not an operator and cannot list them.
async fn usable_datanode_count(shell: &Shell, client: &Connection) -> Option<usize> {
    let operator = Operator {
        dfs: client.dfs.core().clone(),
        config: client.config.clone(),
        user: client.dfs.user().into(),
        console: Arc::clone(&shell.console),
    };
    let (_, nodes) = operator.datanodes().await.ok()?;
    let excluded_states = [
        DatanodeState::Decommissioning,
        DatanodeState::Decommissioned,
    ];
    let usable_nodes = nodes
        .iter()
        .filter(|node| !excluded_states.contains(&node.state));
    Some(usable_nodes.count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_owner_and_group() {
        assert_eq!(parse_owner("a").unwrap(), (Some("a"), None));
        assert_eq!(parse_owner("a:b").unwrap(), (Some("a"), Some("b")));
        assert_eq!(parse_owner(":b").unwrap(), (None, Some("b")));
        assert_eq!(parse_owner("a:").unwrap(), (Some("a"), None));
        for bad in ["", ":", "a b", "a:b:c", "a!"] {
            assert!(parse_owner(bad).is_err(), "{bad}");
        }
    }
}
