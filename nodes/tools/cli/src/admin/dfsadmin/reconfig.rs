//! `dfsadmin -reconfig`. The output has HDFS's wording, because scripts wait for it.

use crate::common::humanize::report_time;
use crate::common::operator::{Operator, unexpected};
use anyhow::{Result, ensure};
use clap::ValueEnum;
use futures_util::{StreamExt, stream};
use hadal_proto::admin::{DATA_DIRS_SETTING, Reconfiguration, Request, Response};
use hadal_types::Role;
use serde_json::json;
use std::net::SocketAddr;

/// The number of DataNodes to contact at a time.
const CONCURRENT_NODES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum NodeKind {
    Datanode,
    #[value(hide = true)]
    Namenode,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Action {
    Start,
    Status,
    Properties,
}

pub(crate) async fn run(
    operator: &Operator,
    kind: NodeKind,
    id: &str,
    action: Action,
) -> Result<i32> {
    ensure!(
        kind == NodeKind::Datanode,
        "reconfiguring a NameNode is not supported: restart the NameNodes one at a time instead"
    );
    if id != "livenodes" {
        let (name, address) = operator.datanode(id).await?;
        return run_on(operator, id, (&name, address), action)
            .await
            .map(|()| 0);
    }
    let (_, nodes) = operator.datanodes().await?;
    let calls = nodes
        .iter()
        .filter(|it| it.state.is_alive())
        .map(|node| async move {
            let outcome = run_on(operator, &node.name, (&node.name, node.address), action).await;
            outcome.map_err(|error| operator.console.remark(format!("{}: {error:#}", node.name)))
        });
    let outcomes: Vec<_> = stream::iter(calls)
        .buffer_unordered(CONCURRENT_NODES)
        .collect()
        .await;
    Ok(outcomes.iter().any(Result::is_err).into())
}

async fn run_on(
    operator: &Operator,
    id: &str,
    (name, address): (&str, SocketAddr),
    action: Action,
) -> Result<()> {
    let request = match action {
        Action::Start => Request::StartReconfiguration,
        Action::Status | Action::Properties => Request::GetReconfiguration,
    };
    let (text, json) = match operator
        .ask(Role::Datanode, name, address, &request)
        .await?
    {
        Response::Done => (
            format!("Started reconfiguration task on node [{id}]."),
            json!({ "datanode": name }),
        ),
        Response::Reconfiguration { .. } if action == Action::Properties => (
            format!("Node [{id}] Reconfigurable properties:\n{DATA_DIRS_SETTING}"),
            json!({ "datanode": name, "properties": [DATA_DIRS_SETTING] }),
        ),
        Response::Reconfiguration { latest } => {
            let status = latest
                .as_ref()
                .map_or("no task was found.".into(), describe);
            (
                format!("Reconfiguring status for node [{id}]: {status}"),
                json!({ "datanode": name, "task": latest.as_ref().map(to_json) }),
            )
        }
        other => return Err(unexpected(&other)),
    };
    if operator.console.json {
        operator.console.json(&json);
    } else {
        text.lines().for_each(|line| operator.console.line(line));
    }
    Ok(())
}

fn describe(task: &Reconfiguration) -> String {
    let started = report_time(task.started_ms);
    let Some(ended) = task.ended_ms.map(report_time) else {
        return format!("started at {started} and is still running.");
    };
    let mut text = format!("started at {started} and finished at {ended}.");
    for change in &task.changes {
        let verdict = match change.error {
            None => "SUCCESS: Changed",
            Some(_) => "FAILED: Change",
        };
        let (key, from, to) = (&change.key, &change.from, &change.to);
        text += &format!("\n{verdict} property {key}\n\tFrom: \"{from}\"\n\tTo: \"{to}\"");
        if let Some(error) = &change.error {
            text += &format!("\n\tError: {error}.");
        }
    }
    text
}

fn to_json(task: &Reconfiguration) -> serde_json::Value {
    let changes: Vec<_> = task
        .changes
        .iter()
        .map(|it| json!({ "key": it.key, "from": it.from, "to": it.to, "error": it.error }))
        .collect();
    json!({ "started_ms": task.started_ms, "ended_ms": task.ended_ms, "changes": changes })
}
