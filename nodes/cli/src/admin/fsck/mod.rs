//! `hadal fsck`: checks the health of the files under a path, with the same output as HDFS.

mod args;
mod block;
mod check;
mod group;
mod policies;
mod remains;
mod report;

pub(crate) use args::FsckArgs;

use crate::common::console::{Console, printable};
use crate::common::exit::USAGE;
use crate::common::global::Global;
use crate::common::humanize::{now_ms, report_time};
use crate::common::operator::{self, Operator};
use crate::common::paths::join;
use crate::common::unsupported;
use anyhow::{Result, anyhow, ensure};
use check::{ClusterState, FileCheck, Tally};
use futures_util::{StreamExt, stream};
use hadal_client_core::{FaultClass, FileStatus, inode_path, is_snapshot_path};
use hadal_proto::admin::{
    self as operators, DatanodeState, DatanodeStatus, STALE_METADATA, SafeModeAction,
};
use hadal_proto::client::{Request, Response};
use hadal_proto::snapshot::SNAPSHOT_DIR;
use indicatif::ProgressBar;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Number of files to check concurrently.
const CONCURRENT_CHECKS: usize = 32;

/// Runs the command.
pub(crate) fn run(global: &Global, console: Arc<Console>, args: FsckArgs) -> Result<i32> {
    let missing = &args.missing;
    for (is_set, flag) in [
        (missing.maintenance, "-maintenance"),
        (missing.replica_details, "-replicaDetails"),
        (missing.upgradedomains, "-upgradedomains"),
    ] {
        if is_set {
            return Ok(unsupported::missing(&console, &format!("fsck {flag}")));
        }
    }
    for (is_set, warning) in [
        (
            args.replicate,
            "-replicate has no effect: the NameNode spreads replicas across racks automatically",
        ),
        (
            args.showprogress,
            "The fsck switch -showprogress is deprecated and no longer has any effect. Progress is now shown by default.",
        ),
    ] {
        if is_set {
            console.remark(warning);
        }
    }
    let path_arg = args.path.as_deref();
    operator::run_on(global, console, path_arg, async |operator| {
        let path = operator.path(args.path.as_deref().unwrap_or("/"))?;
        let code = if !args.block_ids.is_empty() {
            let (_, nodes) = operator.datanodes().await?;
            block::run(&operator, &args.block_ids, &cluster_state(&nodes)).await?
        } else if args.list_corruptfileblocks {
            list_corrupt(&operator, &args, &path).await?
        } else {
            check_all(&operator, &args, &path).await?
        };
        Ok(check_safe_mode(&operator, code).await)
    })
}

/// Warns if the NameNode is in safe mode, and returns the final exit code. If the NameNode's
/// metadata is stale, the check fails even when every known file is healthy, because files created
/// more recently are missing from the namespace.
async fn check_safe_mode(operator: &Operator, code: i32) -> i32 {
    let action = SafeModeAction::Get;
    let request = operators::Request::SafeMode { action };
    // Only operators may query safe mode, so ignore errors.
    let response = operator.ask_active(&request).await;
    let Ok(operators::Response::SafeMode { on: true, message }) = response else {
        return code;
    };
    let warning = format!("fsck: the NameNode is in safe mode. {message}");
    if !message.contains(STALE_METADATA) {
        operator.console.remark(warning);
        return code;
    }
    operator.console.error(warning);
    if code == 0 { 1 } else { code }
}

/// Finds corrupt files by walking the tree, because the NameNode's list names at most one path per
/// file, however many snapshots contain it.
async fn find_corrupt_in_snapshots(operator: &Operator, path: &str) -> Result<Vec<String>> {
    let Some(root) = operator.dfs.try_file_status(path).await? else {
        return Ok(Vec::new());
    };
    let mut checker = Checker {
        operator,
        args: &FsckArgs {
            include_snapshots: true,
            list_corruptfileblocks: true,
            ..FsckArgs::default()
        },
        cluster: &ClusterState::default(),
        tally: &mut Tally::default(),
        problems: &mut Vec::new(),
        corrupt_paths: Vec::new(),
        spinner: &ProgressBar::hidden(),
        failed: false,
    };
    checker.walk(path, root).await?;
    Ok(checker.corrupt_paths)
}

async fn list_corrupt(operator: &Operator, args: &FsckArgs, path: &str) -> Result<i32> {
    let mut found: Vec<String> = Vec::new();
    let mut cookie = 0;
    loop {
        let request = Request::ListCorruptFileBlocks {
            path: path.to_owned(),
            cookie,
        };
        let (paths, next) = match operator.dfs.call(request).await? {
            Response::CorruptFiles { paths, cookie } => (paths, cookie),
            other => return Err(anyhow!("unexpected response {}", other.name())),
        };
        found.extend(paths);
        // Do not stop at an empty page. A page can be empty because all of its files were outside
        // `path`.
        if next == cookie {
            break;
        }
        cookie = next;
    }
    if args.include_snapshots {
        found.extend(find_corrupt_in_snapshots(operator, path).await?);
    }
    found.sort();
    found.dedup();
    let console = &operator.console;
    if console.json {
        console.json(&json!({ "path": path, "corrupt_files": found }));
    } else if found.is_empty() {
        console.line(format!(
            "The filesystem under path '{path}' has no CORRUPT files"
        ));
    } else {
        console.line(format!(
            "The list of corrupt files under path '{path}' are:"
        ));
        for file in &found {
            console.entry(file);
        }
        console.line(format!(
            "The filesystem under path '{path}' has {} CORRUPT files",
            found.len()
        ));
    }
    Ok(i32::from(!found.is_empty()))
}

async fn check_all(operator: &Operator, args: &FsckArgs, path: &str) -> Result<i32> {
    let console = &operator.console;
    let started = Instant::now();
    let Some(root) = operator.dfs.try_file_status(path).await? else {
        if console.json {
            console.json(&json!({ "path": path, "status": "NONEXISTENT" }));
        } else {
            console.line(format!("\nPath '{path}' does not exist"));
        }
        return Ok(1);
    };
    if !console.json {
        console.line(format!(
            "FSCK started for path {path} at {}",
            report_time(now_ms())
        ));
    }
    let mut tally = Tally {
        default_replication: operator.dfs.server_defaults().await?.replication,
        ..Tally::default()
    };
    // Only operators may list all DataNodes. For other users, the tally includes only the nodes
    // that hold a replica.
    let mut cluster = ClusterState::default();
    if let Ok((_, nodes)) = operator.datanodes().await {
        let live = nodes.iter().filter(|node| node.state.is_alive());
        for node in live {
            tally.datanodes.insert(node.name.clone());
            tally.racks.insert(node.rack.clone());
        }
        cluster = cluster_state(&nodes);
    }
    let spinner = if console.shows_progress() {
        let spinner = ProgressBar::new_spinner();
        spinner.enable_steady_tick(Duration::from_millis(100));
        spinner
    } else {
        ProgressBar::hidden()
    };
    let mut problems = Vec::new();
    let mut run = Checker {
        operator,
        args,
        cluster: &cluster,
        tally: &mut tally,
        problems: &mut problems,
        corrupt_paths: Vec::new(),
        spinner: &spinner,
        failed: false,
    };
    run.walk(path, root).await?;
    let failed = run.failed;
    spinner.finish_and_clear();
    let healthy = tally.is_healthy();
    let verdict = if healthy { "HEALTHY" } else { "CORRUPT" };
    if console.json {
        let mut summary = report::summary_json(&tally);
        summary["path"] = json!(path);
        summary["status"] = json!(verdict);
        summary["files"] = json!(problems);
        summary["failed"] = json!(failed);
        if args.storagepolicies {
            summary["misplaced_blocks"] = json!(tally.policies.misplaced());
        }
        console.json(&summary);
    } else {
        for line in report::summary(&tally) {
            console.line(line);
        }
        if args.storagepolicies {
            console.line(tally.policies.report());
        }
        console.line(format!(
            "FSCK ended at {} in {} milliseconds\n\n\nThe filesystem under path '{path}' is {verdict}",
            report_time(now_ms()),
            started.elapsed().as_millis()
        ));
    }
    if failed {
        console.error(format!("Fsck on path '{path}' FAILED"));
        return Ok(USAGE);
    }
    Ok(i32::from(!healthy))
}

fn cluster_state(nodes: &[DatanodeStatus]) -> ClusterState {
    let in_state = |wanted: DatanodeState| {
        let found = nodes.iter().filter(|node| node.state == wanted);
        found.map(|node| node.name.clone()).collect()
    };
    let live = nodes.iter().filter(|node| node.state.is_alive());
    ClusterState {
        racks: live.map(|node| node.rack.clone()).collect(),
        decommissioned: in_state(DatanodeState::Decommissioned),
        decommissioning: in_state(DatanodeState::Decommissioning),
    }
}

/// Applies `-move` and `-delete` to a file that has lost blocks. If both are given, the file is
/// deleted only after all of its readable data has been copied.
async fn handle_corrupt_file(
    operator: &Operator,
    args: &FsckArgs,
    file: &FileCheck,
    status: &FileStatus,
) -> Result<()> {
    let console = &operator.console;
    // Both actions address the file by inode, which would select the live file instead.
    let has_action = args.move_corrupt || args.delete;
    ensure!(
        !(has_action && is_snapshot_path(&file.path)),
        "a file in a snapshot cannot be moved or deleted; it remains for as long as the snapshot does"
    );
    if args.move_corrupt {
        let remains = remains::save(&operator.dfs, file, status).await?;
        let (directory, files) = (remains.directory, remains.files);
        console.remark(format!(
            "{}: saved the readable data to {directory} in {files} file(s)",
            file.path
        ));
    }
    if args.delete {
        let file_by_inode = inode_path(status.inode);
        operator.dfs.delete(&file_by_inode, false).await?;
        console.remark(format!("{}: deleted", file.path));
    }
    Ok(())
}

struct Checker<'a> {
    operator: &'a Operator,
    args: &'a FsckArgs,
    cluster: &'a ClusterState,
    tally: &'a mut Tally,
    /// The files to include in JSON output: those with problems, or all of them with `-files`.
    problems: &'a mut Vec<serde_json::Value>,
    /// The files with lost blocks. Collected only for `-list-corruptfileblocks`.
    corrupt_paths: Vec<String>,
    spinner: &'a ProgressBar,
    /// Whether moving or deleting a corrupt file failed.
    failed: bool,
}

impl Checker<'_> {
    async fn walk(&mut self, path: &str, root: FileStatus) -> Result<()> {
        if !root.is_dir {
            return self.files(vec![(path.to_owned(), root)]).await;
        }
        let mut pending_dirs = vec![(path.to_owned(), root.is_snapshottable)];
        while let Some((directory, is_snapshottable)) = pending_dirs.pop() {
            self.tally.directories += 1;
            self.spinner.set_message(printable(&directory).into_owned());
            let entries = match self.operator.dfs.list(&directory).await {
                // The directory was removed after its parent was listed.
                Err(error) if error.class() == Some(FaultClass::NotFound) => continue,
                entries => entries?,
            };
            if self.args.files && !self.operator.console.json {
                self.operator.console.entry(&format!("{directory} <dir>"));
            }
            let (directories, files): (Vec<_>, Vec<_>) = entries
                .into_iter()
                .map(|entry| (join(&directory, &entry.name), entry))
                .partition(|(_, entry)| entry.is_dir);
            let directories = directories.into_iter().rev();
            pending_dirs.extend(directories.map(|(path, entry)| (path, entry.is_snapshottable)));
            if self.args.include_snapshots && is_snapshottable && !is_snapshot_path(&directory) {
                pending_dirs.push((join(&directory, SNAPSHOT_DIR), false));
            }
            self.files(files).await?;
        }
        Ok(())
    }

    async fn files(&mut self, files: Vec<(String, FileStatus)>) -> Result<()> {
        let dfs = &self.operator.dfs;
        let mut results = stream::iter(files)
            .map(async |(path, status)| {
                let located = dfs.locations(&path, 0, u64::MAX).await;
                (path, status, located)
            })
            .buffered(CONCURRENT_CHECKS);
        let mut lost = Vec::new();
        while let Some((path, status, located)) = results.next().await {
            let located = match located {
                Err(error) if error.class() == Some(FaultClass::NotFound) => continue,
                located => located?,
            };
            self.spinner.inc(1);
            if located.under_construction && !self.args.openforwrite {
                self.tally.add_open(&located);
                continue;
            }
            let file = FileCheck::new(path, &status, located, self.cluster);
            if self.args.list_corruptfileblocks {
                if file.has_lost_blocks() {
                    self.corrupt_paths.push(file.path);
                }
                continue;
            }
            self.tally.add(&file);
            let console = &self.operator.console;
            if console.json {
                if self.args.files || !file.has_no_problems() {
                    self.problems
                        .push(report::file_json(&file, self.args.blocks));
                }
            } else {
                for line in report::file(&file, self.args) {
                    console.entry(&line);
                }
            }
            if file.has_lost_blocks() && !file.open {
                lost.push((file, status));
            }
        }
        drop(results);
        for (file, status) in lost {
            if let Err(error) = handle_corrupt_file(self.operator, self.args, &file, &status).await
            {
                let console = &self.operator.console;
                console.error(format!(
                    "fsck: {}: {}",
                    file.path,
                    crate::common::exit::error_report(&error)
                ));
                self.failed = true;
            }
        }
        Ok(())
    }
}
