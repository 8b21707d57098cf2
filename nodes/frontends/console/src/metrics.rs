//! Serves OpenMetrics for Prometheus at `/metrics`.

use crate::process::{Usage, cpu_seconds_by_thread};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hadal_proto::admin::{CALL_TIME_BUCKETS, CallTimes};
use hadal_proto::qjournal::{JournalState, Standing};
use hadal_quic::Limit;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;

const OPENMETRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Builds the response with the node, transport, and process metrics.
pub(crate) fn reply(node: impl Collector, transport: TransportMetrics) -> Response {
    let mut local = Registry::with_prefix("hadal");
    local.register_collector(Box::new(node));
    local.register_collector(Box::new(transport));
    local.register_collector(Box::new(ConnectionMetrics));
    local.register_collector(Box::new(DiskMetrics));
    local.register_collector(Box::new(LogMetrics(hadal_trace::log_status())));
    let help = "How this node writes to local disks: `io_uring` or `threads`. The log explains a fallback to threads";
    let backend = hadal_shard::IoBackend::current().name();
    local.register("disk_backend", help, Info::new([("backend", backend)]));
    let mut process = Registry::with_prefix("process");
    process.register_collector(Box::new(ProcessMetrics(Usage::now())));
    let mut text = String::new();
    let written = encode_registry(&mut text, &local)
        .and_then(|()| encode_registry(&mut text, &process))
        .and_then(|()| encode_eof(&mut text));
    written.expect("writing to a String cannot fail");
    ([(CONTENT_TYPE, OPENMETRICS_CONTENT_TYPE)], text).into_response()
}

/// Encodes a table of metrics, and returns early on an error. A metric's comment is its help text.
/// Its value is a number or, if it is split `by` a label, a sequence of labeled numbers.
macro_rules! metrics {
    ($out:ident; $(
        $(#[doc = $help:literal])+
        $kind:ident $name:literal $(in $unit:ident)? $(by $label:literal)? = $value:expr;
    )+) => {$({
        let (kind, help) = (MetricType::$kind, concat!($($help),+).trim_start());
        let unit = [$(Unit::$unit)?];
        let metric = $out.encode_descriptor($name, help, unit.first(), kind)?;
        metrics!(@encode metric kind $(by $label)? = $value);
    })+};
    (@encode $metric:ident $kind:ident = $value:expr) => {
        #[allow(clippy::unnecessary_cast, reason = "values have various types")]
        let value = $value as f64;
        sample($metric, $kind, value)?
    };
    (@encode $metric:ident $kind:ident by $label:literal = $rows:expr) => {
        let mut family = $metric;
        for (of, value) in $rows {
            sample(family.encode_family(&[($label, of)])?, $kind, value)?;
        }
    };
}

// Declared here, so that they can use the macro.
mod datanode;
mod namenode;
mod transport;

pub(crate) use datanode::DatanodeMetrics;
pub(crate) use namenode::NamenodeMetrics;
pub(crate) use transport::{Transport, TransportMetrics};

fn sample(mut metric: MetricEncoder<'_>, kind: MetricType, value: f64) -> fmt::Result {
    match kind {
        MetricType::Counter => metric.encode_counter::<NoLabelSet, _, u64>(&value, None),
        _ => metric.encode_gauge(&value),
    }
}

fn build(out: &mut DescriptorEncoder<'_>, software: &str) -> fmt::Result {
    let help = "Software version";
    let kind = MetricType::Info;
    let mut metric = out.encode_descriptor("build", help, None, kind)?;
    metric.encode_info(&[("version", software)])
}

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}

/// Encodes a family of latency histograms in seconds. Each series has its labels, its sum in
/// microseconds, and a count for each of the [`CallTimes`] buckets.
fn histograms<'a, const LABELS: usize>(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = ([(&'a str, &'a str); LABELS], u64, &'a [u64])>,
) -> fmt::Result {
    let mut family =
        out.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Histogram)?;
    let bound = |at| match at {
        _ if at + 1 == CALL_TIME_BUCKETS => f64::INFINITY,
        _ => CallTimes::bound_us(at) as f64 / 1e6,
    };
    for (labels, total_us, counts) in series {
        let buckets = counts.iter().enumerate();
        let buckets: Vec<(f64, u64)> = buckets.map(|(at, count)| (bound(at), *count)).collect();
        let (total, count) = (total_us as f64 / 1e6, counts.iter().sum());
        match LABELS {
            0 => family.encode_histogram::<NoLabelSet>(total, count, &buckets, None)?,
            _ => family
                .encode_family(&labels)?
                .encode_histogram::<NoLabelSet>(total, count, &buckets, None)?,
        }
    }
    Ok(())
}

/// JournalNode metrics.
#[derive(Debug)]
pub(crate) struct JournalnodeMetrics(pub(crate) Option<JournalState>);

impl Collector for JournalnodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        metrics! { out;
            /// 1 if this JournalNode is responding and its disk is not stuck
            Gauge "journalnode_healthy" = flag(self.0.is_some());
        }
        build(out, env!("CARGO_PKG_VERSION"))?;
        let Some(state) = &self.0 else {
            return Ok(());
        };
        metrics! { out;
            /// 1 if this JournalNode counts toward the quorum, 0 while it is catching up from its
            /// peers
            Gauge "journalnode_votes" = flag(state.standing == Standing::Voter);
            /// Highest epoch that this JournalNode has promised. It rejects writes from lower
            /// epochs
            Gauge "journalnode_promised_epoch" = state.promised.0;
            /// Transaction ID of the last edit written to this JournalNode's disk
            Gauge "journalnode_written_txid" = state.last.0;
            /// Highest transaction ID known to be stored on a majority of JournalNodes
            Gauge "journalnode_committed_txid" = state.committed.txid.0;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct ConnectionMetrics;

impl Collector for ConnectionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let limits = Limit::all_published();
        metrics! { out;
            /// QUIC connections, both incoming and outgoing
            Gauge "quic_connections" = hadal_quic::open_connections();
            /// Bytes sent in large QUIC packets, which span several datagrams
            Counter "quic_large_packet_sent" in Bytes = hadal_quic::large_packet_bytes();
            /// Times that a connection returned from large packets to standard ones
            Counter "quic_large_packet_fallbacks" = hadal_quic::large_packet_fallbacks();
            /// Current usage of each limit on connections, handshakes or descriptors
            Gauge "connection_limit_used" by "limit" =
                limits.iter().filter_map(|(name, it)| Some((*name, it.used? as f64)));
            /// Effective value of each limit. The open file limit can make it lower than its
            /// setting
            Gauge "connection_limit" by "limit" =
                limits.iter().map(|(name, it)| (*name, it.max as f64));
            /// Times that a limit refused, disconnected or delayed a peer. The log names the
            /// setting to raise
            Counter "connection_limit_hits" by "limit" =
                limits.iter().map(|(name, it)| (*name, it.hits as f64));
        }
        Ok(())
    }
}

#[derive(Debug)]
struct DiskMetrics;

impl Collector for DiskMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let routes = hadal_shard::Route::ALL.map(|it| (it.name(), hadal_shard::Traffic::on(it)));
        metrics! { out;
            /// Bytes written to files through a shard's io_uring (`ring`), a disk's own io_uring
            /// (`lane`), or `threads`
            Counter "disk_route_written" in Bytes by "route" =
                routes.map(|(name, it)| (name, it.written_bytes as f64));
            /// Bytes read from files on each route. Excludes `sendfile` and local reads, such as WebHDFS's
            Counter "disk_route_read" in Bytes by "route" =
                routes.map(|(name, it)| (name, it.read_bytes as f64));
        }
        let disks = hadal_shard::disk_latencies();
        let dirs = Vec::from_iter(disks.iter().map(|it| it.0.to_string_lossy()));
        let series = disks.iter().zip(&dirs).map(|((_, operation, it), dir)| {
            (
                [("dir", &**dir), ("operation", *operation)],
                it.total_us,
                &it.buckets[..],
            )
        });
        let help = "Time for each `read`, `write` or `sync` on the disk that holds `dir`. A write to the page cache does not wait for the disk";
        histograms(out, "disk_duration", help, series)
    }
}

#[derive(Debug)]
struct LogMetrics(hadal_trace::LogStatus);

impl Collector for LogMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        metrics! { out;
            /// 1 while nothing is reading this node's standard error
            Gauge "log_blocked" = flag(self.0.is_blocked);
            /// Log lines that were dropped because standard error was blocked
            Counter "log_dropped_lines" = self.0.dropped_lines;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct ProcessMetrics(Usage);

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let usage = &self.0;
        metrics! { out;
            /// Total CPU time
            Counter "cpu" in Seconds = usage.cpu_seconds;
            /// Bytes read from disk
            Counter "disk_read" in Bytes = usage.disk_read_bytes;
            /// Bytes written to disk
            Counter "disk_written" in Bytes = usage.disk_written_bytes;
            /// Resident memory
            Gauge "resident_memory" in Bytes = usage.resident_bytes;
            /// Open file descriptors
            Gauge "open_fds" = usage.open_files;
        }
        if let Some(limit) = usage.open_files_max {
            metrics! { out;
                /// Maximum number of open file descriptors
                Gauge "max_fds" = limit;
            }
        }
        metrics! { out;
            /// Number of threads
            Gauge "threads" = usage.threads;
            /// CPU time used by the threads of each name. As the rate for a shard's thread
            /// approaches 1, the shard is saturated and calls start to queue
            Counter "thread_cpu" in Seconds by "thread" = cpu_seconds_by_thread();
            /// Process start time, in seconds since the Unix epoch
            Gauge "start_time" in Seconds = usage.started;
        }
        Ok(())
    }
}
