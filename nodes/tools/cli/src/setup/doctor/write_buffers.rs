//! Checks whether the DataNodes on this host acknowledge `hflush` from write buffers.

use super::cluster::Cluster;
use super::finding::{Finding, Verdict};
use hadal_config::Config;
use hadal_launcher::write_buffers::Directories;
use hadal_shard::TmpfsBuffers;
use hadal_types::FormatVersion;

const CHECK: &str = "write buffers";
const WAITS: &str = "hflush waits for a disk write";

pub(super) fn check(config: &Config, cluster: &Cluster) -> Finding {
    let dirs = match Directories::of(config) {
        Ok(dirs) => dirs,
        Err(error) => return Finding::new(CHECK, Verdict::Bad, error.to_string(), ""),
    };
    let buffers = TmpfsBuffers::new(dirs.searched.clone());
    if buffers.owners().is_ok_and(|it| !it.is_empty()) {
        return Finding::new(
            CHECK,
            Verdict::Poor,
            "a DataNode died and left flushed bytes that a reboot would lose",
            "start that DataNode with all its disks, or run `hadal datanode -drain'",
        );
    }
    // Look at the files, because this command does not have the DataNode's environment. A DataNode
    // creates the directory that it is offered even if the buffers do not fit.
    let mut candidates = Vec::from_iter(dirs.chosen);
    if config.datanode.write_buffer_dir == "auto" {
        candidates.extend(dirs.searched.into_iter().filter(|it| it.exists()));
    }
    for dir in &candidates {
        let shown = dir.display();
        return match (TmpfsBuffers::is_in_use(dir), cluster.format) {
            (Ok(false), _) => continue,
            (Err(error), _) => Finding::skipped(CHECK, format!("cannot read {shown}: {error}")),
            (Ok(true), None) => Finding::skipped(
                CHECK,
                format!("allocated in {shown}, but the cluster's format is unknown"),
            ),
            (Ok(true), Some(format)) if format < FormatVersion::V8 => Finding::good(
                CHECK,
                format!("off until format 8 is finalized, so {WAITS}"),
            ),
            (Ok(true), Some(_)) => Finding::good(CHECK, format!("hflush uses those in {shown}")),
        };
    }
    if cluster.responds_at(&config.datanode.address) != Some(true) {
        return Finding::skipped(
            CHECK,
            "none are in use, and no DataNode answered at datanode.address",
        );
    }
    match candidates.first() {
        Some(dir) => Finding::new(
            CHECK,
            Verdict::Poor,
            format!("none in {}, so {WAITS}", dir.display()),
            "the DataNode logs the reason at startup",
        ),
        None => Finding::good(
            CHECK,
            format!("none (datanode.write_buffer_dir), so {WAITS}"),
        ),
    }
}
