//! `-stat`, `-test` and `-checksum`, which report on individual paths.

use super::ls::to_json;
use crate::common::humanize;
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use crate::shell::walk::{Visit, visits};
use futures_util::StreamExt;
use hadal_client_core::FileStatus;
use serde_json::json;
use std::pin::pin;

/// The default format for `-stat`.
const DEFAULT_FORMAT: &str = "%y";

/// Runs `-stat`.
pub(crate) async fn stat(shell: &Shell) -> Result<(), Failure> {
    let (format, arguments) = match &shell.args.args[..] {
        [format, paths @ ..] if format.contains('%') => (format.as_str(), paths),
        paths => (DEFAULT_FORMAT, paths),
    };
    if arguments.is_empty() {
        return Err(Failure::Usage(
            "Not enough arguments: expected 1 but got 0".into(),
        ));
    }
    let roots = shell.existing(arguments).await;
    let mut found = pin!(visits(shell, roots, shell.args.has("R")));
    while let Some(Visit { path, failures }) = found.next().await {
        shell.print_errors(&failures);
        let status = path.require()?;
        if shell.console.json {
            shell.row(to_json(&path, status))
        } else {
            // Sanitize only the file name, because the format string may contain intentional
            // newlines.
            let name = shell.console.name(path.name());
            shell.console.line(format_status(format, &name, status));
        }
    }
    Ok(())
}

/// Formats a status according to a `-stat` format string.
fn format_status(format: &str, name: &str, status: &FileStatus) -> String {
    let mut text = String::new();
    let mut chars = format.chars();
    while let Some(c) = chars.next() {
        if c != '%' {
            text.push(c);
            continue;
        }
        text += &match chars.next() {
            Some('a') => format!("{:o}", status.permission),
            Some('A') => humanize::permission(status.permission),
            Some('b') => status.length.to_string(),
            Some('F') => match status.is_dir {
                true => "directory",
                false => "regular file",
            }
            .to_owned(),
            Some('g') => status.group.clone(),
            Some('n') => name.to_owned(),
            Some('o') => status.block_size.to_string(),
            Some('r') => status.replication.to_string(),
            Some('u') => status.owner.clone(),
            Some('x') => humanize::stat_time(status.accessed_ms),
            Some('X') => status.accessed_ms.to_string(),
            Some('y') => humanize::stat_time(status.modified_ms),
            Some('Y') => status.modified_ms.to_string(),
            Some(other) => other.to_string(),
            None => break,
        };
    }
    text
}

/// Runs `-test`.
pub(crate) async fn test(shell: &Shell) -> Result<(), Failure> {
    let flags: Vec<&str> = ["d", "e", "f", "s", "w", "r", "z"]
        .into_iter()
        .filter(|flag| shell.args.has(flag))
        .collect();
    let [flag] = flags[..] else {
        return Err(Failure::Usage(match flags.len() {
            0 => "No test flag given".into(),
            _ => "Only one test flag is allowed".into(),
        }));
    };
    let paths = shell.expand_all(&shell.args.args).await;
    for path in paths {
        let passed = match &path.status {
            None => false,
            Some(status) => match flag {
                "d" => status.is_dir,
                "f" => !status.is_dir,
                "s" => status.length > 0,
                "z" => status.length == 0,
                "r" => path.is_accessible(false).await?,
                "w" => path.is_accessible(true).await?,
                _ => true,
            },
        };
        if !passed {
            shell.fail();
        }
    }
    Ok(())
}

/// Runs `-checksum`.
pub(crate) async fn checksum(shell: &Shell) -> Result<(), Failure> {
    for path in shell.existing(&shell.args.args).await {
        if shell.should_stop() {
            break;
        }
        shell.report_error(print_checksum(shell, &path).await);
    }
    Ok(())
}

async fn print_checksum(shell: &Shell, path: &PathData) -> Result<(), Failure> {
    if path.is_dir() {
        return Err(Failure::is_directory(&path.display_path));
    }
    let checksum = path.checksum().await?;
    if shell.console.json {
        let (algorithm, value) = checksum
            .as_ref()
            .map(|it| (&it.algorithm, it.hex()))
            .unzip();
        shell.row(json!({ "path": path.path, "algorithm": algorithm, "checksum": value }));
        return Ok(());
    }
    let checksum = checksum.map_or_else(|| "NONE".into(), |it| it.to_string());
    if shell.args.has("v") {
        let block = path.require()?.block_size;
        shell.line(format!(
            "{}\t{checksum}\tBlockSize={block}",
            path.display_path
        ));
    } else {
        shell.line(format!("{}\t{checksum}", path.display_path));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::commands::ls::tests::status;

    #[test]
    fn format_specifiers_are_expanded() {
        let status = FileStatus {
            name: "f".into(),
            block_size: 1 << 20,
            modified_ms: 1_795_219_445_678,
            accessed_ms: 1000,
            permission: 0o1640,
            owner: "me".into(),
            group: "us".into(),
            ..status(false, 12)
        };
        let text = |format| format_status(format, "f", &status);
        assert_eq!(text(DEFAULT_FORMAT), "2026-11-21 00:04:05");
        assert_eq!(
            text("%F %a %A %u:%g %b %r %o %n"),
            "regular file 1640 rw-r----T me:us 12 3 1048576 f"
        );
        assert_eq!(
            text("%Y %X %x 100%% %"),
            "1795219445678 1000 1970-01-01 00:00:01 100% "
        );
        let directory = FileStatus {
            is_dir: true,
            ..status
        };
        assert_eq!(format_status("%F", "d", &directory), "directory");
    }
}
