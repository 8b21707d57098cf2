//! Checks whether the DataNodes on this host acknowledge `hflush` from write buffers.

use super::cluster::Cluster;
use super::finding::{Finding, Verdict};
use hadal_config::Config;
use hadal_datanode_launcher::write_buffers::{Directories, volume_dirs};
use hadal_shard::{LiveBuffers, TmpfsBuffers, is_copy_on_write};
use hadal_types::FormatVersion;
use std::fs;
use std::path::Path;
use store_replica::{VolumeIdentity, buffer_dirs};

const CHECK: &str = "write buffers";
const WAITS: &str = "hflush waits for a disk write";

pub(super) fn check(config: &Config, cluster: &Cluster) -> Finding {
    let dirs = match Directories::of(config) {
        Ok(dirs) => dirs,
        Err(error) => return Finding::new(CHECK, Verdict::Bad, error.to_string(), ""),
    };
    let volumes = volume_dirs(config).unwrap_or_default();
    let records = volumes
        .iter()
        .map(|it| fs::read(it.join(buffer_dirs::NAME)));
    let recorded: Vec<_> = records
        .flatten()
        .flat_map(|it| buffer_dirs::decode(&it))
        .collect();
    let buffers = TmpfsBuffers::new([&dirs.searched[..], &recorded].concat());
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
    let (unable, able): (Vec<_>, Vec<_>) = volumes
        .iter()
        .partition(|it| is_copy_on_write(it).unwrap_or(false));
    if able.is_empty() && !unable.is_empty() {
        return Finding::good(
            CHECK,
            format!("not used on a copy-on-write file system, so {WAITS}"),
        );
    }
    let except: String = unable
        .iter()
        .map(|it| format!(", but not for {} (copy-on-write)", it.display()))
        .collect();
    // DataNodes can share a directory.
    let own: Vec<_> = able.into_iter().filter_map(|it| storage_of(it)).collect();
    let is_own = |live: &LiveBuffers| {
        own.is_empty() || live.owners.is_empty() || own.iter().any(|it| live.owners.contains(it))
    };
    // The setting may have changed since the DataNode started.
    for dir in candidates.iter().chain(&recorded) {
        let shown = dir.display();
        let is_in_use = TmpfsBuffers::live_in(dir).map(|all| all.iter().any(is_own));
        return match (is_in_use, cluster.format) {
            (Ok(false), _) => continue,
            (Err(error), _) => Finding::skipped(CHECK, format!("cannot read {shown}: {error}")),
            (Ok(true), None) => Finding::skipped(
                CHECK,
                format!("allocated in {shown}, but the cluster's format is unknown"),
            ),
            (Ok(true), Some(format)) if format < FormatVersion::V8 => Finding::good(
                CHECK,
                format!("off until the upgrade is finalized, so {WAITS}"),
            ),
            (Ok(true), Some(_)) => {
                Finding::good(CHECK, format!("hflush uses those in {shown}{except}"))
            }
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
            "search the DataNode's log for `hflush', fix the cause, and restart it",
        ),
        None => Finding::good(
            CHECK,
            format!("none (datanode.write_buffer_dir), so {WAITS}"),
        ),
    }
}

fn storage_of(volume: &Path) -> Option<u128> {
    let text = fs::read_to_string(volume.join("VERSION")).ok()?;
    Some(VolumeIdentity::decode(&text).ok()?.storage.0)
}
