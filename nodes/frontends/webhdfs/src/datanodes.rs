//! Tracks DataNodes and their HTTP addresses, as reported by the NameNode.

use hadal_client_core::{Dfs, NamenodeAddress};
use hadal_env::Expect;
use hadal_hadoop::hdfs::host_of;
use hadal_http::exception::{IO, RemoteException};
use hadal_proto::admin::{DatanodeStatus, Request, Response, Space};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::topology::{ClientRacks, availability_zone};
use hadal_types::{DatanodeUuid, Role};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// How long to cache the DataNode report. In a large cluster the report is big and rarely changes.
const CACHE_TTL: Duration = Duration::from_secs(3);

/// A DataNode that clients can be redirected to.
#[derive(Clone, Debug)]
pub(crate) struct Datanode {
    pub(crate) uuid: DatanodeUuid,
    /// The registered host name, or else the IP address.
    pub(crate) host: String,
    /// The data transfer address.
    pub(crate) data: SocketAddr,
    /// The HTTP server address.
    pub(crate) http: SocketAddr,
    rack: String,
    /// Whether the node is in service, responsive and not slow.
    is_healthy: bool,
    pub(crate) space: Space,
    pub(crate) streams: u32,
    /// The time of the last heartbeat, in milliseconds since the Unix epoch.
    pub(crate) contact_at_ms: u64,
    /// The time of the last block report, if there was one.
    pub(crate) reported_at_ms: Option<u64>,
}

impl Datanode {
    /// Converts an entry in the DataNode report. Returns `None` if the DataNode is dead, was
    /// rejected, or has no HTTP server.
    pub(crate) fn of(status: &DatanodeStatus) -> Option<Self> {
        if !status.state.is_alive() {
            return None;
        }
        let (data, mut http) = (status.address, status.http_address.0?);
        if http.ip().is_unspecified() {
            http.set_ip(data.ip());
        }
        let now_ms = hadal_http::wall_ms();
        (http.port() != 0).then_some(Self {
            uuid: status.uuid,
            host: status.host(),
            rack: status.rack.clone(),
            data,
            http,
            is_healthy: !status.is_avoided(),
            space: status.space(),
            streams: status.streams,
            contact_at_ms: now_ms.saturating_sub(status.last_contact_ms),
            reported_at_ms: status.last_report_ms.map(|it| now_ms.saturating_sub(it)),
        })
    }
}

/// DataNodes that the client wants to avoid because its requests to them just failed. Each entry is
/// a host or `host:port`.
#[derive(Default, Debug)]
pub(crate) struct Excluded(Vec<String>);

impl Excluded {
    pub(crate) fn parse(list: Option<&str>) -> Self {
        let names = list.unwrap_or_default().split(',');
        Self(names.map(|name| name.trim().to_owned()).collect())
    }

    fn has(&self, node: &Datanode) -> bool {
        let (address, host) = (node.data.to_string(), host_of(node.data.ip()));
        let named = format!("{}:{}", node.host, node.data.port());
        let mut names = self.0.iter();
        names.any(|name| [&address, &host, &node.host, &named].contains(&name))
    }
}

/// Returns the nearest DataNode that holds a replica, preferring healthy nodes. `replicas` is
/// sorted by distance, or by index for a striped file.
pub(crate) fn nearest_holder<'n>(
    nodes: &'n [Datanode],
    replicas: &[ReplicaTarget],
    excluded: &Excluded,
) -> Option<&'n Datanode> {
    let holders = replicas.iter().filter_map(|replica| {
        let mut nodes = nodes.iter();
        nodes.find(|node| node.uuid == replica.datanode && !excluded.has(node))
    });
    holders.min_by_key(|node| !node.is_healthy)
}

/// Fetches the DataNode list from the local NameNode.
pub(crate) struct Datanodes {
    dfs: Dfs,
    namenode: NamenodeAddress,
    cache: Mutex<Option<(Instant, Arc<[Datanode]>)>>,
    round_robin: AtomicUsize,
    client_racks: ClientRacks,
}

impl Datanodes {
    pub(crate) fn new(dfs: Dfs, namenode: NamenodeAddress, client_racks: ClientRacks) -> Self {
        Self {
            dfs,
            namenode,
            cache: Mutex::default(),
            round_robin: AtomicUsize::new(0),
            client_racks,
        }
    }

    /// Returns all DataNodes that clients can be redirected to.
    pub(crate) async fn all(&self) -> Result<Arc<[Datanode]>, RemoteException> {
        // Hold the lock during the fetch, so that concurrent requests share one response.
        let mut cache = self.cache.lock().await;
        if let Some((at, nodes)) = &*cache
            && at.elapsed() < CACHE_TTL
        {
            return Ok(Arc::clone(nodes));
        }
        let expect = Expect::node(Role::Namenode, self.namenode.name.clone());
        let request = &Request::DatanodeReport;
        let report = self.dfs.admin(&self.namenode.address, &expect, request);
        let Response::Datanodes { nodes, .. } = report.await? else {
            return Err(RemoteException::new(
                IO,
                "the NameNode did not return a list of DataNodes",
            ));
        };
        let nodes: Arc<[Datanode]> = nodes.iter().filter_map(Datanode::of).collect();
        *cache = Some((Instant::now(), Arc::clone(&nodes)));
        Ok(nodes)
    }

    /// Picks a DataNode for new data. Prefers a node on the client's host, then the nodes in its
    /// availability zone, which take turns.
    pub(crate) fn any<'n>(
        &self,
        nodes: &'n [Datanode],
        client: Option<IpAddr>,
        excluded: &Excluded,
    ) -> Result<&'n Datanode, RemoteException> {
        let usable = |predicate: &dyn Fn(&Datanode) -> bool| -> Vec<&'n Datanode> {
            let nodes = nodes.iter().filter(|node| !excluded.has(node));
            nodes.filter(|node| predicate(node)).collect()
        };
        let is_local = |node: &Datanode| Some(node.data.ip()) == client;
        let rack = client.and_then(|it| self.client_racks.rack_of(it));
        let zone = rack.as_deref().and_then(availability_zone);
        let is_near = |node: &Datanode| zone.is_some() && availability_zone(&node.rack) == zone;
        let choices = [
            usable(&|node| node.is_healthy && is_local(node)),
            usable(&|node| node.is_healthy && is_near(node)),
            usable(&|node| node.is_healthy),
            usable(&|_| true),
        ];
        let best = choices.iter().find(|nodes| !nodes.is_empty());
        let round_robin = self.round_robin.fetch_add(1, Ordering::Relaxed);
        let next = best.map(|nodes| nodes[round_robin % nodes.len()]);
        next.ok_or_else(|| {
            let message = "Failed to find datanode, suggest to check cluster health: no live DataNode has an HTTP server";
            RemoteException::new(IO, message)
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hadal_proto::admin::DatanodeState;
    use hadal_proto::datanode::HttpAddress;
    use hadal_proto::datanode::Impairment;

    pub(crate) fn status(state: &str, http: &str) -> DatanodeStatus {
        DatanodeStatus {
            uuid: DatanodeUuid(7),
            name: "dn1".into(),
            address: ([10, 0, 0, 7], 9866).into(),
            http_address: HttpAddress(http.parse().ok()),
            host_name: String::new(),
            rack: "/r1".into(),
            state: DatanodeState::from_name(state).unwrap(),
            last_contact_ms: 10,
            streams: 2,
            failed_volumes: 0,
            storages: Vec::new(),
            software: String::new(),
            held_up: Vec::new(),
            shards: 1,
            slow: Vec::new(),
            health: None,
            last_report_ms: None,
            impairments: Vec::new(),
            replicas: 0,
        }
    }

    #[test]
    fn clients_are_redirected_only_to_live_http_servers() {
        let http =
            |state, http| Datanode::of(&status(state, http)).map(|node| node.http.to_string());
        assert_eq!(http("live", "1.2.3.4:80").as_deref(), Some("1.2.3.4:80"));
        let wildcard = http("stale", "0.0.0.0:9864");
        assert_eq!(wildcard.as_deref(), Some("10.0.0.7:9864"));
        for (state, address) in [("dead", "1.2.3.4:80"), ("live", ""), ("live", "1.2.3.4:0")] {
            assert_eq!(http(state, address), None, "{state} {address}");
        }
    }

    #[test]
    fn isolated_nodes_are_not_healthy() {
        let mut status = status("live", "1.2.3.4:80");
        assert!(Datanode::of(&status).unwrap().is_healthy);
        status.impairments = vec![Impairment::Isolated { peers: Vec::new() }];
        assert!(!Datanode::of(&status).unwrap().is_healthy);
    }

    #[test]
    fn nodes_are_excluded_by_host_or_address() {
        let node = Datanode::of(&status("live", "1.2.3.4:80")).unwrap();
        let excluded = |list| Excluded::parse(Some(list)).has(&node);
        assert!(excluded("10.0.0.7") && excluded("10.0.0.1, 10.0.0.7:9866"));
        assert!(!excluded("10.0.0.70") && !excluded("10.0.0.7:1") && !excluded(""));
        assert!(!Excluded::parse(None).has(&node));
    }
}
