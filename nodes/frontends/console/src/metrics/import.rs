//! The NameNode's metrics for an import from HDFS. They are zero if the cluster was not imported.

use super::MetricWriter;
use hadal_proto::import::{ImportPhase, ImportSummary};
use std::fmt::Error;

pub(super) fn encode(
    out: &mut MetricWriter<'_>,
    import: Option<&ImportSummary>,
) -> Result<(), Error> {
    let is_open = import.is_some_and(|it| it.info.phase == ImportPhase::Open);
    let help = "1 while an import from HDFS is neither finalized nor abandoned";
    out.gauge("namenode_import_open", help, is_open.into())?;
    let totals = import.copied().unwrap_or_default();
    let help = "Replicas that live DataNodes serve from HDFS's files";
    out.gauge(
        "namenode_import_adopted_replicas",
        help,
        totals.adopted_replicas,
    )?;
    let help = "Space in HDFS's files that finalizing the import frees";
    out.bytes("namenode_import_held", help, totals.held_bytes)?;
    let help = "Live DataNodes that are still keeping all of HDFS's files";
    out.gauge(
        "namenode_import_unfinalized_datanodes",
        help,
        totals.unfinalized_datanodes,
    )
}
