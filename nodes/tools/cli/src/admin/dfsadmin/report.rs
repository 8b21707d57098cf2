//! `dfsadmin -report`, in the same format as HDFS.

use crate::common::humanize::{now_ms, percent, report_size, report_time};
use crate::common::operator::{Operator, unexpected};
use anyhow::Result;
use hadal_proto::admin::{DatanodeState, DatanodeStatus, Request, Response, SafeModeAction};
use hadal_proto::client::FsStats;
use hadal_proto::datanode::StorageReport;
use hadal_proto::erasure::GroupStats;
use hadal_proto::import::ImportSummary;
use hadal_proto::nodes::Health;
use serde_json::{Value, json};

/// Selects which DataNodes to show. If no flag is set, all are shown.
#[derive(clap::Args, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeFilter {
    /// List only live DataNodes
    #[arg(long)]
    live: bool,
    /// List only dead DataNodes
    #[arg(long)]
    dead: bool,
    /// List only DataNodes that are being decommissioned
    #[arg(long)]
    decommissioning: bool,
    /// List only DataNodes that are entering maintenance
    #[arg(long = "enteringmaintenance")]
    entering_maintenance: bool,
    /// List only DataNodes that are in maintenance
    #[arg(long = "inmaintenance")]
    in_maintenance: bool,
    /// List only DataNodes whose network or disks are much slower than their peers'
    #[arg(long = "slownodes")]
    slow: bool,
}

/// A part of the report: its title, whether its flag is set, and which DataNodes it lists.
type Section = (&'static str, bool, fn(&DatanodeStatus) -> bool);

impl NodeFilter {
    fn all(self) -> bool {
        self == Self::default()
    }

    fn sections(self) -> [Section; 7] {
        [
            ("Live", self.live, |it| it.state.is_alive()),
            ("Dead", self.dead, |it| it.state.is_dead()),
            ("Decommissioning", self.decommissioning, |it| {
                it.state == DatanodeState::Decommissioning
            }),
            ("Entering maintenance", self.entering_maintenance, |it| {
                it.state == DatanodeState::EnteringMaintenance
            }),
            ("In maintenance", self.in_maintenance, |it| {
                it.state.is_in_maintenance()
            }),
            ("Slow", self.slow, |it| !it.slow.is_empty()),
            ("Refused", false, |it| it.state == DatanodeState::Refused),
        ]
    }

    fn includes(self, node: &DatanodeStatus) -> bool {
        let mut sections = self.sections().into_iter();
        self.all() || sections.any(|(_, is_selected, belongs)| is_selected && belongs(node))
    }
}

/// Runs `dfsadmin -report`.
pub(crate) async fn run(operator: &Operator, selection: NodeFilter) -> Result<i32> {
    let (stats, nodes) = operator.datanodes().await?;
    let action = SafeModeAction::Get;
    let safe_mode = match operator.ask_active(&Request::SafeMode { action }).await? {
        Response::SafeMode { on, .. } => on,
        other => return Err(unexpected(&other)),
    };
    if operator.console.json {
        let nodes: Vec<Value> = nodes
            .iter()
            .filter(|node| selection.includes(node))
            .map(node_json)
            .collect();
        operator.console.json(&json!({
            "safe_mode": safe_mode,
            "capacity": stats.capacity,
            "used": stats.used,
            "remaining": stats.remaining,
            "under_replicated": stats.under_replicated,
            "corrupt_blocks": stats.corrupt_blocks,
            "missing_blocks": stats.missing_blocks,
            "groups": groups_json(&stats.groups),
            "import": stats.import.as_deref().map(import_json),
            "inodes": stats.inodes,
            "blocks": stats.blocks,
            "bytes_per_inode": bytes_per_unit(stats.tree_bytes, stats.inodes),
            "bytes_per_block": bytes_per_unit(stats.map_bytes, stats.blocks),
            "datanodes": nodes,
        }));
        return Ok(0);
    }
    if safe_mode {
        operator.console.line("Safe mode is ON");
    }
    for line in lines(&stats, &nodes, selection, now_ms()) {
        operator.console.line(line);
    }
    Ok(0)
}

/// Returns the NameNode's memory use per inode or block, in bytes and rounded to one decimal place.
/// Returns `None` if `units` is zero.
fn bytes_per_unit(bytes: u64, units: u64) -> Option<f64> {
    (units > 0).then(|| (bytes as f64 / units as f64 * 10.0).round() / 10.0)
}

fn lines(
    stats: &FsStats,
    nodes: &[DatanodeStatus],
    selection: NodeFilter,
    now_ms: u64,
) -> Vec<String> {
    let present = stats.used + stats.remaining;
    let groups = &stats.groups;
    // The counters for blocks include the groups, which HDFS lists separately.
    let under_replicated = stats.under_replicated.saturating_sub(groups.low_redundancy);
    let corrupt = stats.corrupt_blocks.saturating_sub(groups.corrupt);
    let missing = stats.missing_blocks.saturating_sub(groups.missing);
    let mut lines = vec![
        format!("Configured Capacity: {}", report_size(stats.capacity)),
        format!("Present Capacity: {}", report_size(present)),
        format!("DFS Remaining: {}", report_size(stats.remaining)),
        format!("DFS Used: {}", report_size(stats.used)),
        format!("DFS Used%: {}", percent(stats.used, present)),
        "Replicated Blocks:".into(),
        format!("\tUnder replicated blocks: {under_replicated}"),
        format!("\tBlocks with corrupt replicas: {corrupt}"),
        format!("\tMissing blocks: {missing}"),
        group_section(groups),
    ];
    lines.extend(stats.import.as_deref().map(import_section));
    lines.extend([String::new(), "-".repeat(49)]);
    for (title, is_selected, belongs) in selection.sections() {
        let members: Vec<&DatanodeStatus> = nodes.iter().filter(|node| belongs(node)).collect();
        let is_shown = is_selected || selection.all() && !members.is_empty();
        if !is_shown {
            continue;
        }
        lines.push(format!("{title} datanodes ({}):", members.len()));
        lines.push(String::new());
        for node in members {
            lines.extend(node_lines(node, now_ms));
            lines.push(String::new());
        }
        lines.push(String::new());
    }
    lines
}

fn import_section(import: &ImportSummary) -> String {
    let lines = [
        format!("Import from HDFS: {}", import.info.phase),
        format!("Imported: {}", report_time(import.info.imported_ms)),
        format!("Adopted replicas: {}", import.adopted_replicas),
        format!("Space held for HDFS: {}", report_size(import.held_bytes)),
        format!("Unfinalized datanodes: {}", import.unfinalized_datanodes),
    ];
    lines.join("\n\t")
}

fn import_json(import: &ImportSummary) -> Value {
    json!({
        "phase": import.info.phase.to_string(),
        "imported_ms": import.info.imported_ms,
        "adopted_replicas": import.adopted_replicas,
        "held_bytes": import.held_bytes,
        "unfinalized_datanodes": import.unfinalized_datanodes,
    })
}

fn group_section(groups: &GroupStats) -> String {
    let rows = [
        ("Low redundancy block groups", groups.low_redundancy),
        ("Block groups with corrupt internal blocks", groups.corrupt),
        ("Missing block groups", groups.missing),
        ("Badly Distributed Blocks", groups.badly_distributed),
        (
            "Low redundancy blocks with highest priority to recover",
            groups.endangered,
        ),
        ("Pending deletion blocks", groups.pending_deletion),
        ("Block groups with unverified parity", groups.unverified),
        ("Block groups being converted", groups.converting),
    ];
    let rows = rows.map(|(label, count)| format!("\n\t{label}: {count}"));
    format!("Erasure Coded Block Groups: {}", rows.concat())
}

/// Converts the counters for erasure coding to JSON.
pub(crate) fn groups_json(groups: &GroupStats) -> Value {
    json!({
        "striped": groups.striped,
        "converted": groups.converted,
        "converting": groups.converting,
        "low_redundancy": groups.low_redundancy,
        "endangered": groups.endangered,
        "missing": groups.missing,
        "corrupt": groups.corrupt,
        "badly_distributed": groups.badly_distributed,
        "unverified": groups.unverified,
        "pending_deletion": groups.pending_deletion,
    })
}

fn node_lines(node: &DatanodeStatus, now_ms: u64) -> Vec<String> {
    let space = node.space();
    let non_dfs_used = space
        .capacity
        .saturating_sub(space.used)
        .saturating_sub(space.remaining);
    let status = match node.state {
        DatanodeState::Decommissioning => "Decommission in progress",
        DatanodeState::Decommissioned => "Decommissioned",
        DatanodeState::EnteringMaintenance => "Entering Maintenance",
        state if state.is_in_maintenance() => "In Maintenance",
        _ => "Normal",
    };
    let mut lines = vec![
        format!("Name: {} ({})", node.address, node.name),
        format!("Hostname: {}", node.host()),
        format!("Rack: {}", node.rack),
        format!("Decommission Status : {status}"),
        format!("State: {}", node.state),
        format!("Configured Capacity: {}", report_size(space.capacity)),
        format!("DFS Used: {}", report_size(space.used)),
        format!("Non DFS Used: {}", report_size(non_dfs_used)),
        format!("DFS Remaining: {}", report_size(space.remaining)),
        format!("DFS Used%: {}", percent(space.used, space.capacity)),
        format!(
            "DFS Remaining%: {}",
            percent(space.remaining, space.capacity)
        ),
        format!("Xceivers: {}", node.streams),
        format!("Failed Volumes: {}", node.failed_volumes),
        format!(
            "Last contact: {}",
            report_time(now_ms.saturating_sub(node.last_contact_ms))
        ),
        format!("Num of Blocks: {}", space.blocks),
        format!("Software: {}", node.software),
    ];
    let label = if node.state == DatanodeState::Refused {
        "Refused because"
    } else {
        "Held up by"
    };
    lines.extend(
        node.held_up
            .iter()
            .map(|reason| format!("{label}: {reason}")),
    );
    let health = node.health.filter(|it| *it != Health::Good);
    lines.extend(health.map(|it| format!("Health: {}", it.label())));
    lines.extend(node.impairments.iter().map(|it| format!("Unhealthy: {it}")));
    lines.extend(node.slow.iter().map(|slow| format!("Slow {slow}")));
    lines
}

fn node_json(node: &DatanodeStatus) -> Value {
    json!({
        "name": node.name,
        "uuid": node.uuid.to_string(),
        "address": node.address,
        "hostname": node.host(),
        "http_address": node.http_address.to_string(),
        "rack": node.rack,
        "state": node.state.name(),
        "last_contact_ms": node.last_contact_ms,
        "streams": node.streams,
        "failed_volumes": node.failed_volumes,
        "software": node.software,
        "held_up": node.held_up,
        "slow": node.slow,
        "health": node.health.map(|it| it.label()),
        "unhealthy": node.impairments.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "storages": node.storages.iter().map(storage_json).collect::<Vec<_>>(),
    })
}

fn storage_json(storage: &StorageReport) -> Value {
    json!({
        "storage": storage.storage.to_string(),
        "failed": storage.failed,
        "capacity": storage.capacity,
        "used": storage.used,
        "remaining": storage.remaining,
        "pool_used": storage.pool_used,
        "blocks": storage.blocks,
        "sync_us": (storage.sync_us > 0).then_some(storage.sync_us),
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hadal_types::{DatanodeUuid, StorageUuid};

    pub(crate) fn node(name: &str, state: &str) -> DatanodeStatus {
        DatanodeStatus {
            uuid: DatanodeUuid(1),
            name: name.into(),
            address: ([127, 0, 0, 1], 9866).into(),
            http_address: Default::default(),
            host_name: "worker1".into(),
            rack: "/default-rack".into(),
            state: DatanodeState::from_name(state).unwrap(),
            last_contact_ms: 1000,
            streams: 0,
            failed_volumes: 0,
            storages: vec![StorageReport {
                storage: StorageUuid(2),
                failed: false,
                capacity: 4096,
                used: 1024,
                remaining: 2048,
                pool_used: 1024,
                blocks: 5,
                sync_us: 0,
                storage_type: Default::default(),
            }],
            software: "0.1.0".into(),
            held_up: Vec::new(),
            shards: 1,
            slow: Vec::new(),
            health: None,
            last_report_ms: None,
            impairments: Vec::new(),
            replicas: 0,
        }
    }

    const ALL: NodeFilter = NodeFilter {
        live: false,
        dead: false,
        decommissioning: false,
        entering_maintenance: false,
        in_maintenance: false,
        slow: false,
    };

    #[test]
    fn report_matches_hdfs_format() {
        let stats = FsStats {
            capacity: 4096,
            used: 1024,
            remaining: 2048,
            missing_blocks: 3,
            groups: GroupStats {
                missing: 2,
                ..GroupStats::default()
            },
            ..FsStats::default()
        };
        let mut leaving = node("dn3", "entering maintenance");
        leaving.held_up = vec!["/a (blk_1: 0 of 1)".into()];
        let mut refused = node("dn4", "refused");
        refused.held_up = vec!["its storage is a copy".into()];
        let mut live = node("dn1", "live");
        live.slow = vec!["disk: DS-1 takes 400 ms".into()];
        (live.health, leaving.health) = (Some(Health::Silent), Some(Health::Good));
        let nodes = [live, node("dn2", "dead"), leaving, refused];
        let text = lines(&stats, &nodes, ALL, 10_000).join("\n");
        for part in [
            "Configured Capacity: 4096 (4 KB)\nPresent Capacity: 3072 (3 KB)\nDFS Remaining: 2048 (2 KB)\nDFS Used: 1024 (1 KB)\nDFS Used%: 33.33%\n",
            "\tMissing blocks: 1\n",
            "\tMissing block groups: 2\n",
            "\nLive datanodes (2):\n\nName: 127.0.0.1:9866 (dn1)\nHostname: worker1\n",
            "\nDead datanodes (1):\n\nName: 127.0.0.1:9866 (dn2)\n",
            "Non DFS Used: 1024 (1 KB)\n",
            "Num of Blocks: 5\n",
            "\nEntering maintenance datanodes (1):\n",
            "Decommission Status : Entering Maintenance\n",
            "Held up by: /a (blk_1: 0 of 1)\n",
            "\nRefused datanodes (1):\n",
            "Refused because: its storage is a copy\n",
            "\nSlow datanodes (1):\n\nName: 127.0.0.1:9866 (dn1)\n",
            "\nSlow disk: DS-1 takes 400 ms\n",
        ] {
            assert!(
                text.contains(part),
                "expected {part}\nin the report:\n{text}"
            );
        }
        assert!(text.contains("\nHealth: silent\n") && !text.contains("Health: good"));
        assert!(!text.contains("Decommissioning datanodes"));
    }

    #[test]
    fn report_shows_only_selected_nodes() {
        let nodes = [node("dn1", "live")];
        let dead = NodeFilter { dead: true, ..ALL };
        let text = lines(&FsStats::default(), &nodes, dead, 0).join("\n");
        assert!(text.contains("Dead datanodes (0):") && !text.contains("dn1"));
        let slow = NodeFilter { slow: true, ..ALL };
        let text = lines(&FsStats::default(), &nodes, slow, 0).join("\n");
        assert!(text.contains("Slow datanodes (0):") && !text.contains("dn1"));
    }
}
