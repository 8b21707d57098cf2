//! `hadal status`: one screen that says whether the cluster is healthy, and what to do if not.

use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::humanize::{binary, plural};
use crate::common::wait::WaitArg;
use anyhow::Result;
use hadal_config::Config;
use hadal_failover::zone_check::ZoneOutlook;
use hadal_health::checks::{self, Context};
use hadal_health::finding::Finding;
use hadal_health::survey::{Failure, Nameservice, Node, Report, Survey};
use hadal_health::{Assessment, leader};
use hadal_proto::admin::DatanodeState;
use hadal_proto::sharing::{TopReport, USAGE_WINDOW_MS};
use hadal_types::{HaState, abridge};
use serde_json::{Map, Value, json};

/// Maximum number of findings on the screen.
const FINDINGS_MAX: usize = 8;
/// Maximum number of characters in a safe mode message, which can name every node.
const DETAIL_MAX: usize = 300;

/// Runs `hadal status`. Returns exit code 1 unless the cluster is healthy.
pub(crate) fn run(global: &Global, console: &Console, wait: WaitArg) -> Result<i32> {
    let config = &global.load(console)?.config;
    let mut wait = wait.start();
    let status = super::with_login(config, async |dfs| {
        loop {
            let status = Status::new(Survey::take(dfs, config).await, config);
            match status
                .assessment
                .problems
                .first()
                .filter(|_| !status.survey.is_forbidden())
            {
                Some(problem) if wait.retry(console, &headline(problem)).await => {}
                _ => return Ok(status),
            }
        }
    })?;
    let is_healthy = status.assessment.is_healthy();
    if console.json {
        console.json(&status.to_json());
    } else {
        let (color, word) = if is_healthy {
            (32, "HEALTHY")
        } else {
            (31, "UNHEALTHY")
        };
        let cluster = status.cluster_id().map(|id| format!("  cluster {id}"));
        console.colored_line(color, word, &cluster.unwrap_or_default());
        status.lines().iter().for_each(|line| console.line(line));
    }
    console.flush();
    Ok(i32::from(!is_healthy))
}

pub(super) struct Status {
    survey: Survey,
    pub(super) assessment: Assessment,
}

impl Status {
    pub(super) fn new(survey: Survey, config: &Config) -> Self {
        let assessment = Assessment::new(&survey, &Context::of(config));
        Self { survey, assessment }
    }

    fn cluster_id(&self) -> Option<&str> {
        let active = self
            .survey
            .nameservices
            .iter()
            .filter_map(Nameservice::active);
        let replies = active.flat_map(|it| &it.reply).chain(self.survey.replies());
        replies
            .map(|it| &*it.status.info.cluster_id.0)
            .find(|id| !id.is_empty())
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for nameservice in &self.survey.nameservices {
            lines.push(String::new());
            let rows = summary(nameservice)
                .into_iter()
                .filter(|it| !it.1.is_empty());
            lines.extend(rows.map(|(label, value)| format!("{label:<14}{value}")));
        }
        let versions = abridge(self.survey.versions().keys());
        if !versions.is_empty() {
            lines.push(format!("{:<14}{versions}", "Version"));
        }
        let all = Vec::from_iter(self.assessment.findings());
        lines.extend(all.first().map(|_| String::new()));
        for (label, finding) in all.iter().take(FINDINGS_MAX) {
            lines.push(format!("{label:<9}{}", headline(finding)));
            lines.push(format!("{:<9}{}", "", finding.remedy));
        }
        if let rest @ 1.. = all.len().saturating_sub(FINDINGS_MAX) {
            lines.push(format!("and {rest} more; `hadal status --json' lists all"));
        }
        lines
    }

    pub(super) fn to_json(&self) -> Value {
        let finding = |it: &Finding| json!({ "kind": it.kind.label(), "check": it.check, "detail": it.detail, "remedy": it.remedy });
        json!({
            "healthy": self.assessment.is_healthy(),
            "cluster_id": self.cluster_id(),
            "nameservices": Value::from_iter(self.survey.nameservices.iter().map(nameservice_json)),
            "versions": self.survey.versions(),
            "problems": Value::from_iter(self.assessment.problems.iter().map(finding)),
            "notices": Value::from_iter(self.assessment.notices.iter().map(finding)),
        })
    }
}

fn headline(Finding { check, detail, .. }: &Finding) -> String {
    match detail.char_indices().nth(DETAIL_MAX) {
        Some((end, _)) if check.starts_with("safe mode") => {
            format!("{check}: {}...", &detail[..end])
        }
        _ => format!("{check}: {detail}"),
    }
}

fn state(node: &Node) -> String {
    match (&node.reply, node.stats()) {
        (_, Some(stats)) => stats.state.to_string(),
        (Ok(_), None) => "up".into(),
        (Err(Failure::NotYet(_)), _) => HaState::Initializing.to_string(),
        (Err(Failure::Unreachable(_)), _) => "down".into(),
        (Err(_), _) => "unknown".into(),
    }
}

fn datanode_counts(report: &Report) -> impl Iterator<Item = (DatanodeState, usize)> {
    let count = |state| {
        report
            .datanodes
            .iter()
            .filter(|it| it.state == state)
            .count()
            + if state == DatanodeState::Stale {
                report.absent.len()
            } else {
                0
            }
    };
    DatanodeState::ALL
        .map(|state| (state, count(state)))
        .into_iter()
}

fn summary(nameservice: &Nameservice) -> Vec<(&'static str, String)> {
    let describe = |node: &Node| {
        let remark = match &node.reply {
            Ok(it) if !it.diagnosis.not_ready.is_empty() => " (not ready)",
            Ok(it) if !it.diagnosis.problems.is_empty() => " (unhealthy)",
            _ => "",
        };
        format!("{} {}{remark}", node.id, state(node))
    };
    let mut rows = vec![
        ("Nameservice", nameservice.name.clone()),
        (
            "NameNodes",
            abridge(nameservice.namenodes.iter().map(describe)),
        ),
        (
            "JournalNodes",
            abridge(nameservice.journalnodes.iter().map(describe)),
        ),
    ];
    let Some(report @ Report { stats, .. }) = nameservice.report() else {
        rows.push(("DataNodes", "unknown".into()));
        return rows;
    };
    let counts = datanode_counts(report).filter(|it| it.1 > 0 || it.0 == DatanodeState::Live);
    let counts: Vec<_> = counts
        .map(|(state, count)| format!("{count} {}", checks::label(state)))
        .collect();
    let [used, free, total] =
        [stats.used, stats.remaining, stats.capacity].map(|it| binary(it, "B", 1));
    let inodes = match stats.inodes {
        // Only the root exists.
        1 => "1 directory".into(),
        count => format!("{count} files and directories"),
    };
    rows.extend([
        ("DataNodes", counts.join(", ")),
        ("Capacity", format!("{used} used, {free} free of {total}")),
        (
            "Namespace",
            format!("{inodes}, {}", plural(stats.blocks, "block")),
        ),
    ]);
    rows.extend(report.load.iter().flat_map(load));
    rows.extend(
        nameservice
            .zone_outlook()
            .map(|it| ("Availability", describe_zones(&it))),
    );
    rows
}

/// Describes the last minute's calls and transfers, unless there were hardly any.
fn load(load: &TopReport) -> impl Iterator<Item = (&'static str, String)> {
    let [calls, read, written] = [load.total.calls, load.total.read, load.total.written]
        .map(|it| it / (USAGE_WINDOW_MS / 1_000));
    let caller = leader(load, |it| it.busy_ns).filter(|_| calls > 0);
    let calls = caller.map(|(user, percent)| {
        format!("{calls}/s in the last minute; user {user} takes {percent}% of their time")
    });
    let mover = leader(load, |it| it.read.saturating_add(it.written));
    let transfers = mover
        .filter(|_| read + written >= 1 << 20)
        .map(|(user, percent)| {
            let [read, written] = [read, written].map(|it| binary(it, "B/s", 1));
            format!(
                "{read} read, {written} written in the last minute; user {user} moves {percent}%"
            )
        });
    let rows = [("Calls", calls), ("Transfers", transfers)].into_iter();
    rows.filter_map(|(label, text)| Some((label, text?)))
}

fn describe_zones(outlook: &ZoneOutlook<'_>) -> String {
    let zones = abridge(outlook.losses.iter().map(|it| it.zone));
    let verdict = match outlook.survives() {
        Some(true) => "survives the loss of any one",
        Some(false) => "at risk if one is lost",
        None => "unknown whether it survives the loss of one",
    };
    format!("zones {zones}; {verdict}")
}

fn zones_json(nameservice: &Nameservice, outlook: &ZoneOutlook<'_>) -> Value {
    let zones = outlook.losses.iter().map(|loss| {
        let members = nameservice
            .nodes()
            .filter(|it| it.availability_zone() == Some(loss.zone));
        json!({
            "name": loss.zone,
            "members": Vec::from_iter(members.map(|it| &it.id)),
            "quorum_survives": loss.keeps_quorum,
            "namenode_survives": loss.keeps_namenode,
        })
    });
    let stats = nameservice.active().and_then(Node::stats);
    json!({
        "survives": outlook.survives(),
        "data_survives": outlook.keeps_data,
        "blocks_at_risk": stats.and_then(|it| it.zone_exposure),
        "zones": Value::from_iter(zones),
    })
}

fn node_json(node: &Node) -> Value {
    json!({
        "id": node.id,
        "address": node.address.to_string(),
        "state": state(node),
        "ready": node.obstacle().is_none(),
        "reason": node.obstacle(),
        "version": node.reply.as_ref().ok().map(|it| &it.status.software),
    })
}

fn nameservice_json(nameservice: &Nameservice) -> Value {
    let (active, report) = (nameservice.active(), nameservice.report());
    let (namenode, stats) = (active.and_then(Node::stats), report.map(|it| &it.stats));
    let upgrade = namenode.map(|it| match it.upgrade {
        None => "none",
        _ if nameservice.has_rollback_image() => "prepared",
        _ => "preparing",
    });
    let import = stats.map(|it| {
        it.import
            .as_ref()
            .map_or("none".into(), |it| it.info.phase.to_string())
    });
    let entry =
        |(state, count): (DatanodeState, usize)| (state.name().replace(' ', "_"), json!(count));
    let mut value = json!({
        "name": nameservice.name,
        "active": active.map(|it| &it.id),
        "safe_mode": namenode.map(|it| it.safe_mode),
        "upgrade": upgrade,
        "import": import,
        "format": namenode.map(|it| it.format.0),
        "capacity": stats.map(|it| it.capacity),
        "used": stats.map(|it| it.used),
        "remaining": stats.map(|it| it.remaining),
        "blocks": stats.map(|it| it.blocks),
        "missing_blocks": stats.map(|it| it.missing_blocks),
        "under_replicated_blocks": stats.map(|it| it.under_replicated),
        "datanodes": report.map(|it| Map::from_iter(datanode_counts(it).map(entry))),
        "namenodes": Value::from_iter(nameservice.namenodes.iter().map(node_json)),
        "journalnodes": Value::from_iter(nameservice.journalnodes.iter().map(node_json)),
    });
    if let Some(outlook) = nameservice.zone_outlook() {
        value["availability_zones"] = zones_json(nameservice, &outlook);
    }
    value
}
