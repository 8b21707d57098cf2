//! A DataNode's metrics.

use super::{build, flag, histograms, sample};
use hadal_proto::activity::{DatanodeActivity, FlushCounts};
use hadal_proto::admin::ReportTimes;
use hadal_proto::datanode::Impairment;
use hadal_proto::transfer::{DatanodeInfo, PoolInfo};
use hadal_shard::TmpfsBuffers;
use hadal_types::FormatVersion;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use std::fmt;

fn reports(out: &mut DescriptorEncoder<'_>, times: &[(String, ReportTimes)]) -> fmt::Result {
    let help = "Time to build a heartbeat and get the NameNode's response";
    let series = times
        .iter()
        .map(|(namenode, ReportTimes { heartbeats: it, .. })| {
            ([("namenode", &**namenode)], it.total_us, &it.buckets[..])
        });
    histograms(out, "datanode_heartbeat_duration", help, series)?;
    let help = "Time to build a block report and get the NameNode's response, by kind: full, incremental, or one round of a digest";
    let series = times.iter().flat_map(|(namenode, times)| {
        let kinds = [
            ("full", &times.full),
            ("digest", &times.digest),
            ("incremental", &times.incremental),
        ];
        kinds.map(|(kind, it)| {
            (
                [("namenode", &**namenode), ("kind", kind)],
                it.total_us,
                &it.buckets[..],
            )
        })
    });
    histograms(out, "datanode_block_report_duration", help, series)
}

fn transfers(out: &mut DescriptorEncoder<'_>, it: &DatanodeActivity) -> fmt::Result {
    metrics! { out;
        /// Block data sent to clients. Other processes' short-circuit reads bypass the DataNode
        Counter "datanode_client_read" in Bytes = it.client_bytes_read;
        /// Block data stored for clients. Each DataNode of a pipeline counts it
        Counter "datanode_client_written" in Bytes = it.client_bytes_written;
        /// Block data stored for re-replication, rebuilds and moves
        Counter "datanode_background_written" in Bytes = it.bytes_written - it.client_bytes_written;
    }
    let help = "Time from forwarding data in a write pipeline until the rest of the pipeline acknowledges it";
    let acks = &it.downstream_acks;
    histograms(
        out,
        "datanode_pipeline_ack_duration",
        help,
        [([], acks.total_us, &acks.buckets[..])],
    )
}

fn write_buffers(out: &mut DescriptorEncoder<'_>, flushes: FlushCounts) -> fmt::Result {
    let buffers = TmpfsBuffers::installed();
    let (capacity, used) = buffers.map_or((0, 0), |it| (it.capacity_bytes(), it.used_bytes()));
    let counts = [
        ("buffered", flushes.buffered as f64),
        ("written", flushes.written as f64),
    ];
    metrics! { out;
        /// Flushes that were acknowledged from memory (`buffered`) or after a disk write
        /// (`written`). Updated every few seconds
        Counter "datanode_flushes" by "path" = counts;
        /// Memory allocated for write buffers
        Gauge "datanode_write_buffers_capacity" in Bytes = capacity;
        /// Write buffers in use
        Gauge "datanode_write_buffers_used" in Bytes = used;
    }
    if let Some(format) = flushes.format {
        let is_active = buffers.is_some_and(TmpfsBuffers::is_active) && format >= FormatVersion::V8;
        metrics! { out;
            /// 1 if `hflush` uses write buffers. 0 if there are none, if their file was lost, or if
            /// no volume can use them
            Gauge "datanode_write_buffers_active" = flag(is_active);
        }
    }
    Ok(())
}

/// DataNode metrics.
#[derive(Debug)]
pub(crate) struct DatanodeMetrics(
    pub(crate) Option<DatanodeInfo>,
    pub(crate) (DatanodeActivity, Vec<(String, ReportTimes)>),
    pub(crate) FlushCounts,
);

impl Collector for DatanodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let is_healthy = self
            .0
            .as_ref()
            .is_some_and(|info| info.impairments.is_empty());
        metrics! { out;
            /// 1 if this DataNode is serving a namespace, has no hung volume and is not isolated
            Gauge "datanode_healthy" = flag(is_healthy);
        }
        let Some(info) = &self.0 else {
            return Ok(());
        };
        build(out, &info.software)?;
        let (activity, times) = &self.1;
        transfers(out, activity)?;
        reports(out, times)?;
        write_buffers(out, self.2)?;
        let count = |is_kind: fn(&&Impairment) -> bool| {
            info.impairments.iter().filter(is_kind).count() as u64
        };
        let volumes = |value: fn(&hadal_proto::datanode::StorageReport) -> u64| {
            let volumes = info.volumes.iter();
            volumes.map(move |volume| (volume.dir.as_str(), value(&volume.report) as f64))
        };
        let pools = |value: fn(&PoolInfo) -> u64| {
            let pools = info.pools.iter();
            pools.map(move |pool| (pool.pool.0.as_str(), value(pool) as f64))
        };
        let served = info.namenodes.iter();
        let served = served.map(|served| (served.name.as_str(), flag(served.registered)));
        metrics! { out;
            /// Block reads and writes in progress
            Gauge "datanode_streams" = info.streams;
            /// In-progress replica transfers to other DataNodes
            Gauge "datanode_copies" = info.copies;
            /// Failed data directories
            Gauge "datanode_failed_volumes" = info.failed.len();
            /// Data directories whose disk does not complete operations
            Gauge "datanode_hung_volumes" = count(|it| matches!(it, Impairment::HungVolume { .. }));
            /// 1 if this DataNode cannot reach most other DataNodes
            Gauge "datanode_isolated" = count(|it| matches!(it, Impairment::Isolated { .. }));
            /// Capacity of the volume
            Gauge "datanode_capacity" in Bytes by "dir" = volumes(|v| v.capacity);
            /// Space used by replicas
            Gauge "datanode_used" in Bytes by "dir" = volumes(|v| v.used);
            /// Space available for replicas
            Gauge "datanode_remaining" in Bytes by "dir" = volumes(|v| v.remaining);
            /// Replicas on the volume
            Gauge "datanode_replicas" by "dir" = volumes(|v| v.blocks);
            /// Space used by the block pool's replicas
            Gauge "datanode_pool_used" in Bytes by "pool" = pools(|pool| pool.used);
            /// Replicas in the block pool
            Gauge "datanode_pool_replicas" by "pool" = pools(|pool| pool.blocks);
            /// 1 if this DataNode is registered with the NameNode
            Gauge "datanode_registered" by "namenode" = served;
        }
        Ok(())
    }
}
