//! `-du`, `-df` and `-count`, which report sizes and counts.

use crate::common::humanize::{self, Table};
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use futures_util::{Stream, StreamExt, stream};
use hadal_client::ContentSummary;
use serde_json::json;

/// Maximum number of concurrent summary requests.
const MAX_CONCURRENT_SUMMARIES: usize = 16;

/// Runs `-du`.
pub(crate) async fn du(shell: &Shell) -> Result<(), Failure> {
    let (totals_only, human) = (shell.args.has("s"), shell.args.has("h"));
    let mut targets = Vec::new();
    for path in shell.existing(&shell.paths_or(".")).await {
        if totals_only || !path.is_dir() {
            targets.push(path);
            continue;
        }
        match shell.children(&path).await {
            Ok(children) => targets.extend(children),
            Err(failure) => shell.print_error(&failure),
        }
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
    let mut results = summaries(targets);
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

/// Fetches the summaries of the given paths, preserving their order.
fn summaries(
    paths: Vec<PathData>,
) -> impl Stream<Item = (PathData, Result<ContentSummary, Failure>)> {
    let summary = move |path: PathData| async move {
        let outcome = path.summary().await;
        (path, outcome)
    };
    stream::iter(paths)
        .map(summary)
        .buffered(MAX_CONCURRENT_SUMMARIES)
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
                "capacity": stats.capacity,
                "used": stats.used,
                "remaining": stats.remaining,
            }));
            continue;
        }
        let used = match stats.capacity {
            0 => 0.0,
            capacity => stats.used as f64 * 100.0 / capacity as f64,
        };
        rows.push([
            uri.to_owned(),
            humanize::size(stats.capacity, human),
            humanize::size(stats.used, human),
            humanize::size(stats.remaining, human),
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

/// Runs `-count`.
pub(crate) async fn count(shell: &Shell) -> Result<(), Failure> {
    shell.reject_options(&["e", "s", "t"])?;
    let columns = Columns {
        quota: shell.args.has("q") || shell.args.has("u"),
        counts: !shell.args.has("u"),
        human: shell.args.has("h"),
    };
    if columns.quota && shell.args.has("x") && !shell.console.json {
        shell.line("q or u option is given, the -x option is ignored.");
    }
    if shell.args.has("v") && !shell.console.json {
        shell.line(columns.header());
    }
    let mut results = summaries(shell.existing(&shell.args.args).await);
    while let Some((path, outcome)) = results.next().await {
        match outcome {
            Ok(summary) if shell.console.json => shell.row(json!({
                "path": path.path,
                "directories": summary.directories,
                "files": summary.files,
                "length": summary.length,
                "space_consumed": summary.space_consumed,
                "quota": summary.quota,
                "space_quota": summary.space_quota,
            })),
            Ok(summary) => shell.line(columns.line(&summary, &path.display_path)),
            Err(failure) => shell.print_error(&failure),
        }
    }
    Ok(())
}

/// The columns that `-count` prints.
struct Columns {
    quota: bool,
    counts: bool,
    human: bool,
}

impl Columns {
    fn header(&self) -> String {
        let mut text = String::new();
        if self.quota {
            text += &format!(
                "{:>12} {:>15} {:>15} {:>15} ",
                "QUOTA", "REM_QUOTA", "SPACE_QUOTA", "REM_SPACE_QUOTA"
            );
        }
        if self.counts {
            text += &format!(
                "{:>12} {:>12} {:>18} ",
                "DIR_COUNT", "FILE_COUNT", "CONTENT_SIZE"
            );
        }
        text + "PATHNAME"
    }

    fn line(&self, summary: &ContentSummary, path: &str) -> String {
        let mut text = String::new();
        let size = |bytes| humanize::size(bytes, self.human);
        if self.quota {
            // A quota can be set below the current usage, in which case the remainder is negative.
            let quota_cells = |quota: Option<u64>, used: u64| match quota {
                None => ("none".to_owned(), "inf".to_owned()),
                Some(quota) if used > quota => (size(quota), format!("-{}", size(used - quota))),
                Some(quota) => (size(quota), size(quota - used)),
            };
            let (quota, quota_remaining) =
                quota_cells(summary.quota, summary.directories + summary.files);
            let (space, space_remaining) = quota_cells(summary.space_quota, summary.space_consumed);
            text +=
                &format!("{quota:>12} {quota_remaining:>15} {space:>15} {space_remaining:>15} ");
        }
        if self.counts {
            text += &format!(
                "{:>12} {:>12} {:>18} ",
                size(summary.directories),
                size(summary.files),
                size(summary.length)
            );
        }
        text + path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_columns_match_hdfs() {
        let mut summary = ContentSummary {
            directories: 2,
            files: 3,
            length: 1536,
            space_consumed: 4608,
            quota: None,
            space_quota: None,
            in_snapshots: Default::default(),
            types: Vec::new(),
        };
        let mut columns = Columns {
            quota: false,
            counts: true,
            human: false,
        };
        assert_eq!(
            columns.line(&summary, "/a"),
            "           2            3               1536 /a"
        );
        columns.quota = true;
        assert_eq!(
            columns.line(&summary, "/a"),
            "        none             inf            none             inf            2            3               1536 /a"
        );
        assert_eq!(
            columns.header(),
            "       QUOTA       REM_QUOTA     SPACE_QUOTA REM_SPACE_QUOTA    DIR_COUNT   FILE_COUNT       CONTENT_SIZE PATHNAME"
        );
        summary.quota = Some(4);
        columns.counts = false;
        assert_eq!(
            columns.line(&summary, "/a"),
            "           4              -1            none             inf /a"
        );
    }
}
