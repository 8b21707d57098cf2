//! `hadal --help`, `hadal completions` and `hadal man`.

use crate::common::console::Console;
use anyhow::{Context, Result};
use clap::Command;
use std::path::Path;

/// The sections of `hadal --help`. Any other command is listed last.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Getting started",
        &["dev", "demo", "doctor", "import", "export"],
    ),
    (
        "Files and snapshots",
        &["dfs", "snapshotDiff", "lsSnapshottableDir", "lsSnapshot"],
    ),
    (
        "Administration",
        &[
            "status",
            "ok-to-stop",
            "dfsadmin",
            "haadmin",
            "nodes",
            "top",
            "share",
            "access",
            "bucket",
            "keys",
            "fsck",
            "balancer",
            "mover",
            "storagepolicies",
            "ec",
            "crypto",
        ],
    ),
    ("Configuration", &["getconf", "client-config", "tls"]),
    ("Daemons", &["namenode", "journalnode", "datanode", "init"]),
    ("Debugging", &["debug", "oiv", "oev"]),
];

/// Lists the commands under headings, which clap supports only for options.
pub(crate) fn with_grouped_help(root: Command) -> Command {
    let visible = || root.get_subcommands().filter(|it| !it.is_hide_set());
    let names = || visible().map(Command::get_name);
    let width = names().map(str::len).max().unwrap_or_default();
    let others: Vec<&str> = names()
        .filter(|name| !GROUPS.iter().any(|(_, group)| group.contains(name)))
        .collect();
    let style = root.get_styles().get_header();
    let heading = |text: &str| format!("\n{style}{text}:{style:#}");
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (title, group) in GROUPS.into_iter().chain([("Other commands", &others[..])]) {
        lines.push(heading(title));
        for command in group.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().unwrap_or_default();
            let mut line = format!("  {:width$}  {about}", command.get_name());
            line.extend(
                command
                    .get_visible_aliases()
                    .map(|it| format!(" [alias: {it}]")),
            );
            lines.push(line);
        }
    }
    lines.extend([heading("Global options"), "{options}".into()]);
    root.help_template(lines.join("\n"))
}

/// Prints a completion script.
pub(crate) fn completions(
    console: &Console,
    mut root: Command,
    shell: clap_complete::Shell,
) -> Result<i32> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "hadal", &mut script);
    console.bytes(&script);
    console.flush();
    Ok(0)
}

/// Prints the main manual page, or writes all pages to `dir`.
pub(crate) fn manual(console: &Console, root: Command, dir: Option<&Path>) -> Result<i32> {
    if let Some(dir) = dir {
        clap_mangen::generate_to(root, dir)
            .with_context(|| format!("cannot write manual pages to {}", dir.display()))?;
        return Ok(0);
    }
    let mut page = Vec::new();
    clap_mangen::Man::new(root)
        .render(&mut page)
        .context("cannot render the manual page")?;
    console.bytes(&page);
    console.flush();
    Ok(0)
}
