//! Checks the cluster's health, and what depends on this host: the round trip to the JournalNodes,
//! and the block pools of its DataNode.

use super::finding::{Finding, Verdict};
use crate::health;
use anyhow::Result;
use futures_util::future::join_all;
use hadal_client_core::login::LoginError;
use hadal_client_core::{ClientError, Dfs};
use hadal_config::Config;
use hadal_env::Address;
use hadal_failover::{LeaseFit, LeaseTiming};
use hadal_health::checks::{self, Context};
use hadal_health::survey::{InService, Node, Survey};
use hadal_proto::admin::Request;
use hadal_proto::transfer::DatanodeInfo;
use hadal_types::FormatVersion;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

/// The number of calls to sample when measuring the minimum round-trip time.
const ROUND_TRIP_SAMPLES: usize = 3;

/// The status of the configured nodes and of this host's DataNode.
pub(super) struct Cluster {
    /// The addresses that were queried, and whether a node responded there.
    queried: Vec<(Address, bool)>,
    /// The oldest format that a NameNode has reported.
    pub(super) format: Option<FormatVersion>,
    pub(super) datanodes: Option<InService>,
    pub(super) findings: Vec<Finding>,
}

/// Returns the address of this host's DataNode.
fn local_datanode_address(config: &Config) -> SocketAddr {
    let mut address = hadal_launcher::bind::datanode_bind_address(config);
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
            queried: Vec::new(),
            format: None,
            datanodes: None,
            findings: vec![problem],
        };
        let skipped = |reason: &str| not_queried(Finding::skipped("cluster", reason));
        let nodes = &config.cluster;
        if nodes.namenodes.is_empty() {
            return Ok(skipped("no NameNode is configured (cluster.namenodes)"));
        }
        let identity = match health::identity(config) {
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
        health::with_client(config, &identity, async |dfs| {
            let local = dfs.datanode_info(local_datanode_address(config), None);
            let (survey, local) = futures_util::join!(Survey::take(dfs, config), local);
            let mut findings = checks::all(&survey, &Context::of(config));
            let journalnodes = &survey.nameservices[0].journalnodes;
            findings.extend(lease_timing(dfs, config, journalnodes).await.map(lease));
            if let Ok(info) = &local
                && !nodes.nameservices.is_empty()
            {
                findings.push(block_pools(&nodes.nameservice_names(), info));
            }
            let has_datanode = !matches!(local, Err(ClientError::Unreachable { .. }));
            let queried = survey
                .nodes()
                .map(|node| (node.address.clone(), node.responds()))
                .chain([(config.datanode.address.clone(), has_datanode)])
                .collect();
            let format = survey
                .nodes()
                .filter_map(|node| Some(node.stats()?.format))
                .min();
            Ok(Self {
                queried,
                format,
                datanodes: survey.in_service(),
                findings,
            })
        })
    }

    /// Returns whether the node at this address responded, or `None` if it was not queried.
    pub(super) fn responds_at(&self, address: &Address) -> Option<bool> {
        let (_, responds) = self.queried.iter().find(|it| it.0 == *address)?;
        Some(*responds)
    }
}

/// Measures the round trip to a majority of the first nameservice's JournalNodes. Returns `None` if
/// the cluster needs no lease or no majority responds.
async fn lease_timing(dfs: &Dfs, config: &Config, journalnodes: &[Node]) -> Option<LeaseTiming> {
    let cluster = &config.cluster;
    if cluster.namenodes.len() < 2 {
        return None;
    }
    let round_trip_ms = async |node: &Node| {
        let mut shortest = u64::MAX;
        // The connection is already open, so no handshake is measured.
        for _ in 0..ROUND_TRIP_SAMPLES {
            let started = Instant::now();
            drop(node.ask(dfs, &Request::GetStatus).await);
            shortest = shortest.min(started.elapsed().as_millis() as u64);
        }
        shortest
    };
    let responding = journalnodes.iter().filter(|node| node.responds());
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
