//! `dfsadmin -rollingUpgrade`, with the same output as HDFS.

use crate::common::humanize::report_time;
use crate::common::operator::{Operator, call_when_ready, unexpected};
use anyhow::Result;
use clap::ValueEnum;
use hadal_proto::admin::{Request, Response};
use hadal_proto::upgrade::{UpgradeAction, UpgradeStatus};
use hadal_types::BlockPoolId;
use serde_json::{Value, json};

/// A rolling upgrade action.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Show the status of the upgrade
    Query,
    /// Save the namespace for a possible rollback and start the upgrade
    Prepare,
    /// Complete the upgrade, after which it cannot be rolled back
    Finalize,
}

/// Runs `dfsadmin -rollingUpgrade`.
pub(crate) async fn run(operator: &Operator, action: Action) -> Result<i32> {
    let (label, action) = match action {
        Action::Query => ("QUERY", UpgradeAction::Query),
        Action::Prepare => ("PREPARE", UpgradeAction::Prepare),
        Action::Finalize => ("FINALIZE", UpgradeAction::Finalize),
    };
    let console = &operator.console;
    if !console.json {
        console.line(format!("{label} rolling upgrade ..."));
    }
    let status = match call_when_ready(operator, &Request::RollingUpgrade { action }).await? {
        Response::RollingUpgrade { status } => status,
        other => return Err(unexpected(&other)),
    };
    if console.json {
        console.json(&as_json(&status));
        return Ok(0);
    }
    let pool = operator.dfs.server_defaults().await?.pool;
    for line in lines(&status, &pool) {
        console.line(line);
    }
    Ok(0)
}

fn as_json(status: &UpgradeStatus) -> Value {
    json!({
        "format_version": status.format.0,
        "upgrade": status.upgrade.map(|upgrade| json!({
            "started_ms": upgrade.started_ms,
            "txid": upgrade.txid.0,
            "finalized_ms": status.finalized_ms,
            "has_rollback_image": status.has_image,
        })),
    })
}

fn lines(status: &UpgradeStatus, pool: &BlockPoolId) -> Vec<String> {
    let Some(upgrade) = status.upgrade else {
        let message = "There is no rolling upgrade in progress or rolling upgrade has already been finalized.";
        return vec![message.into()];
    };
    let head: &[&str] = match (status.finalized_ms, status.has_image) {
        (Some(_), _) => &["Rolling upgrade is finalized."],
        (None, true) => &["Proceed with rolling upgrade:"],
        (None, false) => &[
            "Preparing for upgrade. Data is being saved for rollback.",
            "Run \"dfsadmin -rollingUpgrade query\" to check the status",
            "for proceeding with rolling upgrade",
        ],
    };
    let time = |ms: u64| format!("{} (={ms})", report_time(ms));
    let finalize_time = status
        .finalized_ms
        .map_or_else(|| "<NOT FINALIZED>".into(), time);
    let mut lines: Vec<String> = head.iter().map(ToString::to_string).collect();
    lines.push(format!("  Block Pool ID: {pool}"));
    lines.push(format!("     Start Time: {}", time(upgrade.started_ms)));
    lines.push(format!("  Finalize Time: {finalize_time}"));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::upgrade::OpenUpgrade;
    use hadal_types::{BlockId, FormatVersion, TxId};

    #[test]
    fn output_matches_hdfs_wording() {
        let pool = BlockPoolId("BP-1".into());
        let mut status = UpgradeStatus {
            upgrade: None,
            finalized_ms: None,
            has_image: false,
            format: FormatVersion::OLDEST,
        };
        let first = |status: &UpgradeStatus| lines(status, &pool)[0].clone();
        assert!(first(&status).starts_with("There is no rolling upgrade in progress"));
        status.upgrade = Some(OpenUpgrade {
            started_ms: 1_000,
            txid: TxId(7),
            last_block: BlockId(3),
            converted_from: None,
        });
        assert!(first(&status).starts_with("Preparing for upgrade."));
        status.has_image = true;
        let open = lines(&status, &pool);
        assert_eq!(open[0], "Proceed with rolling upgrade:");
        assert_eq!(open[1], "  Block Pool ID: BP-1");
        assert!(open[2].starts_with("     Start Time: ") && open[2].ends_with(" (=1000)"));
        assert_eq!(open[3], "  Finalize Time: <NOT FINALIZED>");
        status.finalized_ms = Some(5_000);
        assert_eq!(first(&status), "Rolling upgrade is finalized.");
    }
}
