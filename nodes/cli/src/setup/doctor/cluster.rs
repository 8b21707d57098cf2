//! Checks that the cluster's nodes respond and are healthy, that they run the same version and have
//! synchronized clocks, and that the active lease suits the network.

use super::finding::{Finding, Verdict};
use crate::common::session;
use anyhow::Result;
use futures_util::future::join_all;
use hadal_client_core::login::{self, LoginError};
use hadal_client_core::{ClientError, ClientOptions, Dfs};
use hadal_config::Config;
use hadal_config::config::Member;
use hadal_env::{Address, Expect};
use hadal_failover::{LeaseFit, LeaseTiming};
use hadal_proto::FaultClass;
use hadal_proto::admin::{DatanodeState, DatanodeStatus, Request, Response};
use hadal_proto::transfer::DatanodeInfo;
use hadal_types::{HaState, Role};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// How long to wait for a node to respond, in milliseconds.
const RESPONSE_TIMEOUT_MS: u64 = 3_000;
/// The number of calls to sample when measuring the minimum round-trip time.
const ROUND_TRIP_SAMPLES: usize = 3;
/// Clock skew above this many milliseconds is reported as a warning.
const SKEW_WARNING_MS: u64 = 1_000;
/// Clock skew above this many milliseconds is reported as an error, because certificates and tokens
/// may be rejected. Kerberos uses the same limit.
const SKEW_ERROR_MS: u64 = 5 * 60_000;

/// The result of querying a node's status.
#[derive(Clone, Debug)]
enum QueryResult {
    Status {
        name: String,
        state: HaState,
        software: String,
        /// How far the node's clock is ahead of this host's, in milliseconds.
        ahead_ms: i64,
    },
    /// The node is up, but responded with this error instead of its status.
    Rejected(String),
    /// The node did not respond, for the given reason.
    NoResponse(String),
}

/// A node and the result of querying it.
#[derive(Clone, Debug)]
struct QueriedNode {
    role: Role,
    name: String,
    address: Address,
    result: QueryResult,
}

/// The status of the configured nodes and of this host's DataNode.
#[derive(Default)]
pub(super) struct Cluster {
    queried: Vec<QueriedNode>,
    /// The DataNodes that the active NameNode knows, or why it did not list them. `None` if no
    /// NameNode is active.
    datanodes: Option<Result<Vec<DatanodeStatus>, String>>,
    /// The result of checking the block pools on this host's DataNode. Present only if there are
    /// several nameservices and the DataNode responds.
    pools: Option<Finding>,
    /// The NameNodes and JournalNodes that report problems.
    unhealthy: Vec<Finding>,
    /// How well the active lease suits the round trip from this host to the JournalNodes.
    lease: Option<Finding>,
    /// The reason no nodes could be queried, if any.
    problem: Option<Finding>,
}

fn wall_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| i64::try_from(now.as_millis()).unwrap_or(i64::MAX))
}

async fn status(dfs: &Dfs, address: &Address, expect: &Expect) -> QueryResult {
    let before = wall_ms();
    let result = dfs.admin(address, expect, &Request::GetStatus).await;
    let after = wall_ms();
    match result {
        Ok(Response::Status { status }) => {
            // The node read its clock at some point between `before` and `after`. Only a reading
            // outside that window counts as skew.
            let remote_ms = i64::try_from(status.wall_ms).unwrap_or(i64::MAX);
            let ahead_ms = (remote_ms - after).max(0) + (remote_ms - before).min(0);
            QueryResult::Status {
                name: status.name,
                state: status.state,
                software: status.software,
                ahead_ms,
            }
        }
        Ok(other) => QueryResult::Rejected(format!("unexpected response {}", other.name())),
        Err(ClientError::Fault(fault)) if fault.class == FaultClass::Forbidden => {
            QueryResult::Rejected("only admins can see its status".into())
        }
        Err(ClientError::Fault(fault)) => QueryResult::Rejected(fault.to_string()),
        Err(ClientError::Unreachable { reason, .. }) => QueryResult::NoResponse(reason),
        Err(error) => QueryResult::NoResponse(error.to_string()),
    }
}

/// Returns the address of this host's DataNode.
fn local_datanode_address(config: &Config) -> SocketAddr {
    let mut address = hadal_launcher::datanode_bind_address(config);
    if address.ip().is_unspecified() {
        // A DataNode that listens on `[::]` also accepts IPv4.
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address
}

impl Cluster {
    /// Queries all nodes concurrently.
    pub(super) fn query(config: &Config) -> Result<Self> {
        let not_queried = |problem: Finding| Self {
            problem: Some(problem),
            ..Self::default()
        };
        let skipped = |reason: &str| not_queried(Finding::skipped("cluster", reason));
        let nodes = &config.cluster;
        if nodes.namenodes.is_empty() {
            return Ok(skipped("no NameNode is configured (cluster.namenodes)"));
        }
        let mut client_config = config.clone();
        client_config.client.retry_window.0 = RESPONSE_TIMEOUT_MS;
        let identity = match login::identity(&client_config) {
            Ok(identity) => identity,
            // The user has a ticket, but no NameNode accepted it. The error includes the remedy.
            Err(LoginError::Refused(error)) => {
                let finding = Finding::new("Kerberos login", Verdict::Bad, error.to_string(), "");
                return Ok(not_queried(finding));
            }
            Err(error) if config.security.kerberos => return Ok(skipped(&error.to_string())),
            // The certificate check reports the details.
            Err(_) => return Ok(skipped("no usable certificate to connect with")),
        };
        let options = ClientOptions::from_config(&client_config)?;
        let runtime = session::runtime()?;
        let cluster = runtime.block_on(async {
            let dfs = hadal_client_core::connect(options, &identity)?;
            let member = |role: Role, member: &Member| {
                let (dfs, name, address) = (&dfs, member.id.clone(), member.address.clone());
                async move {
                    let result = status(dfs, &address, &Expect::node(role, name.clone())).await;
                    QueriedNode {
                        role,
                        name,
                        address,
                        result,
                    }
                }
            };
            let namenodes = nodes.all_namenodes();
            let journalnodes = nodes.all_journalnodes();
            let all = namenodes
                .map(|it| member(Role::Namenode, it))
                .chain(journalnodes.map(|it| member(Role::Journalnode, it)));
            let (address, expect) = (
                Address::from(local_datanode_address(config)),
                Expect::role(Role::Datanode),
            );
            let (mut queried, result) =
                futures_util::join!(join_all(all), status(&dfs, &address, &expect));
            queried.push(QueriedNode {
                role: Role::Datanode,
                name: "DataNode".into(),
                address: config.datanode.address.clone(),
                result,
            });
            let datanodes = datanodes(&dfs, &queried).await;
            let pools = if nodes.nameservices.is_empty() {
                None
            } else {
                dfs.datanode_info(&address, None).await.ok()
            };
            let unhealthy = join_all(queried.iter().map(|node| diagnose(&dfs, node))).await;
            let lease = lease_timing(&dfs, config, &queried).await.map(lease);
            dfs.close().await;
            anyhow::Ok(Self {
                queried,
                datanodes,
                pools: pools.map(|info| block_pools(&nodes.nameservice_names(), &info)),
                unhealthy: unhealthy.into_iter().flatten().collect(),
                lease,
                problem: None,
            })
        });
        runtime.shutdown_background();
        cluster
    }

    /// Returns whether the node at this address responded, or `None` if it was not queried.
    pub(super) fn responds_at(&self, address: &Address) -> Option<bool> {
        let queried = self
            .queried
            .iter()
            .find(|queried| queried.address == *address)?;
        Some(!matches!(queried.result, QueryResult::NoResponse(_)))
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        if let Some(problem) = &self.problem {
            return vec![problem.clone()];
        }
        let is_up = self
            .queried
            .iter()
            .any(|queried| !matches!(queried.result, QueryResult::NoResponse(_)));
        // Do not report on the DataNode's reachability, because this host may not run one.
        let members = self
            .queried
            .iter()
            .filter(|queried| queried.role != Role::Datanode);
        let mut findings: Vec<Finding> = members.map(|queried| node(queried, is_up)).collect();
        findings.extend(self.missing_active());
        findings.extend(self.datanodes.as_ref().map(|report| match report {
            Ok(nodes) => liveness(nodes.iter().map(|node| (node.name.as_str(), node.state))),
            Err(reason) => Finding::skipped("DataNodes", reason),
        }));
        findings.extend(self.unhealthy.clone());
        findings.extend(self.lease.clone());
        findings.extend(self.pools.clone());
        findings.extend(self.versions());
        findings.extend(self.clocks());
        findings
    }

    /// Returns a finding if NameNodes are running but none of them is active.
    fn missing_active(&self) -> Option<Finding> {
        let has = |wanted: HaState| {
            self.queried.iter().any(|node| {
                node.role == Role::Namenode
                    && matches!(node.result, QueryResult::Status { state, .. } if state == wanted)
            })
        };
        (has(HaState::Standby) && !has(HaState::Active)).then(|| {
            Finding::new(
                "active NameNode",
                Verdict::Bad,
                "none of the responding NameNodes is active",
                "if ha.automatic is off, run `hadal haadmin -transitionToActive'; otherwise, check the NameNodes' logs",
            )
        })
    }

    fn versions(&self) -> Option<Finding> {
        let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for queried in &self.queried {
            if let QueryResult::Status { name, software, .. } = &queried.result {
                versions.entry(software).or_default().push(name);
            }
        }
        let datanodes = self.datanodes.iter().flatten().flatten();
        for node in datanodes.filter(|node| node.state == DatanodeState::Live) {
            versions.entry(&node.software).or_default().push(&node.name);
        }
        let all = versions.iter().map(|(version, names)| {
            let mut names = names.clone();
            names.sort_unstable();
            names.dedup();
            format!("{version}: {}", names.join(", "))
        });
        let all = all.collect::<Vec<_>>().join("; ");
        match versions.len() {
            0 => None,
            1 => Some(Finding::good("versions", all)),
            _ => Some(Finding::new(
                "versions",
                Verdict::Poor,
                all,
                "upgrade all nodes to the same version",
            )),
        }
    }

    fn clocks(&self) -> Option<Finding> {
        let mut checked = 0;
        let mut skewed = Vec::new();
        let mut max_skew_ms = 0;
        for queried in &self.queried {
            let QueryResult::Status { name, ahead_ms, .. } = &queried.result else {
                continue;
            };
            checked += 1;
            if ahead_ms.unsigned_abs() > SKEW_WARNING_MS {
                let seconds = ahead_ms.unsigned_abs().div_ceil(1_000);
                let direction = if *ahead_ms > 0 { "ahead" } else { "behind" };
                skewed.push(format!("{name} is {seconds} s {direction}"));
                max_skew_ms = max_skew_ms.max(ahead_ms.unsigned_abs());
            }
        }
        if checked == 0 {
            return None;
        }
        if skewed.is_empty() {
            let detail = format!("within one second of the clocks of all {checked} nodes checked");
            return Some(Finding::good("clock", detail));
        }
        let verdict = if max_skew_ms > SKEW_ERROR_MS {
            Verdict::Bad
        } else {
            Verdict::Poor
        };
        Some(Finding::new(
            "clock",
            verdict,
            format!("compared with this host, {}", skewed.join(", ")),
            "synchronize all hosts with NTP; run `timedatectl' on each host to check whether it is enabled",
        ))
    }
}

/// Reports the DataNodes that are out of service, unless an operator took them out.
fn liveness<'a>(nodes: impl ExactSizeIterator<Item = (&'a str, DatanodeState)>) -> Finding {
    use DatanodeState::{Dead, Refused, Stale};
    let (check, total) = ("DataNodes", nodes.len());
    let remedy = "start the DataNodes, or check their logs; `hadal dfsadmin -report' lists them, and `hadal fsck /' shows the affected files";
    if total == 0 {
        return Finding::new(check, Verdict::Poor, "none has registered", remedy);
    }
    let down: Vec<_> = nodes
        .filter(|(_, state)| matches!(state, Dead | Refused | Stale))
        .collect();
    if down.is_empty() {
        return Finding::good(check, format!("{total} registered, none unexpectedly down"));
    }
    let verdict = if down.iter().all(|(_, state)| *state == Stale) {
        Verdict::Poor
    } else {
        Verdict::Bad
    };
    let names: Vec<_> = down
        .iter()
        .map(|(name, state)| format!("{name} is {}", state.name()))
        .collect();
    let detail = format!(
        "{} of {total} unavailable: {}",
        down.len(),
        names.join(", ")
    );
    Finding::new(check, verdict, detail, remedy)
}

/// Asks the active NameNode, if there is one, for its DataNodes.
async fn datanodes(
    dfs: &Dfs,
    queried: &[QueriedNode],
) -> Option<Result<Vec<DatanodeStatus>, String>> {
    let active = queried.iter().find(
        |queried| matches!(&queried.result, QueryResult::Status { state, .. } if *state == HaState::Active),
    )?;
    let expect = Expect::node(active.role, active.name.clone());
    let request = Request::DatanodeReport;
    Some(match dfs.admin(&active.address, &expect, &request).await {
        Ok(Response::Datanodes { nodes, .. }) => Ok(nodes),
        Ok(other) => Err(format!("unexpected response {}", other.name())),
        Err(error) => Err(error.to_string()),
    })
}

/// Returns a finding if the node reports problems.
async fn diagnose(dfs: &Dfs, node: &QueriedNode) -> Option<Finding> {
    let QueryResult::Status { name, .. } = &node.result else {
        return None;
    };
    let expect = Expect::node(node.role, name.clone());
    let response = dfs.admin(&node.address, &expect, &Request::Diagnose).await;
    let Ok(Response::Diagnosis { diagnosis }) = response else {
        return None;
    };
    Some(Finding::new(
        format!("health of {}/{name}", node.role),
        Verdict::Bad,
        diagnosis.summary()?,
        "see the handbook's page on failure modes",
    ))
}

/// Measures the round trip to a majority of the first nameservice's JournalNodes. Returns `None` if
/// the cluster needs no lease or no majority responds.
async fn lease_timing(dfs: &Dfs, config: &Config, queried: &[QueriedNode]) -> Option<LeaseTiming> {
    let cluster = &config.cluster;
    if cluster.namenodes.len() < 2 {
        return None;
    }
    let round_trip_ms = async |node: &QueriedNode| {
        let expect = Expect::node(node.role, node.name.clone());
        let mut shortest = u64::MAX;
        // The connection is already open, so no handshake is measured.
        for _ in 0..ROUND_TRIP_SAMPLES {
            let started = Instant::now();
            status(dfs, &node.address, &expect).await;
            shortest = shortest.min(started.elapsed().as_millis() as u64);
        }
        shortest
    };
    let responding = queried.iter().filter(|node| {
        cluster
            .journalnodes
            .iter()
            .any(|it| it.address == node.address)
            && !matches!(node.result, QueryResult::NoResponse(_))
    });
    let mut round_trips = join_all(responding.map(round_trip_ms)).await;
    round_trips.sort_unstable();
    Some(LeaseTiming {
        ttl_ms: config.ha.lease_ttl.0,
        round_trip_ms: *round_trips.get(cluster.journalnodes.len() / 2)?,
    })
}

fn lease(timing: LeaseTiming) -> Finding {
    let check = "active lease";
    let verdict = match timing.fit() {
        LeaseFit::Ample => return Finding::good(check, timing.to_string()),
        LeaseFit::Tight => Verdict::Poor,
        LeaseFit::TooShort => Verdict::Bad,
    };
    let remedy = "if this host runs a NameNode, change ha.lease_ttl on the JournalNodes first, then on the NameNodes";
    Finding::new(check, verdict, timing.to_string(), remedy)
}

/// Checks that the DataNode serves all of the given nameservices.
fn block_pools(nameservices: &[&str], info: &DatanodeInfo) -> Finding {
    let check = "block pools of the DataNode on this host";
    let pools = info.pools.iter().map(|pool| {
        let (name, id) = (&pool.nameservice, &pool.pool);
        format!("{name}: {} replicas in {id}", pool.blocks)
    });
    let detail = pools.collect::<Vec<_>>().join(", ");
    let is_served = |name: &&&str| info.pools.iter().any(|pool| pool.nameservice == **name);
    let missing: Vec<&str> = nameservices
        .iter()
        .filter(|name| !is_served(name))
        .copied()
        .collect();
    if missing.is_empty() {
        return Finding::good(check, detail);
    }
    Finding::new(
        check,
        Verdict::Poor,
        format!("{detail}; not yet connected to {}", missing.join(", ")),
        "start that nameservice's NameNodes; if they are running, check the DataNode's log (a DataNode must be restarted to pick up a new nameservice)",
    )
}

/// Builds the finding for one node. `is_up` indicates whether any node in the cluster responds.
fn node(queried: &QueriedNode, is_up: bool) -> Finding {
    let check = format!("{}/{} at {}", queried.role, queried.name, queried.address);
    let reason = match &queried.result {
        QueryResult::Status { state, .. } if queried.role == Role::Namenode => {
            return Finding::good(check, format!("responding ({state})"));
        }
        QueryResult::Status { .. } => return Finding::good(check, "responding"),
        QueryResult::Rejected(message) => {
            return Finding::good(check, format!("responding ({message})"));
        }
        QueryResult::NoResponse(reason) => reason,
    };
    // If no node responds at all, the cluster may simply not have been started yet, so only warn.
    let verdict = if is_up { Verdict::Bad } else { Verdict::Poor };
    Finding::new(
        check,
        verdict,
        reason,
        "start the node; if it is already running, check its configured address and make sure that the firewall allows UDP",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queried(name: &str, result: QueryResult) -> QueriedNode {
        QueriedNode {
            role: Role::Journalnode,
            name: name.into(),
            address: ([127, 0, 0, 1], 8485).into(),
            result,
        }
    }

    fn responding_node(name: &str, software: &str, ahead_ms: i64) -> QueriedNode {
        let result = QueryResult::Status {
            name: name.into(),
            state: HaState::Initializing,
            software: software.into(),
            ahead_ms,
        };
        queried(name, result)
    }

    fn verdicts(nodes: Vec<QueriedNode>) -> Vec<(String, Verdict)> {
        let cluster = Cluster {
            queried: nodes,
            ..Cluster::default()
        };
        let findings = cluster.findings().into_iter();
        findings
            .map(|finding| (finding.check, finding.verdict))
            .collect()
    }

    #[test]
    fn datanodes_that_are_unexpectedly_down_are_reported() {
        use DatanodeState::{Dead, DeadInMaintenance, Live, Stale};
        let finding = |state| liveness([("dn1", state), ("dn2", Live)].into_iter());
        assert_eq!(
            [DeadInMaintenance, Stale, Dead].map(|state| finding(state).verdict),
            [Verdict::Good, Verdict::Poor, Verdict::Bad]
        );
        assert_eq!(finding(Dead).detail, "1 of 2 unavailable: dn1 is dead");
    }

    #[test]
    fn unresponsive_node_is_an_error_only_in_a_running_cluster() {
        let silent = || queried("jn1", QueryResult::NoResponse("nobody there".into()));
        let verdict_of = |nodes| verdicts(nodes)[0].1;
        assert_eq!(
            verdict_of(vec![silent(), responding_node("jn2", "1", 0)]),
            Verdict::Bad
        );
        assert_eq!(verdict_of(vec![silent(), silent()]), Verdict::Poor);
    }

    #[test]
    fn cluster_without_an_active_namenode_is_an_error() {
        let namenode = |state| QueriedNode {
            role: Role::Namenode,
            ..queried(
                "nn",
                QueryResult::Status {
                    name: "nn".into(),
                    state,
                    software: "1".into(),
                    ahead_ms: 0,
                },
            )
        };
        let is_error = |states: [HaState; 2]| {
            let verdicts = verdicts(states.map(namenode).into());
            verdicts.contains(&("active NameNode".into(), Verdict::Bad))
        };
        assert!(is_error([HaState::Standby, HaState::Standby]));
        assert!(!is_error([HaState::Standby, HaState::Active]));
    }

    #[test]
    fn long_round_trip_is_reported_before_elections_start_to_fail() {
        let verdict_at = |round_trip_ms| {
            lease(LeaseTiming {
                ttl_ms: 250,
                round_trip_ms,
            })
            .verdict
        };
        assert_eq!(
            [1, 70, 220].map(verdict_at),
            [Verdict::Good, Verdict::Poor, Verdict::Bad]
        );
    }

    #[test]
    fn clock_skew_and_version_mismatches_are_reported() {
        let verdict_of = |check: &str, ahead_ms, version| {
            let nodes = vec![
                responding_node("jn1", "1", 0),
                responding_node("jn2", version, ahead_ms),
            ];
            let found = verdicts(nodes).into_iter().find(|(name, _)| name == check);
            found.expect("the check ran").1
        };
        assert_eq!(verdict_of("clock", 900, "1"), Verdict::Good);
        assert_eq!(verdict_of("clock", -1_100, "1"), Verdict::Poor);
        assert_eq!(verdict_of("clock", 301_000, "1"), Verdict::Bad);
        assert_eq!(verdict_of("versions", 0, "1"), Verdict::Good);
        assert_eq!(verdict_of("versions", 0, "2"), Verdict::Poor);
    }
}
