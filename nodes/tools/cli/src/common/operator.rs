//! An operator's connection to the cluster, and the helper calls shared by the admin tools.

use super::console::Console;
use super::global::Global;
use super::paths::{EMPTY_PATH, home_of, normalize};
use super::{session, uri};
use anyhow::{Context, Result, bail};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use hadal_client_core::{ClientError, Dfs, FaultClass};
use hadal_config::Config;
use hadal_config::config::Member;
use hadal_env::{Address, Expect};
use hadal_proto::admin::{DatanodeStatus, NodeStatus, Request, Response};
use hadal_proto::client::FsStats;
use hadal_quic::host;
use hadal_types::{HaState, Role};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An operator's session with the cluster.
pub(crate) struct Operator {
    pub(crate) dfs: Dfs,
    pub(crate) config: Config,
    /// The user named in the client certificate.
    pub(crate) user: String,
    pub(crate) console: Arc<Console>,
}

/// Connects to the cluster and runs `work`.
pub(crate) fn run<F, W>(global: &Global, console: Arc<Console>, work: W) -> Result<i32>
where
    F: Future<Output = Result<i32>>,
    W: FnOnce(Arc<Operator>) -> F,
{
    run_on(global, console, None, work)
}

/// Like [`run`], but if `path` is a URI, connects to the nameservice in that URI.
pub(crate) fn run_on<F, W>(
    global: &Global,
    console: Arc<Console>,
    path: Option<&str>,
    work: W,
) -> Result<i32>
where
    F: Future<Output = Result<i32>>,
    W: FnOnce(Arc<Operator>) -> F,
{
    let mut config = global.load(&console)?.config;
    if let Some(selected_cluster) = uri::other_nameservice(path, &config.cluster) {
        config.cluster = selected_cluster;
    }
    let runtime = session::runtime()?;
    let code = runtime.block_on(async {
        let (dfs, user) = session::connect_as(&config)?;
        let operator = Arc::new(Operator {
            dfs,
            config,
            user,
            console: Arc::clone(&console),
        });
        let code = work(Arc::clone(&operator)).await;
        operator.dfs.close().await;
        code
    });
    console.flush();
    runtime.shutdown_background();
    code.map_err(name_unsupported)
}

/// Adds Hadoop's exception name to an error about an unsupported feature.
pub(crate) fn name_unsupported(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<ClientError>() {
        Some(fault) if fault.class() == Some(FaultClass::Unsupported) => {
            anyhow::anyhow!("UnsupportedOperationException: {fault}")
        }
        _ => error,
    }
}

impl Operator {
    /// Resolves a path given by the user to an absolute path. The input may be relative to the
    /// user's home directory, or it may be a URI for this cluster.
    pub(crate) fn path(&self, input: &str) -> Result<String> {
        anyhow::ensure!(!input.is_empty(), EMPTY_PATH);
        let path = uri::path_of(input, &self.config.cluster).map_err(anyhow::Error::msg)?;
        Ok(normalize(&home_of(&self.user), path))
    }

    /// Returns the NameNode with the given ID.
    pub(crate) fn namenode(&self, id: &str) -> Result<&Member> {
        member("NameNode", &self.config.cluster.namenodes, id)
    }

    /// Returns the JournalNode with the given ID.
    pub(crate) fn journalnode(&self, id: &str) -> Result<&Member> {
        member("JournalNode", &self.config.cluster.journalnodes, id)
    }

    /// Sends a request to one node.
    pub(crate) async fn ask(
        &self,
        role: Role,
        id: &str,
        address: impl Into<Address>,
        request: &Request,
    ) -> Result<Response, ClientError> {
        let expect = Expect::node(role, id.to_owned());
        self.dfs.admin(address, &expect, request).await
    }

    /// Sends a request to a NameNode.
    pub(crate) async fn ask_namenode(
        &self,
        member: &Member,
        request: &Request,
    ) -> Result<Response, ClientError> {
        self.ask(Role::Namenode, &member.id, &member.address, request)
            .await
    }

    /// Fetches a NameNode's status.
    pub(crate) async fn status<'a>(
        &self,
        member: &'a Member,
    ) -> (&'a Member, Result<NodeStatus, String>) {
        let response = self.ask_namenode(member, &Request::GetStatus).await;
        let status = match response {
            Ok(Response::Status { status }) => Ok(status),
            Ok(other) => Err(unexpected(&other).to_string()),
            Err(error) => Err(error.to_string()),
        };
        (member, status)
    }

    /// Fetches the status of every NameNode, in configuration order.
    pub(crate) async fn statuses(&self) -> Vec<(&Member, Result<NodeStatus, String>)> {
        let members = &self.config.cluster.namenodes;
        join_all(members.iter().map(|member| self.status(member))).await
    }

    /// Returns the first NameNode that reports being active, without waiting for the others. If
    /// only one NameNode is configured, it is returned without a status check.
    pub(crate) async fn active(&self) -> Result<&Member> {
        self.active_among(&self.config.cluster.namenodes).await
    }

    /// Like [`Self::active`], for the NameNodes of any nameservice.
    pub(crate) async fn active_among<'a>(&self, members: &'a [Member]) -> Result<&'a Member> {
        if let [only] = members {
            return Ok(only);
        }
        let ask = |member: &'a Member| async move {
            (member, self.ask_namenode(member, &Request::GetStatus).await)
        };
        let mut responses: FuturesUnordered<_> = members.iter().map(ask).collect();
        let mut states = Vec::new();
        while let Some((member, status)) = responses.next().await {
            match status {
                Ok(Response::Status { status }) if status.state == HaState::Active => {
                    return Ok(member);
                }
                Ok(Response::Status { status }) => {
                    states.push(format!("{} is {}", member.id, status.state))
                }
                Ok(other) => states.push(format!("{}: {}", member.id, unexpected(&other))),
                // The certificate's role decides this, so every NameNode would refuse.
                Err(error) if error.class() == Some(FaultClass::Forbidden) => {
                    return Err(error.into());
                }
                Err(error) => states.push(format!("{}: {error}", member.id)),
            }
        }
        states.sort();
        bail!("no NameNode is active: {}", states.join("; "))
    }

    /// Sends a request to the active NameNode.
    pub(crate) async fn ask_active(&self, request: &Request) -> Result<Response> {
        let active = self.active().await?;
        Ok(self.ask_namenode(active, request).await?)
    }

    /// Fetches the active NameNode's view of all DataNodes.
    pub(crate) async fn datanodes(&self) -> Result<(FsStats, Vec<DatanodeStatus>)> {
        match self.ask_active(&Request::DatanodeReport).await? {
            Response::Datanodes { stats, nodes } => Ok((stats, nodes)),
            other => Err(unexpected(&other)),
        }
    }

    /// Looks up a DataNode by ID or address, and returns its name and address.
    pub(crate) async fn datanode(&self, id: &str) -> Result<(String, SocketAddr)> {
        let (_, nodes) = self.datanodes().await?;
        let addresses = id
            .parse::<Address>()
            .map_or(Vec::new(), |it| host::resolve(&it));
        let found = nodes
            .iter()
            .find(|node| node.name == id || addresses.contains(&node.address));
        let Some(node) = found else {
            let known: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
            bail!(
                "unknown DataNode `{id}'; known DataNodes: {}",
                join_names(&known)
            );
        };
        Ok((node.name.clone(), node.address))
    }
}

fn member<'a>(role_name: &str, members: &'a [Member], id: &str) -> Result<&'a Member> {
    members
        .iter()
        .find(|member| member.id == id)
        .with_context(|| {
            let known: Vec<&str> = members.iter().map(|member| member.id.as_str()).collect();
            format!(
                "no {role_name} `{id}' in the configuration; configured IDs: {}",
                join_names(&known)
            )
        })
}

fn join_names(names: &[&str]) -> String {
    match names {
        [] => "none".into(),
        _ => names.join(", "),
    }
}

/// Builds the error for a response that does not match the request.
pub(crate) fn unexpected(response: &Response) -> anyhow::Error {
    anyhow::anyhow!(
        "unexpected response {}: the node is running a different version",
        response.name()
    )
}

/// The pause between two polls of a NameNode.
pub(crate) const WAIT: Duration = Duration::from_millis(250);

/// Sends a request to the active NameNode, retrying if the NameNode is not ready yet (for example,
/// just after startup).
pub(crate) async fn call_when_ready(operator: &Operator, request: &Request) -> Result<Response> {
    let started = Instant::now();
    let window = operator.config.client.retry_window.0;
    loop {
        let active = operator.active().await?;
        match operator.ask_namenode(active, request).await {
            Ok(response) => return Ok(response),
            Err(error)
                if error.class() == Some(FaultClass::Retry)
                    && started.elapsed() < Duration::from_millis(window) =>
            {
                tokio::time::sleep(WAIT).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_id_error_lists_known_ids() {
        let members = [Member {
            id: "nn1".into(),
            address: ([127, 0, 0, 1], 1).into(),
            http: None,
        }];
        assert_eq!(member("NameNode", &members, "nn1").unwrap().id, "nn1");
        let error = member("NameNode", &members, "nn2").unwrap_err().to_string();
        assert_eq!(
            error,
            "no NameNode `nn2' in the configuration; configured IDs: nn1"
        );
        let error = member("JournalNode", &[], "jn1").unwrap_err().to_string();
        assert!(error.ends_with("configured IDs: none"));
    }
}
