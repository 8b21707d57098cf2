//! `hadal export check`.

use super::machine::{Machine, directories_json};
use crate::common::console::Console;
use crate::common::humanize::{binary, plural, report_size};
use anyhow::{Result, ensure};
use hadal_custody::ExportState as State;
use hadal_hdfs_blocks::volumes::Effort;
use hadal_hdfs_image::export::{Export, Report};
use hadal_migration::export::Release;
use hadal_migration::export::undone::UndoneExports;
use hadal_offline_launcher::export::recent_namespace;
use hadal_site::export as site;
use serde_json::{Value, json};
use std::time::Duration;

/// The time to spend on counting the files of each disk's undone exports.
const MEASURE_BUDGET: Duration = Duration::from_secs(10);

/// Checks the namespace of each of the machine's [readers](Machine::readers).
fn namespaces(machine: &Machine, release: Release) -> Result<Vec<Report>> {
    let readers = machine.readers();
    ensure!(!readers.is_empty(), "--id must name this host's NameNode");
    machine.with_journal(|| {
        let views = readers.iter().map(|it| recent_namespace(&it.local.args));
        views
            .map(|view| Ok(Export::new(view?, release).check()))
            .collect()
    })
}

/// Warns about the exports that were undone but not deleted, and returns them as JSON.
fn undone_exports(machine: &Machine, warnings: &mut Vec<String>) -> Vec<Value> {
    let mut rows = Vec::new();
    for node in machine.locals.iter().map(|it| &it.node) {
        for dir in &node.dirs {
            let found = UndoneExports::find(node, dir).transpose();
            match found.map(|it| it.and_then(|it| Ok((it.measure(MEASURE_BUDGET)?, it)))) {
                None => {}
                Some(Ok((space, exports))) => {
                    let (problem, remedy) = (exports.describe(Some(space)), exports.remedy());
                    warnings.push(format!("{problem}; {remedy}"));
                    rows.push(json!({
                        "dirs": exports.dirs,
                        "bytes": space.bytes,
                        "is_complete": space.is_complete,
                    }));
                }
                Some(Err(error)) => {
                    warnings.push(format!("cannot check for undone exports: {error}"));
                }
            }
        }
    }
    rows
}

/// Rounds up to the largest unit that is still precise enough for planning.
fn duration(seconds: u64) -> String {
    match seconds {
        ..120 => plural(seconds, "second"),
        120..18_000 => plural(seconds.div_ceil(60), "minute"),
        _ => plural(seconds.div_ceil(3600), "hour"),
    }
}

pub(super) fn run(console: &Console, machine: &Machine, release: Option<Release>) -> Result<i32> {
    let (host, release) = (machine.host(None), machine.release(release)?);
    let has_id = machine.locals[0].args.id.is_some();
    let reports = if has_id && host.export_state()?.export_state() <= State::Prepared {
        namespaces(machine, release)?
    } else {
        Vec::new()
    };
    let mut check = host.check(release, reports.iter().map(|it| it.image_bytes).sum())?;
    let problems = site::problems(machine.config(), &check.directories);
    check.obstacles.extend(problems);
    let failed = check.failed_disks.iter();
    let mut warnings = Vec::from_iter(failed.map(|it| {
        format!("{it}. If the disk has failed or is not mounted, the export needs --accept-risk failed-disks")
    }));
    warnings.extend(site::advice(machine.config(), machine.dev.is_some()));
    let undone = undone_exports(machine, &mut warnings);
    let is_ok = check.obstacles.is_empty() && reports.iter().all(|it| it.obstacles.is_empty());
    let (effort, downtime) = (check.total_effort(), check.downtime_seconds());
    if console.json {
        for report in &reports {
            for (texts, findings) in [
                (&mut check.obstacles, &report.obstacles),
                (&mut warnings, &report.notices),
            ] {
                texts.extend(findings.iter().map(|it| {
                    format!(
                        "{} ({}): {}. {}",
                        it.description,
                        it.count,
                        it.remedy,
                        it.paths.join(", ")
                    )
                }));
            }
        }
        console.json(&json!({
            "ok": is_ok,
            "state": check.state,
            "hadoop": release.to_string(),
            "failed_disks": check.failed_disks,
            "obstacles": check.obstacles,
            "warnings": warnings,
            "undone_exports": undone,
            "namespaces": reports,
            "bytes_to_read": effort.bytes_to_read,
            "bytes_to_stage": effort.bytes_to_stage,
            "downtime_seconds": downtime,
            "assumed_rates": {
                "bytes_per_second": Effort::BYTES_PER_SECOND,
                "large_replicas_per_second": Effort::LARGE_REPLICAS_PER_SECOND,
                "other_replicas_per_second": Effort::OTHER_REPLICAS_PER_SECOND,
            },
            "directories": directories_json(&check.directories),
            "space": check.space.values().collect::<Vec<_>>(),
        }));
        return Ok(i32::from(!is_ok));
    }
    for report in &reports {
        console.line(report.to_string().trim_end());
    }
    // A development cluster's destination is not known yet.
    for it in check.directories.iter().filter(|_| machine.dev.is_none()) {
        console.line(format!(
            "{:?}: {} becomes {}",
            it.role,
            it.hadal_dir.display(),
            it.hdfs_dir.display()
        ));
    }
    for it in check.space.values() {
        let (needed, free) = (report_size(it.needed_bytes), report_size(it.free_bytes));
        console.line(format!(
            "Space on the disk of {}: {needed} needed, {free} free",
            machine
                .dev
                .as_ref()
                .map_or(it.dir.as_path(), |dev| dev.dir())
                .display()
        ));
    }
    console.line(format!(
        "Data to read: {}",
        report_size(effort.bytes_to_read)
    ));
    console.line(format!(
        "Downtime: about {} for this host's slowest disk, at an assumed {} MB/s plus one second per {} large replicas or {} small or imported ones",
        duration(downtime),
        Effort::BYTES_PER_SECOND / 1_000_000,
        Effort::LARGE_REPLICAS_PER_SECOND,
        Effort::OTHER_REPLICAS_PER_SECOND,
    ));
    if effort.bytes_to_stage > 0 {
        console.line(format!(
            "To shorten it, run `hadal export checksums` while Hadal is still running. That saves reading {}.",
            binary(effort.bytes_to_stage, "B", 2)
        ));
    }
    for (kind, texts) in [("warning", &warnings), ("obstacle", &check.obstacles)] {
        texts
            .iter()
            .for_each(|it| console.line(format!("{kind}: {it}")));
    }
    console.line(match check.state {
        _ if !is_ok => "Remove the obstacles, and check again.",
        State::Exporting => "This host is partly exported: repeat `hadal export host`.",
        State::Exported => "This host has been exported.",
        State::Finalized => "This host's export has been finalized.",
        _ if has_id => "Ready to export.",
        _ => "This host's disks are ready. The namespace was NOT checked: pass --id on a NameNode.",
    });
    Ok(i32::from(!is_ok))
}
