//! `-count`, which reports the contents and quotas of directory trees.

use super::ls::{REPLICATED, check_ec_option};
use super::space::{Figures, summaries};
use crate::common::humanize;
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use futures_util::StreamExt;
use hadal_client_core::{ContentSummary, TypeUsage};
use serde_json::{Value, json};

/// The storage types that HDFS shows by default. Those that Hadal lacks never have a quota, but
/// they keep their columns for the sake of scripts that parse the output.
const HDFS_TYPES: [&str; 5] = ["SSD", "DISK", "ARCHIVE", "PROVIDED", "NVDIMM"];

// The widths of each group of columns.
const QUOTA_WIDTHS: [usize; 2] = [12, 15];
const SPACE_WIDTHS: [usize; 2] = [15, 15];
const TYPE_WIDTHS: [usize; 2] = [14, 18];
const COUNT_WIDTHS: [usize; 3] = [12, 12, 18];
const POLICY_WIDTHS: [usize; 1] = [20];
const SNAPSHOT_WIDTHS: [usize; 4] = [18, 24, 24, 28];

/// Runs `-count`.
pub(crate) async fn run(shell: &Shell) -> Result<(), Failure> {
    let args = &shell.args;
    let shows_quotas = args.has("q") || args.has("u");
    let types = match args.value("t") {
        Some(list) if shows_quotas => parse_types(list)?,
        _ => Vec::new(),
    };
    let columns = Columns {
        quota: shows_quotas && types.is_empty(),
        counts: !args.has("u") && types.is_empty(),
        types,
        ec_policy: args.has("e"),
        snapshots: args.has("s"),
        human: args.has("h"),
    };
    if shows_quotas && args.has("x") && !shell.console.json {
        shell.line("q or u option is given, the -x option is ignored.");
    }
    if args.has("v") && !shell.console.json {
        shell.line(columns.header());
    }
    let figures = if args.has("x") && !shows_quotas {
        Figures::WithoutSnapshots
    } else if columns.counts || columns.ec_policy || columns.snapshots {
        Figures::All
    } else {
        Figures::QuotaUsage
    };
    let mut results = summaries(shell.existing(&args.args).await, figures);
    while let Some((path, outcome)) = results.next().await {
        match check_ec_option(shell, &path).and(outcome) {
            Ok(summary) if shell.console.json => shell.row(to_json(&summary, &path.path)),
            Ok(summary) => shell.line(columns.line(&summary, &path.display_path)),
            Err(failure) => shell.print_error(&failure),
        }
    }
    Ok(())
}

fn parse_types(list: &str) -> Result<Vec<&'static str>, Failure> {
    if list.is_empty() || list.eq_ignore_ascii_case("all") {
        return Ok(HDFS_TYPES.to_vec());
    }
    let parse = |name: &str| {
        let mut known = HDFS_TYPES.into_iter().chain(["RAM_DISK"]);
        let found = known.find(|it| it.eq_ignore_ascii_case(name));
        found.ok_or_else(|| Failure::Usage(format!("Unknown storage type {name}")))
    };
    list.split(',').map(parse).collect()
}

fn to_json(summary: &ContentSummary, path: &str) -> Value {
    let of_type = |usage: &TypeUsage| {
        let name = usage.storage_type.hdfs_name();
        json!({ "type": name, "consumed": usage.consumed, "quota": usage.quota })
    };
    let types: Vec<Value> = summary.types.iter().map(of_type).collect();
    json!({
        "path": path,
        "directories": summary.directories,
        "files": summary.files,
        "length": summary.length,
        "space_consumed": summary.space_consumed,
        "quota": summary.quota,
        "space_quota": summary.space_quota,
        "ec_policy": summary.layout.map(|policy| policy.to_string()),
        "storage_types": types,
        "in_snapshots": {
            "directories": summary.in_snapshots.directories,
            "files": summary.in_snapshots.files,
            "length": summary.in_snapshots.length,
            "space_consumed": summary.in_snapshots.space_consumed,
        },
    })
}

/// The columns that `-count` prints.
#[derive(Default)]
struct Columns {
    quota: bool,
    counts: bool,
    types: Vec<&'static str>,
    ec_policy: bool,
    snapshots: bool,
    human: bool,
}

fn aligned<const N: usize>(widths: [usize; N], cells: [impl AsRef<str>; N]) -> String {
    let mut text = String::new();
    for (width, cell) in widths.into_iter().zip(cells) {
        text += &format!("{:>width$} ", cell.as_ref());
    }
    text
}

impl Columns {
    fn header(&self) -> String {
        let mut text = String::new();
        if self.quota {
            text += &aligned(QUOTA_WIDTHS, ["QUOTA", "REM_QUOTA"]);
            text += &aligned(SPACE_WIDTHS, ["SPACE_QUOTA", "REM_SPACE_QUOTA"]);
        }
        if self.counts {
            text += &aligned(COUNT_WIDTHS, ["DIR_COUNT", "FILE_COUNT", "CONTENT_SIZE"]);
        }
        for name in &self.types {
            let titles = [format!("{name}_QUOTA"), format!("REM_{name}_QUOTA")];
            text += &aligned(TYPE_WIDTHS, titles);
        }
        if self.ec_policy {
            text += &aligned(POLICY_WIDTHS, ["ERASURECODING_POLICY"]);
        }
        if self.snapshots {
            let titles = ["LENGTH", "FILE_COUNT", "DIR_COUNT", "SPACE_CONSUMED"];
            text += &aligned(SNAPSHOT_WIDTHS, titles.map(|it| format!("SNAPSHOT_{it}")));
        }
        text + "PATHNAME"
    }

    fn line(&self, summary: &ContentSummary, path: &str) -> String {
        let mut text = String::new();
        let size = |bytes: u64| humanize::size(bytes, self.human);
        // A quota can be set below the current usage, in which case the remainder is negative.
        let quota_cells = |quota: Option<u64>, used: u64| match quota {
            None => ["none".to_owned(), "inf".to_owned()],
            Some(quota) if used > quota => [size(quota), format!("-{}", size(used - quota))],
            Some(quota) => [size(quota), size(quota - used)],
        };
        if self.quota {
            let (names, space) = (summary.directories + summary.files, summary.space_consumed);
            text += &aligned(QUOTA_WIDTHS, quota_cells(summary.quota, names));
            text += &aligned(SPACE_WIDTHS, quota_cells(summary.space_quota, space));
        }
        if self.counts {
            let counts = [summary.directories, summary.files, summary.length];
            text += &aligned(COUNT_WIDTHS, counts.map(size));
        }
        for name in &self.types {
            let mut types = summary.types.iter();
            let usage = types.find(|it| it.storage_type.hdfs_name() == *name);
            let (quota, used) = usage.map_or((None, 0), |it| (it.quota, it.consumed));
            text += &aligned(TYPE_WIDTHS, quota_cells(quota, used));
        }
        if self.ec_policy {
            let name = summary.layout.map(|policy| format!("EC:{policy}"));
            text += &aligned(POLICY_WIDTHS, [name.as_deref().unwrap_or(REPLICATED)]);
        }
        if self.snapshots {
            let part = summary.in_snapshots;
            let counts = [
                part.length,
                part.files,
                part.directories,
                part.space_consumed,
            ];
            text += &aligned(SNAPSHOT_WIDTHS, counts.map(size));
        }
        text + path
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_client_core::SnapshotUsage;
    use hadal_proto::storage::StorageType;

    fn summary() -> ContentSummary {
        ContentSummary {
            directories: 2,
            files: 3,
            length: 1536,
            space_consumed: 4608,
            quota: Some(4),
            space_quota: None,
            layout: None,
            types: vec![TypeUsage {
                storage_type: StorageType::Ssd,
                consumed: 30,
                quota: Some(100),
            }],
            in_snapshots: SnapshotUsage {
                directories: 1,
                files: 2,
                length: 3,
                space_consumed: 9,
            },
        }
    }

    #[test]
    fn count_columns_match_hdfs() {
        let mut columns = Columns {
            counts: true,
            ..Columns::default()
        };
        assert_eq!(
            columns.line(&summary(), "/a"),
            "           2            3               1536 /a"
        );
        columns.quota = true;
        assert_eq!(
            columns.header(),
            "       QUOTA       REM_QUOTA     SPACE_QUOTA REM_SPACE_QUOTA    DIR_COUNT   FILE_COUNT       CONTENT_SIZE PATHNAME"
        );
        columns.counts = false;
        assert_eq!(
            columns.line(&summary(), "/a"),
            "           4              -1            none             inf /a"
        );
    }

    #[test]
    fn storage_type_and_snapshot_columns_match_hdfs() {
        let columns = Columns {
            types: parse_types("ssd,NVDIMM").unwrap(),
            ..Columns::default()
        };
        assert_eq!(
            columns.header(),
            "     SSD_QUOTA      REM_SSD_QUOTA   NVDIMM_QUOTA   REM_NVDIMM_QUOTA PATHNAME"
        );
        assert_eq!(
            columns.line(&summary(), "/a"),
            "           100                 70           none                inf /a"
        );
        assert!(parse_types("tape").is_err());
        let columns = Columns {
            snapshots: true,
            ..Columns::default()
        };
        assert_eq!(
            columns.line(&summary(), "/a"),
            "                 3                        2                        1                            9 /a"
        );
    }
}
