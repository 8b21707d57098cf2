//! `hadal doctor`: what is wrong with this host and its nodes, and how to mend it.

mod certificates;
mod cluster;
mod interface;
mod machine;
mod network;
mod storage;

use crate::cli::Global;
use crate::console::Console;
use anyhow::Result;
use clap::Args;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;

/// What to look at.
#[derive(Args, Clone, Debug)]
pub(crate) struct DoctorArgs {
    /// Directories that are to hold data [default: those of the configuration that exist]
    #[arg(long = "dir", value_name = "DIR")]
    dirs: Vec<PathBuf>,
}

/// Outcome of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Good,
    /// It works, but slowly, or not for much longer.
    Poor,
    Bad,
    /// It could not be checked.
    Skipped,
}

/// One check.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Finding {
    check: String,
    verdict: Verdict,
    detail: String,
    /// The remedy; empty if there is nothing to do.
    remedy: String,
}

impl Finding {
    fn good(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Good, detail, "")
    }

    fn skipped(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Skipped, detail, "")
    }

    fn new(
        check: impl Into<String>,
        verdict: Verdict,
        detail: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            check: check.into(),
            verdict,
            detail: detail.into(),
            remedy: remedy.into(),
        }
    }
}

/// Runs all checks. The exit code is 1 if one failed.
pub(crate) fn run(global: &Global, console: Arc<Console>, args: &DoctorArgs) -> Result<i32> {
    let loaded = global.load(&console)?;
    let config = &loaded.config;
    let cluster = cluster::Cluster::ask(config)?;
    let mut findings = machine::check();
    findings.extend(network::buffers());
    findings.extend(interface::check(config));
    findings.extend(storage::check(&storage::directories(config, &args.dirs)));
    findings.extend(storage::disks(config));
    findings.extend(network::ports(config, &cluster));
    findings.extend(certificates::check(config));
    findings.extend(cluster.findings());
    let bad = findings
        .iter()
        .any(|finding| finding.verdict == Verdict::Bad);
    if console.json {
        let rows: Vec<_> = findings.iter().map(to_json).collect();
        console.json(&json!({ "healthy": !bad, "findings": rows }));
    } else {
        findings.iter().for_each(|finding| print(&console, finding));
    }
    console.flush();
    Ok(i32::from(bad))
}

fn word(verdict: Verdict) -> (&'static str, u8) {
    match verdict {
        Verdict::Good => ("good", 32),
        Verdict::Poor => ("poor", 33),
        Verdict::Bad => ("bad", 31),
        Verdict::Skipped => ("skipped", 90),
    }
}

fn to_json(finding: &Finding) -> serde_json::Value {
    json!({
        "check": finding.check,
        "verdict": word(finding.verdict).0,
        "detail": finding.detail,
        "remedy": finding.remedy,
    })
}

fn print(console: &Console, finding: &Finding) {
    let (word, colour) = word(finding.verdict);
    let rest = format!("  {}: {}", finding.check, finding.detail);
    console.painted(colour, &format!("{word:>7}"), &rest);
    if !finding.remedy.is_empty() {
        console.line(format!("         {}", finding.remedy));
    }
}
