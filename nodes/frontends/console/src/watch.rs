//! Monitors the cluster's nodes by polling them for their state.

use crate::history::{History, Period, Sample, ThreadActivity};
use crate::history_file;
use crate::metrics::{Transport, TransportMetrics};
use crate::options::{Cluster, Member, Options, Profile};
use crate::process::Threads;
use crate::snapshot::{LocalState, PollResult, Report, Snapshot, Unavailable, wall_ms};
use hadal_client_core::{ClientError, ClientOptions, Dfs, ProxiedUser, connect};
use hadal_env::Expect;
use hadal_health::Assessment;
use hadal_health::checks::Context;
use hadal_health::survey::{self, Failure, Nameservice, Node, Survey};
use hadal_proto::admin::{DatanodeState, JournalStats, Request, Response, SafeModeAction};
use hadal_proto::client;
use hadal_proto::sharing::TopReport;
use hadal_proto::usage::LoadWindow;
use hadal_types::{HaState, Role, TxId};
use parking_lot::Mutex;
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
/// The timeout for everything that the verdict needs from another NameNode.
const REMOTE_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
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
    /// Like [`Self::snapshot`], but accepts a slightly older DataNode report instead of waiting,
    /// and has a verdict even if another NameNode is active.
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

/// Another node and its last responses.
struct PolledNode<T> {
    member: Member,
    reply: Mutex<Result<T, String>>,
    surveyed: Mutex<Option<Surveyed>>,
}

impl<T: Clone> PolledNode<T> {
    fn new(member: Member) -> Self {
        let reply = Mutex::new(Err("not polled yet".into()));
        Self {
            member,
            reply,
            surveyed: Mutex::default(),
        }
    }

    fn seen(&self) -> PollResult<T> {
        PollResult {
            member: self.member.clone(),
            reply: self.reply.lock().clone(),
        }
    }
}

/// What a node has said for the verdict on health.
#[derive(Clone)]
struct Surveyed {
    node: Node,
    /// What a NameNode had committed at the poll before, which every JournalNode should have by now.
    committed_before: TxId,
}

impl Surveyed {
    fn update(slot: &mut Option<Self>, node: Node) {
        let before = slot.as_ref().and_then(|it| it.node.stats());
        let committed_before = before.map_or(TxId(0), |it| it.committed);
        *slot = Some(Self {
            node,
            committed_before,
        });
    }
}

/// The last known state of the local NameNode.
struct LastKnownState {
    local: Result<LocalState, Unavailable>,
    /// When the query for `local` began. An older response would make counters decrease.
    queried_at: Instant,
    surveyed: Option<Surveyed>,
    active: String,
}

impl LastKnownState {
    fn set_local(&mut self, queried_at: Instant, local: Result<LocalState, Unavailable>) {
        if queried_at >= self.queried_at {
            (self.queried_at, self.local) = (queried_at, local);
        }
    }
}

type ActiveReport = Result<Arc<survey::Report>, Failure>;

/// The local NameNode's DataNode report.
#[derive(Clone)]
struct CachedReport {
    at: Instant,
    report: Arc<Report>,
    /// Set if the NameNode was active.
    completed: Option<ActiveReport>,
}

/// Monitors a cluster while running alongside one of its NameNodes.
pub(crate) struct Watch {
    transport: Arc<Transport>,
    dfs: Dfs,
    /// A separate client for long responses, which would delay the polls on a shared stream.
    report_dfs: Dfs,
    member: Member,
    profile: Profile,
    health: Context,
    known: Mutex<LastKnownState>,
    peers: Vec<PolledNode<HaState>>,
    journalnodes: Vec<PolledNode<JournalStats>>,
    history: Mutex<History>,
    report: Mutex<Option<CachedReport>>,
    /// The report of another NameNode that is active, with its ID and the time of the response.
    remote_report: AsyncMutex<Option<(String, Instant, ActiveReport)>>,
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
            transport: Transport::start(&options.identity),
            member,
            known: Mutex::new(LastKnownState {
                local: Err(Unavailable::Starting("not polled yet".into())),
                queried_at: Instant::now(),
                surveyed: None,
                active: String::new(),
            }),
            peers,
            journalnodes: journalnodes.map(PolledNode::new).collect(),
            history: Mutex::default(),
            report: Mutex::default(),
            remote_report: AsyncMutex::default(),
            fetching: AsyncMutex::default(),
            health: cluster.health,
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
                let node = watch.query(Role::Namenode, &peer.member).await;
                *peer.reply.lock() = match &node.reply {
                    Ok(reply) => Ok(reply.status.state),
                    // The peer is up but still loading its namespace.
                    Err(Failure::NotYet(_)) => Ok(HaState::Initializing),
                    Err(failure) => Err(failure.to_string()),
                };
                let active = node.stats().filter(|it| it.state == HaState::Active);
                if let Some(last) = active.and_then(|it| it.promotions.last()) {
                    watch
                        .history
                        .lock()
                        .note_promotion(wall_ms(), &node.id, last);
                }
                Surveyed::update(&mut peer.surveyed.lock(), node);
            }));
        }
        for at in 0..watch.journalnodes.len() {
            let watch = Arc::downgrade(&watch);
            tokio::spawn(poll_periodically(watch, async move |watch: &Self| {
                let node = &watch.journalnodes[at];
                let (surveyed, reply) = futures_util::join!(
                    watch.query(Role::Journalnode, &node.member),
                    watch.admin(Role::Journalnode, &node.member, &Request::JournalStats)
                );
                *node.reply.lock() = match reply {
                    Ok(Response::JournalStats { stats }) => Ok(stats),
                    other => Err(unexpected(other)),
                };
                Surveyed::update(&mut node.surveyed.lock(), surveyed);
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

    async fn query(&self, role: Role, member: &Member) -> Node {
        Node::query(&self.dfs, role, &member.name, &member.address).await
    }

    /// Completes what the local NameNode has said about itself.
    async fn local_state_of(&self, node: &Node) -> Result<LocalState, Unavailable> {
        let unavailable = |failure| match failure {
            Failure::NotYet(reason) => Unavailable::Starting(reason),
            other => Unavailable::Unresponsive(other.to_string()),
        };
        let reply = node.reply.clone().map_err(unavailable)?;
        let stats = *reply.stats.expect("a NameNode's reply has its statistics");
        let mut safe_mode = String::new();
        if stats.safe_mode {
            let request = Request::SafeMode {
                action: SafeModeAction::Get,
            };
            match node.ask(&self.dfs, &request).await.map_err(unavailable)? {
                Response::SafeMode { message, .. } => safe_mode = message,
                other => return Err(Unavailable::Unresponsive(unexpected(Ok(other)))),
            }
        }
        Ok(LocalState {
            status: reply.status,
            stats,
            safe_mode,
            diagnosis: reply.diagnosis,
        })
    }

    /// Records which NameNode is active. Returns `true` if there is an active NameNode.
    async fn update(&self) -> bool {
        let queried_at = Instant::now();
        let node = self.query(Role::Namenode, &self.member).await;
        let local = self.local_state_of(&node).await;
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
        let mut known = self.known.lock();
        known.set_local(queried_at, local);
        known.active = active;
        Surveyed::update(&mut known.surveyed, node);
        is_active
    }

    /// Assembles the last polls, without a report. Returns `None` until every node has been polled.
    fn nameservice(&self) -> Option<Nameservice> {
        let local = self.known.lock().surveyed.clone();
        let peers = self.peers.iter().map(|it| it.surveyed.lock().clone());
        let mut namenodes: Vec<Surveyed> = peers.chain([local]).collect::<Option<_>>()?;
        // Every NameNode should list the findings in the same order.
        namenodes.sort_by(|a, b| a.node.id.cmp(&b.node.id));
        let journalnodes = self.journalnodes.iter();
        let journalnodes = journalnodes.map(|it| Some(it.surveyed.lock().as_ref()?.node.clone()));
        let mut nameservice = Nameservice {
            name: self.profile.nameservice.clone(),
            namenodes: namenodes.iter().map(|it| it.node.clone()).collect(),
            journalnodes: journalnodes.collect::<Option<_>>()?,
            report: None,
        };
        let active = nameservice.active().map(|it| &it.id);
        if let Some(Surveyed {
            node,
            committed_before,
        }) = namenodes.iter().find(|it| Some(&it.node.id) == active)
        {
            nameservice.mark_lagging_journalnodes(&node.id, node.stats()?, *committed_before);
        }
        Some(nameservice)
    }

    /// Returns `None` if the active NameNode's report is not at hand, and `asks_peer` is not set.
    async fn survey(&self, local: Option<ActiveReport>, asks_peer: bool) -> Option<Survey> {
        let mut nameservice = self.nameservice()?;
        nameservice.report = match nameservice.active() {
            None => None,
            Some(active) if active.id == self.member.name => Some(local?),
            Some(active) if asks_peer => Some(self.remote_report(active).await),
            Some(_) => return None,
        };
        let nameservices = vec![nameservice];
        Some(Survey { nameservices })
    }

    async fn remote_report(&self, active: &Node) -> ActiveReport {
        let mut cached = self.remote_report.lock().await;
        if let Some((id, at, report)) = &*cached
            && *id == active.id
            && at.elapsed() < ui_ttl(report.as_ref().map_or(0, |it| it.datanodes.len()))
        {
            return report.clone();
        }
        let fetch = survey::Report::fetch(&self.report_dfs, active);
        let report = match tokio::time::timeout(REMOTE_REPORT_TIMEOUT, fetch).await {
            Ok(report) => report.map(Arc::new),
            Err(_) => Err(Failure::Unreachable(format!(
                "{} does not list them in time",
                active.id
            ))),
        };
        *cached = Some((active.id.clone(), Instant::now(), report.clone()));
        report
    }

    async fn snapshot_with(&self, cached: CachedReport, asks_peer: bool) -> Snapshot {
        let survey = self.survey(cached.completed, asks_peer).await;
        let health = survey.as_ref().map(|it| Assessment::new(it, &self.health));
        let known = self.known.lock();
        Snapshot {
            member: self.member.clone(),
            profile: self.profile.clone(),
            local: known.local.clone(),
            active: known.active.clone(),
            report: cached.report,
            peers: self.peers.iter().map(PolledNode::seen).collect(),
            journalnodes: self.journalnodes.iter().map(PolledNode::seen).collect(),
            changes: self.history.lock().changes(),
            survey,
            health,
        }
    }

    /// Returns the local NameNode if it is active.
    fn local_if_active(&self) -> Option<Node> {
        let known = self.known.lock();
        let node = &known.surveyed.as_ref()?.node;
        (node.stats()?.state == HaState::Active).then(|| node.clone())
    }

    /// Returns the last report, unless the NameNode has changed its role since.
    fn cached_report(&self) -> Option<CachedReport> {
        let is_active = self.local_if_active().is_some();
        self.report
            .lock()
            .clone()
            .filter(|it| it.completed.is_some() == is_active)
    }

    async fn report(&self) -> CachedReport {
        let _fetching = self.fetching.lock().await;
        if let Some(cached) = self
            .cached_report()
            .filter(|it| it.at.elapsed() < REPORT_TTL)
        {
            return cached;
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
        let active = self.local_if_active();
        let (report, completed) = match dfs.admin(address, &expect, request).await {
            Ok(Response::Datanodes { stats, nodes }) => {
                let mut completed = None;
                if let Some(active) = &active {
                    let report =
                        survey::Report::complete(dfs, active, stats.clone(), nodes.clone());
                    completed = Some(report.await.map(Arc::new));
                }
                let all = completed.iter().flatten().flat_map(|it| &it.datanodes);
                let done = all.filter(|it| it.state == DatanodeState::Decommissioned);
                let decommissioned = done.map(|it| it.name.clone()).collect();
                (
                    Arc::new(Report {
                        stats,
                        nodes,
                        decommissioned,
                    }),
                    completed,
                )
            }
            other => {
                let reason = unexpected(other);
                // An empty report would look like a cluster that has lost all of its DataNodes.
                let old = self.report.lock().as_ref().map(|it| Arc::clone(&it.report));
                if old.is_some() {
                    tracing::warn!("showing an old DataNode report: {reason}");
                }
                (
                    old.unwrap_or_default(),
                    active.map(|_| Err(Failure::Unreachable(reason))),
                )
            }
        };
        let cached = CachedReport {
            at: Instant::now(),
            report,
            completed,
        };
        *self.report.lock() = Some(cached.clone());
        cached
    }
}

/// Returns how long the web UI reuses a report on this many DataNodes.
fn ui_ttl(datanodes: usize) -> Duration {
    REPORT_TTL + UI_TTL_PER_NODE * datanodes as u32
}

impl Source for Arc<Watch> {
    async fn refresh(&self) {
        // Only the poll decides that the NameNode is unresponsive, so scrapes cannot fail probes.
        let queried_at = Instant::now();
        let node = self.query(Role::Namenode, &self.member).await;
        if let Ok(local) = self.local_state_of(&node).await {
            self.known.lock().set_local(queried_at, Ok(local));
        }
    }

    async fn snapshot(&self) -> Snapshot {
        self.snapshot_with(self.report().await, false).await
    }

    async fn quick_snapshot(&self) -> Snapshot {
        let ttl = |it: &CachedReport| ui_ttl(it.report.nodes.len());
        let Some(cached) = self
            .cached_report()
            .filter(|it| it.at.elapsed() < 2 * ttl(it))
        else {
            return self.snapshot_with(self.report().await, true).await;
        };
        if cached.at.elapsed() >= ttl(&cached) && self.fetching.try_lock().is_ok() {
            let watch = Self::clone(self);
            tokio::spawn(async move { watch.report().await });
        }
        self.snapshot_with(cached, true).await
    }

    async fn local_state(&self) -> Result<LocalState, Unavailable> {
        self.known.lock().local.clone()
    }

    fn transport(&self) -> TransportMetrics {
        self.transport.metrics()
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
