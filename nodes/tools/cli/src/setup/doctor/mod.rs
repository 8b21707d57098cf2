//! `hadal doctor`: diagnoses this host and its nodes, and suggests fixes.

mod certificates;
mod cluster;
mod echo;
mod exposure;
mod interface;
mod kerberos;
mod kinit;
mod kms;
mod machine;
mod network;
mod preflight;
mod service_acls;
mod settings;
mod startup;
mod storage;
mod undone_exports;
mod upgrade;
mod write_buffers;

pub(crate) use preflight::{PreflightArgs, preflight};

use crate::common::console::Console;
use crate::common::global::Global;
use anyhow::Result;
use clap::Args;
use hadal_health::finding::{self, Finding, Verdict};
use hadal_types::FormatVersion;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;

/// Options for `doctor`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DoctorArgs {
    /// Data directories to check [default: the configured directories that exist]
    #[arg(long = "dir", value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// The cluster's format version, to check an upgrade on a host that cannot ask for it, such as
    /// a gateway's
    #[arg(long, value_name = "VERSION")]
    format_version: Option<u16>,
}

/// Runs all checks. Returns exit code 1 if any of them failed.
///
/// `dev_nodes` are the nodes of a development cluster, if the configuration is that of one.
pub(crate) fn run(
    global: &Global,
    console: Arc<Console>,
    args: &DoctorArgs,
    dev_nodes: Result<Option<Vec<hadal_migration::Node>>>,
) -> Result<i32> {
    let loaded = global.load(&console)?;
    let config = &loaded.config;
    let cluster = cluster::Cluster::query(config)?;
    let mut findings = machine::check();
    findings.extend(settings::check(&loaded));
    findings.extend(network::buffers());
    findings.extend(network::hadoop_send_buffer());
    findings.extend(interface::check(config));
    findings.extend(storage::check(&storage::directories(config, &args.dirs)));
    findings.extend(storage::disks(config));
    findings.extend(undone_exports::check(config, dev_nodes));
    findings.push(write_buffers::check(config, &cluster));
    findings.extend(network::ports(config, &cluster));
    findings.extend(certificates::check(config));
    findings.extend(kerberos::check(config));
    findings.extend(kms::check(config));
    findings.extend(service_acls::check(config));
    let format = args.format_version.map(FormatVersion).or(cluster.format);
    findings.extend(upgrade::check(&loaded, format, cluster.datanodes));
    findings.extend(cluster.findings);
    Ok(report(&console, &findings))
}

/// Prints the findings, and returns the exit code.
fn report(console: &Console, findings: &[Finding]) -> i32 {
    let has_errors = findings
        .iter()
        .any(|finding| finding.verdict == Verdict::Bad);
    if console.json {
        let rows: Vec<_> = findings.iter().map(to_json).collect();
        console.json(&json!({ "healthy": !has_errors, "findings": rows }));
    } else {
        findings.iter().for_each(|finding| print(console, finding));
    }
    console.flush();
    i32::from(has_errors)
}

/// Explains why this user cannot keep a node's files in `dir`, if that is so.
pub(crate) fn storage_problem(dir: PathBuf) -> Option<String> {
    let mut findings = storage::check(&[dir]).into_iter();
    let bad = findings.find(|finding| finding.verdict == Verdict::Bad)?;
    Some(format!("{}: {}: {}", bad.check, bad.detail, bad.remedy))
}

fn label(verdict: Verdict) -> (&'static str, u8) {
    match verdict {
        Verdict::Good => ("good", 32),
        Verdict::Poor | Verdict::Degraded => ("poor", 33),
        Verdict::Bad => ("bad", 31),
        Verdict::Skipped => ("skipped", 90),
    }
}

fn to_json(finding: &Finding) -> serde_json::Value {
    json!({
        "check": finding.check,
        "verdict": label(finding.verdict).0,
        "detail": finding.detail,
        "remedy": finding.remedy,
    })
}

fn print(console: &Console, finding: &Finding) {
    let (label, color) = label(finding.verdict);
    let rest = format!("  {}: {}", finding.check, finding.detail);
    console.colored_line(color, &format!("{label:>7}"), &rest);
    if !finding.remedy.is_empty() {
        console.line(format!("         {}", finding.remedy));
    }
}
