//! `fsck -blockId`: shows which file a block belongs to and where its replicas are.

use crate::args::FsckArgs;
use crate::check::{BlockCheck, ClusterState, FileCheck};
use crate::group;
use crate::session::{Event, Fsck, if_found};
use crate::walk::locate_file;
use anyhow::{Context, Result, bail};
use hadal_proto::admin::{Request, Response};
use hadal_proto::client::{self, ReplicaTarget};
use hadal_types::BlockId;
use serde_json::{Value, json};

/// Parses the ID from a block name such as `blk_1073741825`, which may be followed by a generation
/// stamp.
fn parse(block_name: &str) -> Option<BlockId> {
    let digits = block_name.strip_prefix("blk_")?;
    let id = digits.split('_').next()?;
    // The IDs of groups are negative in block names, but unsigned in JSON.
    let signed = id.parse::<i64>().map(i64::cast_unsigned);
    signed.or_else(|_| id.parse::<u64>()).ok().map(BlockId)
}

/// Prints the details of each block. As in HDFS, the exit code reflects the state of the last
/// replica printed.
pub(crate) async fn run(fsck: &Fsck) -> Result<i32> {
    // A block ID reveals a path, and the servlet's certificate may look up any block.
    fsck.dfs
        .call(client::Request::CheckSuperuser { request: None })
        .await?;
    let cluster = fsck.cluster_state().await?;
    let (mut code, mut rows) = (0, Vec::new());
    for block_name in &fsck.args.block_ids {
        let Some(id) = parse(block_name) else {
            fsck.emit(Event::Error(format!(
                "Incorrect blockId format: {block_name}"
            )))
            .await?;
            continue;
        };
        let (row, mut lines, state) = match find(fsck, id, &cluster).await? {
            Some(file) => describe_block(&file, id, &cluster, &fsck.args),
            None => (
                Value::Null,
                vec![format!("Block {block_name} does not exist")],
                0,
            ),
        };
        code = state;
        rows.push(json!({ "block": id.0, "found": row }));
        lines.insert(0, String::new());
        fsck.print(lines).await?;
    }
    if fsck.json {
        fsck.emit(Event::Json(rows.into())).await?;
    }
    Ok(code)
}

/// Finds the file that contains `block`.
async fn find(fsck: &Fsck, block: BlockId, cluster: &ClusterState) -> Result<Option<FileCheck>> {
    let file = match if_found(fsck.admin(Request::FindBlock { block }).await)? {
        Some(Response::BlockOf { path }) => locate_file(fsck, path).await?.with_context(|| {
            format!("the file of {block} has just been moved or deleted; try again")
        })?,
        Some(other) => bail!("unexpected response {}", other.name()),
        None => return Ok(None),
    };
    Ok(Some(FileCheck::new(
        file.path,
        &file.status,
        file.located,
        cluster,
    )))
}

/// Describes one block of a file. Returns a JSON value, human-readable lines and the exit code.
fn describe_block(
    file: &FileCheck,
    id: BlockId,
    cluster: &ClusterState,
    args: &FsckArgs,
) -> (Value, Vec<String>, i32) {
    let is_in_group = |block: &&BlockCheck| {
        let group = block.group().map(|located| &located.group);
        group.is_some_and(|group| group.block.id == id || group.index_of(id).is_some())
    };
    let exact = file
        .blocks
        .iter()
        .find(|block| block.located.block.id == id);
    let Some(block) = exact.or_else(|| file.blocks.iter().find(is_in_group)) else {
        let lines = vec![format!("Block {id} does not exist")];
        return (Value::Null, lines, 0);
    };
    let (replicas, located) = (block.replicas, &block.located);
    let excess = replicas.live.saturating_sub(block.expected);
    let mut lines = vec![
        format!("Block Id: {id}"),
        format!("Block belongs to: {}", file.path),
        format!("No. of Expected Replica: {}", block.expected),
        format!("No. of live Replica: {}", replicas.live),
        format!("No. of excess Replica: {excess}"),
        format!("No. of decommissioned Replica: {}", replicas.decommissioned),
        format!(
            "No. of decommissioning Replica: {}",
            replicas.decommissioning
        ),
        format!("No. of corrupted Replica: {}", located.corrupt_replicas),
    ];
    let holders: Vec<&ReplicaTarget> = match block.group() {
        Some(coded) => {
            lines.push(format!(
                "Block group {} is {}",
                coded.group.block.id,
                group::label(coded.health)
            ));
            coded.members.iter().map(|member| &member.target).collect()
        }
        None => located.locations.iter().collect(),
    };
    let mut code = 0;
    for node in &holders {
        let state = cluster.replica_state(block, node, args);
        code = state.1;
        lines.push(format!(
            "Block replica on datanode/rack: {}{} is {}",
            node.name, node.rack, state.0
        ));
    }
    let nodes: Vec<&str> = holders.iter().map(|node| &*node.name).collect();
    let row = json!({
        "path": file.path,
        "replication": file.replication,
        "live": replicas.live,
        "corrupt_replicas": located.corrupt_replicas,
        "datanodes": nodes,
    });
    let is_missing = block.is_lost() || holders.is_empty();
    (row, lines, if is_missing { 1 } else { code })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::{cluster, file};

    #[test]
    fn parses_block_names_as_logged() {
        assert_eq!(parse("blk_12"), Some(BlockId(12)));
        assert_eq!(parse("blk_12_1001"), Some(BlockId(12)));
        let internal = BlockId(7).to_group().internal(2);
        assert_eq!(parse(&internal.to_string()), Some(internal));
        for bad in ["12", "blk_", "blk_x", ""] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn last_replica_determines_exit_code() {
        let (cluster, args) = (cluster(), FsckArgs::default());
        for (replicas, code, last) in [
            (3, 0, "dn2/default-rack is HEALTHY"),
            (9, 2, "DECOMMISSIONED"),
            (10, 3, "DECOMMISSIONING"),
        ] {
            let (_, lines, found) =
                describe_block(&file("/f", &[replicas], false), BlockId(1), &cluster, &args);
            assert_eq!(found, code);
            assert!(
                lines.last().is_some_and(|line| line.ends_with(last)),
                "{lines:?}"
            );
            assert!(lines.contains(&"Block belongs to: /f".to_owned()));
        }
        let lost = file("/f", &[0], false);
        assert_eq!(describe_block(&lost, BlockId(1), &cluster, &args).2, 1);
    }
}
