//! The gateway's Prometheus metrics.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(crate) struct Outcome {
    pub(crate) operation: &'static str,
    pub(crate) status: u16,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub(crate) struct ByOperation {
    pub(crate) operation: &'static str,
}

pub(crate) struct Metrics {
    pub(crate) requests: Family<Outcome, Counter>,
    pub(crate) durations: Family<ByOperation, Histogram>,
    pub(crate) interrupted: Counter,
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    pub(crate) connections: Gauge,
    pub(crate) reserved: Gauge,
    pub(crate) ready: Gauge,
    pub(crate) dropped_lines: Gauge,
    registry: Registry,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        fn add<M: Metric + Clone + Default>(to: &mut Registry, name: &str, help: &str) -> M {
            let metric = M::default();
            to.register(name, help, metric.clone());
            metric
        }
        let mut registry = Registry::with_prefix("hadal_s3");
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.0005, 2.0, 18));
        let durations = Family::new_with_constructor(histogram);
        let to = &mut registry;
        to.register(
            "request_seconds",
            "Time until a response ended",
            durations.clone(),
        );
        Self {
            requests: add(to, "requests", "Finished requests"),
            interrupted: add(to, "interrupted_responses", "Responses that were cut off"),
            received: add(to, "received_bytes", "Bytes in request bodies"),
            sent: add(to, "sent_bytes", "Bytes in response bodies"),
            connections: add(to, "connections", "Authenticated connections"),
            reserved: add(to, "reserved_bytes", "Memory reserved for large buffers"),
            ready: add(to, "ready", "Whether /readyz succeeds"),
            dropped_lines: add(to, "dropped_log_lines", "Log lines lost since startup"),
            durations,
            registry,
        }
    }

    pub(crate) fn encode(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)
            .expect("writing to a string cannot fail");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_handbook_names_every_metric() {
        let page = include_str!("../../../docs/handbook/reference/metrics.md");
        let (metrics, operation) = (Metrics::new(), "GetObject");
        metrics
            .requests
            .get_or_create(&Outcome {
                operation,
                status: 200,
            })
            .inc();
        metrics
            .durations
            .get_or_create(&ByOperation { operation })
            .observe(1.0);
        for line in metrics
            .encode()
            .lines()
            .filter(|it| it.starts_with("# TYPE"))
        {
            assert!(page.contains(line.split(' ').nth(2).unwrap()), "{line}");
        }
    }
}
