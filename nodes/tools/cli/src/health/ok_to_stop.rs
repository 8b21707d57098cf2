//! `hadal ok-to-stop`: checks that every nameservice, and all of its files, would stay available
//! without some nodes.

use crate::common::console::{Console, printable};
use crate::common::global::Global;
use crate::common::operator::{WAIT, unexpected};
use crate::common::wait::WaitArg;
use anyhow::{Result, ensure};
use clap::Args;
use hadal_client_core::Dfs;
use hadal_config::Config;
use hadal_failover::stop_check::{Obstacle, check_journalnodes, check_namenodes};
use hadal_health::checks::USE_ANOTHER_CERTIFICATE;
use hadal_health::survey::{Failure, Nameservice, Node, Report, Survey};
use hadal_proto::admin::{DatanodeState, Request, Response, StopCursor, StopStep};
use hadal_proto::topology::availability_zone;
use hadal_types::abridge;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A heartbeat that arrives this soon after a check begins may be from a node that died before it.
const HEARTBEAT_TRANSIT: Duration = Duration::from_millis(200);

/// Options for `ok-to-stop`.
#[derive(Args, Clone, Debug)]
pub(crate) struct OkToStopArgs {
    /// IDs of the NameNodes, JournalNodes and DataNodes that would be down at the same time
    #[arg(required_unless_present = "availability_zone", value_name = "ID")]
    ids: Vec<String>,
    /// Also count all nodes of this availability zone as down
    #[arg(long, value_name = "ZONE")]
    availability_zone: Option<String>,
    #[command(flatten)]
    wait: WaitArg,
}

/// Runs `hadal ok-to-stop`. Returns exit code 1 unless the nodes are known to be safe to stop.
pub(crate) fn run(global: &Global, console: &Console, args: &OkToStopArgs) -> Result<i32> {
    let config = &global.load(console)?.config;
    let mut wait = args.wait.start();
    let zone = args.availability_zone.as_deref();
    let zone = zone.map(|it| format!("/{}", it.trim_matches('/')));
    let (all_ids, reasons) = super::with_login(config, async |dfs| {
        loop {
            let (ids, reasons) = match &zone {
                Some(zone) => zone_obstacles(dfs, config, zone, &args.ids).await?,
                None => (args.ids.clone(), obstacles(dfs, config, &args.ids).await?),
            };
            if reasons.is_empty() || !wait.retry(console, &reasons.join("; ")).await {
                return Ok((ids, reasons));
            }
        }
    })?;
    let zone = zone.map(|it| format!("availability zone {it}"));
    let ids = abridge(zone.iter().chain(&args.ids));
    if console.json {
        console.json(&json!({ "ok": reasons.is_empty(), "ids": all_ids, "reasons": reasons }));
    } else if reasons.is_empty() {
        console.line(format!("ok to stop {ids}"));
    } else {
        console.line(format!("not safe to stop {ids}:"));
        reasons
            .iter()
            .for_each(|it| console.line(format!("  {it}")));
    }
    console.flush();
    Ok(i32::from(!reasons.is_empty()))
}

/// Returns the reasons not to stop the nodes `ids` now. Fails if waiting cannot help, because an ID
/// is unknown or the user has no access.
pub(crate) async fn obstacles(dfs: &Dfs, config: &Config, ids: &[String]) -> Result<Vec<String>> {
    let began = Instant::now();
    check(dfs, config, Survey::take(dfs, config).await, began, ids).await
}

/// Like [`obstacles`], for all nodes of an availability zone and `others`. Also returns their IDs.
async fn zone_obstacles(
    dfs: &Dfs,
    config: &Config,
    zone: &str,
    others: &[String],
) -> Result<(Vec<String>, Vec<String>)> {
    let began = Instant::now();
    let survey = Survey::take(dfs, config).await;
    let members = survey
        .nodes()
        .map(|it| (&it.id, it.availability_zone(), it.responds()));
    let datanodes = survey
        .datanodes()
        .map(|it| (&it.name, availability_zone(&it.rack), it.state.is_alive()));
    let nodes: BTreeSet<_> = members.chain(datanodes).collect();
    let zones: BTreeSet<_> = nodes.iter().filter_map(|it| it.1).collect();
    let knows_all = survey.nameservices.iter().all(|it| it.report().is_some());
    ensure!(
        zones.contains(zone) || !knows_all,
        "unknown availability zone {zone}: the nodes' /ZONE/RACK names give [{}]",
        abridge(&zones)
    );
    let running_in = |wanted: Option<&str>| {
        let found = nodes
            .iter()
            .filter(|(_, zone, is_up)| *is_up && *zone == wanted);
        Vec::from_iter(found.map(|it| it.0.clone()))
    };
    let (mut ids, unplaced) = (running_in(Some(zone)), running_in(None));
    ids.extend_from_slice(others);
    // Any node whose zone is unknown could be in this one, including those that we cannot reach.
    let silent = survey.nodes().filter(|it| !it.responds()).map(|it| &it.id);
    let stopping = Vec::from_iter(ids.iter().chain(&unplaced).chain(silent).cloned());
    let mut reasons = check(dfs, config, survey, began, &stopping).await?;
    if !knows_all {
        reasons
            .push("the zone's DataNodes are unknown, because no active NameNode lists them".into());
    }
    if !reasons.is_empty() && !unplaced.is_empty() {
        reasons.push(format!(
            "nodes whose zone is unknown count as stopped: {}; set datanode.rack to /ZONE/RACK on their hosts",
            abridge(&unplaced)
        ));
    }
    Ok((ids, reasons))
}

async fn check(
    dfs: &Dfs,
    config: &Config,
    mut survey: Survey,
    began: Instant,
    ids: &[String],
) -> Result<Vec<String>> {
    ensure!(
        !survey.is_forbidden(),
        "access denied: {USE_ANOTHER_CERTIFICATE}"
    );
    let datanodes = select_datanodes(&survey, ids)?;
    let mut reasons = Vec::new();
    if !datanodes.is_empty() {
        for nameservice in &survey.nameservices {
            let reason = check_blocks(dfs, nameservice, &datanodes, began)
                .await
                .err()
                .or_else(|| check_writes(nameservice.report()?, &datanodes, config));
            reasons.extend(reason.map(|it| survey.qualify(nameservice, &it)));
        }
        // The scan takes seconds, in which other nodes may have stopped.
        if survey.nodes().any(|node| ids.contains(&node.id)) {
            survey = Survey::take(dfs, config).await;
        }
    }
    for nameservice in &survey.nameservices {
        let journal = check_members(&nameservice.journalnodes, ids, |ready| {
            check_journalnodes(ready.len(), nameservice.journalnodes.len())
        });
        let namenodes = check_members(&nameservice.namenodes, ids, |ready| {
            check_namenodes(
                ready
                    .iter()
                    .filter_map(|node| node.survivor(config.ha.automatic)),
            )
        });
        let found = journal.into_iter().chain(namenodes);
        reasons.extend(found.map(|it| survey.qualify(nameservice, &it)));
    }
    Ok(reasons)
}

/// Returns the IDs that belong, or may belong, to DataNodes.
fn select_datanodes<'a>(survey: &Survey, ids: &'a [String]) -> Result<BTreeSet<&'a String>> {
    let known: BTreeSet<_> = survey.datanodes().map(|it| &it.name).collect();
    let is_member = |id: &String| survey.nodes().any(|node| node.id == *id);
    let selected: BTreeSet<_> = ids
        .iter()
        .filter(|id| known.contains(id) || !is_member(id))
        .collect();
    // In safe mode, DataNodes may still be registering.
    let mut reports = survey.nameservices.iter().map(Nameservice::report);
    let knows_all = reports.all(|report| report.is_some_and(|it| it.safe_mode.is_none()));
    let unknown: Vec<_> = selected.difference(&known).collect();
    ensure!(
        unknown.is_empty() || !knows_all,
        "unknown node {}: not a configured NameNode or JournalNode, and not among the DataNodes in `hadal dfsadmin -report'",
        abridge(unknown)
    );
    Ok(selected)
}

/// If some of `nodes` are to stop, applies `check` to the ready ones that remain. Returns the
/// obstacle, along with what is wrong with the others.
fn check_members(
    nodes: &[Node],
    stopping: &[String],
    check: impl Fn(&[&Node]) -> Result<(), Obstacle>,
) -> Option<String> {
    let remaining = || nodes.iter().filter(|it| !stopping.contains(&it.id));
    if remaining().count() == nodes.len() {
        return None;
    }
    let ready: Vec<_> = remaining().filter(|it| it.obstacle().is_none()).collect();
    let mut reason = check(&ready).err()?.to_string();
    reason.extend(remaining().filter_map(|it| Some(format!("; {}: {}", it.id, it.obstacle()?))));
    Some(reason)
}

/// Returns an obstacle if new writes would fail only because other DataNodes are down. A cluster that
/// is simply too small gets none, because it could then never be restarted.
pub(super) fn check_writes(
    report: &Report,
    stopping: &BTreeSet<&String>,
    config: &Config,
) -> Option<String> {
    use DatanodeState::{Dead, Live, Stale};
    let section = &config.namenode;
    let required = usize::from(section.replication.min(section.min_write_replicas));
    let named = |states: &'static [DatanodeState]| {
        let nodes = report.datanodes.iter();
        nodes
            .filter(|it| states.contains(&it.state))
            .map(|it| &it.name)
    };
    let (stopped, running): (Vec<_>, Vec<_>) = named(&[Live]).partition(|it| stopping.contains(it));
    let down = named(&[Stale, Dead]).chain(&report.absent);
    let down: Vec<_> = down.filter(|it| !stopping.contains(it)).collect();
    let is_short = (running.len() + 1..=running.len() + down.len()).contains(&required);
    (is_short && !stopped.is_empty()).then(|| {
        format!(
            "too few DataNodes would remain for writes, because these are down: {}",
            abridge(down)
        )
    })
}

/// Has the active NameNode examine the blocks of the DataNodes `ids`.
async fn check_blocks(
    dfs: &Dfs,
    nameservice: &Nameservice,
    ids: &BTreeSet<&String>,
    began: Instant,
) -> Result<(), String> {
    let Some((active, report)) = nameservice.active().zip(nameservice.report.as_ref()) else {
        return Err("the blocks cannot be checked, because no active NameNode responds".into());
    };
    let failed = |failure: &Failure| format!("{} cannot check the blocks: {failure}", active.id);
    // A refused DataNode serves nothing, but it may be the clone of one that does.
    let all = &report.as_ref().map_err(failed)?.datanodes;
    let is_refused = |id: &String| {
        let mut states = all
            .iter()
            .filter(|it| it.name == *id)
            .map(|it| it.state)
            .peekable();
        states.peek().is_some() && states.all(|it| it == DatanodeState::Refused)
    };
    let datanodes: Vec<_> = ids
        .iter()
        .copied()
        .filter(|id| !is_refused(id))
        .cloned()
        .collect();
    let mut cursor = StopCursor::default();
    loop {
        let request = Request::CheckStop {
            datanodes: datanodes.clone(),
            elapsed_ms: began
                .elapsed()
                .saturating_sub(HEARTBEAT_TRANSIT)
                .as_millis() as u64,
            from: cursor,
        };
        let step = match active.ask(dfs, &request).await.map_err(|it| failed(&it))? {
            Response::StopCheck { step } => step,
            other => return Err(unexpected(&other).to_string()),
        };
        match step {
            // The NameNode stops answering this after a few heartbeat intervals.
            StopStep::Wait => tokio::time::sleep(WAIT).await,
            StopStep::Continue { from } => cursor = from,
            StopStep::Safe => return Ok(()),
            StopStep::Unsafe { examples } => {
                let files = abridge(examples.iter().map(|it| printable(it)));
                return Err(format!("files would become unavailable, including {files}"));
            }
        }
    }
}
