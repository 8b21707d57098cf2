//! Monitors the cluster's nodes by polling them for their state.

use crate::history::{History, Period, Sample, ThreadActivity};
use crate::history_file;
use crate::metrics::TransportMetrics;
use crate::options::{Cluster, Member, Options, Profile};
use crate::process::Threads;
use crate::snapshot::{LocalState, PollResult, Report, Snapshot, Unavailable, wall_ms};
use hadal_client_core::{
    ClientError, ClientOptions, Dfs, FaultClass, Identity, ProxiedUser, connect,
};
use hadal_env::Expect;
use hadal_proto::admin::{
    DatanodeState, Diagnosis, JournalStats, Request, Response, SafeModeAction,
};
use hadal_proto::client;
use hadal_proto::nodes::{NodeEntry, ServiceState};
use hadal_proto::sharing::TopReport;
use hadal_proto::topology::availability_zone;
use hadal_proto::usage::LoadWindow;
use hadal_types::{HaState, Role};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::spawn_blocking;

/// The interval between queries to a node.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval while no NameNode is active. It is shorter so that the outage is measured
/// accurately.
const QUICK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A node that takes longer than this to respond is considered unreachable.
const QUERY_TIMEOUT_MS: u64 = 1_000;
/// The timeout for the DataNode report. The web UI gives up after four seconds.
const REPORT_TIMEOUT_MS: u64 = 3_000;
/// How long the DataNode report is cached. The report is expensive in a large cluster, so it is
/// fetched only on demand and reused until it expires.
const REPORT_TTL: Duration = Duration::from_secs(2);
/// How much longer the web UI reuses the report, per DataNode. An open page then takes only a small
/// share of the NameNode's time in a cluster of any size.
const UI_TTL_PER_NODE: Duration = Duration::from_millis(1);
/// How often the charts' samples are saved. A restart loses the newer ones.
const SAVE_INTERVAL: Duration = Duration::from_secs(120);
/// The user for queries that need no privileges.
const UNPRIVILEGED_USER: &str = "dr.who";

/// The data source for a NameNode's console. Tests provide their own implementation.
pub(crate) trait Source: Send + Sync + 'static {
    /// Queries the NameNode immediately instead of waiting for the next poll.
    fn refresh(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Returns a recent snapshot of the cluster.
    fn snapshot(&self) -> impl Future<Output = Snapshot> + Send;
    /// Like [`Self::snapshot`], but accepts a slightly older DataNode report instead of waiting.
    fn quick_snapshot(&self) -> impl Future<Output = Snapshot> + Send {
        self.snapshot()
    }

    /// Returns the NameNode's recent state. Health checks must not wait for a DataNode report.
    fn local_state(&self) -> impl Future<Output = Result<LocalState, Unavailable>> + Send {
        async { self.snapshot().await.local }
    }

    /// Returns metrics for the node's certificate and for the network paths to other nodes.
    fn transport(&self) -> TransportMetrics;
    /// Queries the NameNode's current HA state.
    fn state(&self) -> impl Future<Output = Result<HaState, ClientError>> + Send;
    /// Returns the samples taken after `after_ms` (milliseconds since the Unix epoch).
    fn samples(&self, period: Period, after_ms: u64) -> Vec<Sample>;
    /// Queries the NameNode for its busiest users.
    fn top_users(&self) -> impl Future<Output = Result<Vec<LoadWindow>, String>> + Send;
    /// Queries the NameNode for the tables of `hadal top`.
    fn top(&self) -> impl Future<Output = Result<TopReport, String>> + Send;
    /// Returns the activity of this NameNode's threads over the last few seconds.
    fn work(&self) -> ThreadActivity;
    /// Sends a query as the given user. Fails if that user lacks permission.
    fn send_query(
        &self,
        user: ProxiedUser,
        request: client::Request,
    ) -> impl Future<Output = Result<client::Response, ClientError>> + Send;
}

/// A node and its last response.
struct PolledNode<T> {
    member: Member,
    reply: Mutex<Result<T, String>>,
    diagnosis: Mutex<Option<Diagnosis>>,
}

impl<T: Clone> PolledNode<T> {
    fn new(member: Member) -> Self {
        let reply = Mutex::new(Err("not polled yet".into()));
        Self {
            member,
            reply,
            diagnosis: Mutex::default(),
        }
    }

    fn seen(&self) -> PollResult<T> {
        PollResult {
            member: self.member.clone(),
            reply: self.reply.lock().clone(),
            diagnosis: self.diagnosis.lock().clone(),
        }
    }
}

/// The last known state of the local NameNode.
struct LastKnownState {
    local: Result<LocalState, Unavailable>,
    active: String,
}

/// Monitors a cluster while running alongside one of its NameNodes.
pub(crate) struct Watch {
    identity: Identity,
    dfs: Dfs,
    /// A separate client for long responses, which would delay the polls on a shared stream.
    report_dfs: Dfs,
    member: Member,
    profile: Profile,
    known: Mutex<LastKnownState>,
    peers: Vec<PolledNode<HaState>>,
    journalnodes: Vec<PolledNode<JournalStats>>,
    history: Mutex<History>,
    report: Mutex<Option<(Instant, Arc<Report>)>>,
    /// Held while the report is fetched, so that concurrent requests share the same response.
    fetching: AsyncMutex<()>,
}

impl Watch {
    /// Starts monitoring. Monitoring stops when the returned value is dropped.
    pub(crate) fn start(
        options: &Options,
        member: Member,
        cluster: Cluster,
    ) -> Result<Arc<Self>, ClientError> {
        let mut client = ClientOptions {
            namenodes: vec![hadal_client_core::NamenodeAddress {
                name: member.name.clone(),
                address: member.address.clone(),
            }],
            proxied: Some(ProxiedUser {
                name: UNPRIVILEGED_USER.into(),
                may_be_superuser: false,
                client: None,
            }),
            ..options.client.clone()
        };
        client.failover.window_ms = REPORT_TIMEOUT_MS;
        let report_dfs = connect(client.clone(), &options.identity)?;
        client.failover.window_ms = QUERY_TIMEOUT_MS;
        let others = cluster.namenodes.into_iter();
        let others = others.filter(|other| other.name != member.name);
        let peers = others.map(PolledNode::new).collect();
        let journalnodes = cluster.journalnodes.into_iter();
        let watch = Arc::new(Self {
            dfs: connect(client, &options.identity)?,

            report_dfs,
            identity: options.identity.clone(),
            member,
            known: Mutex::new(LastKnownState {
                local: Err(Unavailable::Starting("not polled yet".into())),
                active: String::new(),
            }),
            peers,
            journalnodes: journalnodes.map(PolledNode::new).collect(),
            history: Mutex::default(),
            report: Mutex::default(),
            fetching: AsyncMutex::default(),
            profile: cluster.profile,
        });
        tokio::spawn(poll_local_namenode(Arc::downgrade(&watch)));
        tokio::spawn(keep_history(
            Arc::downgrade(&watch),
            cluster.history_file.into(),
        ));
        // Poll each peer in its own task, since a query to a dead peer blocks for the full timeout.
        for at in 0..watch.peers.len() {
            let watch = Arc::downgrade(&watch);
            tokio::spawn(poll_periodically(watch, async move |watch: &Self| {
                let peer = &watch.peers[at];
                let reply = watch
                    .admin(Role::Namenode, &peer.member, &Request::GetStatus)
                    .await;
                let is_active = matches!(
                    &reply,
                    Ok(Response::Status { status }) if status.state == HaState::Active
                );
                *peer.reply.lock() = match reply {
                    Ok(Response::Status { status }) => Ok(status.state),
                    // The peer is up but still loading its namespace.
                    Err(ClientError::Fault(fault)) if fault.class == FaultClass::Retry => {
                        Ok(HaState::Initializing)
                    }
                    other => Err(unexpected(other)),
                };
                watch.diagnose(Role::Namenode, peer).await;
                if is_active {
                    watch.fetch_promotion(&peer.member).await;
                }
            }));
        }
        for at in 0..watch.journalnodes.len() {
            let watch = Arc::downgrade(&watch);
            tokio::spawn(poll_periodically(watch, async move |watch: &Self| {
                let node = &watch.journalnodes[at];
                let reply = watch
                    .admin(Role::Journalnode, &node.member, &Request::JournalStats)
                    .await;
                *node.reply.lock() = match reply {
                    Ok(Response::JournalStats { stats }) => Ok(stats),
                    other => Err(unexpected(other)),
                };
                watch.diagnose(Role::Journalnode, node).await;
            }));
        }
        Ok(watch)
    }

    async fn admin(
        &self,
        role: Role,
        member: &Member,
        request: &Request,
    ) -> Result<Response, ClientError> {
        let expect = Expect::node(role, member.name.clone());
        self.dfs.admin(&member.address, &expect, request).await
    }

    async fn local(&self, request: &Request) -> Result<Response, ClientError> {
        self.admin(Role::Namenode, &self.member, request).await
    }

    /// Fetches a node's readiness and availability zone, if [`Snapshot::zone_outlook`] needs them.
    async fn diagnose<T>(&self, role: Role, node: &PolledNode<T>) {
        let is_needed = self.known.lock().local.as_ref().is_ok_and(|it| {
            it.status.state == HaState::Active
                && (it.diagnosis.availability_zone.is_some() || it.stats.zone_exposure.is_some())
        });
        let responds = node.reply.lock().is_ok();
        let mut found = None;
        if is_needed
            && responds
            && let Ok(Response::Diagnosis { diagnosis }) =
                self.admin(role, &node.member, &Request::Diagnose).await
        {
            found = Some(diagnosis);
        }
        *node.diagnosis.lock() = found;
    }

    /// Fetches the details of the active NameNode's last promotion.
    async fn fetch_promotion(&self, member: &Member) {
        let request = Request::NamenodeStats;
        let reply = self.admin(Role::Namenode, member, &request).await;
        if let Ok(Response::NamenodeStats { stats }) = reply
            && let Some(last) = stats.promotions.last()
        {
            let mut history = self.history.lock();
            history.note_promotion(wall_ms(), &member.name, last);
        }
    }

    async fn query_local(&self) -> Result<LocalState, Unavailable> {
        let absent = |error: ClientError| match error {
            ClientError::Fault(fault) if fault.class == FaultClass::Retry => {
                Unavailable::Starting(fault.message)
            }
            other => Unavailable::Unresponsive(other.to_string()),
        };
        let unexpected_response = |response| Unavailable::Unresponsive(unexpected(Ok(response)));
        let status = match self.local(&Request::GetStatus).await.map_err(absent)? {
            Response::Status { status } => status,
            other => return Err(unexpected_response(other)),
        };
        let stats = match self.local(&Request::NamenodeStats).await.map_err(absent)? {
            Response::NamenodeStats { stats } => *stats,
            other => return Err(unexpected_response(other)),
        };
        let diagnosis = match self.local(&Request::Diagnose).await.map_err(absent)? {
            Response::Diagnosis { diagnosis } => diagnosis,
            other => return Err(unexpected_response(other)),
        };
        let safe_mode = if stats.safe_mode {
            let request = Request::SafeMode {
                action: SafeModeAction::Get,
            };
            match self.local(&request).await.map_err(absent)? {
                Response::SafeMode { message, .. } => message,
                other => return Err(unexpected_response(other)),
            }
        } else {
            String::new()
        };
        Ok(LocalState {
            status,
            stats,
            safe_mode,
            diagnosis,
        })
    }

    /// Records which NameNode is active. Returns `true` if there is an active NameNode.
    async fn update(&self) -> bool {
        let local = self.query_local().await;
        let active = match &local {
            Ok(local) if local.status.state == HaState::Active => self.member.name.clone(),
            Ok(_) => {
                let reported = self.dfs.service_state().await;
                reported.map_or_else(|_| String::new(), |(_, active)| active)
            }
            Err(_) => String::new(),
        };
        let now_ms = wall_ms();
        let is_local = active == self.member.name;
        let mut history = self.history.lock();
        history.note_active(now_ms, &active);
        if let Ok(local) = &local {
            history.note_calls(now_ms, &local.stats, Threads::now);
            if let Some(last) = local.stats.promotions.last().filter(|_| is_local) {
                history.note_promotion(now_ms, &active, last);
            }
        }
        drop(history);
        let is_active = !active.is_empty();
        *self.known.lock() = LastKnownState { local, active };
        is_active
    }

    fn snapshot_with(&self, report: Arc<Report>) -> Snapshot {
        let known = self.known.lock();
        Snapshot {
            member: self.member.clone(),
            profile: self.profile.clone(),
            local: known.local.clone(),
            active: known.active.clone(),
            report,
            peers: self.peers.iter().map(PolledNode::seen).collect(),
            journalnodes: self.journalnodes.iter().map(PolledNode::seen).collect(),
            changes: self.history.lock().changes(),
        }
    }

    async fn report(&self) -> Arc<Report> {
        let _fetching = self.fetching.lock().await;
        if let Some((at, report)) = &*self.report.lock()
            && at.elapsed() < REPORT_TTL
        {
            return Arc::clone(report);
        }
        // A large report can take a while, but an unresponsive NameNode must not hold up a scrape.
        let is_responsive = self.known.lock().local.is_ok();
        let dfs = if is_responsive {
            &self.report_dfs
        } else {
            &self.dfs
        };
        let (address, request) = (&self.member.address, &Request::DatanodeReport);
        let expect = Expect::node(Role::Namenode, self.member.name.clone());
        let reply = dfs.admin(address, &expect, request).await;
        let needs_list = matches!(
            &reply,
            Ok(Response::Datanodes { nodes, .. })
                if nodes.iter().any(|it| {
                    it.state == DatanodeState::Dead || availability_zone(&it.rack).is_some()
                })
        );
        let (mut decommissioned, mut may_be_incomplete) = (BTreeSet::new(), true);
        // If this call fails, as it does on a standby, the UI warns about every dead node.
        if needs_list
            && let Ok(Response::Nodes { nodes, .. }) =
                dfs.admin(address, &expect, &Request::ListNodes).await
        {
            may_be_incomplete = nodes.iter().any(NodeEntry::is_absent);
            let done = nodes
                .into_iter()
                .filter(|it| it.state == ServiceState::Decommissioned);
            decommissioned.extend(done.map(|it| it.name));
        }
        let mut known = self.report.lock();
        match reply {
            Ok(Response::Datanodes { stats, nodes }) => {
                let report = Arc::new(Report {
                    stats,
                    nodes,
                    decommissioned,
                    may_be_incomplete,
                });
                *known = Some((Instant::now(), Arc::clone(&report)));
                report
            }
            // An empty report would look like a cluster that has lost all of its DataNodes.
            other => known.as_mut().map_or_else(Arc::default, |(at, report)| {
                tracing::warn!("showing an old DataNode report: {}", unexpected(other));
                *at = Instant::now();
                Arc::clone(report)
            }),
        }
    }
}

impl Source for Arc<Watch> {
    async fn refresh(&self) {
        // Only the poll decides that the NameNode is unresponsive, so scrapes cannot fail probes.
        if let Ok(local) = self.query_local().await {
            self.known.lock().local = Ok(local);
        }
    }

    async fn snapshot(&self) -> Snapshot {
        self.snapshot_with(self.report().await)
    }

    async fn quick_snapshot(&self) -> Snapshot {
        let cached = self.report.lock().clone();
        let Some((at, report)) = cached else {
            return self.snapshot().await;
        };
        let ttl = REPORT_TTL + UI_TTL_PER_NODE * report.nodes.len() as u32;
        if at.elapsed() >= 2 * ttl {
            return self.snapshot().await;
        }
        if at.elapsed() >= ttl && self.fetching.try_lock().is_ok() {
            let watch = Self::clone(self);
            tokio::spawn(async move { watch.report().await });
        }
        self.snapshot_with(report)
    }

    async fn local_state(&self) -> Result<LocalState, Unavailable> {
        self.known.lock().local.clone()
    }

    fn transport(&self) -> TransportMetrics {
        TransportMetrics::of(&self.identity)
    }

    async fn state(&self) -> Result<HaState, ClientError> {
        Ok(self.dfs.service_state().await?.0)
    }

    async fn top(&self) -> Result<TopReport, String> {
        match self.local(&Request::Top).await {
            Ok(Response::Top { report }) => Ok(*report),
            other => Err(unexpected(other)),
        }
    }

    async fn top_users(&self) -> Result<Vec<LoadWindow>, String> {
        match self.local(&Request::TopUsers).await {
            Ok(Response::TopUsers { windows }) => Ok(windows),
            other => Err(unexpected(other)),
        }
    }

    fn samples(&self, period: Period, after_ms: u64) -> Vec<Sample> {
        self.history.lock().samples(period, after_ms)
    }

    fn work(&self) -> ThreadActivity {
        self.history.lock().work()
    }

    async fn send_query(
        &self,
        user: ProxiedUser,
        request: client::Request,
    ) -> Result<client::Response, ClientError> {
        self.report_dfs.as_user(&user).call(request).await
    }
}

/// Returns the error message for a failed call or an unexpected response.
fn unexpected(reply: Result<Response, ClientError>) -> String {
    match reply {
        Ok(response) => format!("unexpected response: {}", response.name()),
        Err(ClientError::Unreachable { reason, .. }) => reason,
        Err(error) => error.to_string(),
    }
}

async fn poll_local_namenode(watch: Weak<Watch>) {
    while let Some(known) = watch.upgrade() {
        let pause = if known.update().await {
            POLL_INTERVAL
        } else {
            QUICK_POLL_INTERVAL
        };
        drop(known);
        tokio::time::sleep(pause).await;
    }
}

/// Restores the charts' samples, and then saves them periodically.
async fn keep_history(watch: Weak<Watch>, path: Arc<Path>) {
    let mut is_first = true;
    while let Some(known) = watch.upgrade() {
        let (file, restores) = (Arc::clone(&path), std::mem::take(&mut is_first));
        // The lock is not held during I/O, so that a hung disk cannot block the health checks.
        let outcome = spawn_blocking(move || {
            if restores {
                return history_file::load(&file).map(|it| known.history.lock().restore(it));
            }
            let samples = known.history.lock().to_saved();
            history_file::save(&file, &samples)
        });
        if let Ok(Err(error)) = outcome.await {
            let action = if restores { "read" } else { "write" };
            tracing::warn!(
                "cannot {action} the web UI's history in {}: {error}",
                path.display()
            );
        }
        tokio::time::sleep(SAVE_INTERVAL).await;
    }
}

async fn poll_periodically(watch: Weak<Watch>, send_query: impl AsyncFn(&Watch)) {
    while let Some(known) = watch.upgrade() {
        send_query(&known).await;
        drop(known);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
