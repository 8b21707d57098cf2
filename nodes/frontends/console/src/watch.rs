//! Monitors the cluster's nodes by polling them for their state.

mod snapshots;

use crate::history::{History, Period, Sample, ThreadActivity};
use crate::history_file;
use crate::metrics::{Transport, TransportMetrics};
use crate::options::{Cluster, Member, Options, Profile};
use crate::process::Threads;
use crate::snapshot::{LocalState, PollResult, Snapshot, Unavailable, wall_ms};
use hadal_client_core::{ClientError, ClientOptions, Dfs, ProxiedUser, connect};
use hadal_env::Expect;
use hadal_health::checks::Context;
use hadal_health::survey::{Failure, Node};
use hadal_proto::admin::{JournalStats, Request, Response, SafeModeAction};
use hadal_proto::client;
use hadal_proto::sharing::TopReport;
use hadal_proto::usage::LoadWindow;
use hadal_types::{HaState, Role, TxId};
use parking_lot::Mutex;
use snapshots::{ActiveReport, CachedReport};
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
    /// `None` if it was not active then, because they need a moment after a failover.
    committed_before: Option<TxId>,
}

impl Surveyed {
    fn update(slot: &mut Option<Self>, node: Node) {
        let before = slot.as_ref().and_then(|it| it.node.stats());
        let committed_before = before
            .filter(|it| it.state == HaState::Active)
            .map(|it| it.committed);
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
        self.fresh_snapshot().await
    }

    async fn quick_snapshot(&self) -> Snapshot {
        self.ui_snapshot().await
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
