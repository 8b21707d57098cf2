//! The inputs and outputs of one check.

use crate::args::FsckArgs;
use crate::availability_zones::zones_of;
use crate::check::ClusterState;
use anyhow::{Result, anyhow, bail};
use hadal_client_core::{ClientError, Dfs, FaultClass, NamenodeAddress};
use hadal_env::Expect;
use hadal_proto::admin::{Request, Response};
use hadal_types::{BlockId, Role};
use tokio::sync::mpsc;

/// Number of files to check concurrently.
pub(crate) const CONCURRENT_CHECKS: usize = 32;

/// What to check, and where to report.
pub struct Fsck {
    /// A client for the user who has asked for the check.
    pub dfs: Dfs,
    /// The active NameNode, or why it is unknown. Without it, the DataNodes' states are unknown.
    pub namenode: Result<NamenodeAddress, String>,
    /// The absolute path to check, which takes the place of `args.path`.
    pub path: String,
    /// The options.
    pub args: FsckArgs,
    /// Whether to report with one [`Event::Json`] instead of with lines.
    pub json: bool,
    /// The check pauses while this channel is full.
    pub events: mpsc::Sender<Event>,
}

/// A piece of output.
#[derive(Debug)]
pub enum Event {
    /// One line of the report. Any line break in it is part of a file name.
    Line(String),
    /// A message that is not part of the report.
    Remark(String),
    /// A problem that does not stop the check.
    Error(String),
    /// The whole report.
    Json(serde_json::Value),
    /// A path and its lost blocks, for `-list-corruptfileblocks`.
    Corrupt(String, Vec<BlockId>),
    /// The directory that is being checked.
    Progress(String),
}

/// How a check has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The report is complete, and this is the exit code for `hadal fsck`.
    Checked(i32),
    /// All known files are healthy, but the NameNode's metadata is stale and lacks newer ones.
    StaleMetadata,
    /// `-move` or `-delete` has failed for some file.
    ActionFailed,
}

impl Fsck {
    pub(crate) async fn emit(&self, event: Event) -> Result<()> {
        let sent = self.events.send(event).await;
        sent.map_err(|_| anyhow!("the report is no longer being read"))
    }

    /// Adds lines to the report, unless it is in JSON.
    pub(crate) async fn print(&self, lines: Vec<String>) -> Result<()> {
        if !self.json {
            for line in lines {
                self.emit(Event::Line(line)).await?;
            }
        }
        Ok(())
    }

    /// Calls the active NameNode with the privileges of the client's certificate, not of its user.
    pub(crate) async fn admin(&self, request: Request) -> Result<Response, ClientError> {
        let namenode = self.namenode.clone().map_err(ClientError::Setup)?;
        let expect = Expect::node(Role::Namenode, namenode.name);
        self.dfs.admin(namenode.address, &expect, &request).await
    }

    pub(crate) async fn cluster_state(&self) -> Result<ClusterState> {
        let mut cluster = match self.admin(Request::DatanodeReport).await? {
            Response::Datanodes { nodes, .. } => ClusterState::new(&nodes),
            other => bail!("unexpected response {}", other.name()),
        };
        if zones_of(&cluster.racks).len() > 1
            && let Response::NamenodeStats { stats } = self.admin(Request::NamenodeStats).await?
        {
            cluster.spreads_over_zones = stats.is_zone_aware;
        }
        Ok(cluster)
    }
}

/// Tolerates the loss of something that was deleted during the check.
pub(crate) fn if_found<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.class() == Some(FaultClass::NotFound) => Ok(None),
        result => result.map(Some),
    }
}
