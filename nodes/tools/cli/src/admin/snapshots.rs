//! `hadal snapshotDiff`, `lsSnapshottableDir` and `lsSnapshot`, with the same output as HDFS.

use crate::common::console::Console;
use crate::common::exit::{FAILED, error_report};
use crate::common::global::Global;
use crate::common::humanize::{self, Table};
use crate::common::operator::{self, Operator, name_unsupported};
use crate::common::paths::join;
use anyhow::Result;
use clap::Subcommand;
use hadal_client_core::{DiffEntry, FileStatus};
use hadal_proto::snapshot::{SNAPSHOT_DIR, SNAPSHOTS_MAX};
use serde_json::{Value, json};
use std::sync::Arc;

/// The names of the commands in [`SnapshotTool`].
pub(crate) const TOOLS: [&str; 3] = [DIFF, LIST_DIRECTORIES, LIST_SNAPSHOTS];
const DIFF: &str = "snapshotDiff";
const LIST_DIRECTORIES: &str = "lsSnapshottableDir";
const LIST_SNAPSHOTS: &str = "lsSnapshot";

#[derive(Subcommand, Debug)]
pub(crate) enum SnapshotTool {
    /// Show what changed between two snapshots of a directory
    #[command(name = "snapshotDiff")]
    Diff {
        /// A snapshottable directory, or a directory under one
        dir: String,
        /// Name of the snapshot to start from, or . for the current state
        from: String,
        /// Name of the snapshot to compare it with, or . for the current state
        to: String,
    },
    /// List your directories that allow snapshots, or all of them if you are a superuser
    #[command(name = "lsSnapshottableDir")]
    ListDirectories,
    /// List the snapshots of a directory
    #[command(name = "lsSnapshot")]
    ListSnapshots {
        /// A snapshottable directory
        dir: String,
    },
}

/// Runs one of the tools.
pub(crate) fn run(global: &Global, console: Arc<Console>, tool: &SnapshotTool) -> Result<i32> {
    let (name, path) = match tool {
        SnapshotTool::Diff { dir, .. } => (DIFF, Some(dir.as_str())),
        SnapshotTool::ListDirectories => (LIST_DIRECTORIES, None),
        SnapshotTool::ListSnapshots { dir } => (LIST_SNAPSHOTS, Some(dir.as_str())),
    };
    operator::run_on(global, console, path, async |operator| {
        let outcome = match tool {
            SnapshotTool::Diff { dir, from, to } => diff(&operator, dir, from, to).await,
            SnapshotTool::ListDirectories => list_directories(&operator).await,
            SnapshotTool::ListSnapshots { dir } => list_snapshots(&operator, dir).await,
        };
        let Err(error) = outcome else { return Ok(0) };
        let message = error_report(&name_unsupported(error));
        operator.console.error(format!("{name}: {message}"));
        Ok(FAILED)
    })
}

/// Returns the snapshot that an argument names, or `None` for the current state.
fn snapshot_name(argument: &str) -> Option<&str> {
    let name = match argument.trim_start_matches('/').split_once('/') {
        Some((SNAPSHOT_DIR, name)) => name,
        _ => argument,
    };
    (!matches!(name, "" | ".")).then_some(name)
}

async fn diff(operator: &Operator, dir: &str, from: &str, to: &str) -> Result<()> {
    let (console, path) = (&operator.console, operator.path(dir)?);
    let (from, to) = (snapshot_name(from), snapshot_name(to));
    let entries = operator.dfs.snapshot_diff(&path, from, to).await?;
    if console.json {
        let row = |DiffEntry { change, path, .. }: &DiffEntry| json!({ "change": change.symbol(), "path": path, "target": change.target() });
        console.json(&Value::Array(entries.iter().map(row).collect()));
        return Ok(());
    }
    let [from, to] = [from, to].map(|name| match name {
        Some(name) => format!("snapshot {name}"),
        None => "current directory".to_owned(),
    });
    console.entry(&format!(
        "Difference between {from} and {to} under directory {path}:"
    ));
    for DiffEntry { change, path, .. } in &entries {
        let symbol = change.symbol();
        console.entry(&match change.target() {
            Some(target) => format!("{symbol}\t./{path} -> ./{target}"),
            None if path.is_empty() => format!("{symbol}\t."),
            None => format!("{symbol}\t./{path}"),
        });
    }
    console.line("");
    Ok(())
}

async fn list_directories(operator: &Operator) -> Result<()> {
    let directories = operator.dfs.list_snapshottable_directories().await?;
    let rows = directories.into_iter().map(|directory| Row {
        path: directory.path,
        status: directory.status,
        number: directory.snapshots,
    });
    let limit = SNAPSHOTS_MAX.to_string();
    print_listing(&operator.console, rows, "snapshots", &limit);
    Ok(())
}

async fn list_snapshots(operator: &Operator, dir: &str) -> Result<()> {
    let path = operator.path(dir)?;
    let snapshots = operator.dfs.list_snapshots(&path).await?;
    let parent = join(&path, SNAPSHOT_DIR);
    let rows = snapshots.into_iter().map(|snapshot| Row {
        path: join(&parent, &snapshot.status.name),
        status: snapshot.status,
        number: snapshot.id,
    });
    print_listing(&operator.console, rows, "id", "ACTIVE");
    Ok(())
}

/// One line of either listing.
struct Row {
    path: String,
    status: FileStatus,
    /// A snapshot's ID, or a directory's number of snapshots.
    number: u32,
}

/// Prints a listing. `number_key` is the JSON key for [`Row::number`], and `constant` fills the
/// column that follows the number.
fn print_listing(
    console: &Console,
    rows: impl Iterator<Item = Row>,
    number_key: &str,
    constant: &str,
) {
    if console.json {
        let rows = rows.map(|row| {
            json!({
                "path": row.path,
                "owner": row.status.owner,
                "group": row.status.group,
                "modified_ms": row.status.modified_ms,
                number_key: row.number,
            })
        });
        console.json(&Value::Array(rows.collect()));
        return;
    }
    let mut table = Table::new(&[false, true, false, false, true, false, true, true, false]);
    for row in rows {
        table.row([
            format!("d{}", humanize::permission(row.status.permission)),
            row.status.replication.to_string(),
            row.status.owner,
            row.status.group,
            row.status.length.to_string(),
            humanize::listing_time(row.status.modified_ms),
            row.number.to_string(),
            constant.to_owned(),
            row.path,
        ]);
    }
    let lines = table.lines_separated_by(" ");
    // HDFS prints a blank line for an empty listing.
    if lines.is_empty() {
        console.line("");
    }
    for line in lines {
        console.entry(&line);
    }
}
