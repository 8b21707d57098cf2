//! `ec -convert` and `ec -getConversion`.

use super::print_result;
use crate::common::humanize;
use crate::common::operator::Operator;
use anyhow::{Result, ensure};
use hadal_proto::erasure::ConversionPage;
use indicatif::ProgressBar;
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the command can be idle before it warns the user.
const WARNING_DELAY: Duration = Duration::from_secs(60);
const ADVICE: &str = "check `hadal dfsadmin -report' for dead or full DataNodes, and `hadal fsck' \
    for missing blocks";

fn size(bytes: u64) -> String {
    humanize::binary(bytes, "B", 2)
}

/// Converts the files under `path`, or restores their replicas if `policy` is `None`.
pub(super) async fn run(
    operator: &Operator,
    path: &str,
    policy: Option<&str>,
    timeout: hadal_config::Duration,
) -> Result<()> {
    let console = &operator.console;
    let bar = console.byte_progress().unwrap_or_else(ProgressBar::hidden);
    let outcome = wait(operator, path, policy, timeout, &bar).await;
    bar.finish_and_clear();
    let ConversionPage { done, skipped, .. } = outcome?;
    let (state, reason) = match policy {
        Some(_) => (
            "converted",
            "striped, open, damaged, or too small to save space",
        ),
        None => ("replicated", "striped, open or damaged"),
    };
    let mut text = format!("{path}: {} {state}", size(done));
    if skipped > 0 {
        text += &format!(", {} skipped ({reason})", size(skipped));
    }
    let value = json!({ "path": path, "done": done, "skipped": skipped });
    print_result(console, &text, &value);
    Ok(())
}

/// Repeats the request until nothing is pending. Each pass also starts work that had to wait.
async fn wait(
    operator: &Operator,
    path: &str,
    policy: Option<&str>,
    timeout: hadal_config::Duration,
    bar: &ProgressBar,
) -> Result<ConversionPage> {
    let (mut done, mut pending) = (0, u64::MAX);
    let (mut progressed_at, mut has_warned) = (Instant::now(), false);
    loop {
        let started = Instant::now();
        let page = operator.dfs.convert(path, policy).await?;
        if page.pending == 0 {
            return Ok(page);
        }
        // New files add to the pending bytes, which must not hide a stall.
        if page.done > done || page.pending < pending {
            progressed_at = Instant::now();
        }
        (done, pending) = (page.done, page.pending);
        bar.set_length(done.saturating_add(pending));
        bar.set_position(done);
        let (idle, left) = (progressed_at.elapsed(), size(pending));
        ensure!(
            idle < Duration::from_millis(timeout.0),
            "{path}: no progress for {timeout}, with {left} left; {ADVICE}, and then run this \
             command again"
        );
        if idle >= WARNING_DELAY && !has_warned {
            has_warned = true;
            let warning = format!("{path}: still waiting for {left}; if this persists, {ADVICE}");
            bar.suspend(|| operator.console.remark(warning));
        }
        // A pass over a large tree keeps the NameNode busy, so pause for at least as long.
        tokio::time::sleep(started.elapsed().max(POLL_INTERVAL)).await;
    }
}

pub(super) async fn print_rule(operator: &Operator, path: &str) -> Result<()> {
    let rule = operator.dfs.conversion_rule(path).await?;
    let text = match rule {
        Some(rule) => format!(
            "{} after {}",
            rule.policy,
            hadal_config::Duration(rule.after_ms)
        ),
        None => format!("The conversion rule of {path} is unspecified"),
    };
    let value = json!({
        "path": path,
        "policy": rule.map(|rule| rule.policy.to_string()),
        "after_ms": rule.map(|rule| rule.after_ms),
    });
    print_result(&operator.console, &text, &value);
    Ok(())
}
