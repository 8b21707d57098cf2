//! `hadal init`. [`hadal_qjournal::first_start`] makes the decisions.

use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::operator::unexpected;
use crate::common::wait::{Wait, WaitArg};
use crate::common::{humanize, session};
use anyhow::{Context, Result, ensure};
use clap::Args;
use futures_util::future::join_all;
use hadal_client_core::{ClientError, Dfs, FaultClass};
use hadal_config::config::{Cluster, Member};
use hadal_env::Expect;
use hadal_proto::admin::{Request, Response};
use hadal_qjournal::first_start::{InitStep, Journal, Obstacle, init_step};
use hadal_types::{ClusterId, NamespaceInfo, Role};
use serde_json::json;

/// How long a node may take to respond. In a new cluster, the NameNodes use up all of this time.
const RESPONSE_TIMEOUT_MS: u64 = 3_000;

/// Options for `init`.
#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    wait: WaitArg,
}

/// Requests every nameservice that does not exist yet.
pub(crate) fn run(global: &Global, console: &Console, args: &InitArgs) -> Result<i32> {
    let mut config = global.load(console)?.config;
    config.client.retry_window.0 = RESPONSE_TIMEOUT_MS;
    let mut nameservices = config.cluster.nameservice_views();
    ensure!(
        nameservices.iter().all(|it| !it.journalnodes.is_empty()),
        "cluster.journalnodes is empty: list the JournalNodes in the configuration. A cluster with a shared edits directory is created with `hadal namenode -format` instead"
    );
    // Concurrent commands agree on the cluster ID by starting with the same nameservice.
    nameservices.sort_by(|a, b| a.nameservice.cmp(&b.nameservice));
    let (cluster, is_new) = session::runtime()?.block_on(async {
        // A Kerberos login would need a running NameNode.
        let dfs = session::connect(&config)?;
        let mut init = Init {
            dfs,
            nameservices,
            has_requested: false,
        };
        let outcome = init.run(console, args.wait.start()).await;
        init.dfs.close().await;
        outcome.map(|cluster| (cluster, init.has_requested))
    })?;
    if global.json {
        console.json(&json!({ "cluster_id": cluster.0, "changed": is_new }));
    } else {
        let already = if is_new { "" } else { "already " };
        console.line(format!("{already}initialized cluster {cluster}"));
    }
    console.flush();
    Ok(0)
}

struct Init {
    dfs: Dfs,
    nameservices: Vec<Cluster>,
    has_requested: bool,
}

impl Init {
    async fn run(&mut self, console: &Console, mut wait: Wait) -> Result<ClusterId> {
        loop {
            match self.step().await {
                Ok(Some(cluster)) => return Ok(cluster),
                Ok(None) => {}
                Err(error) => {
                    if !is_transient(&error) || !wait.retry(console, &error.to_string()).await {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Sends the request to one more JournalNode, or returns the cluster ID if none needs it.
    async fn step(&mut self) -> Result<Option<ClusterId>> {
        let (mut cluster, mut next) = (None, None);
        for nameservice in &self.nameservices {
            match self.decide(nameservice).await? {
                InitStep::Done(info) => cluster = cluster.or(Some(info.cluster_id)),
                InitStep::Request { journalnode, info } => {
                    next = next.or(Some((nameservice, journalnode, info)));
                }
            }
        }
        let Some((nameservice, journalnode, info)) = next else {
            return Ok(cluster);
        };
        if info.is_none()
            && let Some(namenode) = self.running_namenode(nameservice).await
        {
            // A concurrent command may have created the cluster in the meantime.
            return match self.decide(nameservice).await? {
                InitStep::Done(_) => Ok(None),
                InitStep::Request { .. } => Err(Obstacle::JournalLost(namenode).into()),
            };
        }
        let random = || getrandom::u64().expect("the system provides random numbers");
        let info =
            info.unwrap_or_else(|| NamespaceInfo::generate(cluster, humanize::now_ms(), random));
        let Member { id, address, .. } = &nameservice.journalnodes[journalnode];
        self.dfs.request_format(address, id, info).await?;
        self.has_requested = true;
        Ok(None)
    }

    async fn decide(&self, nameservice: &Cluster) -> Result<InitStep> {
        let queries = nameservice.journalnodes.iter().map(|member| async move {
            let journal = match self.journal(member).await {
                Ok(journal) => journal,
                Err(error) => match error.downcast()? {
                    ClientError::Unreachable { reason, .. } => {
                        Journal::Unknown(format!("{}: {reason}", member.address))
                    }
                    error if error.class() == Some(FaultClass::Forbidden) => {
                        return Err(error)
                            .context("`hadal init` needs the superuser's certificate");
                    }
                    error => Journal::Unknown(error.to_string()),
                },
            };
            Ok((member.id.clone(), journal))
        });
        let journals: Result<Vec<_>> = join_all(queries).await.into_iter().collect();
        Ok(init_step(&journals?)?)
    }

    async fn journal(&self, member: &Member) -> Result<Journal> {
        // The status is enough to recognize a cluster, and any node's certificate may read it.
        match self.status(Role::Journalnode, member).await? {
            Response::Status { status } if status.info != NamespaceInfo::default() => {
                Ok(Journal::Formatted(status.info))
            }
            Response::Status { .. } => Ok(self
                .dfs
                .journal_state(&member.address, &member.id)
                .await?
                .into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns a NameNode that responds, even with an error. Only one that has a namespace can.
    async fn running_namenode(&self, nameservice: &Cluster) -> Option<String> {
        let queries = nameservice.namenodes.iter().map(|member| async move {
            let status = self.status(Role::Namenode, member).await;
            matches!(status, Ok(_) | Err(ClientError::Fault(_))).then(|| member.id.clone())
        });
        join_all(queries).await.into_iter().flatten().next()
    }

    async fn status(&self, role: Role, member: &Member) -> Result<Response, ClientError> {
        let expect = Expect::node(role, member.id.clone());
        self.dfs
            .admin(&member.address, &expect, &Request::GetStatus)
            .await
    }
}

/// Only silence is worth waiting out. A sign of an existing cluster must end the command, or the
/// request would go through as soon as that cluster's NameNodes stopped.
fn is_transient(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Obstacle::Unreachable { .. }))
        || matches!(error.downcast_ref(), Some(ClientError::Unreachable { .. }))
}
