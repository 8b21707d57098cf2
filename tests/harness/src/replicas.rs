//! Checks a file's replicas on the DataNodes.

use crate::{TestClient, TestCluster, eventually};
use hadal_client_core::Dfs;
use std::time::Duration;

/// A replica as reported by its DataNode.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Replica {
    /// The ID of the block that this replica belongs to.
    pub block: u64,
    /// The replica's generation stamp.
    pub stamp: u64,
    /// The length in bytes.
    pub length: u64,
    /// The replica state, such as `FINALIZED`.
    pub state: String,
    /// The ID of the DataNode that stores the replica.
    pub datanode: String,
}

impl TestCluster {
    /// Waits until every block of a closed file has exactly `count` replicas, all FINALIZED and
    /// with the same length and generation stamp. Returns the replicas.
    ///
    /// # Panics
    ///
    /// Panics if this does not happen within `limit`.
    pub fn await_equal_replicas(
        &self,
        client: &TestClient,
        dfs: &Dfs,
        path: &str,
        count: usize,
        limit: Duration,
    ) -> Vec<Replica> {
        eventually("all replicas match", limit, || {
            let located = client.block_on(dfs.locations(path, 0, u64::MAX));
            let located = located.map_err(|error| error.to_string())?;
            let mut found = Vec::new();
            for id in self.datanode_ids() {
                let response = self.debug(&["dn-replicas", "--id", &id])?;
                let all = response["replicas"].as_array().cloned().unwrap_or_default();
                found.extend(all.iter().map(|replica| {
                    Replica {
                        block: replica["block"]
                            .as_i64()
                            .map(i64::cast_unsigned)
                            .expect("the replica has a block ID"),
                        stamp: replica["generation_stamp"]
                            .as_u64()
                            .expect("the replica has a generation stamp"),
                        length: replica["length"]
                            .as_u64()
                            .expect("the replica has a length"),
                        state: replica["state"]
                            .as_str()
                            .expect("the replica has a state")
                            .to_owned(),
                        datanode: id.clone(),
                    }
                }));
            }
            found.retain(|replica| located.blocks.iter().any(|b| b.block.id.0 == replica.block));
            found.sort();
            for block in located.blocks.iter().map(|located| located.block) {
                let block_replicas: Vec<_> =
                    found.iter().filter(|r| r.block == block.id.0).collect();
                let matches_block = |replica: &&Replica| {
                    replica.stamp == block.generation_stamp.0
                        && replica.length == block.length
                        && replica.state.eq_ignore_ascii_case("FINALIZED")
                };
                if block_replicas.len() != count || !block_replicas.iter().all(matches_block) {
                    return Err(format!(
                        "the NameNode has {block}, but the DataNodes have {block_replicas:?}"
                    ));
                }
            }
            Ok(found)
        })
    }
}
