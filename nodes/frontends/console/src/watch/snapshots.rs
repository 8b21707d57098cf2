//! Builds snapshots from the last polls, and from reports that are fetched only on demand.

use super::{PolledNode, Surveyed, Watch, unexpected};
use crate::snapshot::{Report, Snapshot};
use hadal_env::Expect;
use hadal_health::Assessment;
use hadal_health::survey::{self, Failure, Nameservice, Node, Survey};
use hadal_proto::admin::{DatanodeState, Request, Response};
use hadal_types::{HaState, Role};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout for everything that the verdict needs from another NameNode.
const REMOTE_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the DataNode report is cached. The report is expensive in a large cluster, so it is
/// fetched only on demand and reused until it expires.
const REPORT_TTL: Duration = Duration::from_secs(2);
/// How much longer the web UI reuses the report, per DataNode. An open page then takes only a small
/// share of the NameNode's time in a cluster of any size.
const UI_TTL_PER_NODE: Duration = Duration::from_millis(1);

pub(super) type ActiveReport = Result<Arc<survey::Report>, Failure>;

/// The local NameNode's DataNode report.
#[derive(Clone)]
pub(super) struct CachedReport {
    at: Instant,
    report: Arc<Report>,
    /// Set if the NameNode was active.
    completed: Option<ActiveReport>,
}

impl Watch {
    /// See [`super::Source::snapshot`].
    pub(super) async fn fresh_snapshot(&self) -> Snapshot {
        self.snapshot_with(self.report().await, false).await
    }

    /// See [`super::Source::quick_snapshot`].
    pub(super) async fn ui_snapshot(self: &Arc<Self>) -> Snapshot {
        let ttl = |it: &CachedReport| ui_ttl(it.report.nodes.len());
        let Some(cached) = self
            .cached_report()
            .filter(|it| it.at.elapsed() < 2 * ttl(it))
        else {
            return self.snapshot_with(self.report().await, true).await;
        };
        if cached.at.elapsed() >= ttl(&cached) && self.fetching.try_lock().is_ok() {
            let watch = Arc::clone(self);
            tokio::spawn(async move { watch.report().await });
        }
        self.snapshot_with(cached, true).await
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
            committed_before: Some(committed),
        }) = namenodes.iter().find(|it| Some(&it.node.id) == active)
        {
            nameservice.mark_lagging_journalnodes(&node.id, node.stats()?, *committed);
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
                let completed = active.map(|_| Err(Failure::Unreachable(reason.clone())));
                let Some(old) = old else {
                    // Not cached, so that the first real report is not delayed.
                    let (at, report) = (Instant::now(), Arc::default());
                    return CachedReport {
                        at,
                        report,
                        completed,
                    };
                };
                tracing::warn!("showing an old DataNode report: {reason}");
                (old, completed)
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
