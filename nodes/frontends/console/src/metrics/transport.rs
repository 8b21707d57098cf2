//! Metrics for a node's certificate, and for its paths to other nodes.

use super::{histograms, sample};
use hadal_proto::latency::Histogram;
use hadal_quic::{Identity, PathStats};
use hadal_types::Role;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A node with more peers than this exports no series for the DataNodes among them. Each DataNode
/// still exports its paths to the NameNodes.
const PEERS_MAX: usize = 256;

/// The time between samples of the round trips, and how much each peer adds to it.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLE_INTERVAL_PER_PEER: Duration = Duration::from_millis(2);

/// A `(label value, metric value)` pair for a metric that has a single label.
type Row<'r> = (&'r str, f64);

/// Samples the round trips to other nodes, so that a delay between two scrapes is not missed.
pub(crate) struct Transport {
    identity: Identity,
    round_trips: Mutex<BTreeMap<Role, Histogram>>,
}

impl Transport {
    /// Samples until the result is dropped.
    pub(crate) fn start(identity: &Identity) -> Arc<Self> {
        let this = Arc::new(Self {
            identity: identity.clone(),
            round_trips: Mutex::default(),
        });
        tokio::spawn(Self::keep_sampling(Arc::downgrade(&this)));
        this
    }

    async fn keep_sampling(this: Weak<Self>) {
        while let Some(peers) = this.upgrade().map(|it| it.sample()) {
            tokio::time::sleep(SAMPLE_INTERVAL + SAMPLE_INTERVAL_PER_PEER * peers as u32).await;
        }
    }

    /// Returns the number of peers.
    fn sample(&self) -> usize {
        let (paths, mut round_trips) = (self.identity.paths(), self.round_trips.lock());
        for (peer, path) in &paths {
            round_trips
                .entry(peer.role)
                .or_default()
                .record(path.round_trip.as_micros() as u64);
        }
        paths.len()
    }

    pub(crate) fn metrics(&self) -> TransportMetrics {
        let paths = self.identity.paths().into_iter();
        let has_room = paths.len() <= PEERS_MAX;
        let paths = paths.filter(|(peer, _)| has_room || peer.role != Role::Datanode);
        let round_trips = self.round_trips.lock();
        TransportMetrics {
            expires_s: self.identity.not_after_s(),
            paths: paths.map(|(peer, path)| (peer.to_string(), path)).collect(),
            round_trips: round_trips
                .iter()
                .map(|(role, it)| (role.to_string(), *it))
                .collect(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct TransportMetrics {
    /// The expiration time of the node's certificate, in seconds since the Unix epoch.
    pub(crate) expires_s: i64,
    /// Path statistics for each peer.
    pub(crate) paths: Vec<(String, PathStats)>,
    /// The samples of the round trips, by the peer's role.
    pub(crate) round_trips: Vec<(String, Histogram)>,
}

impl TransportMetrics {
    fn by_peer(&self, metric: fn(&PathStats) -> f64) -> impl Iterator<Item = Row<'_>> {
        self.paths
            .iter()
            .map(move |(peer, path)| (peer.as_str(), metric(path)))
    }
}

impl Collector for TransportMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        metrics! { out;
            /// Expiration time of the node's certificate, in seconds since the Unix epoch
            Gauge "certificate_expiry" in Seconds = self.expires_s;
            /// Smoothed round-trip time to another node
            Gauge "peer_round_trip" in Seconds by "peer" =
                self.by_peer(|path| path.round_trip.as_secs_f64());
            /// Congestion window, which limits the unacknowledged bytes sent to another node
            Gauge "peer_congestion_window" in Bytes by "peer" =
                self.by_peer(|path| path.congestion_window as f64);
            /// Largest UDP payload known to reach another node
            Gauge "peer_mtu" in Bytes by "peer" = self.by_peer(|path| path.mtu.into());
            /// Packets sent to another node
            Counter "peer_sent_packets" by "peer" = self.by_peer(|path| path.sent_packets as f64);
            /// Packets lost on the way to another node
            Counter "peer_lost_packets" by "peer" = self.by_peer(|path| path.lost_packets as f64);
        }
        let help = "Smoothed round-trip times to the other nodes of each `role`, sampled about once a second";
        let series = self.round_trips.iter();
        let series = series.map(|(role, it)| ([("role", &**role)], it.total_us, &it.buckets[..]));
        histograms(out, "peer_latency", help, series)
    }
}
