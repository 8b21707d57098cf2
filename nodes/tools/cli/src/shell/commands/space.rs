//! `-du` and `-df`, which report sizes.

use crate::common::humanize::{self, Table};
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use crate::shell::overlap::ordered;
use futures_util::{Stream, StreamExt};
use hadal_client_core::ContentSummary;
use serde_json::json;

/// Runs `-du`.
pub(crate) async fn du(shell: &Shell) -> Result<(), Failure> {
    let (totals_only, human) = (shell.args.has("s"), shell.args.has("h"));
    let mut targets = Vec::new();
    let roots = shell.existing(&shell.paths_or(".")).await;
    let mut listings = ordered(roots, |path| async move {
        match totals_only || !path.is_dir() {
            true => (vec![path], Vec::new()),
            false => path.split_listing(path.list().await),
        }
    });
    while let Some((paths, failures)) = listings.next().await {
        shell.print_errors(&failures);
        targets.extend(paths);
    }
    let mut table = Table::new(&[false, false, false]);
    if shell.args.has("v") && !targets.is_empty() && !shell.console.json {
        table.row(
            [
                "SIZE",
                "DISK_SPACE_CONSUMED_WITH_ALL_REPLICAS",
                "FULL_PATH_NAME",
            ]
            .map(str::to_owned),
        );
    }
    let figures = if shell.args.has("x") {
        Figures::WithoutSnapshots
    } else {
        Figures::All
    };
    let mut results = summaries(targets, figures);
    while let Some((path, outcome)) = results.next().await {
        match outcome {
            Ok(summary) if shell.console.json => shell.row(json!({
                "path": path.path,
                "length": summary.length,
                "space_consumed": summary.space_consumed,
            })),
            Ok(summary) => table.row([
                humanize::size(summary.length, human),
                humanize::size(summary.space_consumed, human),
                path.display_path,
            ]),
            Err(failure) => shell.print_error(&failure),
        }
    }
    for line in table.lines() {
        shell.line(line);
    }
    Ok(())
}

/// Selects the figures to fetch for a path.
#[derive(Clone, Copy)]
pub(super) enum Figures {
    All,
    /// Leaves what exists only in snapshots out of the totals.
    WithoutSnapshots,
    /// Only the quotas and the usage that counts toward them.
    QuotaUsage,
}

fn without_snapshots(mut summary: ContentSummary) -> ContentSummary {
    let retained = summary.in_snapshots;
    for (total, part) in [
        (&mut summary.directories, retained.directories),
        (&mut summary.files, retained.files),
        (&mut summary.length, retained.length),
        (&mut summary.space_consumed, retained.space_consumed),
    ] {
        *total = total.saturating_sub(part);
    }
    summary
}

/// Fetches the summaries of the given paths, preserving their order.
pub(super) fn summaries(
    paths: Vec<PathData>,
    figures: Figures,
) -> impl Stream<Item = (PathData, Result<ContentSummary, Failure>)> {
    let summary = move |path: PathData| async move {
        let outcome = match figures {
            Figures::All => path.summary().await,
            Figures::WithoutSnapshots => path.summary().await.map(without_snapshots),
            Figures::QuotaUsage => path.quota_usage().await,
        };
        (path, outcome)
    };
    ordered(paths, summary)
}

/// Runs `-df`.
pub(crate) async fn df(shell: &Shell) -> Result<(), Failure> {
    let human = shell.args.has("h");
    let mut rows = Vec::new();
    for path in shell.existing(&shell.paths_or("/")).await {
        let stats = match path.capacity().await {
            Ok(stats) => stats,
            Err(failure) => {
                shell.print_error(&failure);
                continue;
            }
        };
        let uri = if path.fs.is_local() {
            "file:///"
        } else {
            path.fs.prefix()
        };
        if shell.console.json {
            shell.row(json!({
                "filesystem": uri,
                "capacity": stats.total,
                "used": stats.used,
                "remaining": stats.available,
            }));
            continue;
        }
        let used = match stats.total {
            0 => 0.0,
            capacity => stats.used as f64 * 100.0 / capacity as f64,
        };
        rows.push([
            uri.to_owned(),
            humanize::size(stats.total, human),
            humanize::size(stats.used, human),
            humanize::size(stats.available, human),
            format!("{used:.0}%"),
        ]);
    }
    if !rows.is_empty() {
        let mut table = Table::new(&[false, true, true, true, true]);
        table.row(["Filesystem", "Size", "Used", "Available", "Use%"].map(str::to_owned));
        for row in rows {
            table.row(row);
        }
        for line in table.lines() {
            shell.line(line);
        }
    }
    Ok(())
}
