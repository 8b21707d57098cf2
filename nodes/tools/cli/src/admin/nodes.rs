//! `hadal nodes`: decommissioning and maintenance, in all nameservices at once.

use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::humanize::{self, Table};
use crate::common::operator::{self, Operator, name_unsupported, unexpected};
use crate::common::wait::{Wait, WaitArg};
use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand};
use hadal_client_core::{ClientError, FaultClass};
use hadal_config::Duration;
use hadal_config::config::Cluster;
use hadal_proto::admin::{Request, Response};
use hadal_proto::nodes::{NodeAction, NodeEntry, ServiceState};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The `nodes` subcommands.
#[derive(Subcommand, Debug)]
pub(crate) enum Nodes {
    /// List the DataNodes and their states
    List,
    /// Copy all blocks off DataNodes, so that they can be removed. A dead DataNode is declared lost
    Decommission {
        #[command(flatten)]
        selection: Selection,
        /// Proceed even if the other DataNodes cannot take all blocks, or if a dead DataNode may
        /// have the only replica of a block
        #[arg(long)]
        force: bool,
    },
    /// Prepare DataNodes for a short outage, during which their blocks are not copied
    Maintenance {
        #[command(flatten)]
        selection: Selection,
        /// End the maintenance after this long, such as 2h [default: until `nodes recommission`]
        #[arg(long = "for", value_name = "DURATION")]
        duration: Option<Duration>,
    },
    /// Put DataNodes back in service
    Recommission(Selection),
    /// Remove DataNodes that are stopped and decommissioned, or that the NameNode has not seen since it started
    Forget(Selection),
}

/// The DataNodes to change.
#[derive(Args, Debug)]
pub(crate) struct Selection {
    /// DataNode IDs
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    wait: WaitArg,
}

pub(crate) fn run(global: &Global, console: Arc<Console>, verb: Nodes) -> Result<i32> {
    operator::run(global, console, |operator| async move {
        let mut session = Session::new(global, operator);
        let (selection, action) = match verb {
            Nodes::List => return session.print_list().await.map(|()| 0),
            Nodes::Decommission { selection, force } => {
                (selection, NodeAction::Decommission { force })
            }
            Nodes::Maintenance {
                selection,
                duration,
            } => {
                let duration_ms = duration.map(|it| it.0);
                ensure!(duration_ms != Some(0), "--for must be longer than 0");
                (selection, NodeAction::Maintenance { duration_ms })
            }
            Nodes::Recommission(selection) => (selection, NodeAction::Recommission),
            Nodes::Forget(selection) => (selection, NodeAction::Forget),
        };
        session.timeout = selection.wait.wait;
        session.change(&selection, action).await.map(|()| 0)
    })
}

/// A command that applies to every nameservice, unless `-fs` selects one.
pub(super) struct Session {
    operator: Arc<Operator>,
    pub(super) nameservices: Vec<Cluster>,
    /// The value of `--wait`.
    timeout: Option<Duration>,
    json: bool,
}

/// The DataNodes of all nameservices.
#[derive(Default)]
struct Listing {
    /// Each node as seen by the nameservice that needs it most.
    nodes: BTreeMap<String, NodeEntry>,
    under_replicated: u64,
}

impl Session {
    pub(super) fn new(global: &Global, operator: Arc<Operator>) -> Self {
        let mut nameservices = operator.config.cluster.nameservice_views();
        if global.fs.is_some() {
            nameservices.truncate(1);
        }
        Self {
            operator,
            nameservices,
            timeout: None,
            json: global.json,
        }
    }

    /// Calls a nameservice's active NameNode. All requests can be repeated after a failover.
    pub(super) async fn call(&self, nameservice: &Cluster, request: &Request) -> Result<Response> {
        let operator = &self.operator;
        let window = operator.config.client.retry_window;
        let mut wait = Wait::new(window.max(self.timeout.unwrap_or_default()));
        loop {
            let error: anyhow::Error = match operator.active_among(&nameservice.namenodes).await {
                Ok(active) => match operator.ask_namenode(active, request).await {
                    Ok(response) => return Ok(response),
                    Err(error) => error.into(),
                },
                Err(error) => error,
            };
            let may_retry = match error.downcast_ref() {
                Some(ClientError::Fault(it)) if it.class == FaultClass::Busy => {
                    self.timeout.is_some()
                }
                Some(ClientError::Fault(it)) => it.is_retriable(),
                _ => true,
            };
            if !may_retry || !wait.retry(&operator.console, &error.to_string()).await {
                return Err(match self.nameservices.len() {
                    1 => error,
                    _ => name_unsupported(error)
                        .context(format!("nameservice {}", nameservice.nameservice)),
                });
            }
        }
    }

    async fn list(&self) -> Result<Listing> {
        let (mut listing, mut all) = (Listing::default(), Vec::new());
        for nameservice in &self.nameservices {
            match self.call(nameservice, &Request::ListNodes).await? {
                Response::Nodes {
                    nodes,
                    under_replicated,
                } => {
                    all.extend(nodes);
                    listing.under_replicated += under_replicated;
                }
                other => return Err(unexpected(&other)),
            }
        }
        all.sort_by_key(|it| (it.state, !it.is_live));
        for node in all {
            listing.nodes.entry(node.name.clone()).or_insert(node);
        }
        Ok(listing)
    }

    async fn print_list(&self) -> Result<()> {
        let (nodes, console) = (
            self.list().await?.nodes.into_values(),
            &self.operator.console,
        );
        if self.json {
            let objects = nodes.map(|it| {
                json!({
                    "id": it.name,
                    "rack": it.rack,
                    "live": it.is_live,
                    "state": label(it.state),
                    "until_ms": it.until_ms,
                    "held_up": it.held_up,
                })
            });
            console.json(&objects.collect());
            return Ok(());
        }
        let mut table = Table::new(&[false; 4]);
        table.row(["ID", "RACK", "LIVE", "STATE"].map(String::from));
        for node in nodes {
            let (live, state) = (if node.is_live { "yes" } else { "no" }, describe(&node));
            table.row([
                node.name,
                node.rack.unwrap_or("unknown".into()),
                live.into(),
                state,
            ]);
        }
        table.lines().iter().for_each(|it| console.line(it));
        Ok(())
    }

    async fn change(&self, selection: &Selection, action: NodeAction) -> Result<()> {
        let mut changed = BTreeSet::new();
        // No nameservice changes unless all of them would.
        for dry_run in [true, false] {
            let request = Request::ChangeNodes {
                names: selection.ids.clone(),
                action,
                dry_run,
            };
            for nameservice in &self.nameservices {
                match self.call(nameservice, &request).await? {
                    Response::ChangedNodes { names } => changed.extend(names),
                    other => return Err(unexpected(&other)),
                }
            }
        }
        let listing = match self.timeout {
            Some(timeout) => {
                self.await_completion(&selection.ids, action, Wait::new(timeout))
                    .await?
            }
            None => self.list().await?,
        };
        let console = &self.operator.console;
        let results = selection.ids.iter().map(|id| {
            let state = listing
                .nodes
                .get(id)
                .map_or("forgotten", |it| label(it.state));
            (id, state, changed.contains(id))
        });
        if self.json {
            let objects = results.map(
                |(id, state, changed)| json!({ "id": id, "state": state, "changed": changed }),
            );
            console.json(&objects.collect());
            return Ok(());
        }
        for (id, state, is_changed) in results {
            let already = if is_changed { "" } else { "already " };
            console.line(format!("{id}: {already}{}", state.replace('_', " ")));
        }
        Ok(())
    }

    async fn await_completion(
        &self,
        ids: &[String],
        action: NodeAction,
        mut wait: Wait,
    ) -> Result<Listing> {
        let goal = match action {
            NodeAction::Decommission { .. } => ServiceState::Decommissioned,
            NodeAction::Maintenance { .. } => ServiceState::InMaintenance,
            NodeAction::Recommission => ServiceState::InService,
            NodeAction::Forget => return self.list().await,
        };
        loop {
            let listing = self.list().await?;
            let nodes = ids.iter().filter_map(|id| listing.nodes.get(id));
            let mut lines = Vec::new();
            for node in nodes.filter(|it| it.state != goal) {
                ensure!(
                    node.state != ServiceState::InService,
                    "{} was put back in service",
                    node.name
                );
                lines.push(format!("  {}: {}", node.name, describe(node)));
            }
            if lines.is_empty() {
                return Ok(listing);
            }
            let progress = format!(
                "{} left to copy\n{}",
                humanize::plural(listing.under_replicated, "block"),
                lines.join("\n")
            );
            if !wait.retry(&self.operator.console, &progress).await {
                bail!("timed out, but the work continues: {progress}");
            }
        }
    }
}

/// Returns the state's name in JSON output.
fn label(state: ServiceState) -> &'static str {
    match state {
        ServiceState::InService => "in_service",
        ServiceState::EnteringMaintenance => "entering_maintenance",
        ServiceState::Decommissioning => "decommissioning",
        ServiceState::InMaintenance => "in_maintenance",
        ServiceState::Decommissioned => "decommissioned",
    }
}

fn describe(node: &NodeEntry) -> String {
    let mut text = label(node.state).replace('_', " ");
    text.extend(
        node.until_ms
            .map(|it| format!(" until {}", humanize::report_time(it))),
    );
    text.extend(node.held_up.first().map(|it| format!(", held up by {it}")));
    text
}
