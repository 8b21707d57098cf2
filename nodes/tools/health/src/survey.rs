//! Asks the NameNodes and JournalNodes of every nameservice for their state. DataNodes are not
//! contacted, because there can be thousands: the active NameNodes describe them.

use chrono::Utc;
use futures_util::future::join_all;
use hadal_client_core::{ClientError, Dfs, FaultClass};
use hadal_config::Config;
use hadal_config::config::{Cluster, Member};
use hadal_env::{Address, Expect};
use hadal_failover::stop_check::Survivor;
use hadal_failover::zone_check::{self, Duty, ZoneOutlook};
use hadal_proto::admin::{
    DatanodeStatus, Diagnosis, NamenodeStats, NodeStatus, Request, Response, SafeModeAction,
};
use hadal_proto::client::FsStats;
use hadal_proto::nodes::{DatanodeState, ServiceState};
use hadal_proto::sharing::TopReport;
use hadal_types::{HaState, Role, TxId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How many times to look again whether a JournalNode has acknowledged an edit.
const LAG_RECHECKS: usize = 4;
const LAG_RECHECK_PAUSE: Duration = Duration::from_millis(250);
const DAY_S: i64 = 24 * 3_600;
pub const STATUS_WITHHELD: &str = "it does not show its status to this user";

/// Sends a request to a [`Node`], and extracts a value from the expected response.
macro_rules! fetch {
    ($node:expr, $dfs:expr, $request:expr, $response:pat => $value:expr) => {
        $node
            .ask($dfs, &$request)
            .await
            .and_then(|response| match response {
                $response => Ok($value),
                other => Err(Failure::unexpected(&other)),
            })
    };
}

/// Why a node's state is unknown.
#[derive(Clone, Debug)]
pub enum Failure {
    Unreachable(String),
    /// The node asks to be tried again, usually because it is starting.
    NotYet(String),
    Forbidden(String),
    Unsupported,
    Rejected(String),
}

impl Failure {
    fn unexpected(response: &Response) -> Self {
        let name = response.name();
        Self::Rejected(format!(
            "unexpected response {name}: the node is running a different version"
        ))
    }
}

fn now_ms() -> u64 {
    u64::try_from(Utc::now().timestamp_millis()).unwrap_or(0)
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Fault(fault) => match fault.class {
                FaultClass::Forbidden => Self::Forbidden(fault.message),
                FaultClass::Unsupported => Self::Unsupported,
                FaultClass::Retry => Self::NotYet(fault.message),
                _ => Self::Rejected(fault.message),
            },
            ClientError::Unreachable { reason, .. } => Self::Unreachable(reason),
            other => Self::Rejected(other.to_string()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(reason) | Self::NotYet(reason) | Self::Rejected(reason) => {
                f.write_str(reason)
            }
            Self::Forbidden(_) => f.write_str(STATUS_WITHHELD),
            Self::Unsupported => {
                f.write_str("UnsupportedOperation: its version of Hadal is too old for this check")
            }
        }
    }
}

/// What a NameNode or JournalNode says about itself.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: NodeStatus,
    pub diagnosis: Diagnosis,
    /// Set for a NameNode.
    pub stats: Option<Box<NamenodeStats>>,
    /// How far the node's clock is ahead of this host's.
    pub ahead_ms: i64,
    /// The number of whole days until the node's certificate expires.
    pub certificate_days: Option<i64>,
}

/// A NameNode or JournalNode.
#[derive(Clone, Debug)]
pub struct Node {
    pub role: Role,
    pub id: String,
    pub address: Address,
    pub reply: Result<Reply, Failure>,
}

impl Node {
    pub async fn query(dfs: &Dfs, role: Role, id: &str, address: &Address) -> Self {
        let mut node = Self {
            role,
            id: id.into(),
            address: address.clone(),
            reply: Err(Failure::NotYet("not queried yet".into())),
        };
        node.reply = node.fetch_reply(dfs).await;
        node
    }

    async fn fetch_reply(&self, dfs: &Dfs) -> Result<Reply, Failure> {
        let before = now_ms();
        let status = fetch!(self, dfs, Request::GetStatus, Response::Status { status } => status)?;
        // The node read its clock during the call. Only a reading outside that window is skew.
        let local_ms = status.wall_ms.max(before).min(now_ms());
        let diagnosis =
            fetch!(self, dfs, Request::Diagnose, Response::Diagnosis { diagnosis } => diagnosis)?;
        let mut stats = None;
        if self.role == Role::Namenode {
            stats = Some(self.fetch_stats(dfs).await?);
        }
        let expiry_s = dfs
            .certificate_expiry(&self.address, &self.expect())
            .await?;
        let now_s = (before / 1_000).cast_signed();
        Ok(Reply {
            ahead_ms: status.wall_ms.wrapping_sub(local_ms).cast_signed(),
            certificate_days: expiry_s.map(|it| (it - now_s).div_euclid(DAY_S)),
            status,
            diagnosis,
            stats,
        })
    }

    async fn fetch_stats(&self, dfs: &Dfs) -> Result<Box<NamenodeStats>, Failure> {
        fetch!(self, dfs, Request::NamenodeStats, Response::NamenodeStats { stats } => stats)
    }

    fn expect(&self) -> Expect {
        Expect::node(self.role, self.id.clone())
    }

    pub async fn ask(&self, dfs: &Dfs, request: &Request) -> Result<Response, Failure> {
        Ok(dfs.admin(&self.address, &self.expect(), request).await?)
    }

    pub fn responds(&self) -> bool {
        !matches!(self.reply, Err(Failure::Unreachable(_)))
    }

    pub fn stats(&self) -> Option<&NamenodeStats> {
        self.reply.as_ref().ok()?.stats.as_deref()
    }

    pub fn availability_zone(&self) -> Option<&str> {
        let reply = self.reply.as_ref().ok()?;
        reply.diagnosis.availability_zone.as_deref()
    }

    /// Describes a NameNode. `is_automatic` applies if it does not report its `ha.automatic`.
    pub fn survivor(&self, is_automatic: bool) -> Option<Survivor<'_>> {
        let stats = self.stats()?;
        Some(Survivor {
            id: &self.id,
            state: stats.state,
            is_automatic: stats.automatic_failover.unwrap_or(is_automatic),
        })
    }

    /// Returns why the cluster cannot rely on this node, or `None` if it is healthy and ready.
    pub fn obstacle(&self) -> Option<String> {
        match &self.reply {
            Ok(Reply { diagnosis, .. }) => {
                let not_ready = Some(diagnosis.not_ready.clone()).filter(|it| !it.is_empty());
                diagnosis.summary().or(not_ready)
            }
            Err(failure) => Some(self.without_name(&failure.to_string())),
        }
    }

    /// Returns whether this JournalNode seems ready, but has not acknowledged `txid`.
    fn lags(&self, active: &NamenodeStats, txid: TxId) -> bool {
        let lag = active.journal_lag.iter().find(|it| it.name == self.id);
        let behind = lag.and_then(|it| it.behind);
        self.obstacle().is_none()
            && behind.is_none_or(|it| active.last_written.0.saturating_sub(it) < txid.0)
    }

    /// Removes `ROLE/ID at ADDRESS: ` from a transport error, because callers name the node.
    fn without_name(&self, error: &str) -> String {
        if let Some((kind, rest)) = error.split_once(&format!("{}/{} at ", self.role, self.id))
            && let Some((_address, detail)) = rest.split_once(": ")
        {
            return format!("{kind}{detail}");
        }
        error.into()
    }
}

/// What an active NameNode says about its nameservice.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub stats: FsStats,
    pub datanodes: Vec<DatanodeStatus>,
    /// The IDs of the DataNodes that have been down since before the NameNode started.
    pub absent: Vec<String>,
    /// Why safe mode is on, if it is.
    pub safe_mode: Option<String>,
    /// Who has loaded the nameservice in the last minute. `None` if the caller may not know.
    pub load: Option<TopReport>,
}

impl Report {
    pub async fn fetch(dfs: &Dfs, active: &Node) -> Result<Self, Failure> {
        let (stats, datanodes) = fetch!(active, dfs, Request::DatanodeReport, Response::Datanodes { stats, nodes } => (stats, nodes))?;
        Self::complete(dfs, active, stats, datanodes).await
    }

    /// Like [`Self::fetch`], for a caller that has `active`'s DataNode report already.
    pub async fn complete(
        dfs: &Dfs,
        active: &Node,
        stats: FsStats,
        mut datanodes: Vec<DatanodeStatus>,
    ) -> Result<Self, Failure> {
        // The report does not show that a dead node was decommissioned, or that a live one has just
        // stopped.
        let entries =
            fetch!(active, dfs, Request::ListNodes, Response::Nodes { nodes, .. } => nodes)?;
        for node in &mut datanodes {
            let Ok(at) = entries.binary_search_by(|it| it.name.cmp(&node.name)) else {
                continue;
            };
            node.state = match (node.state, entries[at].state) {
                (DatanodeState::Dead, ServiceState::Decommissioned) => {
                    DatanodeState::Decommissioned
                }
                (DatanodeState::Live, _) if !entries[at].is_live => DatanodeState::Stale,
                (state, _) => state,
            };
        }
        let is_refused = |name: &String| datanodes.iter().any(|it| it.name == *name);
        let absent = entries
            .into_iter()
            .filter(|it| it.is_absent() && !is_refused(&it.name));
        let absent = absent.map(|it| it.name).collect();
        let request = Request::SafeMode {
            action: SafeModeAction::Get,
        };
        let safe_mode = fetch!(active, dfs, request, Response::SafeMode { on, message } => on.then_some(message))?;
        let load = fetch!(active, dfs, Request::Top, Response::Top { report } => *report).ok();
        Ok(Self {
            stats,
            datanodes,
            absent,
            safe_mode,
            load,
        })
    }
}

#[derive(Clone, Debug)]
pub struct Nameservice {
    /// Empty if the only nameservice has no name.
    pub name: String,
    pub namenodes: Vec<Node>,
    pub journalnodes: Vec<Node>,
    /// `None` if no NameNode is active.
    pub report: Option<Result<Arc<Report>, Failure>>,
}

impl Nameservice {
    async fn query(dfs: &Dfs, view: Cluster) -> Self {
        let query = async |role, members: &[Member]| {
            join_all(
                members
                    .iter()
                    .map(|it| Node::query(dfs, role, &it.id, &it.address)),
            )
            .await
        };
        let (namenodes, journalnodes) = futures_util::join!(
            query(Role::Namenode, &view.namenodes),
            query(Role::Journalnode, &view.journalnodes)
        );
        let mut this = Self {
            name: view.nameservice,
            namenodes,
            journalnodes,
            report: None,
        };
        if let Some(active) = this.active().cloned() {
            this.report = Some(Report::fetch(dfs, &active).await.map(Arc::new));
            this.await_journalnodes(dfs, &active).await;
        }
        this
    }

    /// Gives the JournalNodes a moment to acknowledge what `active` had committed.
    async fn await_journalnodes(&mut self, dfs: &Dfs, active: &Node) {
        let Some(mut stats) = active.stats().cloned() else {
            return;
        };
        let committed = stats.committed;
        for _ in 0..LAG_RECHECKS {
            if !self
                .journalnodes
                .iter()
                .any(|it| it.lags(&stats, committed))
            {
                return;
            }
            tokio::time::sleep(LAG_RECHECK_PAUSE).await;
            let Ok(newer) = active.fetch_stats(dfs).await else {
                break;
            };
            stats = *newer;
        }
        self.mark_lagging_journalnodes(&active.id, &stats, committed);
    }

    /// Marks the JournalNodes as not ready that lack edits which `active` had `committed` about a
    /// second before it reported `stats`. They take seconds to notice a broken connection themselves.
    pub fn mark_lagging_journalnodes(
        &mut self,
        active: &str,
        stats: &NamenodeStats,
        committed: TxId,
    ) {
        let lagging = self
            .journalnodes
            .iter_mut()
            .filter(|it| it.lags(stats, committed));
        for reply in lagging.flat_map(|node| &mut node.reply) {
            reply.diagnosis.not_ready = format!("it has not acknowledged {active}'s latest edits");
        }
    }

    /// Returns whether some NameNode has saved the rollback image of the open upgrade.
    pub fn has_rollback_image(&self) -> bool {
        let open = self.active().and_then(|it| it.stats()?.upgrade);
        let mut all = self.namenodes.iter().filter_map(Node::stats);
        open.is_some() && all.any(|it| it.upgrade == open && it.has_rollback_image)
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.namenodes.iter().chain(&self.journalnodes)
    }

    pub fn active(&self) -> Option<&Node> {
        let all = self
            .namenodes
            .iter()
            .filter_map(|node| Some((node, node.stats()?)));
        let active = all.filter(|(_, stats)| stats.state == HaState::Active);
        // A deposed NameNode may not have noticed yet.
        Some(active.max_by_key(|(_, stats)| stats.epoch)?.0)
    }

    /// Returns `None` if there are no availability zones, or no active NameNode to ask.
    pub fn zone_outlook(&self) -> Option<ZoneOutlook<'_>> {
        let members = self.nodes().map(|node| {
            let is_ready = node.obstacle().is_none();
            zone_check::Member {
                id: &node.id,
                zone: node.availability_zone(),
                duty: match node.role {
                    Role::Journalnode => Duty::Journalnode(is_ready),
                    _ => Duty::Namenode(node.survivor(false).filter(|_| is_ready)),
                },
            }
        });
        let datanodes = self.report()?.datanodes.iter();
        ZoneOutlook::new(
            self.active()?.stats()?,
            &Vec::from_iter(members),
            datanodes.map(|it| (it.rack.as_str(), it.state)),
            !self.report()?.absent.is_empty(),
        )
    }

    pub fn report(&self) -> Option<&Report> {
        self.report.as_ref()?.as_deref().ok()
    }
}

/// How many DataNodes are in service, dead or alive, and how many of those are alive.
#[derive(Clone, Copy, Debug)]
pub struct InService {
    pub total: usize,
    pub live: usize,
}

/// The state of the whole cluster.
#[derive(Clone, Debug)]
pub struct Survey {
    /// Never empty. The configuration's own nameservice comes first.
    pub nameservices: Vec<Nameservice>,
}

impl Survey {
    /// Queries all nodes concurrently.
    pub async fn take(dfs: &Dfs, config: &Config) -> Self {
        let views = config.cluster.nameservice_views().into_iter();
        Self {
            nameservices: join_all(views.map(|view| Nameservice::query(dfs, view))).await,
        }
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nameservices.iter().flat_map(Nameservice::nodes)
    }

    pub fn replies(&self) -> impl Iterator<Item = &Reply> {
        self.nodes().flat_map(|node| &node.reply)
    }

    /// Lists each DataNode once per nameservice.
    pub fn datanodes(&self) -> impl Iterator<Item = &DatanodeStatus> {
        let reports = self.nameservices.iter().filter_map(Nameservice::report);
        reports.flat_map(|report| &report.datanodes)
    }

    /// Counts the DataNodes of the first nameservice that has an active NameNode.
    pub fn in_service(&self) -> Option<InService> {
        let report = self.nameservices.iter().find_map(Nameservice::report)?;
        let count = |state: DatanodeState| {
            report
                .datanodes
                .iter()
                .filter(|it| it.state == state)
                .count()
        };
        let live = count(DatanodeState::Live) + count(DatanodeState::Stale);
        let total = live + count(DatanodeState::Dead) + report.absent.len();
        Some(InService { total, live })
    }

    /// Returns whether every node that responds denies this user access.
    pub fn is_forbidden(&self) -> bool {
        self.replies().next().is_none()
            && self
                .nodes()
                .any(|it| matches!(it.reply, Err(Failure::Forbidden(_))))
    }

    /// Returns the IDs of the running nodes, by software version.
    pub fn versions(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let members = self
            .replies()
            .map(|it| (&it.status.software, &it.status.name));
        let datanodes = self.datanodes().filter(|it| it.state.is_alive());
        let mut versions = BTreeMap::<&str, BTreeSet<&str>>::new();
        for (version, id) in members.chain(datanodes.map(|it| (&it.software, &it.name))) {
            versions.entry(version).or_default().insert(id);
        }
        versions
    }

    /// Adds the name of a nameservice to `text`, if there are several.
    pub fn qualify(&self, nameservice: &Nameservice, text: &str) -> String {
        match self.nameservices.len() {
            1 => text.into(),
            _ => format!("{text} ({})", nameservice.name),
        }
    }
}
