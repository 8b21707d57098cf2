//! `-ls`: directory listings in FsShell's format.

use crate::common::console::printable;
use crate::common::humanize;
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use crate::shell::walk::Walk;
use hadal_client_core::FileStatus;
use serde_json::{Value, json};
use std::borrow::Cow;

/// What `-e` shows for a path without an erasure coding policy.
pub(super) const REPLICATED: &str = "Replicated";

/// The current column widths. As in Hadoop, they never shrink during a command.
struct Widths {
    replication: usize,
    owner: usize,
    group: usize,
    ec_policy: usize,
    length: usize,
}

impl Default for Widths {
    fn default() -> Self {
        Self {
            replication: 3,
            owner: 0,
            group: 0,
            ec_policy: 0,
            length: 10,
        }
    }
}

/// Formatting options for a line.
#[derive(Clone, Copy)]
struct LineFormat {
    human: bool,
    accessed: bool,
    ec_policy: bool,
    /// Print `?` for unprintable characters, even when the output is not a terminal.
    mask: bool,
}

/// Runs `-ls`.
pub(crate) async fn run(shell: &Shell) -> Result<(), Failure> {
    let (recursive, directories_as_files) = (shell.args.has("R"), shell.args.has("d"));
    let mut listing = Listing {
        shell,
        widths: Widths::default(),
        line_format: LineFormat {
            human: shell.args.has("h"),
            accessed: shell.args.has("u"),
            ec_policy: shell.args.has("e"),
            mask: shell.args.has("q"),
        },
        paths_only: shell.args.has("C"),
    };
    for path in shell.existing(&shell.paths_or(".")).await {
        if shell.should_stop() {
            break;
        }
        if let Err(failure) = check_ec_option(shell, &path) {
            shell.print_error(&failure);
        } else if path.is_dir() && !directories_as_files {
            shell.report_error(listing.directory(&path, recursive).await);
        } else {
            listing.print(vec![path]);
        }
    }
    Ok(())
}

/// Rejects `-e` for a local path.
pub(super) fn check_ec_option(shell: &Shell, path: &PathData) -> Result<(), Failure> {
    if shell.args.has("e") && path.fs.is_local() {
        let problem = "FileSystem file:/// does not support Erasure Coding";
        return Err(Failure::Message(format!(
            "UnsupportedOperationException: {problem}"
        )));
    }
    Ok(())
}

fn ec_policy_name(status: &FileStatus) -> String {
    status
        .ec_policy
        .map_or_else(|| REPLICATED.into(), |it| it.to_string())
}

struct Listing<'a> {
    shell: &'a Shell,
    widths: Widths,
    line_format: LineFormat,
    paths_only: bool,
}

impl Listing<'_> {
    async fn directory(&mut self, directory: &PathData, recursive: bool) -> Result<(), Failure> {
        let entries = self.sorted(self.shell.children(directory).await?);
        if !recursive {
            if !entries.is_empty() && !self.paths_only && !self.shell.console.json {
                self.shell.line(format!("Found {} items", entries.len()));
            }
            self.print(entries);
            return Ok(());
        }
        self.update_widths(&entries);
        let mut walk = Walk::default();
        walk.push(entries);
        while !self.shell.should_stop()
            && let Some((visit, children)) = walk.next().await
        {
            self.line(&visit.path);
            self.shell.print_errors(&visit.failures);
            let children = self.sorted(children);
            self.update_widths(&children);
            walk.push(children);
        }
        Ok(())
    }

    fn sorted(&self, mut entries: Vec<PathData>) -> Vec<PathData> {
        let args = &self.shell.args;
        let (by_time, by_size) = (args.has("t"), args.has("S"));
        let key = |path: &PathData| {
            path.status
                .as_ref()
                .map(|status| match (by_time, self.line_format.accessed) {
                    (true, true) => status.accessed_ms,
                    (true, false) => status.modified_ms,
                    (false, _) => status.length,
                })
        };
        // The entries arrive sorted by name. Entries with the same time or size stay in name order,
        // even with `-r`.
        match (by_time || by_size, args.has("r")) {
            (true, true) => entries.sort_by_key(key),
            (true, false) => entries.sort_by_key(|path| std::cmp::Reverse(key(path))),
            (false, true) => entries.reverse(),
            (false, false) => {}
        }
        entries
    }

    fn update_widths(&mut self, entries: &[PathData]) {
        for status in entries.iter().filter_map(|path| path.status.as_ref()) {
            let widths = &mut self.widths;
            let grow = |width: &mut usize, text: &str| *width = (*width).max(text.chars().count());
            grow(&mut widths.replication, &status.replication.to_string());
            grow(&mut widths.owner, &status.owner);
            grow(&mut widths.group, &status.group);
            if self.line_format.ec_policy {
                grow(&mut widths.ec_policy, &ec_policy_name(status));
            }
            // FsShell sizes this column for plain numbers, even with `-h`.
            grow(&mut widths.length, &status.length.to_string());
        }
    }

    fn print(&mut self, entries: Vec<PathData>) {
        self.update_widths(&entries);
        for entry in &entries {
            self.line(entry);
        }
    }

    fn line(&self, path: &PathData) {
        let Some(status) = &path.status else { return };
        if self.shell.console.json {
            self.shell.row(to_json(path, status));
        } else if self.paths_only {
            self.shell
                .line(display_path(&path.display_path, self.line_format.mask));
        } else {
            self.shell.line(format_line(
                &path.display_path,
                status,
                &self.widths,
                self.line_format,
            ));
        }
    }
}

fn display_path(path: &str, mask: bool) -> Cow<'_, str> {
    if mask {
        printable(path)
    } else {
        Cow::Borrowed(path)
    }
}

fn format_line(
    path: &str,
    status: &FileStatus,
    widths: &Widths,
    line_format: LineFormat,
) -> String {
    let (kind, replication) = if status.is_dir {
        ('d', "-".to_owned())
    } else {
        ('-', status.replication.to_string())
    };
    let time = if line_format.accessed {
        status.accessed_ms
    } else {
        status.modified_ms
    };
    let policy = if line_format.ec_policy {
        format!("{:<1$} ", ec_policy_name(status), widths.ec_policy)
    } else {
        String::new()
    };
    let acl = if status.has_acl { '+' } else { ' ' };
    format!(
        "{kind}{}{acl}{replication:>r$} {:<o$} {:<g$} {policy}{:>l$} {} {}",
        humanize::permission(status.permission),
        status.owner,
        status.group,
        humanize::size(status.length, line_format.human),
        humanize::listing_time(time),
        display_path(path, line_format.mask),
        r = widths.replication,
        o = widths.owner,
        g = widths.group,
        l = widths.length,
    )
}

/// Converts a status to JSON.
pub(crate) fn to_json(path: &PathData, status: &FileStatus) -> Value {
    json!({
        "path": path.path,
        "type": if status.is_dir { "directory" } else { "file" },
        "inode": status.inode.0,
        "length": status.length,
        "replication": status.replication,
        "ec_policy": status.ec_policy.map(|policy| policy.to_string()),
        "block_size": status.block_size,
        "modified_ms": status.modified_ms,
        "accessed_ms": status.accessed_ms,
        "permission": format!("{:03o}", status.permission),
        "has_acl": status.has_acl,
        "owner": status.owner,
        "group": status.group,
        // Omit the count for local directories, because computing it would require listing them.
        "children": (!path.fs.is_local()).then_some(status.children),
        "under_construction": status.under_construction,
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use hadal_types::InodeId;

    /// Builds a sample status.
    pub(crate) fn status(is_dir: bool, length: u64) -> FileStatus {
        FileStatus {
            name: "x".into(),
            inode: InodeId(7),
            is_dir,
            length,
            replication: if is_dir { 0 } else { 3 },
            block_size: 0,
            modified_ms: 1_795_219_445_678,
            accessed_ms: 0,
            permission: if is_dir { 0o1755 } else { 0o644 },
            owner: "root".into(),
            group: "supergroup".into(),
            children: 0,
            under_construction: false,
            locations: None,
            has_acl: false,
            is_snapshottable: false,
            storage_policy: None,
            ec_policy: None,
            is_encrypted: false,
            encryption: None,
            version: None,
            digest: None,
            checksum_kind: None,
            has_lost_bytes: false,
        }
    }

    const PLAIN: LineFormat = LineFormat {
        human: false,
        accessed: false,
        ec_policy: false,
        mask: false,
    };

    fn without_time(line: &str) -> String {
        let time = humanize::listing_time(1_795_219_445_678);
        assert!(line.contains(&time), "{line}");
        line.replace(&time, "TIME")
    }

    #[test]
    fn lines_match_hdfs_format() {
        let widths = Widths::default();
        let line = format_line("/path", &status(false, 3_000_000), &widths, PLAIN);
        assert_eq!(
            without_time(&line),
            "-rw-r--r--   3 root supergroup    3000000 TIME /path"
        );
        let line = format_line("/d", &status(true, 0), &widths, PLAIN);
        assert_eq!(
            without_time(&line),
            "drwxr-xr-t   - root supergroup          0 TIME /d"
        );
        let human = LineFormat {
            human: true,
            ..PLAIN
        };
        let line = format_line("/path", &status(false, 3_000_000), &widths, human);
        assert_eq!(
            without_time(&line),
            "-rw-r--r--   3 root supergroup      2.9 M TIME /path"
        );
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_entry() {
        let widths = Widths {
            owner: 6,
            ..Widths::default()
        };
        let line = format_line("/path", &status(false, 1), &widths, PLAIN);
        assert!(line.contains(" root   supergroup "), "{line}");
    }

    #[test]
    fn erasure_coding_policy_follows_the_group() {
        let line_format = LineFormat {
            ec_policy: true,
            ..PLAIN
        };
        let mut striped = status(false, 1);
        striped.ec_policy = Some(hadal_proto::erasure::EcPolicy::SYSTEM[0]);
        let line = format_line("/path", &striped, &Widths::default(), line_format);
        assert!(line.contains(" supergroup RS-6-3-1024k "), "{line}");
    }

    #[test]
    fn control_characters_can_be_masked() {
        assert_eq!(display_path("/a\nb", true), "/a?b");
        assert_eq!(display_path("/a\nb", false), "/a\nb");
    }
}
