//! Formats `fsck` output as text and as JSON.

use crate::args::FsckArgs;
use crate::check::{
    BlockCheck, ClusterState, Condition, FileCheck, MIN_REPLICATION, Tally, Totals,
};
use crate::group;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::erasure::{GroupHealth, LocatedGroup};
use hadal_proto::xattr::LOST_BYTES_XATTR;
use hadal_types::Block;
use serde_json::{Value, json};

/// Formats `part` as a percentage of `whole`, the way Java prints a float.
fn percentage(part: u64, whole: u64) -> String {
    match whole {
        0 => String::new(),
        _ => format!(" ({:?} %)", part as f32 * 100.0 / whole as f32),
    }
}

/// Returns the output lines for one file.
pub(crate) fn file(
    file: &FileCheck,
    args: &FsckArgs,
    cluster: &ClusterState,
) -> impl Iterator<Item = String> + Send {
    let (path, pool) = (&file.path, format!("{}:", file.pool));
    let (mut lines, mut findings) = (damage(file, &pool), findings(file, &pool, args).into_iter());
    if args.files {
        // As in HDFS, the first finding completes the file's line.
        let first = findings.next().unwrap_or_else(|| " OK".into());
        lines.push(format!("{}: {first}", heading(file)));
        lines.extend(findings.by_ref());
    } else if file.open {
        lines.push(format!("{}: ", heading(file)));
    }
    // There can be a line for each block, so these are built only as they are printed.
    let findings = findings.map(move |it| format!("{path}: {it}"));
    let count = if args.blocks || args.shows_replicas() {
        file.blocks.len() + 1
    } else {
        0
    };
    let blocks = (0..count).map(move |index| match file.blocks.get(index) {
        Some(block) => block_line(index, &pool, block, args, cluster),
        None => String::new(),
    });
    lines.into_iter().chain(findings).chain(blocks)
}

fn heading(file: &FileCheck) -> String {
    let layout = match file.ec_policy() {
        Some(policy) if file.striping.is_some() => format!("erasure-coded: policy={policy}"),
        Some(policy) => format!("converted: policy={policy}"),
        None => format!("replicated: replication={}", file.replication),
    };
    let (path, length, blocks) = (&file.path, file.length, file.blocks.len());
    let open = if file.open { ", OPENFORWRITE" } else { "" };
    format!("{path} {length} bytes, {layout}, {blocks} block(s){open}")
}

/// Returns a line for each corrupt block, and for each group that cannot be repaired.
fn damage(file: &FileCheck, pool: &str) -> Vec<String> {
    let (path, mut lines) = (&file.path, Vec::new());
    for block in file.by_group().map(|blocks| &blocks[0]) {
        if let Some(located) = block.group()
            && let Some(problem) = group::problem(located.health)
        {
            let (label, id) = (
                group::label(located.health),
                block_name(pool, located.group.block),
            );
            lines.push(format!("{path}: {label} block group {id}: {problem}."));
        }
        if block.condition == Condition::Corrupt {
            let (pool, id) = (&file.pool, block.located.block.id);
            lines.push(format!("{path}: CORRUPT blockpool {pool} block {id}"));
        }
    }
    lines
}

/// Describes what is wrong with a file, with HDFS's spacing and punctuation.
fn findings(file: &FileCheck, pool: &str, args: &FsckArgs) -> Vec<String> {
    let mut findings = Vec::new();
    if file.has_lost_bytes {
        findings.push(format!(
            " LOST BYTES: block recovery found less data than was written. Restore the file, or accept the loss by removing its attribute {LOST_BYTES_XATTR}."
        ));
    }
    for (condition, word) in [
        (Condition::Missing, "MISSING"),
        (Condition::Corrupt, "CORRUPT"),
    ] {
        if let (count @ 1.., bytes) = file.count(condition) {
            let text = format!("{word} {count} blocks of total size {bytes} B");
            findings.push(if args.files {
                format!(" {text}")
            } else {
                text + "."
            });
        }
    }
    for block in file.by_group().map(|blocks| &blocks[0]) {
        let id = block_name(
            pool,
            block
                .group()
                .map_or(block.located.block, |it| it.group.block),
        );
        if block.condition == Condition::UnderReplicated {
            let replicas = block.replicas;
            findings.push(format!(
                " Under replicated {id}. Target Replicas is {} but found {} live replica(s), {} decommissioned replica(s), {} decommissioning replica(s).",
                block.expected, replicas.live, replicas.decommissioned, replicas.decommissioning
            ));
        }
        if let Some(rack) = &block.overloaded_rack {
            let reason = match block.group() {
                Some(_) => format!("The block group would not survive the loss of rack {rack}"),
                None => "Block should be additionally replicated on 1 more rack(s)".into(),
            };
            findings.push(format!(
                " Replica placement policy is violated for {id}. {reason}."
            ));
        }
        if block.lacks_zones {
            findings.push(format!(
                " {id} would not survive the loss of availability zone {}.",
                block.dependence.zones().join(" or ")
            ));
        }
    }
    findings
}

fn block_name(prefix: &str, block: Block) -> String {
    format!("{prefix}{}_{}", block.id, block.generation_stamp)
}

fn location(
    block: &BlockCheck,
    node: &ReplicaTarget,
    args: &FsckArgs,
    cluster: &ClusterState,
) -> String {
    let (address, storage, kind) = (node.address, node.storage, node.storage_type.hdfs_name());
    let mut text = if args.racks {
        format!("{}/{address}", node.rack)
    } else {
        format!("DatanodeInfoWithStorage[{address},{storage},{kind}]")
    };
    if args.upgradedomains {
        text += "(ud=undefined)";
    }
    if args.replica_details {
        let state = match cluster.replica_state(block, node, args).0 {
            "HEALTHY" => "LIVE",
            "STALE" => "STALE_NODE",
            other => other,
        };
        text += &format!("({state})");
    }
    text
}

/// Formats the replicas of a group's members, starting with the member at index `first`.
fn member_locations(
    located: &LocatedGroup,
    first: u8,
    location: impl Fn(&ReplicaTarget) -> String,
) -> Vec<String> {
    let members = located.members.iter().filter(|it| it.index >= first);
    let id = |index| located.group.member(index).id;
    members
        .map(|it| format!("{}:{}", id(it.index), location(&it.target)))
        .collect()
}

fn block_line(
    index: usize,
    prefix: &str,
    block: &BlockCheck,
    args: &FsckArgs,
    cluster: &ClusterState,
) -> String {
    let location = |node: &ReplicaTarget| location(block, node, args, cluster);
    let located = &block.located;
    let striped = block.group().filter(|it| it.group.is_striped());
    let converted = block.group().filter(|it| !it.group.is_striped());
    let mut line = format!(
        "{index}. {} len={}",
        block_name(prefix, located.block),
        located.block.length
    );
    line += match block.condition {
        Condition::Missing => " MISSING!",
        Condition::Corrupt => " CORRUPT!",
        _ => "",
    };
    if striped.is_some() {
        line += &format!(" Live_repl={}", block.replicas.live);
    } else if !block.is_lost() {
        line += &format!(" Live_repl={}", located.locations.len());
    }
    let shows_locations = args.shows_replicas();
    if shows_locations {
        let nodes = match striped {
            Some(striped) => member_locations(striped, 0, location),
            None => located.locations.iter().map(location).collect(),
        };
        line += &format!("  [{}]", nodes.join(", "));
    }
    if let Some(converted) = converted {
        line += &format!(" group={}", converted.group.block.id);
        if shows_locations {
            let parity = member_locations(converted, converted.group.policy.data(), location);
            line += &format!(" parity=[{}]", parity.join(", "));
        }
    }
    match block.group().map(|it| it.health) {
        None | Some(GroupHealth::Verified) => line,
        Some(health) => format!("{line} {}", group::label(health)),
    }
}

/// Returns the summary in the same format as HDFS.
pub(crate) fn summary(tally: &Tally) -> Vec<String> {
    let mut lines = vec![
        String::new(),
        format!("Status: {}", tally.verdict()),
        format!(" Number of data-nodes:\t{}", tally.datanodes.len()),
        format!(" Number of racks:\t\t{}", tally.racks.len()),
        format!(" Total dirs:\t\t\t{}", tally.directories),
        " Total symlinks:\t\t0".into(),
    ];
    if let count @ 1.. = tally.files_with_lost_bytes {
        lines.push(format!(" FILES WITH LOST BYTES:\t{count}"));
    }
    if let count @ 1.. = tally.unchecked_paths {
        lines.push(format!(" PATHS TOO LONG TO CHECK:\t{count}"));
    }
    lines.extend(section(&tally.replicated, &REPLICATED, Some(tally)));
    lines.extend(section(&tally.coded, &ERASURE_CODED, None));
    lines.extend([
        format!(" Unverified block groups:\t{}", tally.coded.unverified),
        format!(" Unverifiable block groups:\t{}", tally.coded.unverifiable),
    ]);
    if let Some(counts) = tally.availability_zones.by_zone(&tally.racks) {
        lines.extend([String::new(), "Availability Zones:".into()]);
        for (zone, count) in counts {
            lines.push(format!(
                " Blocks and groups unreadable without {zone}:\t{count}"
            ));
        }
        if let count @ 1.. = tally.availability_zones.unknown {
            lines.push(format!(
                " Blocks and groups that rely on racks without a zone:\t{count}"
            ));
        }
    }
    lines
}

/// The words that differ between the two sections of the summary.
struct Wording {
    title: &'static str,
    block: &'static str,
    replicas: &'static str,
    protected: &'static str,
    under_min: &'static str,
    average: &'static str,
}

const REPLICATED: Wording = Wording {
    title: "Replicated Blocks:",
    block: "block",
    replicas: "replicas:\t",
    protected: "replicated",
    under_min: "UNDER MIN REPL'D BLOCKS",
    average: "block replication",
};

const ERASURE_CODED: Wording = Wording {
    title: "Erasure Coded Block Groups:",
    block: "block group",
    replicas: "internal blocks:",
    protected: "erasure-coded",
    under_min: "UNRECOVERABLE BLOCK GROUPS",
    average: "block group size",
};

/// `replicated` is given only for the section on replicated blocks, which has a few more lines.
fn section(totals: &Totals, wording: &Wording, replicated: Option<&Tally>) -> Vec<String> {
    let (block, protected) = (wording.block, wording.protected);
    let with_percentage = |count: u64| format!("{count}{}", percentage(count, totals.blocks));
    let open = |label: &str, count: u64, unit: &str| match totals.open_files + totals.open_blocks {
        0 => String::new(),
        _ => format!(" ({label}: {count}{unit})"),
    };
    let average = match totals.blocks {
        0 => String::new(),
        blocks => format!(" (avg. {block} size {} B)", totals.bytes / blocks),
    };
    let not_validated = format!("Total open file {block}s (not validated)");
    let mut lines = vec![
        String::new(),
        wording.title.into(),
        format!(
            " Total size:\t{} B{}",
            totals.bytes,
            open("Total open files size", totals.open_bytes, " B")
        ),
        format!(
            " Total files:\t{}{}",
            totals.files,
            open("Files currently being written", totals.open_files, "")
        ),
        format!(
            " Total {block}s (validated):\t{}{average}{}",
            totals.blocks,
            open(&not_validated, totals.open_blocks, "")
        ),
    ];
    if totals.missing > 0 {
        let under_min = with_percentage(totals.blocks - totals.min_replicated);
        let block = block.to_ascii_uppercase();
        lines.push("  ********************************".into());
        lines.push(format!("  {}:\t{under_min}", wording.under_min));
        if replicated.is_some() {
            lines.push(format!("  MINIMAL BLOCK REPLICATION:\t{MIN_REPLICATION}"));
        }
        lines.extend([
            format!("  CORRUPT FILES:\t{}", totals.corrupt_files),
            format!("  MISSING {block}S:\t{}", totals.missing),
            format!("  MISSING SIZE:\t\t{} B", totals.missing_bytes),
            format!("  CORRUPT {block}S: \t{}", totals.corrupt),
            "  ********************************".into(),
        ]);
    }
    for (degree, count) in [
        ("Minimally ", totals.min_replicated),
        ("Over-", totals.over),
        ("Under-", totals.under),
    ] {
        let count = with_percentage(count);
        lines.push(format!(" {degree}{protected} {block}s:\t{count}"));
    }
    if replicated.is_some_and(|it| it.knows_racks) {
        let count = with_percentage(totals.badly_distributed);
        lines.push(format!(" Mis-replicated blocks:\t\t{count}"));
    }
    lines.push(match replicated.map(|it| it.default_replication) {
        Some(factor) => format!(" Default replication factor:\t{factor}"),
        None => format!(
            " Unsatisfactory placement block groups:\t{}",
            with_percentage(totals.badly_distributed)
        ),
    });
    let average = totals.replicas as f32 / totals.blocks.max(1) as f32;
    lines.extend([
        format!(" Average {}:\t{average:?}", wording.average),
        format!(" Missing {block}s:\t\t{}", totals.missing),
        format!(" Corrupt {block}s:\t\t{}", totals.corrupt),
        format!(
            " Missing {}\t{}{}",
            wording.replicas,
            totals.replicas_missing,
            percentage(totals.replicas_missing, totals.replicas_expected)
        ),
    ]);
    lines
}

/// Returns the summary as JSON. The counters for blocks include the groups.
pub(crate) fn summary_json(tally: &Tally) -> Value {
    let (replicated, coded) = (&tally.replicated, &tally.coded);
    let mut value = json!({
        "datanodes": tally.datanodes.len(),
        "racks": tally.racks.len(),
        "total_directories": tally.directories,
        "total_files": replicated.files + coded.files,
        "total_bytes": replicated.bytes + coded.bytes,
        "total_blocks": replicated.blocks + coded.blocks,
        "open_files": replicated.open_files + coded.open_files,
        "open_bytes": replicated.open_bytes + coded.open_bytes,
        "open_blocks": replicated.open_blocks + coded.open_blocks,
        "minimally_replicated": replicated.min_replicated + coded.min_replicated,
        "over_replicated": replicated.over + coded.over,
        "under_replicated": replicated.under + coded.under,
        "default_replication": tally.default_replication,
        "replicas": replicated.replicas + coded.replicas,
        "missing_replicas": replicated.replicas_missing + coded.replicas_missing,
        "missing_blocks": replicated.missing + coded.missing,
        "missing_bytes": replicated.missing_bytes + coded.missing_bytes,
        "corrupt_blocks": replicated.corrupt + coded.corrupt,
        "corrupt_files": replicated.corrupt_files + coded.corrupt_files,
        "files_with_lost_bytes": tally.files_with_lost_bytes,
        "unchecked_paths": tally.unchecked_paths,
        "groups": {
            "total": coded.blocks,
            "low_redundancy": coded.under,
            "missing": coded.missing,
            "badly_distributed": coded.badly_distributed,
            "unverified": coded.unverified,
            "unverifiable": coded.unverifiable,
        },
    });
    let zones = &tally.availability_zones;
    if let Some(counts) = zones.by_zone(&tally.racks) {
        value["availability_zones"] =
            json!({ "unreadable_without": counts, "unknown": zones.unknown });
    }
    value
}

fn group_json(located: &LocatedGroup) -> Value {
    let members = located.members.iter().map(|member| {
        let id = located.group.member(member.index).id;
        json!({ "index": member.index, "block": id.0, "datanode": member.target.name })
    });
    json!({
        "id": located.group.block.id.0,
        "policy": located.group.policy.to_string(),
        "striped": located.group.is_striped(),
        "health": group::label(located.health),
        "members": members.collect::<Vec<_>>(),
    })
}

/// Returns one file's results as JSON.
pub(crate) fn file_json(file: &FileCheck, blocks: bool) -> Value {
    let count = |condition| file.count(condition).0;
    let badly_distributed = file.by_group().filter(|it| it[0].is_badly_distributed());
    let mut value = json!({
        "path": file.path,
        "length": file.length,
        "replication": file.replication,
        "ec_policy": file.ec_policy().map(|policy| policy.to_string()),
        "open": file.open,
        "has_lost_bytes": file.has_lost_bytes,
        "under_replicated": count(Condition::UnderReplicated),
        "over_replicated": count(Condition::OverReplicated),
        "badly_distributed": badly_distributed.count(),
        "missing": count(Condition::Missing),
        "corrupt": count(Condition::Corrupt),
    });
    if blocks {
        let blocks = file.blocks.iter().map(|block| {
            let nodes = block.located.locations.iter().map(|node| {
                json!({
                    "datanode": node.name,
                    "address": node.address,
                    "storage": node.storage.to_string(),
                    "storage_type": node.storage_type.hdfs_name(),
                    "rack": node.rack,
                })
            });
            json!({
                "block": block.located.block.id.0,
                "generation_stamp": block.located.block.generation_stamp.0,
                "length": block.located.block.length,
                "corrupt_replicas": block.located.corrupt_replicas,
                "group": block.group().map(group_json),
                "locations": nodes.collect::<Vec<_>>(),
            })
        });
        value["blocks"] = blocks.collect();
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::file as checked;

    fn file(file: &FileCheck, args: &FsckArgs) -> Vec<String> {
        super::file(file, args, &ClusterState::default()).collect()
    }

    fn args(files: bool, blocks: bool, locations: bool) -> FsckArgs {
        FsckArgs {
            files,
            blocks,
            locations,
            ..FsckArgs::default()
        }
    }

    #[test]
    fn healthy_summary_matches_hdfs_format() {
        let mut tally = Tally {
            directories: 2,
            default_replication: 3,
            ..Tally::default()
        };
        tally.add(&checked("/a", &[3, 2, 3], false));
        let text = summary(&tally).join("\n");
        let (replicated, _) = text.split_once("\n\nErasure Coded Block Groups:").unwrap();
        assert_eq!(
            replicated,
            "\nStatus: HEALTHY\n Number of data-nodes:\t3\n Number of racks:\t\t1\n Total dirs:\t\t\t2\n Total symlinks:\t\t0\n\n\
             Replicated Blocks:\n Total size:\t30 B\n Total files:\t1\n Total blocks (validated):\t3 (avg. block size 10 B)\n \
             Minimally replicated blocks:\t3 (100.0 %)\n Over-replicated blocks:\t0 (0.0 %)\n Under-replicated blocks:\t1 (33.333332 %)\n \
             Default replication factor:\t3\n Average block replication:\t2.6666667\n Missing blocks:\t\t0\n Corrupt blocks:\t\t0\n \
             Missing replicas:\t\t1 (11.111111 %)"
        );
    }

    #[test]
    fn corrupt_summary_reports_lost_data() {
        let mut tally = Tally::default();
        tally.add(&checked("/a", &[0, 3], false));
        let text = summary(&tally).join("\n");
        for part in [
            "Status: CORRUPT",
            "  UNDER MIN REPL'D BLOCKS:\t1 (50.0 %)",
            "  CORRUPT FILES:\t1",
            "  MISSING BLOCKS:\t1",
            "  MISSING SIZE:\t\t10 B",
        ] {
            assert!(
                text.contains(part),
                "expected {part}\nin the summary:\n{text}"
            );
        }
    }

    #[test]
    fn options_control_file_and_block_output() {
        let whole = checked("/a", &[3], false);
        assert!(file(&whole, &args(false, false, false)).is_empty());
        assert_eq!(
            file(&whole, &args(true, false, false)),
            ["/a 10 bytes, replicated: replication=3, 1 block(s):  OK"]
        );
        let lines = file(&checked("/a", &[1], false), &args(false, true, true));
        assert_eq!(
            lines[0],
            "/a:  Under replicated BP-1:blk_1_1001. Target Replicas is 3 but found 1 live replica(s), 0 decommissioned replica(s), 0 decommissioning replica(s)."
        );
        assert_eq!(
            lines[1],
            "0. BP-1:blk_1_1001 len=10 Live_repl=1  [DatanodeInfoWithStorage[127.0.0.1:0,DS-00000000000000000000000000000000,DISK]]"
        );
        let lines = file(&checked("/a", &[0], false), &args(false, false, false));
        assert_eq!(lines, ["/a: MISSING 1 blocks of total size 10 B."]);
    }
}
